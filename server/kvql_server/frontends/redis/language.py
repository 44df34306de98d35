"""Carry out ``KVQL "SELECT …" parameter …``, with which Redis clients can use the whole language.

A transaction can begin in one text and end in another. The commands of Redis in between belong to it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.protocol.codec import encode_values
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from kvql_server.executor import Work
from kvql_server.frontends.redis.replies import OK
from kvql_server.frontends.redis.values import bytes_of, value_of
from kvql_server.request.pages import pages_of
from kvql_server.statements.keys import AT_ONCE_MAX
from kvql_server.statements.watching.watcher import Watching

if TYPE_CHECKING:
    from kvql_server.frontends.redis.connection import Connection

_CELL_BYTES: Final = 64
"""The estimated memory of a value in a reply, without the length of a text."""
_PLAIN: Final = frozenset({int, float, bool, str, bytes, type(None)})


async def kvql(connection: Connection, statements: bytes, *parameters: bytes) -> Any:
    """Carry out one or more statements, and return the result of the last one."""
    try:
        command = pb.TextCommand(text=statements.decode())
    except UnicodeDecodeError:
        raise errors.error(errors.SYNTAX, "the text of a statement must be UTF-8") from None
    values: list[Any] = []
    for at in range(0, len(parameters), AT_ONCE_MAX):
        await connection.pause()
        values += map(value_of, parameters[at : at + AT_ONCE_MAX])
    encode_values(values, command.parameters)
    session = connection.session
    assert session is not None
    return await session.carry_out_text(command, maps=connection.version == 3)


async def shown(result: Result, work: Work, *, maps: bool) -> Any:
    """Return the reply for a result: a list of rows, the number of changed pairs, or OK. ``maps`` returns each row with
    the names of its columns."""
    columns, rows = result.columns, result.rows
    if isinstance(rows, Watching):
        rows.close()
        raise errors.error(
            errors.NOT_SUPPORTED, "the events of WATCH have no end", hint="use PSUBSCRIBE __keyspace@0__:*"
        )
    if columns is None:
        return OK if result.row_count < 0 else result.row_count
    names = [column.name for column in columns]
    maps = maps and len(set(names)) == len(names)
    out: list[Any] = []
    async for page in pages_of(result):
        await work.turn()
        for row in page:
            cells = [cell if type(cell) in _PLAIN else bytes_of(cell) for cell in row]
            work.take(sum([len(cell) if type(cell) in (str, bytes) else 0 for cell in cells]) + _CELL_BYTES * len(row))
            out.append(dict(zip(names, cells, strict=True)) if maps else cells)
    return out
