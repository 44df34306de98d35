"""Queues on a server: its line of waiters, rights, the other ports and copies."""

from concurrent.futures import FIRST_COMPLETED, ThreadPoolExecutor, wait
from contextlib import closing
from datetime import timedelta

import psycopg
import pytest

import kvql
from tests import preloaded
from tests.kvql.client.proxy import Proxy
from tests.server.frontends.http.client import Http, basic
from tests.servers import ADMIN, BIN, PASSWORD, PASSWORDS, WAIT_S, Server, wait_until

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("served jobs")]


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    ports = ("--postgres", "localhost:0", "--http", "localhost:0")
    made = Server(tmp_path_factory.mktemp("server"), arguments=ports).start()
    yield made
    made.stop()


@pytest.fixture
def admin(server):
    with server.connect() as con:
        con.execute("CREATE QUEUE mail")
        wait_until(lambda: not waiting(con))
        yield con
    server.drop_namespaces()


@pytest.fixture
def threads():
    with ThreadPoolExecutor(4) as made:
        yield made


@pytest.fixture
def store(server, admin, threads):
    with opened(server) as made:
        yield made


def opened(server, user=ADMIN, port=0):
    return kvql.open(f"kvql://{user}@localhost:{port or server.port}/main", password=PASSWORDS[user], ca=server.ca)


def waiting(admin):
    return sum("update" in str(row).lower() for row in admin.execute("SHOW SESSIONS"))


def waiter(threads, admin, queue):
    before = waiting(admin)
    future = threads.submit(queue.take, lease=3600, timeout=None)
    wait_until(lambda: waiting(admin) > before)
    return future


@pytest.mark.filterwarnings("ignore::kvql.ResultWarning")
def test_any_statement_that_makes_a_job_due_wakes_one_waiter(store, admin, threads):
    mail = store.queue("mail")
    mail.push("undone")
    deletion = admin.execute("DELETE FROM mail").revision
    admin.execute("INSERT INTO mail (job, tries) VALUES ('dead', 5)")
    admin.execute("INSERT INTO mail (job, due) VALUES ('never', 'infinity')")
    waiters = {waiter(threads, admin, mail) for _ in range(4)}
    for value, statement in {
        "delayed": "INSERT INTO mail (job, due) VALUES ('delayed', now() + 100ms)",
        "dead": "UPDATE mail SET max_tries = 6 WHERE job = 'dead'",
        "undone": f"RESTORE REVISION {deletion}",
        "never": "UPDATE mail SET due = '-infinity' WHERE job = 'never'",
    }.items():
        admin.execute(statement)
        woken, waiters = wait(waiters, 30, FIRST_COMPLETED)  # after a minute, they would look by themselves
        assert [one.result().value for one in woken] == [value]


def test_one_commit_wakes_a_waiter_for_each_job_also_through_a_view(store, admin, threads):
    admin.execute("CREATE VIEW even AS SELECT * FROM mail WHERE id % 2 = 0")
    waiters = [waiter(threads, admin, store.queue("even")) for _ in range(3)]
    admin.execute("INSERT INTO mail (job) SELECT n FROM generate_series(1, 6) AS n")
    assert sorted(one.result(30).value for one in waiters) == [2, 4, 6]
    admin.execute("DROP VIEW even")


@pytest.mark.parametrize("end", ["REVOKE WRITE ON NAMESPACE mail FROM user", "DROP TABLE mail"])
def test_write_is_enough_and_its_loss_ends_a_wait(server, store, admin, threads, end):
    admin.execute("GRANT WRITE ON NAMESPACE mail TO user")
    with opened(server, "user") as own:
        mail = own.queue("mail")
        mail.push(1)
        mail.take().retry(error="no")
        mail.take().done()
        waiters = [waiter(threads, admin, mail) for _ in range(2)]
        admin.execute(end)
        assert {one.exception(30).sqlstate for one in waiters} <= {"3F000", "42501"}


