"""Find the facts of a row that an upsert inserts, because there was none to update.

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
from kvql_server.model.facts import Facts, Kind, Path
from kvql_server.sql.expressions.trees import Node
from kvql_server.sql.history.effects import Effects, bare

_NUMBERS: Final = (int, float, Decimal)


class _Step(NamedTuple):
    """A constant that the update adds to a part, or appends."""

    path: Path
    operator: Node
    constant: Node


class UpsertFacts:
    def __init__(self, effects: Effects, is_inserted: Callable[[Node, Path], bool]) -> None:
        """``is_inserted`` says whether an expression is what a new row gets at a path, as ``excluded.n`` is."""
        self._parts = effects.facts({}).parts
        self._steps: list[_Step] = []
        values = {tuple(write.place): bare(write.value) for write in effects.writes if write.value is not None}
        for path, kind in self._parts.items():
            if kind not in (Kind.ADDED, Kind.APPENDED):
                continue
            operand = _only_operand(effects, values[path], path) if path in values else None
            if operand is not None and operand.op == pb.OP_CONSTANT:
                self._steps.append(_Step(path, values[path], operand))
            elif operand is None or values[path].op == pb.OP_SUBTRACT or not is_inserted(operand, path):
                self._parts[path] = Kind.COMPUTED
        self._text = "" if self._parts == {(): Kind.SET} else Facts(self._parts).text
        self.constants = [step.constant for step in self._steps]

    def text(self, value: Any, constants: Sequence[Any] = ()) -> str:
        """Return the facts of a new row. A prepared statement passes the present values of ``constants``."""
        if not self._steps:
            return self._text
        row = value.load() if type(value) is Json else value
        pairs = zip(self._steps, constants or [node.peek() for node in self.constants], strict=True)
        unlike = {step.path: Kind.COMPUTED for step, constant in pairs if not _begins_with(row, step, constant)}
        return Facts(self._parts | unlike).text if unlike else self._text


def _only_operand(effects: Effects, node: Node, path: Path) -> Node | None:
    """Return ``x`` for ``n + x``, and None for a longer sum."""
    operands = [bare(child) for child in node.children]
    others = [one for one in operands if not effects.reads(one, path)]
    is_longer = any(one.op in (pb.OP_ADD, pb.OP_SUBTRACT, pb.OP_CONCAT) for one in operands if one not in others)
    return others[0] if len(operands) == 2 and len(others) == 1 and not is_longer else None


def _begins_with(row: Any, step: _Step, constant: Any) -> bool:
    """Return whether a new row has what the step would have made of zero, or of an empty array."""
    for name in step.path:
        row = row.get(name) if type(row) is dict else None
    if type(constant) is Json:
        constant = constant.load()
    if type(row) in _NUMBERS and type(constant) in _NUMBERS:
        inserted = Decimal(str(row))
        return (inserted.copy_negate() if step.operator.op == pb.OP_SUBTRACT else inserted) == Decimal(str(constant))
    return row in (constant, [constant])
