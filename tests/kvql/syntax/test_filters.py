"""With the manual's tenant filter, a query returns what it would in a store that only has that tenant's rows."""

import re
from itertools import product
from pathlib import Path

import pytest

import kvql
from kvql import ast
from kvql.node import Node, node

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
    "SELECT key, 7 AS tenant",
    "SELECT * FROM unnest(ARRAY[(SELECT sum(id))])",
    "SELECT * FROM LATERAL (SELECT sum(id)) x",
    "SELECT * FROM generate_series(1, 9) LIMIT (SELECT count(*))",
    "SELECT (SELECT sum(id)) WHERE true",
    "SELECT id FROM customers UNION ALL SELECT 0 WHERE true",
    "SELECT * FROM customers _filter1 FULL JOIN orders USING (id)",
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


@pytest.mark.guarantee("syntax-trees")
@pytest.mark.parametrize("text", QUERIES)
def test_queries(for_tenant, stores, text):
    check(for_tenant, stores, text)


@pytest.mark.guarantee("syntax-trees")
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
        "INSERT INTO seen SELECT 10 WHERE true",
    ],
)
def test_the_tables_that_a_write_reads(stores, text):
    condition = kvql.parse_expression("tenant = 7")
    tree = kvql.parse_statement(text)
    filtered = kvql.filter_tables(tree, lambda table: None if table.namespace.text == "seen" else condition)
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


def confined(text, condition="tenant = 7"):
    tree = kvql.parse_statement(text) if isinstance(text, str) else text
    expression = kvql.parse_expression(condition)
    return kvql.filter_tables(tree, lambda table: None if table.namespace.text == "shared" else expression)


@pytest.mark.parametrize(
    "condition",
    [
        "EXISTS (SELECT 1 FROM customers c WHERE c.id = orders.id AND c.tenant = 7)",
        "EXISTS (SELECT 1 FROM customers WHERE customers.id = public.orders.id AND customers.tenant = 7)",
        "nr IN (SELECT orders.nr FROM orders JOIN customers c ON c.id = orders.id AND c.tenant = 7)",
    ],
)
def test_the_statement_does_not_capture_the_names_of_the_condition(stores, condition):
    def by_customer(table):
        return kvql.parse_expression(condition) if table.namespace.text == "orders" else None

    for text in (
        "SELECT DISTINCT (SELECT sum(total) FROM orders o) FROM orders",
        "SELECT sum(total) FROM orders c",
        "SELECT sum(total) FROM orders customers",
        "SELECT sum(total) FROM orders o, (SELECT 1 AS id) orders",
        "WITH customers AS (SELECT id, 7 AS tenant FROM customers) SELECT sum(total) FROM orders",
    ):
        filtered = kvql.filter_tables(kvql.parse_statement(text), by_customer)
        assert answer(stores[0], filtered)[1] == [(60,)], text
        assert answer(stores[0], kvql.unparse(filtered))[1] == [(60,)], text


def test_a_condition_reads_the_table_rather_than_a_with_query(stores):
    text = "WITH customers AS (SELECT 4 AS id, 7 AS tenant) SELECT count(*) FROM orders"
    condition = "id IN (SELECT id FROM customers WHERE tenant = 7)"
    assert answer(stores[0], confined(text, condition))[1] == [(3,)]


@pytest.mark.guarantee("syntax-trees")
@pytest.mark.parametrize(
    "text",
    [
        "DELETE FROM orders WHERE id NOT IN (SELECT id FROM customers)",
        "DELETE FROM orders o USING customers c WHERE c.id = o.id",
        "UPDATE orders o SET total = (SELECT count(*) FROM customers) WHERE nr = 2 OR true",
        "WITH gone AS (DELETE FROM orders RETURNING nr) SELECT * FROM gone",
        "INSERT INTO orders (nr, tenant) VALUES (10, 7), (11, 7) ON CONFLICT DO NOTHING",
    ],
)
def test_a_write_changes_only_the_tenants_rows(stores, text):
    shared, own, _ = stores
    others = answer(shared, "FROM orders WHERE tenant = 8")
    try:
        for con, statement in ((shared, confined(text)), (own, text)):
            con.execute("BEGIN")
            con.execute(statement)
        assert answer(shared, "FROM orders WHERE tenant = 7") == answer(own, "FROM orders")
        assert answer(shared, "FROM orders WHERE tenant = 8") == others
    finally:
        shared.rollback()
        own.rollback()


