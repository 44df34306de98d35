"""RESTORE REVISION … WHERE undoes the commits that SHOW HISTORY lists for its condition, and no others."""

from __future__ import annotations

from contextlib import closing

import pytest

import kvql
from tests.rights.people import add_user
from tests.server.statements.undoing.twins import Store

KEEP = " ON CONFLICT KEEP LATER"
STATUS = "CREATE TYPE mood AS ENUM ('sad', 'ok', 'glad'); ALTER TABLE orders ADD mood mood DEFAULT 'ok'"
RELEASES = [
    ["!UPDATE orders SET total = 0", "UPDATE orders SET state = 'sent'", "!UPDATE orders SET total = 1"],
    ["!DELETE s2", "PUT s3 3", "!DELETE s3", "PUT s4 4", "!TRUNCATE main", "PUT s5 5"],
    # a child goes back to a parent that is newer than the first commit
    [
        "!UPDATE orders SET total = 0",
        "INSERT INTO customers (id, email) VALUES (7, 'g@x'); UPDATE orders SET customer = 7",
        "UPDATE customers SET phone = '7'",
        "!DELETE FROM orders",
    ],
    ["!DELETE FROM lines", "INSERT INTO lines VALUES (1, 7, 'a')", "!DELETE FROM orders", "!DELETE FROM customers"],
    ["!UPDATE customers SET id = id + 10", "UPDATE orders SET total = 1", "!UPDATE customers SET id = id + 10"],
    # an intermediate state would break the unique index
    ["!UPDATE customers SET email = 'x' WHERE id = 1", "PUT a 1", "!UPDATE customers SET email = 'a@x' WHERE id = 2"],
    [
        "!DELETE FROM orders WHERE id = 1",
        "ALTER TABLE orders ADD vat int DEFAULT 19; ALTER TABLE orders ALTER total TYPE text",
        "!UPDATE orders SET vat = 0, total = 'none'",
        "ALTER TABLE orders RENAME vat TO tax; ALTER TABLE orders DROP note",
        "!DELETE FROM orders",
    ],
    [
        "!DELETE s2",
        STATUS,
        "!UPDATE orders SET mood = 'sad'",
        "ALTER TYPE mood RENAME VALUE 'ok' TO 'fine'",
        "!DELETE s1",
    ],
    ["!DELETE s2", "CREATE TABLE t (n int PRIMARY KEY); INSERT INTO t VALUES (1)", "!UPDATE t SET n = 2"],
    # the bad release migrates too
    [
        "!INSERT INTO tickets (id) VALUES (7)",
        "PUT a 1",
        "!CREATE INDEX by_body ON tickets (body)",
        "PUT b 1",
        "!DELETE FROM tickets WHERE id = 7",
        "INSERT INTO tickets (id, body) VALUES (7, 'other')",
    ],
    [
        "!UPDATE orders SET total = 1 WHERE id = 1",
        "UPDATE orders SET state = 'a'",
        "!ALTER TABLE orders ALTER total TYPE int USING total * 100",
        "UPDATE orders SET state = 'b'",
        "!UPDATE orders SET total = 7 WHERE id = 2",
        "PUT a 1",
        "!ALTER TABLE orders RENAME total TO cents",
        "PUT b 1",
        "!DELETE FROM orders WHERE id < 3",
    ],
    [
        "!CREATE TABLE notes (id int PRIMARY KEY, customer int REFERENCES customers)",
        "PUT a 1",
        "!INSERT INTO notes VALUES (1, 1)",
        "ALTER TABLE customers RENAME TO clients",
        "!DROP INDEX by_phone",
        "PUT b 1",
        "!DROP TABLE tickets",
    ],
    ["!DELETE FROM tickets WHERE id = 1", "PUT a 1", "!DROP TABLE tickets", "PUT b 1", "!CREATE TABLE tickets (n int)"],
]


