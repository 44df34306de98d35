"""Quoted constants, arrays of one item and other idioms of PostgreSQL: corrected results, notices and refusals.

Each statement runs on rows, on columns, with indexes, and often enough that its plan is kept.
"""

import random
import re
from contextlib import nullcontext
from datetime import UTC, datetime
from decimal import Decimal
from itertools import takewhile

import pytest

import kvql
from tests.repetitions import enough
from tests.soak import columns

SETUP = """
INSERT INTO d VALUES
  ('a', {"qty": 10, "zip": "89073", "open": true, "name": "Ann", "tags": ["x", "y"], "zips": ["1", "2"], "ns": [1, 2],
         "phone": "123", "at": "2026-01-31T08:00:00Z", "due": "2026-01-05", "g": 1, "o": {"p": [1]}}),
  ('b', {"qty": 3, "zip": "01067", "open": false, "name": "Zoë", "tags": [], "zips": ["3"], "ns": [3],
         "phone": null, "at": "2026-01-31T20:00:00Z", "due": "2026-02-20", "g": 1, "o": {"p": null}}),
  ('c', {"qty": 7, "zip": "53111", "name": "7", "at": "2026-01-30T09:00:00Z", "g": 1});
INSERT INTO f VALUES ('a', {"array": [5, 6], "current_user": "me"}), ('b', {"array": null}), ('c', {"n": 1});
CREATE TABLE t (id integer, zip text, seen timestamptz, local timestamp, due date, tags jsonb, rate numeric);
INSERT INTO t VALUES (1, '89073', '2026-01-05T10:00:00Z', '2026-07-01 12:00', '2026-01-05', '["x"]', 1.25),
  (2, '01067', NULL, NULL, '2026-02-20', NULL, NULL);
"""
INDEXES = "CREATE INDEX ON d (qty); CREATE INDEX ON d (zip); CREATE INDEX ON d (at); CREATE INDEX ON d (tags)"


@pytest.fixture(scope="module", params=["rows", "columns", "indexes"])
def store(request):
    with kvql.connect(":memory:", autocommit=True) as connection:
        connection.executescript(SETUP + INDEXES * (request.param == "indexes"))
        yield connection, request.param


@pytest.fixture
def connection(store):
    with columns.forced(columns.SMALL) if store[1] == "columns" else nullcontext():
        yield store[0]


def read(connection, text, parameters=()):
    """Return the first column and the notices, which must be the same each time."""
    answers = []
    for _ in range(3):
        cursor = connection.execute(text, parameters)
        answers.append(([row[0] for row in cursor.fetchall()], list(cursor.notices)))
    assert answers[1:] == answers[:2]
    return answers[0]


