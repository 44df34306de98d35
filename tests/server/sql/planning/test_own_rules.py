"""Results of earlier releases that a correction for PostgreSQL's rules must not take away."""

from __future__ import annotations

import pytest
from kvql_server.sql.expressions.library.pattern_rules import POSTGRES, for_operator

import kvql


@pytest.fixture
def con():
    with kvql.connect(":memory:", autocommit=True) as made:
        yield made


@pytest.mark.parametrize("call", ["nextval('s')", "setval('s', 5)", "currval('s')", "lastval()"])
def test_a_view_with_a_sequence_can_be_read_without_that_column(con, call):
    con.executescript(f"""
        CREATE SEQUENCE s;
        CREATE TABLE t (id int PRIMARY KEY);
        INSERT INTO t VALUES (1), (2);
        CREATE VIEW v AS SELECT id, {call} AS n FROM t;
    """)
    assert con.execute("SELECT id FROM v").fetchall() == [(1,), (2,)]
    assert con.execute("SELECT count(*) FROM v").fetchall() == [(2,)]
    assert con.execute("SELECT nextval('s')").fetchall() == [(1,)]


def test_decimals_can_meet_floats_that_are_not_finite(con):
    decimals = "SELECT * FROM (VALUES (0.1), (1.5), (NULL)) AS d"
    floats = "SELECT x::float FROM (VALUES ('NaN'), ('Infinity'), ('-Infinity'), ('0.1'), (NULL)) AS f (x)"
    assert con.execute(f"{decimals} EXCEPT {floats}").fetchall() == [(1.5,)]
    assert con.execute(f"{decimals} INTERSECT {floats}").fetchall() == [(0.1,), (None,)]


def test_letters_stay_in_a_template_for_numbers(con):
    assert con.execute("SELECT to_char(5, '9 cm'), to_char(0.1, '0.00 CHF')").fetchall() == [(" 5 cm", " 0.10 CHF")]


def test_a_negated_class_keeps_its_meaning_under_postgres_rules():
    matches = for_operator(POSTGRES + "^[[:^digit:]]+$", False)
    assert (matches("Abc"), matches("A1")) == (True, False)


def test_show_create_warns_of_columns_that_differ_only_in_case(con):
    con.executescript('PRAGMA rules = postgres; CREATE TABLE twins (a int, "A" int); CREATE TABLE plain ("A" int)')
    [notice] = con.execute("SHOW CREATE TABLE twins").notices
    assert "differ only in case" in notice.message
    assert not con.execute("SHOW CREATE TABLE plain").notices


@pytest.mark.parametrize("action", ["RENAME n TO m", "RENAME TO u"])
def test_a_rename_never_breaks_a_view_that_uses_the_type_of_its_rows(con, action):
    con.executescript("""
        CREATE TABLE t (id int, n int, other int);
        INSERT INTO t VALUES (1, 2, 3);
        CREATE VIEW v AS SELECT p.n FROM t, jsonb_populate_record(NULL::t, '{"n": 5}'::jsonb) AS p;
        ALTER TABLE t RENAME other TO unused;
    """)
    with pytest.raises(kvql.Error) as raised:
        con.execute(f"ALTER TABLE t {action}")
    assert raised.value.sqlstate == "2BP01"
    assert con.execute("SELECT * FROM v").fetchall() == [(5,)]


