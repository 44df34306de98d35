"""A simple engine that keeps all pairs in memory. Tests compare the hash tables with it, and break it on purpose.

Each key has a list of its entries (value
and metadata) with their revisions, oldest first. A snapshot reads the last entry that is not newer than the snapshot.
When a key is written, its old entries are removed, except those that a snapshot or the history needs.
"""

from __future__ import annotations

import heapq
import os
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import nullcontext
from typing import Any, Final

import msgspec
from kvql_server.engines import base
from kvql_server.engines.base import (
    Absent,
    Clear,
    Conflict,
    Guard,
    IndexUnchanged,
    NoDuplicates,
    Order,
    Page,
    Put,
    RangeUnchanged,
    Removed,
    Unchanged,
    WholeEntry,
)
from kvql_server.engines.commit_feed import Watchers
from kvql_server.engines.index_entries import Found, Search
from kvql_server.engines.indexes import Indexes
from kvql_server.engines.interests import Interest
from kvql_server.engines.journal import Journal
from kvql_server.engines.journal_records import Step
from kvql_server.system.clock import Clock, SystemClock

from tests.server.engines.oracle_states import Namespace

PAGE_PAIRS: Final = 4096


class _Meta(msgspec.Struct, frozen=True, gc=False):
    time: int
    user: str
    comment: str
    statements: str = ""
    origin: str = ""


class OracleSnapshot(base.Snapshot):
    """The pairs of a :class:`Oracle` as they were at one revision."""

    def __init__(self, engine: Oracle, revision: int, time: int, now: int) -> None:
        self._engine = engine
        self._now = now
        self._open = True
        self._was_newest = revision == engine.revision
        self.revision = revision
        self.time = time

    def _get(self, namespace: str, key: str) -> WholeEntry | None:
        space = self._space(namespace)
        return None if space is None else space.at(key, self.revision, self.time)

    def _space(self, namespace: str) -> Namespace | None:
        space = self._engine.namespaces.get(namespace)
        if space is not None and not self._was_newest:
            oldest = space.journal.oldest(self._now, self._engine.revision)
            if self.revision < oldest:
                raise base.Compacted(f"revision {self.revision} of {namespace} has been compacted", oldest)
        return space

    async def get(self, namespace: str, key: str) -> WholeEntry | None:
        return self._get(namespace, key)

    async def get_many(self, namespace: str, keys: Sequence[str]) -> list[base.Entry | None]:
        return [self._get(namespace, key) for key in keys]

    async def scan(
        self, namespace: str, start: str = "", end: str | None = None, order: Order = "key"
    ) -> AsyncIterator[Page]:
        space = self._space(namespace)
        if space is None:
            return
        keys = [key for key in space.ordered() if key >= start and (end is None or key < end)]
        if order == "reverse":
            keys.reverse()
        for at in range(0, len(keys), PAGE_PAIRS):
            pairs = [(key, space.at(key, self.revision, self.time)) for key in keys[at : at + PAGE_PAIRS]]
            page = Page.of((key, entry) for key, entry in pairs if entry is not None)
            if len(page):
                yield page

    async def find(self, namespace: str, search: Search) -> Found | None:
        return self._engine.indexes.find(namespace, search, self.revision)

    def changed(self, namespace: str) -> int | None:
        space = self._engine.namespaces.get(namespace)
        return None if space is None or space.changed > self.revision else space.changed

    async def count(self, namespace: str, pause: base.Pause = base.at_once) -> int:
        return await base.counted(self.scan(namespace, order="any"), pause)

    async def commits(self, namespace: str, after: int, until: int) -> AsyncIterator[list[base.Summary]]:
        journal, found = self._engine._journal(namespace), dict[int, base.Summary]()
        for step in reversed(journal.records(max(after, journal.oldest(self._now, self.revision)), until)):
            commit = found.setdefault(step.revision, base.Summary(step.revision, step.meta))
            commit.count(step.previous, step.entry, expired=step.expired)
        yield list(found.values())

    async def changes(self, namespace: str, after: int, until: int) -> AsyncIterator[list[base.Change]]:
        journal, found = self._engine._journal(namespace), dict[str, base.Change]()
        journal.check_kept(after, journal.oldest(self._now, self.revision))
        for step in journal.records(after, until):
            found[step.key] = base.Change(step.key, step.entry, found.get(step.key, step).previous, step.expired)
        yield [one for _, one in sorted(found.items()) if one.entry or one.previous]

    async def facts(
        self, namespace: str, after: int, until: int, start: str = "", end: str | None = None
    ) -> AsyncIterator[list[base.RowFacts]]:
        journal = self._engine._journal(namespace)
        steps = journal.records(max(after, journal.oldest(self._now, self.revision)), until)
        steps = [step for step in steps if step.facts and start <= step.key and (end is None or step.key < end)]
        yield sorted(base.RowFacts(step.key, step.revision, step.facts) for step in steps)

    async def history(
        self, namespace: str, start: str = "", end: str | None = None, after: int = 0
    ) -> AsyncIterator[Page]:
        space = self._engine.namespaces.get(namespace)
        if space is None:
            return
        oldest = max(after, space.journal.oldest(self._now, self._engine.revision))
        pairs: list[tuple[str, Any]] = []
        for key in space.ordered():
            if key < start or (end is not None and key >= end):
                continue
            states = space.states[key]
            ends = [written for written, _ in states[1:]] + [self._engine.revision + 1]
            for at, ((written, state), ended) in enumerate(zip(states, ends, strict=True)):
                # if one commit creates and deletes a pair, leave out the deletion, because no reader ever saw the pair
                shown = written > oldest and at > 0 if isinstance(state, Removed) else ended > oldest
                if written <= self.revision and shown:
                    pairs.append((key, state))
        yield Page.of(pairs)

    def close(self) -> None:
        if self._open:
            self._open = False
            self._engine.release(self.revision)


