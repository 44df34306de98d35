"""The format ``markdown``: a table in GitHub's syntax. Cells are not padded, so that rows can be written at once."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import Any, Final

from kvql.values import display
from kvql_shell.render import Row, Write
from kvql_shell.render.terminal_text import safe

_MARKUP: Final = re.compile(r"[\\|\[\]]|(?<=\])\(")
_ENTITY: Final = re.compile(r"&(?=#?\w+;)")
_INSIDE_ADDRESS: Final = re.compile(r"(?=://)|(?<=www)(?=\.)|(?<=\S)(?=@[\w.-])", re.IGNORECASE)
"""GitHub makes links of bare addresses, and finds some after it has removed backslashes. A comment cuts them in two."""


def write(columns: Sequence[str], rows: Iterable[Row], out: Write) -> None:
    out("| " + " | ".join(map(_field, columns)) + " |\n|" + " --- |" * len(columns) + "\n")
    write_rows(rows, out)


def write_rows(rows: Iterable[Row], out: Write) -> None:
    """Write the rows of a Markdown table. Its header must already be written."""
    for row in rows:
        out("| " + " | ".join(map(_field, row)) + " |\n")


def _field(value: Any) -> str:
    if value is None:
        return "*NULL*"
    lines = display(value).replace("\r\n", "\n").split("\n")
    return "<br>".join(map(_literal, lines))


def _literal(line: str) -> str:
    """Return Markdown that shows a line, and makes no link, image or HTML of it."""
    text = _ENTITY.sub("&amp;", _MARKUP.sub(r"\\\g<0>", safe(line))).replace("<", "&lt;")
    return _INSIDE_ADDRESS.sub("<!-- -->", text)
