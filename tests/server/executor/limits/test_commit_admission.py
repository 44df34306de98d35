"""The conditions that a commit must meet, each by itself. Stand-ins for the other parts list what they were asked."""

from __future__ import annotations

from collections import Counter
from contextlib import asynccontextmanager
from unittest.mock import AsyncMock, Mock

import pytest
from kvql_server.engines.base import MEMBERS, SYSTEM_NAMESPACE, Clear, Delete, Put, PutRun
from kvql_server.engines.sizes import pair_bytes
from kvql_server.executor import on_demand
from kvql_server.executor.limits import budget_queue, changed_rows, commit_admission, undo_room
from kvql_server.request.errors import NotAdmitted
from kvql_server.transaction.write_set import WriteSet

from kvql import errors

WRITES = [Put("t", "a", "value", None), Put("t", "b", "value", None)]
RUN = Mock(PutRun, namespace="t", keys=["a", "b"], values=["value", "value"])
LARGE = Mock(WriteSet, pages=lambda: [WRITES[:1], WRITES[1:]])
FULL = errors.error("53400", "no space")


class Store:
    """An admission for a client of a server, with nothing in the way at first."""

    def __init__(self, stages, monkeypatch) -> None:
        self.steps = []
        self.call = stages.call()
        self.account = stages.lane.account = Mock(rows_max=None)
        self.engine = Mock(**{"indexes.named.return_value": {}})
        self.files = Mock(fetch=self.step("fetch"), fetch_run=self.step("fetch_run"))
        self.files.has_all.return_value = True
        self.space = Mock(is_limited=False, admit=self.step("space"), admit_run=self.step("run space"))
        self.space.evicting = self.block("evict")
        self.space.admitted = self.block("large space")
        self.hold = Mock(call=None, **{"blocks.return_value": False})
        self.locks = Mock(lockers=set(), unlocked=set(), **{"stops.return_value": False})
        self.check = self.step("rows", "charge")
        self.place = Mock(wait=self.step("queue"), leave=lambda: self.steps.append("leave"))
        self.new_place = Mock(return_value=self.place)
        monkeypatch.setattr(commit_admission, "file_reading", lambda engine: self.files)
        monkeypatch.setattr(changed_rows, "check", self.check)
        monkeypatch.setattr(budget_queue, "Place", self.new_place)
        self.admission = commit_admission.Admission(self.engine, self.space, self.hold, Mock(locks=self.locks))

    def step(self, name, result=None) -> AsyncMock:
        return AsyncMock(side_effect=lambda *_: self.steps.append(name) or result)

    def block(self, name) -> Mock:
        @asynccontextmanager
        async def around(*_):
            yield
            self.steps.append(name)

        return Mock(side_effect=around)

    async def commit(self, writes, *, has_locks):
        async with self.admission.admitted(self.call, writes, has_locks=has_locks) as permit:
            self.steps.append("commit")
            self.was_unlocked = self.call in self.locks.unlocked
        assert not self.locks.unlocked
        assert permit.disk is self.admission
        return permit

    async def refuses(self, writes, *, has_locks=False, error=NotAdmitted) -> None:
        with pytest.raises(error):
            await self.commit(writes, has_locks=has_locks)
        assert "commit" not in self.steps
        assert not self.locks.unlocked


@pytest.fixture
def store(stages, monkeypatch) -> Store:
    return Store(stages, monkeypatch)


@pytest.mark.parametrize("obstacle", ["file", "size", "rows", "hold", "lock", "space"])
def test_any_obstacle_needs_the_full_checks(stages, store, obstacle):
    stages.configure(statement_bytes_max=32 << 20)
    assert store.admission.is_clear(store.call, WRITES)
    store.space.is_limited = True
    assert store.admission.is_clear(store.call, WRITES)
    match obstacle:
        case "file":
            store.files.has_all.return_value = False
        case "size":
            stages.configure(statement_bytes_max=(32 << 20) - 1)
        case "rows":
            store.account.rows_max = 0
        case "hold":
            store.hold.call = Mock()
        case "lock":
            store.locks.lockers.add("other")
        case "space":
            store.space.fits.return_value = False
    assert not store.admission.is_clear(store.call, WRITES)


async def test_an_embedded_commit_ignores_locks_and_the_hold(stages, store):
    stages.lane.account = None
    store.locks.lockers.add("other")
    store.hold.blocks.return_value = True
    store.space.fits.return_value = False  # it has no limit
    assert store.admission.is_clear(store.call, WRITES)
    await store.commit(WRITES, has_locks=False)
    assert not store.was_unlocked


