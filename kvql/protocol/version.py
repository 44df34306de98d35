"""The version of the wire protocol.

Protobuf ignores fields that it doesn't know, so an older server would silently run only part of a newer client's
request. To prevent that, a client asks for the server's version on every new connection (the ``Hello`` call), and
refuses a server whose version is lower than its own. The server doesn't ask for the client's version, because it
treats all clients alike.
"""

from __future__ import annotations

from typing import Final

PROTOCOL: Final = 1
"""Raise this once in each release whose client relies on a new field, or on a new behaviour of the server."""
