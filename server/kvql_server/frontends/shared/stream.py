"""Receive the bytes of a Redis or PostgreSQL client, and check its password."""

from __future__ import annotations

import asyncio
import time
from abc import abstractmethod
from typing import Any, cast

from kvql_server.catalog.records import User
from kvql_server.frontends.shared.backend import Backend
from kvql_server.frontends.shared.listener import Client


class Stream(Client, asyncio.BufferedProtocol):
    """A connection whose requests one task answers in their order."""

    unread_max: int
    """The size of unread answers above which ``_drained`` is cleared."""

    def __init__(self, backend: Backend, number: int, peer: str) -> None:
        super().__init__(peer)
        self._backend, self.number = backend, number
        self.active_s = time.monotonic()
        """The time from which the client counts as idle."""
        self._task: asyncio.Task[None] | None = None
        self._drained = asyncio.Event()
        self._drained.set()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)  # uvloop's transports have another base class
        self._transport.set_write_buffer_limits(self.unread_max)
        self.abort = self._transport.abort

    def socket_address(self, of_client: bool) -> Any:
        return self._transport.get_extra_info("peername" if of_client else "sockname")

    def pause_writing(self) -> None:
        self._drained.clear()

    def resume_writing(self) -> None:
        self._drained.set()

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._backend.buffer

    def wake(self) -> asyncio.Task[None]:
        """Return the task that answers the client. Start it if it does not run."""
        if self._task is None:
            self._task = asyncio.get_running_loop().create_task(self._answer_all())
        return self._task

    @abstractmethod
    async def _answer_all(self) -> None:
        """Answer what has arrived, and then set ``_task`` to None."""

    async def _check_password(self, user: str, password: str) -> User:
        """Return the record of a user who logs in, and apply the user's limits."""
        self.logs_in = True
        try:
            record = await self._backend.check_password(user, password, self.peer)
        finally:
            self.logs_in = False
        # the limits may have changed while the password was checked
        await self._backend.follow(user, await self._backend.user(user))
        return record
