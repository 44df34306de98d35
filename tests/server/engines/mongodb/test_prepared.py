"""A repeated SELECT by key is prepared, although its pairs must be fetched."""

import pytest
from kvql_server.catalog.auth import LOCAL
from kvql_server.engines.mongodb.engine import MongoEngine
from kvql_server.executor import Executor, Lane
from kvql_server.statements.read import planned
from kvql_server.system.clock import SystemClock

from kvql.compiler import compile_statement
from kvql.errors import Error
from kvql.parser import parse
from tests.server.engines.mongodb.fake import Connection, FakeMongo, Faults


async def test_a_prepared_select_sees_writes_and_causes_conflicts(monkeypatch):
    mongo, plans, plan = FakeMongo(), [], planned.unprepared
    monkeypatch.setattr(planned, "unprepared", lambda *given: (plans.append(1), plan(*given))[1])
    engines = [await MongoEngine.open(Connection(mongo, Faults()), SystemClock()) for _ in range(2)]
    first, second = [(Executor(engine), Lane("main")) for engine in engines]

    async def run(where, text, *given):
        executor, lane = where
        result = await executor.execute(compile_statement(parse(text)[0], given), lane, LOCAL, executor.work())
        return list(result.rows)

    try:
        for executor, _ in (first, second):
            await executor.start()
        select = "SELECT value + 1 WHERE key = ?"
        for number in range(20):
            await run(second, "UPSERT ? ?", f"k{number % 3}", number)
            assert await run(first, select, f"k{number % 3}") == [(number + 1,)]
        await run(first, "BEGIN")
        await run(first, "UPSERT own 7")
        assert [await run(first, select, key) for key in ("own", "k1", "absent")] == [[(8,)], [(20,)], []]
        assert len(plans) == 3
        await run(second, "PUT absent 1")
        with pytest.raises(Error, match="40001"):
            await run(first, "COMMIT")
        await run(second, "DROP NAMESPACE main")
        with pytest.raises(Error, match="3F000"):
            await run(first, select, "k1")
    finally:
        for engine in engines:
            await engine.close()
