"""Split a text or a stream into statements and parse them. A stream can be larger than the memory.

Usually the parser finds the end of a statement. After a syntax error, the next statement starts after the next ``;``
that is not in quotes or comments. So one mistake causes only one error, and the statements after it are still parsed.
"""

from __future__ import annotations

import re
from collections.abc import Generator, Iterable, Iterator
from contextlib import suppress
from functools import cache
from typing import Any, Final, NamedTuple

from kvql import errors
from kvql.ast import CopyStream, Expression, FieldDef, Name, Statement, UseRules
from kvql.errors import Error
from kvql.parser import bulk_put_parser, checks, shapes
from kvql.parser.bulk_put_parser import Columns
from kvql.parser.lalr_parser import Check, Refused
from kvql.parser.matching import total
from kvql.parser.tables import BETWEEN, SKIP, STRING
from kvql.span import Span

STATEMENT_MAX: Final = 4 * 1024 * 1024
"""The maximum length of a statement, in bytes."""
_SKIPPED_MAX: Final = 4 * STATEMENT_MAX
"""The number of characters in which the end of a statement that is too long is searched."""
_LONG: Final = 1 << 16
"""From this number of characters on, a statement is not parsed again before its end has arrived."""
_HEAD: Final = 200

_OF_DUMPS: Final = ("postgres", "postgres_0_10", "sqlite")


class Parsed(NamedTuple):
    """One statement of a script. Either ``statement`` contains its syntax tree, or ``error`` its syntax error."""

    statement: Statement | None
    error: Error | None
    span: Span
    """The position of the statement in the whole script."""
    text: str
    """The text of the statement, without the ``;``. The positions in its syntax tree and in its error count from the
    start of this text."""


