"""A typo gives one error, at its position and with a useful hint. No text makes the parser slow."""

from __future__ import annotations

import time

import pytest

from kvql.errors import Error
from kvql.parser import parse
from kvql.printer import unparse

PIVOT_HINT = "PIVOT is not supported; write one aggregate for each column, as in sum(n) FILTER (WHERE year = 2025)"
UNPIVOT_HINT = "UNPIVOT is not supported; write one SELECT for each column, and combine them with UNION ALL"
TYPOS = [
    ("SELCT key FROM ns", "SELCT", "did you mean SELECT?"),
    ("SELECT key FORM ns", "FORM", "did you mean FROM?"),
    ("SELECT key FROM ns WERE value > 5", "WERE", "did you mean WHERE?"),
    ("SELECT key FROM ns WHERE value > 5 ORDR BY key", "ORDR", "did you mean ORDER?"),
    ("SELECT key, FROM ns", "ns", "remove the extra comma: SELECT key FROM ns"),
    ("SELECT key FROM WHERE value > 5", "value", "a namespace is missing before WHERE"),
    ("SELECT key FROM ns WHERE value == 5", "=", "use ="),
    ("SELECT key FROM ns WHERE value => 5", ">", "use >="),
    ("SELECT key FROM ns ORDER value", "value", "add the missing BY"),
    ("SELECT key end FROM ns", "end", "add the missing AS: SELECT key AS end"),
    ("SELECT a + FROM ns WHERE b", "ns", "an expression is missing before FROM"),
    ("SELECT key, FROM a JOIN b ON true", "a", "remove the extra comma"),
    ("SELECT a, DISTINCT b FROM ns", "b", "DISTINCT is not allowed here"),
    ("SELECT a, WHERE key = 'b'", "key", "remove the extra comma"),
    ("SELECT 'O'Brien'", "Brien", "to include a quote in a string, double it"),
    ("SELECT 1\nCOMMIT", "COMMIT", "add ; before COMMIT"),
    ("SELECT 1\nGET a", "GET", "add ; before GET"),
    ("SELECT sum(a FROM ns", "FROM", "sum(a) FROM ns"),
    ("SELECT * WHERE a = SELECT max(a)", "max", "enclose the subquery in its own parentheses"),
    ("SELECT SAFE_CAST(trim(a) AS date) FROM t", "AS", "use TRY_CAST instead of SAFE_CAST"),
    ("UPDATE t SET Full Name = 'a'", "Name", 'put a name that contains spaces in double quotes: "Full Name"'),
    ("UPDATE t SET a = 1, Fee Paid Net = 2", "Paid", 'in double quotes: "Fee Paid Net"'),
    ("SELECT a FROM t LIMIT 1 UNION SELECT 2", "UNION", "(SELECT …) UNION …"),
    ("SELECT a FROM t MINUS SELECT 2", "MINUS", "did you mean EXCEPT?"),
    ("SELECT * FROM (SELECT a FROM t LIMIT 1) s WHERE a WHERE b", "WHERE", "WHERE can only be specified once"),
    ("SELECT * FROM HISTORY OF t AS OF REVISION 1", "AS OF REVISION 1", "WHERE key.revision <= n"),
    ("SELECT EXISTS (DELETE FROM t RETURNING key)", "DELETE", "a subquery cannot modify data"),
    ("DELETE FROM orders o1", "", "use DELETE FROM orders WHERE key = 'o1'"),
    ("DELETE FROM orders o1 RETURNING key", "RETURNING", "use DELETE FROM orders WHERE key = 'o1'"),
    ("UPDATE people ann SET age = 1", "", "use UPDATE people SET age = … WHERE key = 'ann'"),
    ("DELETE FROM a JOIN b ON true", "JOIN", "use DELETE FROM a USING b"),
    ("SELECT key FROM ns WHERE name = 'abc", "'", "the string that starts here has no closing quote"),
    ("SELECT a WHERE a IN :names", ":names", "use = ANY (:names)"),
    ("SELECT a WHERE a = %s", "%", "for a parameter, use ? instead of %s"),
    ("INSERT INTO t VALUES (%s, %s)", "%", "for a parameter, use ? instead of %s"),
    ("UPDATE t SET a = %(name)s", "%", "for a parameter, use :name instead of %(name)s"),
    ("SELECT a WHERE a NOT IN ?", "?", "use <> ALL (?)"),
    ("UPDATE t SET p = 1 FOR i IN a FOR p IN i.b END", "FOR", "for nested arrays"),
    ("UPDATE t SET a = o.a FROM t AS OF REVISION 2 AS o WHERE o.key = t.key", "AS", "before AS OF: o AS OF"),
    ("SELECT * FROM t AS OF TIMESTAMP '1 hour ago' past", "past", "before AS OF: past AS OF"),
    ("SELECT (1 + 2", "", 'add the missing bracket ")"'),
    ("PUT a TTL 5s", "5s", "a key or value is missing before TTL"),
    ("PUT k v TTL 60", "60", "a duration requires a unit, as in 60s"),
    ("PUT k", "", "expected a value"),
    ("PUT greeting hello world", "world", "put a key or value that contains a space or a comma in single quotes"),
    ('PUT k "v"', '"v"', "double quotes are for column names; use single quotes for a string"),
    ("PUT k it's", "it", "an unquoted word cannot contain '; put it in single quotes"),
    ("PUT k b--c", "b--c", "put a word that contains -- or /* in single quotes: 'b--c'"),
    ("PUT :k/x v", ":k/x", "put a word that starts with : or ? in single quotes"),
    ("PUT k {a: 1}", "a", "inside JSON, put names and strings in double quotes"),
    ("GET k k2", "k2", "GET k, k2; or put a key or value with spaces in single quotes"),
    ("SELECT key WHERE city = ‘Ulm’", "‘", "use straight quotes: 'a' for a string, \"a\" for a name"),
    ("LOAD 'orders.csv'", "LOAD", "did you mean IMPORT?"),
    ("GET k AS OF TIMESTAMP '5m ago';", "AS", "use SELECT * FROM ns AS OF TIMESTAMP '5m ago' WHERE key = 'k'"),
    ("GET k, 'a b' AS OF 7", "AS", "use SELECT * FROM ns AS OF REVISION 7 WHERE key IN ('k', 'a b')"),
    ("HAS k AS OF yesterday", "AS", "use SELECT * FROM ns AS OF TIMESTAMP 'yesterday' WHERE key = 'k'"),
    ("GET k AS OF", "AS", "use SELECT * FROM ns AS OF TIMESTAMP '1 hour ago' WHERE key = 'k'"),
    ("GET k AS OF REVISION", "AS", "use SELECT * FROM ns AS OF TIMESTAMP '1 hour ago' WHERE key = 'k'"),
    ("COUNT FROM shop AS OF REVISION 7", "AS", "use SELECT count(*) FROM shop AS OF REVISION 7"),
    ("SHOW DATA AS OF REVISION 7", "AS", "use SELECT * FROM ns AS OF REVISION 7"),
    ("SELECT * AS OF REVISION 7", "AS", "add FROM ns before AS OF"),
    (
        "SELECT * FROM shop WHERE a = 1 AS OF REVISION 7",
        "AS",
        "AS OF must come after the table or namespace, before WHERE",
    ),
    ("DELETE FROM shop AS OF REVISION 7", "AS", "AS OF can only be used with SELECT and RESTORE"),
    ("GET k FROM ns", "FROM", "select the namespace with USE first, then run GET without FROM"),
    ("DELETE FROM ns WHERE key = order:01", ":01", "put the string in single quotes: 'order:01'"),
    ("SHOW DATABASES", "DATABASES", "did you mean NAMESPACES?"),
    ("SHOW KEY", "KEY", "did you mean KEYS?"),
    ("EXPIRE k 60", "60", "a duration requires a unit, as in 60s"),
    ("INSERT INTO ns VALUE (1)", "VALUE", "did you mean VALUES?"),
    ("GRANT READ TO ann", "TO", "use GRANT READ ON NAMESPACE … TO ann"),
    ("GRANT SELECT, INSERT ON shop TO ann", ",", "separate INSERT, UPDATE and DELETE privileges are not supported"),
    ("GRANT SELECT ON a, b TO ann", "ON", "use a separate statement for each table: GRANT READ ON NAMESPACE a TO ann"),
    ("RESTORE TABLE t", "t", "for a dropped table, use RESTORE NAMESPACE t; for its rows, RESTORE FROM t AS OF …"),
    ("GRANT READ ON shop TO 'a b'", "shop", 'use GRANT READ ON NAMESPACE shop TO "a b"'),
    ("GRANT READ ON ALL NAMESPACES TO ann", "ALL", "use GRANT READ ON NAMESPACE * TO ann"),
    ("GRANT READ ON NAMESPACE shop TO USER ann", "ann", "use GRANT READ ON NAMESPACE shop TO ann"),
    ("GRANT READ ON NAMESPACE n TO ann, bob", ",", "use a separate statement for each user, or create a role for them"),
    ("GRANT READ ON NAMESPACE n TO a WHERE KEY LIKE 'x%'", "WHERE", "ON NAMESPACE n WHERE KEY LIKE 'x%' TO a"),
    ("GRANT SELECT ON shop TO PUBLIC", "ON", "PUBLIC can't have privileges on tables; use a role instead"),
    ("REVOKE ALL ON shop FROM public", "ON", "PUBLIC can't have privileges on tables, so there is nothing to revoke"),
    ('GRANT SELECT ON shop TO "public"', "ON", "use GRANT READ ON NAMESPACE shop TO public"),
    ("GRANT ROLE sales TO ann", "sales", "use GRANT sales TO ann"),
    ("REVOKE ALL ON shop FROM ann", "ON", "use REVOKE READ, WRITE, ADMIN ON NAMESPACE shop FROM ann"),
    ("CREATE USER ann IDENTIFIED BY 'p'", "IDENTIFIED", "use CREATE USER ann PASSWORD '…'"),
    ("CREATE USER ann", "", "use CREATE USER ann PASSWORD '…'"),
    ("CREATE USER ann WITH PASSWORD 'p' SUPERUSER", "SUPERUSER", "then run GRANT ADMIN ON NAMESPACE * TO ann"),
    ("CREATE USER ann PASSWORD 'p' SUPERUSER", "SUPERUSER", "then run GRANT ADMIN ON NAMESPACE * TO ann"),
    ("ALTER USER ann SET PASSWORD 'p'", "PASSWORD", "use ALTER USER ann PASSWORD '…'"),
    ("SET PASSWORD 'p'", "SET", "use ALTER USER … PASSWORD '…'"),
    ("DROP USER ann CASCADE", "CASCADE", "use DROP USER ann"),
    ("SHOW USER", "USER", "did you mean USERS?"),
    ("SHOW PRIVILEGES", "PRIVILEGES", "did you mean GRANTS?"),
    ("SHOW GRANTS ann", "ann", "use SHOW GRANTS FOR ann"),
    ("SHOW GRANTS ON shop", "ON", "use SHOW GRANTS; it lists all tables and namespaces"),
    ("KILL 7", "KILL", "did you mean CANCEL?"),
    ("CHECK ACCESS ann GET a", "ann", "use CHECK ACCESS AS ann GET …"),
    ("CHECK ACCESS DROP USER ann", "DROP", "CHECK ACCESS must be followed by a statement that reads or writes data"),
    ("ALTER TABLE shop OWNER ann", "ann", "use ALTER TABLE shop OWNER TO ann"),
    ("ALTER NAMESPACE shop SET OWNER ann", "OWNER", "use ALTER NAMESPACE shop OWNER TO ann"),
    ("SELECT now() - 1h30m", "1h30m", "use INTERVAL '1h30m'"),
    ("TAKE FROM jobs FOR 1.5h", "1.5h", "use INTERVAL '1.5h'"),
    ("EXPIRE k 2w", "2w", "use INTERVAL '2w'"),
    ("CREATE OR REPLACE TABLE t AS SELECT 1", "TABLE", "to replace a table, drop it first with DROP TABLE IF EXISTS"),
    ("SELECT age // 10 FROM t", "/", "for integer division, use div(a, b); for a comment, use --"),
    ("PIVOT t ON year USING sum(n)", "PIVOT", PIVOT_HINT),
    ("SELECT * FROM t PIVOT (sum(n) FOR year IN (2025))", "(", PIVOT_HINT),
    ("SELECT * FROM (PIVOT 'a.csv' ON year)", "'a.csv'", PIVOT_HINT),
    ("SELECT * FROM t UNPIVOT (n FOR year IN (a, b))", "FOR", UNPIVOT_HINT),
    ("SELECT * FROM (UNPIVOT (SELECT a, b FROM t) ON a, b)", "a", UNPIVOT_HINT),
    ("SELECT 60x", "60x", "trailing junk after a number: 60x"),
    ("SET k v", "SET", "did you mean PUT or UPSERT?"),
    ("DEL k", "DEL", "did you mean DELETE?"),
    ("SELECT key LIMIT 5 WHERE value > 1", "WHERE", "WHERE must come before LIMIT"),
    ("RESTORE REVISION 3 ON CONFLICT MERGE COUNTERS (t.n)", "COUNTERS", "COUNTERS must come before ON CONFLICT"),
    ("DRY RUN RESTORE REVISION 3 ON CONFLICT KEEP LATER COUNTERS (t.n)", "COUNTERS", "COUNTERS must come before ON"),
    ("RESTORE REVISION 3 TO 5 ON CONFLICT MERGE WHERE user = 'ann'", "WHERE", "WHERE must come before ON CONFLICT"),
    ("SHOW DATA FROM shop WHERE value > 1", "WHERE", "to filter, use SELECT * FROM … WHERE …"),
    ("EXPORT shop TO 'a.csv' WHERE value > 1", "WHERE", "WHERE must come before TO"),
    ("SELECT key WHERE name = 'O'Brien'", "Brien", "to include a quote in a string, double it"),
    ("SELECT key WHERE 1 < value < 3", "<", "comparisons cannot be chained"),
    ("SELECT total AS 'sum'", "'sum'", "use the name without quotes: sum"),
    ("IMPORT FROM 'a.csv' KEY 'Order No.'", "'Order No.'", 'put the name in double quotes: "Order No."'),
    ("IMPORT FROM 'a.csv' KEY 5", "5", "a name or ("),
    ("CREATE TABLE t (a TEXT 5)", "5", "expected NOT NULL, DEFAULT, a constraint"),
    ("UPDATE jobs SET a = 1 WHERE b = 2 LIMIT 1", "LIMIT", "WHERE key IN (SELECT key FROM"),
    ("SELECT * WHERE t > now() - 5 minutes", "minutes", "use INTERVAL '5 minutes'"),
    ("SHOW INDEXES", "INDEXES", "to list the indexes, use DESCRIBE ns"),
]


