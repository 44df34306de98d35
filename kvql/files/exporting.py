"""Carry out EXPORT: read the pairs or rows with one query, write them in a format, and report what the file loses."""

from __future__ import annotations

import os
import tempfile
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from itertools import chain, islice
from typing import TYPE_CHECKING, Any, Final, TextIO

from kvql import ast, errors
from kvql.files import formats, json_columns, options, results
from kvql.files.description import Description
from kvql.files.destination import Destination
from kvql.files.host import STANDARD_INPUT, Host, Report, namespaces, with_pairs
from kvql.files.nulls import completeness_check, with_nulls
from kvql.files.results import DIALECTS, text_file
from kvql.files.spool import Batch, Spool, batches
from kvql.files.writers import bare
from kvql.language.names import KEY, VALUE, counted, listed, part, short, sql_table
from kvql.language.namespace_options import SECRET
from kvql.result import Notice, Result, ResultColumn
from kvql.values import Type, dates

if TYPE_CHECKING:
    from kvql.files.writers.fields import TableWriter

_OPTIONS: Final = ("delimiter", "header", "sheet", "escape_formulas", "bare", "layout")
_PAIR: Final = (ResultColumn(KEY, Type.TEXT), ResultColumn(VALUE))
_FIRST: Final = "main"
_PAGE_ROWS: Final = 1000
_EXACT: Final = "for an exact copy, export to a .kvql file"


def export_file(host: Host, statement: ast.Export, source: str | None) -> Report:
    """Carry out an EXPORT whose parameters are bound. If the user keeps the old file, the row count is -1."""
    chosen, destination = options.read(statement.options, _OPTIONS), Destination(host, statement.path)
    form = _format(statement, destination.name)
    options.check_used(statement.options, results.OPTIONS.get(form, ()), form)
    asks_for_escapes = chosen.escape_formulas and "escape_formulas" in map(options.name_of, statement.options)
    if statement.is_copy and not asks_for_escapes:
        chosen = replace(chosen, escape_formulas=False, line_end="\n")  # COPY writes for other databases
    if chosen.layout not in (None, "members") or (chosen.layout and chosen.bare):
        raise errors.error(
            errors.INVALID, "EXPORT only supports layout = 'members', which cannot be combined with the bare option"
        )
    if statement.query is not None and form == formats.KVQL:
        hint = "use EXPORT ns WHERE … TO, or export to a .csv, .jsonl, .parquet or .xlsx file"
        raise errors.error(
            errors.INVALID, "a query result cannot be exported in the kvql format", hint=hint, span=statement.path.span
        )
    destination.check_is_data(form)
    if (
        destination.replaces
        and host.ask is not None
        and not host.ask(f"this will overwrite {destination.name}. Continue? [y/N] ")
    ):
        return Report("nothing was written", Result())
    with destination.draft(is_text=form not in results.BINARY) as path:
        work = _Export(host, statement, source, form, chosen)
        work.write(path, destination)
        destination.is_private = work.is_secret
        if statement.query is None and any(one.sqlstate == errors.SUMMARY for one in work.notices):
            raise _without_members(form)
        if not work.count and statement.query is None:
            work.notices += _of_nothing(host, statement, destination)
    if statement.path == ast.Literal(STANDARD_INPUT):
        hint = "to print the rows, run a SELECT with kvql --format csv; use './-' if you mean the file"
        work.notices.append(Notice("wrote a file called '-' instead of standard output", hint, errors.DOUBT))
    message = f"{counted(work.count, 'row' if work.has_rows else 'pair')} written to {destination.name}"
    return Report(message, Result(row_count=work.count, notices=work.notices))


def _without_members(form: str) -> errors.Error:
    if form == formats.KVQL:
        return errors.error(
            errors.CONFLICT, "a collection was added to the namespace during the export", hint="retry the export"
        )
    message = f"collections cannot be exported in the {form} format"
    hint = (
        "export to a .kvql file, or use EXPORT (FROM MEMBERS OF ns) TO …; "
        "to skip collections, add WHERE key.type NOT IN ('LIST', 'SET', 'ZSET', 'HASH', 'STREAM')"
    )
    return errors.error(errors.NOT_SUPPORTED, message, hint=hint)


