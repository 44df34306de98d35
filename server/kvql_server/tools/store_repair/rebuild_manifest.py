"""Make a new MANIFEST, the list of a store's files, if it is damaged or missing.

The other files contain all that is necessary. Each one begins with the id of the store and its own place in the order
of the files. Checksums and revisions show whether a file in between is missing. But nothing shows whether files with
newer commits were lost together with MANIFEST.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from typing import NamedTuple

from msgspec.structs import replace

from kvql_server.engines import base
from kvql_server.engines.definitions import journal_name
from kvql_server.engines.disk import manifest, record
from kvql_server.engines.disk.files import File, Reader
from kvql_server.engines.disk.manifest import Checkpoint, Manifest, Segment
from kvql_server.engines.hashtable import checkpoint_file
from kvql_server.engines.hashtable.lsm.file import Layer
from kvql_server.engines.hashtable.lsm.stack import Stack
from kvql_server.engines.hashtable.recovery import OURS
from kvql_server.tools.verify.check_history import HistoryCheck, without_files
from kvql_server.tools.verify.check_store import Examination, examine
from kvql_server.tools.verify.findings import Effect


class _Found(NamedTuple):
    """A file of the store, with the content of its header."""

    name: str
    store: str
    epoch: int
    position: int
    """The number of a log file, or the revision of a checkpoint. Files are sorted by it."""
    after: int | None = None
    """For a layer, the revision of the layer before it."""
    number: int = 0
    before: list[str] | None = None
    """For a layer, these fields of its directory."""


def rebuilt(
    files: Reader, folder: str, store: str | None = None, accepts: Callable[[Manifest], bool] | None = None
) -> Examination | None:
    """Make a new MANIFEST, the list of the store's files, from the files in ``folder``. Check the store with it, and
    return the result.

    Return None if this is not possible. ``store`` is the id of the store, if it is known. If the log is damaged, choose
    the files with which a repair loses the fewest commits. Only consider the lists that ``accepts`` returns true for.
    """
    names = [name for name in files.names(folder) if OURS.fullmatch(name) and not name.endswith((".tmp", ".kvh"))]
    described = [found for name in names if (found := _described(files, folder, name))]
    stores = {found.store for found in described}
    if store is None and len(stores) == 1:
        (store,) = stores
    if store is None or store not in stores:
        return None
    own = [found for found in described if found.store == store]
    segments = [found for found in own if found.name.startswith("log-")]
    points = sorted(
        (found for found in own if found not in segments), key=lambda found: (-found.position, -found.number)
    )
    fallback: Examination | None = None
    for candidate in filter(accepts, _candidates(files, folder, store, segments, points)):
        done = examine(files, folder, _with_history(files, folder, candidate))
        if done.effect in (None, Effect.CUT):
            return done
        if done.only_the_log and (fallback is None or done.revision > fallback.revision):
            fallback = done
    return fallback


def _with_history(files: Reader, folder: str, found: Manifest) -> Manifest:
    """Add the history that the spare copy of MANIFEST lists, as far as it is sound. If the copy does not fit the
    layers, all histories begin after these."""
    with suppress(base.Corrupted, OSError):
        spare = manifest.read(files, folder, manifest.SPARE)
        if spare.store == found.store:
            found = replace(found, history_us=spare.history_us)
        if (spare.store, spare.revision) == (found.store, found.revision) and found.layers:
            found = replace(found, history=spare.history)
            return without_files(found, [finding.file for finding in HistoryCheck(files, folder, found).findings])
    with suppress(base.Corrupted, OSError):
        stack = Stack.open(files, folder, found)
        if stack.number:
            names, time = sorted(map(journal_name, stack.namespaces)), stack.layers[-1].directory.time
            return replace(found, history=tuple(manifest.History(name, stack.revision, time) for name in names))
    return found


def _described(files: Reader, folder: str, name: str) -> _Found | None:
    """Read the header of a file. Return None if the header is damaged, or does not match the name of the file.

    Raise :class:`base.NewerFormat` if a newer release of KVQL has written the file.
    """
    path = os.path.join(folder, name)
    read = {"log": _segment, "checkpoint": _point, "layer": _layer}[name.partition("-")[0]]
    try:
        with closing(files.open(path)) as file:
            found = read(file, path)
    except base.NewerFormat:
        raise
    except (base.Corrupted, OSError):
        return None
    return found if found is not None and found.name == name else None


def _segment(file: File, path: str) -> _Found | None:
    header = record.decode_segment_header(file.read_at(record.SEGMENT_HEADER_BYTES, 0), path)
    if next(record.read_records(file, record.SEGMENT_HEADER_BYTES), None) is None:
        return None  # leave out a log file without records, because the store does not need it
    return _Found(record.segment_name(header.number), header.store.hex(), header.epoch, header.number)


def _point(file: File, path: str) -> _Found | None:
    header, _ = checkpoint_file.read_header(file, path)
    return _Found(checkpoint_file.checkpoint_name(header.revision), header.store.hex(), header.epoch, header.revision)


def _layer(file: File, path: str) -> _Found | None:
    layer = Layer(file, path)
    header, directory = layer.header, layer.directory
    return _Found(
        layer.name,
        header.store.hex(),
        header.epoch,
        directory.revision,
        directory.after,
        directory.number,
        directory.before,
    )


def _chain(points: list[_Found], last: _Found) -> tuple[manifest.Layer, ...] | None:
    """Return the layers that end with ``last``, or None if one is missing."""
    if not last.number:
        return _old_chain([one for one in points if not one.number], last)
    revisions = {one.name: one.position for one in points}
    if last.before is None or not revisions.keys() >= set(last.before):
        return None
    return tuple(manifest.Layer(name, revisions[name]) for name in (*last.before, last.name))


def _old_chain(points: list[_Found], last: _Found) -> tuple[manifest.Layer, ...] | None:
    """Layers of older formats do not name the others, so choose the fewest successive ones."""
    chain = [last]
    while after := chain[0].after:
        before = [one for one in points if one.position == after and one.after is not None and one.after < after]
        if not before:
            return None
        chain.insert(0, min(before, key=lambda one: one.after or 0))
    return tuple(manifest.Layer(one.name, one.position) for one in chain)


def _candidates(
    files: Reader, folder: str, store: str, segments: list[_Found], points: list[_Found]
) -> Iterator[Manifest]:
    """Yield every list of files that could be the lost MANIFEST. The first one has the newest checkpoint and all log
    files. The next ones leave out the oldest log files, one more each time, and then use an older checkpoint.

    Old log files may be unnecessary: the server removes them after it has written a checkpoint, and may have been
    interrupted before that.
    """
    segments = sorted(segments, key=lambda found: found.position)
    numbers = [int(match[1]) for name in files.names(folder) if (match := re.match(r"log-([0-9]{8})\.kvl", name))]
    epoch = max(found.epoch for found in (*segments, *points))
    for point in (*points, None):
        layers = () if point is None or point.after is None else _chain(points, point)
        if layers is None:
            continue
        for first in range(len(segments) + 1):
            if first == len(segments) and (point is None or segments):
                # do not propose a checkpoint without any log file, because the commits after the checkpoint would be
                # lost
                break
            yield Manifest(
                store=store,
                epoch=epoch,
                next_number=max(numbers, default=0) + 1,
                checkpoint=None if point is None or layers else Checkpoint(point.name, point.position),
                layers=layers,
                segments=tuple(Segment(found.name, found.position, found.epoch) for found in segments[first:]),
            )
