"""Write texts in quotes, for statements and for error messages."""

from __future__ import annotations

import re
from typing import Final

from kvql import errors
from kvql.support.patterns import lazy_pattern

_PLAIN: Final = lazy_pattern(r"[^\x00-\x1f\x7f-\x9f\u2028\u2029]*")
_ESCAPES: Final = {"\n": "\\n", "\t": "\\t", "\r": "\\r", "\\": "\\\\", "'": "''"}
NULL_MARKERS: Final = frozenset(
    {"NA", "N/A", "n/a", "NULL", "null", "Null", "\\N", "#N/A", "#NV", "NaN", "nan", "None"}
)
"""The cells of a file that mean NULL in a column of numbers or booleans, or in one that is declared as a time."""

_SUM: Final = lazy_pattern(r"(?i)(?:value)?\s*([-+*/%])=?\s*(\d[\d_.]*)")


def sum_in(text: str) -> re.Match[str] | None:
    """Return a match if a text looks like a calculation without brackets, such as ``+1`` or ``value+1``; else None."""
    return _SUM.fullmatch(text)


def quote(text: str) -> str:
    """Return a text in single quotes, as statements contain it. Control characters are written as escapes."""
    if _PLAIN.fullmatch(text):
        return "'" + text.replace("'", "''") + "'"
    body = "".join(_ESCAPES.get(c) or (f"\\u{ord(c):04x}" if not _PLAIN.fullmatch(c) else c) for c in text)
    return f"e'{body}'"


def shorten(text: str) -> str:
    """Return a piece of the user's input for an error message, in quotes. If it is long, cut it."""
    return quote(_cut(text))


def in_double_quotes(text: str) -> str:
    """Do the same as ``shorten``, with the quotes of PostgreSQL's messages unless the text needs escapes."""
    piece = _cut(text)
    return f'"{piece}"' if _PLAIN.fullmatch(piece) else quote(piece)


def _cut(text: str) -> str:
    return text if len(text) <= 60 else text[:57] + "..."


def decode_utf8(data: bytes) -> str:
    """Decode a string as PostgreSQL does. Raise 22021 if it isn't UTF-8, or contains NUL."""
    try:
        if 0 not in data:
            return data.decode()
        wrong = 0
    except UnicodeDecodeError as e:
        wrong = data[e.start]
    raise errors.error("22021", f'invalid byte sequence for encoding "UTF8": 0x{wrong:02x}')