def _of_nothing(host: Host, statement: ast.Export, destination: Destination) -> list[Notice]:
    """Refuse an export without pairs that is probably one of the wrong store or namespace. Otherwise return notices.

    A store in a folder reads its first namespace as empty before it exists, and so does a Redis with its databases.
    """
    session = host.session
    name = session.namespace if statement.namespace is None else statement.namespace.text
    if name != _FIRST and session.foreign is None:
        return []
    counts = namespaces(session)
    others = with_pairs(counts, but=[name])
    hint = f"to export a namespace that contains data, put its name after EXPORT: {others}" if others else None
    if name not in counts and session.foreign is None:
        hint = hint or "the store is new or empty; check that its path is correct"
        raise errors.error(
            errors.NO_SUCH_NAMESPACE, f"namespace {name} does not exist, so nothing was written", hint=hint
        )
    if counts.get(name) or statement.namespace is not None:
        return []
    if destination.replaces and os.path.getsize(destination.name):
        hint = "; ".join(filter(None, [hint, f"to overwrite the file anyway, use EXPORT {sql_table(name)} TO …"]))
        raise errors.error(
            errors.INVALID, f"namespace {name} is empty, so {destination.name} was not overwritten", hint=hint
        )
    return [Notice(f"namespace {name} is empty", hint)] if others else []


def _format(statement: ast.Export, path: str) -> str:
    """Return the format that the statement names, or else the one that the end of the file's name means."""
    form = formats.by_ending(path) if statement.format is None else formats.named(statement.format)
    form = form or formats.of_settings(path)
    if form is None:
        message, hint = (
            f"cannot determine the file format of {path} from its extension",
            f"add FORMAT followed by one of {', '.join(formats.FORMATS)}",
        )
        raise errors.error(errors.INVALID, message, hint=hint, span=statement.path.span)
    if (ending := formats.binary_ending(path)) not in (None, form):
        message, hint = f"cannot write the {form} format to a .{ending} file", f"use the extension .{form}"
        raise errors.error(errors.INVALID, message, hint=hint, span=statement.path.span)
    return form


