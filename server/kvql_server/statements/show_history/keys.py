"""Find the keys that commits have changed, for a condition of SHOW HISTORY that names ``key`` or a primary key."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import AsyncIterator
from typing import Any, Final, NamedTuple

from kvql.values import Json
from kvql_server.catalog import column_history
from kvql_server.catalog.records import Field
from kvql_server.engines.base import Removed
from kvql_server.engines.row_layouts import Conversion
from kvql_server.sql.expressions.access_path import FULL, Path
from kvql_server.sql.history.primary_keys import only
from kvql_server.statements.show_history.commits import Commit
from kvql_server.statements.show_history.history_visibility import Sight, Table
from kvql_server.transaction import Transaction

_STATES_MAX: Final = 50_000
"""If the keys of a condition have more states than this, the changes of each commit are read instead."""
_KEYS_ONE_BY_ONE: Final = 16


class Changed(NamedTuple):
    """A key that a commit has changed, and the columns of its primary key if the condition can use them."""

    table: str
    key: str
    columns: Json | None


class PrimaryKey(NamedTuple):
    """The primary key of the table after OF. ``gives_keys`` says that all its keys in the history follow from it."""

    storage: str
    fields: tuple[Field, ...]
    conversion: Conversion
    gives_keys: bool

    def of_row(self, entry: Any) -> Json | None:
        return only(self.conversion.value(entry.value, entry.revision), [field.name for field in self.fields])


async def primary_key_of(transaction: Transaction, sight: Sight, name: str) -> PrimaryKey | None:
    """Return the primary key of the table with this name. An existing table comes after dropped ones, and wins."""
    table = next((one for one in reversed(sight.tables.values()) if one.name == name), None)
    if table is None or table.record.primary_key is None:
        return None
    known = await column_history.of(transaction, table.record)
    oldest, _ = await sight.call.engine.find_oldest(table.storage)
    record = known.record_since(oldest)
    by_name = {field.name: field for field in record.fields}
    fields = tuple([by_name[column] for column in table.record.primary_key.columns])
    return PrimaryKey(table.storage, fields, known.conversion(), record.keyed)


class Keys:
    """The changed keys in ``path`` that the user may read: those of the namespace ``of``, or of all."""

    def __init__(self, path: Path, of: str, primary_key: PrimaryKey | None) -> None:
        self._path = path._replace(exact=False)
        self._of = of
        self._primary_key = primary_key
        self.are_all = self._path == FULL
        self._has_looked = self.are_all
        self._by_revision: dict[int, list[Changed]] | None = None
        """All changes of these keys, if they are few."""
        self._revisions: list[int] = []

    async def newest(self, sight: Sight, until: int) -> int:
        """Return a revision up to ``until`` after which no commit has changed one of the keys."""
        await self._look(sight)
        if self._by_revision is None:
            return until
        at = bisect_right(self._revisions, until)
        return self._revisions[at - 1] if at else 0

    async def changed_by(self, commit: Commit) -> AsyncIterator[list[Changed]]:
        """Yield the keys of a commit in pages, none of which is empty. Raises ``Compacted``."""
        sight = commit.sight
        await self._look(sight)
        if self._by_revision is not None:
            if commit.revision in self._by_revision:
                yield self._by_revision[commit.revision]
            return
        for table in filter(self._is_asked, commit.tables):
            async for page in sight.snapshot.changes(table.storage, commit.revision - 1, commit.revision):
                await sight.call.work.turn()
                shown = [change for change in page if self._shows(table, change.key, commit.revision)]
                if shown:
                    yield [self._changed(table, one.key, one.entry or one.previous) for one in shown]

    async def _look(self, sight: Sight) -> None:
        """Read the history of the keys once. This is much faster than to read the changes of each commit."""
        if self._has_looked:
            return
        self._has_looked = True
        found: dict[int, list[Changed]] = {}
        left = _STATES_MAX
        for table in filter(self._is_asked, sight.tables.values()):
            for start, end in self._ranges():
                last = Changed("", "", None)
                async for page in sight.snapshot.history(table.storage, start, end):
                    await sight.call.work.turn()
                    left -= len(page)
                    if left < 0:
                        return
                    for key, state in page:
                        if type(state) is not Removed or key != last.key:  # a removal has the columns of its row
                            last = self._changed(table, key, state)
                        if state.revision > table.since and self._shows(table, key, state.revision):
                            found.setdefault(state.revision, []).append(last)
        self._by_revision = found
        self._revisions = sorted(found)

    def _ranges(self) -> list[tuple[str, str | None]]:
        keys = self._path.keys
        if keys is None:
            return [(self._path.start, self._path.end)]
        if len(keys) > _KEYS_ONE_BY_ONE:
            return [(min(keys), max(keys) + "\0")]
        return [(key, key + "\0") for key in keys]

    def _is_asked(self, table: Table) -> bool:
        return self._of in ("", table.name) and table.record.view is None

    def _shows(self, table: Table, key: str, revision: int) -> bool:
        return self._path.holds(key) and not table.hides(key, revision)

    def _changed(self, table: Table, key: str, entry: Any) -> Changed:
        primary_key = self._primary_key
        if primary_key is None or primary_key.storage != table.storage:
            return Changed(table.name, key, None)
        return Changed(table.name, key, primary_key.of_row(entry))
