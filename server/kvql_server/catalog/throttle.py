"""Limit failed logins, to prevent guessing of passwords. Failed logins are counted for each client address and user
name.

An attempt is counted before the password is checked, and removed from the count if the password was correct. So sending
many guesses at the same time does not help. Logins of one user from one address are checked one after the other,
because many correct logins at the same time would otherwise look like guesses.

A client that repeats one wrong password, such as a service with an outdated configuration, isn't guessing. Its password
is counted once, so that it doesn't lock out the clients on the same host that have the right one.
"""

from __future__ import annotations

import asyncio
import ipaddress
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Final
from urllib.parse import unquote
from weakref import WeakValueDictionary

from kvql import errors
from kvql.errors import Error
from kvql.support.recent import Recent
from kvql_server.system import audit

Key = tuple[str, str]
"""A user name and a client address, for which failed logins are counted. An empty name
counts the failures of all users who have not logged in from this address recently."""


@dataclass(frozen=True, slots=True)
class Limit:
    """A limit for failed logins. ``at_once`` is the number of failures that are allowed immediately. After that, one
    more is allowed every ``every_s`` seconds."""

    at_once: int
    every_s: float


@dataclass(slots=True)
class _Count:
    """A count of failed logins. It is not stored as a number, but as the time ``spent_s`` at which all these failures
    are forgotten. ``logged`` says whether a refused login was already written to the log."""

    spent_s: float
    logged: bool = False


class Throttle:
    """Counts failed logins, and refuses further logins if there were too many. Each user name has a count of its own at
    each client address. User names that are new at an address share one count.

    A user name is new at an address if this user has not logged in from there within the last day. So attackers who try
    many names do not block users who have logged in before.
    """

    PER_NAME: Final = Limit(5, 60.0)
    PER_ADDRESS: Final = Limit(50, 10.0)
    KNOWN_S: Final = 86_400.0
    WRONG_S: Final = 3_600.0
    """How long a wrong password is refused without being checked or counted again."""
    KEPT_MAX: Final = 10_000
    """The maximum number of counts that are kept in memory, and also of user names that have logged in from an address.
    This takes about 7 MB. The oldest are removed first."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._counts: Recent[Key, _Count] = Recent(self.KEPT_MAX)
        self._known: Recent[Key, float] = Recent(self.KEPT_MAX)
        self._wrong: Recent[tuple[Key, bytes], float] = Recent(self.KEPT_MAX)
        self._lines: WeakValueDictionary[Key, asyncio.Lock] = WeakValueDictionary()

    async def attempt(self, user: str, address: str, check: Callable[[], Awaitable[bool]], guess: bytes = b"") -> bool:
        """Call ``check``, which verifies a password, and return whether it was correct. Raises error 53400 after too
        many failed logins.

        If ``check`` raises an Error, the login does not count as failed. ``guess`` is a fingerprint of everything
        that the result of ``check`` depends on. If the same guess has failed before, ``check`` is not called.
        """
        line = self._lines.setdefault(self._limits(user, address)[-1][0], asyncio.Lock())
        await line.acquire()
        # check the password in a task of its own, so that the attempt is counted even if the client disconnects
        task = asyncio.create_task(self._carry_out(user, address, check, guess))
        task.add_done_callback(lambda _: line.release())
        return await asyncio.shield(task)

    async def _carry_out(self, user: str, address: str, check: Callable[[], Awaitable[bool]], guess: bytes) -> bool:
        if self._wrong.get(((user, address), guess), 0.0) > self._clock():
            return False
        limits = self._limits(user, address)
        self._begin(limits, user, address)
        try:
            right = await check()
        except Error:
            self._take_back(limits)
            raise
        if right:
            self._take_back(limits)
            self._known[user, address] = self._clock() + self.KNOWN_S
        elif guess:
            self._wrong[(user, address), guess] = self._clock() + self.WRONG_S
        return right

    def _limits(self, user: str, address: str) -> list[tuple[Key, Limit]]:
        """Return the counts that increase if this login fails, each with its limit."""
        own = (user, address), self.PER_NAME
        if self._known.get((user, address), 0.0) > self._clock():
            return [own]
        return [own, (("", address), self.PER_ADDRESS)]

    def _begin(self, limits: list[tuple[Key, Limit]], user: str, address: str) -> None:
        now = self._clock()
        counts = [self._counts.get(key) or _Count(now) for key, _ in limits]
        for (_, limit), count in zip(limits, counts, strict=True):
            wait_s = count.spent_s - now - (limit.at_once - 1) * limit.every_s
            if wait_s > 0:
                # log only the first refused login, because a line for each attempt would fill the disk
                if not count.logged:
                    count.logged = True
                    audit.event("login", "throttled", actor=user, peer=address)
                raise _too_many(wait_s)
        for (key, limit), count in zip(limits, counts, strict=True):
            spent_s = max(now, count.spent_s) + limit.every_s
            self._counts[key] = _Count(spent_s)

    def _take_back(self, limits: list[tuple[Key, Limit]]) -> None:
        for key, limit in limits:
            if (count := self._counts.get(key)) is not None:
                count.spent_s -= limit.every_s


def _too_many(wait_s: float) -> Error:
    return errors.throttled(int(wait_s) + 1)


def host_of(peer: str) -> str:
    """Return the client's address without its port, or ``unix`` for a client of a Unix socket."""
    kind, _, rest = unquote(peer).partition(":")
    if kind not in ("ipv4", "ipv6"):
        return kind
    host = rest.rpartition(":")[0].strip("[]")
    return host if kind == "ipv4" else str(ipaddress.IPv6Address(host).ipv4_mapped or host)


def address_of(peer: str) -> str:
    """Return the client's address without its port. IPv6 addresses are reduced to their network (the first 64 bits),
    because a client usually controls the whole network."""
    host = host_of(peer)
    return str(ipaddress.IPv6Network((int(ipaddress.IPv6Address(host)), 64), strict=False)) if ":" in host else host
