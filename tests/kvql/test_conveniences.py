"""Rows as dicts, scripts, and times inside documents."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, date, datetime, timedelta, timezone
from typing import Any

import pytest

import kvql


@pytest.fixture
def con(target: dict[str, Any]) -> Iterator[kvql.Connection]:
    with kvql.connect(**target, autocommit=True) as made:
        yield made


def test_rows_as_dicts(con: kvql.Connection) -> None:
    con.executemany("PUT ? ?", [(f"k{n:04}", {"n": n}) for n in range(2500)])
    cursor = con.execute("SELECT key, n AS number, value")
    cursor.fetchone()
    assert list(cursor.dicts()) == [{"key": f"k{n:04}", "number": n, "value": {"n": n}} for n in range(1, 2500)]
    with pytest.raises(kvql.ProgrammingError, match='more than one column is named "a"'):
        next(con.execute("SELECT 1 AS a, 2 AS a").dicts())
    with pytest.raises(kvql.ProgrammingError, match="returned no rows"):
        next(con.execute("PUT a 1").dicts())


def test_a_script_returns_its_last_result(con: kvql.Connection) -> None:
    script = "-- fruit\nBEGIN; PUT a 'x;y'; PUT b 2; COMMIT;\nSHOW DATA; -- the end"
    assert con.executescript(script).fetchall() == [("a", "x;y"), ("b", 2)]
    assert con.executescript(" -- nothing").description is None


def test_a_script_stops_at_an_error(con: kvql.Connection) -> None:
    with pytest.raises(kvql.ProgrammingError) as syntax:
        con.executescript("PUT z 1; PUT y 2; PUTT b 2")
    with pytest.raises(kvql.IntegrityError, match="PUT a 2") as duplicate:
        con.executescript("PUT a 1; PUT a 2; PUT b 3")
    assert (syntax.value.statement, duplicate.value.statement) == (2, 1)
    assert con.execute("SHOW DATA").fetchall() == [("a", 1)]


def test_a_script_is_a_part_of_the_transaction(con: kvql.Connection) -> None:
    con.autocommit = False
    con.execute("PUT a 1")
    con.executescript("PUT b 2; PUT c 3")
    con.rollback()
    assert con.execute("COUNT").fetchone() == (0,)


async def test_with_asyncio(target: dict[str, Any]) -> None:
    async with kvql.aio.connect(**target) as con:
        cursor = await con.executescript("PUT a 1; SHOW DATA")
        assert [row async for row in cursor.dicts()] == [{"key": "a", "value": 1}]


def test_times_inside_documents(con: kvql.Connection) -> None:
    at = datetime(2026, 1, 2, 4, 4, 5, 6, timezone(timedelta(hours=1)))
    con.execute("PUT a ?", [{"at": at, "more": [datetime(2026, 1, 2), date(2026, 1, 2)]}])
    assert con.get("a") == {"at": "2026-01-02T03:04:05.000006Z", "more": ["2026-01-02T00:00:00Z", "2026-01-02"]}
    assert con.execute("SELECT at::timestamp WHERE at = ?", [at]).fetchall() == [(at.astimezone(UTC),)]
    assert con.execute('SELECT {"at": ?} = ?', [at, {"at": at}]).fetchone() == (True,)


def test_times_inside_declared_fields(con: kvql.Connection) -> None:
    at = datetime(2026, 1, 2, 3, tzinfo=UTC)
    con.execute("CREATE TABLE events (at TIMESTAMP)")
    con.execute("INSERT INTO events (key, value) VALUES ('a', ?)", [{"at": at}])
    assert con.execute("SELECT at FROM events").fetchall() == [(at,)]
