"""Collections on the ports of a server."""

from __future__ import annotations

import asyncio
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import psycopg
import pytest

import kvql
from tests.server.frontends.http.client import Http, basic
from tests.servers import ADMIN, PASSWORD, WAIT_S, Server, wait_until

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("collections on ports")]


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    ports = ("--postgres", "localhost:0", "--http", "localhost:0", "--redis", "localhost:0")
    made = Server(tmp_path_factory.mktemp("server"), arguments=ports).start()
    yield made
    made.stop()


def connect(server, user=ADMIN):
    return server.connect("shop", user)


@pytest.fixture
def admin(server):
    with connect(server) as con:
        con.execute("""PUSH a '{"task":"x","n":1}', {"task": "y", "n": 2}""")
        con.execute("PUSH b 1, 2")
        yield con
    server.drop_namespaces()


@pytest.fixture
def postgres(server, admin):
    place = {"host": "localhost", "port": server.postgres_port, "dbname": "kvql"}
    with psycopg.connect(**place, user=ADMIN, password=PASSWORD, autocommit=True) as con:
        con.execute("USE shop")
        yield con


def waiting(admin):
    return len([row for row in admin.execute("SHOW SESSIONS") if "POP" in str(row).upper()])


def test_a_readable_collection_in_the_place_of_a_table_gets_a_hint(server, admin):
    admin.execute("GRANT READ ON NAMESPACE shop WHERE KEY LIKE 'b%' TO user")
    admin.execute("PUSH 'big_jobs' 1, 2")
    admin.execute("PUSH hidden 1")
    admin.execute("PUT bob 1")
    with connect(server, "user") as con:

        def hint(name):
            with pytest.raises(kvql.Error) as caught:
                con.execute(f'SELECT * FROM "{name}"')
            return caught.value.hint

        for key in ("b", "big_jobs"):
            query = hint(key).removeprefix("this name is the key of a collection; to read its members, run ")
            assert query == f"SELECT * FROM MEMBERS OF shop WHERE key = '{key}'"
            assert [row[0] for row in con.execute(query)] == [key, key]
        assert hint("hidden") == hint("bob") == hint("absent")


def test_rights_by_prefix_cover_members(server, admin):
    admin.execute("GRANT READ ON NAMESPACE shop WHERE KEY LIKE 'b%' TO user")
    admin.execute("GRANT WRITE ON NAMESPACE shop WHERE KEY LIKE 'c%' TO user")
    with connect(server, "user") as con, con.watch("WATCH MEMBERS OF shop WITH INITIAL") as watch:
        admin.execute("PUSH a 3")
        con.execute("PUSH c 3")
        assert [next(watch).key for _ in range(4)] == ["b", "b", None, "c"]
        for rest in ("", "AS OF TIMESTAMP now()", "WHERE key IN ('b', 'c')"):
            assert con.execute(f"SELECT count(*) FROM MEMBERS OF shop {rest}").fetchall() == [(3,)]
        for text in (
            "SELECT * FROM MEMBERS OF shop WHERE key IN ('a', 'b')",
            "POP a",
            "POP b WAIT 1h",
            "PUSH b 1",
            "DELETE FROM MEMBERS OF shop",
            "UPDATE MEMBERS OF shop SET value = 0",
            "INSERT OR REPLACE MEMBERS VALUES ('a', 1)",
        ):
            with pytest.raises(kvql.Error) as refused:
                con.execute(text)
            assert refused.value.sqlstate == "42501"


@pytest.mark.parametrize("condition", ["key = 'new'", "key > 'c'"])
def test_a_transaction_relies_on_the_members_that_it_has_read(server, admin, condition):
    with connect(server) as con:
        con.execute("BEGIN")
        assert con.execute(f"FROM MEMBERS OF shop WHERE {condition}").fetchall() == []
        con.execute("PUT empty true")
        admin.execute("PUSH new 1")
        with pytest.raises(kvql.Error) as refused:
            con.execute("COMMIT")
        assert refused.value.sqlstate == "40001"


def test_a_wait_outlasts_the_statement_timeout(server, admin, postgres, monkeypatch):
    monkeypatch.setattr("kvql.transport.exchange.GRACE_S", WAIT_S)  # a busy server may report the timeout late
    with connect(server) as con, ThreadPoolExecutor(2) as threads:
        first = threads.submit(lambda: con.execute(f"POP q WAIT {WAIT_S:.0f}s").fetchall())
        wait_until(lambda: waiting(admin) == 1)
        postgres.execute("SET statement_timeout = '1s'")
        assert postgres.execute("POP q WAIT 1100ms").fetchall() == []
        postgres.execute("RESET statement_timeout")
        second = threads.submit(lambda: postgres.execute(f"POP %s WAIT {WAIT_S:.0f}s", ["q"]).fetchall())
        wait_until(lambda: waiting(admin) == 2)
        admin.execute("PUSH q one, two")
        assert first.result() + second.result() == [("q", "one"), ("q", "two")]
        with pytest.raises(kvql.Error) as refused:
            con.execute("POP q WAIT 1h", timeout=0.05)
        assert refused.value.sqlstate == "57014"


