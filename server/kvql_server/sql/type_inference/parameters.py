"""Give each parameter the type of its place: that of a cast, of the other operand, or of a function's argument."""

from __future__ import annotations

import secrets
from collections.abc import Iterable, Sequence
from dataclasses import replace
from functools import partial
from typing import Final, TypeAlias

from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type
from kvql.values.sql_types import SqlType, named
from kvql_server.sql.expressions.code_fragments import FILTER, HAS_OPERAND, WITHIN_GROUP, Item
from kvql_server.sql.expressions.library import functions
from kvql_server.sql.expressions.library.operand_types import OperandType, common, of_type
from kvql_server.sql.expressions.library.signatures import ALTERNATIVE, Parameter
from kvql_server.sql.expressions.trees import CASTS, SUBQUERY, Node, Nodes, of_slot, reduced, without_casts
from kvql_server.sql.expressions.weights import COMPARISONS
from kvql_server.sql.operators.base import Context
from kvql_server.sql.type_inference import Column

Operands: TypeAlias = Sequence[SqlType | None]
BOOL, INT4, INT8, TEXT, JSONB, INTERVAL = map(named, ("bool", "int4", "int8", "text", "jsonb", "interval"))
MARK: Final = (1 << 61) + secrets.randbits(60)
"""A statement is compiled with this number as its first parameter, the next number as its second, and so on."""

_SOME_ARRAY: Final = TEXT.array._replace(title="anyarray")
"""An array of any type. It has texts unless another use of the parameter tells its type."""

_ALIKE: Final = COMPARISONS | {pb.OP_DISTINCT, pb.OP_IN, pb.OP_BETWEEN, pb.OP_JSON_ARRAY}
_ARITHMETIC: Final = frozenset({pb.OP_ADD, pb.OP_SUBTRACT, pb.OP_MULTIPLY, pb.OP_DIVIDE, pb.OP_MODULO})


class Parameters:
    """The types of the parameters of one statement, as far as they are known."""

    def __init__(self, types: Iterable[SqlType | None] = ()) -> None:
        self.types = list(types)
        self.seen: set[int] = set()
        """The parameters that have been met so far, in the order in which PostgreSQL reads a statement."""
        self.later: dict[int, SqlType] = {}
        """The types that later uses want, for the parameters that no earlier use gives one."""

    def number(self, value: object) -> int | None:
        """Return the index of the parameter for which a constant stands."""
        return value - MARK if type(value) is int and 0 <= value - MARK < len(self.types) else None

    def decide(self, number: int | None, sql: SqlType | None) -> None:
        if number is not None and self.types[number] is None and sql is not None and sql.name != "any":
            self.types[number] = sql.sized(())

    def meet(self, number: int, sql: SqlType | None) -> None:
        """Note a use of a parameter, with the type that it wants if that is known before the planning."""
        if number not in self.seen:
            self.decide(number, sql)
        elif sql is not None:
            self.later.setdefault(number, sql)
        self.seen.add(number)

    def settle(self) -> bool:
        """Give the open parameters the types of their later uses. Return whether one has got a type."""
        before = self.types.count(None)
        for number, sql in self.later.items():
            self.decide(number, sql)
        return self.types.count(None) < before

    def node(self, nodes: Nodes, constant: Node) -> Node | None:
        """Return a NULL of a parameter's type, or None for another constant. Its ``name`` is the index."""
        if (number := self.number(constant.value)) is None:
            return None
        null = replace(constant, value=None, name=str(number), identity=-1 - number)
        sql = self.types[number]
        return null if sql is None else nodes.cast(null, sql)

    def expect(self, root: Node, sql: SqlType | None) -> None:
        """Give a type to the parameters that can be the result of an expression."""
        waiting = [(root, sql)]
        for node, wanted in waiting:
            if wanted is None:
                continue
            if node.op == pb.OP_CONSTANT and node.name:
                self.decide(int(node.name), wanted)
            elif node.op == pb.OP_JSON_ARRAY:
                waiting += [(one, wanted.element) for one in node.children]
            elif node.op == pb.OP_CALL and node.name == "=>":
                waiting.append((node.children[-1], wanted))
            elif node.op == pb.OP_CASE:
                waiting += [(node.children[at], wanted) for at in node.results]
            elif _is_choice(node) or node.op in _ARITHMETIC or node.op == pb.OP_NEGATE:
                waiting += [(one, wanted) for one in node.children]

    def infer(self, context: Context, root: Node) -> SqlType | None:
        """Type the parameters in an expression of a finished plan, and return its own type."""

        def item_of(node: Node, items: list[Item]) -> Item:
            if items and None in self.types:
                for child, sql in zip(node.children, _wanted(node, [type_of(i.type) for i in items]), strict=False):
                    if sql is _SOME_ARRAY and child.identity < 0:
                        self.later.setdefault(int(child.name), TEXT.array)
                    else:
                        self.expect(child, TEXT.array if sql is _SOME_ARRAY else sql)
                both = zip(node.children, items, strict=True)
                items = [self._item(context, child, []) if child.identity < 0 else item for child, item in both]
            return self._item(context, node, items)

        return type_of(reduced(root, item_of, lambda one: not one.kind & SUBQUERY).type)

    def _item(self, context: Context, node: Node, operands: list[Item]) -> Item:
        builder, slot = context.builder, context.results.get(node.identity)
        if node.identity < 0 and (sql := self.types[int(node.name)]) is not None:
            slot = context.slot(of_type(sql))
        elif node.op == pb.OP_SUBQUERY:
            slot = node.value.columns[0]
        try:
            if slot is not None:
                return of_slot(builder, slot, slot.code)
            return builder.applied(node, operands) if operands else builder.translate(node)
        except Error:  # the planning has reported what is wrong; this node is a clause, or only a plan computes it
            return Item("None")


