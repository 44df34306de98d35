"""The builders that take the place of the usual ones in a text under PostgreSQL's rules."""

from __future__ import annotations

import re
from functools import partial
from typing import Any, Final

from kvql import ast, errors
from kvql.language.full_names import DATABASE, PUBLIC, TEMPORARY, InPublic
from kvql.node import changed, replaced
from kvql.parser import build
from kvql.parser.build import Builder, expressions, literals, queries, sessions
from kvql.span import Span

_LAST_NUMBER: Final = r"(?<!\S)[-+]?[0-9.]+\s*$"
_INTERVAL_FIELDS: Final = ("year", "month", "day", "hour", "minute", "second")


def _lower(word: str) -> str:
    """Fold a name as PostgreSQL does: only the letters of ASCII."""
    return word.lower() if word.isascii() else "".join([c.lower() if c.isascii() else c for c in word])


def _folded(usual: Builder, word: str, *, span: Span) -> Any:
    return usual(_lower(word), span=span)


def _word_or_parameter(usual: Builder, word: str, *, span: Span) -> Any:
    return (literals.param if re.fullmatch(r"\$[0-9]+", word) else usual)(word, span=span)


def qualified_name(token: str, *, span: Span) -> ast.Name:
    pieces = token.split('"')
    pieces[::2] = map(_lower, pieces[::2])
    return literals.qualified_name('"'.join(pieces), span=span)


def postfix(operand: ast.Expression, steps: list[expressions.Step], *, span: Span) -> ast.Expression:
    """Read ``public.orders.total`` as ``orders.total``, also after the name of the database."""
    has_four_parts = [step[0] for step in steps[:3]] == [".", ".", "."]
    if has_four_parts and operand == ast.Column((DATABASE,)) and steps[0][1] in (*expressions.SCHEMAS, TEMPORARY):
        operand, steps = ast.Column((steps[0][1],)), steps[1:]
    if _is_schema(operand, 1) and [step[0] for step in steps[:2]] == [".", "."]:
        table = InPublic(steps[0][1]) if operand == ast.Column((PUBLIC,)) else steps[0][1]
        operand, steps = ast.Column((table,)), steps[1:]
    return expressions.postfix(operand, steps, span=span)


def namespace_star(qualifier: Any, excluded: tuple[ast.Name, ...], *, span: Span) -> ast.Item:
    own = ast.Column(qualifier.parts[1:]) if _is_schema(qualifier, 2) else qualifier
    return queries.namespace_star(own, excluded, span=span)


def _is_schema(node: ast.Expression, parts: int) -> bool:
    return type(node) is ast.Column and len(node.parts) == parts and node.parts[0] in expressions.SCHEMAS


def other_chain(first: ast.Expression, rest: list[Any], *, span: Span) -> ast.Expression:
    """Make ``->`` a call: unlike a subscript, it counts from 0 and gives JSON."""
    if "->" not in rest[::2]:
        return expressions.other_chain(first, rest, span=span)
    for operator, operand in zip(rest[::2], rest[1::2], strict=True):
        if operator == "->":
            first = ast.Call(operator, (first, operand), span=span)
        else:
            first = expressions.other_chain(first, [operator, operand], span=span)
    return first


def select_into(
    distinct: Any,
    items: tuple[ast.Item, ...],
    new_table: ast.Name,
    source: ast.FromItem | None,
    where: ast.Expression | None,
    group: tuple[ast.Expression, ...],
    having: ast.Expression | None,
    windows: tuple[ast.NamedWindow, ...],
    *,
    span: Span,
) -> tuple[ast.Name, ast.Select]:
    return new_table, queries.simple_select(distinct, items, source, where, group, having, windows, None, span=span)


def table_of_query(
    query: tuple[ast.Name, ast.Select], order: tuple[ast.Order, ...], limits: Any, *, span: Span
) -> ast.CreateNamespace:
    """Read ``SELECT … INTO t`` as ``CREATE TABLE t AS SELECT …``."""
    name, select = query
    return ast.CreateNamespace(name, table=True, select=queries.ordered(select, order, limits, span=span), span=span)


