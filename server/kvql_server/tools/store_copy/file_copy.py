"""Copy the files of a store in small pieces, because a file may be larger than the memory."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing
from typing import Final

from kvql_server.engines.disk.files import File, Files, write_all
from kvql_server.engines.hashtable import checkpoint_file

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
                raise OSError("the file was truncated while it was being copied")
            write_all(copy, piece, at)
            at += len(piece)
        copy.sync()


def copy_checkpoint(files: Files, file: File, path: str, to: str, store: str, count: Callable[[int], None]) -> None:
    """Copy a checkpoint (a file with all pairs at one revision), and write the id of the new store into it. This
    changes all its checksums. The copy is compressed if it is in etcd."""
    header, crc = checkpoint_file.read_header(file, path)
    with closing(files.create(to)) as copy:
        writer = checkpoint_file.Writer(copy, header._replace(store=bytes.fromhex(store), compressed=files.compresses))
        copied = 0
        for block in checkpoint_file.read_blocks(file, path, header, crc):
            writer.add_payload(block.kind, block.payload, block.members)
            count(block.offset - copied)
            copied = block.offset
        writer.finish()
        count(file.size() - copied)
