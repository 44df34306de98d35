"""Open a data file as a namespace in memory: ``kvql orders.csv``. The file itself is only read."""

from __future__ import annotations

import os
import re
import unicodedata
from collections.abc import Callable
from contextlib import ExitStack
from copy import copy
from functools import cache, partial
from pathlib import PurePath
from typing import TYPE_CHECKING, Final, cast

from kvql import ast, errors
from kvql.errors import Error
from kvql.files import formats
from kvql.files.column_checks import ColumnChecks
from kvql.files.column_flow import ColumnFlow
from kvql.files.column_notices import ColumnNotice, summarised
from kvql.files.column_scopes import Relation
from kvql.files.column_types import declare_numbers
from kvql.files.further_options import with_further_options
from kvql.files.habits import habit_notices
from kvql.files.hints import Clause, clauses_in
from kvql.files.host import Host
from kvql.files.reading import DataFile
from kvql.files.source import PACKED_ENDINGS, Source
from kvql.files.source_hints import in_source, with_options
from kvql.files.used_columns import used_fields
from kvql.language.names import counted, sql_table
from kvql.node import found
from kvql.parser import parse
from kvql.protocol import phrases
from kvql.protocol.inputs import Input
from kvql.result import Notice, Result
from kvql.v1 import kvql_pb2 as pb
from kvql.values import NAMESPACE_LENGTH_MAX
from kvql_shell.exits import Misuse
from kvql_shell.interrupt import Interrupt
from kvql_shell.render.terminal_text import safe
from kvql_shell.scripts import transfer
from kvql_shell.scripts.file_relations import Relations
from kvql_shell.scripts.file_store import FileStore

if TYPE_CHECKING:
    from kvql.client import Client
    from kvql.transport.local import LocalTransport
    from kvql.values.date_texts import TimeForm
    from kvql_shell.display.output import Output

_TEXT_KEYS: Final = (ast.Option(ast.Name("keys"), ast.Literal("text")),)


def namespace_of(path: str) -> str:
    """Return the letters and digits of a file's name without its endings, or ``data`` if there are none."""
    name = PurePath(path)
    stem = PurePath(name.stem).stem if name.suffix.lower() in PACKED_ENDINGS else name.stem
    return re.sub("[^A-Za-z0-9]", "", unicodedata.normalize("NFKD", stem))[:NAMESPACE_LENGTH_MAX] or "data"


def _typed(namespace: str) -> str:
    """Return the name as a query needs it: in double quotes if it is a keyword or begins with a digit."""
    try:
        (query,) = parse(f"SELECT key FROM {namespace}")
    except Error:
        return f'"{namespace}"'
    return namespace if isinstance(query, ast.Select) and query.source is not None else f'"{namespace}"'


def _next_error(host: Host, statement: ast.Import, clause: Clause) -> Error | None:
    """Open a file again with further options, and return the error that it has then."""
    try:
        DataFile(host, statement.path, statement.format, with_options(statement, clause).options).close()
    except Error as e:
        return e
    return None


def _number_columns(file: DataFile, namespace: str) -> pb.Input:
    """Return an input without rows that tells the store how to divide the fields of the file's namespace."""
    message = pb.Input(namespace=namespace, columns=file.names)
    declare_numbers(message, [file], set(file.names))
    return message


