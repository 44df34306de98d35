"""Split a script of another system into statements, and turn the rows of ``COPY … FROM stdin`` into INSERTs."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from kvql import ast, errors
from kvql.node import changed
from kvql.parser.dumps import postgres, sqlite
from kvql.parser.matching import total
from kvql.parser.scripts import STATEMENT_MAX, CopyRows, Parsed, Reading, Rows, too_long
from kvql.protocol.fast_path_fields import Handled
from kvql.span import Span

if TYPE_CHECKING:
    from kvql.parser.scripts import Reader

ROWS_MAX: Final = 2_000
_CHARACTERS_MAX: Final = 1 << 19
"""The most rows, and about the longest text of rows, in one INSERT."""
_SINGLE_MAX: Final = 500
_JOINED: Final = Handled(Insert="namespace columns rows alias overriding")

_blank: Final = total(r"(?:[\s;]++|--[^\n]*+\n|(?!))*+")
_SHARED: Final = r"""'[^']*+'|"[^"]*+"|--[^\n]*+\n|-(?!-)|/(?!\*)"""
_PLAIN: Final = {
    "postgres": total(
        rf"""(?s)(?:[^;'"/$-]++|(?<=\W[eE])'(?:[^'\\]++|\\.|''|(?!))*+'|(?<!\W[eE])(?='){_SHARED}"""
        r"|(?<=\w)\$|\$(?!(?:[^\W\d]\w*+)?\$)|(?!))*+"
    ),
    "sqlite": total(rf"""(?:[^;'"/`-]++|`[^`]*+`|{_SHARED}|(?!))*+"""),
}
"""Match the text up to a ``;``, a comment in ``/* */``, a text in dollars, or a quote that is not closed."""
_COMMENT_SIGNS: Final = {"postgres": re.compile(r"/\*|\*/"), "sqlite": re.compile(r"\*/")}
_has_body: Final = re.compile(
    r"CREATE\s+(?:(?:TEMP\w*\s+)?TRIGGER\s[^;]*\bBEGIN|[^;$]*\bBEGIN\s+ATOMIC)\s", re.IGNORECASE
).match
_body_end: Final = re.compile(r";(?:\s|--[^\n]*+|(?!))*+END\s*+(?=;)", re.IGNORECASE).match


def read(source: Reader, reading: Reading) -> Iterator[Parsed]:
    """Yield statements until the text ends or returns to KVQL's rules."""
    items = _statements(source, reading)
    return _merged(items) if reading.merges else items


def _statements(source: Reader, reading: Reading) -> Iterator[Parsed]:
    while reading.is_dump:
        if reading.copy is not None:
            yield from _copied(source, reading.copy)
            reading.copy = None
        text = source.text
        rules = "sqlite" if reading.rules == "sqlite" else "postgres"
        start = source.at = _blank(text, source.at).end()
        is_comment = text.startswith("/*", start)
        end = _comment_end(text, start, rules) if is_comment else _end(text, start, rules)
        if end < 0:
            if not source.ended:
                _more(source)
                continue
            end = source.at = len(text)
            if start == end or text.startswith("--", start):
                return
        elif is_comment:
            source.at = end
            continue
        source.at, own = end, text[start:end].rstrip()
        where = Span(source.offset + start, source.offset + start + len(own))
        item = (sqlite if rules == "sqlite" else postgres).translated(own, where, reading)
        if reading.copy is not None:
            _line(source)  # the rows begin in the next line
        for part, reason in reading.left_out:
            yield Parsed(ast.Skipped(reason), None, where, part)
        reading.left_out.clear()
        if item is not None:
            yield item
            if type(item.statement) is ast.UseRules:
                reading.rules = item.statement.name


def _more(source: Reader) -> None:
    if len(source.text) - source.at > STATEMENT_MAX:
        raise too_long(0)
    source.more()


def _comment_end(text: str, start: int, rules: str) -> int:
    depth = 1
    for sign in _COMMENT_SIGNS[rules].finditer(text, start + 2):
        depth += 1 if sign[0] == "/*" else -1
        if not depth:
            return sign.end()
    return -1


