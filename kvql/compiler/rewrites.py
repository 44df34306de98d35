"""Rewrite constructs of the language as others that mean the same, so that the protocol needs no form for them."""

from __future__ import annotations

from itertools import accumulate, compress, product
from typing import Any, Final

from kvql import ast, errors
from kvql.language.names import sql_name
from kvql.node import changed, found, replaced

_STRICT: Final = {"<": "<", "<=": "<", ">": ">", ">=": ">"}
_EACH: Final[dict[str, type[ast.And | ast.Or]]] = {
    "=": ast.And,
    "IS NOT DISTINCT FROM": ast.And,
    "<>": ast.Or,
    "IS DISTINCT FROM": ast.Or,
}


def without_rows(node: ast.Compare | ast.In | ast.Between | ast.IsTest) -> ast.Expression:
    """Return a comparison of rows, such as ``(a, b) > (1, 2)``, as comparisons of their values."""
    span = node.span
    if isinstance(node, ast.IsTest):
        return ast.And(tuple([changed(node, operand=item) for item in items_of(node.operand)]), span=span)
    if isinstance(node, ast.In):
        either = ast.Or(tuple([ast.Compare("=", node.operand, item, span=span) for item in node.items]), span=span)
        return ast.Not(either, span=span) if node.negated else either
    if isinstance(node, ast.Between):
        low, high = (
            ast.Compare(sign, node.operand, end, span=span) for sign, end in ((">=", node.low), ("<=", node.high))
        )
        both = ast.And((low, high), span=span)
        return ast.Not(both, span=span) if node.negated else both
    left, right, operator = items_of(node.left), items_of(node.right), node.operator
    if len(left) != len(right):
        raise errors.error(errors.SYNTAX, "unequal number of entries in row expressions", span=span)
    pairs = list(zip(left, right, strict=True))
    if operator in _EACH:
        return _EACH[operator](tuple([ast.Compare(operator, a, b, span=span) for a, b in pairs]), span=span)
    if operator not in _STRICT:
        raise errors.error(errors.UNKNOWN_FUNCTION, f"operator {operator} cannot be used to compare rows", span=span)
    out: ast.Expression = ast.Compare(operator, *pairs.pop(), span=span)
    for a, b in reversed(pairs):
        # with >= first, a key or an index can find the start of the rows
        rest = ast.Or((ast.Compare(_STRICT[operator], a, b, span=span), out), span=span)
        out = ast.And((ast.Compare(_STRICT[operator] + "=", a, b, span=span), rest), span=span)
    return out


def is_membership(node: ast.Quantified) -> bool:
    return node.operator == ("<>" if node.every else "=")


def as_row(operator: str, row: ast.Row, select: ast.Select) -> ast.Row | None:
    """Return a subquery for each column of a cursor, as in ``(at, id) > (SELECT at, id FROM t WHERE id = 7)``.

    An index can start at their values. Return None for any other query. The source may be a view with ``random()``,
    which gives another row each time, so only one of the columns may be open.
    """
    source = select.source
    where = select.where
    if operator not in _STRICT or len(select.items) != 2 or len(row.items) != 2:
        return None
    if not isinstance(source, ast.Source) or source.joins or select != ast.Select(select.items, False, source, where):
        return None
    if not isinstance(where, ast.Compare) or where.operator != "=":
        return None
    if select.items[1].expression not in (where.left, where.right):
        return None
    inner = [one for part in (row, source, where) for one in part.walk()]
    if any(isinstance(one, ast.Call | ast.Select | ast.Star) for one in inner):
        return None
    if not all(isinstance(item.expression, ast.Column) and item.alias is None for item in select.items):
        return None
    values = [ast.Subquery(changed(select, items=(item,)), span=select.span) for item in select.items]
    return ast.Row(tuple(values), span=select.span)


