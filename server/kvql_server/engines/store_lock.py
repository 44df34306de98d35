"""Define the lock that a process has on its store. A server publishes its address through it."""

from __future__ import annotations

import math
import os
from typing import Final

HAS_LOCK: Final = 1 << 62
"""This bit of a program's id means that a lock shows whether it is alive."""
PROCESS_BITS: Final = 0xFFFF_FFFF
"""These bits are the id of its process. Use them only for messages."""


def new_program_id() -> int:
    random_bits = int.from_bytes(os.urandom(4)) >> 2
    return HAS_LOCK | random_bits << 32 | os.getpid()


class Lock:
    """The lock of this process on the folder of a store. While it is held, no other process can open the store.

    This class itself does nothing, and serves for stores that no other process can reach.
    """

    held_until = math.inf
    """The time (``time.monotonic``) up to which the lock is certainly held."""
    has_standbys = False
    """Whether other servers may follow the log, to take the store over."""
    is_advisory = False
    """Whether a process without the lock could still write to the files."""
    secret = ""
    """A random text that only servers of this store can read, or "" if no other server can use the store."""

    def check(self) -> None:
        """Raise OSError if the lock was lost. Another process may have opened the store then."""

    def announce(self, url: str, command: str = "") -> None:
        """Publish the address of this server, and the shell command that connects to it.

        Others who try to open the store can then connect instead.
        """

    def show_gateways(self, reports: bytes) -> None:
        """Publish what gateways have reported to this server."""

    def hurry(self) -> None:
        """Let writes fail that have got no answer after some seconds, because the store is being closed."""

    def release(self) -> None: ...
