"""Cursors that are closed early, or not at all, and rows that raise an exception."""

from __future__ import annotations

import copy
import pickle
from collections.abc import Callable, Iterator
from typing import Any

import pytest

import kvql
from kvql import dbapi
from tests.repetitions import enough


@pytest.fixture
def con(target: dict[str, Any]) -> Iterator[dbapi.Connection]:
    with kvql.connect(**target) as made:
        yield made


@pytest.fixture
def auto(target: dict[str, Any]) -> Iterator[dbapi.Connection]:
    with kvql.connect(**target, autocommit=True) as made:
        yield made


@pytest.mark.long
def test_unread_rows_do_not_abort_the_transaction(con: dbapi.Connection) -> None:
    con.executemany("PUT ? ?", ((f"k{i:05}", i) for i in range(30_000)))
    with con.cursor() as cur:
        assert cur.execute("SHOW DATA").fetchone() == ("k00000", 0)
        assert cur.execute("SHOW KEYS").fetchone() == ("k00000",)
    assert con.execute("SHOW KEYS").fetchone() == ("k00000",)
    assert con.execute("COUNT").fetchone() == (30_000,)
    con.commit()


@pytest.mark.long
def test_rows_that_are_not_needed_are_not_sent(con: dbapi.Connection) -> None:
    con.executemany("PUT ? ?", ((f"k{i:05}", "x" * 500) for i in range(30_000)))
    con.commit()
    cur = con.execute("SHOW DATA")
    cur.fetchone()
    result: Any = cur._result
    cur.close()
    assert con.execute("COUNT").fetchone() == (30_000,)
    assert result.row_count < 30_000, "the server has counted the rows that it sent"


def test_a_statement_stops_if_its_cursor_is_not_used_any_more(auto: dbapi.Connection) -> None:
    auto.executemany("PUT ? ?", ((f"k{i:05}", i) for i in range(30_000)))
    cur = auto.execute("SHOW DATA")
    transport: Any = auto._client._transport
    assert not hasattr(transport, "_streams") or len(transport._streams) == 1
    del cur
    assert not hasattr(transport, "_streams") or len(transport._streams) == 0


def test_closing_in_any_order(con: dbapi.Connection) -> None:
    con.executemany("PUT ? ?", ((f"k{i:05}", i) for i in range(10_000)))
    read, unread = con.execute("SHOW DATA"), con.execute("SHOW DATA")
    with con.cursor() as new:
        read.fetchone()
        read.close()
        read.close()
        con.close()
    for one in (read, unread, new, con):
        one.close()
    with pytest.raises(kvql.InterfaceError, match="the cursor is closed"):
        unread.fetchone()


@pytest.mark.long
@pytest.mark.parametrize(
    ("statement", "count"), [("PUT ? ?", 5_500), ("INSERT INTO main VALUES (?, ?)", enough(1_100, soak=5_500))]
)
def test_the_rows_before_an_exception_are_executed(auto: dbapi.Connection, statement: str, count: int) -> None:
    def rows() -> Iterator[tuple[str, int]]:
        yield from ((f"k{i}", i) for i in range(count))
        raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        auto.executemany(statement, rows())
    assert auto.execute("COUNT").fetchone() == (count,)


def test_executemany_returns_no_rows(auto: dbapi.Connection) -> None:
    cur = auto.executemany("INSERT INTO main VALUES (?, ?) RETURNING key", [("a", 1), ("b", 2)])
    assert cur.rowcount == 2
    with pytest.raises(kvql.ProgrammingError, match="executemany returns no rows"):
        cur.fetchall()


@pytest.mark.parametrize("copied", [pickle.dumps, copy.copy, copy.deepcopy])
def test_a_connection_cannot_be_copied(con: dbapi.Connection, copied: Callable[[object], object]) -> None:
    for one in (con, con.cursor()) if copied is not copy.copy else (con,):
        with pytest.raises(TypeError, match="connect in each process"):
            copied(one)


def test_a_block_ends_its_transaction_after_an_error_that_it_caught(auto: dbapi.Connection) -> None:
    """The statement fails after its first rows, so the client has taken the transaction for an open one."""
    auto.executemany("PUT ? ?", ((f"k{i:05}", i) for i in range(20_000)))

    def read() -> None:
        with pytest.raises(kvql.DataError, match="division by zero"):
            auto.execute("SELECT 1 / (value - 15000) FROM main").fetchall()

    with pytest.raises(kvql.InternalError, match="the transaction was rolled back because"), auto.transaction():
        auto.execute("PUT a 1")
        read()
    assert auto.transaction_state == "none"
    with auto.transaction():
        auto.execute("PUT b 1")
        with pytest.raises(kvql.InternalError, match="the block was rolled back because"), auto.transaction():
            auto.execute("PUT c 1")
            read()
    assert auto.execute("SELECT key LIMIT 2").fetchall() == [("b",), ("k00000",)]
