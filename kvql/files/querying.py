"""Open the files that a statement names after FROM, so that it can be compiled and sent."""

from __future__ import annotations

import glob
import json
import os
from collections import Counter
from collections.abc import Container, Hashable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING, Any, Final, cast

from kvql import ast, errors
from kvql.compiler import Given, Parameters
from kvql.compiler.parameters import text_of
from kvql.compiler.sources import parts_of, unquoted
from kvql.errors import Error, Reason
from kvql.files import formats
from kvql.files.column_checks import ColumnChecks, relation_of
from kvql.files.column_flow import ColumnFlow
from kvql.files.column_scopes import FileColumn, Relation
from kvql.files.column_types import declare_numbers, typed_source, with_booleans
from kvql.files.further_options import with_further_options
from kvql.files.habits import habit_notices
from kvql.files.hints import Clause, add_option, clauses_in, join_hints
from kvql.files.host import STANDARD_INPUT, Host
from kvql.files.options import AUTOMATIC
from kvql.files.reading import Active, DataFile
from kvql.files.source_hints import in_source, with_options
from kvql.files.undecided import Undecided
from kvql.files.used_columns import column_paths, readable_columns, string_columns, used_columns
from kvql.language.names import KEY, VALUE, listed, quoted, short, sql_path
from kvql.node import Node, changed, found, replaced
from kvql.protocol import phrases
from kvql.protocol.inputs import Input, Piece
from kvql.result import Notice, WarningNotice
from kvql.support.visible import safe
from kvql.values import TIMES_AS_WRITTEN
from kvql.values.date_texts import TimeForm

if TYPE_CHECKING:
    from kvql.files.types.survey import SharedCounts

_NOTICES_MAX: Final = 20
"""The maximum number of notices about the files of a pattern, besides those about their rejected rows."""
_REJECTED: Final = ".rejected.jsonl"
_UNTYPED: Final = Notice(
    "columns created from the file have type any, so their values are not type-checked",
    "to declare the types that DESCRIBE shows, " + add_option("typed", True),
).about(reason=Reason.UNTYPED_COLUMNS)
_FILENAME: Final = "filename"
_NUMBERS: Final = {"integer": "number", "decimal": "number"}


@dataclass(slots=True)
class _Opened:
    """The files of one source. A statement may read the same source several times."""

    name: str
    source: ast.File
    """The source as a hint prints it: with its first alias, and with values instead of parameters."""
    files: dict[str, DataFile]
    rows: Input
    named: set[int] = field(default_factory=set)
    """The indexes of the columns that the statement may read."""
    used: set[str] = field(default_factory=set)
    """The columns whose notices are reported."""
    type_notices: dict[str, Notice] = field(default_factory=dict)
    """The notices of the option ``typed``, by column."""
    booleans: set[str] = field(default_factory=set)
    """The columns whose words, such as Yes and No, are converted to booleans."""

    @property
    def typed(self) -> bool | None:
        return next(iter(self.files.values())).options.typed

    @property
    def has_casts(self) -> bool:
        """Whether the statement reads the files through a subquery, which names every column."""
        return bool(self.typed or self.booleans)

    def convert_dates(self, name: str) -> None:
        """Give a column's dates in ISO 8601, as IMPORT does. With ``typed``, a cast converts them instead."""
        if self.typed:
            return
        message = self.rows.message
        forms = [file.date_converters[name]() for file in self.files.values() if name in file.date_converters]
        for times in message.times:
            if message.columns[times.column] == name:
                times.spelling = forms[0].spelling


