"""Simulate what NFS, macOS and containers do differently. ``tests/windows`` has Windows."""

from __future__ import annotations

import ctypes
import errno
import fcntl
import json
import os
import resource
import stat
import struct
import sys
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest
from click.testing import CliRunner
from kvql_server.engines import base
from kvql_server.engines.disk.os_files import OsLock, lock_holder, open_lock
from kvql_server.engines.disk.program_lock import ProgramLock
from kvql_server.frontends.grpc.listening import connections_max
from kvql_server.main import main
from kvql_server.system import certs, private_file
from kvql_server.system.os_calls import posix
from kvql_server.system.settings import Settings

import kvql
from tests.windows import programs

F_OFD_SETLK = 37
"""From Linux's ``fcntl.h``. Builds of Python for old systems lack the name."""


@pytest.mark.parametrize("check", [programs.files, programs.locks])
def test_the_same_contract_as_on_windows(check, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    check()
    assert os.listdir() == ["a"]


@pytest.fixture
def nfs(monkeypatch):
    """Turn a flock on a file into a lock on all its bytes, as Linux does on NFS."""
    if sys.platform != "linux":
        pytest.skip("the simulation needs the locks of Linux")
    local = fcntl.flock
    kinds = {fcntl.LOCK_SH: fcntl.F_RDLCK, fcntl.LOCK_EX: fcntl.F_WRLCK, fcntl.LOCK_UN: fcntl.F_UNLCK}

    def flock(fd, how):
        if stat.S_ISDIR(os.fstat(fd).st_mode):
            local(fd, how)
        else:
            fcntl.fcntl(fd, F_OFD_SETLK, struct.pack("hhqqi4x", kinds[how & ~fcntl.LOCK_NB], 0, 0, 0, 0))

    monkeypatch.setattr(fcntl, "flock", flock)


def tool(*arguments):
    done = CliRunner().invoke(main, list(map(str, arguments)))
    assert done.exit_code == 0, done.output
    return done.output


@pytest.mark.guarantee("shared-folders")
@pytest.mark.long
@pytest.mark.parametrize("state", ["running", "stopped"])
def test_readers_on_nfs(nfs, state, tmp_path):
    folder = tmp_path / "shop"
    with closing(kvql.connect(folder, autocommit=True)) as con:
        con.execute("PUT a 1")
        if state == "stopped":
            con.close()
        assert json.loads(tool("status", "--format=json", folder))["state"].startswith(state)
        assert "no problems found" in tool("verify", folder)
        assert "verified" in tool("backup", folder, tmp_path / "copy")
        with kvql.connect(folder, read_only=True) as reader:
            assert reader.get("a") == 1


@pytest.mark.long
@pytest.mark.skipif(sys.platform != "linux", reason="it reads /proc")
def test_no_file_is_open_in_a_folder_that_is_renamed(tmp_path, monkeypatch):
    """Windows refuses such a rename, but Wine does not."""
    found = []

    def rename(path, new_path):
        if os.path.isdir(path):
            files = [link.resolve() for link in Path("/proc/self/fd").iterdir()]
            found.append([file.name for file in files if file.parent == Path(path)])
        os.rename(path, new_path)

    with kvql.connect(tmp_path / "new", autocommit=True) as con:
        con.execute("CREATE TABLE t (id int PRIMARY KEY, n int UNIQUE CHECK (n > 0))")
        con.execute("INSERT INTO t VALUES (1, 1)")
        earlier = con.last_revision
        con.execute("UPDATE t SET n = 2")
        con.execute("VACUUM")
        con.execute("SHOW HISTORY").fetchall()
    rename(tmp_path / "new", tmp_path / "shop")
    monkeypatch.setattr(posix, "rename", rename)
    url = f"file://{tmp_path}/far"
    tool("backup", tmp_path / "shop", tmp_path / "copy")
    tool("backup", tmp_path / "shop", url)
    tool("restore", url, tmp_path / "newest")
    tool("restore", url, tmp_path / "earlier", "--as-of", earlier)
    assert found == [[]] * 5


def test_a_read_only_mount_of_nfs(nfs, tmp_path, monkeypatch):
    def refuse(path, writable):
        raise OSError(errno.EROFS, os.strerror(errno.EROFS))

    path = str(tmp_path / "a")
    with closing(open_lock(path)) as writer, closing(open_lock(path, read_only=True)) as reader:
        monkeypatch.setattr(posix, "open_file", refuse)
        assert reader.is_free()
        assert writer.try_lock(shared=True) and not reader.is_free()


def test_a_server_in_another_container_is_found(tmp_path):
    lock = OsLock(str(tmp_path))
    unknown = 2**22 + 1  # above Linux's highest process id
    (tmp_path / "LOCK").write_text(f"{unknown}\nkvql://db:7443\n")
    assert lock_holder(str(tmp_path)) == (True, unknown, "kvql://db:7443")
    lock.release()
    (tmp_path / "LOCK").write_text("1\nkvql://db:7443\n")  # it was killed, and here its id is that of another process
    assert lock_holder(str(tmp_path)) == (False, None, None)


def test_a_mac_is_identified_by_its_boot(tmp_path, monkeypatch):
    mac = SimpleNamespace(nodename="home", boot=b"A")

    def sysctlbyname(name, text, *_):
        text.value = {b"kern.bootsessionuuid": mac.boot}[name]
        return 0

    def may_join():
        try:
            ProgramLock(str(tmp_path)).release()
        except base.Locked:
            return False
        return True

    monkeypatch.setattr(posix, "_BOOT_ID", str(tmp_path / "missing"))
    monkeypatch.setattr(os, "uname", lambda: mac)
    monkeypatch.setattr(ctypes, "CDLL", lambda _: SimpleNamespace(sysctlbyname=sysctlbyname))
    with kvql.connect(tmp_path), (tmp_path / "SHARED").open("r+b") as page:
        assert os.pread(page.fileno(), 6, 256) == b"home [", "release 0.5.0 compares this line"
        mac.nodename = "work"
        assert may_join()
        mac.boot = b"B"
        assert not may_join()
        mac.boot = b"A"
        os.pwrite(page.fileno(), b"away", 256)  # as release 0.5.0 on another machine does
        assert not may_join()
        mac.nodename = "away"
        assert may_join()


def test_macos_refuses_an_infinite_limit_of_files(monkeypatch):
    limits = [256, resource.RLIM_INFINITY]

    def setrlimit(kind, new):
        if not 0 <= new[0] <= 10_240:
            raise ValueError("current limit exceeds maximum limit")
        limits[:] = new

    monkeypatch.setattr(resource, "getrlimit", lambda kind: limits)
    monkeypatch.setattr(resource, "setrlimit", setrlimit)
    assert 5000 < connections_max("127.0.0.1", 0, Settings()) < limits[0]


def test_a_private_file_reaches_the_disk_on_macos(tmp_path, monkeypatch):
    synced = []
    monkeypatch.setattr(fcntl, "F_FULLFSYNC", 51, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", lambda fd, command: synced.append((os.fstat(fd).st_ino, command)))
    private_file.write(tmp_path / "a", b"secret")
    assert synced == [(path.stat().st_ino, 51) for path in (tmp_path / "a", tmp_path)]


@pytest.mark.parametrize(("owner", "mode", "folder_mode", "is_accepted"), [
    (0, 0o640, 0o755, True), (0, 0o660, 0o755, False), (0, 0o644, 0o755, False),
    (1000, 0o640, 0o755, False), (1000, 0o660, 0o2770, True), (1000, 0o664, 0o2770, False),
])  # fmt: skip
def test_a_key_of_a_group(owner, mode, folder_mode, is_accepted, tmp_path, monkeypatch):
    def with_owner(path, **options):
        status = os.stat(path, **options)
        return os.stat_result((*status[:4], owner, *status[5:]))

    os.chown(tmp_path, -1, os.getegid())
    certs.make(tmp_path, ("localhost",))
    (tmp_path / certs.KEY).chmod(mode)
    tmp_path.chmod(folder_mode)
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    monkeypatch.setattr(Path, "stat", with_owner)
    if is_accepted:
        assert b"PRIVATE KEY" in certs.load(tmp_path)[0]
    else:
        with pytest.raises(certs.CertificateError, match="chmod 600"):
            certs.load(tmp_path)
