"""``max_read_lag`` on two servers: which reads save their confirmation, and what they must still see."""

from __future__ import annotations

import asyncio
import base64
import http.client
import json
import ssl
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial

import psycopg
import pytest
import redis
from kvql_server.engines import opening
from kvql_server.executor import read_lag
from kvql_server.request.running_request import Freshness
from kvql_server.system.clock import SystemClock

import kvql
import kvql.aio
import kvql.django
from tests.server.engines.mongodb.confirmations import counting
from tests.server.engines.mongodb.test_servers import fails, rows
from tests.servers import ADMIN, PASSWORD, WAIT_S, TwoServers, wait_until

pytestmark = pytest.mark.long
ROUNDS = 30


@pytest.fixture(scope="module")
def servers(mongodb, tmp_path_factory):
    ports = [word for port in ("--redis", "--http", "--postgres") for word in (port, "localhost:0")]
    both = TwoServers(tmp_path_factory.mktemp("servers"), arguments=("--engine", mongodb.url("lag"), *ports)).start()
    with both.connect() as connection:
        connection.executescript("""
            CREATE NAMESPACE exact; USE exact; PUT a 1;
            CREATE NAMESPACE other WITH (max_read_lag = '1m'); USE other; PUT a 1;
            CREATE NAMESPACE pages WITH (max_read_lag = '1m'); USE pages; PUT a 1;
            CREATE VIEW shown AS SELECT key FROM pages;
            CREATE TABLE items (id int PRIMARY KEY, n int); INSERT INTO items VALUES (1, 1);
            ALTER NAMESPACE items SET (max_read_lag = '1m');
        """)
    yield [*both.servers]
    assert both.stop() == 0
    assert not [log for log in both.folder.glob("*.log") if "Traceback" in log.read_text()]


@pytest.fixture(scope="module")
def confirmations(mongodb):
    with counting(mongodb) as count:
        yield count


def url(servers, namespace):
    return f"kvql://{ADMIN}@{','.join(f'localhost:{server.port}' for server in servers)}/{namespace}"


def login(servers):
    return {"password": PASSWORD, "ca": str(servers[0].ca)}


def connect_to_each(connect, servers):
    """Open connections with both addresses, which choose one at random, until there is one to each server."""
    found = {}
    while len(found) < len(servers):
        connection = connect()
        if found.setdefault(connection._client._transport.address, connection) is not connection:
            connection.close()
    return [*found.values()]


def redis_client(server, namespace):
    tls = {"ssl": True, "ssl_ca_certs": str(server.ca)}
    client = redis.Redis("localhost", server.redis_port, 0, PASSWORD, username=ADMIN, **tls).client()
    client.execute_command("SELECT", namespace)
    return client


def postgres_client(server):
    options = {"user": ADMIN, "password": PASSWORD, "autocommit": True}
    return psycopg.connect(host="localhost", port=server.postgres_port, dbname="kvql", **options)


def http_client(server):
    context = ssl.create_default_context(cafile=server.ca)
    return closing(http.client.HTTPSConnection("localhost", server.http_port, context=context, timeout=WAIT_S))


BASIC = "Basic " + base64.b64encode(f"{ADMIN}:{PASSWORD}".encode()).decode()


def post(client, path, authorization=BASIC, **body):
    client.request("POST", path, json.dumps(body), {"authorization": authorization, "content-type": "application/json"})
    response = client.getresponse()
    return response.status, json.load(response)


