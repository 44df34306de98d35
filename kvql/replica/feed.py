"""Bring the commits of a namespace to its copy: whole, in order, and across connections."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from typing import Any, Final

from kvql import errors
from kvql.errors import Error
from kvql.replica.copies import PAIR_BYTES, Copy, Full, ServerClock
from kvql.transport.reconnecting import Reconnector, Wait
from kvql.transport.replica_stream import Following, Message, PairEvent
from kvql.transport.wire import WireTransport
from kvql.v1 import kvql_pb2 as pb

SILENCE_S: Final = 5.0
"""A server that brings nothing new for this time is left. The time doubles until one has brought the copy up to date,
because a server is also silent while it sorts a very large commit."""
_SILENCE_MAX_S: Final = 80.0
_SLOW_BYTES_PER_S: Final = 64_000
"""The rate of the slowest link, 512 kbit/s, for which a load gets more time."""
_CALL_S: Final = 30.0
"""The time after which a call is replaced. Only the first answer of a call shows how late the later ones are."""
_NO_POSITION: Final = (errors.COMPACTED, errors.INVALID, errors.NO_SUCH_NAMESPACE, errors.NOT_SUPPORTED)
"""The errors after which the watch cannot continue where it was."""

Apply = Callable[[list[PairEvent], pb.Progress], None]


class Feed:
    """The position of one copy in the history of its namespace. Use it in one event loop."""

    def __init__(self, namespace: str, copy: Copy[Any], clock: ServerClock, options: pb.WatchCommand) -> None:
        self._namespace = namespace
        self._copy = copy
        self._clock = clock
        self._options = options
        self.position: str | None = None
        """None if the copy must be loaded. It changes together with the copy, under its lock."""
        self.is_current = False
        """Whether the copy has all commits that were made before the present call began."""
        self.has_gone_back = False
        """Whether the store had fewer commits than the copy. The owner of the copy resets this."""
        self._reconnector = Reconnector(Wait.EVENTS)
        self.pause_s = 0.0
        """The time to wait after a failure."""
        self.heard_s = time.monotonic()
        """When the server last brought something new, on the clock of ``time.monotonic``."""
        self._silence_s = SILENCE_S
        self.slow_load_s = 0.0
        """How long one message of the current load may take if the link seems to be slow, and otherwise 0."""
        self._call: Following | None = None
        self._start = pb.Progress()
        self._ends_s = 0.0
        self._pending: list[PairEvent] = []
        """The events of commits whose end has not arrived."""
        self._pending_bytes = 0

    @property
    def failures(self) -> int:
        """The number of calls in a row that have failed."""
        return self._reconnector.failures

    @property
    def prefixes(self) -> tuple[str, ...]:
        """The prefixes of the keys that the user may read, or none if the user may read all keys."""
        return tuple(self._start.prefixes)

    def hurry(self) -> None:
        """Let ``follow`` return as soon as that wastes nothing. The next call then checks for all earlier commits."""
        self._ends_s = 0.0
        if self._call is not None and self.is_current and not self._pending:
            self._call.stop()

    async def follow(self, transport: WireTransport, apply: Apply) -> None:
        """Follow the namespace with one call, and pass its events to ``apply``, which must give them to the copy.

        Call this again when it returns, and after ``pause_s`` when it raises an ``Error``. After Full, clear the copy.
        """
        request = pb.Request(namespace=self._namespace, resume=self.position, watch=self._options)
        request.watch.whole = True
        request.watch.initial = self.position is None
        self.is_current = False
        self._ends_s = time.monotonic() + _CALL_S
        self._call = call = Following(transport, request)
        try:
            await call.begin()
            await self._read(call, apply)
        except Full:
            self.position = None
            raise
        except TimeoutError:
            may_be_slow = self._extend_silence()
            address = transport.address
            await self._recover(call, errors.CONNECTION_LOST)
            if not may_be_slow:
                raise errors.error(errors.CONNECTION_LOST, f"the server at {address} is not responding") from None
        except Error as e:
            if not await self._can_go_on(call, e):
                raise
        finally:
            self._call = None
            self._pending = []
            self._pending_bytes = 0
            call.close()

    def _extend_silence(self) -> bool:
        """Give the next call more time after a timeout. Return whether a slow link could explain the timeout.

        A large value arrives as one message, and gRPC reports nothing until the message is complete. So a load that
        stalls gets one more attempt, with enough time for its size. That attempt fails if the server is gone.
        """
        is_loading = self._start.initial and self._copy.is_loading
        transfer_s = min(self._start.pair_bytes / _SLOW_BYTES_PER_S, _SILENCE_MAX_S) if is_loading else 0.0
        may_be_slow = transfer_s > self._silence_s
        self.slow_load_s = transfer_s if may_be_slow else 0.0
        self._silence_s = min(max(2 * self._silence_s, transfer_s), _SILENCE_MAX_S)
        return may_be_slow

    async def _can_go_on(self, call: Following, error: Error) -> bool:
        """Prepare the next call after an error. Return whether the error is part of the normal course."""
        if error.sqlstate == errors.NO_SUCH_NAMESPACE and not self._options.replica:
            return False  # a gateway must not load a new namespace of this name, which need not be public
        if error.sqlstate in _NO_POSITION and self.position is not None:
            self.has_gone_back |= error.sqlstate == errors.INVALID  # the revision is in the future
            self.position = None
            return True
        if error.sqlstate == errors.CANCELLED and self.is_current:
            return True  # ``hurry`` has ended the call
        await self._recover(call, error.sqlstate)
        return error.sqlstate == errors.TOKEN_INVALID and self.failures == 1

    async def _recover(self, call: Following, sqlstate: str) -> None:
        decision = self._reconnector.failed(sqlstate, time.monotonic())
        self.pause_s = decision.pause_s
        await call.recover(decision)

    async def _read(self, call: Following, apply: Apply) -> None:
        loop = asyncio.get_running_loop()
        async with asyncio.timeout(self._silence_s) as silence:
            asked_s = time.monotonic()
            self._begin((await call.next()).progress, asked_s)
            while not (self.is_current and not self._pending and time.monotonic() >= self._ends_s):
                known_us = self._copy.time_us
                message = await call.next()
                if not self._take(message, apply):
                    return
                # a server that is cut off from its MongoDB still answers, but its time stands still
                if message.events or self._copy.time_us != known_us:
                    self.heard_s = time.monotonic()
                    silence.reschedule(loop.time() + self._silence_s)

    def _begin(self, start: pb.Progress | None, asked_s: float) -> None:
        """Take the first message of a call."""
        assert start is not None
        if start.now:
            self._clock.report(start.now, time.monotonic(), asked_s)
        # the server's estimate also counts its indexes, and texts beyond ASCII twice
        if max(start.pairs * PAIR_BYTES, start.pair_bytes // 2) > self._copy.memory.limit:
            raise Full
        self._start = start
        if start.initial and not start.key:
            with self._copy.lock:
                self._copy.load_again()
                # if this call breaks, the next one must bring the same revision, or no restore could be noticed
                self.position = None if self.position is None else start.position

    def _take(self, message: Message, apply: Apply) -> bool:
        """Apply the events that a message completes. Return false if the copy must be loaded instead."""
        self._pending += message.events
        progress, copy = message.progress, self._copy
        if progress is None:
            self._pending_bytes += message.size + PAIR_BYTES * len(message.events)
            if self._pending_bytes <= copy.memory.limit:
                return True
            if copy.is_loading:
                raise Full
            self.position = None
            return False
        events, self._pending = self._pending, []
        self._pending_bytes = 0
        if progress.time:
            self._clock.report(progress.time, time.monotonic())
        with copy.lock:
            if not progress.initial:
                self._note_time(progress)
            apply(events, progress)
            self.position = progress.position
        return True

    def _note_time(self, progress: pb.Progress) -> None:
        if not self.is_current and progress.revision >= self._start.newest:
            self.is_current = True
            self._reconnector.succeeded()
            self.pause_s = 0.0
            self._silence_s = SILENCE_S
            self.slow_load_s = 0.0
            self._copy.time_us = self._start.now or self._copy.time_us
        self._copy.time_us = max(self._copy.time_us, progress.time)
