"""Each user has a budget of memory. A user who uses it up gets an error, and other users notice nothing."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import suppress

import grpc
import pytest
from kvql_server.catalog.auth import Principal
from kvql_server.executor import Executor, Lane
from kvql_server.request.idempotency import count_stored
from kvql_server.request.sessions import Sessions

from kvql.v1 import kvql_pb2 as pb
from tests.server.attacks import EXECUTE
from tests.server.engines.oracle import Oracle
from tests.server.statements.admin.test_show_sessions import code, shown
from tests.server.support import (
    BEGIN,
    COMMIT,
    PUT,
    ROLLBACK,
    Session,
    Wire,
    act,
    command,
    error_of,
    get,
    put,
    request,
    write,
)
from tests.servers import Server, wait_until

MB = 1024 * 1024
LIMIT = 8 * MB


@pytest.fixture
def other(admin: Wire, wires: dict[str, Wire]) -> Iterator[Wire]:
    """Limit the memory of ``user``, and return the connection of another user, who has the namespace ``beside``."""
    wait_until(lambda: not shown(admin) and not shown(admin, "other"))
    admin.execute(command("ALTER USER user SET (memory = '8MB')"))
    wires["other"].execute(put([("a", 1), ("long", "x" * MB)], "beside"))
    yield wires["other"]
    admin.execute(command("ALTER USER user SET (memory = NULL)"))


def own(wire: Wire) -> int:
    """Return the memory of a user, as the user sees it."""
    return shown(wire)[0].user_memory


@pytest.fixture
def balanced(wires: dict[str, Wire]) -> Iterator[None]:
    """Check that everything that a test has taken from the budget of ``user`` is given back."""
    before = own(wires["user"])
    yield
    wait_until(lambda: own(wires["user"]) == before)


def sessions(wire: Wire, count: int) -> list[Session]:
    return [wire.session() for _ in range(count)]


def used(admin: Wire) -> int:
    return max([row.user_memory for row in shown(admin)], default=0)


def refusal(response: pb.Response) -> tuple[str, bool]:
    return response.error.sqlstate, "the memory limit for user" in response.error.message


@pytest.mark.long
@pytest.mark.usefixtures("balanced")
def test_open_transactions(admin: Wire, other: Wire, wires: dict[str, Wire]) -> None:
    one, two = sessions(wires["user"], 2)
    for lane in range(20):
        for session in (one, two):
            session.ask(act(BEGIN, id=100 + lane, lane=lane))
    answers = [
        session.ask(request("mine", id=200 + lane, lane=lane, write=write(PUT, [(f"k{lane}", "x" * MB)])))
        for lane in range(5)
        for session in (one, two)
    ]
    assert [code(answer) for answer in answers[:6]] == [""] * 6
    assert refusal(answers[-1]) == ("53400", True)
    assert 6 * MB < used(admin) <= LIMIT

    bystander = other.session()
    bystander.ask(act(BEGIN, id=1, lane=1))
    for number in range(10):
        assert not code(bystander.ask(put([(f"k{number}", "x" * MB)], "beside", id=2 + number, lane=1)))
    assert not code(bystander.ask(act(COMMIT, id=20, lane=1)))
    bystander.close()

    one.ask(act(ROLLBACK, id=300, lane=0))
    one.ask(act(BEGIN, id=301, lane=0))
    assert not code(one.ask(put([("again", "x" * MB)], "mine", id=302, lane=0)))
    two.close()
    wait_until(lambda: used(admin) < 5 * MB)
    one.close()


@pytest.mark.long
@pytest.mark.usefixtures("balanced")
def test_queries(admin: Wire, other: Wire, wires: dict[str, Wire]) -> None:
    """A window without partitions holds its rows, here 40 MB, until the client has read them."""
    admin.execute(command("ALTER USER user SET (memory = '64MB')"))
    for wire, name in ((wires["user"], "mine"), (other, "theirs")):
        for number in range(20):
            wire.execute(put([(f"k{number}", "a" * (MB - 1000))], name))
    first, second = sessions(wires["user"], 2)
    window = command(
        "SELECT first_value(replace(value, 'a', 'b')) OVER (), last_value(value) OVER () FROM mine", "mine", id=1
    )
    first.send(window)
    wait_until(lambda: used(admin) > 38 * MB)
    assert refusal(second.ask(window)) == ("53400", True)
    assert len(other.rows(command("SELECT key FROM theirs ORDER BY replace(value, 'a', 'b')", "theirs"))) == 20
    first.receive(1)
    assert len(first.rows_of(1)) == 20
    assert not code(second.ask(command("SELECT value FROM mine ORDER BY value", "mine", id=2)))
    wait_until(lambda: not used(admin))
    first.close()
    second.close()


@pytest.mark.long
def test_stored_results(admin: Wire, other: Wire, wires: dict[str, Wire]) -> None:
    user = wires["user"]
    admin.execute(command("ALTER USER user SET (memory = '1MB')"))
    user.execute(put([("k", "x" * 50_000)], "mine"))

    def update(wire: Wire, name: str, number: int) -> str:
        made = command(f"UPDATE {name} SET value = value WHERE key = 'k' RETURNING value", name)
        made.idempotency_key = f"{name}{number}".encode()
        try:
            wire.execute(made)
        except Exception as e:  # noqa: BLE001 - gRPC's error; the caller checks what it says
            return str(e)
        return ""

    outcomes = [update(user, "mine", number) for number in range(40)]
    stored = outcomes.index(next(filter(None, outcomes)))
    assert 15 < stored < 25
    assert "of 1,048,576 bytes in use" in outcomes[stored]
    assert not update(user, "mine", 0), "it returns the stored result"
    user.execute(put([("plain", 1)], "mine"))
    other.execute(put([("k", "x" * 50_000)], "theirs"))
    assert not any(update(other, "theirs", number) for number in range(40))


@pytest.mark.long
@pytest.mark.usefixtures("balanced")
def test_results_that_nobody_reads(admin: Wire, other: Wire, wires: dict[str, Wire]) -> None:
    for number in range(10):
        wires["user"].execute(put([(f"k{number}", "x" * (MB - 1000))], "mine"))
    silent = sessions(wires["user"], 6)
    for session in silent:
        before = used(admin)
        session.send(*[command("SELECT value FROM mine", "mine", id=id, lane=id) for id in range(1, 4)])
        with suppress(AssertionError):  # the sum need not rise: gRPC may take earlier answers meanwhile
            wait_until(lambda before=before: used(admin) > before or used(admin) > LIMIT * 3 // 4, 5)
        assert used(admin) <= LIMIT
        assert other.rows(get("a", namespace="beside")) == [("a", 1)]
    codes = {refusal(answer) for session in silent for answer in session.receive(1, 2, 3).values()}
    assert ("53400", True) in codes
    for session in silent:
        session.close()


@pytest.mark.long
async def test_answers_that_nobody_reads(
    admin: Wire, other: Wire, wires: dict[str, Wire], server: Server, balanced: None
) -> None:
    """The client accepts only the first 64 KiB of each answer of 3 MB."""
    admin.execute(command("ALTER USER user SET (memory = '64MB')"))
    user, small = wires["user"], [("grpc.http2.lookahead_bytes", 65_535), ("grpc.http2.bdp_probe", 0)]
    for number in range(3):
        user.execute(put([(f"k{number}", "x" * 1_000_000)], "large"))
    credentials = grpc.ssl_channel_credentials(server.ca.read_bytes())
    options = [("grpc.use_local_subchannel_pool", 1), *small]
    async with grpc.aio.secure_channel(f"localhost:{server.port}", credentials, options) as channel:
        ask = channel.unary_stream(EXECUTE, pb.Request.SerializeToString, pb.ExecuteReply.FromString)
        calls = [ask(command("SELECT value FROM large", "large"), metadata=user.metadata()) for _ in range(60)]
        await asyncio.to_thread(wait_until, lambda: own(user) > 50 * MB)
        assert await asyncio.to_thread(other.rows, get("a", namespace="beside")) == [("a", 1)]
        codes = set()
        for call in calls:
            try:
                codes.add("ok" if await call.read() else "nothing")
            except grpc.aio.AioRpcError as e:
                codes.add(error_of(e).sqlstate)
        assert codes == {"ok", "53400"}


async def test_stored_results_count_after_a_restart() -> None:
    engine, before, after, users = Oracle(), Sessions(LIMIT), Sessions(LIMIT), ("ann", "bob")
    executor = Executor(engine)
    for name in users:
        stored = command("UPSERT a 1")
        stored.idempotency_key = name.encode()
        lane = Lane("mine", account=before.account(name))
        await executor.execute(stored, lane, Principal(name, local=True), executor.work())
    await count_stored(engine, after)
    assert [after.account(name).used for name in users] == [before.account(name).used for name in users]
    assert after.account("ann").used > 200
