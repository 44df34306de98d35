"""After RESTORE REVISION, a shop equals a twin that got only the good later writes."""

from __future__ import annotations

from contextlib import closing

import pytest

from tests.server.statements.undoing.twins import Store

PAID = "UPDATE orders SET state = 'paid' WHERE id = 1"
PHONE = "UPDATE customers SET phone = '044' WHERE id = 3"
CREDIT = "UPDATE customers SET credit = 7 WHERE id = 2"
CUSTOMER = "INSERT INTO customers (id, email) VALUES (50, 'new@x')"
ORDER = "INSERT INTO orders (id, customer, total) VALUES (50, 3, 4)"
ACCIDENTS = [
    # rows
    ("UPDATE orders SET state = 'void'", ""),
    ("UPDATE orders SET total = 0", PAID),
    ("UPDATE tickets SET body = ''", "UPDATE tickets SET customer = 3"),
    ("DELETE FROM customers WHERE id = 1", "UPDATE tickets SET body = 'very late' WHERE id = 1"),
    ("TRUNCATE customers RESTART IDENTITY CASCADE", CUSTOMER),
    ("UPDATE customers SET id = id + 1", PAID),
    ("UPDATE customers SET id = id + 100", CUSTOMER),
    ("UPDATE customers SET email = CASE id WHEN 1 THEN 'b@x' ELSE 'a@x' END WHERE id < 3", CREDIT),
    ("INSERT OR REPLACE INTO customers VALUES (9, 'a@x', '099', 0)", PHONE),
    ("INSERT OR REPLACE INTO customers VALUES (3, 'c@x', '033', 99)", f"{PHONE}; {ORDER}"),
    ("INSERT INTO orders (customer, state, total) SELECT customer, state, total FROM orders", ORDER),
    (
        "MERGE INTO orders o USING (VALUES (1), (2), (8)) s (n) ON o.id = s.n WHEN MATCHED AND n = 2 THEN DELETE "
        "WHEN MATCHED THEN UPDATE SET total = 1 WHEN NOT MATCHED THEN INSERT (id) VALUES (n)",
        PAID,
    ),
    ("BEGIN; DELETE FROM orders WHERE state = 'new'; INSERT INTO tickets (body) VALUES ('x'); COMMIT", PHONE),
    ("UPDATE orders SET total = 1; UPDATE orders SET total = total + 1; DELETE FROM lines", PAID),
    ("TRUNCATE main", "PUT s3 three"),
    ("PERSIST s1; EXPIRE s2 1h", "UPDATE main SET value = 'uno' WHERE key = 's1'"),
    ("RENAME KEY s2 TO s9", ""),
    ('UPDATE doc {"b": [1.50], "d": 4}', "UPDATE main SET b = 2, e = 5 WHERE key = 'doc'"),
    # rows, then other definitions
    ("DELETE FROM tickets WHERE id = 1", "ALTER TABLE tickets RENAME body TO message"),
    ("UPDATE orders SET total = 0", "ALTER TABLE orders ADD vat int DEFAULT 19"),
    (
        "DELETE FROM orders",
        "ALTER TABLE orders ADD vat int NOT NULL DEFAULT 19; ALTER TABLE orders ALTER vat SET DEFAULT 7",
    ),
    ("DELETE FROM orders", "ALTER TABLE orders ADD paid int; ALTER TABLE orders ALTER paid SET DEFAULT 1"),
    ("DELETE FROM lines WHERE n = 1", "ALTER TABLE lines ADD twice int GENERATED ALWAYS AS (n * 2) STORED"),
    (ORDER, "ALTER TABLE orders ADD vat int DEFAULT 19"),
    ("UPDATE orders SET total = 0, note = ''", "ALTER TABLE orders DROP note"),
    (
        "UPDATE orders SET total = 1.5 WHERE id = 1; DELETE FROM orders WHERE id = 2",
        "ALTER TABLE orders ALTER total TYPE text",
    ),
    ("DELETE FROM customers WHERE id = 1", "ALTER TABLE customers RENAME TO clients"),
    # columns
    ("ALTER TABLE customers DROP phone", f"{CREDIT}; {CUSTOMER}; DELETE FROM customers WHERE id = 3"),
    ("ALTER TABLE customers DROP email", CREDIT),
    ("ALTER TABLE customers DROP credit", "ALTER TABLE customers RENAME phone TO mobile"),
    ("ALTER TABLE customers DROP id CASCADE", ""),
    ("ALTER TABLE orders DROP note", ORDER),
    ("ALTER TABLE orders DROP customer CASCADE", PAID),
    ("ALTER TABLE tickets DROP body CASCADE", "ALTER TABLE tickets ADD urgent boolean DEFAULT false"),
    ("ALTER TABLE tickets DROP size", "UPDATE tickets SET body = 'a longer text' WHERE id = 1"),
    ("BEGIN; ALTER TABLE customers DROP phone; ALTER TABLE customers ADD phone varchar(40); COMMIT", CREDIT),
    ("ALTER TABLE orders ALTER total TYPE integer", f"{PAID}; {ORDER}"),
    ("ALTER TABLE orders ALTER total TYPE numeric(10,2) USING total * 100", PAID),
    ("ALTER TABLE orders ALTER total TYPE numeric(12,4)", "UPDATE orders SET total = 3.25 WHERE id = 1"),
    ("ALTER TABLE lines ALTER n TYPE text", ""),
    ("ALTER TABLE customers RENAME credit TO debt", f"{PHONE}; CREATE INDEX by_mail ON customers (email)"),
    ("ALTER TABLE customers RENAME id TO number", ORDER),
    (
        "BEGIN; ALTER TABLE customers RENAME email TO t; ALTER TABLE customers RENAME phone TO email; "
        "ALTER TABLE customers RENAME t TO phone; COMMIT",
        CREDIT,
    ),
    ("ALTER TABLE orders ADD vat int NOT NULL DEFAULT 19 CHECK (vat > 0), ADD n serial", f"{PAID}; {ORDER}"),
    ("ALTER TABLE orders ALTER note DROP DEFAULT", "ALTER TABLE orders ALTER note SET NOT NULL"),
    ("ALTER TABLE customers ALTER email DROP NOT NULL; UPDATE customers SET email = NULL", CREDIT),
    # tables, views, indexes, constraints and sequences
    ("DROP TABLE tickets", "ALTER TABLE customers RENAME TO clients"),
    ("DROP TABLE orders CASCADE", "INSERT INTO lines VALUES (3, 2, 'lid')"),
    ("DROP TABLE customers, orders, lines, tickets CASCADE", ""),
    ("DROP NAMESPACE main; PUT s2 other", ""),
    ("BEGIN; DELETE FROM tickets WHERE id = 1; ALTER TABLE tickets DROP size; DROP TABLE tickets; COMMIT", PHONE),
    ("BEGIN; DROP TABLE tickets; CREATE TABLE tickets (id serial); INSERT INTO tickets VALUES (1); COMMIT", ""),
    ("CREATE TABLE copy AS SELECT ord, n FROM lines; DROP TABLE lines; ALTER TABLE copy RENAME TO lines", PAID),
    ("ALTER TABLE customers RENAME TO clients", ORDER),
    (
        "CREATE TABLE notes (id serial PRIMARY KEY, ord int REFERENCES orders); CREATE VIEW v AS SELECT * FROM notes",
        PAID,
    ),
    ("DROP VIEW unpaid", "ALTER TABLE orders DROP note"),
    ("CREATE OR REPLACE VIEW unpaid AS SELECT id, customer, body FROM tickets", PAID),
    ("DROP INDEX by_phone", "ALTER TABLE customers RENAME phone TO mobile"),
    ("UPDATE orders SET note = id::text; CREATE UNIQUE INDEX one ON orders (note)", PAID),
    ("ALTER TABLE customers DROP CONSTRAINT customers_email_key; UPDATE customers SET email = ''", CREDIT),
    ("ALTER TABLE lines DROP CONSTRAINT lines_ord_fkey; DELETE FROM orders", PHONE),
    ("ALTER TABLE lines DROP CONSTRAINT lines_pkey", "UPDATE lines SET item = 'lid'"),
    ('DELETE doc; PUT a {"a": 1}; CREATE UNIQUE INDEX once ON main (a)', 'PUT b {"a": 2}'),
    ("DROP SEQUENCE receipts", ""),
    ("ALTER SEQUENCE receipts INCREMENT 5", "ALTER SEQUENCE receipts RENAME TO slips"),
    (
        "COMMENT ON TABLE orders IS 'x'; ALTER NAMESPACE lines SET (max_keys = 9)",
        "ALTER NAMESPACE lines SET (max_age = '1h')",
    ),
]