@pytest.mark.parametrize("commits", RELEASES)
def test_the_good_commits_stay(store: Store, commits: list[str]) -> None:
    with closing(Store()) as twin:
        twin("; ".join([text for text in commits if not text.startswith("!")]))
        right = twin.state()
    undo = store.release(commits)
    damaged, revision = store.state(), store.revision
    assert store(f"DRY RUN {undo}")
    assert store.state() == damaged
    redo = store.happen(undo)
    assert (store.state(), store.revision) == (right, revision + 1)
    store(redo)
    assert store.state() == damaged


@pytest.mark.parametrize(
    "where",
    [
        "comment = 'b'",
        "application = 'bad' AND revision > {first}",
        "revision % 2 = 0",
        "inserted > 1",
        "statements LIKE 'UPSERT%'",
        "key IN ('a', 'd', 'd2')",
        "changes -> 'lines' IS NOT NULL",
        "time > now() - 3s",
        "time > now() - 3s OR comment = 'a'",
    ],
)
def test_the_condition_is_that_of_show_history(where: str) -> None:
    with closing(Store()) as store:
        first = store.revision + 1
        where = where.format(first=first)
        keys = ["a", "b", "c", "d", "e"]
        commits = ["!PUT a 1 COMMENT 'a'", "PUT b 1 COMMENT 'b'", "!UPSERT c 1", "!PUT d 1, d2 1"]
        store.release([*commits, "BEGIN; PUT e 1; DELETE FROM lines; COMMIT"])
        listed = {row[0] for row in store(f"SHOW HISTORY WHERE revision >= {first} AND ({where})")}
        assert 0 < len(listed) < len(keys)
        store(f"RESTORE REVISION {first} TO {store.revision} WHERE {where}")
        left = [key for (key,) in store("SELECT key FROM main WHERE length(key) = 1")]
        assert left == [key for revision, key in enumerate(keys, first) if revision not in listed]


def test_a_range_reports_its_commits_by_origin(store: Store) -> None:
    undo = store.release(["!PUT a 1", "PUT b 1", "!PUT c 1"]).partition(" WHERE")[0]
    [notice] = store.first.result(undo).notices
    assert notice.message == "this undoes 3 commits: 2 by admin with application 'bad', 1 by admin"
    assert "WHERE" in notice.hint


def test_an_empty_selection_changes_nothing(store: Store) -> None:
    undo = store.release(["PUT a 1", "PUT b 1"])
    revision = store.revision
    for text in (undo, f"DRY RUN {undo}"):
        result = store.first.result(text)
        assert (result.row_count, store.revision) == (0, revision)
        assert result.notices[0].message.startswith("no commit matches")
    assert store.first.refusal(f"{undo} AND nonsense = 1").sqlstate == "42703"
    assert store.first.refusal(f"RESTORE REVISION 1 TO {revision + 1} WHERE true").sqlstate == "22023"


def test_the_hint_repeats_the_condition(store: Store) -> None:
    undo = store.release(["!UPDATE orders SET total = 0", "UPDATE orders SET total = 1 WHERE id = 1", "!DELETE s2"])
    where = " AND (comment IS NULL OR comment NOT IN (?, 'it''s')) AND time > now() - 3d AND time > ?::timestamptz"
    error = store.first.refusal(undo + where, ["x" * 2000, "2001-01-01"])
    assert store.first.result(error.hint).row_count == 3


def test_a_child_does_not_go_to_a_parent_that_took_the_key_in_between(store: Store) -> None:
    undo = store.release(
        [
            "!DELETE FROM tickets WHERE id = 2",
            "DELETE FROM customers WHERE id = 2",
            "INSERT INTO customers (id, email) VALUES (2, 'stranger@x')",
            "!DELETE FROM customers WHERE id = 2",
        ]
    )
    assert "is not the row that it referenced" in store.first.refusal(undo).message
    assert store(f"{undo}{KEEP}; SELECT email, t.id FROM customers c LEFT JOIN tickets t ON customer = c.id")[1] == (
        "stranger@x",
        None,
    )


