"""``store.queue`` in a folder."""

import asyncio
import logging
import pickle
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from functools import partial

import pytest
from kvql_server.executor.commands import taking
from kvql_server.frontends.local.session import LocalSession
from kvql_server.sql.scans import index_choice

import kvql
from kvql.mapping.queues.leases import SweepSchedule
from tests.servers import WAIT_S, wait_until


@dataclass
class Mail:
    to: str
    price: Decimal


@pytest.fixture(autouse=True)
def sweep_whenever_idle(monkeypatch):
    """Remove the pause between sweeps, so that the statements of a take don't depend on the machine's speed."""
    is_due = SweepSchedule.is_due
    monkeypatch.setattr(SweepSchedule, "is_due", lambda self, *, is_idle: is_idle or is_due(self, is_idle=False))


@pytest.fixture
def store(tmp_path):
    with kvql.open(tmp_path) as made:
        yield made


@pytest.fixture
def mail(store):
    return store.queue("mail")


def sql(store, text, *parameters):
    with store.connection() as con:
        cursor = con.execute(text, parameters)
        return cursor.fetchall() if cursor.description else None


@contextmanager
def fails(sqlstate):
    with pytest.raises(kvql.Error) as caught:
        yield
    assert caught.value.sqlstate == sqlstate


def end_leases(store):
    sql(store, "UPDATE mail SET due = now()")


def await_extension(store):
    before = sql(store, "SELECT due FROM mail")
    wait_until(lambda: sql(store, "SELECT due FROM mail") > before)


def test_values_come_back_as_from_the_dict(store, mail):
    values = [
        None, True, 7, 2**70, 1.5, float("inf"), Decimal("1.50"), b"\xff", "", "é", '{"a": 1}', "7", [], {},
        datetime(2026, 1, 2, tzinfo=UTC), {"$bytes": "AA=="}, {"$json": "1"}, {"$a": 1}, {"b": [1.5, None], "a": 1e300},
    ]  # fmt: skip
    for value in values * 2:  # the second time, the statements are prepared
        store["x"] = value
        number = mail.push(value)
        job = mail.take()
        assert (job.id, repr(job.value), job.tries) == (number, repr(store["x"]), 1)
        job.done()
    assert mail.take() is None


def test_typed_and_pickled_values(store, tmp_path):
    typed = store.queue("mail", type=Mail)
    typed.push(Mail("ann", Decimal("1.50")))
    assert sql(store, "SELECT job.to FROM mail") == [("ann",)]
    assert repr(typed.take().value) == repr(Mail("ann", Decimal("1.50")))
    with pytest.raises(kvql.DataError):
        typed.push("ann")
    store.queue("mail").push({"to": 5})
    with typed.take() as job:
        pytest.fail(job.value)
    assert "does not match type Mail" in sql(store, "SELECT error FROM mail WHERE id = ?", job.id)[0][0]
    with kvql.open(tmp_path, pickle=True) as other:
        other.queue("sets").push({1, 2})
        copy = pickle.loads(pickle.dumps(other.queue("sets")))  # noqa: S301 - our own
        with copy._table.store:
            assert copy.take().value == {1, 2}


def test_bad_arguments(store, mail):
    for call in (lambda: mail.push(1, delay=-1), lambda: mail.push(1, max_tries=0), lambda: mail.take(lease=0)):
        with pytest.raises(ValueError, match="must be"):
            call()
    with pytest.raises(TypeError, match="delay"):
        mail.push(1, delay="1m")
    with fails("42809"):
        store.queue("main")


def test_a_rollback_undoes_a_push_and_a_new_queue(store):
    with suppress(KeyError), store.transaction():
        mail = store.queue("mail")
        mail.push("undone")
        raise KeyError
    mail.push("kept")
    assert sql(store, "SELECT job FROM mail") == [("kept",)]


def test_a_prepared_take_is_refused_in_a_transaction_and_waits_outside(store, mail):
    for number in range(8):
        mail.push(number)
        assert mail.take(timeout=WAIT_S).value == number
    mail.push("delayed", delay=0.1)
    assert mail.take(timeout=WAIT_S).value == "delayed"
    mail.push("refused")
    with fails("25001"), store.transaction():
        mail.take(timeout=WAIT_S)