class Files:
    """The open files of one statement. Run ``statement``, show ``notices``, and call ``close`` after the last row."""

    def __init__(
        self, host: Host, statement: ast.Statement, parameters: Given, *, is_local: bool, is_trial: bool = False
    ) -> None:
        """With ``is_trial``, errors are raised as the readers have made them, for ``_next_error``."""
        self._is_trial = is_trial
        self._parameters = parameters
        self._closing = ExitStack()
        self._host, self._given, self._whole = replace(host), Parameters.of(parameters), statement
        self._inputs: dict[ast.File, _Opened] = {}
        self._with_value: set[ast.File] = set()
        """The sources that got the column ``value``, which ``*`` leaves out."""
        self.notices: list[Notice] = []
        self.identities: dict[Notice, Hashable] = {}
        """For each notice, a key that is the same in all statements, although their hints and prefixes differ."""
        self._date_hints: list[str | None] = []
        self._sheet_hints: list[str] = []
        self._is_one = len(found(statement, ast.File)) == 1
        self._sources: dict[int, ast.File] = {}
        """For each file in the statement, by its identity, its key in ``_inputs``."""
        try:
            for node in found(statement, ast.File):
                self._open(node)
            self.statement: Any = replaced(self._checked(statement), ast.File, self._opened)
            if self._with_value:
                widened = [self._inputs[one].rows for one in self._with_value]
                self.statement = _without_value_in_stars(self.statement, widened)
            divides = any(operator == "/" for chain in found(statement, ast.Chain) for operator, _ in chain.rest)
            for opened in self._inputs.values():
                self._add_notices(opened)
                rows = opened.rows
                if divides and not (opened.typed or opened.source.is_described):
                    names = {rows.message.columns[at] for at in opened.named}
                    declare_numbers(rows.message, list(opened.files.values()), names)
                if is_local:
                    rows.lend()
                else:
                    rows.pack(range(len(rows.message.columns)) if opened.has_casts else sorted(opened.named))
        except BaseException:
            self.close()
            raise
        self._host.detach()

    def close(self) -> None:
        self._closing.close()

    __del__ = close

    def __enter__(self) -> Files:
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        if isinstance(error, Error):
            self.explain(error)
        self.close()

    def explain(self, error: Error) -> None:
        """Give an error a hint that depends on the files, because an error has no notices."""
        if self._date_hints and error.reason == Reason.INVALID_TIME:
            error.hint = f"if the date comes from the file: {self._date_hints[0]}"
        elif error.sqlstate == errors.UNKNOWN_COLUMN and ["column0"] in column_paths(self._whole):
            names = {name for opened in self._inputs.values() for name in opened.rows.message.columns}
            if "column1" in names and "column0" not in names:
                error.hint = "columns are numbered from 1, so write column1 for the first and column2 for the second"
        if error.sqlstate == errors.UNKNOWN_COLUMN:
            error.hint = self._hint_for_missing_column() or join_hints([error.hint, *self._sheet_hints[:1]]) or None

    def _hint_for_missing_column(self) -> str | None:
        """Suggest other rows if a line of data, or a nested JSON array, has a name that the statement is missing."""
        for opened in self._inputs.values():
            missing = {path[-1] for path in column_paths(self._whole) if path}
            missing -= set(map(str.lower, opened.rows.message.columns))
            for file in opened.files.values():
                if file.header_line is not None and (line := file.header_line(missing)):
                    hint = f"line {line} has that name; to use it as the header, " + add_option("skip", line - 1)
                    return in_source(hint, opened.source)
            columns = opened.rows.message.columns
            numbered = {f"column{number}" for number in range(1, len(columns) + 1)}
            is_guess = any(file.header_line is not None for file in opened.files.values())
            if is_guess and numbered.isdisjoint(columns) and not numbered.isdisjoint(missing):
                return in_source("if the file has no header, " + add_option("header", False), opened.source)
            if nested := _nested_rows_hint(next(iter(opened.files.values())), self._whole):
                return in_source(nested, opened.source)
        return None

    def _add_notices(self, opened: _Opened) -> None:
        notices = _notices(opened.files, opened.name, opened.used)
        if self._host.warns_of_unused_columns:
            columns = {name for file in opened.files.values() for name in file.names}
            for path, notice in _notices(opened.files, opened.name, columns):
                if notice.severity == "WARNING" and (path, notice) not in notices:
                    notices.append((path, notice))
        if opened.typed is None and not opened.source.is_described and _copies_columns(self._whole):
            notices.insert(0, (None, _UNTYPED))
        notices += [(opened.name, notice) for name, notice in opened.type_notices.items() if name in opened.used]
        notices += [(opened.name, notice) for notice in _binary_notices(self._whole, opened)]
        habits = dict.fromkeys(habit_notices(self._whole, list(opened.files.values()), opened.used))
        notices += [(None, notice) for notice in habits if notice not in self.notices]
        is_obvious = self._is_one and list(opened.files) == [opened.name]
        for path, notice in notices:
            message = notice.message if is_obvious or path is None else f"{path}: {notice.message}"
            shown = notice._replace(message=message, hint=in_source(notice.hint, opened.source))
            self.notices.append(shown)
            self.identities[shown] = os.path.abspath(path or opened.name), notice
            if any(clause.option == "date_format" for clause in clauses_in(notice.hint)):
                self._date_hints.append(shown.hint)
            if any(clause.option == "sheet" for clause in clauses_in(notice.hint)):
                self._sheet_hints.append(f"{shown.message}; {shown.hint}")

    def _open(self, node: ast.File) -> None:
        plain = ast.File(node.path, node.format, node.options, is_described=node.is_described)
        plain = replaced(plain, ast.Param, lambda param: ast.Literal(self._given.get(param), span=param.span))
        name = text_of(plain.path, self._given, "a file name")
        if plain not in self._inputs:
            self._inputs[plain] = self._input(plain, name, node)
        self._sources[id(node)] = plain

    def _checked(self, statement: ast.Statement) -> ast.Statement:
        """Refuse a statement that depends on something unclear. Otherwise, prepare its columns for their uses."""
        files = {source: list(opened.files.values()) for source, opened in self._inputs.items()}
        if any(isinstance(node, ast.RowWrite | ast.CreateNamespace | ast.Export) for node in found(statement, Node)):
            for source, own in files.items():
                if error := next(filter(None, [file.other_sheets for file in own]), None):
                    raise self._in_source(source, error)
        statement = self._matched_with_target(statement, files)
        flow = ColumnFlow(statement, self._relation, self._constant)
        checks = ColumnChecks(flow, files, self._host.session, self._in_source)
        for column, form in checks.find_parquet_dates().items():
            self._inputs[cast(ast.File, column.source)].rows.declare_times(column.name, *form)
        checks.refuse_undecided()
        checks.refuse_mismatches()
        checks.refuse_dates_in_arrays()
        for column in checks.stored_dates():
            self._inputs[cast(ast.File, column.source)].convert_dates(column.name)
        self._convert_booleans(checks.boolean_columns(is_convertible=lambda _: True))
        checked: ast.Statement = checks.with_casts(statement)
        return checked

    def _matched_with_target(self, statement: ast.Statement, files: Mapping[Any, list[DataFile]]) -> ast.Statement:
        """Prepare the comparisons of these files with the shell's target, if that is a file too."""
        target = self._host.target
        if target is None or (file := target.unchanged_file()) is None:
            return statement
        flow = ColumnFlow(statement, lambda node: self._relation(node) or target.resolve(node), self._constant)
        checks = ColumnChecks(flow, {**files, target.path: [file]}, self._host.session, self._in_source)
        statement, booleans = checks.matched_with_target(statement, target.path)
        self._convert_booleans(booleans)
        return statement

    def _convert_booleans(self, columns: Iterable[FileColumn]) -> None:
        for column in columns:
            self._inputs[cast(ast.File, column.source)].booleans.add(column.name)

    def _relation(self, node: ast.File | ast.Name | None) -> Relation | None:
        if not isinstance(node, ast.File) or node.is_described:
            return None
        opened = self._inputs[self._sources[id(node)]]
        return relation_of(self._sources[id(node)], _stem(opened.name).lower(), opened.rows.message.columns)

    def _constant(self, node: ast.Expression) -> object:
        return self._given.get(node) if isinstance(node, ast.Param) else getattr(node, "value", None)

    def _in_source(self, source: Any, error: Error) -> Error:
        opened = self._inputs.get(source)  # the shell's target is not among them
        return error if opened is None else self._located(error, opened.name, opened.source)

    def _opened(self, node: ast.File) -> ast.File | ast.Derived:
        opened = self._inputs[self._sources[id(node)]]
        columns = opened.rows.message.columns
        stem = _stem(opened.name)
        has_name = stem.isidentifier() and stem.lower() not in map(str.lower, columns)
        alias = node.alias or (ast.Name(stem) if has_name else None)
        opened.named.update(readable_columns(self._whole, node, alias, columns))
        opened.used |= used_columns(self._whole, node, alias, columns)
        ready: ast.File = changed(node, alias=alias, rows=opened.rows)
        if opened.typed and not node.is_described:
            typed, opened.type_notices = typed_source(ready, list(opened.files.values()), opened.booleans)
            return typed
        if opened.booleans and not node.is_described:
            return with_booleans(ready, opened.booleans)
        return ready

    def _input(self, node: ast.File, name: str, written: ast.File) -> _Opened:
        """Open the files of a source. ``node`` has the values of the parameters, and ``written`` the parameters."""
        files, active = dict[str, DataFile](), Active()
        source = changed(node, alias=written.alias, columns=written.columns)
        as_strings = string_columns(self._whole, _stem(name))
        used = frozenset([path[-1] for path in column_paths(self._whole) if path])
        paths = matches(self._host, node.path, name)
        counts: dict[Any, Any] = {}
        path = name
        try:
            for path in paths:
                shared = _shared(path, counts) if len(paths) > 1 else None
                operand = ast.Literal(path, span=node.path.span)
                file = DataFile(self._host, operand, node.format, node.options, False, active, as_strings, shared, used)
                files[path] = self._closing.enter_context(file)
                if path != name:
                    file.rest()
            for path in paths if len(paths) > 1 else ():
                files[path].decide()
                files[path].rest()
        except Error as e:
            e.hint = e.hint or (unquoted(node) if e.sqlstate == errors.NO_SUCH_FILE else None)
            raise self._located(e, path, source) from None
        _mark_conflicts(files)
        names = list(dict.fromkeys([column for file in files.values() for column in file.names])) or ["column1"]
        pieces: list[Piece] = [piece for file in files.values() for piece in file.pieces]
        if added := _constants(files, name, names):
            from kvql.files.added_columns import WithConstants

            names += added
            pieces = [
                WithConstants(piece, {column: own[at] for column, own in added.items()})
                for at, file in enumerate(files.values())
                for piece in file.pieces
            ]
        is_parquet = all(file.format == formats.PARQUET for file in files.values())
        if is_parquet and VALUE not in map(str.lower, names) and _reads_value(self._whole, written, name):
            from kvql.files.added_columns import WithValue

            names.append(VALUE)
            pieces = list(map(WithValue, pieces))
            self._with_value.add(node)
        rows = Input("standard input" if name == STANDARD_INPUT else safe(name), names, pieces)
        for column, form in _times(list(files.values())).items():
            rows.declare_times(column, *form)
        opened = _Opened(name, source, files, rows)
        if node.is_described or opened.typed:
            declare_numbers(rows.message, list(files.values()), set(names))
        if node.is_described:
            from kvql.files.describing import described

            opened.rows = described(rows)
            opened.used = set(names)
        return opened

    def _located(self, error: Error, path: str, source: ast.File) -> Error:
        """Complete an error about a file, and print the options in its hint as part of the source."""
        if self._is_trial:
            return error
        if self._is_one and path != STANDARD_INPUT:
            error.hint = with_further_options(error.hint, partial(self._next_error, path, source))
        error.message = error.message if path == STANDARD_INPUT else phrases.with_path(error.message, path)
        error.hint = in_source(error.hint, source)
        return error.at(source.path.span)

    def _next_error(self, path: str, source: ast.File, clause: Clause) -> Error | None:
        """Open the file again with further options, and return the error that the statement would get then."""
        if not os.path.isfile(self._host.path(ast.Literal(path))):  # a pipe can only be read once
            return None
        options = with_options(source, clause).options
        statement = replaced(self._whole, ast.File, lambda node: changed(node, options=options))
        try:
            Files(self._host, statement, self._parameters, is_local=True, is_trial=True).close()
        except Error as e:
            return e
        return None


