"""Lost answers: the client repeats the request, which runs only once, and returns the true outcome."""

from __future__ import annotations

import asyncio
import random
import threading
from collections.abc import Iterator
from typing import Any

import pytest

import kvql
import kvql.aio
from kvql.client import Client, connect
from kvql.result import Result
from kvql.transport import repeats
from kvql.v1 import kvql_pb2 as pb
from tests.kvql.client.faulty import FaultyServer
from tests.kvql.client.proxy import Proxy
from tests.servers import PASSWORD, WAIT_S, Server, wait_until

TASKS = 8
STATEMENTS = [
    "PUT new 1", "PUT new 1, newer 2", "UPDATE a 5", "UPSERT a 5", "UPSERT new (1 + 1) TTL 60s", "DELETE a",
    "RENAME PREFIX a TO an", "COPY KEY a TO new", "PUT (lower('NEW')) 1",
    "RENAME KEY a TO new", "EXPIRE a 60s", "UPDATE main SET value = value + 1",
    "UPDATE main SET value = value + 1 RETURNING key, value",
    "INSERT INTO main VALUES ('new', 1) RETURNING *", "INSERT INTO main SELECT key || 'x', value FROM main",
    "UPDATE main SET value = value + 1 BATCHES OF 1", "DELETE FROM main BATCHES OF 1",
    "DELETE FROM main RETURNING value", "TRUNCATE NAMESPACE main",
    "CREATE NAMESPACE fresh", "DROP NAMESPACE main",
]  # fmt: skip


@pytest.fixture
def client(faulty: FaultyServer) -> Iterator[Client]:
    with connect(faulty.url, password="secret", insecure=True) as made:
        yield made


class Times:
    """Is true for the first ``count`` requests of the kinds that have a repeat key."""

    def __init__(self, count: int = 1) -> None:
        self.left = count
        self.keys: list[tuple[bytes, int]] = []

    def __call__(self, request: pb.Request) -> bool:
        if not request.repeat_key:
            return False
        self.keys.append((request.repeat_key, request.repeat_sequence))
        self.left -= 1
        return self.left >= 0


def of(result: Result) -> tuple[Any, ...]:
    return result.row_count, result.completed, result.columns, list(result.rows)


@pytest.mark.parametrize("when", ["cut_before", "cut_after"])
@pytest.mark.parametrize("cuts", [1, 3])
@pytest.mark.parametrize("statement", STATEMENTS)
def test_a_write(faulty: FaultyServer, client: Client, statement: str, when: str, cuts: int) -> None:
    with connect(":memory:") as model:
        for one in (client, model):
            one.run("UPSERT a 1, b 2")
        cut = Times(cuts)
        setattr(faulty.service, when, cut)
        assert of(client.run(statement)) == of(model.run(statement))
        assert len(cut.keys) == cuts + 1 and len(set(cut.keys)) == 1, "always under the same key"
        cut.left = 0
        if statement.startswith("DROP"):
            return
        shown = "SELECT key, value, key.version FROM main"
        assert list(client.run(shown).rows) == list(model.run(shown).rows)


@pytest.mark.parametrize("statement", ["SELECT key, value", "SELECT key, value LIMIT 5", "SHOW DATA"])
def test_a_small_result_that_loses_its_end(faulty: FaultyServer, client: Client, statement: str) -> None:
    client.run("PUT a 1")
    requests: list[pb.Request] = []
    faulty.service.cut_after_rows = lambda request: requests.append(request) or len(requests) == 1
    assert client.run(statement).rows == [("a", 1)]
    assert len(requests) == 2


@pytest.mark.parametrize("when", ["cut_before", "cut_after"])
@pytest.mark.parametrize(
    "statement",
    ["DESCRIBE main", "USE main", "EXPLAIN UPDATE a 5", "EXPLAIN ANALYZE GET a", "DRY RUN DELETE a", "DRY RUN PUT b 1",
     "DRY RUN UPDATE main SET value = value + 1", "BEGIN"],
)  # fmt: skip
def test_statements_that_change_nothing(faulty: FaultyServer, statement: str, when: str) -> None:
    with connect(faulty.url, password="secret", insecure=True) as client:
        client.run("PUT a 1")
        expected = of(client.run(statement))
        if statement == "BEGIN":
            client.run("ROLLBACK")
        requests: list[pb.Request] = []
        setattr(faulty.service, when, lambda request: requests.append(request) or len(requests) == 1)
        again = of(client.run(statement))
        assert len(requests) == 2
        assert "ANALYZE" in statement or again == expected
        assert client.run("SHOW DATA").rows == [("a", 1)]


