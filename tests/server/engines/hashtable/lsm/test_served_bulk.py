"""A server's engine writes a bulk commit while other commits go on."""

import asyncio
import errno
import random
import threading
import weakref

import pytest
from kvql_server.engines import base, python_gc_tuning
from kvql_server.engines.base import Delete, Put, Transaction
from kvql_server.engines.bulk import Bulk, SortedWrites
from kvql_server.engines.column_cache.segments import Cache
from kvql_server.engines.disk import log
from kvql_server.engines.hashtable.lsm.columns import PartRows
from kvql_server.engines.hashtable.lsm.levels import slices_of
from kvql_server.engines.index_entries import Definition, Search, entries_of
from kvql_server.engines.interests import Interest
from kvql_server.engines.write_columns import WriteColumns
from kvql_server.system.clock import ManualClock
from kvql_server.system.temporary import Quota, TemporaryFile
from kvql_server.tools.verify.check_store import examine

from tests.folders import add_layer, as_server
from tests.hash_tables import commit
from tests.machine import Machine
from tests.server.engines.fake_disk import MUTATING, Disk
from tests.server.engines.layers import tiny_layers

KEYS = [f"k{number:02}" for number in range(30)]
UNIQUE = Definition("unique", True, lambda _, value: f"n{value}", "unique", str, form="number")
BEFORE = dict(zip(KEYS[:20], range(20), strict=True))
AFTER = dict(zip(KEYS[1:], range(101, 130), strict=True))
HOUR_US = 3_600_000_000


@pytest.fixture(autouse=True)
def _tiny(monkeypatch):
    tiny_layers(monkeypatch, pairs=8)
    monkeypatch.setattr(log, "ALLOCATE_MIN", 1024)


def opened(disk, clock, sync="always"):
    engine = as_server("/store", files=disk, clock=clock, sync=sync)
    engine.indexes.declare("a", [UNIQUE])
    return engine


def filled(disk, clock, sync="always"):
    engine = opened(disk, clock, sync)
    commit(engine, *[Put("a", *pair) for pair in BEFORE.items()])
    engine.flush()
    return engine


async def commit_bulk(engine, meanwhile, guards=(), expires_at=None):
    """Change ``a``, and add a pair to ``b``. Call ``meanwhile`` while the worker is in the middle of it."""
    writes = [Delete("a", KEYS[0]), *[Put("a", *pair, expires_at) for pair in AFTER.items()]]

    def pages():
        assert threading.current_thread() is not threading.main_thread()
        yield WriteColumns.of(KEYS[:15], writes[:15])
        engine._store.threads.inside(meanwhile)
        yield WriteColumns.of(KEYS[15:], writes[15:])

    small = SortedWrites("b", [WriteColumns.of(["done"], [Put("b", "done", 1)])].__iter__, is_small=True)
    namespaces = [SortedWrites("a", pages), small]
    about = Transaction(guards, (), "ann")
    return await engine.commit_bulk(
        Bulk(about, engine._store.revision, namespaces, lambda: TemporaryFile(Quota(2**62)))
    )


async def values(snapshot, namespace="a"):
    found = {key: entry.value async for page in snapshot.scan(namespace) for key, entry in page}
    snapshot.close()
    return found


