"""Recognize the writes of a prepared statement that need none of the cross-row checks in ``checking``.

This is so if a row keeps its primary key, no index has its new unique values, its parents exist, and no child refers
to values that it loses. All other writes go to ``checking``, which alone refuses, defers and cascades.
"""

from __future__ import annotations

from typing import Any

from kvql.support.stepping import step
from kvql_server.catalog.records import NAMESPACE, Constraint
from kvql_server.engines.base import SYSTEM_NAMESPACE, Put
from kvql_server.engines.errors import Unusual
from kvql_server.engines.index_entries import Definition, entries_of, is_null
from kvql_server.sql.scans.row_keys import key_of
from kvql_server.statements.constraints.row_lookup import Row, Table, row_of, table_of
from kvql_server.transaction import Transaction
from kvql_server.transaction.fast_path_reads import Reader


class Screen:
    """The look-ups for one table. ``transaction`` is that of the planning, which records the definitions it reads."""

    def __init__(self, transaction: Transaction, name: str) -> None:
        def table(name: str) -> Table:
            if (found := step(table_of(transaction, name))) is None:
                raise Unusual
            return found

        def index(table: Table, name: str) -> Definition | None:  # the engine has only committed ones
            return (
                None if transaction.writes.write(SYSTEM_NAMESPACE, NAMESPACE + table.name) else table.definitions[name]
            )

        own = self._table = table(name)
        self._uniques = [index(own, one.name) for one in own.uniques]
        self._parents: list[tuple[str, list[str], Constraint]] = []
        """For each foreign key: the parent's storage if its keys follow from these columns."""
        for key in own.foreign_keys:
            parent, columns = table(key.parent), dict(zip(key.parent_columns, key.columns, strict=True))
            order = parent.key.columns if parent.key and {*parent.key.columns} == {*columns} else ()
            self._parents.append((parent.storage if order else "", [columns[c] for c in order or columns], key))
        self._children = [
            (child.storage, index(child, key.index_name), key)
            for child in map(table, own.record.children)
            for key in child.foreign_keys
            if key.parent == name
        ]
        self._fixed = {*(own.key.columns if own.key else ())}.union(*[key.parent_columns for *_, key in self._children])

    def passes(self, io: Reader) -> bool:
        """Return whether ``io.writes`` need no check. They are not applied yet, and are all deletions or none."""
        table, storage, seen = self._table, self._table.storage, set[Any]()
        for write in io.writes:
            if write.namespace != storage:
                continue
            old = None if (entry := io.look_up(storage, write.key)) is None else entry.value
            for child in table.record.children if old else ():  # guard the definitions that ``checking`` would read
                io.get(SYSTEM_NAMESPACE, NAMESPACE + child)
            if type(write) is not Put:
                if self._children and not self._is_childless(io, *table.rows((old,))):
                    return False
                continue
            if self._children and write.expires_at is not None:
                return False
            if (old or self._parents) and not self._has_parents(io, *table.rows((old, write.value))):
                return False
            for index in self._uniques:
                if index is None:
                    return False
                term = index.term(write.key, write.value)
                if term is not None and not is_null(term):
                    if (index.title, term) in seen or not io.lacks(storage, index, *entries_of(term), but=write.key):
                        return False
                    seen.add((index.title, term))
        return True

    def _has_parents(self, io: Reader, old: Row | None, new: Row) -> bool:
        for column in self._fixed if old is not None else ():
            if repr((old or {}).get(column)) != repr(new.get(column)):  # TRUE equals 1, but has another key
                return False
        for storage, columns, key in self._parents:
            values = [*map(new.get, columns)]
            if key.match_full and key.not_valid and None in values:
                return False
            if old is not None and values == [*map(old.get, columns)]:
                continue
            if None in values and not key.match_full:
                continue
            if None in values or not storage or not io.has_parent(storage, key_of(values)):
                return False
            io.get(SYSTEM_NAMESPACE, NAMESPACE + key.parent)
        return True

    def _is_childless(self, io: Reader, row: Row) -> bool:
        for storage, index, key in self._children:
            term = index and index.term("", row_of(key.columns, tuple(map(row.get, key.parent_columns))))
            if not (index and term and io.lacks(storage, index, *entries_of(term), guards=True)):
                return False
        return True
