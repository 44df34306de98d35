"""Change the list of a store's files (MANIFEST), and add files to its log."""

from __future__ import annotations

import os

import msgspec

from kvql_server.engines import base
from kvql_server.engines.disk import manifest, record
from kvql_server.engines.disk.files import Files, SparingFiles, write_all
from kvql_server.engines.disk.log import ALLOCATE_MIN, Segment
from kvql_server.engines.disk.manifest import Manifest
from kvql_server.engines.store_lock import Lock


class Folder:
    """The folder of an open store, and the list of its files (MANIFEST)."""

    def __init__(self, files: Files, path: str, found: Manifest, lock: Lock) -> None:
        self.lock = lock
        self.files = files
        self.path = path
        self.manifest = found

    def new_segment(self, changed: Manifest | None = None, *, reserves: bool = True) -> Segment:
        """Create an empty log file (segment) and add it to MANIFEST, or to a ``changed`` one. Both are on the disk when
        this returns. If ``reserves`` is false, no disk space is reserved for the first records."""
        # check that no other process has opened the store: it might create a log file with the same name
        self.lock.check()
        found = changed or self.manifest
        name = record.segment_name(found.next_number)
        path = os.path.join(self.path, name)
        header = record.SegmentHeader(found.epoch, bytes.fromhex(found.store), found.next_number)
        file = self.files.create(path)
        try:
            data = record.encode_segment_header(header)
            write_all(file, data, 0)
            segment = Segment(file, path, found.next_number, len(data))
            try:
                segment.reserve(ALLOCATE_MIN if reserves else 0)
            except base.StoreFull:
                if not isinstance(self.files, SparingFiles):  # the store needs the file to free space
                    raise
            file.sync()
            self.files.sync_folder(self.path)
            listed = manifest.Segment(name, found.next_number, found.epoch)
            self.write(
                msgspec.structs.replace(found, next_number=found.next_number + 1, segments=(*found.segments, listed))
            )
        except BaseException:
            file.close()
            raise
        return segment

    def write(self, new: Manifest) -> None:
        self.lock.check()
        manifest.write(self.files, self.path, new)
        old, self.manifest = self.manifest, new
        if new.history is not None and (new.revision, new.history) != (old.revision, old.history):
            manifest.write_spare(self.files, self.path, new)
