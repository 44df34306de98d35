"""A sample of ``make soak ONLY=network``, with short timers."""

import pytest

from tests import needs
from tests.checkout import ROOT
from tests.network import run, table
from tests.network.failures import DISTURBANCES
from tools import shards


def _need_hosts():
    if not run.may_make_hosts():
        pytest.skip(run.MISSING)
    if not run.has_programs():
        needs.missing(run.MISSING)


def test_the_manual_prints_the_table():
    page = (ROOT / "docs/internals/testing.md").read_text("utf-8")
    assert f"\n\n{table.markdown()}\n" in page, "paste the output of: python -m tests.network.table"


@pytest.mark.guarantee("rollback")
@pytest.mark.long
@pytest.mark.timeout(2 * run.SCENE_S)
def test_a_sample_on_separate_hosts():
    _need_hosts()
    sample = ["vanished clients", "forgotten connection", "kill behind nginx", "other clients"]
    assert run.failed_scenes(sample, "--short") == []


@pytest.mark.guarantee("retries")
@pytest.mark.long
@pytest.mark.timeout(2 * run.SCENE_S)
def test_a_slow_link_and_a_short_outage_end_no_connection():
    _need_hosts()
    assert run.failed_scenes(list(DISTURBANCES)) == []


@pytest.mark.guarantee("stale-reads")
@pytest.mark.long
@pytest.mark.timeout(2 * run.SCENE_S)
def test_no_read_is_older_than_max_read_lag():
    _need_hosts()
    if not shards.is_installed():
        needs.missing(shards.MISSING)
    assert run.failed_scenes(["stale reads"]) == []
