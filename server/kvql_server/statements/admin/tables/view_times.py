"""Let the times in quotes in a view keep the meaning that they have for the session that declares it.

Only a plan shows which literal is a time. One text can be a moment in one place, and a date or a label in another, but
a plan computes equal constants once. So the query is planned twice: to find the places, and then with a constant of its
own for each. Equal expressions, as in SELECT and GROUP BY, are one place, and so stay equal.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Iterator, Mapping, Sequence

from kvql import ast
from kvql.compiler.error_positions import spans_of_steps
from kvql.compiler.expressions import constant_array
from kvql.errors import Error
from kvql.language.dialects import Dialect, dialect_of
from kvql.node import changed, found, replaced
from kvql.parser import parse
from kvql.span import Span
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json
from kvql.values.sql_types import SqlType
from kvql.values.texts import quote
from kvql_server.request.context import Call
from kvql_server.sql.costing import count_steps, expressions_of
from kvql_server.sql.expressions import encoding
from kvql_server.sql.expressions.decoding import nodes_of
from kvql_server.sql.expressions.postgres.stored_time_literals import fixed_text
from kvql_server.sql.expressions.trees import Node, Nodes
from kvql_server.sql.operators.base import Context
from kvql_server.statements.read.described import planner_of
from kvql_server.transaction import Transaction


async def pin(transaction: Transaction, call: Call, stored: pb.Request, text: str) -> str:
    """Rewrite the literals of ``stored``, and return its new ``text``. ``call`` has the same query, with the zone."""
    planner = await planner_of(transaction, call)
    if not any((sql.element or sql).category == "D" for _, sql in _readings(planner.context)):
        return text
    places = _places(planner.binder.roots)

    def apart(nodes: Nodes, constant: Node) -> Node | None:
        return nodes.in_place(constant, places[constant.at]) if constant.at in places else None

    try:
        planner = await planner_of(transaction, call, apart)
    except Error as error:
        if not error.sqlstate.startswith("42"):  # a query that groups or sorts by a lone constant keeps its first plan
            raise
    context = planner.context
    texts = defaultdict[Hashable, set[str | None]](set)
    for literal, sql in list(_readings(context)):
        await call.work.turn()
        item = context.builder.translate(literal)
        texts[places.get(literal.at)].add(fixed_text(context.builder, item, sql, has_zone=True))
    # one literal can have two types, as before BETWEEN, and must then stay
    agreed = {place: new for place, (new, *others) in texts.items() if new is not None and not others}
    uses = _rewrite(stored, {at: agreed[place] for at, place in places.items() if place in agreed})
    return _with_literals(text, uses, dialect_of(stored)) if agreed else text


def _is_literal(node: Node) -> bool:
    return node.op == pb.OP_CONSTANT and node.at > 0 and node.value_type in (str, Json)


def _readings(context: Context) -> Iterator[tuple[Node, SqlType]]:
    """Yield each literal that a plan casts, with the type: inside an expression, or as a column, as in UNION."""
    builder = context.builder
    for known, node in (builder.literals or {}).items():
        if known in builder.literal_types and _is_literal(node):
            yield node, builder.literal_types[known]
    for operand, sql in context.nodes.casts:
        if operand.plain is not None and operand.plain in context.quoted:
            yield from [(node, sql) for node in context.made_of[operand.plain] if _is_literal(node)]


def _places(roots: Sequence[Node]) -> dict[int, Hashable]:
    """Return the place of each literal, by its position. A place is one operand of equal expressions."""
    places: dict[int, Hashable] = {}
    seen = set[Node]()
    waiting: list[tuple[Node, Hashable]] = [(root, root.at) for root in roots]
    for node, place in waiting:
        if _is_literal(node):
            places.setdefault(node.at, place)
        elif node not in seen:  # an alias can stand in many expressions
            seen.add(node)
            waiting += [(child, (node.identity, at)) for at, child in enumerate(node.children)]
    return places


def _rewrite(request: pb.Request, texts: Mapping[int, str]) -> dict[str | Json, list[str | None]]:
    """Give the literals at these positions their texts. Return for each old value the new text of each use, if any."""
    uses = defaultdict[str | Json, list[str | None]](list)
    base = 0
    for query in (request.select, *request.queries):
        for expression in [one for one in expressions_of(query) if count_steps(one)]:
            constants = [node for node in nodes_of(expression, base) if node.op == pb.OP_CONSTANT]
            base += count_steps(expression)
            for node in filter(_is_literal, constants):
                uses[node.value].append(texts.get(node.at))
            if any(node.at in texts for node in constants):
                values = [texts.get(node.at, node.value) for node in constants]
                expression.CopyFrom(encoding.with_constants(expression, values))
    return uses


def _with_literals(text: str, uses: Mapping[str | Json, list[str | None]], dialect: Dialect) -> str:
    """Make the same changes in the text of the query, which a dump shows. The text can have more steps than the
    request, because it has KVQL's grammar. So the uses of each value are counted, and not the steps."""
    select = replaced(parse(text)[0], ast.Array, _never_a_field)
    written: dict[Span | None, object] = {one.span: one.value for one in found(select, ast.Literal)}
    written |= {one.span: constant_array(one) for one in found(select, ast.Array)}
    waiting = {value: iter(texts) for value, texts in uses.items()}
    edits: dict[Span, str] = {}
    for span in filter(None, spans_of_steps(select, dialect)):
        value = written.get(span)
        if isinstance(value, str | Json) and value in waiting and (new := next(waiting[value], None)):
            edits[span] = quote(new)
    for span in sorted(edits, reverse=True):
        text = text[: span.start] + edits[span] + text[span.end :]
    return text


def _never_a_field(array: ast.Array) -> object:
    """Read ``ARRAY['a']`` as the PostgreSQL port has."""
    return changed(array, word="", items=replaced(array.items, ast.Array, _never_a_field))
