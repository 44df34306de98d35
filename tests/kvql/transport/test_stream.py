"""Only a query whose result is really large gets a gRPC call of its own."""

import asyncio

import pytest

import kvql
import kvql.aio
from kvql.transport.stream import StreamExchange
from tests.servers import ADMIN, PASSWORD

pytestmark = pytest.mark.long

SERIES = "SELECT n FROM generate_series(1, ?) AS n"


@pytest.fixture
def server(server_of):
    made = server_of("hashtable")
    made.drop_namespaces()
    return made


@pytest.fixture
def calls(monkeypatch):
    """The requests that were sent in calls of their own."""
    requests = []
    begin = StreamExchange._begin

    async def recording(self, metadata):
        requests.append(self._request)
        await begin(self, metadata)

    monkeypatch.setattr(StreamExchange, "_begin", recording)
    return requests


def connect_tasks(server):
    return kvql.aio.connect(f"kvql://{ADMIN}@localhost:{server.port}/main", password=PASSWORD, ca=str(server.ca))


def test_lookups_stay_in_the_session(server, calls):
    with server.connect() as con:
        con.executescript(
            "CREATE TABLE users (id integer PRIMARY KEY, city integer); CREATE INDEX ON users (city);"
            "INSERT INTO users SELECT n, n / 10 FROM generate_series(0, 99) AS n"
        )
        join = "SELECT b.id FROM users a JOIN users b ON b.id = a.city WHERE a.id = ?"
        for n in range(10):
            assert con.execute("SELECT * FROM users WHERE id = ?", [n]).fetchall() == [(n, 0)]
            assert len(con.execute("SELECT * FROM users WHERE city = ?", [n]).fetchall()) == 10
            assert con.execute(join, [10 * n]).fetchall() == [(n,)]
    assert not calls


@pytest.mark.guarantee("progress")
def test_the_same_text_returns_one_row_and_then_millions(server, calls):
    with server.connect() as con:
        for _ in range(10):
            assert con.execute(SERIES, [1]).fetchall() == [(1,)]
        unread = con.execute(SERIES, [100_000_000])
        assert unread.fetchone() == (1,) and len(calls) == 1
        assert con.execute(SERIES, [2]).fetchall() == [(1,), (2,)] and len(calls) == 1
        assert unread.fetchmany(10_000) == [(n,) for n in range(2, 10_002)]
        unread.close()


@pytest.mark.guarantee("progress")
def test_a_large_query_is_executed_once(server):
    with server.connect() as con:
        con.execute("CREATE SEQUENCE numbers")
        rows = con.execute("SELECT nextval('numbers') FROM generate_series(1, 5000)").fetchall()
        con.execute("DROP SEQUENCE numbers")
    assert rows == [(n,) for n in range(1, 5001)]


async def test_a_slow_query_holds_up_no_other_task_and_can_be_cancelled(server):
    async with connect_tasks(server) as con:
        slow = asyncio.ensure_future(
            con.execute("SELECT count(*) FROM generate_series(1, 10000000000) AS n WHERE n < 0")
        )
        cursors = await asyncio.gather(*[con.execute(SERIES, [count]) for count in (1, 5000, 3)])
        assert [len(await cursor.fetchall()) for cursor in cursors] == [1, 5000, 3]
        assert not slow.done()
        slow.cancel()
        await asyncio.wait([slow])
        async with asyncio.timeout(30):
            while "select" in str(await (await con.execute("SHOW SESSIONS")).fetchall()):
                await asyncio.sleep(0.01)
