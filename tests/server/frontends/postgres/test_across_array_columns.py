"""Under KVQL's own rules, an array column finds the values that were stored in it on either port."""

from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from uuid import UUID

import pytest

import kvql
from tests.repetitions import enough

pytestmark = pytest.mark.long

CAPITALS = "A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11"
ITEMS = {
    "date": ("2024-01-01", date(2024, 1, 1), "2024-01-02"),
    "timestamp": ("2024-01-01 10:00:00.5", datetime(2024, 1, 1, 10, 0, 0, 500_000, UTC), "2024-01-01"),
    "timestamptz": ("2024-01-01 10:00+02", datetime(2024, 1, 1, 8, tzinfo=UTC), "2024-01-01"),
    "time": ("10:00", time(10), "11:00"),
    "interval": ("36 hours", timedelta(hours=36), "1 day"),
    "int": ("1", 1, "2"),
    "numeric(4, 2)": ("1.5", Decimal("1.5"), "2"),
    "real": ("4.7", 4.7, "2"),
    "bool": ("t", True, "f"),
    "text": ("1", "1", "01"),
    "uuid": (CAPITALS, UUID(CAPITALS), CAPITALS.replace("A", "B")),
    "inet": ("::1/128", "::1", "::2"),
    "bytea": ("ab", b"ab", "c"),
}
"""For each type: the text of an item, the same item in Python, and the text of another one."""
OF_ARRAYS = [
    "a = {}",
    "a IN ({}, NULL)",
    "a @> {}",
    "{} @> a",
    "a && {}",
    "nullif(a, {}) IS NULL",
    "coalesce(a, '{{}}') && {}",
    "a || a @> {}",
    "a[1:1] = {}",
]
OF_ITEMS = [
    "{} = ANY (a)",
    "NOT ({} <> ALL (a))",
    "a[1] = {}",
    "a @> ARRAY[{}]",
    "array_position(a, {}) = 1",
    "array_remove(a, {}) = '{{}}'",
    "array_replace(a, {}, NULL) = [null]",
    "array_append(a, {}) = a || a",
    "json_contains(a, {})",
    "EXISTS (SELECT 1 FROM unnest(a) AS one WHERE one = {})",
]


def found(con, condition, *parameters):
    return [row[0] for row in con.execute(f"SELECT id FROM t WHERE {condition} ORDER BY id", parameters)]


@pytest.mark.parametrize("sql", ITEMS)
def test_a_stored_item_is_found(ports, sql):
    text, value, other = ITEMS[sql]
    con = ports["kvql"]
    con.execute(f"CREATE TABLE t (id int PRIMARY KEY, a {sql}[], item {sql})")
    con.execute(f"INSERT INTO t VALUES (1, '{{{text}}}', '{text}'), (3, '{{{other}}}', '{text}')")
    ports["postgres"].execute(f"INSERT INTO t VALUES (2, '{{{text}}}', '{text}')")
    of_arrays = [(one.format(f"'{{{text}}}'"),) for one in OF_ARRAYS] + [(one.format("?"), [text]) for one in OF_ARRAYS]
    if sql not in ("bytea", "interval"):  # a list cannot have these
        of_arrays.append(("a && ?", [value]))
    of_items = [(one.format(item),) for one in OF_ITEMS for item in (f"'{text}'", "item")]
    of_items += [(one.format("?"), value) for one in OF_ITEMS]
    if sql == "interval":  # ARRAY refuses it
        of_items = [case for case in of_items if "ARRAY" not in case[0]]
    assert [case for case in of_arrays + of_items if found(con, *case) != [1, 2]] == []
    for method in ("btree", "gin"):
        con.execute(f"CREATE INDEX {method} ON t USING {method} (a)")
        assert [case for case in of_arrays if found(con, *case) != [1, 2]] == []
        assert found(con, "a @> '{}'") == [1, 2, 3]
        con.execute(f"DROP INDEX {method}")


@pytest.mark.parametrize("sql", ["bytea", "interval"])
def test_an_item_finds_itself(ports, sql):
    con = ports["kvql"]
    con.execute(f"CREATE TABLE t (id int, a {sql}[])")
    con.execute("INSERT INTO t VALUES (1, ?)", [[ITEMS[sql][0]]])
    for condition in ("a[1] = ANY (a)", "a[1] = coalesce(a[5], a[1])"):
        assert found(con, condition) == [1], condition


def test_an_operand_is_not_rounded_or_cut(ports):
    con = ports["kvql"]
    con.execute("CREATE TABLE t (id int, ids int[], days date[], codes varchar(2)[], prices numeric(3, 1)[])")
    con.execute("INSERT INTO t VALUES (1, '{1,2}', '{2024-01-01}', '{ab}', '{1.5}')")
    for condition in ("ids && [1.5]", "codes && '{abc}'", "prices && '{1.52}'"):
        assert found(con, condition) == [], condition
    for condition in ("ids && '{1.5,x}'", "'x' = ANY (ids)"):
        with pytest.raises(kvql.DataError, match="invalid input syntax"):
            found(con, condition)


def test_repeated_queries_on_many_rows(ports):
    con = ports["kvql"]
    con.execute("CREATE TABLE t (id int PRIMARY KEY, days date[], ids int[])")
    con.execute("INSERT INTO t SELECT n, ARRAY[DATE '2023-12-31' + n], ARRAY[n] FROM generate_series(1, 6000) AS n")
    for n in range(1, enough(5, soak=7)):
        for condition in ("days && ?", "days @> ?", "days = ?", "id < 9 AND days = ?"):
            assert found(con, condition, [date(2024, 1, n)]) == [n]
        for condition in ("? = ANY (days)", "days[1] = ?"):
            assert found(con, condition, f"2024-01-0{n}") == [n]
        assert found(con, "? = ANY (ids)", str(n)) == found(con, "ids @> ?", [str(n)]) == [n]


def test_an_array_as_primary_key(ports):
    con = ports["kvql"]
    con.execute("CREATE TABLE t (id int, days date[] PRIMARY KEY)")
    con.execute("INSERT INTO t VALUES (1, '{2024-01-01}')")
    assert found(con, "days = '{2024-01-01}'") == found(con, "days = ?", [date(2024, 1, 1)]) == [1]
