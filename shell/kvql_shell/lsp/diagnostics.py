"""Check a document as ``kvql check`` does."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing
from itertools import islice
from typing import Final, NamedTuple

from lsprotocol import types

from kvql.parser.scripts import extent
from kvql.scripts.reading import Text
from kvql_shell.checking.rehearsal import Descriptions
from kvql_shell.checking.schema import Schema
from kvql_shell.checking.script import ERRORS_MAX, Checker, Mistake
from kvql_shell.lsp.document import Document

_CHUNK: Final = 4096


class Findings(NamedTuple):
    diagnostics: list[types.Diagnostic]
    tables: Descriptions


def check(document: Document, schema: Schema | None, is_outdated: Callable[[], bool]) -> Findings:
    """Return the errors of a document, and its tables. Stop early, with a useless result, if it is outdated."""

    def chunks() -> Iterator[str]:
        for start in range(0, len(document.text), _CHUNK):
            if is_outdated():
                return
            yield document.text[start : start + _CHUNK]

    text = Text(chunks(), document.path)
    with closing(Checker(schema)) as checker:
        own = (mistake for mistake in checker.mistakes(text) if mistake.text is text)
        diagnostics = [_diagnostic(document, mistake) for mistake in islice(own, ERRORS_MAX)]
        return Findings(diagnostics, checker.descriptions())


def _diagnostic(document: Document, mistake: Mistake) -> types.Diagnostic:
    error, start = mistake.error, mistake.start
    span = (start, extent(document.text, start).end) if error.span is None else error.span.shift(start)
    return types.Diagnostic(
        document.range(*span),
        f"{error.message}\nhint: {error.hint}" if error.hint else error.message,
        severity=types.DiagnosticSeverity.Error,
        code=error.sqlstate,
        source="kvql",
    )
