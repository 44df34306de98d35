"""With push-down, a query has the same rows, notices and errors as on the hash tables, and fetches few pairs."""

from __future__ import annotations

import random

import pytest
from kvql_server.catalog.auth import LOCAL
from kvql_server.engines import opening
from kvql_server.engines.mongodb import commit_validation, reading, recent_log_cache
from kvql_server.engines.mongodb.database import Choice
from kvql_server.engines.mongodb.records import EVERYWHERE, NEVER, encode, span_of, storage_of
from kvql_server.executor import Executor, Lane, Pages
from kvql_server.frontends.shared import text_statements
from kvql_server.system.clock import ManualClock

from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb
from tests.repetitions import enough
from tests.server.engines.mongodb.engines import meeting, settle
from tests.server.engines.mongodb.test_upkeep import connect  # noqa: F401 - a fixture

ODD = [
    '{"city": "Ulm", "total": 45.50}', '{"city": "Ulm", "total": "99"}', '{"city": "Ulm", "total": [99]}', "[49]", "7",
    '{"city": null, "total": 49}', '{"total": 49}', '{"city": "Ulm"}', '{"city": "ulm", "total": 1e30}', "'text'",
    '{"city": "Ulm", "total": 9223372036854775807}', '{"city": 1, "total": 49}', '{"city": 1.0, "total": 49.0}',
    '{"city": "Ulm", "total": 9223372036854775808}', '{"city": true, "total": true}', '{"City": "Ulm", "totl": 1}',
    '{"city": {"a": 1}, "total": -0}', '{"city": "' + "Ü" * 300 + '", "total": 3}', '{"city": "$f", "total": null}',
]  # fmt: skip
TERMS = [
    "total >= 45", "total < 3", "47 < total", "total = 49", "total IN (1, 2, 49)", "total BETWEEN 10 AND 12",
    "total > 99",
    "total BETWEEN 12 AND 10", "city = 'Ulm'", "city > 'Kiel'", "city IN ('Bonn', '𝄞')", "city <= '\uffee'", "city = 1",
    "total = '49'", "city = '[1]'", "cty = 'Ulm'", "totl > 5", "total <> 4", "10 / (total - 5) > 1", "key > 'k2'",
    "NOT total > 4", "(total < 2 OR city = 'Ulm')", "total IN (1, NULL)", "total NOT IN (1, 2)", "total > 45.5",
    "(total > 3 AND rare = 1)", "rare >= 0", "total BETWEEN 1 AND 'x'", "city = '$f'", "value.total = 7",
]  # fmt: skip
QUERIES = [
    "SELECT key, total {}", "SELECT key, nme {} ORDER BY key DESC LIMIT 3", "SELECT count(*) {}",
    "DRY RUN DELETE FROM t {}",
    "SELECT city, count(*), sum(total) {} GROUP BY city", "SELECT avg(total), count(*) {}", "SELECT sum(rare) {}",
    "SELECT total, city, count(*) {} GROUP BY 1, 2 HAVING count(*) > 1", "SELECT cty, count(*) {} GROUP BY 1",
    "SELECT DISTINCT city {} ORDER BY 1", "DRY RUN UPDATE t SET seen = 1 {}", "SELECT city, max(total) {} GROUP BY 1",
    "SELECT city {} GROUP BY city", "SELECT key FROM t WHERE total > 47 AND total > (SELECT avg(rare) FROM t {})",
]  # fmt: skip


class Asking:
    """A session on an engine."""

    def __init__(self, executor):
        self.executor, self.lane = executor, Lane("t")

    async def __call__(self, statements):
        executor = self.executor
        try:
            for one in text_statements.requests(pb.Request(text=pb.TextCommand(text=statements))):
                result = await text_statements.carry_out(executor, one, self.lane, LOCAL, executor.work())
                rows = (
                    [row async for page in result.rows for row in page]
                    if isinstance(result.rows, Pages)
                    else result.rows
                )
        except Error as e:
            return e.sqlstate, e.message, e.hint
        return repr(rows), [(notice.message, notice.hint) for notice in result.notices]


