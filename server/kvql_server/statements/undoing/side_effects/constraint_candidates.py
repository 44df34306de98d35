"""Choose the writes of an undo that ``constraint_conflicts`` must check against other rows."""

from __future__ import annotations

from typing import Any, TypeAlias

from kvql_server.catalog.records import Namespace, formula_in
from kvql_server.statements.constraints.row_lookup import Table

Written: TypeAlias = tuple[Any, Any, bool]
"""The value of a pair before and after the undo, or None, and whether its key passes to another row."""


class Links:
    """The unique indexes and foreign keys that tie the pairs of a namespace to others."""

    def __init__(self, name: str, record: Namespace) -> None:
        self._table = table = Table(name, record)
        self._has_children = bool(record.children)
        self._indexes = [*table.uniques, *map(record.index_of, table.foreign_keys)]
        self.has_any = bool(self._indexes) or self._has_children
        is_computed = any(one.condition or () in one.paths or any(map(formula_in, one.paths)) for one in self._indexes)
        self._reads_columns = bool(record.fields) and not is_computed

    def affected(self, writes: dict[str, Written]) -> dict[str, Written]:
        """Leave out the writes that clearly change none of these ties."""
        if not self.has_any:
            return {}
        if not self._reads_columns:
            return writes
        updates = [key for key, (old, new, replaces) in writes.items() if old and new and not replaces]
        if self._indexes:  # otherwise only the primary key ties a row, and its key stays
            olds, news = [self._table.rows([writes[key][side] for key in updates]) for side in (0, 1)]
            updates = [key for key, old, new in zip(updates, olds, news, strict=True) if old == new]
        unaffected = set(updates)
        return {key: write for key, write in writes.items() if key not in unaffected}
