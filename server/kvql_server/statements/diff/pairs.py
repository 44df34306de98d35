"""Find the pairs that may differ between the two states that SHOW DIFF compares."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import AsyncIterator, Callable, Sequence
from typing import Any, NamedTuple, Protocol, TypeAlias

from kvql.values.differences import ABSENT, is_identical
from kvql_server.engines.base import Page, Snapshot
from kvql_server.model.validation import is_head
from kvql_server.request.memory import Memory
from kvql_server.request.running_request import Work
from kvql_server.sql.expressions.access_path import Path, point
from kvql_server.sql.operators.tables import Table
from kvql_server.transaction import Transaction
from kvql_server.transaction.interfaces import Decided

Candidate: TypeAlias = tuple[str, Any, Any]
"""A key, its old entry and its new entry. A missing entry is None."""


class Written(Protocol):
    """Knows which keys were written between two states. No other keys can differ."""

    def keys(self, work: Work) -> AsyncIterator[list[str]]:
        """Yield the keys in order. A page may be empty."""


class Span(NamedTuple):
    """A part of the history of one storage. All keys that differ were written in it."""

    snapshot: Snapshot
    storage: str
    revisions: Sequence[int]
    """Its start and its end. A third revision adds the changes up to that one."""

    async def keys(self, work: Work) -> AsyncIterator[list[str]]:
        between = _written(self, self.revisions[0], self.revisions[1])
        later = _written(self, self.revisions[1], self.revisions[-1])
        async for page in side_by_side(between, later, work):
            yield [key for key, _, _ in page]


class States(NamedTuple):
    """Two states to compare. None stands for a namespace that did not exist."""

    transaction: Transaction
    namespace: str
    old: Table | None
    new: Table | None
    written: Written | None = None
    members: Callable[[str], Decided] | None = None
    """Returns the uncommitted writes to the members of a collection. By default, these are all writes so far."""
    has_expiry: bool = True
    """Whether the entries have their expiry times. An external Redis server needs a further command for each key."""

    @property
    def is_secret(self) -> bool:
        return any(table is not None and table.record.is_secret for table in (self.old, self.new))


def value_in(entry: Any) -> Any:
    return ABSENT if entry is None else entry.value


async def candidates(states: States, path: Path, work: Work, memory: Memory) -> AsyncIterator[list[Candidate]]:
    """Yield the pairs in ``path`` that are not identical, in the order of their keys. A page may be empty."""
    is_ordered = states.transaction.abilities.sorts_keys
    async for keys in (
        _keys_to_read(states.written, path, work) if is_ordered else _sorted_keys(states, path, work, memory)
    ):
        async for page in side_by_side(_read(states.old, keys), _read(states.new, keys), work):
            yield [(key, old, new) for key, old, new in page if _may_differ(old, new, states.has_expiry)]


def _may_differ(old: Any, new: Any, has_expiry: bool) -> bool:
    if old is None or new is None or (has_expiry and old.expires_at != new.expires_at):
        return True
    return not is_identical(old.value, new.value) or is_head(old.value)  # equal heads can have different members


async def _read(table: Table | None, path: Path) -> AsyncIterator[Page]:
    if table is not None:
        async for page in table.read(path, "key"):
            yield page


async def _sorted_keys(states: States, path: Path, work: Work, memory: Memory) -> AsyncIterator[Path]:
    """Yield the keys of both states, for a Redis, whose scans have no order."""
    keys = set[str]()
    for table in (states.old, states.new):
        async for page in _read(table, path):
            await work.turn()
            memory.hold(page.keys)
            keys.update(page.keys)
    async for some in work.pieces(sorted(keys)):
        yield point(*some)


async def _keys_to_read(written: Written | None, path: Path, work: Work) -> AsyncIterator[Path]:
    if written is None or path.keys is not None:
        yield path
        return
    async for page in written.keys(work):
        if keys := list(filter(path.holds, page)):
            yield point(*keys)


async def _written(span: Span, after: int, until: int) -> AsyncIterator[Page]:
    if after < until:
        async for changes in span.snapshot.changes(span.storage, after, until):
            yield Page.of((change.key, change.entry) for change in changes)


async def side_by_side(
    old: AsyncIterator[Page], new: AsyncIterator[Page], work: Work
) -> AsyncIterator[list[Candidate]]:
    """Join two sequences that are sorted by key. Only one page of each is in memory."""
    sides = _Side(old), _Side(new)
    while ends := [side.page.keys[-1] for side in sides if await side.fill(work)]:
        before, after = [side.take(min(ends)) for side in sides]
        keys = before if before.keys() == after.keys() else sorted(before | after)
        yield [(key, before.get(key), after.get(key)) for key in keys]


class _Side:
    def __init__(self, pages: AsyncIterator[Page]) -> None:
        self._pages = pages
        self.page = Page((), ())

    async def fill(self, work: Work) -> bool:
        """Read pages until one has a pair. Return False at the end."""
        while not len(self.page):
            await work.turn()
            page = await anext(self._pages, None)
            if page is None:
                return False
            self.page = page
        return True

    def take(self, last: str) -> dict[str, Any]:
        """Remove and return the entries up to a key."""
        keys = self.page.keys
        entries = self.page.entries
        end = bisect_right(keys, last)
        self.page = Page(keys[end:], entries[end:])
        return dict(zip(keys[:end], entries[:end], strict=True))
