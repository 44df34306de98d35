"""Types ``docs/operations/undo.md`` at a prompt."""

from __future__ import annotations

import io
import re
from contextlib import closing

from kvql_shell.commands.dispatch import Shell
from kvql_shell.config import Target
from kvql_shell.display.output import Output
from kvql_shell.render import Format, Style
from kvql_shell.session import Access, Session

from tests.docs.test_tutorial import ROOT, compare, steps

PAGE = (ROOT / "docs" / "operations" / "undo.md").read_text(encoding="utf-8")


def test_the_guide_works_as_printed() -> None:
    mistake, *blocks = re.findall(r"^```kvql.*?\n(.*?)^```", PAGE, re.MULTILINE | re.DOTALL)
    assert blocks
    out = io.StringIO()
    with closing(Session(Access(Target(":memory:")))) as session:
        shell = Shell(session, Output(out, out, Format.TABLE, Style()))
        shell.ask = lambda question: True
        shell.run(mistake)
        for statement, shown in steps("".join(blocks), "> "):
            start = out.tell()
            shell.run(statement)
            compare(shown, out.getvalue()[start:])
