"""Decide what a client does after a failure: whether its server is gone, and whether and when it tries again.

Each wait has a ``Reconnector``: a connection, a request whose answer was lost, a watch, a replica. This module does no
I/O and reads no clock. ``channel`` chooses the next address, and ``repeats`` decides which requests are safe to repeat.

If all servers of a store are active, each connection picks one at random as its *home*. While the home is down, the
connection uses another server, and ``next_move`` decides when it returns. So a rolling restart leaves the clients
spread as they were before.

The wait starts at the first failed attempt to reconnect. Detecting a hung server takes time too, so a client may need
two minutes to give up. All the connections of a pool, store or cache give up together, and a pool only waits if it has
connected before. A statement that uses WAIT keeps its original deadline.
"""

from __future__ import annotations

import math
import random
from enum import Enum, auto
from typing import Final, NamedTuple

from kvql import errors

RENEWALS_MAX: Final = 5
"""How often a new connection renews the patience of one request. The request itself may be what ends the server."""
_CALM_S: Final = 1.0
"""A failure that follows so long after the last one needs no pause."""
PROBE_MIN_S: Final = 1.0
PROBE_MAX_S: Final = 30.0
"""The shortest and the longest interval at which a connection probes its home server."""


class Wait(Enum):
    CONNECTION = auto()
    """Connecting and logging in."""
    ANSWER = auto()
    """A request that is safe to repeat, before its caller has got any rows."""
    EVENTS = auto()
    """A watch that has begun, or a replica."""


class Remedy(Enum):
    NONE = auto()
    """The error is the answer."""
    REPEAT = auto()
    """Try again on the same connection."""
    LOG_IN = auto()
    LEAVE = auto()
    """The server is gone. Close the connection, and try the other addresses first."""


def remedy_for(sqlstate: str, wait: Wait) -> Remedy:
    """Return what helps against the error with which a call has ended."""
    if wait is Wait.CONNECTION:
        # further logins would count as guesses of the password, and a server that is too old stays so
        return Remedy.NONE if sqlstate in (errors.LOGIN_FAILED, errors.LIMIT, errors.NOT_SUPPORTED) else Remedy.LEAVE
    match sqlstate:
        case errors.TOKEN_INVALID:
            return Remedy.LOG_IN
        case errors.CONNECTION_LOST | errors.CANNOT_CONNECT:
            return Remedy.LEAVE
        case errors.OUTCOME_UNKNOWN:  # the server has lost its log, and ends all calls
            return Remedy.LEAVE
        case errors.SHUTTING_DOWN if wait is Wait.ANSWER:  # it still finishes the other requests of the connection
            return Remedy.REPEAT
        case errors.SHUTTING_DOWN | errors.UNAVAILABLE if wait is Wait.EVENTS:
            return Remedy.LEAVE
        case errors.CANCELLED | errors.LIMIT if wait is Wait.EVENTS:  # the server may still count the broken watch
            return Remedy.REPEAT
    return Remedy.NONE


def pause_s(absent_s: float = 0.0) -> float:
    """Return the number of seconds to wait before the next attempt to reach a server that is away for ``absent_s``.

    The pauses grow to half a second, because an attempt takes 5 ms of CPU time, and a hundred clients on the server's
    machine would slow down its start.
    """
    return random.uniform(0.05, 0.1) + min(absent_s / 10, 0.4)


class Move(Enum):
    STAY = auto()
    PROBE = auto()
    """Find out in the background whether the home server is serving again."""
    RETURN = auto()


def next_move(*, away_s: float, since_probe_s: float, is_home_serving: bool, is_movable: bool) -> Move:
    """Return what a connection that has not been on its home server for ``away_s`` seconds does between requests.

    ``is_home_serving`` is the result of the last probe. Probes become rarer, because the server may be gone for good.
    """
    if is_home_serving and is_movable:
        return Move.RETURN
    if since_probe_s >= min(max(away_s / 10, PROBE_MIN_S), PROBE_MAX_S):
        return Move.PROBE
    return Move.STAY


class Decision(NamedTuple):
    tries_again: bool
    leaves_server: bool = False
    logs_in: bool = False
    pause_s: float = 0.0


class Reconnector:
    """The patience of one wait. It counts from the first failure after the last success. All times are in seconds."""

    def __init__(self, wait: Wait) -> None:
        self._wait = wait
        self.failures = 0
        """The number of failures since the last success."""
        self._first_s: float | None = None
        self._last_s = -math.inf
        self._renewals = 0

    def succeeded(self) -> None:
        """Begin anew, because a server has answered."""
        self.failures = 0
        self._first_s = None
        self._renewals = 0

    def reconnected(self) -> None:
        """Begin anew, because the request was sent on a new connection; but at most ``RENEWALS_MAX`` times."""
        if self._first_s is not None and self._renewals < RENEWALS_MAX:
            self._first_s = None
            self._renewals += 1

    @property
    def failing_since_s(self) -> float:
        return math.inf if self._first_s is None else self._first_s

    def has_given_up(self, now_s: float, patience_s: float) -> bool:
        return self._first_s is not None and now_s - self._first_s >= patience_s

    def failed(self, sqlstate: str, now_s: float, patience_s: float = math.inf) -> Decision:
        """Count a failure, and return what to do about it."""
        if self._first_s is None:
            self._first_s = now_s
        is_sudden = not self.failures and now_s - self._last_s >= _CALM_S
        self._last_s = now_s
        self.failures += 1
        remedy = remedy_for(sqlstate, self._wait)
        # a proxy accepts connections without its server, so only a login shows that the server is back
        needs_proof = remedy is Remedy.LEAVE and self._wait is Wait.ANSWER and self.failures > 1
        return Decision(
            tries_again=remedy is not Remedy.NONE and not self.has_given_up(now_s, patience_s),
            leaves_server=remedy is Remedy.LEAVE,
            logs_in=remedy is Remedy.LOG_IN or needs_proof,
            pause_s=0.0 if is_sudden else pause_s(now_s - self._first_s),
        )
