"""SHOW DIFF and SHOW HISTORY in the place of a query."""

import pytest
from kvql_server.request.reports import Report

import kvql
from tests.server.frontends.postgres.port import connect, started

SETUP = """CREATE TABLE p (id int PRIMARY KEY, n int, name text); INSERT INTO p VALUES (1, 1, 'a'), (2, 2, 'b');
    UPDATE p SET n = n + 10, name = 'x' COMMENT 'mistake'"""
MISTAKE = "(SHOW DIFF REVISION WHERE comment = 'mistake')"


@pytest.fixture
def con(monkeypatch):
    """Return a connection, and check at the end that every report has released its snapshots."""
    reports = []
    share = Report.share
    monkeypatch.setattr(Report, "share", lambda report: reports.append(report) or share(report))
    with kvql.connect(":memory:", autocommit=True) as connection:
        connection.executescript(SETUP)
        yield connection
    assert not any(report._holders for report in reports)


@pytest.mark.parametrize(
    ("query", "rows"),
    [
        ("SELECT path, count(*) FROM (SHOW DIFF REVISION 3) AS d GROUP BY path ORDER BY 1", [("n", 2), ("name", 2)]),
        (f"SELECT id, old_value FROM p JOIN {MISTAKE} d ON d.key = p.key AND path = 'n'", [(1, 1), (2, 2)]),
        (f"SELECT (SELECT count(*) FROM {MISTAKE} d WHERE d.key >= p.key) FROM p", [(4,), (2,)]),
        (f"SELECT l.* FROM p, LATERAL (SELECT new_value FROM {MISTAKE} WHERE key = p.key LIMIT 1) l", [(11,), (12,)]),
        ("SELECT new_value.name FROM (SHOW DIFF REVISION 2)", [("a",), ("b",)]),
        ("SELECT a FROM (SHOW DIFF FROM p AS OF REVISION 2 LIKE '%1' LIMIT 1) AS d (a)", [("UPDATE",)]),
        ("WITH h AS (SHOW HISTORY) SELECT count(*) FROM h, h AS other", [(9,)]),
        ("SELECT revision, changes.p.updated FROM (SHOW HISTORY OF p WHERE id = 1) LIMIT 1", [(3, 2)]),
        ("SELECT count(DISTINCT session), min(time) < now() FROM (SHOW HISTORY VERBOSE)", [(1, True)]),
        ("SELECT changes.* FROM (SHOW HISTORY LIMIT 1)", [({"updated": 2},)]),
    ],
)
def test_queries(con, query, rows):
    assert con.execute(query).fetchall() == rows


def test_a_repeated_query_sees_new_commits_and_parameters(con):
    for number in range(12):
        con.execute("UPSERT k ?", [number])
        assert con.execute("SELECT count(*) FROM (SHOW HISTORY VERBOSE)").fetchall() == [(4 + number,)]
        query = "SELECT new_value FROM (SHOW DIFF REVISION WHERE revision = ?)"
        assert con.execute(query, [con.last_revision]).fetchall() == [(number,)]


def test_writes_read_a_report_as_it_was_before_them(con):
    con.execute(f"UPDATE p SET n = old_value FROM {MISTAKE} AS d WHERE d.key = p.key AND path = 'n'")
    assert con.execute("SELECT n, name FROM p").fetchall() == [(1, "x"), (2, "x")]
    [(text,)] = con.execute("SELECT statements FROM (SHOW HISTORY LIMIT 1)")
    assert "(SHOW DIFF REVISION WHERE comment = ?) AS d" in text
    con.executescript("BEGIN; CREATE TABLE log AS SELECT change, path FROM (SHOW DIFF REVISION 3)")
    own = "SELECT change, path FROM (SHOW DIFF TRANSACTION)"
    assert con.execute(f"INSERT INTO log {own} UNION ALL {own}").rowcount == 8
    assert con.execute(f"DELETE FROM p USING {MISTAKE} AS d WHERE d.key = p.key").rowcount == 2
    deleting = "WITH gone AS (DELETE FROM log) SELECT count(*) FROM"
    assert con.execute(f"{deleting} {MISTAKE}").fetchall() == [(4,)]
    with pytest.raises(kvql.NotSupportedError, match="a write in WITH"):
        con.execute(f"{deleting} (SHOW DIFF TRANSACTION)")
    con.execute("ROLLBACK")


