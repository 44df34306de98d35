"""Run the examples in ``docs/reference/examples``. Each statement has one script.

The lines above ``-- ---`` are run first and not shown. The page names the script in the label of its block
(``kvql-session setup=put``), so that the tests of the documents can run them too.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from typing import Any, Final

import kvql
from kvql import errors
from kvql.compiler import compile_statement
from kvql.errors import Error
from kvql.parser import read_statements
from tests.golden import harness
from tools.reference.statements import FOLDER, Statement

EXAMPLES: Final = FOLDER / "examples"
_CUT: Final = "-- ---\n"
_VARYING: Final = ("show_status", "show_settings", "show_history")
"""The statements whose output is different each time, and is not shown."""


@dataclass(frozen=True)
class Example:
    """An example as the page shows it: a transcript, or only the statements if they cannot be run yet."""

    text: str
    setup: bool
    ran: bool
    carried_out: bool


def connect(rule: str = "") -> Any:
    """Open a new store in memory, and run the hidden part of a rule's example."""
    connection = kvql.connect(":memory:", autocommit=True)
    for statement in kvql.parse(_parts(rule)[0]) if rule else ():
        connection.execute(statement)
    return connection


def connect_for_page(page: Path) -> Any:
    """Open a new store in memory with the sample data of a page: its first ``kvql`` block, if it has one."""
    connection = connect()
    if sample := re.search(r"^```kvql\n(.*?)^```", page.read_text(encoding="utf-8"), re.MULTILINE | re.DOTALL):
        for statement in kvql.parse(sample[1]):
            connection.execute(statement)
    return connection


def _parts(rule: str) -> tuple[str, str]:
    """Return the two parts of an example: the hidden statements that prepare it, and the shown ones."""
    path = EXAMPLES / f"{rule}.kvql"
    if not path.exists():
        raise SystemExit(f"statement {rule} has no example: write docs/reference/examples/{rule}.kvql")
    hidden, _, shown = path.read_text(encoding="utf-8").rpartition(_CUT)
    return hidden, shown


@lru_cache
def run(statement: Statement) -> Example:
    """Run an example. Fail if it has a syntax error, or does not contain the statement that it should show."""
    hidden, shown = _parts(statement.rule)
    parsed = list(read_statements(iter((shown,))))
    if not any(isinstance(p.statement, statement.nodes) for p in parsed):
        raise SystemExit(f"docs/reference/examples/{statement.rule}.kvql shows no {statement.title}")
    if not any(_compiles(p.statement) for p in parsed if isinstance(p.statement, statement.nodes)):
        kvql.parse(shown)
        return Example(shown.strip(), bool(hidden), ran=False, carried_out=False)
    if statement.rule in _VARYING:
        return Example(shown.strip(), bool(hidden), ran=False, carried_out=True)
    script = harness.Script(EXAMPLES / f"{statement.rule}.kvql", shown)
    blocks = harness.through_api(script, lambda _: connect(statement.rule))
    refused = [
        block.errors.startswith(f"ERROR {errors.NOT_SUPPORTED}")
        for block, p in zip(blocks, parsed, strict=True)
        if isinstance(p.statement, statement.nodes)
    ]
    return Example(transcript(blocks).strip(), bool(hidden), ran=True, carried_out=not all(refused))


def transcript(blocks: list[harness.Block]) -> str:
    """Return statements and their output as text. Each statement ends with a semicolon, as users write it."""
    return "\n".join("> " + block.statement.replace("\n", "\n  ") + ";\n" + block.shown() for block in blocks)


def _compiles(statement: Any) -> bool:
    """Return whether the client can already execute a statement. The parser accepts more statements."""
    try:
        compile_statement(statement)
    except Error as e:
        return e.sqlstate != errors.NOT_SUPPORTED
    return True
