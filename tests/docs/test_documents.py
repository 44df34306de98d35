"""Runs the examples of the documents. The label of a code block decides how:

- ``kvql``: run the statements in memory; ``kvql parse`` only parses them.
- ``kvql-session``: run the statements and compare the output. ``setup=put`` first runs the hidden part of the example
  ``put`` in ``docs/reference``. ``setup=page`` first runs the page's first ``kvql`` block.
- ``text results``: see ``test_results.py``.
- ``kvql-server user=ann``: run the statements as this user of a server, and compare the output. The pages listed
  in ``operations.py`` share one server, in that order.
- ``python``: run the program in an empty folder.
- Targets of ``make`` must exist everywhere.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

import pytest

import kvql
from tests.docs import operations
from tests.golden import harness
from tests.servers import PASSWORDS, Server
from tests.shell.terminal import Terminal
from tools.reference import examples

ROOT = Path(__file__).parents[2]
PAGES = [
    ROOT / "README.md",
    ROOT / "CONTRIBUTING.md",
    ROOT / "examples" / "README.md",
    ROOT / "tests" / "conformance" / "README.md",
    *sorted((ROOT / "docs").rglob("*.md")),
]
_FENCE = re.compile(r"^```([a-z-]+(?: parse)?)(?: setup=([a-z_]+))?[^\n]*\n(.*?)^```", re.MULTILINE | re.DOTALL)
TARGETS = set(re.findall(r"^([a-z-]+):", (ROOT / "Makefile").read_text(encoding="utf-8"), re.MULTILINE))


class Block(NamedTuple):
    page: Path
    label: str
    setup: str
    text: str


BLOCKS = [Block(page, *found) for page in PAGES for found in _FENCE.findall(page.read_text(encoding="utf-8"))]


TOUR = [block for block in BLOCKS if block.page == ROOT / "README.md" and block.label == "kvql-session"]


def blocks(label: str) -> list[object]:
    """Return the blocks with a label as test parameters, without those of the tour."""
    return [
        pytest.param(block, id=f"{block.page.relative_to(ROOT)}-{n}")
        for n, block in enumerate(BLOCKS)
        if block.label == label and block not in TOUR
    ]


def transcript(text: str, connect: Callable[[str], Any], folder: Path) -> str:
    """Run the statements of a session and return it with the real output."""
    statements = re.findall(r"^> (.*?;)$", text, re.MULTILINE | re.DOTALL)
    script = harness.Script(folder / "session.kvql", "\n".join(statements).replace("\n  ", "\n"))
    return examples.transcript(harness.through_api(script, connect)).strip()


@pytest.mark.parametrize("block", blocks("kvql-session"))
def test_session(block: Block, tmp_path: Path) -> None:
    connection = examples.connect_for_page(block.page) if block.setup == "page" else examples.connect(block.setup)
    assert transcript(block.text, lambda _: connection, tmp_path) == block.text.strip()


def logged_in(server: Server, user: str, password: str) -> Callable[[str], Any]:
    return lambda _: server.connect(user=user, password=password)


def test_every_page_with_server_examples_is_run() -> None:
    pages = {block.page for block in BLOCKS if block.label == "kvql-server"}
    # test_redis_page.py and test_agents_page.py run these two pages
    assert pages <= {*operations.PAGES, ROOT / "docs/guides/redis.md", ROOT / "docs/guides/agents.md"}


@pytest.mark.long
def test_the_tasks_of_operations_work_on_a_server(server: Server, tmp_path: Path) -> None:
    passwords = dict(PASSWORDS)
    found = re.findall(r"^```kvql-server user=(\w+)\n(.*?)^```", operations.TEXT, re.MULTILINE | re.DOTALL)
    assert {user for user, _ in found} == {"admin", "ann", "bob"}
    for user, text in found:
        assert transcript(text, logged_in(server, user, passwords[user]), tmp_path) == text.strip()
        passwords |= re.findall(r"USER (\w+) PASSWORD '([^']*)'", text)


def test_the_tour_of_the_readme_works_in_one_session(tmp_path: Path) -> None:
    # only the shell asks questions, and says how to undo a change
    tour = "\n".join(block.text for block in TOUR)
    tour = re.sub(r"^(.*\[y/N\] y|to undo it: .*|nothing was changed)\n", "", tour, flags=re.MULTILINE)
    assert transcript(tour, lambda _: examples.connect(), tmp_path) == re.sub(r"\n+> ", "\n\n> ", tour).strip()


@pytest.mark.long
def test_the_tour_of_the_readme_works_as_typed(tmp_path: Path) -> None:
    environment = {"HOME": str(tmp_path), "PATH": os.environ["PATH"], "TERM": "xterm", "LANG": "C.UTF-8"}
    terminal = Terminal([":memory:"], environment, tmp_path)
    terminal.wait_for("@main >")
    for part in re.split(r"^> ", "\n".join(block.text for block in TOUR), flags=re.MULTILINE)[1:]:
        statement, _, answer = part.partition(";\n")
        terminal.screen.reset()
        terminal.keys(f"{statement};\r")
        for line in answer.split("\n"):
            question, asked, reply = line.partition("[y/N] ")
            terminal.wait_for(question.rstrip())
            if asked:
                terminal.keys(f"{reply}\r")
        terminal.wait_for("@", 2)  # this prompt and the next one
    terminal.child.close(force=True)


@pytest.mark.parametrize("block", blocks("kvql parse"))
def test_syntax(block: Block) -> None:
    assert kvql.parse(block.text)


@pytest.mark.parametrize("block", blocks("kvql"))
def test_statements(block: Block) -> None:
    with kvql.connect(":memory:", autocommit=True) as connection:
        connection.execute("USE shop")
        connection.execute("PUT apples 6")
        for statement in kvql.parse(block.text):
            connection.execute(statement)


@pytest.mark.long
@pytest.mark.parametrize("block", blocks("python"))
def test_program(block: Block, tmp_path: Path) -> None:
    for _ in range(2 if block.page == ROOT / "README.md" else 1):  # the README says that it can be run again
        done = subprocess.run(
            [sys.executable, "-c", block.text],
            cwd=tmp_path,
            capture_output=True,
            text=True,
            check=False,
            timeout=60,
            env={**os.environ, "HOME": str(tmp_path)},
        )
        assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("page", PAGES, ids=lambda p: str(p.relative_to(ROOT)))
def test_commands_and_links_exist(page: Path) -> None:
    text = page.read_text(encoding="utf-8")
    for line, quoted in re.findall(r"^make ([a-z-]+)|`make ([a-z-]+)[^`]*`", text, re.MULTILINE):
        assert (line or quoted) in TARGETS, f"{page.name} names make {line or quoted}"
    for link in re.findall(r"\]\((?!https?:)([^)#]+)", text):
        assert (page.parent / link).exists(), f"{page.name} links to {link}"


def anchors(page: Path) -> set[str]:
    """Return the names that GitHub gives to the headings of a page, and those of its ``<a id>``."""
    text = _FENCE.sub("", page.read_text(encoding="utf-8"))
    headings = re.findall(r"^#+ (.*)", text, re.MULTILINE)
    names = {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}
    return names | set(re.findall(r'<a id="([^"]+)"', text))


def test_links_name_headings_that_exist() -> None:
    links = [
        (page, *found)
        for page in PAGES
        for found in re.findall(r"\]\((?!https?:)([^)#]*\.md|)#([^)]+)\)", page.read_text(encoding="utf-8"))
    ]
    assert links
    known = {page.resolve(): anchors(page) for page in PAGES}
    assert not [
        f"{page.name}: {target}#{anchor}"
        for page, target, anchor in links
        if anchor not in known[(page.parent / target if target else page).resolve()]
    ]


def test_ci_runs_the_commands_of_the_readme() -> None:
    function = "source <(sed -n '/^readme_commands()/,/^}/p' .ci/run); readme_commands"
    done = subprocess.run(["bash", "-c", function], cwd=ROOT, capture_output=True, text=True, check=True)
    commands = done.stdout.splitlines()
    assert {"make shell", "make test"} <= set(commands) and commands.index("make shell") < commands.index("make test")


def test_the_exit_codes_of_the_shell_are_documented() -> None:
    from kvql_shell import exits

    page = (ROOT / "docs/reference/cli.md").read_text(encoding="utf-8")
    section = page.split("## Exit codes of `kvql`\n")[1].split("\n## ")[0]
    listed = re.findall(r"^\| (\d+) \|", section, re.MULTILINE)
    assert set(map(int, listed)) == {value for value in vars(exits).values() if isinstance(value, int)}
