"""Keep Python's garbage collector from blocking the server.

The collector visits each item of a new container twice, and later only in full collections, which are rare. With
500,000 items, a visit takes 20 to 70 ms. So a container must be old before it gets that large.

Python begins a collection only if the number of objects has grown. While new JSON values replace old ones, it does not
grow, and the next collection would visit all new values at once. So a server settles ten times a second.
This also makes the objects of running statements old, so avoid reference cycles between them.

A full collection visits every object that the collector tracks, which takes a second for two million JSON values. They
can't be part of a cycle, so ``hide_json`` untracks them, as Python itself does with tuples of strings. ``gc.freeze``
isn't an alternative: it would also hide the open sessions, whose cycles would then never be freed.
"""

from __future__ import annotations

import gc
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import cache
from itertools import chain
from typing import Any, Final

from kvql.values import Json

LARGE: Final = 4_096
"""The number of items at which a container that may get many more must become old."""
_YOUNG_COLLECTIONS: Final = 50
"""After this many collections, Python makes the survivors old by itself. ``settle`` should usually come first."""
_hides_young_json = False
shortages = 0
"""How often the process has run out of memory. A cache that was growing at such a moment may be inconsistent."""


def settle() -> None:
    """Let the collector visit all new containers now, while they are small. From then on they count as old."""
    if _hides_young_json:
        _hide_young_json()
    gc.collect(1)


def hide_json(values: Iterable[object]) -> None:
    """Make the collector ignore the JSON values among ``values``. Reference counting still frees them."""
    untrack = _untracker()
    for value in values:
        if type(value) is Json:
            untrack(value)


def hide(container: list[Any] | dict[Any, Any]) -> None:
    """Make the collector ignore a large container. None of its items may ever refer back to it, or it would leak."""
    _untracker()(container)


def _hide_young_json() -> None:
    # This must stay one call into C. The lists may contain another thread's unfinished tuple, and that thread would
    # fail if it ran while they exist.
    young = chain.from_iterable(map(gc.get_objects, (0, 1)))
    with suppress(ReferenceError, MemoryError):  # a dead weak proxy raises the former
        hide_json(list(filter(Json.__instancecheck__, young)))


def hide_all_json() -> None:
    """Make ``settle`` hide JSON values before they become old. The caller must then settle about ten times a second.

    Don't use ``gc.callbacks`` for this. In Python 3.11, a callback lets other threads run in the middle of calls that
    we rely on to be atomic, such as ``list(a_dict.items())``.
    """
    global _hides_young_json
    _hides_young_json = True
    gc.set_threshold(gc.get_threshold()[0], _YOUNG_COLLECTIONS)


@cache
def _untracker() -> Callable[[object], object]:
    try:
        import ctypes

        return ctypes.PYFUNCTYPE(None, ctypes.py_object)(("PyObject_GC_UnTrack", ctypes.pythonapi))
    except (ImportError, AttributeError):  # this build of Python doesn't expose its C API
        return id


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


def reuse_buffers() -> None:
    """Let glibc reuse the memory of buffers with a few megabytes, instead of asking the system for new pages each time.

    It does so once a larger block has been freed (see ``M_MMAP_THRESHOLD`` in mallopt(3)). The block is never touched.
    """
    bytes(8 << 20)


def give_back() -> None:
    """Return unused memory to the operating system. This takes some milliseconds, and works only with glibc.

    glibc keeps memory that Python no longer uses: 12 MB, for example, after reading a million pairs.
    """
    import ctypes

    try:
        trim = ctypes.CDLL(None).malloc_trim
    except (AttributeError, OSError, TypeError):  # only glibc has malloc_trim, not musl, macOS or Windows
        return
    trim(0)
