"""The short form of ``run``: one kill, one freeze and one restore on each engine."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.kvql.replica import run


@pytest.mark.guarantee("replicas")
@pytest.mark.long
@pytest.mark.parametrize("engine", run.ENGINES)
def test_no_read_is_wrong_half_or_older(engine: str, tmp_path: Path) -> None:
    workers = 2 if engine == "folder" else 0
    counts = run.run(tmp_path, engine, 1, 0, workers=workers, freeze_s=2)
    assert [counts[name] for name in ("kills", "freezes", "restores", "workers")] == [1, 1, 1, workers]
    assert all(counts[name] for name in ("transfers", "expiries", "large commits", "changes of rights", "own writes"))
