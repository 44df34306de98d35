"""Find the namespaces and definitions that some commits have changed, and check that their history is complete."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import AbstractContextManager, closing
from typing import Final

from kvql import errors
from kvql.errors import Error
from kvql.full_names import is_temporary
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.auth import Subject, rights_on
from kvql_server.engines.base import SYSTEM_NAMESPACE, Change, Snapshot
from kvql_server.model import statement_lines
from kvql_server.request.context import Call
from kvql_server.statements.undoing import catalogs
from kvql_server.statements.undoing.catalogs import Definitions, Id, Relation, Sides
from kvql_server.statements.undoing.labels import Renamings
from kvql_server.transaction import Transaction

_LIST: Final = "SHOW HISTORY lists the commits that can be undone"


class Commits:
    """The commits that a statement undoes: those after the revision ``before``, up to ``last``."""

    catalogs: Sides[Definitions]

    def __init__(self, transaction: Transaction, call: Call, command: pb.RestoreRevisionCommand, user: Subject) -> None:
        self.transaction = transaction
        self.call = call
        self.user = user
        self.before: int = command.first - 1
        self.last: int = command.last if command.HasField("last") else command.first
        is_one = command.first == self.last
        self.title = f"revision {self.last}" if is_one else f"revisions {command.first} to {self.last}"
        self.written: list[Id] = []
        """The namespaces whose pairs the commits changed."""
        self.renamed_before: Renamings = {}
        """The labels from before the commits that have other texts in the target."""
        self.renamed_after: Renamings = {}
        """The labels from after the commits that have other texts now."""
        self.began_at = transaction.time
        """The time of the first commit."""
        self._found = bytearray()
        """For each of the revisions, whether the history of any namespace has it."""
        self._storages: set[str] = set()
        self._defined_from = 0
        """The oldest revision whose definitions are known."""
        self._has_lost_definitions = False
        """Whether a commit up to that revision has statements. Its release then kept a history of definitions."""

    @property
    def lacks_definitions(self) -> bool:
        """Whether the commits are older than the history of definitions, which stores before format 11 did not have."""
        return self._defined_from > self.before

    async def read(self) -> None:
        """Raise 22023 for revisions that do not exist, and 72000 if a part of their history is missing."""
        self._check_numbers()
        transaction, turn = self.transaction, self.call.work.turn
        self._defined_from, _ = await self.call.engine.find_oldest(SYSTEM_NAMESPACE)
        now = await catalogs.read(transaction.look, transaction.time, turn)
        self.catalogs = Sides(await self._catalog_at(self.before), await self._catalog_at(self.last), now)
        self.call.work.take(self.last - self.before)
        self._found = bytearray(self.last - self.before)
        await self._search(SYSTEM_NAMESPACE)
        relations = [*now.live.values(), *now.dropped.values()]
        existed = {one.storage: one for one in relations if one.record.view is None and one.record.since < self.last}
        self.written = [one.id for storage, one in existed.items() if await self._search(storage)]
        if self.lacks_definitions:
            await self._check_same_definitions()
        if not all(map(is_temporary, self._storages - {SYSTEM_NAMESPACE, *existed})):
            raise self.missing("a namespace was removed permanently")
        if 1 not in self._found:
            raise self.unknown()
        # a revision that no history has may be a login, or a write whose history has ended
        has_gaps = 0 in self._found
        for storage, relation in existed.items():
            if storage in self._storages:
                await self.check_kept(relation)
            elif has_gaps:
                await self.check_kept(relation, "if these commits did not change it, undo them one by one")

    def _check_numbers(self) -> None:
        newest = self.transaction.revision
        if self.before < 0:
            raise errors.error(errors.INVALID, "revision 0 is not a commit", hint=_LIST)
        if self.last <= self.before:
            hint = f"write RESTORE REVISION {self.last} TO {self.before + 1}"
            raise errors.error(errors.INVALID, "the older revision must come first", hint=hint)
        if self.last > newest:
            whose = "this transaction sees" if self.transaction.is_block else "the newest one is"
            message = f"revision {self.last} is in the future"
            raise errors.error(errors.INVALID, message, hint=f"{whose} revision {newest}")

    async def _catalog_at(self, revision: int) -> Definitions:
        with self.snapshot(max(revision, self._defined_from)) as snapshot:
            return await catalogs.read(snapshot.scan, 0, self.call.work.turn)

    async def _check_same_definitions(self) -> None:
        """Raise 72000 unless the oldest known definitions can stand for those before the commits."""
        if self._has_lost_definitions or not self.written:
            raise self.missing("the history of the store does not reach back so far")
        with self.snapshot(self._defined_from) as snapshot:
            if await catalogs.may_have_changed(snapshot.scan, self.before, self.last, self.call.work.turn):
                reason = "an earlier release has changed definitions then or later, and kept no history of them"
                hint = f"for each table, run: RESTORE FROM name AS OF REVISION {self.before}"
                raise self.missing(reason, f"{hint}; this also undoes its later changes")

    async def _search(self, storage: str) -> bool:
        """Note the commits in the history of a storage. Return whether any of them is more than an expiry."""
        is_written = False
        await self.call.work.turn()
        async for page in self.transaction.snapshot.commits(storage, self.before, self.last):
            await self.call.work.turn()
            for commit in page:
                self._found[commit.revision - self.before - 1] = 1
                self.began_at = min(self.began_at, commit.meta.time)
                if not commit.expired:
                    is_written = True
                    if commit.meta.statements and commit.revision <= self._defined_from:
                        self._has_lost_definitions = True
                    self._storages.update([storage], statement_lines.storages_in(commit.meta.statements))
        return is_written

    async def check_kept(self, relation: Relation, hint: str = _LIST) -> None:
        """Raise 72000 unless the history of a namespace has the state before."""
        oldest, _ = await self.call.engine.find_oldest(relation.storage)
        if oldest > max(self.before, relation.record.since):
            raise self.missing(f"the history of {self.title_of(relation)} does not reach back so far", hint)

    def missing(self, reason: str, hint: str = _LIST) -> Error:
        return errors.error(errors.COMPACTED, f"cannot undo {self.title}: {reason}", hint=hint)

    def unknown(self) -> Error:
        hint = f"users, grants and purged data never come back; {_LIST}"
        return self.missing("the history has no such change of pairs or definitions", hint)

    def title_of(self, relation: Relation) -> str:
        """Name a namespace, unless the user may not know it."""
        current = self.catalogs.now.stored(relation.id) or relation
        return relation.title if rights_on(self.user, current.record).right else "another namespace"

    def snapshot(self, revision: int) -> AbstractContextManager[Snapshot]:
        return closing(self.call.engine.snapshot(revision, pause=self.call.work.turn))

    async def changes(self, storage: str) -> AsyncIterator[list[Change]]:
        """Yield the net changes of the commits in the order of their keys, and take a turn before each page."""
        async for page in self.transaction.snapshot.changes(storage, self.before, self.last):
            await self.call.work.turn()
            async for piece in self.call.work.pieces(page):
                yield piece