@pytest.fixture
async def sessions(connect, monkeypatch):  # noqa: F811 - the fixture
    """Return a session on the hash tables, and two on one store in MongoDB."""
    monkeypatch.setattr(recent_log_cache, "KEPT_BYTES", 0)
    clock = ManualClock()
    engines = await meeting([connect(), connect()], clock)
    made = [Asking(Executor(engine, clock)) for engine in (opening.in_memory(clock), *engines)]
    for one in made:
        await one.executor.start()
    yield made
    for one in made:
        await one.executor.engine.close()


def document(rng, odd):
    if rng.random() < odd:
        return rng.choice(ODD)
    rare = ', "rare": 1' if rng.random() < 0.05 else ""
    return f'{{"city": "{rng.choice(["Ulm", "Bonn", "Kiel", "𝄞"])}", "total": {rng.randrange(50)}{rare}}}'


@pytest.mark.guarantee("consistent-results")
@pytest.mark.long
@pytest.mark.parametrize(("seed", "odd"), enough([(2, 0.02)], soak=[(1, 0), (2, 0.02), (3, 0.2)]))
async def test_random_queries(sessions, seed, odd, monkeypatch):
    monkeypatch.setattr(reading, "PART_PAIRS", 70)
    monkeypatch.setattr(reading, "_FIRST_PAGE", 4)
    rng, (near, asked, writer) = random.Random(seed), sessions
    engines, changing = [one.executor.engine for one in sessions[1:]], Asking(near.executor)

    async def write(count):
        some = [
            f"UPSERT k{rng.randrange(200)} {document(rng, odd)}{rng.choice(['', '', ' TTL 1h'])}" for _ in range(count)
        ]
        statements = f"BEGIN; {'; '.join(some)}; DELETE FROM t WHERE key = 'k{rng.randrange(200)}'; COMMIT"
        assert await writer(statements) == await changing(statements)

    await write(300)
    pushed, count = 0, enough(60, soak=120)
    for number in range(count):
        if number % 10 == 0:  # the snapshot becomes older than the documents, and then newer
            await write(5)
            for session in (near, asked):
                await session("ROLLBACK; BEGIN")
            await write(5)
            await (settle(*engines[::-1]) if number % 20 else engines[0].current())
        terms = rng.sample(TERMS, rng.choice((0, 1, 1, 2, 3)))
        query = rng.choice(QUERIES).format(f"WHERE {' AND '.join(terms)}" if terms else "")
        assert await asked(f"SAVEPOINT s; {query}") == await near(f"SAVEPOINT s; {query}"), query
        for session in (near, asked):
            await session("ROLLBACK TO s")
        pushed += "the shards" in (await asked(f"EXPLAIN {query.removeprefix('DRY RUN')}"))[0]
        await asked("ROLLBACK TO s")
    assert pushed > count // 3


@pytest.mark.long
async def test_few_pairs_are_fetched(sessions, monkeypatch):
    _, asked, _ = sessions
    engine, fetched = asked.executor.engine, []
    document = "json_build_object('total', n % 100, 'city', 'c' || n % 3)"
    await asked(f"INSERT INTO t SELECT 'k' || n, {document} FROM generate_series(1, 3000) AS n")
    await settle(engine)
    monkeypatch.setattr(reading, "state_of", lambda data, read=reading.state_of: fetched.append(1) or read(data))
    for query, rows, shown, most in [
        ("SELECT count(key) WHERE total = 7", "[(30,)]", "the shards filter total = 7", 60),
        ("SELECT key WHERE total > 100", "[]", "the shards filter total > 100", 2),
        ("SELECT sum(total) WHERE total < 2", "[(Decimal('30'),)]", "filter total < 2 and aggregate", 2),
        ("SELECT count(*) GROUP BY city", "[(1000,), (1000,), (1000,)]", "the shards group by city", 3),
    ]:
        fetched.clear()
        engine.window.cache.clear()
        assert await asked(query) == (rows, [])
        assert 0 < len(fetched) <= most, query
        assert shown in (await asked(f"EXPLAIN {query}"))[0]


