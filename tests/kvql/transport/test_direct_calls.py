"""A blocking client's repeated call needs no task, and anything unusual ends as it does on the general path."""

import asyncio
import os
import signal
import threading
from contextlib import AsyncExitStack

import pytest
from kvql_server.engines import opening
from kvql_server.executor.prepared import fast_requests
from kvql_server.executor.prepared.fast_path import FastPath
from kvql_server.frontends.grpc.session import Session
from kvql_server.system.clock import SystemClock

import kvql
from kvql import errors
from kvql.client.base import BaseClient
from kvql.client.event_loop import Loop
from kvql.transport import direct_calls
from kvql.transport.prepared import PreparedStatements
from kvql.transport.request_batching import Conversation
from tests.server.here import serving
from tests.servers import WAIT_S

WARM = 8
ADD = "UPDATE main SET value = value + ? WHERE key = 'n' RETURNING value"


@pytest.fixture
def connect(tmp_path):
    """Serve a folder in a thread, and return a function that logs in."""
    loop = asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever)
    thread.start()
    stack = AsyncExitStack()

    async def start():
        engine = opening.in_folder(str(tmp_path / "data"), SystemClock())
        return await stack.enter_async_context(serving("admin", "bob", engine=engine))

    here = asyncio.run_coroutine_threadsafe(start(), loop).result(WAIT_S)
    url = f"kvql://{{}}@127.0.0.1:{here.port}/main"
    yield lambda user: kvql.connect(url.format(user), password="word", insecure=True, autocommit=True)
    asyncio.run_coroutine_threadsafe(stack.aclose(), loop).result(WAIT_S)
    loop.call_soon_threadsafe(loop.stop)
    thread.join()
    loop.close()


@pytest.fixture(autouse=True)
def nothing_is_slow(monkeypatch):
    """Keep a busy machine from sending calls down the general path."""
    monkeypatch.setattr(direct_calls, "PATIENCE_S", WAIT_S)
    monkeypatch.setattr("kvql.client.shared_socket.TAKE_OVER_MIN_S", WAIT_S)
    monkeypatch.setattr("kvql_server.executor.prepared.cache_lookup.thread_time", lambda: 0.0)
    monkeypatch.setattr(fast_requests, "thread_time", lambda: 0.0)


@pytest.fixture
def con(connect):
    with connect("admin") as con:
        con.execute("PUT n 0, a 'first'")
        for _ in range(WARM):
            con.execute("GET ?", ["a"])
            con.execute(ADD, [0])
        yield con


def count(monkeypatch, owner, name):
    """Return a list that gets the result of each call of a function."""
    results = []
    original = getattr(owner, name)

    def counted(*arguments):
        results.append(original(*arguments))
        return results[-1]

    monkeypatch.setattr(owner, name, counted)
    return results


def before_next_request(monkeypatch, action):
    """Make the server await ``action`` before it reads the next message."""
    receive = Session._receive

    async def delayed(self, batch, **options):
        monkeypatch.setattr(Session, "_receive", receive)
        await action(self)
        await receive(self, batch, **options)

    monkeypatch.setattr(Session, "_receive", delayed)


def test_repeated_calls_start_no_task(con, monkeypatch):
    tasks = count(monkeypatch, Loop, "_run")
    for total in range(1, 21):
        cursor = con.execute(ADD, [1])
        assert (cursor.fetchall(), cursor.rowcount, cursor.revision) == ([(total,)], 1, con.last_revision)
        assert con.execute("GET ?", ["n"]).fetchall() == [("n", total)]
    assert not tasks


def test_texts_that_differ_in_their_literals_start_no_task(con, monkeypatch):
    def add(n):
        return con.execute(f"UPDATE main SET value = value + {n} WHERE key = 'n' RETURNING value").fetchall()

    for n in range(WARM):
        add(n)
    tasks = count(monkeypatch, Loop, "_run")
    assert add(1000) == [(1000 + sum(range(WARM)),)]
    assert not tasks