@pytest.mark.parametrize(
    ("condition", "keys"),
    [
        ("""value->'name' = '"Ann"'""", "a"),
        ("""value->'name' <> '"Ann"'""", "bc"),
        ("value->'name' = 'Ann'", "a"),
        ("value->'name' = '7'", "c"),
        ("""value->'qty' = '"7"'""", ""),
        ("value->'qty' IN ('10', '3')", "ab"),
        ("value->'qty' > '5'", "ac"),
        ("value->'qty' BETWEEN '3' AND '7'", "bc"),
        ("value #> '{open}' = 'true'", "a"),
        ("""jsonb_extract_path(value, 'tags', '0') = '"x"'""", "a"),
        ("""EXISTS (SELECT 1 FROM jsonb_array_elements(d.tags) AS i WHERE i = '"y"')""", "a"),
        ("""'"y"' IN (SELECT i FROM jsonb_array_elements(d.tags) AS i)""", "a"),
        ("""key IN (SELECT k FROM (SELECT key AS k, value->'name' AS n FROM d) s WHERE n = '"Ann"')""", "a"),
        ("value->'phone' <> 'null'::jsonb", "a"),
        ("value->'phone' = 'null'", "b"),
        ("NOT value->'phone' IN ('null', '\"\"')", "a"),
        ("value->'phone' IS DISTINCT FROM 'null'::jsonb", "ac"),
        ("value #> '{o,p}' = 'null'::jsonb", "b"),
        ("jsonb_typeof(value #> '{o,p}') = 'null'", "b"),
        ("phone = NULL::jsonb", ""),
        ("coalesce(value->'phone', 'null') = 'null'", "bc"),
        ("""coalesce(value->'phone', 'null') <> '"123"'""", "bc"),
        ("array_position('{89073}', zip) = 1 AND array_position('{10}', qty) = 1", "a"),
        ("abs(due::date - DATE '2026-01-09') < 5", "a"),
        ("EXISTS (SELECT 1 FROM jsonb_each(d.value) e WHERE e.value = 'null')", "b"),
        ("EXISTS (SELECT 1 FROM jsonb_each(d.value) e WHERE jsonb_typeof(e.value) = 'null')", "b"),
        ("zip = ANY ('{89073,01067}')", "ab"),
        ("zip <> ALL ('{89073,01067}')", "c"),
        ("qty = ANY ('{10,3}')", "ab"),
        ("qty > ALL ('{3,7}')", "a"),
        ("tags = '{x,y}'", "a"),
        ("tags <> '{}'", "a"),
        ("tags IN ('{}', '{z}')", "b"),
        ("zips = '{1,2}' AND ns = '{1,2}'", "a"),
        ("zips @> '{3}' AND '{3}' <@ ns", "b"),
        ("string_to_array(zip, '0') = '{89,73}'", "a"),
        ("array_remove(tags, 'x') = '{}'", "b"),
        ("zips = ARRAY['3']", "b"),
        ("DATE '2026-03-01' - due > 30", "a"),
        ("DATE '2026-03-01' - due::date BETWEEN 1 AND 9", "b"),
        ("'2026-03-01'::date - due::date IN (55, 56)", "a"),
        ("qty <> '10'::text AND qty <> 3", "ac"),
        ("qty IN ('10', 10)", "a"),
        ("at > '2026-01-31T12:00:00Z'", "b"),
        ("at >= '2026-01-31'", "ab"),
        ("value->>'at' > '2026-01-31 12:00'", "ab"),
        ("at > TIMESTAMP '2026-01-31 12:00'", "b"),
        ("zip ~ '^\\w+$' AND name ~ '^\\pL+$'", "ab"),
    ],
)
def test_conditions(connection, condition, keys):
    assert read(connection, f"SELECT key FROM d WHERE {condition} ORDER BY key") == (list(keys), [])


@pytest.mark.parametrize(
    ("condition", "keys"),
    [("zip = 1067", ""), ("qty = '11'", ""), pytest.param(f"qty IN ('11', 3{', g' * 70})", "b", id="a long list")],
)
def test_a_numeric_string_beside_another_number_is_no_mistake(connection, condition, keys):
    assert read(connection, f"SELECT key FROM d WHERE {condition} ORDER BY key") == (list(keys), [])


@pytest.mark.parametrize(
    ("query", "values"),
    [
        ("key FROM d WHERE qty = '10'", ["a"]),
        ("key FROM d WHERE '10' <> qty", ["b", "c"]),
        ("key FROM d WHERE qty IN ('10.0', '4')", ["a"]),
        ("key FROM d WHERE zip = 89073", ["a"]),
        ("key FROM d WHERE zip = ANY (ARRAY[89073, 1])", ["a"]),
        ("key FROM d WHERE '3' = ANY (ns)", ["b"]),
        ("key FROM d WHERE qty > '5' ORDER BY key", ["a", "c"]),
        ("CASE qty WHEN '3' THEN 1 END FROM d", [None, 1, None]),
        ("nullif(qty, '3') FROM d", [10, None, 7]),
        ("count(*) FROM d x JOIN d y ON x.key = y.key AND y.qty = '7'", [1]),
    ],
)
def test_a_numeric_string_counts_as_its_number(connection, query, values):
    assert read(connection, f"SELECT {query}") == (values, [])