@pytest.fixture
def compare(sessions, monkeypatch):
    """Return a function that runs statements in memory and on MongoDB, and counts the documents that they fetch."""
    near, *far = sessions
    fetched = []
    monkeypatch.setattr(reading, "state_of", lambda data, read=reading.state_of: fetched.append(1) or read(data))

    async def run(statements, sqlstate=None):
        far.reverse()
        near.executor.clock.advance(0.001)
        await settle(*[one.executor.engine for one in far])
        far[0].executor.engine.window.cache.clear()
        fetched.clear()
        expected = await near(statements)
        assert expected[0] == sqlstate if sqlstate else len(expected) == 2, expected
        assert await far[0](statements) == expected, statements
        return len(fetched)

    return run


@pytest.mark.long
async def test_ten_rows_fetch_few_documents(compare):
    await compare(
        """CREATE TABLE t (id int PRIMARY KEY, state text, at int, kind int); CREATE INDEX ON t (state);
        CREATE INDEX ON t (at); CREATE INDEX ON t (kind); CREATE TABLE few (id int PRIMARY KEY);
        INSERT INTO few VALUES (3), (700);
        INSERT INTO t SELECT n, CASE WHEN n % 100 = 0 THEN 'new' ELSE 'done' END, nullif(n, 7), n % 3
        FROM generate_series(1, 1300) AS n; DELETE FROM t WHERE at > 1000"""
    )
    for rest in [
        *["WHERE state = 'done' AND at BETWEEN 501 AND 510"] * 12,  # a plan that is kept must not serve the next one
        "WHERE state = 'new' AND at BETWEEN 1 AND 1000",
        "ORDER BY at DESC NULLS FIRST LIMIT 10",
        "ORDER BY at NULLS LAST LIMIT 10",
        "WHERE state = 'done' ORDER BY at DESC NULLS FIRST LIMIT 10",
        "WHERE state = 'new' ORDER BY at LIMIT 10",
        "WHERE kind = 1 ORDER BY id DESC LIMIT 10",
        "WHERE at > 20 ORDER BY id LIMIT 10",
        "WHERE at > 990 ORDER BY id LIMIT 10",
        "WHERE state = 'done' LIMIT 10",
        "WHERE kind = 2 ORDER BY key DESC LIMIT 10",
        "WHERE at > 5 LIMIT 10",
    ]:
        assert await compare(f"SELECT * FROM t {rest}") <= 300, rest
    assert await compare("SELECT * FROM few JOIN t ON few.id = t.at WHERE state = 'done' ORDER BY 1") <= 300
    assert await compare("UPDATE t SET kind = 5 WHERE state = 'done' AND at BETWEEN 501 AND 510") <= 300
    for order in ("", "ORDER BY key DESC"):
        await compare(f"SELECT id FROM t WHERE kind = 1 AND id % 7 = 0 {order} LIMIT 40")


TABLE = """CREATE TABLE t (id int PRIMARY KEY, a int, b int, mail text UNIQUE, secret text);
    INSERT INTO t SELECT n, n % 50, n % 3, 'm' || n, 'hidden value' FROM generate_series(1, 300) AS n"""


