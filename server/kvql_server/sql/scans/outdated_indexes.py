"""Tell the reader of EXPLAIN about an index that a query can't use, because it was built under the frozen rules."""

from __future__ import annotations

from collections.abc import Iterable

from kvql.language.dialects import FROZEN, dialect_of
from kvql.language.names import exact
from kvql_server.catalog.records import Index, Namespace, formula_in
from kvql_server.sql.expressions.decoding import decoded
from kvql_server.sql.expressions.frozen_meaning import is_neutral


def rebuild_advice(record: Namespace, field_names: Iterable[str]) -> str:
    """Return the advice for a query that reads these fields without an index, or "" if no rebuild would help."""
    read = {name.casefold() for name in field_names}
    for index in record.indexes:
        stored = filter(None, [index.condition, *map(formula_in, index.paths)])
        is_outdated = dialect_of(index) is FROZEN and not all(is_neutral(one, record.fields) for one in stored)
        if is_outdated and _required_names(index) <= read:
            return f"; index {index.name} follows the rules of 0.10, so drop it and create it again to use it here"
    return ""


def _required_names(index: Index) -> set[str]:
    """Return the names that a query must read to use an index: those of its condition and of its first part."""
    first = index.paths[0]
    formula = formula_in(first)
    names = [*decoded(index.condition).names, *(decoded(formula).names if formula else first)]
    return {exact(name).casefold() for name in names}