@pytest.mark.parametrize(
    ("query", "values"),
    [
        ("ARRAY[qty] FROM d", [[10], [3], [7]]),
        ("ARRAY[1]", [[1]]),
        ("ARRAY[ARRAY[id]] FROM t", [[[1]], [[2]]]),
        ("ARRAY[g] FROM d GROUP BY g", [[1]]),
        ("ARRAY[g] FROM d GROUP BY ARRAY[g]", [[1]]),
        ("ARRAY[count(*)] FROM d", [[3]]),
        ("ARRAY[x.qty] FROM d x JOIN d y ON y.key = x.key", [[10], [3], [7]]),
        ("array[0] FROM f", [5, None, [0]]),
        ("array[0] FROM (SELECT * FROM f) s", [5, None, [0]]),
        ("array[1] FROM f WHERE key = 'a' GROUP BY 1", [6]),
        ("value.array[0] FROM f", [5, None, None]),
        ('"array"[0] FROM f', [5, None, None]),
        ("tags || ARRAY['z'] FROM d", [["x", "y", "z"], ["z"], ["z"]]),
        ("ARRAY['y', 'z'] || tags FROM d", [["y", "z", "x", "y"], ["y", "z"], ["y", "z"]]),
        ("tags || (SELECT array_agg(id) FROM t WHERE id > 5) FROM d", [["x", "y"], [], None]),
        ('tags || ["z"] FROM d', [["x", "y", "z"], ["z"], None]),
        ("name || (SELECT array_agg(id) FROM t WHERE id > 5) FROM d", [None] * 3),
        ("zips || '{9}' FROM d", [["1", "2", "9"], ["3", "9"], None]),
        ("""(value->'tags') || '"z"' || '5' FROM d""", [["x", "y", "z", 5], ["z", 5], None]),
        ("""tags || '"z"' FROM t""", [["x", "z"], None]),
        ("(value->'name') || '1' FROM d", ["Ann1", "Zoë1", "71"]),
        ("tags || 'null'::jsonb FROM d", [["x", "y", None], [None], None]),
        ("coalesce(value->'ns', '[]') || '[9]' FROM d", [[1, 2, 9], [3, 9], [9]]),
        ("coalesce(ns, '[]') || '[9]' FROM d", [[1, 2, 9], [3, 9], [9]]),
        ("coalesce(tags, '{}') || '{z}' FROM d", [["x", "y", "z"], ["z"], ["z"]]),
        ("coalesce(tags, '{}') || ARRAY['z'] FROM d", [["x", "y", "z"], ["z"], ["z"]]),
        ("cardinality(coalesce(tags, '{}')) FROM d", [2, 0, 0]),
        ("""coalesce(o, '{}') || '{"p": 2}' FROM d""", [{"p": 2}] * 3),
        ("coalesce(array_agg(qty) FILTER (WHERE qty > 99), '{}') FROM d", [[]]),
        ("coalesce(value->'open', 'false') FROM d", [True, False, False]),
        ("CASE WHEN id = 1 THEN tags ELSE '[]' END FROM t", [["x"], []]),
        ("coalesce(phone, 'none') FROM d", ["123", "none", "none"]),
        ("coalesce(rate::text, 'none') FROM t", ["1.25", "none"]),
        ("min(coalesce(seen, '1970-01-01')) FROM t", [datetime(1970, 1, 1, tzinfo=UTC)]),
        ("lag(id, 1, '0') OVER (ORDER BY id) FROM t", [0, 1]),
        ("3 / CASE WHEN id = 1 THEN 1.5 ELSE 4 END FROM t", [2, Decimal("0.75")]),
        ("coalesce(rate, id) / 4 FROM t", [Decimal("0.3125"), Decimal("0.5")]),
        ("greatest(qty, 0.5) / 4 FROM d", [Decimal("2.5"), Decimal("0.75"), Decimal("1.75")]),
        ("3 / x FROM (VALUES (1.5), (4)) v (x)", [2, Decimal("0.75")]),
        ("((value->'tags') - 'x') || '1' FROM d", [["y", 1], [1], None]),
        ("""jsonb_agg(i) FROM jsonb_array_elements('[null, "a", 1]') i WHERE i <> '"a"'""", [[None, 1]]),
        ("id FROM t WHERE zip = ANY ('{89073}')", [1]),
        ("(DATE '2026-03-01' - due) + 1 FROM t", [56, 10]),
        ("coalesce(DATE '2026-03-01' - due, 0) FROM d", [55, 9, 0]),
        ("qty - g IN (SELECT qty - g FROM d) FROM d", [True] * 3),
        ("greatest(DATE '2026-02-01' - due, 0) FROM t", [27, 0]),
        ("avg(DATE '2026-03-02' - due) > 32 AND max(DATE '2026-03-01' - due) = 55 FROM t", [True]),
        ("jsonb_typeof(e.value) FROM d LEFT JOIN jsonb_each(d.o) e ON true WHERE d.key <> 'b'", ["array", None]),
        ("count(DISTINCT (SELECT random() FROM t WHERE t.id = d.g)) FROM d", [3]),
        ("count(DISTINCT s.r) FROM d, LATERAL (SELECT gen_random_uuid() AS r FROM t WHERE t.id = d.g) s", [3]),
        ("current_user = session_user AND current_schema = 'public'", [True]),
        ("current_user = (SELECT current_role) FROM d", [True] * 3),
        ("current_user FROM f WHERE key = 'a'", ["me"]),
        ("(string_to_array(zip, '0'))[1] FROM t", ["89", ""]),
        ("extract(hour FROM seen AT TIME ZONE 'Europe/Berlin') FROM t", [11, None]),
        ("extract(hour FROM local AT TIME ZONE 'UTC' AT TIME ZONE 'Europe/Berlin') FROM t", [14, None]),
        ("key FROM d WHERE at > '2026-01-31 12:00:00'", ["b"]),
        ("key FROM d WHERE at < '2026-01-31 12:00:00' ORDER BY key", ["a", "c"]),
        ("key FROM d WHERE at BETWEEN '2026-01-31' AND '2026-01-31 23:59' ORDER BY key", ["a", "b"]),
        ("key FROM d WHERE at = '2026-01-31 08:00:00'", ["a"]),
        ("key FROM d WHERE name ~ '^\\w+$'", ["a", "b", "c"]),
        ("regexp_replace(name, '[^[:alpha:]]', '', 'g') FROM d", ["Ann", "Zoë", ""]),
        ("regexp_replace('Zoë', '\\W', '') FROM t", ["Zoë", "Zoë"]),
        ("regexp_split_to_table(name, '\\W') FROM d WHERE key = 'b'", ["Zoë"]),
        ("extract(hour FROM TIMESTAMP '2026-07-01 12:00' AT TIME ZONE 'Europe/Berlin')", [10]),
        ("extract(hour FROM TIMESTAMP '2026-07-01 12:00Z' AT TIME ZONE 'Europe/Berlin')", [14]),
        ("extract(hour FROM local AT TIME ZONE 'Europe/Berlin') FROM t", [10, None]),
        ("(array_agg(id ORDER BY id))[1] FROM t", [1]),
        ("(ARRAY[5, 6])[1]", [5]),
        ("p[1] FROM (SELECT regexp_match(zip, '(.)(.)') AS p FROM t) s", ["8", "0"]),
        ("'due ' || due FROM t WHERE id = 1", ["due 2026-01-05"]),
        ("max(at::date)::text FROM d", ["2026-01-31"]),
    ],
)
def test_values(connection, query, values):
    assert read(connection, f"SELECT {query}") == (values, [])


