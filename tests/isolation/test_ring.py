"""A ring of keys stays one ring, under concurrent transactions and across ``kill -9``. The test notices a store that
does not validate reads."""

from __future__ import annotations

import random
from collections.abc import Callable
from pathlib import Path

import pytest
from kvql_server.engines.hashtable.commit_validation import Guards

from kvql.errors import Error
from tests.isolation import ring
from tests.isolation.stores import ENGINES, Store, killed_often, open_store
from tests.repetitions import enough
from tests.server.engines.oracle import Oracle
from tests.servers import Server

KILLS = enough(2, soak=4)
MOVES = enough(20, soak=50)
"""The most moves before a kill, and the number after the last one."""
SEED, SIZE = 1729, 12


@pytest.mark.parametrize(
    ("following", "wrong"),
    [
        ({"n0": "n1", "n1": "n2", "n2": "n0"}, None),
        ({"n0": "n1", "n1": "n0", "n2": "n2"}, "has 2 keys of 3"),
        ({"n0": "n1", "n1": "n2", "n2": "n1"}, "does not come back"),
        ({"n0": "n1", "n1": "n7", "n2": "n0"}, "does not come back"),
        ({"n0": "n1", "n1": "n0"}, "2 keys instead of 3"),
    ],
)
def test_faults_of_a_ring(following: dict[str, str], wrong: str | None) -> None:
    found = ring.fault(following, 3)
    assert found is None if wrong is None else found is not None and wrong in found


@pytest.mark.guarantee("serializability", "etcd")
@pytest.mark.long
@pytest.mark.parametrize("engine", enough(["hashtable"], soak=["hashtable", "etcd"]))
def test_across_kills(engine: str, tmp_path: Path) -> None:
    print(f"seed {SEED}")
    rng = random.Random(SEED)
    with killed_often(engine, tmp_path) as server:
        with server.connect() as connection:
            ring.make(connection, SIZE)
        movers = ring.Movers(server, SEED, SIZE)
        movers.start()
        try:
            for _ in range(KILLS):
                movers.wait(movers.moved + rng.randrange(10, MOVES))
                server.kill()
                server.start()
            movers.wait(movers.moved + MOVES)
            while movers.looked <= 5 or not movers.conflicts:  # the run must include reads and conflicts
                movers.wait(movers.moved + 10)
        finally:
            movers.stop()
        assert not movers.faults, movers.faults
        assert movers.moved >= MOVES + 10 * KILLS
        with server.connect("t") as connection:
            assert ring.look(connection, rng, SIZE) is None


@pytest.mark.guarantee("serializability")
@pytest.mark.long
@pytest.mark.parametrize("engine", enough(["hashtable"], soak=[*ENGINES, "etcd"]))
def test_concurrent_transactions(engine: str, server_of: Callable[[str], Server]) -> None:
    server = server_of(engine)
    server.drop_namespaces()
    with server.connect() as connection:
        ring.make(connection, SIZE)
    movers = ring.Movers(server, SEED, SIZE)
    movers.start()
    try:
        movers.wait(50)  # more: make soak ONLY=ring
    finally:
        movers.stop()
    assert not movers.faults, movers.faults


GUARDS = {"memory": (Oracle, "_holds", True), "hashtable": (Guards, "broken", None)}


@pytest.mark.long
@pytest.mark.parametrize("engine", ENGINES)
def test_without_guards_the_ring_breaks(engine: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    store = open_store(engine, tmp_path)
    assert in_process(store, enough(100, soak=300)) is None
    owner, name, answer = GUARDS[engine]
    monkeypatch.setattr(owner, name, lambda *_: answer)
    assert in_process(store, 300) is not None
    store.close()


def in_process(store: Store, moves: int) -> str | None:
    """Run two clients alternately, so that one moves a key during the other's move."""
    rng = random.Random(SEED)
    a, b = store.connect(), store.connect()
    ring.make(a, SIZE)
    conflicts = 0
    for _ in range(moves):
        a.execute("BEGIN")
        first = f"n{rng.randrange(SIZE)}"
        chain = [first]
        for _ in range(3):
            chain.append(a.execute("GET ?", [chain[-1]]).fetchall()[0][1])
        ring.move(b, rng, SIZE)
        for key, following in ((chain[0], chain[2]), (chain[2], chain[1]), (chain[1], chain[3])):
            a.execute("UPDATE ? ?", [key, following])
        try:
            a.execute("COMMIT")
        except Error as e:
            assert e.sqlstate == "40001"
            conflicts += 1
        try:
            found = ring.look(b, rng, SIZE)
        except Error as e:
            found = str(e)
        if found is not None:
            return found
    assert conflicts > 0
    return None
