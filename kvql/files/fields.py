"""Read the values of one column, or of a field inside it, from all the files of a source."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final

import msgspec

from kvql.files.pages import ABSENT
from kvql.files.reading import DataFile
from kvql.values.texts import GAP_MARKERS, NULL_MARKERS

MARKERS: Final = NULL_MARKERS | GAP_MARKERS | {""}
_decode_object: Final = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


def fragments_of(files: Sequence[DataFile], path: Sequence[str]) -> Iterator[list[bytes]]:
    """Yield the JSON texts of the values, piece by piece."""
    column, *inner = path
    for file in files:
        for piece in file.pieces if column in file.names else ():
            fragments: list[Any] = list(map(bytes, file.page(piece.part).fragments(column)))
            for name in inner:
                fragments = [bytes(_decode_object(one).get(name, ABSENT)) for one in fragments if one[:1] == b"{"]
            yield fragments


def strings_of(files: Sequence[DataFile], path: Sequence[str]) -> Iterator[str]:
    """Yield the distinct strings of each piece."""
    for fragments in fragments_of(files, path):
        yield from (msgspec.json.decode(one) for one in dict.fromkeys(fragments) if one[:1] == b'"')


def cells_of(files: Sequence[DataFile], path: Sequence[str]) -> Iterator[str]:
    """Yield the same strings without their padding, except for blank ones and markers of NULL."""
    return (cell for cell in map(str.strip, strings_of(files, path)) if cell not in MARKERS)


def words_of(files: Sequence[DataFile], path: Sequence[str]) -> set[str]:
    """Return the strings that don't consist of digits. This is fast if there are few of them."""
    found: set[bytes] = set()
    for fragments in fragments_of(files, path):
        found.update([one for one in fragments if not one[1:-1].isdigit()])
    return {msgspec.json.decode(one) for one in found if one[:1] == b'"'}
