"""The hint for one wrong token gives the fix, and an unclosed quote is reported where it opens."""

from __future__ import annotations

import cProfile

import pytest

from kvql import ast
from kvql.errors import Error
from kvql.node import found
from kvql.parser import parse, parse_script
from tests.kvql.parser.damage import SIGNS, cases, suggested

REPAIRS = {
    "UPDATE t SET a = 1 b = 2 WHERE id = 1": "UPDATE t SET a = 1, b = 2 WHERE id = 1",
    "UPDATE t SET a = 1, WHERE id = 1": "UPDATE t SET a = 1 WHERE id = 1",
    "UPDATE t a = 1 WHERE id = 1,": None,
    "UPDATE t SET a = (SELECT max(x) FROM u WHERE id = 1": "UPDATE t SET a = (SELECT max(x) FROM u) WHERE id = 1",
    "DELETE FROM t WHERE a = 1, b = 2": "DELETE FROM t WHERE a = 1 AND b = 2",
    "DELETE FROM t WHERE a = 1 b = 2": "DELETE FROM t WHERE a = 1 AND b = 2",
    "DELETE FRMO t WHERE a = 1": "DELETE FROM t WHERE a = 1",
    "DELETE FROM t WHERE id IN (1, 2))": "DELETE FROM t WHERE id IN (1, 2)",
    "DELETE FROM t id = 1": "DELETE FROM t WHERE id = 1",
    "DELETE FROM t, WHERE id = 1": "DELETE FROM t WHERE id = 1",
    "DELETE FROM t WHERE email NOT NULL": "DELETE FROM t WHERE email IS NOT NULL",
    "DELETE FROM t WHERE active NOT true": "DELETE FROM t WHERE active IS NOT true",
    "UPDATE t SET a = 1 id = 1 AND b = 2": "UPDATE t SET a = 1 WHERE id = 1 AND b = 2",
    "ALTER TABLE t ALTER COLUMN a NOT NULL": "ALTER TABLE t ALTER COLUMN a SET NOT NULL",
    "SELECT a, FROM t": "SELECT a FROM t",
    "SELECT * FROM t WHERE id IN (1, 2]": "SELECT * FROM t WHERE id IN (1, 2)",
    "SELECT * FROM t WHERE name = Ann Lee": None,
    "SELECT length 'a')": "SELECT length( 'a')",
    "INSERT INTO t VALUES (1, 2) (3, 4)": "INSERT INTO t VALUES (1, 2), (3, 4)",
    "INSERT INTO t VALUES ((1, 2), (3, 4)": "INSERT INTO t VALUES (1, 2), (3, 4)",
    "CREATE TABLE t (id int PRIMARY KEY, name text,)": "CREATE TABLE t (id int PRIMARY KEY, name text)",
    "CREATE TABLE t (id int PRIMARY KEY name text)": "CREATE TABLE t (id int PRIMARY KEY, name text)",
    'PUT k {"a": 1 "b": 2}': 'PUT k {"a": 1, "b": 2}',
    'PUT k {"a" 1}': 'PUT k {"a": 1}',
    "PUT k": None,
    "CREATE USER ann, PASSWORD 'secret'": None,
}


@pytest.mark.parametrize(("text", "repaired"), REPAIRS.items(), ids=REPAIRS)
def test_repair(text, repaired):
    error, statement = suggested(text)
    assert error.sqlstate == "42601"
    assert (statement and parse(statement)) == (repaired and parse(repaired)), error.hint


@pytest.mark.guarantee("hints")
@pytest.mark.parametrize(
    "text",
    [
        "DELETE FROM t WHERE",
        "DELETE FROM t WHERE;",
        "DELETE FROM t,",
        "DELETE FROM t WHERE a = 1 AND",
        "DELETE FROM t WHERE AND a = 1",
        "DELETE FROM t WHERE a = 1 OR b = 2) AND c = 3",
        "DELETE FROM t WHERE (a = 1 OR b = 2 AND c = 3",
        "DELETE FROM t WHERE NOT (a = 1 AND b = 2",
        "DELETE FROM t WHERE id NOT 1",
        "UPDATE t SET a = 1, WHER id = 1",
        "UPDATE t SET a = 1, WHER id = 1 AND b = 2",
        "UPDATE t SET a = 1, WHER id IN (1, 2)",
        "UPDATE t SET a = 1, WHRE name LIKE 'a%'",
        "UPDATE t SET a = 1, WHERR active",
        "UPDATE t SET a = 1 WHERE",
        "UPDATE t SET a = 1 WHERE = 5",
        "UPDATE t SET a = WHERE b + 1",
        "WITH d AS (DELETE FROM t WHERE AND a RETURNING *) SELECT * FROM d",
        "EXPLAIN ANALYZE DELETE FROM t WHERE AND a",
        "DELETE FROM t WHERE price < 1,000",
        "DELETE old orders",
        "DROP TABLE old orders",
        "TRUNCATE old orders",
        "RESTORE FROM t WHERE AS OF REVISION 1",
    ],
)
def test_no_repair_widens_a_write(text):
    error, statement = suggested(text)
    assert (error.sqlstate, statement) == ("42601", None)


def test_a_comma_in_an_update_of_all_rows_may_be_a_missing_where():
    error, _ = suggested("UPDATE t SET a = 1 id = 2")
    assert error.hint == "add the missing comma: … a = 1, id = 2; or add WHERE, if a condition begins there"


