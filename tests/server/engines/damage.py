"""Damage the files of a store in one position at a time, and check what opening it does.

The files are those that ``kill -9`` leaves. Opening must refuse the damaged store and name the file and the offset.
There is one exception: damage at the end of the log may look like a write that a crash interrupted. Then the end is cut
off with a warning. A store must never serve pairs that were not committed, and never lose commits before the damage.

A layer is checked when it is read. So its damage may fail a read instead of the opening, and ``verify`` must find it.
"""

from __future__ import annotations

import logging
import os
import random
import re
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import pairwise
from typing import Any, Final

import pytest
from kvql_server.engines import base
from kvql_server.engines.disk import manifest, record
from kvql_server.engines.disk.log import SyncMode
from kvql_server.system.clock import ManualClock
from kvql_server.tools.verify.check_store import examine

from tests.folders import Opener
from tests.hash_tables import abandon, step
from tests.server.engines.crash_states import SECTOR
from tests.server.engines.fake_disk import Disk
from tests.server.engines.history_model import expected, reported
from tests.server.engines.powerloss import Violation
from tests.server.engines.workload import CROWD, FOLDER, HISTORIES, Photo, States, Workload, picture, which

OFFSET: Final = re.compile(r"offset \d+|is too short|is not a log segment|has format \d+|MANIFEST|ends at")


@dataclass
class Counts:
    changed: int = 0
    refused: int = 0
    cut: int = 0
    failed_reads: int = 0
    """Damaged layers that were opened, and failed a read."""
    unread: int = 0
    """Damaged layers that gave the right answers, because no read needed the damaged piece."""
    harmless: int = 0
    """Changes without any effect, such as a missing line feed at the end of MANIFEST."""
    laid_over: int = 0
    """Folders that were refused because an older copy had been copied over them."""

    def __str__(self) -> str:
        return (
            f"{self.changed:,} damaged stores: {self.refused:,} refused, {self.cut:,} cut at the end, "
            f"{self.failed_reads:,} failed a read, {self.unread:,} found only by verify, "
            f"{self.harmless:,} harmless; {self.laid_over:,} older copies refused"
        )


def photos_of(open_folder: Opener, seed: int, mode: SyncMode = "always") -> list[Photo]:
    photos: list[Photo] = []
    Workload(open_folder, seed, mode, 40, photos.append).run()
    return photos


def stores(photos: list[Photo]) -> tuple[Store, Store]:
    """Return a store with several segments, and one whose last write contains many commits."""
    most = max(enumerate(photos), key=lambda n: (len(_segments_in_use(_named(n[1].disk))), n[0]))[1]
    return Store(most), Store(photos[-1])


class Store:
    """The files of a store after ``kill -9``, and the offsets at which the records of its last segment end."""

    def __init__(self, photo: Photo) -> None:
        self.files = _named(photo.disk)
        self.states: States = photo.states
        self.now = photo.now
        self.last_segment = max(_segments_in_use(self.files))
        self.bounds: list[tuple[int, int]] = []
        """For each record of the last segment: the offset of its end, and its last revision."""
        at = record.SEGMENT_HEADER_BYTES
        first = record.read_record(self.files[self.last_segment], at)
        assert first is not None
        self.before = first.revision - 1
        while (read := record.read_record(self.files[self.last_segment], at)) is not None:
            at = read.end
            self.bounds.append((at, read.last))
        self.newest = self.bounds[-1][1]

    @property
    def end(self) -> int:
        return self.bounds[-1][0]


def _files(disk: Disk) -> dict[str, bytes]:
    return {path: bytes(inode.data) for path, inode in disk.names_now.items()}


def _named(disk: Disk) -> dict[str, bytes]:
    """Return MANIFEST and the files that it names. The next opening removes all others."""
    files = _files(disk)
    path = os.path.join(FOLDER, manifest.NAME)
    if path not in files:
        return {}
    found = manifest.decode(files[path], path)
    names = [manifest.NAME, *(each.file for each in (*found.segments, *found.saved))]
    names += dict.fromkeys(volume.file for history in found.history or () for volume in history.volumes)
    return {os.path.join(FOLDER, name): files[os.path.join(FOLDER, name)] for name in names}


def _segments_in_use(files: dict[str, bytes]) -> list[str]:
    return [
        path
        for path, data in files.items()
        if path.endswith(".kvl") and record.read_record(data, record.SEGMENT_HEADER_BYTES) is not None
    ]


