"""Carry out SUBSCRIBE, PSUBSCRIBE and their opposites. The module ``publishing`` delivers what clients publish.

Channels such as ``__keyspace@0__:key`` also get notifications about changed keys. Redis sends these if
``notify-keyspace-events`` is set; this server always does. They come from a WATCH of the namespace, so clients see only
keys that they may read.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from kvql import errors
from kvql.errors import Error
from kvql_server.engines.base import Entry
from kvql_server.executor import Work
from kvql_server.frontends.redis.client import database_of, namespace_of
from kvql_server.frontends.redis.glob import TOGETHER, matcher
from kvql_server.frontends.redis.pairs import Pairs
from kvql_server.frontends.redis.publishing import check_name, key_for
from kvql_server.frontends.redis.replies import Push, Refusal, Several, encode
from kvql_server.frontends.redis.values import key_of, type_of
from kvql_server.model.permitted_key_ranges import denied
from kvql_server.model.redis_texts import bytes_of_key
from kvql_server.statements.watching.watcher import Watching

if TYPE_CHECKING:
    from kvql_server.frontends.redis.connection import Connection
    from kvql_server.frontends.redis.session import Session

_NOTIFYING: Final = re.compile(rb"__key(?:space|event)@(\w+)__:.*", re.DOTALL)
_NOTIFYING_PATTERN: Final = re.compile(rb"__key(?:[^@]*@(\w+)__)?.*", re.DOTALL)
_EVENTS: Final = {"DELETE": "del", "LEAVE": "del", "EXPIRE": "expired"}
_WRITES: Final = {
    b"string": "set",
    b"hash": "hset",
    b"list": "rpush",
    b"set": "sadd",
    b"zset": "zadd",
    b"stream": "xadd",
}
"""The event for any change that leaves a value of a type."""
CHANNELS_MAX: Final = 100_000
"""The maximum number of subscriptions of one client. Celery has one for each task whose result it waits for."""
PATTERNS_MAX: Final = 1_000
"""The maximum number of patterns among them, and of subscriptions to changed keys."""
_SUBSCRIPTION_BYTES: Final = 500
"""The estimated memory that a subscription takes besides its name."""
_PIECES_MAX: Final = 5_000
"""The number of encoded pieces above which notifications are sent before others are added."""
_LOOK_S: Final = 0.25
"""The interval, in seconds, at which a subscription to changed keys checks whether its namespace exists by now."""


class _Notified(NamedTuple):
    """A subscription that gets notifications about changed keys."""

    name: bytes
    is_pattern: bool
    namespace: str
    database: str
    """The part of a channel's name that stands for the namespace."""
    matches: Callable[[str], object]


