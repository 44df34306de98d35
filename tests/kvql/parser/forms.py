"""Every form of the grammar that can be repeated, as (text before it, form, text after it). Tests build long texts from
them."""

from __future__ import annotations

from typing import Final

FORMS: Final[dict[str, tuple[str, str, str]]] = {
    # expressions
    "columns": ("SELECT a", ", a", ""),
    "names after a column": ("SELECT a", ".a", ""),
    "names after a subscript": ("SELECT a[1]", ".a", ""),
    "casts": ("SELECT a", "::int", ""),
    "subscripts": ("SELECT a", "[1]", ""),
    "or": ("SELECT a WHERE a", " OR a", ""),
    "and": ("SELECT a WHERE a", " AND a", ""),
    "not": ("SELECT ", "NOT ", "a"),
    "sums": ("SELECT a", " + 1", ""),
    "products": ("SELECT a", " * 1", ""),
    "texts joined": ("SELECT a", " || 'b'", ""),
    "signs": ("SELECT ", "- ", "a"),
    "is null": ("SELECT a", " IS NULL", ""),
    "is distinct": ("SELECT a", " IS DISTINCT FROM a", ""),
    "in": ("SELECT a IN (1", ", 1", ")"),
    "between": ("SELECT a", " AND a BETWEEN 1 AND 2", ""),
    "like": ("SELECT a", " OR a LIKE 'x' ESCAPE 'y'", ""),
    "when": ("SELECT CASE", " WHEN a THEN b", " END"),
    "case in case": ("SELECT ", "CASE WHEN a THEN ", "b"),
    "brackets": ("SELECT ", "(", "a"),
    "arguments": ("SELECT f(a", ", f(a)", ")"),
    "calls in calls": ("SELECT ", "f(", "a"),
    "filters": ("SELECT a", ", count(*) FILTER (WHERE a)", ""),
    "types": ("SELECT a", ", CAST(a AS numeric(5, 2))", ""),
    "parameters": ("SELECT ?1", ", ?1", ""),
    # JSON
    "JSON": ("SELECT [1", ", 1", "]"),
    "JSON with parameters": ("SELECT [?1", ", [?1]", "]"),
    "JSON objects with parameters": ("SELECT [?1", ', {"a": [1, ?1]}', "]"),
    "JSON in many brackets": ("SELECT " + "[" * 90 + "1", ", [1]", ", ?1" + "]" * 90),
    "JSON in many brackets with parameters": ("SELECT " + "[?1, " * 90 + "1", ", [1]", "]" * 90),
    "JSON brackets": ("PUT a ", "[", ""),
    "JSON values": ("PUT a b", ", a [1]", ""),
    # clauses
    "names of columns": ("SELECT a AS b", ", a AS b", ""),
    "joins": ("SELECT a FROM n", " JOIN n m ON a = b", ""),
    "sources": ("SELECT a FROM n", ", unnest(a) AS b", ""),
    "outer joins": ("SELECT a FROM n", " FULL JOIN (SELECT 1) m USING (a)", ""),
    "unions": ("SELECT a", " UNION SELECT a INTERSECT SELECT a", ""),
    "named queries": ("WITH a AS (SELECT 1)", ", a AS (SELECT 1)", " SELECT 1"),
    "queries in queries": ("SELECT ", "(SELECT ", "1"),
    "windows": ("SELECT a", ", sum(a) OVER (PARTITION BY a ROWS 1 PRECEDING) b", ""),
    "arrows": ("SELECT a", " -> 'b'", ""),
    "time zones": ("SELECT a", " AT TIME ZONE 'UTC'", ""),
    "order": ("SELECT a FROM n ORDER BY a", ", a DESC NULLS LAST", ""),
    "group": ("SELECT a FROM n GROUP BY a", ", a", ""),
    "pairs": ("PUT a b", ", 'a' b", ""),
    "computed pairs": ("PUT a b", ", a (1 + 1)", ""),
    "keys": ("GET a", ", a", ""),
    "rows": ("INSERT INTO n (key, value) VALUES (1, 2)", ", (1, 2)", ""),
    "targets": ("INSERT INTO n (key", ", a.b", ") VALUES (1)"),
    "assignments": ("UPDATE n SET a = 1", ", a.b = 1", ""),
    "names in a target": ("UPDATE n SET a", ".a", " = 1"),
    "subscripts in a target": ("UPDATE n SET a", "[1]", " = 1"),
    "names after a subscript in a target": ("UPDATE n SET a[1]", ".a", " = 1"),
    "returning": ("DELETE FROM n RETURNING a", ", a", ""),
    "conflict": ("INSERT INTO n (key) VALUES (1) ON CONFLICT (key", ", key", ") DO NOTHING"),
    "fields": ("CREATE NAMESPACE n (a int", ", a int NOT NULL", ")"),
    "options": ("CREATE NAMESPACE n WITH (history = 1", ", a = 1", ")"),
    "privileges": ("GRANT READ", ", READ", " ON NAMESPACE n TO u"),
    # statements
    "statements": ("GET a", "; GET a", ""),
    "statements of many tokens": ("GET a", "; SELECT " + "a, " * 101 + "(a)", ""),
    "statements with many brackets": ("GET a", "; SELECT " + "(a), " * 101 + "(a)", ""),
    "statements with parameters": ("GET ?1", "; GET ?1", ""),
    "subqueries": ("ASSERT 1 = (SELECT 1)", " AND 1 = (SELECT 1)", ""),
    "nothing": ("GET a", " ; ", ""),
    "comments": ("GET a", " /* x */ -- y\n", ""),
    # mistakes
    "comments without an end": ("GET a ", "/* ", ""),
    "names without an end": ("GET a b ", '"\\', ""),
    "texts without an end": ("GET a b ", "e'\\", ""),
    "quotes in words": ("GET ", "it's, ", ""),
    "wrong characters": ("SELECT a ", "@a ", ""),
}


def text_of(form: str, length: int) -> str:
    """Repeat a form until the text has about ``length`` characters."""
    before, repeated, behind = FORMS[form]
    return before + repeated * (length // len(repeated)) + behind
