"""Long requests: other clients get answers meanwhile, and the work stops when the client leaves."""

from __future__ import annotations

import asyncio
import contextlib
from typing import Any

import grpc
import pytest
from kvql_server.executor import Executor, Work
from kvql_server.frontends.grpc.request_queues import is_long
from kvql_server.frontends.shared import text_statements
from kvql_server.sql.expressions import Builder, Scope
from kvql_server.sql.expressions.library.like import Like

from kvql import errors
from kvql.errors import Error
from kvql.protocol.codec import encode_values
from kvql.v1 import kvql_pb2 as pb
from tests.memory import memory_below
from tests.server.busy import BusyStore, op, program, select
from tests.server.here import Here, metadata_of
from tests.server.support import PUT, UPDATE, UPSERT, error_of, get, put, write
from tests.servers import WAIT_S

MANY = 20_000


def text_of(statements: str, **fields: Any) -> pb.Request:
    return pb.Request(text=pb.TextCommand(text=statements), **fields)


class Counted:
    """Counts the requests that the executor has run."""

    def __init__(self, executor: Executor, monkeypatch: pytest.MonkeyPatch) -> None:
        self.count = 0
        real = executor.execute

        async def execute(*arguments: Any) -> Any:
            self.count += 1
            return await real(*arguments)

        monkeypatch.setattr(executor, "execute", execute)

    async def reach(self, count: int) -> None:
        while self.count < count:
            await asyncio.sleep(0.001)


# ── one text with many statements ─────────────────────────────────────────────────────────────────────────────────


@pytest.mark.long
@pytest.mark.parametrize("way", ["Execute", "Session"])
async def test_others_are_answered_while_a_long_text_runs(here: Here, monkeypatch: Any, way: str) -> None:
    ann, bob = await metadata_of(here.stub, "ann"), await metadata_of(here.stub, "bob")
    await here.stub.Execute(put([("a", 1)], "bobs"), metadata=bob)
    carried_out = Counted(here.service.executor, monkeypatch)
    request = text_of("SELECT 1;" * MANY, id=1)
    if way == "Execute":
        call = here.stub.Execute(request, metadata=ann)
    else:
        call = here.stub.Session(iter([pb.ClientBatch(requests=[request])]), metadata=ann)
    await carried_out.reach(1)
    for _ in range(5):
        reply = await here.stub.Execute(get("a", namespace="bobs"), metadata=bob)
        assert reply.responses[0].done.row_count == 1
    assert carried_out.count < MANY, "bob waited until all of ann's statements were carried out"
    call.cancel()  # ann disconnects
    while here.service._calls:
        await asyncio.sleep(0.001)
    count = carried_out.count
    await here.stub.Execute(get("a", namespace="bobs"), metadata=bob)
    assert carried_out.count == count + 1 < MANY


@pytest.mark.long
async def test_a_long_text_ends_with_the_server(here: Here, monkeypatch: Any) -> None:
    ann = await metadata_of(here.stub, "ann")
    carried_out = Counted(here.service.executor, monkeypatch)
    call = here.stub.Execute(text_of("SELECT 1;" * MANY), metadata=ann)
    await carried_out.reach(1)
    await here.server.stop(0)
    assert carried_out.count < MANY
    with pytest.raises(grpc.RpcError):
        await call


@pytest.mark.long
async def test_a_text_ends_with_its_deadline(here: Here, monkeypatch: Any) -> None:
    ann = await metadata_of(here.stub, "ann")
    request = text_of("SELECT 1;" * MANY, deadline_ms=1)
    with pytest.raises(grpc.RpcError) as failure:
        await here.stub.Execute(request, metadata=ann)
    assert error_of(failure.value).sqlstate == errors.CANCELLED


async def test_a_long_statement_ends_while_it_is_parsed(here: Here) -> None:
    """Parsing stops when the client leaves and when the deadline passes."""
    threads = here.service.scheduler.threads
    ann = await metadata_of(here.stub, "ann")
    long = "SELECT a" + ", a" * 1_000_000
    call = here.stub.Execute(text_of(long), metadata=ann)
    async with asyncio.timeout(WAIT_S):
        while not threads.busy:
            await asyncio.sleep(0.001)
        call.cancel()
        while threads.busy:
            await asyncio.sleep(0.001)
    with pytest.raises(grpc.RpcError) as failure:
        await here.stub.Execute(text_of(long, deadline_ms=50), metadata=ann)
    error = error_of(failure.value)
    assert (error.sqlstate, error.span) == (errors.CANCELLED, None)


