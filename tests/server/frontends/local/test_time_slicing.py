"""A long query in embedded mode lets other threads run, and keeps its snapshot."""

import random
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
from kvql_server.engines.hashtable.snapshots import Snapshot
from kvql_server.frontends import local
from kvql_server.frontends.local import time_slicing
from kvql_server.frontends.local.time_slicing import LocalWork

import kvql
from tests.servers import WAIT_S, wait_until

ENDLESS = "SELECT max(md5(a.key || b.key || c.key || d.key)) FROM main a, main b, main c, main d"
pytestmark = pytest.mark.long


@pytest.fixture
def con(tmp_path):
    with kvql.connect(tmp_path, autocommit=True) as con:
        con.executemany("PUT ? ?", [(f"k{n}", {"n": 10}) for n in range(3000)])
        yield con


@pytest.fixture
def lock(con, tmp_path):
    return local._open[str(tmp_path.resolve())].lock


@contextmanager
def running(folder, statement, monkeypatch, *, autocommit=True):
    """Run a statement in another thread until the block ends."""
    has_begun = threading.Event()
    turn = LocalWork.turn
    monkeypatch.setattr(LocalWork, "turn", lambda work: has_begun.set() or turn(work))
    limits = {"statement_timeout_s": WAIT_S}
    with kvql.connect(folder, autocommit=autocommit, limits=limits) as other, ThreadPoolExecutor() as pool:
        outcome = pool.submit(lambda: other.execute(statement).fetchall())
        assert has_begun.wait(WAIT_S)
        try:
            yield
            assert not outcome.done()
        finally:
            other.cancel()
        assert outcome.exception(WAIT_S).sqlstate == "57014"
        other.rollback()


@pytest.mark.guarantee("snapshots")
@pytest.mark.parametrize(("query", "autocommit"), [(ENDLESS, True), (ENDLESS, False), ("SELECT pg_sleep(999)", True)])
def test_other_threads_read_write_and_run_jobs_during_a_query(con, tmp_path, monkeypatch, query, autocommit):
    with kvql.open(tmp_path) as store, running(tmp_path, query, monkeypatch, autocommit=autocommit):
        for number in range(10):
            store["new"] = number
            assert store["new"] == number
        queue = store.queue("jobs")
        queue.push("mail")
        with queue.take() as job:
            assert job.value == "mail"
            job.extend(60)


@pytest.mark.parametrize(
    ("statement", "pauses"),
    [
        ("SELECT sum(n) FROM main", True),
        ("DRY RUN UPDATE main SET n = n + 1", True),
        ("UPDATE main SET n = n + 1", False),
        ("SELECT n FROM main FOR UPDATE", False),
    ],
)
def test_only_a_read_only_statement_pauses(con, lock, monkeypatch, statement, pauses):
    handed_over = []
    monkeypatch.setattr(time_slicing, "SLICE_S", 0)
    monkeypatch.setattr(lock, "short_reads", 1)
    monkeypatch.setattr(lock, "hand_over", handed_over.append)
    con.execute(statement)
    assert bool(handed_over) == pauses


def test_a_single_thread_keeps_the_large_batches(con, lock):
    assert con.execute("SELECT sum(n) FROM main").fetchall() == [(30_000,)]
    assert not lock.has_threads


@pytest.mark.parametrize("what", ["session", "store"])
def test_closing_waits_for_a_paused_query(tmp_path, what):
    with local.open_folder(str(tmp_path)) as store, ThreadPoolExecutor() as pool:
        session = store.session()
        lock = store._shared.lock
        with lock:
            closed = pool.submit(session.close if what == "session" else store.close)
            wait_until(lambda: lock.waiting)
            with pytest.raises(TimeoutError):
                lock.pause(session._lane, lambda: closed.result(0.05))
        closed.result(WAIT_S)


