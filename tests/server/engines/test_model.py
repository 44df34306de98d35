"""Random operations on a program's folder, a server's folder and the oracle agree with a model that copies a dict."""

from __future__ import annotations

import shutil
import tempfile
from typing import Any

import pytest
from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import (
    RuleBasedStateMachine,
    initialize,
    invariant,
    precondition,
    rule,
    run_state_machine_as_test,
)
from kvql_server.engines.base import Absent, Clear, Conflict, Delete, Put, RangeUnchanged, Transaction, Unchanged
from kvql_server.engines.sizes import pair_bytes

from tests.folders import Opener, add_layer
from tests.hash_tables import abandon, step
from tests.machine import DAY_S, SECOND, YEAR_S, Machine
from tests.openers import BOTH
from tests.repetitions import enough
from tests.server.engines.layers import tiny_layers
from tests.server.engines.oracle import Oracle

NAMESPACES = st.sampled_from(["a", "b"])
KEYS = st.sampled_from([f"k{n}" for n in range(8)])
WRITES = st.one_of(
    st.builds(Put, NAMESPACES, KEYS, st.integers(0, 99)),
    st.builds(lambda n, k, v, ttl: (n, k, v, ttl), NAMESPACES, KEYS, st.integers(0, 99), st.integers(1, 4)),
    st.builds(Delete, NAMESPACES, KEYS),
    st.builds(Clear, NAMESPACES),
)
State = dict[tuple[str, str], tuple[Any, int, int, int, int | None]]  # value, revision, version, created, expires


