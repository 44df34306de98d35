"""Types the examples of ``docs/guides/undo.md`` and ``docs/guides/shell.md`` at a prompt."""

from __future__ import annotations

import io
import re
import shlex
import subprocess
from contextlib import closing
from pathlib import Path

import pytest
from kvql_shell.commands.dispatch import Shell
from kvql_shell.config import Target
from kvql_shell.display.output import Output
from kvql_shell.render import Format, Style
from kvql_shell.session import Access, Session

import kvql
from tests.docs.test_tutorial import ROOT, compare, steps
from tests.golden.harness import KVQL

PAGE = (ROOT / "docs" / "guides" / "undo.md").read_text(encoding="utf-8")
FIRST, SCRIPT, RELEASE = [
    re.findall(r"^```\w.*?\n(.*?)^```", story, re.MULTILINE | re.DOTALL)
    for story in re.split(r"## Undo a (?:script|bad release)\n", PAGE.split("## Read the report")[0])
]


def type_in(target: str, setup: str, blocks: list[str], *, shows_questions: bool = False) -> None:
    assert blocks
    out = io.StringIO()
    with closing(Session(Access(Target(target)))) as session:
        shell = Shell(session, Output(out, out, Format.TABLE, Style()))
        shell.ask = lambda question: not shows_questions or bool(out.write(f"{question}y\n"))
        shell.run(setup)
        for statement, shown in steps("".join(blocks), "> "):
            start = out.tell()
            shell.run(statement)
            compare(shown, out.getvalue()[start:])


def test_the_guide_works_as_printed() -> None:
    type_in(":memory:", FIRST[0], FIRST[1:])


@pytest.mark.long
def test_the_story_of_a_release_works_as_printed(tmp_path: Path) -> None:
    for command in RELEASE[0].splitlines():
        subprocess.run([KVQL, *shlex.split(command)[1:]], cwd=tmp_path, check=True, capture_output=True)
    type_in(str(tmp_path / "shop"), "", RELEASE[1:])


@pytest.mark.long
def test_the_story_of_a_script_works_as_printed(tmp_path: Path) -> None:
    for command in SCRIPT[0].splitlines():
        subprocess.run([KVQL, *shlex.split(command)[1:]], cwd=tmp_path, check=True, capture_output=True)
    with kvql.connect(tmp_path / "crm") as con:
        cursor = con.execute("SHOW HISTORY VERBOSE OF customers WHERE id = 2 LIMIT 1")
        session = cursor.fetchone()[[column[0] for column in cursor.description].index("session")]
    blocks = [block.replace("f1892eb03189", session) for block in SCRIPT[1:]]
    type_in(str(tmp_path / "crm"), "", blocks, shows_questions=True)


def test_the_story_of_a_wrong_price_works_as_printed() -> None:
    story = PAGE.split("## Find what the mistake affected")[1].split("\n## ")[0]
    setup, *blocks = re.findall(r"^```\w.*?\n(.*?)^```", story, re.MULTILINE | re.DOTALL)
    type_in(":memory:", setup, blocks)


def test_the_guide_to_the_shell_works_as_printed() -> None:
    page = (ROOT / "docs" / "guides" / "shell.md").read_text(encoding="utf-8")
    type_in(":memory:", "", re.findall(r"^```kvql-prompt\n(.*?)^```", page, re.MULTILINE | re.DOTALL))
