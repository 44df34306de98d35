"""Types the guides with huey and with Celery into two terminals. Both libraries are installed already."""

from __future__ import annotations

import re
from importlib.util import find_spec

import pexpect
import pytest

from tests import needs
from tests.docs.test_server_page import ROOT, open_terminal  # noqa: F401 - pytest finds the fixture by this import
from tests.docs.test_tutorial import compare, run, steps
from tests.servers import BIN
from tools.processes import free_ports

REVISION = re.compile(r"(?:(?<=revision   \| )|(?<=RESTORE REVISION ))\d+|\d+(?= \| (?:\d{4}-|…))")


def run_workers(terminal: pexpect.spawn, text: str) -> None:
    """Stop the workers when they have printed the lines of the page, in any order."""
    [(command, shown)] = steps(text, "$ ")
    lines = sorted(shown.splitlines())
    terminal.sendline(command)
    assert sorted(lines[terminal.expect_exact(lines)] for _ in lines) == lines
    terminal.sendcontrol("c")
    assert terminal.expect_exact(["$ ", *lines]) == 0


@pytest.mark.long
def test_the_guide_works_as_printed(open_terminal, tmp_path):  # noqa: F811 - the argument requests the imported fixture
    needs.program("psql", "apt-get install postgresql-client")
    if not find_spec("huey"):
        needs.missing("huey is not installed; see tests/postgres_clients/requirements.txt")
    follow(section("undo.md", "Undo a mistake in a PostgreSQL application"), open_terminal, tmp_path)


@pytest.mark.long
def test_the_guide_for_celery_works_as_printed(open_terminal, tmp_path):  # noqa: F811 - an imported fixture
    follow(section("redis.md", "Run Celery"), open_terminal, tmp_path)


def section(guide, heading):
    """Return the text under a second-level heading of a guide, including its subsections."""
    page = (ROOT / "docs" / "guides" / guide).read_text(encoding="utf-8")
    return page.split(f"\n## {heading}\n")[1].split("\n## ")[0]


def follow(page, new_terminal, tmp_path):
    server, client = new_terminal(), new_terminal()
    for terminal in (server, client):
        terminal.setwinsize(50, 200)
        run(terminal, f"cd; export PATH={BIN}:$PATH PAGER=cat")
    ports = dict(zip(("7443", "5432", "6380"), free_ports(3), strict=True))
    page = re.sub("|".join(ports), lambda port: str(ports[port[0]]), page)
    [revision] = set(REVISION.findall(page))
    for label, text in re.findall(r"^```(.+?)\n(.*?)^```", page, re.MULTILINE | re.DOTALL):
        if label == "sh server":
            server.send(text)
            server.expect_exact("--password-file")
        elif label == "console":
            for command, shown in steps(text, "$ "):
                printed = run(client, REVISION.sub(revision, command))
                if found := REVISION.search(printed):
                    revision = found[0]
                compare(REVISION.sub(revision, shown), printed)
        elif label == "console workers":
            run_workers(client, text)
        else:
            _, name = label.split(" file=")
            (tmp_path / name).write_text(text, encoding="utf-8")
    server.sendcontrol("c")
    server.expect_exact("$ ")
