"""SHOW DIFF REVISION … WHERE shows the changes of the matching commits, and of no others."""

import random

import pytest

import kvql
from tests.repetitions import enough

ENGINES = ["folder", "hashtable", "etcd", "mongodb"]
MINE = "REVISION WHERE comment = 'mine'"


@pytest.fixture
def con():
    with kvql.connect(":memory:", autocommit=True) as connection:
        yield connection


def diff(con, clauses):
    return con.execute(f"SHOW DIFF {clauses}").fetchall()


def run(con, *statements):
    """Commit each statement. Those that start with * get the comment 'mine'."""
    for statement in statements:
        con.set_origin(comment="mine" if statement.startswith("*") else "")
        con.execute(statement.removeprefix("*"))


def test_changes_are_joined_unless_somebody_else_changed_the_value_in_between(con):
    run(con, """PUT a {"price": 5, "name": "x"}, b {"price": 5}, c {"price": 5}""", "*UPDATE main SET price = 6")
    run(con, "UPDATE main SET name = 'y' WHERE key = 'a'", "UPDATE main SET price = 10 WHERE key = 'b'")
    run(con, "*PUT d 1", "PUT e 1", "*UPDATE d 2", "UPDATE e 2")
    run(con, "*UPDATE main SET price = price + 1 WHERE key < 'c'", "*UPDATE main SET price = 5 WHERE key = 'c'")
    assert diff(con, MINE) == [
        ("UPDATE", "main", "a", "price", 5, 7),
        ("UPDATE", "main", "b", "price", 5, 6),
        ("UPDATE", "main", "b", "price", 10, 11),
        ("INSERT", "main", "d", None, None, 2),
    ]
    assert diff(con, f"{MINE} LIMIT 1") == diff(con, MINE)[:1]
    assert diff(con, "REVISION 3 TO 4 WHERE key = 'b'") == [("UPDATE", "main", "b", "price", 6, 10)]


def test_collections_expiry_times_and_definitions(con):
    run(con, "PUSH l 1", "*PUSH l 2", "PUSH l 3", "*PUSH l 4", "*EXPIRE l 1h", "*CREATE TABLE t (a int)")
    run(con, "ALTER TABLE t ADD b int", "*INSERT INTO t (a) VALUES (1)", "ALTER TABLE t ADD c int DEFAULT 7")
    run(con, "*ALTER TABLE t ADD d int DEFAULT 8", "DROP TABLE t")
    rows = diff(con, f"VERBOSE {MINE}")
    assert [(row[0], row[1], row[3]) for row in rows] == [
        ("CREATE", "t", "table"),
        ("CREATE", "t", "column a"),
        ("CREATE", "t", "column d"),
        ("INSERT", "main", "value[1]"),
        ("INSERT", "main", "value[3]"),
        ("UPDATE", "main", "key.expires_at"),
        ("INSERT", "t", None),
        ("INSERT", "t", "d"),
    ]
    run(con, "*RESTORE NAMESPACE t", "DELETE FROM t", "*INSERT INTO t (a) VALUES (2)", "UPDATE t SET a = 3")
    run(con, "*DROP TABLE t")
    assert [(row[0], row[4]) for row in diff(con, f"{MINE} AND revision > 14") if row[0] == "DELETE"] == [
        ("DELETE", {"a": 3, "c": 7, "d": 8})
    ]


@pytest.mark.parametrize("statement", ["SHOW DIFF", "DRY RUN RESTORE"])
def test_a_namespace_without_history_is_not_named_if_only_other_commits_wrote_to_it(con, statement):
    run(con, "PUT z 0", "CREATE NAMESPACE brief WITH (history = '0s')", "*PUT a 1", "INSERT INTO brief VALUES ('a', 1)")
    notices = con.execute(f"{statement} REVISION WHERE comment = 'mine'").notices
    assert not [notice for notice in notices if "brief" in notice.message]


def test_a_namespace_without_history_is_named_if_a_chosen_commit_wrote_to_it(con):
    run(con, "PUT z 0", "CREATE NAMESPACE brief WITH (history = '0s')")
    run(con, "*BEGIN", "*PUT a 1", "*INSERT INTO brief VALUES ('a', 1)", "*COMMIT")
    [notice] = con.execute("SHOW DIFF REVISION WHERE comment = 'mine'").notices
    assert notice.message.startswith("the history of brief does not go back")


def test_an_empty_answer_is_explained(con):
    run(con, "PUT a 1", "CREATE NAMESPACE brief WITH (history = '0s')", "*INSERT INTO brief VALUES ('a', 1)")
    cursor = con.execute("SHOW DIFF REVISION 1 TO 3 WHERE comment = 'mine'")
    assert cursor.fetchall() == []
    assert [notice.message for notice in cursor.notices] == [
        "no commit matches the condition",
        "the history of brief does not go back to revision 1",
    ]
    for clauses, message in (("1 TO 9 WHERE TRUE", "in the future"), ("WHERE nope = 1", "column nope does not exist")):
        with pytest.raises(kvql.Error, match=message):
            diff(con, f"REVISION {clauses}")


@pytest.mark.guarantee("previews")
@pytest.mark.long
@pytest.mark.parametrize("engine", ENGINES)
def test_the_rows_add_up_to_what_the_chosen_commits_did(engine, server_of, tmp_path):
    """Each commit adds its own power of two to some counters, so the rows show exactly which commits they contain."""
    chance = random.Random(engine)
    opened = kvql.connect(tmp_path, autocommit=True) if engine == "folder" else server_of(engine).connect("main")
    with opened as con:
        for number in range(enough(2, soak=20)):
            run(con, f"CREATE TABLE t{number} (id int PRIMARY KEY, a bigint DEFAULT 0, b bigint DEFAULT 0)")
            run(con, f"INSERT INTO t{number} (id) SELECT n FROM generate_series(0, 5) n")
            first = con.last_revision + 1
            wanted = {}
            for power in range(30):
                column, ids, mark = chance.choice("ab"), chance.sample(range(6), 2), chance.choice(["*", ""])
                run(con, f"{mark}UPDATE t{number} SET {column} = {column} + {2**power} WHERE id IN {tuple(ids)}")
                for one in ids if mark else ():
                    wanted[one, column] = wanted.get((one, column), 0) + 2**power
            revisions = f"REVISION {first} TO {con.last_revision}"
            query = f"SELECT key::int, path, sum(new_value - old_value) FROM (SHOW DIFF {revisions} WHERE comment = ?)"
            assert {row[:2]: row[2] for row in con.execute(f"{query} GROUP BY 1, 2", ["mine"])} == wanted
            assert diff(con, f"{revisions} WHERE TRUE") == diff(con, revisions)
