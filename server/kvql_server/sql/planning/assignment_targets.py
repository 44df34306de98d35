"""Read the left side of an assignment in a SET clause, such as ``key.ttl``, ``address.city`` or ``items[0].price``."""

from __future__ import annotations

from collections.abc import Container, Sequence
from decimal import Decimal
from itertools import takewhile
from typing import Any, Final, TypeAlias

from kvql import errors
from kvql.language.dialects import Dialect
from kvql.language.names import SCORE, exact, short, sql_name
from kvql.v1 import kvql_pb2 as pb
from kvql.values import NESTING_MAX, type_of
from kvql_server.catalog.records import Field
from kvql_server.model import common_errors
from kvql_server.sql.costing import count_steps
from kvql_server.sql.expressions import encoding
from kvql_server.sql.expressions import text as sql
from kvql_server.sql.expressions.code_fragments import malformed
from kvql_server.sql.expressions.decoding import nodes_with, tree_of
from kvql_server.sql.expressions.fields import EACH, EACH_MEMBER, wild_depths
from kvql_server.sql.expressions.scope import Found, Scope, is_meant
from kvql_server.sql.expressions.trees import EACH_STEPS, FIELDS, MEMBER_STEPS

TTL: Final = "key.ttl"
EXPIRES_AT: Final = "key.expires_at"
_SETTABLE: Final = ("value", TTL, EXPIRES_AT)
_STEPS_MAX: Final = 2 * NESTING_MAX + 1
"""The maximum number of steps in a target: one for the column, and two for each index, a constant and OP_INDEX."""
Path: TypeAlias = tuple[str | int, ...]
Step: TypeAlias = str | int | pb.Expression


class Target:
    """The left side of an assignment: a column such as ``key.ttl``, or a field or an item inside a JSON value. In the
    second case, ``path`` has the names and indexes that lead to it, and ``column`` is empty."""

    __slots__ = (
        "column",
        "declared",
        "field",
        "from_one",
        "holds_json",
        "in_item",
        "is_edit",
        "is_in_json",
        "is_meant",
        "path",
        "removes",
        "rest",
        "root",
        "step",
        "variable",
    )

    def __init__(self, scope: Scope, assignment: pb.Assignment, dialect: Dialect, states: Container[str]) -> None:
        """``states`` are names such as ``excluded``, which the clause can only read."""
        if not assignment.path and not assignment.HasField("target"):
            raise errors.error(errors.INVALID, "an assignment requires a target column")
        parts, inside = _read(assignment)
        if len(parts) > 1 and parts[0].lower() in states:
            raise _not_settable(short(".".join(parts)))
        try:
            found = scope.find(list(parts))
        except errors.Error as e:
            if e.sqlstate == errors.UNKNOWN_COLUMN and scope.namespace and len(parts) == 1:
                common_errors.as_missing_target(e, scope.namespace, exact(parts[0]))
            raise
        self.root = found.path[0] if found.path else found.column
        """The outermost field or column, as far as a name gives it. Unlike a subscript, this is never a value."""
        self.removes = assignment.remove
        self.in_item = _in_item(assignment) if assignment.HasField("in_item") else None
        """With FOR: the path inside each chosen item. The other fields then describe the array."""
        self.variable = "" if self.in_item is None else exact(_steps_of(assignment.in_item)[0][0])
        """With FOR: the name of the current item."""
        self.is_edit = self.removes or self.in_item is not None or bool(wild_depths(inside))
        """Whether ``updates.document_edits`` carries the change out."""
        if self.in_item is not None and not wild_depths(inside):
            inside.append(EACH)
        if self.removes and not inside:
            _check_removable(found)
        if inside and found.column != "value":
            raise errors.error(errors.UNKNOWN_COLUMN, f"column {found.column} has no fields")
        if scope.fields and not found.path and inside[:1] == [EACH_MEMBER]:
            message = ".* cannot be used to update all columns of a table"
            raise errors.error(errors.NOT_SUPPORTED, message, hint="begin the path with a JSON column")
        fixed: list[Any] = list(takewhile(lambda step: not isinstance(step, pb.Expression), inside))
        self.from_one = dialect.writes_as_postgres and found.declared is not None and found.declared.type.endswith("[]")
        """Whether the subscripts count from 1."""
        fixed = [] if self.from_one else fixed
        self.path: Path = (*found.path, *fixed)
        self.rest = inside[len(fixed) :]
        """The steps after ``path``, from the first that is computed for each pair."""
        self.column = "" if self.path or self.rest else found.column
        self.field = None if inside else found.declared
        """The declared field that gets the value as a whole."""
        self.declared = self.field
        """The declaration that converts the value: that of the field, or one for an item of its array."""
        if inside and self.from_one and not self.is_edit and (array := found.declared) is not None:
            self.declared = Field(array.name, array.type.removesuffix("[]"), array.arguments)
        self.is_in_json = bool(inside) and found.declared is not None and found.type.is_json
        """Whether the subscripts lead into a column of the type ``json`` or ``jsonb``."""
        self.holds_json = self.column in ("", "value") and (self.field is None or found.type.is_json)
        """Whether the target is a document or a part of one, and neither metadata nor a column of another type."""
        self.is_meant = is_meant(parts, found.path)
        """Whether the name clearly means a field, because it begins with ``value``."""
        self.step = 0
        """The position of the last step (operator, constant or name) of the assigned expression, counted from 1 over
        all expressions of the statement. An error uses it to say which part of the statement is wrong."""
        if scope.members:
            if self.column not in ("", "value", SCORE):
                hint = "you can only set a member's value, a field of its value, or its score"
                raise errors.error(
                    errors.INVALID, f"column {self.column} of a collection member cannot be set", hint=hint
                )
            return
        if self.column and self.column not in _SETTABLE:
            raise _not_settable(self.column)
        metadata = f"key.{parts[-1].lower()}"
        if len(self.path) == 1 and metadata in _SETTABLE and not self.field and not self.is_meant:
            raise errors.error(
                errors.UNKNOWN_COLUMN,
                f"column {parts[-1]} does not exist",
                hint=f"did you mean {metadata}? if not, use value.{parts[-1]}",
            )

    @property
    def pattern(self) -> Path:
        """The path to the changed places, as far as it is the same for all pairs."""
        return self.path if self.rest else self.path + (self.in_item or ())


