"""Let small transactions behave as very large ones do."""

from __future__ import annotations

import runpy
import sys
from pathlib import Path
from typing import Any

import pytest
from kvql_server.engines.hashtable.lsm import old_pairs, sorting
from kvql_server.sql.planning import write_plans
from kvql_server.transaction import (
    batch_writes,
    bulk_writes,
    index_use,
    read_set,
    scratch,
    spilled,
    spilled_batches,
    write_set,
)

SERVER_PREFIX = ("env", f"PYTHONPATH={Path(__file__).parents[1]}", sys.executable, "-m", "tests.spilling")
"""For ``Server.prefix``: runs the server with the same small sizes."""


def spill_early(monkeypatch: pytest.MonkeyPatch, size: int) -> list[int]:
    """Let writes spill from this size on, in tiny pieces. Return a list that gets the revision of each bulk commit."""
    revisions: list[int] = []
    commit = bulk_writes.commit

    async def noted(*arguments: Any) -> Any:
        outcome = await commit(*arguments)
        if isinstance(outcome, int):
            revisions.append(outcome)
        return outcome

    monkeypatch.setattr(bulk_writes, "commit", noted)
    monkeypatch.setattr(bulk_writes, "SMALL_WRITES", 2)
    monkeypatch.setattr(bulk_writes, "PAGE_WRITES", 30)
    monkeypatch.setattr(batch_writes, "FEW_ROWS", 20)
    monkeypatch.setattr(old_pairs, "PAGE_BYTES", 2000)
    monkeypatch.setattr(write_set, "SPILL_BYTES", size)
    monkeypatch.setattr(write_set, "DIRECT_WRITES", 8)
    monkeypatch.setattr(write_set, "AHEAD_WRITES", 10)
    monkeypatch.setattr(write_plans, "BULK_PAIRS", 20)
    monkeypatch.setattr(read_set, "DROPPED_READS", 10)
    monkeypatch.setattr(scratch, "SCRATCH_KEYS", 20)
    monkeypatch.setattr(index_use, "UNBUILT_WRITES", 50)
    monkeypatch.setattr(spilled, "BATCH_KEYS", 50)
    monkeypatch.setattr(spilled_batches, "BLOCK_KEYS", 7)
    monkeypatch.setattr(sorting, "RUN_TEXTS", 40)
    monkeypatch.setattr(sorting, "PAGE_TEXTS", 9)
    return revisions


if __name__ == "__main__":
    spill_early(pytest.MonkeyPatch(), 5000)
    del sys.argv[0]
    runpy.run_path(sys.argv[0], run_name="__main__")
