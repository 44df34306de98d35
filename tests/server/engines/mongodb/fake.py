"""A MongoDB in memory, behind the engine's interface. It loses, delays and repeats calls and their answers."""

from __future__ import annotations

import asyncio
import random
import time
from collections import Counter
from dataclasses import dataclass
from itertools import accumulate

from kvql_server.engines.mongodb.database import Newest, Silent, Totals
from kvql_server.engines.mongodb.filtering import passed
from kvql_server.engines.mongodb.records import as_record, encode
from kvql_server.engines.peers import Summary
from msgspec.structs import replace

LATE = 20
"""A late call takes at most so many times as long as others."""


@dataclass
class Faults:
    """The share of calls that are lost, whose answer is lost, and that arrive (again) late. ``delay_s`` is the longest
    time of each way."""

    calls: float = 0.0
    answers: float = 0.0
    late: float = 0.0
    delay_s: float = 0.0


class Connection:
    """One server's connection to a :class:`FakeMongo`. While ``is_cut``, no call arrives."""

    def __init__(self, mongo, faults, seed=0):
        self._mongo, self.faults, self._random, self.is_cut = mongo, faults, random.Random(seed), False

    failed = None

    async def close(self): ...

    def __getattr__(self, name):
        function = getattr(self._mongo, name)

        async def call(*arguments):
            return await self.carry(lambda: function(*arguments), Silent, name)

        return call

    async def carry(self, function, failure, name=""):
        faults, chance = self.faults, self._random.random
        self._mongo.calls[name] += 1
        await asyncio.sleep(chance() * faults.delay_s)
        if self.is_cut or chance() < faults.calls:
            raise failure("the call was lost")
        if chance() < faults.late:
            asyncio.get_running_loop().call_later(chance() * LATE * faults.delay_s, function)
            raise failure("the call is late")
        result = function()
        result = await result if isinstance(result, asyncio.Future) else result
        await asyncio.sleep(chance() * faults.delay_s)
        if chance() < faults.answers:
            raise failure("the answer was lost")
        return result