@pytest.mark.parametrize("index", ["", "CREATE INDEX ON t (f); CREATE INDEX ON t (d)"])
def test_a_float_finds_an_item_and_a_cast_constant_stays_exact(con, index):
    con.executescript(f"""
        CREATE TABLE t (id int PRIMARY KEY, f float, d numeric);
        INSERT INTO t VALUES (1, 0.1, 0.1), (2, 0.3, 0.3), (3, NULL, NULL);
        {index}
    """)
    expected = {
        "f = ANY (ARRAY(SELECT min(d) FROM t))": [(1,)],
        "id = 1 AND f = ANY (ARRAY[f])": [(1,)],
        "f <= 0.1::numeric": [(1,)],
    }
    assert {one: con.execute(f"SELECT id FROM t WHERE {one}").fetchall() for one in expected} == expected
    # the indexes and CHECKs of earlier releases rely on these
    frozen = {
        "f <= 0.1::numeric": [],
        "d BETWEEN 0.10000000000000000001 AND 1::float": [(2,)],
        "id = 1 AND d * '1e400'::numeric > 1::float": [(1,)],
    }
    query = "PRAGMA rules = kvql_0_10; SELECT id FROM t WHERE "
    assert {one: con.executescript(query + one).fetchall() for one in frozen} == frozen


def test_an_infinite_time_in_an_array_is_compared_as_a_time(con):
    con.executescript("""
        CREATE TABLE t (id int PRIMARY KEY, at timestamp, never timestamp, ends timestamp[]);
        INSERT INTO t VALUES (1, '2024-01-01', 'infinity', '{infinity,-infinity}');
    """)
    tests = "at = ANY (ARRAY(SELECT never FROM t)), never = ANY (ends), at < ALL (ends), at > ends[2]"
    assert con.execute(f"SELECT {tests} FROM t").fetchall() == [(False, True, False, True)]
    assert con.execute("SELECT min(at) < ALL (array_agg(never)) FROM t").fetchall() == [(True,)]


@pytest.mark.parametrize("index", ["", "UNIQUE"])
@pytest.mark.parametrize(
    ("column", "item", "text"),
    [
        ("float", "numeric", "0.1"),
        ("float", "float", "0.1"),
        ("timestamp", "timestamp", "infinity"),
        ("interval", "interval", "1 day"),
    ],
)
def test_joins_and_in_compare_an_unnested_item_as_equality_does(con, column, item, text, index):
    con.executescript(f"CREATE TABLE t (id int PRIMARY KEY, x {column} {index}); INSERT INTO t VALUES (1, '{text}')")
    items = f"unnest('{{{text}}}'::{item}[]) AS u"
    sources = [
        f"{items} JOIN t ON x = u",
        f"t JOIN {items} ON x = u",
        f"t WHERE x IN (SELECT u FROM {items})",
        f"t WHERE EXISTS (SELECT FROM {items} WHERE u = x)",
        f"{items} WHERE u IN (SELECT x FROM t)",
        f"{items} WHERE EXISTS (SELECT FROM t WHERE u = x)",
    ]
    assert [one for one in sources if con.execute(f"SELECT count(*) FROM {one}").fetchall() != [(1,)]] == []


def test_a_date_in_an_array_is_compared_with_a_string_as_a_date(con):
    con.executescript("""
        CREATE TABLE t (id int PRIMARY KEY, days date[]);
        INSERT INTO t VALUES (1, '{2023-05-01}'), (2, '{2024-05-01}'), (3, '{infinity}');
    """)
    for condition in ("days[1] >= ?", "? <= ANY (days)"):
        query = f"SELECT id FROM t WHERE {condition} ORDER BY id"
        for _ in range(6):  # a repeated statement is prepared
            assert con.execute(query, ["2024-01-01"]).fetchall() == [(2,), (3,)]
        with pytest.raises(kvql.DataError):
            con.execute(query, ["2024-01"]).fetchall()


@pytest.mark.parametrize("column", ["float[]", "json"])
@pytest.mark.parametrize("index", ["", "CREATE INDEX ON t USING gin (c)"])
def test_an_array_contains_a_huge_number_in_any_spelling(con, column, index):
    spellings = ["1.1e30", str(11 * 10**29)]
    con.executescript(f"CREATE TABLE t (id int PRIMARY KEY, c {column}); {index}")
    con.execute("INSERT INTO t SELECT n, json_build_array(n) FROM generate_series(3, 600) AS n")
    con.execute("INSERT INTO t VALUES (1, [{}]), (2, [{}])".format(*spellings))
    for number in spellings:
        for operator in ("@>", "<@", "&&", "="):
            query = f"SELECT id FROM t WHERE c {operator} [{number}] ORDER BY id"
            assert con.execute(query).fetchall() == [(1,), (2,)], query


