"""Mend the header or the directory of a layer without losing any data.

A header only repeats what MANIFEST and the file's name say, so it can always be written again. A directory has no
copy, but its CRC-32 locates a single flipped bit: each position changes the checksum in a different way. A layer with
worse damage is left to ``placeholder_layers``.
"""

from __future__ import annotations

import os
from collections.abc import Collection
from contextlib import closing, suppress
from typing import Final, NamedTuple
from zlib import crc32

from kvql_server.engines.disk.files import Files, Reader, write_all
from kvql_server.engines.disk.held_files import HeldFile
from kvql_server.engines.disk.manifest import Manifest
from kvql_server.engines.hashtable.lsm.file import (
    FOOTER_BYTES,
    HEADER,
    HEADER_BYTES,
    PIECE,
    Damaged,
    Header,
    Layer,
    checksum,
)

_POLYNOMIAL: Final = 0xEDB88320
"""The generator of zlib's CRC-32, with its bits reversed."""


class Mended(NamedTuple):
    """A mended copy of a layer in memory, and the bytes that make the file equal to it, by their offsets."""

    layer: Layer
    patches: dict[int, bytes]


def mend(files: Reader, folder: str, found: Manifest, names: Collection[str]) -> dict[str, Mended]:
    """Return those of the layers that can be opened once they are mended. This changes no files."""
    mended = {}
    for name in sorted(names):
        with suppress(Damaged, OSError):
            mended[name] = _mended(files, os.path.join(folder, name), found)
    return mended


def write(files: Files, path: str, mended: Mended) -> None:
    """Correct a file in place. Only wrong bytes change, so an interruption can't make the damage worse."""
    with closing(files.open(path)) as file:
        for offset, data in mended.patches.items():
            write_all(file, data, offset)
        file.sync()


def _mended(files: Reader, path: str, found: Manifest) -> Mended:
    with closing(files.open(path)) as original:
        content = original.read_at(original.size(), 0)
    footer_at = len(content) - FOOTER_BYTES
    if footer_at <= HEADER_BYTES:
        raise Damaged(path, 0, "the file is too short")
    salt = int(path.removesuffix(".kvt").rpartition("-")[2], 16)
    footer = _piece(content, footer_at, len(content), salt)
    directory_at = int.from_bytes(footer[PIECE.size :], "little")
    if not HEADER_BYTES <= directory_at < footer_at - PIECE.size:
        raise Damaged(path, footer_at, "the directory cannot be found")
    directory = _piece(content, directory_at, footer_at, salt)
    parts = {0: _header(content, found, salt), directory_at: directory, footer_at: footer}
    patches = {offset: data for offset, data in parts.items() if not content.startswith(data, offset)}
    if not patches:
        raise Damaged(path, 0, "the damage is elsewhere")
    file = HeldFile()
    file.content += content
    for offset, data in patches.items():
        file.content[offset : offset + len(data)] = data
    return Mended(Layer(file, path), patches)


def _header(content: bytes, found: Manifest, salt: int) -> bytes:
    """Return the original header if at most one bit has flipped, and otherwise an equivalent one."""
    fields = content[: HEADER.size]
    stored = int.from_bytes(content[HEADER.size : HEADER_BYTES], "little")
    if (corrected := _corrected(fields, crc32(fields) ^ stored)) is None:
        return Header(found.epoch, bytes.fromhex(found.store), salt).encode()
    return corrected + crc32(corrected).to_bytes(4, "little")


def _piece(content: bytes, start: int, end: int, salt: int) -> bytes:
    """Return the piece between two offsets. It is corrected if one bit has flipped, and otherwise unchanged."""
    _, stored = PIECE.unpack_from(content, start)
    payload = content[start + PIECE.size : end]
    if (corrected := _corrected(payload, checksum(payload, salt, start) ^ stored)) is None:
        return content[start:end]
    return PIECE.pack(len(corrected), checksum(corrected, salt, start)) + corrected


def _corrected(data: bytes, syndrome: int) -> bytes | None:
    """Flip the bit that explains the ``syndrome``, the XOR of the computed and stored CRCs, or return None."""
    if syndrome.bit_count() <= 1:  # the data is intact, although the stored checksum may not be
        return data
    effect = 1
    for position in reversed(range(8 * len(data))):
        # each bit passes through one more step of the CRC than the bit after it
        effect = (effect >> 1) ^ (_POLYNOMIAL if effect & 1 else 0)
        if effect == syndrome:
            flipped = bytearray(data)
            flipped[position // 8] ^= 1 << position % 8
            return bytes(flipped)
    return None
