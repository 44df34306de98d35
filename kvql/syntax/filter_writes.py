"""Check that the rows that a write stores still match a filter's condition, like WITH CHECK in row-level security.

Only the syntax trees are known, so the checks are cautious. Each column or field is reduced to its path within the
pair: ``tenant``, ``o.tenant`` and ``value['tenant']`` all become ``("value", "tenant")``. An assignment can affect the
condition if one of their paths is a prefix of the other.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from kvql import ast
from kvql.language.names import KEY, RESERVED, VALUE
from kvql.node import Node
from kvql.syntax.filter_names import Path, folded, spellings


def assigned_filter_column(update: ast.Update, condition: ast.Expression, table: ast.Source) -> ast.Expression | None:
    """Return the first target of an UPDATE on which the condition may depend, or None."""
    for assignment in update.assignments:
        # With FOR, the target begins with the loop variable, which stands for the items of the array.
        targets = [assignment.target] if assignment.loop is None else [assignment.target, assignment.loop.array]
        for target in targets:
            if _overlap(target, condition, table):
                return target
    return None


def inserts_only_matching_rows(insert: ast.Insert, condition: ast.Expression, table: ast.Source) -> bool:
    """Return whether the condition consists of ``column = constant`` terms, and each new row has those constants."""
    if not insert.rows or insert.overriding:
        return False
    terms = condition.terms if isinstance(condition, ast.And) else (condition,)
    return all(_is_satisfied(term, insert, table) for term in terms)


def _is_satisfied(term: ast.Expression, insert: ast.Insert, table: ast.Source) -> bool:
    match term:
        case ast.Compare("=", ast.Column() as column, ast.Literal() | ast.Param() as constant):
            if [one for one in insert.columns if _overlap(one, column, table)] != [column]:
                return False
            position = insert.columns.index(column)
            return all(row[position : position + 1] == (constant,) for row in insert.rows)
    return False


def _overlap(first: ast.Expression, second: ast.Expression, table: ast.Source) -> bool:
    others = set(_paths(second, table))
    return any(one[: len(other)] == other[: len(one)] for one in _paths(first, table) for other in others)


def _paths(node: Any, table: ast.Source) -> Iterator[Path]:
    """Yield every path in the table's pairs that the names in an expression may refer to."""
    if (written := _written_path(node)) is not None:
        yield _path_in_pair(written)
        aliases = [(table.alias.text.lower(),)] if table.alias else []
        for qualifier in (*spellings(table.namespace), *aliases):
            if written[: len(qualifier)] == qualifier:
                yield _path_in_pair(written[len(qualifier) :])
    elif type(node) is tuple:
        for item in node:
            yield from _paths(item, table)
    elif isinstance(node, Node):
        for name in node._fields:
            yield from _paths(getattr(node, name), table)


def _written_path(node: Any) -> Path | None:
    """Return the parts of a column name, followed by any constant field names. Return None for other nodes."""
    match node:
        case ast.Column(parts):
            return folded(parts)
        case ast.Star(qualifier=str(qualifier)):
            return folded(tuple(qualifier.split(".")))
        case (
            ast.Field(operand, name)
            | ast.Index(operand, ast.Literal(str(name)))
            | ast.Chain(operand, (("->" | "->>", ast.Literal(str(name))),))
        ) if name.isidentifier():  # any other string may be an array position or a JSON path
            parent = _written_path(operand)
            return None if parent is None else (*parent, name.lower())
    return None


def _path_in_pair(parts: Path) -> Path:
    if parts[:2] in ((KEY, VALUE), (KEY, KEY)):  # these name the pair even if a column is called key or value
        return parts[1:]
    if not parts or parts[0] in RESERVED:
        return parts
    return (VALUE, *parts)
