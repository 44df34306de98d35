"""Functions and operators have PostgreSQL's results for NULL, two dimensions, padding and constants without casts."""

from pathlib import Path

import pytest

import kvql
from tests.server.frontends.postgres.test_statements import fails, firsts

LINES = Path(__file__).with_name("edge_values.txt").read_text(encoding="utf-8").splitlines()


def cases():
    """Return the expressions of each subject, with the text of their results or the code of their errors."""
    found = {}
    for line in LINES[1:]:
        if line.startswith("#"):
            subject = found[line[2:]] = {}
        else:
            expression, result = line.split(" → ")
            subject[expression] = result
    return found


def result_of(con, expression):
    try:
        value = con.execute(f"SELECT {expression}".encode()).pgresult.get_value(0, 0)
    except con.Error as e:
        return e.sqlstate
    return "NULL" if value is None else repr(value.decode())


@pytest.mark.parametrize("subject", cases())
def test_results(con, subject):
    con.execute("SET TimeZone = 'Europe/Berlin'")
    expected = cases()[subject]
    assert {expression: result_of(con, expression) for expression in expected} == expected


@pytest.mark.long
def test_columns_and_indexes_agree_with_single_rows(con):
    con.execute("CREATE TABLE docs (id int PRIMARY KEY, a int[], c char(3), j jsonb)")
    arrays = "CASE n % 3 WHEN 0 THEN '{{1,2},{3,4}}'::int[] WHEN 1 THEN '{1,NULL}' ELSE '{3}' END"
    document = """'{"x": {"bb": 1, "a": 2}}'"""
    con.execute(f"INSERT INTO docs SELECT n, {arrays}, 'a', {document} FROM generate_series(1, 3000) n")
    for index in ("a", "c", "j"):
        assert firsts(con, "SELECT count(*) FROM docs WHERE a @> '{3}'") == [2000]
        assert firsts(con, "SELECT count(*) FROM docs WHERE a < '{1,5}'") == [1000]
        assert firsts(con, "SELECT count(*) FROM docs WHERE c LIKE 'a  '") == [3000]
        assert firsts(con, "SELECT max(a) FROM docs") == [[3]]
        assert firsts(con, "SELECT DISTINCT j ->> 'x' FROM docs") == ['{"a": 2, "bb": 1}']
        con.execute(f"CREATE INDEX ON docs ({index})")


def test_the_clocks_move_in_a_transaction(con):
    clocks = ["now", "statement_timestamp", "clock_timestamp"]
    con.execute(f"CREATE TABLE docs (id int, {', '.join(f'{one} timestamptz DEFAULT {one}()' for one in clocks)})")
    with con.transaction():
        for number in range(5):  # the later ones could be prepared
            con.execute(f"INSERT INTO docs (id) VALUES ({number})")
        con.execute("INSERT INTO docs (id) VALUES (5), (6)")
        assert firsts(con, "SELECT statement_timestamp() > max(clock_timestamp) FROM docs") == [True]
    assert [firsts(con, f"SELECT count(DISTINCT {one}) FROM docs") for one in clocks] == [[1], [6], [7]]
    assert firsts(con, "SELECT statement_timestamp() = now()") == [True]


def test_the_catalog_suits_tools(con):
    con.execute("CREATE TABLE docs (a boolean DEFAULT '0', b boolean DEFAULT 'yes', c boolean DEFAULT TRUE)")
    defaults = "SELECT column_default FROM information_schema.columns WHERE table_name = 'docs' ORDER BY column_name"
    assert firsts(con, defaults) == ["false", "true", "true"]
    assert firsts(con, "SELECT oid >= 16384 FROM pg_database") == [True]
    with con.transaction(force_rollback=True):
        con.execute("CREATE VIEW seen AS SELECT a FROM docs")
        parts = "SELECT classid::regclass::text FROM pg_depend WHERE refobjid = 'seen'::regclass AND deptype = 'i'"
        assert sorted(firsts(con, parts)) == ["pg_rewrite", "pg_type"]


def test_an_array_of_json_has_one_dimension(con):
    with fails("0A000", "multidimensional"):
        con.execute("SELECT '{{1},{2}}'::jsonb[]")
    with fails("0A000", "multidimensional"):
        con.execute("SELECT '{{1},{2}}'::text[]::jsonb[]")


def test_an_escaped_quote_marks_a_part_on_both_ports(con):
    text = r"""SELECT 'ab' SIMILAR TO '%\"%', 'a"b' SIMILAR TO '%\"%', NULL SIMILAR TO 'a', 'a' SIMILAR TO NULL"""
    assert con.execute(text).fetchone() == (True, True, None, None)
    with kvql.connect(":memory:") as own:
        assert own.execute(text).fetchone() == (True, True, None, None)


def test_round_takes_a_parameter_as_a_float(con):
    assert con.execute("SELECT round(%s)::text", ["2.5"]).fetchone() == ("2",)


