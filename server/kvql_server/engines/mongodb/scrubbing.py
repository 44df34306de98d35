"""Remove the values of dropped columns from the stored rows. The rows keep their revisions, so nobody sees a change."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from typing import Final

from msgspec.structs import replace

from kvql_server.engines.base import WholeEntry
from kvql_server.engines.mongodb.applying import pair_of
from kvql_server.engines.mongodb.database import Choice, patiently
from kvql_server.engines.mongodb.log import Log
from kvql_server.engines.mongodb.records import span_of, state_of
from kvql_server.engines.row_layouts import Scrub
from kvql_server.engines.sizes import value_bytes

_ROWS: Final = 200


async def scrub(log: Log, storage: str, scrubs: Sequence[Scrub]) -> AsyncIterator[int]:
    """Rewrite the rows page by page, and yield the bytes that each page has lost. The horizon must have passed the
    drops. It is harmless to repeat this."""
    low, high = span_of(storage)
    while True:
        found, more = await patiently(log.database.scan, (low, high), Choice(), _ROWS, False)
        cleared = log.window.cleared(storage, log.window.head.last)
        pairs = []
        freed = 0
        for place, data in found.items():
            state = state_of(data)
            if type(state) is not WholeEntry:
                continue
            value = state.value
            for one in scrubs:
                value = one.strip(value, state.revision)
            if value is not state.value:
                pairs.append(pair_of(place, replace(state, value=value), is_new=False))
                if state.revision >= cleared:
                    freed += value_bytes(state.value) - value_bytes(value)
        if pairs:  # a writer or another server may be faster for some of them
            yield freed * await log.change(log.database.rewrite, pairs) // len(pairs)
        if not more:
            return
        low = max(found) + "\0"
