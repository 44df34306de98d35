"""With the manual's tenant filter, a query returns what it would in a store that only has that tenant's rows."""

import re
from itertools import product
from pathlib import Path

import pytest

import kvql
from kvql import ast

PAGE = Path(__file__).parents[3] / "docs/reference/syntax-trees.md"
SCHEMA = """
    CREATE TABLE customers (id int PRIMARY KEY, tenant int, name text);
    CREATE TABLE orders (nr int PRIMARY KEY, id int, tenant int, total int);
    CREATE SCHEMA shop;
    CREATE TABLE shop.orders (id int, tenant int, "Order Date" text);
    CREATE VIEW large AS SELECT * FROM orders WHERE total > 15;
"""
# Rows of different tenants have the same id, so that a filter in the wrong place changes the result of a join.
ROWS = {
    "customers": [(1, 7, "Ann"), (2, 7, "Bob"), (3, 8, "Cy"), (4, 8, "Di"), (6, 7, "Eve")],
    "orders": [(1, 1, 7, 10), (2, 1, 8, 20), (3, 2, 8, 30), (4, 3, 7, 40), (5, 5, 7, 50), (6, 4, 8, 60)],
    "shop.orders": [(1, 8, "a"), (2, 7, "b"), (3, 7, "c"), (9, 8, "d")],
    "main": [("a", {"tenant": 7, "id": 1}), ("b", {"tenant": 8, "id": 2}), ("c", {"tenant": 7, "id": 5})],
}
QUERIES = [
    "SELECT * FROM customers",
    "SELECT key, key.version, value FROM customers",
    "SELECT c.key.version, o.key.type FROM customers c LEFT JOIN orders o ON o.id = c.id",
    "SELECT c.id, c.name, sum(total) FROM customers c JOIN orders o ON o.id = c.id GROUP BY c.id",
    "SELECT c.id, c.name, count(o.key.version) FROM customers c FULL JOIN orders o USING (id) GROUP BY c.id",
    "SELECT name FROM customers WHERE id = 1 OR id = 3",
    "SELECT id AS tenant FROM customers ORDER BY 1 LIMIT 3",
    "SELECT count(*)",
    "SELECT key, id WHERE id > 0",
    "SELECT (SELECT count(*)), (SELECT max(total) FROM orders)",
    "SELECT main.*, name FROM main LEFT JOIN customers USING (id)",
    "SELECT name, value.id FROM (SELECT value FROM main) m, (SELECT name FROM customers) c",
    "SELECT name FROM customers c WHERE NOT EXISTS (SELECT 1 FROM orders WHERE id = c.id)",
    "SELECT id FROM customers UNION SELECT id FROM orders EXCEPT SELECT id FROM shop.orders",
    "WITH customers AS (SELECT name FROM customers) SELECT * FROM customers, customers AS again",
    "WITH customers AS (SELECT 1) SELECT name FROM public.customers",
    "WITH RECURSIVE up (n) AS (SELECT 0 UNION SELECT id FROM up JOIN customers ON id = n + 1) SELECT * FROM up",
    "SELECT name, top FROM customers c, LATERAL (SELECT max(total) top FROM orders WHERE id = c.id) x",
    'SELECT shop.orders."Order Date", total FROM shop.orders JOIN orders o ON o.id = shop.orders.id',
    "SELECT * FROM large",
    "SELECT nr FROM orders TABLESAMPLE SYSTEM (100)",
    "SELECT * FROM customers FULL JOIN orders TABLESAMPLE SYSTEM (100) USING (id)",
    "SELECT nr, key.event FROM HISTORY OF orders",
    "SELECT * FROM customers c FULL JOIN orders o ON c.id = o.id AS OF REVISION {revision}",
    "SELECT name FROM customers AS OF REVISION {revision}",
    "SELECT name FROM customers FOR UPDATE",
    "SELECT name, total FROM customers c LEFT JOIN orders USING (id) FOR UPDATE OF c",
    "SELECT * FROM customers NATURAL FULL JOIN orders",
    "SELECT * EXCLUDE (total), c.* FROM customers c LEFT JOIN orders USING (id) AS j",
    "SELECT to_jsonb(c) FROM customers c",
    "SELECT * FROM customers AS c (a, b, c)",
    "SELECT name, n FROM customers, generate_series(1, id) n",
    "SELECT name, rank() OVER (ORDER BY id) FROM customers",
    "SELECT tenant, count(*) FROM orders GROUP BY ALL",
    "SUMMARIZE orders",
    "FROM customers",
]