@pytest.mark.parametrize(
    ("query", "words"),
    [
        ("key FROM d WHERE open = 'yes'", "use true"),
        ("key FROM d WHERE open IS NOT DISTINCT FROM 0", "use false"),
        ("greatest(qty, '0') FROM d", "use 0"),
    ],
)
def test_a_constant_of_another_type_is_refused(connection, query, words):
    with pytest.raises(kvql.ProgrammingError) as raised:
        read(connection, f"SELECT {query}")
    assert words in raised.value.hint


@pytest.mark.parametrize(
    ("statement", "sqlstate"),
    [
        ("DELETE FROM d WHERE NOT (open = 1 AND g = 1)", "42883"),
        ("UPDATE d SET g = 2 WHERE open IS DISTINCT FROM 'true'", "42883"),
        ("""UPDATE d SET value = '{"name": "Bo"}' WHERE key = 'b'""", "22P02"),
        ("UPDATE d SET tags = '{a,b}' WHERE key = 'a'", "22P02"),
        ("UPDATE d SET o.p = CASE WHEN g = 1 THEN '[2]' END WHERE key = 'a'", "22P02"),
        ("""INSERT INTO d VALUES ('a', '{"a": 1}') ON CONFLICT DO UPDATE SET value = excluded.value""", "22P02"),
        ("UPDATE d SET value = jsonb_set(value, '{tags}', tags || 'z')", "22P02"),
        ("UPDATE d SET value = value || jsonb_build_object('tags', tags || 'z') WHERE key = 'a'", "22P02"),
        ("UPDATE d SET tags = coalesce(tags, '{}')", "42804"),
    ],
)
def test_a_write_that_would_destroy_data_fails(connection, statement, sqlstate):
    before = read(connection, "SELECT value FROM d UNION ALL SELECT value FROM t")
    for _ in range(3):
        with pytest.raises(kvql.Error) as raised:
            connection.execute(statement)
        assert (raised.value.sqlstate, bool(raised.value.hint)) == (sqlstate, True)
    assert read(connection, "SELECT value FROM d UNION ALL SELECT value FROM t") == before