def _end(text: str, start: int, rules: str) -> int:
    """Return the end of a statement or of a command of psql, or -1 if it has not arrived."""
    if text.startswith("\\", start):
        return text.find("\n", start)
    at, has_body = start, _has_body(text, start)
    while at >= 0:
        at = _PLAIN[rules](text, at).end()
        match text[at : at + 1]:
            case ";" if not has_body:
                return at
            case ";":
                if last := _body_end(text, at):
                    return last.end()
                at += 1
            case "/":
                at = _comment_end(text, at, rules)
            case "$":
                tag = text[at : text.index("$", at + 1) + 1]
                at = text.find(tag, at + len(tag))
                at += len(tag) * (at >= 0)
            case _:
                break
    return -1


def _line(source: Reader) -> str:
    while (end := source.text.find("\n", source.at)) < 0 and not source.ended:
        _more(source)
    start, source.at = source.at, end + 1 or len(source.text)
    return source.text[start : source.at]


def _copied(source: Reader, copy: ast.CopyStream) -> Iterator[Parsed]:
    """Yield the parts of a COPY, and mark the last. A pipe may be silent after it, so nothing further is read."""
    previous = None
    for item in _parts(source, copy):
        if previous is not None:
            yield previous
        previous = item
    if previous is not None:
        assert isinstance(previous.text, CopyRows)
        previous.text.is_last = True
        yield previous


def parse_again(text: CopyRows) -> ast.Statement:
    """Return the INSERT for rows that were read before. Their text takes far less memory than their syntax tree."""
    lines = text.split("\n")[:-1]
    rows = [postgres.copied_row(line.removesuffix("\r"), text.copy.columns) for line in lines]
    insert: ast.Insert = changed(postgres.insert_for(text.copy), rows=tuple(rows))
    return insert


def _parts(source: Reader, copy: ast.CopyStream) -> Iterator[Parsed]:
    """Read the rows of a COPY. If it has no table, it was refused, and its rows are only passed."""
    empty, is_last = postgres.insert_for(copy), False
    while not is_last:
        start, lines, rows, size, error = source.offset + source.at, list[str](), [], 0, None
        while len(lines) < ROWS_MAX and size < _CHARACTERS_MAX and not is_last and error is None:
            line = _line(source)
            own = line.removesuffix("\n").removesuffix("\r")
            is_last = own == "\\." or not line.endswith("\n")
            try:
                if is_last and own != "\\.":
                    raise errors.error(
                        errors.SYNTAX,
                        "the COPY data is missing the end-of-data marker \\.",
                        hint="the file may be truncated",
                    )
                if copy.table and not is_last:
                    rows.append(postgres.copied_row(own, copy.columns))
                    lines.append(line)
                    size += len(line)
            except errors.Error as e:
                error = e.at(Span(0, len(own)), own)
        if rows:
            text = CopyRows(lines, len(rows[0]))
            text.copy = copy
            yield Parsed(changed(empty, rows=tuple(rows)), None, Span(start, start + size), text)
        if error is not None:
            yield Parsed(None, error, Span(start + size, start + size + len(own)), CopyRows([own], 1))


def _merged(items: Iterator[Parsed]) -> Iterator[Parsed]:
    """Join a long series of INSERTs of constants, one in each line. A short one keeps its exact errors."""
    run: list[Parsed] = []
    rows: list[tuple[ast.Expression, ...]] = []
    head, series = "", 0

    def joined() -> Parsed:
        text = Rows([f"{one.text};\n" for one in run], len(rows[0]), len(run))
        return Parsed(
            changed(run[0].statement, rows=tuple(rows)), None, Span(run[0].span.start, run[-1].span.end), text
        )

    for item in items:
        node = item.statement
        series = series + 1 if type(node) is ast.Insert else 0
        row = _plain_row(node) if series > _SINGLE_MAX and type(item.text) is str else ()
        if run and not (
            len(row) == len(rows[0])
            and item.text.startswith(head)
            and item.span.start == run[-1].span.end + 2
            and len(run) < ROWS_MAX
            and item.span.end - run[0].span.start < _CHARACTERS_MAX
        ):
            yield joined() if run[1:] else run[0]
            run, rows = [], []
        if row and row[0].span is not None:
            head = head if run else item.text[: row[0].span.start]
            run.append(item)
            rows.append(row)
            continue
        yield item
    if run:
        yield joined()


def _plain_row(node: ast.Statement | None) -> tuple[ast.Expression, ...]:
    if type(node) is not ast.Insert or len(node.rows) != 1 or set(map(type, node.rows[0])) != {ast.Literal}:
        return ()
    return node.rows[0] if _JOINED.covers(node) else ()
