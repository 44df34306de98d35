"""``push_many``, ``take_many`` and ``done_many``, in a folder and on a server."""

import asyncio
import pickle
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from decimal import Decimal

import pytest

import kvql
import kvql.aio
from tests.kvql.mapping.queues.test_jobs import end_leases, fails, sql
from tests.servers import ADMIN, PASSWORDS, WAIT_S, Server, wait_until

SERVED = pytest.param("server", marks=[pytest.mark.long, pytest.mark.xdist_group("served batches")])


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    made = Server(tmp_path_factory.mktemp("server")).start()
    yield made
    made.stop()


@pytest.fixture(params=["folder", SERVED])
def store(request, tmp_path):
    if request.param == "folder":
        with kvql.open(tmp_path) as made:
            yield made
        return
    server = request.getfixturevalue("server")
    with kvql.open(f"kvql://{ADMIN}@localhost:{server.port}/main", password=PASSWORDS[ADMIN], ca=server.ca) as made:
        yield made
    server.drop_namespaces()


@pytest.fixture
def mail(store):
    return store.queue("mail")


def values(jobs):
    return [job.value for job in jobs]


def commits(store):
    return len(sql(store, "SHOW HISTORY OF mail"))


def attempts_left(store):
    return [left for (left,) in sql(store, "SELECT max_tries - tries FROM mail ORDER BY id")]


def test_each_call_is_one_commit(store, mail):
    given = [
        None,
        7,
        1.5,
        Decimal("1.50"),
        b"\xff",
        "7",
        [],
        {"a": 1},
        {"$json": "1"},
        datetime(2026, 1, 2, tzinfo=UTC),
    ]
    for _ in range(6):  # the statements are soon prepared
        before = commits(store)
        numbers = mail.push_many(iter(given))
        batch = mail.take_many(20)
        assert [(type(one), one) for one in values(batch)] == [(type(one), one) for one in given]
        assert [job.id for job in batch] == numbers
        assert mail.done_many(batch) == []
        assert (commits(store) - before, mail.count()) == (3, 0)
    assert (mail.push_many([]), len(mail.take_many(5)), mail.done_many([])) == ([], 0, [])


def test_the_options_of_push(store, mail):
    sql(store, "CREATE UNIQUE INDEX ON mail (job.to)")
    first, skipped, third = mail.push_many([{"to": "a"}, {"to": "a"}, {"to": "b"}], 3600, 2, on_conflict="skip")
    assert (skipped, attempts_left(store), len(mail.take_many(5))) == (None, [2, 2], 0)
    assert sql(store, "SELECT id FROM mail ORDER BY id") == [(first,), (third,)]
    with fails("23505"):
        mail.push_many([*({"to": number} for number in range(1200)), {"to": "a"}])
    assert mail.count() == 2


@pytest.mark.parametrize(
    ("call", "error"),
    [
        (lambda mail: mail.push_many("abc"), TypeError),
        (lambda mail: mail.push_many({"to": "ann"}), TypeError),
        (lambda mail: mail.push_many([1, object()]), kvql.DataError),
        (lambda mail: mail.take_many(0), ValueError),
        (lambda mail: mail.take_many("1"), TypeError),
        (lambda mail: mail.done_many([1]), TypeError),
    ],
)
def test_wrong_arguments(call, error):
    with kvql.open(":memory:") as store:
        with pytest.raises(error):
            call(store.queue("mail"))
        assert store.queue("mail").count() == 0


def test_the_jobs_of_another_queue_are_refused(store, mail):
    other = store.queue("other")
    for queue in (mail, other):
        queue.push("x")
    with pytest.raises(ValueError, match="was not taken from"):
        mail.done_many([mail.take(), other.take()])
    assert (mail.count(), other.count()) == (1, 1)


def test_a_job_on_its_last_attempt_is_taken_alone(mail):
    for _ in range(6):
        mail.push_many(["ab", "c"])
        mail.push("last", max_tries=1)
        mail.push_many(["d", "e"])
        batches = [mail.take_many(10) for _ in range(3)]
        assert list(map(values, batches)) == [["ab", "c"], ["last"], ["d", "e"]]
        assert not mail.done_many(job for batch in batches for job in batch)


def test_large_jobs_are_split_to_fit_into_messages(store, mail):
    given = [str(number) * 900_000 for number in range(10)]
    mail.push_many(given)
    assert commits(store) == 2  # the first one created the queue
    batches = list(iter(lambda: values(mail.take_many(10)), []))
    assert list(map(len, batches)) == [4, 4, 2]
    assert [value for batch in batches for value in batch] == given


def test_only_the_first_job_is_awaited(mail):
    with ThreadPoolExecutor(1) as threads:
        waiting = threads.submit(mail.take_many, 10, timeout=10 * WAIT_S)
        mail.push_many([1, 2])
        assert values(waiting.result(WAIT_S)) == [1, 2]


def test_lost_jobs_are_reported_and_stay_with_their_new_worker(store, mail):
    mail.push_many(range(4))
    mail.take().retry()
    batch = mail.take_many(4)
    sql(store, "UPDATE mail SET due = now() WHERE job = 2")
    again = mail.take()
    assert [job.tries for job in batch] == [2, 1, 1, 1]
    assert mail.done_many(batch) == [batch[2]]
    again.done()
    assert mail.count() == 0


