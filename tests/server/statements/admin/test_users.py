"""Users are created, changed and dropped by statement. A new password or DROP USER ends the logins of the user."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import grpc
import pytest
from kvql_server.catalog import passwords
from kvql_server.catalog.auth import LOCAL, Principal
from kvql_server.catalog.passwords import hash_password
from kvql_server.catalog.records import USER, Catalog, User, decode
from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.executor import Lane, step
from kvql_server.frontends.shared.text_statements import requests
from kvql_server.model.permitted_key_ranges import prefix_end
from kvql_server.request.idempotency import OUTCOME
from kvql_server.transaction import Transaction

from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb
from tests.server.here import Here, metadata_of, serving
from tests.server.support import Wire, command, error_of, get, put, refused
from tests.server.timed import Session, TimedStore
from tests.servers import PASSWORDS, WAIT_S, Server, wait_until


@pytest.fixture
def ann(server: Server, admin: Wire, monkeypatch: pytest.MonkeyPatch) -> Iterator[Wire]:
    """Create the user ann, and log in."""
    run(admin, "CREATE USER ann PASSWORD 'ann-1'")
    run(admin, "GRANT CREATE ON SCHEMA public TO ann")
    monkeypatch.setitem(PASSWORDS, "ann", "ann-1")
    wire = Wire(server, "ann")
    yield wire
    wire.close()
    for name, *_ in run(admin, "SHOW NAMESPACES"):
        run(admin, f"DROP NAMESPACE {name} PURGE")
    if any(name == "ann" for name, *_ in run(admin, "SHOW USERS")):
        run(admin, "DROP USER ann")


def run(wire: Wire, statement: str) -> list[tuple[Any, ...]]:
    return wire.rows(command(statement, ""))


def fails(wire: Wire, statement: str) -> str:
    return refused(lambda: run(wire, statement)).sqlstate


def log_in(wire: Wire, user: str, password: str) -> pb.Tokens:
    tokens: pb.Tokens = wire.stub.Login(pb.LoginRequest(user=user, password=password), timeout=WAIT_S)
    return tokens


# ── who may do what ───────────────────────────────────────────────────────────────────────────────────────────────


def test_a_new_user_can_log_in_and_work(ann: Wire) -> None:
    ann.execute(put([("a", 1)], "anns"))
    assert ann.rows(get("a", namespace="anns")) == [("a", 1)]


@pytest.mark.parametrize(
    "statement",
    ["CREATE USER eve PASSWORD 'x'", "ALTER USER admin PASSWORD 'x'", "ALTER USER nobody PASSWORD 'x'",
     "DROP USER user", "ALTER USER ann SET (memory = '1GB')", "DROP USER nobody"],
)  # fmt: skip
def test_only_administrators_manage_users(ann: Wire, statement: str) -> None:
    assert fails(ann, statement) == "42501"


@pytest.mark.parametrize(
    ("statement", "sqlstate"),
    [("CREATE USER ann PASSWORD 'x'", "42710"), ("CREATE USER eve PASSWORD ''", "22023"),
     ("CREATE USER \"a b\" PASSWORD 'x'", "22023"), ("CREATE USER gateway PASSWORD 'x'", "22023"),
     ("ALTER USER eve PASSWORD 'x'", "42704"), ("DROP USER eve", "42704"), ("DROP USER admin", "2BP01"),
     ("ALTER USER ann SET (memroy = '1MB')", "22023"), ("ALTER USER ann SET (memory = 'much')", "22023"),
     ("ALTER USER ann SET (memory = 0)", "22023"), ("ALTER USER ann SET (statements_per_second = 1.5)", "22023"),
     ("CREATE USER eve PASSWORD '$argon2id$v=19$m=4194304,t=1,p=1$c2FsdHNhbHQ$aGFzaGhhc2hoYXNoaGFzaA'", "22023")],
)  # fmt: skip
def test_refused_statements(ann: Wire, admin: Wire, statement: str, sqlstate: str) -> None:
    assert fails(admin, statement) == sqlstate


async def test_limits_are_stored_and_reset(here: Here) -> None:
    async def limits(statement: str) -> dict[str, Any]:
        executor = here.service.executor
        await executor.execute(command(statement, ""), Lane(), LOCAL, executor.work())
        transaction = Transaction(here.engine, "test", tracked=False)
        entry = await transaction.get(SYSTEM_NAMESPACE, USER + "ann")
        transaction.close()
        assert entry is not None
        return decode(entry.value, User).limits

    assert await limits("ALTER USER ann SET (memory = '256MB', Statements_per_Second = 100)") == {
        "memory": 256 * 1024 * 1024,
        "statements_per_second": 100,
    }
    assert await limits("ALTER USER ann SET (memory = NULL)") == {"statements_per_second": 100}
    assert await limits("ALTER USER ann PASSWORD 'new'") == {"statements_per_second": 100}


# ── what a new password ends ──────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.long
def test_a_new_password_ends_all_logins(ann: Wire, admin: Wire) -> None:
    session = ann.session()
    assert session.ask(put([("a", 1)], "anns", id=1)).HasField("done")
    watch = ann.stub.Watch(command("WATCH anns"), metadata=ann.metadata(), timeout=WAIT_S)
    next(watch)
    run(admin, "ALTER USER ann PASSWORD 'ann-2'")
    assert ann.refusal(get("a", namespace="anns")).sqlstate == "28000"
    assert ann.refusal(command("SELECT 1")).sqlstate == "28000"
    assert refused(lambda: ann.stub.Refresh(pb.RefreshRequest(refresh_token=ann.tokens.refresh_token))).sqlstate
    assert session.failure().sqlstate == "28000"
    with pytest.raises(grpc.RpcError) as failure:
        next(watch)
    assert error_of(failure.value).sqlstate == "28000"
    assert refused(lambda: log_in(ann, "ann", "ann-1")).sqlstate == "28P01"
    ann.tokens = log_in(ann, "ann", "ann-2")
    assert ann.rows(get("a", namespace="anns")) == [("a", 1)]


@pytest.mark.long
def test_dropping_a_user_ends_all_logins(ann: Wire, admin: Wire) -> None:
    session = ann.session()
    assert session.ask(command("SELECT 1", id=1)).HasField("done")
    run(admin, "DROP USER ann")
    assert ann.refusal(command("SELECT 1")).sqlstate == "28000"
    assert session.failure().sqlstate == "28000"
    assert refused(lambda: log_in(ann, "ann", "ann-1")).sqlstate == "28P01"


@pytest.mark.long
def test_a_retained_password_works_until_it_is_discarded(
    server: Server, ann: Wire, admin: Wire, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refresh(wire: Wire) -> None:
        wire.tokens = wire.stub.Refresh(pb.RefreshRequest(refresh_token=wire.tokens.refresh_token))

    before = ann.session()
    assert before.ask(command("SELECT 1", id=1)).HasField("done")
    for _ in range(2):  # a script that is run again must not lose the old password
        run(admin, "ALTER USER ann PASSWORD 'ann-2' RETAIN CURRENT PASSWORD")
    late = Wire(server, "ann")
    monkeypatch.setitem(PASSWORDS, "ann", "ann-2")
    new = Wire(server, "ann")
    after = new.session()
    for wire in (ann, late, new):
        refresh(wire)
        assert run(wire, "SELECT 1") == [(1,)]
    assert before.ask(command("SELECT 1", id=2)).HasField("done")

    run(admin, "ALTER USER ann DISCARD OLD PASSWORD")
    assert before.failure().sqlstate == "28000"
    for wire in (ann, late):
        assert fails(wire, "SELECT 1") == "28000"
        assert refused(partial(refresh, wire)).sqlstate == "28000"
    assert refused(lambda: admin.stub.Login(pb.LoginRequest(user="ann", password="ann-1"))).sqlstate == "28P01"
    assert after.ask(command("SELECT 1", id=1)).HasField("done")
    refresh(new)
    late.close()
    new.close()


@pytest.mark.long
@pytest.mark.parametrize("change", ["PASSWORD 'ann-3'", "PASSWORD 'ann-3' RETAIN CURRENT PASSWORD", "NOLOGIN"])
def test_later_changes_end_the_logins_of_a_retained_password(ann: Wire, admin: Wire, change: str) -> None:
    run(admin, "ALTER USER ann PASSWORD 'ann-2' RETAIN CURRENT PASSWORD")
    run(admin, f"ALTER USER ann {change}")
    run(admin, "ALTER USER ann LOGIN")
    assert fails(ann, "SELECT 1") == "28000"


@pytest.mark.long
def test_retries_with_a_stale_password_do_not_lock_out_the_right_one(ann: Wire, admin: Wire) -> None:
    def log_in(password: str) -> pb.Tokens:
        return ann.stub.Login(pb.LoginRequest(user="ann", password=password))

    assert {refused(lambda: log_in("stale")).sqlstate for _ in range(20)} == {"28P01"}
    assert log_in("ann-1").access_token
    run(admin, "ALTER USER ann PASSWORD 'stale'")
    assert log_in("stale").access_token


@pytest.mark.long
def test_the_login_that_changes_its_own_password_goes_on(server: Server, ann: Wire) -> None:
    """Its access token ends, but its refresh token gives a new one. All other logins of the user end."""
    other = Wire(server, "ann")
    session, others = ann.session(), other.session()
    for one in (session, others):
        assert one.ask(command("SELECT 1", id=1)).HasField("done")
    for number, statement in enumerate(
        ["BEGIN", "PUT a 1", "ALTER USER ann PASSWORD 'ann-2'", "PUT b 2", "COMMIT", "PUT c 3"], 2
    ):
        assert session.ask(command(statement, "anns", id=number)).HasField("done"), statement
    assert others.failure().sqlstate == "28000"
    assert refused(lambda: other.stub.Refresh(pb.RefreshRequest(refresh_token=other.tokens.refresh_token))).sqlstate
    assert ann.refusal(get("a", namespace="anns")).sqlstate == "28000"
    ann.tokens = ann.stub.Refresh(pb.RefreshRequest(refresh_token=ann.tokens.refresh_token))
    assert ann.rows(get("c", namespace="anns")) == [("c", 3)]
    session.send(command("GET b", "anns", id=9), access_token=ann.tokens.access_token)
    assert session.receive(9)[9].HasField("done")
    session.close()
    other.close()


def test_the_client_library_goes_on_after_changing_its_own_password(server: Server, ann: Wire) -> None:
    with server.connect("anns", "ann") as connection:
        connection.execute("PUT a 1")
        connection.execute("ALTER USER ann PASSWORD 'ann-2'")
        assert connection.execute("GET a").fetchall() == [("a", 1)]
        assert connection.execute("SELECT key, value FROM anns").fetchall() == [("a", 1)]  # on a stream of its own
        with connection._client.sibling() as second:  # the shell has one for completion
            assert second.run("GET a").rows == [("a", 1)]


async def test_a_password_is_hashed_in_a_thread(here: Here, monkeypatch: pytest.MonkeyPatch) -> None:
    """It takes some 20 milliseconds, in which the event loop answers others."""
    threads: list[threading.Thread] = []

    def hashed(password: str) -> str:
        threads.append(threading.current_thread())
        return hash_password(password)

    monkeypatch.setattr(passwords, "hash_password", hashed)
    metadata = await metadata_of(here.stub, "ann")
    await here.stub.Execute(command("ALTER USER ann PASSWORD 'new'"), metadata=metadata)
    session = here.stub.Session(metadata=await metadata_of(here.stub, "ann", "new"))
    await session.write(pb.ClientBatch(requests=[command("ALTER USER ann PASSWORD 'newer'", id=1)]))
    assert (await session.read()).responses[0].HasField("done")
    assert len(threads) == 2
    assert threading.main_thread() not in threads
    session.cancel()


async def test_a_statement_under_way_does_not_commit_after_a_new_password(here: Here) -> None:
    """The statement has read the user's record, so its commit conflicts with the new password."""
    executor, lane = here.service.executor, Lane()
    for statement in ("BEGIN", "PUT a 1"):
        await executor.execute(command(statement, "anns"), lane, Principal("ann"), executor.work())
    await executor.execute(command("ALTER USER ann PASSWORD 'new'"), Lane(), LOCAL, executor.work())
    with pytest.raises(Error):
        await executor.execute(command("COMMIT"), lane, Principal("ann"), executor.work())


