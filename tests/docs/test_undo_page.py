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

from tests.docs.test_tutorial import ROOT, compare, steps
from tests.golden.harness import KVQL

PAGE = (ROOT / "docs" / "guides" / "undo.md").read_text(encoding="utf-8")
FIRST, SECOND = [
    re.findall(r"^```\w.*?\n(.*?)^```", story, re.MULTILINE | re.DOTALL)
    for story in PAGE.split("## Other situations")[0].split("## Undo a bad release")
]


def type_in(target: str, setup: str, blocks: list[str]) -> None:
    assert blocks
    out = io.StringIO()
    with closing(Session(Access(Target(target)))) as session:
        shell = Shell(session, Output(out, out, Format.TABLE, Style()))
        shell.ask = lambda question: True
        shell.run(setup)
        for statement, shown in steps("".join(blocks), "> "):
            start = out.tell()
            shell.run(statement)
            compare(shown, out.getvalue()[start:])


def test_the_guide_works_as_printed() -> None:
    type_in(":memory:", FIRST[0], FIRST[1:])


@pytest.mark.long
def test_the_story_of_a_release_works_as_printed(tmp_path: Path) -> None:
    for command in SECOND[0].splitlines():
        subprocess.run([KVQL, *shlex.split(command)[1:]], cwd=tmp_path, check=True, capture_output=True)
    type_in(str(tmp_path / "shop"), "", SECOND[1:])


def test_the_guide_to_the_shell_works_as_printed() -> None:
    page = (ROOT / "docs" / "guides" / "shell.md").read_text(encoding="utf-8")
    type_in(":memory:", "", re.findall(r"^```kvql-prompt\n(.*?)^```", page, re.MULTILINE | re.DOTALL))
