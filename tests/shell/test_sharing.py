"""Shells and other programs use the same folder."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import kvql as kvql_module
from tests.shell.recording import pasted
from tests.shell.terminal import Terminal

Kvql = Callable[..., subprocess.CompletedProcess[str]]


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


@pytest.mark.long
def test_a_second_shell(first: Terminal, terminal: Callable[..., Terminal], kvql: Kvql, store: Path) -> None:
    first.keys(pasted("PUT apples 5;"))
    first.wait_for("1 pair put")
    second = terminal("./store")
    second.wait_for("@main >")
    second.keys(pasted("GET apples;"))
    second.wait_for("(1 row)")
    second.keys(pasted("PUT pears 7;"))
    second.wait_for("1 pair put")
    assert kvql("./store", "-c", "GET pears", "--format", "tsv").stdout == "key\tvalue\npears\t7\n"
    assert kvql("run", "-", "./store", input="PUT plums 1; COUNT").returncode == 0
    first.keys(pasted("COUNT;"))
    first.wait_for("     3\n(1 row)")


@pytest.mark.long
def test_a_watch_survives_the_first_shell(first: Terminal, store: Path) -> None:
    with connect(store) as writer, connect(store) as watcher:
        with watcher.watch("WATCH main") as events:
            writer.execute("PUT a 1")
            assert next(events).key == "a"
            first.control_d()
            assert first.leave() == 0
            writer.execute("PUT b 2")
            assert next(events).key == "b", "the watch goes on where it was"
        assert writer.execute("COUNT").fetchone() == (2,)


@pytest.mark.long
def test_read_only(kvql: Kvql, store: Path) -> None:
    with connect(store) as writer:
        writer.execute("PUT a 1")
    done = kvql("./store", "--read-only", "--format", "tsv", "-c", "COUNT; PUT b 2")
    assert (done.stdout, "25006" in done.stderr) == ("count\n1\n", True)


SUSPENDED = """
import os, signal, sys
from kvql_server.engines.hashtable.multiprocess.writers import Sharing
from kvql_shell.main import main
publish = Sharing.publish
Sharing.publish = lambda engine: (signal.raise_signal(signal.SIGTSTP), publish(engine))
sys.argv[1:] = [sys.argv[1], "-c", "PUT a 1", "-f", "-"]
main()
"""


ONE_SIGNAL_IS_LOST = """
import signal
send = signal.pthread_kill
signal.pthread_kill = lambda *_: setattr(signal, "pthread_kill", send)
"""


@pytest.mark.parametrize("fault", ["", ONE_SIGNAL_IS_LOST], ids=["usual", "one signal is lost"])
def test_control_z_waits_until_the_write_has_ended(store: Path, fault: str) -> None:
    command = [sys.executable, "-c", fault + SUSPENDED, str(store)]
    with connect(store) as other, subprocess.Popen(command, stdin=subprocess.PIPE, process_group=0) as shell:
        try:
            assert os.WIFSTOPPED(os.waitpid(shell.pid, os.WUNTRACED)[1])
            other.execute("UPDATE a (value + 1)")
            assert other.get("a") == 2
        finally:
            shell.kill()


@pytest.mark.long
def test_control_z_suspends_the_shell(terminal: Callable[..., Terminal], store: Path) -> None:
    """Others go on meanwhile."""
    first = terminal("./store", bash=True, PS1="bash$ ")
    first.wait_for("@main >")
    with connect(store) as other:
        other.execute("PUT a 1")
        first.keys("PUT b\x1a")
        first.wait_for("Stopped")
        other.execute("UPDATE a 2")
        first.keys("fg\r")
        first.wait_for("> PUT b")
        first.keys(" 2;\r")
        first.wait_for("1 pair put")
        assert other.execute("COUNT").fetchone() == (2,)
    first.control_d()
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
        shells[0].control_d()
        shells.pop(0).leave()
