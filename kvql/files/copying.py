"""Turn ``COPY table FROM 'file'`` into the options of an IMPORT.

As in PostgreSQL, the table must exist, cells go to columns by their positions, and one bad row undoes all.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from kvql import ast, errors
from kvql.files import formats
from kvql.files.option_aliases import canonical
from kvql.files.options import ALIGNED, CSV_CELLS, TEXT_CELLS, Options, Placement
from kvql.files.source import Source
from kvql.language.names import KEY, listed, short
from kvql.node import changed
from kvql.values import Json

_EXPORTED: Final = re.compile(rb"key[,;\t|]").match
_WITH_POSITIONS: Final = (formats.CSV, formats.TSV, formats.XLSX)


def with_object(option: ast.Option) -> ast.Option:
    """Unpack a setting for single columns. COPY has no syntax for objects, so they are written as strings."""
    match option:
        case ast.Option(ast.Name("types" | "null" | "decimal" | "date_format"), ast.Literal(str(text))):
            with suppress(errors.Error):
                if text.startswith('{"'):
                    return option.replace(value=ast.Literal(Json.parse(text), span=option.value.span))
    return option


def as_import(statement: ast.Import) -> ast.Import:
    """Return the statement with the options as IMPORT spells them."""
    given = [with_object(option) for option in canonical(statement.options)]
    if not any(one.name.text in ("strict", "ignore_errors") for one in given):
        given.append(ast.Option(ast.Name("strict"), ast.Literal(True)))
    translated: ast.Import = changed(statement, options=tuple(given))
    return translated


def _format_word(statement: ast.Import) -> str:
    return statement.format.text.lower() if statement.format else ""


def with_known_format(statement: ast.Import) -> ast.Import:
    """Return the statement with a format that IMPORT knows. The text format has the options of TSV."""
    if _format_word(statement) != TEXT_CELLS:
        return statement
    known: ast.Import = changed(statement, format=ast.Name(formats.TSV))
    return known


def with_cells(chosen: Options, statement: ast.Import, form: str, source: Source) -> Options:
    """Return the options that read the cells as PostgreSQL does, if the statement names one of its formats."""
    word = _format_word(statement)
    is_ours = form not in (formats.CSV, formats.TSV) or chosen.delimiter == ALIGNED
    # EXPORT protects its texts against spreadsheets, and ends its lines with CRLF. COPY TO does neither.
    is_chosen = any(one.name.text == "escape_formulas" for one in statement.options)
    head = source.head()
    if not is_chosen and b"\n" in head and not head.partition(b"\n")[0].endswith(b"\r"):
        chosen = replace(chosen, escape_formulas=False)
    if is_ours or not (word == TEXT_CELLS or (word == CSV_CELLS and chosen.placement)):
        return chosen
    if word == TEXT_CELLS and (chosen.quote is not None or chosen.escape is not None):
        raise errors.error(errors.NOT_SUPPORTED, "COPY quote and escape are available only in CSV mode")
    unescapes = is_chosen or _EXPORTED(head)
    return replace(chosen, cells=word, escape_formulas=chosen.escape_formulas and bool(unescapes))


def placed(chosen: Options, statement: ast.Import, form: str, declared: Sequence[str]) -> Options:
    """Return the options that put the cells into the columns of the table, and that leave out no line by a guess."""
    if statement.columns and form not in _WITH_POSITIONS:
        message = f"a column list cannot be used with the {form} format"
        hint = "use INSERT INTO table (columns) SELECT … FROM 'file'"
        raise errors.error(errors.NOT_SUPPORTED, message, hint=hint, span=statement.columns[0].span)
    names = [_declared_name(column, declared) for column in statement.columns]
    for at, name in enumerate(names):
        if name in names[:at]:
            message = f"column {short(name)} specified more than once"
            raise errors.error(errors.DUPLICATE_COLUMN, message, span=statement.columns[at].span)
    if not (names or declared):
        return chosen
    return replace(
        chosen,
        placement=Placement(tuple(names or declared), is_listed=bool(names)),
        skip=chosen.skip or 0,
        comment=chosen.comment or "",
        row_names=bool(chosen.row_names),
        totals=chosen.totals is not False,
    )


def _declared_name(column: ast.Name, declared: Sequence[str]) -> str:
    if not declared or column.text in declared:
        return column.text
    for name in (*declared, KEY):
        if name.lower() == column.text.lower():
            return name
    hint = f"the columns are {listed(declared)}"
    message = f"column {short(column.text)} does not exist"
    raise errors.error(errors.UNKNOWN_COLUMN, message, hint=hint, span=column.span)
