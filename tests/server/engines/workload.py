"""A random workload with a model that knows the pairs at every revision.

It runs on a simulated disk, which is photographed before each call that changes it. The model copies a dict for each
revision, independently of the engine. ``picture`` reads an engine in the model's form. If you add something to stores
that must survive a crash, add it to both.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator, Callable, Sequence
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any, Final, NamedTuple

import msgspec
import pytest
from kvql_server.engines import base
from kvql_server.engines.base import Absent, Clear, Conflict, Delete, Put, PutRun, Transaction, Unchanged
from kvql_server.engines.disk import log
from kvql_server.engines.disk.log import SyncMode
from kvql_server.engines.hashtable import HashTableEngine

from kvql.values import Json
from tests.folders import Opener, add_layer, with_checkpoints
from tests.hash_tables import abandon, step
from tests.machine import DAY_S, SECOND, YEAR_S, Machine
from tests.server.engines.fake_disk import MUTATING, Disk
from tests.server.engines.layers import Busy

FOLDER: Final = "/store"
BEFORE_ALL: Final = -(2**63)
HISTORIES: Final = ("a", "b")
"""Namespaces that keep a history."""
NAMESPACES: Final = (*HISTORIES, base.SYSTEM_NAMESPACE)
"""The last one contains users, namespaces and grants as ordinary pairs."""
KEYS: Final = tuple(f"k{n}" for n in range(9))
SAVES: Final = 6
VACUUM: Final = 4
"""The index of the save that rewrites all files. The one before it begins a merge."""
CROWD: Final = 8
MODES: Final[tuple[SyncMode, ...]] = ("always", "checkpoint", "interval")
WRONG_S: Final = (0, 0, -1, -DAY_S, 10 * YEAR_S)
"""Errors of the system clock that the workload simulates."""
VALUES: Final = (None, True, 1, 1.0, Decimal("1.0"), b"1", Json('{"a": [1, null]}'), datetime(2026, 1, 2, tzinfo=UTC))


class Pair(NamedTuple):
    kind: type
    """The value's type; it distinguishes 1 from True."""
    value: Any
    revision: int
    version: int
    created_at: int
    updated_at: int
    user: str
    comment: str
    expires_at: int | None


State = dict[tuple[str, str], Pair]
States = dict[int, State]


class Photo(NamedTuple):
    """A copy of the disk, and what a crash at this moment must not lose."""

    disk: Disk
    states: States
    """The pairs at each revision so far."""
    floor: int
    """The last revision that was confirmed, delivered to a watcher, or read after a recovery. It must not be lost."""
    given_out: int
    """The newest revision that was returned. Later commits must have higher ones."""
    now: int
    mode: SyncMode
    skips: bool
    """Whether revisions may be missing after a crash. In mode ``always`` they never are."""

    @property
    def demands(self) -> tuple[int, int, int, SyncMode]:
        """All that a recovery is judged by, beside the model."""
        return self.floor, self.given_out, self.now, self.mode


def settle(engine: HashTableEngine) -> None:
    """Write and sync everything that was committed, in every mode."""
    engine.sync(engine._store.revision)
    engine.flush()


def picture(engine: HashTableEngine) -> State:
    """Read all pairs, including expired ones that are not deleted yet."""
    out: State = {}
    snapshot = engine.snapshot()
    for namespace in NAMESPACES:
        table = snapshot.table(namespace)
        if table is None:
            continue
        start: str | None = ""
        while start is not None:
            page, start = table.page(start, None, "key", 4096, snapshot.revision, BEFORE_ALL)
            for key, e in page:
                out[namespace, key] = pair_of(e)
    snapshot.close()
    return out


def pair_of(e: Any) -> Pair:
    """Convert an entry to the model's form."""
    return Pair(
        type(e.value), e.value, e.revision, e.version, e.created_at, e.updated_at, e.updated_by, e.comment, e.expires_at
    )


async def picture_of(engine: HashTableEngine, revision: int | None, namespaces: Sequence[str] = NAMESPACES) -> State:
    """Read all pairs at an earlier revision; with None, the newest ones without expired pairs."""
    out: State = {}
    snapshot = engine.snapshot(revision)
    for namespace in namespaces:
        async for page in snapshot.scan(namespace):
            for key, e in page:
                out[namespace, key] = pair_of(e)
    snapshot.close()
    return out


