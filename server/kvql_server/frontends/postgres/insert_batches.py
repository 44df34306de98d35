"""Run the executions of one INSERT that a pipeline has already sent as one statement, as for psycopg's executemany.

The client gets the same answers as for separate statements. If a row is rejected, the batch is rolled back to a
savepoint and its rows run one by one, so that the error is that of the right row.
"""

from __future__ import annotations

from typing import Any, Final

from kvql.compiler import inserts
from kvql.errors import Error
from kvql.support.records import NamedTuple
from kvql.v1 import kvql_pb2 as pb
from kvql_server.frontends.postgres import wire
from kvql_server.frontends.postgres.prepared import Prepared
from kvql_server.frontends.postgres.session import Session

_ROWS_MIN: Final = 8
_ROWS_MAX: Final = 256
_BYTES_MAX: Final = 64 * 1024
_HEAD: Final = 5
"""The bytes of a message's type and length."""


class Batch(NamedTuple):
    request: pb.Request
    rows: int
    end: int
    """The number of unread bytes that belong to the batch."""


def gather(
    session: Session, statement: Prepared, arguments: list[Any], unread: bytearray, execute: bytes
) -> Batch | None:
    """Return a batch that begins with the row of a Bind, or None if too few similar rows follow it.

    ``execute`` has the messages after each Bind, and ``unread`` begins with them."""
    end = len(execute)
    node = statement.node
    if unread[end : end + 1] != b"B" or node is None or session.path.is_active:
        return None
    if not inserts.merges(node) or getattr(node, "resolution", None):
        return None
    if getattr(node, "on_conflict", None) and session.has_own_limit:  # the limit is meant for each statement
        return None
    values = _values(session, statement, arguments)
    if values is None:
        return None
    width = len(values)
    while len(values) < _ROWS_MAX * width and unread[end : end + 1] == b"B" and len(unread) > end + _HEAD:
        after_bind = end + 1 + wire.INT32.unpack_from(unread, end + 1)[0]
        if not end + _HEAD <= after_bind <= _BYTES_MAX or not unread.startswith(execute, after_bind):
            break
        row = _row(session, statement, bytes(unread[end + _HEAD : after_bind]))
        if row is None:
            break
        values += row
        end = after_bind + len(execute)
    if len(values) < _ROWS_MIN * width:
        return None
    request = inserts.with_rows(statement.compiled(session, arguments).request, values)
    return Batch(request, len(values) // width, end)


def _row(session: Session, statement: Prepared, body: bytes) -> list[Any] | None:
    try:
        bind = wire.read_bind(body)
        if bind.portal or session.statements.get(bind.statement) is not statement:
            return None
        return _values(session, statement, statement.arguments(bind, session.rules))
    except Error:  # it is reported when the message has its turn
        return None


def _values(session: Session, statement: Prepared, arguments: list[Any]) -> list[Any] | None:
    """Return the values of a row, including the constants of the statement, unless one needs an expression."""
    repeated = statement.repeated(session, arguments)
    if repeated is None:
        return None
    template = repeated.template
    insert = template.request.insert
    given = None if insert.values.expressions else template.values(arguments)
    values = None if given is None else template.binder.all_values(given)
    return list(values) if values is not None and len(values) == insert.width else None