def _nested_rows_hint(file: DataFile, statement: ast.Statement) -> str | None:
    """Suggest reading the objects in an array of the first JSON row, if they have a field that the row lacks."""
    if file.format not in (formats.JSON, formats.JSONL) or not file.pieces:
        return None
    missing = {path[0] for path in column_paths(statement) if path} - set(map(str.lower, file.names))
    for column, value in json.loads(file.pieces[0].documents([0])[0].text, parse_int=len).items():
        has_objects = type(value) is list and bool(value) and type(value[0]) is dict
        if has_objects and (name := next((name for name in value[0] if name.lower() in missing), None)):
            start = f"{short(name)} is a field of the objects in the array {short(column)}; to read those as rows, "
            if not file.path_of_rows or "." in column:
                return f"{start}add unnest({sql_path([column])}) AS item to FROM, and write {sql_path(['item', name])}"
            is_whole_member = file.names == [KEY, VALUE]
            return start + add_option("path", ".".join([*file.path_of_rows, *[column] * (not is_whole_member)]))
    return None


def _shared(path: str, counts: dict[Any, Any]) -> SharedCounts:
    from kvql.files.types.survey import SharedCounts

    return SharedCounts(path, counts)


def _mark_conflicts(files: dict[str, DataFile]) -> None:
    """Make a column undecided if its type or its order of day and month differs between the files of a pattern.

    This can only happen if their formats or delimiters differ, or if they are JSON.
    """
    first = next(iter(files.values()))
    kinds: dict[str, dict[str, str]] = {}
    orders: dict[str, dict[str, str]] = {}
    for path, file in files.items():
        for column, kind in file.types.items():
            if kind != "NULL" and file.count and file.format != formats.PARQUET:
                kinds.setdefault(column, {}).setdefault(_NUMBERS.get(kind, kind), path)
        for column, form in file.times.items():
            if form.order and form.spelling == TIMES_AS_WRITTEN:
                orders.setdefault(column, {}).setdefault(form.order, path)
    for conflicts, option, value in ((kinds, "types", "text"), (orders, "date_format", AUTOMATIC)):
        for column, own in conflicts.items():
            if len(own) > 1:
                cause = "it is " + ", but ".join([f"{kind} in {path}" for kind, path in own.items()])
                hint = "to read it in the same way in all files, " + add_option(option, value, column)
                first.undecided.setdefault(column, Undecided(column, cause, hint))