@pytest.mark.filterwarnings("ignore")
def test_texts_with_literals_have_the_same_outcomes_as_on_the_general_path(connect, monkeypatch):
    texts = [f"INSERT INTO t VALUES ({n}, 'it''s {n}')" for n in [*range(20), 3, 100_000, 20]]
    texts += [f"SELECT id, 100 / (id - {n}) FROM t WHERE id = 15" for n in range(20)]
    texts += [f"SELECT id FROM t WHERE id = '{n}'" for n in [*range(10), "x", ""]]
    texts += [f"SELECT id FROM t ORDER BY id LIMIT {n}" for n in range(10, -1, -1)]
    texts += [f"SELECT id, -id FROM t WHERE id < {n} ORDER BY {1 + n % 3}" for n in range(12)]
    texts += [f"SELECT key FROM main WHERE key LIKE '{n}'" for n in [*range(10), "a*", "$1", "a%"]]
    texts += [f"DELETE FROM t WHERE id = {n}" for n in range(10, 25)]

    def outcome(con, text):
        try:
            cursor = con.execute(text)
            return cursor.description and cursor.fetchall(), cursor.description, cursor.rowcount, cursor.notices
        except kvql.Error as e:
            return e.sqlstate, str(e), e.span, e.hint

    def outcomes():
        with connect("admin") as con:
            con.execute("UPSERT a 1")
            con.execute("CREATE TABLE t (id smallint PRIMARY KEY, name text)")
            found = [outcome(con, text) for text in texts]
            con.execute("DROP TABLE t")
            return found

    direct = outcomes()
    monkeypatch.setattr(BaseClient, "_with_parameters", lambda *_: None)
    assert direct == outcomes()


def test_a_query_without_a_limit_is_direct_until_its_result_is_large(con, monkeypatch):
    query = "SELECT key, value WHERE key >= ? AND key < ?"
    con.execute("INSERT INTO main (key, value) SELECT 'k' || n, repeat('x', 500) FROM generate_series(10000, 19999) n")
    for _ in range(WARM):
        con.execute(query, ["k10000", "k10002"]).fetchall()
    tasks = count(monkeypatch, Loop, "_run")
    assert len(con.execute(query, ["k10000", "k10003"]).fetchall()) == 3
    assert not tasks

    large = con.execute(query, ["k", "l"])
    assert con.execute("GET ?", ["a"]).fetchall() == [("a", "first")]  # the unread rows don't block the session
    assert len({key for key, _ in large}) == 10_000
    with pytest.raises(kvql.Error, match="42883"):
        con.execute(query, [1, 2]).fetchall()
    assert len(con.execute(query, ["k10000", "k10004"]).fetchall()) == 4
    assert not con._client._transport._streams


def test_writes_reuse_one_repeat_key(con):
    for _ in range(20):
        con.execute(ADD, [1])
    assert con._client._transport._conversation.repeats._keys == 1


def test_an_error_is_the_same_as_on_the_general_path(con, connect, monkeypatch):
    adopted = count(monkeypatch, Conversation, "adopt")
    with pytest.raises(kvql.KeyNotFound) as direct:
        con.execute("GET ?", ["missing"])
    with connect("admin") as new, pytest.raises(kvql.KeyNotFound) as general:
        new.execute("GET ?", ["missing"])
    assert str(direct.value) == str(general.value)
    assert con.execute("GET ?", ["a"]).fetchall() == [("a", "first")]
    assert len(adopted) == 1


@pytest.mark.parametrize("size", [100_000, 900_000])
def test_large_values(con, size):
    for number in range(WARM):
        value = str(number) * size
        con.execute("UPSERT ? ?", ["large", value])
        assert con.execute("GET ?", ["large"]).fetchall() == [("large", value)]


def test_a_slow_answer_is_awaited_on_the_general_path(con, monkeypatch):
    monkeypatch.setattr(direct_calls, "PATIENCE_S", 0.001)
    adopted = count(monkeypatch, Conversation, "adopt")

    async def wait_for_hand_over(_):
        while not adopted:
            await asyncio.sleep(0.001)

    before_next_request(monkeypatch, wait_for_hand_over)
    assert [con.execute(ADD, [1]).fetchall() for _ in range(3)] == [[(1,)], [(2,)], [(3,)]]


def test_a_write_that_has_not_ended_is_finished_before_the_next(con, monkeypatch):
    monkeypatch.setattr(direct_calls, "PATIENCE_S", 0)
    adopted = count(monkeypatch, Conversation, "adopt")
    assert [con.execute(ADD, [1]).fetchone()[0] for _ in range(20)] == list(range(1, 21))
    assert adopted


