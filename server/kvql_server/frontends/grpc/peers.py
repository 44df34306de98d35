"""Pass messages between the servers of a store in MongoDB. The engine gives them their meaning.

A call proves by its metadata that the sender can read the store, before a byte of its message is received.
"""

from __future__ import annotations

import hmac
from contextlib import suppress
from typing import Any, Final

import grpc

from kvql_server.engines import base
from kvql_server.engines.peers import PeerEngine
from kvql_server.frontends.grpc.forwarding import channel_to, read_roots, signed
from kvql_server.system.settings import Settings

METHOD: Final = "/kvql.internal.Peers/Order"
_PROOF: Final = "kvql-peer"
_PIECE_BYTES: Final = 1 << 20


class Peers(grpc.GenericRpcHandler):
    def __init__(self, engine: PeerEngine, settings: Settings) -> None:
        self._engine, self._settings = engine, settings
        self._proof = signed(engine.secret, METHOD)
        self._piece = min(_PIECE_BYTES, settings.message_bytes_max // 2)
        self._url, self._roots = "", None if settings.plain_text else read_roots(settings, None)
        self._channel: grpc.aio.Channel | None = None

    def service(self, handler_call_details: grpc.HandlerCallDetails) -> Any:
        method: Any = handler_call_details.method
        return grpc.stream_unary_rpc_method_handler(self._serve) if method == METHOD else None

    async def _serve(self, pieces: Any, context: Any) -> bytes:
        given = [value for name, value in context.invocation_metadata() or () if name == _PROOF]
        if len(given) != 1 or not hmac.compare_digest(given[0].encode(), self._proof.encode()):
            await context.abort(grpc.StatusCode.PERMISSION_DENIED, "only servers in this cluster can call this method")
        with suppress(base.EngineError):
            return await self._engine.answer(b"".join([piece async for piece in pieces]))
        await context.abort(grpc.StatusCode.UNAVAILABLE, "the server cannot reach the store")
        raise AssertionError("abort raises")

    async def send(self, url: str, message: bytes) -> bytes:
        if self._channel is None or url != self._url:
            # calls may still use the old channel; gRPC closes it when they have ended
            self._channel, self._url = channel_to(url, self._settings, self._roots), url
        pieces = [message[at : at + self._piece] for at in range(0, len(message), self._piece)]
        try:
            call: Any = self._channel.stream_unary(METHOD)
            answer: bytes = await call(iter(pieces), metadata=((_PROOF, self._proof),))
        except grpc.aio.AioRpcError as e:
            self._channel, self._roots = None, self._roots and read_roots(self._settings, self._roots)
            raise ConnectionError(e.details()) from None
        return answer