@pytest.fixture(scope="module")
def for_tenant():
    [recipe] = [block for block in re.findall(r"(?s)```python\n(.*?)```", PAGE.read_text()) if "for_tenant" in block]
    names = {}
    exec(recipe, names)  # noqa: S102 - our own manual
    return names["for_tenant"]


def store(tenants):
    con = kvql.connect(":memory:", autocommit=True)
    con.executescript(SCHEMA)
    for table, rows in ROWS.items():
        kept = [row for row in rows if (row[1]["tenant"] if table == "main" else row[-2]) in tenants]
        values = ", ".join(f"({', '.join('?' * len(row))})" for row in kept)
        revision = con.execute(f"INSERT INTO {table} VALUES {values}", [cell for row in kept for cell in row]).revision
    con.execute("UPDATE customers SET name = upper(name)")
    return con, revision


@pytest.fixture(scope="module")
def stores():
    (shared, revision), (own, own_revision) = store({7, 8}), store({7})
    assert revision == own_revision
    with shared, own:
        yield shared, own, revision


def answer(con, statement):
    cursor = con.execute(statement)
    return [column[0] for column in cursor.description], sorted(cursor.fetchall(), key=repr)


def check(for_tenant, stores, text):
    shared, own, revision = stores
    text = text.format(revision=revision)
    expected = answer(own, text)
    filtered = for_tenant(text, 7)
    assert answer(shared, text) != expected, text
    assert answer(shared, filtered) == expected, text
    assert answer(shared, kvql.unparse(filtered)) == expected, text


@pytest.mark.parametrize("text", QUERIES)
def test_queries(for_tenant, stores, text):
    check(for_tenant, stores, text)


@pytest.mark.long
def test_each_pair_of_joins(for_tenant, stores):
    kinds = ["JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN"]
    shapes = [
        "customers c {} orders o ON o.id = c.id {} shop.orders s ON s.id = o.id",
        "customers {} orders o USING (id) {} shop.orders s USING (id)",
        "customers c {} (orders o {} shop.orders s USING (id)) ON o.id = c.id",
        "main, customers c {} orders o USING (id) {} shop.orders s ON s.id = c.id",
    ]
    for shape, first, second in product(shapes, kinds, kinds):
        check(for_tenant, stores, f"SELECT * FROM {shape.format(first, second)}")


@pytest.mark.parametrize(
    "text",
    [
        "UPDATE seen SET n = 1 FROM orders o WHERE o.nr = seen.nr RETURNING seen.nr",
        "DELETE FROM seen USING orders o LEFT JOIN customers USING (id) WHERE o.nr = seen.nr RETURNING *",
        "MERGE INTO seen USING orders o ON o.nr = seen.nr WHEN MATCHED THEN DELETE",
        "INSERT INTO seen SELECT nr + 10 FROM orders RETURNING nr",
    ],
)
def test_the_tables_that_a_write_reads(stores, text):
    filtered = kvql.filter_tables(kvql.parse_statement(text), lambda _: kvql.parse_expression("tenant = 7"))
    answers = []
    for con, statement in ((stores[0], kvql.unparse(filtered)), (stores[1], text)):
        con.executescript("BEGIN; CREATE TABLE seen (nr int, n int); INSERT INTO seen (nr) VALUES (1), (2), (3), (4)")
        try:
            count = con.execute(statement).rowcount
            answers.append((count, answer(con, "SELECT * FROM seen")))
        finally:
            con.rollback()
    assert answers[0] == answers[1]


def test_only_the_tables_own_columns_are_qualified():
    def condition(table):
        if table.namespace.text == "a":
            return kvql.parse_expression("owner = current_user AND key.version IN (SELECT n FROM a)")
        return None

    filtered = kvql.filter_tables(kvql.parse_statement("SELECT 1 FROM a x, b WHERE p OR q"), condition)
    assert kvql.unparse(filtered.where) == "x.owner = current_user AND x.key.version IN (SELECT n FROM a) AND (p OR q)"


def test_the_condition_must_be_a_tree():
    with pytest.raises(TypeError, match="parse_expression"):
        kvql.filter_tables(ast.Select((ast.Item(ast.Star()),)), lambda _: "tenant = 7")
