"""Check that a server understands this client's requests. ``kvql.protocol.version`` explains why."""

from __future__ import annotations

from typing import Any

from kvql import errors
from kvql.protocol.version import PROTOCOL
from kvql.transport import core
from kvql.transport.probe import busy
from kvql.transport.status import error_of
from kvql.transport.target import Target
from kvql.v1 import kvql_pb2 as pb


async def check_protocol(stub: Any, place: Target, timeout_s: float) -> None:
    """Raise 0A000 if the server's protocol is older than the client's, or an error of class 08 if it doesn't answer."""
    try:
        reply = await stub.Hello(pb.HelloRequest(), timeout=timeout_s)
    except core.grpc.aio.AioRpcError as e:
        if e.code() is core.grpc.StatusCode.DEADLINE_EXCEEDED:
            raise busy(place) from None
        if e.code() is not core.grpc.StatusCode.UNIMPLEMENTED:
            raise error_of(e, place.address) from None
        reply = pb.HelloReply()  # a server without this call is older than every protocol version
    if reply.protocol < PROTOCOL:
        error = errors.error(
            errors.NOT_SUPPORTED,
            f"the server at {place.address} is too old for this client",
            hint="upgrade the server first, and then its clients; in a cluster, upgrade all the servers",
        )
        error.unsent = True
        raise error