class Oracle:
    """A storage engine that keeps all pairs in memory only. They are lost when the process ends."""

    def __init__(self, clock: Clock | None = None) -> None:
        self._clock: Clock = clock or SystemClock()
        self.namespaces: dict[str, Namespace] = {}
        self._revision = 0
        self._open: dict[int, int] = {}  # how many snapshots are open for each revision
        # a heap of (expires_at, namespace, key), so that the next pair to expire is the first
        self._expiry: list[tuple[int, str, str]] = []
        self._journals: dict[str, Journal] = {}
        self._abandoned: set[str] = set()
        self.indexes = Indexes(self)
        self._watchers = Watchers(0)
        self.store_id = os.urandom(8).hex()
        self.timeline = lambda namespace: ()
        self.abilities = base.Abilities()
        self.history_defaults = base.HISTORY_US, base.HISTORY_BYTES
        self.last_commit_time = 0  # its clock never goes back
        self.period_ahead = range(0)
        self.revision_reached_by = lambda time: 0
        self.has_purged = False  # no file has to forget anything
        self.together = nullcontext()  # a crash loses everything
        self._closed = False

    # ── reading ───────────────────────────────────────────────────────────────────────────────────────────────

    @property
    def revision(self) -> int:
        """The revision of the newest commit."""
        return self._revision

    def snapshot(
        self, revision: int | None = None, time: int | None = None, pause: base.Pause = base.at_once
    ) -> OracleSnapshot:
        self._check()
        now = self._clock.now()
        past = revision is not None and revision < self._revision
        revision = self._revision if revision is None else revision
        if revision > self._revision:
            raise base.Compacted(f"revision {revision} is in the future; the newest one is {self._revision}")
        self._open[revision] = self._open.get(revision, 0) + 1
        time = time if time is not None else -(2**63) if past else now
        return OracleSnapshot(self, revision, time, now)

    def _journal(self, namespace: str) -> Journal:
        journal = self._journals.get(namespace)
        if journal is None:
            journal = self._journals[namespace] = Journal(namespace)
            if namespace == base.SYSTEM_NAMESPACE:
                journal.keep(0, 0)
        return journal

    def keep_history(self, namespace: str, keep_us: int, bytes_max: int) -> None:
        self._abandoned.discard(namespace)
        self._journal(namespace).keep(keep_us, bytes_max)

    def forget(self, namespace: str) -> None:
        self._journal(namespace).keep(0, 0)
        self._abandoned.add(namespace)

    @property
    def pair_bytes(self) -> int:
        return sum(space.bytes for space in self.namespaces.values())

    def size(self, namespace: str) -> tuple[int, int]:
        space = self.namespaces.get(namespace)
        return (0, 0) if space is None else (len(space.states) - space.tombstones, space.bytes)

    def usage(self) -> Iterator[tuple[str, int, int]]:
        for name, journal in self._journals.items():
            yield name, self.namespaces[name].bytes if name in self.namespaces else 0, journal.bytes

    def trim_history(self, namespace: str) -> None:
        journal, space = self._journals[namespace], self.namespaces.get(namespace)
        journal.give_up(PAGE_PAIRS)
        if space is not None:
            space.forget(min(self._oldest_open(), journal.oldest(self._clock.now(), self._revision)))

    async def find_oldest(self, namespace: str) -> tuple[int, int | None]:
        journal = self._journal(namespace)
        return journal.oldest(self._clock.now(), self._revision), journal.floor_time

    async def find_revision(self, namespace: str, time: int) -> int:
        self._check()
        return self._journal(namespace).find_revision(time, self._clock.now(), self._revision)()

    def release(self, revision: int) -> None:
        """Note that a snapshot of ``revision`` was closed, and no longer needs old entries."""
        self._open[revision] -= 1
        if not self._open[revision]:
            del self._open[revision]

    def _oldest_open(self) -> int:
        return min(self._open, default=self._revision)

    def live(self, namespace: str, key: str) -> WholeEntry | None:
        space = self.namespaces.get(namespace)
        return None if space is None else space.current(key)

    def live_keys(self, namespace: str) -> list[str]:
        return list(self.namespaces[namespace].states) if namespace in self.namespaces else []

    def saved_entries(self, index: Any) -> None:
        return None

    def use_stored(self, index: Any) -> bool:
        return False

    def add_bytes(self, namespace: str, size: int) -> None:
        if namespace in self.namespaces:
            self.namespaces[namespace].bytes += size

    # ── committing ────────────────────────────────────────────────────────────────────────────────────────────

    async def commit_puts(self, run: base.PutRun, relied: Sequence[base.Guard] = ()) -> int | None:
        return None

    async def commit_large(
        self, transaction: base.Transaction, pages: AsyncIterator[Sequence[base.Write]], pause: base.Pause
    ) -> base.CommitOutcome:
        writes = [write async for page in pages for write in page]
        return (await self.commit_many([msgspec.structs.replace(transaction, writes=writes)]))[0]

    async def commit_many(
        self, transactions: Sequence[base.Transaction], relied: Sequence[base.Guard] = ()
    ) -> list[base.CommitOutcome]:
        self._check()
        if not all(map(self._holds, relied)):
            raise base.Outdated
        now = self._clock.now()
        self._expire(transactions[0].time if len(transactions) == 1 and transactions[0].time else now)
        outcomes: list[base.CommitOutcome] = []
        for transaction in transactions:
            broken = next((i for i, guard in enumerate(transaction.guards) if not self._holds(guard)), None)
            if broken is not None:
                outcomes.append(Conflict(transaction.guards[broken], broken))
                continue
            if (duplicate := self.indexes.duplicate(transaction.writes, now)) is not None:
                outcomes.append(duplicate)
                continue
            meta = _Meta(now, transaction.user, transaction.comment, transaction.statements)
            self._apply(transaction.writes, meta, expired=False)
            outcomes.append(self._revision)
        self._watchers.durable(self._revision)
        return outcomes

    def _holds(self, guard: Guard) -> bool:
        if isinstance(guard, IndexUnchanged | NoDuplicates):
            return self.indexes.holds(guard)
        space = self.namespaces.get(guard.namespace)
        if isinstance(guard, Unchanged):
            entry = space.current(guard.key) if space else None
            return entry is not None and guard.revision in (entry.revision, base.ANY_REVISION)
        if space is None:
            return True
        if isinstance(guard, Absent):
            if space.current(guard.key) is not None:
                return False
            states = space.states.get(guard.key)
            removed = states[-1][0] if states else space.forgotten
            return not guard.since or removed <= guard.since
        return self._range_holds(space, guard)

    def _range_holds(self, space: Namespace, guard: RangeUnchanged) -> bool:
        if space.changed <= guard.revision:
            return True
        if space.forgotten > guard.revision:
            return False
        return not any(
            states[-1][0] > guard.revision and key >= guard.start and (guard.end is None or key < guard.end)
            for key, states in space.states.items()
        )

    def _apply(self, writes: Sequence[base.Write], meta: _Meta, *, expired: bool) -> None:
        self._revision += 1
        before: dict[tuple[str, str], WholeEntry | None] = {}
        for write in writes:
            space = self.namespaces.get(write.namespace)
            if space is None:
                space = self.namespaces[write.namespace] = Namespace(
                    self._journal(write.namespace), self.indexes.of(write.namespace)
                )
            removed = Removed(self._revision, meta.time, meta.user, meta.comment, expired)
            if isinstance(write, Clear):
                live = [key for key, states in space.states.items() if isinstance(states[-1][1], WholeEntry)]
                for key in live:
                    self._set(space, write.namespace, key, removed, before)
            elif isinstance(write, Put):
                self._set(space, write.namespace, write.key, self._entry(space, write, meta), before)
            elif space.current(write.key) is not None:
                self._set(space, write.namespace, write.key, removed, before)
        oldest_open = self._oldest_open()
        for space in {id(s): s for s in (self.namespaces[namespace] for namespace, _ in before)}.values():
            if space.tombstones > space.tombstones_max:
                space.forget(min(oldest_open, space.journal.oldest(meta.time, self._revision)))
        facts = {(write.namespace, write.key): write.facts for write in writes if isinstance(write, Put)}
        for (namespace, key), previous in before.items():
            entry = self.namespaces[namespace].current(key)
            if entry is not None or previous is not None:
                text = "" if entry is None else facts[namespace, key]
                self._journals[namespace].add(Step(self._revision, meta, key, entry, previous, expired, text))

    def _entry(self, space: Namespace, put: Put, meta: _Meta) -> WholeEntry:
        old = space.current(put.key)
        # if a commit writes a key several times, this counts as one change of the pair
        same = old is not None and old.revision == self._revision
        version = 1 if old is None else old.version if same else old.version + 1
        if put.expires_at is not None:
            heapq.heappush(self._expiry, (put.expires_at, put.namespace, put.key))
        created_at = meta.time if old is None else old.created_at
        return WholeEntry(
            put.value, self._revision, version, created_at, meta.time, meta.user, meta.comment, put.expires_at
        )

    def _set(
        self,
        space: Namespace,
        namespace: str,
        key: str,
        entry: WholeEntry | Removed,
        before: dict[tuple[str, str], WholeEntry | None],
    ) -> None:
        old = space.current(key)
        before.setdefault((namespace, key), old)
        oldest = space.journal.oldest(self._clock.now(), self._revision)
        space.set(key, self._revision, entry, min(self._oldest_open(), oldest))
        if space.indexes:
            self.indexes.changed(namespace, key, old, space.current(key), self._revision)

    # ── expiry ────────────────────────────────────────────────────────────────────────────────────────────────

    def upkeep(self) -> Iterator[None]:
        self.tick()
        yield

    def tick(self) -> None:
        """Remove expired pairs. Remove namespaces for which ``forget`` was called, when no snapshot needs them."""
        if self._closed:
            return
        self._expire(self._clock.now())
        for namespace in list(self._abandoned):
            space = self.namespaces.get(namespace)
            if space is None or (len(space.states) == space.tombstones and space.changed <= self._oldest_open()):
                self._abandoned.discard(namespace)
                self.indexes.forget(namespace)
                self.namespaces.pop(namespace, None)
                del self._journals[namespace]

    def expire_due(self) -> bool:
        self._expire(self._clock.now())
        return False

    async def evict(self, pairs: Sequence[base.Unchanged]) -> list[base.Unchanged]:
        entries = [self.namespaces[pair.namespace].current(pair.key) for pair in pairs]
        found = [pair for pair, entry in zip(pairs, entries, strict=True) if entry and entry.revision == pair.revision]
        if found:
            removed = [base.Delete(pair.namespace, pair.key) for pair in found]
            self._apply(removed, _Meta(self._clock.now(), "", ""), expired=True)
            self._watchers.durable(self._revision)
        return found

    def _expire(self, now: int) -> None:
        removed: list[base.Delete] = []
        while self._expiry and self._expiry[0][0] <= now:
            expires_at, namespace, key = heapq.heappop(self._expiry)
            space = self.namespaces.get(namespace)
            entry = None if space is None else space.current(key)
            # remove the expired pair only if no later write has changed its expiry
            if entry is not None and entry.expires_at == expires_at:
                removed.append(base.Delete(namespace, key))
        if removed:
            self._apply(list(dict.fromkeys(removed)), _Meta(now, "", ""), expired=True)
            self._watchers.durable(self._revision)

    # ── the rest of the contract ──────────────────────────────────────────────────────────────────────────────

    def hold_expiry(self, namespace: str) -> None:
        """Do nothing. This engine removes expired pairs at once, and a statement whose commit fails because of it is
        repeated."""

    async def synced(self, revision: int) -> None:
        self._check()

    def sync(self, revision: int) -> None:
        self._check()

    def shown_revision(self, namespace: str) -> int:
        return self._watchers.revision

    def watch(self, namespace: str, from_revision: int, interest: Interest | None = None) -> AsyncIterator[base.Commit]:
        return self._watchers.watch(self._journal(namespace), from_revision, self._check, interest)

    def status(self) -> dict[str, Any]:
        live = sum(len(space.states) - space.tombstones for space in self.namespaces.values())
        return {
            "engine": "memory",
            "revision": self._revision,
            "synced_revision": self._revision,
            "pairs": live,
            "memory_bytes": self.pair_bytes,
            "open_snapshots": sum(self._open.values()),
            "history": {
                name: journal.figures(self._clock.now(), self._revision) | {"period": journal.keep_us, "disk_bytes": 0}
                for name, journal in self._journals.items()
                if journal.keep_us and name != base.SYSTEM_NAMESPACE
            },
            "failed": None,
        }

    @property
    def failed(self) -> str | None:
        """Always None, because this engine writes no files that could fail."""
        return None

    async def finish_purge(self, pause) -> None:
        """Do nothing, because there are no files."""

    async def vacuum(self, pause: base.Pause) -> None:
        """There are no files."""

    async def close(self) -> None:
        self._closed = True
        self._watchers.close()

    def _check(self) -> None:
        if self._closed:
            raise base.Closed("the store was closed")
