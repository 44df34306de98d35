"""Convert JSON to the form in which KVQL stores it, ten times faster than ``json_text``.

``of_value``, ``of_text`` and ``of_texts`` return None for unusual and invalid values. Then ``json_text`` converts the
value or raises an error.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Sequence
from decimal import Decimal
from functools import partial
from typing import Any, Final

from kvql.support.patterns import lazy_pattern
from kvql.values.limits import DECIMAL_DIGITS_MAX, NESTING_MAX

IMPORT_AFTER: Final = 2_000
"""The number of texts after which msgspec is imported. Importing it takes as long as reading so many texts without
it."""
_SCALARS: Final[frozenset[type]] = frozenset({str, int, float, bool, type(None)})
_WITHOUT_FLOATS: Final = _SCALARS - {float}
_NAMES: Final = frozenset({str})
_pieces: Any = json.JSONEncoder(ensure_ascii=False, allow_nan=False, check_circular=False).iterencode
if _make := getattr(json.encoder, "c_make_encoder", None):  # ``iterencode`` would call it again for each value
    _pieces = _make(None, None, json.encoder.encode_basestring, None, ": ", ", ", False, False, False)
_LONG_NUMBER: Final = lazy_pattern(rf"[0-9.]{{{DECIMAL_DIGITS_MAX}}}")
_STRIDE: Final = 50
_SAMPLED_NUMBER: Final = lazy_pattern(rf"[0-9.]{{{DECIMAL_DIGITS_MAX // _STRIDE}}}")
_LARGE_EXPONENT: Final = lazy_pattern(r"E(?<=[0-9]E)[+-]?[0-9]{3}")
_TOGETHER_MAX: Final = 1 << 17
"""The number of characters that are read in one step. No other thread can run meanwhile."""
_DEEP: Final = b"\n" + b" " * NESTING_MAX


def of_value(value: Any) -> str | None:
    """Return the JSON text of a dict or list of plain Python values."""
    codec = _reader.codec or _reader.load(0)
    try:
        # msgspec is faster, and writes everything but floats in the same way as ``json``
        if codec is not None and _is_plain(value, 0, _WITHOUT_FLOATS):
            _, encode, formatted, _ = codec
            text: str = formatted(encode(value), indent=0).decode()
        elif _is_plain(value, 0, _SCALARS):
            text = "".join(_pieces(value, 0))
            if not text.isascii():
                text.encode()
        else:
            return None
    except ValueError:  # NaN, a huge integer, or a lone surrogate, which is not valid Unicode
        return None
    return None if len(text) >= DECIMAL_DIGITS_MAX and _has_long_number(text) else text


def _has_long_number(text: str) -> bool:
    """Search a sample of the characters first, because the search of the whole text costs more than its decoding."""
    return bool(_SAMPLED_NUMBER.search(text[::_STRIDE]) and _LONG_NUMBER.search(text))


def _is_plain(value: Any, depth: int, scalars: frozenset[type]) -> bool:
    """Return whether the value contains only dicts, lists and ``scalars``, and is not nested too deeply.

    Python's JSON encoder does not check this. For example, it converts names that are not text, but KVQL refuses them.
    """
    if depth == NESTING_MAX:
        return False
    items = value
    if type(value) is dict:
        if not _NAMES.issuperset(map(type, value)):
            return False
        items = value.values()
    elif type(value) is not list:
        return False
    if len(items) > 8 and scalars.issuperset(map(type, items)):
        return True
    for item in items:  # noqa: SIM110 - a generator takes twice as long
        if type(item) not in scalars and not _is_plain(item, depth + 1, scalars):
            return False
    return True


class Reader:
    """Reads and writes JSON texts with msgspec."""

    def __init__(self) -> None:
        self._count = 0
        self.codec: Any = None

    def of_text(self, text: str) -> str | None:
        """Return the stored form of a JSON text, or None if more than white space must change."""
        codec = self.codec or self.load(1)
        if codec is None:
            return None
        decode, encode, formatted, error = codec
        try:
            raw = text.encode()
            # decoding and encoding change the text if a name occurs twice, or if a number or an escape has another form
            if encode(decode(raw)) != formatted(raw, indent=-1):
                return None
            out: str = formatted(raw, indent=0).decode()
        except (error, ArithmeticError, UnicodeEncodeError, RecursionError):
            # Decimal raises ArithmeticError if the exponent of a number is too large
            return None
        return out if self._is_allowed(out) else None

    def of_texts(self, texts: Sequence[str]) -> Sequence[str | None]:
        """Return what ``of_text`` returns for each of some hundred texts, in a third of the time."""
        codec = self.codec or self.load(len(texts))
        if codec is None:
            return [None] * len(texts)
        if not 0 < sum(map(len, texts)) <= _TOGETHER_MAX:
            return list(map(self.of_text, texts))
        decode, encode, formatted, error = codec
        spaced = partial(formatted, indent=0)
        try:
            # Decode each text alone: "[1" and "2]" would be valid if they were joined.
            values = list(map(decode, texts))
            whole = spaced(encode(values)).decode()
            out: Sequence[Any] = texts
            if whole[1:-1] != ", ".join(out):
                out = list(map(spaced, texts))
                if whole[1:-1] != ", ".join(out):
                    again = map(bytes.decode, map(spaced, map(encode, values)))
                    out = [text if text == other else None for text, other in zip(out, again, strict=True)]
        except (error, ArithmeticError, UnicodeEncodeError, RecursionError):
            return list(map(self.of_text, texts))
        # a short text can have neither too many levels nor too many digits
        are_short = max(map(len, texts)) <= 2 * NESTING_MAX
        if are_short and {dict, list}.issuperset(map(type, values)) and not _LARGE_EXPONENT.search(whole):
            return out
        return [text if text and self._is_allowed(text) else None for text in out]

    def _is_allowed(self, text: str) -> bool:
        """Return whether valid JSON in the stored form is an object or array, and certainly within the limits."""
        if text[0] not in "{[" or ("E" in text and _LARGE_EXPONENT.search(text)):
            return False
        if len(text) >= DECIMAL_DIGITS_MAX and _has_long_number(text):
            return False
        return text.count("{") + text.count("[") <= NESTING_MAX or _DEEP not in self.codec[2](text.encode(), indent=1)

    def load(self, count: int) -> Any:
        """Count some more texts. Return the functions of msgspec, or None if importing it isn't worthwhile yet."""
        self._count += count
        if self._count < IMPORT_AFTER and "msgspec" not in sys.modules:
            return None
        import msgspec

        decode = msgspec.json.Decoder(float_hook=Decimal).decode
        encode = msgspec.json.Encoder(decimal_format="number").encode
        self.codec = decode, encode, msgspec.json.format, msgspec.MsgspecError
        return self.codec


_reader: Final = Reader()
of_text: Final = _reader.of_text
of_texts: Final = _reader.of_texts
