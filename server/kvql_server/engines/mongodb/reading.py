"""Read the states of places at any revision, from the window and the collections together.

A state comes from the window if it has the place, otherwise from ``pairs``, and if that is too new, from ``history``.
The states are raw: they include removals, expired pairs, and pairs of a storage that was emptied.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Collection, Iterable, Sequence
from itertools import chain
from typing import Final, TypeAlias

from kvql_server.engines import base
from kvql_server.engines.mongodb.database import Choice, Gathered, Silent, patiently
from kvql_server.engines.mongodb.log import Log
from kvql_server.engines.mongodb.records import EMPTY, EVERYWHERE, NEVER, Span, State, state_of, storage_of

States: TypeAlias = dict[str, State | None]
PAGE: Final = 4096
_FIRST_PAGE, _FIRST_STATES, _PAGE_BYTES = 128, 8, 2 << 20
PART_PAIRS: Final = 250_000
"""The number of documents that one call examines if it leaves some out. More could take longer than a call may.
To find the end of such a part, the router may have to receive its keys."""
_UNCOUNTED_PAIRS: Final = 20_000
_ASKED_MAX, _EARLIER_MAX, EXPIRING_MAX = 2000, 200, 2000
GRACE_US: Final = 60_000_000
"""Old states are deleted so long after their horizon was committed. So a reader that has confirmed the end of the log
in half of this time knows every horizon that matters."""


class Reader:
    def __init__(self, log: Log) -> None:
        self.log, self.database, self.window = log, log.database, log.window
        self.getting: Gathered[list[str], dict[str, bytes]] = Gathered(self._get, at_once=4)

    async def _get(self, asked: list[list[str]]) -> dict[str, bytes]:
        places, found = list(set(chain.from_iterable(asked))), dict[str, bytes]()
        for at in range(0, len(places), _ASKED_MAX):
            found |= await patiently(self.database.get, places[at : at + _ASKED_MAX])
        return found

    async def states(self, places: Collection[str], revision: int) -> States:
        """Return the state of each place at a revision, or None if it has none."""
        window = self.window
        touched, cache = window.touched, window.cache
        stored = {place: cache.use(place) for place in places if place not in touched and place in cache}
        asked = [place for place in places if place not in touched and place not in stored]
        # take these now, because applied records can leave the window during the call
        known = {place: window.state(place, revision) for place in places if place in touched}
        if not asked:
            return await self._older(known | stored, revision)
        with window.pinned() as slot:
            found = await self.getting.ask(asked)
            fetched: States = {place: state_of(found[place]) if place in found else None for place in asked}
            await self._follow(fetched)
            if window.floor.slot > slot:
                return await self.states(places, revision)
            for place, state in fetched.items():
                if place in touched:
                    known[place] = window.state(place, revision)
                else:
                    window.remember(place, state)
        await self.check_horizon(revision)
        return await self._older(fetched | stored | known, revision)

    async def _follow(self, fetched: States) -> None:
        """Follow the log until the window has the changes that made these states."""
        await self.log.reach(revision=max([state.revision for state in fetched.values() if state], default=0))

    async def _older(self, states: States, revision: int) -> States:
        """Replace the states that are newer than ``revision`` by those in the history, and hide the erased ones."""
        if revision >= self.window.floor.last and revision >= self.window.head.horizon:
            return self.window.purges.hide(states)
        newer = [place for place, state in states.items() if state is not None and state.revision > revision]
        for at in range(0, len(newer), _EARLIER_MAX):
            found = await patiently(self.database.earlier, some := newer[at : at + _EARLIER_MAX], revision)
            states |= {place: state_of(found[place]) if place in found else None for place in some}
        await self.check_horizon(revision)
        return self.window.purges.hide(states)

    async def check_horizon(self, revision: int) -> None:
        """Raise ``Compacted`` if states of this revision may have been deleted. Call this after fetching them."""
        if self.log.clock.steady() - self.log.confirmed_us > GRACE_US // 2:
            await self.log.current()
        if revision < (horizon := self.window.head.horizon):
            raise base.Compacted(f"revision {revision} has been compacted", horizon)

    def page_size(self, storage: str) -> int:
        pairs, size, _ = self.window.sizes.get(storage, EMPTY)
        return max(1, min(PAGE, _PAGE_BYTES * pairs // size)) if size > 0 else PAGE

    async def parts(self, span: Span, choice: Choice, *, reverse: bool = False) -> AsyncIterator[Span]:
        """Split a range into parts that one call can examine."""
        (low, high), storage = span, storage_of(span[0])
        count = min(PART_PAIRS, 64 * self.page_size(storage))
        is_large = self.window.sizes.get(storage, EMPTY)[0] > count
        if choice.since > self.window.head.swept:  # the documents of a storage that was emptied are not counted
            count, is_large = min(count, _UNCOUNTED_PAIRS), True
        while is_large and (edge := await patiently(self.database.boundary, (low, high), count, reverse)) is not None:
            yield (edge, high) if reverse else (low, edge)
            low, high = (low, edge) if reverse else (edge, high)
        yield low, high

    async def pages(
        self, span: Span, choice: Choice, *, reverse: bool = False, limit: int = PAGE, first: int = _FIRST_PAGE
    ) -> AsyncIterator[tuple[Span, States]]:
        """Yield the states of a range at ``choice.revision`` in order, each page with the part that it covers. The
        pages grow from ``first`` documents to ``limit``."""
        if choice.since <= self.window.head.swept:
            async for page in self.pages_of_part(span, choice, reverse=reverse, limit=limit, first=first):
                yield page
            return
        async for part in self.parts(span, choice, reverse=reverse):
            async for page in self.pages_of_part(part, choice, reverse=reverse, limit=limit, first=first):
                yield page

    async def pages_of_part(
        self, span: Span, choice: Choice, *, reverse: bool = False, limit: int = PAGE, first: int = _FIRST_PAGE
    ) -> AsyncIterator[tuple[Span, States]]:
        (low, high), window = span, self.window
        most = min(limit, self.page_size(storage_of(low)))
        limit = min(most, first)
        while low < high:
            with window.pinned() as slot:
                applied = window.applied.last
                found, more = await patiently(self.database.scan, (low, high), choice, limit, reverse)
                part = (low, high) if not more else (min(found), high) if reverse else (low, max(found) + "\0")
                states: States = {place: state_of(data) for place, data in found.items()}
                await self._follow(states)
                if window.floor.slot > slot:
                    continue
                # an older change is in the documents, or ``choice`` has left it out; a newer one may be in neither
                recent = window.places(part, min(applied, choice.revision))
                states |= {place: window.state(place, choice.revision) for place in recent}
            await self.check_horizon(choice.revision)
            states = await self._older(states, choice.revision)
            yield part, {place: states[place] for place in sorted(states, reverse=reverse)} if recent else states
            low, high = (low, part[0]) if reverse else (part[1], high)
            limit = min(most, 8 * limit)
            choice = choice._replace(needs_removals=True)  # MongoDB may have tried in vain to pass all of them

    async def count(self, spans: Sequence[Span], limit: int, since: int | None = None) -> int:
        """Do the same as ``Database.count``. This is only an estimate, so it is 0 if MongoDB does not answer soon."""
        if not spans:
            return 0
        await asyncio.sleep(0)  # for the same reason as in ``patiently``
        try:
            return await self.database.count(spans, limit, since)
        except Silent:
            return 0

    async def changes(self, span: Span, revision: int, until: int) -> AsyncIterator[Iterable[str]]:
        """Yield the places of a range that were written after ``revision``, up to the record that ends at ``until``.
        Places that were written later may be among them. Commits that empty the storage do not count."""
        window = self.window
        if window.changed(storage_of(span[0])) <= revision:
            return
        if revision >= window.floor.last:
            for one in window.after(revision):
                if one.last <= until and (places := one.group.within(span)):
                    chains = one.decoded.chains if one.base < revision else None
                    yield [p for p in places if chains is None or chains[p][-1].revision > revision]  # type: ignore[union-attr]  # only the first can be None
            return
        async for _, states in self.pages(span, Choice(since=revision + 1, revision=until)):
            yield [place for place, state in states.items() if state is not None and state.revision > revision]
        await self.check_horizon(revision)

    async def history(self, span: Span, present: States, revision: int) -> AsyncIterator[list[tuple[str, State]]]:
        """Yield all states of a range up to ``revision``, ordered by place and revision, in pages of a limited size.
        ``present`` has the states at this revision."""
        known = {(place, state.revision): state for place, state in present.items() if state}
        for one in self.window.after(self.window.applied.last):  # all earlier changes are in the collection
            for place in one.group.within(span):
                known |= {(place, old.revision): old for old in one.decoded.chains[place] if old}
        left, after, limit = sorted(known, reverse=True), ("", 0), _FIRST_STATES
        while True:
            found = await patiently(self.database.history, span, revision, after, limit)
            await self.check_horizon(revision)
            page = {(one.place, one.revision): state_of(one.state) for one in found}
            while left and (not found or left[-1] <= (found[-1].place, found[-1].revision)):
                page[left[-1]] = known.pop(left[-1])
                left.pop()
            shown = [(place, at) for place, at in sorted(page) if at <= revision and present.get(place)]
            yield [(place, self.window.purges.kept(place, page[place, at])) for place, at in shown]
            if not found:
                return
            after = found[-1].place, found[-1].until
            limit = max(1, min(8 * limit, PAGE, _PAGE_BYTES // max([len(one.state) for one in found])))

    async def expiring(self, span: Span, now: int, until: int) -> tuple[list[str], int]:
        """Return places of a range that have probably expired, and a time up to ``until`` before which no other one
        expires."""
        window = self.window
        with window.pinned() as slot:
            applied = window.applied.last
            found = await patiently(self.database.expiring, span, -NEVER, now, EXPIRING_MAX)
            bound = found[-1][0] if len(found) == EXPIRING_MAX else until
            found += await patiently(self.database.expiring, span, now, until, 1)
            if window.floor.slot > slot:
                return await self.expiring(span, now, until)
            times = {place: time for time, place in found}
            for place in [place for place in times if place in window.touched and times[place] <= now]:
                times[place] = self._expiry(place)
            for one in window.after(applied):
                if span is EVERYWHERE and one.group.first_expiry > now:
                    bound = min(bound, one.group.first_expiry)
                elif one.group.first_expiry < NEVER:
                    times |= {place: self._expiry(place) for place in one.group.within(span) if place[0] != "\0"}
        due = [place for place, time in times.items() if time <= now]
        return due, min([bound, *[time for time in times.values() if time > now]])

    def _expiry(self, place: str) -> int:
        state = self.window.state(place, NEVER)
        return NEVER if state is None or state.expires_at is None else state.expires_at


async def breathe(count: int) -> None:
    """Let other tasks run after each few hundred items of a loop."""
    if not count % 256:
        await asyncio.sleep(0)
