"""A failing or full disk under a real server: the client's error, the server's log and its exit code.

strace makes system calls of the server fail. Its option ``-D`` keeps the server as the process that was started. strace
counts calls for each thread. The log has its own thread, whose first syncs belong to the start of the server.
"""

from __future__ import annotations

import asyncio
import errno
import os
import subprocess
import sys
import threading
from collections.abc import AsyncIterator, Iterator
from itertools import count
from pathlib import Path
from typing import Any

import pytest
from kvql_server.catalog.tokens import Tokens
from kvql_server.engines.base import Put, Transaction
from kvql_server.executor import Executor
from kvql_server.frontends.grpc import Service, calls
from kvql_server.system import exits

import kvql
from kvql.transport import repeats
from kvql.v1 import kvql_pb2 as pb
from tests.folders import as_server
from tests.hash_tables import on_a_layer
from tests.server.engines.fake_disk import Disk
from tests.server.engines.steps import HAS_STRACE, NO_STRACE, STRACE
from tests.server.here import Here, metadata_of, serving
from tests.server.support import command
from tests.servers import WAIT_S, Server, until

needs_strace = pytest.mark.skipif(not HAS_STRACE, reason=NO_STRACE)
LATER = 12
"""No thread makes this many calls of one kind while the server starts."""


