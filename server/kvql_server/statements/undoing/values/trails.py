"""Read the *trail* of a pair: each change that it has had since the revision before the commits.

A plain range needs a trail only for a pair that was written later. If other commits lie between the chosen ones, the
trails show which changes to undo. These are a pair's *episodes*: series of chosen changes without another in between.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import deque
from collections.abc import AsyncIterator, Callable, Container, Mapping, Sequence
from copy import copy
from typing import Any, Final, NamedTuple, TypeAlias, TypeGuard

from kvql_server.collections.layout import SEPARATOR
from kvql_server.engines.base import MEMBERS as OF_MEMBERS
from kvql_server.engines.base import Entry, Page, Put, Removed, Summary, WholeEntry, members_storage
from kvql_server.engines.sizes import pair_bytes
from kvql_server.model import write_metadata
from kvql_server.model.sameness import is_same_value
from kvql_server.model.validation import is_head
from kvql_server.model.write_metadata import Facts, Path, is_within
from kvql_server.sql.history import undo_records
from kvql_server.sql.history.recorded import statements_of, writes_to
from kvql_server.sql.history.recorded_reads import CONSTRAINED, MEMBERS, VALUE, of_commit, overlap
from kvql_server.sql.history.row_facts import FactReader, moves
from kvql_server.statements.show_history.undone import Request
from kvql_server.statements.undoing.driver.commits import Commits

_LOOK_UPS_MAX: Final = 64
"""After so many single trails, a scan reads the others, because each look-up goes through all recent changes."""
_LOOK_UPS_MIN: Final = 8
_ROWS_PER_LOOK_UP: Final = 100
"""Looking up one change costs about as much as scanning so many rows."""
_LONG_TRAIL: Final = 64
"""From so many states on, a trail is charged to the user's memory."""
EXPIRY: Final = "key.expires_at"
"""Stands for the time of expiry among the fields of an episode."""
States: TypeAlias = tuple[str, Entry | None, Entry | None, Entry | None]
"""A key, with its entries before the commits, after them, and now."""
Place: TypeAlias = tuple[str, str]
"""A storage and a key."""
_Group: TypeAlias = tuple[str, list[Any]]
"""A key with its states, as ``Snapshot.history`` returns them."""


class Step(NamedTuple):
    """One change of a pair. Its entries are as the engine has them, or None where the pair does not exist."""

    revision: int
    time: int
    before: Entry | None
    after: Entry | None
    is_expiry: bool = False

    @property
    def creates(self) -> bool:
        return self.after is not None and (self.before is None or not is_successor(self.before, self.after))


class Undone(NamedTuple):
    """The range of an earlier undo. If it ``is_whole``, its commit has undone all that it ``covers``, and no more."""

    revisions: range
    is_whole: bool
    overwrites: bool
    commits: Container[int] | None = None
    """The commits that it has selected. Releases before 0.9 didn't record them."""

    def covers(self, revision: int) -> bool:
        return revision in (self.revisions if self.commits is None else self.commits)


class Statements(NamedTuple):
    """A summary of the writes of one commit to a table, as ``Recorded`` describes them."""

    changes_rows: bool
    updates: bool
    """Whether one of them needs its row to exist, as ``UPDATE k v`` does too."""
    restores: bool
    restored_to: Sequence[int]
    """The revisions that their ``RESTORE … AS OF`` went back to. Releases before 0.9 didn't record them."""
    only_restores: bool
    undone: Undone | None
    overwrites: bool
    """Whether one of them is an undo with DO UPDATE."""
    pops: bool
    drains: bool
    needs_number: bool
    paths: frozenset[Path]
    """The paths that they have read, as ``sql.history.recorded_reads`` spells them."""

    def names_read(self, path: Path) -> bool:
        """Do the same as ``has_read``, without the reads of constraints. A commit that only counts as having read
        everything, like a script or one without facts, names nothing."""
        return () not in self.paths and overlap([(VALUE, *path), (MEMBERS, *path)], self.paths)

    def has_read(self, path: Path) -> bool:
        """Return whether a part of a value or of a member may have decided more than its own new value."""
        return overlap([(VALUE, *path), (MEMBERS, *path), (CONSTRAINED, *path)], self.paths)