async def test_a_text_has_a_limit_of_statements(here: Here, monkeypatch: Any) -> None:
    monkeypatch.setattr(text_statements, "STATEMENTS_MAX", 1_000)
    ann = await metadata_of(here.stub, "ann")
    with pytest.raises(grpc.RpcError) as failure:
        await here.stub.Execute(text_of("PUT a 1;" + "SELECT 1;" * 1_000), metadata=ann)
    error = error_of(failure.value)
    assert (error.sqlstate, error.message) == (
        errors.TOO_COMPLEX,
        "too many statements in one request (the limit is 1,000)",
    )
    assert error.span is not None and error.span.start == 8 + 9 * 999


async def test_the_answers_of_a_text_share_one_message(here: Here) -> None:
    """The statement whose answer does not fit fails."""
    ann = await metadata_of(here.stub, "ann")
    await here.stub.Execute(put([("a", "x" * 1_000_000)], "anns"), metadata=ann)
    with pytest.raises(grpc.RpcError) as failure:
        await here.stub.Execute(text_of("SELECT value FROM anns;" * 10), metadata=ann)
    error = error_of(failure.value)
    assert (error.sqlstate, error.statement) == (errors.TOO_COMPLEX, 4)


# ── a single row ──────────────────────────────────────────────────────────────────────────────────────────────────

REPLACED = [op("CONSTANT"), op("CONSTANT", argument=1), op("CONSTANT", argument=2), op("CALL", 3)]
"""Build the expression ``replace(?1, ?2, ?3)``."""


def replaced(length: int) -> pb.Expression:
    return program(REPLACED, "replace", constants=("a" * length, "a", "b" * length))


def searches(count: int) -> pb.Expression:
    """Build one expression that searches a long text for a long pattern ``count`` times."""
    steps = [op("CONSTANT"), op("CONSTANT", argument=1), op("LIKE")] * count + [op("OR", count)]
    return program(steps, constants=("a" * 500_000, "%" + "a_" * 2_500 + "b%"))


@pytest.mark.long
async def test_others_are_answered_while_one_row_is_computed(here: Here) -> None:
    ann, bob = await metadata_of(here.stub, "ann"), await metadata_of(here.stub, "bob")
    await here.stub.Execute(put([("a", 1)], "bobs"), metadata=bob)
    request = select(searches(10_000))
    request.select.from_session = False
    call = here.stub.Execute(request, metadata=ann)
    while not here.service._calls:
        await asyncio.sleep(0.001)
    for _ in range(5):
        await here.stub.Execute(get("a", namespace="bobs"), metadata=bob)
    assert not call.done()
    threads = here.service.scheduler.threads
    assert threads.busy == 1
    call.cancel()  # ann disconnects, and her thread must stop
    async with asyncio.timeout(WAIT_S):
        while threads.busy:
            await asyncio.sleep(0.001)


@pytest.mark.long
async def test_a_row_ends_with_its_deadline(here: Here) -> None:
    ann = await metadata_of(here.stub, "ann")
    request = select(searches(10_000))
    request.select.from_session, request.deadline_ms = False, 50
    with pytest.raises(grpc.RpcError) as failure:
        await here.stub.Execute(request, metadata=ann)
    assert error_of(failure.value).sqlstate == errors.CANCELLED


@pytest.mark.long
@pytest.mark.alone
def test_a_row_is_no_longer_than_a_message() -> None:
    store = BusyStore()
    request = select(*map(replaced, range(850, 1_150)))  # the row would have 300 MB; the request has 600 KB
    request.select.from_session = False
    with memory_below(60_000_000):
        error = store.refused(request)
    assert (error.sqlstate, error.message) == (errors.TOO_COMPLEX, "row is too large (the limit is 4,194,304 bytes)")


def wide(operand: str, *, differ: bool) -> list[str]:
    """Return 100 expressions of about 4 MB each."""
    return [f"replace({operand}, 'a', '{'b' * (4_000 - n * differ)}')" for n in range(100)]


@pytest.mark.long
@pytest.mark.alone
def test_a_wide_row_fails_before_it_takes_the_memory() -> None:
    """The cases share one process, because its start takes longest."""
    store = BusyStore()
    store.run("UPSERT k ?", [{"text": "a" * 1_000}])
    for statement in (
        "SELECT " + ", ".join(wide(f"'{'a' * 1_000}'", differ=False)),
        "SELECT " + ", ".join(wide("value.text", differ=False)) + " FROM t",
        "SELECT " + ", ".join(wide("value.text", differ=True)) + " FROM t",
        "DELETE FROM t WHERE key = 'k' RETURNING " + ", ".join(wide("value.text", differ=True)),
        "UPDATE t SET " + ", ".join(f"f{n} = {one}" for n, one in enumerate(wide("value.text", differ=True))),
    ):
        with memory_below(100_000_000):
            error = store.refused(statement)
        assert (error.sqlstate, error.message) == (
            errors.TOO_COMPLEX,
            "row is too large (the limit is 67,108,864 bytes)",
        )


