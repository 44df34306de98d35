"""Record each change that fixed workloads make to the files of a store, to compare two versions of the engine.

Run ``python tests/server/engines/file_operations.py > FILE`` with the Python of each version, and compare the files.
The clock, the random numbers and the order of the threads are fixed. This file imports nothing else from ``tests``, so
it also runs with a release.
"""

from __future__ import annotations

import asyncio
import os
import random
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from zlib import crc32

import pytest
from kvql_server.engines import opening
from kvql_server.engines.base import Clear, Put, PutRun, Transaction, at_once
from kvql_server.engines.bulk import Bulk, SortedWrites
from kvql_server.engines.disk.log import Log
from kvql_server.engines.disk.os_files import OsFile, OsFiles
from kvql_server.engines.hashtable.lsm import output
from kvql_server.engines.threads import Threads
from kvql_server.engines.write_columns import WriteColumns
from kvql_server.system.clock import ManualClock
from kvql_server.system.temporary import Quota, TemporaryFile

KINDS = ("program", "two programs", "lone program", "server", "server without syncs")
HOUR_US = 3_600_000_000


@contextmanager
def recording(lines: list[str]) -> Iterator[None]:
    """Add a line for each change of a file, and make the engine repeatable."""

    def note(owner, name, describe, *, runs=True):
        original = getattr(owner, name)

        def noted(self, *arguments):
            lines.append(f"{name} {describe(self, *arguments)}".rstrip())
            return original(self, *arguments) if runs else None

        patch.setattr(owner, name, noted)

    def base(path):
        return os.path.basename(path)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "urandom", random.Random(0).randbytes)
        patch.setattr(output, "FILE_BYTES", 64 << 10)
        patch.setattr(Threads, "start", lambda _, job: job())
        patch.setattr(Log, "poke", Log.flush)
        patch.setattr(Log, "_start", lambda _: None)
        note(OsFile, "write_at", lambda file, data, at: f"{base(file._path)} {at} {len(data)} {crc32(data):08x}")
        note(OsFile, "allocate", lambda file, at, size: f"{base(file._path)} {at} {size}")
        note(OsFile, "truncate", lambda file, size: f"{base(file._path)} {size}")
        note(OsFile, "sync", lambda file: base(file._path), runs=False)
        note(OsFiles, "sync_folder", lambda *_: "", runs=False)
        note(OsFiles, "rename", lambda _, old, new: f"{base(old)} {base(new)}")
        note(OsFiles, "remove", lambda _, path: base(path))
        for files in (OsFiles, *OsFiles.__subclasses__()):
            if "create" in vars(files):
                note(files, "create", lambda _, path: base(path))
        yield


class Workload:
    """One store, and the engines of one kind that take turns at it."""

    def __init__(self, kind: str, folder: str, lines: list[str]) -> None:
        self.kind = kind
        self.folder = folder
        self.lines = lines
        self.clock = ManualClock()
        self.rng = random.Random(1)
        self.engines = []

    def open(self) -> None:
        for _ in range(2 if self.kind == "two programs" else 1):
            if self.kind in ("program", "two programs"):
                engine = opening.beside_others(self.folder, self.clock, read_only=False, wait_s=1)
            else:
                sync = "always" if self.kind == "server" else "checkpoint"
                engine = opening.in_folder(self.folder, self.clock, is_brief=self.kind == "lone program", sync=sync)
            self.engines.append(engine)
            self.declare(engine)

    def declare(self, engine) -> None:
        engine.keep_history("kept", HOUR_US, 1 << 30)
        engine.keep_history("plain", 0, 0)

    def close(self) -> None:
        while self.engines:
            self.engines.pop().close_now()

    @contextmanager
    def writer(self):
        self.engines.reverse()
        engine = self.engines[0]
        sharing = getattr(engine, "sharing", engine)  # in release 0.4.0, the engine itself has these methods
        with sharing.writing() if hasattr(sharing, "writing") else nullcontext():
            self.declare(engine)
            yield engine
            engine.flush()

    def tick(self, seconds: float, times: int = 1) -> None:
        for _ in range(times):
            self.clock.advance(seconds)
            self.engines[0].tick()

    async def commit(self, *writes) -> None:
        with self.writer() as engine:
            await engine.commit_many([Transaction((), writes, "ann")])

    def puts(self, namespace: str, count: int, size: int, expires_at: int | None = None) -> list[Put]:
        keys = sorted(self.rng.sample(range(2000), count))
        return [Put(namespace, f"k{key:04}", self.rng.randbytes(size), expires_at) for key in keys]

    async def small_commits(self) -> None:
        for number in range(120):
            await self.commit(*self.puts(("kept", "plain")[number % 2], 20, 2000))
            self.tick(1.5 if number % 10 == 9 else 0.1, times=2)

    async def load(self) -> None:
        for page in range(6):
            keys = [f"n{page}-{number:04}" for number in range(1500)]
            with self.writer() as engine:
                await engine.commit_puts(PutRun("kept", keys, [bytes(200)] * len(keys)))
            self.tick(0.1)
        self.tick(1.5, times=6)

    async def large_commit(self) -> None:
        async def pages():
            yield self.puts("plain", 600, 100)

        with self.writer() as engine:
            await engine.commit_large(Transaction((), ()), pages(), at_once)

    async def expiry(self) -> None:
        await self.commit(*self.puts("plain", 200, 50, self.clock.now() + 5_000_000))
        self.tick(3, times=4)

    async def bulk_commit(self) -> None:
        writes = self.puts("kept", 1000, 100)
        large = SortedWrites("kept", [WriteColumns.of([write.key for write in writes], writes)].__iter__)
        small = SortedWrites("plain", [WriteColumns.deleting(["k0001"])].__iter__, is_small=True)
        with self.writer() as engine:
            if engine.abilities.commits_bulk:
                snapshot = engine.snapshot()
                snapshot.close()
                about = Transaction((), ())
                bulk = Bulk(about, snapshot.revision, [large, small], lambda: TemporaryFile(Quota(2**62)))
                assert type(await engine.commit_bulk(bulk)) is int
        self.tick(0.1, times=3)

    async def reopening(self) -> None:
        await self.commit(*self.puts("kept", 50, 1000))
        self.close()
        self.open()

    async def ended_history(self) -> None:
        self.tick(400, times=3)
        await self.commit(*self.puts("kept", 50, 100))
        self.tick(3500)
        self.tick(1.5, times=40)

    async def truncation(self) -> None:
        await self.commit(Clear("plain"))
        self.tick(400)
        self.tick(1.5, times=10)

    async def vacuum(self) -> None:
        await self.commit(*self.puts("kept", 50, 100))
        await self.engines[0].vacuum(at_once)

    async def closing_late(self) -> None:
        await self.commit(*self.puts("kept", 300, 200))
        self.clock.advance(3 * 3600)

    async def run(self) -> None:
        self.open()
        for phase in (
            self.small_commits,
            self.load,
            self.large_commit,
            self.expiry,
            self.bulk_commit,
            self.reopening,
            self.ended_history,
            self.truncation,
            self.vacuum,
            self.closing_late,
        ):
            self.lines.append(f"# {self.kind}: {phase.__name__}")
            await phase()
        self.close()


def record(kind: str) -> list[str]:
    lines: list[str] = []
    with tempfile.TemporaryDirectory() as folder, recording(lines):
        asyncio.run(Workload(kind, os.path.join(folder, "store"), lines).run())
    return lines


if __name__ == "__main__":
    for chosen in sys.argv[1:] or KINDS:
        print("\n".join(record(chosen)))
