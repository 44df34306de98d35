"""What a transaction and the fast path do in each step of ``Pipeline.commit``."""

from __future__ import annotations

from unittest.mock import AsyncMock, MagicMock, Mock

import pytest
from kvql_server.engines.base import Absent, Conflict, Duplicate, Put, StoreFull, Unreachable
from kvql_server.executor import on_demand
from kvql_server.executor.prepared.fast_path import FastPath, ShortCommits
from kvql_server.executor.transactions import transaction_commit
from kvql_server.executor.transactions.transaction_commit import TransactionCommit
from kvql_server.request.errors import NotAdmitted

from kvql import errors
from kvql.result import Result

WRITES = [Put("t", "a", 1, None), Put("t", "b", 2, None)]
CONFLICT = Conflict(Absent("t", "a"), 0)


class Commit:
    """A small transaction that its engine commits as revision 5. Tests change the transaction before ``run``."""

    def __init__(self, stages, monkeypatch) -> None:
        self._pipeline = stages.pipeline
        self.call = stages.call()
        self.work = self.call.work = Mock(yields=False, revision=0, is_interruptible=True)
        self.admitted = Mock(return_value=MagicMock())
        self.admitted.return_value.__aexit__.return_value = False
        self._pipeline.admission = Mock(admitted=self.admitted, check_undo_room=AsyncMock(return_value=["no room"]))
        self.writes = MagicMock(is_sizable=False, is_spilled=False, sealing={})
        self.writes.pages = lambda: [WRITES[:1], WRITES[1:]]
        self.writes.of.return_value = {}
        self.transaction = Mock(writes=self.writes, revision=3, has_built_indexes=False, is_large=False, jumps=())
        self.transaction.indexes = Mock(rebuild_lost=AsyncMock(), save_created=AsyncMock(), take_built=lambda: ["i"])
        self.engine = self.transaction.new_commit.return_value = AsyncMock()
        for method in (self.engine.at_once, self.engine.in_pages, self.engine.in_bulk):
            method.return_value = 5
        self.result = Result(notices=["earlier"])
        self.release = Mock()
        self.remove_file = Mock()
        monkeypatch.setattr(transaction_commit, "remove_file", self.remove_file)

    async def run(self, key=None, **options):
        pending = TransactionCommit(self.transaction, self.result, key, self.release, **options)
        return await self._pipeline.commit(self.call, pending)

    def methods(self) -> list[str]:
        return [name for name, *_ in self.engine.method_calls]


@pytest.fixture
def commit(stages, monkeypatch) -> Commit:
    return Commit(stages, monkeypatch)


@pytest.mark.parametrize(
    ("yields", "is_large", "method"), [(False, True, "at_once"), (True, False, "at_once"), (True, True, "in_pages")]
)
async def test_a_large_commit_is_sent_in_pages_if_others_may_run(commit, yields, is_large, method):
    commit.work.yields = yields
    commit.transaction.is_large = is_large
    assert await commit.run() == 5
    assert commit.methods() == [method]
    commit.admitted.assert_called_once_with(
        commit.call, WRITES if method == "at_once" else commit.writes, has_locks=True
    )
    assert (commit.result.revision, commit.result.committed, commit.result.notices) == (5, 5, ["earlier"])
    assert not commit.work.is_interruptible
    commit.release.assert_called_once()
    assert not commit.transaction.indexes.method_calls
    assert not commit.remove_file.called


@pytest.mark.parametrize(
    ("options", "yields", "expected"),
    [({}, False, False), ({"at_once": True}, False, True), ({"at_once": True}, True, False)],
)
async def test_guards_are_skipped_only_if_nothing_else_can_have_run(commit, options, yields, expected):
    commit.work.yields = yields
    await commit.run(**options)
    commit.transaction.new_commit.assert_called_once_with(at_once=expected)


async def test_a_transaction_without_writes_commits_nothing(commit):
    commit.writes.__bool__.return_value = False
    assert await commit.run() == 3
    assert (commit.methods(), commit.result.revision, commit.result.committed) == ([], 3, 0)


async def test_a_stored_result_is_committed_but_is_not_a_write_of_the_user(commit):
    commit.writes.__bool__.side_effect = lambda: key.remember.called
    key = Mock()
    await commit.run(key)
    key.remember.assert_called_once_with(commit.transaction, commit.result)
    key.committed.assert_called_once()
    assert (commit.result.revision, commit.result.committed) == (5, 0)


async def test_a_cancelled_statement_is_not_committed(commit):
    commit.work.check.side_effect = errors.error(errors.CANCELLED, "cancelled")
    with pytest.raises(errors.Error):
        await commit.run()
    assert not commit.methods()


async def test_a_sizable_transaction_is_checked_for_room_to_undo_it(commit):
    commit.writes.is_sizable = True
    await commit.run()
    assert commit.result.notices == ["earlier", "no room"]


