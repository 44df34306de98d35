# Made by tools/make_sync.py from kvql/_async/__init__.py. Never edit: run `make sync`.
"""Synchronous connections and cursors, which follow the DB-API (PEP 249).

``make sync`` generates this package from ``kvql._async``, so read and edit that package instead.
"""

from kvql._sync.connection import Connection
from kvql._sync.cursor import Cursor, Description
from kvql._sync.transaction import Attempts

__all__ = ["Attempts", "Connection", "Cursor", "Description"]