def _undone_by(lines: str) -> Undone | None:
    statements = statements_of(lines)
    ranges = [one.undone for one in statements if one.undone]
    if not ranges:
        return None
    revisions = range(min([one.start for one in ranges]), max([one.stop for one in ranges]))
    # beside other writes, the share of the undo is not known
    overwrites = any(one.overwrites or not one.undone for one in statements)
    record = undo_records.of_commit(lines)
    if record is None:
        return Undone(revisions, len(statements) == 1 and statements[0].is_whole, overwrites)
    commits = record.mentioned if record.is_repeatable else record.commits
    if commits:
        revisions = range(min(commits), max(commits) + 1)
    return Undone(revisions, len(statements) == 1, overwrites, commits)


class Episode(NamedTuple):
    """Changes to undo. ``before`` is the pair at the revision ``since``, and ``after`` at ``until``. The first of the
    changes was made at ``time``."""

    before: Entry | None
    after: Entry | None
    since: int
    until: int
    time: int
    reverted_fields: frozenset[str] = frozenset()
    """The fields that an undo which can't be rewound has already reverted."""
    request: Request | None = None
    """None for the request of the statement itself."""
    revisions: tuple[int, ...] = ()
    """The commits that stay in effect if the episode does. By default, these are all from ``since`` to ``until``."""

    def includes(self, *names: str) -> bool:
        """Return whether a field, or anything inside it, is still to be undone. Pass each name that it has had."""
        return not any(is_within(name, self.reverted_fields) for name in names)

    @property
    def is_update(self) -> bool:
        """Whether the same row has the key before and after."""
        return self.before is not None and self.after is not None and is_successor(self.before, self.after)

    @property
    def changes_expiry(self) -> bool:
        return self.before is not None and self.after is not None and self.before.expires_at != self.after.expires_at

    @property
    def is_void(self) -> bool:
        """Whether the changes cancel each other. Equal heads can still have different members."""
        return is_same_state(self.before, self.after) and not is_collection(self.before)


def is_collection(entry: Entry | None) -> TypeGuard[Entry]:
    """Return whether a pair exists, and is the head of a collection."""
    return entry is not None and is_head(entry.value)


def is_same_state(one: Entry | None, other: Entry | None) -> bool:
    """Return whether two states of a pair have the same value and expiry time, or are both absent."""
    if one is None or other is None:
        return one is other
    return one.expires_at == other.expires_at and is_same_value(one.value, other.value)


def is_successor(earlier: Entry, later: Entry) -> bool:
    """Return whether a pair was not deleted between two of its states."""
    if earlier.created_at != later.created_at:
        return False
    return later.version > earlier.version or later.revision == earlier.revision


