"""A statement on many pairs succeeds although others keep writing. Only writes to its namespace wait for it."""

from __future__ import annotations

import asyncio
from collections import Counter
from typing import Any

import pytest
from kvql_server.engines.base import Conflict
from kvql_server.executor.retry_policy import TRIES_FREE
from kvql_server.executor.transactions.transaction_commit import TransactionCommit

from kvql.compiler import compile_statement
from kvql.parser import parse
from tests.folders import as_server
from tests.server.busy import BusyStore
from tests.server.engines.fake_disk import Disk
from tests.servers import WAIT_S

PAIRS = 5_000


@pytest.mark.guarantee("progress")
@pytest.mark.long
@pytest.mark.parametrize(("free_s", "expected"), [(0.0, 1), (WAIT_S, TRIES_FREE)])
async def test_a_mass_update_beside_writers(free_s: float, expected: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kvql_server.executor.retry_policy.FREE_S", free_s)
    conflicts, commit = 0, TransactionCommit.send

    async def counted(*arguments: Any) -> Any:
        nonlocal conflicts
        outcome = await commit(*arguments)
        conflicts += isinstance(outcome, Conflict)
        return outcome

    monkeypatch.setattr(TransactionCommit, "send", counted)
    store = BusyStore(engine=as_server("/store", files=Disk()))
    hold = store.executor.hold

    async def run(text: str, namespace: str = "t") -> Any:
        request = compile_statement(parse(text)[0])
        request.namespace = namespace
        return await store._whole(request)

    await run("CREATE NAMESPACE other")
    keys = ", ".join(f"k{n:04} 0" for n in range(PAIRS))
    await run(f"PUT {keys}")
    await run("PUT soon 0 TTL 1ms")
    done: Counter[tuple[str, bool]] = Counter()
    """Counts what others did, and whether the update blocked writes to its namespace at that time."""

    async def again_and_again(name: str, text: str) -> None:
        for n in range(1_000_000):
            await run(text.format(n=n), "other" if name == "write elsewhere" else "t")
            done[name, hold.call is not None] += 1
            await asyncio.sleep(0)

    others = [
        asyncio.ensure_future(again_and_again(name, text))
        for name, text in {
            "write": "UPSERT busy {n}",
            "write elsewhere": "UPSERT busy {n}",
            "read": "GET busy",
            "expire": "UPSERT soon {n} TTL 1ms",
        }.items()
    ]
    async with asyncio.timeout(WAIT_S):
        result = await run("UPDATE t SET value = value + 1 WHERE key LIKE 'k%' OR value < -1")
    for other in others:
        other.cancel()
    assert result.row_count == PAIRS
    assert hold.call is None
    assert conflicts == expected
    assert done["write", False] and done["read", False]
    assert not done["write", True]
    assert done["read", True] > 20 and done["write elsewhere", True] > 20
