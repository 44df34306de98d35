"""The client on which the Python API and the shell are built. It executes statements over any transport.

This package is private. Applications use ``kvql.connect`` or ``kvql.aio.connect``.

Start with ``opening``, which connects, and then read ``sync``, the client for threads. ``tasks`` is the client for
asyncio. Both are built on ``base``, and on ``lane``, which tracks the current namespace and transaction for a sequence
of requests that run in order.

- ``pipeline`` sends many statements without waiting for each one, and ``result_matching`` pairs the results with them.
- ``rows`` reads the rows of a result, and ``events`` reads the events of a watch.
- ``result_warnings`` emits a Python warning for a result that may be wrong.
- ``drive`` and ``event_loop`` run coroutines for callers that have no event loop.
"""

from kvql.client.opening import connect
from kvql.client.sync import Client

__all__ = ["Client", "connect"]