@pytest.mark.parametrize("outcome", [5, CONFLICT])
async def test_the_file_of_a_bulk_commit_is_kept_until_the_commit_ends(commit, outcome):
    commit.writes.configure_mock(is_spilled=True, file="file", sealing={"t": AsyncMock(), "u": AsyncMock()})
    files = []
    commit.engine.in_bulk.side_effect = lambda *_: files.append(commit.writes.file) or outcome
    commit.remove_file.side_effect = lambda snapshots, writes: files.append(writes.file)
    assert await commit.run() == outcome
    assert files == [None, "file"]
    assert all(one.end_part.await_count == 1 for one in commit.writes.sealing.values())
    commit.transaction.close.assert_called_once()


@pytest.mark.parametrize("is_shared", [False, True])
@pytest.mark.parametrize("outcome", [5, CONFLICT])
async def test_a_new_index_is_kept_only_after_a_commit(commit, outcome, is_shared):
    commit.transaction.configure_mock(has_built_indexes=True, abilities=Mock(is_shared=is_shared))
    commit.engine.at_once.return_value = outcome
    await commit.run()
    indexes = commit.transaction.indexes
    indexes.end_building.assert_called_once_with(["i"], committed=outcome == 5)
    assert (indexes.save_created.called, indexes.rebuild_lost.called) == (outcome == 5, is_shared)
    assert commit.result.revision == commit.result.committed == (5 if outcome == 5 else 0)


@pytest.mark.parametrize(("secrets", "hint"), [((), "the values"), (("t",), None)])
async def test_a_duplicate_does_not_show_the_values_of_a_secret_table(commit, monkeypatch, secrets, hint):
    error = errors.error(errors.KEY_EXISTS, "duplicate", hint="the values")
    monkeypatch.setattr(transaction_commit, "duplicate_error", lambda *_: error)
    commit.engine.at_once.return_value = Mock(Duplicate, namespace="t")
    commit.transaction.name = str
    commit.transaction.names.secrets = secrets
    commit.call.engine = Mock(**{"indexes.pairs.revision": 8})
    with pytest.raises(errors.Error) as raised:
        await commit.run()
    assert raised.value.hint == hint
    commit.work.saw.assert_called_once_with(8)  # the error reveals a commit, which must be durable first


@pytest.mark.parametrize(("records", "has_purged"), [([], True), (["record"], False), (["record"], True)])
async def test_new_definitions_take_effect(commit, monkeypatch, records, has_purged):
    follow = Mock(return_value=has_purged)
    monkeypatch.setattr(transaction_commit.retention, "follow", follow)
    monkeypatch.setattr(on_demand.dropped, "finish_purge", AsyncMock())
    commit.writes.of.return_value = dict(enumerate(records))
    await commit.run()
    assert [call.args for call in follow.mock_calls] == ([(commit.call, records)] if records else [])
    assert on_demand.dropped.finish_purge.called == (has_purged and bool(records))


@pytest.mark.parametrize("missing", [None, "jumps", "is_block", "writes"])
async def test_a_block_that_has_written_saves_its_jumps_of_sequences(commit, monkeypatch, missing):
    monkeypatch.setattr(on_demand.sequences, "save_jumps", AsyncMock())
    commit.transaction.configure_mock(jumps=missing != "jumps", is_block=missing != "is_block")
    commit.writes.__bool__.return_value = missing != "writes"
    await commit.run()
    assert on_demand.sequences.save_jumps.called == (missing is None)


# ── the fast path ─────────────────────────────────────────────────────────────────────────────────────────────────


async def test_short_commits_are_sent_only_if_nothing_has_been_committed_since_their_reads():
    call = Mock(engine=Mock(commit_many=AsyncMock(return_value=[4, 5, 6])))
    io = Mock(**{"direct.newest.return_value.revision": 3})
    pending = ShortCommits(["a", "b", "c"], WRITES, None, io, 3)
    assert (await pending.collect(call), pending.has_locks) == (WRITES, False)
    assert await pending.send(call, Mock()) == 6
    with pytest.raises(NotAdmitted):
        await ShortCommits(["a"], WRITES, None, io, 2).send(call, Mock())
    call.engine.commit_many.assert_awaited_once()


@pytest.mark.parametrize(("outcome", "expected"), [(5, 5), (CONFLICT, 0), (NotAdmitted(), 0), (StoreFull("full"), 0)])
async def test_the_fast_path_leaves_a_refused_commit_to_the_general_path(stages, outcome, expected):
    stages.pipeline.commit = AsyncMock(side_effect=[outcome])
    io = Mock(**{"direct.revision": 3})
    assert await FastPath(stages.executor).commit(stages.call(), io, ["a"], WRITES, "key") == expected
    assert stages.pipeline.commit.await_args.args[1] == ShortCommits(["a"], WRITES, "key", io, 3)


async def test_the_fast_path_does_not_repeat_a_commit_after_an_error_of_the_engine(stages):
    stages.pipeline.commit = AsyncMock(side_effect=Unreachable("gone"))
    with pytest.raises(errors.Error):
        await FastPath(stages.executor).commit(stages.call(), Mock(), ["a"], WRITES)
