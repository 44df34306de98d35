"""Find the sequences that a statement changes, for CHECK ACCESS.

A user who only has privileges on a key prefix can't read the counter of a table's sequence, so their dumps don't
preserve it.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TypeVar

from google.protobuf.message import Message

from kvql.language.dialects import dialect_of
from kvql.language.functions import writes
from kvql.v1 import kvql_pb2 as pb
from kvql_server.request.context import Call
from kvql_server.sql.expressions.decoding import nodes_of
from kvql_server.sql.expressions.trees import without_casts
from kvql_server.sql.functions.sequences import name_in

M = TypeVar("M", bound=Message)


async def changed_by(call: Call, request: pb.Request) -> list[str | None]:
    """Return the sequences of ``nextval`` and ``setval``. None stands for a name that the statement computes."""
    names: list[str | None] = []
    for expression in _inside(request, pb.Expression):
        await call.work.turn()
        for text in _arguments(expression):
            names.append(None if text is None else name_in(text, dialect_of(call.request)))
    return list(dict.fromkeys(names))


def columns_set_to_default(command: Message) -> set[str]:
    """Return the columns of ``SET c = DEFAULT``, in lower case. For a serial column, this calls ``nextval``."""
    assignments = _inside(command, pb.Assignment)
    return {one.path[-1].lower() for one in assignments if one.path and _is_default(one.expression)}


def _is_default(expression: pb.Expression) -> bool:
    return [name.lower() for name in expression.names] == ["default"]


def _inside(message: Message, kind: type[M]) -> Iterator[M]:
    """Yield the messages of one kind, at any depth."""
    if isinstance(message, kind):
        yield message
    elif not isinstance(message, pb.Expression):
        for field, value in message.ListFields():
            if field.message_type is not None:
                for inner in [value] if isinstance(value, Message) else value:
                    yield from _inside(inner, kind)


def _arguments(expression: pb.Expression) -> Iterator[str | None]:
    """Yield the first argument of each call that changes a sequence, or None unless it is a constant text."""
    if not any(writes(name.lower()) for name in expression.names):
        return
    for node in nodes_of(expression):
        if node.op == pb.OP_CALL and writes(node.name):
            text = without_casts(node.children[0]).value if node.children else None
            yield text if type(text) is str else None