class Rows(str):
    """The text of many rows of a dump that are inserted at once. They stand for ``statements`` statements."""

    def __new__(cls, lines: list[str], width: int, statements: int = 1) -> Rows:
        return super().__new__(cls, "".join(lines))

    def __init__(self, lines: list[str], width: int, statements: int = 1) -> None:
        self._sizes, self._width, self.statements = list(map(len, lines)), width, statements

    def blame(self, error: Error, line: int) -> None:
        """Let an error of the INSERT point at its row. The first row is in ``line``."""
        if len(self._sizes) > 1:
            lost = f"none of the {len(self._sizes):,} rows starting at line {line} were inserted"
            error.hint = f"{error.hint}; {lost}" if error.hint else lost
        self._point_at_row(error)

    def _point_at_row(self, error: Error) -> bool:
        """Point at the first row, and return False, if the error names no row."""
        row = {1: error.item - 1, 2: (error.item - 1) // self._width}.get(error.part, -1)
        is_known = 0 <= row < len(self._sizes)
        row = row if is_known else 0
        error.span = Span(sum(self._sizes[:row]), sum(self._sizes[: row + 1]) - 1)
        return is_known


class CopyRows(Rows):
    """The text of some rows of ``COPY … FROM stdin``, or of a line among them that cannot be read."""

    copy: CopyStream
    is_last = False

    def blame(self, error: Error, line: int) -> None:
        if not self._point_at_row(error) and len(self._sizes) > 1:
            where = f"the error occurred in lines {line} to {line + len(self._sizes) - 1}"
            error.hint = f"{error.hint}; {where}" if error.hint else where


class Reading:
    """The rules by which a script is read, and what else a later part of it must know of the earlier ones."""

    def __init__(self) -> None:
        self.may_be_dump = True
        """Whether the next statement is the first of a file."""
        self.merges = False
        """Whether many INSERTs of a dump may become one."""
        self.rules = "kvql"
        self.copy: CopyStream | None = None
        """The COPY whose rows come next."""
        self.database = ""
        self.keys: dict[str, Name] = {}
        """The first column of the primary key of each table."""
        self.integers: dict[str, list[int]] = {}
        """The positions of each table's columns for whole numbers."""
        self.types: dict[str, FieldDef] = {}
        """The column type that stands for each enum and domain."""
        self.checks: dict[str, tuple[Expression, ...]] = {}
        """The CHECK conditions of each domain, in which the column is called ``value``."""
        self.left_out: list[tuple[str, str]] = []
        """The parts that were taken out of the current statement, each with the reason."""

    @property
    def is_dump(self) -> bool:
        """Whether the script has the syntax of another system at this point."""
        return self.rules in _OF_DUMPS

    def rules_for(self, first: Parsed) -> str:
        """Recognise a dump by its first statement."""
        if first.text == "PRAGMA foreign_keys=OFF":
            return "sqlite"
        return "postgres" if first.error is not None and re.match(_OF_POSTGRES, first.text) else "kvql"


_OF_POSTGRES: Final = (
    r"(?i)\\(?:restrict|connect)\s|(?:DROP|CREATE)\s+DATABASE\s"
    r"|SET\s+(?:\w+_timeout|client_\w+|search_path|standard_conforming_strings)\s*(?:=|TO\s)"
)
_blank: Final = total(BETWEEN)
# Matches the white space and comments before a statement while more text may arrive. A `--` comment is skipped only if
# the end of its line has arrived.
_blank_lines: Final = total(r"(?:[\s;]++|--[^\n]*+\n|/\*[^*]*+\*++(?:[^/*][^*]*+\*++|(?!))*+/|(?!))*+")
_closed: Final = re.compile(rf"{SKIP};").match
SHEBANG: Final = "#!"
_LEADING_MARK: Final = "\ufeff"

# To find the `;` that ends a statement, the text is read in pieces: quoted texts, comments, and other characters. A
# quote inside a word (it's) does not open a text, so that this mistake does not affect the next statement. But a quote
# can follow a keyword (GET'a'); ``extent`` asks the parser in this case.
_CLOSED: Final = {
    "e": r"(?<!\w)[eE]'[^'\\]*+(?:(?:\\[\s\S]|'')[^'\\]*+|(?!))*+'",
    '"': r'"[^"\\]*+(?:\\[\s\S][^"\\]*+|(?!))*+"',
    "/": r"/\*[^*]*+\*++(?:[^/*][^*]*+\*++|(?!))*+/",
}
"""The regular expressions for quoted texts and comments, by their first character. A ``;`` inside them does not end the
statement."""
_SQL: Final = (
    rf"(?i){SKIP}(?:(?:EXPLAIN|ANALYZE|DRY|RUN)\s+|(?!))*+(?:\(|UPDATE\s[^;$]*\sSET\s|DELETE\s+FROM\s"
    r"|(?:SELECT|FROM|WITH|VALUES|INSERT|MERGE|CREATE|ALTER|COMMENT|DO|LET|ASSERT|WATCH|EXPORT|COPY)\b)"
)
"""Matches the start of a statement in which ``$$`` opens a text. In ``PUT price $$`` it is a word."""
_EMPTY: Final = r"(?<!\w)[eE](?:''|(?!))++(?!')"


@cache
def _piece(unclosed: str) -> re.Pattern[str]:
    """Return the regular expression for the next piece of text: all up to a ``;``, an open quote or a glued one.

    ``unclosed`` lists the kinds of quotes that are known to have no closing quote in the rest of the text. They are not
    searched again, because that would take quadratic time.
    """
    closed = [pattern for kind, pattern in _CLOSED.items() if kind not in unclosed]
    return re.compile(
        rf"""(?:[^;'"/$\-\w]++
          | \w++(?!')
          | {" | ".join([*closed, _EMPTY])}
          | (?<!\w)'[^']*+'
          | (?<!\w)[xXnN]'[^']*+'
          | --[^\n]*+
          | -
          | /(?!\*)
        |(?!))++
        | (?P<open>(?<!\w)[eExXnN]?'|"|/\*)
        | (?P<glued>\w++')
        | (?P<dollars>(?<!\w)\$(?:[^\W\d]\w*+)?\$)
        | [^;]""",
        re.VERBOSE,
    )


class _Split(NamedTuple):
    end: int
    """The position of the ``;`` that ends the statement, or the end of the text."""
    closed: bool
    """Whether the statement ends with ``;``."""
    open_at: int
    """The start of a quote or comment in the statement that is never closed, or -1 if there is none."""
    glued: bool
    """Whether the statement contains a quote directly after a word, as in ``it's``."""


def extent(text: str, at: int) -> _Split:
    """Find the end of the statement that starts at ``at``. The statement may contain a syntax error.

    It ends at the next ``;`` that is not in quotes or comments. If a quote follows a word without a space, the parser
    says whether it opens a text, as in ``GET'a'``, or is a mistake, as in ``it's``.
    """
    split = _split(text, at)
    if not split.glued:
        return split
    from kvql.parser.trace import feed, trace

    seen = trace(text, at)
    behind = seen.tokens[-1].end if seen.tokens else at
    if text[seen.at : seen.at + 1] == "'" and feed(seen.stack, STRING) is not None:
        # a quoted text begins here, and its closing quote has not arrived yet
        return _Split(len(text), False, seen.at, True)
    return _split(text, behind)


def _split(text: str, at: int) -> _Split:
    """Find the next ``;`` after ``at`` that is not in quotes or comments. It ends the statement."""
    opened, glued, unclosed = -1, False, ""
    start = at
    match = _piece(unclosed).match
    while at < len(text):
        m = match(text, at)
        if m is None:
            return _Split(at, True, opened, glued)
        if m["open"]:
            opened = at if opened < 0 else opened
            kind = m["open"][0].lower()
            if kind in _CLOSED and kind not in unclosed:
                unclosed += kind
                match = _piece(unclosed).match
        glued = glued or m["glued"] is not None
        at = m.end()
        if m["dollars"] and opened < 0 and start >= 0:
            if not re.compile(_SQL).match(text, start):
                start = -1
            elif (closing := text.find(m["dollars"], at)) < 0:
                opened = m.start()
            else:
                at = closing + len(m["dollars"])
    return _Split(at, False, opened, glued)


def parse(text: str, *, postgres: bool = False) -> tuple[Statement, ...]:
    """Parse all the statements in ``text``, raising the first error. Positions count from the start of ``text``.

    The ``?`` parameters are numbered over the whole text: the numbers of the second statement follow those of the
    first. With ``postgres``, names and literals follow PostgreSQL semantics.
    """
    if not isinstance(text, str):
        raise TypeError(f"the text to parse must be a str, not {type(text).__name__}; read or decode it first")
    try:
        return tuple(statements(text, postgres=postgres))
    except Error as e:
        if re.fullmatch(r"(?i)[^\s;'\"]+\.(?:kvql|sql)", text):
            e.hint = "pass the text of the statements, not a file name; read the file first"
        raise


def only_statement(text: str, found: tuple[Statement, ...]) -> Statement:
    """Return the only statement of a text. Fail with 42601 unless the text has exactly one."""
    if not found:
        raise errors.error(errors.SYNTAX, "the text does not contain a statement", source=text)
    if len(found) > 1:
        raise errors.error(
            errors.SYNTAX,
            f"expected one statement, but the text contains {len(found):,}",
            hint="execute them one at a time; you can split the text with kvql.parse(text)",
            span=found[1].span,
            source=text,
        )
    return found[0]


def statements(
    text: str, check: Check | None = None, *, postgres: bool = False, most: int = STATEMENT_MAX
) -> Iterator[Statement]:
    """Parse the statements of ``text`` one by one, and raise the first error.

    ``check`` is called from time to time. It raises an error if the caller no longer wants the result. ``most`` is
    the maximum size of one statement, in bytes.
    """
    if postgres and text.count("/*") > 1:
        from kvql.parser.build.postgres import without_nested_comments

        text = without_nested_comments(text)
    at = _start(text)
    places = 0
    while at < len(text):
        try:
            node, first, end, at_next, tokens = shapes.run(text, at, False, places, check, postgres)
            node = _check(node, text, first, end, tokens, check, most)
            if not postgres:
                checks.misreadings(node, text, first, end, at_next)
        except Refused:
            from kvql.parser.syntax_errors import explain

            raise explain(text, at, check, postgres).at(None, text) from None
        except Error as e:
            if check is not None:
                # the error may come from ``check`` and not from the text: then ``check`` raises it again here, without
                # a position
                check()
            raise _repaired(e, text, at, postgres).at(Span(at, _split(text, at).end), text) from None
        yield node
        if text.find("?", first, end) >= 0:
            places = checks.places(node, places)
        at = _blank(text, at_next).end()


def _repaired(error: Error, text: str, start: int, postgres: bool) -> Error:
    from kvql.parser.syntax_errors import with_repair

    return with_repair(error, text, start, postgres)


def parse_script(text: str) -> Iterator[Parsed]:
    """Parse each statement of ``text`` separately. After an error, go on with the next statement."""
    return read_statements((text,))


def _start(text: str) -> int:
    return _blank(text, preamble_end(text)).end()


def preamble_end(text: str) -> int:
    """Return the end of the byte order mark or the ``#!`` line with which a script begins, or 0."""
    if text.startswith(SHEBANG):
        return len(text.partition("\n")[0])
    return 1 if text.startswith(_LEADING_MARK) else 0


def _check(
    node: Any, text: str, start: int, end: int, tokens: int, check: Check | None = None, most: int = STATEMENT_MAX
) -> Any:
    """Return a statement's final tree. Raise an error if it is too long or too deep, or has a misplaced subquery."""
    if end - start > most // 4 and len(text[start:end].encode(errors="replace")) > most:
        raise too_long(start, most)
    if tokens > 100:
        checks.nesting(node, text, start, end, check)
    if checks.SUBQUERY(text, start, end):
        checks.subqueries(node)
    return node


def too_long(start: int, most: int = STATEMENT_MAX) -> Error:
    """Return error 54001 for a statement that is longer than the limit."""
    return errors.error(
        errors.TOO_COMPLEX,
        f"statement is too long (the limit is {most // (1024 * 1024)} MiB)",
        hint="split the statement, or pass its data as parameters",
        span=Span(start, start + 1),
    )


def read_statements(stream: Iterable[str], reading: Reading | None = None) -> Iterator[Parsed]:
    """Parse the statements of a stream. Only the longest statement must fit into memory.

    The stream consists of pieces of text of any size. A statement with a syntax error is returned with its error, and
    the next one follows. But an error that ``stream`` itself raises ends the iteration, and so does 54001 for a
    statement whose end cannot be found. With ``reading``, the stream can be a dump, or change its rules by PRAGMA.
    """
    return Reader(iter(stream)).read(reading)  # type: ignore[return-value]  # without ``columnar`` all items are ``Parsed``


def read_columns(stream: Iterable[str], reading: Reading | None = None) -> Iterator[Parsed | Columns]:
    """Parse the statements of a stream. Return a series of ``PUT k v;`` or ``UPSERT k v;`` as one object.

    This object (``Columns``) has a list of keys and a list of values. It is made much faster than many syntax trees.
    """
    return Reader(iter(stream), columnar=True).read(reading)


class _Silent(Exception):
    """A stream has no more text yet."""


def unended_start(text: str) -> int:
    """Return the position up to which a reader has run ``text``, if more lines may follow. It waits for the rest."""

    def stream() -> Iterator[str]:
        yield text
        raise _Silent

    reader = Reader(stream())
    with suppress(_Silent, Error):
        for _ in reader.read(None):
            pass
    return reader.offset + reader.at


class Reader:
    """Parses the statements of a stream. It keeps the text that has arrived but is not parsed yet."""

    def __init__(
        self, stream: Iterator[str], *, columnar: bool = False, most: int = STATEMENT_MAX, is_export: bool = False
    ) -> None:
        """``most`` is the maximum length of a statement, in bytes. For ``is_export``, see ``checks.misreadings``."""
        self._is_export = is_export
        self._most = most
        self._stream = stream
        self._firsts = bulk_put_parser.FIRST if columnar else {}
        self._window = bulk_put_parser.WINDOW_MIN
        self.text = ""
        self.at = 0
        self.offset = 0
        self.ended = False

    def read(self, reading: Reading | None) -> Iterator[Parsed | Columns]:
        return self._own() if reading is None else self._by_rules(reading)

    def _by_rules(self, reading: Reading) -> Iterator[Parsed | Columns]:
        while True:
            if reading.rules in _OF_DUMPS:
                from kvql.parser.dumps import reader

                yield Parsed(UseRules(reading.rules), None, Span(self.offset + self.at, self.offset + self.at), "")
                yield from reader.read(self, reading)
            for item in self._own():
                is_first, reading.may_be_dump = reading.may_be_dump, False
                if type(item) is Parsed and (is_first or type(item.statement) is UseRules):
                    asked = item.statement
                    reading.rules = asked.name if type(asked) is UseRules else reading.rules_for(item)
                    if reading.rules in _OF_DUMPS:
                        self.at = max(0, item.span.start - self.offset)  # read it again by these rules
                        break
                yield item
            else:
                return

    def _own(self) -> Iterator[Parsed | Columns]:
        while not self.text and self.more():
            pass
        if not self.at:
            while (
                SHEBANG.startswith(self.text[:2]) and "\n" not in self.text and len(self.text) < _LONG and self.more()
            ):
                pass
            self.at = preamble_end(self.text)
        run, blank, firsts = shapes.run, _blank, self._firsts
        while True:
            text, before = self.text, self.at
            at = blank(text, before).end()
            # this fast loop parses correct statements; it needs a `;`, because the last statement may be incomplete
            while text.find(";", at) >= 0:
                if text[at] in firsts and (taken := self._columns(at)) is not None:
                    yield taken
                    before = taken.end
                    at = blank(text, before).end()
                    continue
                try:
                    node, start, end, following, tokens = run(text, at, True, 0)
                    if following >= len(text) and not _closed(text, end):
                        break
                    if tokens > 20 or end - start > 100 or text.find("(", start, end) >= 0:
                        node = _check(node, text[start:end], 0, end - start, tokens, None, self._most)
                    if checks.may_be_misread(text, start, following) or checks.is_before_comment(text, following):
                        checks.misreadings(node, text, start, end, following, start, is_export=self._is_export)
                except (Refused, Error):
                    break
                span = tuple.__new__(Span, (start + self.offset, end + self.offset))
                yield tuple.__new__(Parsed, (node, None, span, text[start:end]))
                before = following
                at = blank(text, before).end()
            self.at = self._start(before)
            done = yield from self._slow()
            if done:
                return

    def _columns(self, at: int) -> Columns | None:
        """Read a series of PUT or UPSERT statements as a list of keys and a list of values.

        Return None if the next statement has another form. After a long series, a longer piece of text is split the
        next time.
        """
        taken = bulk_put_parser.take(self.text, at, self.offset, self._window)
        if taken is not None and 2 * (taken.end - at) > self._window:
            self._window = min(8 * self._window, bulk_put_parser.WINDOW_MAX)
        elif taken is None or len(self.text) - taken.end > bulk_put_parser.WINDOW_MIN:
            self._window = bulk_put_parser.WINDOW_MIN
        return taken

    def _start(self, at: int) -> int:
        """Return the start of the next statement, or of a comment before it that has not arrived completely."""
        found = _blank(self.text, at) if self.ended else _blank_lines(self.text, at)
        return found.end()

    def more(self) -> bool:
        """Read more text from the stream. Return False if the stream has ended.

        Read at least as many characters as are waiting to be parsed. Otherwise a long statement that arrives in small
        pieces would be parsed again after each piece.
        """
        if self.ended:
            return False
        pieces = [self.text[self.at :]]
        self.offset += self.at
        self.at = 0
        fetched, wanted = 0, max(len(pieces[0]), 1)
        while fetched < wanted:
            piece = next(self._stream, None)
            if piece is None:
                self.ended = True
                break
            pieces.append(piece)
            fetched += len(piece)
        self.text = "".join(pieces)
        return fetched > 0

    def _slow(self) -> Generator[Parsed, None, bool]:
        """Handle a statement that the fast loop in ``read`` could not parse. It is the last one, incomplete or wrong.

        Return whether the whole stream has been parsed.
        """
        while True:
            start = self._start(self.at)
            if start >= len(self.text):
                self.at = start
                return not self.more()
            split = extent(self.text, start)
            # the `;` may be inside a quote that is still open: read more text first
            if self.ended or (split.closed and split.open_at < 0):
                break
            waiting = len(self.text) - start
            if waiting > self._most:
                yield from self._skip_too_long(start, split)
                return False
            self.at = start
            self.more()
            if waiting < _LONG:
                return False
        self.at = min(split.end + 1, len(self.text))
        own = self.text[start : split.end].rstrip()
        where = Span(start + self.offset, start + self.offset + len(own))
        after = checks.comment_after(self.text, self.at) if checks.is_before_comment(self.text, self.at) else ""
        yield parse_one(own, where, most=self._most, after=after, is_export=self._is_export)
        return self.ended and self.at >= len(self.text)

    def _skip_too_long(self, start: int, split: _Split) -> Iterator[Parsed]:
        """Yield one error for a statement that is too long, and skip its text up to the next ``;``. If that is too far
        away, raise 54001."""
        hint = "look for an unterminated quote or comment, or a missing ;"
        began = start + self.offset
        head = self.text[start : start + _HEAD]
        error = too_long(0, self._most)
        if 0 <= split.open_at < len(self.text) - STATEMENT_MAX // 2:
            what = "comment" if self.text[split.open_at] == "/" else "quote"
            error.message += f", possibly because of an unterminated {what}"
            error.hint = f"close the {what}, or {error.hint}"
            if split.open_at - start < _HEAD:
                error.span = Span(split.open_at - start, split.open_at - start + 1)
        yield Parsed(None, error.at(None, head), Span(began, began), head)
        while not self.ended and (not split.closed or split.open_at >= 0):
            end = len(self.text)
            if self.offset + end - began > _SKIPPED_MAX:
                message = (
                    f"could not find the end of the statement within {_SKIPPED_MAX >> 20} MiB, so the rest was not read"
                )
                raise errors.error(errors.TOO_COMPLEX, message, hint=hint)
            # keep an open quote, and the first half of -- or /*
            self.at = split.open_at if split.open_at >= 0 else end - self.text.endswith(("-", "/"))
            self.more()
            split = _split(self.text, 0)
        self.at = min(split.end + 1, len(self.text))


def parse_one(
    text: str,
    where: Span,
    *,
    postgres: bool = False,
    most: int = STATEMENT_MAX,
    after: str = "",
    is_export: bool = False,
) -> Parsed:
    """Parse one statement of a script. ``text`` is the text of the statement, ``where`` its position in the script.

    ``after`` is the comment that follows the statement's ``;`` on the same line.
    """
    if len(text) > most:
        return Parsed(None, too_long(0, most).at(None, text[:_HEAD]), where, text)
    try:
        node, start, end, following, tokens = shapes.run(text, 0, False, 0, None, postgres)
        node = _check(node, text, start, end, tokens, None, most)
        if following < len(text):
            # the parser found an earlier `;` than the function ``extent``; this means that a quote in the statement is
            # wrong
            raise Refused
        if not postgres and (after or checks.may_be_misread(text)):
            checks.misreadings(node, text, start, end, following, after=after, is_export=is_export)
        return Parsed(node, None, Span(where.start, where.start + end), text[:end])
    except Refused:
        from kvql.parser.syntax_errors import explain

        error = explain(text, 0, None, postgres)
    except Error as e:
        error = _repaired(e, text, 0, postgres)
    return Parsed(None, error.at(Span(0, len(text)), text), where, text)
