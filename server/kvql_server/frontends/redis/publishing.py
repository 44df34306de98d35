"""Carry out PUBLISH and PUBSUB, and deliver messages to the clients that have subscribed to their channel.

A channel belongs to a namespace, and its name is treated like a key: to publish needs the right to write it, and to
receive the right to read it. The rights of the subscribers are checked for each message. A message is not stored. It is
delivered after the commit of its transaction, and sent when that commit is durable.

As in Redis, the numbered databases share their channels. A message passes from one to another if its sender may write
the channel in both, and its receiver may read it in both.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import closing
from itertools import chain
from typing import Any, Final, NamedTuple, Protocol

from kvql import errors
from kvql.errors import Error
from kvql_server.catalog.auth import Principal, Subject, rights_on
from kvql_server.catalog.records import NAMESPACE, Namespace
from kvql_server.catalog.records import encode as encode_record
from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.frontends.redis import unsupported
from kvql_server.frontends.redis.glob import LENGTH_MAX, matcher
from kvql_server.frontends.redis.pairs import Message, Pairs, is_numbered
from kvql_server.frontends.redis.replies import Refusal
from kvql_server.frontends.shared.backend import Backend
from kvql_server.model.permitted_key_ranges import Reach, denied
from kvql_server.request.context import Call
from kvql_server.request.sessions import OpenSession
from kvql_server.transaction import Transaction

_MESSAGE_BYTES: Final = 200
"""The estimated memory that a message takes besides its bytes, until it is delivered."""


class Connection(Protocol):
    """A client of Redis or PostgreSQL. Those with the same ``version`` encode a message alike."""

    version: int

    @property
    def session(self) -> OpenSession | None: ...
    def encoded(self, message: Message, pattern: bytes | None) -> bytes: ...
    def deliver(self, message: bytes, revision: int) -> None: ...
    def close(self, error: Error) -> None: ...


class _Subscribers(NamedTuple):
    """The clients that have subscribed to one channel or pattern. ``matches`` is None for a channel."""

    connections: dict[Connection, None]
    matches: Callable[[str], object] | None


def _characters(name: bytes) -> str:
    """Return a character for each byte, because names and patterns of channels can contain any bytes."""
    return name.decode("latin-1")


def key_for(channel: bytes) -> str:
    """Return the key whose rights apply to a channel."""
    return channel.decode(errors="replace")


def check_name(name: bytes) -> None:
    if len(name) > LENGTH_MAX:
        raise Refusal(f"ERR the name of a channel has at most {LENGTH_MAX:,} bytes")


class Hub:
    """The subscriptions of all clients of this server."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._of: dict[tuple[str, bool], dict[bytes, _Subscribers]] = {}
        """The channels (False) and the patterns (True) of each namespace."""

    def of(self, namespace: str, *, is_pattern: bool) -> dict[bytes, _Subscribers]:
        return self._of.get((namespace, is_pattern), {})

    def sharing(self, namespace: str) -> list[str]:
        """Return the other namespaces that have subscribers, and share their channels with this one."""
        numbered = {other for other, _ in self._of if is_numbered(other)} if is_numbered(namespace) else set()
        return sorted(numbered - {namespace})

    def add(self, connection: Connection, namespace: str, name: bytes, *, is_pattern: bool) -> None:
        names = self._of.setdefault((namespace, is_pattern), {})
        if name not in names:
            names[name] = _Subscribers({}, matcher(_characters(name)) if is_pattern else None)
        names[name].connections[connection] = None

    def remove(self, connection: Connection, namespace: str, name: bytes, *, is_pattern: bool) -> None:
        names = self._of[namespace, is_pattern]
        del names[name].connections[connection]
        if not names[name].connections:
            del names[name]
        if not names:
            del self._of[namespace, is_pattern]

    async def _matching(self, message: Message) -> list[tuple[str, bytes | None, _Subscribers]]:
        """Return the subscribers of a message's channel and of each matching pattern, each with their namespace."""
        text = _characters(message.channel)
        found: list[tuple[str, bytes | None, _Subscribers]] = []
        for namespace in (message.namespace, *message.others):
            if (exact := self.of(namespace, is_pattern=False).get(message.channel)) is not None:
                found.append((namespace, None, exact))
            for pattern, subscribers in list(self.of(namespace, is_pattern=True).items()):
                await self._backend.scheduler.pause()
                if subscribers.matches is not None and subscribers.matches(text):
                    found.append((namespace, pattern, subscribers))
        return found

    async def _readers(self, message: Message, namespace: str, connections: Iterable[Connection]) -> list[Connection]:
        """Return the subscribers in a namespace who may read a message. Close those who may not read that namespace."""
        executor = self._backend.executor
        key = key_for(message.channel)
        readers: list[Connection] = []
        known: dict[Principal, bool] = {}
        with closing(Transaction(self._backend.engine, "", tracked=False, read_only=True)) as newest:
            source = await executor.catalog.namespace(newest, message.namespace) or message.record
            own = source if namespace == message.namespace else await executor.catalog.namespace(newest, namespace)
            for connection in list(connections):
                if connection.session is None:
                    continue
                principal = connection.session.principal
                try:
                    if principal not in known:
                        subject = await executor.access.subject(newest, principal)
                        if own is not None and not rights_on(subject, own).right:
                            raise denied(namespace)
                        known[principal] = all(_reads(subject, record, key) for record in (source, own))
                    if known[principal]:
                        readers.append(connection)
                except Error as e:
                    connection.close(e)
        return readers

    async def count(self, message: Message) -> int:
        """Return how often a message would be delivered now."""
        matching = await self._matching(message)
        return sum([len(await self._readers(message, namespace, some.connections)) for namespace, _, some in matching])

    async def deliver(self, messages: Iterable[Message], revision: int) -> None:
        """Give messages to their subscribers, who send them when the commit ``revision`` is durable."""
        for message in messages:
            for namespace, pattern, subscribers in await self._matching(message):
                encoded: dict[int, bytes] = {}
                for connection in await self._readers(message, namespace, subscribers.connections):
                    if connection.version not in encoded:
                        encoded[connection.version] = connection.encoded(message, pattern)
                    if connection in subscribers.connections:
                        connection.deliver(encoded[connection.version], revision)
                await self._backend.scheduler.pause()


