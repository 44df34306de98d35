"""The programs that the tests run on Windows, in an empty folder: ``python -m tests.windows.programs NAME``.

They need no pytest, and end with a traceback if something is wrong.
"""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
import time
from contextlib import closing
from itertools import count
from pathlib import Path
from unittest import TestCase, mock

from kvql_server.engines.disk.os_files import OsFiles, OsReader, open_lock
from kvql_server.system.os_calls import native

import kvql
import kvql.aio

STORE = "Größe 1"
TEXT = "a\r\n\n\x1a" * 50
"""Windows changes these characters in a file that is opened as text."""
raises = TestCase().assertRaises


def files() -> None:
    disk = OsFiles()
    with closing(disk.create("a")) as file, closing(OsReader().open("a")) as reader:
        file.write_at(b"\n\x1a\r\n", 2)
        file.allocate(0, 9)
        file.allocate(0, 1)
        file.sync()
        reader.sync()
        assert reader.read_at(99, 0) == b"\0\0\n\x1a\r\n\0\0\0"
        file.truncate(3)
        assert (reader.read_at(9, 2), reader.read_at(9, 1 << 33)) == (b"\n", b"")
        with raises(FileExistsError):
            native.create_file("a", "a")

        old = native.file_id("a")
        assert old == native.file_id(file._fd)
        disk.remove("a")
        assert disk.names(".") == []
        with raises(FileNotFoundError):
            disk.open("a")
        disk.create("a").close()
        assert native.file_id("a") != old
        reader.sync()
        assert reader.read_at(9, 0) == b"\0\0\n"
    assert os.listdir() == ["a"]


def locks() -> None:
    with closing(open_lock("a")) as one, closing(open_lock("a", read_only=True)) as other:
        assert one.try_lock() and one.try_lock() and not other.try_lock(shared=True)
        native.write_at(one.fd, b"x", 0)
        assert native.read_at(other.fd, 9, 0) == b"x"
        assert one.try_lock(shared=True) and not other.is_free()
        assert other.try_lock(shared=True) and not one.try_lock()
        assert other.is_free() and one.try_lock()
        one.unlock()
        one.unlock()
        assert other.is_free()
    with closing(native.folder_lock(".")) as one, closing(native.folder_lock(os.getcwd())) as other:
        assert one.try_lock() and one.try_lock() and not other.try_lock()
        one.unlock()
        assert other.try_lock()


def virus_scanner() -> None:
    """Python's ``open`` lets nobody rename or delete the file. Here it ends during the first pause, or never."""
    Path("a").write_text("old")
    Path("b").write_text("new")
    with open("a") as scanned, mock.patch("time.sleep", lambda _: scanned.close()):
        native.rename("b", "a")
        assert scanned.closed and Path("a").read_text() == "new"
    with open("a"), mock.patch("time.sleep"), raises(PermissionError):
        native.remove("a")
    with open("a") as scanned, mock.patch("time.sleep", lambda _: scanned.close()):
        native.remove("a")
    assert os.listdir() == []


def interrupted_removal() -> None:
    kvql.connect("./").close()
    Path("a").write_text("secret")
    with mock.patch("os.unlink", side_effect=KeyboardInterrupt), raises(KeyboardInterrupt):
        native.remove("a")
    (left,) = Path().glob("removed-*")
    kvql.connect("./", read_only=True).close()
    assert left.exists()
    kvql.connect("./").close()
    assert not left.exists()


def tasks() -> None:
    """A transaction waits for another one. ``os.kill(process, 0)`` would send Ctrl-C."""

    async def add(con: kvql.aio.Connection) -> None:
        async with con.transaction() as tx:
            await tx.execute("UPSERT n (coalesce(value, 0) + 1)")
            await asyncio.sleep(0.02)

    async def both(target: str) -> None:
        async with await kvql.aio.connect(target, autocommit=True) as con:
            await asyncio.gather(add(con), add(con.use("main")))
            assert await con.get("n") == 2

    with (
        mock.patch("os.kill") as kill,
        mock.patch("kvql_server.frontends.local.single_writer_lock.IDLE_NS", 60 * 10**9),
    ):
        asyncio.run(both(":memory:"))
        asyncio.run(both("./shop"))
    assert not kill.called


def writer(name: str) -> None:
    """Write until the process is killed, and print each confirmed key."""
    con = kvql.connect(STORE, autocommit=True, timeout=120)

    def write(*_: object) -> None:
        con.execute("UPSERT n (coalesce(value, 0) + 1)")
        con.execute("INSERT INTO log VALUES (?, ?)", [key, TEXT])

    for number in count():
        key = f"{name}-{number}"
        con.transaction(retries=100).run(write)
        print(key, flush=True)
        time.sleep(0.005)


def killed_writers() -> None:
    """Print the confirmed keys of two rounds of writers. In the end, no program has closed the store."""
    con = kvql.connect(STORE, autocommit=True, timeout=120)
    con.execute("CREATE TABLE log (id text PRIMARY KEY, t text)")
    con.execute("PUT a 'erase-me', b 'erase-me'")
    reader = kvql.connect(STORE, autocommit=True, read_only=True)
    confirmed: list[str] = []
    for key in "ab":
        commands = [[sys.executable, "-m", __spec__.name, "writer", f"{key}{n}"] for n in range(2)]
        writers = [subprocess.Popen(command, stdout=subprocess.PIPE, text=True) for command in commands]
        try:
            for statement in ("VACUUM", f"PURGE FROM main WHERE key = '{key}'", "VACUUM"):
                con.execute(statement)
                confirmed += [each.stdout.readline() for each in writers for _ in range(8)]
                assert reader.get("n") >= len(confirmed)
        finally:
            for each in writers:
                each.kill()
        for each in writers:
            confirmed += [line for line in each.stdout if line.endswith("\n")]
    print(*confirmed, sep="", flush=True)
    os._exit(0)


def holder() -> None:
    """Keep a store open until the input ends."""
    with kvql.connect("./shop", autocommit=True) as con:
        con.execute("PUT b 2")
        print(os.getpid(), flush=True)
        sys.stdin.read()


if __name__ == "__main__":
    globals()[sys.argv[1]](*sys.argv[2:])
