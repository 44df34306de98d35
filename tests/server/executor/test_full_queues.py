"""Workers can drain a queue that has reached its quota, the server's ``max_bytes``, or the end of the disk."""

import os
import shutil
import subprocess
from contextlib import contextmanager, suppress

import pytest

import kvql
from tests.server.engines.disk.test_disk_faults import small_disk as small_disk
from tests.servers import PASSWORD, Server, wait_until


def fill(queue, sqlstate, *sizes):
    """Push jobs of decreasing sizes until even the smallest is refused, and return their number."""
    pushed = 0
    for size in sizes:
        with pytest.raises(kvql.Error) as refusal:
            while True:
                queue.push(os.urandom(size).hex(), max_tries=20)
                pushed += 1
        assert refusal.value.sqlstate == sqlstate
    return pushed


def drain(queue):
    """Take each job, renew its lease and retry it, before any is deleted. Return the number of finished jobs."""
    for job in list(iter(lambda: queue.take(lease=600), None)):
        job.extend(900)
        job.retry(error="the mail server is down")
    finished = 0
    while (job := queue.take()) is not None:
        job.done()
        finished += 1
    return finished


@contextmanager
def served(root):
    server = Server(root).start()
    try:
        with kvql.open(f"{server.url}/main", password=PASSWORD, ca=str(server.ca)) as store:
            store.clear()  # the first write creates the namespace
            yield store
    finally:
        with suppress(ProcessLookupError):
            server.kill()


def run(store, statement, *parameters):
    with store.connection() as connection:
        cursor = connection.execute(statement, parameters)
        return cursor.fetchall() if cursor.description else None


@pytest.fixture
def store():
    """A store whose queue ``jobs`` is above its quota, so that it has no room for a single byte."""
    with kvql.open(":memory:") as store:
        for n in range(12):
            store.queue("jobs").push(n, max_tries=20)
        run(store, "ALTER NAMESPACE jobs SET (max_bytes = 5000, max_keys = 12)")
        yield store


@pytest.mark.guarantee("full-disk")
def test_a_queue_at_its_quota_can_be_drained(store):
    queue = store.queue("jobs")
    assert fill(queue, "53400", 0) == 0
    run(store, "UPDATE jobs SET tries = 9")  # the next TAKE adds a digit
    queue.take().retry(error="first")
    assert run(store, "SELECT error FROM jobs WHERE id = 1") == [("first",)]
    assert drain(queue) == 12


def test_rows_that_predate_a_new_column_can_be_taken(tmp_path):
    store = kvql.open(tmp_path)  # on disk, ALTER TABLE does not rewrite the rows
    for n in range(12):
        store.queue("jobs").push(n)
    run(store, "ALTER TABLE jobs ADD COLUMN worker text DEFAULT 'nobody yet'")
    run(store, "ALTER NAMESPACE jobs SET (max_bytes = 5000)")
    with store:
        assert drain(store.queue("jobs")) == 12


@pytest.mark.parametrize(
    "change", ["job = 'a larger job'", "tries = 1, job = 'a larger job'", "error = repeat('x', 2001)"]
)
def test_other_changes_of_a_job_still_need_room(store, change):
    with pytest.raises(kvql.Error) as refusal:
        run(store, f"UPDATE jobs SET {change} WHERE id = 1")
    assert refusal.value.sqlstate == "53400"


def test_a_table_that_is_not_a_queue_gets_no_exception(store):
    run(store, "CREATE TABLE notes (id int PRIMARY KEY, error text)")
    run(store, "INSERT INTO notes VALUES (1, '')")
    run(store, "ALTER NAMESPACE notes SET (max_bytes = 250)")
    with pytest.raises(kvql.Error) as refusal:
        run(store, "UPDATE notes SET error = 'longer'")
    assert refusal.value.sqlstate == "53400"


def test_errors_are_bounded_but_never_prevent_a_retry(store, caplog):
    queue = store.queue("jobs")
    for job in list(iter(queue.take, None)):
        job.retry(error="x" * 5000)
    assert run(store, "SELECT count(*), count(error) FROM jobs WHERE due <= now()") == [(12, 1)]
    assert "could not store the error message for job 2" in caplog.text


@pytest.mark.guarantee("full-disk")
@pytest.mark.long
def test_a_server_at_max_bytes(tmp_path, monkeypatch):
    monkeypatch.setenv("KVQL_SERVER_MAX_BYTES", "1000000")
    with served(tmp_path) as store:
        queue = store.queue("jobs")
        pushed = fill(queue, "53400", 20_000, 1_000, 0)
        assert drain(queue) == pushed > 15


@pytest.mark.guarantee("full-disk")
@pytest.mark.long
@pytest.mark.parametrize("is_served", [False, True], ids=["embedded", "server"])
def test_a_full_disk(small_disk, is_served):
    (small_disk / "other").write_bytes(bytes(15 << 20))
    with served(small_disk / "server") if is_served else kvql.open(small_disk / "store") as store:
        store["last"] = 0
        queue = store.queue("jobs")
        pushed = fill(queue, "53100", 60_000)
        first = queue.take()
        for _ in range(40):  # together, these writes are larger than the spare space
            first.extend(600)
        with store.transaction():  # the commit writes a value, but frees more
            store["last"] = first.id
            first.done()
        assert 1 + drain(queue) == pushed > 10


@pytest.mark.long
def test_error_texts_leave_half_of_the_spare_space_for_draining(small_disk, caplog):
    with kvql.open(small_disk / "store") as store:
        queue = store.queue("jobs")
        queue.push(0)
        run(store, "INSERT INTO jobs (job) SELECT generate_series(2, 160)")
        # the spare space is 3 MiB, and 1.25 MiB of it remain
        (small_disk / "other").write_bytes(bytes(shutil.disk_usage(small_disk).free - (5 << 18)))
        for job in list(iter(queue.take, None)):
            job.retry(error="\N{COLLISION SYMBOL}" * 2000)  # together, these exceed what the log has allocated
        assert run(store, "SELECT count(*), count(error) < 160 FROM jobs WHERE due <= now()") == [(160, True)]
        assert "could not store the error" in caplog.text
        assert len([job.done() for job in iter(queue.take, None)]) == 160


@pytest.mark.long
def test_a_disk_whose_reserve_is_no_larger_than_a_new_log_file(small_disk):
    subprocess.run(["mount", "-o", "remount,size=8m", str(small_disk)], check=True)
    with kvql.open(small_disk / "store") as store:
        queue = store.queue("jobs")
        pushed = fill(queue, "53100", 40_000)
        finished = 0
        while (job := queue.take()) is not None:
            job.extend(600)
            job.done()
            finished += 1
        assert finished == pushed > 50


@pytest.mark.long
def test_the_first_write_after_a_purge_succeeds(small_disk):
    (small_disk / "other").write_bytes(bytes(12 << 20))
    with served(small_disk / "server") as store:
        store["kept"] = 1
        fill(store.queue("jobs"), "53100", 60_000)
        free = shutil.disk_usage(small_disk).free
        run(store, "DROP NAMESPACE jobs PURGE")
        store["large"] = os.urandom(300_000).hex()
        # PURGE waits for the erasure only while the disk is nearly full, and a save may just have freed some space
        wait_until(lambda: shutil.disk_usage(small_disk).free > free + (2 << 20))
