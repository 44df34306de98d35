"""Runs of UPDATE that name a key several times. They are committed in several steps, and each can fail."""

from __future__ import annotations

import pytest
from kvql_server.executor import Lane

from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb
from tests.server.breaking import Store
from tests.server.support import BEGIN, UPDATE, act, command, get, request, write


@pytest.fixture
def store() -> Store:
    made = Store()
    made.run(command("PUT a 0, b 0", "shop"))
    made.engine.commits = 0
    return made


RUN = write(UPDATE, [("a", 1), ("b", 1), ("a", 2), ("nope", 2), ("a", 3)], each=True)


def test_statements_before_a_full_disk_are_reported(store: Store) -> None:
    store.engine.full_at = (2,)
    result = store.run(request(write=RUN, on_error=pb.ON_ERROR_CONTINUE))
    assert (result.completed, result.row_count, result.failed) == (2, 2, 3)
    assert [(e.statement, e.sqlstate) for e in result.errors] == [(2, "53100"), (3, "02000"), (4, "53100")]
    assert store.run(get("a", "b")).rows == [("a", 1), ("b", 1)]


def test_a_run_names_the_statement_that_failed_on_a_full_disk(store: Store) -> None:
    store.engine.full_at = (2,)
    with pytest.raises(Error) as caught:
        store.run(request(write=RUN, on_error=pb.ON_ERROR_STOP))
    assert (caught.value.sqlstate, caught.value.statement) == ("53100", 2)


def test_a_disk_that_was_full_before_fails_the_whole_run(store: Store) -> None:
    store.engine.full_at = (1,)
    with pytest.raises(Error) as caught:
        store.run(request(write=RUN, on_error=pb.ON_ERROR_CONTINUE))
    assert (caught.value.sqlstate, caught.value.statement) == ("53100", None)


# ── runs that compute with the old value: our own client sends these statements singly ────────────────────────────────


def counting(times: int, **fields: bool) -> pb.WriteCommand:
    """Build a run that contains ``UPDATE a (value + 1)`` ``count`` times."""
    run = pb.WriteCommand(mode=UPDATE, keys=["a"] * times, **fields)
    more = command("UPDATE a (value + 1)", "shop").write.values
    run.values.types = more.types * times
    run.values.expressions.extend([more.expressions[0]] * times)
    return run


def test_each_statement_of_a_run_sees_the_one_before(store: Store) -> None:
    result = store.run(request(write=counting(3, each=True, tell_revisions=True)))
    assert (result.completed, result.row_count, len(set(result.revisions))) == (3, 3, 3)
    assert store.run(get("a")).rows == [("a", 3)]


def test_a_single_statement_does_not_see_its_own_writes(store: Store) -> None:
    assert store.run(request(write=counting(3))).row_count == 3
    assert store.run(get("a")).rows == [("a", 1)]


def test_a_run_with_a_key_counts_once(store: Store) -> None:
    for _ in range(2):
        assert store.run(request(write=counting(3, each=True), idempotency_key=b"k")).completed == 3
    assert store.run(get("a")).rows == [("a", 3)]


def test_a_run_in_a_transaction_names_the_statement_that_failed(store: Store) -> None:
    run = counting(3, each=True)
    run.keys[1] = "nope"
    lane = Lane()
    store.run(act(BEGIN), lane)
    with pytest.raises(Error) as caught:
        store.run(request(write=run), lane)
    assert (caught.value.sqlstate, caught.value.statement) == ("02000", 1)
