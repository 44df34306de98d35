"""Runs the short examples of the reference, whose lines are ``example → result``.

The label of their block has the statement into which each example is put: ``text results SELECT …``.
Each line starts from the sample data of its page.
"""

from __future__ import annotations

import re
from contextlib import closing
from datetime import date
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest

import kvql
from kvql.values import Json
from kvql.values.literals import literal
from tools.reference import examples
from tools.reference.statements import FOLDER

BLOCK = re.compile(r"^```text results ([^\n]+)\n(.*?)^```", re.MULTILINE | re.DOTALL)
PAGES = [page for page in sorted(FOLDER.glob("*.md")) if BLOCK.search(page.read_text(encoding="utf-8"))]


def as_literal(value: Any) -> str:
    if isinstance(value, Decimal):
        return str(value)  # the literal of a whole DECIMAL has a cast
    if type(value) is date:
        return f"DATE '{value}'"
    return literal(Json.dump(value) if isinstance(value, dict | list) else value)


def result(connection: kvql.Connection, statement: str) -> str:
    """Return the result of a statement on one line, and roll its changes back."""
    connection.execute("BEGIN")
    try:
        cursor = connection.execute(statement)
        if cursor.description is None:
            shown = f"{cursor.rowcount} changed"
        elif statement.startswith("EXPLAIN"):
            shown = cursor.fetchall()[0][1]  # the stage that reads
        else:
            shown = "; ".join(", ".join(map(as_literal, row)) for row in cursor) or "no rows"
        return f"{shown} (notice)" if cursor.notices else shown
    except kvql.Error as error:
        return f"ERROR {error.sqlstate}"
    finally:
        connection.execute("ROLLBACK")


@pytest.mark.long
@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)
def test_each_line_has_its_real_result(page: Path) -> None:
    with closing(examples.connect_for_page(page)) as connection:
        for template, lines in BLOCK.findall(page.read_text(encoding="utf-8")):
            for line in lines.splitlines():
                example, shown = line.split(" → ")
                statement = template.replace("…", example.strip())
                assert result(connection, statement) == shown, statement
