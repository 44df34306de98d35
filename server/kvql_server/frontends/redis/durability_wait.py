"""Hold back short replies until their commits are on disk, using one task for all connections.

A separate task for each reply would add a fifth to the cost of a SET.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from kvql.errors import Error
from kvql_server.frontends.shared.backend import Backend

if TYPE_CHECKING:
    from kvql_server.frontends.redis.connection import Connection


class SyncLine:
    """The connections whose replies show commits that are not durable yet."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._waiting: list[Connection] = []
        self._revision = 0
        self._task: asyncio.Task[None] | None = None

    def add(self, connection: Connection, revision: int) -> None:
        """Call ``send_durable`` of a connection as soon as this revision is durable."""
        self._waiting.append(connection)
        self._revision = max(self._revision, revision)
        if self._task is None:
            self._task = asyncio.get_running_loop().create_task(self._serve())

    async def _serve(self) -> None:
        try:
            while waiting := self._waiting:
                self._waiting = []
                revision = self._revision
                try:
                    await self._backend.durable(revision)
                except Error as e:  # the engine has failed
                    for connection in waiting:
                        connection.close(e)
                else:
                    for connection in waiting:
                        connection.send_durable(revision)
        finally:
            self._task = None