class StoreAgainstModel(RuleBasedStateMachine):
    """The model: a dict of all pairs, copied for each snapshot."""

    @initialize(open_folder=st.sampled_from([*BOTH, None]), budget=st.sampled_from([0, 1 << 30]))
    def open(self, open_folder: Opener | None, budget: int) -> None:
        self.open_folder = open_folder
        self.durable = open_folder is not None
        self.patch = pytest.MonkeyPatch()
        tiny_layers(self.patch, pairs=4, budget=budget)
        self.machine = Machine()
        self.folder = tempfile.mkdtemp(prefix="kvql-model-")
        self.engine: Any = self.make()
        self.state: State = {}
        self.revision = 0
        self.snapshots: list[tuple[Any, State]] = []
        self.over_at: dict[int, int] = {}
        """For each expiry time, the simulated time by which the store must have reached it."""

    def make(self) -> Any:
        self.clock = self.machine.clock()
        return self.open_folder(self.folder, clock=self.clock) if self.durable else Oracle(self.clock)

    def teardown(self) -> None:
        if hasattr(self, "engine"):
            self.patch.undo()
            step(self.engine.close())
            shutil.rmtree(self.folder)

    # ── the model ─────────────────────────────────────────────────────────────────────────────────────────────

    def expire(self) -> None:
        expired = [p for p, pair in self.state.items() if pair[4] is not None and pair[4] <= self.clock.now()]
        if expired:
            self.revision += 1
        for name in expired:
            del self.state[name]

    def apply(self, writes: list[Any]) -> None:
        self.revision += 1
        now = self.clock.now()
        for write in writes:
            if isinstance(write, Clear):
                self.state = {name: pair for name, pair in self.state.items() if name[0] != write.namespace}
            elif isinstance(write, Delete):
                self.state.pop((write.namespace, write.key), None)
            else:
                name = write.namespace, write.key
                old = self.state.get(name)
                version = 1 if old is None else old[2] if old[1] == self.revision else old[2] + 1
                created = now if old is None else old[3]
                self.state[name] = write.value, self.revision, version, created, write.expires_at

    # ── the steps ─────────────────────────────────────────────────────────────────────────────────────────────

    @rule(writes=st.lists(WRITES, min_size=1, max_size=4))
    def commit(self, writes: list[Any]) -> None:
        due = self.clock.now()
        puts = [Put(w[0], w[1], w[2], due + w[3] * SECOND) if isinstance(w, tuple) else w for w in writes]
        for seconds in range(1, 5):
            self.over_at.setdefault(due + seconds * SECOND, self.machine.passed + round((seconds + 0.2) * SECOND))
        self.expire()
        (outcome,) = step(self.engine.commit_many([Transaction((), puts, "ann")]))
        self.apply(puts)
        assert outcome == self.revision

    @rule(namespace=NAMESPACES, key=KEYS, pick=st.integers(0, 9), write=st.integers(0, 99))
    def guarded(self, namespace: str, key: str, pick: int, write: int) -> None:
        """Build guards as a transaction does, from a snapshot that may be old."""
        self.expire()
        self.engine.tick()
        snapshot, seen = self.snapshots[pick % len(self.snapshots)] if self.snapshots else (None, None)
        name = namespace, key
        old = self.state.get(name)
        guards: list[Any] = [Absent(namespace, key) if old is None else Unchanged(namespace, key, old[1])]
        holds = True
        if snapshot is not None and seen is not None:
            guards.append(RangeUnchanged(namespace, "", None, snapshot.revision))
            now = {p: pair[1] for p, pair in self.state.items() if p[0] == namespace}
            then = {p: pair[1] for p, pair in seen.items() if p[0] == namespace}
            holds = now == then
        (outcome,) = step(self.engine.commit_many([Transaction(guards, [Put(namespace, key, write)])]))
        if isinstance(outcome, Conflict):
            # a pair that was put and deleted in between is a change, though the model's copies are equal
            assert not holds or snapshot is not None
        else:
            assert holds
            self.apply([Put(namespace, key, write)])
            assert outcome == self.revision

    @rule(seconds=st.sampled_from((0, 1, 2, 3, 70)))
    def wait(self, seconds: int) -> None:
        self.machine.wait(seconds)

    @rule(wrong_s=st.sampled_from((0, 30, -30, -DAY_S, 10 * YEAR_S)))
    def set_clock(self, wrong_s: int) -> None:
        """Set the system clock to a wrong time, or back to the right one."""
        self.machine.wrong_s = wrong_s

    @rule()
    def tick(self) -> None:
        self.expire()
        self.engine.tick()

    @precondition(lambda self: len(self.snapshots) < 4)
    @rule()
    def snapshot(self) -> None:
        snapshot = self.engine.snapshot()
        assert snapshot.revision == self.revision
        now = self.clock.now()
        live = {name: pair for name, pair in self.state.items() if pair[4] is None or pair[4] > now}
        self.snapshots.append((snapshot, live))

    @precondition(lambda self: self.snapshots)
    @rule(pick=st.integers(0, 9))
    def close_snapshot(self, pick: int) -> None:
        self.snapshots.pop(pick % len(self.snapshots))[0].close()

    @rule()
    def sync(self) -> None:
        self.engine.sync(self.revision)

    @precondition(lambda self: self.durable)
    @rule()
    def save(self) -> None:
        add_layer(self.engine)

    @precondition(lambda self: self.durable)
    @rule()
    def checkpoint(self) -> None:
        self.expire()
        self.engine.checkpoint()

    @precondition(lambda self: self.durable)
    @rule(clean=st.booleans())
    def restart(self, clean: bool) -> None:
        """Kill and reopen the store after a sync. :mod:`tests.server.engines.hashtable.test_crash` covers kills without
        one."""
        for snapshot, _ in self.snapshots:
            snapshot.close()
        self.snapshots.clear()
        if clean:
            self.engine.close_now()
        else:
            self.engine.sync(self.revision)
            abandon(self.engine)
            self.engine.lock.release()
        self.engine = self.make()
        self.over_at.clear()  # the store cannot know how long it was stopped

    @invariant()
    def agree(self) -> None:
        if not hasattr(self, "engine"):
            return
        for snapshot, seen in self.snapshots:
            compare(snapshot, seen)
        now = self.clock.now()
        current = self.engine.snapshot()
        compare(current, {p: pair for p, pair in self.state.items() if pair[4] is None or pair[4] > now})
        current.close()
        left = [pair[4] for pair in self.state.values() if pair[4] is not None and pair[4] > now]
        assert all(self.machine.passed < self.over_at.get(end, self.machine.passed + 1) for end in left)
        assert self.engine.pair_bytes == sum(pair_bytes(key, pair[0]) for (_, key), pair in self.state.items())


def scan(snapshot: Any, namespace: str, order: str) -> list[Any]:
    pages = snapshot.scan(namespace, order=order)
    out: list[Any] = []
    while True:
        try:
            out += step(anext(pages))
        except StopAsyncIteration:
            return out


def compare(snapshot: Any, seen: State) -> None:
    for namespace in ("a", "b"):
        expected = {key: pair for (space, key), pair in sorted(seen.items()) if space == namespace}
        for order in ("key", "reverse", "any"):
            found = scan(snapshot, namespace, order)
            if order != "any":
                assert [key for key, _ in found] == sorted(expected, reverse=order == "reverse")
            assert {k: (e.value, e.revision, e.version, e.created_at, e.expires_at) for k, e in found} == expected
        assert step(snapshot.count(namespace)) == len(expected)
        got = step(snapshot.get_many(namespace, [f"k{n}" for n in range(8)]))
        assert [entry and entry.value for entry in got] == [expected.get(f"k{n}", (None,))[0] for n in range(8)]


TestStoreAgainstModel = pytest.mark.guarantee("commit-order")(pytest.mark.long(StoreAgainstModel.TestCase))
TestStoreAgainstModel.settings = settings(
    max_examples=enough(30, soak=80), stateful_step_count=30, deadline=None, suppress_health_check=list(HealthCheck)
)


def test_a_few_runs() -> None:
    run_state_machine_as_test(StoreAgainstModel, settings=settings(TestStoreAgainstModel.settings, max_examples=10))