def _binary_notices(statement: ast.Statement, opened: _Opened) -> list[Notice]:
    """Return a notice if an INSERT may store the hexadecimal digits of a binary column instead of its bytes."""
    if not isinstance(statement, ast.Insert) or any(call.name == "decode" for call in found(statement, ast.Call)):
        return []
    for file in opened.files.values():
        for name, kind in file.types.items():
            if kind == "bytes" and file.format == formats.PARQUET and name in opened.used:
                message = f"the binary column {short(name)} is read as a string of hexadecimal digits"
                return [Notice(message, f"to get its bytes, select decode({sql_path([name])}, 'hex'), or use IMPORT")]
    return []


def _copies_columns(statement: ast.Statement) -> bool:
    """Return whether a statement creates a table with columns that get no type from a cast or a function."""
    if not isinstance(statement, ast.CreateNamespace) or statement.select is None:
        return False
    return any(isinstance(item.expression, ast.Star | ast.Column) for item in statement.select.items)


def _constants(files: dict[str, DataFile], name: str, columns: Sequence[str]) -> dict[str, list[Any]]:
    """Return the further columns that have one value in each file, with these values."""
    taken = {column.lower() for column in columns}
    added: dict[str, list[Any]] = {}
    if next(iter(files.values())).shows_name:
        if _FILENAME in taken:
            message = f"cannot use the filename option: {name} already has a column called {_FILENAME}"
            raise errors.error(errors.DUPLICATE_COLUMN, message)
        added[_FILENAME] = list(files)
    if _has_partitions(files, name):
        from kvql.files.added_columns import of_folders

        added |= {column: own for column, own in of_folders(list(files)).items() if column.lower() not in taken}
    return added


