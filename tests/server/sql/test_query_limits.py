"""Queries that are too large or never end: they fail with a clear error, and other clients get answers meanwhile."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from collections.abc import Iterator
from typing import Any

import pytest
from kvql_server.sql.operators import sources
from kvql_server.system.settings import MEBIBYTE, Settings

import kvql
from kvql.v1 import kvql_pb2 as pb
from tests.golden.harness import PASSWORD
from tests.server.busy import BusyStore
from tests.server.here import Here, metadata_of
from tests.server.support import get, put
from tests.servers import WAIT_S, Server

ENDLESS = "WITH RECURSIVE r (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM r) SELECT count(*) FROM r"
SERIES = "generate_series(1, 1000000000000) AS n"


@pytest.fixture(scope="module")
def ann(server: Server) -> Iterator[Any]:
    """Connect as a user who may hold little memory."""
    with server.connect() as admin:
        admin.execute("CREATE USER ann PASSWORD ?", [PASSWORD])
        admin.execute("ALTER USER ann SET (memory = '2MB')")
    with server.connect(user="ann", password=PASSWORD) as connection:
        yield connection


def chain(count: int) -> str:
    """Return a query with so many queries of WITH, each of which reads the one before it."""
    named = ", ".join(f"q{n + 1} AS (SELECT * FROM q{n})" for n in range(count))
    return f"WITH q0 AS (SELECT 1 AS x), {named} SELECT * FROM q{count}"


@pytest.mark.long
@pytest.mark.parametrize(
    ("statement", "message"),
    [
        (ENDLESS, "recursive query did not finish"),
        ("SELECT count(*) FROM large a, large b", "it would produce every combination of 40,000 rows and 40,000 rows"),
        ("SELECT " + "(SELECT " * 1_000 + "1" + ")" * 1_000, "nested too deeply"),
        ("SELECT " + "(SELECT " * 60 + "1" + ")" * 60, "nested too deeply"),
        (chain(900), "nested too deeply"),
        ("SELECT " + ", ".join(["(SELECT 1)"] * 1_001), "too many subqueries in one statement (the limit is 1,000)"),
        (
            "SELECT 1 FROM " + ", ".join(f"t t{n}" for n in range(101)),
            "too many tables in the FROM clause (the limit is 100)",
        ),
    ],
    ids=["recursion", "cross join", "brackets", "depth", "chain", "subqueries", "sources"],
)
def test_a_query_beyond_a_limit_fails_with_a_clear_error(
    busy: BusyStore, statement: str, message: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sources, "ROUNDS_MAX", 1_000)
    if "large" in statement:
        busy.run("INSERT INTO large SELECT n::text, n FROM generate_series(1, 40000) AS n")
    error = busy.refused(statement)
    assert error.sqlstate == "54001" and message in error.message


@pytest.mark.long
def test_a_query_at_the_limits_works(busy: BusyStore) -> None:
    assert busy.rows("SELECT " + "(SELECT " * 50 + "1" + ")" * 50) == [(1,)]
    assert busy.rows("SELECT " + ", ".join(["(SELECT 1)"] * 1_000)) == [(1,) * 1_000]
    joins = " ".join(f"JOIN t t{n + 1} ON t{n + 1}.key = t{n}.key" for n in range(99))
    assert busy.rows(f"SELECT count(*) FROM t t0 {joins}") == [(4,)]


@pytest.mark.parametrize(
    "statement",
    [
        f"SELECT length(array_agg(n)::text) FROM {SERIES}",
        f"SELECT median(n) FROM {SERIES}",
        "SELECT max(total) FROM (SELECT sum(n) OVER () AS total FROM generate_series(1, 50000) AS n) AS w",
        f"SELECT 0 IN (SELECT n FROM {SERIES})",
        f"SELECT ARRAY(SELECT n FROM {SERIES})",
        "SELECT count(*) FROM (SELECT 0 AS m) AS one, LATERAL (SELECT n FROM generate_series(m, 1e12::bigint) n) AS q",
        "WITH RECURSIVE r (n) AS (SELECT 1 UNION ALL SELECT n FROM r, generate_series(1, 9)) SELECT count(*) FROM r",
    ],
)
def test_the_rows_that_a_query_keeps_count_as_memory(ann: Any, statement: str) -> None:
    assert BusyStore(Settings(query_bytes_max=MEBIBYTE)).refused(statement).sqlstate == "53400"
    with pytest.raises(kvql.Error, match=r"53400.*ann"):
        ann.execute(statement).fetchall()
    assert ann.execute("SELECT count(DISTINCT n) FROM generate_series(1, 1000) AS n").fetchall() == [(1_000,)]


@pytest.mark.parametrize(
    "statement",
    [
        ENDLESS,
        f"SELECT count(*) FROM {SERIES}",
        "SELECT count(*) FROM generate_series(1, 30000) AS a, generate_series(1, 30000) AS b WHERE a + b = 0",
        f"SELECT count(*) FROM {SERIES} WHERE EXISTS (SELECT n EXCEPT SELECT n)",
    ],
)
async def test_others_are_answered_until_the_query_is_cancelled(
    here: Here, statement: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sources, "ROUNDS_MAX", 10**9)
    ann, bob = await metadata_of(here.stub, "ann"), await metadata_of(here.stub, "bob")
    await here.stub.Execute(put([("a", 1)], "bobs"), metadata=bob)
    call = here.stub.Execute(pb.Request(text=pb.TextCommand(text=statement)), metadata=ann)
    async with asyncio.timeout(WAIT_S):
        while not here.service._calls:
            await asyncio.sleep(0.001)
        for _ in range(20):
            await here.stub.Execute(get("a", namespace="bobs"), metadata=bob)
        assert not call.done()
        call.cancel()
        while here.service._calls:
            await asyncio.sleep(0.001)


@pytest.mark.long
def test_a_program_imports_the_planner_only_if_it_needs_it() -> None:
    program = """if True:
        import sys, kvql
        con = kvql.connect(":memory:")
        con.execute("PUT a 1"), con.execute("UPDATE a 2"), [con.execute("GET ?", ["a"]) for _ in range(9)]
        assert "kvql_server.sql.planning.queries" not in sys.modules
    """
    subprocess.run([sys.executable, "-c", program], check=True)