class Trails:
    """The trails of one storage. Ask for ascending keys where possible."""

    def __init__(self, commits: Commits, storage: str, since: int | None = None) -> None:
        """By default, the trails begin with the part."""
        self._commits = commits
        self.is_chosen = commits.is_chosen
        self.since = commits.before if since is None else since
        self.newest = commits.transaction.snapshot.revision
        self._whole: Trails | None = None
        self.storage = storage
        self._work = commits.work
        self._known: dict[str, list[Step]] = {}
        self._look_ups = 0
        self._scan: AsyncIterator[list[_Group]] | None = None
        self._scanned = deque[_Group]()
        self._scanned_to = ""
        self._charged = 0
        self._statements: dict[str, Statements] = {}
        tables = [table for catalog in commits.catalogs for table in catalog.live.values()]
        self._names = {table.name for table in tables if storage in (table.storage, members_storage(table.storage))}
        self._is_of_pairs = any(table.storage == storage for table in tables)
        self._reverted: Mapping[str, Container[int]] | None = None
        self._places: Mapping[int, Place] = {}
        self._others: dict[str, Trails] = {}
        is_range = not commits.is_mixed and self.since >= commits.before and not commits.requests.undos
        later = commits.last if is_range else self.since  # a large accident need not be read again
        self.facts = FactReader(commits.transaction.snapshot, storage, later, self._work, self._names)

    def showing(
        self, steps: dict[str, list[Step]], reverted: Mapping[str, Container[int]], places: Mapping[int, Place]
    ) -> Trails:
        """Return trails that have only the given steps, for the merge of a ``replay.Plan``."""
        shown = copy(self)
        shown._known = steps
        shown._reverted = reverted
        shown._places = places
        return shown

    def reverts(self, key: str, revision: int) -> bool:
        """Return whether the statement undoes a change of a pair. The merge must respect any other change."""
        return self.is_chosen(revision) if self._reverted is None else revision in self._reverted.get(key, ())

    @property
    def is_range(self) -> bool:
        """Whether the statement undoes all changes of the part's revisions."""
        return self._reverted is None and not self._commits.is_mixed

    def place_at(self, key: str, revision: int) -> Place:
        """Return where a pair or member was after a revision, which is elsewhere if it has been renamed."""
        if not self._places:
            return self.storage, key
        storage, head = self._places.get(revision) or self._places[max([one for one in self._places if one < revision])]
        suffix = OF_MEMBERS if self.storage.endswith(OF_MEMBERS) else ""
        return storage + suffix, head + "".join(key.partition(SEPARATOR)[1:])

    def _reader(self, storage: str) -> FactReader:
        if storage != self.storage and storage not in self._others:
            self._others[storage] = Trails(self._commits, storage, self.since)
        return self._others.get(storage, self).facts

    async def facts_of(self, key: str, step: Step) -> Facts:
        storage, key = self.place_at(key, step.revision)
        if storage != self.place_at(key, step.revision - 1)[0]:  # a rename into another namespace has no facts
            return write_metadata.parsed(write_metadata.KEPT)
        if step.revision > self.newest:
            write = self._commits.transaction.writes.write(storage, key)
            return write_metadata.parsed(write.facts if isinstance(write, Put) else "")
        return await self._reader(storage).of(key, step.revision, None if step.creates else step.before, step.after)

    async def with_own_write(self, key: str, steps: list[Step] | None = None) -> list[Step]:
        """Return a trail followed by the write of the open transaction, which no history shows."""
        steps = await self.of(key) if steps is None else steps
        transaction = self._commits.transaction
        write = transaction.writes.write(self.storage, key)
        if write is None and self.storage not in transaction.writes.cleared:
            return steps
        revision = self.newest + 1
        time = transaction.time
        last = steps[-1].after if steps else await transaction.snapshot.get(self.storage, key)
        entry = None
        if isinstance(write, Put):
            version, created_at = (last.version + 1, last.created_at) if last and type(write) is Put else (1, time)
            entry = WholeEntry(write.value, revision, version, created_at, time, "", "", write.expires_at)
        return [*steps, Step(revision, time, last, entry)] if last or entry else steps

    async def of(self, key: str) -> list[Step]:
        if self._reverted is not None:
            return self._known.get(key, [])
        if key not in self._known:
            self._look_ups += 1
            if self._look_ups > _LOOK_UPS_MAX and key > self._scanned_to:
                states = await self._next_scanned(key)
            else:
                states = [state async for page in self._groups(key, key + "\0") for _, own in page for state in own]
            self._known = {key: self._steps(states)}
        return self._known[key]

    async def of_range(self, start: str, end: str | None) -> AsyncIterator[tuple[str, list[Step]]]:
        """Yield the keys of a range in their order, each with its trail."""
        async for key, states in self._work.each(self._groups(start, end)):
            yield key, self._steps(states)

    async def of_commits(self, commits: Sequence[Step], start: str, end: str) -> AsyncIterator[tuple[str, list[Step]]]:
        """Do the same as ``of_range`` without a scan, given all the commits that have written the range."""
        found: dict[str, list[Step]] = {}
        for revision, time, *_ in commits:
            async for change in self._commits.changes_between(self.storage, revision - 1, revision):
                if start <= change.key < end:
                    self._work.take(pair_bytes(change.key, change.entry and change.entry.value))
                    found.setdefault(change.key, []).append(Step(revision, time, change.previous, change.entry))
        for key in sorted(found):
            await self._work.turn()
            yield key, found[key]

    async def _next_scanned(self, key: str) -> list[Any]:
        if self._scan is None:
            self._scan = self._groups(key, None)
        self._scanned_to = key
        scanned = self._scanned
        while not scanned or scanned[0][0] < key:
            if scanned:
                scanned.popleft()
            elif (page := await anext(self._scan, None)) is None:
                return []
            else:
                scanned.extend(page)
        return scanned[0][1] if scanned[0][0] == key else []

    async def _groups(
        self, start: str, end: str | None, revisions: Container[int] | None = None
    ) -> AsyncIterator[list[_Group]]:
        """Yield the keys of a range with their states; with ``revisions``, only those that one of these has written."""
        commits = self._commits
        pages: AsyncIterator[Page] = commits.transaction.snapshot.history(self.storage, start, end, self.since)
        current = ""
        states: list[Any] = []
        is_wanted = False
        size = 0
        async for page in pages:
            await self._work.turn()
            done = []
            for key, state in page:
                if key != current:
                    if is_wanted:
                        done.append((current, states))
                    current = key
                    states = []
                    is_wanted = False
                    size = 0
                states.append(state)
                is_wanted = is_wanted or revisions is None or state.revision in revisions
                if len(states) > _LONG_TRAIL:
                    size += pair_bytes(key, state.value)
            if size > self._charged:  # only one long trail is in memory at a time
                self._work.take(size - self._charged)
                self._charged = size
            yield done
        if is_wanted:
            yield [(current, states)]

    def _steps(self, states: Sequence[Any]) -> list[Step]:
        steps = []
        previous = None
        for state in states:
            entry = None if type(state) is Removed else state
            if state.revision > self.since:
                steps.append(Step(state.revision, state.updated_at, previous, entry, entry is None and state.expired))
            previous = entry
        return steps

    # ── the changes to undo ───────────────────────────────────────────────────────────────────────────────────

    async def episodes(self, boundaries: Sequence[int] = ()) -> AsyncIterator[list[tuple[str, list[Episode]]]]:
        """Yield the keys that the commits have changed in their order, each with its episodes from the oldest on.
        No episode of a mixed part goes across one of the sorted revisions in ``boundaries``."""
        commits = self._commits
        if not commits.is_mixed:
            span = commits.before, commits.last, commits.began_at
            async for changes in commits.changes(self.storage):
                yield [(one.key, [Episode(one.previous, one.entry, *span)]) for one in changes]
            return
        async for page in self.changed():
            found = [(key, self.episodes_in(key, steps, boundaries)) for key, steps in page]
            yield [(key, episodes) for key, episodes in found if episodes]

    async def changed(self) -> AsyncIterator[list[tuple[str, list[Step]]]]:
        """Yield the keys that the part has to look at in their order, each with its trail."""
        commits = self._commits
        staying = commits.staying.get(self.storage, ())
        sizes = commits.sizes.get(self.storage)
        rows, _ = commits.call.engine.size(self.storage)
        look_ups = min(_LOOK_UPS_MIN + rows // _ROWS_PER_LOOK_UP, _LOOK_UPS_MAX)
        if sizes is not None and sum(sizes.values()) <= look_ups:  # a scan would read the whole table
            keys: set[str] = set()
            for revision in sizes:
                keys |= await commits.requests.changed_keys(self.storage, revision)
            found = {key: await self.of(key) for key in sorted(keys.difference(staying))}
            self._known = found
            yield list(found.items())
            return
        async for groups in self._groups("", None, commits.selected):
            async for piece in self._work.pieces(groups):
                self._known = {key: self._steps(states) for key, states in piece if key not in staying}
                yield list(self._known.items())

    def episodes_in(self, key: str, steps: list[Step], boundaries: Sequence[int] = ()) -> list[Episode]:
        """Trails can begin before the part, but the chosen commits there are reverted by an older part."""
        found: list[Episode] = []
        goes_on = False
        for step in steps:
            if not (self._commits.before < step.revision <= self._commits.last and self.reverts(key, step.revision)):
                goes_on = False
            elif goes_on and bisect_left(boundaries, found[-1].until) == bisect_left(boundaries, step.revision):
                found[-1] = found[-1]._replace(after=step.after, until=step.revision)
            else:
                found.append(Episode(step.before, step.after, step.revision - 1, step.revision, step.time))
                goes_on = True
        return [one for one in found if one.before is not None or one.after is not None]

    async def is_transient(self, key: str, episode: Episode) -> bool:
        """Return whether an episode lies between a chosen insertion and a chosen deletion, with no other change in
        between. Within one part, these cancel each other; across parts, they must not conflict either."""
        if not self._commits.chosen or not self._commits.has_other_parts:
            return False
        if self._whole is None:
            self._whole = Trails(self._commits, self.storage, self._commits.span[0] - 1)
        steps = await self._whole.of(key)
        own = [at for at, step in enumerate(steps) if episode.since < step.revision <= episode.until]
        if not own:
            return False
        start, end = own[0], own[-1]
        while start and steps[start].before is not None:
            start -= 1
        while end + 1 < len(steps) and steps[end].after is not None:
            end += 1
        is_closed = steps[start].before is None and steps[end].after is None
        return is_closed and all(self.is_chosen(step.revision) for step in steps[start : end + 1])

    async def removals(self) -> AsyncIterator[tuple[str, Step]]:
        """Yield the deletions that stay, unless their rows have come back since."""
        stays = self._commits.stays
        deleting = self.written_by(lambda one: one.deleted > 0 and not one.expired and stays(one.revision))
        async for key, steps in deleting:
            gone: list[Step] = []
            for step in steps:
                last = gone[-1].before if gone else None
                if step.after is None and not step.is_expiry and stays(step.revision):
                    gone.append(step)
                elif step.after is not None and last is not None and is_same_value(step.after.value, last.value):
                    gone.pop()
            for step in gone:
                yield key, step

    async def written_by(self, is_sought: Callable[[Summary], bool]) -> AsyncIterator[tuple[str, list[Step]]]:
        """Yield the keys that the sought commits have written, with their trails."""
        summaries = self._commits.summaries(self.storage, self.since)
        if revisions := {one.revision async for one in summaries if is_sought(one)}:
            async for key, states in self._work.each(self._groups("", None, revisions)):
                yield key, self._steps(states)

    async def arrival(self, key: str, since: int) -> tuple[str, Entry | None] | None:
        """If a row has left its key for another one after a revision, return that key and its first state there."""
        ends = [step for step in await self.of(key) if step.revision > since and (step.after is None or step.creates)]
        if not ends:
            return None
        revision = ends[0].revision
        async for move in moves(self._commits.transaction.snapshot, self.storage, revision - 1, revision, self._work):
            if move.old_key == key:
                states = {step.revision: step.after for step in await self.of(move.new_key)}
                return move.new_key, states.get(revision)
        return None

    async def statements(self, revision: int) -> Statements:
        reader = self._reader(self.place_at("", revision)[0])
        lines = self._commits.open_lines if revision > self.newest else await reader.statements(revision)
        if lines not in self._statements:
            writes = writes_to(lines, self._names)
            paths = self._paths_read(lines)
            self._statements[lines] = Statements(
                changes_rows=any(one.on_old is not None for one in writes),
                updates=any(one.on_old is not None and not one.inserts for one in writes),
                restores=any(one.restores for one in writes),
                restored_to=undo_records.restored_revisions(lines, self.storage),
                only_restores=all(one.restores for one in writes),
                undone=_undone_by(lines),
                overwrites=any(one.overwrites for one in writes),
                pops=any(one.pops for one in writes),
                drains=not lines or any(one.drains for one in writes),
                needs_number=not lines or any(one.needs_value for one in writes),
                paths=paths,
            )
        return self._statements[lines]

    def _paths_read(self, lines: str) -> frozenset[Path]:
        recorded = of_commit(lines)
        if recorded is None:
            return frozenset({()})
        own = [
            one
            for one in recorded
            if one.table in self._names or self.storage in (one.table, members_storage(one.table))
        ]
        paths = [path for one in own for path in one.own | one.searched]
        # a read of members is no evidence against a plain pair that the same commit has written
        return frozenset([path for path in paths if not (self._is_of_pairs and path[:1] == (MEMBERS,))])
