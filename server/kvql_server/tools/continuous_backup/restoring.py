"""Write a point of a backup as a new store, and check every byte of it. Few pieces are in memory at a time."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from itertools import chain
from typing import Any, Final

from msgspec.structs import replace

from kvql_server.engines.disk import manifest, record
from kvql_server.engines.disk.file_snapshot import View
from kvql_server.engines.disk.files import File, write_all
from kvql_server.engines.disk.os_files import OsFiles, OsReader
from kvql_server.engines.hashtable.lsm.file import Pieces
from kvql_server.tools.continuous_backup import diverged_timelines, heartbeat
from kvql_server.tools.continuous_backup.choosing import Choice, Chooser, Moment
from kvql_server.tools.continuous_backup.errors import Away, Broken, Ended
from kvql_server.tools.continuous_backup.marker_files import Restored
from kvql_server.tools.continuous_backup.points import Piece, Point, Points, Whole, point_name
from kvql_server.tools.continuous_backup.restore_folder import Destination
from kvql_server.tools.continuous_backup.retention import leased
from kvql_server.tools.continuous_backup.rewinding import check_time, rewind
from kvql_server.tools.store_copy.destinations import NoBackup
from kvql_server.tools.store_copy.file_copy import copy_checkpoint
from kvql_server.tools.verify.check_store import Examination, examine

_CHOOSE_AGAIN: Final = 10
_SHOW_S: Final = 0.1


@dataclass(frozen=True, slots=True)
class Restoration:
    """Describes a restored store that was checked."""

    store: str
    revision: int
    size: int
    point: Point
    oldest: Point
    points: int
    warnings: list[str]
    examination: Examination
    sign: heartbeat.Sign
    sign_age_s: float
    """The writer's last sign of life, and its age when it was read."""


def restore(
    points: Points,
    to: str,
    moment: Moment,
    show: Callable[[str], None] = lambda progress: None,
    *,
    is_partial: bool = False,
    store: str | None = None,
) -> Restoration:
    """Raise :class:`NoBackup` if this fails; then nothing is left of the store."""
    try:
        with closing(Destination(to)) as destination:
            destination.begin()
            done = _restore(points, destination.folder, store, moment, show, is_partial=is_partial)
            destination.finish()
            return done
    except OSError as e:
        raise NoBackup(f"the restore to {to} failed, and its partial output was removed: {e.strerror or e}") from None


def _restore(
    points: Points, folder: str, store: str | None, moment: Moment, show: Callable[[str], None], *, is_partial: bool
) -> Restoration:
    show("looking for the restore point")
    began = time.time_ns() // 1000
    chooser, choice = _download(points, folder, store, moment, show)
    points = chooser.points
    point = choice.point
    newest = chooser.newest
    oldest = chooser.oldest
    sign = heartbeat.newest(points, newest)
    sign_age_s = max(0, time.time() - sign.time / 1_000_000)
    warnings = list(point.lacks)
    warnings += [f"{error}, but is not needed for this restore point" for error in chooser.damage.values()]
    if moment.time is not None:
        check_time(folder, moment.time, point)
    if choice.moment != Moment():
        warnings += rewind(folder, choice, oldest, show, is_partial=is_partial)
    done = examine(_Watched(show), folder)
    if done.effect is not None:
        raise Broken(f"the store in {points.url}/{point_name(point.number)} is damaged: {done.findings[0]}")
    if choice.moment == Moment() and done.revision < point.revision:
        raise Broken(f"the store in {points.url}/{point_name(point.number)} is damaged: its latest commits are missing")
    found = done.manifest
    assert found is not None
    if found.history is not None:
        manifest.write_spare(OsFiles(), folder, found)
    Restored(found.store, done.revision, began, point.backup, newest.store, newest.revision).write(folder)
    size = sum(line.size for line in done.lines())
    return Restoration(found.store, done.revision, size, point, oldest, len(chooser), warnings, done, sign, sign_age_s)