@pytest.mark.parametrize(
    ("writes", "has_locks", "is_limited", "steps"),
    [
        (None, True, True, ["commit"]),
        (WRITES, True, False, ["commit"]),
        (WRITES, False, False, ["fetch", "commit"]),
        (WRITES, True, True, ["fetch", "space", "commit", "evict"]),
        (WRITES, False, True, ["fetch", "space", "commit", "evict"]),
        (RUN, False, False, ["fetch_run", "commit"]),
        (RUN, False, True, ["fetch_run", "run space", "commit", "evict"]),
        (LARGE, True, False, ["commit"]),
        (LARGE, True, True, ["commit", "large space"]),
    ],
)
async def test_the_order_of_the_checks(store, writes, has_locks, is_limited, steps):
    store.space.is_limited = is_limited
    permit = await store.commit(writes, has_locks=has_locks)
    assert (store.steps, permit.bookkeeping) == (steps, None)
    assert store.was_unlocked == (not has_locks)  # a transaction that locks these rows meanwhile must wait


async def test_a_transaction_fetches_the_pairs_that_are_not_in_memory(store):
    store.files.has_all.return_value = False
    await store.commit(WRITES, has_locks=True)
    store.files.fetch.assert_awaited_once_with(WRITES)
    await store.commit(RUN, has_locks=False)
    store.files.fetch_run.assert_awaited_once_with("t", RUN.keys, RUN.values)


async def test_a_large_commit_leaves_the_fetching_to_the_engine(store):
    await store.commit(LARGE, has_locks=True)
    assert not store.files.mock_calls


async def test_an_engine_without_files_fetches_nothing(store):
    store.admission._files = None
    assert store.admission.is_clear(store.call, WRITES)
    await store.commit(WRITES, has_locks=False)
    assert store.steps == ["commit"]


@pytest.mark.parametrize(
    ("writes", "has_locks", "error"),
    [(WRITES, True, errors.Error), (WRITES, False, NotAdmitted), (RUN, False, NotAdmitted)],
)
async def test_only_a_transaction_gets_the_error_for_a_lack_of_space(store, writes, has_locks, error):
    store.space.is_limited = True
    store.space.admit.side_effect = store.space.admit_run.side_effect = FULL
    await store.refuses(writes, has_locks=has_locks, error=error)


@pytest.mark.parametrize("writes", [WRITES, [*WRITES, Clear("t")], RUN])
async def test_a_write_that_may_be_too_large_needs_a_transaction(stages, store, writes):
    size = 2 * (pair_bytes("a", "value") + 200)
    stages.configure(statement_bytes_max=size - 1)
    await store.refuses(writes)
    await store.commit(WRITES, has_locks=True)  # a transaction has measured its writes exactly
    stages.configure(statement_bytes_max=size)
    await store.commit(writes, has_locks=False)


async def test_a_short_write_is_not_measured_against_a_high_limit(stages, store, monkeypatch):
    monkeypatch.setattr(commit_admission, "pair_bytes", lambda *_: 1 << 40)
    stages.configure(statement_bytes_max=32 << 20)
    await store.commit(WRITES, has_locks=False)
    assert store.steps == ["fetch", "commit"]


# ── the hold and locks ────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize("writes", [WRITES, RUN, [Put(SYSTEM_NAMESPACE, "k", 1, None), *WRITES[:1]]])
async def test_the_hold_stops_only_writes_without_locks_to_its_namespace(store, writes):
    store.hold.call = Mock()
    store.hold.blocks = lambda storage: storage == "t"
    await store.refuses(writes)
    await store.commit(WRITES, has_locks=True)
    await store.commit([Put("other", "a", 1, None)], has_locks=False)


async def test_members_and_system_records_are_never_locked(store):
    store.hold.blocks.return_value = True
    await store.commit([Put(SYSTEM_NAMESPACE, "k", 1, None), Put("t" + MEMBERS, "k", 1, None)], has_locks=False)
    assert store.steps == ["fetch", "commit"]