@pytest.mark.guarantee("stale-reads")
@pytest.mark.parametrize(
    ("statement", "expected"),
    [
        ("GET a", 0),
        ("HAS a, b", 0),
        ("COUNT", 0),
        ("SHOW DATA", 0),
        ("SELECT value WHERE key = 'a'", 0),
        ("SELECT upper(key), now() FROM pages", 0),
        ("SELECT p.key FROM pages p JOIN other o ON o.key = p.key", 0),
        ("WITH w AS (SELECT key FROM other) SELECT key FROM pages WHERE key IN (SELECT key FROM w)", 0),
        ("SELECT key FROM exact", 1),
        ("SELECT key FROM exact WHERE key = 'a'", 1),
        ("SELECT p.key FROM pages p JOIN exact e ON e.key = p.key", 1),
        ("SELECT p.key FROM pages p, exact e", 1),
        ("SELECT (SELECT count(*) FROM exact) FROM pages", 1),
        ("SELECT key FROM pages UNION SELECT key FROM exact", 1),
        ("SELECT key FROM pages WHERE EXISTS (SELECT 1 FROM pg_class)", 1),
        ("SELECT pg_table_size('exact') FROM pages", 1),
        ("SELECT key FROM shown", 1),
        ("SELECT key FROM HISTORY OF pages", 1),
        ("SELECT key FROM pages WHERE key = 'a' FOR UPDATE", 1),
        ("DESCRIBE pages", 1),
    ],
)
def test_which_statements_confirm(servers, confirmations, statement, expected):
    with servers[1].connect("pages") as connection:
        assert confirmations(lambda: rows(connection, statement)) == expected


def test_the_redis_port(servers, confirmations):
    with redis_client(servers[1], "pages") as pages, redis_client(servers[1], "exact") as exact:
        assert confirmations(lambda: (pages.get("a"), pages.mget("a", "b"), pages.dbsize(), pages.keys())) == 0
        assert confirmations(lambda: exact.get("a")) == 1
        assert confirmations(lambda: pages.eval_ro("return redis.call('GET', 'a')", 0)) == 1
        assert confirmations(lambda: (exact.set("b", 1), exact.incr("b"), exact.delete("b"))) == 0
        pages.execute_command("WATCH", "a")
        assert confirmations(lambda: pages.get("a")) == 1


def test_the_postgres_port(servers, confirmations):
    with postgres_client(servers[1]) as client:

        def count(text, *values, prepare):
            return confirmations(lambda: client.execute(text, values or None, prepare=prepare))

        for prepare in (False, True):
            run = partial(count, prepare=prepare)
            assert run("SELECT n FROM items WHERE id = %s", 1) == run("SELECT n FROM items WHERE id = 1") == 0
            assert run("SELECT value FROM exact WHERE key = %s", "a") == run("SELECT key FROM exact") == 1
        assert run("UPDATE items SET n = n + 1 WHERE id = %s", 1) == 0


def test_the_http_port(servers, confirmations):
    with http_client(servers[1]) as client, http_client(servers[0]) as elsewhere:
        bearer = "Bearer " + post(client, "/v1/login")[1]["access_token"]

        def query(authorization, namespace):
            return post(client, "/v1/query", authorization, query="GET a", namespace=namespace)[0]

        for authorization in (BASIC, bearer):
            assert query(authorization, "pages") == 200
            assert confirmations(partial(query, authorization, "pages")) == 0
            assert confirmations(partial(query, authorization, "exact")) == 1
        post(elsewhere, "/v1/logout", bearer)
        assert query(bearer, "exact") == 401


@pytest.mark.guarantee("stale-reads")
def test_the_first_read_of_a_connection_is_exact(servers):
    query = "SELECT value FROM pages WHERE key LIKE 'first'"
    with servers[0].connect("pages") as writer:
        for number in range(5):
            with (
                servers[1].connect("pages") as native,
                servers[1].connect("pages") as querying,
                redis_client(servers[1], "pages") as resp,
                postgres_client(servers[1]) as postgres,
                http_client(servers[1]) as web,
            ):
                post(web, "/v1/query", query="SELECT 1")
                reads = [
                    lambda: native.get("first"),
                    lambda: rows(querying, query)[0][0],
                    lambda: resp.get("first").decode(),
                    lambda: postgres.execute(query).fetchone()[0],
                    lambda: json.dumps(post(web, "/v1/query", query=query)),
                ]
                for at, read in enumerate(reads):
                    writer.execute("UPSERT first ?", [value := f"v{number}x{at}"])
                    assert value in read()


