"""A store of an older format stays whole if its conversion is killed, loses power, or finds the disk full."""

from __future__ import annotations

import errno
import itertools
import os
import random
from contextlib import suppress
from typing import Any

import pytest
from kvql_server.engines import base, formats
from kvql_server.engines.disk import manifest
from kvql_server.system.clock import ManualClock
from kvql_server.tools.verify.check_store import examine

from kvql.support.stepping import step
from tests.folders import Opener, as_server, merge, save
from tests.openers import BOTH, both_ways
from tests.repetitions import enough
from tests.server.engines.fake_disk import MUTATING, Disk
from tests.server.engines.workload import FOLDER
from tests.stores.make import HERE

pytestmark = [pytest.mark.long, pytest.mark.parametrize("name", ["format-6", "format-10"])]
FOREVER = 2**60


def old_disk(name: str) -> Disk:
    return Disk.holding({f"{FOLDER}/{path.name}": path.read_bytes() for path in (HERE / name / "store").iterdir()})


def opened(open_folder: Opener, disk: Disk) -> Any:
    engine = open_folder(FOLDER, clock=ManualClock(), files=disk)
    for namespace in engine._store.tables.keys() - {base.SYSTEM_NAMESPACE}:
        engine.keep_history(namespace, FOREVER, FOREVER)
    return engine


async def content(engine: Any) -> list[Any]:
    """Return all pairs, and all their earlier states."""
    found: list[Any] = []
    snapshot = engine.snapshot()
    for namespace in sorted(engine._store.tables):
        for read in [snapshot.scan] if namespace == base.SYSTEM_NAMESPACE else [snapshot.scan, snapshot.history]:
            async for page in read(namespace):
                found += [(namespace, key, one.revision, getattr(one, "value", None)) for key, one in page]
    snapshot.close()
    return found


def convert(open_folder: Opener, disk: Disk) -> list[Any]:
    """Convert the store, and return its content, which this must not change."""
    engine = opened(open_folder, disk)
    try:
        before = step(content(engine))
        save(engine)
        while merge(engine):
            pass
        assert step(content(engine)) == before
        assert not any(layer.is_old for layer in engine._saver.stack.layers)
    finally:
        engine.close_now()
    found = manifest.read(disk, FOLDER)
    assert (found.format, found.checkpoint) == (formats.FOLDER, None) and found.history
    return before


def check(open_folder: Opener, disk: Disk, expected: list[Any]) -> None:
    assert convert(open_folder, disk) == expected
    assert examine(disk, FOLDER).findings == []


@pytest.mark.parametrize("open_folder", enough([as_server], soak=BOTH))
def test_a_conversion_is_interrupted_at_each_step(open_folder: Opener, name: str) -> None:
    disk, photos, rng = old_disk(name), list[Disk](), random.Random(0)
    disk.on_call = lambda call, _: photos.append(disk.photo()) if call in MUTATING else None
    expected = convert(open_folder, disk)
    assert {-5, 6, 7} <= {value for _, key, _, value in expected if key == "int"}
    assert len(photos) > 20
    for killed in photos:
        check(open_folder, killed.crashed(rng), expected)
        check(open_folder, killed, expected)


def fill_after(disk: Disk, writes: int) -> list[str]:
    """Let the disk be full after so many writes. The returned list gets the paths of the refused ones."""
    calls, refused = itertools.count(), list[str]()

    def refuse(call: str, path: str) -> None:
        if call in ("write", "allocate") and next(calls) >= writes:
            refused.append(path)
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    disk.on_call = refuse
    return refused


@both_ways
def test_the_disk_is_full_at_each_step(open_folder: Opener, name: str) -> None:
    expected = convert(open_folder, old_disk(name))
    for writes in itertools.count():
        disk = old_disk(name)
        refused = fill_after(disk, writes)
        with suppress(OSError, base.EngineError):
            convert(open_folder, disk)
        if not refused:
            break
        check(open_folder, disk.killed(), expected)
    assert writes > 5
