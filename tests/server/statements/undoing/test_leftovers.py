"""Other commits can carry an accident beyond the reach of a merge. The undo must not be silent about that."""

from __future__ import annotations

from contextlib import closing

import pytest

from tests.server.statements.undoing.twins import Store, findings_of

TABLES = """
CREATE TABLE t (id int PRIMARY KEY, name text, price int);
CREATE TABLE archive (id int PRIMARY KEY, name text, price int);
INSERT INTO t VALUES (1, 'cup', 10), (2, 'pot', 20), (3, 'urn', 30)
"""
IN_CENTS = "BEGIN; ALTER TABLE t ADD cents int; UPDATE t SET cents = price * 100; ALTER TABLE t DROP price; COMMIT"
REBUILT = "BEGIN; CREATE TABLE n AS SELECT * FROM t; ALTER TABLE t RENAME TO old; ALTER TABLE n RENAME TO t; COMMIT"


@pytest.fixture(params=["folder", pytest.param("memory", marks=pytest.mark.long)])
def store(request, tmp_path):
    with closing(Store(tmp_path if request.param == "folder" else None, TABLES)) as made:
        yield made


def said(store: Store, undo: str) -> str:
    return "\n".join([one.message for one in findings_of(store.first.result(undo)) if "this undoes" not in one.message])


@pytest.mark.parametrize(
    ("commits", "copies", "count"),
    [
        (["!INSERT INTO archive SELECT * FROM t", "DELETE FROM t WHERE id < 3"], "name FROM archive", 2),
        (["!INSERT INTO archive VALUES (1, 'cup', 10)", "TRUNCATE t"], "name FROM archive", 1),
        (["!CREATE TABLE n AS SELECT * FROM t", "DROP TABLE t"], "name FROM n", 3),
        (["!ALTER TABLE t ADD title text; UPDATE t SET title = name", "ALTER TABLE t DROP name"], "title FROM t", 3),
    ],
)
def test_a_copy_outlives_its_original(store: Store, commits: list[str], copies: str, count: int) -> None:
    undo = store.release(commits)
    assert store.first.refusal(undo).facts["suggestion"] == f"{undo} ON CONFLICT MERGE"
    store("BEGIN")
    forced = said(store, f"{undo} WITH (FORCE)")
    assert f"removed copies of data whose originals were deleted later: {count} row" in forced
    store("ROLLBACK")
    assert "copy of data that is not restored" in said(store, undo + " ON CONFLICT DO NOTHING")
    assert sorted(store(f"SELECT {copies}")) == [("cup",), ("pot",), ("urn",)][:count]


@pytest.mark.parametrize(
    "commits",
    [
        ["!INSERT INTO archive VALUES (1, 'jar', 10)", "DELETE FROM t WHERE id = 1"],
        ["!INSERT INTO archive VALUES (9, 'jar', 1)", "DELETE FROM t", "!INSERT INTO archive VALUES (1, 'cup', 10)"],
        ["!INSERT INTO archive SELECT * FROM t", "DELETE FROM t WHERE id = 1", "INSERT INTO t VALUES (1, 'cup', 10)"],
        ["!DELETE FROM t WHERE id = 3", "UPDATE t SET price = 0 WHERE id = 1", "ALTER TABLE t ADD n int DEFAULT 1"],
        ["!UPDATE t SET price = 0", "ALTER TABLE t DROP name", "INSERT INTO t VALUES (4, 40)"],
    ],
)
def test_unrelated_work_is_no_reason_for_a_notice(store: Store, commits: list[str]) -> None:
    assert said(store, store.release(commits) + " ON CONFLICT KEEP LATER") == ""
    assert store("SELECT * FROM archive") == []


@pytest.mark.parametrize(
    ("commits", "notice"),
    [
        (
            ["!DELETE FROM t WHERE id = 3", "UPDATE t SET price = price * 100"],
            "1 restored row did not receive the update in revision",
        ),
        (
            ["!DELETE FROM t WHERE id = 3", "UPDATE t SET price = 1 WHERE id > 0", "!DELETE FROM t WHERE id = 2"],
            "1 restored row did not receive the update in revision",
        ),
        (
            ["!DELETE FROM t WHERE id = 3", "ALTER TABLE t ADD n int", "UPDATE t SET n = 1 WHERE id = 1"],
            "which set the new column n",
        ),
        (["!UPDATE t SET price = 0 WHERE id > 1", IN_CENTS], "2 rows had changes in columns that were dropped later"),
        (
            ["!UPDATE t SET price = 0 WHERE id = 1", IN_CENTS, "!UPDATE t SET name = '' WHERE id = 2"],
            "1 row had changes in columns that were dropped later: price",
        ),
        (
            ["!UPDATE t SET price = price * 100", "INSERT INTO t VALUES (4, 'jar', 4000)"],
            "inserted 1 row after revision",
        ),
        (["!UPDATE t SET price = 0", REBUILT], "table t has since been renamed to old, so the changes are undone"),
        (["!" + REBUILT, "DELETE FROM t WHERE id < 3"], "later commits deleted 2 rows"),
    ],
)
def test_a_notice_counts_what_stays_wrong(store: Store, commits: list[str], notice: str) -> None:
    assert notice in said(store, store.release(commits))


def test_a_notice_names_the_table_that_keeps_its_definition(store: Store) -> None:
    undo = store.release(["!" + IN_CENTS, "INSERT INTO t VALUES (4, 'jar', 4000)"])
    assert "not undone: the definition of table t" in said(store, undo + " ON CONFLICT KEEP LATER")


def test_both_keys_of_a_moved_row_are_named_by_their_primary_key(store: Store) -> None:
    undo = store.release(["!UPDATE t SET id = 7 WHERE id = 1", "DELETE FROM t WHERE id = 7"])
    assert "t (id)=(1): its row has moved" in said(store, undo + " ON CONFLICT DO NOTHING")