def test_hits_follow_changes_on_the_fast_path(servers):
    with servers[1].connect("hot") as native, redis_client(servers[1], "hot") as resp:
        native.execute("CREATE NAMESPACE hot WITH (max_read_lag = '1m')")

        def seen():
            query = "SELECT value WHERE key = ?"
            found = {(native.get("k"), resp.get("k"), *rows(native, query, ["k"])) for _ in range(12)}
            return found.pop() if len(found) == 1 else found

        for removal in ("DELETE k", "TRUNCATE NAMESPACE hot", "EXPIRE k 1ms"):
            native.execute("PUT k 'old'")
            assert seen() == ("old", b"old", ("old",))
            resp.set("k", "new")
            assert seen() == ("new", b"new", ("new",))
            native.execute(removal)
            wait_until(lambda: native.get("k") is None)
            assert seen() == (None, None)
        resp.rpush("list", 1, 2)
        resp.sadd("set", 1)
        assert (resp.lrange("list", 0, -1), resp.smembers("set"), resp.llen("list")) == ([b"1", b"2"], {b"1"}, 2)


def test_transactions_are_exact(servers):
    with servers[0].connect("pages") as writer, servers[1].connect("pages") as reader:
        for number in range(10):
            reader.get("a")
            writer.execute("UPSERT counter ?", [number])
            reader.execute("BEGIN")
            assert reader.get("counter") == number
            reader.execute("COMMIT")


@pytest.mark.guarantee("stale-reads")
def test_connections_see_each_others_writes(servers):
    one, other = connect_to_each(
        lambda: kvql.connect(url(servers, "pages"), autocommit=True, **login(servers)), servers
    )
    with one, other:
        for number in range(ROUNDS):
            one.execute("UPSERT own ?", [number])
            assert other.get("own") == number
            one.executescript(f"BEGIN; UPDATE own {-number}; COMMIT")
            assert rows(other, "SELECT value WHERE key LIKE 'own'") == [(-number,)]
            with pytest.raises(kvql.IntegrityError):  # the first write stays
                one.executemany("PUT ? 1", [[f"part{number}"], ["own"]])
            assert other.get(f"part{number}") == 1
            one, other = other, one


def test_a_read_sees_what_a_watch_has_reported(servers):
    one, other = connect_to_each(
        lambda: kvql.connect(url(servers, "pages"), autocommit=True, **login(servers)), servers
    )
    first = next(server for server in servers if one._client._transport.address.endswith(f":{server.port}"))
    with one, other, first.connect("pages") as stranger, one.watch("WATCH", timeout=WAIT_S) as watch:
        for number in range(10):
            other.get("a")
            stranger.execute("UPSERT watched ?", [number])
            assert next(watch).value == number == other.get("watched")


def test_a_store_sees_its_own_writes_in_threads_and_tasks(servers):
    def check(key):
        for number in range(ROUNDS):
            store[key] = number
            assert store[key] == number

    async def in_tasks():
        async def check(key):
            for number in range(ROUNDS):
                await asynchronous.set(key, number)
                assert await asynchronous.get(key) == number == await asyncio.to_thread(store.get, key)

        async with kvql.aio.open(url(servers, "pages"), **login(servers)) as asynchronous:
            await asyncio.gather(*map(check, ["task1", "task2", "task3"]))

    with kvql.open(url(servers, "pages"), min_size=8, max_size=8, **login(servers)) as store:
        with ThreadPoolExecutor(6) as threads:
            list(threads.map(check, [f"thread{number}" for number in range(6)]))
        asyncio.run(in_tasks())


def test_one_caller_computes(servers):
    computed = []
    barrier = threading.Barrier(6)

    def square(number):
        computed.append(number)
        return number * number

    def call(cache):
        memoized = cache.memoize(name="square")(square)
        for number in range(10):
            barrier.wait(WAIT_S)
            assert memoized(number) == number * number

    places = servers[:1], servers[1:], servers
    caches = [kvql.Cache(url(some, ""), namespace="results", **login(servers)) for some in places]
    with caches[0], caches[1], caches[2], servers[0].connect() as admin, ThreadPoolExecutor(6) as threads:
        admin.execute("ALTER NAMESPACE results SET (max_read_lag = '1m')")
        list(threads.map(call, caches * 2))
    assert computed == [*range(10)]


