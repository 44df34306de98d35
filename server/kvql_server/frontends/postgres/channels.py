"""Carry out LISTEN and NOTIFY with the channels of Redis clients, in the namespace in use. Both take effect when their
transaction commits."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from kvql import errors
from kvql.errors import Error
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.auth import READ
from kvql_server.executor import Steps
from kvql_server.frontends.postgres import wire
from kvql_server.frontends.redis.pairs import Message
from kvql_server.frontends.redis.publishing import admitted
from kvql_server.frontends.shared.text_statements import TextStatement
from kvql_server.model.permitted_key_ranges import denied
from kvql_server.request.context import Call
from kvql_server.transaction import Transaction

if TYPE_CHECKING:
    from kvql_server.frontends.postgres.session import Session

WAITING_BYTES: Final = 32 * 1024 * 1024
"""The size of notifications that may wait for one client."""
_NAME_BYTES, _PAYLOAD_BYTES, _ENTRY_BYTES = 63, 7_999, 400
Verb = Literal["LISTEN", "UNLISTEN", "NOTIFY"]


class _Action(NamedTuple):
    verb: Verb
    namespace: str
    channel: bytes
    payload: bytes


class Channels:
    """The subscriptions of one session, and the actions that are ``pending`` until it commits."""

    version = 0

    def __init__(self, session: Session) -> None:
        self.session, self._hub = session, session.connection.server.hub
        self.pending: dict[_Action | int, _Action] = {}
        self.waiting = bytearray()
        """The notifications that the client gets when its transaction has ended."""
        self._subscribed: set[tuple[str, bytes]] = set()
        self._messages: dict[_Action, Message] = {}
        self._admitted = 0

    def add(self, verb: Verb, channel: str, payload: str = "") -> None:
        """Note an action. UNLISTEN without a channel ends all subscriptions."""
        action = _Action(verb, self.session.lane.namespace, channel.encode(), payload.encode())
        if verb != "UNLISTEN" and not self.session.backend.engine.abilities.is_only_server:
            message = f"{verb} is not supported on this store, because notifications cannot reach other servers"
            raise errors.error(errors.NOT_SUPPORTED, message, hint="use a cursor on WATCH")
        if len(action.channel) > _NAME_BYTES or not (channel or verb == "UNLISTEN"):
            raise errors.error(errors.INVALID, f"channel name must be between 1 and {_NAME_BYTES} bytes long")
        if len(action.payload) > _PAYLOAD_BYTES:
            raise errors.error(errors.INVALID, f"payload string too long (the limit is {_PAYLOAD_BYTES:,} bytes)")
        if action not in self.pending:  # equal notifications of a transaction are sent once
            self.session.held.take(_ENTRY_BYTES + len(action.payload))
            self.pending[action if verb == "NOTIFY" else len(self.pending)] = action

    async def admit(self) -> None:
        """Check the user's rights for the new actions."""
        latest = zip(range(len(self.pending) - self._admitted), reversed(self.pending.values()), strict=False)
        session, new = self.session, [action for _, action in latest if action.verb != "UNLISTEN"]

        async def check(transaction: Transaction, call: Call) -> Result:
            for action in new:
                await call.work.turn()
                if action.verb == "NOTIFY":
                    message = await admitted(transaction, call, action.namespace, action.channel, action.payload)
                    self._messages[action] = message._replace(sender=session.connection.number)
                    continue
                await call.access.writable(transaction, call.principal, action.namespace, READ)
                if (reach := transaction.reach(action.namespace)) and reach.hides(action.channel.decode()):
                    raise denied(action.namespace, action.channel.decode())
            return Result()

        if new:
            await session.run(TextStatement(None, pb.Request(), None), await session.new_work(), Steps(check))
        self._admitted = len(self.pending)

    def forget(self, kept: int = 0) -> None:
        self._admitted = min(self._admitted, kept)
        while len(self.pending) > kept:
            _, action = self.pending.popitem()
            self._messages.pop(action, None)
            self.session.held.give_back(_ENTRY_BYTES + len(action.payload))

    async def commit(self) -> None:
        actions = list(self.pending.values())
        messages = [self._messages[action] for action in actions if action.verb == "NOTIFY"]
        self.forget()
        for verb, namespace, channel, _ in actions:
            if verb == "UNLISTEN":
                self._remove(self._subscribed & {(namespace, channel)} if channel else set(self._subscribed))
            elif verb == "LISTEN" and (namespace, channel) not in self._subscribed:
                self.session.held.take(_ENTRY_BYTES)
                self._subscribed.add((namespace, channel))
                self._hub.add(self, namespace, channel, is_pattern=False)
        self.session.use(None)
        await self._hub.deliver(messages, self.session.revision)

    def _remove(self, subscriptions: set[tuple[str, bytes]]) -> None:
        self._subscribed -= subscriptions
        self.session.held.give_back(_ENTRY_BYTES * len(subscriptions))
        for namespace, channel in subscriptions:
            self._hub.remove(self, namespace, channel, is_pattern=False)

    def encoded(self, message: Message, pattern: bytes | None) -> bytes:
        payload = message.payload.decode(errors="backslashreplace")  # a Redis client can publish any bytes
        return wire.message(b"A", wire.INT32.pack(message.sender) + wire.texts(message.channel.decode(), payload))

    def deliver(self, message: bytes, revision: int) -> None:
        session, connection = self.session, self.session.connection
        session.revision = max(session.revision, revision)
        if (size := len(self.waiting) + len(connection.out)) > WAITING_BYTES or len(message) > session.held.left:
            connection.cut_off(f"the client has not read {size:,} bytes of notifications")
            return
        session.held.take(len(message))
        self.waiting += message
        self.hand_over()
        connection.wake()

    def hand_over(self) -> None:
        session = self.session
        if session.is_ready and not session.block:
            session.connection.out += self.waiting
            session.connection.must_send = True
            session.held.give_back(len(self.waiting))
            self.waiting.clear()

    def close(self, error: Error | None = None) -> None:
        self._remove(set(self._subscribed))
        self.session.connection.close(error)