@pytest.mark.long
async def test_columns_change_without_their_rows(sessions, compare):
    await compare(TABLE)
    changes = ["RENAME a TO z", "RENAME b TO a", "RENAME mail TO m", "ADD b int NOT NULL DEFAULT 7", "DROP secret"]
    for number, change in enumerate([*changes, "ADD secret text DEFAULT '$f'"], 1):
        assert await compare(f"ALTER TABLE t {change}") < 10, change
        await compare(f"UPDATE t SET z = 7 WHERE id = {number}")  # each layout has a row
    await compare("UPDATE t SET b = 8, m = 'new' WHERE id = 9")
    for query in [
        "* FROM t WHERE z = 7",
        "* FROM t WHERE b = 7 AND a = 1 AND z < 3",
        "* FROM t WHERE b > 7",
        "* FROM t WHERE secret = 'hidden value'",
        "* FROM t WHERE m IN ('m9', 'm10', 'new')",
        "a, b, secret, count(*), sum(z), sum(b) FROM t WHERE z > 4 GROUP BY 1, 2, 3",
    ]:
        assert await compare(f"SELECT {query}") < 30, query
    await compare("INSERT INTO t (id, m) VALUES (400, 'm10')", "23505")
    await compare(
        """BEGIN; UPDATE t SET m = 'before' WHERE m = 'm11'; ALTER TABLE t RENAME m TO mail; CREATE INDEX ON t (b, z);
        UPDATE t SET mail = 'after' WHERE id = 12; COMMIT; DELETE FROM t WHERE id = 13;
        INSERT INTO t (id, mail) VALUES (409, 'm9'), (411, 'm11'), (412, 'm12'), (413, 'm13')"""
    )
    await compare("SELECT * FROM t WHERE mail IN ('before', 'after', 'm11', 'm14') OR (b = 7 AND z = 13)")
    for change in ("RENAME mail TO m", "DROP z"):
        await sessions[1](f"ALTER TABLE t {change}")
        await sessions[2](f"RESTORE REVISION {sessions[1].executor.engine.window.head.last}")
        await compare("SELECT * FROM t")
    await compare("UPDATE t SET mail = 'm20' WHERE id = 21", "23505")


@pytest.mark.guarantee("erasure")
@pytest.mark.long
async def test_a_dropped_column_is_erased_when_its_history_ends(sessions, compare):
    await compare(TABLE)
    await compare("ALTER TABLE t DROP secret; ALTER TABLE t RENAME a TO secret")
    executor = sessions[1].executor
    engine = executor.engine
    await compare("SELECT * FROM t")
    _, size = engine.size("t")
    for seconds, remaining in ((3000, 300), (1000, 0)):
        executor.clock.advance(seconds)
        if found := await engine.chores.raise_horizon():
            await engine.chores.delete(*found)
        stored, _ = await engine.log.database.scan(span_of("t"), Choice(), 1000, False)
        assert sum(b"hidden value" in data for data in stored.values()) == remaining
    assert engine.size("t")[1] == size - 300 * (len('"hidden value"') - len("null"))
    assert await compare("SELECT *, key.version FROM t WHERE secret = 7") < 30


async def stored_bytes(database):
    """Return the log, and the documents of table t in the other collections."""
    pairs, _ = await database.scan(span_of("t"), Choice(), 1000, False)
    history = await database.history(span_of("t"), NEVER, ("", 0), 1000)
    log, more = await database.records(-1)
    while more:
        found, more = await database.records(log[-1].slot, log[-1].time)
        log += found
    return encode([pairs, history, log])


UPDATES = "; ".join(f"UPDATE t SET a = a + 1 WHERE id <= {last}" for last in range(1, 8))


@pytest.mark.guarantee("erasure")
@pytest.mark.long
@pytest.mark.parametrize(
    ("connect", "write"),
    [
        pytest.param("real", UPDATES, marks=pytest.mark.xdist_group("mongodb")),
        ("fake", UPDATES),
        ("fake", "TRUNCATE t; INSERT INTO t VALUES (1, 1)"),
        ("fake", "ALTER TABLE t ALTER a TYPE text"),
        ("fake", "ALTER TABLE t ADD secret text; UPDATE t SET secret = 'new' WHERE id < 8; ALTER TABLE t DROP b"),
    ],
    ids=["real", "update", "truncate", "retype", "reuse"],
    indirect=["connect"],
)
async def test_later_writes_do_not_keep_a_dropped_column(sessions, compare, write):
    await compare(TABLE.replace("300", "12") + "; ALTER TABLE t DROP secret")
    engine, other = [one.executor.engine for one in sessions[1:]]
    await other.chores.stop()
    engine.log.clock.advance(3000)
    await compare(write)
    await settle(engine, other)
    engine.log.clock.advance(1000)

    async def write_on_other(key):
        for session in (sessions[0], sessions[2]):
            assert len(await session(f"DELETE FROM t WHERE id = {key}")) == 2

    await write_on_other(10)  # its record is applied only after the deletion
    await sessions[2]("SELECT * FROM t WHERE id = 11")
    found = await engine.chores.raise_horizon()
    assert b"hidden value" in await stored_bytes(engine.log.database)
    scrub = engine.chores._scrub

    async def scrub_and_write(horizon):
        await scrub(horizon)
        await write_on_other(11)  # that server still has the whole row in its cache

    engine.chores._scrub = scrub_and_write
    await engine.chores.delete(*found)
    await settle(engine, other)
    assert b"hidden value" not in await stored_bytes(engine.log.database)
    await compare("SELECT * FROM t")
    await compare("SELECT DISTINCT id, a, mail FROM HISTORY OF t ORDER BY 1, 2")
    await compare("SELECT * FROM t AS OF TIMESTAMP now() - 30m")


