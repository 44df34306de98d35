"""RESTORE REVISION names what conflicts with later commits, and changes nothing unless ON CONFLICT says how."""

from __future__ import annotations

import pytest

from tests.server.statements.undoing.twins import Store

SKIP, OVERWRITE = " ON CONFLICT DO NOTHING", " ON CONFLICT DO UPDATE"
TRUNCATE = "TRUNCATE customers RESTART IDENTITY CASCADE"
STRANGER = "INSERT INTO customers (id, email) VALUES (1, 'stranger@x')"
NEW = "INSERT INTO customers (id, email) VALUES (7, 'new@x')"
OF_VALUES = [
    ("UPDATE orders SET total = 0", "UPDATE orders SET total = 1 WHERE id = 2", "orders (id)=(2): column total was"),
    ("UPDATE lines SET item = ''", "DELETE FROM lines WHERE n = 2", "lines (ord, n)=(1, 2): it was deleted later"),
    (NEW, "UPDATE customers SET phone = '1' WHERE id = 7", "customers (id)=(7): column phone was changed later"),
    (TRUNCATE, STRANGER, "customers (id)=(1): its key is in use again"),
    (
        "UPDATE tickets SET customer = NULL",
        "DELETE FROM tickets WHERE id = 1; INSERT INTO tickets (id, body) VALUES (1, 'other')",
        "tickets (id)=(1): its key is in use again",
    ),
    ("UPDATE s2 2", "UPDATE s2 3", "key 's2' in namespace main was changed again in revision "),
    ("EXPIRE s2 1h", "EXPIRE s2 2h", "main key s2: its time to live was changed later"),
    ('UPDATE doc {"a": 2}', 'UPDATE doc {"a": 3}', "main key doc: member a was changed later"),
    ("ALTER TABLE orders ALTER total TYPE int", "UPDATE orders SET total = 1 WHERE id = 2", "(2): column total was"),
    ("ALTER TABLE orders ADD vat int", "UPDATE orders SET vat = 7 WHERE id = 2", "(2): column vat was written later"),
    ("ALTER TABLE lines RENAME item TO a", "ALTER TABLE lines RENAME a TO b", "lines: column a was changed later"),
    ("DROP INDEX by_phone", "CREATE INDEX by_phone ON customers (id)", "customers: index by_phone was changed later"),
]
OF_DEPENDENCIES = [
    (NEW, "INSERT INTO orders (customer) VALUES (7)", "customers (id)=(7): orders (id)=(4) depends on it"),
    ("UPDATE customers SET id = id + 1", "INSERT INTO orders (customer) VALUES (2)", "orders (id)=(4) depends on it"),
    ("DELETE FROM lines", "DELETE FROM orders WHERE id = 3", "lines (ord, n)=(3, 1): the row that it references"),
    ("DELETE FROM orders", f"DELETE FROM customers WHERE id = 1; {STRANGER}", "(id)=(1) is not the row that it"),
    (
        "DELETE FROM customers WHERE id = 1",
        "INSERT INTO customers (email) VALUES ('a@x')",
        "customers (id)=(1): customers (id)=(4) now has its value in the unique index customers_email_key",
    ),
    ("DELETE doc", 'CREATE UNIQUE INDEX one ON main (a); PUT other {"a": 1}', "main key doc: main key other now has"),
    ("UPDATE orders SET total = 0", "ALTER TABLE orders ADD CHECK (total < 50)", "orders (id)=(3): new row for"),
    ("DELETE FROM lines", "ALTER TABLE lines ADD price int NOT NULL", "column price cannot be NULL"),
    ("DELETE FROM lines", "DROP TABLE lines", "lines: it was dropped later"),
    ("DROP TABLE tickets", f"DELETE FROM customers WHERE id = 1; {STRANGER}", "tickets: customers (id)=(1) is not the"),
    ("DROP TABLE lines", "CREATE TABLE lines (n int)", "lines: the name is in use again"),
    ("DROP TABLE lines", "DELETE FROM orders WHERE id = 3", "key (ord)=(3) is not present"),
    ("DROP TABLE lines", "DROP TABLE orders CASCADE", "lines: constraint lines_ord_fkey needs table orders"),
    ("DROP TABLE orders CASCADE", "INSERT INTO lines VALUES (9, 1, '')", "key (ord)=(9) is not present"),
    ("CREATE TABLE t (n int PRIMARY KEY)", "INSERT INTO t VALUES (1)", "t (n)=(1): it was written later"),
    ("CREATE TABLE t (n int PRIMARY KEY)", "CREATE TABLE u (n int REFERENCES t)", "t: table u depends on table t"),
    ("CREATE TABLE t (n int)", "CREATE VIEW v AS SELECT * FROM t", "t: view v depends on it"),
    ("CREATE SEQUENCE s", "CREATE TABLE t (n int DEFAULT nextval('s'))", "s: table t depends on sequence s"),
    ("ALTER TABLE lines ADD x int", "CREATE INDEX by_x ON lines ((x + 1))", "lines: index by_x depends on column x"),
    ("ALTER TABLE lines ADD x text", "CREATE VIEW v AS SELECT x FROM lines", "view v depends on its columns"),
    (
        "ALTER TABLE lines ADD UNIQUE (item)",
        "CREATE TABLE u (i text REFERENCES lines (item))",
        "key of table u depends",
    ),
    ("ALTER TABLE lines DROP item", "ALTER TABLE lines ADD item int", "lines: a later column has the name item"),
    ("ALTER TABLE customers DROP email", "INSERT INTO customers (id) VALUES (7)", "(7): it has no value for column"),
    ("ALTER TABLE orders ALTER total TYPE text", "INSERT INTO orders (total) VALUES ('much')", "orders (id)=(4): "),
    (
        "ALTER TABLE orders ALTER total TYPE numeric",
        "INSERT INTO orders (total) VALUES (0.125)",
        "would change a later",
    ),
    (
        "ALTER TABLE customers DROP CONSTRAINT customers_email_key",
        "UPDATE customers SET email = ''",
        "customers_email_key",
    ),
    ("DROP VIEW unpaid", "ALTER TABLE orders DROP state", "unpaid: its query no longer fits its tables"),
]


