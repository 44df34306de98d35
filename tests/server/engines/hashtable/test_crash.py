"""After a power loss at any system call, all confirmed commits are there, and no commit is there in part."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import random
from collections.abc import AsyncIterator, Iterator
from functools import partial
from typing import Any

import pytest
from kvql_server.engines import base
from kvql_server.engines.base import Clear, Delete, Put, Transaction
from kvql_server.engines.disk import record
from kvql_server.engines.hashtable import HashTableEngine
from kvql_server.system.clock import ManualClock

from tests.folders import Opener, add_layer, merge, save
from tests.hash_tables import abandon, commit, ends, on_a_layer, state_of, step
from tests.openers import ALL, both_ways, only_checkpoints, seeds
from tests.repetitions import enough
from tests.server.engines.fake_disk import Disk, PowerLoss

State = dict[str, int]
KEYS = [f"k{n}" for n in range(12)]


class Run:
    """Makes random commits on a disk that can fail at any call, and remembers the state at each revision."""

    def __init__(
        self, open_folder: Opener, disk: Disk, rng: random.Random, clock: ManualClock, states: dict[int, State]
    ) -> None:
        self.open_folder = open_folder
        self.disk = disk
        self.rng = rng
        self.clock = clock
        self.states = states
        self.confirmed = 0
        self.engine: HashTableEngine | None = None

    def go(self, steps: int) -> None:
        engine = self.engine = self.open_folder("/store", clock=self.clock, files=self.disk)
        revision = engine.status()["revision"]
        assert revision in self.states, f"revision {revision} was never made"
        assert state_of(engine) == self.states[revision], f"revision {revision} is not as it was"
        assert revision >= self.confirmed, f"{self.confirmed} was confirmed, {revision} is there"
        for later in [r for r in self.states if r > revision]:
            del self.states[later]
        self.confirmed = revision
        state = dict(self.states[revision])
        for _ in range(steps):
            self.one(engine, state)
        if self.rng.random() < 0.3:
            engine.close_now()

    def one(self, engine: HashTableEngine, state: State) -> None:
        what = self.rng.random()
        if what < 0.02:
            engine.checkpoint()
            return
        if what < 0.1:
            with contextlib.suppress(OSError):  # as in upkeep
                add_layer(engine)
            return
        transactions = [self.transaction(state) for _ in range(self.rng.choice([1, 1, 1, 5]))]
        base_revision = engine.status()["revision"]
        model, after = dict(state), []
        for transaction in transactions:
            for write in transaction.writes:
                if isinstance(write, Put):
                    model[write.key] = write.value
                elif isinstance(write, Delete):
                    model.pop(write.key, None)
                else:
                    model.clear()
            after.append(dict(model))
        for number, outcome in enumerate(after, base_revision + 1):
            self.states[number] = outcome
        outcomes = step(engine.commit_many(transactions))
        state.clear()
        state.update(model)
        if self.rng.random() < 0.7:
            engine.sync(outcomes[-1])
            self.confirmed = outcomes[-1]

    def transaction(self, state: State) -> Transaction:
        size = self.rng.choice([1, 1, 3, 40])
        writes: list[Any] = []
        for _ in range(size):
            key = self.rng.choice(KEYS)
            roll = self.rng.random()
            if roll < 0.75:
                writes.append(Put("a", key, self.rng.randrange(10**6)))
            elif roll < 0.97:
                writes.append(Delete("a", key))
            else:
                writes.append(Clear("a"))
        return Transaction((), writes, "ann")


def lives(open_folder: Opener, seed: int, count: int) -> Iterator[tuple[Disk, dict[int, State], int]]:
    """Open, use and crash a store ``count`` times.

    Yields the disk, the states by revision, and the last confirmed revision each time.
    """
    rng = random.Random(seed)
    disk, confirmed = Disk(), 0
    states: dict[int, State] = {0: {}}
    for _ in range(count):
        run = Run(open_folder, disk, rng, ManualClock(), states)
        run.confirmed = confirmed
        disk.die_at(disk.calls + rng.randrange(400))
        with contextlib.suppress(PowerLoss):
            run.go(rng.randrange(60))
        confirmed = run.confirmed
        if run.engine is not None:
            abandon(run.engine)
        disk = disk.crashed(rng) if rng.random() < 0.5 else disk.killed()
        yield disk, states, confirmed


@pytest.mark.guarantee("atomicity")
@seeds(150, quick=3, openers=ALL)
def test_power_loss(open_folder: Opener, seed: int) -> None:
    assert len(list(lives(open_folder, seed, 6))) == 6


@pytest.mark.guarantee("disk-errors")
@seeds(enough(15, soak=40), quick=3, openers=ALL)
def test_any_call_may_fail(open_folder: Opener, seed: int) -> None:
    """Let one call fail with EIO, ENOSPC or a short write.

    The commit must be refused, or its outcome unknown. The next opening must have everything that was confirmed.
    """
    rng = random.Random(1000 + seed)
    disk, states, confirmed = Disk(), {0: {}}, 0
    for _ in range(6):
        run = Run(open_folder, disk, rng, ManualClock(), states)
        run.confirmed = confirmed
        fails_at = disk.calls + rng.randrange(250)
        code = rng.choice([errno.EIO, errno.ENOSPC])

        def fail(name: str, path: str, fails_at: int = fails_at, code: int = code, disk: Disk = disk) -> int | None:
            if disk.calls == fails_at:
                if name == "write" and rng.random() < 0.5:
                    return 7
                raise OSError(code, "injected")
            return None

        disk.on_call = fail
        with contextlib.suppress(base.EngineError):
            run.go(60)
        confirmed = run.confirmed
        if run.engine is not None:
            abandon(run.engine)
        disk = disk.crashed(rng) if rng.random() < 0.5 else disk.killed()


@pytest.mark.guarantee("full-disk")
@both_ways
def test_commits_fail_while_the_disk_is_full_and_work_again_afterwards(open_folder: Opener) -> None:
    disk = Disk()
    engine = open_folder("/store", files=disk)
    (revision,) = step(engine.commit_many([Transaction((), [Put("a", "k", 1)])]))
    engine.sync(revision)
    full = True

    def fail(name: str, path: str) -> None:
        if full and name == "allocate":
            raise OSError(errno.ENOSPC, "no space left on device")

    disk.on_call = fail
    big = Transaction((), [Put("a", "big", "x" * (2 << 20))])
    for _ in range(2):
        with pytest.raises(base.StoreFull, match="no space left"):
            step(engine.commit_many([Transaction((), [Put("a", "k", 2)]), big]))
    assert state_of(engine) == {"k": 1} and engine.failed is None
    full = False
    outcomes = step(engine.commit_many([big]))
    engine.sync(outcomes[0])
    engine.close_now()
    again = open_folder("/store", files=disk.killed())
    assert set(state_of(again)) == {"k", "big"} and not again.warnings
    again.close_now()


@both_ways
@pytest.mark.parametrize("mode", ["always", "interval", "checkpoint"])
def test_a_commit_fails_if_the_disk_cannot_reserve_space(open_folder: Opener, mode: Any) -> None:
    disk = Disk()
    engine = open_folder("/store", files=disk, sync=mode)
    engine._log.segment.allocated = engine._log.segment.end
    disk.fail("allocate", OSError(errno.EIO, "input/output error"))
    with pytest.raises(base.StoreFull, match="no space could be reserved for the log: input/output error"):
        step(engine.commit_many([Transaction((), [Put("a", "k", 1)])]))
    disk.heal()
    engine.sync(step(engine.commit_many([Transaction((), [Put("a", "k", 1)])]))[0])
    engine.close_now()


@pytest.mark.guarantee("commit-order")
@seeds(10, quick=4)
@pytest.mark.parametrize("mode", ["interval", "checkpoint"])
def test_a_revision_is_never_used_twice(open_folder: Opener, mode: Any, seed: int) -> None:
    rng = random.Random(seed)
    disk, seen = Disk(), set[int]()
    for _ in range(5):
        engine = open_folder("/store", files=disk, sync=mode)
        for n in range(rng.randrange(20)):
            (revision,) = step(engine.commit_many([Transaction((), [Put("a", f"k{n}", n)])]))
            assert revision not in seen
            seen.add(revision)
            if rng.random() < 0.1:
                engine.checkpoint()
        if rng.random() < 0.3:
            engine.close_now()
            continue
        abandon(engine)
        disk = disk.crashed(rng)


@pytest.mark.guarantee("commit-order")
@both_ways
def test_an_opening_without_commits_reuses_no_revision(open_folder: Opener) -> None:
    """A crash makes an opening skip revisions. If that opening commits nothing, only its closing records the skip."""
    disk = Disk()
    engine = open_folder("/store", files=disk, sync="interval")
    for n in range(10):
        (given_out,) = step(engine.commit_many([Transaction((), [Put("a", f"k{n}", n)])]))
        if n == 4:
            engine._log.flush()
    abandon(engine)
    disk = disk.killed()
    for _ in range(3):
        engine = open_folder("/store", files=disk)
        assert len(state_of(engine)) == 5 and engine.snapshot().revision > given_out
        engine.close_now()
        disk = disk.killed()


@pytest.mark.guarantee("durability")
@seeds(enough(8, soak=20), quick=4)
def test_pairs_read_after_a_kill_survive_a_power_loss(open_folder: Opener, seed: int) -> None:
    """The process dies between write and sync. The next one must sync what it reads before it serves it."""
    disk = Disk()
    engine = open_folder("/store", files=disk)
    (revision,) = step(engine.commit_many([Transaction((), [Put("a", "k", 1)])]))
    disk.fail("sync", PowerLoss())
    with pytest.raises(PowerLoss):
        engine.sync(revision)
    abandon(engine)
    disk = disk.killed()
    engine = open_folder("/store", files=disk)
    assert state_of(engine) == {"k": 1}
    abandon(engine)
    engine = open_folder("/store", files=disk.crashed(random.Random(seed)))
    assert state_of(engine) == {"k": 1}
    abandon(engine)


@pytest.mark.guarantee("crash-recovery")
@both_ways
def test_the_first_sector_of_a_write_may_be_lost(open_folder: Opener) -> None:
    """If a write begins near the end of a sector, a lost sector leaves fewer zeros than a record's header has bytes."""
    disk = Disk()
    engine = open_folder("/store", files=disk)
    segment = engine._log.segment
    size = 0
    while segment.end % 512 < 512 - 20:
        size += 1
        (revision,) = step(engine.commit_many([Transaction((), [Put("a", "k", "x" * (size % 97))])]))
        engine.sync(revision)
    confirmed, start = state_of(engine), segment.end
    step(engine.commit_many([Transaction((), [Put("a", f"k{n}", n)]) for n in range(5)]))
    engine._log.flush(sync=False)
    abandon(engine)
    (inode,) = (inode for path, inode in disk.names_now.items() if path == segment.path)
    boundary = start - start % 512 + 512
    assert 0 < boundary - start <= 20
    inode.data[start:boundary] = bytes(boundary - start)
    again = open_folder("/store", files=disk.killed())
    assert state_of(again) == confirmed and again.warnings
    again.close_now()


