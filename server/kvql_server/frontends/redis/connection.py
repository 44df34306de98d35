"""Receive the requests of one client and send the replies, in the order of the requests."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any, Final

from kvql.errors import Error
from kvql_server.frontends.redis import multi, unsupported
from kvql_server.frontends.redis.channels import Channels
from kvql_server.frontends.redis.eager import begin
from kvql_server.frontends.redis.pairs import Message
from kvql_server.frontends.redis.replies import NESTED, Push, Refusal, encode, encode_in_pieces, is_shutdown
from kvql_server.frontends.redis.requests import TOO_LARGE, Malformed, Requests
from kvql_server.frontends.redis.session import Session
from kvql_server.frontends.redis.set_command_batching import RUN_MAX, RUN_MIN, run_at
from kvql_server.frontends.shared.backend import unforeseen
from kvql_server.frontends.shared.stream import Stream
from kvql_server.request.scheduler import TURN_S
from kvql_server.request.sessions import FORCE_S
from kvql_server.system import audit

if TYPE_CHECKING:
    from kvql_server.frontends.redis.listener import RedisListener

_LOG: Final = logging.getLogger("kvql.server")
STRANGER_BYTES: Final = 8_192
"""The maximum number of bytes that a client can send before it has logged in."""
REFUSED_MAX: Final = 20
"""The number of commands without a login after which the connection ends."""
SMALL_BYTES: Final = 64 * 1024
"""The number of received bytes, or of unread replies, up to which they are not counted for the user."""
UNREAD_BYTES: Final = 16 * 1024 * 1024
"""The size of unread replies above which further requests wait. Many clients send a long pipeline before they read the
first reply, and would never read it if the server stopped to read their requests earlier."""
MESSAGES_BYTES: Final = 32 * 1024 * 1024
"""The size of unread messages above which a subscriber is cut off. Redis has the same limit."""
AHEAD_BYTES: Final = 1024 * 1024
"""The number of received bytes above which no more are read until the requests among them are carried out."""
ROOM_BYTES: Final = 1024 * 1024
"""The number of bytes of replies above which they are sent before the next requests are carried out."""
_ARGUMENTS: Final = 3 * RUN_MAX
"""The number of arguments that are split at a time. It takes half a millisecond."""
_PIECE_BYTES: Final = 256 * 1024
"""The number of bytes that are encrypted at a time. It takes a tenth of a millisecond."""
WITHOUT_LOGIN: Final = frozenset({b"AUTH", b"HELLO", b"QUIT", b"RESET"})
"""The commands that a client can send before it has logged in."""
SUBSCRIBED: Final = frozenset(
    {b"SUBSCRIBE", b"PSUBSCRIBE", b"UNSUBSCRIBE", b"PUNSUBSCRIBE", b"PING", b"QUIT", b"RESET"}
)
"""The commands that a client with subscriptions can send in version 2 of the protocol, which mixes notifications with
replies."""


class Connection(Stream):
    """The connection of one client. ``session`` is None until the client has logged in."""

    unread_max = UNREAD_BYTES

    def __init__(self, server: RedisListener, number: int, peer: str) -> None:
        super().__init__(server.backend, number, peer)
        self.version = 2
        """The version of the protocol in which replies are encoded."""
        self.server = server
        self.name = b""
        self.comment = b""
        """The comment of the client's commits."""
        self.library: dict[str, bytes] = {}
        """The name and version of the client's library, if it has sent them."""
        self.command = b""
        """The name of the last command."""
        self.session: Session | None = None
        self.ends = False
        """Whether to close the connection after the reply to the current request."""
        self.is_blocked = False
        """Whether a command such as BLPOP waits."""
        self._sender: asyncio.Task[None] | None = None
        """Sends messages while a command waits."""
        self.channels = Channels(self)
        self.pause = server.backend.scheduler.pause
        """A function that lets others run. Commands with many arguments must call it often."""
        self._requests = Requests(STRANGER_BYTES)
        self._out: list[bytes] = []
        self._unsent: list[bytes] = []
        self._unsent_bytes = 0
        self._sending_bytes = 0
        self._held: list[bytes] | None = None
        """The messages that must wait for the reply to the running command, or None if they need not wait."""
        self._refused = 0
        self._is_in_line = False
        """Whether the server's ``SyncLine`` will send the unsent replies."""

    # ── the transport ─────────────────────────────────────────────────────────────────────────────────────────

    def connection_lost(self, exc: Exception | None) -> None:
        self._drained.set()
        if self._task is not None:
            self._task.cancel()
        self._log_out()
        self.server.leave(self)

    @property
    def is_closing(self) -> bool:
        return self._transport.is_closing()

    def resume_writing(self) -> None:
        super().resume_writing()
        self.count_unread()

    def buffer_updated(self, nbytes: int) -> None:
        self._requests.add(bytes(self._backend.buffer[:nbytes]))
        size, session, self.active_s = self._requests.size, self.session, time.monotonic()
        if session is None:
            if size > STRANGER_BYTES:
                self.close(Refusal("ERR Protocol error: log in before you send so much"))
                return
        elif size > SMALL_BYTES:
            try:
                session.received.take(size - session.received.bytes)
            except Error as e:
                self.close(e)
                return
        if self._task is None:
            self._task = begin(self._answer_all())
        elif size > AHEAD_BYTES:
            self._transport.pause_reading()

    def close(self, error: Error | Refusal | None = None) -> None:
        """Close the connection. The client gets the error, if it still reads."""
        transport = self._transport
        if transport.is_closing():
            return
        # Celery's worker ends after an error in a wait, but connects again after a closed connection
        is_waiting = self.is_blocked or len(self.channels) > 0
        if error is not None and not (is_waiting and is_shutdown(error)):
            out: list[bytes] = []
            encode(error, out, resp3=False)
            transport.write(b"".join(out))
        transport.close()
        asyncio.get_running_loop().call_later(FORCE_S, transport.abort)
        if self._task is not None and self._task is not asyncio.current_task():
            self._task.cancel()

    # ── logins ────────────────────────────────────────────────────────────────────────────────────────────────

    async def log_in(self, user: str, password: str) -> None:
        """Begin a session. Raises error 28P01 if the password is wrong, and 53400 if there are too many logins."""
        backend = self._backend
        session = Session(self, user, await self._check_password(user, password))
        backend.enter(session)
        if self.session is not None:
            session.namespace = self.session.namespace
        self._log_out()
        self.session = session
        self._requests.bytes_max, self._requests.skips = backend.settings.message_bytes_max, True
        session.usage.logins += 1
        self._refused = 0
        self.server.know(self)
        audit.event("login", "ok", actor=user, peer=self.peer)

    def _log_out(self) -> None:
        self.channels.close()
        if self.session is not None:
            self._backend.leave(self.session)
            self.session.close()
            self.session = None

    def reset(self) -> None:
        """Bring the connection into the state in which it began, without a login."""
        self._log_out()
        self._requests.bytes_max, self._requests.skips = STRANGER_BYTES, False
        self.version, self.name = 2, b""
        self.comment = b""
        self.server.forget(self)

    def claims(self, _: object) -> tuple[str, str]:
        """Return the application and the comment for the client's commits."""
        return self.name.decode(errors="replace"), self.comment.decode(errors="replace")

    # ── requests ──────────────────────────────────────────────────────────────────────────────────────────────

    async def _answer_all(self) -> None:
        """Carry out the requests that have arrived, and send the replies."""
        try:
            if self._is_in_line:  # a client that never pauses must get its replies too
                await self._send()
            while not self.ends:
                requests = self._requests.take(_ARGUMENTS)
                if requests:
                    await self._answer(requests)
                received = None if self.session is None else self.session.received
                if received is not None and received.bytes and received.bytes > self._requests.size:
                    received.give_back(received.bytes - self._requests.size)
                if self._requests.has_more:
                    await self.pause()
                else:
                    self._transport.resume_reading()  # the rest may be a part of a large request
                    if (not requests and not self._unsent) or self._joins_line():
                        break
                    await self._send()
                    if self._task is None:  # it has never waited, so nothing new has arrived
                        break
            if self.ends:
                await self._send()
                self.close()
        except Malformed as e:
            await self._send()
            self.close(Refusal(f"ERR Protocol error: {e}"))
        except Error as e:  # the engine has failed
            self.close(e)
        except Exception:  # noqa: BLE001 - the exception is logged, and the client gets the id of the log entry
            self.close(unforeseen("a Redis command"))
        finally:
            self._task = None

    async def _answer(self, requests: Sequence[list[bytes]]) -> None:
        at, ends_s = 0, time.monotonic() + TURN_S
        while at < len(requests) and not self.ends:
            at += await self._answer_some(requests, at)
            self._unsent.append(b"".join(self._out))
            self._unsent_bytes += len(self._unsent[-1])
            self._out.clear()
            if self._held is not None:
                self._unsent += self._held
                self._held = None
            if self._unsent_bytes > ROOM_BYTES:
                await self._send()
            if at < len(requests) and time.monotonic() > ends_s:
                await self._backend.scheduler.wait(first=False)
                ends_s = time.monotonic() + TURN_S

    async def _answer_some(self, requests: Sequence[list[bytes]], at: int) -> int:
        """Carry out the request with the index ``at``, and those behind it that can be carried out together with it.
        Returns their number."""
        request, session, replies = requests[at], self.session, list[Any]()
        name = request[0].upper()
        command = self.server.commands.get(name)
        if command is not None:
            self.command = name
        if session is None and name not in WITHOUT_LOGIN:
            replies = [Refusal("NOAUTH Authentication required.")]
        elif command is None or not command.accepts(len(request)):
            wrong = f"ERR wrong number of arguments for '{name.decode(errors='replace').lower()}' command"
            replies = [self._unknown(request) if command is None else Refusal(wrong)]
            if session is not None:
                session.multi.failed = True
        elif session is not None and session.multi.steps is not None and name not in multi.AT_ONCE:
            replies = [session.multi.add((command, request[1:]))]
        elif self.version == 2 and len(self.channels) and name not in SUBSCRIBED:
            replies = [
                Refusal(
                    f"ERR Can't execute '{name.decode().lower()}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING /"
                    " QUIT / RESET are allowed in this context"
                )
            ]
        elif command.kind == "client":
            await self.enter_task()
            try:
                replies = [await command.function(self, *request[1:])]
            except (Error, Refusal) as e:
                replies = [e]
        else:
            assert session is not None
            is_run = len(requests) - at >= RUN_MIN and len(run_at(requests, at, RUN_MIN)) == RUN_MIN
            if command.by_key and not (command.blocks or is_run):
                replies = await session.short.answer(requests, at)
            if not replies:
                # MongoDB's driver needs a task, even for a read
                if not (command.kind == "read" and command.by_key) or session.executor.peers is not None:
                    await self.enter_task()
                replies = await session.answer(requests, at, command)
            if command.blocks and is_shutdown(replies[0]):  # without a reply, as in ``close``
                self.ends = True
                return 1
        for number, reply in enumerate(replies, at):
            if isinstance(reply, Exception) and session is not None:
                self.server.refusals.note(requests[number], reply, session.user)
            if type(reply) in NESTED:
                await encode_in_pieces(reply, self._out, self.version == 3, self.pause)
            else:
                encode(reply, self._out, self.version == 3)
        if self.session is not None:
            self.session.usage.commands += len(replies)
        else:
            self._refused += 1
            self.ends = self.ends or self._refused == REFUSED_MAX
        return len(replies)

    async def enter_task(self) -> None:
        """Go on in a task, because some functions of asyncio need one."""
        if self._task is None:
            await asyncio.sleep(0)

    def _unknown(self, request: list[bytes]) -> Refusal:
        if request is TOO_LARGE:
            return unsupported.too_large(self._requests.bytes_max)
        return unsupported.refusal(request[0])

    # ── messages ──────────────────────────────────────────────────────────────────────────────────────────────

    def hold_messages(self) -> None:
        """Send further messages only after the reply to the running command, which confirms their subscription."""
        if self._held is None:
            self._held = []

    def encoded(self, message: Message, pattern: bytes | None) -> bytes:
        first, out = ("message",) if pattern is None else ("pmessage", pattern), list[bytes]()
        encode(Push((*first, message.channel, message.payload)), out, self.version == 3)
        return b"".join(out)

    def deliver(self, message: bytes, revision: int) -> None:
        """Send a published message when the commit ``revision`` is durable. Never waits: a client that reads too slowly
        is cut off instead."""
        session = self.session
        if session is None or self._transport.is_closing():
            return
        session.revision = max(session.revision, revision)
        self._add(message)
        self.count_unread()
        is_full = session.account.used > session.account.bytes_max and session.unread > ROOM_BYTES
        if is_full or session.unread > MESSAGES_BYTES:
            _LOG.warning(
                "disconnected a slow Redis client (user %s at %s) with %s bytes of unread messages",
                session.user, session.address, f"{session.unread:,}",
            )  # fmt: skip
            self.channels.close()
            self.abort()

    async def push(self, message: bytes) -> None:
        """Send notifications about changed keys. Waits if the client reads slowly."""
        task = self._add(message)
        if self._unsent_bytes > ROOM_BYTES:
            await asyncio.wait({task})

    def _add(self, message: bytes) -> asyncio.Task[None]:
        """Queue something that the client has not asked for, and return the task that sends it."""
        (self._unsent if self._held is None else self._held).append(message)
        self._unsent_bytes += len(message)
        if not self.is_blocked:
            return self.wake()
        if self._sender is None:
            self._sender = asyncio.create_task(self._send_meanwhile())
        return self._sender

    @asynccontextmanager
    async def blocked(self) -> AsyncIterator[None]:
        """Send the earlier replies of a pipeline, and all messages, while a command waits."""
        self.is_blocked = True
        if self._unsent:
            self._sender = asyncio.create_task(self._send_meanwhile())
        try:
            yield
        finally:
            self.is_blocked = False
            if self._sender is not None:  # two tasks that send would mix their pieces
                await self._sender

    async def _send_meanwhile(self) -> None:
        try:
            while self._unsent and self.is_blocked and not self.is_closing:
                await self._send()
        except Error as e:  # the engine has failed
            self.close(e)
        finally:
            self._sender = None

    # ── replies ───────────────────────────────────────────────────────────────────────────────────────────────

    def _joins_line(self) -> bool:
        """Leave short replies that must wait for the disk to the server, if this saves a task."""
        session = self.session
        if self._task is not None or session is None or session.revision <= self._backend.durable_revision:
            return False
        if self._unsent_bytes + self._transport.get_write_buffer_size() > SMALL_BYTES:
            return False  # they must be counted for the user
        self._is_in_line = True
        self.server.sync_line.add(self, session.revision)
        return True

    def send_durable(self, revision: int) -> None:
        """Send the replies that have waited in the line, unless a task has taken over or they show later commits."""
        session = self.session
        if not self._is_in_line or self._task is not None or session is None or session.revision > revision:
            return
        self._is_in_line = False
        if not self._transport.is_closing():
            self._transport.write(b"".join(self._unsent))
        self._unsent = []
        self._unsent_bytes = 0

    async def _send(self) -> None:
        """Send all replies, as soon as the commits that they show are durable. Waits while the client does not read."""
        unsent, self._sending_bytes, self._unsent, self._unsent_bytes = self._unsent, self._unsent_bytes, [], 0
        self._is_in_line = False
        if self.session is not None:
            await self._backend.durable(self.session.revision)
        data = unsent[0] if len(unsent) == 1 else b"".join(unsent)
        for at in range(0, len(data), _PIECE_BYTES):
            self._transport.write(data[at : at + _PIECE_BYTES] if len(data) > _PIECE_BYTES else data)
            self._sending_bytes = max(0, len(data) - at - _PIECE_BYTES)
            if at:
                await self.pause()
            if not self._drained.is_set():
                self.count_unread()
                await self._drained.wait()
        self.count_unread()

    @property
    def received_bytes(self) -> int:
        """The size of the requests that have arrived, and are not carried out yet."""
        return self._requests.size

    @property
    def unread_bytes(self) -> int:
        """The size of the replies and messages that wait for the client."""
        return self._transport.get_write_buffer_size() + self._sending_bytes + self._unsent_bytes

    def count_unread(self) -> None:
        """Count the replies that the client has not read yet as memory of the user."""
        if self.session is not None:
            size = self.unread_bytes
            if size > SMALL_BYTES or self.session.unread:
                self.session.unread = size if size > SMALL_BYTES else 0