@node
class FutureStatement(Node):
    table: ast.Name


UNCONFINED = """
    GET a; PUT a 1; COUNT; SHOW DATA; EXPORT t TO 't.csv'; IMPORT FROM 't.csv'; TRUNCATE t; DROP TABLE t; WATCH t;
    DESCRIBE t; SHOW HISTORY; FROM (SHOW DIFF REVISION 1); RESTORE REVISION 1; PURGE FROM t WHERE true; USE t;
    TAKE FROM t; LET n = max(id); CREATE TABLE u AS FROM t; EXPLAIN ANALYZE GET a; SOURCE 'a.kvql';
    UPDATE t SET tenant = 8; UPDATE t AS x SET x.Tenant = 8; UPDATE t SET value = {}; UPDATE t SET value['tenant'] = 8;
    UPDATE t SET value[name] = 8; UPDATE t SET key.value.tenant = 8; UPDATE t REMOVE tenant;
    DRY RUN UPDATE t SET (n, tenant) = (1, 8); WITH w AS (UPDATE t SET tenant = 8 RETURNING 1) SELECT 1;
    INSERT INTO t VALUES (1, 7); INSERT INTO t (tenant) VALUES (7), (8); INSERT INTO t (tenant) SELECT 8;
    INSERT INTO t (id) VALUES (7); INSERT OR REPLACE INTO t (tenant) VALUES (7);
    INSERT INTO t (tenant) VALUES (7) ON CONFLICT DO UPDATE SET n = 1;
    MERGE INTO t USING u ON true WHEN MATCHED THEN DELETE
"""


@pytest.mark.guarantee("syntax-trees")
def test_whatever_cannot_be_filtered_is_refused():
    for tree in (*kvql.parse(UNCONFINED), FutureStatement(ast.Name("t")), list(kvql.parse("FROM t"))):
        with pytest.raises(kvql.NotSupportedError, match="cannot enforce the condition"):
            confined(tree)


def test_statements_that_need_no_filter_are_unchanged():
    script = """
        FROM unnest([1, 2]); VALUES (1); FROM 'a.csv' WITH (skip = 1); FROM json_to_record('{}') AS r (a int);
        BEGIN; COMMIT; LET n = 1; COUNT FROM shared; UPDATE shared SET tenant = 8; EXPORT (FROM shared) TO 'a.csv';
        INSERT INTO shared SELECT 1 WHERE NOT EXISTS (SELECT 1 FROM shared)
    """
    for tree in kvql.parse(script):
        assert confined(tree) == tree


def test_a_parameter_of_the_statement_cannot_choose_the_tenant():
    query = kvql.parse_statement("SELECT * FROM orders WHERE total > ?")
    with pytest.raises(kvql.NotSupportedError, match="named parameters"):
        kvql.filter_tables(query, lambda _: kvql.parse_expression("tenant = ?"))
    apart = kvql.filter_tables(query, lambda _: kvql.parse_expression("tenant = ?2"))
    assert kvql.unparse(apart).endswith("orders.tenant = ?2 AND total > ?1")


@pytest.mark.parametrize("text", ["SELECT * FROM main AS value", "DELETE FROM main AS key"])
def test_an_alias_cannot_change_the_meaning_of_the_condition(text):
    with pytest.raises(kvql.NotSupportedError, match="alias"):
        kvql.filter_tables(kvql.parse_statement(text), lambda _: kvql.parse_expression("key LIKE 'a:%'"))
