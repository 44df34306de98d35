"""Take a restored store back to a revision or a time before its point.

If the commits since then are all in the log, the log is cut, and the store is exactly as it was. Otherwise the pairs
are computed from the history, as for ``backup --as-of``, and the history up to that revision is copied.

The second case, in which no restore point has the revision in its log, uses the next point and prints a warning.
"""

from __future__ import annotations

import asyncio
import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import closing, suppress

from msgspec.structs import replace

from kvql_server.engines.base import Corrupted
from kvql_server.engines.disk import manifest, record
from kvql_server.engines.disk.files import write_all
from kvql_server.engines.disk.manifest import History, Manifest
from kvql_server.engines.disk.os_files import OsFiles, OsReader
from kvql_server.engines.disk.record import SEGMENT_HEADER_BYTES, Record
from kvql_server.engines.hashtable import checkpoint_file
from kvql_server.engines.hashtable.history_archive import MAGIC
from kvql_server.engines.hashtable.history_archive.draft import VOLUME_BYTES, Binder
from kvql_server.engines.hashtable.history_archive.volume import Volume, read_bytes
from kvql_server.engines.hashtable.lsm.file import Layer
from kvql_server.system.clock import ManualClock, SystemClock
from kvql_server.system.os_calls import native
from kvql_server.tools.continuous_backup.choosing import Choice
from kvql_server.tools.continuous_backup.points import Point
from kvql_server.tools.store_copy.destinations import NoBackup
from kvql_server.tools.stored_pairs import Loaded


def rewind(folder: str, choice: Choice, oldest: Point, show: Callable[[str], None], *, is_partial: bool) -> list[str]:
    """Replace the store in a folder by its earlier state. Return warnings. Other files are written beside it."""
    found = manifest.read(OsReader(), folder)
    revision = choice.moment.revision
    if choice.moment.time is not None:
        revision = _revision_at(folder, found, choice.moment.time, choice)
    # the history needs no commit of the log either, and one of them may be a PURGE
    _cut_log(folder, found, max(revision or 0, found.revision))
    if revision and revision >= found.revision:
        return []
    try:
        return _compute(folder, found, choice, show, is_partial=is_partial)
    except NoBackup as e:
        raise _with_alternatives(e, choice, oldest) from None


def check_time(folder: str, time: int, point: Point) -> None:
    """Raise :class:`NoBackup` if the commit times of a downloaded point ran ahead of ``now()`` at this time."""
    # the check of the restored store reports any damage
    with suppress(Corrupted), closing(Loaded(OsReader(), folder, manifest.read(OsReader(), folder))) as loaded:
        # either the present or the time of the backup can show that the last commits were dated ahead
        for clock in (SystemClock(), ManualClock(point.until)):
            if time in (period := loaded.period_ahead(clock)):
                from kvql_server.tools.store_copy.point_in_time import wrong_clock  # imported late, as in ``_compute``

                raise wrong_clock(time, period)


def _with_alternatives(error: NoBackup, choice: Choice, oldest: Point) -> NoBackup:
    """Tell the user which restore points they can use instead."""
    from kvql_server.tools.store_copy.point_in_time import TooEarly, moment_text  # imported late, as in ``_compute``

    nearest = " or ".join(moment_text(one.revision, one.time) for one in (choice.before, choice.point) if one)
    if isinstance(error, TooEarly) and choice.point.number == oldest.number:
        return NoBackup(f"cannot restore to {moment_text(*choice.moment)}: the earliest restore point is {nearest}")
    return NoBackup(f"{error}. The nearest restore point is {nearest}")


# ── by the log ────────────────────────────────────────────────────────────────────────────────────────────────────


def _records(folder: str, found: Manifest) -> Iterator[tuple[int, int, Record]]:
    """Yield each record, after the index of its segment and the offset at which it begins."""
    for at, segment in enumerate(found.segments):
        with closing(OsReader().open(os.path.join(folder, segment.file))) as file:
            start = SEGMENT_HEADER_BYTES
            for end, read in record.read_records(file, start):
                yield at, start, read
                start = end


