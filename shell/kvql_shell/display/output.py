"""Prints rows and messages to standard output, and notices and errors to standard error."""

from __future__ import annotations

import io
import os
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from decimal import Decimal
from typing import TYPE_CHECKING, Any, Final, TextIO, cast

from kvql import ast, errors
from kvql.errors import Error
from kvql.files.writers.delimited import Documents, Formulas
from kvql.language.names import KEY, VALUE, counted
from kvql.result import Notice, Result
from kvql.span import Position
from kvql.support.visible import safe_data
from kvql.values import Json
from kvql.values.json_text import is_json_null
from kvql_shell.display.file_notices import FileNotices
from kvql_shell.render import PEOPLE, Format, Row, Style, terminal_text, write_rows
from kvql_shell.render.messages import changes, footer, message

if TYPE_CHECKING:
    from kvql_shell.display.results import Results
    from kvql_shell.render.rows_by_primary_key import Naming

_QUERIES: Final = (ast.Select, ast.ShowKeys, ast.ShowData, ast.ShowPrefixes, ast.ShowHistory, ast.ShowDiff)
"""Statements that change nothing and can have a very long result."""


def _is_json(value: object) -> bool:
    """Return whether jq can read a value in the raw format."""
    if not isinstance(value, str):
        return isinstance(value, Json | int | float | Decimal)
    try:
        Json.parse(value)
    except Error:
        return False
    return True


def colored(stream: TextIO) -> bool:
    """Return whether to write colours to ``stream``.

    Only terminals get colours, and only if the variable ``NO_COLOR`` is not set (no-color.org).
    """
    return stream.isatty() and not os.environ.get("NO_COLOR") and not terminal_text.is_dumb()


