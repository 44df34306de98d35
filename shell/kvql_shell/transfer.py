"""Carry out IMPORT and EXPORT, which read and write files of the client."""

from __future__ import annotations

import errno
import os
import shutil
import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, TextIO

from kvql import ast, errors
from kvql.compiler.parameters import Parameters, text_of
from kvql.errors import Error
from kvql.names import KEY, VALUE, nearest
from kvql.result import Notice
from kvql_shell.importing import Import, of_script
from kvql_shell.last import BY_ENDING
from kvql_shell.progress import Progress
from kvql_shell.records import CsvFile, JsonFile, Records, TextFile
from kvql_shell.rejected import Rejected
from kvql_shell.render import Format, Row, Style, write_rows

if TYPE_CHECKING:
    from kvql_shell.interrupt import Interrupt
    from kvql_shell.parquet import ParquetFile
    from kvql_shell.script import Runner

_PARQUET: Final = "parquet"
_FULL: Final = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)
_FORMATS: Final = (Format.CSV, Format.JSON, Format.JSONL, Format.KVQL, _PARQUET)


def import_file(runner: Runner, statement: ast.Import, script: str | None, interrupt: Interrupt) -> None:
    """Write the rows of a file as pairs, and report the number and the types of the columns."""
    path = _path(statement.path, runner.parameters, script)
    form = _format(statement, path)
    if not os.path.isfile(path):
        message = "not a file" if os.path.exists(path) else "no such file"
        raise errors.error(errors.NO_SUCH_FILE, f"{path}: {message}", span=statement.path.span)
    if form == Format.KVQL and (statement.key or statement.ttl or statement.on_conflict):
        raise errors.error(errors.SYNTAX, "KEY, TTL and ON CONFLICT do not apply to a file of statements")
    start = time.monotonic()
    client, err = runner.client, runner.output.err

    def check() -> None:
        interrupt.check()
        progress.read()

    before = client.namespace
    file: TextFile | ParquetFile
    if form == _PARQUET:
        from kvql_shell.parquet import ParquetFile

        file = ParquetFile(path, interrupt.check)
        size = file.total
    else:
        file = TextFile(path, check)
        # a CSV file is read twice
        size = os.path.getsize(path) * (2 if form == Format.CSV else 1)
    runner.progress.clear()
    progress = Progress(err, shown=err.isatty(), bytes_total=size)
    progress.position = lambda: file.done
    kinds: dict[str, str] = {}
    with Rejected(f"{path}.rejected.jsonl") as rejected:
        work = Import(statement, client, runner.parameters, rejected, progress)
        try:
            if statement.namespace is not None:
                client.namespace = statement.namespace.text
            if isinstance(file, TextFile) and form == Format.KVQL:
                batches = of_script(file, rejected)
            else:
                records = _records(file, form)
                kinds = records.kinds
                batches = work.of_records(records)
            work.run(batches, interrupt)
        except OSError as e:
            raise errors.error(errors.NO_SUCH_FILE, f"{e.filename or path}: {e.strerror}") from None
        except Error as e:
            if work.count:
                done = f"{_pairs(work.count)} written, up to line {work.line:,}"
                e.hint = f"{e.hint + '; ' if e.hint else ''}{done}; ON CONFLICT DO NOTHING goes on there"
            raise
        finally:
            client.namespace = before
            progress.clear()
    took = f"{_pairs(work.count)} imported in {time.monotonic() - start:.1f} s"
    types = ", ".join(f"{name} {kind or 'NULL'}" for name, kind in kinds.items())
    runner.tell(took + (f": {types}" if types else ""))
    if rejected.count:
        example = rejected.example
        rows = f"1 row was rejected: {example}"
        if rejected.count > 1:
            rows = f"{rejected.count:,} rows were rejected, such as {example}"
        hint = f"{rejected.hint}; " if rejected.hint else ""
        runner.output.notice(Notice(rows, f"{hint}all rejected rows are in {rejected.path}"))


def export_file(runner: Runner, statement: ast.Export, source: str, script: str | None, interrupt: Interrupt) -> None:
    """Write the pairs of a namespace to a file. An existing file is replaced when the new one is complete.

    A symbolic link stays, and the file to which it leads is replaced. The new file has the mode of the old one.
    """
    path = _path(statement.path, runner.parameters, script)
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
                from kvql_shell.parquet import write_parquet

                file.close()  # the package replaces the file
                count = write_parquet(rows, part, runner.output)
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


def _records(file: TextFile | ParquetFile, form: str) -> Records:
    if not isinstance(file, TextFile):
        return file
    return CsvFile(file) if form == Format.CSV else JsonFile(file, array=form == Format.JSON)


def _pairs(count: int) -> str:
    return "1 pair" if count == 1 else f"{count:,} pairs"


def _query(statement: ast.Export) -> ast.Statement:
    if statement.where is None:
        return ast.ShowData(statement.namespace, None, None)
    source = None if statement.namespace is None else ast.Source(statement.namespace)
    items = (ast.Item(ast.Column((KEY,))), ast.Item(ast.Column((VALUE,))))
    return ast.Select(items, source=source, where=statement.where)


def _path(operand: ast.Operand, parameters: dict[str, Any], script: str | None) -> str:
    """Return the path of a file that a statement names.

    In a script, the path is relative to it. It must lead to a file in the script's folder or below, and to no hidden
    one: somebody else may have written the script, and must neither read nor replace the user's other files.
    """
    name = os.path.expanduser(text_of(operand, Parameters.of(parameters), "the name of a file"))
    if script is None:
        return name
    folder = os.path.dirname(script)
    path = os.path.join(folder, name)
    inside = os.path.relpath(os.path.realpath(path), os.path.realpath(folder or os.curdir))
    if any(part.startswith(".") for part in inside.split(os.sep)):
        raise errors.error(
            errors.PERMISSION_DENIED,
            f"a script uses only files in its own folder, not {name}",
            hint="run the statement with kvql -c, or at the prompt",
            span=operand.span,
        )
    return path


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