@pytest.mark.parametrize("when", ["cut_before", "cut_after"])
def test_explain_analyze_of_a_write_is_repeated_under_a_key(faulty: FaultyServer, client: Client, when: str) -> None:
    statement = "EXPLAIN ANALYZE UPDATE main SET value = value + 1"
    client.run("PUT a 1")
    cut = Times()
    setattr(faulty.service, when, cut)
    assert len(list(client.run(statement).rows)) > 1
    assert len(cut.keys) == 2 and client.run("GET a").rows == [("a", 2)]


def test_a_repeated_statement_returns_its_own_error(faulty: FaultyServer, client: Client) -> None:
    client.run("PUT a 1")
    faulty.service.cut_after = Times()
    with pytest.raises(kvql.IntegrityError) as caught:
        client.run("PUT a 2")
    assert caught.value.sqlstate == "23505"


def test_repeat_keys_are_reused(faulty: FaultyServer, client: Client) -> None:
    seen = Times(0)
    faulty.service.cut_before = seen
    for i in range(20):
        client.run("UPSERT a ?", [i])
    assert len({key for key, _ in seen.keys}) == 1
    assert [sequence for _, sequence in seen.keys] == list(range(1, 21))


def test_reads_and_transactions_have_no_repeat_key(faulty: FaultyServer, client: Client) -> None:
    seen = Times(0)
    faulty.service.cut_before = seen
    client.run("COUNT")
    client.run("BEGIN")
    client.run("UPSERT a 1")
    client.run("ROLLBACK")
    assert not seen.keys


def test_runs_are_not_repeated_if_the_server_cannot_tell_how_far_they_were(faulty: FaultyServer) -> None:
    faulty.service.cut_after = lambda request: request.WhichOneof("command") == "write"
    with connect(faulty.url, password="secret", insecure=True) as client:
        error = client.run_rows("UPSERT ? ?", [(f"k{i}", i) for i in range(3000)]).error
    assert error is not None and error.sqlstate == "40003"


@pytest.mark.parametrize("when", ["cut_before", "cut_after"])
def test_runs_are_repeated(faulty: FaultyServer, client: Client, when: str) -> None:
    cut = Times()
    setattr(faulty.service, when, cut)
    assert client.run_rows("UPSERT ? ?", [(f"k{i}", i) for i in range(3000)]).error is None
    assert cut.left < 0
    assert client.run("SELECT DISTINCT key.version FROM main").rows == [(1,)]


@pytest.mark.long
def test_reads_wait_for_the_next_server(faulty: FaultyServer) -> None:
    with connect(faulty.url, password="secret", insecure=True) as client:
        client.run("PUT a 1")
        cuts = iter([True] * 4)
        faulty.service.cut_after = lambda request: request.HasField("get") and next(cuts, False)
        assert client.run("GET a").rows == [("a", 1)]
        for statement in ("GET a", "SELECT key, value FROM main", "UPDATE a 1"):
            faulty.down()
            threading.Timer(0.3, faulty.up).start()
            assert client.run(statement).row_count in (1, -1)


def test_a_login_that_is_lost_is_repeated(faulty: FaultyServer) -> None:
    """Also if the client needs its password again, because the server does not accept its tokens any more."""
    service = faulty.service
    with connect(faulty.url, password="secret", insecure=True) as client:
        client.run("PUT a 1")
        service.token, service.refuse_refresh, service.lost_logins = "second", True, 2
        faulty.down()
        faulty.up()
        assert client.run("GET a").rows == [("a", 1)]
        assert not service.lost_logins


@pytest.mark.long
def test_a_statement_that_waits_for_the_next_server_can_be_cancelled(faulty: FaultyServer) -> None:
    """Also while the connection still tries to tell a server about the statement before."""
    with connect(faulty.url, password="secret", insecure=True) as client:
        client.run("PUT a 1")
        faulty.down()
        for statement in ("GET a", "SELECT key, value FROM main", "UPDATE a 1"):
            with client.shield, pytest.raises(kvql.Error) as caught:
                threading.Timer(0.3, client.cancel).start()
                client.run(statement)
            assert caught.value.sqlstate == "57014", statement


