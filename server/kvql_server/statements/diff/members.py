"""Read two states of a collection as arrays or objects, which can be compared like those of a document."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any, Final

from kvql.values.differences import is_identical, named_member
from kvql_server.collections.heads import LIST
from kvql_server.engines.base import Page
from kvql_server.request.memory import Memory, weight
from kvql_server.request.running_request import Work
from kvql_server.sql.expressions.access_path import point
from kvql_server.sql.operators.member_tables import MemberTable
from kvql_server.statements.diff.pairs import side_by_side

_COPIES: Final = 2
"""The comparison needs a fingerprint beside each member."""


async def contents(
    old: MemberTable, new: MemberTable, key: str, kind: str, work: Work, memory: Memory
) -> tuple[Any, Any]:
    """Return all items of two lists. For other kinds, return the members that differ, by their names."""
    if kind == LIST:
        return await _items(old, key, work, memory), await _items(new, key, work, memory)
    before: dict[str, Any] = {}
    after: dict[str, Any] = {}
    async for page in side_by_side(_by_place(old, key), _by_place(new, key), work):
        for _, was, now in page:
            if was is not None and now is not None and is_identical(was.value, now.value):
                continue
            for entry, members in ((was, before), (now, after)):
                if entry is not None:
                    name, value = named_member(entry.member, entry.score, entry.value)
                    memory.take(_COPIES * weight((name, value)))
                    members[name] = value
    return before, after


async def _items(table: MemberTable, key: str, work: Work, memory: Memory) -> list[Any]:
    items: list[Any] = []
    async for page in table.read(point(key), "key"):
        await work.turn()
        values = tuple([entry.value for entry in page.entries])
        memory.take(_COPIES * weight(values))
        items += values
    return items


async def _by_place(table: MemberTable, key: str) -> AsyncIterator[Page]:
    async for page in table.read(point(key), "key"):
        entries: Any = page.entries
        yield Page([entry.place for entry in entries], entries)
