"""Keep the kernel's send queue short, so that a keepalive ping doesn't wait behind megabytes of a large result.

Linux accepts up to 4 MB for a socket, especially if the next hop is fast, such as an SSH tunnel or a local proxy. If
the link after that hop is slow, the ping times out before it reaches the client. ``TCP_NOTSENT_LOWAT`` limits only the
data that hasn't been sent yet, and not the data in flight, so a fast link keeps its throughput (see tcp(7)).
"""

from __future__ import annotations

import os
import socket
import sys
from contextlib import suppress
from typing import Final

UNSENT_BYTES_MAX: Final = 256 * 1024
_TCP_NOTSENT_LOWAT: Final = 25
"""The number in linux/tcp.h. Some builds of Python lack this constant."""


def limit_send_queue(port: int) -> None:
    """Set the limit on this process's listening sockets for ``port``. Accepted connections inherit it.

    gRPC has no option for the limit and doesn't expose its sockets, so they are looked up among the open files.
    """
    if sys.platform == "linux":
        with suppress(OSError):  # /proc may not be mounted
            for name in os.listdir("/proc/self/fd"):
                with suppress(OSError):  # the file isn't a TCP socket, or has been closed
                    _limit_if_listening(int(name), port)


def _limit_if_listening(fd: int, port: int) -> None:
    borrowed = socket.socket(fileno=fd)
    try:
        is_listening = borrowed.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN)
        if is_listening and borrowed.family in (socket.AF_INET, socket.AF_INET6) and borrowed.getsockname()[1] == port:
            borrowed.setsockopt(socket.IPPROTO_TCP, _TCP_NOTSENT_LOWAT, UNSENT_BYTES_MAX)
    finally:
        borrowed.detach()  # the socket still belongs to its owner
