"""Detect whether a request uses a feature that needs extra work, such as enums, sequences or collection members.

The checks look at the protobuf message directly, without decoding its expressions.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from kvql.v1 import kvql_pb2 as pb
from kvql.values.sql_types import ENUM_KEY

_CHANGE_SEQUENCES: Final = frozenset({"nextval", "setval"})


def command_of(request: pb.Request) -> Any:
    return getattr(request, request.WhichOneof("command") or "select")


def messages_in(root: Any) -> Iterator[Any]:
    """Yield a message and all messages in it, without the parts of expressions."""
    waiting = [root]
    for message in waiting:
        yield message
        if type(message) is not pb.Expression:
            for field, value in message.ListFields():
                if field.message_type is not None:
                    waiting += [value] if hasattr(value, "ListFields") else value


def names_an_enum(request: pb.Request) -> bool:
    """Return whether a column or a cast has the key of an enum as its type."""
    for message in messages_in(request):
        if type(message) is pb.FieldDefinition and message.type.startswith(ENUM_KEY):
            return True
        if type(message) is pb.Expression and any(name.startswith(ENUM_KEY) for name in message.names):
            return True
    return False


def may_change_sequences(request: pb.Request, command: str) -> bool:
    """Return False if a command and the queries of its request clearly take no number from a sequence."""
    for assignment in (*request.update_rows.assignments, *request.insert.on_conflict.assignments):
        if "".join(assignment.expression.names).lower() == "default":
            return True
    for part in (getattr(request, command), *request.queries):
        for message in messages_in(part):
            if type(message) is pb.Expression and _names_a_change(message):
                return True
    return False


def _names_a_change(expression: pb.Expression) -> bool:
    return any(name.lower().rpartition(".")[2] in _CHANGE_SEQUENCES for name in expression.names)


def writes_members(request: pb.Request) -> bool:
    """Return whether the rows of a write are members of collections."""
    is_short = request.HasField("push") or request.HasField("pop")
    return is_short or request.insert.members or request.update_rows.members or request.delete_rows.members
