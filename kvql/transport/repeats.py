"""Decide which requests to send again after a connection breaks.

Requests that change nothing can always be repeated. A write can be repeated if it has a repeat key
(``pb.Request.repeat_key``): the server stores the outcome under this key, and does not execute the write twice. Keys
are reused with a growing sequence number, so that the server stores few outcomes for each connection.

To store the outcome, the server must write a second pair. So many tasks with one write each are much cheaper if their
writes share a request, and with it the key (``docs/internals/adr/0017``).
"""

from __future__ import annotations

import os
import time
from typing import TYPE_CHECKING, Final

from kvql import errors
from kvql.protocol.commands import COMMANDS, wait_ms_of
from kvql.transport.reconnecting import Reconnector, Wait
from kvql.v1 import kvql_pb2 as pb

if TYPE_CHECKING:
    from kvql.transport.exchange import Outgoing

RETURN_S: Final = 30.0
"""The number of seconds for which the client waits for a server that restarts, or for another one that takes over.

After that, it reports the lost connection, or that the outcome of a write is unknown.
"""
_LAST_LANE: Final = 2**31 - 1
"""No client uses this lane, so it has no transaction."""
LARGE_BYTES: Final = 64 * 1024
_WITHOUT_EFFECT: Final = (pb.MODE_EXPLAIN, pb.MODE_DRY_RUN)


class Repeats:
    """The repeat keys of one connection. The server stores the outcome of a write under such a key."""

    def __init__(self) -> None:
        self._connection = os.urandom(12)
        self._keys = 0
        self._free: list[bytes] = []
        self._sequence = 0
        self._large: set[bytes] = set()
        """The keys under which the server may keep a large item of a POP."""

    def give(self, exchange: Outgoing, *, inside: bool) -> None:
        """Add a repeat key to a request that changes data, so that it can safely be sent again.

        ``inside`` means that a transaction is open. Then only its COMMIT gets a key.
        """
        request = exchange.request
        if request.idempotency_key:
            exchange.key = request.idempotency_key
            return
        if exchange.kind == "transaction":
            if not inside or request.transaction.action != pb.TransactionCommand.COMMIT:
                return  # without an open transaction, COMMIT changes nothing, so it needs no key
        elif inside or not COMMANDS[exchange.kind].writes or request.mode in _WITHOUT_EFFECT:
            return
        exchange.key = self.lend(request)
        exchange.owns_key = True

    def lend(self, request: pb.Request) -> bytes:
        """Give a request an unused repeat key and the next sequence number, and return the key."""
        if self._free:
            key = self._free.pop()
        else:
            key = self._connection + self._keys.to_bytes(4, "big")
            self._keys += 1
        self._sequence += 1
        request.repeat_key = key
        request.repeat_sequence = self._sequence
        return key

    def release(self, key: bytes) -> None:
        """Make a key from ``lend`` available for the next write."""
        self._free.append(key)

    def take_back(self, exchange: Outgoing) -> None:
        """Make the repeat key of an answered request available for the next write."""
        # the first copy of a cancelled request may have stored an outcome, for which the caller can still ask
        if exchange.owns_key and not (exchange.stopped and exchange.lost_at):
            self.release(exchange.key)
        exchange.key = b""

    def note_item(self, exchange: Outgoing, response: pb.Response) -> None:
        """Take a part of the answer to a POP."""
        if exchange.owns_key and response.ByteSize() > LARGE_BYTES:
            self._large.add(exchange.key)

    def releases(self) -> list[pb.Request]:
        """Return the last requests of the connection. They replace large outcomes, which would stay for a day."""
        keys = self._large.intersection(self._free)
        return [fence(key, self._sequence + 1, _LAST_LANE) for key in keys]

    def lost(self, exchange: Outgoing) -> bool:
        """Return whether to send this request again, after the connection broke before its answer arrived."""
        if not exchange.key and not changes_nothing(exchange.request):
            return False
        if exchange.stopped and exchange.is_wait:
            return False  # the next server would begin to wait again
        now = time.monotonic()
        if exchange.reconnector is None or not exchange.lost_at:
            exchange.reconnector = Reconnector(Wait.ANSWER)
            exchange.lost_at = now
        elif exchange.sent and now - exchange.lost_at < wait_ms_of(exchange.request) / 1000:
            exchange.reconnector.succeeded()  # no answer was due yet
        elif exchange.sent:
            exchange.reconnector.reconnected()
        return exchange.reconnector.failed(errors.CONNECTION_LOST, now, RETURN_S).tries_again


def fence(key: bytes, sequence: int, lane: int) -> pb.Request:
    """Return a request after which nothing can commit with this repeat key and sequence, on any server.

    It is a COMMIT, so ``lane`` must have no transaction. It fails with 22023 if a write has used them, else with 25P01.
    """
    request = pb.Request(lane=lane, repeat_key=key, repeat_sequence=sequence)
    request.transaction.action = pb.TransactionCommand.COMMIT
    return request


def changes_nothing(request: pb.Request) -> bool:
    """Return whether a request outside a transaction can be executed twice without harm. BEGIN can, too."""
    kind = request.WhichOneof("command") or ""
    begins = kind == "transaction" and request.transaction.action == pb.TransactionCommand.BEGIN
    command = COMMANDS[kind]
    return begins or (command.repeat and not command.writes) or request.mode in _WITHOUT_EFFECT
