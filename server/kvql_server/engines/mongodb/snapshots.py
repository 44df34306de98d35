"""Show the pairs of a store in MongoDB as they were at one revision. A snapshot holds nothing but this number."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from itertools import pairwise
from typing import Any, Final

from msgspec.structs import replace

from kvql_server.engines import base
from kvql_server.engines.base import Entry, Order, Page, Removed, WholeEntry
from kvql_server.engines.entries import Meta
from kvql_server.engines.index_entries import Found, Search, escaped, unescaped
from kvql_server.engines.journal_records import Step, page_of
from kvql_server.engines.mongodb import commits, filtering
from kvql_server.engines.mongodb.database import Choice
from kvql_server.engines.mongodb.indexes import StoredIndexes
from kvql_server.engines.mongodb.reading import PAGE, Reader, States
from kvql_server.engines.mongodb.records import EMPTY, Span, State, span_of
from kvql_server.engines.peers import Grouping, Test
from kvql_server.engines.row_layouts import Conversion

_HISTORY_KEYS: Final = 256
_FIRST_ENTRIES: Final = 64


class Snapshot(base.Snapshot):
    __slots__ = ("_due", "_indexes", "_oldest", "_reader", "revision", "time")

    def __init__(
        self,
        reader: Reader,
        indexes: StoredIndexes,
        oldest: Callable[[str], Awaitable[tuple[int, int | None]]],
        revision: int,
        time: int,
    ) -> None:
        self._reader, self._indexes, self._oldest, self.revision, self.time = reader, indexes, oldest, revision, time
        self._due = reader.window.due if revision == reader.window.head.last else 0

    def _is_shown(self, state: State | None, since: int) -> bool:
        if type(state) is not WholeEntry or state.revision < since:
            return False
        return state.expires_at is None or state.expires_at > self.time

    def _span(self, namespace: str, start: str, end: str | None) -> Span:
        return span_of(namespace, start, end)

    def _is_purged_later(self, namespace: str) -> bool:
        return self.revision < self._reader.window.purged(namespace)

    def _choice(self, namespace: str, tests: Sequence[Test] = ()) -> Choice:
        return Choice(self._reader.window.cleared(namespace, self.revision), self.revision, tests, needs_removals=False)

    async def get(self, namespace: str, key: str) -> Entry | None:
        window, place = self._reader.window, f"{namespace}\0{key}"
        # most reads are for the catalog, which is in the cache
        is_cached = place in window.cache and place not in window.touched and place not in window.purges.by_place
        if is_cached and self.revision >= window.floor.last:
            state = window.cache.use(place)
        else:
            state = (await self._reader.states((place,), self.revision))[place]
        return state if self._is_shown(state, window.cleared(namespace, self.revision)) else None

    async def get_many(self, namespace: str, keys: Sequence[str]) -> list[Entry | None]:
        places = [f"{namespace}\0{key}" for key in keys]
        states, since = await self._reader.states(places, self.revision), self._choice(namespace).since
        return [states[place] if self._is_shown(states[place], since) else None for place in places]

    def page_keys(self, namespace: str, bytes_max: int) -> int | None:
        pairs, size, _ = self._reader.window.sizes.get(namespace, (0, 0, 0))
        return 1 + bytes_max * pairs // size if size > 0 else None

    async def _shown(self, namespace: str, pages: AsyncIterator[tuple[Any, States]]) -> AsyncIterator[Page]:
        cut, since = len(namespace) + 1, self._choice(namespace).since
        async for _, states in pages:
            shown = [(place[cut:], state) for place, state in states.items() if self._is_shown(state, since)]
            for at in range(0, len(shown) or 1, PAGE):
                yield Page.of(shown[at : at + PAGE])

    def scan(
        self, namespace: str, start: str = "", end: str | None = None, order: Order = "key"
    ) -> AsyncIterator[Page]:
        span = self._span(namespace, start, end)
        return self._shown(namespace, self._reader.pages(span, self._choice(namespace), reverse=order == "reverse"))

    def matching(
        self,
        namespace: str,
        start: str,
        end: str | None,
        order: Order,
        tests: Sequence[Test],
        by: Grouping | None,
        conversion: Conversion | None = None,
    ) -> AsyncIterator[Page]:
        span, choice = self._span(namespace, start, end), self._choice(namespace, tests)
        if conversion is not None:
            fields = {test.field for test in tests}
            if by is not None:
                fields.update(by.by, by.summed)
            choice = choice._replace(layouts=filtering.layouts_of(conversion, fields))
        return self._shown(namespace, filtering.pages(self._reader, span, choice, by, reverse=order == "reverse"))

    def changed(self, namespace: str) -> int | None:
        changed = self._reader.window.changed(namespace)
        return changed if changed <= self.revision else None

    async def count(self, namespace: str, pause: base.Pause = base.at_once) -> int:
        size = None if self._is_purged_later(namespace) else self._reader.window.size(namespace, self.revision)
        if size is not None and (not size[2] or self.time < self._due):
            return size[0]
        return await super().count(namespace, pause)

    async def find(self, namespace: str, search: Search) -> Found | None:
        index = self._indexes.declared.get(namespace, {}).get(search.name)
        if index is None or self._is_purged_later(namespace):
            return None
        entries: list[tuple[str, Any]] = []
        choice = self._choice(index.storage)
        spans = [self._span(index.storage, escaped(start), end and escaped(end)) for start, end in search.ranges]
        first = _FIRST_ENTRIES if search.order == "all" else search.limit + 1
        may_be_too_many = (
            search.order == "all" and self._reader.window.sizes.get(index.storage, EMPTY)[0] > search.limit
        )
        for span in spans:
            pages = self._reader.pages(span, choice, reverse=search.order == "last", first=first)
            async for page in self._shown(index.storage, pages):
                entries += page
                if len(entries) > search.limit:
                    if search.order == "all":
                        return None
                    del entries[search.limit :]
                    return Found([entry.value for _, entry in entries], [], unescaped(entries[-1][0]))
                if may_be_too_many and len(entries) >= first:  # to count them costs less than to fetch them in vain
                    may_be_too_many = False
                    if await self._reader.count(spans, search.limit + 1, choice.since) > search.limit:
                        return None
        return Found([entry.value for _, entry in entries], [])

    async def estimate(self, namespace: str, search: Search) -> int:
        index = self._indexes.declared.get(namespace, {}).get(search.name)
        if index is None:
            return 0
        window = self._reader.window
        spans = [span_of(index.storage, escaped(start), end and escaped(end)) for start, end in search.ranges]
        unapplied = sum([len(window.places(span, window.applied.last)) for span in spans])
        count = await self._reader.count(spans, _FIRST_ENTRIES, self._choice(index.storage).since)
        if count == _FIRST_ENTRIES:  # many are counted faster together with the removed ones
            count = max(count, await self._reader.count(spans, search.limit))
        return min(unapplied + count, search.limit, window.sizes.get(index.storage, EMPTY)[0])

    async def commits(self, namespace: str, after: int, until: int) -> AsyncIterator[list[base.Summary]]:
        oldest, _ = await self._oldest(namespace)
        async for page in commits.commits(self._reader, namespace, max(after, oldest), min(until, self.revision)):
            yield page

    async def facts(
        self, namespace: str, after: int, until: int, start: str = "", end: str | None = None
    ) -> AsyncIterator[list[base.RowFacts]]:
        oldest, _ = await self._oldest(namespace)
        until = min(until, self.revision)
        async for page in commits.facts(self._reader, namespace, max(after, oldest), until, start, end):
            yield page

    async def changes(self, namespace: str, after: int, until: int) -> AsyncIterator[list[base.Change]]:
        oldest, _ = await self._oldest(namespace)
        if after < oldest:
            raise base.Compacted(f"revision {after} of {namespace} has been compacted", oldest)
        async for page in commits.changes(self._reader, namespace, after, min(until, self.revision)):
            yield page

    async def history(
        self, namespace: str, start: str = "", end: str | None = None, after: int = 0
    ) -> AsyncIterator[Page]:
        oldest = max(after, (await self._oldest(namespace))[0])
        present = None  # the key of the last state, unless that was a removal
        async for page in self._states(namespace, start, end, oldest):
            found = []
            for key, state in page:
                # an erased state looks like a removal, which is only shown if it ends a state that is kept
                if type(state) is WholeEntry or key == present:
                    found.append((key, state))
                present = key if type(state) is WholeEntry else None
            yield Page.of(found)

    async def former(self, namespace: str, start: str, end: str | None) -> AsyncIterator[Page]:
        """Carry out ``Erasing.former``. This includes the states whose history has ended but which are still stored."""
        last: list[tuple[str, Any]] = []
        async for page in self._states(namespace, start, end, 0):
            states = [*last, *page]
            last = states[-1:]
            steps = []
            for (key, old), (next_key, new) in pairwise(states):
                if key == next_key and type(old) is WholeEntry:
                    meta = Meta(new.updated_at, new.updated_by, new.comment)
                    steps.append(Step(new.revision, meta, key, new if type(new) is WholeEntry else None, old))
            yield page_of(steps if namespace == base.SYSTEM_NAMESPACE else await self._with_facts(namespace, steps))

    async def _with_facts(self, namespace: str, steps: list[Step]) -> list[Step]:
        """Add the facts, which only the log has, to steps that are ordered by key."""
        revisions = [step.revision for step in steps if step.entry is not None]
        if not revisions:
            return steps
        keys = steps[0].key, steps[-1].key + "\0"
        pages = commits.facts(self._reader, namespace, min(revisions) - 1, max(revisions), *keys)
        facts = {(one.key, one.revision): one.text async for page in pages for one in page}
        return [replace(step, facts=facts.get((step.key, step.revision), "")) for step in steps]

    async def _states(self, namespace: str, start: str, end: str | None, oldest: int) -> AsyncIterator[Page]:
        """Yield the states of a range by key and revision, without those that had ended at the revision ``oldest``."""
        reader, cut = self._reader, len(namespace) + 1
        clears = [one for one in reader.window.clears.get(namespace, ()) if one.revision <= self.revision]
        span = span_of(namespace, start, end)
        async for part, states in reader.pages(span, Choice(0, self.revision), limit=_HISTORY_KEYS):
            last: list[tuple[str, State]] = []  # whether a state is kept depends on the next one
            async for page in reader.history(part, states, self.revision):
                chain, found = [*last, *page], list[tuple[str, State]]()
                for (place, state), (next_place, following) in pairwise(chain):
                    kept = _kept(state, following if next_place == place else None, clears, oldest)
                    found += [(place[cut:], one) for one in kept]
                last = chain[-1:]
                for at in range(0, len(found), PAGE):
                    yield Page.of(found[at : at + PAGE])
            for place, state in last:
                if kept := _kept(state, None, clears, oldest):
                    yield Page.of([(place[cut:], one) for one in kept])

    def close(self) -> None: ...


def _kept(state: State, following: State | None, clears: Sequence[Removed], oldest: int) -> list[State]:
    """Return a state and its removal by one of ``clears``, but leave out what has ended up to ``oldest``."""
    clear = next((one for one in clears if one.revision > state.revision), None)
    if clear and type(state) is WholeEntry and (following is None or clear.revision < following.revision):
        return [state, clear] if clear.revision > oldest else []
    lasts = type(state) is WholeEntry and (following is None or following.revision > oldest)
    return [state] if lasts or state.revision > oldest else []