class FakeMongo:
    def __init__(self):
        self.head, self.log, self.todo, self.pairs, self.replaced = None, {}, set(), {}, {}
        self.fence, self.behind_s = (0, -1), 0
        self.sealed = -1
        self.calls, self.fetched = Counter(), 0

    def now(self):
        return time.time_ns() // 1000 - self.behind_s * 10**6

    def attach(self): ...

    def unsharded(self):
        return []

    def header(self):
        return self.head

    def create(self, header, first):
        if self.head is None:
            self.head = header
            if first is not None:
                self.append(first)

    def save(self, slot, checkpoint):
        if self.head.slot < slot:
            self.head = self.head._replace(slot=slot, checkpoint=checkpoint)

    def shards(self):
        return []

    def append(self, record, after_time=None):
        before = self.log.get(record.slot - 1)
        if after_time is not None and (before is None or before.time != after_time):
            return False
        if record.slot in self.log or record.slot < self.fence[0]:
            return False
        self.log[record.slot] = as_record(encode(record))
        if any(group.sizes for group in record.groups):
            self.todo.add(record.slot)
        return True

    def _after(self, slot):
        return [self.log[at] for at in range(max(slot + 1, self.fence[0]), next(reversed(self.log)) + 1)]

    def time_of(self, revision):
        return next((one.time for one in self.log.values() if one.last >= revision), None)

    def newest(self, slot, time):
        last = self.log.get(slot + 1) or self.log[next(reversed(self.log))]
        return Newest(last.slot, last.time, self.now())

    def records(self, after, time=-1):
        found = [record for record in self._after(after - 1) if (record.slot, record.time) != (after, time)]
        return found[:20], len(found) >= 20

    def records_of(self, storage, after, until, reverse=False):
        found = [r for r in self.log.values() if after < r.last <= until and any(storage in g.sizes for g in r.groups)]
        return found[:: -1 if reverse else 1][:5], len(found) >= 5

    def record_at(self, time):
        return max([(one.slot, one.last, one.time) for one in self.log.values() if one.time <= time], default=None)

    def marks(self, after):
        return [(record.slot, record.slot not in self.todo) for record in self._after(after)]

    def mark(self, slots):
        self.todo -= set(slots)

    def write(self, pairs, history):
        for one in history:
            if one.until > self.sealed:
                self.replaced.setdefault((one.place, one.until), one)
        for pair in pairs:
            if pair.revision > max(self.fence[1], self.pairs[pair.place].revision if pair.place in self.pairs else -1):
                self.pairs[pair.place] = pair

    def rewrite(self, pairs):
        same = [one for old, one in pairs if one.place in self.pairs and self.pairs[one.place].state == old]
        self.pairs |= {one.place: one for one in same}
        return len(same)

    def rewrite_history(self, history):
        same = [one for old, one in history if self.replaced.get((one.place, one.until)) == one._replace(state=old)]
        self.replaced |= {(one.place, one.until): one for one in same}
        return len(same)

    def rewrite_record(self, record):
        is_same = record.slot in self.log and self.log[record.slot].edits == record.edits
        if is_same:
            self.log[record.slot] = as_record(encode(replace(record, edits=record.edits + 1)))
        return is_same

    def seal(self, revision):
        self.sealed = max(self.sealed, revision)
        self.fence = self.fence[0], max(self.fence[1], revision)

    def remove(self, pairs, history):
        for one in history:
            self.replaced.pop((one.place, one.until), None)
        for place, revision in pairs:
            if place in self.pairs and self.pairs[place].revision == revision:
                del self.pairs[place]

    def remove_cleared(self, cleared):
        for pair in [one for span, since in cleared for one in self._within(span) if one.revision < since]:
            del self.pairs[pair.place]

    def history_of(self, places, after):
        return sorted(one for at, one in self.replaced.items() if one.place in places and at > after)[:3]

    def count(self, spans, limit, since):
        found = [pair for span in spans for pair in self._within(span)]
        return min(limit, sum(since is None or (one.revision >= since and not one.is_removed) for one in found))

    def get(self, places):
        return {place: self.pairs[place].state for place in places if place in self.pairs}

    def _within(self, span, reverse=False):
        return [self.pairs[place] for place in sorted(self.pairs, reverse=reverse) if span[0] <= place < span[1]]

    def _converted(self, span, choice, reverse=False):
        found = self._within(span, reverse)
        if not any(layout.names for layout in choice.layouts):
            return found
        return [pair._replace(fields=choice.converted(pair.fields, pair.revision)) for pair in found]

    def _needed(self, span, choice, reverse=False):
        found = [pair for pair in self._converted(span, choice, reverse) if pair.revision >= choice.since]
        return [pair for pair in found if pair.revision > choice.revision or not passed(pair.fields, choice.tests)[1]]

    def scan(self, span, choice, limit, reverse):
        found = self._needed(span, choice, reverse)
        if not choice.needs_removals:
            found = [pair for pair in found if not pair.is_removed or pair.revision > choice.revision]
        del found[limit:]
        self.fetched += len(found)
        return {pair.place: pair.state for pair in found}, len(found) == limit

    def boundary(self, span, count, reverse):
        return next((pair.place for pair in self._within(span, reverse)[count:]), None)

    def _is_settled(self, pair, choice):
        return choice.since <= pair.revision <= choice.revision and pair.expires_at is None and not pair.is_removed

    def witness(self, span, choice, without):
        found = [
            pair
            for pair in self._converted(span, choice)
            if self._is_settled(pair, choice) and pair.place not in without
        ]
        return next((one.place for one in found if sum(passed(one.fields, choice.tests)) == len(choice.tests)), None)

    def totals(self, span, choice, by, summed, without):
        groups, others = {}, []
        for pair in [pair for pair in self._needed(span, choice) if pair.place not in without]:
            fields = pair.fields
            is_usual = self._is_settled(pair, choice) and passed(fields, choice.tests)[0] == len(choice.tests)
            if is_usual and all(name in fields for name in by) and all(type(fields.get(n)) is int for n in summed):
                groups.setdefault(tuple(fields[name] for name in by), []).append(pair)
            else:
                others.append(pair.place)
        sums = {key: {name: sum(one.fields[name] for one in some) for name in summed} for key, some in groups.items()}
        return Totals([(some[0].place, Summary(key, len(some), sums[key])) for key, some in groups.items()], others)

    def expiring(self, span, after, until, limit):
        found = [(one.expires_at, one.place) for one in self._within(span) if one.expires_at is not None]
        return sorted(one for one in found if after < one[0] <= until)[:limit]

    def unexpire(self, places, revision):
        for place in places:
            if place in self.pairs and self.pairs[place].revision <= revision:
                self.pairs[place] = self.pairs[place]._replace(expires_at=None, fields={})

    def earlier(self, places, revision):
        found = [one for one in self.replaced.values() if one.revision <= revision < one.until]
        return {one.place: one.state for one in found if one.place in places}

    def history(self, span, revision, after, limit):
        found = [one for one in self.replaced.values() if span[0] <= one.place < span[1] and one.revision <= revision]
        found = sorted(one for one in found if (one.place, one.until) > after)[:limit]
        sizes = accumulate([0, *[len(one.state) for one in found]])
        return [one for one, before in zip(found, sizes, strict=False) if before <= 2 << 20]

    def delete(self, slot, horizon, cleared):
        self.fence = max(self.fence[0], slot), max(self.fence[1], horizon)
        self.log = {at: record for at, record in self.log.items() if at >= slot}
        self.replaced = {key: one for key, one in self.replaced.items() if one.until > horizon}
        gone = [pair for pair in self.pairs.values() if pair.is_removed and pair.revision <= horizon]
        for pair in gone + [one for span, since in cleared for one in self._within(span) if one.revision < since]:
            self.pairs.pop(pair.place, None)
