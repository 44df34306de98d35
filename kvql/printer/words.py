"""Write names, keys, values and numbers so that the parser reads them back unchanged."""

from __future__ import annotations

import re
from collections.abc import Sequence
from datetime import timedelta
from decimal import Decimal
from typing import Final

from kvql import errors
from kvql.ast import Literal, Name, Operand, Param
from kvql.language.names import CLAUSE_WORDS as CLAUSE_WORDS
from kvql.language.names import QUOTED_NAME, RESERVED_COLUMNS, RESERVED_NAMES, in_quotes, is_data_file
from kvql.values import Value, bare_value, display, literal, quote
from kvql.values.texts import is_calculation, is_file_reference, is_glob

_BAREWORD: Final = re.compile(r"""(?![?:]|[^\s]*(?:--|/\*))[^\s;,'"()\[\]{}]+""")
_NAME: Final = re.compile(r"[^\W\d]\w*")
_PLAIN_NAME: Final = re.compile(r"[A-Za-z0-9_@][A-Za-z0-9_@.+-]*")

_RESERVED_WORDS: Final = frozenset({"FROM", "NAMESPACE", "SET", "TIMESTAMP"})


class Quoted(str):
    """A name that is always written in double quotes, for a reader that would fold it or take it for a keyword."""

    __slots__ = ()


class Verbatim(str):
    """The text of a constant or a name that is written as it is."""

    __slots__ = ()


OMITTED: Final = Literal(Verbatim("…"))
"""Stands for a part that a text leaves out, or for the further rows of VALUES."""


def bare(text: str) -> bool:
    """Return whether a key or value can be written without quotes, as in ``PUT apples green``."""
    return _BAREWORD.fullmatch(text) is not None and text.isprintable() and text.upper() not in _RESERVED_WORDS


def param(node: Param) -> str:
    return f":{node.name}" if isinstance(node.name, str) else f"?{node.name + 1}"


def word(node: Operand) -> str:
    """Return a key as it is written in a statement, in quotes if it needs them."""
    if isinstance(node, Param):
        return param(node)
    text = node.value
    if not isinstance(text, str):
        raise errors.error(errors.INVALID, "a key or a pattern must be a string")
    return text if isinstance(text, Verbatim) or bare(text) else quote(text)


def pattern(node: Operand) -> str:
    """Return the pattern after LIKE in a short form. The parser refuses ``a*`` without quotes."""
    if isinstance(node, Literal) and type(node.value) is str and is_glob(node.value):
        return quote(node.value)
    return word(node)


def short_value(value: Value | timedelta) -> str | None:
    """Return a constant as PUT accepts it, or None if PUT accepts it only as an expression in brackets."""
    if isinstance(value, str):
        is_bare = bare(value) and bare_value(value) is value and not (is_calculation(value) or is_file_reference(value))
        return value if is_bare else quote(value)
    if isinstance(value, bool | int | Decimal):
        text = display(value)
        again = bare_value(text)
        return text if type(again) is type(value) and display(again) == text else None
    if value is None or isinstance(value, float | timedelta):
        return None
    return literal(value)


def namespace(node: Name, *keywords: str) -> str:
    """Return the name of a namespace, user, role or session as it is written in a statement, in quotes if needed.

    A name that begins with one of ``keywords`` gets quotes, too.
    """
    text = node.text
    if isinstance(text, Verbatim):
        return text
    first = re.split(r"\W", text, maxsplit=1)[0].upper()
    if (
        _PLAIN_NAME.fullmatch(text)
        and not isinstance(text, Quoted)
        and "--" not in text
        and not is_data_file(text)
        and text.upper() not in RESERVED_NAMES
        and first not in keywords
    ):
        return text
    return in_quotes(text)


def members_of(node: Name) -> str:
    """Return ``MEMBERS OF ns``. Before a word that can begin a clause, ``members of`` is a table with an alias."""
    is_word = node.text[:1].isalnum() or isinstance(node.text, Verbatim)
    return f"MEMBERS OF {namespace(node, *CLAUSE_WORDS, 'REMOVE', 'TABLESAMPLE') if is_word else in_quotes(node.text)}"


def name(text: str, *keywords: str) -> str:
    """Return the name of an alias, a field or a setting as it is written. Only the given keywords need quotes."""
    is_plain = _NAME.fullmatch(text) and text.upper() not in keywords and not isinstance(text, Quoted)
    return text if is_plain or isinstance(text, Verbatim) else in_quotes(text)


def column(parts: Sequence[str]) -> str:
    """Return the name of a column as it is written in an expression, where some keywords need quotes."""
    first = parts[0]
    is_keyword = first.upper() in RESERVED_COLUMNS and not isinstance(first, Verbatim)
    return ".".join([in_quotes(first) if is_keyword else _part(first), *map(_part, parts[1:])])


def path(parts: Sequence[str]) -> str:
    """Return the name of a column as it is written after SET, or in the list of columns of INSERT."""
    return ".".join(map(_part, parts))


def _part(text: str) -> str:
    return text if text[:1] == '"' and QUOTED_NAME.fullmatch(text) else name(text)


_UNITS: Final = (("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1))
_MILLISECOND: Final = timedelta(milliseconds=1)


def duration(value: timedelta) -> str:
    """Return the text of a duration, such as ``90s``.

    A duration that is negative, or not a whole number of milliseconds, can only be written as an INTERVAL.
    """
    whole, rest = divmod(value, _MILLISECOND)
    if rest or whole < 0:
        return literal(value)
    unit, size = next((u for u in _UNITS if whole and whole % u[1] == 0), _UNITS[3])
    return f"{whole // size}{unit}"


def constant(value: Value | timedelta) -> str:
    """Return the text of a constant for an expression, such as ``5`` or ``'a'``."""
    if isinstance(value, Verbatim):
        return value
    if isinstance(value, timedelta):
        return duration(value)
    if isinstance(value, Decimal) and value.as_tuple().exponent == 0:
        return str(value)
    return literal(value)


def operand(node: Operand) -> str:
    """Return the text of a constant or parameter after a keyword such as TTL or LIMIT."""
    return param(node) if isinstance(node, Param) else constant(node.value)
