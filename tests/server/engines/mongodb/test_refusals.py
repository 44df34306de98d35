"""A real MongoDB that answers writes with errors. The client learns their cause."""

import pytest
from kvql_server.engines import base
from kvql_server.engines import mongodb as package
from kvql_server.engines.base import Put
from kvql_server.engines.mongodb import database
from kvql_server.engines.mongodb.engine import MongoEngine
from kvql_server.request.errors import engine_error
from kvql_server.system.clock import SystemClock

from tests.server.engines.mongodb.mongodb import running
from tests.server.engines.mongodb.test_protocol import commit, pairs
from tools import shards

CASES = [
    (14031, "53100", "the store is full: MongoDB has no space left (OutOfDiskSpace)"),
    (13, "57P03", "the server cannot use the store: MongoDB denied access (Unauthorized)"),
    (2, "40003", "MongoDB returned BadValue; the write may or may not have been committed"),
]


@pytest.mark.long
async def test_a_refused_write_names_its_cause(tmp_path, monkeypatch):
    run = shards.MongoDB._run
    monkeypatch.setattr(shards.MongoDB, "_run", lambda *given: run(*given, "--setParameter", "enableTestCommands=1"))
    with running(tmp_path, routers=0) as mongo:
        engine = await MongoEngine.open(package.connected(mongo.url("shop")), SystemClock())
        try:
            for code, sqlstate, message in CASES:
                data = {"failCommands": ["insert", "update"], "errorCode": code, "appName": "kvql"}
                shards.command(mongo.port, "configureFailPoint", "failCommand", mode="alwaysOn", data=data)
                with monkeypatch.context() as patch, pytest.raises(base.EngineError) as raised:
                    patch.setattr(database, "PATIENCE_S", 1)
                    await commit(engine, Put("a", "refused", code))
                error = engine_error(raised.value)
                assert (error.sqlstate, error.message) == (sqlstate, message)
                shards.command(mongo.port, "configureFailPoint", "failCommand", mode="off")
                await commit(engine, Put("a", "k", code))
            assert list(await pairs(engine)) == ["k"]
        finally:
            await engine.close()
