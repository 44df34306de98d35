"""Compute the condition of WHERE on columns, for many thousand rows at a time.

Comparisons of numbers are done by numpy. All other conditions run the same generated code as for pairs, but only once
for each different value of a field. So the rules of the language are not implemented twice.

The result must be exactly that of reading all pairs, with its notices and errors. So :class:`Unusual` is raised in all
cases in which a row would give a notice or an error; the statement then reads the pairs. For the same reason, each part
of a condition is computed only for the rows for which it would be computed otherwise (``active``).
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from decimal import Decimal
from fractions import Fraction
from typing import Any, Final, NamedTuple

import numpy as np

from kvql.codec import decode_values
from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type
from kvql_server.engines.columns.arrays import (
    ABSENT,
    HASH_NO_FIELD,
    HASH_NULL,
    HASH_ODD,
    NO_FIELD,
    ODD,
    SCALED_MAX,
    Array,
    Codes,
    Column,
    Digits,
    Hashes,
    Numbers,
    Texts,
    Unfit,
    hashes_of,
)
from kvql_server.engines.columns.decoding import Path, decoded
from kvql_server.engines.columns.frame import PAGE, View
from kvql_server.expressions import Builder
from kvql_server.expressions.fields import MISSING, kvql
from kvql_server.expressions.items import NEGATED, WIDE
from kvql_server.expressions.library.readings import Types, read_all
from kvql_server.expressions.scope import Scope
from kvql_server.expressions.steps import operands
from kvql_server.expressions.terms import CONVERTED
from kvql_server.query.searches import SEARCHES, Pattern, pattern_of, search
from kvql_server.request.context import Work

FALSE, TRUE, NULL, UNUSUAL = range(4)
BLOCK_ROWS: Final = 1 << 17
"""The number of rows for which a single comparison is computed at a time. This takes up to 0.2 ms."""
_BLOCK_STEPS: Final = 8
"""A condition with more operators, constants and names than this has smaller blocks."""
_BLOCKS_MAX: Final = 16
"""The largest factor by which blocks get smaller."""
_BLOCKS_FOR_HASHES: Final = 4
"""The factor by which blocks get smaller if hashes are compared. So 3 % of the rows can be candidates."""
_COMPARED_MAX: Final = 8
"""The maximum number of values with which each row is compared. With more, it is faster to look the row up."""
_CANDIDATES_MAX: Final = 1_000
_VALUES_AT_ONCE: Final = 128
_MANY_VALUES: Final = 1_000
"""The number of different values of a field from which equal or matching texts are searched all at once."""
_LOGIC: Final = frozenset({pb.OP_AND, pb.OP_OR, pb.OP_NOT})
_COMPARE: Final[dict[int, Any]] = {
    pb.OP_EQ: np.equal, pb.OP_NE: np.not_equal,
    pb.OP_LT: np.less, pb.OP_LE: np.less_equal, pb.OP_GT: np.greater, pb.OP_GE: np.greater_equal,
}  # fmt: skip
_MIRRORED: Final[dict[int, int]] = {pb.OP_LT: pb.OP_GT, pb.OP_LE: pb.OP_GE, pb.OP_GT: pb.OP_LT, pb.OP_GE: pb.OP_LE}
_BETWEEN_INTEGERS: Final[dict[int, int]] = {pb.OP_GE: pb.OP_GT, pb.OP_LT: pb.OP_LE}
_NUMERIC: Final = frozenset({*_COMPARE, pb.OP_BETWEEN, pb.OP_IN, pb.OP_IS_NULL})
"""The operators that numpy computes for a field with numbers."""
_HASHED: Final = frozenset({pb.OP_EQ, pb.OP_NE, pb.OP_IN})
"""The operators that find texts by their hashes."""
_NEEDS_FIELD: Final = frozenset({*_COMPARE, pb.OP_LIKE, pb.OP_MATCH, pb.OP_STARTS_WITH, pb.OP_BETWEEN, pb.OP_IN})


class Unusual(Exception):
    """Columns cannot answer the statement exactly, so it must read the pairs."""


class Row(NamedTuple):
    """Takes the place of a pair when generated code computes something for one value."""

    value: Any


def value_of(stored: Any) -> Any:
    """Return the value of the query language for a value that a column has stored."""
    if stored is ABSENT:
        return MISSING
    if type(stored) is tuple:
        kind, value = stored
        return kvql(Decimal(value) if kind is Digits else value)
    return stored


class Tests(NamedTuple):
    """For each row: whether a condition is TRUE, and whether it is NULL."""

    true: Array
    null: Array | None


class Block(NamedTuple):
    """Some rows of a view."""

    view: View
    start: int
    end: int


# ── a condition on one field ──────────────────────────────────────────────────────────────────────────────────────


class Leaf:
    """A part of a condition that reads one field, such as ``status = 'paid'``."""

    def __init__(self, builder: Builder, expression: pb.Expression, path: Path, types: Types) -> None:
        is_converted = types <= CONVERTED
        self.path = path
        self._is_converted = is_converted
        """Whether the field has another type than the JSON value that contains it."""
        self._steps = expression.steps
        self._operator = expression.steps[-1]
        self._builder = builder
        self._column: Column
        self._states: Array
        self._matches: Array
        """For each row of a column of texts: whether the text matches ``pattern``."""
        self._wanted: Array
        """The constants of IN as scaled numbers, or the hashes of constant texts. They are sorted."""
        self._constants: list[Any] = []
        """The constants with which the operator compares the field. Empty if it does something else."""
        self._op: int = self._operator.op
        self.asked = False
        self.found = False
        item = builder.program(expression)
        if item.is_constant or len(builder.paths) > 1:
            raise Unusual
        for field in builder.paths.values():
            builder.variables[field.name] = _itself
        self._code = item.logical
        kinds = [step.op for step in self._steps[:-1]]
        if kinds == [pb.OP_CONSTANT, pb.OP_COLUMN]:
            kinds.reverse()
            self._op = _MIRRORED.get(self._op, self._op)
        self._is_plain = kinds == [pb.OP_COLUMN, *[pb.OP_CONSTANT] * (len(kinds) - 1)]
        if self._is_plain:
            constants = decode_values(expression.constants, intervals=True)
            self._constants = [constants[step.argument] for step in self._steps if step.op == pb.OP_CONSTANT]
            if self._op in _NUMERIC:
                self._constants = read_all(self._constants, types)
        is_search = self._is_plain and self._steps[0].op == pb.OP_COLUMN and self._op in SEARCHES and not is_converted
        self.pattern = pattern_of(self._operator, self._constants) if is_search else None
        """A pattern that finds the texts for which the condition is TRUE, or None."""

    @property
    def needs_field(self) -> bool:
        """Whether the condition can be TRUE only for a pair that has the field."""
        return self._is_plain and self._op in _NEEDS_FIELD and not self._operator.flags & NEGATED

    async def prepare(self, view: View, work: Work) -> None:
        """Compute the condition for each different value of the field, if the column has a list of them."""
        self._column = column = view.columns[self.path]
        if isinstance(column, Codes):
            self._states = await self._states_of(column, work)
        elif isinstance(column, Texts) and self.pattern is not None:
            self._matches = np.zeros(view.size, np.bool_)
            for rows in search(column, self.pattern):
                await work.turn()
                if len(rows):
                    self._matches[rows[rows < view.size]] = True
        elif isinstance(column, Hashes):
            if not self._finds_texts:
                raise Unusual
            self._wanted = np.sort(hashes_of(self._constants))
        elif not self._compares_numbers:
            raise Unusual
        elif self._op == pb.OP_IN:
            wanted: list[int] = []
            async for some in work.pieces(self._constants, _VALUES_AT_ONCE):
                scaled = [Fraction(constant) * 10**column.scale for constant in some]
                wanted += [int(one) for one in scaled if one.denominator == 1 and abs(one) <= SCALED_MAX]
            self._wanted = np.sort(np.array(wanted, np.int64))

    @property
    def decodes(self) -> bool:
        """Whether :meth:`tests` decodes the pairs whose hashes are those of the constants."""
        return isinstance(self._column, Hashes) and self.pattern is None

    @property
    def _compares_numbers(self) -> bool:
        """Whether numpy can compute the condition for a field with numbers."""
        has_numbers = {int, Decimal}.issuperset(map(type, self._constants))
        return self._is_plain and not self._is_converted and self._op in _NUMERIC and has_numbers

    @property
    def _finds_texts(self) -> bool:
        """Whether the condition is that the field is equal to one of some texts, or its opposite."""
        return self._op in _HASHED and {*map(type, self._constants)} == {str} and not self._is_converted

    @property
    def _is_negated(self) -> bool:
        return self._op == pb.OP_NE or bool(self._operator.flags & NEGATED)

    async def _states_of(self, column: Codes, work: Work) -> Array:
        """Return the result of the condition for each different value of the field."""
        function = self._builder.run(f"def leaf(k, e):\n return {self._code}\n", "leaf")
        values = list(column.numbers)
        states, places = np.zeros(len(values), np.uint8), np.arange(len(values))
        if len(values) > _MANY_VALUES and (self._finds_texts or self.pattern is not None):
            found = np.zeros(len(values), np.bool_)
            if self.pattern is None:
                found[[column.numbers[text] for text in self._constants if text in column.numbers]] = True
            else:
                found = await self._searched(values, self.pattern, work)
            states[found != self._is_negated] = TRUE
            places = np.array([at for at, value in enumerate(values) if type(value) is not str], np.int64)
        for at in range(0, len(places), _VALUES_AT_ONCE):
            await work.turn()
            some = places[at : at + _VALUES_AT_ONCE]
            states[some] = [self._state(function, values[place]) for place in some.tolist()]
        return states

    async def _searched(self, values: list[Any], pattern: Pattern, work: Work) -> Array:
        """Return for each value whether it is a text that matches a pattern."""
        texts = Texts()
        try:
            for at in range(0, len(values), PAGE):
                await work.turn()
                texts.add(values[at : at + PAGE])
        except Unfit:
            raise Unusual from None
        found = np.zeros(len(values), np.bool_)
        for rows in search(texts, pattern):
            await work.turn()
            found[rows] = True
        return found

    def _state(self, function: Callable[[None, Row], Any], stored: Any) -> int:
        if stored is ODD:
            return UNUSUAL
        skipped = self._builder.skipped.types
        try:
            result = function(None, Row(value_of(stored)))
        except Error:
            return UNUSUAL
        if skipped:
            skipped.clear()
            return UNUSUAL
        return NULL if result is None else int(result)

    def tests(self, block: Block, active: Array) -> Tests:
        column, rows = self._column, slice(block.start, block.end)
        if isinstance(column, Numbers):
            values = column.values.array[rows]
            if not column.has_empty and self._op != pb.OP_IS_NULL:
                self._note(active, values, None)
                return Tests(self._compared(values, column.scale), None)
            scales = column.scales.array[rows]
            self._note(active, scales, NO_FIELD)
            empty = scales >= NO_FIELD
            if self._op == pb.OP_IS_NULL:
                return Tests(~empty if self._operator.flags & NEGATED else empty, None)
            return Tests(self._compared(values, column.scale) & ~empty, empty if empty.any() else None)
        if isinstance(column, Hashes):
            return self._found(column, block, active)
        codes, states = column.codes.array[rows], self._states
        self._note(active, codes, column.numbers.get(ABSENT))
        if UNUSUAL in states and (active & _having(codes, states == UNUSUAL)).any():
            raise Unusual
        return Tests(_having(codes, states == TRUE), _having(codes, states == NULL) if NULL in states else None)

    def _note(self, active: Array, stored: Array, absent: int | None) -> None:
        """Remember whether the field was read, and whether a row has it. Otherwise the user would get a notice.
        ``absent`` is stored for a row without the field; None if all rows have it."""
        if not self.found and active.any():
            self.asked = True
            self.found = absent is None or bool((active & (stored != absent)).any())

    def _compared(self, values: Array, scale: int) -> Array:
        """Compare scaled numbers with the constants."""
        if self._op == pb.OP_BETWEEN:
            low, high = self._constants
            result = _compared(pb.OP_GE, values, scale, low) & _compared(pb.OP_LE, values, scale, high)
        elif self._op == pb.OP_IN:
            result = _among(values, self._wanted)
        else:
            return _compared(self._op, values, scale, self._constants[0])
        return ~result if self._operator.flags & NEGATED else result

    def _found(self, column: Hashes, block: Block, active: Array) -> Tests:
        """Find the texts that match the pattern, or those that are equal to a constant."""
        hashes = column.hashes.array[block.start : block.end]
        self._note(active, hashes, HASH_NO_FIELD)
        if self.pattern is not None:
            if (active & (hashes == HASH_ODD)).any():
                raise Unusual  # the user gets a notice that the row was skipped
            true = self._matches[block.start : block.end] & (hashes > HASH_ODD)
        else:
            true = _among(hashes, self._wanted) & active
            (rows,) = true.nonzero()
            if len(rows) > _CANDIDATES_MAX:
                raise Unusual
            if len(rows):
                entries = [block.view.entries[block.start + row] for row in rows.tolist()]
                constants = frozenset(self._constants)
                (values,) = decoded(entries, [self.path])
                if len(values) < len(rows):
                    raise Unusual  # to decode all of them would block other requests
                true[rows] = [type(value) is str and value in constants for value in values]
        null = hashes <= HASH_NULL
        if self._is_negated:
            true = ~(true | null)
        return Tests(true, null)


def _having(codes: Array, wanted: Array) -> Array:
    """Return for each row whether ``wanted`` is true for its code."""
    few = np.flatnonzero(wanted)
    return wanted.take(codes) if len(few) > _COMPARED_MAX else _among(codes, few)


def _among(values: Array, wanted: Array) -> Array:
    """Return for each value whether it is in ``wanted``, which must be sorted."""
    found: Array
    if len(wanted) > _COMPARED_MAX:
        found = wanted.take(wanted.searchsorted(values), mode="clip") == values
        return found
    found = values == wanted.item(0) if len(wanted) else np.zeros(len(values), np.bool_)
    for one in wanted[1:].tolist():
        found |= values == one
    return found


def _compared(op: int, values: Array, scale: int, constant: int | Decimal) -> Array:
    """Compare numbers that were multiplied by ``10**scale`` with a constant, exactly."""
    scaled = Fraction(constant) * 10**scale
    whole = math.floor(scaled)
    if whole != scaled:
        # 2.5 is between the integers 2 and 3, so x >= 2.5 is x > 2, and x < 2.5 is x <= 2
        if op in (pb.OP_EQ, pb.OP_NE):
            return np.full(len(values), op == pb.OP_NE)
        op = _BETWEEN_INTEGERS.get(op, op)
    compared: Array = _COMPARE[op](values, max(-2 * SCALED_MAX, min(2 * SCALED_MAX, whole)))
    return compared


def _itself(value: Any) -> Any:
    return value


# ── the whole condition ───────────────────────────────────────────────────────────────────────────────────────────


class Node(NamedTuple):
    """AND, OR or NOT with its operands; or a condition on one field."""

    op: int
    parts: list[Node]
    leaf: Leaf | None = None


class Mask:
    """The condition of a WHERE, which is computed on columns."""

    def __init__(self, scope: Scope, now: int, where: pb.Expression) -> None:
        self._scope = scope
        self._now = now
        self._steps = len(where.steps)
        self.leaves: list[Leaf] = []
        waiting: list[tuple[int, int, list[Any]]] = []
        for at, step in enumerate(where.steps):
            count = operands(step)
            children = waiting[len(waiting) - count :]
            del waiting[len(waiting) - count :]
            waiting.append((children[0][0] if children else at, at, children))
        self._root = self._node(where, waiting[0])

    def _node(self, where: pb.Expression, tree: tuple[int, int, list[Any]]) -> Node:
        start, at, children = tree
        op = where.steps[at].op
        if op in _LOGIC:
            if len(children) > WIDE:
                raise Unusual
            return Node(op, [self._node(where, child) for child in children])
        steps = where.steps[start : at + 1]
        builder = Builder(self._scope, self._now, len(steps))
        builder.clause = "WHERE"
        expression = pb.Expression(steps=steps, names=where.names, constants=where.constants)
        leaf = Leaf(builder, expression, *field_of(self._scope, expression))
        self.leaves.append(leaf)
        return Node(op, [], leaf)

    @property
    def needs_fields(self) -> bool:
        """Whether the condition can be TRUE only for a pair that has all fields."""
        return all(leaf.needs_field for leaf in self.leaves) and not self._has(self._root, {pb.OP_OR, pb.OP_NOT})

    @property
    def parts(self) -> int:
        """The factor by which blocks must be smaller than for a single comparison. The leaves must be prepared."""
        least = _BLOCKS_FOR_HASHES if any(leaf.decodes for leaf in self.leaves) else 1
        return max(least, min(math.ceil(self._steps / _BLOCK_STEPS), _BLOCKS_MAX))

    def _has(self, node: Node, operators: set[int]) -> bool:
        return node.op in operators or any(self._has(part, operators) for part in node.parts)

    def true(self, block: Block) -> Array:
        """Return for which rows the condition is TRUE."""
        return self._true(self._root, block, block.view.alive[block.start : block.end])

    def _true(self, node: Node, block: Block, active: Array) -> Array:
        if node.op == pb.OP_AND:
            for part in node.parts:
                active = self._true(part, block, active)
            return active
        if node.op == pb.OP_OR:
            left = active
            for part in node.parts:
                left = left & ~self._true(part, block, left)
            return active & ~left
        return self._tests(node, block, active).true & active

    def _tests(self, node: Node, block: Block, active: Array) -> Tests:
        """Compute a condition inside NOT, where NULL and FALSE differ."""
        if node.leaf is not None:
            return node.leaf.tests(block, active)
        if node.op == pb.OP_NOT:
            true, null = self._tests(node.parts[0], block, active)
            return Tests(~true if null is None else ~(true | null), null)
        decided, unknown = np.zeros(len(active), np.bool_), np.zeros(len(active), np.bool_)
        for part in node.parts:
            true, null = self._tests(part, block, active & ~decided)
            if null is not None:
                unknown |= null
            # TRUE decides the result of OR, and FALSE that of AND
            decided |= true if node.op == pb.OP_OR else ~true if null is None else ~(true | null)
        unknown &= ~decided
        return Tests(decided if node.op == pb.OP_OR else ~(decided | unknown), unknown)


def field_of(scope: Scope, expression: pb.Expression) -> tuple[Path, Types]:
    """Return the field that an expression reads, and the types that it can have. Raise ``Unusual`` if the expression
    reads several fields, or something else."""
    fields = set[tuple[Path, Types]]()
    for step in expression.steps:
        if step.op in (pb.OP_SUBQUERY, pb.OP_INDEX, pb.OP_FIELD):
            raise Unusual
        if step.op == pb.OP_COLUMN:
            parts = list(expression.names[step.argument : step.argument + (step.arity or 1)])
            if scope.alias(parts) is not None:
                raise Unusual
            found = scope.find(parts)
            if found.clock and not found.path:
                continue
            # the numbers in the JSON value are exact, but those of a FLOAT field are not
            if not found.is_plain_field or found.nullable or found.types == {Type.FLOAT}:
                raise Unusual
            fields.add((found.path, found.types))
    if len(fields) != 1:
        raise Unusual
    return fields.pop()


def blocks(view: View, mask: Mask | None) -> Iterator[Block]:
    """Divide a view into blocks of rows, for each of which the condition takes less than a millisecond."""
    size = BLOCK_ROWS if mask is None else math.ceil(BLOCK_ROWS / mask.parts)
    for start in range(0, view.size, size):
        yield Block(view, start, min(start + size, view.size))