class Judge:
    def __init__(self, open_folder: Opener, store: Store) -> None:
        self.open_folder = open_folder
        self.store = store
        self.counts = Counts()

    def judge(self, path: str, data: bytes, first: int, what: str) -> None:
        """Open the store with ``data`` as the content of ``path``; raise :class:`Violation` if the result is wrong.

        ``first`` is the offset of the first changed byte, ``what`` describes the damage.
        """
        store = self.store
        if data == store.files[path]:
            return
        self.counts.changed += 1
        where = f"{what} at {first} of {os.path.basename(path)}"
        disk = Disk.holding({**store.files, path: data})
        try:
            engine = self.open_folder(FOLDER, files=disk, clock=ManualClock(store.now))
        except base.EngineError as e:
            # a segment that ends after a whole record looks complete; only the next segment shows that records are
            # missing
            named = os.path.basename(path) in str(e) or "missing" in str(e)
            if not named or not OFFSET.search(str(e)):
                raise Violation(f"{where}: refused without naming the file and offset: {e}") from e
            if _files(disk) != {**store.files, path: data}:
                raise Violation(f"{where}: a refusal changed the files") from e
            self.counts.refused += 1
            return
        if path.endswith((".kvt", ".kvh")):
            self._read(engine, disk, os.path.basename(path), where)
            return
        served = which(store.states, picture(engine), engine.status()["revision"])
        warned = bool(engine.warnings)
        abandon(engine)
        self._served(path, data, first, where, served, warned)

    def _read(self, engine: Any, disk: Disk, name: str, where: str) -> None:
        """Read all pairs and their history from a store with a damaged layer or volume."""
        store = self.store
        abandon(engine)
        if name not in [finding.file for finding in examine(disk, FOLDER).findings]:
            raise Violation(f"{where}: verify does not notice it")
        try:
            if picture(engine) != store.states[store.newest]:
                raise Violation(f"{where}: wrong pairs are served")
            for namespace in HISTORIES:
                if not self._has_history(engine, namespace):
                    raise Violation(f"{where}: a wrong history of {namespace} is served")
        except base.DamagedLayer as e:
            if f"{name} is damaged at offset" not in str(e):
                raise Violation(f"{where}: a read failed without naming the file and offset: {e}") from e
            self.counts.failed_reads += 1
        else:
            self.counts.unread += 1

    def _has_history(self, engine: Any, namespace: str) -> bool:
        """Return whether the history is right. It may begin at a TRUNCATE that has removed the damaged pairs."""
        states = self.store.states
        oldest, _ = step(engine.find_oldest(namespace))
        if any(name[0] == namespace and pair.revision < oldest for name, pair in states[oldest].items()):
            return False
        kept = {revision: state for revision, state in states.items() if revision >= oldest or not revision}
        return step(reported(engine, namespace)) == expected(kept, namespace, self.store.newest)

    def _served(self, path: str, data: bytes, first: int, where: str, served: int, warned: bool) -> None:
        store = self.store
        if served == store.newest:
            if path == store.last_segment and first >= store.end and warned:
                self.counts.cut += 1
                return
            if data != store.files[path].rstrip(b"\n"):
                raise Violation(f"{where}: not noticed")
            self.counts.harmless += 1
            return
        if path != store.last_segment:
            raise Violation(f"{where}: revision {served} of {store.newest} is served")
        before = max([revision for end, revision in store.bounds if end <= first], default=store.before)
        if served != before:
            raise Violation(f"{where}: revision {served} is served, {before} came before the damage")
        behind = [durable for at, durable in _whole_records(data, first) if at > first]
        if behind and (max(behind) > served or not self._lost_a_sector(data, first)):
            raise Violation(f"{where}: cut off at revision {served}, though what comes behind is whole")
        if not warned and first not in [record.SEGMENT_HEADER_BYTES, *(end for end, _ in store.bounds)]:
            raise Violation(f"{where}: the end was cut off without a warning")
        self.counts.cut += 1

    def _lost_a_sector(self, data: bytes, first: int) -> bool:
        """Return whether the damage emptied a whole sector of the log. A power loss can do that too."""
        before = self.store.files[self.store.last_segment]
        start = max([end for end, _ in self.store.bounds if end <= first], default=record.SEGMENT_HEADER_BYTES)
        sectors = [start, *range(start + -start % SECTOR, len(data), SECTOR)]
        return any(before[at:end].strip(b"\0") and not any(data[at:end]) for at, end in pairwise(sectors))

    def without(self, number: int) -> None:
        """Remove a record from the middle of the log."""
        data, ends = self.store.files[self.store.last_segment], [record.SEGMENT_HEADER_BYTES]
        ends += [end for end, _ in self.store.bounds]
        start, end = ends[number], ends[number + 1]
        self.judge(self.store.last_segment, data[:start] + data[end:], start, "a record is missing")

    def litter(self, path: str) -> None:
        """Append bytes that are not a record. A crash can leave such bytes only at the end of the log."""
        data = self.store.files[path].rstrip(b"\0")
        self.judge(path, data + b"KVQr, or so", len(data), "litter")

    # ── kinds of damage ───────────────────────────────────────────────────────────────────────────────────────────

    def flip(self, path: str, at: int, bit: int) -> None:
        data = bytearray(self.store.files[path])
        data[at] ^= 1 << bit
        self.judge(path, bytes(data), at, f"bit {bit} changed")

    def cut(self, path: str, at: int) -> None:
        self.judge(path, self.store.files[path][:at], at, "cut")

    def zero(self, path: str, at: int, length: int) -> None:
        data = bytearray(self.store.files[path])
        end = min(at + length, len(data))
        first = next((n for n in range(at, end) if data[n]), at)
        data[at:end] = bytes(end - at)
        self.judge(path, bytes(data), first, f"{length} zeros")


