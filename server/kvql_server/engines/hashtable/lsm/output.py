"""Write pairs to as many layers as their size needs.

The layers of one save or bulk commit are a *batch*. Its last layer describes the whole of it.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.engines.disk import manifest
from kvql_server.engines.disk.files import NewFiles
from kvql_server.engines.entries import Entry, Meta, Tombstone
from kvql_server.engines.hashtable.lsm.file import NO_PAIRS, Directory, Layer, Section, Stamp, namespace_of
from kvql_server.engines.hashtable.lsm.stack import BEFORE_ALL, Stack
from kvql_server.engines.hashtable.lsm.writer import UNLIMITED, SealedPart, Writer

if TYPE_CHECKING:
    from kvql_server.engines.row_layouts import Scrub

FILE_BYTES = 2 << 20
"""The size at which a layer ends. The hash table and the columns of its last part follow."""
FILE_BYTES_MAX: Final = 64 << 20
FILES: Final = 128
"""A large store gets larger layers, of this fraction of its size, because each one is an open file."""
SHARED: Final = 4
"""A layer with several namespaces ends at this fraction of ``FILE_BYTES``."""


def file_bytes(store_bytes: int) -> int:
    return max(FILE_BYTES, min(store_bytes // FILES, FILE_BYTES_MAX))


class Output:
    """New layers for the store of a stack. Call :meth:`abandon` unless MANIFEST may name them."""

    def __init__(
        self, files: NewFiles, folder: str, found: manifest.Manifest, stack: Stack, revision: int, time: int
    ) -> None:
        self.reserve: Callable[[int, int], None] | None = None
        """A function that takes the bytes on the disk and those that will follow. It raises OSError to refuse them."""
        self.limit = UNLIMITED
        """The number of bytes after which no more pairs are taken."""
        self.scrubs: dict[str, list[Scrub]] = {}
        """For some namespaces, the dropped columns to leave out."""
        self.layers: list[manifest.Layer] = []
        self._files = files
        self._folder = folder
        self._found = found
        self._store_bytes = stack.bytes
        after = stack.revision if revision > stack.revision else 0  # a merge copies pairs of any revision
        self._directory = Directory(after, revision, time, BEFORE_ALL, [], stack.number + 1)
        self._paths: list[str] = []
        self._stamps = stack.stamps
        self._writer: Writer | None = None
        self._sections: dict[str, Section] = {}
        self._namespaces: set[str] = set()
        self._ended_bytes = 0

    @property
    def written(self) -> int:
        return self._ended_bytes + (0 if self._writer is None else self._writer.offset)

    def expect(self, name: str, size: int) -> None:
        """Announce about so many bytes of a section. The catalog and large namespaces share no layer with others."""
        namespace = namespace_of(name)
        size = max(size, self.written - self._ended_bytes)
        is_apart = size >= FILE_BYTES // SHARED or namespace == SYSTEM_NAMESPACE or SYSTEM_NAMESPACE in self._namespaces
        if is_apart and namespace not in self._namespaces:
            self.end_file()

    def add_pairs(self, section: Section, keys: Sequence[str], entries: Sequence[Entry]) -> int:
        """Do the same as ``Writer.add_pairs``, but leave ``section`` unchanged. Only ``limit`` lets pairs remain."""
        name = section.namespace
        for scrub in self.scrubs.get(name, ()):
            entries = [_scrubbed(entry, scrub) for entry in entries]
        done = 0
        while done < len(keys) and self.written < self.limit:
            writer, own, ends_at = self._open_for(section)
            done += writer.add_pairs(own, keys[done:], entries[done:], ends_at)
            if writer.offset >= ends_at:
                self.end_part(section)
                self.end_file()
        return done

    def add_sealed(
        self, section: Section, part: SealedPart, blocks: Sequence[bytes | memoryview], revision: int, meta: Meta
    ) -> None:
        """Do the same as ``Writer.add_sealed``, for a bulk commit. It has neither ``scrubs`` nor a ``limit``."""
        self.expect(section.namespace, sum(map(len, blocks)))
        writer, own, ends_at = self._open_for(section)
        writer.add_sealed(own, part, blocks, revision, meta)
        if writer.offset >= ends_at:
            self.end_file()

    def is_large(self, section: Section) -> bool:
        """Return whether even the small parts of a section should get columns."""
        # a program that writes little must not import numpy for the columns
        has_numpy = "numpy" in sys.modules or self.written >= FILE_BYTES // SHARED // 2
        return has_numpy and section.totals.bytes >= FILE_BYTES

    def _open_for(self, section: Section) -> tuple[Writer, Section, int]:
        """Return the layer for the next pairs of a section, its own copy of the section, and where it should end."""
        name = section.namespace
        self.expect(name, section.totals.bytes // SHARED if section.is_whole else 0)
        writer = self._open()
        self._namespaces.add(namespace_of(name))
        own = self._sections.setdefault(name, Section(name, NO_PAIRS, False))
        return writer, own, min(self._file_bytes(), self.limit - self._ended_bytes)

    def _file_bytes(self) -> int:
        if len(self._namespaces) > 1:
            return FILE_BYTES // SHARED
        size = file_bytes(self._store_bytes + self._ended_bytes)
        return self.limit if self.limit < 2 * size else size  # a step of a merge should leave no small rest

    def end_part(self, section: Section) -> None:
        if self._writer is not None and section.namespace in self._sections:
            self._writer.is_large = self.is_large(section)
            self._writer.end_part(self._sections[section.namespace])

    def _open(self) -> Writer:
        if self._writer is None:
            found = self._found
            self._writer = Writer.create(self._files, self._folder, found.epoch, found.store, self._directory.revision)
            self._writer.reserve = self._reserve
            self._paths.append(self._writer.path)
        return self._writer

    def _reserve(self, size: int) -> None:
        if self.reserve is not None:
            self.reserve(self.written - size, size)

    def end_file(self) -> None:
        """Complete the present layer. Call :meth:`end_part` first."""
        if self._writer is not None:
            self._end(replace(self._directory, sections=list(self._sections.values())))

    def _end(self, directory: Directory) -> None:
        writer = self._open()
        names = self.scrubs.keys() & self._sections.keys()
        scrubbed = {name: max(scrub.revision for scrub in self.scrubs[name]) for name in sorted(names)}
        writer.finish(replace(directory, scrubbed=scrubbed))
        writer.file.close()
        self.layers.append(manifest.Layer(writer.name, directory.revision))
        self._ended_bytes += writer.offset
        self._writer, self._sections, self._namespaces = None, {}, set()

    @property
    def names(self) -> list[str]:
        return list(map(os.path.basename, self._paths))

    def move_onto(self, stack: Stack, stamp: Stamp) -> None:
        """Go on after a newer stack, and give the layers so far a stamp. Call :meth:`end_file` first."""
        self._stamps = stack.stamps | dict.fromkeys(self.names, stamp)
        self._directory = Directory(stack.revision, stamp.revision, stamp.meta.time, BEFORE_ALL, [], stack.number + 1)

    def opened(self, first: int = 0) -> list[Layer]:
        """Complete the present layer, and open those that were written, from the ``first`` on."""
        self.end_file()
        return [Layer(self._files.open(path), path) for path in self._paths[first:]]

    def finish(self, directory: Directory, earlier: Sequence[manifest.Layer]) -> tuple[manifest.Layer, ...]:
        """Write the last layer, and make all names durable. Return the layers for MANIFEST: ``earlier``, then these."""
        parts = {name: own.parts for name, own in self._sections.items()}
        sections = [replace(section, parts=parts.get(section.namespace, [])) for section in directory.sections]
        before = [one.file for one in (*earlier, *self.layers)]
        stamped: dict[Stamp, list[int]] = {}
        for at, name in enumerate(before):
            if name in self._stamps:
                stamped.setdefault(self._stamps[name], []).append(at)
        self._directory = replace(
            directory, sections=sections, number=self._directory.number, before=before, stamps=list(stamped.items())
        )
        self._end(self._directory)
        self._files.sync_folder(self._folder)
        return (*earlier, *self.layers)

    def abandon(self) -> None:
        if self._writer is not None:
            self._writer.file.close()
        for path in self._paths:
            with suppress(OSError):  # so does the next change of MANIFEST
                self._files.remove(path)


def _scrubbed(entry: Entry, scrub: Scrub) -> Entry:
    if type(entry) is Tombstone or entry.revision >= scrub.revision:
        return entry
    return replace(entry, value=scrub.strip(entry.value, entry.revision))
