"""Write results as JSON, as lines of JSON, or as CSV, and the events of a watch as server-sent events.

The beginning of an answer is held back, so that most errors get their own status. After a later error, lines of JSON
end with the error. For JSON and CSV the connection is cut, because their readers would not look for an error.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from itertools import chain
from typing import Any, Final

import msgspec
from starlette.requests import Request
from starlette.responses import Response
from starlette.types import Send

from kvql import errors
from kvql.errors import Error, Reason
from kvql.files.json_columns import as_cells
from kvql.files.writers import delimited
from kvql.result import Notice, Result, ResultColumn
from kvql.values import as_json
from kvql.values.dates import as_texts
from kvql_server.executor import Pages, Work
from kvql_server.frontends.http import values
from kvql_server.frontends.http.listener import Connection
from kvql_server.frontends.http.store_access import Caller, Events, Row
from kvql_server.frontends.shared.answers import chunks
from kvql_server.request.pages import pages_of

HELD_BYTES: Final = 1 << 20
"""The size up to which an answer is held back."""
_SENT_REASONS: Final = (Reason.CHANGES_CANCEL_OUT, Reason.EXPIRY_CHANGES, Reason.MEMBERS_NOT_SHOWN)
"""The reasons of the notices that the console has to recognize."""
_PIECE_BYTES: Final = 1 << 17
_NATIVE: Final = frozenset({str, bool, type(None)})
"""The types that msgspec writes as both forms of values require. The plain form also has its integers."""
_EVENT: Final = '{"event":%s,"revision":%s,"key":%s,"old_value":%s,"value":%s,"by":%s}'
_MEMBER_EVENT: Final = _EVENT[:-1] + ',"member":%s,"score":%s}'
_STATUS: Final = {
    "02": 404, "08": 503, "23": 409, "25": 409, "28": 401, "3F": 404, "40": 409, "53": 429, "55": 409, "57": 503,
    "58": 500, "72": 410, "P0": 409, "XX": 500,
    errors.PERMISSION_DENIED: 403, errors.DUPLICATE_NAMESPACE: 409, errors.DUPLICATE_USER: 409,
    errors.DUPLICATE_INDEX: 409, errors.OUTCOME_UNKNOWN: 500, errors.DISK_FULL: 507,
    errors.CANCELLED: 400,  # not 408: browsers repeat a request after that
}  # fmt: skip
"""The HTTP status for each SQLSTATE or its class. All others have 400."""


def dumps(value: Any) -> str:
    return msgspec.json.encode(value).decode()


def described(error: Error) -> dict[str, Any]:
    made = {"sqlstate": error.sqlstate, "message": error.message, "hint": error.hint, "span": error.span}
    return {name: value for name, value in (made | {"completed": error.statement}).items() if value is not None}


def status_of(error: Error) -> int:
    return getattr(error, "status", 0) or _STATUS.get(error.sqlstate) or _STATUS.get(error.sqlstate[:2], 400)


def _retry_after(error: Error) -> list[tuple[bytes, bytes]]:
    """Return the header ``Retry-After`` if waiting helps, and no statement of the request stays in effect."""
    wait_s = error.facts.get("retry_after_s")
    return [(b"retry-after", str(wait_s).encode())] if wait_s and not error.statement else []


def reply(content: Any, status: int = 200) -> Response:
    return Response(dumps(content) + "\n", status, media_type="application/json")


def refusal(error: Error, status: int = 0) -> Response:
    response = reply({"error": described(error)}, status or status_of(error))
    response.raw_headers += _retry_after(error)
    return response


async def _pieces(rows: Sequence[Row], work: Work) -> AsyncIterator[Sequence[Row]]:
    """Split rows into parts that take about a millisecond to write."""
    async for some in work.pieces(list(rows)):
        for part in chunks(some, 4 * _PIECE_BYTES):
            await work.turn()
            yield part


class Answer:
    """An answer that is sent in pieces."""

    media_type = "application/json"
    shows_its_end = True
    """Whether the content itself shows that the answer is whole."""

    def __init__(
        self, send: Send, caller: Caller, request: Request, *, is_exact: bool, tells_changes: bool = False
    ) -> None:
        self._tells_changes = tells_changes
        self._send, self._caller, self._is_exact = send, caller, is_exact
        self._connection, scope = Connection.of(request), request.scope
        # nginx takes a reset under TLS for the regular end, but it reads chunks also with HTTP/1.0
        self._has_chunks = scope["http_version"] != "1.0" or (scope["scheme"] == "https" and not self.shows_its_end)
        self._value: Callable[[Any], str] = values.exact if is_exact else as_json
        self._parts: list[str] = []
        self._size = self._counted = 0
        self.has_begun = False

    async def _write(self, text: str) -> None:
        self._parts.append(text)
        self._size += len(text)
        if self._size > (_PIECE_BYTES if self.has_begun else HELD_BYTES):
            # the answer of a write must be sent, even above the user's limit
            if self._size > self._counted and not self._caller.work.is_done:
                self._caller.hold(2 * (self._size - self._counted))
                self._counted = self._size
            await self._flush()

    async def _flush(self, error: Error | None = None, *, more: bool = True) -> None:
        await self._caller.durable()
        body = "".join(self._parts).encode()
        self._parts, self._size = [], 0
        if not self.has_begun:
            self.has_begun = True
            headers = [(b"content-type", self.media_type.encode())]
            # nginx would hold the pieces back
            headers += [(b"x-accel-buffering", b"no") if more else (b"content-length", b"%d" % len(body))]
            status, headers = (200, headers) if error is None else (status_of(error), headers + _retry_after(error))
            if more and not self._has_chunks:
                self._send = self._connection.without_chunks(self._send)
            await self._send({"type": "http.response.start", "status": status, "headers": headers})
        await self._send({"type": "http.response.body", "body": body, "more_body": more})


class Results(Answer):
    """The results of statements, as one JSON object."""

    _results = 0
    _closing = ""
    """The text that ends the result that is being written."""

    async def add(self, result: Result, **more: Any) -> None:
        """Write the result of a statement. ``more`` are further fields for its end."""
        count = 0
        try:
            await self._write(self._head(result.columns))
            self._results += 1
            if result.columns is not None:
                declared = [column.declared for column in result.columns]
                async for page in pages_of(result):
                    async for rows in _pieces(page, self._caller.work):
                        await self._write(self._rows(list(self._spelled(declared, rows)), is_first=not count))
                        count += len(rows)
        finally:
            if isinstance(result.rows, Pages):
                result.rows.close()
        end: dict[str, Any] = {"row_count": result.row_count if result.columns is None else count}
        end["revision"] = result.revision
        if self._tells_changes and result.changes:
            end["changes"] = [one._asdict() for one in result.changes]
        if result.notices:
            end["notices"] = list(map(notice_members, result.notices))
        if self._caller.in_transaction:
            end["transaction"] = "open"
        if result.namespace:
            end["namespace"] = result.namespace
        await self._write(self._tail(end | more))

    def _spelled(self, declared: Sequence[str], rows: Sequence[Row]) -> Iterable[Row]:
        return as_texts(declared, rows)

    def _head(self, columns: Sequence[ResultColumn] | None) -> str:
        self._closing = "" if columns is None else "],"
        start = ",{" if self._results else '{"results":[{'
        return start if columns is None else f'{start}"columns":{_columns(columns)},"rows":['

    def _encodable(self, rows: Sequence[Row]) -> Sequence[Row]:
        """Return the rows for msgspec. Columns that it would spell differently are converted to JSON beforehand."""
        native = _NATIVE if self._is_exact else _NATIVE | {int}
        if native.issuperset(map(type, chain.from_iterable(rows))):
            return rows
        columns = [
            column if native.issuperset(map(type, column)) else map(msgspec.Raw, map(self._value, column))
            for column in zip(*rows, strict=True)
        ]
        return list(zip(*columns, strict=True))

    def _rows(self, rows: Sequence[Row], *, is_first: bool) -> str:
        return ("" if is_first else ",") + dumps(self._encodable(rows))[1:-1]

    def _tail(self, end: dict[str, Any]) -> str:
        closing, self._closing = self._closing, ""
        return closing + dumps(end)[1:]

    async def end(self) -> None:
        self._parts.append("]}\n")
        await self._flush(more=False)

    async def fail(self, error: Error) -> None:
        """End the answer with an error, after the results before it."""
        start = ("]}" if self._closing else "") + "]," if self._results else "{"
        self._parts.append(f'{start}"error":{dumps(described(error))}}}\n')
        await self._end_badly(error)

    async def _end_badly(self, error: Error) -> None:
        if self.has_begun:
            await self._flush()
            self._connection.cut()
        else:
            await self._flush(error, more=False)


def _columns(columns: Sequence[ResultColumn]) -> str:
    return dumps([{"name": name, "type": kind.name if kind else None} for name, kind in columns])


class Lines(Results):
    """The results as lines of JSON: the columns, each row, and the end of each result; then the end of the answer."""

    media_type = "application/x-ndjson"

    def _head(self, columns: Sequence[ResultColumn] | None) -> str:
        return "" if columns is None else f'{{"columns":{_columns(columns)}}}\n'

    def _rows(self, rows: Sequence[Row], *, is_first: bool) -> str:
        return msgspec.json.Encoder().encode_lines(self._encodable(rows)).decode()

    def _tail(self, end: dict[str, Any]) -> str:
        return dumps(end) + "\n"

    async def end(self) -> None:
        self._parts.append('{"complete":true}\n')
        await self._flush(more=False)

    async def fail(self, error: Error) -> None:
        self._parts.append(dumps({"error": described(error)}) + "\n")
        await self._flush(error, more=False)


class Tables(Results):
    """The results that have rows as CSV, with an empty line between them. An error is JSON."""

    media_type = "text/csv; charset=utf-8"
    shows_its_end = False
    _writer: delimited.Writer | None = None

    def _spelled(self, declared: Sequence[str], rows: Sequence[Row]) -> Iterable[Row]:
        return as_texts(declared, as_cells(declared, rows))

    def _head(self, columns: Sequence[ResultColumn] | None) -> str:
        if columns is None:
            return ""
        gap = "" if self._writer is None else delimited.CSV.line_end
        self._writer = delimited.Writer(delimited.CSV, None if self._is_exact else delimited.Formulas())
        return gap + self._writer.header([column.name for column in columns])

    def _rows(self, rows: Sequence[Row], *, is_first: bool) -> str:
        assert self._writer is not None
        return self._writer.lines([self._writer.cells(column) for column in zip(*rows, strict=True)])

    def _tail(self, end: dict[str, Any]) -> str:
        return ""

    async def end(self) -> None:
        await self._flush(more=False)

    async def fail(self, error: Error) -> None:
        if not self.has_begun:
            self.media_type, self._parts = Answer.media_type, [dumps({"error": described(error)}) + "\n"]
        await self._end_badly(error)


FORMATS: Final[dict[str | None, type[Results]]] = {"json": Results, "ndjson": Lines, "csv": Tables}


class EventStream(Answer):
    """The events of a watch. The id of each is the position after it."""

    media_type = "text/event-stream"

    async def add(self, some: Events) -> None:
        for number, (row, position) in enumerate(some.events, 1):
            form, shown = (_EVENT, row) if len(row) == 6 else (_MEMBER_EVENT, row[:8])  # without its cursor
            await self._write(f"id: {position}\ndata: {form % tuple(map(self._value, shown))}\n\n")
            if number % 64 == 0 or not self._parts:
                await self._caller.work.turn()
        if not some.events:
            self._parts.append(f"id: {some.position}\n\n")
        await self._flush()

    async def fail(self, error: Error) -> None:
        self._parts.append(f"event: failed\ndata: {dumps(described(error))}\n\n")
        await self._flush(more=False)


def notice_members(notice: Notice) -> dict[str, str]:
    members = {name: text for name, text in notice._asdict().items() if text}
    if notice.reason in _SENT_REASONS:
        members["reason"] = notice.reason
    return members | {"severity": notice.severity} if notice.severity == "WARNING" else members
