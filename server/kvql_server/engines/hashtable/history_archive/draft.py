"""Write new history files (*volumes*). They count only when MANIFEST lists them."""

from __future__ import annotations

import errno
import os
from bisect import bisect_left
from collections.abc import Iterable, Iterator
from contextlib import closing, suppress
from itertools import accumulate, islice
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from kvql_server.engines import threads
from kvql_server.engines.disk import manifest
from kvql_server.engines.disk.files import Files, write_all
from kvql_server.engines.disk.log import FULL
from kvql_server.engines.hashtable.bulk_history_blocks import StepBlock
from kvql_server.engines.hashtable.history_archive import FLOOR_BYTES, MAGIC
from kvql_server.engines.hashtable.history_archive.encoding import BulkVolume, encode, sizes_of
from kvql_server.engines.hashtable.lsm.file import Damaged
from kvql_server.engines.journal_records import Step

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.history_archive.space import Space

VOLUME_BYTES = 3 << 20
SMALL_BYTES = 16 << 10
SHARED_BYTES: Final = 128 << 10
"""Volumes up to the first size share a file of the second, so that a save of many namespaces needs few syncs."""
_TAKEN_STEPS: Final = 1024


class Binder:
    """Takes steps in the order of their revisions, and makes volumes of about ``size`` bytes."""

    def __init__(self, now: int, size: int, scrubbed: int = 0) -> None:
        self._scrubbed = scrubbed
        self._now = now
        self._size = min(size, VOLUME_BYTES)
        self._steps: list[Step] = []
        self._sizes: list[int] = []
        self._bytes = 0

    def add(self, steps: Iterable[Step]) -> Iterator[tuple[manifest.Volume, bytes]]:
        """Yield the volumes that become full."""
        left, count = iter(steps), 1
        while some := list(islice(left, count)):
            threads.pace()
            sizes = sizes_of(some)
            self._steps += some
            self._sizes += sizes
            self._bytes += sum(sizes)
            count = min(2 * count, _TAKEN_STEPS, 1 + VOLUME_BYTES // max(sizes))
            while self._bytes >= self._size:
                yield self._take(bisect_left(list(accumulate(self._sizes)), self._size) + 1)

    def end(self) -> Iterator[tuple[manifest.Volume, bytes]]:
        if self._steps:
            yield self._take(len(self._steps))

    def all(self, steps: Iterable[Step]) -> Iterator[tuple[manifest.Volume, bytes]]:
        yield from self.add(steps)
        yield from self.end()

    def _take(self, count: int) -> tuple[manifest.Volume, bytes]:
        listed, data = encode(self._steps[:count], self._sizes[:count], self._now)
        del self._steps[:count], self._sizes[:count]
        self._bytes = sum(self._sizes)
        return replace(listed, scrubbed=self._scrubbed), data


class BulkBinder:
    """Takes the changes of one bulk commit in the order of their keys, and makes volumes."""

    def __init__(self, now: int, scrubbed: int) -> None:
        self._now = now
        self._scrubbed = scrubbed
        self._volume = BulkVolume()

    def add(self, blocks: Iterable[StepBlock]) -> Iterator[tuple[manifest.Volume, bytes]]:
        """Yield the volumes that become full."""
        for block in blocks:
            self._volume.add(block)
            if self._volume.size >= VOLUME_BYTES:
                yield self._take()

    def end(self) -> Iterator[tuple[manifest.Volume, bytes]]:
        if self._volume.size:
            yield self._take()

    def _take(self) -> tuple[manifest.Volume, bytes]:
        listed, data = self._volume.finish(self._now)
        self._volume = BulkVolume()
        return replace(listed, scrubbed=self._scrubbed), data


class Draft:
    """The new volumes for one change of MANIFEST. Close it after use."""

    def __init__(self, files: Files, folder: str, space: Space, *, may_lose: bool = True) -> None:
        """Unless it ``may_lose`` history, writing raises OSError on a full disk."""
        self.volumes: dict[str, list[manifest.Volume]] = {}
        """The volumes that are in files, by their namespace."""
        self.lost: dict[str, tuple[int, int]] = {}
        """For a namespace whose volumes had no room, the last revision in these and its time."""
        self.names: list[str] = []
        self.bytes = 0
        self._files = files
        self._folder = folder
        self._space = space
        self._may_lose = may_lose
        self._small: list[tuple[str, manifest.Volume, bytes]] = []
        self._is_finished = False
        if may_lose:
            space.drafts.append(self)

    def add(self, namespace: str, volumes: Iterable[tuple[manifest.Volume, bytes]]) -> None:
        for listed, data in volumes:
            self.bytes += len(data)
            if len(data) > SMALL_BYTES:
                self._write([(namespace, listed, data)])
                continue
            self._small.append((namespace, listed, data))
            if sum([one.length for _, one, _ in self._small]) >= SHARED_BYTES:
                self.flush()

    def flush(self) -> None:
        """Write the small volumes that wait for a file."""
        small, self._small = self._small, []
        self._write(small)

    def _is_lost(self, namespace: str, listed: manifest.Volume) -> bool:
        return namespace in self.lost and listed.last <= self.lost[namespace][0]

    def _write(self, volumes: list[tuple[str, manifest.Volume, bytes]]) -> None:
        name = f"history-{os.urandom(8).hex()}.kvh"
        is_floor = False
        while volumes := [one for one in volumes if not self._is_lost(*one[:2])]:
            content = b"".join([MAGIC, *(data for _, _, data in volumes)])
            try:
                self._write_file(name, content, self._space.allowed_for_floor() if is_floor else self._space.allowed())
                break
            except OSError as e:
                if e.errno not in FULL or not self._may_lose:
                    raise
            if self._space.give_way(len(content)):
                continue
            if not is_floor and len(content) <= FLOOR_BYTES:
                is_floor = True
                continue
            for namespace, listed, _ in volumes:
                self._space.report(namespace)
                self._lose(namespace, listed)
        offset = len(MAGIC)
        with self._space.lock:
            for namespace, listed, data in volumes:
                self.volumes.setdefault(namespace, []).append(replace(listed, file=name, offset=offset))
                offset += len(data)

    def _write_file(self, name: str, content: bytes, allowed: int) -> None:
        path = os.path.join(self._folder, name)
        if len(content) > allowed:
            raise OSError(errno.ENOSPC, "the history would leave too little disk space", path)
        self.names.append(name)
        try:
            with closing(self._files.create(path)) as file:
                write_all(file, content, 0)
                file.sync()
                if file.read_at(len(content), 0) != content:
                    raise Damaged(path, 0, "the data read back differs from the data written")
        except OSError:
            self._remove(self.names.pop())
            raise

    def _remove(self, name: str) -> None:
        with suppress(OSError):  # so does the next change of MANIFEST
            self._files.remove(os.path.join(self._folder, name))

    def _lose(self, namespace: str, listed: manifest.Volume) -> None:
        with self._space.lock:
            self.lost[namespace] = max(self.lost.get(namespace, (0, 0)), (listed.last, listed.last_time))
            self.volumes[namespace] = [one for one in self.volumes.get(namespace, ()) if one.last > listed.last]

    def give_up(self, file: str) -> None:
        for namespace, volumes in list(self.volumes.items()):
            for listed in volumes:
                if listed.file == file:
                    self._lose(namespace, listed)

    def finish(self) -> None:
        """Make all files durable. From now on, closing leaves them in the folder."""
        self.flush()
        if self.names:
            self._files.sync_folder(self._folder)
        self._is_finished = True

    def close(self) -> None:
        with self._space.lock:
            if self in self._space.drafts:
                self._space.drafts.remove(self)
        while self.names and not self._is_finished:
            self._remove(self.names.pop())
