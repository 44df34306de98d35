"""Several programs of one user at the same folder: a shell has opened it, and the others work through this shell."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import kvql as kvql_module
from kvql import errors, sockets
from kvql.client.sync import Client
from tests.client.forking import in_child
from tests.servers import WAIT_S, wait_until
from tests.shell.recording import pasted
from tests.shell.terminal import Terminal

Kvql = Callable[..., subprocess.CompletedProcess[str]]
SLOW = (
    "SELECT sum(length(replace(replace(replace(replace("
    "value, 'a', 'bbbbbbbb'), 'b', 'cccccccc'), 'c', 'dddddddd'), 'd', 'eeee')))"
)
"""A query that takes half a minute for 3,000 long values."""

FORKS = """
import os, sys, kvql
with kvql.connect(sys.argv[1], autocommit=True) as connection:
    connection.execute("COUNT")
    print("connected", flush=True)
    sys.stdin.readline()
    connection.execute("COUNT")
    if os.fork():
        print("forked", flush=True)
    sys.stdin.read()
    os._exit(0)
"""
"""A program that uses a folder. After a line of input, it opens the folder itself and forks a child.

Both run until their input ends."""


@pytest.fixture
def store(tmp_path: Path) -> Path:
    return tmp_path / "store"


@pytest.fixture
def first(terminal: Callable[..., Terminal], store: Path) -> Terminal:
    """Return the shell that has opened the store."""
    shell = terminal("./store")
    shell.wait_for("@main >")
    return shell


def connect(store: Path, **options: Any) -> kvql_module.Connection:
    return kvql_module.connect(str(store), autocommit=True, **options)


def refused(function: Callable[[], object]) -> kvql_module.Error:
    with pytest.raises(kvql_module.Error) as refusal:
        function()
    return refusal.value


@pytest.mark.long
def test_a_second_shell(first: Terminal, terminal: Callable[..., Terminal], kvql: Kvql, store: Path) -> None:
    first.keys(pasted("PUT apples 5;"))
    first.wait_for("1 pair put")
    second = terminal("./store")
    second.wait_for(f"it is open in another program, too (process {first.child.pid})")
    second.wait_for("@main >")
    second.keys(pasted("GET apples;"))
    second.wait_for("(1 row)")
    second.keys(pasted("PUT pears 7;"))
    second.wait_for("1 pair put")
    assert kvql("./store", "-c", "GET pears", "--format", "tsv").stdout == "key\tvalue\npears\t7\n"
    assert kvql("run", "-", "./store", input="PUT plums 1; COUNT").returncode == 0
    first.keys(pasted("COUNT;"))
    first.wait_for("     3\n(1 row)")


def test_everything_works_through_a_shell(first: Terminal, store: Path) -> None:
    with connect(store) as one, connect(store) as other:
        one.executemany("PUT ? ?", [(f"k{i:05}", "x" * 100) for i in range(20_000)])
        rows = one.execute("SELECT * FROM main")
        next(rows)
        assert other.execute("SELECT count(*) FROM main").fetchone() == (20_000,), "another result is half read"
        assert one.execute("GET k00001").fetchone() == ("k00001", "x" * 100), "and also on this connection"
        assert sum(1 for _ in rows) == 19_999
        # transactions are isolated
        one.execute("BEGIN")
        one.execute("PUT a 1")
        assert other.execute("HAS a").fetchone() == ("a", False)
        one.execute("COMMIT")
        assert other.execute("HAS a").fetchone() == ("a", True)
        # an error has its position
        error = refused(lambda: other.execute("PUT b 1; ") and other.execute("SELECT 1 / (key = 'a') FROM main"))
        assert error.span is not None and error.source is not None
        seen: list[int] = []
        client = Client.in_process(str(store))
        with client:
            client.on_commit(lambda pairs, commits, percent: seen.append(pairs))
            assert client.run("DELETE FROM main BATCHES OF 5000").row_count == 20_002
        assert seen == [5000, 10_000, 15_000, 20_000]


def test_a_watch_survives_the_first_shell(first: Terminal, store: Path) -> None:
    with connect(store) as writer, connect(store) as watcher:
        with watcher.watch("WATCH main") as events:
            writer.execute("PUT a 1")
            assert next(events).key == "a"
            first.keys("\x04")
            assert first.leave() == 0
            writer.execute("PUT b 2")
            assert next(events).key == "b", "the watch goes on where it was"
        assert writer.execute("COUNT").fetchone() == (2,)
    assert sockets.NAME not in os.listdir(store)


@pytest.mark.parametrize("how", [signal.SIGKILL, signal.SIGHUP])
def test_the_first_shell_is_killed(first: Terminal, store: Path, how: signal.Signals) -> None:
    with connect(store) as idle, connect(store) as busy:
        idle.execute("PUT a 1")
        busy.execute("BEGIN")
        busy.execute("PUT b 2")
        first.child.kill(how)
        first.child.wait()
        assert sockets.NAME in os.listdir(store)
        error = refused(lambda: busy.execute("PUT c 3"))
        assert (error.sqlstate, "the open transaction was rolled back" in error.message) == ("08006", True)
        busy.execute("ROLLBACK")
        assert idle.execute("SHOW KEYS").fetchall() == [("a",)], "what was acknowledged is there"
        assert busy.execute("PUT b 2").rowcount == 1


def test_the_first_shell_is_suspended(first: Terminal, kvql: Kvql, store: Path) -> None:
    process = first.child.pid
    with connect(store) as other, connect(store) as busy:
        other.execute("PUT a 1")
        busy.execute("BEGIN")
        busy.execute("PUT c 3")
        os.kill(process, signal.SIGSTOP)
        try:
            wait_until(lambda: Path(f"/proc/{process}/stat").read_text().rpartition(") ")[2][0] == "T")
            done = kvql("./store", "-c", "COUNT")
            assert (done.returncode, f"another program (process {process}), which is suspended" in done.stderr) == (
                2,
                True,
            )
            for error in refused(lambda: other.execute("PUT b 2")), refused(lambda: other.execute("GET a")):
                assert (error.sqlstate, "type fg" in (error.hint or "")) == (errors.CANNOT_CONNECT, True)
            error = refused(lambda: busy.execute("PUT d 4"))
            assert error.sqlstate == errors.CONNECTION_LOST
            assert "is suspended; the open transaction was rolled back" in error.message
            busy.rollback()
        finally:
            os.kill(process, signal.SIGCONT)
        assert other.execute("SHOW KEYS").fetchall() == [("a",)], "nothing of it was carried out, also not later"


@pytest.mark.long
def test_a_program_shares_the_folder_after_the_first_shell(
    first: Terminal, terminal: Callable[..., Terminal], kvql: Kvql, store: Path
) -> None:
    second = terminal("./store")
    second.wait_for("@main >")
    with connect(store) as program:
        program.execute("PUT a 1")
        first.keys("\x04")
        assert first.leave() == 0
        program.execute("PUT b 2")  # this opens the folder in the program
        second.keys(pasted("COUNT;"))
        second.wait_for("     2\n(1 row)")
        assert kvql("./store", "-c", "COUNT", "--format", "tsv").stdout == "count\n2\n"
    second.keys(pasted("PUT c 3;"))
    second.wait_for("1 pair put")


def test_a_program_that_connects_for_each_statement(first: Terminal, kvql: Kvql, store: Path) -> None:
    with connect(store) as program:
        program.execute("PUT a 1")
    first.keys("\x04")
    assert first.leave() == 0
    with connect(store) as program:
        program.execute("PUT b 2")
        assert kvql("./store", "-c", "COUNT", "--format", "tsv").stdout == "count\n2\n"


@pytest.mark.long
def test_a_program_with_a_forked_child_is_killed(first: Terminal, store: Path) -> None:
    """The child has inherited the connections, but not the lock. So others notice the end, and open the folder."""
    command = [sys.executable, "-c", FORKS, str(store)]
    with connect(store) as other, subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as program:
        assert program.stdin is not None and program.stdout is not None
        assert program.stdout.readline() == b"connected\n"
        first.keys("\x04")
        assert first.leave() == 0
        program.stdin.write(b"\n")
        program.stdin.flush()
        assert program.stdout.readline() == b"forked\n"
        other.execute("PUT a 1")
        program.kill()
        program.wait()
        wait_until(lambda: has(other, "a"))
        program.stdin.close()  # this ends the child


def has(connection: kvql_module.Connection, key: str) -> bool:
    """Return whether the store can be used and has the key."""
    try:
        return connection.execute("HAS ?", [key]).fetchone() == (key, True)
    except kvql_module.OperationalError:
        return False


@pytest.mark.long
def test_control_z_suspends_the_shell(terminal: Callable[..., Terminal], store: Path) -> None:
    """fg continues the shell, and the others that use the same folder through it."""
    first = terminal("./store", bash=True, PS1="bash$ ")
    first.wait_for("@main >")
    with connect(store) as other:
        other.execute("PUT a 1")
        first.keys("PUT b\x1a")
        first.wait_for("Stopped")
        assert "type fg" in (refused(lambda: other.execute("GET a")).hint or "")
        first.keys("fg\r")
        first.wait_for("> PUT b")
        first.keys(" 2;\r")
        first.wait_for("1 pair put")
        assert other.execute("COUNT").fetchone() == (2,)
    first.keys("\x04")
    first.wait_for("bash$", times=3)


@pytest.mark.long
def test_two_shells_start_at_once(terminal: Callable[..., Terminal], store: Path) -> None:
    shells = [terminal("./store") for _ in range(3)]
    for number, shell in enumerate(shells):
        shell.wait_for("@main >")
        shell.keys(pasted(f"PUT k{number} 1;"))
        shell.wait_for("@main >", 2)
    # each shell that ends leaves the store to the others
    while len(shells) > 1:
        shells[-1].keys(pasted("COUNT;"))
        shells[-1].wait_for("     3\n(1 row)")
        shells[0].keys("\x04")
        shells.pop(0).leave()


@pytest.mark.long
def test_a_long_query_lets_others_work(first: Terminal, store: Path) -> None:
    with connect(store) as other:
        other.executemany("PUT ? ?", [(f"k{i:05}", "a" * 2000) for i in range(3000)])
        first.keys(pasted(SLOW + ";"))
        first.wait_for("Ctrl-C cancels")
        assert other.execute("GET k00001").fetchone() is not None
        assert "Ctrl-C cancels" in first.text(), "the query is still running"
        first.keys("\x03")
        first.wait_for("57014")


def test_a_path_that_is_too_long_for_a_socket(terminal: Callable[..., Terminal], tmp_path: Path) -> None:
    folder = tmp_path / ("long" * 30) / "store"
    folder.parent.mkdir()
    terminal(str(folder)).wait_for("@main >")
    with connect(folder) as other:
        other.execute("PUT a 1")


def test_a_program_whose_sockets_have_a_time_limit(first: Terminal, store: Path) -> None:
    """Many programs set one for their own connections."""
    socket.setdefaulttimeout(0.001)
    try:
        with connect(store) as other:
            other.executemany("PUT ? ?", [(f"k{i}", i) for i in range(5000)])
            assert other.execute("COUNT").fetchone() == (5000,)
    finally:
        socket.setdefaulttimeout(None)


def test_a_program_that_sends_something_else(first: Terminal, store: Path) -> None:
    """The shell ends the connection, so that the program does not wait for an answer."""
    with socket.socket(socket.AF_UNIX) as connection, sockets.address(str(store)) as path:
        connection.settimeout(WAIT_S)
        connection.connect(path)
        assert connection.recv(100) == sockets.GREETING
        connection.sendall(b"\0\0\0\1\xff")
        assert connection.recv(100) == b""


@pytest.mark.long
@pytest.mark.skipif(os.getuid() != 0, reason="needs root: the test connects as another user of the machine")
def test_another_user_is_refused(first: Terminal, store: Path) -> None:
    """The socket refuses other users even if the folder and the socket admit them."""
    path = store / sockets.NAME
    assert path.stat().st_mode & 0o777 == 0o600
    store.chmod(0o777)
    path.chmod(0o777)

    def ask() -> None:
        os.chdir(store)  # the folders above admit only root
        os.setuid(65534)
        with socket.socket(socket.AF_UNIX) as connection:
            connection.connect(sockets.NAME)
            assert connection.recv(100) == b"", "the shell ends the connection without a greeting"

    in_child(ask)


def test_a_program_does_not_share(kvql: Kvql, store: Path) -> None:
    with connect(store):
        assert sockets.NAME not in os.listdir(store)
        done = kvql("./store", "-c", "COUNT")
        assert done.returncode == 2 and "open the store in a shell first" in done.stderr
