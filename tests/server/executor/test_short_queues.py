"""PUSH and POP have the same results and commits on the short road as on the general way."""

import asyncio
import random
from datetime import timedelta
from decimal import Decimal

import pytest
from kvql_server.engines import opening
from kvql_server.executor.executor import Executor
from kvql_server.system.clock import SystemClock

import kvql
from kvql.values import Json
from tests import clocks
from tests.repetitions import enough
from tests.server.executor.test_short_requests import get_on_the_road, served
from tests.server.frontends.redis.test_short_road import recorded_commits
from tests.server.here import metadata_of
from tests.server.support import command
from tests.servers import until

KEYS = ["q"] * 12 + ["r"] * 5 + ["plain", "", "a b"]
VALUES = [1, 2.5, "two words", "é", "1+1", b"\0", None, True, {"a": [1]}, Decimal("1.50"), timedelta(1), "x" * 2000]
VALUES += [Json("null"), Json("1"), 2**70, float("inf")]
CHANGES = [
    "UPSERT plain 1",
    "EXPIRE q 1h",
    "DELETE r",
    "ALTER NAMESPACE main SET (default_ttl = 2h, max_value_bytes = 1024)",
    "ALTER NAMESPACE main SET (max_keys = 2)",
]
RIGHTS = ["REVOKE WRITE ON NAMESPACE main FROM ann", "GRANT WRITE ON NAMESPACE main WHERE KEY LIKE 'q%' TO ann"]


@pytest.fixture(autouse=True)
def frozen_time(monkeypatch):
    now = SystemClock().now()
    clocks.freeze(monkeypatch, now)
    monkeypatch.setattr("kvql_server.executor.prepared.fast_requests.thread_time", lambda: 0.0)


def statements(seed):
    """Yield pushes and pops, after which both lists exist if the rules allow it."""
    rng = random.Random(seed)
    for _ in range(enough(30, soak=600)):
        values = rng.choices(VALUES, k=rng.choice([0, 0, 0, 1, 1, 2]))
        text = f"PUSH ? {', '.join('?' * len(values))}" if values else "POP ?"
        yield text, [rng.choice(KEYS), *values]
    yield "PUSH ? ?", ["q", 1]
    yield "PUSH ? ?", ["r", 1]


async def effects_on_a_server():
    effects = []
    async with served(opening.in_memory(SystemClock())) as shop:
        commits = recorded_commits(shop.executor.engine)
        for change in CHANGES + RIGHTS:
            await shop.root.execute(change)
            commits.clear()
            for text, parameters in statements(change):
                try:
                    cursor = await shop.ann.execute(text, parameters)
                    effects.append(repr((cursor.rowcount, cursor.description and await cursor.fetchall())))
                except kvql.Error as e:
                    effects.append(str(e))
            for revision, writes, *rest in commits:
                # the name of a stored result is random
                effects.append((revision, len(writes), [one for one in writes if "main" in one.split(",")[0]], rest))
        figures = shop.executor.sessions.figures
        effects += [figures.statements["push"].succeeded, figures.statements["pop"].succeeded, figures.failures]
        return effects, len(shop.general)


@pytest.mark.guarantee("consistent-results")
async def test_a_server_with_the_road_on_and_off(monkeypatch):
    on, general_on = await effects_on_a_server()
    monkeypatch.setattr("kvql_server.statements.prepared.policy.AFTER", 10**9)
    off, general_off = await effects_on_a_server()
    assert on == off
    assert "Delete(" in repr(on)
    assert general_on < 0.8 * general_off


def effects_in_a_program(path, monkeypatch):
    effects = []
    general = []
    execute = Executor.execute
    with monkeypatch.context() as patch, kvql.connect(path, autocommit=True) as con:
        patch.setattr(Executor, "execute", lambda own, *given: general.append(own) or execute(own, *given))
        con.execute("CREATE NAMESPACE IF NOT EXISTS main")
        con.execute("USE main")
        commits = recorded_commits(general[0].engine)
        for change in CHANGES:
            con.execute(change)
            block = [("BEGIN", []), ("PUSH ? ?", ["own", 1]), ("POP ?", ["own"]), ("POP ?", ["q"]), ("ROLLBACK", [])]
            for text, parameters in [*statements(change), *block]:
                try:
                    cursor = con.execute(text, parameters)
                    effects.append(repr((cursor.rowcount, cursor.description and cursor.fetchall())))
                except kvql.Error as e:
                    effects.append(str(e))
        return effects + commits, len(general)


def test_a_program_with_the_road_on_and_off(tmp_path, monkeypatch):
    on, general_on = effects_in_a_program(tmp_path / "on", monkeypatch)
    monkeypatch.setattr("kvql.compiler.templates.template_of", lambda *_: None)
    off, general_off = effects_in_a_program(tmp_path / "off", monkeypatch)
    assert on == off
    assert "Delete(" in repr(on)
    assert general_on < 0.8 * general_off


async def test_a_push_wakes_a_waiter():
    async with served(opening.in_memory(SystemClock())) as shop:
        await get_on_the_road(shop, "PUSH other ?")
        waiting = asyncio.ensure_future(shop.root.execute("POP q WAIT 1m"))
        await until(lambda: shop.executor.watches.waiters._lines)
        shop.general.clear()
        await shop.ann.execute("PUSH q 7")
        assert not shop.general
        assert await (await waiting).fetchall() == [("q", 7)]


async def test_repeated_requests_are_carried_out_once():
    async with served(opening.in_memory(SystemClock())) as shop:
        stub = shop.door.here.stub
        metadata = await metadata_of(stub, "ann")
        texts = [f"PUSH q {n}" for n in range(6)] + ["POP q"] * 5 + ["PUSH q 6", "POP q"]
        general = []
        for number, text in enumerate(texts, 1):
            request = command(text, "main", repeat_key=b"k" * 16, repeat_sequence=number)
            shop.general.clear()
            first, second = [await stub.Execute(request, metadata=metadata) for _ in range(2)]
            assert [one.rows for one in first.responses] == [one.rows for one in second.responses]
            general.append(len(shop.general))
        assert general[-2:] == [1, 1]
        assert await (await shop.root.execute("SELECT value FROM MEMBERS OF main")).fetchall() == [(6,)]
