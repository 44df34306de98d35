"""Check that the heads and the members of a namespace agree, for ``kvql-server verify``."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from heapq import merge
from itertools import groupby
from operator import itemgetter
from typing import Any

from kvql_server.collections import layout
from kvql_server.collections.base import count_in
from kvql_server.collections.expiring import EVICTED
from kvql_server.collections.heads import STREAM, Head
from kvql_server.collections.layout import AFTER, SEPARATOR
from kvql_server.collections.sorted_sets import score_pair
from kvql_server.engines.base import Entry
from kvql_server.model.validation import is_head

Pairs = Iterable[tuple[str, Entry]]


def disagreements(pairs: Pairs, members: Pairs) -> Iterator[tuple[str, str]]:
    """Yield keys with reasons. Pass all pairs of both storages in the order of their keys, also the expired ones."""
    heads = ((key, entry) for key, entry in pairs if is_head(entry.value))
    times: dict[str, Any] = {}
    for key, group in groupby(merge(heads, members, key=itemgetter(0)), lambda pair: pair[0].partition(SEPARATOR)[0]):
        if not key:  # the schedules come first
            yield from _read_schedules(group, times)
        elif reason := _fault(key, group, times.get(key)):
            yield key, reason


def _read_schedules(pairs: Pairs, times: dict[str, Any]) -> Iterator[tuple[str, str]]:
    by_time: set[tuple[Any, Any]] = set()
    for name, entry in pairs:
        if name.startswith(layout.EXPIRY_BY_KEY):
            times[name.removeprefix(layout.EXPIRY_BY_KEY)] = entry.value
        else:
            by_time.add((entry.value, layout.expiry_in(name)))
    for key, _ in sorted(by_time.symmetric_difference(times.items())):
        yield key, "the collection and its members have different expiry times"


def _fault(key: str, pairs: Iterator[tuple[str, Entry]], time: int | None) -> str:
    name, entry = next(pairs)
    if name != key:
        return "the collection has members but no header" if time is None else ""
    # the two times differ after ``reset-time``
    if time != EVICTED and (time is None) != (entry.expires_at is None):
        return "the collection and its members have different expiry times"
    head = Head.of(entry.value)
    found = Head(head.kind)
    unpaired = 0
    fits = True
    for name, member in pairs:
        place = name[len(key) + 1 :]
        count_in(found, key, place, member.value)
        fits &= layout.KINDS.get(place[0]) == head.kind
        if place[0] in layout.ORDERED:
            fits &= head.low <= place < head.high + AFTER
        if place[0] == layout.ENTRY:
            fits &= layout.id_at(place) <= head.last_id
        elif place[0] == layout.RANKED:
            unpaired ^= hash(score_pair(place, member.value))
        elif place[0] == layout.SCORE:
            unpaired ^= hash((place, member.value))
    if found.size != head.size or not (head.size or head.kind == STREAM):
        return f"the collection's header records {head.size:,} members, but the actual count is {found.size:,}"
    return (
        "" if fits and not unpaired else "the collection's members are inconsistent with its header or with each other"
    )
