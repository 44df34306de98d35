"""Parse messages, and limit the memory that the parsed messages of each user take."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, TypeVar

from google.protobuf.message import DecodeError

from kvql import errors
from kvql.errors import Error
from kvql_server.system.user_limits import Account

T = TypeVar("T")
READ_AT_ONCE_MAX: Final = 64
"""The maximum number of calls of one user that receive their messages at the same time. Further calls wait."""
_SMALL_BYTES: Final = 65_536
"""The size, in bytes, up to which messages do not wait behind large ones. So a user whose large messages wait can still
cancel, commit and log out."""
_SPARE: Final = 4
"""Small messages can exceed the limit for all messages by the limit divided by this number."""


def parser(
    parse: Callable[[bytes], T], most: int | None = None, too_long: Callable[[], Error] | None = None
) -> Callable[[bytes], T]:
    """Return a function that parses a message. It raises an ``Error`` that can be sent to the client.

    A message of more than ``most`` bytes fails with the error that ``too_long`` makes, or else with error 54001. An
    invalid message fails with error 22023.
    """

    def checked(message: bytes) -> T:
        if most is not None and len(message) > most:
            raise too_long() if too_long else errors.error(errors.TOO_COMPLEX, f"message exceeds {most:,} bytes")
        try:
            return parse(message)
        except DecodeError:
            raise errors.error(errors.INVALID, "could not parse the request message") from None

    return checked


class Budget:
    """Limits the total size of one user's messages that are parsed but not yet carried out.

    In memory, a parsed message can take 65 times its size. If the limit is reached, the next message is not parsed
    until earlier requests have ended. Meanwhile, its bytes count as memory of the user. A message that is larger than
    the whole limit is parsed when no other one is in memory.
    """

    def __init__(self, most: int, wait_s: float, account: Account) -> None:
        self.reading = asyncio.Semaphore(READ_AT_ONCE_MAX)
        self.prepared_bytes = 0
        """The memory of the user's prepared statements, which has a limit of its own."""
        self._most = most
        self._wait_s = wait_s
        self._account = account
        self._taken = 0
        self._line = asyncio.Lock()
        self._small_line = asyncio.Lock()
        self._freed = asyncio.Event()

    async def take(self, size: int) -> None:
        """Count a message of ``size`` bytes before it is parsed. Call ``give_back`` when its requests have ended.

        The message waits until the user's other messages leave enough memory. Raises error 53400 if that takes too
        long, or if the messages that wait exceed the user's memory limit.
        """
        most, line = self._most, self._line
        if size <= _SMALL_BYTES:
            most, line = most + most // _SPARE, self._small_line
        if line.locked() or not self._fits(size, most):
            self._account.take(size)
            try:
                async with asyncio.timeout(self._wait_s), line:
                    while not self._fits(size, most):
                        self._freed.clear()
                        await self._freed.wait()
            except TimeoutError:
                raise _used_up() from None
            finally:
                self._account.give_back(size)
        self._taken += size

    def give_back(self, size: int) -> None:
        self._taken -= size
        self._freed.set()

    def _fits(self, size: int, most: int) -> bool:
        return not self._taken or self._taken + size <= most


def _used_up() -> Error:
    return errors.busy(
        "this user's pending requests have reached the memory limit", hint="try again later, or send smaller requests"
    )


@dataclass(slots=True)
class _Message:
    size: int
    requests: int
    """The number of requests in this message that have not ended."""


class Unfinished:
    """Counts the messages of one session that are in memory. A message can contain several requests. It stays in memory
    until the last of them has ended."""

    def __init__(self, budget: Budget) -> None:
        self.begin: Final = budget.take
        self._budget = budget
        self._queued: set[int] = set()
        """The ids of those requests of the newest message that wait or run."""
        self._message_of: dict[int, _Message] = {}

    def queue(self, request: int) -> None:
        """Count the newest message as memory in use until its request with the id ``request`` has ended."""
        self._queued.add(request)

    def received(self, size: int) -> None:
        """Record that all requests of the newest message were read. If all of them have ended already, the memory of
        the message is free again."""
        if self._queued:
            self._message_of |= dict.fromkeys(self._queued, _Message(size, len(self._queued)))
            self._queued.clear()
        else:
            self._budget.give_back(size)

    def end(self, request: int) -> None:
        """Record that a request has ended. After the last request of a message, the memory of the message is free
        again."""
        self._queued.discard(request)
        message = self._message_of.pop(request, None)
        if message is not None:
            message.requests -= 1
            if not message.requests:
                self._budget.give_back(message.size)

    def close(self) -> None:
        """Free the memory of all messages of the session, because it has ended."""
        for request in list(self._message_of):
            self.end(request)
