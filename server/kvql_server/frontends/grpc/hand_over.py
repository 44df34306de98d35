"""Move a large result from a session to a gRPC call of its own, without executing the query twice.

A new gRPC call costs as much as a small query. But a large result can't stay on the session's stream, where a slow
reader would hold up every other statement. Nobody knows the size in advance, so the query starts in the session::

    small   Session → query    ← header, rows, done
    large   Session → query    ← ticket
            Select  → ticket   ← header, rows, rows, …, done

Between the two steps, the query is *parked*: it keeps its snapshot and the rows that it has computed so far.
"""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import AsyncIterator, Iterable, Sequence
from typing import Any, Final, TypeAlias

from kvql.result import Result
from kvql_server.executor import Lane, Pages, Work
from kvql_server.frontends.shared.answers import CHUNK_ROWS_MAX, weight_of
from kvql_server.request.pages import pages_of

Row: TypeAlias = tuple[Any, ...]

PARKED_S: Final = 10.0
"""How long a query stays parked. A client that comes later has its query executed again."""
FIRST_ROWS_S: Final = 0.1
"""How long a query may hold back its first pages in the hope that the result is small."""


class StartedQuery:
    """A query that has been executed, and whose rows may still have to be computed."""

    def __init__(self, result: Result, lane: Lane, work: Work) -> None:
        self.result = result
        self.lane = lane
        self.work = work
        self.first_rows: list[Row] = []
        """The rows that ``read_if_small`` has computed."""
        self._pages = aiter(pages_of(result))

    async def read_if_small(self, chunk_bytes: int) -> bool:
        """Compute rows until it is clear whether they all fit into one chunk, and return whether they do.

        A slow scan that keeps finding rows counts as large, so that its client gets the first rows early.
        """
        weight = 0
        try:
            async for page in self._pages:
                is_slow = bool(self.first_rows and page) and time.monotonic() - self.work.begun_s > FIRST_ROWS_S
                self.first_rows += page
                weight += weight_of(page)
                if is_slow or len(self.first_rows) > (CHUNK_ROWS_MAX if weight <= chunk_bytes else 1):
                    return False
                self.work.check()
        except BaseException:
            self.close()
            raise
        return True

    async def pages(self) -> AsyncIterator[Sequence[Row]]:
        """Yield all rows of the result, starting with those that were read ahead."""
        page: Sequence[Row] = self.first_rows
        self.first_rows = []
        if page:
            yield page
        async for page in self._pages:
            yield page

    def close(self) -> None:
        """Release the snapshot from which the rows are read."""
        if isinstance(self.result.rows, Pages):
            self.result.rows.close()


class ParkedQueries:
    """The parked queries of one session. ``tickets`` is shared by all sessions of the server."""

    def __init__(self, tickets: Tickets) -> None:
        self._tickets = tickets
        self.by_request: dict[int, tuple[bytes, StartedQuery, asyncio.TimerHandle]] = {}

    @property
    def works(self) -> list[Work]:
        return [query.work for _, query, _ in self.by_request.values()]

    def park(self, request_id: int, query: StartedQuery) -> bytes:
        """Take ownership of a query, and return the ticket with which its user can claim it."""
        self.drop([request_id])  # the request has been answered, so a client may use its id again
        ticket = secrets.token_bytes(16)
        timer = asyncio.get_running_loop().call_later(PARKED_S, self.drop, [request_id])
        self.by_request[request_id] = ticket, query, timer
        self._tickets[ticket] = query.work.user, self, request_id
        return ticket

    def take(self, request_id: int) -> StartedQuery:
        """Remove a query. The caller must close it and free its work."""
        ticket, query, timer = self.by_request.pop(request_id)
        del self._tickets[ticket]
        timer.cancel()
        return query

    def drop(self, request_ids: Iterable[int]) -> None:
        """End the queries of these requests, if they are still parked."""
        for request_id in self.by_request.keys() & request_ids:
            query = self.take(request_id)
            query.close()
            query.work.cancel()
            query.work.free()


Tickets: TypeAlias = dict[bytes, tuple[str, ParkedQueries, int]]
"""For each ticket: the user who may claim it, the session's parked queries, and the id of the request."""


def claim(tickets: Tickets, ticket: bytes, user: str) -> StartedQuery | None:
    """Take the parked query with this ticket. Return None if there is none, or if it belongs to another user."""
    if ticket not in tickets:
        return None
    owner, parked, request_id = tickets[ticket]
    return parked.take(request_id) if owner == user else None
