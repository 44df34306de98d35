"""Reject statements whose results can't be shown in the ``json`` and ``jsonl`` formats."""

from __future__ import annotations

from collections.abc import Collection

from kvql import ast, errors
from kvql.errors import Error
from kvql.files.writers.objects import free_name


def refusal(statement: ast.Statement) -> Error | None:
    """Return an error if a statement returns two columns of the same name: a JSON object cannot have both.

    Return None otherwise. The columns of ``SELECT *`` are not known before the statement runs. The writer adds a
    number to such names.
    """
    match statement:
        case ast.Select(items=items):
            pass
        case ast.Insert(returning=items) | ast.Update(returning=items) | ast.Delete(returning=items):
            pass
        case _:
            return None
    if len(items) < 2:
        return None
    from kvql.compiler.operands import column_name

    seen: set[str] = set()
    for item in items:
        name = column_name(item)
        if name in seen and not isinstance(item.expression, ast.Star):
            return errors.error(
                errors.DUPLICATE_COLUMN,
                f"column {name} specified more than once, but JSON output requires unique names",
                hint=f"give the column an alias, such as AS {_alias(item.expression, name, seen)}",
                span=item.span,
            )
        seen.add(name)
    return None


def _alias(node: ast.Expression, name: str, taken: Collection[str]) -> str:
    """Return a new name for a column that has the same name as an earlier one.

    For example, ``NEW.value`` becomes ``new_value``.
    """
    if isinstance(node, ast.Column):
        name = "_".join([*[part.lower() for part in node.parts[:-1]], node.parts[-1]])
    name = name if name.isidentifier() else "column"
    return free_name(name, taken) if name in taken else name
