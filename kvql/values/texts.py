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
"""The cells of a file that mean NULL in a column of numbers, booleans or dates."""
GAP_MARKERS: Final = frozenset({
    "-", "–", "—", "--", "---", "'-", "?", ".", "..", "...", "…", ":", "/", "**", "***", "****", "*****",
    "na", "Na", "N/a", "n.a.", "N.A.", "n.a", "(NA)", "<NA>", "NAN", "NaT", "n.d.", "n/d", "N/D", "k.A.",
    "(X)", "[x]", "[z]", "[c]",
    *[
        spelling
        for phrase in ("not available", "not applicable", "not reported", "not stated", "no data", "missing")
        for spelling in (phrase, phrase.capitalize(), phrase.title(), phrase.upper())
    ],
})  # fmt: skip
"""These mean NULL in the same columns, unless KVQL has written the file. SAS and Stata write a dot, the World Bank two
dots, Eurostat a colon, the US Census Bureau (X), and the UK's statistics a letter in brackets."""
_PLACEHOLDER: Final = lazy_pattern(
    r"(?i)[\W_]{1,8}|#[A-Z/0-9]+[!?]?|[-+]?inf(?:inity)?|n[./ ]?[ad]\.?|x+|tb[acd]|nil|none|null|nan"
    r"|unknown|missing|pending|suppressed|withheld|not (?:available|applicable|known|reported)|no data"
)

_SUM: Final = lazy_pattern(r"(?i)(?:value)?\s*([-+*/%])=?\s*(\d[\d_.]*)")
_CALCULATION: Final = lazy_pattern(
    r"(?i)(?:value[-+*/%]=?|[-+*/%]=)[0-9]+(?:\.[0-9]+)?|[+*][1-9][0-9]{0,3}(?:\.[0-9]+)?"
)
_FILE_REFERENCE: Final = lazy_pattern(
    r"(?i)@(?:(?:\.\.?|~)?/.+|.+\.(?:jsonl?|[ct]sv|txt|ya?ml|toml|xml|html|ini|conf|env|pem|crt|key|bin|png|jpe?g|pdf))"
)


def sum_in(text: str) -> re.Match[str] | None:
    """Return a match if a text looks like a calculation without brackets, such as ``+1`` or ``value+1``; else None."""
    return _SUM.fullmatch(text)


def is_calculation(word: str) -> bool:
    """Return whether an unquoted word is a calculation such as ``value+1`` or ``+1``, and not a phone number."""
    return _CALCULATION.fullmatch(word) is not None


def is_file_reference(word: str) -> bool:
    """Return whether an unquoted word names a file as curl and Consul do, like ``@cert.pem`` but not ``@ann``."""
    return word.startswith("@") and _FILE_REFERENCE.fullmatch(word) is not None


def is_glob(pattern: str) -> bool:
    """Return whether a pattern has ``*``, and no sign that its author knows the wildcards of LIKE."""
    return "*" in pattern and "%" not in pattern and "\\" not in pattern


def quote(text: str) -> str:
    """Return a text in single quotes, as statements contain it. Control characters are written as escapes."""
    if _PLAIN.fullmatch(text):
        return "'" + text.replace("'", "''") + "'"
    body = "".join(_ESCAPES.get(c) or (f"\\u{ord(c):04x}" if not _PLAIN.fullmatch(c) else c) for c in text)
    return f"e'{body}'"


def is_placeholder(cell: str) -> bool:
    """Return whether a cell is what people write instead of a number. Such cells don't show that a column is text."""
    return _PLACEHOLDER.fullmatch(cell) is not None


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