@pytest.mark.guarantee("queues")
def test_a_lost_reply_costs_no_job(server, admin, threads):
    large = "j" * 100_000
    with closing(Proxy(server.port)) as proxy, opened(server, port=proxy.port) as store:
        taking = waiter(threads, admin, store.queue("mail"))
        proxy.answers.clear()
        admin.execute("INSERT INTO mail (job) VALUES (?), ('next')", [large])
        wait_until(lambda: admin.execute("FROM mail WHERE tries = 1").fetchall())
        proxy.cut()
        assert taking.result(WAIT_S).value == large
    assert admin.execute("SELECT tries FROM mail ORDER BY id").fetchall() == [(1,), (0,)]


def test_an_extension_does_not_conflict_with_the_workers_transaction(store, admin, caplog):
    mail = store.queue("mail", lease=0.1)
    mail.push(1)
    with mail.take() as job, store.transaction():
        store.incr("n")
        mail.push(2)
        [before] = admin.execute("SELECT due FROM mail")
        wait_until(lambda: admin.execute("SELECT due FROM mail").fetchone() > before)
        job.done()
    assert not caplog.text
    assert store["n"] == 1


def test_the_postgres_port(server, admin):
    place = {"host": "localhost", "port": server.postgres_port, "dbname": "kvql"}
    with psycopg.connect(**place, user=ADMIN, password=PASSWORD, autocommit=True) as con:
        con.execute("CREATE QUEUE Other")
        take = "TAKE FROM other FOR %s WAIT %s", ["1 hour", timedelta(seconds=WAIT_S)]
        for number in range(1, 10):
            delay = timedelta(seconds=0.1 if number == 9 else 0)  # by now, the statement is prepared
            con.execute("INSERT INTO other (job, due) VALUES (%s::jsonb, now() + %s)", ['{"a": 1}', delay])
            assert con.execute(*take).fetchall() == [(number, '{"a": 1}', 1)]
        assert con.execute("TAKE FROM other WAIT 1ms").fetchall() == []
        con.execute("INSERT INTO other (job) VALUES (1)")
        with pytest.raises(psycopg.errors.ActiveSqlTransaction, match="autocommit"), con.transaction():
            con.execute(*take)
    assert "index other (due, id)" in str(admin.execute("EXPLAIN TAKE FROM other").fetchall())


def test_the_http_port(server, admin):
    admin.execute("INSERT INTO mail (job, due) VALUES ('a', now() + 100ms)")
    answer = Http(server.http_port, basic()).query("TAKE FROM mail FOR ? WAIT 30s", params=["1m"])
    assert answer.rows == [[1, "a", 1]]


@pytest.mark.parametrize(
    "commands",
    [
        [("kvql", "a", "-c", "EXPORT mail TO 'dump.kvql'"), ("kvql", "./b", "-c", "IMPORT FROM 'dump.kvql' INTO mail")],
        [("kvql", "copy", "--all", "a", "./b")],
        [("kvql-server", "backup", "a", "./b")],
    ],
    ids=["dump", "copy", "backup"],
)
def test_a_queue_works_after(tmp_path, commands):
    with kvql.open(tmp_path / "a") as store:
        mail = store.queue("mail")
        for value in ("taken", b"waiting", "done"):
            mail.push(value)
        mail.take(lease=3600)
        second = mail.take()
        mail.take().done()
        second.retry()
    for program, *arguments in commands:
        preloaded.run([str(BIN / program), *arguments], cwd=tmp_path, check=True)
    with kvql.open(tmp_path / "b") as store, store.connection() as con:
        mail = store.queue("mail")
        job = mail.take()
        assert (job.value, job.tries, mail.take()) == (b"waiting", 2, None)
        assert mail.push("new") > 3  # the id of a finished job must not return
        assert "index mail (due, id)" in str(con.execute("EXPLAIN TAKE FROM mail").fetchall())
