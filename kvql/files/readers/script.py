"""Read the statements of a script that write pairs. Reject all others, because it may be a stranger's."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from itertools import chain
from typing import Any, Final, cast

from kvql import ast, errors
from kvql.files import text as texts
from kvql.files.definitions import header
from kvql.files.description import Description
from kvql.files.nulls import with_nulls
from kvql.files.options import Options
from kvql.files.pages import ROW_LENGTH_MAX, Origin, Reject
from kvql.files.positions import Positions
from kvql.files.source import Source
from kvql.files.target import Target
from kvql.files.writes import Statement
from kvql.language.full_names import written_name
from kvql.language.names import KEY
from kvql.node import changed, found
from kvql.parser import Parsed
from kvql.parser.checks import SUBQUERY
from kvql.parser.scripts import STATEMENT_MAX, Reader

_PAIRS: Final = (ast.Put, ast.Upsert, ast.Insert)
_Write = ast.Put | ast.Upsert | ast.Insert


def statements(source: Source, options: Options, target: Target, reject: Reject) -> Iterator[Statement]:
    """Yield the statements. If the script is an export, first give ``target`` the definition of its namespace."""
    with source.open() as file:
        chunks = iter(texts.script(file, options.encoding, has_options=True))
        start = ""
        for chunk in chunks:
            start += chunk
            if "\n" in chunk or len(start) > ROW_LENGTH_MAX:
                break
        if target.exists:
            table = target.found
            exported = _exported(start)
            target.check_secrecy(exported)
            target.note_unused(exported)
            if options.resumes:
                target.resume(header.read(start))
            nulls = table.defaulted & exported.nullable
        else:
            target.plan(header.read(start))
            table = target.planned
            nulls = table.defaulted & table.nullable
        positions = Positions(chain([start], chunks))
        # bytes and quotes take two characters each
        for parsed, origin in _read(positions, STATEMENT_MAX + 2 * (table.large_value_bytes or 0)):
            statement = parsed.statement
            if parsed.error is not None:
                reject(origin, parsed.error)
            elif not isinstance(statement, _PAIRS) or getattr(statement, "namespace", None) or _reads(parsed):
                message = (
                    "an imported script can only contain PUT, UPSERT and INSERT statements that do not name a namespace"
                )
                reject(origin, errors.error(errors.NOT_SUPPORTED, message))
            elif _sets_other_sequence(parsed, target):
                message = "an imported statement can only call setval on a sequence that belongs to its table"
                reject(origin, errors.error(errors.NOT_SUPPORTED, message))
            else:
                if nulls:
                    statement = _with_nulls(statement, nulls, table)
                yield Statement(statement, origin, _keys(statement))


def _exported(start: str) -> Description:
    """Return the description in the first line of a file, for a namespace that exists and so doesn't depend on it."""
    try:
        definition = header.read(start)
    except errors.Error:
        return Description()
    return Description() if definition is None else definition.description


def _with_nulls(statement: _Write, columns: frozenset[str], table: Description) -> _Write:
    def complete(value: Any) -> Any:
        if not isinstance(value, ast.Literal):
            return value
        return changed(value, value=with_nulls(value.value, columns, table.fields))

    if not isinstance(statement, ast.Insert):
        statement = changed(
            statement, pairs=tuple(changed(pair, value=complete(pair.value)) for pair in statement.pairs)
        )
    elif [column.parts for column in statement.columns[:2]] == [column.parts for column in table.pair]:
        statement = changed(statement, rows=tuple(tuple(map(complete, row)) for row in statement.rows))
    return statement


def _read(positions: Positions, most: int) -> Iterator[tuple[Parsed, Origin]]:
    line = 1
    try:
        for parsed in cast("Iterator[Parsed]", Reader(iter(positions), most=most, is_export=True).read(None)):
            line = positions.at(parsed.span.start).line
            yield parsed, Origin(line, parsed.text, {"statement": parsed.text})
    except errors.Error as e:
        if e.sqlstate == errors.TOO_COMPLEX:  # the end of the last statement was not found
            e.message = f"line {line}: {e.message}"
        raise


def _reads(parsed: Parsed) -> bool:
    statement = parsed.statement
    if not isinstance(statement, ast.Insert):
        return False
    has_subquery = SUBQUERY(parsed.text) and found(statement, ast.Select)
    return bool(has_subquery or statement.select or statement.returning)


def _sets_other_sequence(parsed: Parsed, target: Target) -> bool:
    """Return whether an INSERT calls ``setval`` on what may be another table's sequence. PUT and UPSERT can't."""
    # searching the text first spares most statements the walk through their trees
    may_call = isinstance(parsed.statement, ast.Insert) and "setval" in parsed.text.lower()
    calls = found(parsed.statement, ast.Call) if may_call else []
    return any(call.name.lower().endswith("setval") and not _is_on_own_sequence(call, target) for call in calls)


def _is_on_own_sequence(call: ast.Call, target: Target) -> bool:
    argument = call.arguments[0] if call.arguments else None
    if isinstance(argument, ast.Cast) and argument.type.name.lower() == "regclass":
        argument = argument.operand
    match argument:
        case ast.Literal(value=str(text)):
            return _unambiguous_name(text) in target.own_sequences
        case ast.Call(name="pg_get_serial_sequence", arguments=(ast.Literal(value=str(text)), _)):
            return _unambiguous_name(text) == target.name
    return False


def _unambiguous_name(text: str) -> str | None:
    """Return the name that a string means, unless it is invalid or its meaning depends on the dialect."""
    with suppress(errors.Error):
        if (name := written_name(text)) == written_name(text, folds=False):
            return name
    return None


def _keys(statement: _Write) -> list[Any]:
    """Return the keys of a statement that are literals."""
    keys: list[Any]
    if isinstance(statement, ast.Insert):
        names = [column.parts for column in statement.columns] or [(KEY,)]
        keys = [key for row in statement.rows for name, key in zip(names, row, strict=False) if name == (KEY,)]
    else:
        keys = [pair.key for pair in statement.pairs]
    texts = [key.value for key in keys if isinstance(key, ast.Literal)]
    return list(dict.fromkeys(texts)) if getattr(statement, "members", False) else texts
