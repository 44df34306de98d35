"""Keep Python's garbage collector away from large stores, and return freed memory to the operating system.

The C library glibc keeps memory that Python no longer uses. For example, it kept 12 MB after a million pairs were read.
"""

from __future__ import annotations

from kvql_server.engines.garbage import without_collector as without_collector


def give_back() -> None:
    """Return unused memory to the operating system. This takes some milliseconds, and works only with glibc."""
    import ctypes

    try:
        trim = ctypes.CDLL(None).malloc_trim
    except (AttributeError, OSError, TypeError):  # only glibc has malloc_trim, not musl, macOS or Windows
        return
    trim(0)
