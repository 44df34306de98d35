"""Dates and times in a file match those of another file or a table, however they are spelled and compared."""

import pytest

pytestmark = pytest.mark.filterwarnings("ignore::kvql.ResultWarning")

# Each list spells the same two values in several ways. The first spelling is the one that a table gets.
SPELLINGS = {
    "date": ["2019-12-31|2020-01-15", "12/31/2019|1/15/2020", "31.12.2019|15.01.2020", "31 Dec 2019|15 Jan 2020"],
    "timestamptz": [
        "2019-12-31 09:00:00|2020-01-15 09:30:00",
        "2019-12-31T09:00Z|2020-01-15T09:30Z",
        "2019-12-31T10:00:00+01:00|2020-01-15T10:30:00+01:00",
        "12/31/2019 9:00 AM|1/15/2020 9:30 AM",
    ],
    "time": ["09:00:00|09:30:00", "09:00|09:30", "9:00|9:30", "09:00|09:30:00", "9am|9:30am"],
}
PAIRS = [
    (kind, left, right)
    for kind, spellings in SPELLINGS.items()
    for at, left in enumerate(spellings)
    for right in [spellings[at - 1], "PRIMARY KEY" if at % 2 else "NOT NULL"]
]
QUERIES = {
    "SELECT a.n * 10 + b.n FROM {a} a JOIN {b} b ON a.c = b.c": [0, 11],
    "SELECT a.n * 10 + b.n FROM {a} a LEFT JOIN {b} b USING (c)": [0, 11],
    "SELECT a.n * 10 + b.n FROM {a} a JOIN {b} b ON a.c IS NOT DISTINCT FROM b.c": [0, 11],
    "SELECT a.n * 10 + b.n FROM {a} a JOIN {b} b ON coalesce(a.c, a.c) = coalesce(b.c, b.c)": [0, 11],
    "SELECT a.n * 10 + b.n FROM {a} a JOIN {b} b ON a.c <> b.c": [1, 10],
    "SELECT a.n * 10 + b.n FROM {a} a JOIN {b} b ON a.c >= b.c": [0, 10, 11],
    "SELECT n FROM {a} WHERE c IN (SELECT c FROM {b} WHERE n = 1)": [1],
    "SELECT n FROM {a} WHERE c NOT IN (SELECT c FROM {b} WHERE n = 1)": [0],
    "SELECT n FROM {a} WHERE (n, c) IN (SELECT n, c FROM {b})": [0, 1],
    "SELECT n FROM {a} WHERE c > ANY (SELECT c FROM {b})": [1],
    "SELECT n FROM {a} WHERE c <= ALL (SELECT c FROM {b})": [0],
    "SELECT n FROM {a} WHERE c = (SELECT max(c) FROM {b})": [1],
    "SELECT n FROM {a} a WHERE NOT EXISTS (SELECT 1 FROM {b} b WHERE a.c = b.c AND b.n = 1)": [0],
    "SELECT n FROM (SELECT n, c FROM {a} EXCEPT SELECT n, c FROM {b} WHERE n = 1) x": [0],
    "SELECT n FROM (SELECT n, c FROM {a} INTERSECT SELECT n, c FROM {b}) x": [0, 1],
    "SELECT n FROM (SELECT n, c FROM {a} UNION SELECT n, c FROM {b}) x": [0, 1],
    "SELECT n FROM (SELECT n, c FROM {a} UNION ALL SELECT n, c FROM {b}) x ORDER BY c LIMIT 2": [0, 0],
    "SELECT a.n * 10 + b.n FROM {a} a, {b} b WHERE least(a.c, b.c) = a.c": [0, 1, 11],
    "SELECT a.n * 10 + b.n FROM {a} a, {b} b ORDER BY CASE WHEN a.n = 0 THEN b.c ELSE a.c END LIMIT 1": [0],
}