@pytest.mark.parametrize(("text", "piece", "hint"), TYPOS, ids=[t[0] for t in TYPOS])
def test_typo(text: str, piece: str, hint: str) -> None:
    with pytest.raises(Error) as caught:
        parse(text)
    error = caught.value
    assert error.sqlstate == "42601"
    assert error.span is not None
    assert text[error.span.start : error.span.end] == piece
    assert hint in (error.hint or "")
    shown = error.render()
    assert shown.startswith("ERROR 42601: ") and "^" in shown


@pytest.mark.parametrize(
    ("text", "place"),
    [
        ("PUT a (SELECT 1)", "PUT"),
        ("UPSERT a (1 + (SELECT 1))", "UPSERT"),
        ("UPDATE a (SELECT * FROM t)", "UPDATE k v"),
        ("WATCH WHERE EXISTS (SELECT 1)", "WATCH"),
        ("RESTORE FROM t WHERE a IN (VALUES (1)) AS OF REVISION 1", "RESTORE"),
        ("EXPORT t WHERE a = (WITH w AS (SELECT 1) SELECT * FROM w) TO 'a.csv'", "EXPORT"),
        ("IMPORT FROM 'a.csv' KEY ((SELECT 1))", "IMPORT"),
        ("CREATE INDEX ON t (a) WHERE a = (SELECT 1)", "an index predicate"),
        ("ALTER NAMESPACE t SET (history = (SELECT 1))", "a setting"),
        ("CREATE TABLE t (a int DEFAULT (SELECT 1))", "DEFAULT"),
        ("CREATE TABLE t (a int CHECK (a > (SELECT 1)))", "CHECK"),
        ("SELECT (SELECT 1 FROM t AS OF TIMESTAMP (SELECT now()))", "AS OF"),
    ],
)
def test_places_without_subqueries(text: str, place: str) -> None:
    with pytest.raises(Error, match=f"a subquery is not supported in {place}") as caught:
        parse(text)
    assert (caught.value.sqlstate, bool(caught.value.hint)) == ("0A000", True)


