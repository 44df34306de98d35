"""A right that is taken away ends what depends on it: queries, watches, transactions and writes that still run."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from kvql_server.executor import Pages, Work, step
from kvql_server.request.running_request import CHECK_S
from kvql_server.statements.watching import watcher
from kvql_server.statements.watching.watcher import Watching

from kvql.compiler import compile_statement
from kvql.errors import Error
from kvql.parser import parse
from kvql.v1 import kvql_pb2 as pb
from tests.rights.people import add_user
from tests.server.timed import Session, TimedStore
from tests.servers import WAIT_S

REFUSED = ("42501", "3F000", "28000")
TAKEN = {
    "the right": ("GRANT WRITE ON NAMESPACE shop TO ann", "REVOKE WRITE ON NAMESPACE shop FROM ann"),
    "all but a prefix": (
        "GRANT WRITE ON NAMESPACE shop TO ann; GRANT READ ON NAMESPACE shop WHERE KEY LIKE 'k1%' TO ann",
        "REVOKE WRITE ON NAMESPACE shop FROM ann",
    ),
    "the right on all namespaces": (
        "GRANT WRITE ON NAMESPACE * TO ann", "REVOKE WRITE ON NAMESPACE * FROM ann",
    ),
    "the role": ("GRANT WRITE ON NAMESPACE shop TO staff; GRANT staff TO ann", "REVOKE staff FROM ann"),
    "the right of the role": (
        "GRANT WRITE ON NAMESPACE * TO staff; GRANT staff TO ann", "REVOKE WRITE ON NAMESPACE * FROM staff",
    ),
    "the whole role": ("GRANT WRITE ON NAMESPACE shop TO staff; GRANT staff TO ann", "DROP ROLE staff"),
    "the namespace": ("GRANT WRITE ON NAMESPACE shop TO ann", "DROP NAMESPACE shop; CREATE NAMESPACE shop"),
    "the property": ("ALTER NAMESPACE shop OWNER TO ann", "ALTER NAMESPACE shop OWNER TO bob"),
    "administration": ("GRANT ADMIN ON NAMESPACE * TO ann", "REVOKE ADMIN ON NAMESPACE * FROM ann"),
    "the user": ("GRANT WRITE ON NAMESPACE shop TO ann", "DROP USER ann"),
}  # fmt: skip
"""Each right that is taken away, with the statements that give it and that take it away."""


def combined(*texts: str) -> list[tuple[str, str]]:
    """Return each text with a third of the things that are taken away, in turn."""
    return [(text, taken) for n, text in enumerate(texts) for taken in [*TAKEN][n % 3 :: 3]]


@pytest.fixture(params=TAKEN)
def taken(request: pytest.FixtureRequest) -> str:
    return str(request.param)


def filled() -> Iterator[TimedStore]:
    """Yield a store with a namespace of 3,000 pairs, more than a query reads at a time. Close it afterwards."""
    made = TimedStore("memory", Path())
    made("CREATE NAMESPACE shop; USE shop; CREATE ROLE staff")
    pairs = pb.WriteCommand(mode=pb.WRITE_MODE_PUT, keys=[f"k{n}" for n in range(3000)], each=True)
    pairs.values.CopyFrom(pb.Values(types=b"\x03" * 3000, integers=range(3000)))
    step(made.executor.execute(pb.Request(write=pairs), made.first.lane, made.first.principal, made.executor.work()))
    yield made
    made.close()


store = pytest.fixture(filled, name="store")


def ann(store: TimedStore, taken: str) -> Session:
    add_user(store.engine, "root", "ADMIN")
    add_user(store.engine, "bob")
    made = store.session(add_user(store.engine, "ann"), "shop")
    store(TAKEN[taken][0])
    return made


@pytest.mark.parametrize(("query", "taken"), combined(
    "SELECT * FROM shop", "SELECT key FROM shop WHERE value >= 0", "SELECT * FROM shop ORDER BY value DESC",
    "SELECT value, count(*) FROM shop GROUP BY value", "SELECT * FROM HISTORY OF shop", "SHOW DATA", "SHOW KEYS",
    "SELECT * FROM shop AS OF TIMESTAMP now()",
))  # fmt: skip
def test_rows_that_are_still_read(store: TimedStore, taken: str, query: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        "kvql_server.request.running_request.CHECK_S", 0
    )  # do not wait half a second between two checks
    session = ann(store, taken)
    request = compile_statement(parse(query)[0])
    result = step(store.executor.execute(request, session.lane, session.principal, store.executor.work()))
    assert isinstance(result.rows, Pages)
    assert result.rows.next_page()
    store(TAKEN[taken][1])
    with pytest.raises(Error) as caught:
        while result.rows.next_page() is not None:
            pass
    result.rows.close()
    assert caught.value.sqlstate in REFUSED


def test_the_rights_are_checked_twice_a_second_while_rows_are_sent() -> None:
    assert CHECK_S <= 0.5


@pytest.mark.parametrize("begin", ["BEGIN", "BEGIN READ ONLY"])
def test_an_open_transaction(store: TimedStore, taken: str, begin: str) -> None:
    session = ann(store, taken)
    session(begin)
    assert session("COUNT") == [(3000,)]
    store(TAKEN[taken][1])
    if taken == "all but a prefix":
        assert session("COUNT") == [(1111,)]
        return
    assert session.refusal("COUNT").sqlstate in REFUSED


def test_a_former_owner_after_the_drop_of_the_namespace(store: TimedStore) -> None:
    session = ann(store, "the property")
    session("BEGIN; GET k1")
    store("ALTER NAMESPACE shop OWNER TO bob; DROP NAMESPACE shop")
    assert session.refusal("GET k1").sqlstate == "3F000"


def test_an_owner_after_the_drop_of_the_namespace(store: TimedStore) -> None:
    """The transaction still sees the pairs, as it would see deleted ones."""
    session = ann(store, "the property")
    session("BEGIN; GET k1")
    store("DROP NAMESPACE shop; CREATE NAMESPACE shop")
    assert session("GET k1") == [("k1", 1)]


def test_a_commit(store: TimedStore, taken: str) -> None:
    session = ann(store, taken)
    session("BEGIN; UPDATE k1 5")
    store(TAKEN[taken][1])
    assert session.refusal("COMMIT").sqlstate == "40001"
    assert ("k1", 5) not in store("SELECT key, value FROM shop")


async def watching(session: Session, text: str) -> AsyncIterator[list[Any]]:
    """Yield the events of a WATCH, in pages. The first page has none."""
    executor, work = session.store.executor, session.store.executor.work()
    result = await executor.execute(compile_statement(parse(text)[0]), session.lane, session.principal, work)
    assert isinstance(result.rows, Watching)
    async with asyncio.timeout(WAIT_S):
        async for page in result.rows:
            yield page


@pytest.mark.parametrize("text", ["WATCH shop", "WATCH shop WITH INITIAL"])
async def test_a_watch(store: TimedStore, taken: str, text: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watcher, "CHECK_S", WAIT_S)  # it must end at once, not at its next regular check
    session, seen = ann(store, taken), []
    with pytest.raises(Error) as caught:
        async for page in watching(session, text):
            seen += [row[2] for row in page if row[0] != "LIVE"]
            if not page:
                store("USE shop; UPSERT k1 7")
            elif page[-1][4] == 7:
                store(TAKEN[taken][1])
                if taken == "all but a prefix":
                    store("UPSERT x1 8; UPSERT k2 8; UPSERT k1 8")
            elif page[-1][4] == 8:
                raise Error("only the prefix is left")
    assert caught.value.sqlstate in REFUSED or taken == "all but a prefix"
    assert "x1" not in seen and seen.count("k2") == ("INITIAL" in text)


class Interrupted(Work):
    """A statement during which ``then`` is called once, when it first lets other requests run."""

    __slots__ = ("then",)

    async def turn(self) -> None:
        then, self.then = self.then, None
        if then is not None:
            then()


@pytest.mark.parametrize(("text", "taken"), combined(
    "INSERT INTO shop VALUES ('k', 1)", "INSERT INTO own SELECT key, value FROM shop",
    "UPDATE shop SET value = 0", "DELETE FROM shop WHERE value > 7 RETURNING *",
    "RESTORE FROM shop AS OF REVISION {r}", "UPSERT k (1 + 1)", "DRY RUN DELETE FROM shop",
    "EXPLAIN ANALYZE SELECT * FROM shop WHERE value > 7", "COUNT LIKE '%1'", "ASSERT (SELECT max(value) FROM shop) > 1",
))  # fmt: skip
def test_a_statement_that_still_runs(store: TimedStore, taken: str, text: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        "kvql_server.request.running_request.CHECK_S", 0
    )  # do not wait until the statement has already run for half a second
    session = ann(store, taken)
    then = store.revision
    store("USE shop; UPDATE k2 7; UPDATE k3 8")
    before = store("SELECT * FROM shop")
    work = Interrupted(WAIT_S)
    work.then = partial(store, TAKEN[taken][1])
    request = compile_statement(parse(text.replace("{r}", str(then)))[0])
    with pytest.raises(Error) as caught:
        step(store.executor.execute(request, session.lane, session.principal, work))
    assert work.then is None and caught.value.sqlstate in REFUSED
    if taken != "the namespace":
        assert store("SELECT * FROM shop") == before


def test_lists_in_a_transaction_that_an_administrator_began(store: TimedStore) -> None:
    session = ann(store, "administration")
    store("CREATE NAMESPACE old; DROP NAMESPACE old; GRANT READ ON NAMESPACE shop TO bob")
    session("BEGIN")
    assert len(session("SHOW USERS")) == 3 and session("SHOW GRANTS")
    store(TAKEN["administration"][1])
    assert [name for name, *_ in session("SHOW USERS")] == ["ann"]
    assert "bob" not in str(session("SHOW GRANTS"))
    assert session("SHOW ROLES") == session("SHOW NAMESPACES") == []
    assert not session.result("SHOW NAMESPACES").notices
    assert "shop?" not in str(session.refusal("SELECT * FROM shopp"))


@pytest.mark.parametrize(
    "text", ["RESTORE NAMESPACE old", "CHECK ACCESS AS bob COUNT", "CREATE ROLE r", "DROP ROLE staff"]
)
def test_administration_in_a_transaction_that_an_administrator_began(store: TimedStore, text: str) -> None:
    session = ann(store, "administration")
    store("CREATE NAMESPACE old; DROP NAMESPACE old")
    session("BEGIN")
    store(TAKEN["administration"][1])
    assert session.refusal(text).sqlstate in REFUSED
