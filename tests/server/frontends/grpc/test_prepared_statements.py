"""A repeated statement is prepared once per session, and then behaves like the full request."""

import asyncio
from datetime import UTC, datetime, timedelta
from decimal import Decimal

import pytest
from kvql_server.engines import opening
from kvql_server.frontends.grpc import large_messages, prepared
from kvql_server.frontends.grpc.session import Session
from kvql_server.system.clock import SystemClock

import kvql
import kvql.aio
from kvql import errors
from kvql.protocol.codec import encode_values
from kvql.protocol.parameter_slots import PREPARED_MAX
from kvql.v1 import kvql_pb2 as pb
from tests.server.here import metadata_of, serving
from tests.servers import until

WARM = 6


@pytest.fixture
def calls(monkeypatch):
    """The statement numbers of the calls that the server has received."""
    seen = []
    bind = prepared.SessionStatements.bind

    def counted(self, call):
        seen.append(call.prepared)
        return bind(self, call)

    monkeypatch.setattr(prepared.SessionStatements, "bind", counted)
    return seen


@pytest.fixture(params=["general path", "fast path"])
async def here(request, tmp_path):
    engine = opening.in_folder(str(tmp_path / "data"), SystemClock()) if request.param == "fast path" else None
    async with serving("admin", "bob", engine=engine) as here:
        yield here


def connect(here, user):
    return kvql.aio.connect(
        f"kvql://{user}@127.0.0.1:{here.port}/main", password="word", insecure=True, autocommit=True
    )


@pytest.fixture
async def con(here):
    async with await connect(here, "admin") as con:
        await con.execute("CREATE TABLE t (id integer PRIMARY KEY, n integer)")
        await con.execute("INSERT INTO t VALUES (1, 0)")
        yield con


async def rows(con, text, *parameters):
    return await (await con.execute(text, parameters)).fetchall()


async def test_parameter_types(con, calls):
    values = ["é", "", 0, -7, 1.5, True, None, b"\0", Decimal("1.50"), datetime(2026, 1, 2, tzinfo=UTC), {"a": [1]}]
    for value in [*values, "x" * 100_000] * 3:
        [(found,)] = await rows(con, "SELECT ? AS v", value)
        assert (type(found), found) == (type(value), value)
    assert len(calls) >= 2 * len(values)
    assert len(set(calls)) == 1


@pytest.mark.guarantee("retries")
async def test_definitions_and_privileges_are_checked_each_time(here, con, calls):
    select = "SELECT * FROM t WHERE id = ?"
    await con.execute("GRANT READ ON NAMESPACE t TO bob")
    async with await connect(here, "bob") as bob:
        for _ in range(WARM):
            assert await rows(bob, select, 1) == [(1, 0)]
        calls.clear()
        await con.execute("ALTER TABLE t RENAME COLUMN n TO m")
        for _ in range(2):
            assert [column[0] for column in (await bob.execute(select, [1])).description] == ["id", "m"]
        await con.execute("REVOKE READ ON NAMESPACE t FROM bob")
        with pytest.raises(kvql.Error) as by_number:
            await bob.execute(select, [1])
        with pytest.raises(kvql.Error) as in_full:
            await bob.execute("SELECT * FROM t WHERE id = 1")
        assert (by_number.value.sqlstate, by_number.value.message) == (in_full.value.sqlstate, in_full.value.message)
    assert len(calls) == 3


@pytest.mark.guarantee("retries")
async def test_a_write_whose_answer_is_lost_is_applied_once(con, calls, monkeypatch):
    update = "UPDATE t SET n = n + ? WHERE id = 1 RETURNING n"
    for _ in range(WARM):
        await rows(con, update, 1)
    answer = Session._answer

    async def lose(self, *_):
        monkeypatch.setattr(Session, "_answer", answer)
        self.end(errors.error(errors.CONNECTION_LOST, "cut"))

    monkeypatch.setattr(Session, "_answer", lose)
    for total in range(WARM + 1, 2 * WARM):
        assert await rows(con, update, 1) == [(total,)]
    assert len(set(calls)) == 2, "each of the two sessions prepares the statement"


