"""The typed tree of an expression, which the ``binder`` makes and all analyses read.

For ``name::text = 'a' || 'b'`` on a ``varchar`` column, the tree is::

    =           boolean, compares its first operand with ['ab']
    ├─ cast     text, keeps all values, transparent
    │  └─ name  varchar
    └─ ||       text, constant 'ab'

An analysis asks a node for these facts. It never evaluates an operator or interprets a cast itself.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final, TypeAlias

from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type
from kvql_server.sql.expressions.cast_rules import Cast, scale_of
from kvql_server.sql.expressions.code_fragments import Comparison, Item
from kvql_server.sql.expressions.constants import Known
from kvql_server.sql.expressions.library.operand_types import OperandType
from kvql_server.sql.expressions.trees import Node, walk
from kvql_server.sql.expressions.weights import COMPARISONS

_COMPARING: Final = COMPARISONS | {pb.OP_IN, pb.OP_BETWEEN, pb.OP_ANY}
_SUMS: Final = (pb.OP_ADD, pb.OP_SUBTRACT)


@dataclass(slots=True, eq=False)
class TypedNode:
    """A node of an expression, with everything that is known about it before any row is read."""

    node: Node
    op: int
    children: Sequence[TypedNode]
    item: Item
    """The Python code that computes the node for one row."""
    cast: Cast | None = None
    has_inferred_type: bool = False
    """Whether the type depends on what was found in documents. Unlike a declared type, that proves nothing."""

    @property
    def type(self) -> OperandType:
        return self.item.type

    @property
    def constant(self) -> Known[Any] | None:
        """The value of the node, if it is the same for all rows. Its operators and casts are applied already."""
        return self.item.known

    @property
    def arguments(self) -> list[Item]:
        """The operands after the implicit casts that the operator needs."""
        converted = self.item.converted or {}
        return [converted.get(at, child.item) for at, child in enumerate(self.children)]

    @property
    def comparison(self) -> Comparison | None:
        """What the node tests, if it compares its ``subject`` with constants."""
        return self.item.comparison if self.op in _COMPARING else None

    @property
    def subject(self) -> TypedNode:
        """The operand that a ``comparison`` tests. It is the second one in ``5 < n``."""
        return self.children[0 if self.children[0].constant is None else 1]

    @property
    def unwrapped(self) -> TypedNode:
        """The operand inside any transparent casts."""
        inner = self
        while inner.cast is not None and inner.cast.is_transparent:
            inner = inner.children[0]
        return inner

    @property
    def member(self) -> str | None:
        """The name of the member that the node reads from its first operand, as in ``x -> 'a'`` or ``x['a']``."""
        node = self.node
        if self.op == pb.OP_FIELD:
            return node.name
        is_subscript = (self.op == pb.OP_INDEX and not node.step.flags) or (self.op == pb.OP_CALL and node.name == "->")
        return self.children[1].text if is_subscript else None

    @property
    def text(self) -> str | None:
        """The value of the node, if it is a constant string. Reading it ties a prepared statement to that value."""
        return self.item.value if self.item.kind is str else None

    @property
    def can_fail(self) -> bool:
        """Whether the expression may raise an error for some row. If not, a plan can compute it for any rows."""
        return not all(map(_never_raises, walk([self], lambda one: one.constant is None)))

    def terms_beyond(self, scale: int) -> list[TypedNode]:
        """Return the terms of a sum whose types allow more than ``scale`` decimal places."""
        found = []
        for term in walk([self], lambda one: one.op in _SUMS):
            if term.op not in _SUMS:
                own = None if term.has_inferred_type else scale_of(term.type)
                if own is None or own > scale:
                    found.append(term)
        return found


Bindings: TypeAlias = dict[Node, TypedNode]
"""The typed node for each node of some expressions."""


def _never_raises(typed: TypedNode) -> bool:
    """Return whether an operator is proven to accept all values of its operands."""
    if typed.constant is not None or typed.op in (pb.OP_IS_NULL, pb.OP_IS_MISSING):
        return True
    if typed.op == pb.OP_COLUMN:
        return not any(slot.is_checked for slot in typed.node.slots)
    if typed.cast is not None:
        return not typed.cast.can_fail
    if typed.op in (pb.OP_AND, pb.OP_OR, pb.OP_NOT):
        return all(child.type.only is Type.BOOLEAN for child in typed.children)
    return typed.comparison is not None and typed.comparison.type == typed.subject.type
