"""Convert a gRPC status to an ``Error``."""

from __future__ import annotations

from typing import Final

from kvql import errors
from kvql.errors import Error
from kvql.protocol.codec import error_in_status
from kvql.transport import core

_STREAM_REMOVED: Final = "Stream removed"
"""How gRPC describes a stream that has ended without a status. Its code is UNKNOWN, as for a fault of the server."""
_SQLSTATES: Final = {
    "UNAVAILABLE": errors.CONNECTION_LOST,
    "CANCELLED": errors.CONNECTION_LOST,  # a server that ends cancels its calls
    # a proxy has reset the stream, or the client wrote to an ended call; the server's own XX000 comes with its error
    "INTERNAL": errors.CONNECTION_LOST,
    "UNAUTHENTICATED": errors.TOKEN_INVALID,
    "PERMISSION_DENIED": errors.PERMISSION_DENIED,
    "RESOURCE_EXHAUSTED": errors.LIMIT,
    "DEADLINE_EXCEEDED": errors.CANCELLED,
    "UNIMPLEMENTED": errors.NOT_SUPPORTED,
}


def error_of(status: core.grpc.aio.AioRpcError, address: str) -> Error:
    """Return the error that the server has put into a gRPC status.

    If there is none, create an error that fits the gRPC status code.
    """
    error = error_in_status(status.trailing_metadata())
    if error is not None:
        return error
    sqlstate = _SQLSTATES.get(status.code().name, errors.INTERNAL)
    if sqlstate == errors.INTERNAL and (status.details() or "").startswith(_STREAM_REMOVED):
        sqlstate = errors.CONNECTION_LOST
    if sqlstate == errors.CONNECTION_LOST:
        return connection_lost(address)
    if sqlstate == errors.TOKEN_INVALID:
        return errors.error(sqlstate, "the login has expired", hint="connect again")
    return errors.error(sqlstate, f"the server returned an error: {status.details() or status.code().name.lower()}")


def connection_lost(address: str) -> Error:
    return errors.error(errors.CONNECTION_LOST, f"the connection to {address} was lost")