@pytest.mark.guarantee("queues")
def test_nothing_is_popped_for_a_client_that_has_left(admin, postgres):
    postgres.pgconn.send_query(b"POP q WAIT 1h")
    wait_until(lambda: waiting(admin) == 1)
    postgres.close()
    wait_until(lambda: waiting(admin) == 0)
    admin.execute("PUSH q 1")
    assert admin.execute("POP q").fetchall() == [("q", 1)]


def test_a_waiting_pop_does_not_hold_back_earlier_replies_to_a_redis_client(server, admin):
    with socket.create_connection(("localhost", server.redis_port), WAIT_S) as client, client.makefile("rb") as replies:
        client.sendall(f'AUTH {ADMIN} "{PASSWORD}"\r\nSELECT shop\r\nKVQL "POP q WAIT 1h"\r\nQUIT\r\n'.encode())
        assert replies.read(10) == b"+OK\r\n+OK\r\n"
        admin.execute("PUSH q 7")
        assert replies.read().split() == [b"*1", b"*2", b"$1", b"q", b":7", b"+OK"]


def test_postgres_clients_read_and_write_members(admin, postgres):
    warnings = []
    postgres.add_notice_handler(lambda notice: warnings.append((notice.severity, notice.sqlstate)))
    query = (
        "SELECT task, value->>'n', value::jsonb->>'task' FROM MEMBERS OF shop WHERE key = %s AND n > %s ORDER BY member"
    )
    assert postgres.execute(query, ["a", 0]).fetchall() == [("x", "1", "x"), ("y", "2", "y")]
    postgres.execute("PUSH %s %s, %s", ["b", 3, "four"])
    postgres.execute("INSERT INTO MEMBERS OF shop (key, member, score) VALUES (%s, %s, %s)", ["z", "ann", 1.5])
    update = "UPDATE MEMBERS OF shop SET score = score + %s WHERE key = 'z' AND member = %s RETURNING *"
    assert postgres.execute(update, [1, "ann"]).fetchall() == [("z", "ann", 2.5, "ann")]
    assert postgres.execute("DELETE FROM MEMBERS OF shop WHERE task = %s", ["x"]).rowcount == 1
    assert postgres.execute("SELECT value FROM shop WHERE key = 'b'").fetchall() == [
        ({"collection": "list", "size": 4},)
    ]
    assert warnings == [("WARNING", "01K02")]
    assert [one.severity for one in admin.execute("GET b").notices] == ["NOTICE"]


def test_http_clients_pop_and_watch(server, admin):
    client = Http(server.http_port, basic())
    query = "WATCH MEMBERS OF shop"
    with closing(client.watch(query=query)) as watch:
        admin.execute("INSERT MEMBERS (key, member, score) VALUES ('z', 'ann', 1), ('z', 'bob', 2)")
        assert next(watch).items() >= {"key": "z", "member": "ann", "score": 1}.items()
    with closing(client.watch({"Last-Event-ID": watch.position}, query=query)) as resumed:
        assert next(resumed)["member"] == "bob"
    assert client.run("POP b WAIT 1s", namespace="shop")["rows"] == [["b", 1]]


def test_a_replica_has_the_summary(server, admin):
    with kvql.open(server.url, namespace="shop", password=PASSWORD, ca=str(server.ca), replica=True) as store:
        assert store["b"] == {"collection": "list", "size": 2}
        assert store.pull("b", timeout=1) == 1
        assert store["b"] == {"collection": "list", "size": 1}


def open_for_tasks(server):
    return kvql.aio.open(server.url, namespace="shop", password=PASSWORD, ca=server.ca)


async def pull_that_has_not_read_its_answer(store, admin):
    pull = asyncio.create_task(store.pull("jobs", timeout=WAIT_S))
    await asyncio.to_thread(wait_until, lambda: waiting(admin) == 1)

    def push():
        admin.execute('PUSH jobs {"price": 1.50}, 2')
        wait_until(lambda: admin.get("jobs")["size"] == 1)

    with ThreadPoolExecutor(1) as thread:
        thread.submit(push).result()  # this blocks the event loop
    return pull


@pytest.mark.parametrize(("history", "jobs"), [("1h", ['{"price": 1.50}', "2"]), ("0s", ["2", '{"price": 1.50}'])])
async def test_a_task_that_is_cancelled_too_late_puts_its_item_back(server, admin, history, jobs):
    admin.execute(f"ALTER NAMESPACE shop SET (history = '{history}')")
    async with open_for_tasks(server) as store:
        pull = await pull_that_has_not_read_its_answer(store, admin)
        pull.cancel()
        with pytest.raises(asyncio.CancelledError):
            await pull
    assert [job for (job,) in admin.execute("SELECT value::text FROM MEMBERS OF shop WHERE key = 'jobs'")] == jobs


async def test_an_item_that_cannot_go_back_gets_a_warning(server, admin):
    store = await open_for_tasks(server)
    pull = await pull_that_has_not_read_its_answer(store, admin)
    admin.execute("UPSERT jobs 5")
    pull.cancel()
    with pytest.warns(kvql.ResultWarning, match="could not return its item to .?jobs"):
        await asyncio.wait([pull])
        await store.close()
    assert admin.get("jobs") == 5