@pytest.mark.guarantee("retries")
def test_a_write_whose_answer_is_lost_is_applied_once(con, monkeypatch):
    adopted = count(monkeypatch, Conversation, "adopt")
    answer = Session._answer

    async def lose(self, *_):
        monkeypatch.setattr(Session, "_answer", answer)
        self.end(errors.error(errors.CONNECTION_LOST, "cut"))

    monkeypatch.setattr(Session, "_answer", lose)
    assert con.execute(ADD, [1]).fetchall() == [(1,)]
    assert len(adopted) == 1
    assert [con.execute(ADD, [1]).fetchone()[0] for _ in range(WARM)] == list(range(2, WARM + 2))


@pytest.mark.guarantee("retries")
def test_ctrl_c_ends_the_wait(con, monkeypatch):
    adopted = count(monkeypatch, Conversation, "adopt")
    is_interrupted = threading.Event()

    async def interrupt(_):
        os.kill(os.getpid(), signal.SIGINT)
        await asyncio.to_thread(is_interrupted.wait, WAIT_S)

    before_next_request(monkeypatch, interrupt)
    with pytest.raises(KeyboardInterrupt):
        con.execute("GET ?", ["a"])
    is_interrupted.set()
    assert len(adopted) == 1
    assert con.execute("GET ?", ["n"]).fetchall() == [("n", 0)], "the late answer reaches nobody"


@pytest.mark.parametrize("timeout", [None, WAIT_S], ids=["direct", "general"])
@pytest.mark.parametrize("by_signal", [True, False], ids=["signal", "injected"])
def test_an_interrupted_write_is_cancelled_before_the_next_call(con, connect, monkeypatch, timeout, by_signal):
    loop = con._client._loop
    select = loop._selector.select
    is_due = threading.Event()
    is_cancelled = threading.Event()

    def interrupted_select(timeout_s):
        events = select(timeout_s)
        if is_due.is_set():
            is_due.clear()
            if not by_signal:
                raise KeyboardInterrupt  # as if another thread had called PyThreadState_SetAsyncExc
            signal.raise_signal(signal.SIGINT)
        return events

    async def note_cancellation(_):
        is_cancelled.set()

    async def interrupt(_):
        before_next_request(monkeypatch, note_cancellation)
        await asyncio.sleep(0.01)  # long enough for the client to doubt that its stream is still open
        is_due.set()
        loop.call_soon_threadsafe(lambda: None)

    monkeypatch.setattr(loop._selector, "select", interrupted_select)
    with connect("admin") as other, other.transaction() as tx:
        tx.execute("SELECT value FROM main WHERE key = 'n' FOR UPDATE")
        before_next_request(monkeypatch, interrupt)
        with pytest.raises(KeyboardInterrupt):
            con.execute(ADD, [1], timeout=timeout)
        assert is_cancelled.wait(WAIT_S)
    assert con.get("n") == 0


def test_cancelling_an_idle_connection_spares_the_next_call(con, monkeypatch):
    monkeypatch.setattr("kvql.transport.wire.FRESH_S", WAIT_S)
    cancelled = count(monkeypatch, Conversation, "cancel")
    con.cancel()
    con.cancel()
    assert con.execute(ADD, [1]).fetchall() == [(1,)]
    assert not cancelled


def test_another_thread_cancels_a_write_that_waits_for_a_lock(con, connect, monkeypatch):
    adopted = count(monkeypatch, Conversation, "adopt")

    async def cancel(_):
        con.cancel()

    with connect("admin") as other, other.transaction() as tx:
        tx.execute("SELECT value FROM main WHERE key = 'n' FOR UPDATE")
        before_next_request(monkeypatch, cancel)
        with pytest.raises(kvql.Error) as caught:
            con.execute(ADD, [1])
    assert (caught.value.sqlstate, len(adopted)) == (errors.CANCELLED, 1)
    assert con.get("n") == 0


def test_a_transaction_sees_its_own_writes(con):
    con.execute("BEGIN")
    for total in range(1, WARM):
        con.execute(ADD, [1])
        assert con.execute("GET ?", ["n"]).fetchall() == [("n", total)]
    con.execute("ROLLBACK")
    assert con.execute("GET ?", ["n"]).fetchall() == [("n", 0)]


def test_a_call_follows_the_namespace_in_use(con):
    con.execute("CREATE NAMESPACE other")
    con.execute("USE other")
    con.execute("PUT a 'second'")
    for namespace, value in [("other", "second"), ("main", "first")] * WARM:
        con.execute(f"USE {namespace}")
        assert con.execute("GET ?", ["a"]).fetchall() == [("a", value)]


