"""Measure the time since the machine was started, so that different processes can compare their readings."""

from __future__ import annotations

import os
import sys
from contextlib import suppress
from zlib import crc32

from kvql_server.system.os_calls import native


def boot() -> str:
    """Return a text that all processes with the same uptime share, or an empty one if a reboot cannot be detected."""
    if sys.platform == "win32":
        return ""
    name = native.boot_id()
    if name == os.uname().nodename:  # the system has no id for its boot
        return ""
    # a container may have a time namespace, in which the uptime has an offset: see time_namespaces(7)
    with suppress(OSError), open("/proc/self/timens_offsets", "rb") as file:
        return f"{name} {crc32(file.read()):08x}"
    return name


def from_kernel() -> int | None:
    """Return Linux's own figure for the uptime in microseconds, or None. It is precise to 10 ms.

    Tools such as faketime shift all clocks of a process, even the monotonic ones, but not this file."""
    with suppress(OSError, ValueError, IndexError), open("/proc/uptime", "rb") as file:
        # LXCFS mounts a file over it that counts from the start of each container
        if os.fstat(file.fileno()).st_dev == os.stat("/proc/self").st_dev:
            return round(float(file.read().split()[0]) * 1_000_000)
    return None
