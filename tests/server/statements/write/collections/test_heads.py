"""A head shows only its summary, and no document passes for one."""

from __future__ import annotations

import pytest
from kvql_server.collections.heads import Head
from kvql_server.engines.foreign.redis import texts
from kvql_server.model.validation import is_head

import kvql
from kvql.values import Json

pytestmark = pytest.mark.long
HEAD = Head("list", 1).value.text


@pytest.fixture
def con():
    with kvql.connect(":memory:", autocommit=True) as opened:
        yield opened


def test_expressions_see_the_summary(con):
    con.execute("PUSH q 1")
    con.execute('PUT same {"collection": "list", "size": 1}')
    for expression in [
        "value::text",
        "concat(value)",
        "json_build_array(value)::text",
        "json_agg(value)::text",
        "('[1]'::json || value)::text",
        "value->>'collection'",
        "jsonb_pretty(value)",
    ]:
        query = f"SELECT {expression} FROM main WHERE key = ? AND key.type IN ('LIST', 'JSON')"
        assert con.execute(query, ["q"]).fetchall() == con.execute(query, ["same"]).fetchall(), expression


def test_no_write_makes_a_head(con):
    writes = [
        ("UPSERT ? ?", Json(HEAD)),
        ("INSERT (key, value) VALUES (?, ?)", Json(HEAD)),
        ("INSERT (key, value) VALUES (?, ?::json)", HEAD),
        ("INSERT (key, value) VALUES (?, ?::json -> 0)", f"[{HEAD}]"),
    ]
    for number, (statement, value) in enumerate(writes):
        for n in range(8):  # the later ones are prepared
            try:
                con.execute(statement, [f"k{number}-{n}", value])
            except kvql.Error as e:
                assert e.sqlstate == "42809"
    assert con.execute("SELECT DISTINCT key.type").fetchall() == [("JSON",)]


@pytest.mark.parametrize("text", ['{ "collection": "users" }', HEAD])
def test_a_foreign_redis_has_no_heads(text):
    value = texts.value_of(text.encode())
    assert not is_head(value)
    assert texts.bytes_of(value) == text.encode()


def test_columns_return_when_the_large_hashes_are_gone(con):
    con.executemany("PUT ? ?", [(f"k{n}", {"n": 1}) for n in range(10_000)])
    con.execute("INSERT MEMBERS SELECT 'a', n FROM generate_series(1, 300) AS n")
    query = "SELECT sum(n) FROM main"
    con.execute(query)
    usual = con.execute(f"EXPLAIN {query}").fetchall()
    for _ in range(2):
        con.execute("INSERT MEMBERS (key, key.type, member, value) VALUES ('h', 'HASH', 'n', 1)")
        with pytest.raises(kvql.ProgrammingError, match="large hash"):
            con.execute(query).fetchall()
        assert con.execute(f"EXPLAIN {query}").fetchall() != usual
        con.execute("DELETE h")
        assert con.execute(f"EXPLAIN {query}").fetchall() == usual
        for _ in range(5):
            assert con.execute(query).fetchall() == [(10_000,)]
