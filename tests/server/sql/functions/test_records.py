"""Indexes, the catalog, kernels and the client's table follow from the records of the functions."""

import pytest
from kvql_server.sql.expressions.library import functions
from kvql_server.sql.expressions.library.functions import Scalar
from kvql_server.sql.operators.columnar import aggregates
from kvql_server.sql.vectors.kernels import calls

import kvql
from kvql import errors
from kvql.language import functions as client
from kvql.language.functions import Kind, Volatility
from kvql.values.json_text import JSON_NULL, Json

NAMED = [one for one in functions.every() if one.name.isidentifier()]


@pytest.fixture
def con():
    with kvql.connect(":memory:", autocommit=True) as connection:
        connection.execute("CREATE TABLE t (id int PRIMARY KEY, s text, n numeric, j jsonb, at timestamptz)")
        connection.execute(
            """INSERT INTO t SELECT i, 'a-' || i || repeat('x', i / 100), i / 2.0, jsonb_build_array(i),
            TIMESTAMP '2026-01-01' + i * 1d FROM generate_series(1, 200) AS i"""
        )
        yield connection


@pytest.mark.parametrize(
    ("indexed", "asked"),
    [
        ("ceiling(n)::int", "ceil(n)::int"),
        ("ceil(n)::int", "ceiling(n)::int"),
        ("substring(s FROM 3 FOR 2)", "substr(s, 3, 2)"),
        ("substr(s, 3, 2)", "substring(s, 3, 2)"),
        ("character_length(s) + id", "length(s) + id"),
        ("btrim(s, 'x')", "trim(s, 'x')"),
        ("pow(id, 2)::int", "(id ^ 2)::int"),
        *[
            (same, same)
            for same in (
                "replace(s, '-', '')",
                "split_part(s, '-', 2)",
                "initcap(reverse(s))",
                "lpad(s, 12, '0')",
                "concat_ws('/', s, id)",
                "encode(sha256(s), 'hex')",
                "to_char(at, 'YYYY-MM-DD')",
                "jsonb_extract_path_text(j, '0')",
                "mod(id, 150)",
            )
        ],
    ],
)
def test_an_index_serves_a_function_under_all_its_names(con, indexed, asked):
    [(value,)] = con.execute(f"SELECT {asked} FROM t WHERE id = 77")
    query = f"SELECT id FROM t WHERE {asked} = ? ORDER BY id"
    expected = con.execute(query, [value]).fetchall()
    con.execute(f"CREATE INDEX ON t (({indexed}))")
    assert "index t (" in str(con.execute(f"EXPLAIN {query}", [value]).fetchall())
    assert con.execute(query, [value]).fetchall() == expected
    assert (77,) in expected


def test_an_index_does_not_serve_another_signature(con):
    con.execute("CREATE INDEX ON t (substr(s, s))")
    assert con.execute("SELECT id FROM t WHERE substring(s, s) = 'a-7'").fetchall() == [(7,)]


@pytest.mark.parametrize(
    ("expression", "hint"),
    [
        ("substring(s, '[0-9]+')", "slow"),
        ("substring(s, s)", "slow"),
        ("regexp_replace(s, 'a', 'b')", "slow"),
        ("jsonb_path_query_first(j, '$[0]')", "slow"),
        ("repeat(s, id)", "longer"),
        ("repeat(repeat(s, 8), 8)", "longer"),
        ("replace(s, 'a', s)", "longer"),
        ("lpad(s, 1000000)", "longer"),
        ("age(at)", "only on the columns"),
        ("clock_timestamp()", "only on the columns"),
        ("s || random()", "only on the columns"),
        ("s || current_database()", "only on the columns"),
    ],
)
def test_an_index_refuses_what_is_slow_or_changes(con, expression, hint):
    with pytest.raises(kvql.NotSupportedError) as caught:
        con.execute(f"CREATE INDEX ON t (({expression}))")
    assert hint in caught.value.hint


@pytest.mark.parametrize("name", functions.get("now", Scalar).aliases)
def test_a_watch_refuses_each_name_of_the_clock(con, name):
    with pytest.raises(kvql.NotSupportedError, match=f"current time \\({name}"):
        con.execute(f"WATCH t WHERE at < {name}()")


def test_pg_proc_has_every_function(con):
    names = {name for (name,) in con.execute("SELECT proname FROM pg_proc")}
    assert names >= {one.name for one in NAMED}
    assert con.execute("SELECT count(*) - count(DISTINCT oid) FROM pg_proc").fetchall() == [(0,)]
    query = """SELECT proname, prokind, provolatile, proretset,
        pg_get_function_arguments(oid), pg_get_function_result(oid)
        FROM pg_proc WHERE proname IN ('age', 'count', 'jsonb_each_text', 'make_date', 'nextval', 'ntile', 'strpos')
        ORDER BY proname, pronargs"""
    moment = "timestamp with time zone"
    assert con.execute(query).fetchall() == [
        ("age", "f", "s", False, moment, "interval"),
        ("age", "f", "i", False, f"{moment}, {moment}", "interval"),
        ("count", "a", "i", False, "any", "bigint"),
        ("jsonb_each_text", "f", "i", True, "jsonb", "SETOF record"),
        ("make_date", "f", "i", False, "integer, integer, integer", "date"),
        ("nextval", "f", "v", False, "text", "bigint"),
        ("ntile", "w", "i", False, "integer", "integer"),
        ("strpos", "f", "i", False, "text, text", "integer"),
    ]


def test_the_client_has_the_same_functions():
    entries = {name: entry[:3] for name, entry in client.table().items()}
    assert entries == {one.name: (one.kind, one.least, one.most) for one in NAMED}


def test_the_records_are_consistent():
    for function in functions.every():
        assert function.help is not None or not function.name.isidentifier(), function.name
        counts = range(function.least, (function.most or 0) + 1)
        assert all(map(function.takes, counts)), "the client has only the smallest and the largest number"
        if isinstance(function, Scalar):
            assert function.volatility is not Volatility.IMMUTABLE or not function.takes_call, function.name
            assert isinstance(calls.of_function(function.name), calls.CallKernel), function.name
        elif function.kind is Kind.AGGREGATE and function.kernel:
            assert function.kernel in aggregates.KERNELS


def test_the_variables_of_a_path_cannot_be_null():
    with pytest.raises(kvql.DataError, match="not an object"):
        functions.get("jsonb_path_exists", Scalar).call(Json("[1]"), "$[*] ? (@ > $a)", JSON_NULL)


def test_a_function_with_open_columns_needs_their_list(con):
    with pytest.raises(kvql.Error, match="requires a column definition list") as caught:
        con.execute("SELECT jsonb_to_record(j) FROM t")
    assert caught.value.sqlstate == errors.SYNTAX
