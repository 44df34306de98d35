"""etcd goes back to a snapshot under running servers. ``tests/cluster/test_restore.py`` does this with a real one."""

from __future__ import annotations

import random
from contextlib import suppress

import pytest
from kvql_server.engines import base
from kvql_server.engines.base import Put
from kvql_server.engines.etcd.cluster import Cluster, put
from kvql_server.engines.etcd.leadership import LOG, REST, Leadership
from kvql_server.engines.hashtable import assembly
from kvql_server.engines.hashtable.follower import Follower
from kvql_server.system.clock import ManualClock

from tests.hash_tables import commit
from tests.repetitions import enough
from tests.server.engines.etcd.test_etcd import files, forget_leader, opened
from tests.server.engines.fake_etcd import FakeEtcd
from tests.server.engines.hashtable.test_follower import pairs
from tests.servers import wait_until


def write(engine, key, value):
    engine.sync(commit(engine, Put("a", key, value)))


def kill(etcd, engine):
    engine.lock.lost = "the test has ended it"
    engine._log.fail(OSError(engine.lock.lost))
    with suppress(base.EngineError):
        engine.close_now()
    forget_leader(etcd)


def stored(etcd):
    """Return the pairs that a server finds which starts now."""
    copy = FakeEtcd()
    copy.keys = {key: kv for key, kv in etcd.keys.items() if not kv.lease}
    engine = opened(copy)
    found = pairs(engine._store)
    engine.close_now()
    return found


def restore(etcd, snapshot):
    etcd.keys = {key: kv for key, kv in snapshot.items() if not kv.lease}


def check_takeover(etcd, follower):
    expected = stored(etcd)
    engine = assembly.with_checkpoints("store", follower=follower, clock=ManualClock())
    try:
        assert pairs(engine._store) == expected
        write(engine, "last", 1)
        assert stored(etcd) == pairs(engine._store)
    finally:
        engine.close_now()


@pytest.mark.guarantee("etcd")
@pytest.mark.parametrize("saves", [False, True], ids=["log", "checkpoint"])
@pytest.mark.parametrize("again", [0, 1, 2, 3], ids=["gone", "shorter", "as long", "longer"])
def test_a_standby_takes_over_the_restored_store(again, saves):
    """Both lives of the store have files with the same names, and records of the same size."""

    def live(value, count):
        engine = opened(etcd)
        for number in range(count):
            write(engine, f"k{number}", value)
        if saves:
            engine.checkpoint()
        kill(etcd, engine)

    etcd = FakeEtcd()
    live("first", 1)
    snapshot = dict(etcd.keys)
    live("lost", 2)
    follower = Follower(files(etcd), "store")
    follower.follow()
    restore(etcd, snapshot)
    if again:
        live("kept", again)
    check_takeover(etcd, follower)


@pytest.mark.guarantee("etcd")
@pytest.mark.parametrize("seed", range(enough(20, soak=400)))
def test_a_snapshot_of_any_moment(seed):
    """The snapshot is taken, and the standby looks, between any two writes to etcd."""

    def txn(request):
        snapshots.append(dict(etcd.keys))
        if choose.random() < looks:
            follower.follow()
        return FakeEtcd.txn(etcd, request)

    def live(value, steps):
        etcd.txn = txn
        engine = opened(etcd)
        for step in choose.choices(["write", "write", "checkpoint", "close", "kill"], k=steps):
            if step == "write":
                write(engine, f"k{choose.randrange(3)}", value)
            elif step == "checkpoint":
                engine.checkpoint()
            else:
                engine.close_now() if step == "close" else kill(etcd, engine)
                engine = opened(etcd)
        kill(etcd, engine)
        del etcd.txn

    etcd, choose, snapshots = FakeEtcd(), random.Random(seed), []
    follower = Follower(files(etcd), "store")
    looks = choose.choice([0.05, 0.5])
    live("lost", 6)
    restore(etcd, choose.choice(snapshots))
    looks = choose.choice([0, 0.2])
    if steps := choose.choice([0, 2, 6]):
        live("kept", steps)
    check_takeover(etcd, follower)


def test_a_standby_loads_again_only_after_a_restore():
    engine = opened(etcd := FakeEtcd())
    write(engine, "k", 1)
    snapshot = dict(etcd.keys)
    write(engine, "k", 2)
    follower = Follower(files(etcd), "store")
    follower.follow()
    loaded = follower.store
    engine.checkpoint()
    kill(etcd, engine)
    assert follower.follow() and follower.follow() and follower.store is loaded
    restore(etcd, snapshot)
    assert follower.follow() and pairs(follower.store)["a", "k"][0] == 1


def test_a_standby_that_starts_as_a_checkpoint_begins_misses_no_commit():
    engine = opened(etcd := FakeEtcd())
    write(engine, "k", 1)
    engine._wal.folder.new_segment()
    follower = Follower(files(etcd), "store")
    follower.follow()
    write(engine, "k", 2)  # still to the old file
    kill(etcd, engine)
    check_takeover(etcd, follower)


@pytest.mark.guarantee("etcd")
@pytest.mark.parametrize("lost", [LOG, REST])
@pytest.mark.parametrize("then", [LOG, REST, None])
def test_a_leader_whose_write_is_gone_stops(lost, then):
    etcd = FakeEtcd()
    leader = Leadership(Cluster([etcd.member()]), b"store/", "store", 60 if then else 1, lambda: None)
    try:
        for _ in range(9):
            leader.write(lost, put(b"k", b"kept"))
        snapshot = dict(etcd.keys)
        leader.write(lost, put(b"k", b"lost"))
        etcd.keys = snapshot
        with pytest.raises(OSError, match="etcd was restored"):
            leader.write(then, put(b"k", b"late")) if then else wait_until(leader.check)
        assert etcd.keys[b"k"].value == b"kept" and not leader.held_until
    finally:
        leader.release()


def test_a_leader_goes_on_if_the_snapshot_has_all_its_writes():
    engine = opened(etcd := FakeEtcd())
    write(engine, "k", 1)
    etcd.revision += 1000
    engine.lock._show_life()
    etcd.revision -= 1000
    write(engine, "k", 2)
    engine.checkpoint()
    engine.close_now()
    assert stored(etcd)["a", "k"][0] == 2
