"""Types ``docs/tutorial.md`` into terminals, with an empty home folder. In its output, ``…`` stands for any text."""

from __future__ import annotations

import faulthandler
import os
import re
import shlex
from collections.abc import Callable
from pathlib import Path

import pexpect
import pytest

from tests.docs.test_server_page import PORT, ROOT, open_terminal  # noqa: F401 - a fixture
from tests.servers import BIN
from tests.shell.terminal import Terminal
from tools.processes import free_ports

PAGE = (ROOT / "docs" / "tutorial.md").read_text(encoding="utf-8")
# what pip installs: the checkout, or the wheel or git URL of a release
PACKAGE = os.environ.get("TUTORIAL_PACKAGE", ".")


def steps(text: str, prompt: str) -> list[tuple[str, str]]:
    """Return each line that the reader types, with the output that the page shows."""
    return [part.partition("\n")[::2] for part in re.split(f"^{re.escape(prompt)}", text, flags=re.MULTILINE)[1:]]


def compare(shown: str, printed: str) -> None:
    printed = "\n".join(line.rstrip() for line in printed.strip().split("\n"))
    assert re.fullmatch(".*".join(map(re.escape, shown.strip().split("…"))), printed), printed


def run(terminal: pexpect.spawn, command: str) -> str:
    """Return what a command leaves on the screen."""
    terminal.sendline(command)
    terminal.expect_exact("\n")
    terminal.expect(r"(\(desk\) )*\$ $")
    return visible(terminal.before)


def visible(output: str) -> str:
    """Remove colours, and overwritten lines of progress."""
    return re.sub(r"\x1b\[[0-9;?]*[a-zA-Z]|.*\r", "", output.replace("\r\n", "\n"))


def enter(shell: Terminal, statement: str, prompt: str = "reader@") -> str:
    """Return what KVQL's shell shows between a statement and the next prompt."""
    prompts = shell.text().count(prompt)
    shell.keys(f"{statement}\r")
    shown = shell.wait_for(prompt, prompts + 1).split(prompt)[prompts].partition(";")[2]
    return shown[: shown.rfind("\n") + 1]  # the next prompt begins with the name of the store


@pytest.mark.long
@pytest.mark.timeout(600)
def test_the_tutorial_works_as_printed(open_terminal: Callable[[], pexpect.spawn], tmp_path: Path) -> None:  # noqa: F811 - a fixture
    faulthandler.cancel_dump_traceback_later()  # the installation takes long
    first, second, shell = open_terminal(), open_terminal(), None
    port, desk = str(free_ports(1)[0]), tmp_path / "desk"
    first.setwinsize(50, 200)
    run(first, f"PATH={BIN}:$PATH")  # for a python3 that is new enough
    for label, text in re.findall(r"^```(.+?)\n(.*?)^```", PAGE.replace(PORT, port), re.MULTILINE | re.DOTALL):
        if shell and label != "kvql-prompt":
            shell.control_d()
            assert shell.leave() == 0
            shell = None
        if label == "sh install":
            assert "pip install .\n" in text
            for command in text.replace("pip install .", f"pip install {shlex.quote(PACKAGE)}").splitlines():
                printed = run(first, command)
                assert run(first, "echo $?") == "0\n", printed
        elif label == "sh server":
            second.send(text)
            second.expect_exact("--password-file")
        elif label == "console":
            for command, shown in steps(text, "$ "):
                compare(shown, run(first, command))
        elif label == "kvql-prompt":
            if shell is None:
                environment = {"HOME": str(tmp_path), "PATH": os.environ["PATH"], "TERM": "xterm", "LANG": "C.UTF-8"}
                environment["LOGNAME"] = "reader"
                arguments = re.findall(r"Run `kvql (\S+)`", PAGE)
                shell = Terminal(arguments, environment, desk, 160, 120, kvql=[str(desk / "bin" / "kvql")])
                shell.wait_for("reader@main >")
            for statement, shown in steps(text, "> "):
                # the shell adds the time if a statement took more than a second
                compare(shown, re.sub(r"^time: .*\n", "", enter(shell, statement), flags=re.MULTILINE))
        else:
            _, name = label.split(" file=")
            (desk / name).write_text(text, encoding="utf-8")
    assert (desk / "monday" / "MANIFEST").exists()
    second.sendcontrol("c")
    second.expect_exact("$ ")
