"""Move the bytes of one client, and log it in. An answer is sent when the commits that it shows are durable."""

from __future__ import annotations

import asyncio
import logging
import re
import secrets
import time
from typing import TYPE_CHECKING, Final

from kvql import errors
from kvql.errors import Error
from kvql.language.full_names import DATABASE
from kvql_server.frontends.postgres import wire
from kvql_server.frontends.postgres.dialogue import Dialogue
from kvql_server.frontends.postgres.prepared import has_own_schema
from kvql_server.frontends.postgres.session import Session
from kvql_server.frontends.postgres.wire import ROOM_BYTES
from kvql_server.frontends.redis.eager import begin
from kvql_server.frontends.shared.backend import unforeseen
from kvql_server.frontends.shared.stream import Stream
from kvql_server.request.scheduler import TURN_S
from kvql_server.request.sessions import FORCE_S
from kvql_server.system import audit

if TYPE_CHECKING:
    from kvql_server.frontends.postgres.server import PostgresServer

_LOG: Final = logging.getLogger("kvql.server")
AHEAD_BYTES: Final = 1024 * 1024
"""The size of unread answers, or of unanswered messages, above which the faster side must wait."""
_OPTION: Final = re.compile(r"\s*(?:-c\s*|--)([\w.-]+)=((?:\\.|[^\\\s])*)\s*")


