"""Long computed values take little memory: a statement gets smaller batches, spills, or is refused."""

import pytest
from kvql_server.sql.expressions.memory_metering import BATCH_BYTES, Meter
from kvql_server.system.settings import Settings
from kvql_server.system.user_limits import Account

import kvql
from kvql import errors
from tests.memory import memory_below
from tests.server.busy import BusyStore


def many(template: str, count: int = 100, between: str = ", ") -> str:
    return between.join(template.format(4_000 - number) for number in range(count))


@pytest.fixture
def store() -> BusyStore:
    made = BusyStore(Settings(query_bytes_max=8_000_000, statement_bytes_max=2_000_000))
    made.run("CREATE TABLE texts (id int PRIMARY KEY, s text)")
    made.run("INSERT INTO texts SELECT g, repeat('a', 1000) FROM generate_series(1, 100) g")
    return made


def test_a_value_releases_those_from_its_place_on():
    meter = Meter(10_000)
    for place in (0, 1, 1, 0, 2):
        meter.hold("a" * 4_000, place)
    with pytest.raises(kvql.Error, match="the limit is 10,000 bytes"):
        meter.hold(b"a" * 4_000, 3)
    meter.hold(None, 0)
    assert len(meter.hold("a" * 9_000, 3)) == 9_000


def test_a_batch_ends_when_it_is_full():
    meter = Meter()
    half = "a" * (BATCH_BYTES // 2)
    assert [row for row in meter.rows(range(9)) if meter.hold(half, 0)] == [0, 1, 2]


def check_operands(store):
    for expression in (
        f"ARRAY[{many('repeat(s, {})', 40)}]",
        many("repeat(s, {})", 40, " || "),
        many("(repeat(s, {})", 50, " || ") + ")" * 50,
    ):
        with memory_below(120_000_000):
            error = store.refused(f"SELECT {expression} FROM texts WHERE id = 1")
        assert error.message == "row is too large (the limit is 67,108,864 bytes)"


@pytest.mark.long
def test_values_that_do_not_wait_are_not_limited(store):
    total = many("length(repeat(s, {}) || s)", 30, " + ")
    assert store.rows(f"SELECT {total} FROM texts WHERE id = 1") == [(1000 * sum(range(3_972, 4_002)),)]
    branches = " ".join(f"WHEN {number} THEN repeat(s, 4000)" for number in range(30))
    assert store.rows(f"SELECT count(CASE id {branches} END) FROM texts") == [(29,)]


@pytest.mark.long
def test_the_limits_follow_the_memory_of_the_query_and_its_user():
    store = BusyStore(Settings())
    store.run("CREATE TABLE texts AS SELECT repeat('a', 1000) AS s")
    array = f"SELECT ARRAY[{many('repeat(s, {})', 5)}] IS NULL FROM texts"
    operands = f"SELECT length(greatest({many('repeat(s, {})', 25)})) FROM texts"
    assert store.run(array).rows == [(False,)]
    assert store.run(operands).rows == [(4_000_000,)]
    store.lane.account = Account("ann", 64_000_000)
    assert store.run(array).rows == [(False,)]
    with pytest.raises(kvql.Error, match="the limit is 67,108,864"):
        store.run(f"SELECT ARRAY[a, a, a, a] IS NULL FROM ({array.replace('IS NULL', 'AS a')}) AS arrays")
    with pytest.raises(kvql.Error, match="the limit is 67,108,864 bytes"):
        store.run(operands)


def check_queries(store):
    for query in (
        "SELECT count(repeat(s, 500)) FROM texts",
        "SELECT count(DISTINCT repeat(s, 250) || id) FROM texts",
        "SELECT count(m) FROM (SELECT max(repeat(s, 250)) AS m FROM texts GROUP BY id) AS groups",
    ):
        with memory_below(22_000_000):
            assert store.run(query).rows == [(100,)]


def check_writes(store):
    store.run("CREATE TABLE filled (id int, s text DEFAULT repeat('a', 200000))")
    store.lane.account = Account("ann", 2_000_000)
    for statement, sqlstate in (
        ("UPDATE texts SET s = repeat(s, 3000)", errors.INVALID),
        ("INSERT INTO texts VALUES " + many("({}, repeat('a', 4000000))", 20), errors.LIMIT),
        ("INSERT INTO filled (id) VALUES " + many("({})", 200), errors.LIMIT),
        ("INSERT INTO filled (id) SELECT * FROM generate_series(1, 200)", errors.LIMIT),
        ("ALTER TABLE texts ALTER s TYPE text USING repeat(s, 3000)", errors.INVALID),
        ("PUT " + many("k{} (repeat('a', 4000000))", 20), errors.LIMIT),
    ):
        with memory_below(50_000_000):
            assert store.refused(statement).sqlstate == sqlstate, statement[:40]
        assert store.lane.account.used == 0


@pytest.mark.guarantee("bounded-memory")
@pytest.mark.long
@pytest.mark.alone
def test_long_values_take_little_memory(store):
    """The checks share one process, because its start and its imports take longest."""
    store.run("SELECT max(repeat(s, 2)) FROM texts GROUP BY id")  # imports are slow while memory is traced
    store.run("ALTER TABLE texts ALTER s TYPE text USING lower(s)")
    store.run("UPDATE texts SET s = lower(s)")
    check_operands(store)
    check_queries(store)
    check_writes(store)
