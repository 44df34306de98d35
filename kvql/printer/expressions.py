"""Write syntax trees of expressions as text, with brackets only where the precedence of operators needs them."""

from __future__ import annotations

import enum
from datetime import datetime, timedelta
from decimal import Decimal
from typing import Final, assert_never

from kvql import ast
from kvql.ast.subscripts import follows_slice
from kvql.language.names import NORMAL_FORMS
from kvql.printer import words
from kvql.values.json_text import item_text


class Level(enum.IntEnum):
    """The precedence of operators, from OR (lowest) to constants (highest). The grammar has a rule for each level."""

    EXPR = 0
    OR = 1
    AND = 2
    NOT = 3
    IS = 4
    COMPARE = 5
    MATCH = 6
    CONCAT = 7
    ADD = 8
    MULTIPLY = 9
    POWER = 10
    ZONE = 11
    UNARY = 12
    POSTFIX = 13
    PRIMARY = 14


_MATCHES: Final = frozenset({"~", "~*", "!~", "!~*", "^="})
_CHAINS: Final = {
    **dict.fromkeys(ast.OPERATORS, Level.CONCAT),
    "^": Level.POWER,
    "+": Level.ADD,
    "-": Level.ADD,
    "*": Level.MULTIPLY,
    "/": Level.MULTIPLY,
    "%": Level.MULTIPLY,
}


def precedence(operator: str) -> Level:
    """Return the level of an operator of ``ast.Chain``."""
    return _CHAINS[operator]


def expression(node: ast.Expression, at_least: Level = Level.EXPR) -> str:
    """Return the text of an expression, in brackets if its precedence is lower than ``at_least``."""
    level, text = _print(node)
    return text if level >= at_least else f"({text})"


def expressions(nodes: tuple[ast.Expression, ...]) -> str:
    return ", ".join(expression(n) for n in nodes)


def _print(node: ast.Expression) -> tuple[Level, str]:
    match node:
        case ast.Literal():
            text = words.constant(node.value)
            return Level.UNARY if text[0] == "-" else Level.PRIMARY, text
        case ast.Param():
            return Level.PRIMARY, words.param(node)
        case ast.Column(parts=parts):
            return Level.POSTFIX, words.column(parts)
        case ast.Star(qualifier=qualifier, excluded=excluded):
            star = "*" if qualifier is None else f"{words.column((qualifier, *node.path))}.*"
            names = ", ".join([words.name(one.text) for one in excluded])
            return Level.PRIMARY, f"{star} EXCLUDE ({names})" if excluded else star
        case ast.JsonObject() | ast.JsonArray():
            return Level.PRIMARY, json(node)
        case ast.Array(items=items, word=word):
            return Level.PRIMARY, f"{word or 'ARRAY'}[{', '.join(map(expression, items))}]"
        case ast.Or(terms=terms):
            return Level.OR, " OR ".join(expression(t, Level.AND) for t in terms)
        case ast.And(terms=terms):
            return Level.AND, " AND ".join(expression(t, Level.NOT) for t in terms)
        case ast.Not(operand=operand):
            return Level.NOT, f"NOT {expression(operand, Level.NOT)}"
        case ast.IsTest() | ast.Compare() | ast.Like() | ast.Between() | ast.In():
            return _predicate(node)
        case ast.Chain(first=first, rest=rest):
            level = _CHAINS[rest[0][0]]
            inner = Level(level + 1)
            return level, expression(first, inner) + "".join(f" {op} {expression(e, inner)}" for op, e in rest)
        case ast.Sign(operator=operator, operand=operand):
            text = expression(operand, Level.UNARY)
            return Level.UNARY, f"{operator} {text}" if text[0] in "+-" else f"{operator}{text}"
        case ast.TryCast(operand=operand, type=type_name):
            return Level.POSTFIX, f"TRY_CAST({expression(operand)} AS {type_text(type_name)})"
        case ast.Cast(operand=operand, type=type_name):
            if type_name.begins_with_type():  # after ::, the dot would begin a field
                return Level.POSTFIX, f"CAST({expression(operand)} AS {type_text(type_name)})"
            return Level.POSTFIX, f"{_base(operand)}::{type_text(type_name)}"
        case ast.Index(operand=ast.Column(parts=(word,)), index=index) if word.upper() == "ARRAY":
            return Level.POSTFIX, f'"{word}"[{expression(index)}]'
        case ast.Index(operand=operand, index=index):
            whole = expression(operand) if follows_slice(node) else _subscripted(operand)
            return Level.POSTFIX, f"{whole}[{expression(index)}]"
        case ast.Field(operand=operand, name=name):
            return Level.POSTFIX, f"{_base(operand)}.{words.name(name)}"
        case ast.Each(steps=steps):
            # without brackets, a final .* would mean the columns of a row
            ends_with_members = isinstance(steps[-1], ast.EachMember) if steps else node.of_object
            return Level.POSTFIX, f"({wild_path(node)})" if ends_with_members else wild_path(node)
        case ast.Call():
            return _keyword_call(node) or (Level.PRIMARY, _call(node))
        case ast.Case():
            return Level.PRIMARY, _case(node)
        case ast.Subquery(select=select):
            return Level.PRIMARY, _inside(select)
        case ast.Exists(select=select):
            return Level.PRIMARY, f"EXISTS {_inside(select)}"
        case ast.ArraySubquery(select=select):
            return Level.PRIMARY, f"ARRAY{_inside(select)}"
        case ast.Quantified(operator=operator, left=left, right=right, every=every):
            level = Level.MATCH if operator in _MATCHES or operator.endswith("LIKE") else Level.COMPARE
            return (
                level,
                f"{expression(left, Level(level + 1))} {operator} {'ALL' if every else 'ANY'} {_inside(right)}",
            )
        case ast.Row(items=items):
            return Level.PRIMARY, f"({expressions(items)})"
        case _:
            assert_never(node)


