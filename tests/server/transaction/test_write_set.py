"""Rolling back a write set to earlier marks, compared with a model that copies everything."""

from __future__ import annotations

import gc
from collections import deque
from collections.abc import AsyncIterator
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from kvql_server.engines import base, python_gc_tuning
from kvql_server.engines.base import Clear, Delete, Put, Write, at_once
from kvql_server.engines.hashtable.large_commits import LargeCommit
from kvql_server.engines.hashtable.store import Store
from kvql_server.executor import step
from kvql_server.system.user_limits import Account, Held
from kvql_server.transaction import Transaction
from kvql_server.transaction.write_set import WriteSet

from kvql.errors import Error
from tests.server.engines.oracle import Oracle

NAMESPACES = st.sampled_from(["a", "b"])
KEYS = st.sampled_from(["k1", "k2", "k3"])
NAMES = st.sampled_from(["s", "t", "S"])
STEPS = st.lists(
    st.one_of(
        st.tuples(st.just("put"), NAMESPACES, KEYS),
        st.tuples(st.just("delete"), NAMESPACES, KEYS),
        st.tuples(st.just("clear"), NAMESPACES),
        st.tuples(st.just("comment"), st.sampled_from(["x", "y"])),
        st.tuples(st.just("savepoint"), NAMES),
        st.tuples(st.just("back_to"), NAMES),
        st.tuples(st.just("release"), NAMES),
        st.tuples(st.just("dry_run"), NAMESPACES, KEYS),
    ),
    max_size=30,
)


def state(writes: WriteSet) -> Any:
    """Return everything that COMMIT would use."""
    return {n: dict(own) for n, own in writes.writes.items()}, set(writes.cleared), writes.comment


def apply(writes: WriteSet, what: str, *operands: str, number: int) -> None:
    if what == "put":
        writes.add(Put(operands[0], operands[1], number), 8)
    elif what == "delete":
        writes.add(Delete(operands[0], operands[1]), 0)
    elif what == "clear":
        writes.clear(operands[0])
    else:
        writes.comment = operands[0]


@pytest.mark.long
@settings(max_examples=300, deadline=None)
@given(STEPS)
def test_against_copies(steps: list[tuple[str, ...]]) -> None:
    writes = WriteSet()
    saved: list[tuple[str, Any]] = []
    for number, (what, *operands) in enumerate(steps):
        if what == "savepoint":
            saved.append((operands[0].lower(), state(writes)))
            writes.savepoint(operands[0])
        elif what in ("back_to", "release"):
            known = [position for position, (name, _) in enumerate(saved) if name == operands[0].lower()]
            act = writes.back_to_savepoint if what == "back_to" else writes.release
            if not known:
                with pytest.raises(Error) as caught:
                    act(operands[0])
                assert caught.value.sqlstate == "3B001"
                continue
            deque(act(operands[0]) or ())
            del saved[known[-1] + (what == "back_to") :]
            if what == "back_to":
                assert state(writes) == saved[-1][1]
        elif what == "dry_run":
            before = state(writes)
            mark = writes.mark()
            writes.add(Put(operands[0], operands[1], number), 8)
            writes.clear(operands[0])
            writes.add(Delete(operands[0], operands[1]), 0)
            deque(writes.back_to(mark))
            writes.forget()
            assert state(writes) == before
        else:
            apply(writes, what, *operands, number=number)
    assert all(own for own in writes.writes.values()), "a namespace without writes is not there"
    assert writes.has_savepoints == bool(saved)
    assert saved or not writes._log, "without a mark nothing is kept to go back to"


@pytest.mark.long
@settings(max_examples=200, deadline=None)
@given(STEPS, STEPS)
def test_the_writes_at_a_mark(first: list[tuple[str, ...]], then: list[tuple[str, ...]]) -> None:
    writes = WriteSet()
    plain = {"put", "delete", "clear"}
    for number, (what, *operands) in enumerate(one for one in first if one[0] in plain):
        apply(writes, what, *operands, number=number)
    kept, cleared, _ = state(writes)
    mark = writes.mark()
    for number, (what, *operands) in enumerate(one for one in then if one[0] in plain):
        apply(writes, what, *operands, number=number + 100)
    for namespace in ("a", "b"):
        before = step(writes.before(namespace, mark, at_once))
        found = {key: before.write(key) for key in ("k1", "k2", "k3")}
        assert {key: write for key, write in found.items() if write} == kept.get(namespace, {})
        assert before.cleared == (namespace in cleared)


def test_the_cost_of_savepoints_and_rollbacks() -> None:
    writes = WriteSet()
    for n in range(10_000):
        writes.add(Put("a", f"k{n}", n), 8)
    whole = writes.of("a")
    for n in range(100):
        writes.savepoint(f"s{n}")
        writes.add(Put("a", "k0", -n), 8)
    assert writes.of("a") is whole and len(writes._log) == 100
    deque(writes.back_to_savepoint("s50"))
    assert writes.of("a") is whole and len(writes._log) == 50
    assert whole["k0"] == Put("a", "k0", -49)


def test_the_log_has_the_limits_of_the_writes() -> None:
    writes = WriteSet()
    writes.writes_max = 10
    writes.savepoint("s")
    for _ in range(5):
        writes.add(Put("a", "k", 1), 8)
        writes.clear("a")
    for refused in (lambda: writes.add(Put("a", "k", 1), 8), lambda: writes.clear("a")):
        with pytest.raises(Error, match="53400"):
            refused()
    deque(writes.back_to_savepoint("s"))
    assert not writes
    for _ in range(10):
        writes.add(Put("a", "k", 1), 8)


def test_the_order_of_committed_writes() -> None:
    writes = WriteSet()
    writes.add(Put("a", "k", 1), 8)
    writes.clear("a")
    writes.add(Put("a", "l", 2), 8)
    assert [write for page in writes.pages() for write in page] == [Clear("a"), Put("a", "l", 2)]


def test_a_transaction_ended_by_the_server_keeps_nothing() -> None:
    transaction = Transaction(Oracle(), "ann")
    transaction.put("a", "k", 1, None)
    transaction.writes.savepoint("s")
    transaction.put("a", "k", 2, None)
    transaction.abandon("idle for too long")
    assert not transaction.writes and not transaction.writes.has_savepoints and not transaction.writes._log


def test_a_read_only_transaction_remembers_no_reads() -> None:
    engine = Oracle()
    transaction = Transaction(engine, "ann", tracked=False, read_only=True)
    step(transaction.get("a", "k"))
    step(transaction.count("a"))
    with pytest.raises(Error, match="25006"):
        transaction.put("a", "k", 1, None)
    assert not transaction.guards.reads.keys and not transaction.guards.reads.ranges
    assert step(transaction.commit_own_records()) == transaction.revision
    transaction.close()


def test_the_collector_never_visits_many_writes() -> None:
    """A dict that it still counts as new would block the server when it is collected."""
    writes = WriteSet()
    writes.held = Held(Account("ann", 2**40))
    for n in range(python_gc_tuning.LARGE):
        writes.add(Put("t", f"k{n}", n, None), 8)
    commit = LargeCommit(Store(), [])

    async def pages() -> AsyncIterator[list[Write]]:
        for page in writes.pages():
            yield page

    step(commit.prepare(base.Transaction((), ()), pages()))
    new = {id(one) for generation in (0, 1) for one in gc.get_objects(generation)}
    assert id(writes.of("t")) not in new
    assert new.isdisjoint(map(id, commit.backlog._parts["t"].unapplied.dicts))
