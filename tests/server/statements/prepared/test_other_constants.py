"""A function that was prepared with one constant answers rightly for every other one, or not at all."""

from __future__ import annotations

import time
from decimal import Decimal

import pytest
from kvql_server.catalog.auth import LOCAL
from kvql_server.executor import Lane, step
from kvql_server.executor.prepared.fast_path import FastPath
from kvql_server.statements.prepared import plan_cache, policy

import kvql
from kvql.compiler import compile_statement
from kvql.compiler.parameters import Parameters
from kvql.language.dialects import KVQL, POSTGRES
from tests.server.statements.prepared.test_prepared import NEVER, executor_of

SETUP = """
    CREATE TABLE t (id integer PRIMARY KEY, n integer, s text, d jsonb, f float8, m numeric, at timestamp, a text[]);
    INSERT INTO t VALUES (1, 0, '', '{"a": null, "b": [1]}', 0.1, 0.1, '2024-01-01', ARRAY['a']),
        (2, 2, 'a', '{"a": 1}', 2, 2, '2024-02-03 04:00', ARRAY['1', NULL]),
        (3, NULL, NULL, NULL, NULL, NULL, NULL, NULL), (4, 2, 'null', '[1, "a"]', -1, 1.0, '2024-01-01', ARRAY['b']);
    CREATE TABLE i (LIKE t);
    INSERT INTO i SELECT * FROM t;
    CREATE INDEX ON i (n, s); CREATE INDEX ON i (s); CREATE INDEX ON i (f); CREATE INDEX ON i (m) WHERE m > 0;
    CREATE INDEX ON i (at); CREATE INDEX ON i ((d ->> 'a')); CREATE INDEX ON i (coalesce(n, 0));
    CREATE NAMESPACE docs;
    INSERT INTO docs VALUES ('a', {"n": 1, "s": "a", "b": [1]}), ('ab', {"n": "1", "s": null}),
        ('b', {"n": 2.0, "s": ""});
    CREATE INDEX ON docs (n)
"""
TEXTS = ("", "a", "1", "0.1", "null", "%", "a%", "{a}", "[1]", "2024-01-01", "true")
NUMBERS = (0, 1, 2, -1, 2**40, Decimal("0.1"), Decimal("1.0"))
CONSTANTS = {"#": (*NUMBERS, None, "1"), "$": (*TEXTS, None, 1), "&": (True, False, None), "^": (0, 1, 2, 9)}
"""The values for each mark in a statement."""
STATEMENTS = (
    "SELECT count(*) FROM docs WHERE &",
    "SELECT count(*) FROM docs WHERE key >= $",
    "SELECT count(*) FROM docs WHERE key LIKE $",
    "SELECT count(*) FROM t, docs WHERE docs.key >= $",
    "SELECT t.id FROM t JOIN docs ON docs.key = t.s WHERE docs.key >= $",
    "SELECT max(key), min(key) FROM docs WHERE key LIKE $",
    "SELECT max(n) FROM i WHERE & OR id = 1",
    "SELECT max(s) FROM i WHERE n = #",
    "SELECT key FROM docs WHERE key IN ('a', $) ORDER BY key DESC LIMIT 1",
    "SELECT key FROM docs WHERE key LIKE $ OR n = 2",
    "SELECT key FROM docs WHERE key BETWEEN $ AND 'b' AND n = 1",
    "SELECT key FROM docs WHERE n = $",
    "SELECT key FROM docs WHERE n >= #",
    "SELECT key FROM docs WHERE value ->> $ = '1'",
    "SELECT id FROM i WHERE n IS NOT DISTINCT FROM #",
    "SELECT id FROM i WHERE n IN (2, #)",
    "SELECT id FROM i WHERE n = 2 OR n = #",
    "SELECT id FROM i WHERE n < # ORDER BY n DESC, id LIMIT 1",
    "SELECT id FROM i WHERE f = #",
    "SELECT id FROM i WHERE m >= #",
    "SELECT id FROM i WHERE s LIKE $",
    "SELECT id FROM i WHERE s = ANY ($)",
    "SELECT id FROM i WHERE at >= $",
    "SELECT id FROM i WHERE d ->> $ = '1'",
    "SELECT id FROM i WHERE coalesce(n, #) = 0",
    "SELECT id FROM t WHERE id = #",
    "SELECT id FROM t WHERE id = $",
    "SELECT id FROM i ORDER BY s, id LIMIT ^",
    "SELECT id FROM i ORDER BY n LIMIT 2 OFFSET ^",
    "SELECT id FROM t WHERE EXISTS (SELECT 1 FROM i WHERE i.n = t.n LIMIT ^)",
    "SELECT id FROM t WHERE EXISTS (SELECT 1 FROM i WHERE i.n = t.n OFFSET ^)",
    "SELECT id, (SELECT i.id FROM i WHERE i.n = t.n ORDER BY 1 LIMIT ^) FROM t",
    "SELECT id FROM t WHERE id IN (SELECT id FROM i ORDER BY id LIMIT ^)",
    "SELECT t.id, l.id FROM t, LATERAL (SELECT id FROM i WHERE i.n = t.n LIMIT ^) AS l",
    "SELECT DISTINCT ON (n) id FROM i ORDER BY n, id LIMIT ^",
    "SELECT n FROM t UNION SELECT id FROM i ORDER BY 1 LIMIT ^",
    "SELECT t.id, i.id FROM t LEFT JOIN i ON i.n = t.n AND &",
    "SELECT t.id, i.id FROM t JOIN i ON i.n = t.n WHERE t.n = #",
    "SELECT id FROM t WHERE (SELECT count(*) FROM i WHERE i.n = t.n) = #",
    "SELECT n FROM t UNION SELECT # ORDER BY 1",
    "SELECT m FROM t EXCEPT SELECT $",
    "SELECT x FROM (VALUES (1), (#)) AS v (x)",
    "SELECT lag(n, 1, #) OVER (ORDER BY id) AS x, ntile(2) OVER (ORDER BY id) FROM t",
    "SELECT sum(n) OVER (ORDER BY id ROWS # PRECEDING) AS x FROM t",
    "SELECT string_agg(s, $ ORDER BY id) AS x FROM t",
    "SELECT percentile_cont(#) WITHIN GROUP (ORDER BY n) AS x FROM t",
    "SELECT CASE WHEN & THEN n ELSE 1 / n END AS x FROM t",
    "SELECT CASE WHEN id = 1 THEN $ ELSE d END AS x FROM t",
    "SELECT coalesce(n, $) AS x FROM t",
    "SELECT nullif(f, #) AS x, n + 1 AS y FROM t",
    "SELECT n * # AS x FROM t",
    "SELECT a[#] AS x FROM t",
    "SELECT d -> $ AS x FROM t",
    "SELECT d || $ AS x FROM t",
    "SELECT d - $ AS x FROM t",
    "SELECT d @> $ AS x FROM t",
    "SELECT d -> 'a' = $ AS x FROM t",
    "SELECT jsonb_set(d, '{a}', $) AS x FROM t",
    "SELECT jsonb_insert(d, '{c}', $) AS x FROM t",
    "SELECT jsonb_typeof($) AS x FROM t",
    "SELECT jsonb_build_array($::jsonb, id) AS x FROM t",
    "SELECT a || $ AS x FROM t",
    "SELECT at - $ AS x FROM t",
    "SELECT s || $::int AS x FROM t WHERE id = 9",
    "SELECT round(m, #) AS x FROM t",
    "SELECT g FROM generate_series(#, 2) AS g",
)


