"""A query with ``may_hand_over`` is answered in the session if its result is small, and by a ticket otherwise."""

import asyncio
from types import SimpleNamespace

import pytest
from kvql_server.executor import Lane, Pages, Work
from kvql_server.frontends.grpc import hand_over
from kvql_server.frontends.grpc.hand_over import ParkedQueries, StartedQuery, claim

from kvql.protocol.codec import decode_rows
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from tests.server.support import BEGIN, act, command, put

ROWS = 3000


@pytest.fixture
def session(admin):
    admin.execute(put([(f"k{n:04}", n) for n in range(ROWS)], "t"))
    made = admin.session()
    yield made
    made.close()


def query(text, **fields):
    return command(text, may_hand_over=True, **{"id": 1, **fields})


def select(wire, text, ticket):
    responses = wire.stub.Select(command(text, ticket=ticket), metadata=wire.metadata())
    return [row for response in responses if response.HasField("rows") for row in decode_rows(response.rows)]


@pytest.mark.long
@pytest.mark.parametrize("count", [0, 1, 2, 2048])
def test_a_small_result_is_one_response(session, count):
    response = session.ask(query(f"SELECT value WHERE value < {count}"))
    assert session.responses == [response] and not response.ticket
    assert response.done.row_count == count
    assert session.rows_of(1) == [(n,) for n in range(count)]


@pytest.mark.long
def test_a_large_result_continues_in_its_snapshot(admin, session):
    response = session.ask(query("SELECT value"))
    assert response.ticket and not response.HasField("rows")
    admin.execute(command("DELETE FROM t WHERE value >= 10"))
    assert select(admin, "SELECT value", response.ticket) == [(n,) for n in range(ROWS)]
    # a ticket works once; after that, the query is executed again
    assert len(select(admin, "SELECT value", response.ticket)) == 10


@pytest.mark.long
def test_a_few_large_rows_are_a_large_result(session):
    assert session.ask(query("SELECT repeat('x', 100000) WHERE value < 3")).ticket


@pytest.mark.long
def test_cancelling_the_request_ends_a_parked_query(admin, session):
    ticket = session.ask(query("SELECT value")).ticket
    session.send(command("DELETE FROM t WHERE value >= 10", id=2), cancel=[1])
    session.receive(2)
    assert len(select(admin, "SELECT value", ticket)) == 10


@pytest.mark.long
def test_the_query_is_outside_the_transaction_of_its_lane(session):
    session.send(act(BEGIN, id=1), put([("new", -1)], "t", id=2))
    session.receive(1, 2)
    assert session.ask(query("SELECT key WHERE value < 0", id=3)).done.row_count == 0
    assert session.ask(query("SELECT 1 / value", id=4, on_error=pb.ON_ERROR_STOP)).error.sqlstate == "22012"
    assert session.ask(command("SELECT key WHERE value < 0", id=5)).done.row_count == 1


@pytest.mark.long
def test_only_queries_can_be_handed_over(session):
    assert session.ask(query("PUT a 1")).error.sqlstate == "0A000"
    assert session.ask(query("SELECT value", id=2, standalone=True)).error.sqlstate == "0A000"


def started(*pages):
    """Return a query of the user ann, and an object that shows whether its snapshot is open."""

    async def produce():
        for page in pages:
            yield page

    snapshot = SimpleNamespace(is_open=True)
    work = Work(60)
    work.user = "ann"
    rows = Pages(produce(), lambda: setattr(snapshot, "is_open", False))
    return StartedQuery(Result(rows=rows), Lane(), work), snapshot


async def test_only_its_user_can_claim_a_query():
    tickets = {}
    parked, _ = started()
    ticket = ParkedQueries(tickets).park(1, parked)
    assert claim(tickets, ticket, "bob") is None
    assert claim(tickets, ticket, "ann") is parked and not tickets


async def test_a_query_that_nobody_claims_releases_its_snapshot(monkeypatch):
    monkeypatch.setattr(hand_over, "PARKED_S", 0)
    tickets = {}
    parked, snapshot = started([(1,)])
    ParkedQueries(tickets).park(1, parked)
    async with asyncio.timeout(10):
        while snapshot.is_open:
            await asyncio.sleep(0)
    assert not tickets


@pytest.mark.parametrize(("first_rows_s", "is_small"), [(60, True), (-1, False)])
async def test_a_slow_scan_does_not_hold_back_its_first_rows(monkeypatch, first_rows_s, is_small):
    monkeypatch.setattr(hand_over, "FIRST_ROWS_S", first_rows_s)
    scan, _ = started([(1,)], [], [(2,)], [(3,)])
    assert await scan.read_if_small(1000) is is_small
    assert [row async for page in scan.pages() for row in page] == [(1,), (2,), (3,)]
