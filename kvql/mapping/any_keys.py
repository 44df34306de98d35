r"""Turn the keys of ``any_keys=True`` into texts that the server accepts, and back.

    "user:1"          user:1
    "two\nlines"      two\x0alines~str
    (1, "a")          (1,'a')~py
    600 * "a"         aaa…~ and 40 digits of SHA-256

These forms are in users' stores, so they must never change. The marks stand at the end, so that prefixes and rights
still apply. A text counts as escaped only if ``stored_key`` writes exactly this text. All others mean themselves, also
a shortened one: so each listed key finds its pair.
"""

from __future__ import annotations

import ast
import hashlib
import math
import re
from collections.abc import Callable
from datetime import UTC, date, datetime, timedelta
from decimal import MAX_EMAX, MAX_PREC, MIN_EMIN, Context, Decimal
from fractions import Fraction
from typing import Any, Final
from uuid import UUID

from kvql.values.scalars import plain_scalar

_TEXT: Final = "~str"
_LITERAL: Final = "~py"
_BYTES_MAX: Final = 512
_HEAD_BYTES: Final = 460
# what the server refuses today; not imported from there, because a later rule must not move the stored keys
_REFUSED: Final = (
    r"\x00-\x1f\x7f-\xa0\xad\u034f\u061c\u115f\u1160\u1680\u17b4\u17b5\u180b-\u180f\u2000-\u200b\u200e\u200f"
    r"\u2028-\u202f\u205f-\u206f\u2800\u3000\u3164\ud800-\udfff\ufe00-\ufe0d\ufeff\uffa0\ufff0-\ufffb"
    r"\U0001bca0-\U0001bca3\U0001d173-\U0001d17a\U000e0000-\U000e0fff"
)
_JOINERS: Final = r"\u200c\u200d\ufe0e\ufe0f"
_ODD: Final = re.compile(rf"\A\Z|\A | \Z|[{_REFUSED}]|(?<![^\x00-\x7f])[{_JOINERS}]")
_ESCAPED: Final = re.compile(rf"\A |[\\'{_REFUSED}{_JOINERS}]")
_TOKENS: Final = re.compile(
    r"b'(?:[^'\\]|\\x)*'|'(?:[^'\\]|\\[xuU])*'|[-+.,()]|0x[0-9a-f]+|[0-9]+e?|(?<![\w.])[A-Za-z]{4,}"
)
"""Only texts of these tokens go to Python's parser, which prints warnings for some others."""
_UNROUNDED: Final = Context(prec=MAX_PREC, Emin=MIN_EMIN, Emax=MAX_EMAX)
_CALLS: Final[dict[str, Callable[..., Any]]] = {
    "float": float,
    "complex": complex,
    "Decimal": Decimal,
    "Fraction": lambda above, below: Fraction(above, below),
    "UUID": UUID,
    "date": date.fromisoformat,
    "datetime": datetime.fromisoformat,
    "timedelta": timedelta,
    "frozenset": lambda *members: frozenset(members),
}


def stored_key(key: object) -> str:
    """Return the text under which a key is stored. Raise ``TypeError`` if its type has none."""
    if not isinstance(key, str):
        classes: list[type] = []
        text = _literal(key, classes) + _LITERAL
        # to list a class, we would have to import a module that the store names
        return text if _fits(text) and not classes else _shortened(text, text)
    plain: str = str.__str__(key)
    is_odd = _ODD.search(plain) is not None
    stays = not is_odd and _fits(plain) and listed_key(plain) is plain
    if stays:
        return plain
    text = _escaped(plain) + _TEXT
    if _fits(text):
        return text
    shown = text if is_odd else plain
    return _shortened(shown, text)


def listed_key(text: str) -> Any:
    """Return the key that is stored as ``text``."""
    if not text.endswith((_TEXT, _LITERAL)):
        return text
    source = f"'{text.removesuffix(_TEXT)}'" if text.endswith(_TEXT) else text.removesuffix(_LITERAL)
    if _TOKENS.sub("", source):
        return text
    try:
        key = _value(ast.parse(source, mode="eval").body)
        return key if stored_key(key) == text else text
    except (SyntaxError, ValueError, TypeError, ArithmeticError, AttributeError, MemoryError):
        return text


