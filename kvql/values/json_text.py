"""The JSON values of KVQL. They are kept as text, so that their numbers never lose digits."""

from __future__ import annotations

import json
import sys
from collections.abc import Callable, Iterator, Sequence
from datetime import date, datetime
from decimal import Decimal, InvalidOperation
from functools import cache
from itertools import chain
from json.encoder import encode_basestring
from typing import Any, Final

from kvql import errors
from kvql.values import json_normal
from kvql.values.limits import DECIMAL_DIGITS_MAX, NESTING_MAX, check_decimal, check_text, too_many_digits
from kvql.values.scalars import plain_scalar
from kvql.values.texts import shorten
from kvql.values.times import plain_utc, timestamp_text

_PART: Final = 256


class Json:
    """A JSON object or array, stored as text such as ``{"a": [1, 2]}``. If a name occurs twice, the last one counts.

    The only other value is ``JSON_NULL``.
    """

    __slots__ = ("text",)

    def __init__(self, text: str) -> None:
        """Store a JSON text that this class has made. Any other text must be checked first: call :meth:`parse`."""
        self.text = text

    @classmethod
    def parse(cls, text: str) -> Json:
        """Read a JSON text. Raise error 22P02 if it is not an object or array, 54001 if it is nested too deeply."""
        normal = json_normal.of_text(text)
        return cls.dump(_loads(text)) if normal is None else cls(normal)

    @classmethod
    def parse_many(cls, texts: Sequence[str]) -> Iterator[Json]:
        """Read many JSON texts, with the results and errors of ``map(Json.parse, texts)``, but faster."""

        def part(start: int) -> Iterator[Json]:
            some = texts[start : start + _PART]
            normal: Sequence[Any] = json_normal.of_texts(some)
            if all(normal):
                return map(cls, normal)
            return (cls(one) if one else cls.dump(_loads(text)) for one, text in zip(normal, some, strict=True))

        return chain.from_iterable(map(part, range(0, len(texts), _PART)))

    @classmethod
    def scan(cls, text: str, start: int) -> tuple[Json, int]:
        """Read the JSON object or array at ``text[start]``. Return it and its end, or raise ``NotJson``."""
        try:
            # do not call the decoder's method ``raw_decode``: for an error, it counts all lines before the mistake,
            # which is slow
            value, end = _scan(text, start)
        except RecursionError:
            raise too_deep() from None
        except StopIteration as e:
            raise NotJson(e.value) from None
        except json.JSONDecodeError as e:
            raise NotJson(e.pos) from None
        normal = json_normal.of_text(text[start:end])
        return cls.dump(value) if normal is None else cls(normal), end

    @classmethod
    def dump(cls, value: Any) -> Json:
        """Convert a dict or list into JSON. Dates and times in it become texts in ISO 8601, times in UTC."""
        if not isinstance(value, (dict, list, tuple)):  # a union would be built again in every call
            raise errors.error(errors.BAD_CAST, "a JSON value must be an object or an array")
        try:
            return cls(json_normal.of_value(value) or _dumps(value))
        except RecursionError:
            raise too_deep() from None

    def load(self) -> Any:
        """Return the JSON value as Python objects. A number with a fraction or an exponent becomes a ``Decimal``."""
        return _exact(self.text)

    def to_python(self) -> Any:
        """Return the JSON value as the Python objects that users of the API get. Numbers are never rounded.

        A number with a fraction or an exponent becomes a float if the float prints as the same number. Otherwise it
        becomes a ``Decimal``.
        """
        return _for_users()(self.text)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Json) and (self.text == other.text or self.load() == other.load())

    def __hash__(self) -> int:
        return hash(len(self.load() or ()))

    def __repr__(self) -> str:
        return f"Json({self.text!r})"

    def __copy__(self) -> Json:
        return self


JSON_NULL: Final = Json("null")
"""JSON's null in an expression, where the dialect tells it from NULL. It is never the value of a pair."""
EXACT_MARK: Final = "\0"
"""In a row that is written, a string for a JSON column that begins with this character continues with a JSON text."""
STORED_NULL: Final = EXACT_MARK + "null"
"""The string that a row has for JSON's null, because its own ``null`` means NULL
(``docs/internals/format/rows.md``)."""
HEAD_MARK: Final = '{ "collection": '
"""The start of the head of a collection. No other JSON value that KVQL stores has a space after its brace."""
_STATE_END: Final = '], "collection": "'


def is_head(value: Any) -> bool:
    """Return whether a stored value is the head of a collection (``docs/internals/format/collections.md``)."""
    # a document in a foreign Redis keeps its spaces, so the start alone is not enough
    return type(value) is Json and value.text.startswith(HEAD_MARK) and _STATE_END in value.text


def shown_text(value: Json) -> str:
    """Return the text of a JSON value; for a head, that of its summary."""
    text = value.text
    if text[1:2] == " " and is_head(value):
        return '{"collection": "' + text.rpartition(_STATE_END)[2]
    return text


def is_json_null(value: Any) -> bool:
    """Return whether a value equals ``JSON_NULL``. One that was read from a temporary file is another object."""
    return type(value) is Json and value.text == "null"


def is_read_as_json(value: Any) -> bool:
    """Return whether a value in a new row is a text that even a table with constraints reads as JSON."""
    return type(value) is str and (value.lstrip().startswith(("{", "[")) or value.startswith(EXACT_MARK))


class NotJson(ValueError):
    """The text is not valid JSON. The mistake is at the position ``at`` or before it."""

    def __init__(self, at: int) -> None:
        super().__init__(at)
        self.at = at