def _download(
    main: Points, folder: str, store: str | None, moment: Moment, show: Callable[[str], None]
) -> tuple[Chooser, Choice]:
    """Choose a point, protect it from retention, and write its files. Begin again if it has ended all the same."""
    for _ in range(_CHOOSE_AGAIN):
        try:
            chooser = diverged_timelines.select(main, store, moment)
        except Ended:
            continue
        points = chooser.points
        number = chooser.last_number
        try:
            choice = chooser.choose(moment, time.time_ns() // 1000)
            number = choice.point.number
            with leased(points, number):
                _Download(points, points.whole(points.point(number)), folder, show).run()
            return chooser, choice
        except Broken:
            if points.far.exists(point_name(number)):
                raise
        for name in os.listdir(folder):
            os.unlink(os.path.join(folder, name))
    raise Away(
        f"the restore points at {main.url} expired before they could be read; increase the backup's --keep period"
    )


class _Download:
    """Writes the files of a point into an empty folder."""

    def __init__(self, points: Points, whole: Whole, folder: str, show: Callable[[str], None]) -> None:
        self._folder = folder
        self._show = show
        self._files = OsFiles()
        self._contents = whole.files
        self._manifest = replace(whole.manifest, store=os.urandom(8).hex(), copied_at=whole.point.time)
        self._size = sum(piece.size for piece in chain(*self._contents.values()))
        self._done = 0
        found = whole.manifest
        self._history = sorted(found.history_files)
        names = [*(each.file for each in found.segments), *(each.file for each in found.layers), *self._history]
        if found.checkpoint is not None:
            names.append(found.checkpoint.file)
        self._arriving = points.contents([piece for name in names for piece in self._contents[name]])
        """The contents of all pieces, in the order in which ``run`` writes the files."""

    def run(self) -> None:
        found = self._manifest
        store = bytes.fromhex(found.store)
        for segment in found.segments:
            header = record.encode_segment_header(record.SegmentHeader(segment.epoch, store, segment.number))
            with self._written(segment.file, self._contents[segment.file], len(header)) as file:
                write_all(file, header, 0)
        for layer in found.layers:
            with self._written(layer.file, self._contents[layer.file]) as file:
                view: Any = View(file, file.size())
                write_all(file, Pieces(view, layer.file).header._replace(store=store).encode(), 0)
        for name in self._history:
            with self._written(name, self._contents[name]):
                pass
        if found.checkpoint is not None:
            name = found.checkpoint.file
            with self._written(f"{name}.tmp", self._contents[name]) as file:
                copy_checkpoint(self._files, file, name, self._path(name), found.store, lambda size: None)
            self._files.remove(self._path(f"{name}.tmp"))
        manifest.write(self._files, self._folder, found)

    def _path(self, name: str) -> str:
        return os.path.join(self._folder, name)

    @contextmanager
    def _written(self, name: str, pieces: tuple[Piece, ...], offset: int = 0) -> Iterator[File]:
        """Write pieces into a new file from an offset on. Sync it after the caller's changes."""
        with closing(self._files.create(self._path(name))) as file:
            for piece in pieces:
                write_all(file, next(self._arriving), offset)
                offset += piece.size
                self._done += piece.size
                self._show(f"copied {self._done:,} of {self._size:,} bytes")
            yield file
            file.sync()


class _Watched:
    """A ``Reader`` that shows which file is being checked."""

    def __init__(self, show: Callable[[str], None]) -> None:
        self._show = show
        self._reader = OsReader()
        self._due_s = 0.0

    def names(self, folder: str) -> list[str]:
        return self._reader.names(folder)

    def open(self, path: str) -> Any:
        return _WatchedFile(self._reader.open(path), lambda: self._tell(path))

    def _tell(self, path: str) -> None:
        if time.monotonic() >= self._due_s:
            self._due_s = time.monotonic() + _SHOW_S
            self._show(f"checking {os.path.basename(path)}")


class _WatchedFile:
    def __init__(self, file: File, on_read: Callable[[], None]) -> None:
        self.size = file.size
        self.close = file.close
        self._file = file
        self._on_read = on_read

    def read_at(self, length: int, offset: int) -> bytes:
        self._on_read()
        return self._file.read_at(length, offset)