@dataclass(slots=True)
class Output:
    """The streams to which the shell writes, and the output format.

    With ``messages``, the shell prints a line for a statement without rows, such as ``1 pair put``.
    """

    out: TextIO
    err: TextIO
    form: Format
    style: Style
    color_errors: bool = False
    messages: bool = True
    pager: str | None = None
    results: Results | None = None
    """Shows results at a prompt, as much as fits on the screen. If it is None, results are written whole."""
    kept_by: Results | None = None
    """Keeps the last result for ``\\last`` if results go from a prompt to a program or a file."""
    terminal: Output | None = None
    """Gets the messages if ``out`` is a file that the command ``\\o`` has opened."""
    is_pipe: bool = False
    """Whether the prompt has chosen ``form`` for a program. GET then writes only the values, in the raw format."""
    has_told_formulas: bool = False
    doubt: str | None = None
    """The first notice which meant that an answer may be wrong, since ``--strict`` has last looked."""
    announced: Sequence[Notice] = ()
    """The notices about the running statement that were shown before the user confirmed it."""
    file_notices: FileNotices = field(default_factory=FileNotices)

    @classmethod
    def standard(cls, form: Format | None, *, header: bool = True, pager: str | None = None) -> Output:
        """Create an ``Output`` that writes to standard output and standard error.

        The default format is a table on a terminal, and TSV otherwise.
        """
        _use_utf8(sys.stdout)
        _use_utf8(sys.stderr)
        return cls(
            sys.stdout,
            sys.stderr,
            form or (Format.TABLE if sys.stdout.isatty() else Format.TSV),
            Style(color=colored(sys.stdout), header=header, formulas=Formulas()),
            color_errors=colored(sys.stderr),
            pager=pager if sys.stdout.isatty() else None,
        )

    def stream(self, out: Any = None) -> TextIO:
        """Return the stream for rows. On a terminal, it replaces control characters in formats for programs.

        ``out`` is a pager, or None for the stream of the output itself.
        """
        out = out or self.out
        return cast(TextIO, Escaped(out) if self.form not in PEOPLE and self.out.isatty() else out)

    def shown(self, declared: Sequence[str], rows: Iterable[Row], form: Format) -> Iterable[Row]:
        """Return rows as a format shows them. ``declared`` has the declared type of each column."""
        if not any(declared):
            return rows
        from kvql.values.dates import as_texts

        if form is Format.CSV:
            from kvql.files.json_columns import as_cells

            rows = as_cells(declared, rows)
        elif "jsonb" in declared or "json" in declared:
            # an embedded store passes JSON's null on, while a server sends NULL
            rows = (tuple(None if is_json_null(value) else value for value in row) for row in rows)
        return as_texts(declared, rows)

    def refusal(self, statement: ast.Statement) -> Error | None:
        """Return an error if the output format cannot show the result of ``statement``. Call this before it runs."""
        if self.form is Format.RAW:
            from kvql_shell.render import raw

            return raw.refusal(statement)
        if self.form is Format.KVQL and _returns_members(statement):
            return _no_script()
        if self.form not in (Format.JSON, Format.JSONL):
            return None
        from kvql_shell.render import json_format_checks

        return json_format_checks.refusal(statement)

    def needs_expiry(self, statement: ast.Statement | None = None) -> bool:
        """Return whether the result of a statement must include when its pairs expire."""
        if isinstance(statement, ast.Watch) and self.form is Format.TABLE:
            return self.results is not None and terminal_text.screen_size(self.out) is not None
        return self.form is Format.KVQL

    def result(
        self,
        statement: ast.Statement | None,
        result: Result,
        watch: Callable[[Iterable[Any]], Iterable[Any]] = iter,
        *,
        may_stop: bool = False,
        naming: Naming | None = None,
    ) -> None:
        """Write the rows or the message of a result, then its notices.

        ``watch`` is a function that wraps the rows, so that Ctrl-C can end the output. With ``may_stop``, a long query
        is stopped after as many rows as a prompt can keep. In a transaction, this would make the transaction fail.
        With ``naming``, a prompt shows the rows of tables by their columns.
        """
        documents = Documents()
        if result.columns is not None:
            names = [column.name for column in result.columns]
            declared = [column.declared for column in result.columns]
            rows, foot = watch(result.rows), footer(statement)
            if self.form is Format.KVQL:
                from kvql_shell.display.collection_export_guard import until_summary

                if (
                    isinstance(statement, ast.Select)
                    and statement.source
                    and not {KEY, VALUE} <= {*map(str.lower, names)}
                ):
                    raise _no_pairs()
                rows = until_summary(rows, result)
            if self.kept_by is not None:
                rows = self.kept_by.keep(names, rows, foot, declared, naming)
            if self.results is not None:
                if isinstance(statement, ast.DryRun) and self.form is Format.TABLE:
                    from kvql_shell.render import expiry

                    if effect := expiry.change_of(statement.statement):
                        names = [*names[:2], "changes"]
                        declared = declared[:3]
                        rows = ((*row[:2], effect) for row in rows)
                stops = may_stop and isinstance(statement, _QUERIES)
                self.results.show(self, names, rows, foot, may_stop=stops, declared=declared, naming=naming)
                if stops and (close := getattr(result.rows, "close", None)):
                    close()
            elif self.pager:
                from kvql_shell.display.pager import Pager

                with Pager(self.out, self.pager) as pager:
                    rows = self.shown(declared, rows, self.form)
                    write_rows(self.form, names, rows, self.stream(pager), self.style, foot)
            else:
                rows = self.shown(declared, rows, self.form)
                if self.form is Format.CSV and isinstance(statement, _QUERIES):
                    rows = documents.watch(names, rows)
                form = self.form
                if self.is_pipe and isinstance(statement, ast.Get):
                    rows = list(rows)
                    if form is not Format.JSONL or all(_is_json(row[-1]) for row in rows):
                        form = Format.RAW
                count = write_rows(form, names, rows, self.stream(), self.style, foot)
                if self.terminal is not None:
                    self.out.flush()  # a full disk is an error
                    self.tell(f"{counted(count, 'row')} written to the file")
        elif self.shows_messages and statement is not None:
            text = message(statement, result, separators=self.out.isatty())
            if text is not None:
                self.tell(text)
        if self.form is Format.KVQL and any(one.sqlstate == errors.SUMMARY for one in result.notices):
            raise _no_script()
        if self.shows_messages and (counts := changes(statement, result)):
            self.tell(counts)
        for notice in (*result.notices, *documents.notices):
            self.notice(notice)
        self.tell_formulas()

    def tell_formulas(self) -> None:
        """Report the strings that were escaped, because a spreadsheet would run them. Do this once for each output."""
        formulas = self.style.formulas
        if formulas is None or not formulas.count or self.has_told_formulas:
            return
        self.has_told_formulas = True
        self.notice(formulas.notice())

    def events(
        self,
        result: Result,
        interrupted: Callable[[], object],
        naming: Naming | None = None,
        *,
        hides: Callable[[], bool] = lambda: False,
    ) -> None:
        """Write the events of a WATCH as they arrive. Before each page, ``hides`` says if its values are secret.

        If the watch is cancelled, raise its error. But if ``interrupted`` returns true, the user has ended the watch,
        and this is no error.
        """
        from kvql_shell.render.watch_events import Live, without_values

        assert result.columns is not None
        columns = None
        if self.results is not None:
            from kvql_shell.display.results import screen_columns

            columns = screen_columns(self.out)
        row_columns = naming("") if naming and columns else ()  # this asks the server, so it comes before the message
        if self.out.isatty() and self.err.isatty():
            self.info("waiting for changes; press Ctrl-C to stop")
        names = [column.name for column in result.columns]
        live = Live(self.form, names, self.stream(), self.style, columns, row_columns)
        try:
            live.write(without_values(names, page) if hides() else page for page in pages(result.rows))
        except Error as e:
            if e.sqlstate != errors.CANCELLED or not interrupted():
                raise
        finally:
            live.finish()
            self.tell_formulas()

    @property
    def shows_messages(self) -> bool:
        """Whether statements without rows print a message."""
        return self.messages and (self.terminal or self).form in PEOPLE

    def tell(self, text: str) -> None:
        """Write the message of a statement, if statements print messages."""
        if self.shows_messages:
            (self.terminal or self).out.write(text + "\n")

    def notice(self, notice: Notice) -> None:
        if self.doubt is None and notice.severity == "WARNING":
            self.doubt = notice.message
        if notice not in self.announced:
            self._write_notice(notice)

    def announce(self, notices: Sequence[Notice]) -> None:
        """Show notices before their statement runs. They aren't repeated with its result."""
        self.announced = notices
        for notice in notices:
            self._write_notice(notice)

    def _write_notice(self, notice: Notice) -> None:
        hint = [f"HINT: {notice.hint}"] if notice.hint else []
        if notice.reason == errors.Reason.ROWS_REJECTED:
            self.info(errors.join_lines(f"WARNING: {notice.message}", *hint), terminal_text.RED)
        else:
            self.info(errors.join_lines(f"NOTICE: {notice.message}", *hint), terminal_text.YELLOW)

    def error(self, error: Error, where: str | None = None, first: Position | None = None) -> None:
        """Write an error and the line in which it occurred. Mark the place in the line with a caret (^).

        ``where`` is the name of the file. ``first`` is the position of the statement in it.
        """
        # the size is 0 if the terminal does not know it
        size = os.get_terminal_size(self.err.fileno()).columns if self.err.isatty() else 0
        text = error.render(where=where, first=first, columns=size - 1 if size else None)
        self.info(text, terminal_text.RED)

    def warning(self, text: str) -> None:
        self.info(f"WARNING: {text}", terminal_text.YELLOW)

    def info(self, text: str, color: str = "") -> None:
        """Write ``text`` to standard error. Only the part before the first colon has the colour ``color``."""
        self.out.flush()
        shown = terminal_text.safe_lines(text)
        if self.color_errors and color:
            word = shown.split(":", 1)[0]
            shown = f"{terminal_text.BOLD}{color}{word}{terminal_text.RESET}{shown[len(word) :]}"
        self.err.write(shown + "\n")
        self.err.flush()


