"""Count the later commits that the report can't check, because they were made outside a transaction.

Only a transaction records what its client has read (``sql.history.read_digest_recording``). With autocommit, an
application can read a wrong price in one statement and write an order in the next, and the history shows no connection
between them.
"""

from __future__ import annotations

from collections.abc import Container, Sequence
from functools import lru_cache
from typing import Final

from kvql.errors import Reason
from kvql.language.names import counted, listed
from kvql.result import Notice
from kvql_server.engines.base import Summary
from kvql_server.model import commit_statement_format
from kvql_server.request.origin import POSTGRES_SESSION
from kvql_server.sql.history import recorded_reads, undo_records
from kvql_server.sql.history.recorded import statements_of
from kvql_server.statements.undoing.catalog.catalogs import Relation
from kvql_server.statements.undoing.driver.commits import Commits

COUNTED_MAX = 5_000
"""How many commits of a table are read just to count them. A small undo must stay fast in a long history."""
_TABLES_MAX: Final = 20
_REVISION_BYTES: Final = 60
_ADVICE: Final = "with Django, set ATOMIC_REQUESTS"
"""This isn't a hint, because programs run an undo's hint to list the affected commits."""


class UncheckedCommits:
    def __init__(self, commits: Commits, undone: Container[int]) -> None:
        self._commits = commits
        self._undone = undone
        self._revisions: set[int] = set()
        self._tables: set[str] = set()
        self._is_exact = True
        self._has_postgres_commits = False

    def add(self, table: str, page: Sequence[Summary]) -> None:
        """Count commits after the start of the mistake. The user must be allowed to read the whole table."""
        commits = self._commits
        # nothing is left to check of a commit whose changes PURGE has erased
        writers = [one for one in page if not one.expired and (one.inserted or one.updated or one.deleted)]
        found = [one for one in writers if _is_unchecked(one.meta.statements)]
        found = [one for one in found if not (commits.is_chosen(one.revision) or one.revision in self._undone)]
        if found:
            commits.work.take(_REVISION_BYTES * len(found))
            self._revisions.update([one.revision for one in found])
            origins = {one.meta.origin for one in found}
            self._has_postgres_commits |= any(origin.startswith(POSTGRES_SESSION) for origin in origins)
            self._tables.add(table)

    async def add_after(self, table: Relation, revision: int) -> None:
        """Count a table's commits after a revision, which the report has no other reason to read."""
        snapshot = self._commits.transaction.snapshot
        count = 0
        async for page in snapshot.commits(table.storage, revision, snapshot.revision):
            await self._commits.work.turn()
            if page and count >= COUNTED_MAX and table.name in self._tables:
                self._is_exact = False
                return
            self.add(table.name, page)
            count += len(page)

    def notices(self) -> list[Notice]:
        if not self._revisions:
            return []
        names = sorted(self._tables)
        if len(names) > _TABLES_MAX:
            names[_TABLES_MAX:] = [counted(len(names) - _TABLES_MAX, "other table")]
        commits = counted(len(self._revisions), "commit")
        if not self._is_exact:
            commits = f"at least {commits}"
        message = f"not checked: {commits} made outside a transaction later wrote to {listed(names)}"
        if self._has_postgres_commits:  # Django's ORM connects only through that port
            message += f" ({_ADVICE})"
        return [Notice(message).about(reason=Reason.UNCHECKED_COMMITS)]


@lru_cache(maxsize=512)
def _is_unchecked(lines: str) -> bool:
    is_transaction = commit_statement_format.TRANSACTION_LINE in lines
    if is_transaction or undo_records.has_only_undos(lines) or recorded_reads.of_client(lines):
        return False
    # a RESTORE takes its values from the history, and an ALTER from the table itself
    writes = statements_of(lines)
    return not writes or any(not one.restores and (one.inserts or one.deletes or one.updates) for one in writes)
