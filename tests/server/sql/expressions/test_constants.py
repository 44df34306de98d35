"""Constants mean the same for rows, prepared statements, indexes and columns, also if they are parameters."""

import json
import random
from contextlib import nullcontext
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from kvql_server.catalog.records import Field
from kvql_server.sql.expressions import partial_indexes

import kvql
from kvql.compiler.expressions import compile_expression
from kvql.compiler.parameters import Parameters
from kvql.values import Json
from tests.repetitions import enough
from tests.soak import columns

NOON = datetime(2020, 1, 1, 12, tzinfo=UTC)
TEXTS = st.text(st.characters(codec="utf-8"), max_size=8)
INTEGERS = st.integers(-(2**63), 2**63 - 1)
DECIMALS = st.decimals(-(10**7), 10**7, places=2)
FLOATS = st.floats(allow_nan=False, allow_infinity=False)
TIMES = st.datetimes(datetime(1000, 1, 1), datetime(9000, 1, 1), timezones=st.sampled_from([None, UTC]))
DOCUMENTS = st.lists(INTEGERS | TEXTS, max_size=2) | st.dictionaries(TEXTS, st.booleans(), max_size=2)
STORED = {
    "boolean": st.booleans() | st.sampled_from(["true", "F", " yes", "0"]),
    "bigint": INTEGERS | INTEGERS.map(str) | st.integers(-99, 99).map(float),
    "numeric(10, 2)": DECIMALS | DECIMALS.map(str) | DECIMALS.map(float),
    "decimal": FLOATS | INTEGERS | DECIMALS.map(str),
    "float": FLOATS | FLOATS.map(repr) | DECIMALS,
    "varchar(8)": TEXTS,
    "bytes": st.binary(max_size=8) | st.binary(max_size=8).map(lambda data: "\\x" + data.hex()) | st.just("abc"),
    "timestamp": TIMES | TIMES.map(datetime.isoformat) | st.dates(date(1000, 1, 1)).map(str),
    "json": DOCUMENTS | DOCUMENTS.map(json.dumps),
}
"""For each type, constants that INSERT stores without rounding or cutting them."""
FINDS = ("f = ?1", "?1 = f", "f IN (?1, NULL)", "f BETWEEN ?1 AND ?1", "NOT f <> ?1", "CASE f WHEN ?1 THEN TRUE END")


@pytest.fixture
def connection(tmp_path):
    with kvql.connect(tmp_path, autocommit=True) as made:
        yield made


def keys(connection, text, *parameters):
    return [key for (key,) in connection.execute(text, parameters)]


@pytest.mark.long
@pytest.mark.parametrize("kind", STORED)
@pytest.mark.parametrize("way", ["rows", "index", "columns"])
def test_a_constant_finds_the_row_into_which_it_was_inserted(connection, kind, way):
    connection.execute(f"CREATE TABLE t (f {kind})")
    connection.execute("INSERT INTO t (key, f) VALUES ('empty', NULL), ('row', NULL)")
    if way == "index":
        connection.execute("CREATE INDEX ON t (f)")

    @settings(max_examples=enough(10, soak=25), deadline=None)
    @given(STORED[kind])
    def check(constant):
        connection.execute("DELETE FROM t WHERE key = 'row'")
        connection.execute("INSERT INTO t (key, f) VALUES ('row', ?)", [constant])
        for condition in (*FINDS, "greatest(f, ?1) = least(f, ?1) AND f IS NOT DISTINCT FROM ?1"):
            cursor = connection.execute(f"SELECT key FROM t WHERE {condition}", [constant])
            assert (cursor.fetchall(), cursor.notices) == ([("row",)], []), condition

    with columns.forced(columns.SMALL) if way == "columns" else nullcontext():
        check()


def test_parameters_of_python(connection):
    connection.execute("PUT 1 ?, 2 ?", [{"price": 9.99, "at": NOON.isoformat()}, {"price": 1, "at": "2021-01-01"}])
    assert keys(connection, "SELECT key WHERE price = ?", 9.99) == ["1"]
    assert keys(connection, "SELECT key WHERE at = ?", NOON) == ["1"]
    assert keys(connection, "SELECT key WHERE at = ?", date(2021, 1, 1)) == ["2"]
    with pytest.raises(kvql.ProgrammingError) as raised:
        connection.execute("DELETE FROM main WHERE key IN (?)", [["1", "2"]])
    assert raised.value.sqlstate == "42883"
    connection.execute("DELETE FROM main WHERE key NOT IN (?)", [1])
    connection.execute("UPDATE main SET value = value || ?", [json.dumps({"price": 2, "at": None})])
    assert connection.execute("SELECT key, value").fetchall() == [("1", {"price": 2, "at": None})]


