"""Report the state of the process to systemd, for units with ``Type=notify``. sd_notify(3) defines the protocol."""

from __future__ import annotations

import logging
import os
import socket
from typing import Final

READY: Final = "READY=1"
STOPPING: Final = "STOPPING=1"
_TIMEOUT_S: Final = 1.0
_LOG: Final = logging.getLogger("kvql.server")


def notify(state: str) -> None:
    """Send a state if systemd has asked for it. A failure is only logged."""
    name = os.environ.get("NOTIFY_SOCKET")
    if not name:
        return
    address = "\0" + name[1:] if name.startswith("@") else name  # @ marks an abstract socket
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
            sender.settimeout(_TIMEOUT_S)
            sender.sendto(state.encode(), address)
    except OSError as e:
        _LOG.warning("cannot notify systemd at %s: %s", name, e.strerror or e)