@pytest.mark.long
@pytest.mark.parametrize("connect", ["fake"], indirect=True)
async def test_a_dropped_column_is_erased_in_time_after_its_table_is_gone(sessions):
    _, asked, _ = sessions
    engine = asked.executor.engine
    await asked(TABLE + "; ALTER TABLE t DROP secret")
    engine.log.clock.advance(3000)
    assert len(await asked("DROP TABLE t PURGE")) == 2
    await settle(engine)
    engine.log.clock.advance(1000)
    await engine.chores.delete(*await engine.chores.raise_horizon())
    assert b"hidden value" not in await stored_bytes(engine.log.database)


@pytest.mark.long
@pytest.mark.parametrize("connect", ["fake"], indirect=True)
async def test_the_index_of_a_dropped_column_is_erased_with_it(sessions, compare):
    engine = sessions[1].executor.engine
    await engine.chores.stop()
    await compare(TABLE.replace("300", "12") + "; CREATE INDEX ON t (secret); ALTER TABLE t RENAME mail TO m")
    await compare("ALTER TABLE t DROP secret")
    for seconds, remaining in ((600, 12), (3700, 0)):
        await settle(*[one.executor.engine for one in sessions[1:]])
        engine.log.clock.advance(seconds)
        if found := await engine.chores.raise_horizon():
            await engine.chores.delete(*found)
        stored, _ = await engine.log.database.scan(EVERYWHERE, Choice(), 1000, False)
        assert sum("hidden value" in place for place in stored) == remaining
    await compare("INSERT INTO t (id, m) VALUES (400, 'm10')", "23505")


@pytest.mark.long
@pytest.mark.parametrize("connect", ["fake"], indirect=True)
@pytest.mark.parametrize("first", ["commit", "upkeep", "drop"])
async def test_upkeep_does_not_empty_an_index_that_is_committed_meanwhile(sessions, monkeypatch, first):
    monkeypatch.setattr(
        recent_log_cache, "KEPT_BYTES", 1 << 20
    )  # so the builder can commit although the horizon has passed it
    _, asked, builder = sessions
    engine, other = [one.executor.engine for one in sessions[1:]]
    await asked(TABLE.replace("300", "12"))
    await builder("BEGIN; CREATE UNIQUE INDEX ON t (a)")
    if first == "drop":
        await asked("ALTER TABLE t DROP secret")
    await settle(engine, other)
    await engine.chores.stop()
    await other.chores.stop()
    engine.log.clock.advance(4000)
    outcomes = []

    async def commit():
        outcomes.append((await builder("COMMIT"))[0])

    async def upkeep():
        await engine.chores.delete(*await engine.chores.raise_horizon())

    slow, fast, sequencer = (
        (commit, upkeep, other.sequencer) if first == "upkeep" else (upkeep, commit, engine.sequencer)
    )
    submit = sequencer.submit

    async def submit_late(proposal):
        sequencer.submit = submit
        await fast()
        return await submit(proposal)

    sequencer.submit = submit_late
    await slow()
    assert outcomes == ["()" if first == "commit" else "40001"]
    assert await asked("SELECT id FROM t WHERE a = 7") == ("[(7,)]", [])