def test_many_tasks_share_a_repeat_key(faulty: FaultyServer) -> None:
    """Each write is repeated under a key, but many of them are sent in one request with one key."""

    async def main() -> None:
        async with kvql.aio.connect(faulty.url, password="secret", insecure=True) as con:
            await con.execute("UPSERT first 1")
            before, cut = faulty.service.requests, Times()
            faulty.service.cut_after = cut
            results = await asyncio.gather(*(con.execute("UPSERT ? 1", [f"k{n}"]) for n in range(5 * TASKS)))
            assert len({result.revision for result in results}) == 5 * TASKS
            assert cut.left < 0 and faulty.service.requests - before <= 4
            assert (await con.execute("SELECT DISTINCT key.version FROM main")).rows == [(1,)]

    asyncio.run(main())


def test_a_server_that_stores_no_outcomes_is_not_asked_again(faulty: FaultyServer) -> None:
    with connect(faulty.url, password="secret", insecure=True) as client:
        faulty.service.cut_after = lambda request: request.WhichOneof("command") == "write"
        with pytest.raises(kvql.OperationalError) as caught:
            client.run("PUT a 1")
    assert caught.value.sqlstate == "40003"


def test_a_commit_that_happened(faulty: FaultyServer, client: Client) -> None:
    client.run("BEGIN")
    client.run("PUT a 1")
    faulty.service.cut_after = Times()
    assert client.run("COMMIT").revision > 0
    assert client.transaction_state == "none"
    assert client.run("GET a").rows == [("a", 1)]


def test_a_commit_that_did_not(faulty: FaultyServer, client: Client) -> None:
    client.run("BEGIN")
    client.run("PUT a 1")
    faulty.service.cut_before = Times()
    with pytest.raises(kvql.OperationalError) as caught:
        client.run("COMMIT")
    assert caught.value.sqlstate == "08006" and "rolled back" in caught.value.message
    assert client.transaction_state == "none"
    assert client.run("HAS a").rows == [("a", False)]