@pytest.mark.parametrize(("accident", "later"), ACCIDENTS)
def test_the_undo_is_exact_and_can_be_undone(store: Store, accident: str, later: str) -> None:
    with closing(Store()) as twin:
        twin(f"SELECT 1; {later}")
        right = twin.state()
    undo = store.happen(accident)
    store(f"SELECT 1; {later}")
    damaged, revision = store.state(), store.revision
    assert store(f"DRY RUN {undo}")
    assert store.revision == revision
    redo = store.happen(undo)
    assert store.revision == revision + 1
    assert store.state() == right
    again = store.happen(redo)
    assert store.state() == damaged
    store(f"BEGIN; DRY RUN {again}; {again}")
    assert store.state() == right
    store("COMMIT")
    assert store.state() == right


@pytest.mark.parametrize(
    ("accident", "later"),
    [
        ("ALTER TABLE orders ALTER total TYPE int", "UPDATE orders SET total = 1 WHERE id = 2"),
        ("CREATE TABLE notes (id int PRIMARY KEY); CREATE VIEW v AS SELECT * FROM notes", PAID),
    ],
)
def test_a_range_may_contain_a_schema_change_and_its_undo(store: Store, accident: str, later: str) -> None:
    before = store.state()
    first = store.revision + 1
    undo = store.happen(accident)
    store(f"{later}; {undo} ON CONFLICT DO NOTHING")
    store(f"RESTORE REVISION {first} TO {store.revision}")
    assert store.state() == before


