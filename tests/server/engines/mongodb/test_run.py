"""A short form of the fault run. It notices each planted fault."""

from __future__ import annotations

import asyncio

import pytest

import kvql
from tests.server.engines.mongodb.mongodb import running
from tests.server.engines.mongodb.run import Run
from tests.server.engines.mongodb.server import PLANTED

pytestmark = pytest.mark.long
NOTICED = {
    "reads_without_asking": "confirmed",
    "sequencer_accepts_all": "the accounts have|same seat",
    "applier_drops_pairs": "is not there|lost",
    "watch_skips_a_group": "gap",
}


@pytest.mark.guarantee("mongodb")
@pytest.mark.timeout(600)
def test_faults_lose_nothing(tmp_path):
    faults = [
        ("the sequencer", "SIGKILL"),
        ("the sequencer", "is cut off"),
        ("a range", "moves"),
        ("config", "SIGKILL"),
    ]
    # only the shard that loses its primary needs other members
    with running(tmp_path / "mongodb", members=3, second_members=1) as mongodb:
        assert asyncio.run(Run(tmp_path, mongodb, 1, servers=2, pause_s=0.4).run(faults, 0)).startswith("4 faults")


@pytest.mark.guarantee("mongodb")
@pytest.mark.parametrize("planted", PLANTED)
def test_a_planted_fault_is_noticed(planted, mongodb, tmp_path):
    run = Run(tmp_path, mongodb, 2 + [*PLANTED].index(planted), servers=2, pause_s=0.01, planted=planted)
    with pytest.raises((AssertionError, kvql.Error), match=NOTICED[planted]):
        asyncio.run(run.run((), 90))
