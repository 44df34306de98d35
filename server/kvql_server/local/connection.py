"""Carry out the requests of another program that uses the store of this process."""

from __future__ import annotations

import asyncio
import logging
import socket
import threading
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from queue import SimpleQueue
from typing import Any, Final

from google.protobuf.message import DecodeError

from kvql import errors, sockets
from kvql.errors import Error
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from kvql_server.executor import Work
from kvql_server.local import Shared
from kvql_server.local.session import LocalSession
from kvql_server.protocols.answers import chunks, fill_done, fill_error, fill_progress, fill_rows, header
from kvql_server.request.context import Changed

_log: Final = logging.getLogger("kvql.server")
_PART_BYTES: Final = 256 * 1024
_PARTS: Final = 4
"""A message has at most this number of parts of a result, each of about ``_PART_BYTES``."""
_ROW_BYTES_MAX: Final = 1 << 30


class Connection(threading.Thread):
    """The connection of one program, with a session of its own. This thread carries out the requests.

    Another thread receives them, so that it can cancel the running one.
    """

    def __init__(self, shared: Shared, accepted: socket.socket) -> None:
        super().__init__(name="kvql-sharing-requests", daemon=True)
        self._link = sockets.Link(accepted)
        self._session = LocalSession(shared, in_pages=True)
        self._requests: SimpleQueue[pb.Request | int | None] = SimpleQueue()
        """The requests that wait, and the numbers of results that are no longer needed. The last item is None."""
        self._works: dict[int, Work] = {}
        """The requests that have not ended, also those with rows that were not sent yet."""
        self._results: dict[int, tuple[Result, Iterator[Any]]] = {}
        """The results with rows that were not sent yet, and these rows in parts."""
        self._stopped = False

    def stop(self) -> None:
        """End the connection, because the store is being closed."""
        self._stopped = True
        with suppress(OSError):  # the program has ended
            self._link.socket.shutdown(socket.SHUT_RD)

    # ── receiving ─────────────────────────────────────────────────────────────────────────────────────────────────

    def _receive(self) -> None:
        link = self._link
        try:
            while data := link.socket.recv(sockets.READ_BYTES):
                link.arrived(data)
                while (batch := link.next(pb.ClientBatch.FromString)) is not None:
                    for request in batch.requests:
                        if request.WhichOneof("command") is not None:
                            made = self._works[request.id] = self._session.work(request)
                            made.request = request
                        self._requests.put(request)
                    for number in batch.cancel:
                        if (work := self._works.get(number)) is not None:
                            work.cancel()
                        self._requests.put(number)
        except (OSError, DecodeError) as e:  # the program has ended, or has sent something else
            _log.debug("the connection of another program ends: %s", e)
        finally:  # also after a fault in KVQL, or the program would wait forever for its answer
            for work in list(self._works.values()):
                # let a run of writes begin and end, because the program would repeat those that were carried out
                if work.request is None or not work.request.HasField("write"):
                    work.cancel(_ended())
            self._requests.put(None)

    # ── answering ─────────────────────────────────────────────────────────────────────────────────────────────────

    def run(self) -> None:
        threading.Thread(target=self._receive, name="kvql-sharing-receiver", daemon=True).start()
        try:
            while (request := self._requests.get()) is not None:
                if isinstance(request, int):
                    self._forget(request)
                else:
                    self._answer(request)
        except OSError:  # the program has ended
            pass
        self._results.clear()
        self._session.close()
        self._link.close()

    def _answer(self, request: pb.Request) -> None:
        try:
            if self._stopped:
                raise _ended()
            if request.HasField("watch"):
                asyncio.run(self._watch(request))
            elif request.WhichOneof("command") is not None:
                self._execute(request)
            self._send_part(request.id)
        except Exception as e:  # noqa: BLE001 - without an answer, the other program would wait forever
            if not isinstance(e, Error):
                _log.debug("a request of another program has failed", exc_info=True)
                e = errors.error(errors.INTERNAL, "internal error in the program that has opened the store")
            self._forget(request.id)
            response = pb.Response(id=request.id, last=True)
            fill_error(response, e)
            self._link.send(response)

    def _execute(self, request: pb.Request) -> None:
        number = request.id

        def changed(*progress: int) -> None:
            response = pb.Response(id=number)
            fill_progress(response, Changed(*progress))
            self._link.send(response)

        self._session.on_commit = changed if request.tell_changed else None
        result = self._session.execute(request, self._works[number])[-1]
        pages = [result.rows] if isinstance(result.rows, list) else result.rows
        self._results[number] = result, (part for page in pages for part in chunks(page, _PART_BYTES))

    def _send_part(self, number: int) -> None:
        """Send the next rows of a result. The last message also has what is only known at the end."""
        if number not in self._results:
            raise errors.cancelled()
        result, parts = self._results[number]
        response = pb.Response(id=number)
        if result.columns is not None:
            response.rows_header.CopyFrom(header(result.columns))
        some = list(islice(parts, _PARTS))
        rows = [row for part in some for row in part]
        if rows:
            fill_rows(response, rows, len(rows[0]), _ROW_BYTES_MAX)
        if len(some) < _PARTS:
            response.last = True
            fill_done(response, result, result.row_count, 0)
            self._forget(number)
        self._link.send(response)

    def _forget(self, number: int) -> None:
        self._works.pop(number, None)
        self._results.pop(number, None)

    async def _watch(self, request: pb.Request) -> None:
        """Send the events of a WATCH until it is cancelled. It ends with an error."""
        result, watch = self._session.watch(request, self._works[request.id])
        assert result.columns is not None
        response = pb.Response(id=request.id, rows_header=header(result.columns))
        fill_progress(response, watch.start)
        try:
            while True:
                self._link.send(response)
                rows, progress = await watch.page()
                *parts, last = [*chunks(rows, _PART_BYTES)] or [()]
                for part in parts:
                    response = pb.Response(id=request.id)
                    fill_rows(response, part, len(result.columns), _ROW_BYTES_MAX)
                    self._link.send(response)
                response = pb.Response(id=request.id)
                if last:
                    fill_rows(response, last, len(result.columns), _ROW_BYTES_MAX)
                if progress is not None:
                    fill_progress(response, progress)
        finally:
            watch.close()


def _ended() -> Error:
    return errors.error(errors.SHUTTING_DOWN, "the program that had opened the store has ended")
