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
from kvql.errors import Error
from kvql.files import formats
from kvql.files.host import STANDARD_INPUT, Host
from kvql.files.reading import Active, DataFile
from kvql.inputs import Input, Piece
from kvql.names import exact, listed, quoted, short
from kvql.node import changed, found, replaced
from kvql.result import Notice, WarningNotice
from kvql.values import TIMES_AS_WRITTEN, Json
from kvql.values.date_texts import TimeForm
from kvql.visible import safe

_NOTICES_MAX: Final = 20
"""The maximum number of notices about the files of a pattern, besides those about their rejected rows."""
_REJECTED: Final = ".rejected.jsonl"
_NUMBERS: Final = {"integer": "number", "decimal": "number"}


class Files:
    """The open files of one statement. Run ``statement``, show ``notices``, and call ``close`` after the last row."""

    def __init__(self, host: Host, statement: ast.Statement, parameters: Given, *, is_local: bool) -> None:
        self._closing = ExitStack()
        self._host, self._given, self._whole = replace(host), Parameters.of(parameters), statement
        self._inputs: dict[ast.File, tuple[Input, set[int]]] = {}
        self.notices: list[Notice] = []
        self._is_one, self._is_local = len(found(statement, ast.File)) == 1, is_local
        try:
            self.statement: Any = replaced(statement, ast.File, self._opened)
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

    def __exit__(self, *_: object) -> None:
        self.close()

    def _opened(self, node: ast.File) -> ast.File:
        plain = ast.File(node.path, node.format, node.options, is_described=node.is_described)
        plain = replaced(plain, ast.Param, lambda param: ast.Literal(self._given.get(param), span=param.span))
        name = text_of(plain.path, self._given, "the name of a file")
        if plain not in self._inputs:
            self._inputs[plain] = self._input(plain, name), set()
        rows, named = self._inputs[plain]
        columns, stem = rows.message.columns, os.path.basename(name).partition(".")[0]
        has_name = stem.isidentifier() and stem.lower() not in map(str.lower, columns)
        alias = node.alias or (ast.Name(stem) if has_name else None)
        if not self._is_local:
            named.update(_named(self._whole, node, alias, columns))
        opened: ast.File = changed(node, alias=alias, rows=rows)
        return opened

    def _input(self, node: ast.File, name: str) -> Input:
        files, active = dict[str, DataFile](), Active()
        for path in matches(self._host, node.path, name):
            try:
                file = DataFile(
                    self._host, ast.Literal(path, span=node.path.span), node.format, node.options, active=active
                )
            except Error as e:
                e.message = e.message if path in e.message or path == STANDARD_INPUT else f"{path}: {e.message}"
                e.hint = e.hint or (unquoted(node) if e.sqlstate == errors.NO_SUCH_FILE else None)
                raise e.at(node.path.span) from None
            files[path] = self._closing.enter_context(file)
            if path != name:
                file.rest()
        self.notices += _notices(files, name, is_alone=self._is_one)
        names = list(dict.fromkeys([column for file in files.values() for column in file.names])) or ["column1"]
        pieces: list[Piece] = [piece for file in files.values() for piece in file.pieces]
        if _has_partitions(files, name):
            from kvql.files.partitions import PartitionPiece, columns_of

            taken = {column.lower() for column in names}
            added = {column: own for column, own in columns_of(list(files)).items() if column.lower() not in taken}
            names += added
            pieces = [
                PartitionPiece(piece, {column: own[at] for column, own in added.items()})
                for at, file in enumerate(files.values())
                for piece in file.pieces
            ]
        rows = Input("standard input" if name == STANDARD_INPUT else safe(name), names, pieces)
        for column, form in _times(list(files.values())).items():
            rows.declare_times(column, *form)
        if node.is_described:
            from kvql.files.describing import described

            return described(rows)
        return rows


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
            e.message = e.message.removesuffix(path) + name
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
    own, stars = alias and alias.text.lower(), found(statement, ast.Star)
    paths = [[exact(part).lower() for part in column.parts] for column in found(statement, ast.Column)]
    paths += [[exact(part).lower() for part in (star.qualifier, *star.path)] for star in stars if star.qualifier]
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
