"""Check a whole checkpoint, which is a file with all pairs at one revision: its checksums, the order of the pairs, and
their values."""

from __future__ import annotations

import os
from contextlib import closing
from typing import Final

from kvql.language.names import counted
from kvql.values import Type
from kvql_server.engines import base
from kvql_server.engines.disk.files import Reader
from kvql_server.engines.hashtable import checkpoint_file
from kvql_server.engines.hashtable.checkpoint_columns import UNREADABLE, decode_states, numbers_of
from kvql_server.engines.hashtable.checkpoint_file import Block, Columns, Header
from kvql_server.engines.hashtable.store import Store
from kvql_server.tools.verify.check_values import why_no_entries, why_unordered
from kvql_server.tools.verify.findings import Effect, FileLine, Finding, refusal

_MARKS: Final = frozenset((int(Type.NULL), int(Type.DECIMAL), int(Type.JSON)))


class CheckpointCheck:
    """The result of checking a checkpoint, which is a file with all pairs at one revision. ``name`` is the name of the
    file.

    It contains only the first damaged place. The server cannot load a part of a checkpoint, so further places do not
    matter.
    """

    def __init__(self, files: Reader, folder: str, name: str) -> None:
        self.name = name
        self.header: Header | None = None
        self.size = 0
        self.blocks = 0
        self.pairs = 0
        self.steps = 0
        self.finding: Finding | None = None
        self._last: tuple[str, str] | None = None  # the namespace and key of the pair that was checked last
        try:
            self._read(files, os.path.join(folder, name))
        except (base.Corrupted, OSError) as e:
            self.finding = refusal(os.path.join(folder, name), e)

    def line(self) -> FileLine:
        revision = "" if self.header is None else f", revision {self.header.revision}"
        past = f", {counted(self.steps, 'history record')}" if self.steps else ""
        found = f"{counted(self.blocks, 'block')}, {counted(self.pairs, 'pair')}{past}{revision}"
        return FileLine(self.name, self.size, found)

    def _read(self, files: Reader, path: str) -> None:
        with closing(files.open(path)) as file:
            self.size = file.size()
            self.header, crc = checkpoint_file.read_header(file, path)
            for block in checkpoint_file.read_blocks(file, path, self.header, crc):
                self.blocks += 1
                if block.kind == checkpoint_file.PAIRS:
                    self._block(block, self.header.revision)
                    self.pairs += block.members
                elif block.kind == checkpoint_file.HISTORY:
                    self.steps += block.members
        # load the whole checkpoint too, because only this shows whether its parts fit together
        checkpoint_file.load(files, path, Store())

    def _block(self, block: Block, newest: int) -> None:
        """Check some pairs of a checkpoint for mistakes that the server does not notice when it loads the file."""
        try:
            columns = checkpoint_file.decode_block(block.payload)
            why = self._why_out_of_order(columns) or _why_wrong(columns, block.members, newest)
            self._last = (columns.namespace, columns.keys[-1]) if columns.keys else self._last
        except UNREADABLE as e:
            why = f"a block cannot be read ({e})"
        if why is not None and self.finding is None:
            self.finding = Finding(self.name, block.offset, why, Effect.UNSEEN)

    def _why_out_of_order(self, columns: Columns) -> str | None:
        namespace, key = self._last or (columns.namespace, None)
        if columns.namespace < namespace:
            return f"namespaces are out of order: {columns.namespace!r} comes after {namespace!r}"
        return why_unordered(key if columns.namespace == namespace else None, columns.keys)


def _why_wrong(columns: Columns, pairs: int, newest: int) -> str | None:
    """Return the reason why some pairs of a checkpoint are invalid although their checksum is right. Return None if
    they are valid."""
    if pairs != len(columns.keys):
        return f"a block should contain {pairs} pairs, but contains {len(columns.keys)}"
    if any(not 0 < revision <= newest for revision in numbers_of("q", columns.revisions)):
        return "a pair is newer than its checkpoint"
    if any(version < 1 for _, version, _, _ in columns.extras):
        return "a pair's version is less than 1"
    if not _MARKS.issuperset(columns.types):
        return "a value has an invalid type tag"
    return why_no_entries(decode_states(columns))
