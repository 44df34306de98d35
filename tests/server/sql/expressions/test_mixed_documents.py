"""A query on documents that mix numbers and strings has one answer, on every path and engine.

The expected rows are computed in Python from the rules in the manual.
"""

import operator
import random
import re
from contextlib import nullcontext
from datetime import UTC, datetime
from decimal import Decimal
from typing import NamedTuple

import pytest
from kvql_server.statements.prepared import policy

import kvql
from tests.repetitions import enough
from tests.soak import columns

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")

REFUSED = "42883"
OPERATORS = {"=": operator.eq, "<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}
NUMBERS = [-3, 0, 2, 7, 10, 100, 2.5, 9.5]
STRINGS = ["-3", "0", "2", "7", "7.0", "10", "10.00", "100", "2.50", "9.5", "007", "1e1", "n/a", ""]
TIMES = ["2026-01-31T08:00:00Z", "2026-01-31T13:30:00+02:00", "2026-01-31 12:00:00", "2026-02-01T00:30:00+01:00", "?"]
INDEXES = "CREATE INDEX ON d (p); CREATE INDEX ON d (g, p); CREATE INDEX ON d (at); CREATE INDEX ON d (q)"


class Query(NamedTuple):
    text: str
    parameters: list
    keys: list
    may_be_refused: bool = False


def number_of(value):
    """Return the number that a value is or spells, or None."""
    if type(value) in (int, float):
        return Decimal(str(value))
    return Decimal(value) if type(value) is str and re.fullmatch(r"-?(0|[1-9]\d*)(\.\d+)?", value) else None


def time_of(text):
    if text in (None, "?"):
        return None
    time = datetime.fromisoformat(text)
    return time if time.tzinfo else time.replace(tzinfo=UTC)


def documents(chance):
    # in some stores, strings are so rare that most sorts and joins needn't be refused
    share = chance.choice([0.03, 0.4])

    def mixed():
        return chance.choice(STRINGS if chance.random() < share else [*NUMBERS, None])

    made = {}
    for key in range(40):
        fields = {"p": mixed(), "q": mixed(), "at": chance.choice(TIMES)}
        made[str(key)] = {"g": key % 2} | {name: one for name, one in fields.items() if chance.random() < 0.9}
    return made


def queries(chance, stored):
    def keys_where(test):
        return sorted(key for key, one in stored.items() if test(one))

    sign, number = chance.choice(list(OPERATORS)), chance.choice(NUMBERS)
    test, exact = OPERATORS[sign], number_of(number)

    def passes(one):
        return (found := number_of(one.get("p"))) is not None and test(found, exact)

    select = "SELECT key FROM d WHERE {} ORDER BY key".format
    yield Query(select(f"p {sign} ?"), [number], keys_where(passes))
    yield Query(select(f"g = 1 AND p {sign} {number}"), [], keys_where(lambda one: passes(one) and one["g"]))
    pair = chance.sample(NUMBERS, 2)
    wanted = {*map(number_of, pair)}
    yield Query(select("p IN (?, ?)"), pair, keys_where(lambda one: number_of(one.get("p")) in wanted))
    # two strings compare as text, and the string also finds its number
    text = chance.choice(STRINGS)
    spelt = number_of(text)

    def equals(one):
        return (
            one.get("p") == text
            if type(one.get("p")) is str
            else spelt is not None and number_of(one.get("p")) == spelt
        )

    yield Query(select("p = ?"), [text], keys_where(equals))
    is_listed = keys_where(lambda one: equals(one) or number_of(one.get("p")) == exact)
    yield Query(select("p IN (?, ?)"), [text, number], is_listed)
    limit = chance.choice(["2026-01-31 12:00", "2026-01-31T11:30:00Z", "2026-01-31T23:30:00Z"])
    in_time = keys_where(lambda one: (at := time_of(one.get("at"))) is not None and test(at, time_of(limit)))
    yield Query(select(f"at {sign} ?"), [limit], in_time)
    # times are sorted as strings, unless the query is refused for that
    as_text = sorted(in_time, key=lambda key: (stored[key]["at"], key))
    if sign != "=":
        yield Query(f"SELECT key FROM d WHERE at {sign} ? ORDER BY at, key LIMIT 3", [limit], as_text[:3], True)

    def finds_key(one):
        found = one.get("q")
        return str(found) in stored if type(found) in (int, str) else False

    yield Query("SELECT d.key FROM d JOIN d e ON e.key = d.q ORDER BY 1", [], keys_where(finds_key))
    yield Query(select("q IN (SELECT key FROM d)"), [], keys_where(finds_key))
    # whatever isn't refused must agree with the numbers
    ordered = sorted(keys_where(passes), key=lambda key: (number_of(stored[key]["p"]), key))
    if sign != "=":
        yield Query(f"SELECT key FROM d WHERE p {sign} ? ORDER BY p, key LIMIT 3", [number], ordered[:3], True)

    def is_same(one):
        p, q = one.get("p"), one.get("q")
        if type(p) is type(q) is str:
            return p == q
        return number_of(p) is not None and number_of(p) == number_of(q)

    yield Query(select("p = q"), [], keys_where(is_same), True)


def answer(con, query):
    try:
        return [key for (key,) in con.execute(query.text, query.parameters).fetchall()]
    except kvql.ProgrammingError as error:
        return error.sqlstate


def wrong_answers(con, seed, *, is_indexed, executions=1):
    chance = random.Random(seed)
    stored = documents(chance)
    con.execute("DROP NAMESPACE IF EXISTS d")
    con.execute(
        f"INSERT INTO d VALUES {', '.join(['(?, ?)'] * len(stored))}", [x for one in stored.items() for x in one]
    )
    if is_indexed:
        con.executescript(INDEXES)
    wrong = []
    for query in [one for _ in range(executions) for one in queries(chance, stored)]:
        found = answer(con, query)
        if found != query.keys and not (found == REFUSED and query.may_be_refused):
            wrong.append((query, found))
    return wrong


@pytest.mark.parametrize("seed", range(enough(3, soak=60)))
@pytest.mark.parametrize("path", ["rows", "indexes", "columns"])
def test_every_path_gives_the_expected_rows(path, seed):
    executions = 2 if path == "columns" else policy.AFTER + 3  # the later ones are prepared
    with (
        kvql.connect(":memory:", autocommit=True) as con,
        columns.forced(columns.SMALL) if path == "columns" else nullcontext(),
    ):
        assert wrong_answers(con, seed, is_indexed=path == "indexes", executions=executions) == []


@pytest.mark.long
@pytest.mark.parametrize("engine", ["hashtable", "etcd", "mongodb"])
def test_every_engine_gives_the_expected_rows(server_of, engine):
    with server_of(engine).connect("main") as con:
        for seed in range(enough(4, soak=20)):
            assert wrong_answers(con, seed, is_indexed=seed % 4 > 0, executions=4) == []


@pytest.mark.parametrize("index", ["", "CREATE INDEX ON main (p)"])
def test_a_sort_that_would_disagree_with_its_filter_is_refused(index):
    with kvql.connect(":memory:", autocommit=True) as con:
        con.execute('PUT a {"p": "10"}, b {"p": "9"}, c {"p": 20}')
        con.executescript(index)
        for text in (
            "SELECT key WHERE p > 5 ORDER BY p",
            "SELECT key WHERE p > 2 + 3::int ORDER BY p",
            "SELECT max(p)",
            "SELECT max(p) FILTER (WHERE key <> 'a')",
            "SELECT arg_max(key, p)",
            "SELECT max(p) OVER ()",
            "SELECT min(p) OVER (ORDER BY key DESC)",
            "SELECT row_number() OVER (ORDER BY p) WHERE p > 5",
            "WITH s AS (SELECT key AS k, p FROM main WHERE p > 5) SELECT k FROM s ORDER BY p",
            "SELECT greatest(x.p, y.p) FROM main x, main y",
        ):
            assert answer(con, Query(text, [], [])) == REFUSED
        cast = Query("SELECT key WHERE p > 5 ORDER BY TRY_CAST(p AS numeric)", [], [])
        assert answer(con, cast) == ["b", "a", "c"]


@pytest.mark.parametrize("path", ["rows", "index", "columns"])
def test_an_extreme_that_would_disagree_with_its_filter_is_refused(path):
    with (
        kvql.connect(":memory:", autocommit=True) as con,
        columns.forced(columns.SMALL) if path == "columns" else nullcontext(),
    ):
        con.execute('PUT a {"p": "9.99"}, b {"p": "120"}, c {"p": "1000"}, d {"p": "950.5"}')
        if path == "index":
            con.execute("CREATE INDEX ON main (p)")
        for _ in range(policy.AFTER + 2):
            for text in ("SELECT max(p) WHERE p > 100", "SELECT min(p) FROM (SELECT p FROM main WHERE p > 100) s"):
                assert answer(con, Query(text, [], [])) == REFUSED
            assert answer(con, Query("SELECT max(p) WHERE p BETWEEN 100 AND 999", [], [])) == ["950.5"]
            assert answer(con, Query("SELECT max(p) WHERE p > 100 GROUP BY key ORDER BY key LIMIT 1", [], [])) == [
                "120"
            ]
            assert answer(con, Query("SELECT max(p)", [], [])) == ["950.5"]  # two stored strings compare as text


def test_a_plan_for_a_month_checks_the_order_of_times_too():
    query = "SELECT key FROM main WHERE at > ? ORDER BY at LIMIT 1"
    with kvql.connect(":memory:", autocommit=True) as con:
        con.execute('PUT a {"at": "2026-01-31T12:00:00Z"}, b {"at": "2026-01-31T13:30:00+02:00"}')
        for _ in range(policy.AFTER + 3):
            assert answer(con, Query(query, ["2026-02"], [])) == []
        assert answer(con, Query(query, ["2026-01-01T00:00:00Z"], [])) == REFUSED


def test_a_number_never_misses_the_padded_key_of_a_table():
    with kvql.connect(":memory:", autocommit=True) as con:
        con.executescript('CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (7); PUT o1 {"buyer": 7}')
        for text in (
            "WITH u AS (SELECT key FROM t) SELECT key FROM main WHERE buyer NOT IN (SELECT key FROM u)",
            "SELECT key FROM main WHERE buyer NOT IN (SELECT key FROM t UNION ALL SELECT key FROM t)",
            "SELECT key FROM main WHERE buyer NOT IN (SELECT key FROM (SELECT key FROM t LIMIT 5) s)",
        ):
            assert answer(con, Query(text, [], [])) in ([], REFUSED), text


@pytest.mark.parametrize("rules", ["kvql", "postgres"])
def test_documents_have_one_meaning_on_both_ports(rules):
    expected = {
        "SELECT x / 2 FROM (SELECT q AS x FROM main) s": [(3.5,)],
        "SELECT key FROM main WHERE price = ANY (ARRAY[9.99])": [("a",)],
        "SELECT key FROM main WHERE price > 2 + 3": [("a",)],
        "SELECT key FROM main WHERE price IN (9.99, s)": [("a",)],
        "WITH w AS (SELECT q AS x FROM main) SELECT x / 2 FROM w UNION SELECT (SELECT max(q) FROM main) / 2": [(3.5,)],
        "SELECT CASE WHEN q > 0 THEN q END / 2, count(q) / 2, q::int / 2 FROM main GROUP BY q": [(3.5, 0, 3)],
        "SELECT count(*) FROM (SELECT price, at FROM main) s WHERE price > 5 AND at < '2026-01-31 12:00'": [(1,)],
        "SELECT key FROM main GROUP BY key HAVING max(price) > 5": [("a",)],
        "SELECT greatest(price, 10), least(price, 10) FROM main": [(10, "9.99")],
        "SELECT greatest(at, '2026-01-31 12:00') FROM main": [("2026-01-31 12:00",)],
        "SELECT k.key FROM main m JOIN known k ON k.key = ANY (m.ids)": [("7",)],
        "SELECT k.key FROM main m, known k GROUP BY k.key, m.q HAVING k.key = m.q": [("7",)],
    }
    with kvql.connect(":memory:", autocommit=True) as con:
        con.execute('PUT a {"q": 7, "price": "9.99", "s": "x", "at": "2026-01-31T13:30:00+02:00", "ids": [7]}')
        con.execute("INSERT INTO known VALUES ('7', 1), ('8', 2)")
        assert {one: con.executescript(f"PRAGMA rules = {rules}; {one}").fetchall() for one in expected} == expected


@pytest.mark.parametrize("rows", [2, 100])
@pytest.mark.parametrize(
    "statement",
    [
        "UPDATE t SET e = s.e, n = s.n FROM s WHERE s.key = t.key",
        "MERGE INTO t USING s ON s.key = t.key WHEN MATCHED THEN UPDATE SET e = lower(s.e), n = s.n",
        "INSERT INTO t SELECT * FROM s ON CONFLICT (key) DO UPDATE SET e = excluded.e, n = excluded.n",
    ],
)
def test_a_field_that_another_source_lacks_is_left_alone(statement, rows):
    with kvql.connect(":memory:", autocommit=True) as con:
        con.executemany("INSERT INTO t VALUES (?, ?)", [(str(at), {"e": "old", "n": 0}) for at in range(rows)])
        given = [{"e": None, "n": 1} if at % 2 else {"n": 1} for at in range(rows)]
        con.executemany("INSERT INTO s VALUES (?, ?)", [(str(at), one) for at, one in enumerate(given)])
        con.execute(statement)
        expected = {str(at): {"e": "old"} | one for at, one in enumerate(given)}
        assert dict(con.execute("SELECT * FROM t").fetchall()) == expected


def test_a_prepared_upsert_leaves_a_missing_field_alone():
    with kvql.connect(":memory:", autocommit=True) as con:
        upsert = "INSERT INTO main VALUES ('a', ?) ON CONFLICT (key) DO UPDATE SET e = excluded.e"
        for number in range(policy.AFTER + 3):
            con.execute(upsert, [{"e": number}])
            con.execute(upsert, [{}])
            assert con.get("a") == {"e": number}


def test_a_new_view_cannot_have_a_comparison_that_never_matches():
    with kvql.connect(":memory:", autocommit=True) as con:
        con.execute("CREATE TABLE t (id int PRIMARY KEY, zip text)")
        with pytest.raises(kvql.ProgrammingError, match="can never match"):
            con.execute("CREATE VIEW v AS SELECT * FROM t WHERE zip = 12345")
        con.executescript("PRAGMA rules = kvql_0_10; CREATE VIEW v AS SELECT * FROM t WHERE zip = 12345")
        assert con.execute("SELECT * FROM v").fetchall() == []