def _reads_value(statement: ast.Statement, file: ast.File, name: str) -> bool:
    """Return whether a statement asks a file for ``value``. Beside another source, that needs the file's alias."""
    same = [one for one in found(statement, ast.File) if one.path == file.path]
    aliases = {(one.alias.text if one.alias else _stem(name)).lower() for one in same}
    if any(path[0] in aliases and path[1:2] == [VALUE] for path in column_paths(statement)):
        return True
    for query in found(statement, ast.Select):
        sources = [part.file for part in parts_of(query.source)]
        if len(sources) == 1 and sources[0] in same and _has_bare_value(query):
            return True
    return False


def _has_bare_value(query: ast.Select) -> bool:
    """Return whether a query, without those inside it, reads a ``value`` that is not an alias of its result."""
    own = {field: replaced(getattr(query, field), ast.Select, lambda _: None) for field in query._fields}
    has_alias = any(item.alias and item.alias.text.lower() == VALUE for item in query.items)
    return any(
        path[0] == VALUE for path in column_paths((own["items"], own["where"]) if has_alias else tuple(own.values()))
    )


def _without_value_in_stars(node: Any, widened: Sequence[Input]) -> Any:
    """Return a syntax tree in which ``*`` leaves out the column ``value`` of these inputs."""

    def in_query(query: ast.Select) -> ast.Select:
        inner = {field: _without_value_in_stars(getattr(query, field), widened) for field in query._fields}
        files = [part.file for part in parts_of(query.source) if part.file and part.file.rows in widened]
        aliases = {file.alias.text.lower() for file in files if file.alias}
        items = []
        for item in inner["items"]:
            star = item.expression
            is_whole = bool(files) and type(star) is ast.Star and not star.path
            if is_whole and (star.qualifier is None or star.qualifier.lower() in aliases):
                item = changed(item, expression=changed(star, excluded=(*star.excluded, ast.Name(VALUE))))
            items.append(item)
        made: ast.Select = changed(query, **inner | {"items": tuple(items)})
        return made

    return replaced(node, ast.Select, in_query)


