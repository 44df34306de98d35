"""Compute the keys that a short form has in parentheses, as in ``GET ('user:' || :id)``.

The client sends a placeholder for each such key. The executor replaces the placeholders once, before the statement
starts, so no later step can tell a computed key from a constant.
"""

from __future__ import annotations

from kvql import errors
from kvql.compiler.parameters import kind_of
from kvql.errors import Error
from kvql.protocol.commands import COMPUTED_KEY
from kvql.v1 import kvql_pb2 as pb
from kvql_server.request.context import Call
from kvql_server.sql.expressions import Scope
from kvql_server.sql.expressions.library.json_concatenation_guard import Glued
from kvql_server.statements.write.put_values import value_of


async def fill_in(call: Call, now: int) -> None:
    """Give the call a copy of its request with the computed keys. ``now`` is the time for ``now()``."""
    if not (call.request.key_expressions or call.request.check_access.statement.key_expressions):
        return
    whole = pb.Request()
    whole.CopyFrom(call.request)
    request = whole.check_access.statement if whole.HasField("check_access") else whole
    command = getattr(request, request.WhichOneof("command") or "get")

    fields = [name for name in ("key", "new_key") if hasattr(command, name)]
    keys = [getattr(command, name) for name in fields] or list(getattr(command, "keys", ()))
    places = [at for at, key in enumerate(keys) if key == COMPUTED_KEY]
    if len(places) != len(request.key_expressions):
        raise errors.error(errors.INVALID, "a key cannot contain a NUL character", part=pb.PART_KEY)
    for at, expression in zip(places, request.key_expressions, strict=True):
        await call.work.turn()
        key = await _computed(call, now, expression, at + 1)
        if fields:
            setattr(command, fields[at], key)
        else:
            command.keys[at] = key
    request.ClearField("key_expressions")
    call.request = call.statement = whole


async def _computed(call: Call, now: int, expression: pb.Expression, item: int) -> str:
    """Return the value of one key. ``item`` is its position among the statement's keys, counted from 1."""
    try:
        key, _, _ = await value_of(call, now, expression, Scope())
        if isinstance(key, Glued):  # this mark only matters for values
            key = key.value
        if type(key) is not str:
            hint = "a NULL operand makes the whole key NULL" if key is None else "cast it to text, as in (:id::text)"
            raise errors.error(errors.INVALID, f"a key must be a string, not {kind_of(key)}", hint=hint)
    except Error as e:
        if e.sqlstate == errors.UNKNOWN_COLUMN:
            e.hint = "a key in parentheses is an expression, so its strings need single quotes: ('user:' || :id)"
        e.item = item
        e.part = pb.PART_KEY
        raise
    return key
