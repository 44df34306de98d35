"""A column refuses a number that is too wide for it, unless its whole row may come from an earlier release."""

from contextlib import nullcontext

import pytest

import kvql
from tests.server.statements import row_writes

WIDE = 1_767_225_600_000


@pytest.fixture
def con(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with kvql.connect(":memory:", autocommit=True, files=".") as con:
        yield con


WHOLE_VALUES = {"COPY", "IMPORT", "PUT", "many PUTs", "prepared UPSERT"}


@pytest.mark.parametrize("way", [way for way in row_writes.WAYS if way not in WHOLE_VALUES])
def test_each_way_of_assigning_a_column_is_refused(con, way):
    con.executescript(row_writes.SETUP)
    with pytest.raises(kvql.DataError) as raised:
        row_writes.WAYS[way](con, WIDE)
    assert raised.value.sqlstate == "22003"


@pytest.mark.parametrize("way", sorted(WHOLE_VALUES))
def test_a_whole_value_gives_one_notice_with_a_hint_that_runs(con, way):
    con.executescript(row_writes.SETUP)
    [notice] = [one for one in row_writes.WAYS[way](con, WIDE).notices if "PostgreSQL" in one.message]
    assert "column n " in notice.message
    assert con.execute(notice.hint.partition(": ")[2]).notices == []


@pytest.mark.parametrize(("type", "bits"), [("smallint", 16), ("integer", 32), ("smallint[]", 16), ("integer[]", 32)])
def test_the_refusal_starts_exactly_at_the_limits(con, type, bits):
    con.execute(f"CREATE TABLE t (n {type})")
    limit = 2 ** (bits - 1)
    for number, fits in [(limit - 1, True), (-limit, True), (limit, False), (-limit - 1, False)]:
        value = [1, None, number] if type.endswith("[]") else number
        with nullcontext() if fits else pytest.raises(kvql.DataError, match="out of range"):
            assert con.execute("INSERT INTO t VALUES (?) RETURNING *", [value]).fetchall() == [(value,)]


def test_the_refusal_names_the_wider_type(con):
    con.execute("CREATE TABLE t (n integer)")
    with pytest.raises(kvql.DataError) as raised:
        con.execute("INSERT INTO t VALUES (?)", [WIDE])
    assert "bigint" in raised.value.hint


@pytest.mark.parametrize("extension", ["kvql", "jsonl"])
def test_a_wide_row_of_an_earlier_release_stays_usable(con, extension):
    con.executescript(
        f"""PRAGMA rules = kvql_0_10; CREATE TABLE t (id integer PRIMARY KEY, n smallint, note text);
        INSERT INTO t VALUES (1, {WIDE}, 'old')"""
    )
    con.execute("UPDATE t SET note = 'new'")
    con.execute("CREATE TABLE other (id integer PRIMARY KEY, n smallint, note text)")
    con.execute(f"EXPORT t TO 't.{extension}'")
    con.execute(f"IMPORT FROM 't.{extension}' INTO other")
    assert con.execute("SELECT * FROM other").fetchall() == [(1, WIDE, "new")]
