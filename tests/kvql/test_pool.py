"""A pool of connections: each thread gets a connection without traces of earlier ones."""

from __future__ import annotations

import os
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import kvql
import kvql.pool
from tests.kvql.client.forking import in_child
from tests.servers import PASSWORD, WAIT_S, Server


@pytest.fixture
def pool(target: dict[str, Any]) -> Iterator[kvql.ConnectionPool]:
    with kvql.ConnectionPool(**target, max_size=2) as made:
        yield made


def test_a_block_is_a_transaction(pool: kvql.ConnectionPool) -> None:
    with pool.connection() as first:
        first.execute("PUT a 1")
    with pytest.raises(ZeroDivisionError), pool.connection() as con:
        con.execute("PUT b 2")
        raise ZeroDivisionError
    with pool.connection() as con:
        assert con is first and con.transaction_state == "none"
        assert con.execute("SHOW KEYS").fetchall() == [("a",)]


def test_a_returned_connection_is_reset(pool: kvql.ConnectionPool) -> None:
    with pool.connection() as first:
        first.autocommit = True
        first.execute("CREATE NAMESPACE other")
        first.execute("USE other")
        first.execute("BEGIN")
        first.execute("PUT a 1")
        with pytest.raises(kvql.IntegrityError):
            first.execute("PUT a 1")
        first.rollback()
        first.execute("BEGIN")
    with pool.connection() as con:
        assert con is first
        assert (con.namespace, con.autocommit, con.transaction_state) == ("main", False, "none")


def test_an_ignored_error_is_reported(pool: kvql.ConnectionPool) -> None:
    with pytest.raises(kvql.Error) as caught, pool.connection() as con:
        con.execute("PUT a 1")
        with pytest.raises(kvql.IntegrityError):
            con.execute("PUT a 1")
    assert caught.value.sqlstate == "25P02"
    with pool.connection() as con:
        assert con.get("a") is None


def test_no_more_than_max_size(pool: kvql.ConnectionPool) -> None:
    with pool.connection() as one:
        with pool.connection() as two:
            assert one is not two
            with pytest.raises(kvql.OperationalError) as caught, pool.connection(timeout=0.01):
                pass
            assert caught.value.sqlstate == "53400" and "max_size" in str(caught.value.hint)
            got: list[Any] = []

            def wait() -> None:
                with pool.connection(WAIT_S) as con:
                    got.append(con)

            waiting = threading.Thread(target=wait)
            waiting.start()
        waiting.join(WAIT_S)
        assert got == [two]


def test_unused_connections_are_closed(pool: kvql.ConnectionPool, monkeypatch: pytest.MonkeyPatch) -> None:
    with pool.connection() as one, pool.connection() as two:
        pass
    assert not one.closed and not two.closed
    monkeypatch.setattr(kvql.pool, "IDLE_S", -1.0)
    with pool.connection() as last:
        pass
    assert [one.closed, two.closed].count(True) == 1 and not last.closed


def test_the_end(target: dict[str, Any]) -> None:
    pool = kvql.ConnectionPool(**target)
    with pool.connection() as con:
        pool.close()
        con.execute("PUT a 1")
    assert con.closed
    pool.close()
    with pytest.raises(kvql.InterfaceError), pool.connection():
        pass
    with kvql.connect(**target) as other:
        assert other.get("a") == 1


def test_a_closed_connection_is_replaced(pool: kvql.ConnectionPool) -> None:
    for _ in range(3):
        with pool.connection() as con:
            con.close()


@pytest.mark.long
def test_a_server_that_was_restarted(server: Server) -> None:
    server.keeps_port = True
    target = {"target": f"{server.url}/main", "password": PASSWORD, "ca": str(server.ca)}
    with kvql.ConnectionPool(**target, max_size=1) as pool:
        with pool.connection() as con:
            con.execute("PUT a 1")
        for end in (server.kill, server.stop):
            end()
            server.start()
            with pool.connection() as con:
                con.execute("UPDATE a (value + 1)")
        with pytest.raises(kvql.OperationalError), pool.connection() as con:
            con.execute("UPDATE a 100")
            server.kill()
            con.execute("GET a")
        server.start()
        with pool.connection() as con:
            assert con.get("a") == 3


@pytest.mark.long
@pytest.mark.alone
def test_after_a_fork(server: Server) -> None:
    target = {"target": f"{server.url}/main", "password": PASSWORD, "ca": str(server.ca)}

    def work() -> None:
        for key in ("b", "c"):
            with pool.connection(), pool.connection() as own:
                own.execute("PUT ? 2", [key])
        in_child(grandchild)

    def grandchild() -> None:
        with pool.connection() as own:
            own.execute("PUT d 4")

    with kvql.ConnectionPool(**target, max_size=2) as pool:
        with pool.connection() as con:
            con.execute("PUT a 1")
        with pool.connection() as con:
            con.execute("UPDATE a 2")
            in_child(work)
        with pool.connection() as con:
            assert con.execute("SHOW KEYS").fetchall() == [("a",), ("b",), ("c",), ("d",)]


def test_invalid_pools(tmp_path: Path) -> None:
    for sizes in ({"min_size": 3, "max_size": 2}, {"min_size": 0, "max_size": 0}, {"min_size": -1}):
        with pytest.raises(kvql.DataError):
            kvql.ConnectionPool(tmp_path / "store", **sizes)
    with pytest.raises(kvql.NotSupportedError):
        kvql.ConnectionPool(":memory:")


def test_relative_paths_are_fixed_at_the_start(tmp_path, monkeypatch) -> None:
    (tmp_path / "other").mkdir()
    monkeypatch.chdir(tmp_path)
    with kvql.ConnectionPool("kvql+file:store?ns=shop", files=".", autocommit=True) as pool:
        monkeypatch.chdir("other")
        with pool.connection() as first, pool.connection() as second:
            second.executescript("PUT a 1; EXPORT TO 'a.csv'")
            assert (first.get("a"), second.namespace) == (1, "shop")
    assert not os.listdir() and (tmp_path / "a.csv").exists()


@pytest.mark.long
def test_a_relative_ca_file_is_fixed_at_the_start(server, tmp_path, monkeypatch) -> None:
    folder, name = os.path.split(server.ca)
    monkeypatch.chdir(folder)
    with kvql.ConnectionPool(f"kvql://admin@localhost:{server.port}", password=PASSWORD, ca=name, min_size=0) as pool:
        monkeypatch.chdir(tmp_path)
        with pool.connection() as con:
            assert con.execute("SELECT 1").fetchall() == [(1,)]