@pytest.mark.guarantee("crash-recovery")
@both_ways
def test_a_value_that_looks_like_a_record_in_a_torn_write(open_folder: Opener) -> None:
    """The fake record claims that everything before it was durable. Users must not be able to block a start like
    that."""
    disk = Disk()
    engine = on_a_layer(open_folder("/store", files=disk))
    forged, _ = record.frame(record.COMMIT, 1, 0, 2**62, 2**62 - 1, 0, b"")
    step(engine.commit_many([Transaction((), [Put("a", "k", b"x" * 1000 + forged)])]))
    engine._log.flush(sync=False)
    abandon(engine)
    disk.names_now[engine._log.segment.path].data[512:1024] = bytes(512)
    again = open_folder("/store", files=disk.killed())
    assert state_of(again) == {} and again.warnings
    again.close_now()


@both_ways
@pytest.mark.parametrize("value", [bytes(n) for n in (255, 256, 257, 512, 5000)] + [
    bytes(256) + b"\xff", bytes(255) + b"\xff", b"KVQ", b"KVQr", b"KVQ\xffr", b"KVQr" + bytes(300) + b"\xffKVQ\xff",
    "KVQr",
])  # fmt: skip
def test_values_that_look_like_records_or_lost_sectors_are_kept(open_folder: Opener, value: bytes | str) -> None:
    writes = [Put("a", "k", value), Put("a", "l", b"")]

    async def pages() -> AsyncIterator[list[Put]]:
        for write in writes:
            yield [write]

    for how in ("run", "large", "small"):
        disk = Disk()
        engine = open_folder("/store", files=disk)
        if how == "run":
            step(engine.commit_puts(base.PutRun("a", ["k", "l"], [value, b""])))
        elif how == "large":
            asyncio.run(engine.commit_large(Transaction((), ()), pages(), partial(asyncio.sleep, 0)))
        else:
            step(engine.commit_many([Transaction((), writes)]))
        engine._log.flush()
        assert bytes(512) not in bytes(disk.names_now[engine._log.segment.path].data[: engine._log.segment.end])
        engine.close_now()
        again = open_folder("/store", files=disk.killed())
        assert state_of(again) == {"k": value, "l": b""}
        again.close_now()


