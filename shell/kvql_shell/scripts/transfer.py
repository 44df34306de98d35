"""Carry out IMPORT and EXPORT, and open the files after FROM."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from kvql import ast
from kvql.files import statements
from kvql.files.host import Folder, Host
from kvql.protocol.origin import new_call_id
from kvql_shell.display.progress import Progress
from kvql_shell.scripts.sources import STANDARD_INPUT_NAME

if TYPE_CHECKING:
    from kvql.client import Client
    from kvql.result import Result
    from kvql_shell.display.output import Output
    from kvql_shell.interrupt import Interrupt
    from kvql_shell.scripts.script import Runner

_WHOLE: Final = 10_000


@contextmanager
def watched(client: Client, output: Output, interrupt: Interrupt) -> Iterator[Host]:
    """Return a host that shows the progress on a terminal, and stops at Ctrl-C."""
    progress, done = Progress(output.err, shown=output.err.isatty(), bytes_total=_WHOLE), [0]
    progress.position = lambda: done[0]

    def step(rows: int, share: float) -> None:
        done[0] = int(share * _WHOLE)
        progress.step(rows) if rows else progress.read()

    host = Host(client, check=interrupt.check, progress=step)
    host.import_through(client)
    try:
        yield host
    finally:
        progress.clear()


@contextmanager
def _host(runner: Runner) -> Iterator[Host]:
    text, interrupt = runner.text, runner.interrupt
    runner.progress.clear()

    def ask(question: str) -> bool:
        with interrupt.lifted():
            return runner.ask is None or runner.ask(question)

    with watched(runner.client, runner.output, interrupt) as host:
        host.folder = None if text.name is None else script_folder(text.name, runner.folders)
        host.variables = runner.parameters
        host.ask = ask
        host.ends_at_closed_pipe = runner.ask is None
        host.saves_rejected = runner.writes_files
        host.warns_of_unused_columns = runner.is_strict
        host.skipped_files = runner.skipped_files
        host.target = runner.output.file_notices.target
        if not sys.stdin.isatty() and text.name != STANDARD_INPUT_NAME and runner.ask is None:
            host.stdin = getattr(sys.stdin, "buffer", None)
        yield host


@contextmanager
def with_files(runner: Runner, statement: ast.Statement) -> Iterator[ast.Statement]:
    """Open the files after FROM, print the notices about them, and yield the statement that reads them."""
    from kvql.files.querying import Files

    with _host(runner) as host:
        files = Files(host, statement, runner.parameters, is_local=runner.client.is_local)
    with files:
        for notice in files.notices:
            is_due = runner.ask is None or runner.output.file_notices.is_due(files.identities[notice], notice)
            if is_due or (runner.is_strict and notice.severity == "WARNING"):
                runner.output.notice(notice)
        yield files.statement


def run(runner: Runner, statement: ast.Statement, source: str) -> Result:
    """Carry out an IMPORT or EXPORT, and print its outcome."""
    with _host(runner) as host, runner.client._in_call(new_call_id()):
        message, result = statements.run(host, statement, runner.parameters, source)
    if isinstance(statement, ast.Export) and result.row_count < 0:  # the user keeps the old file
        runner.output.info(message)
        return result
    if result.columns is not None:
        runner.output.result(statement, result, runner.interrupt.watch)
        result.notices = []
    if result.columns is None or runner.ask is not None:
        runner.tell(message)
    for notice in result.notices:
        runner.output.notice(notice)
    return result


def script_folder(script: str, readable: Sequence[str] = ()) -> Folder:
    """Return the folder whose files a script may use. Somebody else may have written the script, and must neither read
    nor replace the user's other files.

    The script can't export to the ``readable`` folders (``--files``), but IMPORT can save its rejected rows there.
    """
    hint = "to read from another folder, add --files FOLDER or run the statement with kvql -c"
    write_hint = "to write to another folder, run the statement with kvql -c"
    rule = "a script can only access files in its own folder"
    return Folder(os.path.dirname(script), rule, hint, readable=readable, write_hint=write_hint)