def test_a_warm_queue_plans_nothing_even_if_it_is_empty(mail, monkeypatch):
    for number in range(12):
        if number == 10:
            monkeypatch.delattr(index_choice, "candidates")
        mail.push(number)
        mail.take(lease=30 + number).done()
        assert mail.take() is None


@pytest.mark.guarantee("queues")
def test_a_late_worker_commits_nothing(store, mail):
    mail.push(1)
    late = mail.take()
    end_leases(store)
    other = mail.take()
    with fails("25P02"), store.transaction():
        store["n"] = 1
        with fails("55000"):
            late.done()
    with fails("55000"), store.transaction(), late:
        store["n"] = 1
    assert "n" not in store
    end_leases(store)
    other.done()  # nobody has taken it meanwhile
    assert not sql(store, "FROM mail")


def test_a_retried_job_is_no_longer_ours(mail):
    mail.push(1)
    job = mail.take()
    job.retry(delay=3600)
    for call in (job.done, job.retry, lambda: job.extend(1)):
        with fails("55000"):
            call()
    assert mail.take() is None


def test_a_failing_job_stays_with_its_error(store, mail, caplog, monkeypatch):
    mail.push(1, max_tries=3)
    pauses = []
    while job := mail.take():
        with monkeypatch.context() as patch, job:
            patch.setattr(logging.root, "handlers", [caplog.handler])  # pytest-xdist cannot report a lone surrogate
            raise ValueError(f"no\0\udc80 {job.tries}")
        pauses += sql(store, "SELECT due - key.updated_at FROM mail")
        end_leases(store)
    assert [round(pause.total_seconds()) for (pause,) in pauses] == [1, 4, 0]
    assert sql(store, "SELECT error FROM mail") == [("ValueError: no\\0\\udc80 3",)]
    assert caplog.text.count("job 1 in queue mail failed") == 3


@pytest.mark.parametrize(("kind", "returns"), [(KeyboardInterrupt, True), (SystemExit, False)])
def test_only_an_interruption_costs_no_try(mail, kind, returns):
    mail.push(1, max_tries=1)
    with pytest.raises(kind), mail.take():
        raise kind
    assert (mail.take() is not None) == returns


def test_a_lost_job_is_logged_at_the_end_of_its_block(store, mail, caplog):
    mail.push(1)
    with mail.take():
        sql(store, "DELETE FROM mail")
    assert "taken again or deleted" in caplog.text


def test_a_rollback_resumes_the_extending(store, mail, caplog):
    mail.push(1)
    with mail.take(lease=0.06) as job:
        await_extension(store)
        with suppress(KeyError), store.transaction():
            with store.transaction():
                job.done()
            raise KeyError
        await_extension(store)
    assert not sql(store, "FROM mail")
    assert not caplog.text


@pytest.mark.long
def test_an_extension_does_not_conflict_with_the_workers_transaction(tmp_path, store, caplog):
    with kvql.open(tmp_path, max_size=1) as worker:
        mail = worker.queue("mail", lease=0.3)
        mail.push(1)
        with mail.take() as job, worker.transaction():
            worker.incr("n")
            await_extension(store)
            job.done()
    assert not caplog.text
    assert store["n"] == 1


@pytest.mark.parametrize("in_memory", [False, True])
def test_the_loop_ends_with_the_store(tmp_path, in_memory):
    def work():
        for job in mail:
            with job:
                seen.append(job.value)

    seen = []
    with ThreadPoolExecutor(1) as threads, kvql.open(":memory:" if in_memory else tmp_path) as store:
        mail = store.queue("mail")
        worker = threads.submit(work)
        for number in range(3):
            mail.push(number)
            wait_until(lambda: not sql(store, "FROM mail"))
    assert (worker.result(), seen) == (None, [0, 1, 2])


async def test_tasks(tmp_path, store):
    async def work(hangs):
        async for job in mail:
            async with job:
                if hangs:
                    await taken.put(job.tries)
                    await asyncio.Event().wait()
                async with own.transaction():
                    await own.incr("n", job.value)
                    await job.done()
            await taken.put(job.tries)

    taken = asyncio.Queue()
    async with kvql.aio.open(tmp_path) as own:
        mail = own.queue("mail", lease=0.06)
        worker = asyncio.create_task(work(hangs=True))
        await (await own.queue("mail")).push(5, max_tries=1)
        assert await taken.get() == 1
        await asyncio.to_thread(await_extension, store)
        worker.cancel()
        with pytest.raises(asyncio.CancelledError):
            await worker
        worker = asyncio.create_task(work(hangs=False))
        assert await taken.get() == 2
    await worker
    assert store["n"] == 5