def wild_path(node: ast.Each) -> str:
    return _subscripted(node.operand) + (".*" if node.of_object else "[*]") + "".join(map(_each_step, node.steps))


def _each_step(step: str | ast.EachMember | ast.Expression) -> str:
    if isinstance(step, ast.EachMember):
        return ".*"
    return f".{words.name(step)}" if isinstance(step, str) else f"[{expression(step)}]"


def _inside(node: ast.Select | ast.Expression) -> str:
    """Return the text of a query or an expression in brackets."""
    from kvql.printer.queries import select

    return f"({select(node) if isinstance(node, ast.Select) else expression(node)})"


def _base(node: ast.Expression) -> str:
    """Return the text of the operand before ``::``, ``[`` or ``.``. A number needs brackets, as in ``(5).a``."""
    text = expression(node, Level.POSTFIX)
    if isinstance(node, ast.Each):
        return f"({text})"
    numeric = isinstance(node, ast.Literal) and isinstance(node.value, int | float | Decimal | timedelta)
    return f"({text})" if numeric and text[0] not in "(TF" else text


def _has_subscript(node: ast.Expression) -> bool:
    """Return whether an operand ends with subscripts that are not slices. A slice after them needs no brackets."""
    if not isinstance(node, ast.Index):
        return False
    return not follows_slice(node)


def _subscripted(node: ast.Expression) -> str:
    """Return the text of the operand before ``[``. PostgreSQL needs brackets around all but a name and its parts."""
    is_bare = isinstance(node, ast.Column | ast.Index | ast.Field | ast.Param | ast.Subquery)
    is_bare |= isinstance(node, ast.Literal) and isinstance(node.value, words.Verbatim)
    return expression(node) if is_bare else f"({expression(node)})"


def _predicate(node: ast.IsTest | ast.Compare | ast.Like | ast.Between | ast.In) -> tuple[Level, str]:
    match node:
        case ast.IsTest(operand=operand, kind=kind, negated=negated):
            return Level.IS, f"{expression(operand, Level.IS)} IS {'NOT ' if negated else ''}{kind.value}"
        case ast.Compare(operator=operator, left=left, right=right):
            if operator.startswith("IS"):
                return Level.IS, f"{expression(left, Level.IS)} {operator} {expression(right, Level.COMPARE)}"
            if operator in _MATCHES:  # in PostgreSQL, these have the precedence of ||
                return Level.MATCH, f"{expression(left, Level.CONCAT)} {operator} {expression(right, Level.ADD)}"
            return Level.COMPARE, f"{expression(left, Level.MATCH)} {operator} {expression(right, Level.MATCH)}"
    operand_text = expression(node.operand, Level.CONCAT) + (" NOT" if node.negated else "")
    match node:
        case ast.Like(pattern=pattern, escape=escape, insensitive=insensitive):
            operator = "ILIKE" if insensitive else "LIKE"
            text = f"{operand_text} {operator} {expression(pattern, Level.CONCAT)}"
            return Level.MATCH, text if escape is None else f"{text} ESCAPE {expression(escape, Level.CONCAT)}"
        case ast.Between(low=low, high=high):
            limits = f"{expression(low, Level.CONCAT)} AND {expression(high, Level.CONCAT)}"
            return Level.MATCH, f"{operand_text} BETWEEN {limits}"
        case ast.In(items=items, select=select):
            return Level.MATCH, f"{operand_text} IN {_inside(select) if select else f'({expressions(items)})'}"
        case _:
            assert_never(node)


def type_text(node: ast.TypeName) -> str:
    item, bracket, rest = node.name.partition("[")
    return item + (f"({', '.join(map(str, node.arguments))})" if node.arguments else "") + bracket + rest


def _call(node: ast.Call) -> str:
    inner = ("DISTINCT " if node.distinct else "") + expressions(node.arguments)
    if node.within_group:
        text = f"{node.name}({inner}) WITHIN GROUP ({order_by(node.order_by)})"
    else:
        text = f"{node.name}({inner}{' ' if node.order_by else ''}{order_by(node.order_by)})"
    if node.filter is not None:
        text += f" FILTER (WHERE {expression(node.filter)})"
    if node.over is None:
        return text
    if node.over.name is not None and node.over == ast.Window(node.over.name):
        return f"{text} OVER {words.name(node.over.name.text)}"
    return f"{text} OVER {window(node.over)}"