@pytest.mark.long
def test_a_chain_of_constants_keeps_no_partial_result() -> None:
    terms = 4_000
    steps = [op("CONSTANT"), *[op("CONSTANT"), op("CONCAT")] * (terms - 1)]
    for check in (None, lambda: None):
        builder = Builder(Scope(), 0, 50_000, check=check)
        with contextlib.suppress(Error):  # refused if the result is for many rows
            builder.program(program(steps, constants=("x" * 60,)))
        assert sum(len(value) for value in builder.variables.values() if type(value) is str) < 1_000_000


@pytest.mark.long
def test_like_is_limited() -> None:
    pattern = "%" + "a_" * 20_000 + "b%"
    assert not Like(pattern).matches("a" * 100_000)
    with pytest.raises(Error) as caught:
        Like(pattern).matches("a" * 1_000_000)
    assert caught.value.sqlstate == errors.LIMIT
    assert Like("%" + "a" * 40_000 + "%").matches("a" * 1_000_000), "without _ it is quick"


# ── commands that name many keys ──────────────────────────────────────────────────────────────────────────────────

KEYS = [f"k{number}" for number in range(40_000)]
PAIRS = [(key, 1) for key in KEYS]


def many(kind: str) -> pb.Request:
    """Build a command that names all of ``KEYS``. Half of them exist."""
    match kind:
        case "GET each":
            return pb.Request(get=pb.GetCommand(keys=KEYS, each=True))
        case "HAS":
            return pb.Request(has=pb.HasCommand(keys=KEYS))
        case "PUT each":
            return pb.Request(write=write(PUT, PAIRS, each=True))
        case "UPDATE each":
            return pb.Request(write=write(UPDATE, PAIRS, each=True))
        case "DELETE":
            return pb.Request(delete=pb.DeleteCommand(keys=KEYS[:20_000]))
        case _:
            return pb.Request(write=write(UPSERT, PAIRS))


@pytest.mark.long
@pytest.mark.parametrize("kind", ["GET each", "HAS", "PUT each", "UPDATE each", "UPSERT", "DELETE"])
def test_a_command_of_many_keys_yields_to_others(kind: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kvql_server.request.scheduler.TURN_S", 0)  # now every check of the time yields
    request = many(kind)
    assert is_long(request)
    store, turns = BusyStore(), 0
    store.run(pb.Request(write=write(UPSERT, PAIRS[:20_000])))
    real = Work.turn

    async def turn(work: Work) -> None:
        nonlocal turns
        turns += 1
        await real(work)

    monkeypatch.setattr(Work, "turn", turn)
    result = store.run(request)
    assert turns >= len(request.delete.keys or KEYS) // 2_048
    match kind:
        case "GET each" | "UPDATE each":
            assert (result.completed, result.failed) == (20_000, 20_000)
            assert [e.statement for e in result.errors] == list(range(20_000, 20_100))
        case "PUT each":
            assert (result.completed, result.failed) == (20_000, 20_000)
            assert [e.statement for e in result.errors] == list(range(100))
        case "DELETE":
            assert result.row_count == 20_000
        case _:
            assert result.row_count == 40_000


@pytest.mark.long
def test_a_long_run_names_the_statement_that_failed() -> None:
    store = BusyStore()
    store.run("PUT k30000 0")
    error = store.refused(pb.Request(write=write(PUT, PAIRS, each=True), on_error=pb.ON_ERROR_STOP))
    assert (error.sqlstate, error.statement) == (errors.KEY_EXISTS, 30_000)
    assert store.rows("COUNT") == [(30_001,)]


_MANY = 3_000
_NAMES = [f"m{n}" for n in range(_MANY)]


@pytest.mark.parametrize(
    "request_",
    [
        pb.Request(has=pb.HasCommand(keys=_NAMES)),
        pb.Request(write=write(UPSERT, [(name, 1) for name in _NAMES])),
        pb.Request(
            write=write(UPSERT, [(name, program([op("CONSTANT")], constants=(1,))) for name in _NAMES], each=True)
        ),
        pb.Request(insert=pb.InsertCommand(values=encode_values([x for name in _NAMES for x in (name, 1)]), width=2)),
    ],
    ids=["HAS", "UPSERT", "expressions", "INSERT"],
)
def test_many_keys_and_values_are_decoded_in_a_thread(request_: pb.Request, monkeypatch: pytest.MonkeyPatch) -> None:
    store, real, calls = BusyStore(), Work.aside, 0
    store.run("CREATE NAMESPACE t")

    async def aside(work: Work, function: Any, *arguments: Any) -> Any:
        nonlocal calls
        calls += 1
        return await real(work, function, *arguments)

    monkeypatch.setattr(Work, "aside", aside)
    assert store.run(request_).row_count == _MANY
    assert calls