@pytest.mark.parametrize("type", ["int", "numeric"])
@pytest.mark.parametrize("comparison", ["< ANY", "> ALL", "= ANY", "<> ALL"])
@pytest.mark.parametrize("special", ["Infinity", "-Infinity", "NaN"])
def test_any_compares_a_number_with_floats_that_are_not_finite(con, type, comparison, special):
    con.executescript(f"""
        CREATE TABLE t (n {type}, a float8[]);
        CREATE INDEX ON t (n);
        INSERT INTO t SELECT n, '{{2, {special}}}' FROM generate_series(1, 600) AS s (n);
    """)
    floats = f"SELECT x::float8 FROM (VALUES ('2'), ('{special}')) AS f (x)"
    queries = ("SELECT n, n {} ({}) FROM t ORDER BY n", "SELECT n FROM t WHERE n {} ({}) ORDER BY n")
    for query in queries:
        expected = con.execute(query.format(comparison, floats)).fetchall()
        for array in ("a", f"ARRAY({floats})", f"'{{2, {special}}}'::float8[]"):
            assert con.execute(query.format(comparison, array)).fetchall() == expected, array


@pytest.mark.parametrize("type", ["float8", "real"])
def test_any_compares_a_float_parameter_with_every_item(con, type):
    con.execute(f"CREATE TABLE t (id int PRIMARY KEY, a {type}[])")
    con.execute("INSERT INTO t VALUES (1, '{4.7}'), (2, '{Infinity}'), (3, '{-Infinity}')")
    expected = {("=", 4.7): [1], ("=", float("inf")): [2], ("<", 4.7): [2], ("<", 1.5): [1, 2], (">", 1.5): [3]}
    for (operator, number), ids in [*expected.items()] * 2:  # the second round uses the prepared statements
        rows = con.execute(f"SELECT id FROM t WHERE ? {operator} ANY (a) ORDER BY id", [number])
        assert [id for (id,) in rows] == ids, (operator, number)


@pytest.mark.parametrize("array", ["'{0.3, 4.7}'::float8[]", "ARRAY[0.3, 4.7]::float8[]", "'{0.3, 4.7}'::real[]"])
def test_any_finds_a_float_parameter_in_a_constant_array(con, array):
    for number, expected in [(4.7, (True, True)), (0.3, (True, True)), (0.2, (False, False)), (5.5, (False, True))]:
        assert con.execute(f"SELECT ? = ANY ({array}), ? >= ANY ({array})", [number] * 2).fetchone() == expected


@pytest.mark.parametrize(
    "call", ["jsonb_set({}, {}, '2')", "jsonb_set_lax({}, {}, '2')", "jsonb_insert({}, {}, '2')", "{} #- {}"]
)
def test_only_a_path_with_one_dimension_can_change_a_document(con, call):
    document = """'{"a": {"b": 1}}'::jsonb"""
    [(changed,)] = con.execute("SELECT " + call.format(document, "'{a,c}'::text[]")).fetchall()
    assert changed["a"]["b"] == 1
    with pytest.raises(kvql.Error, match="wrong number of array subscripts"):
        con.execute("SELECT " + call.format(document, "'{{a},{c}}'::text[]"))


def test_a_numeric_is_rounded_beside_an_array_of_floats():
    query = "SELECT x > ANY (a), x = ANY (a) FROM (VALUES (0.10000000000000000001, ARRAY[0.1::float8])) v (x, a)"
    with kvql.connect(":memory:") as con:
        assert con.execute(query).fetchall() == [(False, True)]