# ── a later user of the same name ─────────────────────────────────────────────────────────────────────────────────


def test_a_user_who_owns_namespaces_is_not_dropped(ann: Wire, admin: Wire) -> None:
    for name in ("one", "two", "three"):
        ann.execute(put([("a", 1)], name))
    error = refused(lambda: run(admin, "DROP USER ann"))
    assert error.sqlstate == "2BP01"
    assert "one, three, two" in error.message
    assert error.hint is not None
    assert "ALTER NAMESPACE one OWNER TO" in error.hint
    for name in ("one", "two", "three"):
        run(admin, f"ALTER NAMESPACE {name} OWNER TO user")
    run(admin, "DROP USER ann")
    assert ("ann",) not in [row[:1] for row in run(admin, "SHOW USERS")]


def test_a_later_user_of_the_name_inherits_nothing(ann: Wire, admin: Wire) -> None:
    for statement in ("CREATE ROLE readers", "GRANT readers TO ann", "PUT a 1", "GRANT READ ON NAMESPACE shared TO ann",
                      "GRANT READ ON NAMESPACE * TO ann"):  # fmt: skip
        admin.execute(command(statement, "shared"))
    ann.execute(put([("a", 1)], "anns"))
    write = put([("b", 1)], "anns", idempotency_key=b"an outcome")
    ann.execute(write)
    run(ann, "DROP NAMESPACE anns")
    old = ann.tokens
    run(admin, "DROP USER ann")
    run(admin, "CREATE USER ann PASSWORD 'ann-1'")
    assert ann.refusal(command("SELECT 1")).sqlstate == "28000", "an old token is not the new user's"
    assert refused(lambda: ann.stub.Refresh(pb.RefreshRequest(refresh_token=old.refresh_token))).sqlstate == "28000"
    ann.tokens = log_in(ann, "ann", "ann-1")
    assert run(ann, "SHOW USERS") == [("ann", False, "")]
    assert run(ann, "SHOW GRANTS") == []
    assert ann.refusal(get("a", namespace="shared")).sqlstate == "3F000"
    assert fails(ann, "RESTORE NAMESPACE anns") == "3F000"
    run(admin, "GRANT CREATE ON SCHEMA public TO ann")
    ann.execute(write)
    assert ann.rows(get("b", namespace="anns")) == [("b", 1)], "the outcome of the earlier user was not returned"
    run(admin, "DROP ROLE readers")