class Opened:
    """A file whose rows are the pairs of a namespace, in the store in memory of ``client``."""

    def __init__(
        self, path: str, client: Client, output: Output, *, is_strict: bool = False, takes_clauses: bool = True
    ) -> None:
        """Read the file, and print the notices about it. Raise ``Misuse`` if it is not a data file.

        ``takes_clauses`` is false for the console, whose statements can't read the file again with other options.
        """
        self._takes_clauses = takes_clauses
        self.path = path
        self._client = client
        self._is_strict = is_strict
        self._file: DataFile | None = None
        self._times: dict[str, TimeForm] = {}
        self._columns: list[str] = []
        self._unreported: list[ColumnNotice] = []
        """The notices about columns that no statement has used yet."""
        self._reported_habits: set[Notice] = set()
        self._closing = ExitStack()
        self._stamp = self._stamp_now()
        name = ast.Name(namespace_of(path))
        self._namespace = name.text
        statement = as_given = ast.Import(path=ast.Literal(path))
        with Interrupt(client.cancel) as interrupt, transfer.watched(client, output, interrupt) as host:
            source = self._closing.enter_context(Source(host, statement.path))
            form = self._format(source, statement)
            place = source.plain_path() if source.is_pipe else path  # a pipe can be read only once
            if source.is_pipe:
                statement = ast.Import(path=ast.Literal(place), format=ast.Name(form))
            client.run(ast.CreateNamespace(name, options=_TEXT_KEYS))
            client.run(ast.Use(name))
            try:
                rows, result = self._read(host, statement)
            except Error as e:
                if interrupt.count:
                    raise KeyboardInterrupt from None
                e.message = e.message.replace(place, path)
                e.message = phrases.with_path(e.message, path)
                e.hint = self._as_query_hint(e.hint, partial(_next_error, host, statement))
                raise
            host.detach()
        self._relations = Relations(path, name.text, self._surveyed.names, self._exists)
        self.store = cast("LocalTransport", client._transport).interpose(
            lambda one: FileStore(one, name.text, rows, self._columns, self._times, self._numbers)
        )
        notices = list(result.notices)
        if source.is_pipe:  # its copy was read with FORMAT, so the reader did not know of the guess
            notices += formats.doubts(source, as_given, form, False, lambda: self._columns)
        notices = [notice._replace(hint=self._with_source(notice.hint)) for notice in notices]
        self.notices = notices
        for notice in notices:
            output.notice(notice)
        output.file_notices.of_target = self._statement_notices
        output.file_notices.prepare = self.prepared
        output.file_notices.target = self
        self.banner = (
            f"{counted(result.row_count, 'row')} from {safe(path)} loaded into in-memory namespace {_typed(name.text)}"
        )
        self._revision = self._revision_now()

    def _read(self, host: Host, statement: ast.Import) -> tuple[Input | None, Result]:
        """Return the rows for queries to read. Import them instead if they have keys, which decide their order."""
        file = DataFile(host, statement.path, statement.format, as_pairs=True)
        self._surveyed = file
        self._times = file.times
        self._columns = file.names
        self._unreported = file.column_notices
        self._numbers = cache(partial(_number_columns, file, self._client.namespace))
        if file.key is not None or not file.count:
            from kvql.files.importing import import_file

            self._numbers()  # the file may change later
            self._closing.callback(file.close)
            result = import_file(host, statement, is_opening=True).result
            later = summarised(self._unreported)
            result.notices = [notice for notice in result.notices if notice not in later]
            return None, result
        self._file, rows = file, Input(safe(self.path), file.names, file.pieces)
        rows.message.namespace = self._client.namespace
        rows.lend()
        return rows, Result(row_count=file.count, notices=file.notices)

    def close(self) -> None:
        if self._file is not None:
            self._file.close()
        self._closing.close()

    def _format(self, source: Source, statement: ast.Import) -> str:
        try:
            form = formats.of_source(source, statement, None, False)
        except Error as e:
            if e.sqlstate != errors.INVALID or formats.by_ending(self.path):
                raise
            if formats.is_named_like_settings(source):
                raise Misuse(f"{e.message}; convert it to JSON") from None
            form = formats.KVQL
        if form == formats.KVQL:
            raise Misuse(f"{self.path} is a file; to run its statements: kvql run {self.path} TARGET")
        return form

    def unchanged_file(self) -> DataFile | None:
        """Return the file, unless EXPORT has replaced it, so that its cells can't be read again."""
        return self._surveyed if self._stamp == self._stamp_now() else None

    def resolve(self, source: ast.File | ast.Name | None) -> Relation | None:
        """Describe the file's namespace, or a view. None stands for the namespace in use."""
        if self.store.has_put:
            self._relations.forget_types()
        return self._relations.named(self._client.namespace if source is None else getattr(source, "text", ""))

    def prepared(self, statement: ast.Statement) -> ast.Statement:
        """Check a statement as if the file stood after FROM, and return it with the casts that it needs."""
        file = self._surveyed
        if isinstance(statement, ast.Export) and file.other_sheets and not found(statement, ast.File):
            raise self._located(None, copy(file.other_sheets))
        flow = ColumnFlow(statement, self.resolve, lambda node: getattr(node, "value", None))
        if flow.has_natural_pairs:
            message = "NATURAL JOIN only sees the columns key and value of a file that is the target"
            raise errors.error(errors.NOT_SUPPORTED, message, hint="name the columns in a USING clause")
        checks = ColumnChecks(flow, {self.path: [file]}, self._client, self._located)
        prepared: ast.Statement = statement
        if self.unchanged_file() is None:
            checks.refuse_undecided()
        else:
            if checks.find_parquet_dates():
                self.store.declare_times(file.times)
            checks.refuse_undecided()
            checks.refuse_mismatches()
            checks.refuse_dates_in_arrays()
            if isinstance(statement, ast.CreateView) and statement.materialized:
                checks.refuse_dates_in_materialized_view()
            checks.boolean_columns(is_convertible=lambda _: False)
            prepared = checks.with_casts(statement)
        self._relations.update(statement, flow)
        return prepared

    def _located(self, _source: object, error: Error) -> Error:
        error.hint = self._with_source(error.hint)
        return error

    def _statement_notices(self, statement: ast.Statement) -> list[Notice]:
        return [*self.column_notices(statement), *self._habit_notices(statement)]

    def _habit_notices(self, statement: ast.Statement) -> list[Notice]:
        """Return the new notices about expressions that would have a different result in DuckDB or SQLite."""
        # A file in FROM gets its own notices.
        if not isinstance(statement, ast.Select | ast.RowWrite | ast.Export) or found(statement, ast.File):
            return []
        if self._file is None or self._stamp != self._stamp_now():
            return []
        notices = habit_notices(statement, [self._file], used_fields(statement, self._columns))
        new = [notice for notice in dict.fromkeys(notices) if notice not in self._reported_habits]
        self._reported_habits.update(new)
        return new

    def column_notices(self, statement: ast.Statement | None = None) -> list[Notice]:
        """Return the notices about the columns that a statement uses, or about all. Each is returned only once.

        With ``--strict``, add the warnings about all other columns, so that any statement validates the whole file.
        """
        if not self._unreported:
            return []
        used = self._columns if statement is None else used_fields(statement, self._columns)

        def is_due(one: ColumnNotice) -> bool:
            return one.concerns(used) or (self._is_strict and one.notice.severity == "WARNING")

        due = [one for one in self._unreported if is_due(one)]
        self._unreported = [one for one in self._unreported if not is_due(one)]
        return [notice._replace(hint=self._with_source(notice.hint)) for notice in summarised(due)]

    def _with_source(self, hint: str | None) -> str | None:
        """Show where to write the options that a hint suggests, because the target itself can't have any."""
        if clauses_in(hint) and not self._takes_clauses:
            return f"{hint}; to use such a clause, run kvql ui :memory: and drop the file on the page"
        return in_source(hint, ast.File(ast.Literal(self.path)), prefix="FROM ")

    def _as_query_hint(self, hint: str | None, next_error: Callable[[Clause], Error | None]) -> str | None:
        """Do the same for an error that keeps the file from opening."""
        suffix = " in a query on kvql :memory:" if clauses_in(hint) and self._takes_clauses else ""
        return hint and self._with_source(with_further_options(hint + suffix, next_error))

    def report_changes(self, output: Output) -> None:
        """Print a notice if statements have changed the store since the last call, because the file stays as it is."""
        if self._client.transaction_state != "none":
            return
        before, self._revision = self._revision, self._revision_now()
        if (
            self._revision > max(before, self.store.revision) and self._stamp == self._stamp_now()
        ):  # EXPORT may have replaced the file
            output.info(f"NOTICE: the change is only in memory, and {self.path} is unchanged; use EXPORT to save it")

    def _exists(self, namespace: str) -> bool:
        lookup = ast.Call("to_regclass", (ast.Literal(sql_table(namespace)),))
        [(relation,)] = self._client.run(ast.Select((ast.Item(lookup),))).rows
        return relation is not None

    def _revision_now(self) -> int:
        return self._client.run(ast.ShowNamespaces()).revision

    def _stamp_now(self) -> int | None:
        return os.stat(self.path).st_mtime_ns if os.path.exists(self.path) else None
