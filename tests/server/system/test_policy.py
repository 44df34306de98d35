"""A stamp holds until a setting that was read through it has another value."""

from __future__ import annotations

import time
from unittest.mock import Mock

import pytest
from kvql_server.executor import read_lag
from kvql_server.executor.prepared.fast_path import FastPath
from kvql_server.system.policy import Policy, PolicyStamp
from kvql_server.system.settings import Settings
from msgspec.structs import replace

from tests.folders import as_server
from tests.server.busy import BusyStore
from tests.server.engines.fake_disk import Disk
from tests.server.executor.stages import request_of


def reload(policy: Policy, **changes) -> None:
    policy.settings = replace(policy.settings, **changes)
    policy.renew()


def stamped() -> tuple[Policy, PolicyStamp]:
    policy = Policy(Settings(savepoints_max=5, conflict_retries_max=6))
    stamp = PolicyStamp(policy)
    assert (stamp.settings.savepoints_max, stamp.settings.conflict_retries_max) == (5, 6)
    return policy, stamp


def test_a_new_stamp_is_current_and_reusable():
    policy, stamp = stamped()
    assert stamp.version is policy.version
    assert stamp.is_reusable
    assert stamp.holds(policy)


def test_a_stamp_survives_a_change_to_a_setting_that_it_has_not_read():
    policy, stamp = stamped()
    reload(policy, expression_steps_max=15)
    assert stamp.version is not policy.version
    assert stamp.holds(policy)
    assert stamp.version is policy.version


def test_a_stamp_keeps_failing_after_a_change_to_any_setting_that_it_has_read():
    for change in ({"savepoints_max": 4}, {"savepoints_max": 7}, {"conflict_retries_max": 7}):
        policy, stamp = stamped()
        reload(policy, **change)
        assert not stamp.holds(policy)
        assert not stamp.holds(policy)


def test_a_stamp_does_not_hold_for_a_connection_with_other_settings():
    policy, stamp = stamped()
    assert not stamp.holds(Policy(replace(policy.settings, savepoints_max=7)))


def test_a_reload_during_the_check_is_noticed_by_the_next_check():
    policy = Policy(Settings(savepoints_max=5))
    stamp = PolicyStamp(policy)
    assert stamp.settings.savepoints_max == 5

    class Reloading:
        @property
        def savepoints_max(self):
            policy.settings = Settings(savepoints_max=7)
            policy.renew()
            return 5

    policy.settings = Reloading()
    policy.renew()
    assert stamp.holds(policy)
    assert not stamp.holds(policy)


@pytest.fixture
async def store():
    """An executor whose engine has a fast path."""
    store = BusyStore(engine=as_server("/store", files=Disk()))
    await store._whole(request_of("PUT a 1"))
    yield store
    await store.executor.engine.close()


async def test_the_version_changes_with_the_catalog_but_not_with_the_data(store):
    fast_path = store.executor.fast_path
    policy = store.executor.pipeline.policy

    async def is_renewed_by(text):
        before = policy.version
        await store._whole(request_of(text))
        assert fast_path.reader(time.monotonic()) is not None
        return policy.version is not before

    assert await is_renewed_by("GET a")  # the first reader
    for name in ("first", "second"):
        assert not await is_renewed_by("UPSERT a 2")
        assert await is_renewed_by(f"CREATE NAMESPACE {name}")
        assert not await is_renewed_by("GET a")

    fast_path._io = None  # as after the store has been reopened, when revisions say nothing about the old catalog
    assert await is_renewed_by("GET a")


@pytest.mark.parametrize("has_changed", [False, True])
def test_the_version_follows_the_catalog_of_a_store_that_servers_share(monkeypatch, has_changed):
    monkeypatch.setattr(read_lag, "is_fresh", lambda *_: True)
    monkeypatch.setattr(read_lag, "allowed_s", lambda *_: 1.0)
    policy = Policy(Settings())
    executor = Mock(**{"pipeline.policy": policy})
    fast_path = FastPath(executor)
    versions = []
    for revision in (4, 5 if has_changed else 4):
        executor.peers.in_memory().changed.return_value = revision
        assert fast_path.enter_lagging(Mock(account=Mock(pace=None)), "ann", ["t"], Mock()) is not None
        versions.append(policy.version)
    assert (versions[0] is not versions[1]) == has_changed
