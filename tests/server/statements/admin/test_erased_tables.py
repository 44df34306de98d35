"""Erasing a table leaves a line in SHOW HISTORY, which only administrators see."""

import pytest

import kvql

ERASED = {"(table)": {"definition": "erased"}}
WAYS = [
    "DROP TABLE secrets PURGE",
    "DROP NAMESPACE secrets PURGE",
    "DROP TABLE secrets; DROP NAMESPACE secrets PURGE",
    "BEGIN; DROP TABLE secrets PURGE; COMMIT",
    "ALTER NAMESPACE secrets SET (history = '0s'); DROP TABLE secrets",
    "CREATE SCHEMA s; ALTER TABLE secrets SET SCHEMA s; DROP TABLE s.secrets PURGE",
]
CREATE = "CREATE TABLE secrets (id serial PRIMARY KEY, body text); INSERT INTO secrets (body) VALUES ('hidden')"


def history(con, after=0):
    return con.execute(f"SHOW HISTORY VERBOSE WHERE revision > {after}").fetchall()


@pytest.mark.guarantee("erasure")
@pytest.mark.long
@pytest.mark.parametrize("engine", ["hashtable", "memory", "etcd", "mongodb"])
def test_each_way_leaves_a_line(server_of, engine):
    server = server_of(engine)
    with server.connect("main") as admin, server.connect("main", "user") as user:
        for way in WAYS:
            admin.execute("UPSERT mark 1")
            start = admin.last_revision
            user.executescript(f"{CREATE}; {way}")
            rows = history(admin, start)
            lines = [row for row in rows if row[3] == ERASED]
            assert len(lines) == 1, (way, start, rows)
            [line] = lines
            assert line[2] == "user", way
            assert "secrets" not in repr(line)
            assert "hidden" not in repr(history(admin, start))
            assert ERASED not in [row[3] for row in history(user, start)]
    server.drop_namespaces()


@pytest.mark.long
def test_the_line_outlasts_a_restart_and_an_undo_skips_it(tmp_path):
    with kvql.connect(str(tmp_path / "store"), autocommit=True) as con:
        con.executescript(f"{CREATE}; UPSERT a 1")
        first = con.last_revision + 1
        con.executescript("UPSERT a 2; DROP TABLE secrets PURGE; UPSERT a 3")
        last = con.last_revision
    with kvql.connect(str(tmp_path / "store"), autocommit=True) as con:
        [line] = [row for row in history(con) if row[3] == ERASED]
        assert con.execute(f"RESTORE REVISION {line[0]}").rowcount == 0
        cursor = con.execute(f"RESTORE REVISION {first} TO {last} WHERE user = '{line[2]}'")
        assert any("this undoes 2 commits" in notice.message for notice in cursor.notices)
        assert con.execute("GET a").fetchall() == [("a", 1)]
        assert ERASED not in [row[3] for row in con.execute("SHOW HISTORY OF main")]


def test_a_temporary_table_leaves_no_line():
    with kvql.connect(":memory:", autocommit=True) as con:
        con.executescript("CREATE TEMPORARY TABLE t (id int); DROP TABLE t")
        assert history(con) == []
