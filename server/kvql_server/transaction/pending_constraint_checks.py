"""Record which writes of a transaction must be checked against constraints. ``statements.constraints`` checks them."""

from __future__ import annotations

from collections.abc import MutableMapping
from typing import Any

from kvql_server.engines.base import Delete, Put
from kvql_server.model.permitted_key_ranges import Reach


class Checks:
    def __init__(self) -> None:
        self.tables: dict[str, str] = {}
        """The names of the tables whose writes are recorded, by their storage."""
        self.reaches: dict[str, Reach | None] = {}
        """The user's rights in those of them that a statement has named."""
        self.touched: dict[str, MutableMapping[str, Put | Delete | None]] = {}
        """For each storage, the keys that were written since the last check, each with its own write before that."""
        self.cleared: set[str] = set()
        self.replaced: set[tuple[str, str]] | None = None
        """The storages and keys of the rows that were deleted and then written again. It is None unless the statement
        deletes parents under ``Dialect.writes_as_postgres``."""
        self.deferred: dict[Any, dict[Any, Any]] = {}
        """For each deferred constraint, the values that have broken it."""
        self.unvalidated: set[tuple[str, str]] = set()
        """The tables and names of the constraints for which COMMIT must check all rows."""
        self.restored: int | None = None
        """The revision whose rows the statement brings back."""
        self.keys_off = False
        """Whether ``PRAGMA foreign_keys = OFF`` defers all foreign keys."""

    def watch_replacements(self) -> None:
        if self.replaced is None:
            self.replaced = set()

    def note_rewrite(self, storage: str, key: str) -> None:
        """Record a write to a key whose last write is a deletion."""
        if self.replaced is not None and key in self.touched.get(storage, ()):
            self.replaced.add((storage, key))

    def forget(self) -> None:
        self.replaced = None
        self.restored = None
        self.touched.clear()
        self.cleared.clear()