def test_repeating_ends_in_time(faulty: FaultyServer, client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(repeats, "RETURN_S", 0.3)
    client.run("UPSERT a 1")
    faulty.service.cut_after = lambda request: bool(request.repeat_key)
    with pytest.raises(kvql.OperationalError) as caught:
        client.run("PUT b 1")
    assert caught.value.sqlstate == "40003"
    faulty.service.cut_after = lambda request: False
    assert client.run("UPSERT c 1").row_count == 1


def test_a_short_absence_of_the_server(faulty: FaultyServer, client: Client) -> None:
    def away(request: pb.Request) -> bool:
        faulty.service.cut_after = lambda request: False
        threading.Thread(target=lambda: (faulty.down(), faulty.up())).start()
        return True

    faulty.service.cut_after = away
    assert client.run("PUT a 1").row_count == 1
    assert client.run("GET a").rows == [("a", 1)]


def test_many_tasks_on_a_connection_that_keeps_breaking(faulty: FaultyServer) -> None:
    seed = 7
    print("seed", seed)
    chance = random.Random(seed)
    faulty.service.cut_before = lambda request: bool(request.repeat_key) and chance.random() < 0.02
    faulty.service.cut_after = lambda request: bool(request.repeat_key) and chance.random() < 0.02

    async def main() -> None:
        async with kvql.aio.connect(faulty.url, password="secret", insecure=True) as con:
            await con.execute("UPSERT sum 0")

            async def add(number: int) -> None:
                for i in range(5):
                    await con.execute(
                        ("UPDATE main SET value = value + 1 WHERE key = 'sum'", "UPDATE sum (value + 1)")[i % 2]
                    )
                    await con.execute("PUT ? 1", [f"k{number}-{i}"])

            await asyncio.gather(*(add(n) for n in range(TASKS)))
            assert (await con.execute("GET sum")).rows == [("sum", 5 * TASKS)]
            assert (await con.execute("COUNT LIKE 'k%'")).rows == [(5 * TASKS,)]

    asyncio.run(main())


@pytest.mark.long
def test_an_idempotency_key_of_the_user(target: dict[str, Any]) -> None:
    with kvql.connect(**target, autocommit=True) as con:
        con.execute("PUT stock 10")
        sell = "UPDATE main SET value = value - 1 WHERE key = 'stock' RETURNING value"
        for key in ("order 1", b"order 1", "order 2"):
            cursor = con.execute(sell, idempotency_key=key)
            assert cursor.rows == [(9 if key != "order 2" else 8,)]
        with pytest.raises(kvql.DataError) as caught:
            con.execute("DELETE stock", idempotency_key="order 1")
        assert caught.value.sqlstate == "22023"
    with kvql.connect(**target) as con:
        con.execute("UPDATE stock 100")
        con.commit(idempotency_key="close")
        con.execute("UPDATE stock 50")
        con.commit(idempotency_key="close")
        assert con.execute("GET stock").fetchone() == ("stock", 100), "the second was not carried out"
        con.rollback()
        con.commit(idempotency_key="close")
        with pytest.raises(kvql.Error) as refused:
            con.commit(idempotency_key="never")
        assert refused.value.sqlstate == "25P01"


@pytest.mark.long
def test_transactions_of_threads_are_repeated_on_conflict(server: Server) -> None:
    """All clients read before the first one commits. All others get 40001 and must begin again."""
    clients = 4
    attempts: list[int] = []
    failures: list[BaseException] = []
    all_have_read = threading.Barrier(clients, timeout=WAIT_S)
    first = threading.local()
    with server.connect("shop") as con:
        con.execute("PUT visits 0")

    def visit(con: Any) -> None:
        attempts.append(1)
        [(_, visits)] = con.execute("GET visits").fetchall()
        if not hasattr(first, "over"):
            first.over = True
            all_have_read.wait()
        con.execute("UPDATE visits ?", [visits + 1])

    def work() -> None:
        try:
            with server.connect("shop") as con:
                for _ in range(5):
                    con.transaction(retries=50).run(visit)
                    con.transaction(retries=50).run(visit)
        except BaseException as e:  # noqa: BLE001 - the test checks it
            failures.append(e)

    threads = [threading.Thread(target=work) for _ in range(clients)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(WAIT_S)
        assert not thread.is_alive()
    assert not failures
    with server.connect("shop") as con:
        assert con.execute("GET visits").fetchone() == ("visits", 10 * clients)
    assert len(attempts) >= 10 * clients + clients - 1, "there was something to repeat"


# ── a real server ─────────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.long
@pytest.mark.parametrize("statement", ["UPSERT n 1", "UPDATE shop SET value = value + 1 RETURNING value", "COMMIT"])
@pytest.mark.parametrize("death", ["the line is cut", "kill -9"])
def test_between_commit_and_acknowledgement(server: Server, statement: str, death: str) -> None:
    with server.connect("shop") as direct:
        direct.execute("PUT n 0")
    proxy = Proxy(server.port)
    outcome: list[Any] = []
    try:
        with connect(f"kvql://admin@localhost:{proxy.port}/shop", password=PASSWORD, ca=str(server.ca)) as client:
            if statement == "COMMIT":
                client.run("BEGIN")
                client.run("UPDATE n 1")

            def work() -> None:
                try:
                    outcome.append(of(client.run(statement)))
                except kvql.Error as e:
                    outcome.append(e)

            with server.connect("shop") as direct:
                proxy.answers.clear()
                worker = threading.Thread(target=work)
                worker.start()
                wait_until(lambda: direct.execute("GET n").fetchone() == ("n", 1))
                if death == "kill -9":
                    server.kill()
            if death == "kill -9":
                server.start()
                proxy.target = server.port
            proxy.cut()
            worker.join(WAIT_S)
            assert not worker.is_alive()
            assert client.run("GET n").rows == [("n", 1)]
    finally:
        proxy.close()
    (answer,) = outcome
    assert not isinstance(answer, kvql.Error), answer
    assert answer[3] == ([(1,)] if "RETURNING" in statement else [])
    if statement != "COMMIT":
        assert answer[0] == 1


@pytest.mark.guarantee("retries")
@pytest.mark.long
def test_an_idempotency_key_outlives_the_server(server: Server) -> None:
    with server.connect("shop") as con:
        con.execute("PUT n 0")
        first = con.execute("UPDATE shop SET value = value + 1 RETURNING value", idempotency_key="once")
        answer = first.rows, first.rowcount, first.revision
    for end in (server.kill, server.stop):
        end()
        server.start()
        with server.connect("shop") as con:
            again = con.execute("UPDATE shop SET value = value + 1 RETURNING value", idempotency_key="once")
            assert (again.rows, again.rowcount, again.revision) == answer
            assert con.execute("GET n").fetchone() == ("n", 1)
            con.execute("VACUUM")  # the next start finds the outcome in a layer