def type_of(own: OperandType) -> SqlType | None:
    column = Column.of("", own)
    return column.type if column.is_known or column.type == JSONB else None


def _of_alternatives(operands: Operands) -> SqlType | None:
    known = [one for one in operands if one is not None]
    return (common(map(of_type, known)) or known[0]) if known else None


def _common(operands: Operands) -> SqlType | None:
    """Return the type for the operands of an operator. ``varchar`` has none of its own."""
    sql = _of_alternatives(operands)
    return TEXT if sql is not None and sql.name == "varchar" else sql


def _wanted(node: Node, operands: Operands) -> Operands:
    """Return the types that the first operands of an operator have if they are parameters."""
    op, count, alike = node.op, len(operands), _common(operands)
    if op in CASTS:
        return [TEXT if node.is_try_cast else named(node.name)]  # an invalid value must get as far as TRY_CAST
    if op in (pb.OP_AND, pb.OP_OR, pb.OP_NOT):
        return [BOOL] * count
    if op == pb.OP_ANY and node.children[-1].op == pb.OP_ROWS:
        return [type_of(slot.type) for slot in node.children[-1].value.columns]
    if op == pb.OP_ANY:
        return [operands[-1] and operands[-1].element, (_common(operands[:1]) or TEXT).array]
    if op == pb.OP_CASE:
        results = node.results
        result = _of_alternatives([operands[at] for at in results])
        test = _common([one for at, one in enumerate(operands) if at not in results])
        return [result if at in results else test if node.step.flags & HAS_OPERAND else BOOL for at in range(count)]
    if op == pb.OP_INDEX:
        return [JSONB, INT4 if alike and alike.element_oid else TEXT]
    if op == pb.OP_CONCAT:
        has_own_operator = alike and alike.stored in (Type.JSON, Type.BYTES) and alike.name != "json"
        return [alike if has_own_operator else TEXT] * count
    if op == pb.OP_PLUS:
        return [named("float8")]
    if alike is not None and (op == pb.OP_JSON_ARRAY or (_is_choice(node) and node.name.lower() != "nullif")):
        return [_of_alternatives(operands)] * count
    if op == pb.OP_CALL and node.name in ("<<", ">>") and alike is not None and alike.name in ("inet", "cidr"):
        return [named("inet")] * count
    if op == pb.OP_CALL:
        arguments = [*_arguments(node, operands[: node.step.arity]), *[None] * count][: node.step.arity]
        return [*arguments, BOOL if node.step.flags & FILTER else None]
    if op == pb.OP_SUBTRACT and operands[0] is None and _names_members(node.children[1], operands[1]):
        return [JSONB]
    if op in _ARITHMETIC and alike is not None:
        if alike.category == "D" and op == pb.OP_ADD:
            alike = INT4 if alike.name == "date" else INTERVAL
        elif alike == INTERVAL and op in (pb.OP_MULTIPLY, pb.OP_DIVIDE):
            alike = named("float8")
        elif alike == JSONB:
            alike = TEXT if op == pb.OP_SUBTRACT else named("numeric")
    return [alike] * count if op in _ALIKE or op in _ARITHMETIC else ()


