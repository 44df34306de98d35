"""``con.get`` and ``kvql.KeyNotFound`` distinguish a missing key from all other errors."""

from __future__ import annotations

import copy
import pickle
from collections.abc import Callable, Iterator
from typing import Any

import pytest

import kvql
import kvql.aio
from tests.servers import PASSWORDS, Server


@pytest.fixture
def shop(server_of: Callable[[str], Server]) -> Iterator[Server]:
    """A server without namespaces. ``connect("shop")`` uses one that does not exist yet."""
    server = server_of("hashtable")
    server.drop_namespaces()
    yield server


# ── the error ─────────────────────────────────────────────────────────────────────────────────────────────────────


def test_a_missing_key_has_an_error_of_its_own(target: dict[str, Any]) -> None:
    with kvql.connect(**target, autocommit=True) as con:
        for statement in ("GET nope", "UPDATE nope 1", "DELETE nope", "EXPIRE nope 5s"):
            with pytest.raises(kvql.KeyNotFound) as raised:
                con.execute(statement)
            error = raised.value
            assert isinstance(error, kvql.DatabaseError) and isinstance(error, KeyError)
            assert str(error).startswith("ERROR 02000: key does not exist: nope\nLINE 1: ")
            for made in (copy.copy(error), pickle.loads(pickle.dumps(error))):  # noqa: S301 - our own bytes
                assert type(made) is kvql.KeyNotFound and str(made) == str(error) and made.hint == error.hint
        assert con.KeyNotFound is kvql.KeyNotFound, "as PEP 249 has it for the other classes"


# ── get ───────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_get_gives_the_value_or_the_default(target: dict[str, Any]) -> None:
    with kvql.connect(**target, autocommit=True) as con:
        assert con.get("apples") is None and con.get("apples", 7) == 7
        con.execute("PUT apples 5, basket ?, empty (NULL)", [{"for": ["ann"]}])
        assert (con.get("apples"), con.get("basket"), con.get("empty", 7)) == (5, {"for": ["ann"]}, None)


def test_in_a_transaction_a_missing_key_does_no_harm(target: dict[str, Any]) -> None:
    with kvql.connect(**target) as con:
        assert con.get("visits", 0) == 0
        con.execute("PUT visits 1")
        assert con.get("visits", 0) == 1 and con.transaction_state == "open"
    with kvql.connect(**target, autocommit=True) as con, con.transaction():
        assert con.get("nope") is None and con.get("visits") == 1


@pytest.mark.parametrize("autocommit", [True, False])
def test_a_key_is_text(target: dict[str, Any], autocommit: bool) -> None:
    with kvql.connect(**target, autocommit=autocommit) as con, pytest.raises(kvql.DataError, match="22023"):
        con.get(5)  # type: ignore[arg-type]  # the error to test


async def test_get_for_tasks(target: dict[str, Any]) -> None:
    async with kvql.aio.connect(**target) as con:
        assert await con.get("apples", 7) == 7
        await con.execute("PUT apples 5")
        assert await con.get("apples", 7) == 5
        async with con.transaction() as tx:
            assert (await tx.get("apples"), await tx.get("pears", 7)) == (5, 7)
            await tx.execute("PUT pears 1")
        assert await con.get("pears") == 1


@pytest.mark.parametrize("autocommit", [True, False])
def test_the_first_get_comes_before_the_first_write(shop: Server, autocommit: bool) -> None:
    url = f"kvql://user@localhost:{shop.port}/shop"
    with kvql.connect(url, password=PASSWORDS["user"], ca=str(shop.ca), autocommit=autocommit) as con:
        visits = con.get("visits", 0)
        con.execute("UPSERT visits ?", [visits + 1])
        assert con.get("visits", 0) == 1


def test_inside_an_open_transaction_a_missing_namespace_is_an_error(shop: Server) -> None:
    with shop.connect("shop") as con, pytest.raises(kvql.ProgrammingError, match="3F000"), con.transaction():
        con.get("visits", 0)


def test_missing_rights_are_a_different_error(shop: Server) -> None:
    with shop.connect("shop", "user") as con:
        con.execute("PUT visits 1")
    with shop.connect("shop", "other") as con, pytest.raises(kvql.ProgrammingError, match="42501"):
        con.get("visits", 0)


def test_a_timeout_is_a_different_error(target: dict[str, Any]) -> None:
    with kvql.connect(**target, autocommit=True) as con, pytest.raises(kvql.Error) as raised:
        con.get("apples", 7, timeout=0)
    assert not isinstance(raised.value, kvql.KeyNotFound)


@pytest.mark.long
def test_a_server_that_is_down_is_a_different_error(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kvql.transport.repeats.RETURN_S", 0.3)
    con = server.connect("main")
    server.kill()
    with pytest.raises(kvql.OperationalError):
        con.get("apples", 7)
    con.close()
