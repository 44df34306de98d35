"""Ask gRPC's health service whether a server reaches the store that it shares with others.

The two messages are encoded here, so that the client needs no further package (``grpc/health/v1/health.proto``).
"""

from __future__ import annotations

import asyncio
from typing import Any, Final

from kvql.protocol.keepalive import STORE_HEALTH
from kvql.transport import core

_CHECK: Final = "/grpc.health.v1.Health/Check"
_SERVING: Final = b"\x08\x01"
_NOT_SERVING: Final = b"\x08\x02"
_ANSWER_S: Final = 2.0


async def is_serving(channel: Any) -> bool:
    """Return whether the server carries out statements now."""
    return await _status(channel, "") == _SERVING


async def is_stalled(channel: Any) -> bool:
    """Return whether the server reports that it can't run statements now. That may just be a MongoDB election."""
    return await _status(channel, "") == _NOT_SERVING


async def is_cut_off(channel: Any) -> bool:
    """Return whether the server has missed its store for longer than an election takes."""
    return await _status(channel, STORE_HEALTH) == _NOT_SERVING


async def _status(channel: Any, service: str) -> bytes | None:
    """Return the encoded reply, or None if the server is away or does not know the service."""
    request = b"\x0a" + bytes([len(service)]) + service.encode()
    try:
        return bytes(await channel.unary_unary(_CHECK)(request, timeout=_ANSWER_S))
    except (core.grpc.aio.AioRpcError, core.grpc.aio.UsageError):  # the latter: the channel was closed meanwhile
        return None
    except asyncio.CancelledError:
        task = asyncio.current_task()
        if task is not None and task.cancelling():
            raise
        return None  # closing the channel has cancelled only the call