@pytest.mark.guarantee("crash-recovery")
@both_ways
@pytest.mark.parametrize("mode", ["interval", "checkpoint"])
def test_a_power_loss_while_the_store_is_closed(open_folder: Opener, mode: Any) -> None:
    """The closing record must not call commits durable that are synced together with it."""
    disk = Disk()
    engine = open_folder("/store", files=disk, sync=mode)
    for n in range(10):
        step(engine.commit_many([Transaction((), [Put("a", f"k{n}", "x" * 300)])]))
    disk.fail("sync", PowerLoss())
    with pytest.raises(PowerLoss):
        engine.close_now()
    (inode,) = (inode for path, inode in disk.names_now.items() if path == engine._log.segment.path)
    inode.data[1024:1536] = bytes(512)
    again = open_folder("/store", files=disk.killed())
    assert 0 < len(state_of(again)) < 10
    again.close_now()


@pytest.mark.guarantee("crash-recovery")
@both_ways
@pytest.mark.parametrize("then", ["always", "interval"])
def test_a_torn_write_after_skipped_revisions(open_folder: Opener, then: Any) -> None:
    """The first records after skipped revisions call revisions durable that no record has."""
    disk = Disk()
    engine = open_folder("/store", files=disk, sync="interval")
    step(engine.commit_many([Transaction((), [Put("a", "k", 1)])]))
    engine._log.flush()
    abandon(engine)
    engine = open_folder("/store", files=disk.killed(), sync=then)
    step(engine.commit_many([Transaction((), [Put("a", f"k{n}", "x" * 300)]) for n in range(10)]))
    engine._log.flush(sync=False)
    abandon(engine)
    (inode,) = (inode for path, inode in disk.names_now.items() if path == engine._log.segment.path)
    # restore the first sector; where space was reserved, it was synced with that
    start = record.SEGMENT_HEADER_BYTES if then == "always" else ends(bytes(inode.data))[0]
    inode.data[start:512] = bytes(512 - start)
    again = open_folder("/store", files=disk.killed(), sync=then)
    assert state_of(again) == {"k": 1}
    again.close_now()