def test_notices_of_a_report_reach_the_client(con):
    cursor = con.execute("SELECT count(*) FROM (SHOW DIFF REVISION 1)")
    assert cursor.fetchall() == [(0,)]
    assert [notice.message for notice in cursor.notices] == ["changes to definitions are not shown"]


@pytest.mark.parametrize(
    ("source", "marked"),
    [
        ("(SHOW HISTORY WHERE 1 = 1) h, (SHOW DIFF REVISION WHERE TRUE AND nope = 1) d", "nope"),
        ("(SHOW HISTORY WHERE 1 = 1 / (revision - 2)) h", "1 / (revision - 2)"),
        ("(SHOW DIFF FROM p TO nope) d", "nope"),
        ("(SHOW DIFF FROM p AS OF REVISION 99) d", "99"),
    ],
)
def test_an_error_points_into_the_report(con, source, marked):
    query = f"SELECT 1 + 2 FROM p, {source}"
    with pytest.raises(kvql.Error) as raised:
        con.execute(query).fetchall()
    assert query[slice(*raised.value.span)] == marked


@pytest.mark.parametrize("kind", ["VIEW", "MATERIALIZED VIEW"])
def test_a_view_cannot_read_a_report(con, kind):
    with pytest.raises(kvql.NotSupportedError, match="a view cannot read"):
        con.execute(f"CREATE {kind} v AS SELECT 1 WHERE EXISTS (SELECT FROM (SHOW HISTORY LIMIT 1))")


@pytest.mark.long
def test_ports_and_privileges():
    with started() as server, server.connect("main") as admin:
        admin.executescript(f"{SETUP}; PUT a 1; GRANT READ ON NAMESPACE main TO user; PUT b 2")
        with server.connect("main", user="user") as user:
            query = "SELECT DISTINCT namespace FROM (SHOW DIFF VERBOSE REVISION WHERE TRUE)"
            assert user.execute(query).fetchall() == [("main",)]
            for source in ("SHOW DIFF FROM p TO main", "SHOW HISTORY OF p"):
                with pytest.raises(kvql.Error, match="p does not exist"):
                    user.execute(f"SELECT count(*) FROM ({source})")
        assert not admin.execute("CHECK ACCESS AS user SELECT * FROM (SHOW HISTORY OF p)").fetchone()[0]
        with connect(server) as port:
            cursor = port.execute(
                """SELECT revision, time, changes, d.path, d.old_value
                FROM (SHOW HISTORY OF p WHERE id = %s LIMIT %s) h,
                (SHOW DIFF REVISION %s TO %s WHERE comment = %s AND time < now() + %s) d WHERE d.path = %s""",
                ["1", "1", "1", str(admin.last_revision), "mistake", "1 hour", "name"],
            )
            assert [column.type_code for column in cursor.description] == [20, 1184, 3802, 25, 25]
            assert [row[2:] for row in cursor] == [({"p": {"updated": 2}}, "name", old) for old in "ab"]
            query = "SHOW DIFF REVISION WHERE comment = %s AND updated = %s"
            assert len(port.execute(query, ["mistake", "2"]).fetchall()) == 4
            query = "SELECT count(*) FROM (SHOW DIFF FROM p AS OF REVISION %s LIKE %s)"
            assert port.execute(query, [admin.last_revision, "%"]).fetchall() == [(0,)]


@pytest.mark.long
def test_rows_stream_but_interleaved_changes_are_collected_first():
    with kvql.connect(":memory:", autocommit=True, limits={"query_bytes_max": "1MB"}) as admin:
        admin.executescript(SETUP)
        admin.execute("INSERT INTO p SELECT n, n, repeat('x', 200) FROM generate_series(3, 8000) n COMMENT 'load'")
        loaded = "SELECT count(*) FROM (SHOW DIFF REVISION WHERE comment = 'load')"
        assert admin.execute(loaded).fetchall() == [(7998,)]
        admin.executescript("DELETE FROM p WHERE id = 1; DELETE FROM p WHERE id = 2 COMMENT 'load'")
        with pytest.raises(kvql.Error) as raised:
            admin.execute(loaded).fetchall()
        assert raised.value.sqlstate == "53400"