@pytest.mark.parametrize(
    ("statement", "count"),
    [
        ("DELETE FROM d WHERE qty <> '11'", 3),
        ("DELETE FROM d WHERE qty <> '10'::text", 3),
        ("DELETE FROM d WHERE qty <> '10'", 2),
        ("DELETE FROM d WHERE zip NOT IN (89073, 1)", 2),
        ("DELETE FROM d WHERE qty <> ALL (ARRAY['10'])", 2),
        ("DELETE FROM d WHERE (qty = '10') IS NOT TRUE", 2),
        ("DELETE FROM d WHERE (qty = '10') = FALSE", 2),
        ("DELETE FROM d WHERE key NOT IN (SELECT key FROM d WHERE qty = '10')", 2),
        ("DELETE FROM t WHERE NOT EXISTS (SELECT 1 FROM d WHERE d.g = t.id AND d.qty = '10')", 1),
        ("DELETE FROM t WHERE (SELECT count(*) FROM d WHERE d.qty = '10') = 0", 0),
        ("DELETE FROM d WHERE CASE WHEN qty = '10' THEN FALSE ELSE TRUE END", 2),
        ("DELETE FROM d WHERE nullif(qty, '10') IS NOT NULL", 2),
        ("DELETE FROM d WHERE key IN (SELECT key FROM d EXCEPT SELECT key FROM d WHERE qty = '10')", 2),
        ("DELETE FROM t USING d WHERE d.g = t.id AND d.qty <> '10'", 1),
        ("UPDATE d SET qty = 10 WHERE qty = '10'", 1),
        ("DELETE FROM d WHERE NOT qty <> '10'", 1),
        ("DELETE FROM d WHERE key IN (SELECT key FROM d WHERE qty = '10')", 1),
        ("DELETE FROM d WHERE at < '2026-01-31 12:00:00'", 2),
        ("DELETE FROM d WHERE at > '2026-01-31 12:00:00'", 1),
        ("DELETE FROM d WHERE NOT at < '2026-01-31 12:00:00'", 1),
        ("DELETE FROM d WHERE at NOT BETWEEN '2026-01-30 00:00' AND '2026-01-31 12:00'", 1),
        ("DELETE FROM d WHERE at <> '2026-01-31 08:00:00'", 2),
        ("UPDATE d SET o = coalesce(o, '{}')", 3),
        ("UPDATE d SET name = '[1]'", 3),
        ("UPDATE d SET tags = '[1]'::text", 3),
        ("UPDATE t SET tags = '[1]'", 2),
        ("UPDATE d SET value = jsonb_set(value, '{name}', to_jsonb(name || '!'))", 3),
        ("UPDATE f SET array[0] = array[1] WHERE key = 'a'", 1),
    ],
)
def test_other_writes_go_on(connection, statement, count):
    connection.execute("BEGIN")
    try:
        cursor = connection.execute(statement)
        assert (cursor.rowcount, cursor.notices) == (count, [])
    finally:
        connection.execute("ROLLBACK")


