"""The commands ``kvql check``, ``kvql fmt`` and ``kvql ping``."""

from __future__ import annotations

import re
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Final

from kvql.errors import Error
from kvql.files.positions import Positions
from kvql.parser import Parsed, read_columns
from kvql.parser.scripts import Reading
from kvql.redaction import redact
from kvql.span import Span
from kvql.visible import safe_data
from kvql_shell import exits
from kvql_shell.display.output import Output
from kvql_shell.scripts import sources
from kvql_shell.session import Access
from kvql_shell.subcommands import calls

_ERRORS_MAX: Final = 1000

# ── check ─────────────────────────────────────────────────────────────────────────────────────────────────────────────


def check(name: str, output: Output) -> int:
    """Report every syntax error of a file and every wrong call of a function. Return the exit code."""
    count = 0
    with sources.opener(name) as text:
        positions = Positions(text.chunks)
        try:
            for parsed in read_columns(positions, Reading()):
                if count >= _ERRORS_MAX:
                    output.info(f"NOTICE: after {count:,} errors, the rest of {text.name} is not checked")
                    break
                if isinstance(parsed, Parsed):
                    for mistake in calls.mistakes(parsed) if parsed.error is None else [parsed.error]:
                        count += 1
                        output.error(mistake, text.name, positions.at(parsed.span.start))
                positions.release(parsed.span.start)
        except Error as e:
            count += 1
            output.error(e, text.name)
    return exits.SYNTAX if count else exits.FINE


# ── fmt ───────────────────────────────────────────────────────────────────────────────────────────────────────────────


def fmt(name: str, output: Output, *, write: bool, only_check: bool) -> int:
    """Print, check or rewrite a file, and return the exit code. A file with a syntax error is not changed."""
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


def reformat(chunks: Iterator[str]) -> tuple[str, str]:
    """Return a text as it is, and in the standard format. Raise the first syntax error, and read no further.

    Comments and single empty lines are kept. A statement that contains a comment is not changed, because the comment
    could lose its meaning elsewhere.
    """
    from kvql.parser import read_statements, tokens
    from kvql.printer import unparse
    from kvql_shell.subcommands.layout import broken

    kept: list[str] = []
    statements: list[tuple[Span, str]] = []
    for parsed in read_statements(_keeping(chunks, kept)):
        if parsed.error is not None:
            raise _moved(parsed.error, parsed.span.start, "".join(kept))
        assert parsed.statement is not None
        source = parsed.text.strip().rstrip(";").rstrip()
        commented = any(token.kind == "comment" for token in tokens(source))
        statements.append((parsed.span, f"{source};" if commented else broken(unparse(parsed.statement) + ";")))
    text, at = "".join(kept), 0
    out: list[str] = []
    for span, statement in statements:
        out += (_gap(text[at : span.start], first=at == 0), statement)
        at = span.end
    out.append(_gap(text[at:], first=at == 0))
    body = "".join(out).strip("\n")
    return text, body + "\n" if body else ""


def _keeping(chunks: Iterator[str], kept: list[str]) -> Iterator[str]:
    for chunk in chunks:
        kept.append(chunk)
        yield chunk


def _moved(error: Error, start: int, text: str) -> Error:
    """Change the position of an error: from an offset in its statement to an offset in the whole text."""
    if error.span is not None and error.source != text:
        error.span = error.span.shift(start)
    error.source = text
    return error


_GAP_PIECE: Final = re.compile(r"--[^\n]*|/\*.*?(?:\*/|\Z)|\n", re.DOTALL)


def _gap(gap: str, *, first: bool) -> str:
    """Format the text between two statements: keep its comments, and replace several empty lines by one."""
    out = ""
    at_line_start = first
    lines = 0
    for piece in _GAP_PIECE.findall(gap):
        if piece == "\n":
            lines += 1
            continue
        if not at_line_start:
            # a comment that follows a statement on the same line stays on this line
            out += "  " if lines == 0 else "\n" if lines == 1 else "\n\n"
        out += piece.rstrip()
        at_line_start, lines = False, 0
    if not at_line_start:
        out += "\n" if lines < 2 else "\n\n"
    return out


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
