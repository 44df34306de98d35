"""Hold expressions as trees. The module ``decoding`` makes them from the steps that a client sends.

A planner resolves the names in a tree, so that it can take the tree apart and move the parts. Such a tree reads
*slots*: the columns of the batches that pass between the operators of a query. In generated code, ``e`` is
the number of a row in its batch, and ``s3[e]`` the value of a slot. Trees can be thousands of levels deep, so no
function here uses recursion.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, Final, Protocol, Self, TypeVar

from kvql.errors import Error
from kvql.language.names import USER
from kvql.support.records import NamedTuple
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json, Type
from kvql.values.sql_types import SqlType
from kvql_server.sql.expressions.code_fragments import AS_WRITTEN, EVERY, HAS_ELSE, HAS_OPERAND, NEGATED, QUOTED, Item
from kvql_server.sql.expressions.constants import Known
from kvql_server.sql.expressions.library.operand_types import ANY_TYPE, OperandType
from kvql_server.sql.expressions.scope import ARRAY, Columns, Found, source_of
from kvql_server.sql.expressions.subquery_results import single

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder

T = TypeVar("T")
N = TypeVar("N", bound="_Tree")
AGGREGATE, WINDOW, ROWS, SUBQUERY, VOLATILE, EFFECT = (1 << bit for bit in range(6))
"""Kinds of nodes that a planner treats specially. ROWS is a function that returns rows, and a VOLATILE function has
another result each time. With EFFECT, a user can tell how often it is called, as for ``nextval``."""
STARS: Final = frozenset({pb.OP_STAR, pb.OP_STAR_OF})
QUERIES: Final = frozenset({pb.OP_SUBQUERY, pb.OP_EXISTS, pb.OP_ARRAY_OF, pb.OP_ROWS})
MEMBER_STEPS: Final = frozenset({pb.OP_EACH_VALUE, pb.OP_EACH_VALUES})
"""The operators for ``.*`` in a path."""
EACH_STEPS: Final = MEMBER_STEPS | {pb.OP_EACH, pb.OP_EACH_FIELD, pb.OP_EACH_INDEX, pb.OP_EACH_ITEMS}
"""The operators of a path from its first ``[*]`` on."""
WILDCARDS: Final = EACH_STEPS | {pb.OP_FOR, pb.OP_ITEM}
FIELDS: Final = frozenset({pb.OP_FIELD, pb.OP_EACH_FIELD})
CASTS: Final = frozenset({pb.OP_CAST, pb.OP_TRY_CAST})
NAMED: Final = FIELDS | CASTS | {pb.OP_COLUMN, pb.OP_CALL, pb.OP_FOR, pb.OP_ITEM}
NO_OPERANDS: Final = STARS | QUERIES | {pb.OP_CONSTANT, pb.OP_COLUMN}
AS_KEY: Final = "as_key"
"""The name of the call that ``planning.key_operands`` puts around a value that is compared with a key."""
AS_FIELD: Final = "as_field"
"""The name of the call with which ``planning.document_operands`` makes a string from a document untyped again."""
_COLUMN: Final = pb.Step(op=pb.OP_COLUMN, arity=1)


class _Tree(Protocol):
    """A node before or after binding."""

    @property
    def op(self) -> int: ...

    @property
    def children(self) -> Sequence[Self]: ...


@dataclass(slots=True, eq=False)
class Slot:
    """A column of a batch. ``variable`` holds it in generated code."""

    variable: str
    type: OperandType = ANY_TYPE
    name: str = ""
    """The name of the column in notices."""
    is_checked: bool = False
    """Whether a value can be the ``Failure`` of a subquery."""
    columns: Sequence[Slot] = ()
    """If each value is the rows of a subquery: its columns."""
    origin: Reference | None = None
    """For a value that a subquery gets from the query around it: its meaning there."""
    counts_from_one: bool = False
    """Whether the values are positions in an array, counted from 1."""
    expression: Node | None = None
    """The expression that computes the values, unless it contains a subquery."""
    made_from: Sequence[Slot] = ()
    """The slots whose values it passes on, as a column of WITH or UNION does."""
    is_from_documents: bool = False
    """Whether the values are computed from documents, files or reports rather than from declared columns alone."""
    is_key: bool = False
    """Whether the values are the keys of one namespace, as they are read from it."""

    @property
    def code(self) -> str:
        return f"{self.variable}[e]"


class Reference(NamedTuple):
    """The meaning of a name. For a column of a pair, ``columns`` is set, and ``slot`` has the keys or the entries.
    Otherwise the name means the value of ``slot``, or its field ``found.path``."""

    slot: Slot
    found: Found
    columns: Columns | None = None
    parts: Sequence[str] = ()
    """The name as it is written."""

    @property
    def location(self) -> tuple[str, tuple[str, ...]]:
        """The key of a field in ``Builder.paths``."""
        return self.slot.code if self.columns is None else source_of(self.columns, self.found)[0], self.found.path


@dataclass(slots=True, eq=False)
class Node:
    """An operator with its operands, a constant, or a name."""

    step: pb.Step
    children: Sequence[Node] = ()
    at: int = 0
    """The position in the statement, counted from 1 over all steps; 0 for a node that the planner has made."""
    name: str = ""
    value: Any = None
    """The value of a constant, the plan of a subquery, or the function of ``Nodes.converted``. The children of a
    subquery are the outer values that it reads. To read a constant ties a kept plan to its value: see ``Known``."""
    reference: Reference | None = None
    kind: int = 0
    contains: int = 0
    """The kinds of this node and all below it."""
    slots: frozenset[Slot] = frozenset()
    identity: int = 0
    """A number that is the same for equal expressions."""
    is_negated: bool = False
    """Whether the node stands under a negation in a write."""
    parts: Sequence[str] = ()
    """The name of a column as it is written. It can also be the name before ``.*``, or the word in ``ARRAY[x]``."""
    known: Known[Any] | None = None
    """For a constant that has another value when the plan runs again: its variable."""
    view_rules: int = 0
    """In a write through a view: the flags of the nearest border around the node (see ``view_dialect_boundaries``)."""

    def peek(self) -> Any:
        """Return ``value`` for an estimate. The rows of the plan must not depend on it."""
        return self.value if self.known is None else self.known.peek()

    @property
    def value_type(self) -> type:
        """The Python type of ``value``. It is the same each time the plan runs."""
        return type(self.peek())

    def let_change(self, known: Known[Any]) -> None:
        """Take the value of this constant from a variable, which notices who reads it."""
        self.known = known
        self.__class__ = _Changing

    @property
    def op(self) -> int:
        return self.step.op

    @property
    def is_cast(self) -> bool:
        """Whether the node is a cast to the type ``name``. Only the binder can tell what the cast does to values."""
        return self.step.op in CASTS

    @property
    def is_try_cast(self) -> bool:
        return self.step.op == pb.OP_TRY_CAST

    @property
    def is_open_start(self) -> bool:
        """Whether the node is the 1 that stands for the missing start of a slice."""
        return self.op == pb.OP_CONSTANT and bool(self.step.flags & AS_WRITTEN) and self.value_type is int

    @property
    def counts_from_one(self) -> bool:
        """Whether the value is a position in an array, counted from 1."""
        if self.reference is not None:
            return self.reference.slot.counts_from_one
        return self.name == "array_position" and self.op == pb.OP_CALL

    @property
    def may_be_user(self) -> bool:
        """For a column: whether it is the word ``user``, which means ``current_user`` if no source has the column."""
        return len(self.parts) == 1 and self.parts[0].lower() == USER and not self.step.flags & QUOTED

    @property
    def is_array_field(self) -> bool:
        """Whether the node is the field that the word in ``ARRAY[x]`` means in pairs that have it."""
        return self.reference is not None and self.reference.found.clock == ARRAY

    @property
    def plain(self) -> Slot | None:
        """The slot that has the values of this expression, if nothing must be computed."""
        one = self.reference
        if one is None or one.found.path or one.found.clock or one.slot.is_checked:
            return None
        return one.slot if one.columns is None or one.found.column == "key" else None

    @property
    def field(self) -> Found | None:
        """The meaning of a resolved name, if it is the value of a pair or one of its fields in every row."""
        one = self.reference
        return one.found if one is not None and one.found.column == "value" and not one.found.clock else None

    @property
    def written(self) -> Node:
        """The operand of ``AS_KEY`` or ``AS_FIELD``, or any other node itself."""
        return self.children[0] if self.name in (AS_KEY, AS_FIELD) and self.value is not None else self

    @property
    def results(self) -> list[int]:
        """For CASE: the indexes of the children after THEN and ELSE."""
        count = len(self.children)
        first = 2 if self.step.flags & HAS_OPERAND else 1
        results = list(range(first, count, 2))
        if self.step.flags & HAS_ELSE:
            results.append(count - 1)
        return results


class _Changing(Node):
    """A class of its own, so that ``value`` stays a plain attribute of all other nodes."""

    __slots__ = ()

    @property
    def value(self) -> Any:
        assert self.known is not None
        return self.known.value

    @value.setter
    def value(self, _: Any) -> None:
        pass  # a copy gets ``known``


def mark_negated(nodes: Sequence[Node]) -> bool:
    """Set ``is_negated`` in the nodes of ``nodes_of`` under an odd number of negations, such as NOT, ``<>``,
    ``IS FALSE`` and ``(SELECT count(*) …) = 0``. Return whether this depends on the values of the constants."""
    reads_constants = False
    for node in [one for one in reversed(nodes) if one.children]:
        step, children, op, is_not = node.step, node.children, node.op, bool(node.step.flags & NEGATED)
        is_opposite = op in (pb.OP_NOT, pb.OP_NE) or (op == pb.OP_IN and is_not)
        is_opposite |= op in (pb.OP_DISTINCT, pb.OP_IS_NULL) and not is_not
        is_opposite |= op == pb.OP_ANY and step.argument == pb.OP_NE and bool(step.flags & EVERY)
        is_opposite ^= op == pb.OP_IS_NULL and children[0].op == pb.OP_CALL and children[0].name == "nullif"
        if op in (pb.OP_EQ, pb.OP_NE, pb.OP_DISTINCT):
            left, right = children[0].op, children[1].value
            if (type(right) is bool and left != pb.OP_COLUMN) or (type(right) is int and left == pb.OP_SUBQUERY):
                is_opposite, reads_constants = is_opposite != (not right), True
        for child in children:
            child.is_negated = node.is_negated != is_opposite
        for at in node.results[: step.arity] if op == pb.OP_CASE else ():
            children[at - 1].is_negated ^= children[at].value is False  # a condition whose result is FALSE is negated
            reads_constants |= type(children[at].value) is bool
    return reads_constants


class WholeRow(NamedTuple):
    """The columns of a source whose name stands for its row. ``exists`` is FALSE where an outer join has found none."""

    columns: Sequence[Node]
    exists: Node | None


class Nodes:
    """Makes the nodes of one statement."""

    def __init__(self) -> None:
        self.rows: dict[int, WholeRow] = {}
        """The whole rows among the nodes, by their identities."""
        self.casts: list[tuple[Node, SqlType]] = []
        """The operands and the types of the casts that the planner has added."""
        self._identities: dict[Hashable, int] = {}

    def _identity(self, what: Hashable) -> int:
        return self._identities.setdefault(what, len(self._identities) + 1)

    def made(self, node: Node, own: Hashable = None) -> Node:
        """Compute the fields of a new node that follow from its children. ``own`` distinguishes it from others with the
        same step and children."""
        step, children, value = node.step, node.children, node.peek()
        if step.op == pb.OP_CONSTANT:
            own = type(value), spelling_of(value)
        elif step.op not in NAMED and step.op not in QUERIES:
            own = step.argument
        elif own is None and node.kind & VOLATILE:
            own = node.at
        elif own is None:
            own = node.name if step.op in FIELDS else node.name.lower()
        flags = 0 if step.flags and node.is_open_start else step.flags, node.view_rules
        node.identity = self._identity((step.op, flags, step.arity, own, *[one.identity for one in children]))
        return _summed(node)

    def in_view(self, node: Node, view_rules: int) -> Node:
        """Return a name as a part of a view reads it. It does not stand for the same name outside."""
        return replace(node, view_rules=view_rules, identity=self._identity(("view", view_rules, node.identity)))

    def in_place(self, constant: Node, place: Hashable) -> Node:
        """Return a constant that is equal only to those with the same ``place``."""
        return replace(constant, identity=self._identity(("place", place)))

    def of_both(self, first: Node, second: Node) -> int:
        """Return an identity for two expressions together, which no expression has."""
        return self._identity((first.identity, second.identity))

    def named(self, reference: Reference, at: int = 0) -> Node:
        found = reference.found
        is_field = found.clock in ("", ARRAY)
        identity = self._identity((reference.slot, found.column, found.path) if is_field else found.clock)
        slots = frozenset(() if found.clock and not found.path else (reference.slot,))
        return Node(_COLUMN, at=at, reference=reference, slots=slots, identity=identity, parts=reference.parts)

    def of_slot(
        self,
        slot: Slot,
        at: int = 0,
        parts: Sequence[str] = (),
        path: tuple[str, ...] = (),
        seen: OperandType | None = None,
    ) -> Node:
        """Return the values of a slot, or a field inside them. ``seen`` is the type of that field, if it is known."""
        found = Found("", slot.code, False, path, seen=seen)
        return self.named(Reference(slot, found, None, parts or (slot.name,)), at)

    def operator(self, op: Any, children: Sequence[Node], name: str = "", flags: int = 0, arity: int = 0) -> Node:
        step = pb.Step(op=op, arity=arity or len(children), flags=flags)
        return self.made(Node(step, children, max([child.at for child in children], default=0), name))

    def cast(self, node: Node, sql: SqlType) -> Node:
        """Return a cast to a type without its length. ``character`` would mean ``character(1)``."""
        self.casts.append((node, sql))
        name = sql.key
        if (sql.element or sql).name == "bpchar":
            name = "bpchar[]" if sql.element else "bpchar"
        return self.cast_to(node, name)

    def cast_to(self, node: Node, name: str) -> Node:
        """Return ``node::name``."""
        return self.operator(pb.OP_CAST, [node], name)

    def converted(self, values: Slot | Node, convert: Callable[[Any], Any], name: str) -> Node:
        """Convert a slot or a node without changing its type. ``name`` stands for the function."""
        operand = self.of_slot(values) if isinstance(values, Slot) else values
        return self.made(Node(pb.Step(op=pb.OP_CALL, arity=1), [operand], name=name, value=convert))

    def constant(self, value: Any) -> Node:
        return self.made(Node(pb.Step(op=pb.OP_CONSTANT), value=value))

    def apart(self, node: Node) -> Node:
        """Return an expression with the value of a node, which equal nodes elsewhere do not stand for."""
        call = Node(pb.Step(op=pb.OP_CALL, arity=1), [node], node.at, "coalesce")
        return self.made(call, ("apart", node.at))

    def joined(self, op: Any, terms: Sequence[Node]) -> Node:
        """Return conditions that are joined by ``op``, which is AND or OR."""
        return terms[0] if len(terms) == 1 else self.operator(op, terms)


def spelling_of(value: Any) -> str | bytes:
    """Return what tells a constant from others of its type, such as 1.0 from 1.00. A long one is not copied, because
    a statement can use it thousands of times."""
    if isinstance(value, str | bytes):
        return value
    return value.text if type(value) is Json else repr(value)


def _summed(node: Node) -> Node:
    node.contains, node.slots = node.kind, frozenset()
    for child in node.children:
        node.contains |= child.contains
        if not child.slots <= node.slots:
            node.slots = node.slots | child.slots if node.slots else child.slots
    return node


def walk(roots: Iterable[N], enters: Callable[[N], object]) -> Iterator[N]:
    """Yield nodes from the top and from the left. Yield the children of a node only if ``enters`` is true for it."""
    waiting = [*roots][::-1]
    while waiting:
        node = waiting.pop()
        yield node
        if node.children and enters(node):
            waiting += reversed(node.children)


def reduced(root: N, combine: Callable[[N, list[T]], T], enters: Callable[[N], object] = bool) -> T:
    """Call ``combine`` with each node and the results for its children, and return the result for the root. The
    children of a node count only if ``enters`` is true for it."""
    order: list[tuple[N, int]] = []
    waiting = [root]
    while waiting:
        node = waiting.pop()
        children = node.children if node.children and enters(node) else ()
        order.append((node, len(children)))
        waiting += children
    stack: list[T] = []
    for node, count in reversed(order):
        first = len(stack) - count
        stack[first:] = [combine(node, stack[first:])]
    return stack[0]


def rebuilt(root: Node, enters: Callable[[Node], object], change: Callable[[Node], Node]) -> Node:
    """Return a tree in which ``change`` has replaced each node, after its children. Nodes keep their identities."""

    def changed(node: Node, children: list[Node]) -> Node:
        is_same = all(new is old for new, old in zip(children, node.children, strict=False))
        return change(node if is_same else _summed(replace(node, children=children)))

    return reduced(root, changed, enters)


def terms_of(node: N, op: int = pb.OP_AND) -> list[N]:
    """Return the parts of a condition that are joined by ``op``."""
    return [one for one in walk([node], lambda one: one.op == op) if one.op != op]


def reads_documents(root: Node) -> bool:
    """Return whether an expression reads anything but declared columns and constants."""
    for node in walk([root], bool):
        reference = node.reference
        if reference is None or reference.found.clock:
            continue
        if reference.columns is None:
            if reference.slot.is_from_documents or reference.found.path:
                return True
        elif reference.found.declared is None:
            return True
    return any(node.op == pb.OP_FIELD for node in walk([root], bool))


def without_casts(node: Node, *, with_sizes: bool = False) -> Node:
    """Return the operand that is written inside plain casts, such as the name in ``'s'::regclass``. Its value may
    differ from that of ``node``. A cast such as ``varchar(5)`` is removed only ``with_sizes``."""
    while node.op == pb.OP_CAST and (with_sizes or len(node.children) == 1):
        node = node.children[0]
    return node


def of_slot(builder: Builder, slot: Slot, code: str) -> Item:
    """Return the operand for a value of a slot that ``code`` reads."""
    name = slot.name if slot.name != "key" or slot.type.only is Type.TEXT else ""
    code = f"{builder.bind(single)}({code})" if slot.is_checked else code
    rows = [of_slot(builder, column, "") for column in slot.columns]
    return Item(code, 1, slot.type, column=name, rows=rows, node=slot.expression)


def blamed(error: Error, node: Node) -> Error:
    """Add the position of a node to an error that has none."""
    if not error.item and error.span is None and node.at:
        error.item, error.part = node.at, pb.PART_STEP
    return error
