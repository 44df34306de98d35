"""Recognise habits from other databases in a query on a file.

Such a query often runs in KVQL too, but means something else. It keeps its result, and gets a notice.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Final

from kvql import ast
from kvql.files.reading import DataFile
from kvql.files.used_columns import column_paths
from kvql.language.names import short, sql_path
from kvql.node import found
from kvql.result import Notice
from kvql.values import quote

_SECOND_ITEM: Final = Notice(
    "subscripts start at 0, so [1] is the second item", "use [0] for the first item, or -> 1 for the second"
)
_RATIO_OF_COUNTS: Final = Notice(
    "counts are integers, so dividing one by another drops the fraction",
    "to keep the fraction, add ::numeric after the second count; to drop it, use div(a, b) instead of a / b",
)
_COUNTS: Final = ("count", "count_if", "countif")
_WORD_PATTERN: Final = re.compile(r"%?[a-z][a-z ]{2,}%?")


def habit_notices(statement: ast.Statement, files: Sequence[DataFile], used: set[str]) -> Iterator[Notice]:
    """Yield the notices for a statement that uses these columns of a source's files."""
    if _may_count_from_one(statement, used):
        yield _SECOND_ITEM
    if any(map(_divides_counts, found(statement, ast.Chain))):
        yield _RATIO_OF_COUNTS
    for name in sorted(used & {name for file in files for name in file.partly_empty}):
        if _overlooks_empty_strings(statement, name):
            message = f'column {short(name)} contains empty strings (""), which are not NULL'
            yield Notice(message, f"to treat them as NULL, write nullif({sql_path([name])}, '')")
    for like in found(statement, ast.Like):
        match like:
            case ast.Like(operand, ast.Literal(str(pattern)), escape=None, insensitive=False):
                if any(_is_column(operand, name) and _misses_capitals(pattern, files[0], name) for name in used):
                    message = f"LIKE is case-sensitive, so {quote(pattern)} misses some values with capital letters"
                    yield Notice(message, "to ignore case, use ILIKE")


def _is_column(node: ast.Expression, name: str) -> bool:
    return isinstance(node, ast.Column) and column_paths(node)[0][-1] == name.lower()


def _may_count_from_one(statement: ast.Statement, columns: set[str]) -> bool:
    """Return whether a statement reads item [1] of a file's arrays, but never item [0]."""
    names = {column.lower() for column in columns}
    positions = []
    for subscript in found(statement, ast.Index):
        match subscript:
            case ast.Index(ast.Column() as array, ast.Literal(position)) if names & set(column_paths(array)[0]):
                positions.append(position)
    return 1 in positions and 0 not in positions


def _divides_counts(chain: ast.Chain) -> bool:
    """Return whether an expression starts like ``count(x) / count(*)`` or ``100 * count(x) / count(*)``."""
    has_count = False
    for operator, operand in (("*", chain.first), *chain.rest):
        if isinstance(operand, ast.Subquery) and isinstance(operand.select, ast.Select) and operand.select.items:
            operand = operand.select.items[0].expression
        if isinstance(operand, ast.Call) and operand.name == "nullif" and operand.arguments:
            operand = operand.arguments[0]
        if isinstance(operand, ast.Call) and operand.name in _COUNTS:
            if has_count and operator == "/":
                return True
            has_count = True
        elif not (isinstance(operand, ast.Literal) and type(operand.value) is int):
            break
    return False


def _overlooks_empty_strings(statement: ast.Statement, name: str) -> bool:
    """Return whether a statement looks for the NULLs in a column, but never for its empty strings."""
    tests_null = False
    for node in statement.walk():
        match node:
            case ast.Compare(_, operand, ast.Literal("")) | ast.Call(_, (operand, ast.Literal(""))):
                if any(_is_column(column, name) for column in found(operand, ast.Column)):
                    return False
            case ast.IsTest(operand, ast.TestKind.NULL) | ast.Call("count" | "coalesce" | "ifnull", (operand, *_)):
                tests_null |= _is_column(operand, name)
    return tests_null


def _misses_capitals(pattern: str, file: DataFile, name: str) -> bool:
    """Return whether a search for a lower-case word would find more in SQLite, whose LIKE ignores case.

    Only the first piece is checked, so that a large file isn't read again.
    """
    if not (_WORD_PATTERN.fullmatch(pattern) and file.pieces and name in file.names):
        return False
    matches = re.compile(pattern.replace("%", ".*"), re.DOTALL).fullmatch
    strings = {value for value in file.pieces[0].values(name) if isinstance(value, str)}
    return any(matches(string.lower()) and not matches(string) for string in strings)
