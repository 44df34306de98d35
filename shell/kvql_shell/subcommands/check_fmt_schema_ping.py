"""The commands ``kvql check``, ``kvql fmt``, ``kvql schema`` and ``kvql ping``."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator, Sequence
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING, Final

from kvql.errors import Error
from kvql.result import Notice
from kvql.support.redaction import redact
from kvql.support.visible import safe_data
from kvql_shell import exits
from kvql_shell.display.output import Output
from kvql_shell.exits import Misuse
from kvql_shell.scripts import sources
from kvql_shell.session import Access

if TYPE_CHECKING:
    from kvql.scripts.reading import Text
    from kvql_shell.script_check.migrations import Series
    from kvql_shell.script_check.schema import Schema
    from kvql_shell.script_check.script import Mistake

_SUFFIXES: Final = (".kvql", ".sql")


def scripts_in(names: Sequence[str]) -> list[str]:
    """Return the names of files, with the scripts below each folder in its place."""
    found = []
    for name in names:
        found += _below(name) if name != sources.STANDARD_INPUT and os.path.isdir(name) else [name]
    return found


def _below(folder: str) -> list[str]:
    def refuse(error: OSError) -> None:
        raise Misuse(f"{error.filename}: {error.strerror}")

    found = []
    for parent, folders, files in os.walk(folder, onerror=refuse):
        folders[:] = [name for name in folders if not name.startswith(".")]
        found += [os.path.join(parent, name) for name in files if name.endswith(_SUFFIXES) and name[0] != "."]
    if not found:
        raise Misuse(f"{folder} contains no files ending in {' or '.join(_SUFFIXES)}")
    return sorted(found)


# ── check ─────────────────────────────────────────────────────────────────────────────────────────────────────────────


def schema_of(access: Access, records_table: str) -> Schema:
    from kvql_shell.script_check import schema

    with closing(access.connect()) as client:
        return schema.read(client, records_table)


def check(names: Sequence[str], output: Output, schema: Schema | None, *, alone: bool = False) -> int:
    """Report the statements of some files that can never run, and return the exit code.

    Unless they are checked ``alone``, numbered scripts follow the earlier ones of their folders.
    """
    from kvql_shell.script_check import migrations
    from kvql_shell.script_check.script import Checker

    report = _Report(output)
    numbered: dict[str, list[str]] = {}
    with closing(Checker(schema)) as checker:
        for name in names:
            if not alone and migrations.is_numbered(name):
                numbered.setdefault(os.path.dirname(name), []).append(name)
                continue
            with sources.opener(name) as text:
                report.add(checker.mistakes(text), text)
    for folder, paths in numbered.items():
        with closing(migrations.Series(folder, schema)) as series:
            for path in sorted(paths, key=series.order):
                _check_migration(series, path, report)
    return exits.SYNTAX if report.reported else exits.FINE


def _check_migration(series: Series, path: str, report: _Report) -> None:
    status = series.status(path)
    if status == "applied":
        return
    if status == "changed":
        report.output.notice(Notice(f"{path} has changed since it was applied, so kvql migrate will refuse it"))
    were_independent = series.are_independent
    with sources.opener(path) as text:
        report.add(series.mistakes(path, text), text)
    if series.are_independent and not were_independent:
        message = f"{path} creates something that already exists, so it and later scripts are checked independently"
        report.output.notice(Notice(message, "this script would fail as a migration; if it is not one, add --alone"))
    if (error := series.down_section(path)) is not None:
        report.reported.add((path, 0, error.span, error.message))
        report.output.error(error, error.file, error.first)


class _Report:
    """Prints each mistake once, although a file can also be reached through SOURCE."""

    def __init__(self, output: Output) -> None:
        self.output = output
        self.reported: set[tuple[str, int, object, str]] = set()

    def add(self, mistakes: Iterator[Mistake], text: Text) -> None:
        from kvql_shell.script_check.script import ERRORS_MAX

        for count, (error, where, start, position) in enumerate(mistakes):
            if count >= ERRORS_MAX:
                self.output.info(f"NOTICE: stopped checking {text.name} after {count:,} errors")
                break
            mistake = (os.path.realpath(where.name or ""), start, error.span, error.message)
            if mistake not in self.reported:
                self.reported.add(mistake)
                self.output.error(error, where.name, position if error.source else None)


# ── fmt ───────────────────────────────────────────────────────────────────────────────────────────────────────────────


def fmt(name: str, output: Output, *, write: bool, only_check: bool) -> int:
    """Print, check or rewrite a file, and return the exit code. A file with a syntax error is not changed."""
    from kvql_shell.script_format.script import reformat

    with sources.opener(name) as opened:
        try:
            text, formatted = reformat(opened.chunks, name)
        except Error as e:
            output.error(e, opened.name if e.source is None else name)
            return exits.SYNTAX
    if only_check:
        if formatted != text:
            output.info(f"{name} would change")
            return exits.SYNTAX
    elif write and name != sources.STANDARD_INPUT:
        if formatted != text:
            _note_checksum(name, text)
            Path(name).write_text(formatted, encoding="utf-8", newline="")
    else:
        output.out.write(safe_data(formatted) if output.out.isatty() else formatted)
    return exits.FINE


def _note_checksum(path: str, text: str) -> None:
    from kvql.migrations import checksums, scripts

    folder, name = os.path.split(path)
    if scripts.version_of(name) is not None and os.access(folder or os.curdir, os.W_OK):
        checksums.note(folder, text)


# ── schema ────────────────────────────────────────────────────────────────────────────────────────────────────────────


def print_schema(access: Access, output: Output, records_table: str) -> int:
    """Print the script that creates the definitions of a store again, without the table of its migrations."""
    from kvql_shell.commands.schema import schema

    with closing(access.connect()) as client:
        text, notices = schema(client, None, without=records_table)
    output.out.write(safe_data(text) if output.out.isatty() else text)
    for notice in notices:
        output.notice(notice)
    return exits.FINE


# ── ping ──────────────────────────────────────────────────────────────────────────────────────────────────────────────


def ping(access: Access) -> int:
    """Connect to the server, run one statement, and print how long both took."""
    start = time.perf_counter()
    with closing(access.connect()) as client:
        connected = time.perf_counter()
        list(client.run("SELECT 1").rows)
        answered = time.perf_counter()
    print(
        f"logged in at {redact(access.target.text)} after {(connected - start) * 1000:.1f} ms, "
        f"answered after {(answered - connected) * 1000:.1f} ms"
    )
    return exits.FINE