def _reach(subject: Subject, record: Namespace | None) -> Reach | None:
    """Return the channels that a user may use. A database that doesn't exist yet restricts nobody."""
    return None if record is None else rights_on(subject, record).reach


def _reads(subject: Subject, record: Namespace | None, key: str) -> bool:
    reach = _reach(subject, record)
    return reach is None or not reach.hides(key)


async def _shared_reaches(pairs: Pairs) -> dict[str, Reach | None]:
    """Return the channels that the user may use in each other database that shares the current one's channels."""
    access = pairs.call.access
    others = pairs.connection.server.hub.sharing(pairs.namespace)
    if not others:
        return {}
    subject = await access.subject(pairs.transaction, pairs.call.principal)
    return {other: _reach(subject, await access.catalog.namespace(pairs.transaction, other)) for other in others}


async def publish(pairs: Pairs, channel: bytes, payload: bytes) -> int:
    """Carry out PUBLISH. Like the first write, it creates the namespace."""
    call, transaction, namespace = pairs.call, pairs.transaction, pairs.namespace
    check_name(channel)
    if not call.engine.abilities.is_only_server:
        raise errors.error(
            errors.NOT_SUPPORTED,
            "PUBLISH is not supported on this store, because a message would miss the clients of other servers",
            hint="write a key instead, and subscribe to __keyspace@0__:KEY",
        )
    if transaction.is_block:
        raise errors.error(errors.NOT_SUPPORTED, "PUBLISH is not supported between BEGIN and COMMIT", hint="use MULTI")
    message = await admitted(transaction, call, namespace, channel, payload)
    reaches = await _shared_reaches(pairs)
    others = [other for other, reach in reaches.items() if reach is None or reach.may_write(key_for(channel))]
    message = message._replace(others=tuple(others))
    count = await pairs.connection.server.hub.count(message)
    pairs.messages.append(message)
    return count


async def admitted(transaction: Transaction, call: Call, namespace: str, channel: bytes, payload: bytes) -> Message:
    """Return a message, if the user may publish it."""
    record, is_new = await call.access.writable(transaction, call.principal, namespace)
    if (reach := transaction.reach(namespace)) is not None and not reach.may_write(key_for(channel)):
        raise denied(namespace, key_for(channel))
    if is_new:
        transaction.put(SYSTEM_NAMESPACE, NAMESPACE + namespace, encode_record(record), None)
    call.work.take(len(channel) + len(payload) + _MESSAGE_BYTES)
    return Message(namespace, record, channel, payload)


async def pubsub(pairs: Pairs, subcommand: bytes, *arguments: bytes) -> Any:
    """Carry out PUBSUB CHANNELS, NUMSUB and NUMPAT, for the channels that the user may read."""
    hub = pairs.connection.server.hub
    work = pairs.call.work
    reaches = {pairs.namespace: await pairs.channel_reach()} | await _shared_reaches(pairs)
    found: list[Any] = []

    def subscribers(name: bytes, *, is_pattern: bool) -> int:
        shown = [one for one, reach in reaches.items() if reach is None or not reach.hides(key_for(name))]
        each = [hub.of(one, is_pattern=is_pattern).get(name) for one in shown]
        return sum([len(some.connections) for some in each if some is not None])

    def names(*, is_pattern: bool) -> list[bytes]:
        return list(dict.fromkeys(chain.from_iterable(hub.of(one, is_pattern=is_pattern) for one in reaches)))

    match subcommand.upper():
        case b"CHANNELS" if len(arguments) < 2:
            matches = matcher(_characters(arguments[0]) if arguments else "*")
            for name in names(is_pattern=False):
                await work.turn()
                if subscribers(name, is_pattern=False) and matches(_characters(name)):
                    found.append(name)
            pairs.count_reply(found)
            return found
        case b"NUMSUB":
            for name in arguments:
                await work.turn()
                found += name, subscribers(name, is_pattern=False)
            return found
        case b"NUMPAT" if not arguments:
            return sum([subscribers(name, is_pattern=True) > 0 for name in names(is_pattern=True)])
    raise unsupported.subcommand(subcommand, "PUBSUB CHANNELS, NUMSUB and NUMPAT")