def test_a_kept_plan_reads_each_constant_anew(connection):
    connection.execute("PUT 1 ?, 2 ?, 3 ?", [{"v": "x"}, {"v": [1]}, {"v": "[2]"}])
    connection.execute("CREATE INDEX ON main (v)")
    connection.execute("CREATE TABLE t (id integer, zip text)")
    connection.execute("CREATE INDEX ON t (id)")
    connection.execute("INSERT INTO t (key, id) VALUES ('a', 1), ('b', 2)")
    for text, found in [*[("x", ["1"])] * 4, *[("[ 1]", ["2"])] * 4, ("[2]", ["3"]), ("[", []), ("x", ["1"])]:
        assert keys(connection, "SELECT key WHERE v = ?", text) == found
    for number in (1, 2, 1, 2, 1):
        assert keys(connection, "SELECT key WHERE key = ?", number) == [str(number)]
        assert keys(connection, "SELECT key FROM t WHERE id = ?", str(number)) == ["ab"[number - 1]]
        with pytest.raises(kvql.ProgrammingError, match="this comparison can never match: zip cannot be INTEGER"):
            connection.execute("SELECT key FROM t WHERE key = 'a' AND zip = ?", [number])
        connection.execute("UPDATE main SET v = v || ? WHERE key = ?", [f"[{number}]", 2])
    assert connection.get("2") == {"v": [1, 1, 2, 1, 2, 1]}
    for text in ("x", "x", "x", "[3"):
        with pytest.raises(kvql.DataError, match="v is JSON"):
            connection.execute("UPDATE main SET v = v || ? WHERE key = ?", [text, 2])
    with pytest.raises(kvql.DataError):
        connection.execute("SELECT key FROM t WHERE id = ?", ["one"])


HOURS = [NOON + timedelta(hours=n) for n in range(3)]
SPELLED = [*[time.isoformat() for time in HOURS], "2020-01-01T15:00:00+02:00", "2020-01-01", "[]", "[ 1]", "x"]
IN_FIELDS = [*SPELLED, [], [1], 1, 0.1, None]
ASKED = [*HOURS, *SPELLED, [1], 0.1, Decimal("0.1")]


@pytest.mark.long
@pytest.mark.parametrize("field", ["f", "value"])
@pytest.mark.parametrize("seed", enough([1], soak=[0, 1]))
def test_indexes_and_columns_answer_as_rows_do(connection, field, seed):
    chance = random.Random(seed)
    texts = [(NOON + timedelta(minutes=n)).isoformat() for n in range(40 * seed)]
    values = [{"f": one} for one in IN_FIELDS + texts] if field == "f" else IN_FIELDS + HOURS + texts
    for namespace in ("plain", "indexed"):
        connection.execute(f"CREATE NAMESPACE {namespace}")
        connection.executemany(f"INSERT INTO {namespace} VALUES (?, ?)", [(f"k{n}", v) for n, v in enumerate(values)])
    connection.execute(f"CREATE INDEX ON indexed ({field})")
    forms = ["= ?", "<> ?", "< ?", ">= ?", "IN (?, ?)", "NOT IN (?, ?)", "BETWEEN ? AND ?", f"> ? AND {field} < ?"]

    def answer(text, parameters):
        try:
            cursor = connection.execute(text, parameters)
            return cursor.fetchall(), [] if " AND f" in text or " AND v" in text or "LIMIT" in text else cursor.notices
        except kvql.Error as e:
            return e.sqlstate

    found = 0
    for _ in range(enough(150, soak=400)):
        condition = f"{field} {chance.choice(forms)}" + chance.choice(["", f" ORDER BY {field} LIMIT 2"])
        parameters = chance.choices(ASKED, k=condition.count("?"))
        expected = answer(f"SELECT key FROM plain WHERE {condition}", parameters)
        indexed = answer(f"SELECT key FROM indexed WHERE {condition}", parameters)
        # an index may stop before the strings whose order makes a scan fail
        assert indexed == expected or ("LIMIT" in condition and expected == "42883"), (condition, parameters)
        with columns.forced(columns.SMALL):
            assert answer(f"SELECT key FROM plain WHERE {condition}", parameters) == expected, (condition, parameters)
        found += isinstance(expected, tuple) and bool(expected[0])
    assert found > enough(50, soak=150)


def test_a_text_that_becomes_a_matching_time_is_a_conflict(connection, tmp_path):
    connection.execute("PUT a ?", [{"at": "2019-01-01"}])
    connection.execute("CREATE INDEX ON main (at)")
    with kvql.connect(tmp_path) as other:
        assert keys(other, "SELECT key WHERE at > ?", NOON) == []
        other.execute("PUT none_found 1")
        connection.execute("PUT b ?", [{"at": "2021-01-01"}])
        with pytest.raises(kvql.Error) as raised:
            other.commit()
        assert raised.value.sqlstate == "40001"
        other.rollback()


@pytest.mark.parametrize(
    ("condition", "fields"),
    [
        ("id = 'one' OR id = 1", [Field("id", "integer", (), False)]),
        ("key > 5 OR id = 1", []),
        ("current_date = 2", []),
    ],
)
def test_conditions_of_indexes_that_earlier_releases_accepted_still_work(condition, fields):
    where = compile_expression(kvql.parse(f"SELECT key WHERE {condition}")[0].where, Parameters(()))
    holds = partial_indexes.test(partial_indexes.b64encode(where.SerializeToString()).decode(), fields)
    assert holds("k", Json('{"id": 1, "current_date": 2}'))
    assert not holds("k", Json('{"id": 2}'))