@pytest.mark.parametrize(("kind", "left", "right"), PAIRS)
def test_equal_times_match(load, kind, left, right):
    for name, cells in {"a.csv": left, "b.csv": right}.items():
        (load.folder / name).write_text("n,c\n" + "".join(f"{n},{cell}\n" for n, cell in enumerate(cells.split("|"))))
    other = "'b.csv'"
    if right not in SPELLINGS[kind]:
        other = "t"
        load.con.execute(f"CREATE TABLE t (n integer, c {kind} {right})")
        load.con.executemany("INSERT INTO t VALUES (?, ?)", enumerate(SPELLINGS[kind][0].split("|")))

    def answers(a, b):
        return {query: sorted(n for (n,) in load.con.execute(query.format(a=a, b=b))) for query in QUERIES}

    assert answers("'a.csv'", other) == QUERIES
    if other == "t":
        assert answers(other, "'a.csv'") == QUERIES


def rows_of(load, query, **files):
    for name, cells in files.items():
        (load.folder / f"{name}.csv").write_text("c\n" + cells.replace("|", "\n") + "\n")
    return [value for (value,) in load.con.execute(query)]


@pytest.mark.parametrize("left", ["2020-01-01 00:00:00|2020-01-15 09:30:00", "2020-01|2020-03", "Q1 2020|Q3 2020"])
@pytest.mark.parametrize("right", ["2020-01-01|2020-01-15", "1/1/2020|1/15/2020"])
@pytest.mark.parametrize(
    "source",
    [
        "'a.csv' a JOIN 'b.csv' b USING (c)",
        "'a.csv' a JOIN 'b.csv' b ON a.c = b.c::date",
        "'a.csv' WHERE c IN (SELECT c FROM 'b.csv')",
        "'a.csv' WHERE c <= (SELECT min(c) FROM 'b.csv')",
        "(SELECT c FROM 'a.csv' INTERSECT SELECT c FROM 'b.csv') x",
    ],
)
def test_a_date_equals_its_midnight_and_the_period_that_it_begins(load, left, right, source):
    assert rows_of(load, f"SELECT count(*) FROM {source}", a=left, b=right) == [1]


def test_the_times_of_two_files_remain_strings_in_a_union(load):
    both = "(SELECT c FROM 'a.csv' UNION ALL SELECT c FROM 'b.csv') x"
    assert rows_of(load, f"FROM {both} ORDER BY c", a="25:00|48:10", b="9:00|30:30") == [
        "09:00",
        "25:00",
        "30:30",
        "48:10",
    ]
    files = {"a": "2019-12-31T00:30:00+01:00", "b": "1/15/2020 9:00 AM"}
    assert rows_of(load, f"SELECT substr(c, 1, 7) FROM {both}", **files) == ["2019-12", "2020-01"]
    assert rows_of(load, f"SELECT c::date::text FROM {both}") == ["2019-12-31", "2020-01-15"]


def test_a_chain_of_set_operations_gives_whole_timestamps(load):
    files = {"a": "2019-12-31T00:30:00+01:00|2020-01-15T23:30:00-05:00", "b": "2019-12-31T00:00:00Z"}
    both = "SELECT c FROM 'a.csv' UNION SELECT c FROM 'b.csv'"
    expected = ["2019-12-30T23:30:00Z", "2019-12-31T00:00:00Z", "2020-01-16T04:30:00Z"]
    assert rows_of(load, f"{both} UNION SELECT c FROM 'a.csv' ORDER BY c", **files) == expected
    assert rows_of(load, f"{both} EXCEPT SELECT c FROM 'a.csv'") == expected[1:2]
    assert sorted(rows_of(load, f"{both} EXCEPT SELECT '2019-12-31T00:00:00Z'")) == expected[::2]


def test_a_parameter_can_be_written_like_the_cells(load):
    (load.folder / "a.csv").write_text("n,c\n0,12.2019\n1,1.2020\n")
    query = "SELECT n FROM 'a.csv' WITH (date_format = 'MM.YYYY') WHERE c > ?"
    assert [load.con.execute(query, [month]).fetchall() for month in ("12.2019", "2.2020")] == [[(1,)], []]


def test_a_constant_is_found_among_the_dates_of_a_subquery(load):
    (load.folder / "a.csv").write_text("c\n12/31/2019\n1/15/2020\n")
    for constant in ("'2020-01-15'", "DATE '2020-01-15'", "'1/15/2020'"):
        assert load.con.execute(f"SELECT {constant} IN (SELECT c FROM 'a.csv')").fetchall() == [(True,)]