def array(word: str, items: tuple[ast.Expression, ...], *, span: Span) -> ast.Array:
    return ast.Array(items, span=span)


def array_of(item: ast.TypeName, word: str, *, span: Span) -> ast.TypeName:
    return expressions.type_array(item, span=span)


def counted_interval(count: str, unit: str, *, span: Span) -> ast.Cast:
    return interval_in(f"'{count}'", unit, span=span)


def interval_in(string: str, unit: str, digits: str = "", *, span: Span) -> ast.Cast:
    """Read ``INTERVAL '36' HOUR`` as a cast, because a constant would count 24 hours as a day."""
    literals.interval_in(string, unit, span=span)  # for its error
    if unit.lower() in ("year", "month", "day", "hour", "minute"):  # such an interval has no smaller fields
        string = re.sub(
            r"^('[-+ ]*[0-9]*)\.[0-9]*'$", lambda found: found[1] + ("'" if found[1][-1].isdigit() else "0'"), string
        )
    cast = literals.typed_text("interval", f"{string[:-1]} {unit.lower()}'", span=span)
    return changed(cast, type=changed(cast.type, arguments=(int(digits),))) if digits else cast


def labelled(expression: ast.Expression, label: ast.Name, *, span: Span) -> ast.Item:
    """Make an item with a name without AS. In ``x::interval hour``, that word also cuts the value, as in PostgreSQL."""
    is_bare = label.span is not None and label.span.end - label.span.start == len(label.text)
    whole = expression.span
    if is_bare and label.text in _INTERVAL_FIELDS and whole is not None and whole.start == span.start:
        last = queries.last_type(expression, whole.end)
        if last == ast.TypeName("interval") and last.span and last.span.end - last.span.start == len(last.name):
            expression = replaced(
                expression, ast.Cast, lambda cast: _cut(cast, label.text) if cast.type is last else cast
            )
    return queries.labelled(expression, label, span=span)


def _cut(cast: ast.Cast, field: str) -> ast.Expression:
    """Return a cast to an interval whose smallest field is ``field``. A last number without a unit has that one."""
    operand = cast.operand
    if isinstance(operand, ast.Literal) and type(operand.value) is str:
        unit = field if re.search(_LAST_NUMBER, operand.value) else ""
        # the constant always differs from its text, so that no similar statement puts its own text in that place
        cast = changed(cast, operand=ast.Literal(f"{operand.value} {unit}"))
    if field == "second":  # it keeps its fraction
        return cast
    return ast.Call("date_trunc", (ast.Literal(field), cast), span=cast.span)


def zoned_timestamp(zone: bool, string: str, *, span: Span) -> ast.Cast:
    return literals.typed_text("timestamptz" if zone else "timestamp", string, span=span)


_ESCAPE: Final = re.compile(
    rb"''|\\(?:([0-7]{1,3})|x([0-9A-Fa-f]{1,2})|(u[0-9A-Fa-f]{4}|U[0-9A-Fa-f]{8})|(.))", re.DOTALL
)
_LETTERS: Final = {b"b": b"\b", b"f": b"\f", b"n": b"\n", b"r": b"\r", b"t": b"\t"}


def _unescaped(m: re.Match[bytes]) -> bytes:
    if m[1] or m[2]:
        return bytes([int(m[1], 8) & 255 if m[1] else int(m[2], 16)])
    if m[3]:
        return chr(int(m[3][1:], 16)).encode(errors="surrogatepass")
    if m[4] in (b"u", b"U"):
        raise ValueError
    return _LETTERS.get(m[4], m[4] or b"'")