def test_the_hash_of_an_old_password_does_not_bring_a_dropped_user_back(ann: Wire, admin: Wire) -> None:
    run(admin, f"CREATE USER first PASSWORD '{hash_password('word')}'")
    assert log_in(ann, "first", "word").access_token
    run(admin, "DROP USER first")
    assert fails(admin, f"CREATE USER first PASSWORD '{hash_password('word')}'") == "42710"


@pytest.fixture
def store() -> Iterator[TimedStore]:
    made = TimedStore("memory", Path())
    made("CREATE USER ann PASSWORD 'a'; CREATE USER bob PASSWORD 'b'")
    made("GRANT ADMIN ON NAMESPACE * TO ann; GRANT ADMIN ON NAMESPACE * TO bob")
    yield made
    made.close()


def as_user(store: TimedStore, name: str) -> Session:
    """Return a session of a user, as after a login."""
    transaction = Transaction(store.engine, "", tracked=False)
    user = step(Catalog().user(transaction, name))
    transaction.close()
    assert user is not None
    return store.session(Principal(name, generation=user.generation))


def test_two_administrators_cannot_drop_each_other(store: TimedStore) -> None:
    ann, bob = as_user(store, "ann"), as_user(store, "bob")
    ann("BEGIN; DROP USER bob")
    bob("BEGIN; DROP USER ann")
    ann("COMMIT")
    assert bob.refusal("COMMIT").sqlstate in ("28000", "40001")
    assert store("SHOW USERS") == [("ann", True, "")]