@pytest.mark.parametrize("sync", ["always", "checkpoint"])
async def test_it_gets_its_revision_and_time_at_the_end(sync):
    disk, clock = Disk(), ManualClock()
    engine = filled(disk, clock, sync)
    old = engine.snapshot()
    watching = asyncio.ensure_future(anext(engine.watch("a", old.revision, Interest(["k05"]))))

    def meanwhile():
        clock.advance_to(clock.now() + 1000)
        commit(engine, Put("b", "other", 2))

    revision = await commit_bulk(engine, meanwhile, expires_at=clock.now() + HOUR_US)
    now = clock.now()
    assert revision == old.revision + 2 == (await watching).revision
    assert isinstance((await engine.commit_many([Transaction((), [Put("a", "twin", 105)])]))[0], base.Duplicate)
    commit(engine, Put("b", "later", 3))
    assert await values(old) == BEFORE
    for upkeep in (lambda _: None, add_layer, type(engine).checkpoint, add_layer):
        snapshot = engine.snapshot()
        changed, new = await snapshot.get_many("a", ["k05", "k25"])
        assert (changed.revision, changed.version, changed.updated_at, changed.updated_by) == (revision, 2, now, "ann")
        assert (new.revision, new.version, new.created_at) == (revision, 1, now)
        assert (await snapshot.find("a", Search("unique", (entries_of("n105"),), 9))).keys == ["k05"]
        assert await values(snapshot) == AFTER
        assert await values(engine.snapshot(revision - 1)) == BEFORE
        assert await values(engine.snapshot(), "b") == {"done": 1, "other": 2, "later": 3}
        upkeep(engine)
        engine.close_now()
        assert not examine(disk, "/store").findings
        engine = opened(disk, clock, sync)
    engine.close_now()


async def test_its_time_under_a_wrong_clock_advances_nothing():
    disk, machine = Disk(), Machine()
    clock = machine.clock()
    clock.follow_pauses()  # as in the first minute of a server that starts after the jump
    engine = filled(disk, clock)
    machine.wrong_s = 8 * 3600
    await commit_bulk(engine, lambda: None)
    assert engine._store.current("a", KEYS[1]).updated_at == machine.true + 8 * HOUR_US
    engine.close_now()
    machine.wrong_s = 0
    clock = machine.clock()
    engine = opened(disk, clock)
    assert (clock.now(), engine.last_commit_time) == (machine.true, machine.true + 8 * HOUR_US)
    assert (await engine.find_oldest("a"))[0] == 0
    engine.close_now()


async def test_scans_on_columns_see_its_revision():
    """The revision of a row tells which columns its table had."""
    engine = filled(Disk(), ManualClock())
    revision = await commit_bulk(engine, lambda: commit(engine, Put("b", "other", 2)))
    segments = [PartRows(one, Cache()) for one in slices_of(engine._saver.stack.parts("a"))]
    assert {number for one in segments for number in one.numbers("revision").tolist()} == {revision}
    engine.close_now()


async def test_expiry_waits_for_it():
    clock = ManualClock()
    engine = filled(Disk(), clock)
    commit(engine, Put("a", "short", 77, clock.now() + 10))

    def meanwhile():
        clock.advance_to(clock.now() + 1000)
        engine.expire_due()

    assert type(await commit_bulk(engine, meanwhile, expires_at=clock.now() + 500)) is int
    while engine.expire_due():
        pass
    assert engine.size("a")[0] == 0
    engine.close_now()


@pytest.mark.parametrize(("namespace", "kind"), [("a", type(None)), ("c", base.Conflict)])
async def test_it_leaves_nothing_if_another_commit_is_in_its_way(namespace, kind):
    engine = filled(Disk(), ManualClock())
    outcome = await commit_bulk(engine, lambda: commit(engine, Put(namespace, "k00", 0)), [base.Absent("c", "k00")])
    assert type(outcome) is kind
    assert await values(engine.snapshot()) == BEFORE
    assert not engine._saver.unlisted()
    engine.close_now()


@pytest.mark.parametrize(
    ("earlier", "write", "kind"),
    [
        ([], Put("a", "k05", 105), int),
        ([Put("a", "new", 99), Delete("a", "new")], Put("a", "k05", 105), base.Conflict),
        ([Put("a", "new", 99)], Delete("a", "new"), base.Conflict),
        ([], Put("a", "new", 105), base.Conflict),
    ],
)
async def test_an_open_transaction_can_still_rely_on_a_missing_key(earlier, write, kind):
    engine = filled(Disk(), ManualClock())
    snapshot = engine.snapshot()
    for one in earlier:
        commit(engine, one)
    writes = SortedWrites("a", [WriteColumns.of([write.key], [write])].__iter__)
    bulk = Bulk(Transaction((), (), "ann"), engine._store.revision, [writes], lambda: TemporaryFile(Quota(2**62)))
    assert type(await engine.commit_bulk(bulk)) is int
    snapshot.close()
    guard = base.Absent("a", "new", since=snapshot.revision)
    [outcome] = await engine.commit_many([Transaction([guard], [Put("a", "new", 1000)])])
    assert type(outcome) is kind
    engine.close_now()