def test_rows_come_back_over_a_new_type_of_their_key(store: Store) -> None:
    store(
        store.release(
            ["!DELETE FROM tickets WHERE id = 1", "ALTER TABLE tickets ALTER id TYPE numeric(4,1)", "!DELETE s2"]
        )
    )
    assert store("SELECT body FROM tickets WHERE id = 1") == [("late",)]
    assert store.first.refusal("INSERT INTO tickets (id) VALUES (1)").sqlstate == "23505"


def test_a_table_that_was_dropped_in_between_conflicts(store: Store) -> None:
    undo = store.release(["!DELETE FROM tickets", "DROP TABLE tickets", "!DELETE s2"])
    assert "tickets: it was dropped later" in store.first.refusal(undo).message


def test_a_table_without_history_is_named_and_blocks_nothing(store: Store) -> None:
    store("ALTER NAMESPACE tickets SET (history = '0s')")
    undo = store.release(["!DELETE s2", "DELETE FROM tickets", "!DELETE s1"])
    result = store.first.result(undo)
    assert result.row_count == 2
    assert result.notices[0].message.startswith("the history of tickets does not go back")


def test_rows_that_were_copied_out_of_a_table_without_history_stay(store: Store) -> None:
    store("ALTER NAMESPACE tickets SET (history = '0s')")
    undo = store.release(["!INSERT INTO lines SELECT 1, 9 + id, body FROM tickets", "!DELETE FROM tickets"])
    assert store.first.refusal(undo).sqlstate == "72000"
    assert store(f"{undo}{KEEP}; SELECT item FROM lines WHERE n > 9") == [("late",), ("broken",)]


def test_only_the_chosen_commits_need_rights() -> None:
    with closing(Store()) as store:
        ann = store.session(add_user(store.engine, "ann"))
        store("GRANT WRITE ON NAMESPACE main WHERE KEY LIKE 's%' TO ann; GRANT READ ON NAMESPACE orders TO ann")
        undo = store.release(
            ["!DELETE s1", "!DELETE doc", "!DELETE FROM tickets", "DELETE FROM orders", "!UPDATE s2 2", "PUT x 1"]
        )
        assert ann.refusal(undo.replace("= 'bad'", "IS NULL")).sqlstate == "42501"
        assert ann.refusal(f"{undo} COUNTERS (tickets.size)").sqlstate == "3F000"
        assert [row[:3] for row in store(f"CHECK ACCESS AS ann {undo}")] == [(True, "WRITE", "main")]
        unchecked, notice = ann.result(undo).notices
        assert unchecked.message.endswith("1 commit made outside a transaction later wrote to orders")
        assert notice.message.startswith("this undoes 2 commits")
        assert store("SELECT key FROM main") == [("s1",), ("s2",), ("x",)]
        assert store("SELECT * FROM tickets") == []
        mixed = store.release(["!DELETE s1, x", "PUT s3 1", "!DELETE s2"])
        assert ann.refusal(mixed).sqlstate == "42501"


@pytest.mark.parametrize(
    "mistakes",
    [
        ["DROP NAMESPACE spare", "INSERT INTO spare VALUES ('new', 2)"],
        ["CREATE SEQUENCE early", "BEGIN; CREATE SCHEMA side; CREATE TABLE side.t (id int); COMMIT"],
    ],
)
def test_definitions_are_undone_across_the_commits_of_others(mistakes):
    with kvql.connect(":memory:", autocommit=True) as con:
        con.execute("INSERT INTO spare VALUES ('old', 1)")
        first = con.last_revision + 1
        for number, mistake in enumerate(mistakes):
            con.set_origin(application_name="agent")
            con.executescript(mistake)
            con.set_origin(application_name="person")
            con.execute("UPSERT a ?", [number])
        con.execute(f"RESTORE REVISION {first} TO {con.last_revision} WHERE application = 'agent'")
        assert con.execute("SELECT key, value FROM spare").fetchall() == [("old", 1)]
        assert not con.execute("SELECT 1 FROM pg_namespace WHERE nspname = 'side'").fetchall()
