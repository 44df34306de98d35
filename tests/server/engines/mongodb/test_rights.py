"""The test of privileges on MongoDB: rights are given and taken through one server, and used through another."""

from __future__ import annotations

import secrets
from itertools import product

import pytest
from kvql_server.catalog import users
from kvql_server.catalog.records import User
from kvql_server.engines import mongodb as package
from kvql_server.system.clock import SystemClock
from kvql_server.transaction.catalog_updates import change

from tests.repetitions import IN_SOAK
from tests.rights.examples import GIVEN, STATES
from tests.rights.test_privileges import Pairs, World, wrong_answers
from tests.rights.ways import Client
from tests.server.engines.mongodb.engines import meeting
from tests.server.here import serving

pytestmark = pytest.mark.long


@pytest.mark.guarantee("mongodb")
@pytest.mark.timeout(3600)
async def test_rights_on_mongodb(mongodb, monkeypatch):
    url, read = mongodb.url(f"test{secrets.token_hex(4)}"), Pairs.of

    async def newest(engine, *arguments):
        await engine.current()
        return await read(engine, *arguments)

    async def add_users(transaction):
        for name, *perms in (("root", "ADMIN"), ("boss",), ("ann",), ("bob",), ("zoe",)):
            users.put(transaction, name, User("", tuple(perms)))

    monkeypatch.setattr(Pairs, "of", newest)
    first, second = await meeting([package.connected(url) for _ in range(2)], SystemClock())
    await change(first, "test", add_users)
    async with serving(engine=first) as one, serving(engine=second) as other:
        world = World(one, await Pairs.of(first), await Client.of(other, "root"), await Client.of(other, "ann"))
        await world.run("root", "CREATE ROLE staff; CREATE ROLE crew")
        world._empty, answers = await Pairs.of(first), {}
        for given, state in product(GIVEN, STATES) if IN_SOAK else [("write", "of another user")]:
            wrong = await wrong_answers(world, GIVEN[given], state, answers)
            assert not wrong, f"{given}, and the namespace is {state}\n" + "\n".join(wrong)