def _revision_at(folder: str, found: Manifest, time: int, choice: Choice) -> int | None:
    """Return the revision at a time, or None if only the history shows it."""
    commits = (read for _, _, read in _records(folder, found) if read.kind in record.COMMITS)
    revision = max((read.last for read in commits if read.time <= time), default=0)
    if revision >= found.revision:
        return revision
    before = choice.before
    was_saved = before is not None and before.store == choice.point.store and before.revision >= found.revision
    return found.revision if was_saved or _saved_at(folder, found) <= time else None


def _saved_at(folder: str, found: Manifest) -> int:
    path = os.path.join(folder, found.saved[-1].file)
    with closing(OsReader().open(path)) as file:
        if found.checkpoint is not None:
            return checkpoint_file.read_header(file, path)[0].time
        return Layer(file, path).directory.time


def _cut_log(folder: str, found: Manifest, revision: int) -> None:
    later = next((one for one in _records(folder, found) if one[2].last > revision), None)
    if later is None:
        return
    at, start, read = later
    files = OsFiles()
    with closing(files.open(os.path.join(folder, found.segments[at].file))) as file:
        file.truncate(start)
        write_all(file, _beginning(read, revision), start)
        file.sync()
    for segment in found.segments[at + 1 :]:
        files.remove(os.path.join(folder, segment.file))
    manifest.write(files, folder, replace(found, segments=found.segments[: at + 1]))


def _beginning(read: Record, revision: int) -> bytes:
    """Return records with the commits up to a revision of a record that may have several."""
    previous, frames = read.previous, []
    for one in record.members(read) if read.kind == record.GROUP else [read]:
        if one.revision > revision:
            break
        payload, size = one.payload, one.size
        if one.last > revision:
            run, count = record.decode_puts(one), revision - one.revision + 1
            [(payload, size)] = record.encode_puts(replace(run, keys=run.keys[:count], values=run.values[:count]))
        frame, previous = record.frame(
            one.kind, read.epoch, previous, one.revision, read.durable, one.time, payload, size
        )
        frames.append(frame)
    return b"".join(frames)


# ── by the history ────────────────────────────────────────────────────────────────────────────────────────────────


def _compute(
    folder: str, found: Manifest, choice: Choice, show: Callable[[str], None], *, is_partial: bool
) -> list[str]:
    from kvql_server.tools.store_copy import point_in_time  # it loads the engine, which other restores do not need

    later = f"{folder}-later"
    native.rename(folder, later)
    revision, empty = asyncio.run(point_in_time.write(later, folder, choice.moment, show, is_partial=is_partial))
    new = manifest.read(OsReader(), folder)
    old = {history.namespace: history for history in found.history or ()}
    histories = [
        _copied(later, folder, old[one.namespace], revision) if _reaches(old.get(one.namespace), revision) else one
        for one in new.history or ()
    ]
    manifest.write(OsFiles(), folder, replace(new, history=tuple(histories), copied_at=found.copied_at))
    shutil.rmtree(later)
    warnings = [
        f"there is no restore point for revision {revision}, so it was rebuilt from the history at revision "
        f"{found.revision}: data purged in between is missing, and user accounts reflect the later revision"
    ]
    if empty:
        warnings.append(f"these namespaces were left empty because their history is too short: {', '.join(empty)}")
    return warnings


def _reaches(history: History | None, revision: int) -> bool:
    return history is not None and history.floor < revision


def _copied(source: str, folder: str, history: History, revision: int) -> History:
    """Write the steps of a history up to a revision into another folder."""
    volumes = []
    for listed, data in _volumes_until(source, history, revision):
        name = f"history-{os.urandom(8).hex()}.kvh"
        manifest.write_whole(OsFiles(), os.path.join(folder, name), MAGIC + data)
        volumes.append(replace(listed, file=name, offset=len(MAGIC)))
    return replace(history, volumes=tuple(volumes)).tidied()


def _volumes_until(folder: str, history: History, revision: int) -> Iterator[tuple[manifest.Volume, bytes]]:
    for listed in history.between(history.floor, revision):
        if listed.last <= revision:
            yield listed, read_bytes(OsReader(), folder, listed, 0, listed.length)
            continue
        steps = Volume.open(OsReader(), folder, history, listed).between(history.floor, revision)
        for part, data in Binder(listed.written, VOLUME_BYTES, min(listed.scrubbed, revision)).all(steps):
            yield replace(part, pair_bytes=listed.pair_bytes), data