@pytest.fixture(scope="module")
def executor():
    with kvql.connect(":memory:", autocommit=True) as connection:
        connection.executescript(SETUP)
        yield executor_of(connection)


def requests(text, dialect):
    [mark] = [one for one in CONSTANTS if one in text]
    [statement] = kvql.parse(text.replace(mark, "$1"), postgres=dialect.postgres)
    for value in CONSTANTS[mark]:
        request = compile_statement(statement, Parameters([value]))
        request.postgres = dialect.postgres
        request.namespace = "docs"
        yield value, request


def shown(result):
    return repr((result.columns, list(result.rows), result.notices))


def answer(executor, request):
    try:
        return shown(step(executor.execute(request, Lane("docs"), LOCAL, executor.work())))
    except kvql.Error as e:
        return e.message


@pytest.mark.long
@pytest.mark.parametrize("dialect", [KVQL, POSTGRES], ids=["kvql", "postgres"])
def test_each_constant_after_each_other(executor, dialect, monkeypatch):
    monkeypatch.setattr(policy, "AFTER", NEVER)
    wrong, answered = [], set()
    for text in STATEMENTS:
        asked = [
            (*one, plan_cache.fingerprint_of(one[1], "docs")[1], answer(executor, one[1]))
            for one in requests(text, dialect)
        ]
        for first, request, holes, _ in asked:
            statement = plan_cache.Statement()
            call = executor.call(request, Lane("docs"), LOCAL, executor.work())
            if not statement.prepare(call, range(len(holes)), is_shared=False):
                continue
            io = FastPath(executor).reader(time.monotonic())
            for value, _, others, expected in asked:
                result = statement.run(io, others, executor.pipeline.policy)
                if result is not None and value is not first:
                    answered.add(text)
                if result is not None and shown(result) != expected:
                    wrong.append(f"{text} with {value!r} after {first!r}: {shown(result)}, not {expected}")
    assert not wrong, "\n".join(wrong)
    assert len(answered) > len(STATEMENTS) // 2