@pytest.mark.guarantee("snapshots")
@pytest.mark.parametrize("seed", range(3))
def test_a_query_keeps_its_snapshot_whatever_happens_in_its_pauses(con, lock, tmp_path, monkeypatch, seed):
    rng = random.Random(seed)
    con.execute("CREATE INDEX by_n ON main (n)")
    changes = [
        "UPDATE main SET n = n + 1 WHERE key LIKE 'k{0}%'",
        "DELETE FROM main WHERE key LIKE 'k{0}%'",
        "UPSERT 'k{0}x' {{\"n\": {0}}}",
        "SELECT max(n) FROM main",
        "DROP INDEX by_n; CREATE INDEX by_n ON main (n)",
        "BEGIN; CREATE TABLE t AS SELECT 1 AS a; DROP TABLE t; COMMIT",
        "VACUUM",
    ]
    queries = [
        "SELECT n, count(*) FROM main GROUP BY n ORDER BY n",
        "SELECT key, n FROM main WHERE n > 10 ORDER BY n, key",
        "SELECT sum(a.n + b.n) FROM main a JOIN main b ON b.key = a.key || '1'",
        "SHOW DATA",
        "DRY RUN UPDATE main SET n = n * 2",
    ]
    done = []

    def change():
        monkeypatch.setattr(lock, "short_reads", 0)
        if rng.random() < 0.15:
            done.append(rng.choice(changes).format(rng.randrange(10, 99)))
            other.executescript(done[-1])
        if rng.random() < 0.1:  # as after another process's bulk commit
            following = shared.sharing._following
            following.reload(following.wal.folder.files, following.lock)
        monkeypatch.setattr(lock, "short_reads", 1)

    shared = local._open[str(tmp_path.resolve())]
    monkeypatch.setattr(time_slicing, "SLICE_S", 0)
    monkeypatch.setattr(lock, "hand_over", lambda session: lock.pause(session, change))
    with kvql.connect(tmp_path, autocommit=True) as other:
        for query in queries * 2:
            monkeypatch.setattr(lock, "short_reads", 0)
            expected = con.execute(query).fetchall()
            monkeypatch.setattr(lock, "short_reads", 1)
            assert con.execute(query).fetchall() == expected, done
    assert len(done) > 5


@pytest.mark.parametrize("condition", ["n > 0", "key LIKE 'k%' AND n > 0"])
def test_a_write_during_planning_does_not_make_a_large_scan_read_every_pair(
    con, lock, tmp_path, monkeypatch, condition
):
    con.execute("INSERT INTO main SELECT 'kk' || n, {\"n\": 10} FROM generate_series(1, 17000) n")
    views = []
    view = Snapshot.view

    def transfer():
        other.execute("UPDATE main SET n = n + CASE key WHEN 'k1' THEN 1 ELSE -1 END WHERE key IN ('k1', 'k2')")
        monkeypatch.setattr(lock, "short_reads", 0)

    monkeypatch.setattr(Snapshot, "view", lambda *arguments: views.append(arguments) or view(*arguments))
    monkeypatch.setattr(time_slicing, "SLICE_S", 0)
    monkeypatch.setattr(lock, "hand_over", lambda session: lock.pause(session, transfer))
    with kvql.connect(tmp_path, autocommit=True) as other:
        monkeypatch.setattr(lock, "short_reads", 1)
        assert con.execute(f"SELECT sum(n) FROM main WHERE {condition}").fetchall() == [(200_000,)]
        assert other.last_revision > con.last_revision
    assert len(views) == 1


def test_a_transaction_keeps_a_snapshot_that_is_older_than_the_columns(con, tmp_path):
    con.execute("INSERT INTO main SELECT 'kk' || n, {\"n\": 10} FROM generate_series(1, 17000) n")
    with kvql.connect(tmp_path) as reader, reader.transaction():
        assert reader.execute("SELECT n FROM main WHERE key = 'k1'").fetchall() == [(10,)]
        con.execute("UPDATE main SET n = 0 WHERE key = 'k1'")
        assert reader.execute("SELECT sum(n) FROM main").fetchall() == [(200_000,)]
