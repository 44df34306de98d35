"""The numbers of pairs that a write has changed in each table.

A row whose primary key changes counts as updated, and every pair that UPSERT writes counts as upserted.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import lru_cache
from typing import NamedTuple, TypeAlias


class TableChanges(NamedTuple):
    """How many pairs a statement changed in one table or namespace, including cascades.

    The fields are ``table``, ``inserted``, ``updated``, ``deleted`` and ``upserted``, and each pair is counted once.
    UPSERT has its own count because it doesn't check whether a pair already existed.
    """

    table: str
    inserted: int = 0
    updated: int = 0
    deleted: int = 0
    upserted: int = 0

    @property
    def total(self) -> int:
        """The total number of pairs changed."""
        return self.inserted + self.updated + self.deleted + self.upserted


Changes: TypeAlias = tuple[TableChanges, ...]


@lru_cache(maxsize=1024)
def of_table(table: str, inserted: int = 0, updated: int = 0, deleted: int = 0, upserted: int = 0) -> Changes:
    """Return the changes of a statement that writes to one table. Short statements share the result."""
    changes = TableChanges(table, inserted, updated, deleted, upserted)
    return (changes,) if changes.total else ()


def summed(first: Changes, second: Changes) -> Changes:
    """Add the changes of two statements or commits, table by table."""
    if not first or not second:
        return first or second
    tables = {one.table: one for one in first}
    for new in second:
        old = tables.get(new.table) or TableChanges(new.table)
        tables[new.table] = TableChanges(
            new.table,
            old.inserted + new.inserted,
            old.updated + new.updated,
            old.deleted + new.deleted,
            old.upserted + new.upserted,
        )
    return tuple(tables.values())


def described(changes: Iterable[TableChanges]) -> str:
    """Return a text such as ``1 inserted and 1 deleted in firms, 500 deleted in bills``."""
    texts = []
    for one in changes:
        counts = [f"{count:,} {kind}" for kind, count in zip(one._fields[1:], one[1:], strict=True) if count]
        texts.append(f"{' and '.join(counts)} in {one.table}")
    return ", ".join(texts)
