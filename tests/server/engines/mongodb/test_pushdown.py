"""With push-down, a query has the same rows, notices and errors as on the hash tables, and fetches few pairs."""

from __future__ import annotations

import random

import pytest
from kvql_server.catalog.auth import LOCAL
from kvql_server.engines import opening
from kvql_server.engines.mongodb import reading, window
from kvql_server.executor import Executor, Lane, Pages
from kvql_server.frontends.shared import text
from kvql_server.system.clock import SystemClock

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
            for one in text.requests(pb.Request(text=pb.TextCommand(text=statements))):
                result = await text.carry_out(executor, one, self.lane, LOCAL, executor.work())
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
    monkeypatch.setattr(window, "KEPT_BYTES", 0)
    engines = await meeting([connect(), connect()], SystemClock())
    made = [Asking(Executor(engine)) for engine in (opening.in_memory(SystemClock()), *engines)]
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
    pushed = 0
    for number in range(120):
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
    assert pushed > 40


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
