"""Encode the result of a statement as messages for the client: a header, the rows in several parts, and an end."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from typing import Any, Final, Protocol

from kvql import errors
from kvql.errors import Error
from kvql.protocol.codec import encode_changes, encode_error, encode_notices, encode_rows
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json
from kvql_server.executor import Work
from kvql_server.request.running_request import Changed
from kvql_server.statements.watching.events import InitialPairs
from kvql_server.statements.watching.positions import Progress
from kvql_server.statements.watching.whole_pairs import encode_whole

CHUNK_ROWS_MAX: Final = 2048
ANSWER_BYTES: Final = 24
"""The maximum size of an answer without its rows, in bytes."""
SPARE_BYTES: Final = 65_536
"""The number of bytes of each message that are reserved for everything except rows."""
LARGE_BYTES: Final = 65_536
"""The size, in bytes, above which an answer counts as memory of its user until it is sent."""
COPIES: Final = 3
"""The number of copies of an answer in memory while it is sent: the message, its encoded bytes, and the buffers of
gRPC."""


def chunks(rows: Sequence[tuple[Any, ...]], bytes_max: int) -> Iterator[Sequence[tuple[Any, ...]]]:
    """Split the rows of a result into parts of about ``bytes_max`` bytes. Each part has at least one row."""
    if isinstance(rows, InitialPairs):
        yield from rows.parts(bytes_max)
        return
    if len(rows) == 1:
        yield rows
        return
    start = 0
    count = CHUNK_ROWS_MAX
    while start < len(rows):
        part = rows[start : start + count]
        weight = weight_of(part)
        if weight <= bytes_max or len(part) == 1:
            yield part
            start += len(part)
        # Aim a little below the limit, so that rows of the same size are rarely weighed twice.
        fitting = int(0.9 * len(part) * bytes_max / max(1, weight))
        count = max(1, min(fitting, 4 * len(part), CHUNK_ROWS_MAX))


def weight_of(rows: Sequence[tuple[Any, ...]]) -> int:
    """Estimate the bytes of some rows in a message."""
    return sum(map(_column_weight, zip(*rows, strict=True)))


def _column_weight(column: Sequence[Any]) -> int:
    kinds = set(map(type, column))
    if kinds.isdisjoint((str, bytes, Json)):
        return 12 * len(column)
    if kinds <= {str, bytes, type(None)}:
        return 4 * sum(map(len, filter(None, column))) + 4 * len(column)
    weight = 0
    for cell in column:
        kind = type(cell)
        if kind is str or kind is bytes:
            weight += 4 * len(cell) + 4
        elif kind is Json:
            weight += len(cell.text) + 4
        else:
            weight += 12
    return weight


def fill_rows(
    response: pb.Response, rows: Sequence[tuple[Any, ...]], width: int, message_bytes_max: int, *, whole: bool = False
) -> int:
    """Add rows to the response, and return their size in bytes. Raises error 54001 if they are too large to send.
    ``whole`` is true for the events of a WATCH that returns whole pairs."""
    if whole:
        response.rows.CopyFrom(encode_whole(rows))
    size: int = (response.rows if whole else encode_rows(rows, width, response.rows)).ByteSize()
    if size > message_bytes_max - SPARE_BYTES:
        response.ClearField("rows")
        hint = "select fewer columns at a time, or increase the server's message_bytes_max setting"
        raise errors.error(errors.TOO_COMPLEX, f"a row of {size:,} bytes is too large to send", hint=hint)
    return size


def fill_done(response: pb.Response, result: Result, row_count: int, transaction_state: int) -> None:
    """Add the end of a successful statement to the response: the number of rows, the revision of the commit, and
    notices."""
    done = response.done
    done.row_count = row_count
    done.revision = result.revision
    if result.committed:
        done.committed = result.committed
    if result.is_secret:
        done.is_secret = True
    if result.of_tables:
        done.of_tables = True
    if result.last_id is not None:
        done.last_id = result.last_id
    if transaction_state:
        done.transaction = transaction_state  # type: ignore[assignment]  # at run time, an enum is an int
    if result.notices:
        encode_notices(result.notices, done.notices)
    if result.changes:
        response.MergeFromString(encode_changes(result.changes))
    if result.namespace:
        done.namespace = result.namespace
    if result.completed:
        done.completed = result.completed
    if result.failed:
        done.failed = result.failed
        for error in result.errors:
            encode_error(error, done.errors.add())
    if result.revisions:
        done.revisions.extend(result.revisions)


def fill_progress(response: pb.Response, progress: Changed | Progress) -> None:
    """Add to the response what a statement with BATCHES has changed so far, or the position that a watch has reached in
    the history. The client can resume the watch there."""
    if isinstance(progress, Changed):
        response.changed.pairs, response.changed.commits, response.changed.percent = progress
    else:
        to = response.progress
        to.store, to.since, to.revision, to.initial, to.key, _, _, _, to.time, start = progress
        if start is not None:
            to.now, to.newest, to.pairs, to.pair_bytes, to.prefixes[:] = start
        to.position = progress.position


class ResponseStream(Protocol):
    """The part of gRPC's servicer context that sends responses."""

    async def write(self, response: pb.Response, /) -> None: ...


async def write_in_time(context: ResponseStream, response: pb.Response, work: Work) -> None:
    """Send the response. Raises error 57014 if the client does not read it before the deadline of the request."""
    try:
        async with asyncio.timeout(work.left_s):
            await context.write(response)
    except TimeoutError:
        raise errors.overdue() from None


def fill_error(response: pb.Response, error: Error) -> None:
    encode_error(error, response.error)
    if error.skipped:
        response.error.skipped = True
