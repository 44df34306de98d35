"""Run the public test suite for PEP 249, ``dbapi-compliance``, in memory, on a folder and on a real server over TLS.

As the suite demands, subclasses define how to connect, the prefix of its tables, and two tests for optional features.
Another test demands an error if a connection is closed twice. Its comment says that reasonable persons differ about
this; KVQL follows psycopg and sqlite3, where the second call does nothing.
"""

from __future__ import annotations

import os
import subprocess
import sys
import unittest
from pathlib import Path
from typing import Any

import dbapi20
import pytest

import kvql
from tests.servers import PASSWORD


class Driver:
    driver = kvql
    connect_args: tuple[Any, ...] = ()
    connect_kw_args: dict[str, Any] = {}
    table_prefix = "dbapi20test"  # namespaces cannot contain underscores, and the suite builds their names from this
    ddl1, ddl2, xddl1, xddl2 = (
        getattr(dbapi20.DatabaseAPI20Test, name).replace("test_", "test") for name in ("ddl1", "ddl2", "xddl1", "xddl2")
    )

    def test_nextset(self) -> None:
        with kvql.connect(*self.connect_args, **self.connect_kw_args) as con:
            assert not hasattr(con.cursor(), "nextset"), "what is not there is left out (PEP 249, footnote 3)"

    def test_setoutputsize(self) -> None:
        with kvql.connect(*self.connect_args, **self.connect_kw_args) as con:
            cur = con.cursor()
            cur.setoutputsize(1, 0)
            cur.execute("SELECT ?", ["long" * 1000])
            assert cur.fetchone() == ("long" * 1000,), "nothing is ever cut off"

    def test_non_idempotent_close(self) -> None:
        con = kvql.connect(*self.connect_args, **self.connect_kw_args)
        con.close()
        con.close()


class TestInMemory(Driver, dbapi20.DatabaseAPI20Test):
    connect_args = (":memory:",)


class TestOnAFolder(Driver, dbapi20.DatabaseAPI20Test):
    @pytest.fixture(autouse=True)
    def folder(self, tmp_path: Path) -> None:
        self.connect_args = (str(tmp_path / "store"),)


class TestOverTls(Driver, dbapi20.DatabaseAPI20Test):
    @pytest.fixture(autouse=True)
    def server(self, request: pytest.FixtureRequest) -> None:
        server = request.getfixturevalue("server_of")("hashtable")
        server.drop_namespaces()
        self.connect_args = (server.url,)
        self.connect_kw_args = {"password": PASSWORD, "ca": str(server.ca)}


@pytest.mark.parametrize("suite", [TestInMemory, TestOnAFolder, TestOverTls])
def test_the_suite_is_whole(suite: type[unittest.TestCase]) -> None:
    names = unittest.TestLoader().getTestCaseNames(suite)
    assert len(names) == 36
    changed = {name for name in names if getattr(suite, name) is not getattr(dbapi20.DatabaseAPI20Test, name)}
    assert changed == {"test_nextset", "test_setoutputsize", "test_non_idempotent_close"}


def test_rows_that_have_arrived_can_be_fetched_after_the_connection_is_closed() -> None:
    """PEP 249 asks for an error, but programs for earlier releases rely on it."""
    with kvql.connect(":memory:") as con:
        con.execute("PUT a 1, b 2")
        cursor = con.execute("SHOW DATA")
    assert cursor.fetchall() == [("a", 1), ("b", 2)]


def test_the_constructors_agree_on_ticks_outside_utc() -> None:
    code = "import kvql; print(kvql.TimestampFromTicks(0), kvql.DateFromTicks(0).date(), kvql.TimeFromTicks(0))"
    shown = subprocess.check_output([sys.executable, "-c", code], env=os.environ | {"TZ": "EST5"}, text=True)
    assert shown == "1969-12-31 19:00:00-05:00 1969-12-31 19:00:00\n"
