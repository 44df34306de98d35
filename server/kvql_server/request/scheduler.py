"""Divide the time of the event loop between requests, so that short requests never wait long for long ones.

A long request computes for a millisecond, called a *turn*, and then lets others run. The event loop then runs a few
rounds for short requests before the next long request gets a turn. So a short request waits for at most one turn,
however many long ones there are.

A long request awaits ``Work.turn`` before each piece of its work, and so does a run of more than 16 writes. Turns are
given in the order of waiting, but every other one goes to a request that had none yet. After each turn, the event loop
also offers its core to the threads of gRPC.

The engine's upkeep also takes turns. Ten times a second ``Engine.upkeep`` removes expired pairs, frees memory and sorts
new keys, in steps of half a millisecond (``FREE_STEP``, ``FORGET_STEP`` and ``EXPIRE_STEP`` in ``hashtable/store.py``).
While a query runs, it frees fewer old changes. With thousands of tables, a server without commits does this once a
second, and only expiry keeps its pace.

A request that needs a pair from a layer waits for a thread (``engines.threads``). A commit never waits, so its pairs
are read before it. Another thread saves and merges the layers.

A large message is parsed in pieces, too (``frontends/grpc/large_messages.py``). If a request names many keys, a thread
decodes and checks them.

Python's garbage collector visits all items of new containers at once. ``engines/python_gc_tuning.py`` lets large
transactions avoid this. While the store changes, a server also collects young objects ten times a second, so that there
are never many of them.

Some other work cannot be cut, such as parsing a long text or computing one costly row. It runs in a thread. Each user
has one thread (``request.threads``), so nobody waits for another user's work. Such a thread releases Python's lock
every half millisecond (``SWITCH_S`` in ``kvql_server.main``). An embedded store has no event loop, so it gives
the time between slices to other threads (``frontends.local.time_slicing``).
"""

from __future__ import annotations

import asyncio
import os
import time
from collections import deque
from typing import Final

from kvql_server.request.threads import Threads

TURN_S: Final = 0.0004
"""The time, in seconds, after which a long request begins no further piece of work. With the last piece, a turn takes
up to a millisecond. Shorter turns would make long requests slower."""
_AWAY_S: Final = 0.001
"""The time, in seconds, for which other threads may use the core of the event loop after each turn."""
FREE_ROUNDS: Final = 4
"""The number of rounds of the event loop between the turns (milliseconds of computing) of long requests. A short
request needs three: it is received, carried out and answered."""


class Scheduler:
    """Decides which long request may compute next. Between two pieces of work, a request calls ``goes_on``, and if that
    returns False, also ``wait``."""

    __slots__ = (
        "_answers",
        "_counts",
        "_ends_s",
        "_first",
        "_keeps_core_s",
        "_later",
        "_later_is_next",
        "_rounds",
        "threads",
    )

    def __init__(self) -> None:
        self.threads = Threads()
        """The threads for work that cannot be interrupted to let other requests run."""
        self._first: deque[asyncio.Future[None]] = deque()
        self._later: deque[asyncio.Future[None]] = deque()
        self._later_is_next = False
        self._ends_s = 0.0
        """The time, in seconds, at which the current long request must let others run."""
        self._rounds = FREE_ROUNDS
        """The number of rounds of the event loop since a long request last computed."""
        self._counts = False
        """Whether a loop is running that counts the rounds of the event loop."""
        self._answers = False
        """Whether the answer to a short request is sent in the next round."""
        self._keeps_core_s = 0.0
        """The time, in seconds, until which the event loop does not offer its core to other threads."""

    def goes_on(self, now_s: float) -> bool:
        """Return whether a long request may go on computing now, or must wait because others may want to run."""
        if now_s >= self._ends_s:
            if self._counts or self._answers:
                return False
            self._ends_s = now_s + TURN_S
        self._rounds = 0
        self._count()
        return True

    def answer_first(self) -> None:
        """Begin no turn before the tasks that are ready now have run. Call this after waking the task that sends the
        answer to a short request."""
        if not self._answers:
            self._answers = True
            asyncio.get_running_loop().call_soon(setattr, self, "_answers", False)

    async def rest(self, seconds: float) -> None:
        """Let other requests run for this time."""
        await asyncio.sleep(seconds)

    async def pause(self) -> None:
        """Let other requests run if the caller has computed for a millisecond."""
        if not self.goes_on(time.monotonic()):
            await self.wait(first=False)

    async def wait(self, *, first: bool) -> None:
        """Wait until the calling request may compute for a millisecond. Pass ``first`` if it has not computed yet:
        every second turn goes to such a request, because many of them end soon."""
        waiter = asyncio.get_running_loop().create_future()
        (self._first if first else self._later).append(waiter)
        self._count()
        await waiter
        if self._answers:
            await asyncio.sleep(0)
        self._ends_s = time.monotonic() + TURN_S
        self._rounds = 0

    def _count(self) -> None:
        if not self._counts:
            self._counts = True
            asyncio.get_running_loop().call_soon(self._next_round)

    def _next_round(self) -> None:
        self._rounds += 1
        if self._rounds == 1 and (self._first or self._later):
            self._offer_core()
        if self._rounds >= FREE_ROUNDS and not self._give():
            self._counts = False
            return
        asyncio.get_running_loop().call_soon(self._next_round)

    def _offer_core(self) -> None:
        """Let threads run that wait for this core, such as those in which gRPC receives and sends messages. Otherwise
        the system may let them wait for several turns. If they keep it long, the event loop then keeps it as long."""
        before_s = time.monotonic()
        if before_s >= self._keeps_core_s and hasattr(os, "sched_yield"):  # Windows lacks it
            os.sched_yield()
            self._keeps_core_s = 2 * time.monotonic() - before_s - _AWAY_S

    def _give(self) -> bool:
        """Let the next waiting request compute for a millisecond. Returns False if no request is waiting."""
        while self._first or self._later:
            later = not self._first or (self._later_is_next and bool(self._later))
            self._later_is_next = not later
            waiter = (self._later if later else self._first).popleft()
            if not waiter.done():  # skip a request that was cancelled while it waited
                waiter.set_result(None)
                self._rounds = 0
                return True
        return False