def _stem(name: str) -> str:
    return os.path.basename(name).partition(".")[0]


def _has_partitions(files: dict[str, DataFile], name: str) -> bool:
    """Return whether folders such as ``year=2025`` are columns. They are for Parquet, and for a pattern of folders."""
    path, first = next(iter(files.items()))
    if first.hive_partitioning is not None:
        return first.hive_partitioning
    return "=" in path and (first.format == formats.PARQUET or (path != name and glob.has_magic(os.path.dirname(name))))


def _times(files: Sequence[DataFile]) -> dict[str, TimeForm]:
    """Return the columns that have times of one kind and order in all the files that have times there."""
    forms: dict[str, list[TimeForm]] = {}
    for file in files:
        for column, form in file.times.items():
            forms.setdefault(column, []).append(form)
    united: dict[str, TimeForm] = {}
    for column, own in forms.items():
        written = [form for form in own if form.spelling == TIMES_AS_WRITTEN]
        if len({form.kind for form in own}) == 1 and len({form.order for form in written} - {""}) < 2:
            united[column] = max(written or own, key=lambda form: form.order)
    return united


def matches(host: Host, operand: ast.Operand, name: str) -> list[str]:
    """Return the files that a name or a pattern means, in the order of their names."""
    if not glob.has_magic(name) or os.path.lexists(host.path(operand)):
        return [name]
    paths, root = [], "" if host.folder is None else host.folder.path
    for path in glob.iglob(os.path.expanduser(name), root_dir=root or None, recursive=True):
        host.check()
        try:
            whole = host.path(ast.Literal(path))
        except Error as e:  # the message must not show the name of a file outside the folder
            if host.folder is not None:
                e.message = f"{host.folder.rule}, not {name}"
            raise e.at(operand.span) from None
        if os.path.isfile(whole) and (not path.endswith(_REJECTED) or "rejected" in name):
            paths.append(path)
    if not paths:
        raise errors.error(errors.NO_SUCH_FILE, f"{name}: no file matches this pattern", span=operand.span)
    return sorted(set(paths))