class Channels:
    """The subscriptions of one connection. Each namespace has at most one WATCH for all of them."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._hub = connection.server.hub
        self._of: dict[bool, dict[bytes, str]] = {False: {}, True: {}}
        """The namespace of each channel (False) and of each pattern (True)."""
        self._notified: dict[tuple[bool, bytes], _Notified] = {}
        self._watches: dict[str, asyncio.Task[None]] = {}

    def __len__(self) -> int:
        return len(self._of[False]) + len(self._of[True])

    def count(self, *, is_pattern: bool) -> int:
        return len(self._of[is_pattern])

    def names(self, *, is_pattern: bool) -> list[bytes]:
        return list(self._of[is_pattern])

    @property
    def _session(self) -> Session:
        assert self._connection.session is not None
        return self._connection.session

    async def add(self, name: bytes, *, is_pattern: bool) -> None:
        """Subscribe to a channel or pattern. Raises error 42501 if the user may not read it."""
        check_name(name)
        session, notifying = self._session, (_NOTIFYING_PATTERN if is_pattern else _NOTIFYING).fullmatch(name)
        namespace = namespace_of(notifying[1]) if notifying and notifying[1] else session.namespace
        if self._of[is_pattern].get(name) == namespace:
            return
        if len(self) >= CHANNELS_MAX:
            raise errors.error(errors.LIMIT, f"a client can subscribe to at most {CHANNELS_MAX:,} channels")
        if (is_pattern or notifying) and max(len(self._of[True]), len(self._notified)) >= PATTERNS_MAX:
            what = "patterns" if is_pattern else "channels for changed keys"
            raise errors.error(errors.LIMIT, f"a client can subscribe to at most {PATTERNS_MAX:,} {what}")
        reach = await session.look(Pairs.channel_reach, namespace)
        if reach is not None and not is_pattern and not notifying and reach.hides(key_for(name)):
            raise denied(namespace, key_for(name))
        self.remove(name, is_pattern=is_pattern)
        session.held.take(len(name) + _SUBSCRIPTION_BYTES)
        try:
            if notifying:
                await self._notify(name, namespace, is_pattern=is_pattern)
        except BaseException:
            session.held.give_back(min(session.held.bytes, len(name) + _SUBSCRIPTION_BYTES))
            raise
        self._of[is_pattern][name] = namespace
        self._hub.add(self._connection, namespace, name, is_pattern=is_pattern)

    def remove(self, name: bytes, *, is_pattern: bool) -> None:
        """End a subscription, if there is one."""
        namespace = self._of[is_pattern].pop(name, None)
        if namespace is None:
            return
        self._hub.remove(self._connection, namespace, name, is_pattern=is_pattern)
        self._session.held.give_back(len(name) + _SUBSCRIPTION_BYTES)
        was_notified = self._notified.pop((is_pattern, name), None) is not None
        if was_notified and all(one.namespace != namespace for one in self._notified.values()):
            self._watches.pop(namespace).cancel()

    def close(self) -> None:
        """End all subscriptions. Call this before the session ends."""
        for is_pattern in (False, True):
            for name in self.names(is_pattern=is_pattern):
                self.remove(name, is_pattern=is_pattern)

    # ── changed keys ──────────────────────────────────────────────────────────────────────────────────────────

    async def _notify(self, name: bytes, namespace: str, *, is_pattern: bool) -> None:
        text = key_of(name)
        matches = matcher(text) if is_pattern else text.__eq__
        if namespace not in self._watches:
            since, most = self._session.revision, self._connection.server.settings.watches_per_session_max
            if len(self._watches) >= most:
                raise errors.error(errors.LIMIT, f"a client can follow the keys of at most {most:,} namespaces")
            if not await self._begin_watch(namespace, None):
                self._watches[namespace] = asyncio.create_task(self._await_namespace(namespace, since))
        self._notified[is_pattern, name] = _Notified(name, is_pattern, namespace, database_of(namespace), matches)

    async def _begin_watch(self, namespace: str, since: int | None) -> bool:
        """Follow the changes of a namespace after a revision, or from now on. Returns False if it does not exist."""
        session = self._session
        try:
            watching, work = await session.watch(namespace, since)
        except Error as e:
            if e.sqlstate == errors.NO_SUCH_NAMESPACE:
                return False
            raise

        def ended(_: object) -> None:
            watching.close()
            session.watched(work)

        task = self._watches[namespace] = asyncio.create_task(self._follow(namespace, watching, work))
        task.add_done_callback(ended)  # if the task is cancelled before it begins, it does nothing at its end
        return True

    async def _await_namespace(self, namespace: str, since: int) -> None:
        """Wait until the first write creates the namespace, and follow its changes from their beginning."""
        try:
            while True:
                await asyncio.sleep(_LOOK_S)
                await self._connection.pause()
                if await self._session.look(Pairs.readable, namespace) and await self._begin_watch(namespace, since):
                    return
        except Error as e:
            self._connection.close(e)

    async def _follow(self, namespace: str, watching: Watching, work: Work) -> None:
        """Send the changes of a namespace to the client until its last subscription ends."""
        connection = self._connection
        try:
            async for rows in watching:
                out: list[bytes] = []
                for event, _, key, *_, entry in rows:
                    for one in [one for one in self._notified.values() if one.namespace == namespace]:
                        await work.turn()
                        for message in _messages(one, event, key, entry):
                            encode(message, out, connection.version == 3)
                        if len(out) > _PIECES_MAX:
                            await connection.push(b"".join(out))
                            out.clear()
                if out:
                    await connection.push(b"".join(out))
        except Error as e:
            connection.close(e)


def _messages(one: _Notified, event: str, key: str, entry: Entry) -> list[Push]:
    """Return the notifications of one change for a subscription."""
    name = _EVENTS.get(event) or _WRITES[type_of(entry.value)]
    channels = (f"__keyspace@{one.database}__:{key}", name), (f"__keyevent@{one.database}__:{name}", key)
    matching = [(channel, bytes_of_key(payload)) for channel, payload in channels if one.matches(channel)]
    if one.is_pattern:
        return [Push(("pmessage", one.name, bytes_of_key(channel), payload)) for channel, payload in matching]
    return [Push(("message", one.name, payload)) for _, payload in matching]


# ── commands ──────────────────────────────────────────────────────────────────────────────────────────────────────────


async def subscribe(connection: Connection, *names: bytes, is_pattern: bool = False) -> Several:
    channels, word, out = connection.channels, "psubscribe" if is_pattern else "subscribe", Several()
    connection.hold_messages()
    for name in names:
        await connection.pause()  # to compile a long pattern can take some milliseconds
        try:
            await channels.add(name, is_pattern=is_pattern)
        except (Error, Refusal) as e:
            return Several([*out, e])
        out.append(Push((word, name, len(channels))))
    return out


async def unsubscribe(connection: Connection, *names: bytes, is_pattern: bool = False) -> Several:
    channels, word, out = connection.channels, "punsubscribe" if is_pattern else "unsubscribe", Several()
    for number, name in enumerate(names or channels.names(is_pattern=is_pattern), 1):
        if not number % TOGETHER:
            await connection.pause()
        channels.remove(name, is_pattern=is_pattern)
        out.append(Push((word, name, len(channels))))
    return out or Several([Push((word, None, len(channels)))])


psubscribe: Final = partial(subscribe, is_pattern=True)
punsubscribe: Final = partial(unsubscribe, is_pattern=True)
