"""Give the report the history of one table, without searching it again for each commit.

A history is stored by key, but the report visits it by revision. Looking up one commit costs about as much as scanning
a hundred rows. So the first few requests are looked up, which keeps a small undo cheap in a large table. After that,
the history is scanned once and indexed in memory.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import AsyncIterator
from operator import attrgetter
from typing import Any, Final, NamedTuple

from kvql_server.engines.base import Change, Removed, Summary
from kvql_server.engines.sizes import pair_bytes
from kvql_server.model import write_metadata
from kvql_server.sql.history import row_facts
from kvql_server.sql.history.row_facts import Move
from kvql_server.statements.undoing.driver.commits import Commits

LOOK_UPS_MIN = 8
_ROWS_PER_LOOK_UP: Final = 500
"""A table gets one more lookup for this many rows, because the scan reads its current rows too."""
_CHANGES_MAX: Final = 50_000
"""A larger commit is always looked up. That costs little compared with its size."""
INDEX_BYTES_MAX = 256 << 20
_STATE_BYTES: Final = 150
_revision: Final = attrgetter("revision")


class RowHistory(NamedTuple):
    states: list[Any]
    """As ``Snapshot.history`` returns them."""
    facts: dict[int, str]


class TableHistory:
    """The changes of one storage after the revision ``before``."""

    def __init__(self, commits: Commits, storage: str, before: int) -> None:
        self._snapshot = commits.transaction.snapshot
        self._work = commits.work
        self._storage = storage
        self._before = before
        self._look_ups_left = LOOK_UPS_MIN + commits.call.engine.size(storage)[0] // _ROWS_PER_LOOK_UP
        self._expected: dict[int, Summary] = {}
        self._rows: dict[str, RowHistory] = {}
        self._changes: dict[int, list[Change]] = {}
        self._moves: list[Move] | None = None

    def expect(self, commit: Summary) -> None:
        """Announce a commit whose changes may be needed. Only the rows of these commits are indexed."""
        if not commit.erased and _size(commit) <= _CHANGES_MAX:
            self._expected[commit.revision] = commit

    async def changes(self, after: int, until: int) -> AsyncIterator[Change]:
        """Yield the net changes between two revisions. Raise ``Compacted`` if they aren't kept."""
        await self._count_request()
        revisions = range(after + 1, until + 1)
        if all(map(self._changes.__contains__, revisions)):
            pages = self._work.pieces(await self._net_changes(revisions))
        else:
            pages = self._snapshot.changes(self._storage, after, until)
        async for change in self._work.each(pages):
            yield change

    async def _net_changes(self, revisions: range) -> list[Change]:
        net: dict[str, Change] = {}
        for revision in revisions:
            for change in self._changes[revision]:
                await self._work.turn()
                net[change.key] = Change(change.key, change.entry, net.get(change.key, change).previous)
        return [one for one in net.values() if one.entry is not None or one.previous is not None]

    async def moves(self, after: int, until: int) -> list[Move]:
        """Return the changes of keys between two revisions, the oldest first."""
        await self._count_request()
        if (moves := self._moves) is not None:
            return moves[bisect_right(moves, after, key=_revision) : bisect_right(moves, until, key=_revision)]
        return sorted([one async for one in row_facts.moves(self._snapshot, self._storage, after, until, self._work)])

    async def rows(self, key: str, since: int) -> AsyncIterator[RowHistory]:
        """Yield the history of a key in pages, beginning no later than with its state at a revision."""
        await self._count_request()
        if key in self._rows:
            yield self._rows[key]
            return
        snapshot = self._snapshot
        facts = snapshot.facts(self._storage, since, snapshot.revision, key, key + "\0")
        texts = {one.revision: one.text async for one in self._work.each(facts)}
        async for page in snapshot.history(self._storage, key, key + "\0", since):
            yield RowHistory(list(page.entries), texts)

    async def _count_request(self) -> None:
        self._look_ups_left -= 1
        if self._look_ups_left == -1:
            await self._index_states()
            await self._index_facts()

    async def _index_states(self) -> None:
        """Index as many rows as the memory allows. The commits that have written other rows are still looked up."""
        held = self._work.held
        room = INDEX_BYTES_MAX if held is None else min(INDEX_BYTES_MAX, held.left // 4)
        changes = defaultdict[int, list[Change]](list)
        async for key, states, size in self._expected_rows(room):
            self._work.take(size)
            self._rows[key] = RowHistory(states, {})
            previous = None
            for state in states:
                entry = None if type(state) is Removed else state
                if state.revision in self._expected:
                    changes[state.revision].append(Change(key, entry, previous))
                previous = entry
        self._changes = {at: found for at, found in changes.items() if len(found) == _size(self._expected[at])}

    async def _expected_rows(self, room: int) -> AsyncIterator[tuple[str, list[Any], int]]:
        """Yield the keys of the expected commits with their states and size, up to a total of ``room`` bytes."""
        current = ""
        states: list[Any] = []
        size = 0
        is_expected = False
        async for page in self._snapshot.history(self._storage, after=self._before):
            await self._work.turn()
            for key, state in page:
                if key != current:
                    if is_expected:
                        room -= size
                        yield current, states, size
                    current = key
                    states = []
                    size = 0
                    is_expected = False
                states.append(state)
                is_expected = is_expected or state.revision in self._expected
                size += _STATE_BYTES + pair_bytes(key, state.value)
                if size > room:
                    return
        if is_expected:
            yield current, states, size

    async def _index_facts(self) -> None:
        moves = []
        async for one in self._work.each(self._snapshot.facts(self._storage, self._before, self._snapshot.revision)):
            if one.key in self._rows:
                self._rows[one.key].facts[one.revision] = one.text
            if old_key := write_metadata.earlier_key(one.text):
                self._work.take(_STATE_BYTES + len(old_key) + len(one.key))
                moves.append(Move(one.revision, old_key, one.key))
        self._moves = sorted(moves)


def _size(commit: Summary) -> int:
    return commit.inserted + commit.updated + commit.deleted
