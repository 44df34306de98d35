"""Open the files that a statement names after FROM, so that it can be compiled and sent."""

from __future__ import annotations

import glob
import os
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from dataclasses import replace
from typing import Any, Final

from kvql import ast, errors
from kvql.compiler import Given, Parameters
from kvql.compiler.parameters import text_of
from kvql.compiler.sources import parts_of, unquoted
from kvql.errors import Error, Reason
from kvql.files import formats
from kvql.files.host import STANDARD_INPUT, Host
from kvql.files.reading import Active, DataFile
from kvql.language.names import VALUE, exact, listed, quoted, short
from kvql.node import changed, found, replaced
from kvql.protocol import phrases
from kvql.protocol.inputs import Input, Piece
from kvql.result import Notice, WarningNotice
from kvql.support.visible import safe
from kvql.values import TIMES_AS_WRITTEN, Json
from kvql.values.date_texts import TimeForm

_NOTICES_MAX: Final = 20
"""The maximum number of notices about the files of a pattern, besides those about their rejected rows."""
_REJECTED: Final = ".rejected.jsonl"
_FILENAME: Final = "filename"
_NUMBERS: Final = {"integer": "number", "decimal": "number"}


class Files:
    """The open files of one statement. Run ``statement``, show ``notices``, and call ``close`` after the last row."""

    def __init__(self, host: Host, statement: ast.Statement, parameters: Given, *, is_local: bool) -> None:
        self._closing = ExitStack()
        self._host, self._given, self._whole = replace(host), Parameters.of(parameters), statement
        self._inputs: dict[ast.File, tuple[Input, set[int]]] = {}
        self._with_value: set[ast.File] = set()
        """The sources that got the column ``value``, which ``*`` leaves out."""
        self.notices: list[Notice] = []
        self._is_one, self._is_local = len(found(statement, ast.File)) == 1, is_local
        try:
            self.statement: Any = replaced(statement, ast.File, self._opened)
            if self._with_value:
                widened = [self._inputs[one][0] for one in self._with_value]
                self.statement = _without_value_in_stars(self.statement, widened)
            for rows, named in self._inputs.values():
                if is_local:
                    rows.lend()
                else:
                    rows.pack(sorted(named))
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
        """Give the error for an unreadable date the hint about the files' dates, because an error has no notices."""
        hints = [one.hint for one in self.notices if phrases.shows_option(one.hint, "date_format")]
        if hints and error.reason == Reason.INVALID_TIME:
            error.hint = f"if it is a date of the file: {hints[0]}"

    def _opened(self, node: ast.File) -> ast.File:
        plain = ast.File(node.path, node.format, node.options, is_described=node.is_described)
        plain = replaced(plain, ast.Param, lambda param: ast.Literal(self._given.get(param), span=param.span))
        name = text_of(plain.path, self._given, "the name of a file")
        if plain not in self._inputs:
            self._inputs[plain] = self._input(plain, name, node), set()
        rows, named = self._inputs[plain]
        columns, stem = rows.message.columns, _stem(name)
        has_name = stem.isidentifier() and stem.lower() not in map(str.lower, columns)
        alias = node.alias or (ast.Name(stem) if has_name else None)
        if not self._is_local:
            named.update(_named(self._whole, node, alias, columns))
        opened: ast.File = changed(node, alias=alias, rows=rows)
        return opened

    def _input(self, node: ast.File, name: str, written: ast.File) -> Input:
        """Open the files of a source. ``node`` has the values of the parameters, and ``written`` the parameters."""
        files, active = dict[str, DataFile](), Active()
        for path in matches(self._host, node.path, name):
            try:
                file = DataFile(
                    self._host, ast.Literal(path, span=node.path.span), node.format, node.options, active=active
                )
            except Error as e:
                e.message = e.message if path == STANDARD_INPUT else phrases.with_path(e.message, path)
                e.hint = e.hint or (unquoted(node) if e.sqlstate == errors.NO_SUCH_FILE else None)
                raise e.at(node.path.span) from None
            files[path] = self._closing.enter_context(file)
            if path != name:
                file.rest()
        self.notices += _notices(files, name, is_alone=self._is_one)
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
        if node.is_described:
            from kvql.files.describing import described

            return described(rows)
        return rows


