"""Work out which commits the user has asked to undo, for ``undone()`` and for the next undo.

Each undo records its *request* (``sql.history.undo_records``). A request *stands* unless a newer one that stands has
named its undo::

    7  UPDATE …                in effect, because the request of 8 is withdrawn
    8  RESTORE REVISION 7
    9  RESTORE REVISION 8      stands

A requested commit is *left* if some of its changes are still in effect. Each undo records this for every commit that it
has merged, so the newest record that mentions a commit has the answer.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Collection, Iterator
from contextlib import contextmanager
from typing import Final, NamedTuple

from kvql import errors
from kvql.errors import Reason
from kvql.result import Notice
from kvql_server.engines.base import MEMBERS, SYSTEM_NAMESPACE, Snapshot, Summary
from kvql_server.model import commit_statement_format
from kvql_server.request.running_request import Work
from kvql_server.sql.history import undo_records
from kvql_server.sql.history.recorded import statements_of
from kvql_server.sql.history.undo_records import Choice, UndoRecord
from kvql_server.statements.show_history.history_visibility import Sight
from kvql_server.transaction import Transaction

_REVISION_BYTES: Final = 160
_KEY_BYTES: Final = 100
_NAMED_MAX: Final = 10


class Request(NamedTuple):
    """The newest standing undo that has named a commit, and how it resolves conflicts."""

    undo: int
    choice: Choice


async def find_undone(transaction: Transaction, sight: Sight, revisions: range) -> tuple[Collection[int], list[Notice]]:
    """Return the commits that ``undone()`` selects."""
    requests = await _visible_requests(sight, revisions)
    return requests.undone(), requests.doubts()


async def find_partly_undone(
    transaction: Transaction, sight: Sight, revisions: range
) -> tuple[Collection[int], list[Notice]]:
    """Return the commits that ``partly_undone()`` selects."""
    requests = await _visible_requests(sight, revisions)
    return requests.standing.keys() - requests.undone() - requests.untouched, []


async def _visible_requests(sight: Sight, revisions: range) -> Requests:
    requests = Requests(sight.snapshot, sight.call.work)
    live = {record.storage_of(name) for name, record in sight.existing}
    await requests.read(sight.tables.keys(), live, max(0, revisions.start - 1))
    return requests


def is_undo(lines: str) -> bool:
    # most commits lack both, and need not be parsed
    may_be_undo = commit_statement_format.UNDOES in lines or "RESTORE" in lines
    return may_be_undo and any(write.undone for write in statements_of(lines))


def _is_undo_or_restore(lines: str) -> bool:
    return commit_statement_format.UNDO_RECORD in lines or "RESTORE" in lines or is_undo(lines)


async def commits_with(
    snapshot: Snapshot, storage: str, after: int, until: int, is_sought: Callable[[str], bool], work: Work
) -> AsyncIterator[Summary]:
    """Yield the commits with sought statements, the newest first. This passes quickly over long runs of others."""
    until = min(until, snapshot.commits_until(storage))
    while until > after:
        found = await snapshot.statements_until(storage, after, is_sought, work.turn, until)
        if found <= after:
            return
        is_first = True
        until = after
        async for page in snapshot.commits(storage, after, found):
            await work.turn()
            sought = {lines for lines in {commit.meta.statements for commit in page} if is_sought(lines)}
            for commit in page if sought else ():
                if commit.meta.statements in sought and not commit.expired:
                    yield commit
            if page and not (sought or is_first):
                until = page[-1].revision - 1
                break
            is_first = False


class Requests:
    """The requests of the undos after the revision ``since``. A new instance has none."""

    def __init__(self, snapshot: Snapshot, work: Work) -> None:
        self._snapshot = snapshot
        self._work = work
        self.since = snapshot.revision
        self.uncommitted = snapshot.revision + 1
        """Stands for the revision of the open transaction."""
        self.own = snapshot.revision + 2
        """Stands for the revision of the running undo."""
        self.undos: dict[int, UndoRecord] = {}
        self.lines: dict[int, str] = {}
        """The statements of the commit of each undo."""
        self.restores = defaultdict[str, dict[int, int]](dict)
        """For each storage, the commits with ``RESTORE … AS OF``, and the revisions to which they went back."""
        self.standing: dict[int, Request] = {}
        self.left: dict[int, set[str]] = {}
        """The storages in which an undo had to leave changes of a commit. The system namespace means definitions."""
        self.untouched: set[int] = set()
        """The requested commits of which nothing is undone."""
        self.revived: dict[int, set[str]] = {}
        """The storages in which a RESTORE has brought back changes of an undone commit. No undo retries these."""
        self._unrecorded: dict[int, list[range]] = {}
        """The ranges of the undos from before release 0.9."""
        self._standing_at: dict[int, dict[int, Request]] = {}
        self._reached: dict[int, set[int]] = {}

    async def read(
        self, storages: Collection[str], live: Collection[str], after: int, *, open_lines: str = "", rounds: int = 1
    ) -> None:
        """Read the undos after a revision, and those among the ``open_lines`` of the transaction.

        Each further round goes back to the oldest commit that the undos so far have mentioned.
        """
        for storage in (SYSTEM_NAMESPACE, *storages) if open_lines else ():
            self._add(storage, self.uncommitted, open_lines)
        for _ in range(rounds):
            for storage in (SYSTEM_NAMESPACE, *storages):
                await self._work.turn()
                found = commits_with(self._snapshot, storage, after, self.since, _is_undo_or_restore, self._work)
                async for commit in found:
                    self._add(storage, commit.revision, commit.meta.statements)
            self.since = after
            after = min([record.oldest - 1 for record in self.undos.values()], default=after)
            if after >= self.since:
                break
        self.standing = self.standing_at(self.uncommitted)
        self._find_left()
        await self._find_revived(live)

    def _add(self, storage: str, revision: int, lines: str) -> None:
        if commit_statement_format.UNDO_RECORD not in lines:
            if revision != self.uncommitted and is_undo(lines):
                self._unrecorded[revision] = [one.undone for one in statements_of(lines) if one.undone]
        elif revision not in self.undos and (record := undo_records.shared_record(lines)) is not None:
            self._work.take(_REVISION_BYTES * len(record.mentioned))
            self.undos[revision] = record
            self.lines[revision] = lines
        if commit_statement_format.RESTORED_TO in lines and (found := undo_records.restored_revisions(lines, storage)):
            self.restores[storage][revision] = min(found)

    def add_own(self, commits: Collection[int], choice: Choice) -> None:
        """Add the request of the running undo."""
        own = dict.fromkeys(commits, Request(self.own, choice))
        withdraws = not self.undos.keys().isdisjoint(own)
        self.standing = self._standing(self.uncommitted, own) if withdraws else self.standing_at(self.uncommitted) | own

    @contextmanager
    def ignoring(self, commits: Collection[int]) -> Iterator[None]:
        """Within a block, treat some commits as if nobody had asked to undo them."""
        standing = self.standing
        self.standing = {revision: request for revision, request in standing.items() if revision not in commits}
        try:
            yield
        finally:
            self.standing = standing

    def standing_at(self, revision: int) -> dict[int, Request]:
        """Return the requests that stood after a revision."""
        if revision not in self._standing_at:
            self._standing_at[revision] = self._standing(revision, {})
        return self._standing_at[revision]

    def standing_without(self, undos: Collection[int]) -> dict[int, Request]:
        """Return the requests that would stand if some undos had never run."""
        own = {revision: request for revision, request in self.standing.items() if request.undo == self.own}
        return self._standing(self.uncommitted, own, undos)

    def _standing(self, until: int, newer: dict[int, Request], withdrawn: Collection[int] = ()) -> dict[int, Request]:
        found = dict(newer)
        for undo in sorted(self.undos, reverse=True):
            if undo <= until and undo not in found and undo not in withdrawn:
                for revision, choice in self.undos[undo].choices.items():
                    if revision not in found:
                        found[revision] = Request(undo, choice)
        return found

    def reached_by(self, undo: int) -> set[int]:
        """Return the commits that an undo has merged, including those of the undos among them."""
        if undo not in self._reached:
            reached = set(self.undos[undo].mentioned)
            waiting = list(reached & self.undos.keys())
            while waiting:
                new = self.undos[waiting.pop()].mentioned - reached
                reached |= new
                waiting += new & self.undos.keys()
            self._work.take(_REVISION_BYTES * len(reached))
            self._reached[undo] = reached
        return self._reached[undo]

    # ── what is undone ────────────────────────────────────────────────────────────────────────────────────────

    def undone(self, withdrawn: Collection[int] = ()) -> set[int]:
        """Return the commits that are completely undone, leaving out the requests of the ``withdrawn`` undos."""
        standing = self.standing_without(withdrawn) if withdrawn else self.standing
        return standing.keys() - self.left.keys() - self.revived.keys()

    def with_undone_definitions(self, withdrawn: Collection[int]) -> set[int]:
        """Return the commits whose definitions are undone, and stay so without the ``withdrawn`` undos."""
        requested = self.standing_at(self.uncommitted).keys() & self._standing(self.uncommitted, {}, withdrawn)
        pending = [*self.left.items(), *self.revived.items()]
        return requested - {revision for revision, storages in pending if SYSTEM_NAMESPACE in storages}

    def _find_left(self) -> None:
        leaving = [undo for undo, record in self.undos.items() if record.skipped or record.untouched]
        first = min(leaving, default=self.own)
        for undo in sorted([undo for undo in self.undos if undo >= first]):
            record = self.undos[undo]
            # a withdrawal merges the commits of today's undos again, and records the result itself
            if not record.is_repeatable and undo in self.standing:
                continue
            if self.left:
                for revision in self.left.keys() & (record.mentioned if record.is_repeatable else record.commits):
                    del self.left[revision]
                    self.untouched.discard(revision)
            self.untouched |= record.untouched
            for storage, revisions in record.skipped.items():
                for revision in revisions:
                    self.left.setdefault(revision, set()).add(storage.removesuffix(MEMBERS))

    async def _find_revived(self, live: Collection[str]) -> None:
        for undo, record in self.undos.items():
            for storage in record.dropped.keys() & live if record.dropped else ():  # by RESTORE NAMESPACE
                self._revive(undo, record.dropped[storage], SYSTEM_NAMESPACE)
                async for page in self._snapshot.commits(storage, record.oldest - 1, undo - 1):
                    await self._work.turn()
                    self._revive(undo, [commit.revision for commit in page], storage)
        for storage, restores in self.restores.items():
            for revision, since in restores.items():
                if revision != self.uncommitted and revision not in self.standing:
                    await self._find_restored(storage, revision, since)

    async def _find_restored(self, storage: str, restore: int, since: int) -> None:
        """Find the commits whose rows a RESTORE has taken back to a time between them and their undos."""
        undos = {one: request.undo for one, request in self.standing.items() if one <= since < request.undo <= restore}
        restored = await self.changed_keys(storage, restore) if undos else set()
        async for page in self._snapshot.commits(storage, min(undos, default=since + 1) - 1, since):
            for revision in undos.keys() & {commit.revision for commit in page}:
                keys = await self.changed_keys(storage, revision)
                if not keys.isdisjoint(restored):
                    self._revive(undos[revision], [revision], storage, is_whole=keys <= restored)

    def _revive(self, undo: int, revisions: Collection[int], storage: str, *, is_whole: bool = True) -> None:
        for revision in revisions:
            if revision in self.standing and self.standing[revision].undo == undo:
                self.revived.setdefault(revision, set()).add(storage)
                if is_whole:
                    self.untouched.add(revision)

    async def changed_keys(self, storage: str, revision: int) -> set[str]:
        """Return the keys that one commit has changed in a storage."""
        keys: set[str] = set()
        async for change in self._work.each(self._snapshot.changes(storage, revision - 1, revision)):
            self._work.take(_KEY_BYTES)
            keys.add(change.key)
        return keys

    def doubts(self, selected: Collection[int] | None = None) -> list[Notice]:
        """Warn about the undos without a record that may have reverted a selected commit, or by default any."""
        undos = []
        for undo, ranges in sorted(self._unrecorded.items()):
            if undo in self.standing or undo in (selected or ()):
                continue
            if selected is None:
                is_relevant = any(one.stop - 1 > self.since for one in ranges)
            else:
                candidates = {*selected, *self.undos} - self.undone(selected)
                is_relevant = any(revision in one for one in ranges for revision in candidates)
            if is_relevant:
                undos.append(undo)
        if not undos:
            return []
        numbers = ", ".join(map(str, undos[-_NAMED_MAX:]))
        message = "some commits may already be undone: an older release didn't record what its undo reverted"
        message += f" ({'revision' if len(undos) == 1 else 'revisions'} {numbers})"
        hint = f"to select only newer commits, add the condition revision > {undos[-1]}"
        return [Notice(message, hint, errors.DOUBT).about(reason=Reason.UNRECORDED_UNDO)]
