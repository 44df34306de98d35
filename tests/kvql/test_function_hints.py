"""Following the hint for an unknown function gives the result that the function has in its own system."""

import re
from datetime import datetime
from uuid import UUID

import pytest

import kvql
from kvql.language import functions
from kvql.language.function_hints import REWRITES, SYNONYMS, hint_for

pytestmark = pytest.mark.long
SOURCE = """CREATE TABLE source AS SELECT *,
        t AS t1, '2012-03-06 01:00'::timestamp AS t2, x AS a, y AS b, y AS item, x > 0 AS condition,
        'b' AS part, ARRAY[1, 3] AS items, 86400 AS seconds, '{"a": {"b": 5}}' AS doc,
        '04 March 2012 05:06:07' AS written
    FROM (VALUES (7, 2, 'ä,b', '2012-01-31 23:06:07.8'::timestamp), (NULL, 1, '', '2012-12-31'::timestamp),
        (-4, 3, 'bB', NULL)) AS v (x, y, s, t)"""
IN_DUCKDB = {
    # What the calls that DuckDB lacks mean in MySQL, SQL Server, SQLite or Oracle.
    "charindex(part, s)": "position(part IN s)",
    "locate(part, s)": "position(part IN s)",
    "date_format(t, '%d %M %Y %H:%i:%s')": "strftime(t, '%d ') || monthname(t) || strftime(t, ' %Y %X')",
    "str_to_date(written, '%d %M %Y %H:%i:%s')": "'2012-03-04 05:06:07'::timestamp",
    "dateadd(month, 1, t)": "t + to_months(1)",
    "datediff(t2, t1)": "t2::date - t1::date",
    "from_unixtime(seconds)": "'1970-01-02'::timestamp",
    "isnull(a, b)": "ifnull(a, b)",
    "isnull(a)": "a IS NULL",
    "nvl(a, b)": "ifnull(a, b)",
    # DuckDB's Python client would return these as JSON text.
    "json_extract(doc, '$.a.b')": "json_extract(doc, '$.a.b')::int",
    "json_group_array(x)": "json_group_array(x)::int[]",
}
ARGUMENTS = {"datetrunc": "'hour', t", "nvl": "a, b", "lcase": "s", "ucase": "s", "mean": "x"}
UNPREDICTABLE = {
    "rand()": lambda value: 0 <= value < 1,
    "uuid()": lambda value: UUID(value).version == 4,
    "getdate()": lambda value: abs(value - datetime.now(value.tzinfo)).days == 0,
}


@pytest.fixture(scope="module")
def con():
    with kvql.connect(":memory:", autocommit=True) as con:
        con.execute(SOURCE)
        yield con


@pytest.fixture(scope="module")
def duck():
    import duckdb

    with duckdb.connect(config={"threads": 1, "autoinstall_known_extensions": False}) as duck:
        duck.execute(SOURCE)
        yield duck


def query(expression):
    return f"SELECT {expression} FROM source"


def results(connection, statement):
    return [value for (value,) in connection.execute(statement).fetchall()]


def follow(hint, call):
    """Return the statement that a user would write after reading the hint."""
    if "SELECT" in hint:  # the client has translated the whole statement
        return hint[hint.index("SELECT") :]
    if synonym := re.fullmatch(r"did you mean (\w+)\?", hint):
        return query(synonym[1] + call[call.index("(") :])
    return query(hint.partition(f"instead of {call}, write ")[2].partition("; instead of")[0])


CALLS = [*REWRITES, *[f"{name}({ARGUMENTS.get(name, '')})" for name in SYNONYMS]]
TRANSLATED = [
    "list_append(items, 2)",
    "list_append(items, x)",
    "json_value(doc, '$.a')",
    "array_concat(items, items)",
    "array_sort(items)",
]


@pytest.mark.parametrize("call", CALLS)
def test_the_hint_of_the_server_has_the_same_result(con, duck, call):
    check(con, duck, call, hint_for(call.partition("(")[0], ()))


@pytest.mark.guarantee("hints")
@pytest.mark.parametrize("call", CALLS + TRANSLATED)
def test_the_hint_of_the_client_has_the_same_result(con, duck, call):
    with pytest.raises(kvql.Error) as caught:
        con.execute(query(call.replace("(month", "('month'")))
    check(con, duck, call, caught.value.hint)


def check(con, duck, call, hint):
    found = results(con, follow(hint, call))
    if call in UNPREDICTABLE:
        assert UNPREDICTABLE[call](found[0])
    else:
        found = [value.replace(tzinfo=None) if isinstance(value, datetime) else value for value in found]
        assert found == results(duck, query(IN_DUCKDB.get(call, call))), hint


def test_a_function_of_duckdb_is_not_taken_for_a_typo(duck):
    names = duck.execute("SELECT function_name FROM duckdb_functions()").fetchall()
    known = functions.table()
    missing = {name.lower() for (name,) in names} - {*known, *SYNONYMS, *[call.split("(")[0] for call in REWRITES]}
    assert {name: hint for name in missing if (hint := hint_for(name, known))} == {}
    assert hint_for("lenght", known) == "did you mean length?"


@pytest.mark.parametrize("rewrite", sorted(set(REWRITES.values())))
def test_a_rewrite_stays_one_operand_inside_arithmetic(rewrite):
    assert kvql.parse(f"SELECT 2 * {rewrite} * 100") == kvql.parse(f"SELECT 2 * ({rewrite}) * 100")
