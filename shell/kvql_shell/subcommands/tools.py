"""The commands ``kvql check``, ``kvql fmt`` and ``kvql ping``."""

from __future__ import annotations

import os
import time
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING, Final

from kvql.errors import Error
from kvql.redaction import redact
from kvql.visible import safe_data
from kvql_shell import exits
from kvql_shell.display.output import Output
from kvql_shell.exits import Misuse
from kvql_shell.scripts import sources
from kvql_shell.session import Access

if TYPE_CHECKING:
    from kvql_shell.checking.schema import Schema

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
        raise Misuse(f"{folder} is a folder without files that end in {' or '.join(_SUFFIXES)}")
    return sorted(found)


# ── check ─────────────────────────────────────────────────────────────────────────────────────────────────────────────


def schema_of(access: Access) -> Schema:
    from kvql_shell.checking import schema

    with closing(access.connect()) as client:
        return schema.read(client)


def check(names: Sequence[str], output: Output, schema: Schema | None) -> int:
    """Report the statements of some files that can never run, and return the exit code."""
    from kvql_shell.checking.script import ERRORS_MAX, Checker

    reported: set[tuple[str, int, object, str]] = set()  # a file can also be reached through SOURCE
    with closing(Checker(schema)) as checker:
        for name in names:
            with sources.opener(name) as text:
                for count, (error, where, start, position) in enumerate(checker.mistakes(text)):
                    if count >= ERRORS_MAX:
                        output.info(f"NOTICE: after {count:,} errors, the rest of {text.name} is not checked")
                        break
                    mistake = (os.path.realpath(where.name or ""), start, error.span, error.message)
                    if mistake not in reported:
                        reported.add(mistake)
                        output.error(error, where.name, position if error.source else None)
    return exits.SYNTAX if reported else exits.FINE


# ── fmt ───────────────────────────────────────────────────────────────────────────────────────────────────────────────


def fmt(name: str, output: Output, *, write: bool, only_check: bool) -> int:
    """Print, check or rewrite a file, and return the exit code. A file with a syntax error is not changed."""
    from kvql_shell.formatting.script import reformat

    with sources.opener(name) as opened:
        try:
            text, formatted = reformat(opened.chunks)
        except Error as e:
            output.error(e, opened.name if e.source is None else name)
            return exits.SYNTAX
    if only_check:
        if formatted != text:
            output.info(f"{name} would change")
            return exits.SYNTAX
    elif write and name != sources.STANDARD_INPUT:
        if formatted != text:
            Path(name).write_text(formatted, encoding="utf-8", newline="")
    else:
        output.out.write(safe_data(formatted) if output.out.isatty() else formatted)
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
