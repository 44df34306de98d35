"""Read the cells of an .xls sheet that python-calamine changes or leaves empty, from the file's records.

These are errors, and codes whose format adds leading zeros. The records are described in Microsoft's [MS-XLS], and the
compound file that contains them in [MS-CFB].
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path
from struct import iter_unpack, unpack, unpack_from
from typing import Final

from kvql.files.readers.blocks import SheetText
from kvql.files.readers.xlsx_cells import code_text

_FORMULA, _END, _SHEET, _NUMBERS, _STYLE = 0x06, 0x0A, 0x85, 0xBD, 0xE0
_FLOAT, _BOOLEAN_OR_ERROR, _NUMBER, _FORMAT, _BEGIN = 0x203, 0x205, 0x27E, 0x41E, 0x809
_ERRORS: Final = {0: "#NULL!", 7: "#DIV/0!", 15: "#VALUE!", 23: "#REF!", 29: "#NAME?", 36: "#NUM!", 42: "#N/A"}
_EXCEL_97: Final = b"\x00\x06"
_SMALL_SECTOR: Final = 64
_SMALL_STREAM: Final = 4096


def exact_cells(path: str, sheet: int) -> dict[int, dict[int, str]]:
    """Return the texts of such cells by line and column index. ``sheet`` counts from 0."""
    stream = _workbook_stream(Path(path).read_bytes())
    starts: list[int] = []
    codes: dict[int, str] = {}
    styles: list[int] = []
    for kind, data in _records(stream, 0):
        if kind == _SHEET:
            starts.append(unpack_from("<I", data)[0])
        elif kind == _STYLE:
            styles.append(unpack_from("<H", data, 2)[0])
        elif kind == _FORMAT and stream[4:6] == _EXCEL_97:
            codes[unpack_from("<H", data)[0]] = data[5:].decode("utf-16-le" if data[4] & 1 else "latin-1", "replace")
    padded = {style: codes[code] for style, code in enumerate(styles) if code_text(0, codes.get(code, ""))}
    cells: dict[int, dict[int, str]] = {}
    for kind, data in _records(stream, starts[sheet]):
        for column, text in _texts(kind, data, padded):
            line = unpack_from("<H", data)[0] + 1
            cells.setdefault(line, {})[column] = text
    return cells


def _texts(kind: int, data: bytes, padded: dict[int, str]) -> Iterator[tuple[int, str]]:
    """Yield the column and the text of each such cell in a record. ``padded`` has the formats of codes, by style."""
    column = int.from_bytes(data[2:4], "little")
    numbers: Sequence[tuple[int, float]] = ()
    if kind == _BOOLEAN_OR_ERROR and data[7]:
        yield column, SheetText(_ERRORS.get(data[6], "#ERROR!"))
    elif kind == _FORMULA and data[6] == 2 and data[12:14] == b"\xff\xff":
        yield column, SheetText(_ERRORS.get(data[8], "#ERROR!"))
    elif padded and kind in (_FLOAT, _FORMULA):
        numbers = [unpack_from("<Hd", data, 4)]
    elif padded and kind in (_NUMBER, _NUMBERS):
        packed = data[4:10] if kind == _NUMBER else data[4:-2]
        numbers = [(style, _unpacked(number)) for style, number in iter_unpack("<Hi", packed)]
    for at, (style, number) in enumerate(numbers, column):
        if style in padded and (text := code_text(number, padded[style])):
            yield at, text


def _unpacked(number: int) -> float:
    """Decode an RK number: 30 bits of an integer or a float, which may have been multiplied by 100."""
    as_float: float = unpack("<d", bytes(4) + (number & ~3).to_bytes(4, "little", signed=True))[0]
    value = number >> 2 if number & 2 else as_float
    return value / (100 if number & 1 else 1)


def _records(stream: bytes, at: int) -> Iterator[tuple[int, bytes]]:
    """Yield the records of the part that begins at an offset, without those of the charts inside it."""
    depth = 0
    while at + 4 <= len(stream):
        kind, size = unpack_from("<HH", stream, at)
        depth += (kind == _BEGIN) - (kind == _END)
        if depth <= 0:
            return
        if depth == 1:
            yield kind, stream[at + 4 : at + 4 + size]
        at += 4 + size


def _workbook_stream(file: bytes) -> bytes:
    """Return the records of a compound file, which is a small FAT file system."""
    size = 1 << unpack_from("<H", file, 30)[0]
    first_entry, first_small_link, first_index, index_count = unpack_from("<i8xi4xii", file, 48)
    sectors = [file[at : at + size] for at in range(size, len(file), size)]
    index = _integers(file[76:512])
    for _ in range(min(index_count, len(sectors))):
        *more, first_index = _integers(sectors[first_index])
        index += more
    links = _integers(b"".join([sectors[at] for at in index[: len(sectors)] if at >= 0]))
    folder = _chain(sectors, links, first_entry)
    entries = [unpack_from("<64s52xiI", folder, at) for at in range(0, len(folder) - 127, 128)]
    places = {name.decode("utf-16-le", "replace").partition("\0")[0].lower(): place for name, *place in entries}
    start, length = places.get("workbook") or places["book"]
    if length < _SMALL_STREAM:  # small streams share the sectors of the root entry
        shared = _chain(sectors, links, entries[0][1])
        links = _integers(_chain(sectors, links, first_small_link))
        sectors = [shared[at : at + _SMALL_SECTOR] for at in range(0, len(shared), _SMALL_SECTOR)]
    return _chain(sectors, links, start)[:length]


def _integers(data: bytes) -> list[int]:
    return list(unpack_from(f"<{len(data) // 4}i", data))


def _chain(sectors: Sequence[bytes], links: Sequence[int], at: int) -> bytes:
    parts: list[bytes] = []
    while 0 <= at < len(sectors) and len(parts) < len(sectors):  # the links of a damaged file may form a cycle
        parts.append(sectors[at])
        at = links[at]
    return b"".join(parts)