def test_a_lost_job_aborts_the_transaction(store, mail):
    mail.push_many(range(3))
    batch = mail.take_many(3)
    sql(store, "DELETE FROM mail WHERE job = 1")
    with pytest.raises(kvql.Error), store.transaction():
        store["total"] = 3
        with fails("55000"):
            mail.done_many(batch)
    assert ("total" in store, mail.count()) == (False, 2)
    assert mail.done_many(batch) == [batch[1]]


def test_unstarted_jobs_return_without_using_an_attempt(store, mail, caplog):
    mail.push_many(range(4))
    with mail.take_many(4) as batch:
        with batch[0]:
            pass
        batch[1].retry(delay=3600)
    assert (attempts_left(store), values(mail.take_many(4)), caplog.text) == ([4, 5, 5], [2, 3], "")


def test_the_block_finishes_no_job_by_itself(store, mail, caplog):
    mail.push_many(range(2))
    with mail.take_many(2) as batch:
        assert values(batch) == [0, 1]
    assert attempts_left(store) == [4, 4] and "not finished" in caplog.text
    for _ in range(4):
        with mail.take_many(2) as batch:
            assert batch
    assert mail.count() == 1  # a job on its last attempt is taken alone


def test_an_exception_fails_only_the_started_jobs(store, mail):
    mail.push_many(range(3))
    with mail.take_many(3) as batch:
        print(1 / batch[0].value)
    assert attempts_left(store) == [4, 5, 5]
    assert sql(store, "SELECT job FROM mail WHERE error LIKE 'ZeroDivisionError%'") == [(0,)]
    with pytest.raises(KeyError), mail.take_many(2):
        raise KeyError
    with pytest.raises(KeyboardInterrupt), mail.take_many(2) as batch:
        raise KeyboardInterrupt(values(batch))
    assert attempts_left(store) == [4, 5, 5]


def test_the_block_renews_every_unfinished_job(store, mail):
    mail.push_many(range(4))
    due = "SELECT due FROM mail ORDER BY id"
    with mail.take_many(4, lease=0.3) as batch:
        batch[0].retry(delay=3600)
        batch[1].extend(7200)
        with batch[2]:
            pass
        before = sql(store, due)
        wait_until(lambda: sql(store, due)[2] > before[2])
        assert sql(store, due)[:2] == before[:2]
        assert "_kvql_batch" not in batch[3].__getstate__()


def test_a_series_of_short_jobs_does_not_prevent_the_renewal(store, mail, monkeypatch):
    monkeypatch.setattr("kvql.mapping.queues.threads.Keeper._run", lambda self: None)  # it never gets its turn
    mail.push_many(range(2))
    with mail.take_many(2, lease=3600) as batch:
        end_leases(store)
        batch._last_renewal.extend_at_once()
        batch[0].done()
        assert mail.take() is None


def test_eight_workers_run_each_job_once(mail):
    def work(_):
        seen = []
        while batch := mail.take_many(7):
            with batch:
                seen += values(batch)
                assert not mail.done_many(batch)
        return seen

    mail.push_many(range(300))
    with ThreadPoolExecutor(8) as threads:
        assert sorted(value for seen in threads.map(work, range(8)) for value in seen) == list(range(300))


async def test_asyncio(tmp_path):
    async def run(job):
        async with job:
            await asyncio.sleep(0)

    async with kvql.aio.open(tmp_path) as store:
        mail = store.queue("mail")
        await mail.push_many(range(6))
        async with await mail.take_many(6, timeout=1) as batch:
            await asyncio.gather(*map(run, batch[:3]))
            assert await mail.done_many(batch[2:5]) == [batch[2]]
        assert values(await mail.take_many(6)) == [5]


@pytest.mark.parametrize(("given", "left"), [(["x", 2], [4, 5]), ([1, "x", 3], [4, 4, 5])])
def test_a_job_that_cannot_be_decoded_uses_up_an_attempt(store, mail, given, left):
    mail.push_many(given)
    with store.queue("mail", type=int).take_many(5) as batch:
        values(batch)
    assert attempts_left(store) == left
    [(error,)] = sql(store, f"SELECT error FROM mail WHERE id = {batch[given.index('x')].id}")
    assert "22P02" in error
    assert values(mail.take_many(5)) == given[-1:]


def test_a_huge_count_takes_all_the_jobs(mail):
    mail.push_many([1, 2])
    assert values(mail.take_many(10**30)) == [1, 2]


def test_a_batch_leaves_the_delay_of_a_job_that_another_process_has_retried(tmp_path):
    with kvql.open(tmp_path) as store:
        queue = store.queue("mail")
        queue.push(1)
        with queue.take_many(1) as batch:
            copy = pickle.loads(pickle.dumps(batch[0]))  # noqa: S301 - the test has just pickled it
            copy.retry(delay=3600)
            copy._table.store.close()
            store._kvql_backend.run(batch._renew_on)
        with store.connection() as con:
            assert con.execute("SELECT due > now() + 59m FROM mail").fetchall() == [(True,)]


@pytest.mark.long
def test_take_many_takes_any_job_that_push_accepts(tmp_path):
    jobs = ["small", "x" * 5_000_000, {"text": "y" * 5_000_000}, None]
    with kvql.open(tmp_path, max_value_bytes="16MB") as store:
        queue = store.queue("mail")
        for job in jobs:
            queue.push(job)
        taken = []
        while batch := queue.take_many(4):
            taken += [job.value for job in batch]
    assert taken == jobs
