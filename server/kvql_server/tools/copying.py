"""Copy the files of a store in small pieces, because a file may be larger than the memory."""

from __future__ import annotations

from contextlib import closing
from typing import Final

from kvql_server.engines.disk.files import File, Files, write_all

PIECE_BYTES: Final = 4 << 20


def copy_file(source: File, files: Files, to: str, end: int, header: bytes = b"") -> None:
    """Copy a file up to the offset ``end``, with ``header`` in place of its first bytes, and sync the copy. Call
    ``sync_folder`` later, so that its name is on the disk too."""
    with closing(files.create(to)) as copy:
        write_all(copy, header, 0)
        at = len(header)
        while at < end:
            piece = source.read_at(min(PIECE_BYTES, end - at), at)
            if not piece:
                raise OSError("the file became shorter while it was copied")
            write_all(copy, piece, at)
            at += len(piece)
        copy.sync()
