"""Serve the gRPC method Watch: a stream with the events of one WATCH. If the client reads slowly, only this watch
becomes slow."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final

from kvql import errors
from kvql.errors import Error
from kvql.protocol.codec import encode_header
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from kvql_server.executor import Lane, Work
from kvql_server.frontends.grpc.single import OwnCall
from kvql_server.frontends.shared import text_statements
from kvql_server.frontends.shared.answers import COPIES, LARGE_BYTES, chunks, fill_progress, fill_rows, write_in_time
from kvql_server.statements.watching.events import Rows
from kvql_server.statements.watching.positions import Progress
from kvql_server.statements.watching.watcher import Watching
from kvql_server.system.user_limits import Held

_SHARED_BYTES_MAX: Final = 256 * 1024
"""The maximum size, in bytes, of encoded events that are kept in memory, so that other watches can send them too."""


class WatchCall(OwnCall):
    """A running call of the gRPC method Watch. It always ends with an error, because a watch has no normal end."""

    _watching: Watching | None = None

    async def run(self) -> None:
        request, work = self._request, self._work
        unsent = Held(self.account)  # counts the memory of the message that the client has not received yet
        try:
            await self._show(request, await self._begin(request, work), work, unsent)
        except Error as e:
            if self._watching is not None:
                self._watching.close(e)
            await self._service.durable(work.revision)
            raise
        finally:
            unsent.free()
            if self._watching is not None:
                self._watching.close()

    async def _begin(self, request: pb.Request, work: Work) -> Result:
        one = await text_statements.only(request, work, ("watch",))
        if one is None:
            raise errors.error(
                errors.NOT_SUPPORTED, "Watch requires a single WATCH statement", hint="use Session, Execute or Select"
            )
        result = await text_statements.carry_out(
            self._service.executor, one, Lane(peer=self.peer), self.principal, work
        )
        assert isinstance(result.rows, Watching)
        self._watching = result.rows
        return result

    async def _show(self, request: pb.Request, result: Result, work: Work, unsent: Held) -> None:
        watching = self._watching
        assert watching is not None and result.columns is not None
        begun = False
        async for rows in watching:
            # wait until the pairs that this message shows are on the disk
            await self._service.durable(work.revision)
            for response, size in self._messages(request, rows, len(result.columns), watching.progress):
                # the first message contains no event, only the position in the history at which the watch begins
                if not begun:
                    response.rows_header.CopyFrom(encode_header(result.columns))
                    begun = True
                if size > LARGE_BYTES:
                    unsent.take(COPIES * size)
                await self._write(response, work)
                unsent.free()

    def _messages(
        self, request: pb.Request, rows: Sequence[Any], width: int, progress: Progress | None
    ) -> Iterator[tuple[pb.Response, int]]:
        """Encode the events of a watch in as few messages as possible. Yield each with the size of its events. The last
        message also has the position that the watch has reached in the history. The client can resume the watch
        there."""
        if isinstance(rows, Rows) and rows.sent is not None and rows.sent[0] == request.id:
            yield rows.sent[1]
            return
        settings = self._service.settings
        parts = list(chunks(rows, settings.rows_chunk_bytes)) or [()]
        for number, part in enumerate(parts, 1):
            response, size = pb.Response(id=request.id), 0
            if part:
                whole = request.watch.whole
                size = fill_rows(response, part, width, settings.message_bytes_max, whole=whole)
            if number == len(parts) and progress is not None:
                fill_progress(response, progress)
            if len(parts) == 1 and size <= _SHARED_BYTES_MAX and isinstance(rows, Rows) and rows.sent is None:
                rows.sent = request.id, (response, size)
            yield response, size

    async def _write(self, response: pb.Response, work: Work) -> None:
        """Send a message to the client. Raises error 57014 after the deadline, so that a slow client does not keep a
        snapshot of the store open forever."""
        work.check()
        await write_in_time(self._context, response, work)

    def end(self, error: Error) -> None:
        is_first = self.why is None
        super().end(error)
        if is_first and self._watching is not None:
            self._watching.watcher.end(error)
