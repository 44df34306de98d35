"""A watch shows the ends of commits to those who ask, and ends when the rights on keys change."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from datetime import datetime
from typing import Any

import pytest

import kvql
import kvql.aio
from tests.servers import WAIT_S, Server

GRANT = "GRANT READ ON NAMESPACE shop WHERE KEY LIKE '{}%' TO user".format
REVOKE = "REVOKE READ ON NAMESPACE shop WHERE KEY LIKE '{}%' FROM user".format


def taken(watch: kvql.Watch, count: int) -> list[tuple[str, Any]]:
    out = []
    while len(out) < count:
        event = watch.next(WAIT_S)
        out += [] if event.event == "PROGRESS" else [(event.event, event.key or event.revision)]
    return out


def test_each_commit_has_an_end(target: dict[str, Any]) -> None:
    with kvql.connect(**target, autocommit=True) as con:
        start = con.execute("PUT old 0").revision
        first, second = [con.execute(text).revision for text in ("PUT a 1, b 2", "DELETE a")]
        events = [("PUT", "a"), ("PUT", "b"), ("COMMIT", first), ("DELETE", "a"), ("COMMIT", second)]
        text = f"WATCH WITH INITIAL FROM REVISION {start}"
        with con.watch(text, progress=0.1) as watch:
            assert taken(watch, 2) == [("INITIAL", "old"), ("LIVE", start)]
            for at, event in enumerate(events, 1):
                assert taken(watch, 1) == [event]
                with con.watch(text, after=watch.position, progress=True) as rest:
                    assert taken(rest, len(events) - at) == events[at:]
            elsewhere = con.execute("INSERT INTO other VALUES ('a', 1)").revision
            while (event := watch.next(WAIT_S)).revision < elsewhere:
                pass
            assert (event.event, event.key, type(event.value)) == ("PROGRESS", None, datetime)
        with con.watch(text) as watch:
            assert [watch.next(WAIT_S).event for _ in range(5)] == ["INITIAL", "LIVE", "PUT", "PUT", "DELETE"]
        with pytest.raises(kvql.DataError, match="invalid progress='1s'"):
            con.watch("WATCH", progress="1s")


async def test_the_end_of_a_large_commit_comes_without_a_later_event(target: dict[str, Any]) -> None:
    async with kvql.aio.connect(**target) as con:
        await con.execute("PUT old 0")
        async with con.watch("WATCH WHERE value <= 600", progress=3600) as watch:
            await con.execute("INSERT INTO main SELECT 'k' || (1000 + n), n FROM generate_series(1, 1500) n")
            kinds = []
            while "COMMIT" not in kinds[-1:]:
                kinds.append((await watch.next(WAIT_S)).event)
            assert kinds[-601:] == ["PUT"] * 600 + ["COMMIT"]


@pytest.fixture
def users(server_of: Callable[[str], Server]) -> Iterator[tuple[Any, Any]]:
    server = server_of("hashtable")
    server.drop_namespaces()
    with server.connect("shop") as admin, server.connect("shop", "user") as user:
        admin.executescript(f"PUT a 1; {GRANT('a')}")
        yield admin, user


@pytest.mark.guarantee("privileges")
@pytest.mark.parametrize("others", [0, pytest.param(9, marks=pytest.mark.long)], ids=["few", "many prefixes"])
def test_changed_rights_end_a_watch(users: tuple[Any, Any], others: int) -> None:
    admin, user = users
    for n in range(others):
        admin.execute(GRANT(str(n) * 500))
    with user.watch("WATCH") as usual, user.watch("WATCH", end_on_grant=True) as exact:
        before = usual.position
        admin.executescript(f"{GRANT('b')}; PUT b 2")
        assert usual.next(WAIT_S).key == "b"
        for ended in (lambda: exact.next(WAIT_S), lambda: user.watch("WATCH", after=before, end_on_grant=True)):
            with pytest.raises(kvql.OperationalError, match="72000"):
                ended()
        user.watch("WATCH", after=before).close()
        before = usual.position
        admin.execute(REVOKE("b"))
        for ended in (lambda: usual.next(WAIT_S), lambda: user.watch("WATCH", after=before)):
            with pytest.raises(
                kvql.OperationalError, match="72000: you no longer have permission to read some keys in namespace shop"
            ):
                ended()


def test_the_right_to_write_does_not_matter(users: tuple[Any, Any]) -> None:
    admin, user = users
    with user.watch("WATCH", end_on_grant=True) as watch:
        admin.executescript(f"{GRANT('ab').replace('READ', 'WRITE')}; PUT ab 2")
        assert watch.next(WAIT_S).key == "ab"


def test_two_tables_of_one_commit_exchange_their_names(target: dict[str, Any]) -> None:
    with kvql.connect(**target, autocommit=True) as con:
        con.executescript("BEGIN; CREATE TABLE a (n int); CREATE TABLE b (n int); COMMIT; INSERT INTO b VALUES (1)")
        with con.watch("WATCH a") as watch, pytest.raises(kvql.ProgrammingError, match="3F000"):
            con.executescript("BEGIN; ALTER TABLE a RENAME TO c; ALTER TABLE b RENAME TO a; COMMIT")
            watch.next(WAIT_S)
