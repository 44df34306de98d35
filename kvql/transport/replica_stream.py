"""Read the stream of changes that keeps a replica up to date (``kvql.replica.feed``).

The stream is a watch whose events contain whole pairs, including their revisions and expiry times.
"""

from __future__ import annotations

from typing import Any, Final, NamedTuple

from kvql.protocol.codec import decode_error, decode_values
from kvql.transport import cancelled
from kvql.transport.reconnecting import Decision
from kvql.transport.stream import OwnStream
from kvql.v1 import kvql_pb2 as pb


class PairEvent(NamedTuple):
    """An event of a watch with whole pairs (``WatchCommand.whole``)."""

    event: str
    revision: int
    """The revision of the change, or of the copy for INITIAL."""
    key: Any
    """The key, or None for LIVE."""
    value: Any
    written: int
    """The revision of the last write to the pair."""
    expires_at: Any
    """The time as ``datetime``, or None."""


class Message(NamedTuple):
    events: list[PairEvent]
    progress: pb.Progress | None
    """None if further messages must follow before the events are whole commits, or a whole page of INITIAL."""
    size: int
    """The bytes of the values in the message."""


_COLUMNS: Final = (0, 1, 2, 4, 6, 12)
"""The columns of such a watch that ``PairEvent`` contains."""
_VALUE: Final = 4


class Following(OwnStream):
    """One call of Watch. It does not reconnect, because its reader must know when the server is away."""

    async def begin(self) -> None:
        """Connect if necessary, with one attempt for each address, and send the request."""
        self._stub, metadata = await self._transport.ready(lambda: True)
        if self._stopped:
            raise cancelled()
        self._transport.keep(self)
        self._call = self._stub.Watch(self._request, metadata=metadata)

    async def next(self) -> Message:
        response = await self._read()
        if response.HasField("error"):
            raise decode_error(response.error)
        progress = response.progress if response.HasField("progress") else None
        if not response.HasField("rows"):
            return Message([], progress, 0)
        return Message(_events(response.rows), progress, response.rows.columns[_VALUE].ByteSize())

    async def recover(self, decision: Decision) -> None:
        """Prepare the connection for the next call, after this one has failed."""
        if self._call is not None:
            await self._transport.recover(decision, self._stub)

    def close(self) -> None:
        self.stop()
        self._finish()


def _events(rows: pb.Rows) -> list[PairEvent]:
    columns = [decode_values(rows.columns[number], intervals=True, trusted=True) for number in _COLUMNS]
    count = len(columns[2])
    # a column with a single value stands for as many equal values
    return list(map(PairEvent, *[column * count if len(column) < count else column for column in columns]))
