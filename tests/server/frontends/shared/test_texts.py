"""Clients without a parser send statements as text. No mistake of such a client may double a write or lose one."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import grpc
import pytest

from kvql import __version__
from kvql.protocol.codec import decode_rows, encode_values
from kvql.v1 import kvql_pb2 as pb
from tests.server.here import Here, metadata_of
from tests.server.support import BEGIN, Session, Wire, act, get, put, refused, request
from tests.servers import WAIT_S, Server

ADD = "UPDATE shop SET value = value + 1 WHERE key = 'a'"


def text(statements: str, *parameters: Any, **fields: Any) -> pb.Request:
    return request(text=pb.TextCommand(text=statements, parameters=encode_values(parameters)), **fields)


@pytest.fixture
def one(admin: Wire) -> Wire:
    """Create the pair a = 1."""
    admin.execute(put([("a", 1)]))
    return admin


@pytest.fixture
def session(one: Wire) -> Iterator[Session]:
    made = one.session()
    yield made
    made.close()


def value(wire: Wire, key: str = "a") -> Any:
    return wire.rows(get(key))[0][1]


# ── repeat keys ───────────────────────────────────────────────────────────────────────────────────────────────────


def repeated(statements: str, sequence: int, key: bytes = b"key", **fields: Any) -> pb.Request:
    return text(statements, repeat_key=key, repeat_sequence=sequence, **fields)


@pytest.mark.long
def test_a_repeated_text_is_carried_out_once(one: Wire) -> None:
    first = one.execute(repeated(ADD, 5))
    assert one.execute(repeated(ADD, 5)) == first
    assert value(one) == 2
    one.execute(repeated(ADD, 6))
    assert value(one) == 3
    assert one.refusal(repeated(ADD, 5)).sqlstate == "22023", "only the newest is kept"
    error = one.refusal(repeated("PUT b 1", 6))
    assert error.sqlstate == "22023" and "another request" in error.message
    assert value(one) == 3


def test_a_repeat_key_needs_a_single_statement(one: Wire, session: Session) -> None:
    for statements in (f"{ADD}; {ADD}", f"BEGIN; {ADD}; COMMIT", f"SELECT 1; {ADD}"):
        assert one.refusal(repeated(statements, 7)).sqlstate == "0A000"
        assert session.ask(repeated(statements, 7, id=1)).error.sqlstate == "0A000"
    assert value(one) == 1


@pytest.mark.guarantee("retries")
@pytest.mark.long
def test_a_lost_answer_after_a_restart(tmp_path: Path) -> None:
    server = Server(tmp_path / "server").start()
    try:
        wire = Wire(server)
        wire.execute(put([("a", 1)]))
        with server.connect() as connection:
            connection.execute("VACUUM")
        first = wire.execute(repeated(ADD, 1))
        wire.close()
        server.kill()
        server.start()
        wire = Wire(server)
        assert wire.execute(repeated(ADD, 1)) == first
        assert value(wire) == 2
        wire.close()
    finally:
        server.stop()


# ── transactions in a single call ─────────────────────────────────────────────────────────────────────────────────


@pytest.mark.guarantee("retries")
@pytest.mark.parametrize("statements", [
    "BEGIN", "BEGIN READ ONLY", "BEGIN; UPSERT a 2", "UPSERT a 2; BEGIN; UPSERT a 3", "BEGIN; SAVEPOINT s; UPSERT a 2",
    "BEGIN; UPSERT a 2; SAVEPOINT s; ROLLBACK TO s", "BEGIN; UPSERT a 2; SAVEPOINT s; RELEASE s", "COMMIT", "ROLLBACK",
    "BEGIN; UPSERT a 2; COMMIT; BEGIN", "UPSERT a 2; COMMIT", "BEGIN; BEGIN; UPSERT a 2", "UPSERT a 2; SAVEPOINT s",
])  # fmt: skip
def test_execute_refuses_a_part_of_a_transaction(one: Wire, session: Session, statements: str) -> None:
    """Otherwise Execute would report success, and keep nothing."""
    error = one.refusal(text(statements))
    assert error.sqlstate == "0A000" and "transaction" in error.message and error.span is not None
    answer = session.ask(text(statements, id=1, standalone=True))
    assert (answer.error.sqlstate, answer.error.message) == ("0A000", error.message)
    assert value(one) == 1, "nothing was carried out"


def test_execute_accepts_whole_transactions(one: Wire) -> None:
    one.execute(text(f"BEGIN; {ADD}; COMMIT; {ADD}; BEGIN; {ADD}; ROLLBACK; USE shop; {ADD}"))
    assert value(one) == 4


def test_a_commit_may_ask_for_its_outcome(session: Session, one: Wire) -> None:
    """After a lost connection, a client asks whether its transaction was committed."""
    session.ask(text(f"BEGIN; {ADD}", id=1))
    first = session.ask(repeated("COMMIT", 1, b"commit", id=2))
    assert one.execute(repeated("COMMIT", 1, b"commit")).responses[0].done.revision == first.done.revision
    assert one.refusal(repeated("COMMIT", 2, b"commit")).sqlstate == "25P01"


# ── callers that share a lane ─────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.guarantee("retries")
def test_a_standalone_text_does_not_join_a_transaction(session: Session, one: Wire) -> None:
    session.ask(text("BEGIN; PUT mine 1", id=1))
    assert session.ask(text("PUT yours 1", id=2, standalone=True)).done.transaction == pb.TRANSACTION_STATE_NONE
    assert session.ask(text("GET mine", id=3, standalone=True)).error.sqlstate == "02000"
    session.ask(put([("typed", 1)], id=4, standalone=True))
    assert one.rows(text("SHOW KEYS")) == [("a",), ("typed",), ("yours",)]
    for number, statements in enumerate(("ROLLBACK", "COMMIT", "oops", "PUT a 1", "BEGIN; PUT a 1; COMMIT"), 5):
        assert session.ask(text(statements, id=number, standalone=True)).HasField("error")
    assert session.ask(text("COMMIT", id=10)).done.revision, "the errors of others have not ended the transaction"
    assert value(one, "mine") == 1


def test_a_standalone_text_leaves_nothing_for_the_next(session: Session) -> None:
    use = request(id=3, use=pb.UseCommand(namespace="other"))
    for command in (text("USE other", id=1), text("PUT b 1; USE other; PUT b 2", id=2), use, act(BEGIN, id=4)):
        command.standalone = True
        assert session.ask(command).error.sqlstate == "0A000"
    assert session.ask(text("PUT b 1", id=5)).done.transaction == pb.TRANSACTION_STATE_NONE
    session.ask(text("USE other", id=6))
    alone = text("SHOW KEYS", id=7, namespace="", standalone=True)
    assert session.ask(alone).error.sqlstate == "3F000", "the USE of another caller"


# ── Select ────────────────────────────────────────────────────────────────────────────────────────────────────────


def select(wire: Wire, statements: pb.Request) -> list[tuple[Any, ...]]:
    answers = wire.stub.Select(statements, metadata=wire.metadata(), timeout=WAIT_S)
    return [row for answer in answers if answer.HasField("rows") for row in decode_rows(answer.rows)]


def test_select_accepts_texts(one: Wire) -> None:
    assert select(one, text("SELECT value + ? FROM shop", 1)) == [(2,)]
    assert select(one, text("GET a")) == [("a", 1)]
    assert select(one, text("EXPLAIN SELECT * FROM shop"))
    for statements in ("UPSERT a 2", "GET a; GET a", "BEGIN", "WATCH", "EXPLAIN ANALYZE UPSERT a 2", "USE shop"):
        assert refused(lambda s=statements: select(one, text(s))).sqlstate == "0A000"
    assert value(one) == 1


def test_errors_of_select_have_their_position(one: Wire) -> None:
    one.execute(put([(f"k{n:05}", n) for n in range(6_000)]))
    late = "SELECT 'é𝄞', 1 / (5999 - value) FROM shop WHERE key ^= 'k'"
    for statements, wrong in (("SELECT nope(1)", "nope(1)"), ("SELCT 1", "SELCT"), (late, "1 / (5999 - value)")):
        error = refused(lambda s=statements: select(one, text(s)))
        assert error.span is not None and statements[slice(*error.span)] == wrong


# ── errors ────────────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize(("statements", "kept"), [
    ("SELECT 1 / 0; PUT b 1", 0), ("PUT b 1; PUT b 1; PUT c 1", 1), ("PUT b 1; BEGIN; PUT c 1; PUT b 1; COMMIT", 1),
    ("BEGIN; PUT b 1; COMMIT; PUT b 1", 3), ("GET a; SELCT 1", 0), ("GET a; PUT b 1; SELECT 1 / (value - 1)", 2),
])  # fmt: skip
def test_execute_reports_every_error_as_a_status(one: Wire, statements: str, kept: int) -> None:
    error = one.refusal(text(statements))
    assert error.statement == kept
    assert one.rows(text("COUNT")) == [(2 if "PUT b 1" in statements.split("; ")[:kept] else 1,)]


def sqlstate_of(call: Any) -> str:
    with pytest.raises(grpc.RpcError) as failure:
        call()
    return str(dict(failure.value.trailing_metadata())["kvql-sqlstate"])


def test_every_method_sends_the_sqlstate_as_metadata(one: Wire) -> None:
    stub, options = one.stub, {"metadata": one.metadata(), "timeout": WAIT_S}
    assert sqlstate_of(lambda: stub.Login(pb.LoginRequest(user="admin", password="x"))) == "28P01"
    assert sqlstate_of(lambda: stub.Refresh(pb.RefreshRequest(refresh_token="x"))) == "28000"
    assert sqlstate_of(lambda: stub.Execute(text("SELECT 1 / 0"), **options)) == "22012"
    assert sqlstate_of(lambda: list(stub.Select(text("SELECT 1 / 0"), **options))) == "22012"
    assert sqlstate_of(lambda: list(stub.Watch(text("GET a"), **options))) == "0A000"
    assert sqlstate_of(lambda: list(stub.Session(iter([pb.ClientBatch(access_token="x")]), **options))) == "28000"


def test_a_session_says_which_statement_failed(session: Session) -> None:
    answer = session.ask(text("GET a; GET a; GET b; GET a", id=1))
    assert (answer.error.sqlstate, answer.statement) == ("02000", 2)


@pytest.mark.parametrize(("statement", "parameters"), [
    ("GET ?", [7]), ("PUT b 1 TTL ?", [60]), ("GET ?", []), ("GET :name", ["a"]), ("GET a", ["b"]),
])  # fmt: skip
def test_hints_name_no_type_of_python(one: Wire, statement: str, parameters: list[Any]) -> None:
    error = one.refusal(text(statement, *parameters))
    assert error.hint
    assert not {"str", "str(…)", "timedelta", "dict", "dict:", "list", "int", "None,"} & set(error.hint.split())


def test_a_text_can_ask_for_the_expiry(one: Wire) -> None:
    assert one.rows(text("GET a", tell_expiry=True)) == [("a", 1, None)]


# ── the login ─────────────────────────────────────────────────────────────────────────────────────────────────────


def test_the_login_says_what_the_server_can_do(one: Wire) -> None:
    refreshed = one.stub.Refresh(pb.RefreshRequest(refresh_token=one.tokens.refresh_token), timeout=WAIT_S)
    one.tokens = refreshed
    assert refreshed.server_version == __version__
    assert {"repeat_text", "select_text", "standalone"} <= set(refreshed.features)
    assert not refreshed.servers


# ── clients that give up ──────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.guarantee("retries")
@pytest.mark.parametrize("way", ["Execute", "Session"])
async def test_a_committed_write_is_not_reported_as_cancelled(here: Here, monkeypatch: Any, way: str) -> None:
    """The deadline passes after the commit, before the rows are sent. Then the client would repeat the write."""
    metadata, executor = await metadata_of(here.stub, "ann"), here.service.executor
    await here.stub.Execute(put([("a", 1), ("b", 1)]), metadata=metadata)
    execute = executor.execute

    async def execute_late(request: pb.Request, lane: Any, principal: Any, work: Any, *rest: Any) -> Any:
        result = await execute(request, lane, principal, work, *rest)
        work.cancel()
        return result

    monkeypatch.setattr(executor, "execute", execute_late)
    update = text("UPDATE shop SET value = value + 1 RETURNING value", id=1)
    if way == "Execute":
        answers = (await here.stub.Execute(update, metadata=metadata)).responses
    else:
        call = here.stub.Session(iter([pb.ClientBatch(requests=[update])]), metadata=metadata)
        answers = [answer async for batch in call for answer in batch.responses]
    assert [row for answer in answers for row in decode_rows(answer.rows)] == [(2,), (2,)]
    assert answers[-1].HasField("done")