@pytest.mark.parametrize(
    ("expression", "parameters", "result"),
    [
        ("ARRAY[[%s, %s], [3, 4]]", [1, "2"], "{{1,2},{3,4}}"),
        ("(date '2024-03-01', date '2024-03-05') OVERLAPS (%s, %s)", ["2024-02-01", "2024-02-03 00:00:00"], "false"),
        ("(time '10:00', time '12:00') OVERLAPS (%s, %s)", ["09:00", "09:30"], "false"),
        ("(date '2024-03-01', %s::interval) OVERLAPS (date '2024-03-02', %s)", ["2 days", "2024-03-05"], "true"),
        ("(%s, %s) OVERLAPS (%s, %s)", ["2024-03-01", "2024-03-02", "2024-03-02", "2024-03-03"], "false"),
        ("array_replace(%s, %s, 2.0)", ["{1.0,3}", "1"], "{2.0,3}"),
        ("1 = ANY (array_cat(%s, %s))", ["{1}", "{2}"], "true"),
        ("%s @@ %s", ['{"a": 1}', "$.a == 1"], "true"),
        ("%s - %s::text", ['{"a": 1}', "a"], "{}"),
        ("%s - ARRAY['a', 'b']", ['{"a": 1}'], "{}"),
        ("%s || json '[]'", ["1"], "1[]"),
        ("%s::bpchar[]", ['{"a "}'], '{"a "}'),
        ("inet '10.0.0.9' << %s", ["10.0.0.0/8"], "true"),
    ],
)
def test_a_parameter_has_the_type_of_its_place(con, expression, parameters, result):
    assert con.execute(f"SELECT ({expression})::text", parameters).fetchone() == (result,)


def test_an_index_on_the_text_of_bytes_serves_only_their_usual_spelling(con):
    con.execute("CREATE TABLE docs (x bytea); CREATE INDEX ON docs ((x::text)); INSERT INTO docs VALUES ('a')")
    with con.transaction():
        con.execute("SET LOCAL bytea_output = 'escape'")
        assert firsts(con, "SELECT count(*) FROM docs WHERE x::text = 'a'") == [1]


def test_in_takes_the_json_of_a_subquery_as_a_field(con):
    text = "SELECT n FROM (VALUES (1), (2)) v (n) WHERE n IN (SELECT jsonb_array_elements('[2, 3]'))"
    assert firsts(con, text) == [2]


def test_an_untyped_parameter_of_overlaps_must_be_a_time(con):
    with fails("22007", "1 day"):
        con.execute("SELECT (now(), %s) OVERLAPS (now(), now())", ["1 day"])


def test_any_is_refused_after_other_operators(con):
    with fails("0A000", "ANY is supported only"):
        con.execute("SELECT '{}'::jsonb @> ANY (ARRAY['{}'::jsonb])")


@pytest.mark.parametrize(("clause", "code"), [("LIMIT", "2201W"), ("OFFSET", "2201X")])
def test_a_negative_count_has_its_own_code(con, clause, code):
    with fails(code, "must not be negative"):
        con.execute(f"SELECT 1 {clause} -1")


def test_an_invalid_threshold_is_refused(con):
    with fails("22023", "similarity_threshold"):
        con.execute("SET pg_trgm.similarity_threshold = 2")
    assert firsts(con, "SELECT similarity_op('a', 'a')") == [True]


def test_an_array_made_of_quoted_constants_takes_the_type_of_its_place(con):
    text = "SELECT n FROM (VALUES (1), (2), (3)) v (n) WHERE n <> ALL (array_append('{1}', '2'))"
    assert firsts(con, text) == [3]


@pytest.mark.parametrize("function", ["json_object", "jsonb_object"])
def test_the_names_and_values_of_an_object_have_one_dimension(con, function):
    con.execute("CREATE TABLE docs (a text[], b text[]); INSERT INTO docs VALUES ('{{1,2},{3,4}}', '{x,[1]}')")
    for arguments in ("a, b", "b, a", "'{{1},{2}}', '{x,y}'"):
        assert result_of(con, f"{function}({arguments}) FROM docs") == "2202E"
    rows = con.execute(f"SELECT {function}(a), {function}(b, b), {function}(b, NULL) FROM docs")
    assert rows.fetchone() == ({"1": "2", "3": "4"}, {"x": "x", "[1]": "[1]"}, None)
    assert firsts(con, f"SELECT {function}('{{a}}', '{{x}}')") == [{"a": "x"}]


@pytest.mark.parametrize(("type", "low", "high"), [("size", "small", "large"), ("inet", "9.0.0.1", "10.0.0.1")])
def test_any_and_all_follow_the_order_of_the_items_on_both_ports(con, type, low, high):
    constant = f"'{{{low}}}'::{type}[]"
    expected = {
        f"'{high}' > ANY (a)": True,
        f"'{high}' <= ALL (a)": False,
        f"'{high}' > ALL (a)": None,
        f"'{high}' > ALL (array_remove(a, NULL))": True,
        f"'{high}' >= ALL ({constant})": True,
        f"'{low}' < ANY ({constant})": False,
        f"'{low}' = ANY (a)": True,
    }
    with kvql.connect(":memory:") as own, con.transaction(force_rollback=True):
        for port in (con, own):
            port.execute("CREATE TYPE size AS ENUM ('small', 'large')")
            port.execute(f"CREATE TABLE docs (id int PRIMARY KEY, a {type}[])")
            port.execute(f"INSERT INTO docs SELECT n, '{{{low},NULL}}' FROM generate_series(1, 300) AS g (n)")
            for condition, truth in expected.items():
                assert port.execute(f"SELECT DISTINCT {condition} FROM docs").fetchall() == [(truth,)], condition
                count = port.execute(f"SELECT count(*) FROM docs WHERE {condition}").fetchone()
                assert count == (300 if truth else 0,), condition
