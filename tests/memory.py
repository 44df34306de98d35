"""Checks how much memory a block of a test takes."""

import os
import tracemalloc
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def memory_below(limit: int) -> Iterator[None]:
    """Fail if the block holds ``limit`` bytes or more at any time. The test needs the mark ``alone``.

    Python 3.11 can crash if tracing stops while a thread of gRPC or zlib allocates memory
    (https://github.com/python/cpython/issues/128679). So tracing goes on until the process ends.
    """
    assert "KVQL_TEST_ALONE" in os.environ, "a test that traces memory needs the mark `alone`"
    tracemalloc.start()
    tracemalloc.clear_traces()
    yield
    _, peak = tracemalloc.get_traced_memory()
    assert peak < limit, f"the block took {peak:,} bytes, and the limit is {limit:,}"
