"""Work out the undo metadata (*facts*) for a row that an upsert inserts because there was none to update.

An accident may have deleted that row. Its undo must then know what the statement would have done to it. With
``VALUES (?, 1) ON CONFLICT DO UPDATE SET n = n + 1``, the new 1 is an addition to nothing; with ``VALUES (?, 100)`` it
is not.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from decimal import Decimal
from typing import Any, Final, NamedTuple

from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json
from kvql_server.model.write_metadata import Kind, Path
from kvql_server.sql.expressions.cast_rules import Cast
from kvql_server.sql.expressions.trees import Node
from kvql_server.sql.history.effects import Effects, bare, wrappers

_NUMBERS: Final = (int, float, Decimal)


class _Step(NamedTuple):
    """An operand that the update adds to a part, or appends."""

    path: Path
    operator: Node
    constant: Node | None
    """None if the update adds the value that a new row gets."""
    casts: Sequence[Cast | None]
    """The lossy casts around the operand."""


class UpsertFacts:
    def __init__(self, effects: Effects, is_inserted: Callable[[Node, Path], bool]) -> None:
        """``is_inserted`` says whether an expression is what a new row gets at a path, as ``excluded.n`` is."""
        self._facts = effects.facts({})
        self._parts = self._facts.parts
        self._steps: list[_Step] = []
        values = {tuple(write.place): bare(write.value) for write in effects.writes if write.value is not None}
        for path, kind in self._parts.items():
            if kind not in (Kind.ADDED, Kind.APPENDED):
                continue
            written = _only_operand(effects, values[path], path) if path in values else None
            if written is None:
                self._parts[path] = Kind.COMPUTED
                continue
            operand = bare(written)
            casts = [effects.lossy[one] for one in wrappers(written) if one in effects.lossy]
            if operand.op == pb.OP_CONSTANT:
                self._steps.append(_Step(path, values[path], operand, casts))
            elif values[path].op == pb.OP_SUBTRACT or not (is_inserted(operand, path) or is_inserted(written, path)):
                self._parts[path] = Kind.COMPUTED
            elif casts:
                self._steps.append(_Step(path, values[path], None, casts))
        self._text = "" if self._parts == {(): Kind.SET} else self._facts.text
        self.constants = [step.constant for step in self._steps if step.constant is not None]

    def text(self, value: Any, constants: Sequence[Any] = ()) -> str:
        """Return the facts of a new row. A prepared statement passes the present values of ``constants``."""
        if not self._steps:
            return self._text
        row = value.load() if type(value) is Json else value
        given = iter(constants or [node.peek() for node in self.constants])
        pairs = [(step, step.constant and next(given)) for step in self._steps]
        unlike = {step.path: Kind.COMPUTED for step, constant in pairs if not _begins_with(row, step, constant)}
        return self._facts._replace(parts=self._parts | unlike).text if unlike else self._text


def _only_operand(effects: Effects, node: Node, path: Path) -> Node | None:
    """Return ``x`` for ``n + x``, and None for a longer sum."""
    operands = node.children
    others = [one for one in operands if not effects.reads(one, path)]
    is_longer = any(bare(one).op in (pb.OP_ADD, pb.OP_SUBTRACT, pb.OP_CONCAT) for one in operands if one not in others)
    return others[0] if len(operands) == 2 and len(others) == 1 and not is_longer else None


def _begins_with(row: Any, step: _Step, constant: Any) -> bool:
    """Return whether a new row has what the step would have made of zero, or of an empty array."""
    for name in step.path:
        row = row.get(name) if type(row) is dict else None
    if step.casts and not all(type(row) in _NUMBERS and cast and cast.keeps_number(row) for cast in step.casts):
        return False
    if step.constant is None:
        return True
    if type(constant) is Json:
        constant = constant.load()
    if type(row) in _NUMBERS and type(constant) in _NUMBERS:
        inserted = Decimal(str(row))
        return (inserted.copy_negate() if step.operator.op == pb.OP_SUBTRACT else inserted) == Decimal(str(constant))
    return row in (constant, [constant])