def test_a_primary_key_comes_back_over_rows_with_other_keys(store: Store) -> None:
    undo = store.happen("ALTER TABLE lines DROP CONSTRAINT lines_pkey")
    store(f"INSERT INTO lines VALUES (3, 2, 'lid'); {undo}")
    assert store("SELECT item FROM lines WHERE ord = 3 AND n = 2") == [("lid",)]
    for n in (1, 2):
        assert store.first.refusal(f"INSERT INTO lines VALUES (3, {n}, '')").sqlstate == "23505"


def test_all_accidents_are_undone_one_by_one_newest_first(store: Store) -> None:
    past = []
    for accident in (
        "UPDATE orders SET total = 0",
        PAID,
        "ALTER TABLE orders ALTER total TYPE int USING 5",
        "UPDATE customers SET id = id + 1",
        "ALTER TABLE customers DROP phone",
        "DELETE FROM customers WHERE id = 2",
        "CREATE TABLE notes (id serial PRIMARY KEY, customer int REFERENCES customers)",
        "INSERT INTO notes (customer) VALUES (3)",
        "TRUNCATE customers RESTART IDENTITY CASCADE",
        "INSERT INTO customers (email) VALUES ('stranger@x')",
        "DROP TABLE orders CASCADE",
    ):
        past.append((store.state(), store.happen(accident)))
    for state, undo in reversed(past):
        store.happen(undo)
        assert store.state() == state