class _Number(str):
    """A number in a JSON value. It is kept as text, so that it is written again with the same digits."""


def _loads(text: str) -> Any:
    try:
        return json.loads(text, parse_float=_Number, parse_int=_Number, parse_constant=_refuse_constant)
    except RecursionError:
        raise too_deep() from None
    except json.JSONDecodeError as e:
        raise errors.error(
            errors.BAD_CAST, f"invalid input syntax for type json at character {e.pos + 1}: {shorten(text)}"
        ) from None


def unrounded(text: str) -> float | Decimal:
    near = float(text)
    if len(text) <= _FLOAT_DIGITS and "e" not in text and "E" not in text:
        return near
    exact = Decimal(text)
    return near if Decimal(repr(near)) == exact else exact


_FLOAT_DIGITS: Final = 16
"""The maximum length of a number's text, with its point, for which a float certainly keeps all digits."""


def _reader(parse_float: Callable[[str], Any]) -> Callable[[str], Any]:
    """Return a function like ``json.loads`` with this option, which would make a new decoder for each text."""
    decoder: Any = json.JSONDecoder(parse_float=parse_float)
    scan = decoder.scan_once

    def read(text: str) -> Any:
        try:
            value, end = scan(text, 0)
        except StopIteration:
            return decoder.decode(text)
        return value if end == len(text) else decoder.decode(text)

    return read


_exact: Final = _reader(Decimal)


@cache
def _for_users() -> Callable[[str], Any]:
    import msgspec  # a program that only parses statements does without it

    decode = msgspec.json.Decoder(float_hook=unrounded).decode
    # use it only if this release of it keeps the integers just beyond 64 bits
    large = [2**64, 2 * 10**19 - 1, -(2**63) - 1]
    return decode if repr(decode(repr(large))) == repr(large) else _reader(unrounded)


def _refuse_constant(name: str) -> Any:
    raise errors.error(errors.BAD_CAST, f"invalid input syntax for type json: {name} is not JSON")


def _no_constant(name: str) -> Any:
    raise NotJson(sys.maxsize)


_decoder: Final = json.JSONDecoder(parse_float=_Number, parse_int=_Number, parse_constant=_no_constant)
_scan: Final[Callable[[str, int], tuple[Any, int]]] = _decoder.scan_once  # type: ignore[attr-defined]  # the type checker does not know this method


def too_deep() -> errors.Error:
    return errors.error(errors.TOO_COMPLEX, f"JSON is nested more than {NESTING_MAX} levels deep")


def _dumps(value: Any, depth: int = 0) -> str:
    """Return the JSON text of a Python value. Keep all digits of numbers, and limit the depth of nesting.

    ``json.dumps`` does neither.
    """
    kind = type(value)
    if kind is _Number:
        return _number(value)
    if depth >= NESTING_MAX and isinstance(value, dict | list | tuple):
        raise too_deep()
    if kind is Decimal:
        return str(check_decimal(value))
    if isinstance(value, dict):
        for name in value:
            if not isinstance(name, str):
                raise errors.error(errors.INVALID, f"JSON object keys must be strings, not {type(name).__name__}")
        return "{" + ", ".join(f"{_json_text(k)}: {_dumps(v, depth + 1)}" for k, v in value.items()) + "}"
    if isinstance(value, list | tuple):
        return "[" + ", ".join([_dumps(v, depth + 1) for v in value]) + "]"
    if isinstance(value, str):
        return _json_text(value)
    if kind is Json:
        return shown_text(value)
    if value is None:
        return "null"
    if isinstance(value, int) and not -_WHOLE_END < value < _WHOLE_END:
        raise too_many_digits()
    if not isinstance(value, int | float):
        if (scalar := plain_scalar(value)) is not value:
            return _dumps(scalar, depth)
        if isinstance(value, date):
            return _json_text(timestamp_text(plain_utc(value)) if isinstance(value, datetime) else value.isoformat())
    try:
        return json.dumps(value, allow_nan=False)
    except TypeError:
        raise errors.error(
            errors.INVALID,
            f"a JSON value cannot contain an object of type {kind.__name__}",
            hint="convert it to a string with str(…), or to another type that JSON supports",
        ) from None
    except ValueError:
        raise errors.error(errors.INVALID, f"a JSON value cannot contain {value}", hint="pass None instead") from None


_WHOLE_END: Final = 10**DECIMAL_DIGITS_MAX


def _number(text: str) -> str:
    """Return the text of a number if the type DECIMAL can hold it. Otherwise raise error 22003."""
    if len(text) > DECIMAL_DIGITS_MAX or "e" in text or "E" in text:
        try:
            check_decimal(Decimal(text))
        except InvalidOperation:  # the exponent of the number is too large for Python's Decimal
            raise too_many_digits() from None
    return str.__str__(text)


def _json_text(text: str) -> str:
    if not text.isascii():
        check_text(text)
    # as json.dumps(text, ensure_ascii=False) does, but that takes ten times as long
    return encode_basestring(text)


def is_object(value: Any) -> bool:
    """Return whether a value is a JSON object."""
    return type(value) is Json and value.text[0] == "{"


def length_of(value: Any) -> int:
    """Return the length of a text, of bytes or of JSON. Other values count as 0."""
    kind = type(value)
    return len(value) if kind is str or kind is bytes else len(value.text) if kind is Json else 0


def item_text(value: Any) -> str:
    """Return the JSON text of a value inside an array or object. ``Json.dump`` refuses texts and numbers."""
    return Json.dump([value]).text[1:-1]