def _constants(files: dict[str, DataFile], name: str, columns: Sequence[str]) -> dict[str, list[Any]]:
    """Return the further columns that have one value in each file, with these values."""
    taken = {column.lower() for column in columns}
    added: dict[str, list[Any]] = {}
    if next(iter(files.values())).shows_name:
        if _FILENAME in taken:
            message = f"the option filename adds a column {_FILENAME}, but {name} has one"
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
    if any(path[0] in aliases and path[1:2] == [VALUE] for path in _paths(statement)):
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
    return any(path[0] == VALUE for path in _paths((own["items"], own["where"]) if has_alias else tuple(own.values())))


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


def _paths(node: Any) -> list[list[str]]:
    """Return the parts of all names of columns in a syntax tree, in lower case."""
    paths = [[exact(part).lower() for part in column.parts] for column in found(node, ast.Column)]
    stars = [star for star in found(node, ast.Star) if star.qualifier]
    return paths + [[exact(part).lower() for part in (star.qualifier or "", *star.path)] for star in stars]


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


def _notices(files: dict[str, DataFile], name: str, *, is_alone: bool) -> list[Notice]:
    """Return the notices about the files of one source. Each names its file, unless the statement has only this one."""
    if list(files) == [name] and is_alone:
        return files[name].notices
    out = [one._replace(message=f"{path}: {one.message}") for path, file in files.items() for one in file.notices]
    if len(out) > _NOTICES_MAX:
        rejecting = [path for path, file in files.items() if file.rejected]
        rows = f"; {sum([file.rejected for file in files.values()]):,} rows were rejected in {listed(rejecting)}"
        more = f"{name}: {len(out) - _NOTICES_MAX:,} more notices{rows if rejecting else ''}"
        kind = WarningNotice if any(one.severity == "WARNING" for one in out[_NOTICES_MAX:]) else Notice
        out[_NOTICES_MAX:] = [kind(more, "to see those of a file, name it alone")]
    return [*out, *_differences({path: file for path, file in files.items() if file.types and file.count})]


def _differences(tables: dict[str, DataFile]) -> Iterator[Notice]:
    """Yield notices about the first column that some files lack, and the first whose type differs between them."""
    kinds: dict[str, dict[str, str]] = {}
    for path, file in tables.items():
        for column, kind in file.types.items():
            own = kinds.setdefault(column, {})
            if kind != "NULL":
                own.setdefault(_NUMBERS.get(kind, kind), path)
    for path, file in tables.items():
        if lacking := [short(quoted(column)) for column in kinds if column not in file.types]:
            yield WarningNotice(
                f"the files have different columns: {path} lacks {listed(lacking)}, so its rows have NULL there"
            )
            break
    if mixed := [column for column, own in kinds.items() if len(own) > 1]:
        where = ", ".join([f"{kind} in {path}" for kind, path in kinds[mixed[0]].items()])
        hint = f"to read all as text, add WITH (types = {Json.dump(dict.fromkeys(mixed, 'text')).text})"
        yield WarningNotice(f"the files have different types: column {short(quoted(mixed[0]))} is {where}", hint)


def _named(statement: ast.Statement, node: ast.File, alias: ast.Name | None, columns: Sequence[str]) -> Sequence[int]:
    """Return the indexes of the columns of a file that a statement may read."""
    if isinstance(statement, ast.CheckAccess):
        return ()
    own = alias and alias.text.lower()
    paths = _paths(statement)
    steps = found(statement, ast.JoinStep)
    has_star = any(
        type(item.expression) is ast.Star and item.expression.qualifier is None
        for query in found(statement, ast.Select)
        if any(part.file is node for part in parts_of(query.source))
        for item in query.items
    )
    if has_star or node.columns or [own] in paths or any(step.natural for step in steps):
        return range(len(columns))
    words = {"array", *[word for path in paths for word in path]}
    words.update([name.text.lower() for step in steps for name in step.using])
    words.update([".".join(path[-2:]) for path in paths])
    return [at for at, column in enumerate(columns) if column.lower() in words]
