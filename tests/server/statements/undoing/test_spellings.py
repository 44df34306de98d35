"""After MERGE, keys and documents equal those of a twin that got only the good writes, however each was spelt."""

from __future__ import annotations

import random
import re
from collections.abc import Iterator
from typing import Any

import pytest
import redis

import kvql
from tests.repetitions import enough
from tests.server.statements.undoing.spellings import START, Clients, Write, story
from tests.servers import ADMIN, PASSWORD, Server

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def clients(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Clients]:
    server = Server(tmp_path_factory.mktemp("spellings"), arguments=("--redis", "localhost:0")).start()
    try:
        with (
            server.connect("main") as connection,
            kvql.open(f"{server.url}/main", password=PASSWORD, ca=str(server.ca)) as store,
            redis.Redis("localhost", server.redis_port, username=ADMIN, password=PASSWORD) as by_redis,
        ):
            store.update(START)
            yield Clients(connection, store, by_redis)
    finally:
        server.stop()


def newest(clients: Clients) -> int:
    return clients.connection.execute("SHOW HISTORY LIMIT 1").fetchone()[0]


def play(clients: Clients, writes: list[Write], chance: random.Random) -> list[int]:
    """Begin again with the first pairs, and return the revisions of the bad writes."""
    clients.store.clear()
    clients.store.update(START)
    bad: list[int] = []
    for action, key, path, operand, is_bad in writes:
        before = newest(clients) if is_bad else 0
        chance.choice(getattr(clients, action)(key, path, operand))()
        if is_bad:
            bad += range(before + 1, newest(clients) + 1)
    return bad


def merge(clients: Clients, bad: list[int]) -> tuple[dict[str, Any], set[str]]:
    """Return the pairs after the undo, and the keys that may still be wrong by its notice."""
    where = f"WHERE revision IN ({', '.join(map(str, bad))})" if bad[-1] - bad[0] >= len(bad) else ""
    cursor = clients.connection.execute(f"RESTORE REVISION {bad[0]} TO {bad[-1]} {where} ON CONFLICT MERGE")
    doubts = " ".join([one.message for one in cursor.notices if one.sqlstate in ("01K03", "01K04")])
    return dict(clients.store.items()), set(re.findall(r"main key (\w+)", doubts))


@pytest.mark.guarantee("undo")
@pytest.mark.parametrize("seed", range(enough(2, soak=120)))
def test_merge_gives_the_result_of_the_twin_in_each_spelling(clients: Clients, seed: int) -> None:
    writes = story(seed)
    chance = random.Random(seed)
    play(clients, [write for write in writes if not write.is_bad], chance)
    twin = dict(clients.store.items())
    for _ in range(3):
        assert merge(clients, play(clients, writes, chance))[0] == twin, writes


@pytest.mark.guarantee("undo")
@pytest.mark.parametrize("seed", range(enough(2, soak=40)))
def test_a_notice_names_each_pair_that_differs_from_the_twin(clients: Clients, seed: int) -> None:
    writes = [*story(4 * seed + 1), Write("add", "n1", "", 3, True), Write("add", "n1", "", 4, False)]
    chance = random.Random(seed)

    def double() -> None:
        clients.connection.execute("UPDATE main SET value = 2 * value WHERE key = 'n1'")
        clients.connection.execute("UPDATE main SET p.n = p.n * 2 WHERE key IN ('d1', 'd2')")

    play(clients, [write for write in writes if not write.is_bad], chance)
    double()
    twin = dict(clients.store.items())
    bad = play(clients, writes, chance)
    double()
    pairs, named = merge(clients, bad)
    assert {key for key in pairs | twin if pairs.get(key) != twin.get(key)} <= named
    assert "n1" in named


def test_both_sides_of_a_transfer_in_lua_go_back(clients: Clients) -> None:
    play(clients, [], random.Random(0))
    clients.redis.eval("redis.call('DECRBY', 'n1', 40) redis.call('INCRBY', 'n2', 40)", 0)
    bad = newest(clients)
    clients.redis.eval("redis.call('INCRBY', 'n2', 5) redis.call('SET', 'other', 1)", 0)
    pairs, named = merge(clients, [bad])
    # the addition is merged exactly; the script has seen the wrong sum, so it is reported as a reader instead
    assert (pairs["n1"], pairs["n2"], named) == (100, 205, set())
    assert len(clients.connection.execute(f"SHOW HISTORY WHERE affected_by({bad})").fetchall()) == 1
