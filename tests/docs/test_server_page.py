"""Types the commands of ``docs/guides/server.md`` into two terminals. ``test_production.py`` runs the deployment."""

from __future__ import annotations

import faulthandler
import os
import re
import signal
from collections.abc import Callable, Iterator
from pathlib import Path

import pexpect
import pytest

from tests.servers import BIN, WAIT_S
from tools.processes import free_ports

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "docs/guides/server.md").read_text(encoding="utf-8")
BLOCKS = re.findall(r"^```(sh server|sh|kvql)\n(.*?)^```", PAGE, re.MULTILINE | re.DOTALL)
PORT = "7443"
PASSWORD = "battery staple"


@pytest.fixture
def open_terminal(tmp_path: Path) -> Iterator[Callable[[], pexpect.spawn]]:
    """Return a function that opens a shell in the folder of the checkout, with an empty home folder."""
    environment = {"HOME": str(tmp_path), "PATH": os.environ["PATH"], "TERM": "dumb", "PS1": "$ ", "LANG": "C.UTF-8"}
    environment["PIP_COMPILE"] = "0"  # do not compile modules that the page never imports
    opened: list[pexpect.spawn] = []

    def make() -> pexpect.spawn:
        terminal = pexpect.spawn(
            "bash",
            ["--norc", "--noprofile"],
            cwd=ROOT,
            env=environment,
            timeout=WAIT_S,
            encoding="utf-8",
            preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),  # a test run in the background ignores it
        )
        terminal.expect_exact("$ ")
        opened.append(terminal)
        return terminal

    yield make
    for terminal in opened:
        terminal.close(force=True)


def _type(terminal: pexpect.spawn, command: str) -> None:
    """Run a command, and check that it succeeds."""
    terminal.sendline(command)
    terminal.expect_exact("$ ")
    said = terminal.before
    terminal.sendline("echo code=$?")
    terminal.expect(r"code=(\d+)")
    assert terminal.match[1] == "0", said
    terminal.expect_exact("$ ")


def _skip_installation(commands: str, home: Path) -> None:
    """Use the programs of this environment. The test of the tutorial runs the same commands for another folder."""
    assert commands.replace("~/kvql", "~/desk") in (ROOT / "docs/tutorial.md").read_text(encoding="utf-8")
    (home / "kvql/bin").mkdir(parents=True)
    (home / "kvql/bin/activate").write_text(f'PATH="{BIN}:$PATH"')


@pytest.mark.long
@pytest.mark.timeout(600)
def test_the_page_works_as_printed(open_terminal: Callable[[], pexpect.spawn], tmp_path: Path) -> None:
    faulthandler.cancel_dump_traceback_later()  # this test may take longer than others
    server, client = open_terminal(), open_terminal()
    port, serves, users = str(free_ports(1)[0]), False, 0
    for label, text in BLOCKS:
        if "pip install" in text:
            _skip_installation(text, tmp_path)
            continue
        for line in text.replace(PORT, port).splitlines():
            terminal = server if label == "sh server" else client
            if serves and terminal is server:
                server.sendcontrol("c")
                server.expect_exact("$ ")
                serves = False
            if line == "kvql-server start":
                server.sendline(f"{line} --listen 127.0.0.1:{port}")  # another process may use the default port
                server.expect(f"localhost:{port}")
                serves = True
            elif line.startswith("kvql-server users add"):
                terminal.sendline(line)
                for question in ("password: ", "again: "):
                    terminal.expect_exact(question)
                    terminal.sendline(PASSWORD)
                terminal.expect_exact("added user")
                terminal.expect_exact("$ ")
                users += 1
            elif label == "kvql":
                client.sendline(line)
                client.expect("1 pair put|1 row")
            elif users:
                client.sendline(line)
                client.expect("assword.*: ")
                client.sendline(PASSWORD)
                client.expect("ann@shop")
            else:
                _type(terminal, line)
    client.sendline("\x04")
    server.sendcontrol("c")
    server.expect_exact("$ ")