def pages(rows: Any) -> Iterator[Sequence[Any]]:
    """Yield the rows of a result in lists. Each list is returned as soon as its rows arrive."""
    more = getattr(rows, "more", None)
    if more is None:
        if rows := list(rows):
            yield rows
        return
    while page := more():
        yield page


class Escaped:
    """Writes formats for programs, such as JSON, to a terminal.

    Control characters and invisible characters are replaced by escapes such as ``\\u200b``.
    """

    def __init__(self, out: TextIO) -> None:
        self._out = out

    def write(self, text: str) -> int:
        return self._out.write(safe_data(text))

    def flush(self) -> None:
        self._out.flush()

    def isatty(self) -> bool:
        return True


def _use_utf8(stream: TextIO) -> None:
    """Make the stream use UTF-8 in every locale, and leave line ends as they are."""
    if isinstance(stream, io.TextIOWrapper):  # only tests use other types of streams, which need no change
        stream.reconfigure(encoding="utf-8", errors="backslashreplace", newline="")


def _returns_members(statement: ast.Statement) -> bool:
    """Return whether the rows of a statement are members, which the format kvql would write as pairs."""
    if isinstance(statement, ast.Select):
        return isinstance(statement.source, ast.Source) and statement.source.members
    if isinstance(statement, ast.Update | ast.Delete):
        return statement.members and bool(statement.returning)
    return isinstance(statement, ast.Watch) and statement.members


def _no_pairs() -> Error:
    message = "the kvql output format can only write pairs, but the result has no key and value columns"
    return errors.error(
        errors.NOT_SUPPORTED, message, hint="select key and value, use EXPORT, or choose another format"
    )


def _no_script() -> Error:
    message = "the kvql output format cannot include the members of collections"
    return errors.error(errors.NOT_SUPPORTED, message, hint="use EXPORT TO 'dump.kvql', or choose another format")
