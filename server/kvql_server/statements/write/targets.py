"""Read the left side of an assignment in a SET clause, such as ``key.ttl``, ``address.city`` or ``items[0].price``."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, TypeAlias

from kvql import errors
from kvql.codec import decode_values
from kvql.names import short
from kvql.v1 import kvql_pb2 as pb
from kvql.values import NESTING_MAX
from kvql_server.expressions import text as sql
from kvql_server.expressions.items import malformed, names_of
from kvql_server.expressions.scope import Scope, is_meant

TTL: Final = "key.ttl"
EXPIRES_AT: Final = "key.expires_at"
_SETTABLE: Final = ("value", TTL, EXPIRES_AT)
_STEPS_MAX: Final = 2 * NESTING_MAX + 1
"""The maximum number of steps in a target: one for the column, and two for each index, a constant and OP_INDEX."""
Path: TypeAlias = tuple[str | int, ...]


class Target:
    """The left side of an assignment: a column such as ``key.ttl``, or a field or an item inside a JSON value. In the
    second case, ``path`` has the names and indexes that lead to it, and ``column`` is empty."""

    __slots__ = ("column", "field", "is_meant", "path", "step")

    def __init__(self, scope: Scope, assignment: pb.Assignment) -> None:
        parts, inside = _read(assignment)
        found = scope.find(list(parts))
        if inside and found.column != "value":
            raise errors.error(errors.UNKNOWN_COLUMN, f"column {found.column} has no fields")
        self.path: Path = (*found.path, *inside)
        self.column = "" if self.path else found.column
        self.field = None if inside else found.declared
        self.is_meant = is_meant(parts, found.path)
        """Whether the name clearly means a field, because it begins with ``value``."""
        self.step = 0
        """The position of the last step (operator, constant or name) of the assigned expression, counted from 1 over
        all expressions of the statement. An error uses it to say which part of the statement is wrong."""
        if found.entry != "e" or (self.column and self.column not in _SETTABLE):
            column = self.column if found.entry == "e" else short(".".join(parts))
            raise errors.error(
                errors.INVALID, f"column {column} cannot be set", hint=f"{', '.join(_SETTABLE)} and fields can be set"
            )
        metadata = f"key.{parts[-1].lower()}"
        if len(self.path) == 1 and metadata in _SETTABLE and not self.field and not self.is_meant:
            raise errors.error(
                errors.UNKNOWN_COLUMN,
                f"column {parts[-1]} does not exist",
                hint=f"did you mean {metadata}? if not, write value.{parts[-1]}",
            )


def _read(assignment: pb.Assignment) -> tuple[Sequence[str], Path]:
    """Return the parts of the column that an assignment names, and the names and indexes that follow it."""
    if not assignment.HasField("target"):
        return assignment.path, ()
    target = assignment.target
    if len(target.steps) > _STEPS_MAX or len(target.constants.types) > _STEPS_MAX:
        raise errors.error(errors.TOO_COMPLEX, f"JSON is nested at most {NESTING_MAX} levels deep")
    constants = decode_values(target.constants)
    parts: Sequence[str] = ()
    inside: list[str | int] = []
    index = None
    for at, step in enumerate(target.steps):
        if step.op == pb.OP_COLUMN and not at:
            parts = names_of(target.names, step.argument, step.arity or 1)
        elif step.op == pb.OP_FIELD and index is None:
            inside += names_of(target.names, step.argument, 1)
        elif step.op == pb.OP_CONSTANT and index is None and step.argument < len(constants):
            index = constants[step.argument]
        elif step.op == pb.OP_INDEX and isinstance(index, str | int) and not isinstance(index, bool):
            inside.append(index)
            index = None
        else:
            raise errors.error(
                errors.NOT_SUPPORTED,
                "SET needs a number, a text or a parameter in brackets",
                hint="write tags[0], value['name'] or tags[:place]",
            )
    if not parts or index is not None:
        raise malformed("it does not name a column")
    return parts, tuple(inside)


def shown(assignment: pb.Assignment) -> str:
    """Return the left side of an assignment for EXPLAIN."""
    return sql.text(assignment.target) if assignment.HasField("target") else ".".join(assignment.path)
