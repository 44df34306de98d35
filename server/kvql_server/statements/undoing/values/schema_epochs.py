"""Give each run of undone changes (an *episode*) the columns and enum labels of its time, when other commits lie
between the chosen ones.

The commits that stay may have changed a table's definition between two chosen ones. The time between two such changes
is an *epoch*.
"""

from __future__ import annotations

from kvql_server.catalog.records import NAMESPACE, Namespace, decode_entry
from kvql_server.engines.base import SYSTEM_NAMESPACE, Removed
from kvql_server.model.permitted_key_ranges import prefix_end
from kvql_server.statements.undoing.catalog import enum_labels
from kvql_server.statements.undoing.catalog.catalogs import Definitions, Id
from kvql_server.statements.undoing.driver.commits import Commits
from kvql_server.statements.undoing.values.value_merge import Span


class Epochs:
    def __init__(self, commits: Commits) -> None:
        self._commits = commits
        self._boundaries: dict[Id, list[int]] | None = None
        self._catalog: tuple[int, Definitions] | None = None

    async def boundaries(self, id: Id) -> list[int]:
        """Return the sorted revisions that have written the record of a namespace since the trails begin."""
        commits = self._commits
        if self._boundaries is None:
            self._boundaries = {}
            snapshot = commits.transaction.snapshot
            since = min(commits.before, commits.requests.since)
            states = snapshot.history(SYSTEM_NAMESPACE, NAMESPACE, prefix_end(NAMESPACE), since)
            async for key, entry in commits.work.each(states):
                if type(entry) is not Removed and entry.revision > since:
                    own = decode_entry(entry, Namespace).identity(key.removeprefix(NAMESPACE))
                    self._boundaries.setdefault(own, []).append(entry.revision)
        return sorted(self._boundaries.get(id, []))

    async def at(self, id: Id, revision: int) -> tuple[Span, Namespace | None]:
        """Return the epoch that begins at a revision, and the record that the namespace had in it."""
        commits = self._commits
        if self._catalog is None or self._catalog[0] != revision:
            self._catalog = revision, await commits.catalog_at(revision)
        catalog = self._catalog[1]
        renamed = enum_labels.between(catalog.enums.values(), commits.catalogs.now.enums.values())
        table = catalog.stored(id)
        return Span(revision, revision, renamed, renamed), table and table.record
