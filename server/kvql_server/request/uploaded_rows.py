"""Collect the rows that a client sends ahead of their statement, because they do not fit into one request."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, Final

from kvql import errors
from kvql.protocol.inputs import SENT_BYTES_MAX
from kvql.v1 import kvql_pb2 as pb
from kvql_server.request.context import Call
from kvql_server.system.user_limits import Account, Held

KEPT_S = 60.0
_OVERHEAD_BYTES: Final = 512
"""The estimated memory of a piece or a token, besides its data."""


@dataclass(slots=True)
class _Waiting:
    held: Held
    pieces: list[bytes] = field(default_factory=list)
    timer: Any = None


_waiting: Final[dict[tuple[Account | None, bytes], _Waiting]] = {}


async def receive(call: Call) -> None:
    """Keep the partial inputs of a request, and give the others the pieces that were sent before."""
    for given in call.statement.inputs:
        if not (given.is_partial or given.sent):
            continue
        place = call.lane.account, given.token
        before = _remove(place)
        if len(before) != given.sent or (given.pieces and not given.is_partial):
            message = "the server did not receive all of the file's rows"
            raise errors.error(errors.INVALID, message, hint="run the statement again")
        if given.is_partial:
            _keep(place, [*before, *given.pieces])
            continue
        call.work.take(sum(map(len, before)))
        before.reverse()
        while before:
            given.pieces.append(before.pop())
            await call.work.turn()
        given.sent = 0  # the statement may be run again after a conflict


def _keep(place: tuple[Account | None, bytes], pieces: list[bytes]) -> None:
    import asyncio

    account, size = place[0], sum(map(len, pieces))
    if account is None or len(place[1]) != 16:
        raise errors.error(errors.INVALID, "sending an input in parts requires a server connection and a 16-byte token")
    if size > SENT_BYTES_MAX:
        raise errors.error(errors.TOO_COMPLEX, f"input is too large (the limit is {SENT_BYTES_MAX:,} bytes)")
    held = Held(account)
    held.take(size + _OVERHEAD_BYTES * (1 + len(pieces)))
    _waiting[place] = _Waiting(held, pieces, asyncio.get_running_loop().call_later(KEPT_S, _remove, place))


def _remove(place: tuple[Account | None, bytes]) -> list[bytes]:
    found = _waiting.pop(place, None)
    if found is None:
        return []
    found.timer.cancel()
    found.held.free()
    return found.pieces


def of(call: Call, index: int) -> pb.Input:
    inputs = call.statement.inputs
    if index >= len(inputs) or inputs[index].is_partial:
        raise errors.error(errors.INVALID, "the query refers to an input that was not sent with the request")
    return inputs[index]
