"""Carry out IMPORT and EXPORT, which read and write files of the client."""

from __future__ import annotations

import errno
import os
import shutil
import sys
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final, TextIO

from kvql import ast, errors
from kvql.files import statements
from kvql.files.host import Folder, Host, bound
from kvql.names import KEY, VALUE, nearest
from kvql.result import Notice
from kvql_shell.last import BY_ENDING
from kvql_shell.progress import Progress
from kvql_shell.render import Format, Row, Style, write_rows
from kvql_shell.sources import STANDARD_INPUT_NAME

if TYPE_CHECKING:
    from kvql_shell.interrupt import Interrupt
    from kvql_shell.script import Runner, Text

_WHOLE: Final = 10_000
_PARQUET: Final = "parquet"
_FULL: Final = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)
_FORMATS: Final = (Format.CSV, Format.JSON, Format.JSONL, Format.KVQL, _PARQUET)


def run(runner: Runner, statement: ast.Statement, source: str, text: Text, interrupt: Interrupt) -> None:
    """Carry out an IMPORT or EXPORT, and print its outcome."""
    if isinstance(statement, ast.Export):
        export_file(runner, statement, source, text.name, interrupt)
        return
    err = runner.output.err
    runner.progress.clear()
    progress, done = Progress(err, shown=err.isatty(), bytes_total=_WHOLE), [0]
    progress.position = lambda: done[0]

    def step(rows: int, share: float) -> None:
        done[0] = int(share * _WHOLE)
        progress.step(rows) if rows else progress.read()

    host = Host(runner.client, _folder(text.name), runner.parameters, check=interrupt.check, progress=step)
    if not sys.stdin.isatty() and text.name != STANDARD_INPUT_NAME and runner.ask is None:
        host.stdin = getattr(sys.stdin, "buffer", None)
    try:
        message, result = statements.run(host, statement, runner.parameters, source)
    finally:
        progress.clear()
    if result.columns is not None:
        runner.output.result(statement, result, interrupt.watch)
        result.notices = []
    if result.columns is None or runner.ask is not None:
        runner.tell(message)
    for notice in result.notices:
        runner.output.notice(notice)


def _folder(script: str | None) -> Folder | None:
    """Return the folder whose files a script may use. Somebody else may have written the script, and must neither read
    nor replace the user's other files."""
    if script is None:
        return None
    hint = "run the statement with kvql -c, or at the prompt"
    return Folder(os.path.dirname(script), "a script uses only files in its own folder", hint)


def export_file(runner: Runner, statement: ast.Export, source: str, script: str | None, interrupt: Interrupt) -> None:
    """Write the pairs of a namespace to a file. An existing file is replaced when the new one is complete.

    A symbolic link stays, and the file to which it leads is replaced. The new file has the mode of the old one.
    """
    path = Host(runner.client, _folder(script)).path(bound(statement.path, runner.parameters))
    form = _format(statement, path)
    whole = os.path.realpath(path)
    if script is not None and Path(whole).suffix.lower() not in (*BY_ENDING, f".{_PARQUET}"):
        hint = f"use a name such as {Path(whole).name}.{form}"
        raise errors.error(errors.PERMISSION_DENIED, "a script writes only data files", hint=hint)
    regular = not os.path.exists(path) or os.path.isfile(path)
    if regular and os.path.exists(path) and runner.ask is not None:
        with interrupt.lifted():
            if not runner.ask(f"this replaces {path}. Go on? [y/N] "):
                runner.output.info("nothing was written")
                return
    client = runner.client
    told, client.tells_expiry = client.tells_expiry, form == Format.KVQL
    if client.foreign is not None:
        client.foreign.exact = True
    part = f"{whole}.part" if regular else path
    try:
        with open(part, "w", encoding="utf-8", errors="backslashreplace", newline="") as file:
            if regular and os.path.exists(whole):
                shutil.copymode(whole, part)
            result = runner.result(_query(statement), source, interrupt)
            names = [column.name for column in result.columns or ()]
            rows = interrupt.watch(result.rows)
            if form == _PARQUET:
                from kvql.files.parquet import write_parquet

                file.close()  # the package replaces the file
                count = write_parquet(rows, part, result.notices)
            elif form == Format.CSV:
                count = _write_csv(names, rows, file, part, runner)
            else:
                count = write_rows(Format(form), names, rows, file, Style())
        if regular:
            os.replace(part, whole)
    except BaseException as e:
        if regular:
            with suppress(OSError):
                os.unlink(part)
        # a script ends with the exit code for a closed pipe; a prompt shows the error and goes on
        if isinstance(e, OSError) and (runner.ask is not None or not isinstance(e, BrokenPipeError)):
            code = errors.DISK_FULL if e.errno in _FULL else errors.NO_SUCH_FILE
            raise errors.error(code, f"{path}: {e.strerror}") from None
        raise
    finally:
        client.tells_expiry = told
        if client.foreign is not None:
            client.foreign.exact = False
    runner.tell(f"{_pairs(count)} written to {path}")
    for notice in result.notices:
        runner.output.notice(notice)


def _write_csv(names: Sequence[str], rows: Iterable[Row], file: TextIO, path: str, runner: Runner) -> int:
    """Write a column for each field if most values are JSON objects. Otherwise write the columns key and value.

    This is known only at the end. Then the file is written again.
    """
    from kvql_shell.flattening import Flattening

    if not os.path.isfile(path):  # a pipe cannot be read again
        return write_rows(Format.CSV, names, rows, file, Style())
    flattening = Flattening()
    count = write_rows(Format.CSV, names, flattening.watch(rows), file, Style())
    file.flush()
    if flattening.has_columns:
        flattening.rewrite(path)
        if changes := flattening.changes():
            hint = "to copy the pairs exactly, export to a file whose name ends in .kvql"
            runner.output.notice(Notice(f"IMPORT would not make the same pairs from this file: {changes}", hint))
    return count


def _pairs(count: int) -> str:
    return "1 pair" if count == 1 else f"{count:,} pairs"


def _query(statement: ast.Export) -> ast.Statement:
    if statement.where is None:
        return ast.ShowData(statement.namespace, None, None)
    source = None if statement.namespace is None else ast.Source(statement.namespace)
    items = (ast.Item(ast.Column((KEY,))), ast.Item(ast.Column((VALUE,))))
    return ast.Select(items, source=source, where=statement.where)


def _format(statement: ast.Import | ast.Export, path: str) -> str:
    """Return the format that the statement names, or else the one that the end of the file's name means."""
    if statement.format is None:
        form = Path(path).suffix.lower().removeprefix(".")
        if form in _FORMATS:
            return form
        hint = f"add FORMAT and one of {', '.join(_FORMATS)}"
        raise errors.error(errors.INVALID, f"the end of {path} says no format", hint=hint, span=statement.path.span)
    name = statement.format.text.lower()
    if name not in _FORMATS:
        near = nearest(name, _FORMATS)
        hint = f"did you mean {near}?" if near else f"the formats are {', '.join(_FORMATS)}"
        raise errors.error(errors.INVALID, f"unknown format {name}", hint=hint, span=statement.format.span)
    return name