def test_a_bracket_does_not_take_the_where_from_on_conflict():
    start = "INSERT INTO t VALUES (1, 2) ON CONFLICT (a) DO UPDATE SET b = (SELECT max(b) FROM u"
    assert suggested(f"{start} WHERE t.b = 2")[1] == f"{start}) WHERE t.b = 2"


@pytest.mark.parametrize(
    "text",
    [
        "CREATE USER ann PASSWORD $$hunter2$$,",
        "ALTER USER ann PASSWORD $x$hunter2$x$)",
        "IMPORT FROM 'kvql://ann:hunter2@host/x', INTO t",
        "IMPORT FROM 'postgresql://ann:hunter2@host/x', INTO t",
        "UPDATE users SET password = 'hunter2' name = 'x' WHERE id = 1",
    ],
)
def test_a_repair_shows_no_password(text):
    error, _ = suggested(text)
    assert "hunter2" not in f"{error.message} {error.hint}"


def conditions(text):
    writes = found(parse(text), ast.Update) + found(parse(text), ast.Delete)
    return sum(write.where is not None for write in writes)


@pytest.mark.guarantee("hints")
@pytest.mark.long
def test_damaged_golden_statements():
    results = list(cases(100))
    for case in results:
        if case.repaired is not None:
            assert len(parse(case.repaired)) == 1
            # a WHERE that the damage has removed can't be known
            assert conditions(case.repaired) >= conditions(case.original) or case.kind == "keyword left out", case
    signs = [case.is_restored for case in results if case.kind in SIGNS]
    assert sum(signs) >= 0.85 * len(signs)
    assert sum(case.is_restored for case in results) >= 0.75 * len(results)


def calls(text):
    profile = cProfile.Profile()
    with profile:
        list(parse_script(text))
    return sum(entry.callcount for entry in profile.getstats())


@pytest.mark.long
def test_the_work_for_a_long_statement_is_limited():
    rows = ", ".join(f"({n}, 'row')" for n in range(2_000))
    wrong = f"INSERT INTO t VALUES {rows} (1, 'x'), {rows}"
    assert suggested(wrong)[0].hint.startswith("add the missing comma")
    hopeless = f"INSERT INTO t VALUES {rows} (1, 'x'), {rows} ORDER"
    assert calls(hopeless) < 20 * calls(f"INSERT INTO t VALUES {rows}, {rows}")


@pytest.mark.long
def test_many_repairs_that_fail_late_are_not_all_tried():
    items = "a + 1, " * 1_500
    hopeless = f"SELECT (1 + 2 + 3 + 4 + 5 + 6 + 7 + 8 + 9 + 1 + 2 + 3 b, {items} FROM FROM 1 2"
    assert calls(hopeless) < 6 * calls(f"SELECT {items} 1")


FIRST = "UPDATE t SET status = 'late WHERE id = 1;\nSELECT 1;\n"


@pytest.mark.parametrize(
    ("text", "opened"),
    [
        *[
            (f"{FIRST}SELECT * FROM t WHERE a = {later};\nSELECT 2;\n", "'late")
            for later in ("1", "'open'", "'2026-03-01'", "'%x'", "''", "' '", "', '", "'{}'", "'/a'", "e'x'", "'é'")
        ],
        (f"{FIRST}-- don't run this\nSELECT 2;", "'late"),
        ("SELECT 'fine\ntext';\nPUT a 'x;\nPUT b 'y';", "'x;"),
        ("SELECT 'a\n  FROM t\n  WHERE b = 'c'", "'a"),
        ("UPDATE t SET a = 'x, b = 'y' WHERE id = 1", "'x,"),
        ("SELECT DATE '2026-03-01;\nSELECT 'a';", "'2026"),
        ("SELECT e'a;\nSELECT 'b';", "'a;"),
        ('SELECT "a FROM t;\nSELECT "b" FROM t;', '"a FROM'),
        ('PUT a {"x": "y};\nPUT b {"z": 1};', '"y}'),
    ],
)
def test_an_unclosed_quote_is_reported_where_it_opens(text, opened):
    with pytest.raises(Error, match="unterminated quoted") as caught:
        parse(text)
    assert caught.value.span.start == text.index(opened)
    failed = next(one for one in parse_script(text) if one.error is not None)
    assert failed.span.start + failed.error.span.start == text.index(opened)


@pytest.mark.parametrize(
    ("text", "piece"),
    [
        ("SELECT 'first line\nit's fine'", "s"),
        ("SELECT 'rock 'n' roll'", "n"),
        ("INSERT INTO t VALUES ('a;\nb;\n', 1 2)", "2"),
        ("INSERT INTO t VALUES ('a;\nb = ', 1 2)", "2"),
    ],
)
def test_a_closed_quote_is_not_blamed(text, piece):
    with pytest.raises(Error, match=f'at or near "{piece}"'):
        parse(text)


@pytest.mark.parametrize(
    "text",
    [
        "SELECT * FROM main WITH (fill = 1)",
        "SELECT * FROM t USING (id = 1)",
        "SELECT * FROM t FORMAT a = 1",
        "SELECT * FROM t RETURNING a = 1",
    ],
)
def test_a_repair_never_turns_a_keyword_into_a_name(text):
    with pytest.raises(Error) as caught:
        parse(text)
    assert "add the missing" not in (caught.value.hint or "")
