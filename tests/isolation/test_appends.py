"""Transactions on append lists are strictly serializable on both engines. The checker notices if they are not."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from itertools import count
from pathlib import Path
from typing import Any

import pytest
from kvql_server.engines import opening
from kvql_server.engines.entries import visible
from kvql_server.engines.hashtable import snapshots, table
from kvql_server.engines.hashtable.commit_validation import Guards
from kvql_server.executor.prepared.in_transaction import InTransaction
from kvql_server.system.clock import SystemClock

import kvql
from tests.isolation.append_clients import History, IndexedClient, Lane, in_turns, over_killed_server, over_network
from tests.isolation.appends import check
from tests.isolation.stores import ENGINES, killed_often, open_store
from tests.repetitions import enough
from tests.server.engines import oracle_states
from tests.server.engines.oracle import Oracle
from tests.server.here import serving
from tests.servers import ADMIN, PASSWORD, Server

SEED = 20_000
SCALE = enough(1, soak=5)
"""The number of transactions in the interleaved tests is a multiple of this."""


def shown(anomalies: list[Any]) -> str:
    return "\n".join(f"{a.name}: {a.text}" for a in anomalies[:10])


@pytest.mark.guarantee("serializability")
@pytest.mark.long
@pytest.mark.parametrize("seed", enough([SEED], soak=[SEED, SEED + 1]))
@pytest.mark.parametrize("engine", ENGINES)
def test_interleaved_transactions(engine: str, seed: int, tmp_path: Path) -> None:
    """Run transactions of eight clients, with their statements in a random order."""
    print(f"seed {seed}")
    history, store = History(), open_store(engine, tmp_path)
    in_turns(store, history, 1_000 * SCALE, seed)
    assert store.engine.status()["open_snapshots"] == 0
    store.close()
    anomalies = check(history.transactions)
    assert not anomalies, shown(anomalies)
    committed = sum(t.outcome == "committed" for t in history.transactions)
    assert committed > 600 * SCALE and history.conflicts > 100 * SCALE, "it was not worth its name"


@pytest.mark.long
@pytest.mark.parametrize("engine", enough(["hashtable"], soak=ENGINES))
def test_interleaved_transactions_that_read_by_an_index(engine: str, tmp_path: Path) -> None:
    """A transaction that reads a group by an index conflicts with each change of this group, and with no other."""
    history, store = History(), open_store(engine, tmp_path)
    in_turns(store, history, 600 * SCALE, SEED, kind=IndexedClient)
    store.close()
    anomalies = check(history.transactions)
    assert not anomalies, shown(anomalies)
    committed = sum(t.outcome == "committed" for t in history.transactions)
    assert committed > 400 * SCALE and history.conflicts > 20 * SCALE, "it was not worth its name"


@pytest.mark.guarantee("serializability", "mongodb")
@pytest.mark.long
@pytest.mark.parametrize("engine", [*enough(["hashtable"], soak=ENGINES), "etcd", "mongodb"])
def test_concurrent_clients_over_tls(engine: str, server_of: Callable[[str], Server]) -> None:
    server = server_of(engine)
    server.drop_namespaces()
    history = History()
    scale = enough(2, soak=5)  # the share of commits depends on timing, and varies more in a shorter run

    async def run() -> None:
        """Tasks share four connections. Each transaction has its own lane."""
        url = f"kvql://{ADMIN}@localhost:{server.port}/t"
        shared = [await kvql.aio.connect(url, password=PASSWORD, ca=str(server.ca)) for _ in range(4)]
        opened = count()

        async def lane() -> Lane:
            return Lane(shared[next(opened) % 4])

        await over_network(lane, history, 200 * scale, SEED)
        for connection in shared:
            await connection.close()

    asyncio.run(run())
    anomalies = check(history.transactions)
    assert not anomalies, shown(anomalies)
    assert sum(t.outcome == "committed" for t in history.transactions) > 80 * scale


@pytest.mark.guarantee("serializability")
@pytest.mark.long
async def test_transactions_through_the_gate(monkeypatch: pytest.MonkeyPatch) -> None:
    """The server runs in this process, which shows that these clients take the fast path inside their transactions."""
    kept = []
    keep_and_lock = InTransaction._keep_and_lock
    monkeypatch.setattr(InTransaction, "_keep_and_lock", lambda *given: kept.append(keep_and_lock(*given)) or kept[-1])
    history = History()
    async with serving(ADMIN, engine=opening.in_memory(SystemClock())) as here:
        url = f"kvql://{ADMIN}@127.0.0.1:{here.port}/t"
        async with await kvql.aio.connect(url, password="word", insecure=True) as connection:

            async def lane() -> Lane:
                return Lane(connection)

            await over_network(lane, history, 400, SEED, tasks=4)
    anomalies = check(history.transactions)
    assert not anomalies, shown(anomalies)
    assert kept.count(True) > 50 and False in kept


@pytest.mark.guarantee("serializability", "etcd")
@pytest.mark.long
@pytest.mark.parametrize("engine", ["hashtable", "etcd"])
def test_across_kills(engine: str, tmp_path: Path) -> None:
    """Clients ask for the outcome of a COMMIT without an answer, but may not get one. Every confirmed append must be
    there once, in an order that explains all reads."""
    print(f"seed {SEED}")
    history = History()
    with killed_often(engine, tmp_path) as server:
        kills = asyncio.run(over_killed_server(server, history, enough(400, soak=800), SEED))
    anomalies = check(history.transactions)
    assert not anomalies, shown(anomalies)
    assert kills > 0, "nobody was killed"


# ── a store that does not validate ────────────────────────────────────────────────────────────────────────────────

NO_GUARDS = {"memory": (Oracle, "_holds", True), "hashtable": (Guards, "broken", None)}
NO_RANGES = {"memory": (Oracle, "_range_holds", True), "hashtable": (Guards, "_range_holds", True)}


@pytest.mark.long
@pytest.mark.parametrize("engine", ENGINES)
def test_without_guards_updates_are_lost(engine: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    owner, name, answer = NO_GUARDS[engine]
    monkeypatch.setattr(owner, name, lambda *_: answer)
    assert {"lost", "incompatible order"} <= names_of_a_run(engine, tmp_path)


@pytest.mark.long
@pytest.mark.parametrize("engine", ENGINES)
def test_without_ranges_there_are_phantoms(engine: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    owner, name, answer = NO_RANGES[engine]
    monkeypatch.setattr(owner, name, lambda *_: answer)
    found = names_of_a_run(engine, tmp_path)
    assert "G2" in found
    assert found.isdisjoint({"lost", "incompatible order", "G0", "G1a", "G1b", "G1c"}), "keys were validated"


@pytest.mark.long
@pytest.mark.parametrize("engine", ENGINES)
def test_a_changing_snapshot_is_noticed(engine: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Read always the newest state, as in READ COMMITTED. Transactions that write are still validated."""
    if engine == "memory":
        at = oracle_states.Namespace.at
        monkeypatch.setattr(oracle_states.Namespace, "at", lambda self, key, _, time: at(self, key, 2**62, time))
    else:
        for module in (snapshots, table):
            monkeypatch.setattr(module, "visible", lambda entry, _, time: visible(entry, 2**62, time))
    assert names_of_a_run(engine, tmp_path) & {"internal", "G-single"}


def names_of_a_run(engine: str, folder: Path) -> set[str]:
    history, store = History(), open_store(engine, folder)
    in_turns(store, history, enough(300, soak=1_000), SEED)
    store.close()
    return {anomaly.name for anomaly in check(history.transactions)}
