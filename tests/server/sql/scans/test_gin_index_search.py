"""An index ``USING gin`` finds the pairs with a member or an item. ``tests/twin/roads`` compares it with scans."""

import json

import pytest
from kvql_server.sql.expressions import gin_index_keys
from kvql_server.sql.operators import tables
from kvql_server.statements.admin import indexes

import kvql
from kvql import errors
from tests.twin.roads import doors
from tests.twin.roads.cases import Sent

ROWS = 60


def fill(con, count=ROWS):
    con.execute("CREATE TABLE t (id INTEGER PRIMARY KEY, meta jsonb, labels text[])")
    con.execute(
        f"""INSERT INTO t SELECT n, jsonb_build_object('source', 'a web form of the site', 'ticket', n,
        'k' || n, ARRAY[n]), ARRAY['all', 'l' || n % 20] FROM generate_series(1, {count}) AS g (n)"""
    )


@pytest.fixture(scope="module")
def port():
    door = doors.Port(None, "main")
    fill(door.connection)
    for index in ("USING gin (meta)", "USING gin (labels)", "((meta -> 'ticket'))"):
        assert door.execute(Sent(f"CREATE INDEX ON t {index}"))["error"] is None
    yield door._port
    door.close()


def read(con, condition, table="t"):
    rows = con.execute(f"EXPLAIN ANALYZE SELECT key FROM {table} WHERE {condition}").fetchall()
    return rows[0][1], rows[0][2], rows[1][2]


@pytest.mark.parametrize(
    ("condition", "index", "count"),
    [
        ("""meta @> '{"source": "a web form of the site", "ticket": 7}'""", "(meta), by members", 1),
        ("meta @> jsonb_build_object('k7', jsonb_build_array(7))", "(meta), by members", 1),
        ("""'{"ticket": 7.0}'::jsonb <@ meta""", "(meta), by members", 1),
        ("meta -> 'k7' @> '7'", "(meta), by members", 1),
        ("meta ? 'k7'", "(meta), by members", 1),
        ("meta ?| ARRAY['k7', 'k8']", "(meta), by members", 2),
        ("meta ?& '{ticket,k7}'", "(meta), by members", 1),
        ("labels @> ARRAY['all', 'l3']::varchar[]", "(labels), by members", 3),
        ("labels && '{l3,l4}'", "(labels), by members", 6),
        ("labels @> '{l3}' OR meta ? 'k7'", "(labels), by members; or index t (meta), by members", 4),
        ("(meta -> 'ticket') = '7'::jsonb", "(…)", 1),
        ("meta -> 'ticket' IN ('7', to_jsonb(8))", "(…)", 2),
    ],
)
def test_only_the_matching_rows_are_read(port, condition, index, count):
    assert read(port, condition) == (f"index t {index}", count, count)


@pytest.mark.parametrize(
    "condition", ["n @> '{1}'::text[]", "n && '{1}'", "n @> ARRAY[1]", "'{1}'::int[] <@ n", "v @> '{a}'::bpchar[]"]
)
def test_an_index_does_not_change_how_a_constant_is_read(port, condition):
    port.execute("DROP TABLE IF EXISTS u; CREATE TABLE u (id int PRIMARY KEY, n numeric[], v varchar[])")
    port.execute("""INSERT INTO u VALUES (1, '{1.0}', '{a}'), (2, '{1.4}', '{"a "}'), (3, '{2}', '{b}')""")
    query = f"SELECT id FROM u WHERE {condition} ORDER BY id"
    expected = port.execute(query).fetchall()
    assert (1,) in expected
    port.execute("CREATE INDEX ON u USING gin (n); CREATE INDEX ON u USING gin (v)")
    assert port.execute(query).fetchall() == expected


def test_a_document_with_very_many_members_is_found():
    with kvql.connect(":memory:", autocommit=True) as con:
        con.execute("PUT plain 1")
        con.execute("CREATE INDEX ON main USING gin (value)")
        deep = json.loads('{"a":' * 12 + "5" + "}" * 12)
        con.execute(
            "PUT long ?, short ?, deep ?", [{"tags": [*range(gin_index_keys.LEAVES_MAX + 9)]}, {"tags": [1]}, deep]
        )
        assert read(con, f"tags @> [{gin_index_keys.LEAVES_MAX + 5}]", "main") == (
            "index main (value), by members",
            1,
            1,
        )
        assert read(con, f"value @> {json.dumps(deep)}", "main")[1:] == (2, 1)


