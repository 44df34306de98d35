from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from kvql_server.system.clock import ManualClock

from tests.folders import as_server
from tests.server.collections.rig import Rig


@pytest.fixture
async def rig(tmp_path: Path) -> AsyncIterator[Rig]:
    clock = ManualClock()
    made = Rig(as_server(tmp_path / "store", clock=clock), clock)
    await made.executor.start()
    await made.run("CREATE NAMESPACE t")
    yield made
    made.lane.rollback()
    disagreements = await made.disagreements()
    await made.engine.close()
    assert not disagreements