def failing(call: str, how: str) -> tuple[str, ...]:
    # with seccomp, the server stops only at the traced call
    return (*STRACE, "--seccomp-bpf", "-D", "-o", "/dev/null", "-e", f"trace={call}", "-e", f"inject={call}:{how}")


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Create a store with one pair, and stop its server normally."""
    monkeypatch.setattr(repeats, "RETURN_S", 0.3)  # a server whose disk fails does not return
    server = Server(tmp_path / "server").start()
    with server.connect("shop") as connection:
        connection.execute("PUT first 1")
    assert server.stop() == 0
    return server.folder


def put_until_refused(connection: Any, limit: int = 40) -> tuple[list[str], kvql.Error]:
    """Write until a write fails. Return the confirmed keys and the error."""
    confirmed: list[str] = []
    for n in range(limit):
        try:
            connection.execute("PUT ? ?", [f"k{n}", n])
        except kvql.Error as e:
            return confirmed, e
        confirmed.append(f"k{n}")
    raise AssertionError(f"{limit} writes went through")


def judge_after(folder: Path, confirmed: list[str], unknown: str | None) -> None:
    """Start without the fault. All confirmed pairs must be there, and at most the one that got no answer."""
    server = Server(folder).start()
    try:
        with server.connect("shop") as connection:
            there = {key for (key,) in connection.execute("SELECT key").fetchall()}
        assert {"first", *confirmed} <= there <= {"first", *confirmed, *([unknown] if unknown else [])}
    finally:
        assert server.stop() == 0


@pytest.mark.guarantee("disk-errors")
@pytest.mark.long
@needs_strace
@pytest.mark.parametrize(
    ("call", "how", "reason"),
    [
        ("fdatasync", f"error=EIO:when={LATER}", os.strerror(errno.EIO)),
        ("fdatasync", f"error=EIO:when={LATER}+", os.strerror(errno.EIO)),
        ("pwrite64", f"error=ENOSPC:when={LATER}+", os.strerror(errno.ENOSPC)),
        ("pwrite64", f"retval=7:when={LATER}", "short write: 7 of"),
    ],
)
def test_a_failed_write_of_the_log_stops_the_server(folder: Path, call: str, how: str, reason: str) -> None:
    """The write is never retried, even if the fault happens only once. Its outcome is unknown, and the server exits."""
    server = Server(folder, prefix=failing(call, how)).start()
    connection = server.connect("shop")
    confirmed, refusal = put_until_refused(connection)
    assert refusal.sqlstate in ("40003", "08006"), refusal
    assert server.process is not None and server.process.wait(WAIT_S) == exits.STOPPED
    said = server.logs[-1].read_text()
    assert "kvql-server: stopped: could not write to the log " in said and ".kvl (" in said and reason in said
    assert "writes are disabled until the store is reopened" in said and "Traceback" not in said
    judge_after(folder, confirmed, f"k{len(confirmed)}")


@pytest.mark.long
def test_a_server_without_its_lock_exits(folder: Path) -> None:
    """The server exits even without any request. The next server must have all confirmed pairs."""
    server = Server(folder).start()
    assert server.process is not None
    with server.connect("shop") as connection:
        connection.execute("PUT second 2")
    (server.data / "LOCK").unlink()
    second = Server(folder, logs=[*server.logs]).start()
    assert server.process.wait(WAIT_S) == exits.STOPPED
    assert "LOCK was removed or replaced, and another process may have opened the store" in server.logs[-1].read_text()
    with second.connect("shop") as connection:
        assert connection.execute("COUNT").fetchone() == (2,)
    assert second.stop() == 0


@pytest.mark.guarantee("disk-errors")
@pytest.mark.long
@pytest.mark.parametrize("mode", ["interval", "checkpoint"])
def test_a_log_that_fails_in_the_background_stops_the_server(mode: Any) -> None:
    """In these modes commits are confirmed before they are on the disk. No later commit may be accepted."""

    async def main() -> str:
        disk = Disk()
        engine = on_a_layer(as_server("/store", files=disk, sync=mode))
        executor = Executor(engine)
        service = Service(engine, executor, Tokens(engine, executor.catalog, 900, 3600), executor.settings)

        def fail(name: str, path: str) -> None:
            if name in ("sync", "write"):
                raise OSError(errno.EIO, os.strerror(errno.EIO))

        await engine.commit_many([Transaction((), [Put("a", "k", 1)])])  # reserves revisions, which is synced
        disk.on_call = fail
        await engine.commit_many([Transaction((), [Put("a", "k", 2)])])
        ticking = asyncio.create_task(service.tick())
        try:
            return await asyncio.wait_for(service.failed, 30)
        finally:
            ticking.cancel()
            service.close()
            await engine.close()

    assert "could not write to the log /store/log-00000002.kvl (Input/output error)" in asyncio.run(main())


@pytest.mark.long
async def test_the_maintenance_does_not_wait_for_reports_of_gateways(monkeypatch: pytest.MonkeyPatch) -> None:
    """A store in etcd may take a minute to write them."""
    monkeypatch.setattr(calls, "EVERY_S", 0)
    begun, ends, rounds = threading.Event(), threading.Event(), list[None]()
    async with serving() as here:
        monkeypatch.setattr(here.service.lock, "show_gateways", lambda _: (begun.set(), ends.wait(WAIT_S)))
        monkeypatch.setattr(here.engine, "upkeep", lambda: iter((rounds.append(None),)))
        here.service.executor.sessions.gateways.report("edge", pb.GatewayState(address="edge:80"))
        tasks = [asyncio.create_task(work) for work in (here.service.tick(), here.service.show_gateways())]
        try:
            await until(begun.is_set)
            before = len(rounds)
            await until(lambda: len(rounds) > before + 15)  # the open calls are checked at every tenth round
        finally:
            ends.set()
            for task in tasks:
                task.cancel()


@pytest.mark.guarantee("durability")
@pytest.mark.long
@needs_strace
def test_unsynced_pairs_are_invisible_during_a_slow_sync(folder: Path) -> None:
    """A pair is visible only after its sync. The server answers other requests during the sync."""
    server = Server(folder, prefix=failing("fdatasync", f"delay_enter=1000000:when={LATER}+")).start()
    connection, reader = server.connect("shop"), server.connect("shop")
    order: list[str] = []
    written: list[str] = []

    def write() -> None:
        for n in range(LATER + 2):
            connection.execute("PUT ? ?", [f"k{n}", n])
            written.append(f"k{n}")
            if n == LATER + 1:
                order.append("written")

    thread = threading.Thread(target=write)
    thread.start()
    try:
        while thread.is_alive():
            before = len(written)
            there = {key for (key,) in reader.execute("SELECT key").fetchall()} - {"first"}
            # at most one visible pair may lack its confirmation, because that is on its way
            assert len(there) <= len(written) + 1, (there, written)
            assert len(there) >= before
            thread.join(0.02)
        assert reader.execute("SHOW NAMESPACES").fetchall()
    finally:
        thread.join(WAIT_S)
        assert server.process is not None
        server.process.kill()
        server.process.wait()
    judge_after(folder, written, None)


class StoppedDisk:
    """A server with the pair ``old``. No later commit reaches the disk before ``synced`` is set."""

    def __init__(self, here: Here) -> None:
        self.here = here
        self.synced = asyncio.Event()
        self.revision = 0
        self._metadata: dict[str, Any] = {}

    def ask(self, statement: str, user: str = "ann", **fields: Any) -> asyncio.Task[pb.ExecuteReply]:
        request = command(statement, "shop")
        request.MergeFrom(pb.Request(**fields))
        return asyncio.ensure_future(self.here.stub.Execute(request, metadata=self._metadata[user]))

    def select(self, statement: str) -> asyncio.Task[Any]:
        """Wait for the first message of a stream of rows."""
        call = self.here.stub.Select(command(statement, "shop"), metadata=self._metadata["ann"])
        return asyncio.ensure_future(call.read())

    async def begin(self, monkeypatch: pytest.MonkeyPatch, *statements: str) -> None:
        self._metadata = {user: await metadata_of(self.here.stub, user) for user in ("ann", "bob", "admin")}
        await self.ask("CREATE NAMESPACE shop")
        for statement in statements:
            await self.ask(statement, "admin")
        self.revision = (await self.ask("PUT old 1")).responses[-1].done.revision
        monkeypatch.setattr(self.here.engine, "synced", self._sync)

    async def _sync(self, revision: int) -> None:
        if revision > self.revision:
            await self.synced.wait()

    async def check_waiting(self, write: asyncio.Task[pb.ExecuteReply], *others: asyncio.Task[pb.ExecuteReply]) -> None:
        await asyncio.wait([write, *others], timeout=0.2)
        assert not any(one.done() for one in (write, *others))
        self.synced.set()
        await asyncio.wait([write, *others])


@pytest.fixture
async def disk() -> AsyncIterator[StoppedDisk]:
    async with serving("ann", "bob", "admin") as here:
        yield StoppedDisk(here)


@pytest.mark.parametrize("key", [{}, {"repeat_key": b"k", "repeat_sequence": 1}, {"idempotency_key": b"k"}], ids=str)
async def test_a_get_waits_only_for_the_commits_that_it_shows(
    disk: StoppedDisk, monkeypatch: pytest.MonkeyPatch, key: dict[str, Any]
) -> None:
    """While others write all the time, there is always a commit that is not on the disk yet. With a key, it also
    writes to the namespace that contains the rights."""
    await disk.begin(monkeypatch)
    write = disk.ask("PUT new 2", **key)
    await until(lambda: disk.here.engine.status()["revision"] > disk.revision)
    done = (await asyncio.wait_for(disk.ask("GET old"), WAIT_S)).responses[-1].done
    assert (done.row_count, done.revision) == (1, disk.revision)
    await disk.check_waiting(write, disk.ask("GET new"), disk.ask("GET missing"), disk.ask("COUNT"))


@pytest.mark.parametrize(
    ("before", "grant"),
    [
        ((), "GRANT READ ON NAMESPACE shop TO bob"),
        ((), "GRANT READ ON NAMESPACE * TO bob"),
        (("CREATE ROLE staff", "GRANT READ ON NAMESPACE shop TO staff"), "GRANT staff TO bob"),
        (("CREATE ROLE staff", "GRANT staff TO bob"), "GRANT READ ON NAMESPACE * TO staff"),
    ],
)
async def test_a_get_waits_for_the_grant_that_allows_it(
    disk: StoppedDisk, monkeypatch: pytest.MonkeyPatch, before: tuple[str, ...], grant: str
) -> None:
    await disk.begin(monkeypatch, *before)
    write = disk.ask(grant, "admin")
    await until(lambda: disk.here.engine.status()["revision"] > disk.revision)
    get = disk.ask("GET old", "bob")
    await disk.check_waiting(write, get)
    assert get.result().responses[-1].done.row_count == 1


@pytest.mark.parametrize("value", ["value", "1 / (value - 2)"])
@pytest.mark.parametrize("condition", ["", "WHERE value < 0"])
async def test_a_query_sends_nothing_before_its_pairs_are_on_the_disk(
    disk: StoppedDisk, monkeypatch: pytest.MonkeyPatch, value: str, condition: str
) -> None:
    """It computes meanwhile. But rows, their number and an error would all show the new pair."""
    await disk.begin(monkeypatch)
    write = disk.ask("PUT new 2")
    await until(lambda: disk.here.engine.status()["revision"] > disk.revision)
    first = disk.select(f"SELECT key, sum({value}) FROM shop {condition} GROUP BY key")
    await disk.check_waiting(write, first)
    if value != "value" and not condition:
        assert "division by zero" in str(first.exception())
    else:
        assert first.result().rows_header.names == ["key", "sum"]


@pytest.mark.guarantee("full-disk")
@pytest.mark.long
@needs_strace
def test_a_full_disk_refuses_only_writes(folder: Path) -> None:
    server = Server(folder, prefix=failing("fallocate", "error=ENOSPC:when=2+")).start()
    try:
        with server.connect("shop") as connection:
            connection.execute("PUT small 1")
            with pytest.raises(kvql.Error) as refused:
                for n in range(4):
                    connection.execute("PUT ? ?", [f"big{n}", "x" * 900_000])
            assert refused.value.sqlstate == "53100" and "no space left for the log in" in str(refused.value)
            assert connection.execute("GET small").fetchall()
            there = {key for (key,) in connection.execute("SELECT key").fetchall()}
    finally:
        assert server.stop() == 0
    judge_after(folder, sorted(there - {"first"}), None)


@pytest.mark.guarantee("full-disk")
@pytest.mark.long
@needs_strace
def test_a_checkpoint_without_space_is_logged_and_repeated(folder: Path) -> None:
    """All writes of checkpoint threads fail. The log must work on and keep all commits."""
    prefix = failing("rename", "error=ENOSPC:when=2+")
    server = Server(folder, prefix=prefix, arguments=("--checkpoint-interval", "0.2")).start()
    confirmed: list[str] = []
    try:
        with server.connect("shop") as connection:
            for n in count():
                connection.execute("PUT ? ?", [f"k{n}", n])
                confirmed.append(f"k{n}")
                if "the checkpoint of" in server.logs[-1].read_text():
                    break
            connection.execute("PUT after 1")
            confirmed.append("after")
        said = server.logs[-1].read_text()
        assert "failed; the log still contains all commits: " in said and os.strerror(errno.ENOSPC) in said
    finally:
        assert server.stop() == 0
    judge_after(folder, confirmed, None)


@pytest.mark.guarantee("disk-errors")
@pytest.mark.long
@needs_strace
@pytest.mark.parametrize("which", ["log", "checkpoint", "MANIFEST"])
def test_an_unreadable_file_refuses_the_start_and_is_kept(folder: Path, which: str) -> None:
    """EIO while opening the store must refuse the start, name the file and change nothing."""
    data = folder / "data"
    if which == "checkpoint":
        server = Server(folder, arguments=("--checkpoint-interval", "0.1")).start()
        with server.connect("shop") as connection:
            for n in count():
                connection.execute("UPSERT k ?", [n])
                if ".kvt" in (data / "MANIFEST").read_text():
                    break
            connection.execute("DELETE k")
        assert server.stop() == 0
    listed = (data / "MANIFEST").read_text() + "MANIFEST"
    pattern = {"log": "*.kvl", "checkpoint": "*.kvt", "MANIFEST": "MANIFEST"}[which]
    path = max(path for path in data.glob(pattern) if path.name in listed)
    before = {file.name: file.read_bytes() for file in data.iterdir() if file.name != "LOCK"}
    # select the file by its path, because the number of reads before it varies
    done = subprocess.run(
        [
            *STRACE,
            "-o",
            "/dev/null",
            "-P",
            str(path),
            "-e",
            "trace=pread64",
            "-e",
            "inject=pread64:error=EIO",
            str(Path(sys.executable).parent / "kvql-server"),
            "start",
            "--data",
            str(data),
            "--listen",
            "localhost:0",
        ],
        cwd=folder,
        capture_output=True,
        text=True,
        timeout=WAIT_S,
        check=False,
    )
    assert done.returncode == exits.DISK, done.stderr
    assert (
        f"cannot open the store in {data}: {path} cannot be used ({os.strerror(errno.EIO)}); the disk may be"
        in done.stderr
    )
    assert "Traceback" not in done.stderr
    assert {file.name: file.read_bytes() for file in data.iterdir() if file.name != "LOCK"} == before
    judge_after(folder, [], None)


@pytest.mark.guarantee("full-disk")
@pytest.mark.long
@needs_strace
def test_no_space_at_the_start(folder: Path) -> None:
    """Not even the header of a log file fits. With less space than a reservation needs, the server starts."""
    with kvql.connect(folder / "data", autocommit=True) as connection:
        connection.execute("VACUUM")
    done = subprocess.run(
        [
            *failing("fallocate", "error=ENOSPC")[:-4],
            "-e",
            "trace=fallocate,pwrite64",
            "-e",
            "inject=fallocate,pwrite64:error=ENOSPC",
            str(Path(sys.executable).parent / "kvql-server"),
            "start",
            "--data",
            str(folder / "data"),
            "--listen",
            "localhost:0",
        ],
        cwd=folder,
        capture_output=True,
        text=True,
        timeout=WAIT_S,
        check=False,
    )
    assert done.returncode == exits.FULL and "no space left to open the store in" in done.stderr, done.stderr
    judge_after(folder, [], None)


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    """Mount a file system of 24 MiB. This needs root."""
    path = tmp_path / "small"
    path.mkdir()
    mounted = subprocess.run(
        ["mount", "-t", "tmpfs", "-o", "size=24m", "tmpfs", str(path)], capture_output=True, check=False
    )
    if mounted.returncode:
        pytest.skip(f"no file system of its own can be mounted here: {mounted.stderr.decode().strip()}")
    yield path
    subprocess.run(["umount", "-l", str(path)], check=True)


@pytest.mark.guarantee("full-disk")
@pytest.mark.long
def test_a_disk_that_fills_up(small_disk: Path) -> None:
    """Fill the disk with the log and checkpoints. After another file is deleted, writes must work without a restart."""
    ballast = small_disk / "ballast"
    ballast.write_bytes(bytes(6 << 20))
    server = Server(small_disk / "server", arguments=("--checkpoint-interval", "0.2")).start()
    confirmed: list[str] = []
    try:
        with server.connect("shop") as connection:
            for size in (500_000, 5_000, 50):  # until there is no space for the smallest write
                with pytest.raises(kvql.Error) as refusal:
                    while True:
                        key = f"k{len(confirmed)}"
                        connection.execute("PUT ? ?", [key, "x" * size])
                        confirmed.append(key)
                assert refusal.value.sqlstate == "53100"
            with server.connect("shop") as other:  # users can log in
                assert len(other.execute("SELECT key").fetchall()) == len(confirmed)
            assert "internal error" not in server.logs[0].read_text()
            ballast.unlink()
            connection.execute("PUT after 1")
            confirmed.append("after")
    finally:
        assert server.stop() == 0
    again = Server(server.folder).start()
    try:
        with again.connect("shop") as connection:
            assert {key for (key,) in connection.execute("SELECT key").fetchall()} == set(confirmed)
    finally:
        assert again.stop() == 0
