"""Operations on single keys are linearizable, for concurrent clients on both engines and across ``kill -9``."""

from __future__ import annotations

import random
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from kvql_server.engines.hashtable.commit_validation import Guards

from kvql.errors import Error
from kvql.transport import repeats
from tests.isolation.linear import Operation, explain
from tests.isolation.linear_clients import Clients, carry_out, with_kills
from tests.isolation.stores import ENGINES, killed_often, open_store
from tests.repetitions import enough
from tests.server.engines.oracle import Oracle
from tests.servers import Server

SEED = 417


@pytest.mark.guarantee("serializability", "etcd")
@pytest.mark.long
@pytest.mark.parametrize(
    ("engine", "keeps_port"), [*((each, True) for each in ["hashtable", "etcd"]), ("hashtable", False)]
)
def test_across_kills(engine: str, keeps_port: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """If the server returns on the same port, clients ask for the outcome of a write. Otherwise it stays unknown."""
    if not keeps_port:
        monkeypatch.setattr(repeats, "RETURN_S", 0.3)
    print(f"seed {SEED}")
    with killed_often(engine, tmp_path, keeps_port=keeps_port) as server:
        clients = Clients(server, SEED)
        kills, unknown = (enough(1, soak=4), 0) if keeps_port else (1, 1)
        with_kills(server, clients, kills, operations=400, rng=random.Random(SEED), unknown=unknown)
    faults = clients.faults()
    assert not faults, "\n".join(faults)
    assert clients.count > 500


@pytest.mark.guarantee("serializability", "mongodb")
@pytest.mark.long
@pytest.mark.parametrize("engine", [*enough(["hashtable"], soak=ENGINES), "etcd", "mongodb"])
def test_concurrent_clients(engine: str, server_of: Callable[[str], Server]) -> None:
    server = server_of(engine)
    server.drop_namespaces()
    clients = Clients(server, SEED, clients=6)
    with_kills(server, clients, kills=0, operations=enough(400, soak=1_000), rng=random.Random(SEED))
    faults = clients.faults()
    assert not faults, "\n".join(faults)


GUARDS = {"memory": (Oracle, "_holds", True), "hashtable": (Guards, "broken", None)}


@pytest.mark.parametrize("engine", ENGINES)
def test_the_checker_catches_a_store_without_guards(
    engine: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Compare and set in two steps of a transaction. Without validation, two clients can both succeed."""
    store = open_store(engine, tmp_path)
    assert compare_and_set_in_two_steps(store) is None
    owner, name, answer = GUARDS[engine]
    monkeypatch.setattr(owner, name, lambda *_: answer)
    fault = compare_and_set_in_two_steps(store)
    assert fault is not None and fault.startswith("not linearizable")
    store.close()


def compare_and_set_in_two_steps(store: Any) -> str | None:
    """Two clients add one to the same number: each reads, compares and writes in a transaction."""
    a, b = store.connect(), store.connect()
    a.execute("UPSERT k 0")
    history = [Operation(0, "upsert", 0, "ok", 0, 1)]
    for connection in (a, b):
        connection.execute("BEGIN")
        assert carry_out(connection, "cas", "k", (0, 1 if connection is a else 2), by_sql=True)
    for number, connection in enumerate((a, b)):
        try:
            connection.execute("COMMIT")
            won = True
        except Error as e:
            assert e.sqlstate == "40001"
            won = False
            connection.execute("ROLLBACK")
        if won:
            history.append(Operation(number, "cas", (0, number + 1), True, 2, 10))
    history.append(Operation(0, "get", None, carry_out(a, "get", "k", None, by_sql=False), 11, 12))
    return explain(history)
