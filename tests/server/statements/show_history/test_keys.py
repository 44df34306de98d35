"""From a row to its commits: deletions in HISTORY OF, and the keys in a condition of SHOW HISTORY."""

from __future__ import annotations

import pytest
from kvql_server.statements.show_history import keys, statement

import kvql

STORY = [
    "PUT ann 1, bob 1",
    "CREATE TABLE c (id int PRIMARY KEY, name text)",
    "INSERT INTO c VALUES (1, 'a'), (2, 'b')",
    "UPDATE c SET name = 'B' WHERE id = 2",
    "UPDATE bob 2",
    "DELETE FROM c WHERE id = 2",
    "DELETE ann",
    "TRUNCATE c",
    "INSERT INTO other VALUES ('ann', 1)",
]


@pytest.fixture
def con():
    with kvql.connect(":memory:", autocommit=True) as connection:
        connection.executescript(";".join(STORY))
        yield connection


def revisions(con, clauses, *parameters):
    return [row[0] for row in con.execute(f"SHOW HISTORY {clauses}", parameters)]


@pytest.mark.parametrize("where", ["id = 2", "id IN (2, 3)", "id > 1", "id + 0 = 2", "id = 2.0", "c.id IN (SELECT 2)"])
def test_a_deletion_is_found_by_its_primary_key(con, where):
    found = con.execute(f"SELECT key.event, *, value IS NULL FROM HISTORY OF c WHERE {where}").fetchall()
    assert found == [("PUT", 2, "b", False), ("UPDATE", 2, "B", False), ("DELETE", 2, None, True)]


@pytest.mark.parametrize("place", ["memory", "folder"])
def test_a_deletion_has_each_column_of_todays_primary_key(place, tmp_path):
    with kvql.connect(":memory:" if place == "memory" else tmp_path, autocommit=True) as con:
        con.executescript(
            """CREATE TABLE t (day date, price numeric, n int, PRIMARY KEY (day, price));
            INSERT INTO t VALUES ('2026-01-05', 0.10, 1), ('2026-01-06', 0.10, 2); DELETE FROM t WHERE n = 1; VACUUM;
            ALTER TABLE t RENAME price TO cost; TRUNCATE t"""
        )
        query = (
            "SELECT to_char(day, 'YYYY-MM-DD'), cost::text, n FROM HISTORY OF t WHERE key.event = 'DELETE' ORDER BY day"
        )
        assert con.execute(query).fetchall() == [("2026-01-05", "0.10", None), ("2026-01-06", "0.10", None)]
        listed = con.execute("SHOW HISTORY OF t WHERE day = '2026-01-05' AND cost = 0.1").fetchall()
        assert [row[3] for row in listed] == [{"t": {"deleted": 1}}, {"t": {"inserted": 2}}]


CONDITIONS = {
    "OF main WHERE key = 'ann'": [7, 1],
    "WHERE key = 'ann'": [9, 7, 1],
    "WHERE key.key = 'ann' LIMIT 2": [9, 7],
    "WHERE key = 'ann' AND deleted > 0": [7],
    "WHERE key = 'ann' AND revision < 7": [1],
    "OF main WHERE key IN ('bob', 'cy')": [5, 1],
    "OF main WHERE key LIKE 'b%'": [5, 1],
    "OF main WHERE upper(key) = 'BOB'": [5, 1],
    "OF main WHERE key <> 'ann'": [5, 1],
    "WHERE key = 'ann' AND key = 'bob'": [],
    "WHERE key = 'bob' OR statements LIKE 'CREATE%'": [5, 2, 1],
    "WHERE key IS NULL": [2],
    "OF c WHERE key = '000000000002'": [6, 4, 3],
    "OF c WHERE id = 2": [6, 4, 3],
    "OF c WHERE id = 1": [8, 3],
    "OF c WHERE id IN (1, 7)": [8, 3],
    "OF c WHERE key >= '0' AND id = 2.0": [6, 4, 3],
}


@pytest.mark.parametrize("states_max", [0, 1000])
def test_a_commit_is_found_by_one_of_its_keys(con, states_max, monkeypatch):
    monkeypatch.setattr(keys, "_STATES_MAX", states_max)
    assert {clauses: revisions(con, clauses) for clauses in CONDITIONS} == CONDITIONS
    assert [revisions(con, "OF main WHERE key = ?", key) for key in ["ann", "bob"] * 3] == [[7, 1], [5, 1]] * 3


def test_the_commits_of_other_keys_are_not_read(con, monkeypatch):
    read, described = [], statement.described
    monkeypatch.setattr(statement, "described", lambda *given: read.append(1) or described(*given))
    assert revisions(con, "OF c WHERE id = 1") + revisions(con, "WHERE key = 'bob'") == [8, 3, 5, 1]
    assert len(read) == 4


def test_a_condition_that_cannot_find_the_row_says_so(con):
    [notice] = con.execute("SHOW HISTORY OF c WHERE key = '2'").notices
    assert (notice.message, notice.hint) == ("no row has the key '2'", "use id = 2")
    for clauses in ("OF c WHERE name = 'b'", "WHERE id = 2"):
        with pytest.raises(kvql.ProgrammingError, match="does not exist"):
            revisions(con, clauses)