def escaped_text(token: str, *, span: Span) -> ast.Literal:
    r"""Read ``E'…'``, in which ``\303`` and ``\xc3`` are bytes of UTF-8."""
    if token[0] in "nN":  # its type is character, whose last spaces do not count
        return literals.text(token[1:-1].rstrip(" ") + "'", span=span)
    if token[0] not in "eE":
        return literals.escaped_text(token, span=span)
    try:
        text = _ESCAPE.sub(_unescaped, token[2:-1].encode()).decode(errors="surrogatepass")
        return ast.Literal(text.encode("utf-16", "surrogatepass").decode("utf-16"), span=span)
    except ValueError:
        raise errors.error(
            errors.INVALID, "the escape sequences in the string do not form valid UTF-8", span=span
        ) from None


_OUTSIDE: Final = re.compile(
    r"""(?<!\w)[eE]'(?:[^'\\]++|\\.|''|(?!))*+'?|'[^']*+'?|"[^"]*+"?|--[^\n]*+|(\$(?:[^\W\d]\w*+)?\$).*?(?:\1|\Z)|/\*""",
    re.DOTALL,
)
_INSIDE: Final = re.compile(r"/\*|\*/")


def without_nested_comments(text: str) -> str:
    """Return a text of the same length, with spaces for the signs of comments that stand inside comments."""
    pieces, depth, at, copied = [], 0, 0, 0
    while m := (_INSIDE if depth else _OUTSIDE).search(text, at):
        before, at = depth, m.end()
        depth += (m[0] == "/*") - (m[0] == "*/")
        if before and depth:
            pieces += [text[copied : m.start()], "  "]
            copied = at
    return "".join([*pieces, text[copied:]])


def _chain(first: ast.Expression, rest: list[Any], *, span: Span) -> ast.Expression:
    """Read ``a * ~ b + c`` as ``a * ~ (b + c)``, because this sign binds less tightly than arithmetic in PostgreSQL."""
    parts = [first, *rest]
    for at in range(len(parts) - 3, -1, -2) if rest[0] in _ARITHMETIC else ():
        if _is_open(parts[at]):
            parts[at:] = [_continued(parts[at], parts[at + 1 :], span.end)]
    return expressions.chain(parts[0], parts[1:], span=span) if parts[1:] else parts[0]


class _Closed(Span):
    """The span of an expression that stands in parentheses."""


def enclosed(node: Any, *, span: Span) -> Any:
    return changed(node, span=_Closed(*node.span)) if _is_open(node) else node


def _is_open(node: Any) -> bool:
    """Return whether an expression ends with the operand of a ``~``, to which more arithmetic would belong."""
    while type(node) in (ast.Chain, ast.Sign) and type(node.span) is not _Closed:
        node = node.operand if type(node) is ast.Sign else node.rest[-1][1]
    return type(node) is ast.Call and node.name == "~" and len(node.arguments) == 1 and type(node.span) is Span


def _continued(node: Any, rest: list[Any], end: int) -> Any:
    """Append operators and operands to the last ``~`` of an open expression."""
    span = Span(node.span.start, end)
    if type(node) is ast.Sign:
        return changed(node, operand=_continued(node.operand, rest, end), span=span)
    if type(node) is ast.Chain:
        operator, last = node.rest[-1]
        return changed(node, rest=(*node.rest[:-1], (operator, _continued(last, rest, end))), span=span)
    return expressions.inverted(_chain(node.arguments[0], rest, span=span), span=span)


_ARITHMETIC: Final = ("+", "-", "*", "/", "%", "^")
BUILDERS: Final[dict[str, Builder]] = {
    **build.of_definitions(),
    **build.builders_in(vars(sessions), globals()),
    **{name: partial(_folded, build.BUILDERS[name]) for name in ("name", "table_name", "column", "part")},
    **{name: partial(_word_or_parameter, build.BUILDERS[name]) for name in ("word", "bare_value")},
    **{name: _chain for name, builder in build.BUILDERS.items() if builder is expressions.chain},
    "table_or_file": queries.table,  # a dot follows the name of a schema
    "type": expressions.plain_type,
    "float": literals.decimal,
    "any_timestamp": partial(zoned_timestamp, False),
    "any_interval": partial(literals.typed_text, "interval"),
}
