"""The tests of a store in etcd find faults that are planted in the engine, one at a time."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final, NamedTuple

import pytest
from kvql_server.engines.etcd.leadership import Leadership

from tests.server.engines.etcd import test_etcd
from tests.server.engines.mutants import Mutant, planted
from tests.server.statements.write import test_repeated_runs
from tests.server.support import UPSERT


class Fault(NamedTuple):
    what: str
    module: str
    function: str
    old: str
    new: str
    judge: Callable[[], Any]


def _kill_during_run() -> None:
    with pytest.MonkeyPatch.context() as patch:
        test_repeated_runs.test_a_killed_server_neither_loses_nor_repeats_a_write(UPSERT, False, patch)


FAULTS: Final = (
    Fault(
        "a replaced leader can write", "etcd.leadership", "Leadership._as_owner",
        "is_value(self._owner, self._token), ", "", test_etcd.test_a_replaced_leader_changes_nothing,
    ),
    Fault(
        "answers leave without a lease", "hashtable.engine", "HashTableEngine.synced",
        " or monotonic() > self.lock.held_until", "", test_etcd.test_no_answer_leaves_while_the_lease_is_uncertain,
    ),
    Fault(
        "a server takes over as soon as the lease has gone", "etcd.files", "EtcdFiles.is_locked",
        "may_answer or ", "", test_etcd.test_nobody_takes_over_while_the_leader_may_still_answer,
    ),
    Fault(
        "a server leads with half a commit", "hashtable.follower", "Follower._has_read_all",
        r'.strip(b"\0")', "[:0]", test_etcd.test_a_server_takes_over_a_log_that_ends_in_half_a_commit,
    ),
    Fault(
        "a late copy of a write is carried out again", "etcd.leadership", "Leadership.write",
        "is_value(sequence.key, _encoded(sequence.last))", "",
        partial(test_etcd.test_each_write_is_carried_out_once, 1),
    ),
    Fault(
        "an answer leaves before etcd has the commit", "hashtable.engine", "HashTableEngine.synced",
        "revision > self._log.synced_revision or ", "", test_etcd.test_no_write_is_confirmed_before_etcd_has_it,
    ),
    Fault(
        "a server may die between a run and its outcome", ".statements.write.put_batch_execution", "_write_once",
        "with call.engine.together:", "if True:", _kill_during_run,
    ),
)  # fmt: skip


@pytest.fixture(autouse=True)
def _end_leases(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """End the threads of the servers that a fault has left open."""
    leaders: list[Leadership] = []
    begin = Leadership.__init__

    def remember(leader: Leadership, *arguments: Any) -> None:
        leaders.append(leader)
        begin(leader, *arguments)

    monkeypatch.setattr(Leadership, "__init__", remember)
    yield
    for leader in leaders:
        leader._released.set()


@pytest.mark.parametrize("fault", FAULTS, ids=lambda fault: fault.what)
def test_the_fault_is_found(fault: Fault) -> None:
    async def judge() -> None:
        if asyncio.iscoroutine(waiting := fault.judge()):
            await waiting

    with planted(Mutant(fault.what, fault.module, fault.function, fault.old, fault.new)):
        with pytest.raises((Exception, pytest.fail.Exception)) as caught:
            asyncio.run(judge())
        print(repr(caught.value)[:200])