@pytest.mark.guarantee("retries")
@pytest.mark.parametrize("read", ["GET ?", "SELECT key, value FROM main WHERE key = ?"])
def test_a_repeated_read_obeys_privileges(con, connect, monkeypatch, read):
    con.execute("PUT b 'secret'")
    con.execute("GRANT READ ON NAMESPACE main TO bob")

    def outcome(bob, text, *parameters):
        try:
            return bob.execute(text, parameters).fetchall()
        except kvql.Error as e:
            return e.sqlstate

    with connect("bob") as bob:
        results = count(monkeypatch, FastPath, "attempt")
        for _ in range(2 * WARM):
            assert outcome(bob, read, "b") == [("b", "secret")]
        assert results[-1] is not None
        con.execute("REVOKE READ ON NAMESPACE main FROM bob")
        con.execute("GRANT READ ON NAMESPACE main WHERE key LIKE 'a%' TO bob")
        for _ in range(2 * WARM):
            assert outcome(bob, read, "b") == outcome(bob, read.replace("?", "'b'")) != [("b", "secret")]
            assert outcome(bob, read, "a") == [("a", "first")]


def test_repeated_reads_are_counted(con):
    def calls():
        return con.execute("SELECT sum(calls) FROM pg_stat_statements WHERE query LIKE 'GET%'").fetchone()[0]

    before = calls()
    for _ in range(10):
        con.execute("GET ?", ["a"])
    assert calls() == before + 10


# ── inside a transaction ──────────────────────────────────────────────────────────────────────────────────────────


def test_calls_in_a_transaction_start_no_task(con, monkeypatch):
    con.execute("BEGIN")
    tasks = count(monkeypatch, Loop, "_run")
    assert [con.execute(ADD, [1]).fetchone()[0] for _ in range(3)] == [1, 2, 3]
    assert not tasks
    with pytest.raises(kvql.ProgrammingError):
        con.execute(ADD, [b"bytes"])
    with pytest.raises(kvql.Error, match="transaction is aborted"):
        con.execute(ADD, [1])
    con.execute("ROLLBACK")
    assert con.get("n") == 0


def test_a_large_result_in_a_transaction_has_its_writes(con):
    query = "SELECT key FROM main WHERE key > ? ORDER BY key"
    for _ in range(WARM):
        con.execute(query, ["x"]).fetchall()
    con.execute("BEGIN")
    con.execute("INSERT INTO main SELECT 'x' || n, n FROM generate_series(1, 5000) AS s (n)")
    assert len(con.execute(query, ["x"]).fetchall()) == 5000


@pytest.mark.guarantee("retries")
def test_a_lost_answer_ends_the_transaction(con, monkeypatch):
    con.execute("BEGIN")
    con.execute(ADD, [1])
    adopted = count(monkeypatch, Conversation, "adopt")
    answer = Session._answer

    async def lose(self, *_):
        monkeypatch.setattr(Session, "_answer", answer)
        self.end(errors.error(errors.CONNECTION_LOST, "cut"))

    monkeypatch.setattr(Session, "_answer", lose)
    with pytest.raises(kvql.OperationalError, match="rolled back"):
        con.execute(ADD, [1])
    assert len(adopted) == 1
    with pytest.raises(kvql.Error, match="ignored until ROLLBACK"):
        con.execute(ADD, [1])
    con.execute("ROLLBACK")
    assert con.get("n") == 0


@pytest.mark.parametrize("is_script", [False, True])
def test_a_pipeline_of_prepared_calls_shares_messages_and_stops_at_its_error(con, monkeypatch, is_script):
    update = "UPDATE main SET value = value + 300 / ? WHERE key IN ('n', 'other')"
    divisors = [300] * 500 + [0] + [300] * 50
    calls = count(monkeypatch, PreparedStatements, "send_call")
    batches = count(monkeypatch, Conversation, "_load")
    con.execute("BEGIN")
    with pytest.raises(kvql.DataError, match="division by zero") as caught:
        if is_script:
            con.executescript(";".join([update.replace("?", str(one)) for one in divisors]))
        else:
            con.executemany(update, [[one] for one in divisors])
    assert caught.value.statement == 500
    assert caught.value.source[caught.value.span.start :].startswith("300 / " + ("0" if is_script else "?"))
    assert len(calls) > 400
    assert len(batches) < 40
    con.execute("ROLLBACK")