def test_restore_compares_a_numeric_string_as_its_number():
    with kvql.connect(":memory:", autocommit=True) as connection:
        connection.executescript(SETUP)
        [(revision,)] = connection.execute("SELECT max(key.revision) FROM d").fetchall()
        connection.execute("UPDATE d SET g = 2")
        connection.execute("RESTORE FROM d WHERE qty <> '10' AS OF REVISION ?", [revision])
        assert connection.execute("SELECT g FROM d").fetchall() == [(2,), (1,), (1,)]


def test_watch_reads_quoted_json_and_the_user():
    with kvql.connect(":memory:", autocommit=True) as connection:
        connection.executescript(SETUP)
        condition = """value->'name' <> '"Ann"' AND zips = ARRAY['3'] AND key.updated_by = current_user"""
        with connection.watch(f"WATCH d WHERE {condition} WITH INITIAL", timeout=60) as events:
            assert [event.key for event in takewhile(lambda event: event.key, events)] == ["b"]


CONSTANTS = [
    "10", "7", "x", '"Ann"', "Ann", "null", "true", "{}", "[]", "{x,y}", "{1,2}", "[1]", "2026-01-31 08:00:00",
    "2026-01-31T12:00:00Z", "2026-01-31", 10, 1, 89073, True, Decimal("0.5"),
]  # fmt: skip
OPERANDS = ["qty", "zip", "open", "name", "tags", "zips", "phone", "at", "due", "value->'qty'", "value->'name'",
            "value->'phone'", "value->'tags'", "value #> '{o,p}'", "due::date - DATE '2026-01-01'"]  # fmt: skip
FORMS = ["§ = ?", "? <> §", "§ < ?", "? < §", "§ IN (?, ?)", "§ BETWEEN ? AND ?", "§ IS DISTINCT FROM ?", "§ = ANY (?)",
         "coalesce(§, ?) = ?", "(§) || ? = ?", "nullif(§, ?) IS NULL", "greatest(§, ?) = §", "§ @> ?"]  # fmt: skip


@pytest.mark.long
@pytest.mark.parametrize("seed", enough([1], soak=range(2)))
def test_columns_and_kept_plans_answer_as_new_plans_for_rows_do(seed):
    chance = random.Random(seed)

    def answer(text, parameters):
        try:
            cursor = connection.execute(text, parameters)
            # the hint of a slip repeats the statement, with the clauses that choose its road
            return cursor.fetchall(), re.sub(r" AS k\d+| GROUP BY key", "", repr(cursor.notices))
        except kvql.Error as e:
            return e.sqlstate

    with kvql.connect(":memory:", autocommit=True) as connection:
        connection.executescript(SETUP)
        for number in range(0, enough(130, soak=600), 10):
            condition = chance.choice(FORMS).replace("§", chance.choice(OPERANDS))
            for own in range(number, number + 10):
                parameters = chance.choices(CONSTANTS, k=condition.count("?"))
                expected = answer(f"SELECT key AS k{own} FROM d WHERE {condition}", parameters)
                assert answer(f"SELECT key FROM d WHERE {condition}", parameters) == expected, (condition, parameters)
                with columns.forced(columns.SMALL):
                    found = answer(f"SELECT key FROM d WHERE {condition} GROUP BY key", parameters)
                assert found == expected, (condition, parameters)