def stored_prefix(prefix: str) -> str:
    """Return a text with which the stored forms of all texts with this prefix begin."""
    return _ESCAPED.split(prefix, maxsplit=1)[0]


def _fits(text: str) -> bool:
    return len(text.encode()) <= _BYTES_MAX


def _shortened(shown: str, whole: str) -> str:
    head = shown.encode()[:_HEAD_BYTES].decode(errors="ignore")
    return f"{head}~{hashlib.sha256(whole.encode()).hexdigest()[:40]}"


def _escaped(text: str) -> str:
    return _ESCAPED.sub(_escape, text)


def _escape(found: re.Match[str]) -> str:
    code = ord(found[0])
    return f"\\x{code:02x}" if code < 0x100 else ascii(found[0])[1:-1]


def _literal(key: Any, classes: list[type]) -> str:
    """Return a key as an expression of Python. Subclasses, such as named tuples, count as their base."""
    match key:
        case None | bool():
            return repr(key)
        case str():
            return f"'{_escaped(str.__str__(key))}'"
        case bytes():
            return f"b'{_escaped(key.decode('latin-1')).encode('ascii', 'backslashreplace').decode()}'"
        case int() | float() | complex() | Decimal() | Fraction():
            return _number(key)
        case tuple():
            items = [_literal(item, classes) for item in key]
            return f"({items[0]},)" if len(items) == 1 else f"({','.join(items)})"
        case frozenset():
            return f"frozenset({','.join(sorted(_literal(item, classes) for item in key))})"
        case UUID():
            return f"UUID('{key}')"
        case datetime() | timedelta():
            return _time(key)
        case date():
            return f"date('{key.isoformat()}')"
        case type() if "<locals>" not in key.__qualname__:  # the keys of cachetools contain classes
            classes.append(key)
            return f"<{_escaped(f'{key.__module__}:{key.__qualname__}')}>"
    if isinstance(number := plain_scalar(key), int | float):
        return _literal(number, classes)
    raise TypeError(
        f"a key cannot be or contain {type(key).__name__}: "
        "any_keys=True supports strings, numbers, bytes, None, UUIDs, dates, datetimes and timedeltas, "
        "and tuples and frozensets of them"
    )


def _time(key: datetime | timedelta) -> str:
    """Return the same text for equal times. Those with a time zone are converted to UTC."""
    if key != key or getattr(key, "nanosecond", None) or getattr(key, "nanoseconds", None):  # values of pandas
        raise ValueError(f"a key cannot be or contain {key!r}, which Python's datetime module cannot represent")
    if isinstance(key, timedelta):
        return f"timedelta({key.days},{key.seconds},{key.microseconds})"
    moment = key if key.utcoffset() is None else key.astimezone(UTC)
    return f"datetime('{moment.isoformat(timespec='microseconds')}')"


def _number(key: complex | Decimal | Fraction) -> str:
    """Return the same text for equal numbers of one type. Adding zero removes the sign of -0.0."""
    if key != key:
        raise ValueError("a key cannot be or contain NaN, which is not equal to itself")
    if isinstance(key, int):
        return int.__repr__(key) if key.bit_length() < 2000 else hex(key)  # Python may refuse more decimal digits
    if isinstance(key, float):
        return repr(float(key) + 0.0) if math.isfinite(key) else f"float('{float(key)}')"
    if isinstance(key, Decimal):
        return f"Decimal('{_UNROUNDED.to_sci_string(key.normalize(_UNROUNDED)) if key else 0}')"
    if isinstance(key, Fraction):
        return f"Fraction({_number(key.numerator)},{_number(key.denominator)})"
    return f"complex({_number(key.real)},{_number(key.imag)})"


def _value(node: ast.expr) -> Any:
    match node:
        case ast.Tuple(elts=items):
            return tuple(map(_value, items))
        case ast.Call(func=ast.Name(id=name), args=arguments) if name in _CALLS:
            return _CALLS[name](*map(_value, arguments))
    return ast.literal_eval(node)
