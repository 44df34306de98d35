"""Read the fields of a table that is not loaded from the columns in its layers.

The first scan keeps nothing, so its memory hardly depends on the size of the table. Later scans keep the decoded
columns, as far as the frame has room for them.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from functools import reduce
from itertools import chain
from operator import ne, or_
from typing import Any, Final

import numpy as np

from kvql.values import Json
from kvql_server.engines.column_cache.frame import as_array
from kvql_server.engines.column_cache.growing import Array, Growing
from kvql_server.engines.column_cache.json_splitting import NO_PIECE, NUMBER, Lines, inside, mixed
from kvql_server.engines.column_cache.packed import Packed, texts_of
from kvql_server.engines.column_cache.segments import Segment
from kvql_server.engines.column_cache.stored_frame import StoredFrame
from kvql_server.engines.pair_columns import PairColumns
from kvql_server.engines.row_layouts import Conversion
from kvql_server.request.running_request import Work
from kvql_server.sql.vectors import decoding
from kvql_server.sql.vectors.base import Constant, Vector
from kvql_server.sql.vectors.concatenation import GrowingVector, leader, recoded
from kvql_server.sql.vectors.dictionary import Dictionary
from kvql_server.sql.vectors.documents import Documents, Objects, Path, Source, column_reader, is_converted, of_objects
from kvql_server.sql.vectors.kinds import Coded, Plain, numbers, spread, with_odd

STEP = 4096
"""The number of rows that are decoded without a pause on a server."""
DICTIONARY_BYTES = 24 << 20
"""If a column is not kept, its rows share a dictionary until it takes so much memory, or less if the cache is small."""
_DICTIONARY_MIN: Final = 4 << 20
FEW = 64
"""So many rows are read from their pairs, and so many different pieces are decoded again for each segment."""
_ROW_BYTES: Final = 12
"""The memory of a row in a column, without the dictionary."""
_FIRST_ROWS: Final = 16
_WORDS_MAX: Final = 4
_KNOWN_FEW: Final = 1024
_STEP_CHARACTERS: Final = 2048


class Stored(Source):
    """The pairs of a frame in layers."""

    reads_documents = False

    def __init__(self, frame: StoredFrame, conversion: Conversion | None) -> None:
        super().__init__()
        self._frame = frame
        self._conversion = conversion
        self._listed = Objects(frame.listed_entries, frame.listed_keys, conversion=conversion)
        self._passing: dict[Path, tuple[Dictionary, int]] = {}
        """For the paths without a column: the present dictionary, and the number of rows that have used it."""
        self._passed: Counter[Path] = Counter()
        self._wishes: list[Path] = []
        """The fields that the last statement is likely to read."""

    @classmethod
    def of_frame(cls, frame: StoredFrame, conversion: Conversion | None) -> Stored:
        """Return the source for a new scan."""
        if not isinstance(frame.columns, Stored) or frame.columns._conversion != conversion:
            frame.columns = Stored(frame, conversion)
        frame.scans += 1
        frame.cache.room = frame.room // 2
        frame.cache.forget_dropped()
        frame.columns.longest = frame.table.longest
        frame.columns.room = min(frame.table.bytes, frame.room // 2) if frame.scans > 1 else 0
        return frame.columns

    def __len__(self) -> int:
        return len(self._frame.keys)

    def step(self, work: Work) -> int:
        return STEP if work.yields else 32 * STEP

    def instead_of_column(self, path: Path, count: int, end: int) -> Dictionary | None:
        if path in self.columns:
            return super().instead_of_column(path, count, end)
        frame, (dictionary, rows) = self._frame, self._passing.get(path) or (Dictionary(), 0)
        self._passed[path] += count
        row_bytes = _ROW_BYTES + (dictionary.nbytes // rows if rows else frame.table.bytes // len(self))
        is_repeated = frame.scans > 1 or self._passed[path] > 2 * len(self)
        if is_repeated and frame.bytes + row_bytes * len(self) <= frame.room:
            self._passing.pop(path, None)
            return super().instead_of_column(path, self._passed.pop(path), end)
        if dictionary.nbytes > min(DICTIONARY_BYTES, max(_DICTIONARY_MIN, frame.in_layers.cache_max // 2)):
            dictionary, rows = Dictionary(), 0
        self._passing[path] = dictionary, rows + count
        return dictionary

    async def fetch(self, paths: Sequence[Path], rows: range | Array, work: Work, wishes: Sequence[Path] = ()) -> None:
        def read() -> None:
            for segment, own in self._frame.split(rows)[0]:
                if segment is None:
                    continue
                for path in paths:
                    if path == ("key",):
                        segment.keys()
                        continue
                    for stored, some in self._origins(segment, path, own)[0]:
                        if not isinstance(stored, str) and self._column(segment, stored, some) is None:
                            segment.fetch(some)

        await work.turn()
        self._wishes = [one[1:] for one in wishes if one[0] == "value"]
        if work.yields:
            await work.aside(read)

    async def listed(self, documents: Documents, work: Work) -> Vector:
        return await work.aside(_Listed, documents) if work.yields else documents

    def objects(self, head: str, rows: range | Array) -> list[Any]:
        return self._read(self._objects, head, rows, keeps=head in ("", "key"))

    def pairs(self, rows: range | Array) -> PairColumns | None:
        if self._conversion is not None:
            return super().pairs(rows)
        parts, back = self._frame.split(rows)
        found = []
        for segment, own in parts:
            if (pairs := self._listed.pairs(own) if segment is None else segment.pairs(own)) is None:
                return None
            found.append(pairs)
        joined = PairColumns.joined(found)
        return joined if back is None else joined.take(back.tolist())

    def _read(self, reader: Callable[..., Sequence[Any]], what: Any, rows: range | Array, *, keeps: bool) -> list[Any]:
        def read() -> tuple[list[Any], int]:
            parts, back = self._frame.split(rows)
            found = list(chain.from_iterable([reader(segment, what, own) for segment, own in parts]))
            return found if back is None else [*map(found.__getitem__, back.tolist())], 600 + len(rows) * self.longest

        if len(rows) > _FIRST_ROWS or not keeps:
            return read()[0]
        key = what, self._conversion, *as_array(rows).tolist()
        return list(self._frame.cache.get(key, read))  # each repeat asks for these again

    def _objects(self, segment: Segment | None, head: str, rows: Array) -> list[Any]:
        if segment is None:
            return self._listed.objects(head, rows)
        if head == "key":
            return b"\0".join(segment.keys()[rows].tolist()).decode().split("\0")
        self._frame.in_layers.read += len(rows) // 2
        entries = segment.entries(rows)
        if self._conversion is not None:
            entries = list(map(self._conversion.entry, entries))
        return column_reader(head)(entries) if head else entries

    def _is_converted(self, path: Path) -> bool:
        return self._conversion is not None and is_converted(path, self._conversion)

    def _origins(
        self, segment: Segment, path: Path, rows: Array
    ) -> tuple[list[tuple[Path | str, Array]], Array | None]:
        """Group rows by their layouts. Each group has its values at a stored path, or all its rows have them in one
        JSON text. If there are several groups, also return the new position of each row."""
        if self._conversion is None or len(path) == 1 or not self._is_converted(path):
            return [(path, rows)], None
        revisions = segment.numbers("revision")[rows]
        layouts = np.searchsorted(self._conversion.revisions, revisions, "right")
        groups: list[tuple[Path | str, Array]] = []
        for layout in np.flatnonzero(np.bincount(layouts)):
            has_layout = layouts == layout
            mapping = self._conversion.mapping(int(revisions[has_layout.argmax()]))
            name = mapping.stored_name(path[1])
            groups.append(((path[0], name, *path[2:]) if name else mapping.convert(Json("{}")).text, rows[has_layout]))
        return groups, layouts.argsort(kind="stable").argsort() if len(groups) > 1 else None

    def pieces(self, path: Path, rows: range | Array) -> Sequence[Any]:
        return self._read(self._pieces, path, rows, keeps=True)

    def first_pieces(self, path: Path, rows: range, step: int) -> Sequence[Any]:
        return self.pieces(path, rows[: max(1, _STEP_CHARACTERS * step // max(self.longest, 1))])

    def _pieces(self, segment: Segment | None, path: Path, rows: Array) -> Sequence[Any]:
        has_column = len(path) > 1 and path[0] == "value" and not self._is_converted(path)
        column = segment.column(path[1:]) if segment is not None and has_column else None
        if column is None or column.numbers is not None or not column.is_whole:
            return inside(texts_of(self._objects(segment, path[0], rows)), [path[1:]])[0]
        codes = rows if column.codes is None else column.codes[rows]
        pieces = column.pieces.split() if len(rows) > FEW else column.pieces
        return [NO_PIECE if (piece := pieces[code]) == b"~" else piece for code in codes.tolist()]

    def decoded(
        self, paths: Sequence[Path], rows: range | Array, dictionaries: Sequence[Dictionary], step: int
    ) -> list[tuple[Plain, Array]]:
        parts, back = self._frame.split(rows)
        if len(parts) == 1 and parts[0][0] is None:  # such as the pairs that have changed since the last query
            return self._listed.decoded(paths, parts[0][1], dictionaries, step)
        out: list[tuple[Plain, Array]] = []
        for path, dictionary in zip(paths, dictionaries, strict=True):
            found = [self._decoded(segment, path, own, dictionary) for segment, own in parts]
            out.append(_joined(found, back, dictionary))
        return out

    def _decoded(self, segment: Segment | None, path: Path, rows: Array, dictionary: Dictionary) -> tuple[Plain, Array]:
        if segment is None:
            return self._from_pairs(segment, path, rows, dictionary)
        groups, back = self._origins(segment, path, rows)
        found = []
        for stored, some in groups:
            if isinstance(stored, str):
                [(value, state)] = self.parsed([stored], [path], [dictionary])
                first = np.zeros(len(some), np.intp)
                found.append((value.take(first), state.take(first)))
            elif (column := self._column(segment, stored, some)) is not None:
                found.append(_unpacked(column, some, dictionary))
            else:
                found.append(self._from_pairs(segment, path, some, dictionary))
        return found[0] if len(found) == 1 else _joined(found, back, dictionary)

    def _from_pairs(
        self, segment: Segment | None, path: Path, rows: Array, dictionary: Dictionary
    ) -> tuple[Plain, Array]:
        if len(path) == 1:
            return of_objects(self._objects(segment, path[0], rows), dictionary)
        return decoding.parsed(self._pieces(segment, path, rows), dictionary, decoding.field_of)

    def _column(self, segment: Segment, path: Path, rows: Array) -> Packed | None:
        """Return the column of a path, or None if the pairs of these rows should be read."""
        column = segment.column(path[1:]) if path[0] == "value" else None
        if column is None and len(path) > 1 and path[0] == "value" and len(rows) > FEW:
            return segment.made(path[1:], self._wishes)
        return column

    @property
    def nbytes(self) -> int:
        return super().nbytes + sum([dictionary.nbytes for dictionary, _ in self._passing.values()])

    def shrink(self, bytes_max: int) -> Iterator[None]:
        if self.nbytes > bytes_max:
            self._passing = {}
        yield from super().shrink(bytes_max)


def _joined(parts: Sequence[tuple[Plain, Array]], back: Array | None, dictionary: Dictionary) -> tuple[Plain, Array]:
    """Return the values and states of several parts, at the positions ``back``."""
    states = np.concatenate([states for _, states in parts])
    joined = GrowingVector(len(states), leader([vector for vector, _ in parts]), dictionary)
    for vector, _ in parts:
        joined.add(vector)
    return (joined.vector(), states) if back is None else (joined.vector().take(back), states[back])


class _Listed(Vector):
    """Documents whose values were read."""

    __slots__ = ("_documents", "_values")

    def __init__(self, documents: Documents, values: list[Any] | None = None) -> None:
        self._documents, self._values = documents, documents.tolist() if values is None else values

    def __len__(self) -> int:
        return len(self._values)

    def take(self, rows: Any) -> Vector:
        return _Listed(
            self._documents.take(rows),
            self._values[rows] if type(rows) is slice else list(map(self._values.__getitem__, rows)),
        )

    def tolist(self) -> list[Any]:
        return list(self._values)

    @property
    def nbytes(self) -> int:
        return self._documents.nbytes


class _Known:
    """Most of the short pieces whose values a dictionary has. numpy finds them ten times as fast as Python.

    A piece has one slot, by its hash. If another piece has taken it, this one is decoded each time."""

    def __init__(self, width: int, bits: int) -> None:
        self._shift, self._slots = 64 - bits, np.zeros(1 << bits, np.int32)
        self._columns = [Growing(np.int32), Growing(np.uint8), *[Growing(np.int64) for _ in range(width)]]
        """The code, the state and the words of each piece, after a first one that no piece equals."""
        for column in self._columns:
            column.add([0])

    def find(self, pieces: Lines, used: Array, words: list[Array], dictionary: Dictionary) -> tuple[Array, Array]:
        """Return the codes and the states of some different pieces."""
        slots = (mixed(words).view(np.uint64) >> self._shift).view(np.int64)
        found = self._slots.take(slots).astype(np.intp)
        codes, states, *known = [column.array.take(found) for column in self._columns]
        new = np.flatnonzero(reduce(or_, map(ne, known, words)))
        if len(new):
            is_new = np.zeros(len(pieces), np.bool_)
            is_new[used.take(new)] = True
            values, states[new] = decoding.parsed(Lines(pieces.only(is_new)), dictionary, decoding.field_of)
            codes[new] = recoded(spread(values) if isinstance(values, Constant) else values, dictionary)
            free, size = new[found.take(new) == 0], self._columns[-1].size
            for column, own in zip(self._columns, (codes, states, *words), strict=True):
                column.size = size  # the last call may have been interrupted
                column.add(own.take(free))
            self._slots[slots.take(free)] = np.arange(size, size + len(free))
        return codes, states

    @property
    def nbytes(self) -> int:
        return self._slots.nbytes + sum([column.nbytes for column in self._columns])


def _unpacked(column: Packed, rows: Array, dictionary: Dictionary) -> tuple[Plain, Array]:
    """Return the values and the states of some rows. Each different piece is decoded once."""
    pieces, codes = column.pieces, rows if column.codes is None else column.codes.take(rows)
    is_used = np.zeros(len(pieces), np.bool_)
    is_used[codes] = is_used[0] = True
    if column.numbers is None and column.codes is not None and NUMBER not in pieces.classes:
        used = np.flatnonzero(is_used)
        if len(used) > FEW and (words := pieces.words(used, _WORDS_MAX)) is not None:
            size = len(words), 20 if len(pieces) > _KNOWN_FEW else 15
            found, states = dictionary.kept(size, lambda: _Known(*size)).find(pieces, used, words, dictionary)
            index = codes if len(used) == len(pieces) else (is_used.cumsum() - 1).take(codes)
            return Coded(found.astype(dictionary.kind).take(index), dictionary), states.take(index)
    if not is_used.all():
        pieces, codes = Lines(pieces.only(is_used)), (is_used.cumsum() - 1).take(codes)
    if column.numbers is None:
        values, states = decoding.parsed(pieces, dictionary, decoding.field_of)
        return values.take(codes), states.take(codes)
    digits, marks = (one.take(rows) for one in column.numbers)
    others = np.flatnonzero(codes)
    if not len(others):
        return numbers(digits, marks, None), np.zeros(len(rows), np.uint8)
    values, states = decoding.parsed([b"null", *pieces.split()[1:]], Dictionary(), decoding.field_of)
    vector = numbers(digits, marks, codes != 0)
    if not isinstance(values, Constant):
        vector = with_odd(vector, others, values.take(codes[others]).tolist())
    return vector, states.take(codes)
