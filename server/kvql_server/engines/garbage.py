"""Keep Python's garbage collector from blocking the server.

The collector visits each item of a new container twice, and later only in full collections, which are rare. With
500,000 items, a visit takes 20 to 70 ms. So a container must be old before it gets that large.

Python begins a collection only if the number of objects has grown. While new JSON values replace old ones, it does not
grow, and the next collection would visit all new values at once. So a server settles ten times a second while its store
changes. This also makes the objects of running statements old, so avoid reference cycles between them.
"""

from __future__ import annotations

import gc
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

LARGE: Final = 4_096
"""The number of items at which a container that may get many more must become old."""
shortages = 0
"""How often the process has run out of memory. A cache that was growing at such a moment may be inconsistent."""


def settle() -> None:
    """Let the collector visit all new containers now, while they are small. From then on they count as old."""
    gc.collect(1)


@contextmanager
def without_collector() -> Iterator[None]:
    """Turn the garbage collector off while many pairs are read or made. It would examine them repeatedly."""
    was_on = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_on:
            gc.enable()
