"""Check a document as ``kvql check`` does."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import closing
from itertools import islice
from typing import Final, NamedTuple

from lsprotocol import types

from kvql.errors import Error
from kvql.parser.scripts import extent
from kvql.scripts.reading import Text
from kvql_shell.lsp.text_positions import Document
from kvql_shell.script_check import migrations
from kvql_shell.script_check.dry_run import Descriptions
from kvql_shell.script_check.schema import Schema
from kvql_shell.script_check.script import ERRORS_MAX, Checker, Mistake

_CHUNK: Final = 4096


class Findings(NamedTuple):
    diagnostics: list[types.Diagnostic]
    tables: Descriptions


def check(
    document: Document, schema: Schema | None, is_outdated: Callable[[], bool], *, alone: bool = False
) -> Findings:
    """Return the errors of a document, and its tables. Stop early, with a useless result, if it is outdated."""

    def chunks() -> Iterator[str]:
        for start in range(0, len(document.text), _CHUNK):
            if is_outdated():
                return
            yield document.text[start : start + _CHUNK]

    text = Text(chunks(), document.path)
    path = document.path
    if alone or path is None or not migrations.is_numbered(path):
        with closing(Checker(schema)) as checker:
            return Findings(_own(document, text, checker.mistakes(text)), checker.descriptions())
    with closing(migrations.Series(os.path.dirname(path), schema)) as series:
        diagnostics = _own(document, text, series.mistakes(path, text, document.text))
        if (error := series.down_section(path, document.text)) is not None:
            diagnostics.append(_diagnostic(document, error, 0))
        return Findings(diagnostics, series.checker().descriptions())


def _own(document: Document, text: Text, mistakes: Iterator[Mistake]) -> list[types.Diagnostic]:
    """Return the diagnostics for the mistakes that are not in the files of SOURCE."""
    own = (mistake for mistake in mistakes if mistake.text is text)
    return [_diagnostic(document, mistake.error, mistake.start) for mistake in islice(own, ERRORS_MAX)]


def _diagnostic(document: Document, error: Error, start: int) -> types.Diagnostic:
    span = (start, extent(document.text, start).end) if error.span is None else error.span.shift(start)
    return types.Diagnostic(
        document.range(*span),
        f"{error.message}\nhint: {error.hint}" if error.hint else error.message,
        severity=types.DiagnosticSeverity.Error,
        code=error.sqlstate,
        source="kvql",
    )