async def test_the_waiters_of_a_process_share_one_look_after_a_commit(tmp_path, monkeypatch):
    looks = []
    look_for = taking.look_for
    monkeypatch.setattr(taking, "look_for", lambda take: looks.append(take) or look_for(take))
    async with kvql.aio.open(tmp_path) as own:
        mail = await own.queue("mail")
        other = await own.queue("other")
        take = f"TAKE FROM mail FOR 1h WAIT {WAIT_S:.0f}s"
        waiters = [asyncio.ensure_future(own._kvql_backend.shared.execute(take)) for _ in range(8)]
        await other.push("other", delay=0.1)
        assert (await other.take(timeout=WAIT_S)).value == "other"
        looks.clear()
        await own.set("n", 1)
        assert await mail.take(timeout=0.1) is None
        assert len(looks) <= 2
        for number in range(8):
            await mail.push(number)
        assert sorted([(await rows.fetchone())[1] for rows in await asyncio.gather(*waiters)]) == list(range(8))


@pytest.fixture
def pollers(monkeypatch):
    """The waiting statement of each look for a job."""
    seen = []
    has_job = LocalSession._has_job
    monkeypatch.setattr(LocalSession, "_has_job", lambda *call: seen.append(call[-1]) or has_job(*call))
    return seen


def test_one_thread_polls_for_all(store, mail, pollers):
    with ThreadPoolExecutor(5) as threads, store:
        waiters = [threads.submit(next, iter(mail), None)]
        wait_until(lambda: pollers)
        waiters += [threads.submit(next, iter(mail), None) for _ in range(4)]
        wait_until(lambda: len(pollers) > 5)
        assert mail.take(timeout=0.01) is None
        with pytest.raises(kvql.Error, match="inside a transaction"), store.transaction():
            mail.take(timeout=None)
        assert len(set(pollers)) == 1
        mail.push(1)
        mail.push(2)
        wait_until(lambda: sum(one.done() for one in waiters) >= 2)
    assert {one.result() and one.result().value for one in waiters} == {1, 2, None}


async def test_one_task_polls_for_all(tmp_path, pollers):
    async with kvql.aio.open(tmp_path) as own:
        mail = await own.queue("mail")
        waiters = [asyncio.create_task(mail.take(timeout=WAIT_S)) for _ in range(4)]
        await asyncio.to_thread(wait_until, lambda: len(pollers) > 4)
        assert await mail.take(timeout=0.01) is None
        assert len(set(pollers)) == 1
        waiters[0].cancel()
        waiters[2].cancel()
        await mail.push(1)
        await mail.push(2)
        assert [(await one).value for one in waiters[1::2]] == [1, 2]


def test_an_object_is_told_the_option_for_its_type(mail):
    for value in (Mail("ann", Decimal(1)), {"a": 1, "b": Mail("ann", Decimal(1))}):
        with pytest.raises(kvql.DataError, match=r"queue\(name, type="):
            mail.push(value)


def test_a_number_as_the_lease_is_told_its_missing_unit(store, mail):
    with pytest.raises(kvql.DataError, match="with a unit"):
        sql(store, "TAKE FROM mail FOR ?", 30)


def test_extend_in_a_transaction_does_not_conflict_with_the_blocks_extensions(store, mail, caplog):
    mail.push(1)
    with ThreadPoolExecutor(1) as threads, mail.take() as job, store.transaction():
        store.incr("n")
        job.extend(0.06)
        due = partial(threads.submit, sql, store, "SELECT due FROM mail")
        before = due().result()
        wait_until(lambda: due().result() != before)
        job.done()
    assert not caplog.text
    assert store["n"] == 1


async def test_extend_in_a_transaction_notices_a_lost_job(tmp_path, store, caplog):
    async with kvql.aio.open(tmp_path) as own:
        mail = own.queue("mail")
        await mail.push(1)
        async with await mail.take() as job:
            sql(store, "UPDATE mail SET tries = 2")
            async with own.transaction():
                await own.incr("n")
                await job.extend(60)
    assert "55000" in caplog.text
    assert "n" not in store
