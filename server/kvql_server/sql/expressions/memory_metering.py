"""Account for the memory of long values at the places where generated code creates them.

One value has a limited length (``library.lengths``), so memory grows only where values *wait* for others: an operand
for the next operands, a cell for the rest of its row, and a row for the rest of its batch. Such a value passes through
``Meter.hold``. A row that holds too much fails with 54001, and a batch that holds too much ends early. An operator that
keeps a batch counts it with ``request.memory``.

The *place* of a value is the number of values that wait while it is computed. For example:

    ARRAY[lower(a), replace(upper(b), 'x', lower(c)), upper(d)]
          0         1       1              2          2

A value at place 1 shows that the earlier values at places 1 and 2 are no longer needed. So nothing must be released or
reset, not even after an error, and a long expression whose values do not wait counts for little.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Any, Final, TypeVar

from kvql import errors
from kvql.errors import Error
from kvql.support.records import NamedTuple
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json, Type
from kvql_server.sql.expressions.code_fragments import Item
from kvql_server.sql.expressions.library.operand_types import OperandType
from kvql_server.sql.expressions.trees import Node
from kvql_server.sql.expressions.weights import long

if TYPE_CHECKING:
    from kvql_server.request.context import Call
    from kvql_server.sql.expressions.code_generator import Builder

T = TypeVar("T")
BATCH_BYTES: Final = 4 * 1024 * 1024
"""The size of computed values after which a batch ends."""
ROW_BYTES_MAX: Final = 64 * 1024 * 1024
"""The limit for the operands of one expression, unless its statement may have more memory."""
SHORT: Final = 1024
"""A value up to this length is not counted. The number of steps and rows in a piece of work bounds their sum."""
_FREE_PLACES: Final = 6
"""So many operands wait without being counted. Ordinary expressions have no more, and so lose no time."""
_LONG_TYPES: Final = frozenset({Type.TEXT, Type.BYTES, Type.JSON})
_ONE_AT_A_TIME: Final = frozenset({pb.OP_AND, pb.OP_OR, pb.OP_CASE})


def operand_bytes_max(call: Call) -> int:
    """Return the limit for the operands of one expression: the memory that both the query and its user may have."""
    allowed = call.settings.query_bytes_max
    if call.lane.account is not None:
        allowed = min(allowed, call.lane.account.bytes_max)
    return max(allowed, ROW_BYTES_MAX)


def row_too_large(bytes_max: int) -> Error:
    hint = "select fewer columns at a time"
    return errors.error(errors.TOO_COMPLEX, f"row is too large (the limit is {bytes_max:,} bytes)", hint=hint)


def may_be_long(operand: OperandType) -> bool:
    return not _LONG_TYPES.isdisjoint(operand.stored)


def _length(value: Any) -> int:
    """Return the length of a value, or of a tuple with the values of a write's clause."""
    kind = type(value)
    if isinstance(value, tuple):
        return sum(map(_length, value))
    if kind is Json:
        return len(value.text)
    return len(value) if kind is bytes or isinstance(value, str) else 0


class _Held(NamedTuple):
    """A long value that waits. ``total`` is its length with those of all values ``below`` it."""

    place: int
    total: int
    below: _Held | None


class Meter:
    """Counts the long values of one piece of generated code."""

    __slots__ = ("_bytes_max", "_top", "made")

    def __init__(self, bytes_max: int = ROW_BYTES_MAX) -> None:
        self._bytes_max = bytes_max
        self._top: _Held | None = None
        self.made = 0
        """The length of all long values since ``rows`` began."""

    def hold(self, value: Any, place: int) -> Any:
        """Count a value and return it. Raise 54001 if the values that wait are too long together."""
        size = len(value) if type(value) is str else _length(value)
        top = self._top
        if top is None and size <= SHORT:
            return value
        while top is not None and top.place >= place:
            top = top.below
        if size > SHORT:
            self.made += size
            top = _Held(place, size if top is None else size + top.total, top)
            if top.total > self._bytes_max:
                raise row_too_large(self._bytes_max)
        self._top = top
        return value

    def rows(self, rows: Iterable[T]) -> Iterator[T]:
        """Yield rows to the generated code until their values fill a batch."""
        self.made = 0
        for row in rows:
            yield row
            if self.made > BATCH_BYTES:
                return


class Operands:
    """Finds the places of the operands in one tree while it is translated, and lets a meter count them."""

    def __init__(self, builder: Builder) -> None:
        self._builder = builder
        self._hold = ""
        self._waiting = 0
        self._places: list[int | None] = []
        """For each operand whose operator is not translated yet: its place, or None if it is not counted."""
        self._used_at_once: set[Node] = set()

    def enter(self, node: Node) -> bool:
        """Note an operator before its operands are translated."""
        if node.op in _ONE_AT_A_TIME:
            self._used_at_once.update(node.children)
        return True

    def counted(self, children: list[Item], *, continues_chain: bool) -> list[Item]:
        """Return the operands of the next operator, with code that counts them where that is needed."""
        bytes_max = self._builder.bytes_max
        if len(children) > _FREE_PLACES and sum(map(long, children)) > bytes_max:
            raise row_too_large(bytes_max)  # the operator may convert each use of a constant
        if self._waiting <= _FREE_PLACES or sum([not child.is_constant for child in children]) < 2:
            return children
        counted = list(children)
        for at, place in enumerate(self._places[-len(children) :]):
            if place is not None and place >= _FREE_PLACES and (at or not continues_chain):
                counted[at] = self._held(children[at], place)
        return counted

    def _held(self, item: Item, place: int) -> Item:
        self._hold = self._hold or self._builder.bind(Meter(self._builder.bytes_max).hold)
        self._builder.settle(item)
        held = item.copy()
        held.code = f"{self._hold}({item.code}, {place})"
        held.depth += 1
        held.parts = []
        return held

    def add(self, node: Node, item: Item) -> None:
        """Put the result of a node in the place of its operands."""
        place = self._waiting
        for _ in node.children:
            if (own := self._places.pop()) is not None:
                place = own
        if item.is_constant or item.rows or item.is_star or node in self._used_at_once or not may_be_long(item.type):
            self._places.append(None)
            self._waiting = place
            return
        self._places.append(place)
        # the operands of a chain such as ``a || b || c`` wait until its end
        self._waiting = max(self._waiting, place + 1) if item.parts else place + 1