async def test_a_server_that_confirms_nothing_gets_full_requests(con, calls, monkeypatch):
    monkeypatch.setattr(prepared, "USER_BYTES_MAX", 0)
    for number in range(WARM):
        assert await rows(con, "SELECT ? + 1", number) == [(number + 1,)]
    assert not calls


async def test_old_statements_make_room_for_new_ones(con, calls, monkeypatch):
    monkeypatch.setattr(prepared, "PREPARED_MAX", 2)
    monkeypatch.setattr("kvql.transport.prepared.PREPARED_MAX", 2)
    for step in range(5):
        for number in range(WARM):
            assert await rows(con, f"SELECT ? + {step}", number) == [(number + step,)]
    assert len(set(calls)) == 5


async def test_a_cycle_of_too_many_statements_rarely_prepares_one(con, calls, monkeypatch):
    monkeypatch.setattr("kvql.transport.prepared.PREPARED_MAX", 2)
    definitions = []
    prepare = prepared.SessionStatements.prepare

    def counted(self, definition):
        definitions.append(definition.prepared)
        return prepare(self, definition)

    monkeypatch.setattr(prepared.SessionStatements, "prepare", counted)
    for number in range(20):
        for step in range(5):
            assert await rows(con, f"SELECT ? + {step}", number) == [(number + step,)]
    assert len(definitions) < 20
    for number in range(50):
        await rows(con, "SELECT ? * 2", number)
    assert calls[-1] == definitions[-1], "a frequent statement is still prepared"


async def test_the_limit_and_invalid_calls(here):
    session = here.stub.Session(metadata=await metadata_of(here.stub, "admin"))
    get = {"namespace": "main", "get": {"keys": ["?"]}, "placeholders": ["get.keys.0"]}
    await session.write(pb.ClientBatch(prepare=[pb.Request(prepared=n + 1, **get) for n in range(PREPARED_MAX + 1)]))
    assert len((await session.read()).prepared) == PREPARED_MAX
    for number, values in [(PREPARED_MAX + 1, ["a"]), (1, []), (1, ["a", "b"]), (1, [5])]:
        call = pb.Request(id=1, prepared=number, parameters=encode_values(values))
        await session.write(pb.ClientBatch(requests=[call]))
        assert (await session.read()).responses[0].error.sqlstate == errors.INVALID
    session.cancel()


def test_a_large_message_is_never_split_inside_a_definition():
    sent = [pb.Request(prepared=n, namespace="main", get={"keys": ["k" * n]}) for n in range(4060, 4120)]
    received = []
    for batch in large_messages.batches(pb.ClientBatch(prepare=sent).SerializeToString()):
        if batch is not None:
            received += [definition.SerializeToString() for definition in batch.prepare]
    assert received == [definition.SerializeToString() for definition in sent]


async def test_parameters_among_constants_of_other_types(con, calls):
    select = "SELECT concat(1.5, 'a', ?, 7, TRUE::int, ?, 'z') FROM t LIMIT 1"
    for first, second in [("b", 8)] * WARM + [("c", 9), (1, "d"), ("e", "f"), ("", 0)]:
        assert await rows(con, select, first, second) == [(f"1.5a{first}71{second}z",)]
    assert len(calls) > 4


async def test_a_limit_as_parameter_and_a_large_result(con, calls):
    select = "SELECT i, repeat('x', 2000) FROM generate_series(?, 3000) AS i LIMIT ?"
    for limit in [1] * WARM + [0, 2, 2000, 1]:
        assert [row[0] for row in await rows(con, select, 5, limit)] == list(range(5, 5 + limit))
    assert len(calls) > 4


async def test_a_blocking_client_stores_every_type(here, calls):
    values = ["a", "", 0, -7, 1.5, False, b"\0", Decimal("1.50"), datetime(2026, 1, 2, tzinfo=UTC), {"a": [1]}] * 3

    def store_and_read():
        url = f"kvql://admin@127.0.0.1:{here.port}/main"
        with kvql.connect(url, password="word", insecure=True, autocommit=True) as con:
            for number, value in enumerate(values):
                con.execute("UPSERT ? ? TTL ?", [f"k{number}", value, timedelta(hours=1)])
            return [con.get(f"k{number}") for number in range(len(values) + 1)]

    assert repr(await asyncio.to_thread(store_and_read)) == repr([*values, None])
    assert len(set(calls)) == 2