def _point(photo: Photo) -> manifest.Checkpoint | manifest.Layer | None:
    """Return the newest layer, or the checkpoint."""
    path = os.path.join(FOLDER, manifest.NAME)
    found = _named(photo.disk)
    saved = manifest.decode(found[path], path).saved if found else ()
    return saved[-1] if saved else None


def lay_over(open_folder: Opener, earlier: Photo, later: Photo) -> bool:
    """Copy earlier files of a store over its later ones, and return whether opening refuses the result.

    It may open only if nothing is lost that the later layers or checkpoint contain.
    """
    point = _point(later)
    files = {**_files(later.disk), **_named(earlier.disk)}
    disk = Disk.holding(files)
    try:
        engine = open_folder(FOLDER, files=disk, clock=ManualClock(later.now))
    except base.EngineError as e:
        if _files(disk) != files:
            raise Violation(f"a refusal changed the files: {e}") from e
        return True
    served = engine.status()["revision"]
    abandon(engine)
    if point is not None and served < point.revision:
        raise Violation(f"an older copy is served up to {served}, though {point.file} was there")
    return False


def _headers(store: Store) -> Iterator[tuple[str, int]]:
    """Yield the position of every byte of MANIFEST, and of the first and last 64 bytes of each other file."""
    for path, data in store.files.items():
        length = len(data.rstrip(b"\0"))
        whole = path.endswith(manifest.NAME) or length < 128
        yield from ((path, at) for at in (range(length) if whole else [*range(64), *range(length - 64, length)]))


def _whole_records(data: bytes, start: int) -> Iterator[tuple[int, int]]:
    """Yield the offset of each whole record from ``start`` on, and the revision up to which it calls the log
    durable."""
    at = data.find(record.RECORD_MAGIC, start)
    while at >= 0:
        read = record.read_record(data, at)
        if read is not None:
            yield at, read.durable
        at = data.find(record.RECORD_MAGIC, at + 1)


def harm(open_folder: Opener, seed: int, positions: int) -> Counts:
    """Damage the files of a workload in many ways; raise :class:`Violation` for the first wrong result.

    Changes and cuts every byte of the last three records, changes ``positions`` random bytes of all files, and then
    damages a write that contains many commits.
    """
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(logging.root.manager, "disable", logging.CRITICAL)
        rng = random.Random(seed)
        photos = photos_of(open_folder, seed)
        store, crowded = stores(photos)
        judge = Judge(open_folder, store)
        try:
            start = store.bounds[-4][0] if len(store.bounds) > 3 else record.SEGMENT_HEADER_BYTES
            for at in range(start, store.end):
                judge.flip(store.last_segment, at, rng.randrange(8))
                judge.cut(store.last_segment, at)
            for path in _segments_in_use(store.files):
                judge.cut(path, record.SEGMENT_HEADER_BYTES)
                judge.litter(path)
            for path, at in _headers(store):
                judge.flip(path, at, rng.randrange(8))
            for number in range(len(store.bounds) - 1):
                judge.without(number)
            for path, at in _positions(store, rng, positions):
                judge.flip(path, at, rng.randrange(8))
                if rng.random() < 0.2:
                    judge.cut(path, at)
                if rng.random() < 0.2:
                    judge.zero(path, at, rng.choice((1, 40, 512)))
            for path in [path for path in store.files if path.endswith(".kvh")]:
                for at in range(0, len(store.files[path]), 97):
                    judge.flip(path, at, at % 8)
            points = [_point(photo) for photo in photos]
            for later in range(1, len(photos)):
                # a new layer is where an older copy does most harm: the log after it is still empty
                for _ in range(20 if points[later] != points[later - 1] else positions // 2000):
                    judge.counts.laid_over += lay_over(open_folder, photos[rng.randrange(later)], photos[later])
            judge.store = crowded
            for at in rng.choices(range(crowded.bounds[-CROWD][0], crowded.end), k=positions // 4):
                judge.flip(crowded.last_segment, at, rng.randrange(8))
                if rng.random() < 0.2:
                    judge.zero(crowded.last_segment, at, rng.choice((1, 40, 512, 2000)))
        except Violation as e:
            raise Violation(f"{open_folder.__name__}, seed {seed}: {e}") from e
    return judge.counts


def _positions(store: Store, rng: random.Random, count: int) -> Iterator[tuple[str, int]]:
    used = {path: len(data.rstrip(b"\0")) for path, data in store.files.items() if path.endswith(("kvl", "kvc", "kvt"))}
    used |= {path: len(data) for path, data in store.files.items() if path.endswith("MANIFEST")}
    paths = [path for path, length in used.items() if length]
    for _ in range(count):
        path = rng.choice(paths)
        yield path, rng.randrange(used[path])