@pytest.mark.guarantee("stale-reads")
def test_a_dict_never_decides_about_a_write_from_a_stale_read(servers):
    opened = kvql.open(url(servers[1:], "deciding"), **login(servers))
    with servers[0].connect("deciding") as other, opened:
        opened["k"] = "first"
        other.execute("ALTER NAMESPACE deciding SET (max_read_lag = '1m')")
        for number, store in enumerate([opened, opened.open("deciding")] * 10):
            store["k"] = "old"
            assert store["k"] == "old"
            other.execute("DELETE k")
            assert store.setdefault("k", number) == number == store.pop("k")
            other.execute("PUT k 'last'")
            assert store.popitem() == ("k", "last")


def test_django_never_decides_about_a_write_from_a_stale_read(servers):
    other, backend = (kvql.django.Cache(url([one], ""), {"OPTIONS": login(servers)}) for one in servers)
    other.clear()
    with servers[0].connect() as admin:
        admin.execute("ALTER NAMESPACE django SET (max_read_lag = '1m')")
    for number in range(10):
        backend.set("k", "old")
        assert backend.get("k") == "old"
        other.delete("k")
        assert backend.get_or_set("k", number) == number
        other.set("k", "newest")
        assert backend.get("k", version=backend.incr_version("k")) == "newest"
    for one in other, backend:
        kvql.django._close(one._settings)


def test_the_lag_includes_the_time_that_the_machine_was_suspended(mongodb):
    async def main():
        suspended_ns = 0
        clock = SystemClock(steady=lambda: time.monotonic_ns() + suspended_ns)
        engine = await opening.in_mongodb(mongodb.url("suspended"), clock)
        freshness = Freshness()
        freshness.has_read = True
        await engine.current(time.monotonic())
        before = read_lag.is_fresh(engine, freshness, 60)
        suspended_ns = 61 * 10**9
        after = read_lag.is_fresh(engine, freshness, 60)
        await engine.close()
        return before, after

    assert asyncio.run(main()) == (True, False)


def test_privileges_and_the_end_of_the_option(servers, confirmations):
    with servers[0].connect("brief") as admin, servers[1].connect("brief", "user") as user:
        admin.executescript("CREATE NAMESPACE brief WITH (max_read_lag = '1m'); PUT a 1")
        for _ in range(3):
            admin.execute('GRANT READ ON NAMESPACE brief TO "user"')
            assert {user.get("a") for _ in range(12)} == {1}  # often enough to take the fast path
            admin.execute('REVOKE READ ON NAMESPACE brief FROM "user"')
            fails("3F000", user, "DESCRIBE brief")
            fails("3F000", user, "GET a")
        admin.executescript('DROP NAMESPACE brief; RESTORE NAMESPACE brief; GRANT READ ON NAMESPACE brief TO "user"')
        wait_until(lambda: confirmations(lambda: user.get("a")) == 1)


def test_a_connection_still_works_after_many_refused_hits(servers):
    """Preparing the refused GET looks for a similar name, which needs MongoDB. The fast path can't wait for that."""
    with servers[0].connect() as admin:
        admin.executescript(f"""
            CREATE NAMESPACE closing WITH (max_read_lag = '1m'); USE closing; PUT a 1;
            CREATE USER visitor PASSWORD '{PASSWORD}'; GRANT READ ON NAMESPACE closing TO visitor;
        """)
        address = f"kvql://visitor@localhost:{servers[0].port}/closing"
        with kvql.connect(address, autocommit=True, **login(servers)) as visitor:
            for _ in range(ROUNDS):
                assert rows(visitor, "GET a") == [("a", 1)]
            admin.execute("REVOKE READ ON NAMESPACE closing FROM visitor")
            for _ in range(3 * ROUNDS):
                with pytest.raises(kvql.Error) as refusal:
                    visitor.execute("GET a", timeout=WAIT_S)
                assert refusal.value.sqlstate == "3F000"
