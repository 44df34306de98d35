"""Plan what UPDATE, DELETE and ASSERT need: the pairs to change, and the values of subqueries.

These statements translate their expressions themselves. A plan gives them the operands that they cannot compute
(``Builder.given``).
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from kvql import codec, errors
from kvql.errors import Error
from kvql.names import short
from kvql.v1 import kvql_pb2 as pb
from kvql_server.engines.base import Page
from kvql_server.sql.costing import count_steps, uses_only
from kvql_server.sql.expressions import written_rows
from kvql_server.sql.expressions.decoding import nodes_of, nodes_with
from kvql_server.sql.expressions.library.operand_types import OperandType
from kvql_server.sql.expressions.trees import AGGREGATE, QUERIES, ROWS, STARS, WINDOW, Node, Slot, blamed, terms_of
from kvql_server.sql.operators.base import Operator
from kvql_server.sql.operators.rows import Distinct
from kvql_server.sql.operators.sources import Scan
from kvql_server.sql.planning.binding import Bound, refuse
from kvql_server.sql.planning.joining import Group, Joiner
from kvql_server.sql.planning.names import Names, Pairs, Rivalry
from kvql_server.sql.planning.opening import STATEMENT
from kvql_server.sql.planning.queries import Planner
from kvql_server.sql.planning.sources import From

STRANGERS: Final = frozenset(("old", "new", "excluded"))
STAR: Final = "*"
"""The first part of the name of an operand that a star stands for. The others are the qualifier of the star, the number
of the column, and its name."""


class Clause(NamedTuple):
    """An expression of the statement, and the number of steps before it. ``is_after`` is true if it is computed after
    the pair has changed."""

    expression: pb.Expression
    base: int
    is_after: bool = False


class Operands(NamedTuple):
    """A plan whose rows have the operands in ``slots``. There is one row for each pair of ``target``, if this is
    set."""

    last: Operator
    slots: dict[Hashable, Slot]
    target: Pairs | None
    scan: Scan | None
    """The operator that reads ``target``."""


def operands(
    planner: Planner, clauses: Sequence[Clause], where: Clause | None = None, *, is_given: bool = False
) -> Operands:
    """Plan the operands of some expressions. The first source of the statement, if it has any, is the namespace that it
    changes. With ``is_given``, the statement reads its pairs itself, and the plan only filters them."""
    query, nest = planner.queries[STATEMENT], planner.top
    group, names = From(planner, STATEMENT, query, query.base, nest, None).bound()
    target = names.members[0] if names.members and isinstance(names.members[0], Pairs) else None
    scan = group.units[0].source if target else None
    if target is not None and isinstance(scan, Scan):
        target.scope.strangers = STRANGERS
        scan.given, scan.is_plain = (
            Page((), ()) if is_given else None,
            is_given or (where is None and not names.members[1:]),
        )
    nodes: dict[Hashable, Node] = {}
    for clause in clauses if len(planner.queries) > 1 or len(names.members) > 1 else ():
        nodes |= _operands_in(planner, clause, names, target)
    if target is not None and (target.is_typed or target.table.times) and target.has_documents:
        planner.context.builder.seen = _seen_in(clauses, names, target)
    conditions: Sequence[Node] = [planner.binder.bind(where.expression, where.base, names)] if where else []
    refuse(conditions, AGGREGATE | WINDOW | ROWS, "WHERE")
    if target is not None and nest.rivalries:
        _check_rivalries(nest.rivalries, target, [*group.conditions, *conditions])
    joiner = Joiner(planner.context, nest)
    flow = joiner.plan(Group(group.units, [*group.conditions, *conditions]), has_outer=False)
    if target is not None and len(names.members) > 1:
        flow.last = Distinct(flow.last, [target.keys])
        flow.last.detail = "on key"
    flow.slots([node for node in nodes.values() if not node.kind])
    for node in nodes.values():
        flow.lowered(node)
    slots = {name: node.plain or flow.known[node.identity] for name, node in nodes.items()}
    flow.last.need(frozenset([*slots.values(), *(target.slots if target else ())]))
    return Operands(flow.last, slots, target, scan if isinstance(scan, Scan) else None)


def _check_rivalries(rivalries: Sequence[Rivalry], target: Pairs, conditions: Sequence[Node]) -> None:
    """Raise 42702 if a column of USING hides one of the changed table, and the conditions do not make both equal."""
    terms = [term for condition in conditions for term in terms_of(condition)]
    equalities = [{side.identity for side in term.children} for term in terms if term.op == pb.OP_EQ]
    for name, meant, other in rivalries:
        equal = {meant.identity}
        while joined := [sides for sides in equalities if len(sides - equal) == 1 and sides & equal]:
            equal.update(*joined)
        if other.identity not in equal and not other.slots.isdisjoint(target.slots):
            shown = short(name)
            hint = f"write {target.name}.{shown}, or the name of another source before {shown}"
            raise errors.error(errors.AMBIGUOUS_COLUMN, f'column reference "{shown}" is ambiguous', hint=hint)


def _seen_in(clauses: Sequence[Clause], names: Names, target: Pairs) -> dict[tuple[str, ...], OperandType | None]:
    """Return the types of the fields that the statement reads before it changes a document."""
    out: dict[tuple[str, ...], OperandType | None] = {}
    for expression in [one.expression for one in clauses if not one.is_after and not _only_counts(one.expression)]:
        for column in nodes_with(expression, (pb.OP_COLUMN,)):
            with suppress(Error):  # the statement reports wrong names itself
                one = names.find(column.parts).reference
                if one is not None and one.slot is target.entries and one.found.seen is not None:
                    out[one.found.path] = one.found.seen
    return out


def _only_counts(expression: pb.Expression) -> bool:
    """Return whether an expression is like ``n + 1``. It needs no types, so its statement can be prepared."""
    plain = (pb.OP_COLUMN, pb.OP_CONSTANT, pb.OP_ADD, pb.OP_SUBTRACT, pb.OP_MULTIPLY)
    return codec.TEXT not in expression.constants.types and uses_only(expression, plain)


def _operands_in(planner: Planner, clause: Clause, names: Names, target: Pairs | None) -> dict[Hashable, Node]:
    out: dict[Hashable, Node] = {}
    expression, base, is_after = clause
    rows = planner.context.nodes.rows
    planner.binder.count(count_steps(expression))
    planner.binder.bound.append(bound := Bound(expression, base, {}))
    for at, written in enumerate(nodes_of(expression, base, with_values=False) if count_steps(expression) else ()):
        step, parts = written.step, written.parts
        is_state = len(parts) > 1 and parts[0].lower() in ("old", "new") and not names.member(parts[0])
        try:
            if step.op in QUERIES:
                node = out[step.op, step.argument] = planner.binder.subquery(written, names)
                if is_after and target is not None and target.entries in node.slots:
                    message = "a subquery in RETURNING can read only the key of the changed pair"
                    raise errors.error(errors.NOT_SUPPORTED, message, hint="read the pairs with a SELECT afterwards")
            elif step.op in STARS and target is not None and count_steps(expression) == 1:
                out |= _behind_star(planner, parts, names, target)
            elif step.op == pb.OP_STAR_OF and target is not None:
                row = names.row(names.with_source(parts)[0], is_star=True)
                if row is not None and row.slots.isdisjoint(target.slots):
                    out |= written_rows.operands_of(written, row, rows.get(row.identity))
            elif step.op == pb.OP_COLUMN and target is not None and len(names.members) > 1 and not is_state:
                node = names.find(parts)
                if node.slots.isdisjoint(target.slots):
                    out[tuple(parts)] = bound.names[at] = node
                    if node.identity in rows:
                        out |= written_rows.operands_of(written, node, rows[node.identity])
        except Error as e:
            raise blamed(e, written) from None
    return out


def _behind_star(planner: Planner, parts: Sequence[str], names: Names, target: Pairs) -> dict[Hashable, Node]:
    """Return the columns of the other sources that a star in RETURNING stands for."""
    qualifier = ".".join(names.with_source(parts))
    if qualifier:
        is_of_others = names.member(qualifier) not in (None, target)
    else:
        is_of_others = planner.context.builder.rules.dialect.returns_all_sources
    columns = names.star(qualifier) if is_of_others else ()
    return {
        (STAR, ".".join(parts), str(number), name): node
        for number, (name, node) in enumerate(columns)
        if node.slots.isdisjoint(target.slots)
    }