def not_removable(field: Field) -> errors.Error:
    name = sql_name(field.name)
    hint = f"use SET {name} = NULL, or drop it from all rows with ALTER TABLE … DROP COLUMN {name}"
    return errors.error(
        errors.INVALID, f"column {name} is part of the table definition and cannot be removed", hint=hint
    )


def _check_removable(found: Found) -> None:
    if found.declared is not None:
        raise not_removable(found.declared)
    if not found.path:
        hint = (
            "use SET key.ttl = NULL" if found.column in (TTL, EXPIRES_AT) else "to remove whole pairs, use DELETE FROM"
        )
        raise errors.error(errors.INVALID, f"column {found.column} cannot be removed", hint=hint)


def _in_item(assignment: pb.Assignment) -> Path:
    loops = [node.at for node in nodes_with(assignment.expression, (pb.OP_FOR,), 0)]
    if loops != [count_steps(assignment.expression)]:
        raise malformed("FOR must be the last step")
    parts, inside = _steps_of(assignment.in_item)
    fixed = [step for step in inside if not isinstance(step, pb.Expression)]
    if len(fixed) < len(inside):
        message = "subscripts in the target of a FOR assignment must be constants or parameters"
        raise errors.error(errors.NOT_SUPPORTED, message, hint="set the whole item, as in SET i = jsonb_set(i, …)")
    return (*map(exact, parts[1:]), *fixed)


def _not_settable(column: str) -> errors.Error:
    hint = f"you can set only {', '.join(_SETTABLE)} and document fields"
    if column == "key":
        hint = "to change keys, run USE for this namespace, and RENAME KEY a TO b, or RENAME PREFIX 'old:' TO 'new:'"
    return errors.error(errors.INVALID, f"column {column} cannot be set", hint=hint)


def _read(assignment: pb.Assignment) -> tuple[Sequence[str], list[Step]]:
    """Return the parts of the column that an assignment names, and the names and indexes that follow it."""
    if not assignment.HasField("target"):
        return assignment.path, []
    return _steps_of(assignment.target)


def _steps_of(target: pb.Expression) -> tuple[Sequence[str], list[Step]]:
    if count_steps(target) > _STEPS_MAX or len(target.constants.types) > _STEPS_MAX:
        raise errors.error(errors.TOO_COMPLEX, f"JSON is nested too deeply (the limit is {NESTING_MAX} levels)")
    node, inside = tree_of(target, 0), list[Step]()
    while node.op in (pb.OP_FIELD, pb.OP_INDEX, *EACH_STEPS):
        base, index = node.children[0], node.children[-1]
        if node.op in FIELDS:
            inside.append(node.name)
        elif node.op in (pb.OP_EACH, pb.OP_EACH_ITEMS):
            inside.append(EACH)
        elif node.op in MEMBER_STEPS:
            inside.append(EACH_MEMBER)
        elif index.op == pb.OP_CONSTANT:
            inside.append(position(index.value))
        else:
            inside.append(encoding.part_of(target, index))
        node = base
    if node.op != pb.OP_COLUMN:
        raise malformed("the assignment target is not a column")
    return node.parts, inside[::-1]


def position(value: object) -> str | int:
    """Return a value that stands in the brackets of a target. Raise 42804 unless it is a name or an index."""
    if type(value) is Decimal and value == value.to_integral_value() and abs(value) < 2**63:
        return int(value)
    if type(value) is str or type(value) is int:
        return value
    raise errors.error(
        errors.TYPE_MISMATCH,
        f"a subscript in SET must be a field name (TEXT) or an index (INTEGER), not {type_of(value).name}",
        hint="use tags[0] or value['name']",
    )


def from_one(value: object) -> int:
    """Return the index for a subscript that counts from 1."""
    if type(value) is not int or value < 1:
        raise errors.error(errors.INVALID, "array subscript must be a positive integer")
    return value - 1


def shown(assignment: pb.Assignment) -> str:
    """Return an assignment or removal for EXPLAIN."""
    text = sql.text(assignment)
    return f"remove {text}" if assignment.remove else text