@pytest.mark.parametrize(
    ("writes", "keys"), [(RUN, ["a", "b"]), ([*WRITES, Delete("t", "c"), Clear("t")], ["a", "b", "c"])]
)
async def test_a_lock_on_a_row_or_a_unique_value_stops_a_write(store, monkeypatch, writes, keys):
    def index(is_unique):
        # The first pair has NULL in the indexed column.
        return Mock(unique=is_unique, definition=Mock(term=lambda key, value: value if key == "b" else None))

    unique = index(True)
    store.engine.indexes.named = {"t": {"plain": index(False), "unique": unique}}.get
    monkeypatch.setattr(on_demand.lock_modes, "term_lock", lambda *name: name)
    store.locks.lockers.add("other")
    store.locks.stops.return_value = True
    await store.refuses(writes)
    lane, storage, asked, terms = store.locks.stops.call_args.args
    assert (lane, storage, asked, list(terms)) == (store.call.lane, "t", keys, [("t", unique, "value")])
    store.locks.stops.return_value = False
    await store.commit(writes, has_locks=False)


# ── limited users ─────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize("writes", [WRITES, RUN])
async def test_a_limited_user_needs_a_transaction(store, writes):
    store.account.rows_max = 10
    await store.refuses(writes)


@pytest.mark.parametrize(("writes", "pages"), [(WRITES, [WRITES]), (LARGE, LARGE.pages())])
async def test_a_limited_commit_is_charged_and_keeps_its_place_until_it_ends(store, writes, pages):
    store.account.rows_max = 10
    permit = await store.commit(writes, has_locks=True)
    assert permit.bookkeeping == "charge"
    assert [step for step in store.steps if step != "fetch"] == ["rows", "queue", "commit", "leave"]
    store.check.assert_awaited_once_with(store.call, pages, store.account.limits, store.space)
    store.new_place.assert_called_once_with(store.account, is_large=writes is LARGE)


async def test_a_commit_without_a_charge_leaves_the_queue_at_once(store):
    store.account.rows_max = 10
    store.check.side_effect = lambda *_: None
    await store.commit(LARGE, has_locks=True)
    assert store.steps[:2] == ["leave", "commit"]


@pytest.mark.parametrize("reason", ["runs alone", "has the hold"])
async def test_a_commit_that_blocks_other_users_does_not_queue(store, reason):
    store.account.rows_max = 10
    store.call.work.runs_alone = reason == "runs alone"
    store.hold.call = store.call if reason == "has the hold" else None
    await store.commit(LARGE, has_locks=True)
    assert store.steps == ["rows", "commit", "leave"]


async def test_a_refused_commit_leaves_the_queue(store):
    store.account.rows_max = 10
    store.check.side_effect = FULL
    await store.refuses(WRITES, has_locks=True, error=errors.Error)
    assert store.steps == ["leave"]


# ── checks ahead of a commit, and a full disk ─────────────────────────────────────────────────────────────────────


async def test_a_preview_checks_the_quotas_and_the_row_limits(stages, store, monkeypatch):
    store.space.check_quotas = AsyncMock(side_effect=FULL)
    with pytest.raises(errors.Error):
        await store.admission.check_quotas(store.call, LARGE)
    monkeypatch.setattr(changed_rows, "preview", AsyncMock(return_value=["notice"]))
    assert await store.admission.preview_limit(store.call, LARGE) == []
    store.account.rows_max = 10
    assert await store.admission.preview_limit(store.call, LARGE) == ["notice"]


@pytest.mark.parametrize("is_limited", [False, True])
async def test_room_for_undo_is_checked_if_the_engine_limits_its_history(store, monkeypatch, is_limited):
    store.engine.abilities.limits_history_size = is_limited
    monkeypatch.setattr(undo_room, "UndoRoom", Mock(return_value=Mock(check=AsyncMock(return_value=["notice"]))))
    assert await store.admission.check_undo_room(store.call, LARGE) == ["notice"] * is_limited


@pytest.mark.parametrize(
    ("makes_room", "error_bytes", "is_low", "expected"),
    [(False, 0, False, False), (True, 0, True, True), (True, 1, False, True), (True, 1, True, False)],
)
async def test_only_a_commit_that_makes_room_gets_the_spare_space(
    store, monkeypatch, makes_room, error_bytes, is_low, expected
):
    store.space.growth_of = AsyncMock(return_value=Mock(makes_room=makes_room, error_bytes=Counter(t=error_bytes)))
    disk = Mock(free_spare=AsyncMock(), is_spare_low=lambda: is_low)
    monkeypatch.setattr(commit_admission, "archiving", lambda engine: disk)
    assert await store.admission.prepare_spare([*WRITES, Delete("t", "c")], store.call.work) is expected
    assert [call.args[0] for call in disk.free_spare.await_args_list] == [2 * pair_bytes("a", "value")] * makes_room
    monkeypatch.setattr(commit_admission, "archiving", lambda engine: None)
    assert await store.admission.prepare_spare(WRITES, store.call.work) is makes_room