NESTED = (
    "SELECT a FROM t WHERE a > 0 AND NOT b IN ({})",
    "SELECT 1 + coalesce(({}), 0)",
    "SELECT * FROM t, ({}) AS s",
    "WITH w AS ({}) SELECT 1 UNION SELECT 2",
)


@pytest.mark.parametrize("form", NESTED)
def test_the_depth_of_subqueries_is_limited(form: str) -> None:
    before, behind = form.split("{}")
    (query,) = parse(before * 30 + "SELECT 1" + behind * 30)
    assert parse(unparse(query)) == (query,)
    for depth in (101, 1_000):
        with pytest.raises(Error) as caught:
            parse(before * depth + "SELECT 1" + behind * depth)
        assert caught.value.sqlstate == "54001"


@pytest.mark.parametrize("step", [", t", " CROSS JOIN t", " JOIN t USING (a)", " UNION SELECT * FROM t"])
def test_a_long_series_of_sources_is_not_deep(step: str) -> None:
    assert parse("SELECT * FROM t" + step * 200)


@pytest.mark.parametrize("filler", ["", "')' || ", "/* ) */ ", "-- )\n", "$$)$$ || ", "e'\\')' || ", '")" || '])
def test_only_real_brackets_count_in_a_long_list(filler: str) -> None:
    rows = "INSERT INTO t VALUES " + "(1, 'a', now()), " * 200
    assert parse(rows + f"({filler}1)")
    with pytest.raises(Error) as caught:
        parse(rows + "(" * 100 + f"({filler}1)" + ")" * 100)
    assert caught.value.sqlstate == "54001"


