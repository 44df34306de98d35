"""A JSON string stays a string when it is stored in a ``jsonb`` column, whatever it contains."""

import pytest

from kvql.client import connect
from kvql.language.dialects import KVQL, POSTGRES

DOCUMENT = '{"word": "Yes", "digits": "12", "nested": {"digits": "7"}, "list": ["true"]}'


@pytest.fixture(params=[KVQL, POSTGRES], ids=["kvql", "postgres"])
def rows(request):
    with connect(":memory:") as client:
        client.run("CREATE NAMESPACE d")
        client.run(f"INSERT INTO d (key, value) VALUES ('a', {DOCUMENT})")
        client.run("CREATE TABLE t (j jsonb)")
        client.dialect = request.param
        yield lambda statement: list(client.run(statement).rows)


@pytest.mark.parametrize(
    ("expression", "expected"),
    [
        ("value -> 'word'", '"Yes"'),
        ("value -> 'digits'", '"12"'),
        ("value #> '{list,0}'", '"true"'),
        ("to_jsonb(value ->> 'digits')", '"12"'),
        ("(value ->> 'digits')::jsonb", "12"),
    ],
)
def test_insert_and_update(rows, expression, expected):
    rows(f"INSERT INTO t SELECT {expression} FROM d")
    assert rows("SELECT j::text FROM t") == [(expected,)]
    rows("UPDATE t SET j = NULL")
    rows(f"UPDATE t SET j = (SELECT {expression} FROM d)")
    assert rows("SELECT j::text FROM t") == [(expected,)]


@pytest.mark.parametrize("items", ["value.*", "value.nested.*", "value -> 'digits' AS digits"])
def test_a_table_created_from_documents(rows, items):
    rows(f"CREATE TABLE c AS SELECT {items} FROM d")
    assert rows("SELECT jsonb_typeof(to_jsonb(digits)) FROM c") == [("string",)]


@pytest.mark.parametrize(
    "query",
    [
        """SELECT value -> 'digits' FROM d UNION ALL SELECT '{"a": 1}'""",
        """SELECT '{"a": 1}' UNION SELECT to_jsonb('12'::text)""",
        """SELECT * FROM (VALUES (to_jsonb('12'::text)), ('{"a": 1}')) AS v""",
    ],
)
def test_a_literal_among_json_values_is_json(rows, query):
    rows(f"INSERT INTO t {query}")
    assert sorted(rows("SELECT j::text FROM t")) == [('"12"',), ('{"a": 1}',)]
