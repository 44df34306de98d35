"""The target of ON CONFLICT finds its index by meaning, not by spelling."""

import pytest

import kvql


def insert_twice(index, target):
    with kvql.connect(":memory:", autocommit=True) as con:
        con.execute("CREATE TABLE t (i int, n numeric, d date, s varchar, j jsonb)")
        con.execute(f"CREATE UNIQUE INDEX ON t {index}")
        insert = f"""INSERT INTO t VALUES (1, 9, NULL, '1', '{{"a": {{"b": 1}}}}') ON CONFLICT {target} DO NOTHING"""
        return [con.execute(insert).rowcount for _ in range(2)]


@pytest.mark.parametrize(
    ("index", "target"),
    [
        ("(coalesce(n, 0::numeric))", "(coalesce(n, 0))"),
        ("(coalesce(d, '2000-01-01'::date))", "(coalesce(d, '2000-01-01'))"),
        ("((j #>> '{a,b}'::text[]))", "((j #>> '{a,b}'))"),
        ("(i) WHERE n > 0::numeric", "(i) WHERE n > 5 AND s = current_user"),
        ("(i) WHERE i IN (n, 1)", "(i) WHERE i = ANY (ARRAY[n, 1])"),
    ],
)
def test_another_spelling_names_the_index(index, target):
    assert insert_twice(index, target) == [1, 0]


@pytest.mark.parametrize(("index", "target"), [("s = 1::text", "s = 1.0::text"), ("n > 1.6::int", "n > 1.6")])
def test_a_cast_that_changes_a_constant_is_not_ignored(index, target):
    with pytest.raises(kvql.Error, match="no unique constraint matching"):
        insert_twice(f"(i) WHERE {index}", f"(i) WHERE {target}")