def refused(store: Store, undo: str) -> str:
    revision, state = store.revision, store.state()
    error = store.first.refusal(undo)
    assert error.sqlstate == "55000", error.message
    assert store.first.refusal(f"DRY RUN {undo}").message == error.message
    assert (store.revision, store.state()) == (revision, state)
    return error.message


@pytest.mark.parametrize(("accident", "later", "named"), OF_VALUES)
def test_a_later_change_conflicts_unless_it_is_overwritten(store: Store, accident: str, later: str, named: str) -> None:
    right = store.state()
    undo = store.happen(accident)
    store(later)
    assert named in refused(store, undo)
    assert any(row[0] == "SKIP" and row[5] for row in store(f"DRY RUN {undo}{SKIP}"))
    assert any("1 conflict overwritten" in one.message for one in store.first.result(undo + OVERWRITE).notices)
    assert store.state() == right


@pytest.mark.parametrize(("accident", "later", "named"), OF_DEPENDENCIES)
def test_an_undo_never_cascades(store: Store, accident: str, later: str, named: str) -> None:
    right = store.state()
    undo = store.happen(accident)
    undo_later = store.happen(later)
    assert named in refused(store, undo)
    assert named in refused(store, undo + OVERWRITE)
    assert named in store.first.result(f"BEGIN; {undo}{SKIP}").notices[0].message
    store(f"ROLLBACK; {undo_later}; {undo}")
    assert store.state() == right


def test_a_skipped_row_takes_its_children_with_it(store: Store) -> None:
    undo = store.happen(TRUNCATE)
    store(STRANGER)
    result = store.first.result(undo + SKIP)
    assert result.notices[0].message.startswith("not undone: 7 conflicts skipped")
    assert store("SELECT id, email FROM customers") == [(1, "stranger@x"), (2, "b@x"), (3, "c@x")]
    assert store("SELECT customer FROM orders UNION SELECT customer FROM tickets") == [(2,)]
    assert store("SELECT item FROM lines") == [("urn",)]
    assert result.row_count == sum(change.inserted for change in result.changes) == 5


def test_skipping_neither_loses_nor_doubles_a_row_with_a_new_key(store: Store) -> None:
    undo = store.happen("UPDATE lines SET n = n + 1")
    store(f"UPDATE lines SET item = 'mug' WHERE item = 'cup'; {undo}{SKIP}")
    assert store("SELECT * FROM lines") == [(1, 2, "mug"), (1, 3, "pot"), (2, 1, "tea"), (3, 1, "urn")]


def test_an_overwritten_row_does_not_pass_its_children_on(store: Store) -> None:
    undo = store.happen(TRUNCATE)
    store(f"{STRANGER}; INSERT INTO orders (id, customer) VALUES (9, 1)")
    assert "customers (id)=(1): orders (id)=(9) depends on it" in refused(store, undo + OVERWRITE)


def test_a_column_comes_back_without_the_rule_that_later_rows_break(store: Store) -> None:
    undo = store.happen("ALTER TABLE customers DROP email")
    store("DELETE FROM customers WHERE id = 1; INSERT INTO customers (id) VALUES (1)")
    store(undo + SKIP)
    assert store("SELECT email FROM customers") == [(None,), ("b@x",), ("c@x",)]
    assert store.first.refusal("UPDATE customers SET email = 'b@x' WHERE id = 1").sqlstate == "23505"


def test_a_referenced_row_gets_no_time_to_live_back(store: Store) -> None:
    store("UPDATE tickets SET key.ttl = 1h")
    undo = store.happen("UPDATE tickets SET key.ttl = NULL")
    store("CREATE TABLE replies (ticket int REFERENCES tickets)")
    assert "tickets (id)=(1): it cannot expire" in refused(store, undo)


def test_old_values_do_not_follow_a_later_using(store: Store) -> None:
    undo = store.happen("DELETE FROM orders WHERE id = 1")
    store("ALTER TABLE orders ALTER total TYPE int USING total * 100")
    assert "orders (id)=(1): the type of column total was changed later" in refused(store, undo)


def test_an_error_names_ten_conflicts_and_counts_the_rest(store: Store) -> None:
    undo = store.happen("INSERT INTO lines SELECT 1, n, '' FROM generate_series(10, 609) n")
    store("UPDATE lines SET item = 'x'")
    message = refused(store, undo)
    assert message.count("column item") == 10 and message.endswith("and 590 more")


def test_a_commit_during_the_undo_is_not_lost(store: Store) -> None:
    for accident, racing in [
        ("UPDATE orders SET total = 0", "UPDATE orders SET state = 'paid' WHERE id = 1"),
        (NEW, "INSERT INTO orders (customer) VALUES (7)"),
        ("DELETE FROM lines", "DELETE FROM orders WHERE id = 3"),
        ("ALTER TABLE tickets ADD x int", "UPDATE tickets SET x = 1"),
        ("CREATE TABLE t (n int)", "CREATE VIEW v AS SELECT * FROM t"),
    ]:
        store(f"BEGIN; {store.happen(accident)}")
        store.session()(racing)
        assert store.first.refusal("COMMIT").sqlstate == "40001"
