"""Implement the contract of ``base`` and ``peers`` for a store in MongoDB."""

from __future__ import annotations

import asyncio
import itertools
import logging
import secrets
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, nullcontext, suppress
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Final, TypeVar, cast

from msgspec.structs import replace

from kvql import errors
from kvql_server.engines import base, formats
from kvql_server.engines.base import SYSTEM_NAMESPACE, CommitOutcome, Delete, Duplicate, Entry, Guard, Put, Write
from kvql_server.engines.history_limits import HistoryLimit
from kvql_server.engines.interests import Interest
from kvql_server.engines.mongodb import database, records
from kvql_server.engines.mongodb.applying import Applier
from kvql_server.engines.mongodb.cached_reads import InMemory
from kvql_server.engines.mongodb.commit_validation import Draft
from kvql_server.engines.mongodb.database import Database, Header, patiently, started
from kvql_server.engines.mongodb.indexes import Move, Stored, StoredIndexes
from kvql_server.engines.mongodb.log import Log, check_clock
from kvql_server.engines.mongodb.reading import Reader
from kvql_server.engines.mongodb.recent_log_cache import Logged, Window
from kvql_server.engines.mongodb.records import EMPTY, HIDDEN, NEVER, Checkpoint, Record, encode, plus, span_of
from kvql_server.engines.mongodb.sequencer import CLAIM_S, Proposal, Sequencer
from kvql_server.engines.mongodb.snapshots import Snapshot
from kvql_server.engines.mongodb.upkeep import Upkeep
from kvql_server.engines.mongodb.watching import Watches
from kvql_server.engines.peers import PROVISIONAL, Alone, KeyLimit, Send, too_large
from kvql_server.engines.row_layouts import Scrub
from kvql_server.engines.sizes import value_bytes
from kvql_server.engines.store_lock import Lock
from kvql_server.model.permitted_key_ranges import prefix_end
from kvql_server.system.budget import default_budget
from kvql_server.system.clock import Clock

if TYPE_CHECKING:
    from kvql_server.engines.direct_reads import Direct

T = TypeVar("T")
_LOG: Final = logging.getLogger("kvql.server")
LAG_BYTES: Final = 16 << 20
"""Writers wait while the records that are not applied weigh more than this."""
_INSISTS_AFTER: Final = 3
_UNCONFIRMED_TRIES: Final = 3
_UNCONFIRMED_S: Final = 0.05
"""An unconfirmed group is tried again after a refusal, unless its statements have computed for longer than this."""
_CLOSE_S: Final = 5.0
_DRAFT: Final[ContextVar[Draft | None]] = ContextVar("draft", default=None)


@contextmanager
def _inside(draft: Draft) -> Iterator[None]:
    """Send the reads and commits of the running task to a draft."""
    token = _DRAFT.set(draft)
    try:
        yield
    finally:
        _DRAFT.reset(token)


def new_header(slot: int) -> Header:
    return Header(formats.MONGODB, secrets.token_hex(8), secrets.token_hex(32), slot, encode(Checkpoint()))


_MEMORY_SHARE: Final = 8


def _cache_bytes() -> int:
    """Return the size of the cache: three quarters of the memory setting, which leaves room for the window.

    The default is lower than for a store on disk, because several servers and MongoDB itself may share the machine.
    """
    try:
        return default_budget(_MEMORY_SHARE) * 3 // 4
    except ValueError as e:
        raise base.Unusable(str(e)) from None


async def _shard(to: Database) -> None:
    """Shard the collections that mongorestore has created. The store also works without this."""
    for name in await patiently(to.unsharded):
        _LOG.warning("the collection %s is not sharded; sharding it", name)
        try:
            await to.shard(name)
        except (database.Silent, base.Unreachable) as e:
            _LOG.warning("cannot shard the collection %s, so all its data remains on one shard: %s", name, e)