@pytest.mark.guarantee("durability")
@only_checkpoints
def test_a_checkpoint_is_read_back(open_folder: Opener) -> None:
    """The disk stores other bytes than it was given. The old checkpoint and the log must stay."""
    disk = Disk()
    engine = open_folder("/store", files=disk)
    (revision,) = step(engine.commit_many([Transaction((), [Put("a", "k", 1)])]))
    engine.sync(revision)

    def lie(name: str, path: str) -> None:
        if name == "sync" and path.endswith(".kvc.tmp"):
            disk.names_now[path].data[50] ^= 1

    disk.on_call = lie
    with pytest.raises(
        base.EngineError, match=r"the checkpoint failed, but no data was lost: .*\.kvc\.tmp is damaged at offset"
    ):
        engine.checkpoint()
    abandon(engine)
    again = open_folder("/store", files=disk.killed())
    assert state_of(again) == {"k": 1}
    again.close_now()


@pytest.mark.guarantee("durability")
@both_ways
@pytest.mark.parametrize("job", ["save", "merge"])
def test_a_layer_is_read_back(open_folder: Opener, job: str) -> None:
    """The disk stores other bytes than it was given. The old layers and the log must stay."""
    disk = Disk()
    engine = open_folder("/store", files=disk)
    for number in range(4):
        commit(engine, *[Put("a", f"k{n}", n) for n in range(number + 1)])
        save(engine)
    commit(engine, Put("a", "k4", 4))
    before = set(disk.names_now)

    def lie(name: str, path: str) -> None:
        if name == "sync" and path.endswith(".kvt"):
            disk.names_now[path].data[50] ^= 1

    disk.on_call = lie
    with pytest.raises(
        base.Corrupted, match=r"\.kvt is damaged at offset 0: the data read back differs from the data written"
    ):
        {"save": save, "merge": merge}[job](engine)
    assert before <= set(disk.names_now)
    assert sum(path.endswith(".kvt") for path in disk.names_now) == 4
    abandon(engine)
    again = open_folder("/store", files=disk.killed())
    assert state_of(again) == {f"k{number}": number for number in range(5)}
    again.close_now()


@pytest.mark.guarantee("corruption")
@both_ways
def test_the_copy_of_a_damaged_end_is_durable(open_folder: Opener) -> None:
    disk = Disk()
    engine = open_folder("/store", files=disk)
    for n in range(2):
        (revision,) = step(engine.commit_many([Transaction((), [Put("a", "k", n)])]))
        engine.sync(revision)
    abandon(engine)
    path = engine._log.segment.path
    disk.names_now[path].data[engine._log.segment.end - 10 :] = b"!" * 10
    torn = bytes(disk.names_now[path].data)

    def die(name: str, path: str) -> None:
        if name == "truncate":
            raise PowerLoss

    disk.killed().on_call = die
    with pytest.raises(PowerLoss):
        open_folder("/store", files=disk)
    assert disk.names_durable[path + ".broken"].durable == torn
