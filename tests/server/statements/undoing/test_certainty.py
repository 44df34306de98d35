"""The reads of cascades, subqueries and AS OF are reported as certain only if they have met a wrong value."""

from __future__ import annotations

import pytest

import kvql
from tests.server.statements.undoing.test_client_reads import CERTAIN, POSSIBLE, affected, commit, read_and_write

pytestmark = pytest.mark.filterwarnings("ignore::kvql.ResultWarning")
SETUP = """
CREATE TABLE products (id int PRIMARY KEY, price int, code int UNIQUE, copied int);
CREATE TABLE customers (id int PRIMARY KEY, credit int);
CREATE TABLE orders (id int PRIMARY KEY, customer int REFERENCES customers ON DELETE CASCADE, total int, n int UNIQUE);
CREATE TABLE copies (id int PRIMARY KEY, v int);
CREATE NAMESPACE log;
INSERT INTO products SELECT n, 10, n FROM generate_series(1, 50) AS s (n);
INSERT INTO customers VALUES (1, 0), (2, 0), (3, 0);
INSERT INTO orders VALUES (1, 1, 0, 1), (2, 2, 0, 2), (3, 3, 0, 3);
INSERT INTO copies VALUES (1, 0), (6, 0)
"""
PRICE = "UPDATE products SET price = 1 WHERE id <= 3"
LOOKUP = "SELECT price FROM products WHERE id = 1"
ORDER = "INSERT INTO orders VALUES (9, 1, 1, 9)"
ALL_CUSTOMERS = "UPDATE customers SET credit = credit + 1 WHERE credit >= 0"
UPSERT = "INSERT INTO orders VALUES (20, 2, 0, {}) ON CONFLICT (n) DO UPDATE SET total = 5"
BY_KEY = [
    "INSERT INTO copies SELECT id, price FROM products WHERE id = ? ON CONFLICT (id) DO UPDATE SET v = random() * 1e9",
    "INSERT OR REPLACE INTO copies VALUES (7, (SELECT price FROM products WHERE id = ?))",
    "UPDATE copies SET v = v + (SELECT price FROM products WHERE id = ?) WHERE id = 1",
    "UPDATE copies SET v = v + (SELECT price FROM products WHERE code = ?) WHERE id = 1",
    "UPDATE copies SET v = v + (SELECT price FROM products WHERE id = copies.id) WHERE id = ?",
    "UPDATE copies SET v = v + 1 WHERE id = 1 AND EXISTS (SELECT FROM products WHERE id = ? AND price > 0)",
    "UPDATE copies SET v = v + price FROM products AS p WHERE p.id = ? AND copies.id = 1",
    "UPDATE products SET copied = (SELECT price FROM products WHERE id = ?) WHERE id = 7",
    "MERGE INTO copies USING (SELECT price FROM products WHERE id = ?) AS p ON id = 1 "
    "WHEN MATCHED THEN UPDATE SET v = price",
]


@pytest.fixture
def con():
    with kvql.connect(":memory:", autocommit=True) as connection:
        connection.executescript(SETUP)
        yield connection


@pytest.mark.parametrize(
    ("later", "expected"),
    [
        ("DELETE FROM customers WHERE id = 3", None),
        ("BEGIN; DELETE FROM customers WHERE id = 3; INSERT INTO copies VALUES (2, 0); COMMIT", None),
        ("DELETE FROM customers WHERE id = 1", CERTAIN),
        ("INSERT INTO orders VALUES (10, 1, 0, 10)", None),
        (UPSERT.format(9), CERTAIN),
        (UPSERT.format(2), POSSIBLE),
    ],
)
def test_a_constraint_is_certain_only_if_it_has_met_the_wrong_row(con, later, expected):
    wrong = commit(con, PRICE)
    readers = {read_and_write(con, LOOKUP, ORDER): CERTAIN}
    con.executescript(later)
    if expected:
        readers[con.last_revision] = expected
    con.execute(ALL_CUSTOMERS)
    read_and_write(con, "SELECT count(*) FROM customers")
    assert affected(con, wrong) == readers


@pytest.mark.parametrize("mistake", ["UPDATE orders SET customer = 2 WHERE id = 9", "DELETE FROM orders WHERE id = 9"])
def test_a_cascade_may_have_missed_a_child(con, mistake):
    con.execute(ORDER)
    wrong = commit(con, mistake)
    cascade = commit(con, "DELETE FROM customers WHERE id = 1")
    con.execute(ALL_CUSTOMERS)
    assert affected(con, wrong) == {cascade: POSSIBLE}


@pytest.mark.long
@pytest.mark.parametrize("write", BY_KEY)
def test_a_transaction_records_the_keys_that_a_write_looks_up(con, write):
    """The later executions use a kept plan or a prepared function, which may have been made outside a transaction."""
    for _ in range(6):
        con.execute(write, [6])
    wrong = commit(con, PRICE)
    readers = []
    for key in [6, 1] * 4:
        with con.transaction():
            con.execute(write, [key])
        if key == 1:
            readers.append(con.last_revision)
    assert affected(con, wrong) == dict.fromkeys(readers, CERTAIN)


@pytest.mark.parametrize("write", BY_KEY)
def test_a_lookup_in_a_single_statement_is_less_certain(con, write):
    wrong = commit(con, PRICE)
    lookups = [con.execute(write, [key]).revision for key in (6, 1)]
    assert affected(con, wrong) == dict.fromkeys(lookups, POSSIBLE)


def test_a_statement_that_reads_the_result_of_a_less_certain_one_is_less_certain(con):
    wrong = commit(con, PRICE)
    first = commit(con, "UPDATE copies SET v = (SELECT price FROM products WHERE id = 6) WHERE id = 1")
    second = commit(con, "UPDATE customers SET credit = (SELECT sum(v) FROM copies) WHERE id = 1")
    third = commit(con, "INSERT INTO log SELECT 'sum', sum(price) FROM products")
    assert affected(con, wrong) == {first: POSSIBLE, second: POSSIBLE, third: CERTAIN}


def test_only_the_existence_of_an_inserted_row_is_in_doubt_after_an_overwrite(con):
    wrong = commit(con, PRICE)
    order = read_and_write(con, LOOKUP, ORDER)
    con.execute("UPDATE orders SET total = total + 1 WHERE id = 9")
    added = read_and_write(con, "SELECT total FROM orders WHERE id = 9")
    con.execute("UPDATE orders SET total = 25 WHERE id = 9")
    overwritten = read_and_write(con, "SELECT total FROM orders WHERE id = 9")
    other = read_and_write(con, "SELECT total, n FROM orders WHERE id = 9")
    assert affected(con, wrong) == {order: CERTAIN, added: CERTAIN, overwritten: POSSIBLE, other: CERTAIN}


@pytest.mark.parametrize("is_undone", [False, True])
def test_as_of_is_affected_only_from_the_mistake_on(con, is_undone):
    wrong = commit(con, PRICE)
    if is_undone:
        con.execute(f"RESTORE REVISION {wrong}")
    copy = "INSERT OR REPLACE INTO copies SELECT id, price FROM products AS OF REVISION {}"
    con.execute(copy.format(wrong - 1))
    reader = commit(con, copy.format(wrong))
    assert affected(con, wrong) == {reader: POSSIBLE}


def test_refilling_a_recreated_table_from_before_the_drop_is_not_affected(con):
    wrong = commit(con, "DROP TABLE copies")
    con.execute("CREATE TABLE copies (id int PRIMARY KEY, v int)")
    con.execute(f"INSERT INTO copies SELECT * FROM copies AS OF REVISION {wrong - 1}")
    assert affected(con, wrong) == {}
