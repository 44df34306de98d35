"""Bring a connection back to its home server. ``reconnecting.next_move`` is the rule; this module runs the probes.

After a rolling restart, the clients are therefore spread as they were before. A connection only moves between two
statements, and not while it has a transaction, a lock, a WATCH, an unfinished result, a temporary table, ``PRAGMA
foreign_keys = OFF`` or a value for ``currval()``, which any use of a sequence gives it.
"""

from __future__ import annotations

import asyncio
import time

from kvql.transport.channel import Channel, start_task
from kvql.transport.reconnecting import Move, next_move
from kvql.transport.target import Target


class Homecoming:
    """The attempts of one session to get from another server to ``home``.

    A probe runs in the background, so no statement waits for a server that is still down.
    """

    def __init__(self, channel: Channel, home: Target) -> None:
        self.home = home
        self.is_home_serving = False
        self._channel = channel
        self._left_s = self._probed_s = time.monotonic()
        self._probe: asyncio.Task[None] | None = None

    def is_due(self, *, is_movable: bool) -> bool:
        """Return whether to move now. Call this between requests; it starts a probe if it is time for one."""
        now_s = time.monotonic()
        move = next_move(
            away_s=now_s - self._left_s,
            since_probe_s=now_s - self._probed_s,
            is_home_serving=self.is_home_serving,
            is_movable=is_movable,
        )
        if move is Move.PROBE and (self._probe is None or self._probe.done()):
            self._probed_s = now_s
            self._probe = start_task(self._ask_home())
        return move is Move.RETURN

    async def _ask_home(self) -> None:
        self.is_home_serving = await self._channel.is_serving(self.home)

    def stop(self) -> None:
        """Cancel a running probe, because the session has ended."""
        if self._probe is not None:
            self._probe.cancel()
