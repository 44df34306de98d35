"""Smaller features of PostgreSQL give its results, types and errors: see ``features.sql``."""

import random
import re
from pathlib import Path

import psycopg
import pytest

from tests.postgres.test_port import both  # noqa: F401 - a fixture

pytestmark = pytest.mark.long
WORDS = "word words two sword a ab abc then other köln straße Привет 12 x1 ware stoneware aaa abab".split()  # noqa: SIM905 - easier to read


@pytest.fixture(scope="module")
def sides(both):  # noqa: F811 - the fixture
    for connection in both:
        connection.prepare_threshold = None
        connection.execute("CREATE EXTENSION pg_trgm")
    return both


def outcome(connection, step):
    if step.startswith("? "):
        if state := connection.pgconn.prepare(b"", step[2:].encode()).error_field(psycopg.pq.DiagnosticField.SQLSTATE):
            return state
        found = connection.pgconn.describe_prepared(b"")
        return [*map(found.param_type, range(found.nparams))], [*map(found.ftype, range(found.nfields))]
    try:
        cursor = connection.execute(step.encode())
    except psycopg.Error as e:
        return e.sqlstate
    while cursor.nextset():
        pass
    result = cursor.pgresult
    places = range(result.nfields)
    rows = [[result.get_value(row, at) for at in places] for row in range(result.ntuples)]
    return [(result.fname(at), result.ftype(at)) for at in places], rows or cursor.statusmessage


def test_each_step_has_the_same_outcome(sides):
    theirs, ours = sides
    for line in Path(__file__).with_name("features.sql").read_text(encoding="utf-8").splitlines()[1:]:
        step = re.sub(r"#([a-z])", lambda letter: letter[1] * 70, line)
        assert outcome(ours, step) == outcome(theirs, step), line


def test_random_texts_are_equally_similar(sides):
    chance = random.Random(1)

    def text(most):
        return chance.choice([" ", ", ", "-", ""]).join(chance.choices(WORDS, k=chance.randint(0, most)))

    rows = ", ".join([f"({at}, '{text(3)}', '{text(9)}')" for at in range(200)])
    measures = "show_trgm(b), similarity(a, b), word_similarity(a, b), strict_word_similarity(a, b)"
    operators = "a % b, a <% b, a <<% b, a <-> b, a <<-> b, a <<<-> b"
    step = f"SELECT {measures}, {operators} FROM (VALUES {rows}) AS v (n, a, b) ORDER BY n"
    theirs, ours = [outcome(one, step) for one in sides]
    assert len(ours[1]) == 200
    assert ours == theirs


def test_long_names_that_the_catalog_does_not_hold_stay_whole(sides):
    ours, long = sides[1], "f" * 70
    ours.execute(f"""CREATE NAMESPACE documents; INSERT INTO documents VALUES ('a', '{{"{long}": 5}}'::jsonb)""")
    cursor = ours.execute(f"SELECT {long} AS {long}x FROM documents")
    assert (cursor.description[0].name, cursor.fetchall()) == (f"{long}x", [(5,)])


@pytest.mark.parametrize("kind", ["VIEW", "TABLE"])
def test_long_names_in_the_query_of_a_definition_stay_whole(sides, kind):
    ours, long = sides[1], "f" * 70
    document = f"""'{{"{long}": 5}}'::jsonb"""
    queries = [
        f"SELECT x.{long} AS a FROM (SELECT {long} AS {long} FROM loose) x",
        f"SELECT x.{long} AS a FROM (SELECT j.{long} AS {long} FROM strict) x",
        f"SELECT (coalesce(j)).{long}::int AS a FROM strict",
        f"SELECT {long}2 AS a FROM (SELECT 4 AS {long}1, 5 AS {long}2) x",
    ]
    with ours.transaction(force_rollback=True):
        ours.execute(f"CREATE NAMESPACE loose; INSERT INTO loose VALUES ('a', {document})")
        ours.execute(f"CREATE TABLE strict AS SELECT {document} AS j")
        for at, query in enumerate(queries):
            ours.execute(f"CREATE {kind} made_{at} AS {query}")
            assert ours.execute(f"SELECT a::text FROM made_{at}").fetchall() == [("5",)], query


def test_storage_parameters_are_undone(sides):
    ours = sides[1]
    ours.execute("CREATE TABLE tuned (n int) WITH (fillfactor = 60)")
    ours.execute("ALTER TABLE tuned SET (fillfactor = 50), SET UNLOGGED")
    revision, *_, statement = ours.execute("SHOW HISTORY LIMIT 1").fetchone()
    assert statement == "ALTER TABLE tuned SET (…), SET UNLOGGED"
    ours.execute(f"RESTORE REVISION {revision}")
    shown = ours.execute("SELECT reloptions, relpersistence FROM pg_class WHERE relname = 'tuned'").fetchall()
    assert shown == [(["fillfactor=60"], "p")]
