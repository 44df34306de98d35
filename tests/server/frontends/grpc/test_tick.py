"""The maintenance of a server."""

from __future__ import annotations

import asyncio
from functools import partial
from unittest.mock import AsyncMock, MagicMock

import pytest
from kvql_server.frontends.grpc import calls

from tests.servers import WAIT_S


async def test_upkeep_goes_on_during_a_long_removal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(calls, "_TICK_S", 0.001)
    monkeypatch.setattr(calls, "python_gc_tuning", MagicMock())
    service = MagicMock(_look_after_calls=AsyncMock())
    service.executor.tick = AsyncMock(return_value=True)
    service.scheduler.pause = partial(asyncio.sleep, 0)
    service._remove_due = partial(calls.Service._remove_due, service)
    task = asyncio.create_task(calls.Service.tick(service))
    try:
        async with asyncio.timeout(WAIT_S):
            while service.engine.upkeep.call_count < 3:
                await asyncio.sleep(0.001)
    finally:
        task.cancel()
    assert service.executor.tick.await_count >= 2
