"""Log the steps of a server's start-up that take long, so that an operator can tell a slow start from a hang."""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

SLOW_S = 2.0
_LOG: Final = logging.getLogger("kvql.server")


@contextmanager
def startup_step(activity: str) -> Iterator[None]:
    """Log a step once it has run for ``SLOW_S`` seconds, and again when it has finished."""
    began = time.monotonic()
    # a thread, because most steps block the event loop
    timer = threading.Timer(SLOW_S, _LOG.info, ("start-up: still %s", activity))
    timer.daemon = True
    timer.start()
    try:
        yield
    finally:
        timer.cancel()
    elapsed = time.monotonic() - began
    if elapsed >= SLOW_S:
        _LOG.info("start-up: %s took %.1f s", activity, elapsed)
