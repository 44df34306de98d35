"""SQL through an embedded DB-API connection, beside sqlite3."""

from __future__ import annotations

import sqlite3
from typing import Final

import kvql
from bench.survey import shop
from bench.survey.runner import Interface, Operation, Step, both, embedded
from bench.survey.shop import INSERT, UPDATE, Row, Sql, batch, by_customer, by_id, order, scan, statement


def insert_duplicate(db: Sql, step: Step) -> bool:
    try:
        db.run(INSERT, order(step.id))
    except (kvql.IntegrityError, sqlite3.IntegrityError):
        return False
    return True


def insert_after_highest_id(db: Sql, step: Step) -> None:
    with db.transaction():
        for _ in range(step.size // 20):
            [(highest,)] = db.run("SELECT max(id) FROM orders")
            db.run(INSERT, order(highest + 1))


def update_and_query(db: Sql, step: Step) -> list[list[Row]]:
    totals = []
    with db.transaction():
        for order_id in step.ids(step.size // 20):
            db.run(UPDATE, [order_id])
            totals.append(db.run("SELECT sum(total) FROM orders WHERE customer_id = ?", [order_id % (step.size // 10)]))
    return totals


def insert_in_a_loop(db: Sql, step: Step) -> None:
    with db.transaction():
        for number in range(step.size // 10):
            db.run("INSERT INTO events (kind) VALUES (?)", [f"kind {number}"])


def insert_many_values(db: Sql, step: Step) -> None:
    values = [value for order_id in step.new_ids(50) for value in order(order_id)]
    db.run(INSERT + ", (?, ?, ?, ?, ?)" * 49, values)


def roll_back(db: Sql, step: Step) -> None:
    with db.transaction(end="ROLLBACK"):
        db.run(UPDATE, [step.id])


def use_savepoints(db: Sql, step: Step) -> None:
    with db.transaction():
        for order_id in step.new_ids(step.size // 20):
            db.run("SAVEPOINT item")
            db.run(INSERT, order(order_id))
            db.run("RELEASE SAVEPOINT item")


def report_after_write(db: Sql, step: Step) -> list[Row]:
    db.run(UPDATE, [step.id])
    return db.run("SELECT sum(total) FROM orders WHERE status = 'paid'")


def create_and_drop_table(db: Sql, step: Step) -> None:
    db.run("CREATE TABLE scratch (id integer PRIMARY KEY, name text NOT NULL)")
    db.run("DROP TABLE scratch")


def create_and_drop_index(db: Sql, step: Step) -> None:
    db.run("CREATE INDEX orders_total ON orders (total)")
    db.run("DROP INDEX orders_total")


def copy_table(db: Sql, step: Step) -> list[Row]:
    db.run(f"CREATE TABLE archive{step.number} AS SELECT * FROM orders")
    return db.run(f"SELECT count(*) FROM archive{step.number}")


BY_EMAIL: Final = "SELECT id, city FROM customers WHERE email = ?"
LATEST: Final = "SELECT * FROM orders WHERE customer_id = ? ORDER BY id DESC LIMIT 3"
NEXT_PAGE: Final = "SELECT * FROM orders WHERE id > ? ORDER BY id LIMIT 20"
RANGE_SUM: Final = "SELECT sum(total) FROM orders WHERE id BETWEEN ? AND ?"
EXISTS: Final = "SELECT EXISTS (SELECT 1 FROM orders WHERE customer_id = ? AND status = 'open')"
EITHER: Final = "SELECT id FROM orders WHERE id = ? OR customer_id = ? ORDER BY id"
SALES_BY_CITY: Final = """
    SELECT c.city, sum(o.total) FROM orders o JOIN customers c ON c.id = o.customer_id GROUP BY c.city ORDER BY c.city
"""
WITHOUT_LARGE_ORDERS: Final = """
    SELECT id FROM customers c WHERE NOT EXISTS (SELECT 1 FROM orders WHERE customer_id = c.id AND total > 900)
    ORDER BY id
"""
LARGEST_ORDERS: Final = (
    "SELECT id, (SELECT max(total) FROM orders WHERE customer_id = c.id) FROM customers c ORDER BY id"
)
RUNNING_TOTAL: Final = "SELECT id, sum(total) OVER (PARTITION BY customer_id ORDER BY id) FROM orders ORDER BY id"
REFERRALS: Final = """
    WITH RECURSIVE tree (id, depth) AS (
        SELECT 0, 0 UNION ALL SELECT c.id, depth + 1 FROM customers c JOIN tree ON c.referrer_id = tree.id
    )
    SELECT count(*), max(depth) FROM tree
"""
UPDATE_RANGE: Final = "UPDATE orders SET total = total + 1 WHERE id BETWEEN ? AND ?"
UPDATE_CUSTOMER: Final = "UPDATE orders SET status = 'sent', total = total + 1 WHERE customer_id = ?"
DELETE_RANGE: Final = "DELETE FROM orders WHERE id >= ? AND id < ?"

OPERATIONS: Final = (
    *shop.STATEMENTS,
    *shop.DRIVER_CALLS,
    Operation("select by a unique column", statement(BY_EMAIL, lambda s: [f"user{by_customer(s)[0]}@example.com"])),
    Operation("latest rows of a customer", statement(LATEST, by_customer)),
    Operation("page by key", statement(NEXT_PAGE, by_id)),
    Operation("sum a short range", statement(RANGE_SUM, lambda s: [s.id, s.id + 50]), calls=50),
    Operation("EXISTS", statement(EXISTS, by_customer), calls=50),
    Operation("OR of two indexes", statement(EITHER, lambda s: [s.id, *by_customer(s)]), calls=20),
    scan("count a table", "SELECT count(*) FROM orders"),
    scan("search with LIKE", "SELECT id FROM orders WHERE note LIKE ? ORDER BY id", lambda s: [f"%{s.number}7%"]),
    scan("top ten", "SELECT id, total FROM orders ORDER BY total DESC, id LIMIT 10"),
    scan("count distinct values", "SELECT count(DISTINCT total) FROM orders"),
    scan("join and group", SALES_BY_CITY),
    scan("NOT EXISTS", WITHOUT_LARGE_ORDERS),
    scan("correlated subquery", LARGEST_ORDERS),
    scan("window function", RUNNING_TOTAL),
    scan("recursive query", REFERRALS),
    Operation("report after each write", report_after_write, calls=10, linear=True),
    Operation("insert with RETURNING", statement("INSERT INTO events (kind) VALUES ('login') RETURNING id"), calls=50),
    Operation("insert a duplicate", insert_duplicate, calls=50),
    Operation("insert 50 VALUES", insert_many_values, calls=5),
    Operation("upsert a row", statement(shop.UPSERT, lambda s: order(s.id)), calls=50),
    Operation("update by an index", statement(UPDATE_CUSTOMER, by_customer), calls=20),
    Operation("update 300 rows", statement(UPDATE_RANGE, lambda s: [s.id // 2, s.id // 2 + 299]), calls=3),
    Operation("delete by key", statement("DELETE FROM orders WHERE id = ?", by_id), calls=50),
    Operation("roll back a write", roll_back, calls=50),
    Operation("create and drop a table", create_and_drop_table, calls=3),
    batch("update a whole table", statement("UPDATE orders SET total = total + 1")),
    batch(
        "delete a tenth", statement(DELETE_RANGE, lambda s: [s.number * s.size // 10, (s.number + 1) * s.size // 10])
    ),
    batch("executemany of updates", lambda db, s: db.many(UPDATE, [[n] for n in s.ids(s.size // 10)])),
    batch("script of updates", lambda db, s: db.script(shop.literal_updates(s))),
    batch("inserts with generated IDs", insert_in_a_loop),
    batch("inserts that ask for max(id)", insert_after_highest_id),
    batch("queries between writes", update_and_query),
    batch("a savepoint for each insert", use_savepoints),
    batch("create an index", create_and_drop_index),
    batch("CREATE TABLE AS", copy_table),
    batch("add a column", lambda db, s: db.run(f"ALTER TABLE orders ADD COLUMN extra{s.number} text")),
)

DBAPI: Final = Interface(
    "DB-API",
    "sqlite3",
    lambda: both(embedded(shop.load_kvql, shop.open_kvql), embedded(shop.load_sqlite, shop.open_sqlite)),
    shop.contents,
    OPERATIONS,
)