def _names_members(node: Node, sql: SqlType | None) -> bool:
    """Return whether the operand after ``-`` is removed from JSON. A text from a row can be a time instead."""
    if sql is None or (sql.element or sql).category != "S":
        return False
    return sql.element is not None or (node.is_cast and without_casts(node).op == pb.OP_CONSTANT)


def _is_choice(node: Node) -> bool:
    """Return whether a node is a call whose result is one of its arguments."""
    function = functions.find(node.name) if node.op == pb.OP_CALL and node.name.isidentifier() else None
    parameters = function.signatures[0].parameters if function else ()
    return bool(parameters) and all(one is ALTERNATIVE for one in parameters)


def _arguments(call: Node, operands: Operands) -> Operands:
    function = functions.find(call.name)
    if function is not None and any(one.name == "=>" for one in call.children):
        return _named_arguments(call, function)
    count = len(operands) + bool(call.step.flags & WITHIN_GROUP)
    possible = [taken for one in (function.signatures if function else ()) if (taken := one.taking(count))]
    if not possible:
        return ()
    fitting = [taken for taken in possible if all(map(_fits, operands, taken))] or possible[:1]
    parameters = max(fitting, key=partial(_open_texts, operands))
    if call.name.lower() == "overlaps":  # the end of a period can be its length, but a parameter is a time
        parameters = [parameters[0]] * len(parameters)
    alike = _common([sql for sql, parameter in zip(operands, parameters, strict=False) if parameter.is_alike])
    element = next((one.element for one in operands if one and one.element_oid), None)
    typed = [(sql, one.sql) for sql, one in zip(operands, parameters, strict=False) if sql is not None]
    element = element or next((sql for sql, wanted in typed if wanted == "anyelement"), None)
    polymorphic = {"any": None, "anyelement": element, "anyarray": element.array if element else _SOME_ARRAY}
    names = {sql.name for sql, _ in typed}
    if "timestamp" in names and "timestamptz" not in names:  # all times of a call have one type
        polymorphic["timestamptz"] = named("timestamp")
    elif any(sql.name == "time" and wanted == "timestamptz" for sql, wanted in typed):
        polymorphic["timestamptz"] = named("time")
    # if no argument has a type, only the choice of a signature gives one
    follows_others = alike is not None or len(possible) == 1
    return [
        alike if one.is_alike and follows_others else polymorphic[one.sql] if one.sql in polymorphic else named(one.sql)
        for one in parameters
    ]


def _named_arguments(call: Node, function: functions.Function) -> Operands:
    names = list(function.named_parameters)
    parameters = max([one.parameters for one in function.signatures], key=len)
    labels = [one.children[0].value if one.name == "=>" else None for one in call.children]
    places = [names.index(label) if label in names else at for at, label in enumerate(labels)]
    return [named(parameters[at].sql) if at < len(parameters) else None for at in places]


def _open_texts(operands: Operands, parameters: Sequence[Parameter]) -> int:
    """Count the operands without a type that a signature takes as texts. PostgreSQL prefers that (its manual, 10.2)."""
    return sum([sql is None and one.sql == "text" for sql, one in zip(operands, parameters, strict=False)])


def _fits(sql: SqlType | None, parameter: Parameter) -> bool:
    return sql is None or sql.stored in parameter.accepts
