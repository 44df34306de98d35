"""Each kind of statement assigns a value by its type, in the zone of the session."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any

import psycopg
import pytest

from tests.server.frontends.postgres import port
from tests.servers import Server

LOCAL = "timestamp '2025-01-10 09:00'"
TABLE = "CREATE TABLE t (x timestamptz)"
SCRIPTS = {
    "select": [TABLE, f"INSERT INTO t SELECT {LOCAL}"],
    "merge": [TABLE, f"MERGE INTO t USING (SELECT {LOCAL} v) s ON false WHEN NOT MATCHED THEN INSERT VALUES (v)"],
    "type": [f"CREATE TABLE t AS SELECT {LOCAL} AS x", "ALTER TABLE t ALTER x TYPE timestamptz"],
    "add": ["CREATE TABLE t AS SELECT 1 AS n", f"ALTER TABLE t ADD x timestamptz DEFAULT {LOCAL}"],
    "generated": [
        "CREATE TABLE t (n int, y timestamp, x timestamptz GENERATED ALWAYS AS (y) STORED)",
        f"INSERT INTO t VALUES (1, {LOCAL})",
        "SET TimeZone = 'UTC'",
        "UPDATE t SET n = 2",
    ],
    "default": [
        "CREATE TABLE t (x timestamptz DEFAULT '2025-01-10 09:00' CHECK (x = '2025-01-10 09:00'))",
        "SET TimeZone = 'Asia/Tokyo'",
        "INSERT INTO t DEFAULT VALUES",
    ],
}


@pytest.fixture(scope="module")
def served() -> Iterator[Server]:
    with port.started() as server:
        yield server


@pytest.fixture(scope="module")
def con(served: Server) -> Iterator[Any]:
    with port.connect(served) as connection:
        connection.execute("SET TimeZone = 'America/New_York'")
        yield connection


@pytest.mark.parametrize("name", SCRIPTS)
def test_a_local_time_becomes_a_moment(con: Any, name: str) -> None:
    with con.transaction(force_rollback=True):
        for statement in SCRIPTS[name]:
            con.execute(statement)
        assert con.execute("SELECT x FROM t").fetchall() == [(datetime(2025, 1, 10, 14, tzinfo=UTC),)]


@pytest.mark.long
def test_a_script_has_no_zone_to_keep(served: Server, con: Any) -> None:
    """Earlier releases stored such definitions, and a copy must not change them."""
    script = """PRAGMA rules = postgres;
        CREATE TABLE old (x timestamptz DEFAULT '2025-01-10 09:00' CHECK (x <= '2025-01-10 09:00'));
        SHOW CREATE TABLE old"""
    shell = [sys.executable, "-m", "kvql_shell.main", served.url, *served.options, "-c", script]
    assert subprocess.check_output(shell, env=served.environment, text=True).count("'2025-01-10 09:00'") == 2
    con.execute("INSERT INTO old VALUES ('2025-01-10 04:00')")
    with pytest.raises(psycopg.errors.CheckViolation):
        con.execute("INSERT INTO old VALUES ('2025-01-10 04:01')")


def test_parameters_are_assigned_by_their_types(con: Any) -> None:
    with con.transaction(force_rollback=True):
        con.execute("CREATE TABLE t (x timestamp, n numeric, s text)")
        for _ in range(12):  # the later ones run a prepared function
            con.execute("INSERT INTO t VALUES (%s, %s, %s)", [datetime(2025, 1, 10, 14, tzinfo=UTC), 0.1 + 0.2, b"a"])
        found = con.execute("SELECT DISTINCT x::text, n::text, s FROM t").fetchall()
    assert found == [("2025-01-10 09:00:00", "0.3", "\\x61")]