def test_no_namespace_is_left_without_its_owner(store: TimedStore) -> None:
    """DROP USER and the first write to a namespace conflict, whichever commits first."""
    ann, bob = as_user(store, "ann"), as_user(store, "bob")
    bob("BEGIN; DROP USER ann")
    ann("CREATE NAMESPACE anns")
    assert bob.refusal("COMMIT").sqlstate == "40001"
    bob("ROLLBACK; DROP NAMESPACE anns PURGE")
    ann("BEGIN; CREATE NAMESPACE late")
    bob("DROP USER ann")
    assert ann.refusal("COMMIT").sqlstate in ("28000", "40001")
    assert store("SHOW NAMESPACES") == []


def test_the_last_administrator_stays(ann: Wire, admin: Wire) -> None:
    run(admin, "GRANT ADMIN ON NAMESPACE * TO ann")
    run(admin, "REVOKE ADMIN ON NAMESPACE * FROM ann")
    assert fails(admin, "DROP USER admin") == "2BP01"


# ── passwords are kept as hashes only ─────────────────────────────────────────────────────────────────────────────


async def outcomes(password: str) -> list[Any]:
    """Set a password by all kinds of requests whose outcome is stored. Return the stored outcomes."""
    async with serving("ann", "bob") as here:
        executor = here.service.executor
        for number, statement in enumerate(("CREATE USER u{} PASSWORD '{}'", "ALTER USER ann PASSWORD '{1}'")):
            texts = [statement.format(way, password) for way in range(3)]
            whole = pb.Request(text=pb.TextCommand(text=f"{texts[0]}; SHOW USERS"), idempotency_key=b"text%d" % number)
            for request in (
                requests(whole)[0].request,
                command(texts[1], "", idempotency_key=b"typed%d" % number),
                command(texts[2], "", repeat_key=b"repeated%d" % number, repeat_sequence=1),
            ):
                await executor.execute(request, Lane(), LOCAL, executor.work())
        transaction = Transaction(here.engine, "test", tracked=False)
        return [
            (key, entry.value)
            async for page in transaction.scan(SYSTEM_NAMESPACE, OUTCOME, prefix_end(OUTCOME))
            for key, entry in page
        ]


@pytest.mark.long
async def test_outcomes_do_not_depend_on_the_password() -> None:
    """From a digest of the request, a password could be guessed a million times faster than from its slow hash."""
    one, two = await outcomes("unseen-7"), await outcomes("unseen-8")
    assert len(one) == 6
    assert one == two


def test_the_log_has_no_password(server: Server, ann: Wire, admin: Wire) -> None:
    run(admin, "ALTER USER ann PASSWORD 'unseen-7'")
    assert fails(ann, "ALTER USER admin PASSWORD 'unseen-7'") == "28000"
    assert (
        admin.refusal(pb.Request(text=pb.TextCommand(text="ALTER USER ann PASSWORD 'unseen-7' x"))).sqlstate == "42601"
    )
    wait_until(lambda: "alter_user" in server.logs[-1].read_text())
    assert "unseen" not in server.logs[-1].read_text()