async def test_it_can_be_cancelled():
    engine = filled(Disk(), ManualClock())
    task = asyncio.ensure_future(commit_bulk(engine, lambda: task.cancel()))
    with pytest.raises(asyncio.CancelledError):
        await task
    assert await values(engine.snapshot()) == BEFORE
    assert not engine._saver.unlisted()
    assert type(await commit_bulk(engine, lambda: None)) is int
    engine.close_now()


@pytest.mark.parametrize("failure", ["save", "write", "call", "cancellation"])
async def test_a_failure_keeps_no_replaced_layer_open(failure):
    """A deleted file takes disk space until it is closed, and a server collects old cycles only every ten minutes."""
    disk = Disk()
    engine = filled(disk, ManualClock())
    engine.checkpoint()
    commit(engine, Put("b", "unsaved", 1))
    layers = weakref.WeakSet(engine._saver.stack.layers)

    def refuse_layers(name, path):
        if name == "write" and path.endswith(".kvt"):
            raise OSError(errno.ENOSPC, "No space left on device")

    def meanwhile():
        disk.on_call = refuse_layers
        if failure == "call":
            raise OSError(errno.ENOSPC, "No space left on device")
        if failure == "cancellation":
            task.cancel()

    async def attempt():
        with pytest.raises((base.StoreFull, asyncio.CancelledError)):
            await commit_bulk(engine, meanwhile)

    if failure == "save":
        disk.on_call = refuse_layers
    with python_gc_tuning.without_collector():
        task = asyncio.ensure_future(attempt())
        await task
        disk.heal()
        commit(engine, *[Delete("a", key) for key in BEFORE])
        engine.checkpoint()
        engine.tick()
        assert not layers
    engine.close_now()


async def recovered(disk, clock):
    """Return whether the store on a disk has the bulk commit. It must have all of it or nothing."""
    engine = opened(disk, clock)
    is_done = "done" in await values(engine.snapshot(), "b")
    assert await values(engine.snapshot()) == (AFTER if is_done else BEFORE)
    engine.close_now()
    assert not examine(disk, "/store").findings
    return is_done


@pytest.mark.guarantee("atomicity")
@pytest.mark.long
@pytest.mark.parametrize("sync", ["always", "checkpoint"])
async def test_it_is_whole_or_missing_after_a_crash_at_each_change_of_the_disk(sync):
    disk, clock, choices = Disk(), ManualClock(), random.Random(1)
    engine = filled(disk, clock, sync)
    photos = []
    disk.on_call = lambda name, _: photos.append(disk.photo()) if name in MUTATING else None
    await commit_bulk(engine, lambda: commit(engine, Put("b", "other", 2)))
    disk.heal()
    assert all([await recovered(disk.crashed(choices), clock) for _ in range(10)])
    found = {await recovered(state, clock) for photo in photos for state in (photo.crashed(choices), photo)}
    assert found == {False, True}
    engine.close_now()


@pytest.mark.guarantee("atomicity")
@pytest.mark.long
@pytest.mark.parametrize("first", range(0, 90, 3))
async def test_a_full_disk_fails_only_this_commit(first):
    disk, clock = Disk(), ManualClock()
    engine = filled(disk, clock)
    calls = []

    def fill(name, path):
        if name in ("create", "write"):
            calls.append(path)
            if len(calls) > first:
                raise OSError(errno.ENOSPC, "No space left on device")

    disk.on_call = fill
    try:
        is_done = type(await commit_bulk(engine, lambda: None)) is int
    except base.StoreFull:
        is_done = False
    disk.heal()
    commit(engine, Put("b", "later", 3))
    assert await values(engine.snapshot()) == (AFTER if is_done else BEFORE)
    engine.close_now()
    assert await recovered(disk, clock) == is_done
