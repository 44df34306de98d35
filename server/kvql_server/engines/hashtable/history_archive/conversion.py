"""Read the history that layers had before format 11. The first save writes it to the archive.

These layers leave out most creations of pairs, because a pair in its first version shows the revision that created it.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterable, Iterator
from contextlib import closing
from functools import partial
from itertools import groupby
from operator import attrgetter, itemgetter
from typing import Final

import msgspec

from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.engines.definitions import DEFINITIONS
from kvql_server.engines.disk import manifest
from kvql_server.engines.disk.manifest import History
from kvql_server.engines.entries import Entry, Meta
from kvql_server.engines.hashtable.history_archive.draft import VOLUME_BYTES, Binder
from kvql_server.engines.hashtable.history_archive.volume import Volume
from kvql_server.engines.hashtable.lsm.sorting import Sorter
from kvql_server.engines.hashtable.lsm.stack import Stack, stored_pages
from kvql_server.engines.journal_records import LATER, Step
from kvql_server.system.temporary import Quota, TemporaryFile

_MEMORY_BYTES: Final = 200
"""The number of bytes that a step needs in memory, but not in a file."""
_DIGITS: Final = 16
_decode: Final = msgspec.json.Decoder(tuple[str, Meta | None]).decode


class OldHistory:
    """The history in the layers of a stack."""

    def __init__(self, stack: Stack) -> None:
        self.stack = stack
        self._in_memory: dict[str, tuple[History, dict[manifest.Volume, Volume]]] = {}

    def floors(self) -> dict[str, History]:
        """Return for each namespace where its history begins. That of the definitions begins after the layers."""
        found = {name: History(name) for name in self.stack.namespaces}
        for layer in self.stack.layers:
            for section in layer.directory.sections:
                if section.namespace in found:
                    found[section.namespace] = found[section.namespace].after(section.floor, section.floor_time)
        if (system := found.pop(SYSTEM_NAMESPACE, None)) is not None:
            found[DEFINITIONS] = History(DEFINITIONS, system.floor, system.floor_time)
        return found

    @property
    def bytes(self) -> int:
        """An estimate of the disk space that the archive needs for this history."""
        sections = (section for layer in self.stack.layers for section in layer.directory.sections)
        return sum(max(0, one.bytes - _MEMORY_BYTES * one.steps) for section in sections for one in section.history)

    def _recorded(self, history: History) -> Iterator[Step]:
        for layer in self.stack.layers:
            for section in layer.directory.sections:
                for block in section.history if section.namespace == history.namespace else ():
                    if block.last[0] > history.floor:
                        yield from (step for step in layer.steps(block) if step.revision > history.floor)

    def steps(self, history: History, ended: int = -1) -> Iterator[Step]:
        """Yield all steps after the floor in order. Up to the time ``ended``, yield only the last creation."""
        with closing(TemporaryFile(Quota(2**62))) as file:
            creations = _Creations(Sorter(file), history.floor, ended)
            for step in self._recorded(history):
                creations.note(step)
            for keys, entries in stored_pages(self.stack.parts(history.namespace)):
                creations.add(zip(keys, entries, strict=True))
            yield from heapq.merge(self._recorded(history), creations.steps(), key=attrgetter("revision"))

    def in_memory(self, namespace: str) -> tuple[History, dict[manifest.Volume, Volume]]:
        """Convert the history of a namespace without writing to the folder."""
        if namespace not in self._in_memory:
            history = self.floors().get(namespace, History(namespace))
            volumes = {
                listed: Volume(listed, None, "", partial(_part_of, data))
                for listed, data in Binder(0, VOLUME_BYTES).all(self.steps(history))
            }
            self._in_memory[namespace] = history.plus(volumes), volumes
        return self._in_memory[namespace]


def _part_of(data: bytes, offset: int, length: int) -> bytes:
    return data[offset : offset + length]


class _Creations:
    """Sorts the first states of pairs by their revisions, and leaves out those that have a step already."""

    def __init__(self, sorter: Sorter, floor: int, ended: int) -> None:
        self._sorter = sorter
        self._floor = floor
        self._ended = ended
        self._last_ended: Step | None = None

    def _sort(self, revision: int, key: str, meta: Meta | None) -> None:
        """Without a commit, note that the step exists."""
        self._sorter.add([f"{revision:0{_DIGITS}x}{msgspec.json.encode((key, meta)).decode()}"])

    def note(self, step: Step) -> None:
        if step.entry is not None:
            self._sort(step.revision, step.key, None)
        if step.previous is not None:
            self.add([(step.key, step.previous)])

    def add(self, pairs: Iterable[tuple[str, Entry]]) -> None:
        for key, entry in pairs:
            if entry.version != 1 or entry.revision <= self._floor:
                continue
            if entry.meta.time > self._ended:
                self._sort(entry.revision, key, entry.meta)
            else:
                self._floor = entry.revision
                self._last_ended = Step(entry.revision, entry.meta, key, LATER, None)

    def steps(self) -> Iterator[Step]:
        if self._last_ended is not None:
            yield self._last_ended
        rows = ((int(text[:_DIGITS], 16), *_decode(text[_DIGITS:])) for page in self._sorter.pages() for text in page)
        last = None
        for _, same in groupby(rows, key=itemgetter(0, 1)):
            (revision, key, meta), *others = same
            if meta is not None and not others:
                last = last if meta == last else meta  # a volume stores each object once
                yield Step(revision, last, key, LATER, None)
