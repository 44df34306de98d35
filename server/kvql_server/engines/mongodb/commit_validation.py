"""Validate transactions against one revision, and combine their commits into a group.

A ``Draft`` of the group records every key and range that it has read. The sequencer refuses the group if a later record
has written one of them, and the engine then makes a new draft. Until then, revisions are provisional, and times are 0.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final, TypeGuard

from msgspec.structs import replace

from kvql_server.engines import base, erasures
from kvql_server.engines.base import (
    SYSTEM_NAMESPACE,
    Absent,
    Clear,
    Conflict,
    Duplicate,
    Entry,
    Guard,
    IndexUnchanged,
    NoDuplicates,
    Put,
    RangeUnchanged,
    Removed,
    Unchanged,
    WholeEntry,
)
from kvql_server.engines.index_entries import escaped, within
from kvql_server.engines.index_guards import dropping
from kvql_server.engines.mongodb.database import Choice
from kvql_server.engines.mongodb.indexes import Move, Stored, StoredIndexes
from kvql_server.engines.mongodb.reading import Reader, States, breathe
from kvql_server.engines.mongodb.records import (
    EMPTY,
    HIDDEN,
    NEVER,
    RECORD_BYTES,
    Group,
    Size,
    Span,
    State,
    encode,
    marker_of,
    packed,
    packed_value,
    plus,
    span_of,
    storage_of,
)
from kvql_server.engines.mongodb.scrubbing import stripped
from kvql_server.engines.peers import PROVISIONAL, Alone, too_large
from kvql_server.engines.row_layouts import Scrub
from kvql_server.engines.sizes import pair_bytes

_SOON_US: Final = 60_000_000
_Puts = dict[str, Any]
"""For each place that a commit writes: None to remove it, or an object with ``value`` and ``expires_at``."""


def _is_mark(item: object) -> TypeGuard[base.Delete]:
    return type(item) is base.Delete and item.namespace == SYSTEM_NAMESPACE and item.key.startswith(base.ERASURE_MARK)


class _Commit:
    __slots__ = ("changes", "comment", "origin", "revision", "statements", "user")

    def __init__(
        self, revision: int, user: str = "", comment: str = "", statements: str = "", origin: str = ""
    ) -> None:
        self.revision, self.user, self.comment = revision, user, comment
        self.statements = statements
        self.origin = origin
        self.changes: list[tuple[Any, ...]] = []


class Draft:
    """Use it only while the window is pinned."""

    def __init__(
        self, reader: Reader, indexes: StoredIndexes, now: int, held: str, scrubs: Mapping[str, Sequence[Scrub]]
    ) -> None:
        """``held`` is a storage in which expired pairs stay, unless a commit touches them."""
        self._reader, self._window, self._indexes, self._held = reader, reader.window, indexes, held
        self.slot, self.base, self.now = reader.window.head.slot, reader.window.head.last, now
        self._scrubs = scrubs
        self.states: States = {}
        self.spans: set[Span] = set()
        self.until = NEVER
        """The first time at which a pair expires on which the commits rely."""
        self.commits: list[_Commit] = []
        self.growth: dict[str, Size] = {}
        self._expiry = _Commit(PROVISIONAL)
        """The removal of expired pairs, which comes before all other commits."""
        self._written: dict[str, set[str]] = {}
        self._markers: set[str] = set()
        self._clears: list[tuple[str, _Commit]] = []
        self._purge: tuple[_Commit, list[str]] | None = None
        self._since: dict[str, int] = {}
        self._kept: dict[str, list[Stored]] = {}
        self._renamed: list[Stored] = []
        """The indexes whose entries a new one has taken over. Guards can still name them."""
        self._judged: dict[Guard, bool] = {}
        """Whether the guards for ranges and indexes hold at ``base``."""
        self._first_expiry = NEVER
        self.is_strict = False
        self.postponed: list[tuple[int, Callable[[int], Awaitable[None]]]] | None = None
        """In an unconfirmed group: the steps to run after it has landed, each with a provisional revision."""
        self.bytes = 0

    @property
    def is_empty(self) -> bool:
        return not self.commits and not self._expiry.changes

    # ── reading ───────────────────────────────────────────────────────────────────────────────────────────────

    def _cleared(self, storage: str) -> int:
        since = self._since.get(storage)
        return self._since.setdefault(storage, self._window.cleared(storage, self.base)) if since is None else since

    def present(self, place: str) -> WholeEntry | None:
        """Return the pair at a loaded place, even if it has expired."""
        state = self.states[place]
        return state if type(state) is WholeEntry and state.revision >= self._cleared(storage_of(place)) else None

    def _live(self, place: str) -> WholeEntry | None:
        entry = self.present(place)
        return entry if entry is None or entry.expires_at is None or entry.expires_at > self.now else None

    def _indexes_of(self, storage: str) -> list[Stored]:
        if storage not in self._kept:
            self._kept[storage] = list(self._indexes.declared.get(storage, {}).values())
        return self._kept[storage]

    async def _fetch(self, places: Iterable[str | None]) -> None:
        if missing := {place for place in places if place is not None and place not in self.states}:
            self.states |= await self._reader.states(missing, self.base)

    async def load(self, places: Sequence[str]) -> None:
        """Read pairs, and remove those that have expired."""
        await self._fetch(places)
        due: dict[str, list[Move]] = {}
        for place in dict.fromkeys(places):
            entry = self.present(place)
            if entry is None or entry.expires_at is None or entry.revision > PROVISIONAL:
                continue
            if entry.expires_at > self.now:
                self.until = min(self.until, entry.expires_at)
            else:
                storage, _, key = place.partition("\0")
                due.setdefault(storage, []).append((key, entry, None))
        await self._remove(due)

    async def evict(self, pairs: Sequence[Unchanged]) -> list[Unchanged]:
        """Carry out ``Engine.evict``."""
        await self.load([f"{pair.namespace}\0{pair.key}" for pair in pairs])
        found = list(filter(self._holds, pairs))
        due: dict[str, list[Move]] = {}
        for pair in found:
            due.setdefault(pair.namespace, []).append((pair.key, self.present(f"{pair.namespace}\0{pair.key}"), None))
        await self._remove(due)
        return found

    async def _remove(self, due: dict[str, list[Move]]) -> None:
        """Remove pairs as expired, with their entries in indexes."""
        for storage, moves in due.items():
            puts: _Puts = {f"{storage}\0{key}": None for key, _, _ in moves}
            for index in self._indexes_of(storage):
                await self._fetch_entries(index, moves)
                self._move(index, moves, puts)
            self._write(self._expiry, puts)

    async def get_many(self, storage: str, keys: Sequence[str]) -> list[Entry | None]:
        await self.load(places := [f"{storage}\0{key}" for key in keys])
        return [self._live(place) for place in places]

    def read_range(self, span: Span) -> None:
        """Rely on a range that is read at ``base``. Raises ``Alone`` if the commits so far have changed it."""
        storage, (low, high) = storage_of(span[0]), span
        if self._cleared(storage) > PROVISIONAL or any(low <= place < high for place in self._written.get(storage, ())):
            raise Alone
        self.spans.add(span)

    async def expire(self, places: Sequence[str]) -> None:
        """Remove the pairs that have expired, of those that have these places or these entries of indexes."""
        await self._fetch(places)
        pairs, size = dict[str, None](), 0
        for place in places:
            if (entry := self.present(place)) is not None:
                storage, hidden, _ = storage_of(place).partition(HIDDEN)
                pairs[f"{storage}\0{entry.value!s}" if hidden else place] = None
        await self._fetch(pairs)
        for place in list(pairs):
            if size > RECORD_BYTES // 4:  # the others are left to a later commit
                del pairs[place]
            elif (entry := self.present(place)) is not None:
                size += pair_bytes(place, entry.value)
        await self.load([*pairs])
        # the entries of a dropped index are not removed with their pairs
        left = [
            place for place in places if HIDDEN in storage_of(place) and self.present(place) and not self._live(place)
        ]
        self._write(self._expiry, {p: None for p in left if self.states[p].revision < PROVISIONAL})  # type: ignore[union-attr]  # these places have an entry

    # ── guards ────────────────────────────────────────────────────────────────────────────────────────────────

    def _span(self, guard: RangeUnchanged | IndexUnchanged) -> Span | None:
        if isinstance(guard, RangeUnchanged):
            return span_of(guard.namespace, guard.start, guard.end)
        known = [*self._indexes_of(guard.namespace), *self._renamed]
        index = next((one for one in known if (one.namespace, one.name) == (guard.namespace, guard.index)), None)
        return None if index is None else span_of(index.storage, escaped(guard.start), guard.end and escaped(guard.end))

    async def _judge(self, guard: RangeUnchanged | IndexUnchanged) -> bool:
        span = self._span(guard)
        if span is None:
            return False
        self.spans.add(span)
        storage, window = storage_of(span[0]), self._window
        if guard.revision < window.purged(guard.namespace):  # a change in the range may have been erased
            return False
        if guard.namespace not in (SYSTEM_NAMESPACE, self._held) and window.sizes.get(storage, EMPTY)[2]:
            due, bound = list[str](), window.due
            if bound <= self.now + _SOON_US:
                due, bound = await self._reader.expiring(span, self.now, self.now + _SOON_US)
            await self.expire(due)
            self.until = min(self.until, bound if bound > self.now else NEVER)
        with suppress(base.Compacted):
            return not await self._has_changed(guard, span)
        return False

    async def _has_changed(self, guard: RangeUnchanged | IndexUnchanged, span: Span) -> bool:
        reader, storage = self._reader, storage_of(span[0])
        async for places in reader.changes(span, guard.revision, self.base):
            if await self._concern(guard, list(places)):
                return True
        if self._window.cleared(storage, self.base) > guard.revision:
            since = self._window.cleared(storage, guard.revision)
            async for _, states in reader.pages(span, Choice(since, guard.revision)):
                if any(type(state) is WholeEntry and state.revision >= since for state in states.values()):
                    return True
        return False

    async def _concern(self, guard: RangeUnchanged | IndexUnchanged, places: list[str]) -> bool:
        """Return whether changes of these places break a guard. Entries for keys that the user may not read do not."""
        if not places or isinstance(guard, RangeUnchanged) or guard.keys == (("", None),):
            return bool(places)
        found = [await self._reader.states(places, revision) for revision in (guard.revision, self.base)]
        keys = [state.value for states in found for state in states.values() if type(state) is WholeEntry]
        return any(within(key, *readable) for key in keys for readable in guard.keys)  # type: ignore[arg-type]  # the bounds are keys, which are texts

    async def _complete(self, guard: NoDuplicates) -> bool:
        """Add the last changes to a new index, and keep it from now on. Return False if this is not possible."""
        index = self._indexes.building.get(guard.index)
        if index is None:
            return False
        kept = self._indexes_of(guard.namespace)
        if (renamed := next((one for one in kept if one.storage == index.storage), None)) is not None:
            kept.remove(renamed)
            self._renamed.append(renamed)
        else:
            moves = await self._indexes.moves(index, self.base)
            self.spans.add(span_of(guard.namespace))
            if moves is None or await self.move(index, moves) is not None:
                return False
        kept.append(index)
        self._markers.add(guard.namespace)
        self._markers.add(index.storage)  # the upkeep of another server may be about to empty it as unused
        return True

    def _holds(self, guard: Guard) -> bool:
        if isinstance(guard, Unchanged):
            entry = self._live(f"{guard.namespace}\0{guard.key}")
            return entry is not None and guard.revision in (entry.revision, base.ANY_REVISION)
        if isinstance(guard, Absent):
            state = self.states[place := f"{guard.namespace}\0{guard.key}"]
            if state is None or not guard.since:
                known_from = max(self._window.head.horizon, self._window.purged(guard.namespace))
                return self._live(place) is None and not 0 < guard.since < known_from
            is_gone = type(state) is Removed or state.revision < self._window.cleared(guard.namespace, guard.since)
            return is_gone and state.revision <= guard.since
        if isinstance(guard, NoDuplicates) or not self._judged[guard]:
            return self._judged[guard]
        low, high = self._span(guard) or ("", "")
        storage = storage_of(low)
        own = [place for place in self._written.get(storage, ()) if low <= place < high]
        is_cleared = self._cleared(storage) > max(guard.revision, PROVISIONAL)
        return not is_cleared and all(self.states[place].revision <= guard.revision for place in own)  # type: ignore[union-attr]  # a written place has a state

    # ── commits ───────────────────────────────────────────────────────────────────────────────────────────────

    async def run(self, transactions: Sequence[base.Transaction], relied: Sequence[Guard]) -> list[base.CommitOutcome]:
        """Carry out ``Engine.commit_many``."""
        items = [*relied, *[item for one in transactions for item in (*one.guards, *one.writes)]]
        for item in items:
            if isinstance(item, NoDuplicates):
                self._judged[item] = await self._complete(item)
        await self.load(
            [f"{item.namespace}\0{item.key}" for item in items if hasattr(item, "key") and not _is_mark(item)]
        )
        for item in items:
            if isinstance(item, RangeUnchanged | IndexUnchanged) and item not in self._judged:
                self._judged[item] = await self._judge(item)
        if not all(map(self._holds, relied)):
            raise Alone if self.is_strict else base.Outdated
        await self._fetch_all_entries([write for one in transactions for write in one.writes])
        outcomes = []
        for number, transaction in enumerate(transactions, 1):
            outcomes.append(await self._commit(transaction))
            await breathe(number)
        return outcomes

    async def _fetch_all_entries(self, writes: Sequence[base.Write]) -> None:
        moves: dict[Stored, list[Move]] = {}
        for write in writes:
            for index in () if isinstance(write, Clear) else self._indexes_of(write.namespace):
                old = self.present(f"{write.namespace}\0{write.key}")  # type: ignore[union-attr]  # only Clear lacks a key, and it does not come here
                moves.setdefault(index, []).append((write.key, old, write if isinstance(write, Put) else None))  # type: ignore[union-attr]  # only Clear lacks a key, and it does not come here
        for index, some in moves.items():
            await self._fetch_entries(index, some)

    async def _fetch_entries(self, index: Stored, moves: Sequence[Move]) -> None:
        places = []
        for number, (key, *pairs) in enumerate(moves, 1):
            places += [place for pair in pairs for place in index.places(key, pair)]
            await breathe(number)
        await self._fetch(places)

    async def _commit(self, transaction: base.Transaction) -> base.CommitOutcome:
        for at, guard in enumerate(transaction.guards):
            if not self._holds(guard):
                if self.is_strict and not (isinstance(guard, Absent) and not guard.since):
                    raise Alone  # a repeat would have the same guard, because its snapshot has the same revision
                return Conflict(guard, at)
        last: dict[str, dict[str, Put | None]] = {}
        renewed, cleared = set[str](), list[str]()
        marks = []
        for write in transaction.writes:
            if _is_mark(write):
                marks.append(write.key)
            elif isinstance(write, Clear):
                last.pop(write.namespace, None)
                cleared += [write.namespace, *[index.storage for index in self._indexes_of(write.namespace)]]
            else:
                last.setdefault(write.namespace, {})[write.key] = write if isinstance(write, Put) else None
                if not isinstance(write, Put):
                    renewed.add(f"{write.namespace}\0{write.key}")
        puts: _Puts = {f"{storage}\0{key}": put for storage, some in last.items() for key, put in some.items()}
        for storage, some in last.items():
            for index in self._indexes_of(storage):
                if dropping(storage, index.definition) in last.get(base.SYSTEM_NAMESPACE, ()):
                    continue
                moves = [(key, self.present(f"{storage}\0{key}"), put) for key, put in some.items()]
                if (duplicate := self._move(index, moves, puts, is_cleared=storage in cleared)) is not None:
                    return duplicate
        commit = self._begin(transaction.user, transaction.comment, transaction.statements, transaction.origin)
        if marks:
            cleared += self._add_marks(commit, marks)
        for storage in dict.fromkeys(cleared):
            self._clear(storage, commit)
        items = list(puts.items())
        for at in range(0, len(items), 256):
            if at:
                await breathe(0)
            self._write(commit, dict(items[at : at + 256]), renewed)
        return commit.revision

    def _add_marks(self, commit: _Commit, marks: list[str]) -> list[str]:
        """Record the marks of a PURGE. Return the storages of dropped or unfinished indexes, which must be emptied
        because nothing keeps their entries up to date."""
        self._purge = commit, marks
        storages = {one.storage for one in erasures.of_commit(marks, 0)}
        # Other drafts may have copied the marked states, so they must conflict with this one.
        self._markers |= storages
        for storage in storages:
            self.growth.setdefault(storage, EMPTY)
        used = {index.storage for storage in storages for index in self._indexes_of(storage)}
        indexes = [name for name in self._window.sizes if HIDDEN in name and name.partition(HIDDEN)[0] in storages]
        return [name for name in indexes if name not in used]

    async def move(self, index: Stored, moves: Sequence[Move]) -> Duplicate | None:
        """Change entries of a new index in a commit of their own."""
        await self._fetch_entries(index, moves)
        puts: _Puts = {}
        duplicate = self._move(index, moves, puts)
        if duplicate is None and puts:
            self._write(self._begin(), puts)
        return duplicate

    def _move(self, index: Stored, moves: Sequence[Move], puts: _Puts, *, is_cleared: bool = False) -> Duplicate | None:
        """Add to ``puts`` the changes of entries. An entry is written even if its term stays, so that its revision
        shows each change of the pair."""
        for key, old, _ in moves:
            for place in index.places(key, old):
                # the entry of an expired pair may belong to another one by now
                if (entry := self.present(place)) is not None and entry.value == key:
                    puts[place] = None
        # Unless the index is new, stored pairs may share a term (see ``engines.unique``). One of them has the entry.
        is_old = not is_cleared and not index.filled
        kept: set[str] = set()
        for (key, old, new), place in [(move, place) for move in moves for place in index.places(move[0], move[2])]:
            if new.expires_at is not None and new.expires_at <= self.now:
                continue
            other = puts[place] if place in puts else None if is_cleared else self._live(place)
            if is_old and index.unique and old is not None and place in index.places(key, old):
                kept.add(key)
            if other is not None and other.value != key:
                if key in kept and (puts.get(place) is None or other.value in kept):
                    continue
                return Duplicate(index.namespace, index.definition, key, new.value, str(other.value))
            puts[place] = Put(index.storage, "", key, new.expires_at)
        return None

    async def shrink(self, storage: str, size: int) -> None:
        """Commit that upkeep has removed so many bytes from the values of a storage."""
        self._begin()
        self.growth[storage] = (0, -size, 0)

    def _begin(self, user: str = "", comment: str = "", statements: str = "", origin: str = "") -> _Commit:
        self.commits.append(commit := _Commit(PROVISIONAL + len(self.commits) + 1, user, comment, statements, origin))
        return commit

    def _clear(self, storage: str, commit: _Commit) -> None:
        # if the size is unknown, the storage has changed since, and the group will be refused
        size = self._window.size(storage, self.base) or EMPTY
        self.growth[storage], self._since[storage] = plus(EMPTY, size, -1), commit.revision
        self.spans.add(span_of(storage))
        self._markers.add(storage)
        self._clears.append((storage, commit))

    def _write(self, commit: _Commit, puts: _Puts, renewed: Iterable[str] = ()) -> None:
        revision, user, comment = commit.revision, commit.user, commit.comment
        for place, put in puts.items():
            old, (storage, _, key) = self.present(place), place.partition("\0")
            if put is None and old is None:
                continue
            written, before = self._written.setdefault(storage, set()), self.states[place]
            earlier = None if before is None or place in written else packed(self._scrubbed(storage, before))
            written.add(place)
            size = self.growth.get(storage, EMPTY)
            if self.is_strict:
                self.bytes += sum([pair_bytes(key, one.value) for one in (before, put) if one is not None])
            if old is not None:
                size = plus(size, (1, pair_bytes(key, old.value), old.expires_at is not None), -1)
            if put is None:
                self.states[place] = Removed(revision, 0, user, comment, commit is self._expiry)
                commit.changes.append((place, None, 0, 0, None, earlier, True))
            else:
                value, ends = put.value, put.expires_at
                size = plus(size, (1, pair_bytes(key, value), ends is not None))
                is_new = old is None or place in renewed or self._live(place) is None
                version, created_at = (1, 0) if old is None or is_new else (old.version + 1, old.created_at)
                author = ("", "") if storage.endswith(base.READS) else (user, comment)
                self.states[place] = WholeEntry(value, revision, version, created_at, 0, *author, ends)
                change = place, packed_value(value), version, created_at, ends, earlier, old is not None
                commit.changes.append((*change, put.facts) if isinstance(put, Put) and put.facts else change)
                if ends is not None:
                    self._first_expiry = min(self._first_expiry, ends)
            self.growth[storage] = size

    def _scrubbed(self, storage: str, state: State) -> State:
        """Return a state without the columns that were dropped up to the horizon. Upkeep may have passed the log."""
        scrubs = self._scrubs.get(storage)
        if not scrubs or type(state) is not WholeEntry:
            return state
        due = [one for one in scrubs if one.revision <= self._window.head.horizon]
        return replace(state, value=stripped(due, state.value, state.revision))

    def group(self, name: str) -> tuple[Group, list[str]]:
        """Return the group, and the places and markers that it has only read. Raises 53400 if it is too large."""
        first = [self._expiry] if self._expiry.changes else []
        commits = [
            (one.user, one.comment, one is self._expiry, one.changes, one.statements, one.origin)
            for one in (*first, *self.commits)
        ]
        places = {place for some in self._written.values() for place in some}
        clears = [(name, one.revision - PROVISIONAL + len(first), one.user, one.comment) for name, one in self._clears]
        written = sorted([f"\0{name}", *places, *map(marker_of, self._markers)])
        group = Group(name, len(commits), written, encode(commits), self.growth, clears, self._first_expiry)
        if self._purge is not None:
            commit, marks = self._purge
            group.purge = commit.revision - PROVISIONAL + len(first), marks
        if len(encode(group)) > RECORD_BYTES:
            raise too_large(RECORD_BYTES)
        storages = {
            *self._since,
            *self._kept,
            *[storage_of(low) for low, _ in self.spans],
            *map(storage_of, self.states),
        }
        return group, [*(self.states.keys() - places), *map(marker_of, storages)]
