"""Limit the number of open calls, so that one client cannot block all others.

If a call has an access token, it counts for the user, otherwise for the client's address.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

import grpc

from kvql import errors

_LOG: Final = logging.getLogger("kvql.server")


class Calls:
    """Counts the open calls of each caller: a user or an address. If a caller has too many, this is logged once, not
    for every refused call."""

    def __init__(self, most: int) -> None:
        self._most = most
        self._count = 0
        self._of: Counter[str] = Counter()
        self._logged: set[str] = set()

    @contextmanager
    def counted(self, caller: str, most: int, reserved: int = 0) -> Iterator[None]:
        """Count a call as open inside the ``with`` block. Raises error 53400 if ``caller`` already has ``most`` open
        calls. It may exceed the limit of the server by ``reserved`` calls."""
        if self._of[caller] >= most:
            self._refuse(caller, f"{caller} has reached the limit of {most:,} open calls")
        if self._count >= self._most + reserved:
            self._refuse("", f"the server has reached the limit of {self._most:,} open calls")
        self._count += 1
        self._of[caller] += 1
        try:
            yield
        finally:
            self._count -= 1
            self._of[caller] -= 1
            if not self._of[caller]:
                del self._of[caller]
                self._logged.discard(caller)
            if self._count < self._most // 2:
                self._logged.discard("")

    def _refuse(self, caller: str, why: str) -> None:
        if caller not in self._logged:
            self._logged.add(caller)
            _LOG.warning("%s; rejecting new calls", why)
        raise errors.busy(why)


class Unread:
    """Limits the calls that have no access token and have not sent their message yet. If a client address has too many
    of them, the oldest one is ended.

    A normal client sends its message together with the call, so it is not affected, even if another client at the same
    address opens thousands of calls and sends nothing.
    """

    MOST: Final = 32
    """The maximum number of calls from one client address whose message has not arrived. Each can take up to
    ``message_bytes_max`` bytes for an incomplete message."""

    def __init__(self, wait_s: float) -> None:
        self._wait_s = wait_s
        self._of: dict[str, dict[asyncio.Timeout, None]] = {}
        self._logged: set[str] = set()

    async def read(self, context: grpc.aio.ServicerContext[Any, Any], address: str) -> Any:
        """Wait for the message of a call and return its bytes. Raises error 53400 if it does not arrive in time."""
        calls = self._of.setdefault(address, {})
        limit = asyncio.timeout(self._wait_s)
        try:
            async with limit:
                calls[limit] = None
                if len(calls) > self.MOST:
                    self._end_oldest(calls, address)
                return await context.read()
        except TimeoutError:
            raise errors.error(errors.LIMIT, "timed out waiting for the request message") from None
        finally:
            calls.pop(limit, None)
            if not calls and self._of.get(address) is calls:
                del self._of[address]
                self._logged.discard(address)

    def _end_oldest(self, calls: dict[asyncio.Timeout, None], address: str) -> None:
        oldest = next(iter(calls))
        del calls[oldest]
        if not oldest.expired():
            oldest.reschedule(0)
        if address not in self._logged:
            self._logged.add(address)
            _LOG.warning("%s is opening calls without sending requests; closing the oldest ones", address)