HOSTILE = {
    "a long word": "v" * 500_000,
    "a long word after a statement": "GET a " + "v" * 500_000,
    "backslashes": "PUT k e'" + "\\" * 250_000,
    "quotes": "PUT k " + "'" * 249_999,
    "brackets": "SELECT " + "(" * 250_000,
    "braces": "PUT k " + '{"a":' * 50_000,
    "signs": "SELECT " + "-" * 3 + " - " * 75_000 + "1",
    "comments": "GET a " + "/* */" * 75_000 + "/*",
    "digits": "SELECT " + "9" * 500_000,
    "terms": "SELECT 1 " + "+ 1" * 75_000 + " +",
    "names": "SELECT a " + ".a" * 75_000 + " .",
    "names after a column": "SELECT a" + ".a" * 75_000,
    "brackets around a parameter": "SELECT " + "[" * 90 + "1" + ", 1" * 75_000 + ", ?" + "]" * 90 + " )",
    "objects with parameters": "PUT k [?" + ", {}, [?]" * 25_000 + "] )",
    "comments behind a mistake": "SELECT x'z' " + "/* " * 75_000,
    "names behind a mistake": "SELECT x'z' " + '"\\' * 75_000,
    "statements with parameters": "GET ?;" * 25_000 + ")",
    "not": "SELECT " + "NOT " * 75_000 + "1",
    "a long field": "UPDATE n SET " + "a" * 500_000 + " b",
    "a long list": "UPDATE n SET " + "a" * 500_000 + ".3 = 1",
    "a long key": "UPDATE '" + "a" * 500_000 + "' SET a = 1",
    "spaces behind AS OF": "GET a AS OF" + " " * 500_000 + ";",
    "keys before AS OF": "GET a" + ", a" * 75_000 + " AS OF 7",
    "comments behind a keyword with a condition": "SELECT all" + " /* */ -- \n" * 50_000 + ")",
    "spaces behind an alias": "UPDATE n a" + " " * 500_000 + "b",
    "a long word with a comment": "PUT k a" + "--" * 250_000,
}


