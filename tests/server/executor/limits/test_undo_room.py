"""A write keeps its own undo, is refused, or says that it can't be undone."""

import pytest

import kvql
from kvql.errors import Reason
from tests.server.engines.disk.test_disk_faults import small_disk as small_disk
from tests.server.engines.hashtable.lsm.small_disk import SmallDisk
from tests.servers import Server, wait_until

INCREMENT = "UPDATE t SET n = n + 1"


def fill(con, rows, table="t"):
    con.execute(f"CREATE TABLE {table} (id int PRIMARY KEY, n int, pad text)")
    for first in range(0, rows, 500):
        numbers = f"generate_series({first + 1}, {first + 500})"
        con.execute(f"INSERT INTO {table} SELECT i, 0, repeat(md5(i::text), 10) FROM {numbers} AS i")


def total(con):
    return con.execute("SELECT sum(n) FROM t").fetchone()[0]


def reasons(cursor):
    return [notice.reason for notice in cursor.notices]


def assert_refused(con, statement, sqlstate):
    with pytest.raises(kvql.Error) as refusal:
        con.execute(statement)
    assert (refusal.value.sqlstate, refusal.value.reason) == (sqlstate, Reason.NO_ROOM_FOR_UNDO)
    assert total(con) == 0


@pytest.fixture
def on_small_disk(tmp_path, monkeypatch):
    SmallDisk(tmp_path, 16 << 20, monkeypatch.setattr)
    with kvql.connect(tmp_path, autocommit=True) as con:
        yield con


@pytest.mark.long
def test_older_history_gives_way_to_each_update(on_small_disk):
    con = on_small_disk
    fill(con, 6000)
    revisions = []
    for _ in range(6):
        revisions.append(con.execute(INCREMENT).revision)
        con.execute(f"EXPLAIN RESTORE REVISION {revisions[-1]}")
    with pytest.raises(kvql.Error, match=r"history of table t .* discarded early"):
        con.execute(f"RESTORE REVISION {revisions[0]}")
    con.execute(f"RESTORE REVISION {revisions[-1]}")
    assert total(con) == 5 * 6000


@pytest.mark.long
def test_a_full_disk_refuses_an_update_but_not_a_deletion(on_small_disk):
    con = on_small_disk
    fill(con, 16_000)
    assert_refused(con, INCREMENT, "53100")
    con.execute("BEGIN")
    con.execute(INCREMENT)
    assert_refused(con, "COMMIT", "53100")
    assert reasons(con.execute("DELETE FROM t")) == [Reason.NO_ROOM_FOR_UNDO]


@pytest.mark.long
def test_a_table_without_history_is_exempt(on_small_disk):
    con = on_small_disk
    fill(con, 9000)
    assert_refused(con, INCREMENT, "53100")
    con.execute("ALTER TABLE t SET (history = '0s')")
    assert reasons(con.execute(INCREMENT)) == []


@pytest.mark.long
@pytest.mark.parametrize("engine", ["memory", "hashtable"])
def test_max_bytes_keeps_the_newest_commit_or_refuses_it(request, tmp_path, monkeypatch, engine):
    monkeypatch.setenv("KVQL_SERVER_MAX_BYTES", "3000000")
    server = Server(tmp_path, engine).start()
    request.addfinalizer(server.stop)
    with server.connect("main") as con:
        fill(con, 3000)
        assert_refused(con, INCREMENT, "53400")
        for _ in range(3):
            revision = con.execute(f"{INCREMENT} WHERE id <= 1200").revision
        wait_until(lambda: history_bytes(con) < 1_400_000)
        con.execute(f"RESTORE REVISION {revision}")
        assert total(con) == 2 * 1200


def history_bytes(con):
    return next(row[3] for row in con.execute("SHOW STATUS") if row[0] == "history_bytes")


@pytest.mark.parametrize("statement", [INCREMENT, "DELETE FROM t", "TRUNCATE t"])
def test_a_commit_above_history_bytes_runs_with_a_notice(statement):
    with kvql.connect(":memory:", autocommit=True) as con:
        fill(con, 500)
        con.execute("ALTER TABLE t SET (history_bytes = '100kB')")
        assert reasons(con.execute(f"{INCREMENT} WHERE id <= 100")) == []
        assert reasons(con.execute(statement)) == [Reason.NO_ROOM_FOR_UNDO]


@pytest.mark.long
def test_a_server_on_a_tight_disk_keeps_each_undo_or_refuses_the_write(request, small_disk):
    server = Server(small_disk).start()
    request.addfinalizer(server.stop)
    with server.connect("main") as con:
        fill(con, 2000)
        with pytest.raises(kvql.Error) as refusal:
            for doubling in range(1, 12):
                revision = con.execute("UPDATE t SET pad = pad || pad").revision
                con.execute("VACUUM")
                con.execute(f"EXPLAIN RESTORE REVISION {revision}")
                assert con.execute("SELECT min(length(pad)) FROM t").fetchone() == (320 << doubling,)
        assert refusal.value.reason == Reason.NO_ROOM_FOR_UNDO