class _Export:
    """One EXPORT of a namespace or a query."""

    def __init__(
        self, host: Host, statement: ast.Export, source: str | None, form: str, chosen: options.Options
    ) -> None:
        self._host, self._statement, self._source, self._form, self._options = host, statement, source, form, chosen
        self.count = self._expiring = 0
        self.notices: list[Notice] = []
        self._description = Description()
        self._table: TableWriter | None = None
        name = statement.namespace or ast.Name(host.session.namespace)
        self._header = ""
        """The first line of a .kvql file. ``_left_out`` has the parts of the definition that it lacks."""
        self._left_out: list[str] = []
        if name.text and host.session.foreign is None and statement.query is None:
            self._description = Description.of_namespace(host.session, name, source)
            if form == formats.KVQL:
                from kvql.files.definitions import header, reading

                self._header, self._left_out = header.write(reading.show(host.session, name, self._description))
        self.is_secret = SECRET in self._description.options
        self.has_rows = statement.query is not None or bool(self._description.fields)
        fields = self._description.fields.items()
        has_dates = form != formats.KVQL
        self._dates = [name for name, kind in fields if has_dates and kind.split(" ")[0] in (dates.DATE, dates.DATES)]

    def write(self, path: str, destination: Destination) -> None:
        chosen, description = self._options, self._description
        is_geojson = formats.is_geojson(destination.name, self._statement.format)
        if chosen.layout or self._form in formats.SETTINGS:
            self._write_members(path)
            return
        if chosen.bare:
            self._write_bare(path, is_geojson=is_geojson)
            return
        if is_geojson:
            hint = "to write a FeatureCollection of the values, add WITH (bare = TRUE)"
            self.notices.append(Notice("the file is an array of rows, which is not GeoJSON", hint))
        is_rows = self._form != formats.KVQL and (description.view or description.hides_pair or self._omits_key)
        if is_rows or self._statement.query or self._form == formats.XLSX or chosen.delimiter or chosen.header is False:
            self._write_rows(path)
            return
        if description.fields and self._form == formats.PARQUET:
            self._write_rows(path)
            self._note_losses([])
            return
        if self._form == formats.KVQL:
            if description.has_collections:
                self._write_with_collections(path)
            else:
                with self._query() as rows, text_file(path) as file:
                    self._write_script(rows, file)
            if left_out := self._left_out:
                self.notices.append(
                    Notice(f"these parts of the namespace's definition were not exported: {listed(left_out)}")
                )
            return
        from kvql.files.losses import changes

        with tempfile.TemporaryFile(dir=destination.folder) as kept:
            spool = Spool(kept)
            with self._query() as rows:
                is_told = self._write_pairs(spool.keep(self._batches(rows)), spool, path, destination)
            self._note_losses(
                [] if is_told else changes(self._host, path, self._form, self._options, spool, self._table)
            )

    @property
    def _omits_key(self) -> bool:
        has_key = any(text.startswith("PRIMARY KEY") for text in self._description.constraints.values())
        return has_key and self._statement.is_copy

    # ── reading ───────────────────────────────────────────────────────────────────────────────────────────────────

    def _select(self, *columns: ast.Expression) -> ast.Select:
        statement = self._statement
        table = None if statement.namespace is None else ast.Source(statement.namespace)
        return ast.Select(tuple(map(ast.Item, columns)), source=table, where=statement.where)

    @contextmanager
    def _result(self, query: ast.Statement, source: str | None, *, tells_expiry: bool) -> Iterator[Result]:
        session = self._host.session
        told, session.tells_expiry, result = session.tells_expiry, tells_expiry, Result()
        session.exports = True
        try:
            yield (result := session.run(query, source=source))
            self.notices[:0] = result.notices
            self.is_secret |= result.is_secret
        finally:
            session.tells_expiry = told
            session.exports = False
            if close := getattr(result.rows, "close", None):
                close()

    @contextmanager
    def _query(self) -> Iterator[Iterator[list[tuple[Any, ...]]]]:
        """Yield the pages of rows with a key, a value and a time of expiry. All are from one snapshot."""
        session, statement = self._host.session, self._statement
        columns = [*self._description.pair, *[ast.Column((KEY, "expires_at"))] * self._description.hides_pair]
        query = ast.ShowData(statement.namespace) if statement.where is None else self._select(*columns)
        foreign = session.foreign
        if foreign is not None:
            foreign.exact, foreign.skips_expiring_fields = True, self._form == formats.KVQL
        try:
            self._host.check()
            with self._result(query, self._source, tells_expiry=True) as result:
                yield map(self._respelt, self._with_nulls(self._pages(result.rows)))
        finally:
            if foreign is not None:
                foreign.exact, foreign.skips_expiring_fields = False, True

    @contextmanager
    def _bare_values(self) -> Iterator[Iterator[Any]]:
        """Yield the values of the pairs, or the one column of a query or a view."""
        own = self._statement.query
        if own is None and not self._description.view:
            with self._query() as pages:
                yield (value for page in pages for _, value, _ in page)
            return
        with self._result(own or self._select(ast.Star()), self._source if own else None, tells_expiry=False) as result:
            columns = result.columns or ()
            if (error := bare.refusal([column.name for column in columns], "the bare option")) is not None:
                raise error
            rows = dates.as_texts(
                [column.declared for column in columns], chain.from_iterable(self._pages(result.rows))
            )
            yield (row[-1] for row in rows)

    @contextmanager
    def _members(self) -> Iterator[Iterable[tuple[Any, ...]]]:
        """Yield the keys and values of the pairs, or the two columns of a query or a view."""
        own = self._statement.query
        if own is None and not self._description.view:
            with self._query() as pages:
                yield (pair for batch in self._batches(pages) for pair in zip(batch.keys, batch.values, strict=True))
            return
        with self._result(own or self._select(ast.Star()), self._source if own else None, tells_expiry=False) as result:
            columns = result.columns or ()
            if len(columns) != len(_PAIR):
                message = f"this file format requires two columns, but the result has {len(columns):,}"
                raise errors.error(errors.INVALID, message, hint="select a key and a value")
            yield dates.as_texts([column.declared for column in columns], chain.from_iterable(self._pages(result.rows)))

    def _pages(self, rows: Any) -> Iterator[list[tuple[Any, ...]]]:
        every = iter(rows)
        more = getattr(rows, "more", lambda: list(islice(every, _PAGE_ROWS)))
        while page := more():
            self._host.check()
            self.count += len(page)
            yield page

    def _with_nulls(self, pages: Iterator[list[tuple[Any, ...]]]) -> Iterator[list[tuple[Any, ...]]]:
        """Give each row all declared columns. A script keeps the pairs exact, but for columns with a default."""
        description = self._description
        columns = description.nullable & description.defaulted if self._form == formats.KVQL else description.nullable
        if not columns:
            return pages
        are_complete = completeness_check(columns)

        def completed(page: list[tuple[Any, ...]]) -> list[tuple[Any, ...]]:
            if are_complete([row[1] for row in page]):
                return page
            return [(key, with_nulls(value, columns, description.fields), end) for key, value, end in page]

        return map(completed, pages)

    @property
    def _spelling(self) -> json_columns.Spelling:
        """The spelling of JSON columns from which IMPORT makes the same values."""
        if self._form == formats.KVQL:
            return json_columns.for_table(has_constraints=self._description.keyed)
        return json_columns.as_cell if self._form in (*DIALECTS, formats.XLSX) else json_columns.unambiguous

    def _respelt(self, page: list[tuple[Any, ...]]) -> list[tuple[Any, ...]]:
        if self._dates:
            page = [(key, dates.in_row(row, self._dates), end) for key, row, end in page]
        columns = self._description.json_columns
        spell = self._spelling
        return [(key, json_columns.respelt(row, columns, spell), end) for key, row, end in page] if columns else page

    def _batches(self, pages: Iterator[list[tuple[Any, ...]]]) -> Iterator[Batch]:
        for page in pages:
            keys, values, times = zip(*page, strict=True)
            self._expiring += len(times) - times.count(None)
            yield from batches(keys, values)

    # ── writing ───────────────────────────────────────────────────────────────────────────────────────────────────

    def _write_members(self, path: str) -> None:
        from kvql.files.settings import writing

        with self._members() as rows:
            pairs = writing.collect(rows, self._form)
        if any(one.sqlstate == errors.SUMMARY for one in self.notices):
            raise _without_members(self._form)
        self.notices += writing.write(self._host, path, self._form, pairs)
        self._note_losses([])

    def _write_bare(self, path: str, *, is_geojson: bool) -> None:
        with self._bare_values() as values, text_file(path) as file:
            if is_geojson:
                bare.write_features(values, file.write)
            elif self._form == formats.JSONL:
                bare.write_lines(values, file.write)
            else:
                bare.write_array(values, file.write)

    def _write_rows(self, path: str) -> None:
        """Write the result of the statement's query, or else the pairs with a column for each field."""
        own, description = self._statement.query, self._description
        if description.fields and not description.view:
            self._write_table(path)
            return
        if own is None and description.has_collections:  # look for a summary first, to give a specific error
            with self._result(self._select(ast.Column((VALUE,))), None, tells_expiry=False) as result:
                deque(result.rows, maxlen=0)
            if any(one.sqlstate == errors.SUMMARY for one in self.notices):
                raise _without_members(self._form)
        columns: list[ast.Expression] = [ast.Star()] if description.view else [ast.Column((KEY,)), ast.Star(VALUE)]
        with self._result(own or self._select(*columns), self._source if own else None, tells_expiry=False) as result:
            self._write_result(path, result.columns or (), chain.from_iterable(self._pages(result.rows)))

    def _write_table(self, path: str) -> None:
        """Write the declared columns. The query also reads the time of expiry."""
        description = self._description
        names = [*description.fields] if description.hides_pair or self._omits_key else [KEY, *description.fields]

        def cells(row: tuple[Any, ...]) -> tuple[Any, ...]:
            self._expiring += row[-1] is not None
            return row[:-1]

        query = self._select(*[ast.Column((part(name),)) for name in names], ast.Column((KEY, "expires_at")))
        with self._result(query, None, tells_expiry=False) as result:
            rows = map(cells, chain.from_iterable(self._pages(result.rows)))
            self._write_result(path, (result.columns or ())[: len(names)], rows)

    def _write_result(self, path: str, columns: Sequence[ResultColumn], rows: Iterable[tuple[Any, ...]]) -> None:
        rows = json_columns.as_cells([column.declared for column in columns], rows, self._spelling)
        self.notices += results.write(path, self._form, self._options, columns, rows)

    def _write_script(self, pages: Iterator[list[tuple[Any, ...]]], file: TextIO) -> None:
        from kvql.files.writers.script import pair

        has_default_ttl, of = "default_ttl" in self._description.options, f"{KEY}." * self._description.hides_pair
        file.write(self._header)
        for page in pages:
            file.writelines(pair(*row, has_default_ttl=has_default_ttl, of=of) for row in page)

    def _write_with_collections(self, path: str) -> None:
        from kvql.files.writers import collections, script

        statement = self._statement
        query = collections.query(statement.namespace or ast.Name(self._host.session.namespace), statement.where)
        pair = partial(script.pair, has_default_ttl="default_ttl" in self._description.options)
        with self._result(query, self._source, tells_expiry=False) as result, text_file(path) as file:
            file.write(self._header)
            self.count = collections.write(chain.from_iterable(self._pages(result.rows)), pair, file.write)
        self.notices = [one for one in self.notices if one.sqlstate != errors.SUMMARY]

    def _write_pairs(self, pairs: Iterator[Batch], spool: Spool, path: str, destination: Destination) -> bool:
        """Write any format but kvql. Return true if a notice already says how the values change."""
        rows = (row for batch in pairs for row in zip(batch.keys, batch.values, strict=True))
        if self._form not in DIALECTS:
            self.notices += (notices := results.write(path, self._form, self._options, _PAIR, rows))
            return bool(notices)
        with text_file(path) as file:
            from kvql.files.writers.fields import TableWriter

            # the program behind a pipe relies on the columns key and value
            escapes, may_flatten = self._options.escape_formulas, not destination.is_pipe
            dialect = DIALECTS[self._form]._replace(line_end=self._options.line_end)
            table = TableWriter(file, dialect, self._description.fields, escapes=escapes, may_flatten=may_flatten)
            table.write(pairs, spool)
        self._table = table
        if table.formulas.count:
            self.notices.append(table.formulas.notice(results.UNESCAPED))
        return False

    def _note_losses(self, changes: list[str]) -> None:
        if self._expiring:
            changes.insert(0, f"{counted(self._expiring, 'pair')} would no longer expire")
        if changes:
            self.notices.append(
                Notice(f"importing this file would not restore the data exactly: {'; '.join(changes)}", _EXACT)
            )
        # IMPORT finds out by itself whether the keys need keys = 'text'
        lost = {"options": [name for name in self._description.options if name != "keys"]}
        lost["column definitions"] = [short(name) for name in self._description.fields]
        lost["constraints"] = [short(name) for name in self._description.constraints]
        lost["indexes"] = [short(name) for name in self._description.indexes]
        if parts := [f"{what} ({listed(names)})" for what, names in lost.items() if names]:
            noun = "table" if self._description.fields else "namespace"
            message = f"this file format does not preserve the {noun}'s {' or '.join(parts)}"
            self.notices.append(Notice(message, None if changes else "to preserve them, export to a .kvql file"))