class _DraftSnapshot(Snapshot):
    """Reads pairs inside ``as_group``: it shows the commits so far, and the group relies on what it has read."""

    __slots__ = ("draft", "followed")
    draft: Draft
    followed: tuple[str, ...]
    """The prefixes of the keys whose changes take effect only when they are committed."""

    async def get(self, namespace: str, key: str) -> Entry | None:
        return (await self.get_many(namespace, (key,)))[0]

    async def get_many(self, namespace: str, keys: Sequence[str]) -> list[Entry | None]:
        entries = await self.draft.get_many(namespace, keys)
        if self.draft.is_strict and namespace == SYSTEM_NAMESPACE:
            for key, entry in zip(keys, entries, strict=True):
                if entry is not None and entry.revision > PROVISIONAL and key.startswith(self.followed):
                    raise Alone
        return entries

    def _span(self, namespace: str, start: str, end: str | None) -> records.Span:
        span = span_of(namespace, start, end)
        if self.draft.is_strict:
            self.draft.read_range(span)
        return span

    async def count(self, namespace: str, pause: base.Pause = base.at_once) -> int:
        self._span(namespace, "", None)
        return await super().count(namespace, pause)

    def changed(self, namespace: str) -> int | None:
        return None


class MongoEngine:
    abilities = base.Abilities(
        is_only_server=False,
        prefers_batches=True,
        filters_pairs=True,
        scans_columns=False,
        has_local_indexes=False,
        limits_history_size=False,
        rewrites_files=False,
        keeps_purged_values=True,
        value_bytes_max=4 << 20,  # a record of the log has the old value and the new one, and perhaps an evicted one
        scrubs_rows=True,
        erases_rows=True,
    )
    has_purged = False
    together = nullcontext()  # the group is one record already

    @classmethod
    async def open(
        cls, to: Database, clock: Clock, *, creates: bool = True, before_creation: Callable[[], None] = lambda: None
    ) -> MongoEngine:
        """Open the store, or create it. Closes ``to`` after an error."""
        try:
            slow = asyncio.get_running_loop().call_later(3, _LOG.warning, "waiting for MongoDB")
            try:
                header = await patiently(to.header)
            finally:
                slow.cancel()
            await patiently(check_clock, to)
            if header is None and creates:
                before_creation()
                await patiently(to.create, new_header(0), Record(0, 0, 0, "", 0, 0, []))
                header = await patiently(to.header)
            if header is None:
                raise base.Unusable("the database does not contain a KVQL store")
            if header.format not in range(1, formats.MONGODB + 1):
                raise base.NewerFormat.of("the store", header.format, formats.MONGODB)
            if header.slot < 0:
                raise base.Unusable(
                    "a copy into this database is still running or has failed; "
                    "wait for it to finish, or drop the database"
                )
            if creates:
                await _shard(to)
            await patiently(to.attach)
            await patiently(to.newest, header.slot, 0)
            await patiently(to.marks, header.slot)
            found, _ = await patiently(to.records, header.slot)
            if not found or found[0].slot != header.slot:
                raise base.Corrupted(
                    f"record {header.slot} is missing from the store's log; stop all servers and restore a backup"
                )
            log = Log(to, Window(found[0], records.as_checkpoint(header.checkpoint), _cache_bytes()), clock)
            clock.advance_to(found[0].time)
            await log.current()
            if creates and header.format < formats.MONGODB:
                await patiently(to.upgrade, formats.MONGODB)
                _LOG.warning(formats.UPGRADED, "MongoDB", header.format, formats.MONGODB)
                header = header._replace(format=formats.MONGODB)
        except BaseException:
            await to.close()
            raise
        return cls(header, log)

    @property
    def memory_budget(self) -> int:
        return default_budget(_MEMORY_SHARE)

    def __init__(self, header: Header, log: Log) -> None:
        self.store_id, self.secret, self.format = header.id, header.secret, header.format
        self.lock = Lock()
        self.history_defaults = base.HISTORY_US, base.HISTORY_BYTES
        self.log, self.window, self.reader, self.sequencer = log, log.window, Reader(log), Sequencer(log)
        self.indexes = StoredIndexes(self.reader, self._move)
        self.applier = Applier(log, self.sequencer)
        self.watches = Watches(self.reader, self.find_oldest)
        self.held = ""
        """The storage that ``hold_expiry`` has named. Other servers do not write to it meanwhile."""
        self._holding: asyncio.Task[None] | None = None
        self._hold_changed = asyncio.Event()
        self._keep_us: dict[str, int] = {}
        self.scrubs: dict[str, Sequence[Scrub]] = {}
        self._in_memory = InMemory(self.window)
        self._followed: tuple[str, ...] = ()
        self._key_limit: KeyLimit = lambda storage, pairs, added: None
        self._numbers = itertools.count()
        self._is_closed = False
        self.chores = Upkeep(self)

    @property
    def failed(self) -> str | None:
        return self.log.database.failed

    def _check(self) -> None:
        if self._is_closed:
            raise base.Closed("the store was closed")

    # ── other servers ─────────────────────────────────────────────────────────────────────────────────────────

    @property
    def known_until(self) -> int:
        return self.log.known_until

    @property
    def revision(self) -> int:
        return self.window.head.last

    @property
    def last_commit_time(self) -> int:
        return self.window.head.time

    def timeline(self, namespace: str) -> tuple[int, ...]:
        return (self.window.head.time,)

    async def has_reached(self, namespace: str, revision: int, timeline: tuple[int, ...]) -> bool:
        return await self.log.has_reached(revision, timeline[0])

    period_ahead = range(0)  # statements and commits always use the same clock

    def revision_reached_by(self, time: int) -> int:
        return 0

    @property
    def confirmed_s(self) -> float:
        return self.log.confirmed_s

    @property
    def confirmation_age_s(self) -> float:
        return (self.log.clock.steady() - self.log.confirmed_us) / 1_000_000

    @property
    def is_answered(self) -> bool:
        return self.log.is_answered

    @property
    def is_cut_off(self) -> bool:
        return self.log.is_cut_off

    async def current(self, since_s: float | None = None) -> None:
        self._check()
        await self.log.current(since_s)

    def meet(self, url: str, send: Send) -> None:
        self.sequencer.name, self.sequencer.send = f"{self.sequencer.id} {url}", send

    async def answer(self, message: bytes) -> bytes:
        self._check()
        return await self.sequencer.answer(message)

    def follow(self, listener: Callable[[Sequence[Write], int, int], object], *prefixes: str) -> None:
        self._followed += prefixes
        spans = [span_of(SYSTEM_NAMESPACE, prefix, prefix_end(prefix)) for prefix in prefixes]

        def note(record: Record, groups: list[Logged]) -> None:
            for one in groups:
                commits: dict[int, list[Write]] = {}
                for place in [place for span in spans for place in one.group.within(span)]:
                    state = one.decoded.chains[place][-1]
                    assert state is not None
                    commits.setdefault(state.revision, []).append(_write_of(place.partition("\0")[2], state))
                for revision in sorted(commits):
                    listener(commits[revision], revision, one.time)

        self.log.listeners.append(note)

    def hold_expiry(self, namespace: str) -> None:
        self.held = namespace
        self._hold_changed.set()
        if self._holding is None:
            self._holding = started(self._hold())

    async def _hold(self) -> None:
        """Renew the claim for the held storage, and end it as soon as the storage is released."""
        while True:
            self._hold_changed.clear()
            spans = [span_of(self.held)] if self.held else []
            with suppress(base.EngineError):
                await self.sequencer.sending.ask(
                    Proposal(self.window.head.slot, spans=spans, claimant=self.sequencer.id)
                )
            with suppress(TimeoutError):
                async with asyncio.timeout(CLAIM_S / 4 if spans else None):
                    await self._hold_changed.wait()

    # ── reading ───────────────────────────────────────────────────────────────────────────────────────────────

    def snapshot(
        self, revision: int | None = None, time: int | None = None, pause: base.Pause = base.at_once
    ) -> Snapshot:
        self._check()
        newest, parts = self.window.head.last, (self.reader, self.indexes, self.find_oldest)
        if revision is None and (draft := _DRAFT.get()) is not None:
            inside = _DraftSnapshot(*parts, draft.base, draft.now)
            inside.draft, inside.followed = draft, self._followed
            return inside
        if revision is None or revision == newest:
            return Snapshot(*parts, newest, self.log.clock.now() if time is None else time)
        if revision > newest:
            raise base.Compacted(f"revision {revision} is in the future; the newest one is {newest}")
        return Snapshot(*parts, revision, -NEVER if time is None else time)

    def in_memory(self) -> Direct:
        reads = self._in_memory
        reads.revision = self.window.head.last
        reads.time = self.log.clock.now()
        return cast("Direct", reads)

    def watch(self, namespace: str, from_revision: int, interest: Interest | None = None) -> AsyncIterator[base.Commit]:
        return self.watches.watch(namespace, from_revision)

    def shown_revision(self, namespace: str) -> int:
        return self.window.head.last

    # ── committing ────────────────────────────────────────────────────────────────────────────────────────────

    async def drafted(self, act: Callable[[Draft], Awaitable[T]]) -> tuple[T, int]:
        """Let ``act`` fill a draft, until one is committed. Return its result, and the shift of the revisions."""
        window, sequencer, ends_s = self.window, self.sequencer, time.monotonic() + database.PATIENCE_S
        claimant = ""
        try:
            for tries in itertools.count():
                ends_s += await self._wait_for_applying()
                with window.pinned():
                    draft = Draft(self.reader, self.indexes, self.log.clock.now(), self.held, self.scrubs)
                    result = await act(draft)
                    if draft.is_empty:
                        return result, 0
                    group, read = draft.group(f"{sequencer.id}.{next(self._numbers)}")
                    claimant = claimant or (group.id if tries >= _INSISTS_AFTER else "")
                    proposal = Proposal(draft.slot, group, read, [*draft.spans], draft.now, draft.until, claimant)
                    proposal.max_keys = self._max_keys(draft)
                    landed = await sequencer.submit(proposal)
                if landed is not None:
                    claimant = ""
                    return result, landed.last - len(draft.commits) - PROVISIONAL
                if time.monotonic() > ends_s:
                    break
                if window.head.slot == draft.slot:  # a claim is in the way, or a pair has just expired
                    await asyncio.sleep(min(0.001 * 2 ** min(tries, 6), 0.05))
        finally:
            if claimant and not self._is_closed:
                ended = sequencer.sending.ask(Proposal(window.head.slot, claimant=claimant))
                ended.add_done_callback(lambda _: ended.exception())
        hint = "nothing was applied; retry the transaction"
        raise errors.error(
            errors.CONFLICT, "could not serialize access due to repeated conflicts with concurrent commits", hint=hint
        )

    def limit_keys(self, limit: KeyLimit) -> None:
        self._key_limit = limit

    def _max_keys(self, draft: Draft) -> dict[str, int]:
        """Return the limits of the storages that a draft adds pairs to. Raises 53400 if it exceeds one."""
        limits = {}
        for storage, (added, _, _) in draft.growth.items():
            if added > 0:
                pairs, _, _ = self.window.size(storage, draft.base) or EMPTY
                if (limit := self._key_limit(storage, pairs, added)) is not None:
                    limits[storage] = limit
        return limits

    async def _wait_for_applying(self) -> float:
        """Wait while applying lags, and return the seconds. Raises ``Unreachable`` only if it makes no progress."""
        self._check()
        begun_s = time.monotonic()
        while self.window.lag_bytes > LAG_BYTES:
            if time.monotonic() > max(begun_s, self.applier.active_s) + database.PATIENCE_S:
                raise base.Unreachable("timed out waiting for MongoDB to apply earlier writes")
            await asyncio.sleep(0.02)
            self._check()
        return time.monotonic() - begun_s

    @property
    def is_in_strict_group(self) -> bool:
        draft = _DRAFT.get()
        return draft is not None and draft.is_strict

    @property
    def grouped(self) -> tuple[int, int]:
        draft = _DRAFT.get()
        return (0, 0) if draft is None else (len(draft.commits), draft.bytes)

    async def as_group(self, act: Callable[[], Awaitable[T]], *, is_strict: bool = False) -> tuple[T, int]:
        if _DRAFT.get() is not None:
            return await act(), 0

        async def inside(draft: Draft) -> T:
            draft.is_strict = is_strict
            with _inside(draft):
                return await act()

        return await self.drafted(inside)

    async def as_unconfirmed_group(self, act: Callable[[], Awaitable[object]], prefix: str) -> int | None:
        window = self.window
        for _ in range(_UNCONFIRMED_TRIES):
            await self._wait_for_applying()
            # If MongoDB is away, a confirmation fails cleanly, whereas a commit would have an unknown outcome.
            if not self.log.is_checked:
                return None
            with window.pinned():
                draft = Draft(self.reader, self.indexes, self.log.clock.now(), self.held, self.scrubs)
                draft.is_strict = True
                postponed = draft.postponed = []
                draft.spans.add(span_of(SYSTEM_NAMESPACE, prefix, prefix_end(prefix)))
                begun_s = time.thread_time()
                with _inside(draft):
                    await act()
                is_long = time.thread_time() - begun_s > _UNCONFIRMED_S
                if not draft.commits:
                    return None
                group, read = draft.group(f"{self.sequencer.id}.{next(self._numbers)}")
                proposal = Proposal(draft.slot, group, read, [*draft.spans], draft.now, draft.until)
                landed = await self.sequencer.submit(proposal)
            if landed is not None:
                shift = landed.last - len(draft.commits) - PROVISIONAL
                for revision, step in postponed:
                    await step(revision + shift)
                return shift
            if is_long or window.head.slot == draft.slot:  # without new records, the next try would be refused too
                break
        return None

    @property
    def is_in_unconfirmed_group(self) -> bool:
        draft = _DRAFT.get()
        return draft is not None and draft.postponed is not None

    def postpone(self, step: Callable[[int], Awaitable[None]]) -> None:
        draft = _DRAFT.get()
        assert draft is not None and draft.postponed is not None
        draft.postponed.append((PROVISIONAL + len(draft.commits), step))

    async def commit_many(
        self, transactions: Sequence[base.Transaction], relied: Sequence[Guard] = ()
    ) -> list[CommitOutcome]:
        if (draft := _DRAFT.get()) is not None:
            return await draft.run(transactions, relied)
        outcomes, shift = await self.drafted(lambda draft: draft.run(transactions, relied))
        return [outcome + shift if type(outcome) is int else outcome for outcome in outcomes]

    async def commit_large(
        self, transaction: base.Transaction, pages: AsyncIterator[Sequence[Write]], pause: base.Pause
    ) -> CommitOutcome:
        writes, size = list[Write](), 0
        async for page in pages:
            writes += page
            size += sum([2 * len(put.key) + value_bytes(put.value) // 4 for put in page if isinstance(put, Put)])
            if size > records.RECORD_BYTES:  # do not read the old values of a commit that cannot fit
                raise too_large(records.RECORD_BYTES)
        whole = replace(transaction, writes=writes, idempotency_key=b"", time=0)
        return (await self.commit_many([whole]))[0]

    async def commit_puts(self, run: base.PutRun, relied: Sequence[Guard] = ()) -> int | None:
        return None

    async def _move(self, index: Stored, moves: Sequence[Move]) -> Duplicate | None:
        return (await self.drafted(lambda draft: draft.move(index, moves)))[0]

    async def find_duplicate(
        self, puts: Sequence[Put], written: Callable[[str, str], Write | None], claimed: dict[str, str]
    ) -> Duplicate | None:
        snapshot = self.snapshot()
        entries = [
            (put, index, place)
            for put in puts
            for index in self.indexes.declared.get(put.namespace, {}).values()
            if index.unique and (put.expires_at or NEVER) > snapshot.time and (place := index.place(put.key, put.value))
        ]
        await self.reader.states([place for *_, place in entries], snapshot.revision)
        for put, index, place in entries:
            other = claimed.get(place, put.key)
            earlier = written(put.namespace, other)
            if other == put.key or not isinstance(earlier, Put) or index.place(other, earlier.value) != place:
                holder = await snapshot.get(index.storage, place[len(index.storage) + 1 :])
                other = put.key if holder is None or written(put.namespace, str(holder.value)) else str(holder.value)
            if other != put.key:
                old = await snapshot.get(put.namespace, put.key)
                if old is not None and place in index.places(put.key, old):
                    continue  # stored pairs may keep a term that they share
                return Duplicate(put.namespace, index.definition, put.key, put.value, other)
            claimed[place] = put.key
        return None

    async def synced(self, revision: int) -> None:
        self._check()

    def sync(self, revision: int) -> None:
        self._check()

    # ── history and sizes ─────────────────────────────────────────────────────────────────────────────────────

    def keep_history(self, namespace: str, keep_us: int, bytes_max: int) -> None:
        self._keep_us[namespace] = keep_us if bytes_max else 0

    def scrub(self, namespace: str, scrubs: Sequence[Scrub]) -> None:
        self.scrubs[namespace] = scrubs
        self.window.has_dropped_columns |= bool(scrubs)

    def forget(self, namespace: str) -> None:
        if namespace not in self.window.sizes:
            self._keep_us.pop(namespace, None)
            # the rows stay for a further period of history, but their dropped columns must not
            if all(one.revision <= self.window.head.swept for one in self.scrubs.get(namespace, ())):
                self.scrubs.pop(namespace, None)

    @property
    def longest_us(self) -> int:
        """How long the store keeps replaced states. All namespaces share the log, so the longest history counts."""
        return max([base.HISTORY_US, *self._keep_us.values()])

    def history_room(self, namespace: str) -> int | None:
        return None  # only time limits the history

    def history_limits(self, after: int) -> list[HistoryLimit]:
        return []

    async def find_oldest(self, namespace: str) -> tuple[int, int | None]:
        head, keep_us = self.window.head, self._keep_us.get(namespace, base.HISTORY_US)
        if namespace == SYSTEM_NAMESPACE:
            keep_us = self.longest_us
        if not keep_us:
            return head.last, head.time
        found = await patiently(self.log.database.record_at, self.log.clock.now() - keep_us)
        horizon = self.window.head.horizon
        if found is None or found[1] < horizon:  # the store is a copy, or its period has become longer
            return horizon, await patiently(self.log.database.time_of, horizon) if horizon else None
        return min(found[1], head.last), found[2] or None

    async def find_revision(self, namespace: str, time: int) -> int:
        found = await patiently(self.log.database.record_at, max(time, 0))
        oldest, _ = await self.find_oldest(namespace)
        if found is None or found[1] < min(oldest, self.window.changed(namespace)):
            raise base.Compacted("the history does not go back that far", oldest)
        return min(max(found[1], oldest), self.window.head.last)

    @property
    def pair_bytes(self) -> int:
        return sum([size for _, size, _ in self.window.sizes.values()])

    def size(self, namespace: str) -> tuple[int, int]:
        size, draft = self.window.sizes.get(namespace, EMPTY), _DRAFT.get()
        pairs, taken, _ = size if draft is None else plus(size, draft.growth.get(namespace, EMPTY))
        indexes = self.indexes.declared.get(namespace, {}).values()
        return pairs, taken + sum([self.window.sizes.get(index.storage, EMPTY)[1] for index in indexes])

    def usage(self) -> Iterable[tuple[str, int, int]]:
        return [(storage, self.size(storage)[1], 0) for storage in self.window.sizes if HIDDEN not in storage]

    def status(self) -> dict[str, Any]:
        return {}

    # ── upkeep ────────────────────────────────────────────────────────────────────────────────────────────────

    def former(self, namespace: str, until: int, start: str, end: str | None) -> AsyncIterator[base.Page]:
        return self.snapshot(until).former(namespace, start, end)

    async def erase_rows(self, pause: base.Pause) -> None:
        await self.chores.erasing.ask(None)

    def repair_copies(self) -> list[str]:
        return []

    async def expire(self) -> bool:
        return self.log.clock.now() >= self.window.due and await self.chores.sweeping.ask(None)

    async def evict(self, pairs: Sequence[base.Unchanged]) -> list[base.Unchanged]:
        draft = _DRAFT.get()
        if draft is None:
            return (await self.drafted(lambda own: own.evict(pairs)))[0]
        if draft.is_strict:  # a group has its removals first, but its statements may have read these pairs
            raise Alone
        return await draft.evict(pairs)

    def expire_due(self) -> bool:
        return False

    def upkeep(self) -> Iterator[None]:
        self.tick()
        return iter(())

    def tick(self) -> None:
        if not self._is_closed:
            self.chores.maintain()

    def trim_history(self, namespace: str) -> None: ...

    def shorten_log(self) -> None: ...

    async def close(self) -> None:
        if self._is_closed:
            return
        self._is_closed = True
        self.watches.close()
        if self._holding is not None:
            self._holding.cancel()
        await self.chores.stop()
        with suppress(base.EngineError, TimeoutError):  # other servers apply what is left
            async with asyncio.timeout(_CLOSE_S):
                while self.applier.own:
                    await self.applier.step()
                await self.chores.save()
        log, sequencer = self.log, self.sequencer
        for calls in (log.confirming, log.polling, sequencer.sending, sequencer.ordering, self.reader.getting):
            calls.close()
        self.chores.sweeping.close()
        self.chores.erasing.close()
        await log.database.close()


def _write_of(key: str, state: records.State | None) -> Write:
    if type(state) is base.WholeEntry:
        return Put(SYSTEM_NAMESPACE, key, state.value, state.expires_at)
    return Delete(SYSTEM_NAMESPACE, key)
