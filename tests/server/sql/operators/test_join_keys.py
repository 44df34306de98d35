"""An outer join doesn't fail on the key of a row that its other conditions exclude."""

import pytest

import kvql

SETUP = """
CREATE TABLE p (id int PRIMARY KEY);
CREATE TABLE m (id int PRIMARY KEY, kind text, val text);
CREATE TABLE kinds (name text);
INSERT INTO kinds VALUES ('id');
INSERT INTO p SELECT n FROM generate_series(1, {size}) n;
INSERT INTO m SELECT id, CASE id % 3 WHEN 1 THEN 'id' WHEN 2 THEN 'name' END,
                     CASE id % 3 WHEN 1 THEN id::text ELSE 'x' || id END FROM p;
CREATE TABLE owners (id int PRIMARY KEY, kind text);
INSERT INTO owners SELECT id, 'id' FROM p WHERE id < 8;
CREATE NAMESPACE pairs;
INSERT INTO pairs SELECT id::text, json_build_object('id', id) FROM p;
"""
SAFE_KEY = "CASE WHEN m.kind = 'id' THEN m.val::int END"
JOINS = ["p LEFT JOIN m", "m LEFT JOIN p", "p RIGHT JOIN m", "p FULL JOIN m", "m FULL JOIN p"]
GUARDS = [
    "m.kind = 'id'",
    "m.val ~ '^[0-9]+$'",
    "m.kind IN (SELECT name FROM kinds)",
    "EXISTS (SELECT 1 FROM kinds WHERE name = m.kind)",
]


@pytest.fixture(scope="module", params=[8, pytest.param(6000, marks=pytest.mark.long)])
def con(request):
    with kvql.connect(":memory:", autocommit=True) as con:
        con.executescript(SETUP.format(size=request.param))
        yield con


def rows(con, source):
    return con.execute(f"SELECT p.id, m.id FROM {source} ORDER BY 1, 2").fetchall()


@pytest.mark.guarantee("consistent-results")
@pytest.mark.parametrize("guard", GUARDS)
@pytest.mark.parametrize("join", JOINS)
def test_an_excluded_row_causes_no_error(con, join, guard):
    expected = rows(con, f"{join} ON {SAFE_KEY} = p.id")
    assert (1, 1) in expected
    assert rows(con, f"{join} ON {guard} AND m.val::int = p.id") == expected
    assert rows(con, f"{join} ON p.id = m.val::int AND {guard}") == expected


def test_a_lookup_by_key_is_guarded(con):
    found = rows(con, "m LEFT JOIN pairs p ON m.kind = 'id' AND p.key = m.val::int::text")
    assert found == rows(con, f"m LEFT JOIN p ON {SAFE_KEY} = p.id")


@pytest.mark.parametrize("join", JOINS[:2])
def test_a_repeated_query_is_guarded(con, join):
    query = f"SELECT count(p.id + m.id) FROM {join} ON m.kind = ? AND m.val::int = p.id WHERE {join[0]}.id = ?"
    for id in [*range(1, 9)] * 2:
        assert con.execute(query, ["id", id]).fetchall() == [(id % 3 == 1,)]


@pytest.mark.parametrize("join", JOINS)
def test_a_row_that_is_not_excluded_still_fails(con, join):
    with pytest.raises(kvql.DataError, match="'x5'"):
        rows(con, f"{join} ON m.id IN (1, 5) AND m.val::int = p.id")


def test_the_select_list_does_not_reuse_a_guarded_key(con):
    with pytest.raises(kvql.DataError, match="'x2'"):
        con.execute("SELECT m.val::int FROM m LEFT JOIN p ON m.kind = 'id' AND m.val::int = p.id").fetchall()


def test_a_guard_does_not_fail_on_rows_without_a_partner(con):
    assert rows(con, "p LEFT JOIN m ON m.val::int > 0 AND m.id + 1 = p.id WHERE p.id = 2") == [(2, 1)]


@pytest.mark.parametrize("on", ["m.kind = 'id' AND m.val::int < p.id", "m.val::int < p.id AND m.kind = 'id'"])
def test_a_condition_that_is_no_key_is_guarded_too(con, on):
    assert rows(con, f"p LEFT JOIN m ON {on} WHERE p.id < 3") == [(1, None), (2, 1)]


@pytest.mark.guarantee("consistent-results")
@pytest.mark.parametrize("guard", ["m.kind = p.kind", "m.kind <= p.kind", "lower(m.kind) = p.kind AND m.id > 0"])
@pytest.mark.parametrize("join", JOINS)
def test_a_condition_on_both_tables_protects_a_key(con, join, guard):
    join = join.replace("p", "owners p")
    expected = rows(con, f"{join} ON {SAFE_KEY} = p.id")
    assert (4, 4) in expected
    for _ in range(3):  # later runs reuse the plan
        assert rows(con, f"{join} ON {guard} AND m.val::int = p.id") == expected


@pytest.mark.parametrize("join", JOINS)
def test_a_pair_that_passes_the_other_conditions_still_fails(con, join):
    with pytest.raises(kvql.DataError, match="'x2'"):
        rows(con, f"{join} ON m.val::int = p.id AND m.id = p.id")


def test_a_failed_key_no_longer_chooses_partners_by_an_index(con):
    found = rows(con, "m LEFT JOIN p ON m.val::int = p.id AND m.id % 3 <= least(p.id, 1) WHERE m.id IN (1, 2, 4)")
    assert set(found) == {(1, 1), (None, 2), (4, 4)}
