"""Limits of a session: how many requests may run at once, and what happens to further ones."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from kvql.v1 import kvql_pb2 as pb
from tests.server.support import BEGIN, COMMIT, ROLLBACK, Session, Wire, act, get, put, request
from tests.servers import Server

STOP = pb.ON_ERROR_STOP
IN_FLIGHT = 2


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    folder: Path = tmp_path_factory.mktemp("limits")
    settings = folder / "settings.toml"
    settings.write_text(f"requests_in_flight_max = {IN_FLIGHT}\n")
    made = Server(folder / "server", engine="memory", arguments=("--config", str(settings))).start()
    yield made
    made.stop()


@pytest.fixture
def session(admin: Wire) -> Iterator[Session]:
    admin.execute(put([("k", 0)]))
    made = admin.session()
    yield made
    made.close()


def text(statement: str, **fields: int) -> pb.Request:
    return request(text=pb.TextCommand(text=statement), **fields)


def watch(session: Session, id: int) -> None:
    """Build a request that does not end."""
    session.send(request(id=id, lane=id, watch=pb.WatchCommand()))


def outcome(response: pb.Response) -> str:
    return response.error.sqlstate if response.WhichOneof("outcome") == "error" else "ok"


@pytest.mark.guarantee("rollback")
@pytest.mark.long
def test_a_transaction_with_a_refused_statement_does_not_commit(session: Session) -> None:
    for id in range(1, IN_FLIGHT + 1):
        watch(session, id)
    session.send(
        act(BEGIN, id=11, lane=9),
        put([("a", 1)], id=12, lane=9),
        text("PUT b 1", id=13, lane=9),
        act(COMMIT, id=14, lane=9),
        act(ROLLBACK, id=15, lane=9),
    )
    answers = session.receive(11, 12, 13, 14, 15)
    assert [outcome(answers[id]) for id in range(11, 16)] == ["ok", "ok", "53400", "25P02", "ok"]
    assert outcome(session.ask(get("a", id=16, lane=9))) == "02000"


def test_a_waiting_transaction_fails_if_a_later_statement_is_refused(session: Session) -> None:
    """BEGIN is still waiting in its lane when a later statement is refused."""
    watch(session, 1)
    session.send(text("BEGIN", id=11, lane=9), text("PUT b 1", id=12, lane=9), text("PUT c 1", id=13, lane=9))
    answers = session.receive(11, 12, 13)
    assert [outcome(answers[id]) for id in (11, 12, 13)] == ["ok", "53400", "53400"]
    session.send(act(COMMIT, id=14, lane=9), act(ROLLBACK, id=15, lane=9))
    answers = session.receive(14, 15)
    assert [outcome(answers[id]) for id in (14, 15)] == ["25P02", "ok"]


def test_a_lane_stops_at_refused_requests(session: Session) -> None:
    for id in range(1, IN_FLIGHT + 1):
        watch(session, id)
    session.send(text("PUT a 1", id=11, lane=9, on_error=STOP), put([("b", 1)], id=12, lane=9, on_error=STOP))
    answers = session.receive(11, 12)
    assert [outcome(answers[id]) for id in (11, 12)] == ["53400", "57014"]
    session.send(put([("b", 1)], id=13, lane=9, on_error=STOP), error_seen=[9])
    assert outcome(session.receive(13)[13]) == "ok"


def test_an_id_cannot_be_reused_during_its_request(session: Session) -> None:
    """With equal ids, nobody could tell which request an answer belongs to."""
    session.send(text("COUNT", id=11, lane=9), text("COUNT", id=11, lane=8))
    session.send(put([("b", 1)], id=12, lane=7))
    session.receive(12)
    outcomes = [outcome(response) for response in session.finish() if response.id == 11 and response.last]
    assert sorted(outcomes) == ["22023", "ok"]


@pytest.mark.long
def test_the_server_waits_for_a_client_that_does_not_read(admin: Wire, session: Session) -> None:
    """Requests of four megabytes can ask for gigabytes of answers."""
    admin.execute(put([("big", "x" * 2**20)]))
    session.send(*[get("big", id=id, lane=1) for id in range(1, 201)], put([("behind", 1)], id=201, lane=2))
    session.receive(1)
    for _ in range(200):  # the client reads no more, while the server has a round for each of its requests
        assert admin.refusal(get("behind")).sqlstate == "02000"
    answers = session.receive(*range(1, 202))
    assert {outcome(answer) for answer in answers.values()} == {"ok"}
    assert outcome(session.ask(get("behind", id=202, lane=1))) == "ok"


def test_short_requests_behind_a_small_run_are_not_in_flight(session: Session) -> None:
    """The run waits for a turn, but the session reads on only after it."""
    run = put([(f"r{n}", n) for n in range(64)], id=1)
    run.write.each = True
    del run.write.statement_sizes[:]
    ids = range(2, 10 * IN_FLIGHT)
    session.send(run, *[get("r7", id=id) for id in ids])
    assert {outcome(answer) for answer in session.receive(1, *ids).values()} == {"ok"}
