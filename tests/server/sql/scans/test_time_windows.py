"""An index on times that are stored as strings finds every spelling, without reading the surrounding days."""

import operator
import random
from datetime import UTC, datetime, timedelta, timezone

import pytest
from kvql_server.sql.expressions.library.type_mismatch_detection import TimeBounds, Twins
from kvql_server.statements.prepared import policy

import kvql
from tests.repetitions import enough

START = datetime(2026, 3, 1, tzinfo=UTC)
OPERATORS = {"=": operator.eq, "<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}
SPELLINGS = [
    lambda time: time.isoformat().replace("+00:00", "Z"),
    lambda time: time.isoformat(timespec="milliseconds").replace("+00:00", "Z"),
    lambda time: time.isoformat(),
    lambda time: time.replace(tzinfo=None).isoformat(" "),
    lambda time: time.replace(tzinfo=None).isoformat(timespec="minutes"),
    lambda time: time.astimezone(timezone(timedelta(hours=14))).isoformat(),
    lambda time: time.astimezone(timezone(timedelta(hours=-11))).isoformat(" "),
    lambda time: time.date().isoformat(),
]


def time_of(text):
    time = datetime.fromisoformat(text)
    return time if time.tzinfo else time.replace(tzinfo=UTC)


@pytest.mark.parametrize("seed", range(enough(8, soak=200)))
def test_every_spelling_is_found_between_writes(seed, tmp_path):
    chance = random.Random(seed)
    usual = SPELLINGS[seed % len(SPELLINGS)]
    stored = {}

    def some_time():
        time = START + timedelta(hours=6 * chance.randrange(12), milliseconds=chance.choice([0, 0, 0, 500, 1000]))
        return (usual if chance.random() < 0.9 else chance.choice(SPELLINGS))(time)

    def write(con):
        key = str(chance.randrange(40))
        stored[key] = some_time()
        con.execute("UPSERT ? ?", [key, {"g": 7, "at": stored[key]}])

    def check(con, prefix):
        sign = chance.choice(list(OPERATORS))
        first, last = some_time(), some_time()
        passing = {key for key, at in stored.items() if OPERATORS[sign](time_of(at), time_of(first))}
        select = f"SELECT key FROM main WHERE {prefix} at {sign} ?"
        assert {key for (key,) in con.execute(select, [first])} == passing, (sign, first)
        found = con.execute(f"SELECT key FROM main WHERE {prefix} at BETWEEN ? AND ?", [first, last])
        between = {key for key, at in stored.items() if time_of(first) <= time_of(at) <= time_of(last)}
        assert {key for (key,) in found} == between, (first, last)
        direction = chance.choice(["ASC", "DESC"])
        if con.transaction_state == "open":
            con.execute("SAVEPOINT page")
        try:
            page = con.execute(f"{select} ORDER BY at {direction} LIMIT 3", [first]).fetchall()
        except kvql.ProgrammingError as error:
            assert error.sqlstate == "42883"  # the strings have another order than their times
            if con.transaction_state == "failed":
                con.execute("ROLLBACK TO page")
        else:
            expected = sorted([stored[key] for key in passing], reverse=direction == "DESC")[:3]
            assert [stored[key] for (key,) in page] == expected, (sign, first, direction)

    with kvql.connect(tmp_path / "store", autocommit=True) as con:
        for _ in range(20):
            write(con)
        is_compound = chance.random() < 0.5
        con.execute("CREATE INDEX ON main (g, at)" if is_compound else "CREATE INDEX ON main (at)")
        for step in range(60):
            if step == 45:
                con.execute("BEGIN")
            if chance.random() < 0.4:
                write(con)
            check(con, "g = 7 AND" if is_compound else "")


def test_another_index_is_preferred_if_the_times_have_another_spelling():
    times = [SPELLINGS[0](START + timedelta(minutes=step)) for step in range(900)]
    with kvql.connect(":memory:", autocommit=True) as con:
        con.executemany("PUT ? ?", [(f"k{step}", {"at": at, "u": step}) for step, at in enumerate(times)])
        con.executescript("CREATE INDEX ON main (at); CREATE INDEX ON main (u)")
        plan = con.execute("EXPLAIN SELECT key FROM main WHERE at = '2026-03-01T00:07:00+00:00' AND u = 7").fetchall()
        assert "index main (u)" in str(plan)


def test_an_older_snapshot_finds_a_spelling_that_has_since_gone(tmp_path):
    query = "SELECT key FROM main WHERE at > '2026-03-01T12:00:00Z'"
    with kvql.connect(tmp_path / "s", autocommit=True) as writer, kvql.connect(tmp_path / "s") as reader:
        writer.execute('PUT early {"at": "2026-03-01T09:00:00Z"}, late {"at": "2026-03-01T08:00:00-05:00"}')
        writer.execute("CREATE INDEX ON main (at)")
        reader.execute("BEGIN READ ONLY")
        assert reader.execute("SELECT count(*) FROM main").fetchall() == [(2,)]
        writer.execute("DELETE late")
        assert writer.execute(query).fetchall() == []
        assert reader.execute(query).fetchall() == [("late",)]


@pytest.mark.parametrize(
    ("condition", "rows"),
    [
        ("at > ?1 ORDER BY at LIMIT 5", 5),
        ("at <= ?1 ORDER BY at DESC LIMIT 5", 5),
        ("at BETWEEN ?1 AND ?1", 1),
        ("at = ?1", 1),
    ],
)
def test_the_surrounding_days_are_not_read(condition, rows, monkeypatch):
    compared = []
    for owner, name in ((TimeBounds, "ordered"), (Twins, "unequal_times")):
        real = getattr(owner, name)
        monkeypatch.setattr(owner, name, lambda *given, real=real: compared.append(given) or real(*given))
    times = [SPELLINGS[0](START + timedelta(minutes=5 * step)) for step in range(900)]
    with kvql.connect(":memory:", autocommit=True) as con:
        con.executemany("PUT ? ?", [(f"k{step}", {"at": at}) for step, at in enumerate(times)])
        con.execute("CREATE INDEX ON main (at)")
        for step in range(policy.AFTER + 3):
            compared.clear()
            assert len(con.execute(f"SELECT key FROM main WHERE {condition}", [times[400 + step]]).fetchall()) == rows
            assert 0 < len(compared) < 40