@pytest.fixture(scope="module", params=["table", "documents"])
def with_plain_field(request):
    """Return a connection whose index begins with a field that has numbers. ``6 / n`` fails for the first row."""
    with kvql.connect(":memory:", autocommit=True) as con:
        if request.param == "table":
            con.execute("CREATE TABLE t (n integer, labels text[])")
            con.execute("INSERT INTO t SELECT n, ARRAY['l' || n] FROM generate_series(0, 299) AS g (n)")
        else:
            document = "jsonb_build_object('n', n, 'labels', ARRAY['l' || n])"
            con.execute(f"INSERT INTO t (key, value) SELECT 'k' || n, {document} FROM generate_series(0, 299) AS g (n)")
        con.execute("CREATE INDEX ON t USING gin (n, labels)")
        yield con


@pytest.mark.parametrize(
    ("clauses", "found"),
    [("n = 7", [7]), ("n > 297", [298, 299]), ("n BETWEEN 3 AND 4", [3, 4]), ("labels @> ARRAY['l7']", [7])],
)
def test_a_plain_first_field_is_searched_as_in_an_ordinary_index(with_plain_field, clauses, found):
    rows = with_plain_field.execute(f"SELECT n FROM t WHERE 6 / n >= 0 AND {clauses}").fetchall()
    assert sorted(rows) == [(n,) for n in found]


@pytest.mark.parametrize(("order", "found"), [("", [0, 1]), ("DESC", [299, 298])])
def test_a_plain_first_field_is_read_in_order(with_plain_field, order, found):
    query = f"SELECT n FROM t ORDER BY n {order} LIMIT 2"
    assert with_plain_field.execute(f"EXPLAIN {query}").fetchall()[0][1].endswith(" order")
    assert with_plain_field.execute(query).fetchall() == [(n,) for n in found]


@pytest.mark.parametrize("index", ["n, labels", "labels, n", "meta"])
def test_a_subquery_that_stops_early_finds_its_rows(monkeypatch, index):
    monkeypatch.setattr(tables, "ROWS_FEW", 0)
    with kvql.connect(":memory:", autocommit=True) as con:
        con.execute("CREATE TABLE t (n integer, labels text[], meta jsonb)")
        con.execute("INSERT INTO t SELECT n, ARRAY['l' || n], to_jsonb(ARRAY[n]) FROM generate_series(0, 299) AS g (n)")
        con.execute(f"CREATE INDEX ON t USING gin ({index})")
        for subquery, found in (
            ("SELECT n FROM t WHERE n > g.i ORDER BY n LIMIT 1", [2, 3]),
            ("SELECT max(n) FROM t WHERE n < g.i", [0, 1]),
            ("SELECT n FROM t WHERE labels = ARRAY['l' || g.i] LIMIT 1", [1, 2]),
        ):
            rows = con.execute(f"SELECT ({subquery}) FROM generate_series(1, 2) AS g (i) ORDER BY i").fetchall()
            assert rows == [(n,) for n in found]


def test_a_new_match_is_a_conflict_and_another_row_is_not(tmp_path):
    with kvql.connect(tmp_path, autocommit=True) as other, kvql.connect(tmp_path) as con:
        fill(other)
        other.execute("CREATE INDEX ON t USING gin (labels)")

        def count_and_write(label):
            assert con.execute("SELECT count(*) FROM t WHERE labels @> ARRAY['l3']").fetchall() == [(3,)]
            other.execute("UPDATE t SET labels = labels || ? WHERE id = 1", [[label]])
            con.execute("UPSERT done 1")
            con.commit()

        count_and_write("l4")
        with pytest.raises(kvql.Error) as caught:
            count_and_write("l3")
        assert caught.value.sqlstate == errors.CONFLICT


@pytest.mark.long
def test_an_index_of_an_earlier_release_is_built_again(tmp_path, monkeypatch):
    with monkeypatch.context() as earlier, kvql.connect(tmp_path, autocommit=True) as con:
        earlier.setattr(gin_index_keys, "listed", lambda *_: ())
        earlier.setattr(indexes, "index_id", lambda _: "0123abcd")
        fill(con, 1100)
        con.execute("CREATE INDEX ON t USING gin (labels)")
    indexes.definition.cache_clear()
    with kvql.connect(tmp_path, autocommit=True) as con:
        assert read(con, "labels @> ARRAY['l3']") == ("index t (labels), by members", 55, 55)


def test_explain_names_an_index_that_mongodb_has_with_other_entries(monkeypatch):
    door = doors.OnMongo(None, "main")
    con = door.connection
    fill(con)
    with monkeypatch.context() as earlier:
        earlier.setattr(indexes, "index_id", lambda _: "0123abcd")
        con.execute("CREATE INDEX old ON t USING gin (labels)")
    con.execute("UPDATE t SET labels = ARRAY['l3'] WHERE id = 1")
    shown, _, count = read(con, "labels @> ARRAY['l3']")
    assert shown.endswith("; to use the index old, drop it and create it again")
    assert count == 4
    con.execute("DROP INDEX old")
    con.execute("CREATE INDEX old ON t USING gin (labels)")
    assert read(con, "labels @> ARRAY['l3']") == ("index t (labels), by members", 4, 4)
    door.close()
