"""Find out how far the log of a store in use has grown. Each record is read once."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from itertools import pairwise
from typing import Final

from kvql_server.engines.disk import record
from kvql_server.engines.disk.files import File
from kvql_server.engines.disk.manifest import Segment
from kvql_server.engines.disk.record import RECORD_HEADER_BYTES, SEGMENT_HEADER_BYTES, Record
from kvql_server.tools.store_copy.destinations import NoBackup, damaged_file
from kvql_server.tools.store_copy.live_source import Source, good_end

_WINDOW_BYTES: Final = 256 << 10


@dataclass(slots=True)
class LogEnd:
    """The valid records of a segment. They are on the disk."""

    offset: int = SEGMENT_HEADER_BYTES
    first_previous: int | None = None
    crc: int | None = None
    revision: int = 0
    """The revision of the last commit."""
    closed: int = 0
    reserved: int = 0

    def take(self, offset: int, read: Record) -> None:
        self.offset = offset
        if self.first_previous is None:
            self.first_previous = read.previous
        self.crc = read.crc
        if read.kind in record.COMMITS:
            self.revision = read.last
        elif read.kind == record.CLOSED:
            self.closed = read.revision
        elif read.kind == record.RESERVE:
            self.reserved = record.decode_reserve(read.payload)


def still_valid(source: Source, ends: dict[str, LogEnd]) -> dict[str, LogEnd]:
    """Return the known ends of those segments that the store still has, and that no repair has shortened."""
    return {name: end for name, end in ends.items() if name in source.opened and _ends_so(source.opened[name], end)}


def _ends_so(file: File, end: LogEnd) -> bool:
    return end.crc is None or file.read_at(4, end.offset - 4) == record.pack_crc(end.crc)


def advanced(source: Source, known: dict[str, LogEnd]) -> dict[str, LogEnd]:
    """Return the ends of all segments. Raises :class:`NoBackup` if the log is damaged."""
    segments = source.manifest.segments
    ends = {listed.file: _end(source, listed, known.get(listed.file)) for listed in reversed(segments)}
    filled = [listed.file for listed in segments if ends[listed.file].crc is not None]
    for one, other in pairwise(filled):
        if ends[one].crc != ends[other].first_previous:
            raise _gap(source.path(other), SEGMENT_HEADER_BYTES)
    return ends


def _end(source: Source, listed: Segment, known: LogEnd | None) -> LogEnd:
    file = source.opened[listed.file]
    end = LogEnd() if known is None else replace(known)
    if known is not None and _is_empty(file, end.offset):
        return known
    for offset, read in _records(file, end.offset):
        if end.crc not in (None, read.previous):
            raise _gap(source.path(listed.file), end.offset)
        end.take(offset, read)
    if known is None or end.offset == known.offset:
        good_end(source, listed, end.offset)  # it tells damage from an unfinished write, and syncs the file
    else:
        file.sync()
    return end


def _gap(path: str, offset: int) -> NoBackup:
    return damaged_file(path, f"is missing records before offset {offset}")


def _is_empty(file: File, offset: int) -> bool:
    return not any(file.read_at(RECORD_HEADER_BYTES, offset))


def _records(file: File, offset: int) -> Iterator[tuple[int, Record]]:
    """Yield the records from an offset on, each with its end. Unlike ``read_records``, this stops at the first zeros
    that it has read, so a busy writer cannot keep it going."""
    while True:
        data, at = file.read_at(_WINDOW_BYTES, offset), 0
        while (read := record.read_record(data, at)) is not None:
            at = read.end
            yield offset + at, read
        offset += at
        if at < len(data) - RECORD_HEADER_BYTES and not any(data[at : at + RECORD_HEADER_BYTES]):
            return
        if not at:  # the next record is larger than the window, or invalid
            large = next(record.read_records(file, offset), None)
            if large is None:
                return
            offset = large[0]
            yield large