async def test_calls_belong_to_the_open_transaction(here, con, calls):
    update = "UPDATE t SET n = n + 10 / ? WHERE id = 1 RETURNING n"
    for _ in range(WARM):
        await rows(con, update, 10)
    calls.clear()

    async def fail_halfway():
        async with con.transaction() as tx:
            assert await rows(tx, update, 1) == [(WARM + 10,)]
            with pytest.raises(kvql.DataError):
                await rows(tx, update, 0)
            await rows(tx, update, 1)

    with pytest.raises(kvql.Error) as caught:
        await fail_halfway()
    assert caught.value.sqlstate == errors.TRANSACTION_ABORTED
    async with await connect(here, "admin") as other:
        async with con.transaction() as tx:
            await rows(tx, update, 5)
            assert await rows(other, "SELECT n FROM t") == [(WARM,)]
        assert await rows(other, "SELECT n FROM t") == [(WARM + 2,)]
    assert len(calls) == 4


async def test_a_timeout_applies_to_its_own_call_only(con, calls, monkeypatch):
    deadlines = []
    accept = Session._accept

    async def noted(self, request, *more, **options):
        await accept(self, request, *more, **options)
        deadlines.append(request.deadline_ms)

    count = "SELECT count(*) FROM generate_series(1, ?) AS a, generate_series(1, ?) AS b WHERE a + b > 0"
    for _ in range(WARM):
        await con.execute(count, [1, 1], timeout=50)
    calls.clear()
    monkeypatch.setattr(Session, "_accept", noted)
    with pytest.raises(kvql.Error) as caught:
        await con.execute(count, [100_000, 100_000], timeout=0.05)
    assert caught.value.sqlstate == errors.CANCELLED
    assert await rows(con, count, 2, 2) == [(4,)]
    assert deadlines == [50, 0]
    assert len(calls) == 2


async def test_a_cancelled_pop_puts_its_item_back_under_the_right_key(con, calls, monkeypatch):
    for number in range(WARM + 1):
        await con.execute(f"PUSH q {number}")
    for _ in range(WARM):
        await rows(con, "POP ?", "q")
    assert calls
    answer = Session._answer

    async def cancel_first(*arguments):
        monkeypatch.setattr(Session, "_answer", answer)
        popping.cancel()
        await answer(*arguments)

    monkeypatch.setattr(Session, "_answer", cancel_first)
    popping = asyncio.create_task(rows(con, "POP ?", "q"))
    with pytest.raises(asyncio.CancelledError):
        await popping
    assert (await rows(con, "POP q WAIT 30s"))[0][-1] == WARM


async def test_queued_calls_with_long_parameters_fit_in_the_memory_limit(here, con, calls, monkeypatch):
    tasks = 20
    run_lane = Session._run_lane

    async def start_when_all_are_queued(*arguments):
        await until(lambda: len(calls) >= tasks)
        await run_lane(*arguments)

    update = "UPDATE t SET n = n + length(?) WHERE id = 1"
    await con.execute("GRANT READ, WRITE ON NAMESPACE t TO bob")
    await con.execute("ALTER USER bob SET (memory = '4MB')")
    async with await connect(here, "bob") as bob:
        for _ in range(WARM):
            await bob.execute(update, [""])
        calls.clear()
        async with con.transaction() as tx:
            await rows(tx, "SELECT n FROM t WHERE id = 1 FOR UPDATE")  # so that no update runs immediately
            monkeypatch.setattr(Session, "_run_lane", start_when_all_are_queued)
            updates = asyncio.gather(*[bob.execute(update, ["x" * 4000]) for _ in range(tasks)])
            await until(lambda: len(calls) >= tasks)
        await updates
    assert await rows(con, "SELECT n FROM t") == [(tasks * 4000,)]
