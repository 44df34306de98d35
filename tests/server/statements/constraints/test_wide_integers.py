"""A number that PostgreSQL clients can't read from its column is stored, with a notice."""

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


@pytest.mark.parametrize("way", row_writes.WAYS)
def test_each_way_of_writing_gives_one_notice_with_a_hint_that_runs(con, way):
    con.executescript(row_writes.SETUP)
    [notice] = [one for one in row_writes.WAYS[way](con, WIDE).notices if "PostgreSQL" in one.message]
    assert "column n " in notice.message
    assert notice.severity == "NOTICE"
    assert con.execute(notice.hint.partition(": ")[2]).notices == []


@pytest.mark.parametrize(("type", "bits"), [("smallint", 16), ("integer", 32), ("smallint[]", 16), ("integer[]", 32)])
def test_the_notice_starts_exactly_at_the_limits(con, type, bits):
    con.execute(f'CREATE TABLE t ("größe (m)" {type})')
    limit = 2 ** (bits - 1)
    for number, count in [(limit - 1, 0), (-limit, 0), (limit, 1), (-limit - 1, 1), (10**10, 1)]:
        value = [1, None, number] if type.endswith("[]") else number
        cursor = con.execute("INSERT INTO t VALUES (?) RETURNING *", [value])
        assert cursor.fetchall() == [(value,)]
        assert len(cursor.notices) == count
    con.execute(cursor.notices[0].hint.partition(": ")[2])
    assert con.execute("INSERT INTO t VALUES (?)", [value]).notices == []


def test_other_columns_cause_no_notice(con):
    con.execute("CREATE TABLE t (n integer, big bigint, doc jsonb)")
    assert con.execute("INSERT INTO t VALUES (1, ?, ?)", [WIDE, {"n": WIDE}]).notices == []
    con.execute("UPDATE t SET n = big")
    assert con.execute("UPDATE t SET big = 1").notices == []


def check_repeated_writes(con, in_transaction):
    con.execute("CREATE TABLE t (id integer PRIMARY KEY, n integer)")
    insert = "INSERT INTO t (n, id) VALUES (?, ?)"
    with con.transaction() if in_transaction else nullcontext():
        for text in (
            insert,
            "UPDATE t SET n = ? WHERE id = ?",
            f"{insert} ON CONFLICT (id) DO UPDATE SET n = excluded.n",
        ):
            counts = [len(con.execute(text, [id % 2 * WIDE, id]).notices) for id in range(20)]
            assert counts == [0, 1] * 10, text
        assert len(con.executemany(insert, [(WIDE if id == 90 else 1, id) for id in range(20, 99)]).notices) == 1


@pytest.mark.parametrize("in_transaction", [False, True])
def test_each_execution_has_its_own_notice(con, in_transaction):
    check_repeated_writes(con, in_transaction)


def test_narrowing_a_column_gives_a_notice_for_that_column_only(con):
    con.execute("CREATE TABLE t (n bigint, other integer)")
    con.execute("INSERT INTO t VALUES (?, ?)", [WIDE, WIDE])
    [notice] = con.execute("ALTER TABLE t ALTER n TYPE integer").notices
    assert "column n " in notice.message
    assert con.execute(notice.hint.partition(": ")[2]).notices == []
    assert con.execute("ALTER TABLE t ADD small integer DEFAULT 1").notices == []


def test_a_new_column_gets_a_notice_although_the_rows_on_disk_are_not_rewritten(tmp_path):
    with kvql.connect(tmp_path, autocommit=True) as con:
        con.executescript("CREATE TABLE t (id integer); INSERT INTO t VALUES (1)")
        [notice] = con.execute(f"ALTER TABLE t ADD n integer DEFAULT {WIDE}").notices
    assert "column n " in notice.message