@pytest.mark.long
@pytest.mark.parametrize("connect", ["fake"], indirect=True)
async def test_erasing_a_column_keeps_the_other_values_of_a_record(sessions, compare):
    await compare(TABLE.replace("300", "12") + "; ALTER TABLE t DROP secret")
    engine = sessions[1].executor.engine
    engine.log.clock.advance(3000)
    values = ['{"secret": 1.50}', "1.50", "1e30", "true", "''", "0", "x'00ff'", "(1.5::float8)", "(now())"]
    upsert = "UPSERT " + ", ".join(f"k{at} {value}" for at, value in enumerate(values))
    await compare(f"USE main; {upsert} TTL 9h; BEGIN; {upsert}; PUSH jobs 1.50; UPDATE t SET a = 0; COMMIT")
    await settle(*[one.executor.engine for one in sessions[1:]])

    async def last_changes():
        found, _ = await engine.log.database.records_of("main", engine.window.changed("main") - 1, NEVER)
        *_, changes = recent_log_cache.logged(found[0])[-1].decoded.commits[-1]
        return {change.place: repr(change) for change in changes}

    before = await last_changes()
    engine.log.clock.advance(1000)
    await engine.chores.delete(*await engine.chores.raise_horizon())
    after = await last_changes()
    assert {storage_of(place) for place in before if after[place] != before[place]} == {"t"}


@pytest.mark.long
@pytest.mark.parametrize("connect", ["fake"], indirect=True)
async def test_a_change_that_is_too_large_names_a_way(sessions, monkeypatch):
    _, asked, _ = sessions
    await asked(TABLE)
    monkeypatch.setattr(commit_validation, "RECORD_BYTES", 30_000)
    for change, hint, way in [
        (
            "ALTER TABLE t ALTER a TYPE text",
            "ADD a column of the new type",
            "ALTER TABLE t ADD c text; UPDATE t SET c = a::text BATCHES; ALTER TABLE t DROP a;"
            "ALTER TABLE t RENAME c TO a",
        ),
        (
            "ALTER TABLE t ADD r float DEFAULT random()",
            "without a default",
            "ALTER TABLE t ADD r float; ALTER TABLE t ALTER r SET DEFAULT random(); UPDATE t SET r = random() BATCHES",
        ),
        (
            "ALTER NAMESPACE t SET (public = TRUE); ALTER TABLE t DROP b",
            "doesn't use the public or",
            "ALTER NAMESPACE t SET (public = FALSE); ALTER TABLE t DROP b",
        ),
    ]:
        sqlstate, _, found = await asked(change)
        assert sqlstate == "53400" and hint in found
        assert await asked(f"{way}; SELECT a FROM t WHERE id = 7") == ("[('7',)]", [])


@pytest.mark.long
@pytest.mark.parametrize("connect", ["fake"], indirect=True)
async def test_an_undo_of_drop_column_that_is_too_large_names_a_way(sessions, monkeypatch):
    _, asked, _ = sessions
    await asked(TABLE)
    await asked("ALTER TABLE t DROP a")
    rows, _ = await asked("SELECT max(key.revision) FROM t")
    drop = int(rows.strip("[(,)]"))
    monkeypatch.setattr(commit_validation, "RECORD_BYTES", 30_000)
    sqlstate, _, hint = await asked(f"RESTORE REVISION {drop}")
    assert sqlstate == "53400" and "UPDATE … FROM (SELECT … AS OF …)" in hint
    await asked("ALTER TABLE t ADD a int")
    for first in range(1, 300, 50):
        old = f"SELECT id, a FROM t AS OF REVISION {drop - 1} WHERE id BETWEEN {first} AND {first + 49}"
        await asked(f"UPDATE t SET a = old.a FROM ({old}) AS old WHERE t.id = old.id")
    assert await asked("SELECT count(*) FROM t WHERE a = id % 50") == ("[(300,)]", [])
