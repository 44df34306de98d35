"""Give each deletion in the history of a table the primary key of its row, so that a condition can find it."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from typing import Any, Final

import msgspec

from kvql.values import Json
from kvql_server.engines.base import Page, Removed

_members: Final = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


class RemovedRow(Removed, frozen=True, gc=False):
    """A removal whose ``value`` has the columns of the primary key. A query shows its ``value`` as NULL."""

    value: Any  # type: ignore[misc]  # msgspec lets a subclass turn a class variable into a field


def only(row: Any, columns: Sequence[str]) -> Json | None:
    """Return these columns of a row, in their stored spelling."""
    if type(row) is not Json or not row.text.startswith("{"):  # the namespace had no columns at that time
        return None
    members = _members(row.text)
    return Json(msgspec.json.encode({name: members[name] for name in columns if name in members}).decode())


async def with_primary_keys(pages: AsyncIterator[Page], columns: Sequence[str]) -> AsyncIterator[Page]:
    """Complete the removals in a history. Each follows the last state of its row."""
    last_key = last_row = None
    async for page in pages:
        states = list(page.entries)
        for at, (key, state) in enumerate(page):
            if type(state) is Removed and key == last_key:
                states[at] = RemovedRow(**msgspec.structs.asdict(state), value=only(last_row, columns))
            last_key, last_row = key, state.value
        yield Page(page.keys, states)