def _keyword_call(node: ast.Call) -> tuple[Level, str] | None:
    """Return the text of a call that SQL writes with keywords, such as ``extract(year FROM t)``, or else None."""
    if node.distinct or node.filter or node.order_by or node.over or isinstance(node.name, words.Verbatim):
        return None
    match node.name, node.arguments:
        case "extract", (ast.Literal(value=str(field)), time) if field.islower() and words.column((field,)) == field:
            return Level.PRIMARY, f"extract({field} FROM {expression(time)})"
        case "->", (left, right):
            return Level.CONCAT, f"{expression(left, Level.CONCAT)} -> {expression(right, Level.ADD)}"
        case "array_slice", (array, low, high):
            is_bare = isinstance(array, ast.Column) and array.parts[0].upper() != "ARRAY"
            whole = (
                expression(array)
                if is_bare or _has_subscript(array) or follows_slice(node)
                else f"({expression(array)})"
            )
            return Level.POSTFIX, f"{whole}[{expression(low)} : {expression(high)}]"
        case "~", (operand,):
            return Level.CONCAT, f"~ {expression(operand, Level.UNARY)}"  # its precedence in PostgreSQL
        case "=>", (ast.Literal(value=str(name)), value):
            return Level.EXPR, f"{name} => {expression(value)}"
        case "normalize", (text, ast.Literal(value=str(form))) if form in NORMAL_FORMS:
            return Level.PRIMARY, f"normalize({expression(text)}, {form})"
        case "normalize", (text, ast.Column(parts=(word,))) if word.upper() in NORMAL_FORMS:
            return Level.PRIMARY, f'normalize({expression(text)}, "{word}")'
        case "grouping sets", sets:
            return Level.PRIMARY, f"GROUPING SETS ({expressions(sets)})"
        case "position", (part, text):
            return Level.PRIMARY, f"position({expression(part, Level.CONCAT)} IN {expression(text, Level.CONCAT)})"
        case "timezone", (zone, time):
            return Level.ZONE, f"{expression(time, Level.ZONE)} AT TIME ZONE {expression(zone, Level.UNARY)}"
    return None


def order_by(orders: tuple[ast.Order, ...]) -> str:
    """Return the clause ORDER BY, or an empty text if there is no order."""
    return "ORDER BY " + ", ".join(map(_order, orders)) if orders else ""


def _order(node: ast.Order) -> str:
    text = expression(node.expression) + (" DESC" if node.descending else "")
    return text if node.nulls_first is None else f"{text} NULLS {'FIRST' if node.nulls_first else 'LAST'}"


def window(node: ast.Window) -> str:
    """Return the definition of a window, in brackets."""
    frame = node.frame
    parts = [
        words.name(node.name.text, "PARTITION", "ORDER", "ROWS", "RANGE", "GROUPS") if node.name else "",
        f"PARTITION BY {expressions(node.partition_by)}" if node.partition_by else "",
        order_by(node.order_by),
        f"{frame.unit} BETWEEN {_frame_end(frame.start)} AND {_frame_end(frame.end)}" if frame else "",
        f"EXCLUDE {frame.exclude}" if frame and frame.exclude else "",
    ]
    return f"({' '.join(filter(None, parts))})"


def _frame_end(node: ast.FrameEnd) -> str:
    if node.offset is None:
        return node.kind if node.kind == "CURRENT ROW" else f"UNBOUNDED {node.kind}"
    # brackets keep a field called ``current`` or ``unbounded`` from being read as a keyword
    return f"{expression(node.offset, Level.PRIMARY)} {node.kind}"


def _case(node: ast.Case) -> str:
    parts = ["CASE"]
    if node.operand is not None:
        parts.append(expression(node.operand))
    parts += [f"WHEN {expression(condition)} THEN {expression(result)}" for condition, result in node.whens]
    if node.otherwise is not None:
        parts.append(f"ELSE {expression(node.otherwise)}")
    return " ".join([*parts, "END"])


def _member(name: str) -> str:
    return name if isinstance(name, words.Verbatim) else item_text(name)


def json(node: ast.Expression) -> str:
    """Return the text of a JSON value that contains parameters or expressions."""
    match node:
        case ast.JsonObject(members=members):
            return "{" + ", ".join(f"{_member(name)}: {json(value)}" for name, value in members) + "}"
        case ast.JsonArray(items=items):
            return "[" + ", ".join(json(item) for item in items) + "]"
        case ast.Literal(value=value) if not isinstance(value, float | bytes | datetime | timedelta | words.Verbatim):
            return item_text(value)
        case ast.Param() | ast.Subquery():
            return expression(node)
    return f"({expression(node)})"