def compared_with_rows(operator: str, row: ast.Row, select: ast.Select) -> ast.Select:
    """Return a query that compares a row with each row of another query."""
    from kvql.language.functions import Kind, is_of

    span = row.span
    calls = [one for one in row.walk() if isinstance(one, ast.Call)]
    if operator not in (*_STRICT, "=", "<>") or any(one.over or is_of(one.name, Kind.AGGREGATE) for one in calls):
        message = "this comparison of a row with a subquery is not supported"
        raise errors.error(errors.NOT_SUPPORTED, message, hint="compare each value separately", span=span)
    names = [f"compared_{at}" for at in range(len(row.items))]
    # the union adds no row, but makes the server check the number of columns
    no_rows = ast.Select((ast.Item(ast.Literal(None)),) * len(names), where=ast.Literal(False))
    checked = ast.Select(
        (ast.Item(ast.Star()),), source=ast.Combined(select, (ast.SetStep("UNION", no_rows, all=True),))
    )
    source = ast.Derived(checked, ast.Name("compared_rows"), tuple(map(ast.Name, names)))
    other = ast.Row(tuple([ast.Column(("compared_rows", name)) for name in names]))
    return ast.Select((ast.Item(ast.Compare(operator, row, other, span=span)),), source=source, span=select.span)


def items_of(node: ast.Expression) -> tuple[ast.Expression, ...]:
    """Return the values of a row. Refuse rows inside it: each level would double the length of a comparison."""
    if not isinstance(node, ast.Row):
        return (node,)
    if inner := found(node.items, ast.Row):
        raise errors.error(errors.NOT_SUPPORTED, "a row cannot contain another row", span=inner[0].span)
    return node.items


_SETS_MAX: Final = 4096
_Set = tuple[ast.Expression, ...]


def grouping_sets(group_by: _Set) -> tuple[_Set, list[list[int]]]:
    """Return the expressions of GROUP BY, and their indexes in each grouping set. A plain list has no sets."""
    sets: list[_Set] = [()]
    for group in group_by:
        own = _sets(group)
        _check_sets(len(sets) * len(own), group)
        sets = [before + one for before in sets for one in own]
    if len(sets) == 1 and (sets[0] or not group_by):
        return sets[0], []
    places: dict[ast.Expression, int] = {}
    indexes = [sorted({places.setdefault(one, len(places)) for one in each}) for each in sets]
    return tuple(places), indexes


def _sets(group: ast.Expression) -> list[_Set]:
    if not isinstance(group, ast.Call) or group.name not in ("rollup", "cube", "grouping sets"):
        return [items_of(group)]
    sets: list[_Set] = []
    if group.name == "grouping sets":
        for inner in group.arguments:
            sets += _sets(inner)
            _check_sets(len(sets), group)
        return sets
    units = [items_of(one) for one in group.arguments]
    if group.name == "cube":
        _check_sets(2 ** len(units), group)
        return [sum(compress(units, chosen), ()) for chosen in product((True, False), repeat=len(units))]
    _check_sets(len(units), group)
    return list(accumulate(units, initial=()))[::-1]


def _check_sets(count: int, group: ast.Expression) -> None:
    if count > _SETS_MAX:
        raise errors.error(
            errors.TOO_COMPLEX, f"too many grouping sets in GROUP BY (the limit is {_SETS_MAX:,})", span=group.span
        )


def without_named_windows(select: ast.Select) -> ast.Select:
    """Return a query in which each OVER has its whole window, instead of a name of the clause WINDOW."""
    known: dict[str, ast.Window] = {}

    def completed(window: Any) -> Any:
        if isinstance(window, ast.Select) or window.name is None:
            return window
        named = known.get(window.name.text.lower())
        if named is None:
            raise unknown_window(window.name)
        if window.partition_by or (window.order_by and named.order_by):
            clause = "PARTITION BY" if window.partition_by else "ORDER BY"
            message = f'cannot override {clause} clause of window "{window.name.text}"'
            raise errors.error(errors.WINDOWING, message, span=window.span)
        return changed(named, order_by=window.order_by or named.order_by, frame=window.frame or named.frame)

    for one in select.windows:
        known[one.name.text.lower()] = completed(one.window)
    kinds: Any = (ast.Window, ast.Select)
    clauses = {
        name: replaced(getattr(select, name), kinds, completed)
        for name in ("items", "order_by", "distinct_on", "qualify")
    }
    made: ast.Select = changed(select, windows=(), **clauses)
    return made


def unknown_window(name: ast.Name) -> errors.Error:
    hint = f"define it before ORDER BY: WINDOW {sql_name(name.text)} AS (PARTITION BY …)"
    return errors.error(errors.NO_SUCH_OBJECT, f'window "{name.text}" does not exist', hint=hint, span=name.span)