@pytest.mark.parametrize("text", HOSTILE.values(), ids=HOSTILE)
def test_a_hostile_text_is_refused_quickly(text: str) -> None:
    """The time must be linear in the length. The limit is generous, but quadratic time would take minutes."""
    start = time.process_time()
    with pytest.raises(Error) as caught:
        parse(text)
    assert time.process_time() - start < 10
    assert len(caught.value.message) < 300
    assert len(caught.value.hint or "") < 300
    assert len(caught.value.render()) < 2_000


@pytest.mark.parametrize(
    "text", ["CREATE USER ann 'secret'", 'ALTER USER ann PASSWORD "secret"', "CREATE USER a PASSWORD secret"]
)
def test_an_error_never_contains_a_password(text: str) -> None:
    with pytest.raises(Error) as caught:
        parse(text)
    assert "secret" not in caught.value.render() + str(caught.value)


@pytest.mark.parametrize("hint", [hint[4:] for _, _, hint in TYPOS if hint.startswith(("use GRANT", "use DROP"))])
def test_hints_about_rights_can_be_typed(hint: str) -> None:
    assert parse(hint.replace("…", "n"))


@pytest.mark.parametrize(
    ("text", "is_file"), [("report.kvql", True), ("../a/B.SQL", True), ("import.kvql", True), ("GTE a.kvql", False)]
)
def test_the_name_of_a_file_in_place_of_its_text(text: str, is_file: bool) -> None:
    with pytest.raises(Error) as caught:
        parse(text)
    assert caught.value.sqlstate == "42601"
    assert ("not a file name" in str(caught.value.hint)) == is_file