class Connection(Stream):
    """The connection of one client. Answers are added to ``out``."""

    unread_max = AHEAD_BYTES
    is_eager = False
    """Whether messages are being answered without a task."""

    def __init__(self, server: PostgresServer, number: int, peer: str) -> None:
        super().__init__(server.backend, number, peer)
        self.server = server
        self.messages, self.out = wire.Messages(), bytearray()
        self.must_send = self.is_closed = False
        self.received_s = time.monotonic()
        """When data last arrived. The client had sent every message that is being answered by then."""
        self.counted = 0
        """The bytes of buffers that are counted as the user's memory."""
        self._key = b""
        self._startup: dict[str, str] = {}
        self._dialogue: Dialogue | None = None
        self._arrived = asyncio.Event()
        self._is_waiting = self._is_paused = False

    # ── the transport ─────────────────────────────────────────────────────────────────────────────────────────

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self.messages.data += self.early
        self.received_s = time.monotonic()
        self.wake()

    def connection_lost(self, exc: Exception | None) -> None:
        self._stop()
        self.server.leave(self)

    def buffer_updated(self, nbytes: int) -> None:
        if self.is_closed:
            return
        data, self.active_s = self.messages.data, time.monotonic()
        self.received_s = self.active_s
        data += self._backend.buffer[:nbytes]
        if len(data) > ROOM_BYTES:
            self.count_buffers()
        if self._task is None:
            self.is_eager = True
            self._task = begin(self._answer_all())
            self.is_eager = False
        elif self._is_waiting:
            self._arrived.set()
        elif len(data) > (AHEAD_BYTES if self._dialogue else wire.STRANGER_BYTES):
            self._is_paused = True
            self._transport.pause_reading()

    def close(self, error: Error | None = None) -> None:
        """Close the connection. The client gets the error, if it still reads."""
        if self.is_closed:
            return
        transport, loop = self._transport, asyncio.get_running_loop()
        if error is not None and not transport.is_closing():
            transport.write(wire.failure(error, "FATAL"))
        # a client that is still sending would lose the error
        loop.call_later(FORCE_S if len(self.messages.data) > 4_096 else 0, transport.close)
        loop.call_later(2 * FORCE_S, transport.abort)
        self._read_on()
        self._stop()

    @property
    def cipher(self) -> tuple[str | int, ...]:
        """The name, protocol and bits of the encryption. It is empty without TLS."""
        return self._transport.get_extra_info("cipher") or ()

    def cut_off(self, why: str) -> None:
        _LOG.warning("the PostgreSQL client at %s was disconnected: %s", self.peer, why)
        self.close(errors.error(errors.CONNECTION_LOST, f"terminating connection: {why}"))

    def _stop(self) -> None:
        """Let the running statement end by itself, because it may be committing."""
        self.is_closed = True
        self._arrived.set()
        self._drained.set()
        if self._dialogue is not None:
            self._dialogue.session.cancel()
            self.wake()
        elif self._task is not None:
            self._task.cancel()

    def _read_on(self) -> None:
        if self._is_paused and not self._transport.is_closing():
            self._is_paused = False
            self._transport.resume_reading()

    def count_buffers(self) -> None:
        """Count what waits in either direction as the user's memory, and close if the user has far too much."""
        if self._dialogue is not None and not self.is_closed:
            account = self._dialogue.session.account
            size = max(0, len(self.messages.data) + self._transport.get_write_buffer_size() - ROOM_BYTES)
            more, self.counted = size - self.counted, size
            account.used += more
            try:
                if more > 0:
                    account.check()
            except Error as e:
                self.close(e)

    @property
    def is_idle(self) -> bool:
        """Whether the server waits for the client's next message."""
        return self._task is None or self._is_waiting

    @property
    def is_clogged(self) -> bool:
        return not self._drained.is_set()

    # ── messages ──────────────────────────────────────────────────────────────────────────────────────────────

    async def _answer_all(self) -> None:
        """Answer the messages that have arrived. This begins without a task, which a short statement never needs."""
        try:
            ends_s = self.active_s + TURN_S
            while not self.is_closed:
                if (message := self.messages.take()) is None:
                    if not self.must_send:
                        break
                    await self.send()
                    continue
                await (self._log_in(*message) if self._dialogue is None else self._dialogue.answer(*message))
                if len(self.out) > ROOM_BYTES:
                    await self.send()
                if len(self.messages.data) > 5 and time.monotonic() > ends_s:
                    if self.must_send:
                        await self.send()
                    await self._backend.scheduler.wait(first=False)
                    ends_s = time.monotonic() + TURN_S
            self._read_on()
        except Error as e:
            self.close(e)
        except Exception:  # noqa: BLE001 - the exception is logged, and the client gets the id of the log entry
            self.close(unforeseen("a PostgreSQL connection"))
        finally:
            self._task = None
            if self.is_closed:
                self._log_out()

    async def enter_task(self) -> None:
        """Go on in a task, because some functions of asyncio need one."""
        if self._task is None:
            await asyncio.sleep(0)

    async def more(self) -> None:
        """Wait for more bytes in the middle of a statement."""
        if not self.is_closed:
            self._arrived.clear()
            self._is_waiting = True
            self._read_on()
            await self._arrived.wait()
            self._is_waiting = False
        if self.is_closed:
            raise errors.cancelled()

    async def send(self) -> None:
        """Send the answers. Waits while the client does not read."""
        data, self.out, self.must_send = self.out, bytearray(), False
        try:
            if self._dialogue is not None:
                await self._dialogue.session.durable()
        except Error as e:
            self.close(e)
        for at in range(0, len(data), 4 * ROOM_BYTES):
            if at:
                await self._backend.scheduler.pause()
            if self.is_closed or self._transport.is_closing():
                raise errors.cancelled()
            self._transport.write(data[at : at + 4 * ROOM_BYTES])
            self.active_s = time.monotonic()
            if not self._drained.is_set():
                await self._drained.wait()

    # ── logins ────────────────────────────────────────────────────────────────────────────────────────────────

    async def _log_in(self, kind: str, body: bytes) -> None:
        await self.enter_task()
        if kind == wire.STARTUP and body[:4] == wire.CANCEL_REQUEST[4:]:
            if (session := self.server.sessions.get(body[4:])) is not None:
                session.cancel()
            self.close()
        elif kind == wire.STARTUP:
            minor, given = wire.read_startup(body)
            unknown = [name for name in given if name.startswith("_pq_.")]
            self._startup = {name: text for name, text in given.items() if not name.startswith("_pq_.")}
            if not given.get("user"):
                raise errors.error(errors.TOKEN_INVALID, "no user name specified in startup packet")
            if minor or unknown:
                self.out += wire.message(b"v", b"\0\3\0\0" + wire.INT32.pack(len(unknown)) + wire.texts(*unknown))
            self.out += wire.ASK_PASSWORD
        elif kind == "p":
            await self._begin_session(wire.read_text(body))
        else:
            raise wire.violation(f"expected password response, got message type {kind}")
        self.must_send = True

    async def _begin_session(self, password: str) -> None:
        backend, given = self._backend, self._startup
        record = await self._check_password(user := given.pop("user"), password)
        if (database := given.pop("database", "") or DATABASE) != DATABASE:
            raise errors.error("3D000", f'database "{database}" does not exist', hint=f"connect to {DATABASE}")
        if given.pop("replication", "0") not in ("0", "false", "off", "no"):
            raise errors.error(errors.NOT_SUPPORTED, "replication is not supported", hint="use a cursor on WATCH")
        has_schema = await has_own_schema(backend.engine, user)
        session = Session(self, user, record, _options(given.pop("options", "")) | given)
        session.path.has_own_schema = has_schema
        try:
            backend.enter(session)
        except Error as e:
            raise errors.error("53300", e.message, hint=e.hint) if e.sqlstate == errors.LIMIT else e from None
        self._key = wire.INT32.pack(session.number) + secrets.token_bytes(4)
        self._dialogue, self.server.sessions[self._key] = Dialogue(session), session
        self.messages.bytes_max = backend.settings.message_bytes_max
        self.server.know(self)
        audit.event("login", "ok", actor=user, peer=self.peer)
        self.out += wire.LOGGED_IN + wire.message(b"K", self._key)
        session.ready()

    def _log_out(self) -> None:
        if (session := self.server.sessions.pop(self._key, None)) is not None:
            self._backend.leave(session)
            session.account.give_back(self.counted)
            session.close()
        self._dialogue, self.messages, self.out = None, wire.Messages(), bytearray()


def _options(text: str) -> dict[str, str]:
    """Return the settings in the startup parameter ``options``."""
    found, at, text = dict[str, str](), 0, text.strip()
    while at < len(text):
        if (option := _OPTION.match(text, at)) is None:
            message = f"the option {text[at:].split()[0]} is not supported"
            raise errors.error(errors.NOT_SUPPORTED, message, hint="pass settings as -c name=value")
        found[option[1].replace("-", "_")], at = re.sub(r"\\(.)", r"\1", option[2]), option.end()
    return found
