"""Connections and cursors of the Python API. This is the source of both the asyncio and the synchronous version.

Start with ``connection`` and ``cursor``, which execute statements through ``kvql.client``. ``transaction`` implements
``with`` blocks and their retries, ``script`` runs ``executescript``, and ``watch`` iterates over the changes to a
namespace. ``absent_namespaces`` creates a dict's namespace at its first write. The connection that several tasks can
share is in ``kvql.aio``.

``make sync`` generates ``kvql._sync`` from this package, by removing ``async`` and ``await`` and renaming classes such
as ``AsyncCursor`` to ``Cursor``. The docstrings are copied too, so write them to suit both versions.
"""

from kvql._async.connection import AsyncConnection
from kvql._async.cursor import AsyncCursor, Description
from kvql._async.transaction import AsyncAttempts

__all__ = ["AsyncAttempts", "AsyncConnection", "AsyncCursor", "Description"]