def applied(state: State, writes: list[Any], revision: int, now: int, user: str, comment: str) -> State:
    """Return the model's state after a commit."""
    out = dict(state)
    for write in writes:
        if isinstance(write, Clear):
            out = {name: pair for name, pair in out.items() if name[0] != write.namespace}
        elif isinstance(write, Delete):
            out.pop((write.namespace, write.key), None)
        else:
            name = write.namespace, write.key
            old = out.get(name)
            version = 1 if old is None else old.version if old.revision == revision else old.version + 1
            created = now if old is None else old.created_at
            value = write.value
            out[name] = Pair(type(value), value, revision, version, created, now, user, comment, write.expires_at)
    return out


def which(states: States, found: State, revision: int) -> int:
    """Return the newest revision up to ``revision`` that has exactly these pairs, or -1."""
    return next((r for r in sorted(states, reverse=True) if r <= revision and states[r] == found), -1)


def expired(state: State, now: int) -> State:
    return {name: pair for name, pair in state.items() if pair.expires_at is None or pair.expires_at > now}


class Workload:
    """Makes random commits, and checks the engine against the model.

    There are single and simultaneous commits, guards that hold and that fail, runs of puts, groups, deletes, expiring
    pairs and TRUNCATE. There are also saves and merges, a clean restart and one after ``kill -9``. The last write
    contains many commits. With the mode ``None``, each start chooses a random mode.
    """

    def __init__(
        self, open_folder: Opener, seed: int, mode: SyncMode | None, steps: int, see: Callable[[Photo], None]
    ) -> None:
        self.open_folder = open_folder
        self.rng = random.Random(seed)
        self.mode: SyncMode = mode or "always"
        self.skips = mode != "always"
        self._draws = mode is None
        self.disk = Disk()
        self.machine = Machine()
        self.now = self.machine.true
        self.states: States = {0: {}}
        self.revision = 0
        self.floor = 0
        self.given_out = 0
        self._steps = steps
        self._see = see
        self._engine: HashTableEngine | None = None

    @property
    def engine(self) -> HashTableEngine:
        assert self._engine is not None
        return self._engine

    def photo(self) -> Photo:
        floor = self.floor
        if self._engine is not None:  # None while a store is being opened
            status = self._engine.status()
            shown = self._engine.shown_revision("a") if status["sync"] == "always" else 0
            floor = max(floor, status["synced_revision"], shown)
        return Photo(self.disk.photo(), self.states, floor, self.given_out, self.now, self.mode, self.skips)

    def _on_call(self, name: str, path: str) -> None:
        if name in MUTATING:
            self._see(self.photo())

    def run(self) -> None:
        self.disk.on_call = self._on_call
        self.start()
        saves = [self._steps * (n + 1) // (SAVES + 1) for n in range(SAVES)]
        stride = 2 if self.open_folder is with_checkpoints else 1  # only merges need so many
        in_order, killed = self._steps * 3 // 8, self._steps * 5 // 8
        for number in range(self._steps):
            if number in saves[::stride]:
                self.save(rewrites=number == saves[VACUUM])
            if number == in_order:
                self.engine.close_now()
                self.floor = self.revision
                self.start()
            elif number == killed:
                self.kill()
                self.start()
            else:
                self.one()
        for _ in range(CROWD):
            self._transactions()
        settle(self.engine)
        self.confirmed()
        self._see(self.photo())
        abandon(self.engine)

    def kill(self) -> None:
        """Abandon the engine as ``kill -9`` does."""
        abandon(self.engine)
        self.disk.locked = False

    def open(self) -> HashTableEngine:
        return self.open_folder(FOLDER, files=self.disk, clock=self.machine.clock(), sync=self.mode)

    def start(self) -> None:
        if self._draws:
            self.mode = self.rng.choice(MODES)
        self._engine = self.open()
        self.now = self.engine._clock.now()
        revision = self.engine.status()["revision"]
        known = which(self.states, picture(self.engine), revision)
        assert known >= self.floor, f"{self.floor} was confirmed, {known} is there"
        # copy: earlier photos keep the states that this start lost
        self.states = {r: state for r, state in self.states.items() if r <= known}
        self.states[revision] = self.states[known]
        assert revision >= self.given_out, "a revision is used again"
        self.revision = self.floor = revision

    def _expire(self) -> None:
        state = self.states[self.revision]
        left = expired(state, self.now)
        if left != state:
            self._became(left)

    def _became(self, state: State) -> None:
        self.revision += 1
        self.states[self.revision] = state

    def save(self, *, rewrites: bool) -> None:
        self._expire()
        self.engine.expire_due()
        if rewrites or isinstance(self.engine, Busy):
            self.engine.checkpoint()
        else:
            add_layer(self.engine)
        self.confirmed()

    def confirmed(self) -> None:
        assert self.engine.status()["revision"] == self.revision
        self.floor = self.revision

    def one(self) -> None:
        if self.rng.random() < 0.3:
            self._wait(self.rng.choice((1, 1, 3)))
        self._expire()
        kind = self.rng.random()
        if kind < 0.1:
            self._run_of_puts()
        elif kind < 0.2:
            self._large_commit()
        elif kind < 0.25:
            with self.engine.together:
                self._transactions()
                self._run_of_puts()
        else:
            self._transactions()
        if self.mode != "always":
            self.given_out = self.revision
        assert self.engine.status()["revision"] == self.revision
        if self.rng.random() < (0.75 if self.mode == "always" else 0.2):
            if self.mode == "checkpoint" and self.rng.random() < 0.7:
                self.engine._log.flush(sync=False)  # the log's thread does this each second; it confirms nothing
                return
            settle(self.engine)
            self.confirmed()

    def _wait(self, seconds: int) -> None:
        """Let time pass. The store's time must advance even if the system clock is set back."""
        if self.rng.random() < 0.5:
            self.machine.wrong_s = self.rng.choice(WRONG_S)
        self.machine.wait(seconds + 0.2)  # more than the clock may be set back
        before, self.now = self.now, self.engine._clock.now()
        assert self.now - before >= seconds * SECOND, "the store's time stands still"

    def _run_of_puts(self) -> None:
        keys = [f"run{self.revision}-{n}" for n in range(self.rng.choice((2, 6)))]
        values = [self.rng.randrange(100) for _ in keys]
        # update the model first: the disk may be photographed during the commit
        for key, value in zip(keys, values, strict=True):
            write = Put("b", key, value)
            state = self.states[self.revision]
            self._became(applied(state, [write], self.revision + 1, self.now, "eve", "a run"))
        step(self.engine.commit_puts(PutRun("b", keys, values, "eve", "a run")))

    def _large_commit(self) -> None:
        """Commit in pages that reach the log in pieces. A crash between them must lose the whole commit."""
        commit = self._transaction()
        state = self.states[self.revision]
        holds = all(self._holds(guard, state) for guard in commit.guards)
        if holds:
            self._became(applied(state, list(commit.writes), self.revision + 1, self.now, commit.user, commit.comment))

        async def pages() -> AsyncIterator[list[Any]]:
            for write in commit.writes:
                yield [write]

        async def turn() -> None: ...

        head = msgspec.structs.replace(commit, writes=())
        outcome = asyncio.run(self.engine.commit_large(head, pages(), turn))
        assert isinstance(outcome, Conflict) != holds
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(log, "WRITE_BYTES", 40)
            self.engine._log.flush(sync=self.mode != "checkpoint")

    def _transactions(self) -> None:
        transactions = [self._transaction() for _ in range(self.rng.choice((1, 1, 1, 4)))]
        expected: list[bool] = []
        for t in transactions:
            state = self.states[self.revision]
            holds = all(self._holds(guard, state) for guard in t.guards)
            expected.append(holds)
            if holds:
                self._became(applied(state, list(t.writes), self.revision + 1, self.now, t.user, t.comment))
        outcomes = step(self.engine.commit_many(transactions))
        assert [not isinstance(outcome, Conflict) for outcome in outcomes] == expected

    @staticmethod
    def _holds(guard: Any, state: State) -> bool:
        pair = state.get((guard.namespace, guard.key))
        return pair is None if isinstance(guard, Absent) else pair is not None and pair.revision == guard.revision

    def _transaction(self) -> Transaction:
        rng = self.rng
        writes: list[Any] = []
        for _ in range(rng.choice((1, 1, 2, 3, 12))):
            namespace, key, roll = rng.choice(NAMESPACES), rng.choice(KEYS), rng.random()
            if roll < 0.6:
                text = rng.choice("x\0") * rng.choice((3, 40, 700, 1500))  # a lost sector contains zeros too
                value = rng.choice((rng.randrange(10**6), text, *VALUES))
                writes.append(Put(namespace, key, value))
            elif roll < 0.75:
                writes.append(Put(namespace, key, "soon gone", self.now + rng.choice((1, 2, 5)) * 1_000_000))
            elif roll < 0.95:
                writes.append(Delete(namespace, key))
            else:
                writes.append(Clear(namespace))
        guards: list[base.Guard] = []
        if rng.random() < 0.4:
            name = rng.choice(NAMESPACES), rng.choice(KEYS)
            pair = self.states[self.revision].get(name)
            guards.append(Absent(*name) if pair is None or rng.random() < 0.2 else Unchanged(*name, pair.revision))
        return Transaction(guards, writes, rng.choice(("ann", "bob")), rng.choice(("", "why")))
