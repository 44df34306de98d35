"""Compute the keys (*terms*) of a GIN index: one for each member and item of a document or array, at any depth.

A term has a letter for the indexed field, the names that lead to the member, and its value. Each is a part as in
``index_terms``. Positions in arrays are left out. So ``{"a": [1, {"b": 2}]}`` has the terms ``a, 1`` and ``a, b, 2``,
and the pairs that have a member ``a`` are a range of entries.

If the first field can be a plain value, a pair also has the term of an ordinary index (see ``is_sorted``). Such a term
begins with a digit, so it comes before all those of members.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from decimal import Decimal
from functools import lru_cache
from itertools import islice
from typing import Any, Final, TypeAlias

from kvql.errors import Error
from kvql.language.dialects import dialect_of
from kvql.values import Json, Type
from kvql.values.sql_types import SqlType, named
from kvql_server.catalog.records import Field, Index, formula_in
from kvql_server.engines.index_entries import END, NULL, PART
from kvql_server.sql.expressions.fields import MISSING
from kvql_server.sql.expressions.library import types
from kvql_server.sql.expressions.library.ordering import json_python
from kvql_server.sql.expressions.partial_indexes import column_of

Part: TypeAlias = Callable[[Any], str]
"""A function that encodes one value as a part of a term, as ``index_terms.part`` does."""

VERSION: Final = 2
"""Increase this if a stored value gets other terms."""
LEAVES_MAX: Final = 1024
"""A field with more members and items has only the term ``UNLISTED``, so that no commit takes long."""
_DEPTH_MAX: Final = 8
"""The number of names in a term. An object below them counts as empty."""
UNLISTED: Final = "~"
"""Follows the letter of a field whose members are not listed. Each search must find these pairs, too."""
SPELT: Final = "9"
"""Stands for a text that some operators may read as an array, in a further term."""
_EMPTY: Final = "8"
SCALARS: Final = frozenset({str, int, Decimal, bool})
_CLASSES: Final = frozenset({"", "array_ops", "jsonb_ops", "jsonb_path_ops"})
_PLAIN_ITEMS: Final = frozenset({Type.INTEGER, Type.DECIMAL, Type.TEXT, Type.BOOLEAN})


def has_members(sql: SqlType) -> bool:
    """Return whether the values of a type are JSON, or arrays whose items are equal only if they are stored alike."""
    if sql.element is None:
        return sql.name in ("json", "jsonb", "any")
    record = types.of(sql.element)
    is_plain = record.equal_item is None and not record.names_objects and sql.element.name != "bpchar"
    return is_plain and sql.element.stored in _PLAIN_ITEMS


def listed(index: Index, fields: tuple[Field, ...]) -> tuple[int, ...]:
    """Return the positions of the fields whose members an index lists. If there are none, it is an ordinary index."""
    return _listed(index, fields) if index.method == "gin" else ()


@lru_cache(maxsize=256)
def _listed(index: Index, fields: tuple[Field, ...]) -> tuple[int, ...]:
    positions = []
    for at, path in enumerate(index.paths):
        field = _declared(index, path, fields)
        operators = index.operators[at].rpartition(".")[2].lower() if index.operators else ""
        if operators in _CLASSES and (field is None or has_members(named(field.type))):
            positions.append(at)
    return tuple(positions)


def is_sorted(index: Index, fields: tuple[Field, ...]) -> bool:
    """Return whether an index has the terms of an ordinary one, alone or beside those of members."""
    if 0 not in listed(index, fields):
        return True
    first = index.paths[0]
    is_member = len(first) > 1 and not formula_in(first)
    return is_member or (first != () and _declared(index, first, fields) is None)


def _declared(index: Index, path: tuple[str, ...], fields: tuple[Field, ...]) -> Field | None:
    """Return the column that contains an indexed field, or one with the type of an indexed expression."""
    if formula := formula_in(path):
        return column_of(formula, fields, dialect_of(index))
    return next((one for one in fields if (one.name,) == path[:1]), None)


def letter(position: int) -> str:
    return chr(ord("A") + position)


def term(part: Part, positions: Sequence[int], values: Sequence[Any]) -> str:
    """Return the terms of a pair, joined by ``END``. ``values`` has its indexed fields."""
    terms = {one for at in positions for one in _terms(part, letter(at), values[at])}
    return END.join(sorted(terms)) or NULL


def _terms(part: Part, field: str, value: Any) -> list[str]:
    if value is None or value is MISSING:
        return []
    try:
        content = json_python(value) if type(value) is Json else value
    except Error:
        return [field + UNLISTED]
    found = list(islice(leaves(part, field, content), LEAVES_MAX + 1))
    if len(found) > LEAVES_MAX or not (content is None or type(content) in (*SCALARS, list, dict)):
        return [field + UNLISTED]
    terms = [names + (_EMPTY if leaf is MISSING else part(leaf)) for names, leaf in found]
    return terms + [names + SPELT for names, leaf in found if type(leaf) is str and leaf.lstrip()[:1] in ("{", "[")]


def leaves(part: Part, field: str, content: Any) -> Iterator[tuple[str, Any]]:
    """Yield the scalars of decoded JSON, each after the beginning of its term. MISSING stands for an empty object or
    array."""
    waiting = [(field + PART, 0, content)]
    while waiting:
        names, depth, value = waiting.pop()
        if type(value) is list and value:
            waiting += [(names, depth, item) for item in value[: LEAVES_MAX + 1]]
        elif type(value) is dict and value and depth < _DEPTH_MAX:
            members = islice(value.items(), LEAVES_MAX + 1)
            waiting += [(names + part(name) + PART, depth + 1, member) for name, member in members]
        else:
            yield names, MISSING if type(value) in (list, dict) else value
