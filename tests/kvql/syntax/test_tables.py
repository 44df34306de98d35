"""List the tables that statements read and write, and replace them."""

import pytest

import kvql
from kvql import ast
from tests.kvql.parser import corpus


@pytest.mark.parametrize(
    ("text", "reads", "writes"),
    [
        ("SELECT 1, now(), current_date", "", ""),
        ("SELECT key LIMIT ?", "main", ""),
        ("SELECT (SELECT count(*)), 1", "main", ""),
        ("SELECT (SELECT a) FROM t", "t", ""),
        ("SELECT * FROM (SELECT a) x, t, LATERAL (SELECT b) y", "main t", ""),
        ("SELECT * FROM a JOIN b ON EXISTS (SELECT 1 FROM c) UNION SELECT * FROM HISTORY OF d", "a b c d", ""),
        ("WITH T AS (SELECT * FROM t), u AS (SELECT * FROM t) SELECT * FROM u JOIN v ON true", "t v", ""),
        ("WITH RECURSIVE t AS (SELECT 1 UNION SELECT * FROM t) SELECT * FROM t", "", ""),
        ("SELECT * FROM (WITH t AS (SELECT 1) SELECT * FROM t) x, t", "t", ""),
        ("WITH t AS (SELECT 1) SELECT * FROM HISTORY OF t", "t", ""),
        ("WITH gone AS (DELETE FROM a RETURNING *) INSERT INTO b SELECT * FROM gone", "", "a b"),
        ("UPDATE a SET x = (SELECT y) FROM b", "b", "a"),
        ("MERGE INTO a USING b ON true WHEN MATCHED THEN DELETE", "b", "a"),
        ("GET a; USE shop; PUT a 1; COUNT; INSERT VALUES ('b', 1)", "main shop", "shop"),
        ("CREATE TABLE a (x int REFERENCES b); CREATE VIEW v AS SELECT * FROM c", "b c", "a v"),
        ("ALTER TABLE a RENAME TO b; TRUNCATE c, d; DROP TABLE e, f; DROP INDEX i", "", "a b c d e f *"),
        ("IMPORT FROM 'a.csv' INTO a; EXPORT b TO 'b.csv'; SELECT * FROM 'c.csv'", "b", "a"),
        ("SELECT nextval('ids')", "", "ids"),
    ],
)
def test_reads_and_writes(text, reads, writes):
    used = kvql.usage(kvql.parse(text))
    assert (used.reads, used.writes) == ({*reads.split()}, {*writes.split()})


def test_parameters():
    script = kvql.parse("LET n = :first; WITH w AS (SELECT :b) SELECT :a, :n, :b FROM w")
    assert kvql.usage(script).parameters == ("first", "b", "a")
    assert kvql.usage(kvql.parse_statement("PUT ? ?")).parameters == (0, 1)


def test_keeping_each_table_keeps_each_tree():
    trees = [tree for text in corpus.valid() for tree in kvql.parse(text)]
    assert [kvql.replace_tables(tree, lambda table: table) for tree in trees] == trees


def of_tenant(table):
    rows = kvql.parse_statement("SELECT * FROM t WHERE tenant = 1").replace(source=table.replace(alias=None))
    return ast.Derived(rows, table.alias or table.namespace)


def store(tenants):
    con = kvql.connect(":memory:", autocommit=True)
    rows = ", ".join(f"({tenant}, {n + tenant})" for tenant in tenants for n in range(3))
    con.executescript("CREATE TABLE a (tenant int, n int); CREATE TABLE b (tenant int, n int); USE a")
    con.execute(f"INSERT INTO a VALUES {rows}")
    revision = con.execute("INSERT INTO b SELECT tenant, n + 1 FROM a").revision
    con.execute("DELETE FROM a WHERE n = 2")
    return con, revision


@pytest.mark.parametrize(
    "text",
    [
        "SELECT count(*)",
        "SELECT (SELECT max(n)), (SELECT sum(n) FROM b)",
        "SELECT a.n, x.n FROM a LEFT JOIN b x ON x.n = a.n",
        "SELECT n FROM a FULL JOIN b USING (n)",
        "SELECT a.n, b.n FROM a JOIN b ON a.n = b.n AS OF REVISION {revision}",
        "SELECT n FROM a AS OF REVISION {revision}",
        "WITH w AS (SELECT n FROM b) SELECT w.n FROM w JOIN a ON a.n = w.n AS OF REVISION {revision}",
        "WITH a AS (SELECT n FROM a) SELECT n FROM a UNION SELECT n + 1 FROM b",
        "SELECT n, m FROM a, LATERAL (SELECT max(n) m FROM b WHERE b.n > a.n) x",
        "SELECT n FROM a WHERE n + 2 NOT IN (SELECT n FROM b)",
    ],
)
def test_restricted_queries_answer_as_in_a_store_of_one_tenant(text):
    (shared, then), (own, own_then) = store([1, 2, 3]), store([1])
    with shared, own:
        query = kvql.parse_statement(text.format(revision=then))
        restricted = kvql.replace_tables(query, of_tenant, namespace="a")
        expected = sorted(own.execute(text.format(revision=own_then)), key=repr)
        assert sorted(shared.execute(query), key=repr) != expected
        assert sorted(shared.execute(restricted), key=repr) == expected
        assert sorted(shared.execute(kvql.unparse(restricted)), key=repr) == expected


def test_renamed_tables_are_what_the_parser_would_make():
    text = "SELECT * FROM {0}a x JOIN {0}b ON true LEFT JOIN {0}c y ON false AS OF REVISION 3"
    query = kvql.parse_statement(text.format(""))
    made = kvql.replace_tables(query, lambda table: table.replace(namespace=ast.Name(f"old{table.namespace.text}")))
    assert made == kvql.parse_statement(text.format("old"))