def _notices(files: dict[str, DataFile], name: str, used: Container[str]) -> list[tuple[str | None, Notice]]:
    """Return the notices about the files of one source, each with its path, or with None if it is about several."""
    out: list[tuple[str | None, Notice]] = [
        (path, one) for path, file in files.items() for one in file.notices_for(used)
    ]
    # The files of a pattern share their types, and so the notices about these.
    shared = Counter(one.notice for file in files.values() if file.types for one in file.column_notices)
    out = list(dict.fromkeys([(None if shared[notice] > 1 else path, notice) for path, notice in out]))
    if len(files) > 1 and len(out) > _NOTICES_MAX:
        hidden = [notice for _, notice in out[_NOTICES_MAX:]]
        rejecting = [path for path, file in files.items() if file.rejected]
        rows = f"; {sum([file.rejected for file in files.values()]):,} rows were rejected in {listed(rejecting)}"
        kind = WarningNotice if any(one.severity == "WARNING" for one in hidden) else Notice
        more = kind(
            f"{name}: {len(hidden):,} more notices{rows if rejecting else ''}",
            "to see all the notices for a file, query that file on its own",
        )
        out[_NOTICES_MAX:] = [(None, more.about(reason=Reason.ROWS_REJECTED) if rejecting else more)]
    tables = {path: file for path, file in files.items() if file.types and file.count}
    return [*out, *[(None, notice) for notice in _differences(tables, used)]]


def _differences(tables: dict[str, DataFile], used: Container[str]) -> Iterator[Notice]:
    """Yield notices about the first used column that some files lack, and the first whose type differs between them."""
    kinds: dict[str, dict[str, str]] = {}
    for path, file in tables.items():
        for column, kind in file.types.items():
            if column not in used:
                continue
            own = kinds.setdefault(column, {})
            if kind != "NULL":
                own.setdefault(_NUMBERS.get(kind, kind), path)
    for path, file in tables.items():
        if lacking := [short(quoted(column)) for column in kinds if column not in file.types]:
            yield WarningNotice(
                f"the files have different columns: {path} is missing {listed(lacking)}, so NULL is used instead"
            )
            break
    if mixed := [column for column, own in kinds.items() if len(own) > 1]:
        where = ", ".join([f"{kind} in {path}" for kind, path in kinds[mixed[0]].items()])
        hint = "to read these columns as text, " + add_option("types", dict.fromkeys(mixed, "text"))
        yield WarningNotice(f"the files have different types: column {short(quoted(mixed[0]))} is {where}", hint)
