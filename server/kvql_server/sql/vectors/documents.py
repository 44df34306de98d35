"""Read fields of many documents as vectors, and keep these as columns for later statements.

A *source* has a document in each row: the pairs of a frame, the values of a dictionary, or the items of the arrays in
another source. It only grows, and so do its columns. A path names a column. Its first step is the name of a column of
pairs, such as ``value`` or ``key.version``, or is empty for the document itself. The other steps lead into JSON.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from bisect import bisect_right
from collections.abc import Callable, Hashable, Iterator, Sequence
from functools import cache
from itertools import accumulate, chain
from typing import TYPE_CHECKING, Any, Final, TypeAlias, cast

import numpy as np

from kvql.values import Json
from kvql_server.engines.column_cache.frame import Frame, as_array
from kvql_server.engines.column_cache.growing import Array, Growing
from kvql_server.engines.column_cache.json_splitting import NO_PIECE, inside, items_in
from kvql_server.engines.pair_columns import PairColumns
from kvql_server.engines.row_layouts import Conversion
from kvql_server.request.running_request import PIECE_ROWS, Work
from kvql_server.sql.expressions import runtime
from kvql_server.sql.expressions.execution import execute
from kvql_server.sql.expressions.library import arrays
from kvql_server.sql.expressions.scope import COLUMNS
from kvql_server.sql.vectors import decoding
from kvql_server.sql.vectors.base import Constant, Vector
from kvql_server.sql.vectors.concatenation import GrowingVector, leader, patched
from kvql_server.sql.vectors.decoding import ABSENT, LENGTH_MAX, NESTED
from kvql_server.sql.vectors.dictionary import NULL, Dictionary
from kvql_server.sql.vectors.kinds import RARE, Coded, Mask, Plain, nulls_of, pick, some, vector_of

if TYPE_CHECKING:
    from kvql_server.sql.vectors.by_rows import Different

Path: TypeAlias = tuple[Any, ...]
Read: TypeAlias = "tuple[Plain, Array | None]"
"""The values of a field, and their states, unless all are present."""
STEP: Final = 256
"""The number of rows that are decoded without a pause on a server. This takes about half a millisecond."""
_CHARACTERS: Final = 512
"""The length of a document for which ``STEP`` holds."""
SPARSE: Final = 8
"""A column is made once the rows that were asked for are one in so many of those that it lacks."""
_COMPUTED_MAX: Final = 16


class Column:
    __slots__ = ("_bytes", "debt", "dictionary", "has_states", "states", "values")

    def __init__(self, room: int, dictionary: Dictionary | None = None) -> None:
        self.dictionary = dictionary or Dictionary()
        self.values, self.states = GrowingVector(2 * room, dictionary=self.dictionary), Growing(np.uint8, 2 * room)
        self.has_states = False
        """Whether a row after the first one is not present."""
        self.debt = self._bytes = 0

    def add(self, values: Plain, states: Array) -> None:
        self.has_states |= bool(self.states.size and states.any())
        self.values.add(values)
        self.states.add(states)
        self._bytes = self.values.nbytes + self.states.nbytes  # each scan asks for those of all columns

    @property
    def nbytes(self) -> int:
        return self._bytes + self.dictionary.nbytes


class Source(ABC):
    null_row = 0
    """A row without a document."""
    longest = 1 << 30
    """The length of the longest document."""
    room = 0
    """The memory up to which the source keeps the results of functions."""
    reads_documents = True
    """Whether a field is read from its document, so that it is faster to read several at once."""

    def __init__(self) -> None:
        self.columns: dict[Hashable, Column | Different] = {}
        """The columns by their paths, and the results of functions. The least recently used one is first."""
        self.arrays: dict[Path, Items] = {}
        self._unused: list[Column | Different] = []
        """Forgotten results. To free a million texts at once would block other requests, so ``shrink`` does it."""

    @abstractmethod
    def __len__(self) -> int: ...

    @abstractmethod
    def objects(self, head: str, rows: range | Array) -> list[Any]:
        """Return the values of a path with one step."""

    def pairs(self, rows: range | Array) -> PairColumns | None:
        """Return the rows of a frame, or None if one is a write of the transaction. Any thread may call this."""
        return PairColumns.of_committed(self.objects("key", rows), self.objects("", rows))

    def texts(self, head: str, rows: range | Array) -> Sequence[Any]:
        """Return the pieces of the JSON values of a path with one step."""
        values = self.objects(head, rows)
        try:
            return [value.text for value in values]
        except AttributeError:
            return [value.text if type(value) is Json else "~" for value in values]

    def value_of(self, path: Path) -> Callable[[Any], Any] | None:
        """Return the function that reads the pieces of a path, or None if it has ``objects`` instead."""
        return decoding.field_of if len(path) > 1 else None

    def pieces(self, path: Path, rows: range | Array) -> Sequence[Any]:
        return inside(self.texts(path[0], rows), [path[1:]])[0]

    def first_pieces(self, path: Path, rows: range, step: int) -> Sequence[Any]:
        """Return the pieces of as many of the first rows as take no long time."""
        return inside(self.fitting(self.texts(path[0], rows), step), [path[1:]])[0]

    def step(self, work: Work) -> int:
        """Return the number of rows that are decoded at a time."""
        return STEP if work.yields else 16 * STEP

    async def fetch(self, paths: Sequence[Path], rows: range | Array, work: Work, wishes: Sequence[Path] = ()) -> None:
        """Prepare to decode some rows. A source in files reads them now. ``wishes`` may be needed later."""
        await work.turn()

    async def listed(self, documents: Documents, work: Work) -> Vector:
        """Return values that no vector has in the form from which ``tolist`` makes them without waiting."""
        return documents

    def instead_of_column(self, path: Path, count: int, end: int) -> Dictionary | None:
        """Return None if ``count`` rows before the row ``end`` should be read from a column. Otherwise return the
        dictionary for decoding only these."""
        column = self.column(path)
        column.debt += count
        return column.dictionary if column.debt * SPARSE < end - column.states.size else None

    def column(self, path: Path) -> Column:
        column = self.columns[path] = self.columns.pop(path) if path in self.columns else Column(len(self))
        return cast("Column", column)

    def fitting(self, texts: Sequence[Any], step: int) -> Sequence[Any]:
        """Return as many of the first texts as can be decoded without a pause."""
        most = 4 * step * _CHARACTERS
        if len(texts) * self.longest <= most or sum(map(len, texts)) <= most:
            return texts
        return texts[: max(1, bisect_right(list(accumulate(map(len, texts))), most))]

    def decoded(
        self, paths: Sequence[Path], rows: range | Array, dictionaries: Sequence[Dictionary], step: int
    ) -> list[tuple[Plain, Array]]:
        """Return the values and states of paths in as many of the first rows as take no long time. All paths must have
        pieces, unless there is just one."""
        if self.value_of(paths[0]) is None:
            return [of_objects(self.objects(paths[0][0], rows), dictionaries[0])]
        return self.parsed(self.fitting(self.texts(paths[0][0], rows), step), paths, dictionaries)

    def parsed(
        self, texts: Sequence[Any], paths: Sequence[Path], dictionaries: Sequence[Dictionary]
    ) -> list[tuple[Plain, Array]]:
        each = zip(inside(texts, [path[1:] for path in paths]), dictionaries, paths, strict=True)
        return [decoding.parsed(pieces, own, self.value_of(path) or decoding.field_of) for pieces, own, path in each]

    async def extend(self, path: Path, size: int, wishes: Sequence[Path], work: Work) -> Column:
        """Return a column with at least ``size`` rows. Extend the columns in ``wishes`` too where they end in the same
        row, because then each document is read only once."""
        column = self.column(path)
        has_pieces = self.value_of(path) is not None
        wished = [one for one in wishes if has_pieces and one != path and one[0] == path[0] and self.value_of(one)]
        others = {one: self.column(one) for one in wished if self.reads_documents}
        while (start := column.states.size) < size:
            step = self.step(work)
            due = {path: column} | {one: other for one, other in others.items() if other.states.size == start}
            rows = range(start, min(len(self), start + (step // (1 + len(due) // 4) if start else 1)))
            await self.fetch(list(due), rows, work, wishes)
            if all(one.states.size == start for one in due.values()):  # another statement may have been faster
                found = self.decoded(list(due), rows, [one.dictionary for one in due.values()], step)
                for one, both in zip(due.values(), found, strict=True):
                    one.add(*both)
        return column

    def keep(self, key: Hashable, results: Different) -> None:
        """Keep results, and forget the oldest ones if there is no room for all."""
        self.columns[key] = results
        sizes = {name: one.nbytes for name, one in self.columns.items() if not isinstance(one, Column)}
        while len(sizes) > _COMPUTED_MAX or sum(sizes.values()) > self.room:
            del sizes[oldest := next(iter(sizes))]
            self._unused = [*self._unused[-1:], self.columns.pop(oldest)]

    @property
    def nbytes(self) -> int:
        return sum([one.nbytes for one in self.columns.values()] + [one.nbytes for one in self.arrays.values()])

    def shrink(self, bytes_max: int) -> Iterator[None]:
        """Free columns until they take at most ``bytes_max``. Call this only if no statement uses them."""
        in_use = set(map(id, self.columns.values()))  # the statement that made them may have kept them again
        freed, self._unused = [one for one in self._unused if id(one) not in in_use], []
        while self.nbytes > bytes_max and (self.arrays or self.columns):
            if self.columns:
                freed.append(self.columns.pop(next(iter(self.columns))))
            else:
                freed += self.arrays.pop(next(iter(self.arrays))).columns.values()
        for column in freed:
            yield from column.dictionary.free()


def of_objects(values: list[Any], dictionary: Dictionary) -> tuple[Plain, Array]:
    kinds, states = set(map(type, values)), np.zeros(len(values), np.uint8)
    if kinds == {Json}:
        return Constant(None, len(values)), states + NESTED
    if Json in kinds or bytes in kinds or (str in kinds and (len(kinds) > 1 or max(map(len, values)) > LENGTH_MAX)):
        is_nested = [type(v) is Json or (type(v) in (str, bytes) and len(v) > LENGTH_MAX) for v in values]
        states[is_nested] = NESTED
        values = [None if nested else value for value, nested in zip(values, is_nested, strict=True)]
    return vector_of(values, dictionary), states


def _picked(values: list[Any], rows: range | Array) -> list[Any]:
    return values[rows.start : rows.stop] if isinstance(rows, range) else list(map(values.__getitem__, rows.tolist()))


@cache
def column_reader(name: str) -> Callable[[list[Any]], list[Any]]:
    source = f"def read(entries):\n return [None if e is None else {COLUMNS[name][0].format('e')} for e in entries]\n"
    return cast("Callable[[list[Any]], list[Any]]", execute(source, dict(runtime.NAMES))["read"])


class Objects(Source):
    """The items of a list: entries of pairs, or values."""

    def __init__(
        self, objects: list[Any], keys: list[Any] | None = None, null_row: int = 0, conversion: Conversion | None = None
    ) -> None:
        super().__init__()
        self._conversion = conversion
        self._objects, self._keys, self.null_row = objects, keys or [], null_row

    @classmethod
    def of_frame(cls, frame: Frame, conversion: Conversion | None) -> Objects:
        if not isinstance(frame.columns, Objects) or frame.columns._conversion != conversion:
            frame.columns = Objects(frame.entries, frame.keys, conversion=conversion)
        frame.columns.longest, frame.columns.room = frame.table.longest, frame.table.bytes
        return frame.columns

    @classmethod
    def of_dictionary(cls, dictionary: Dictionary) -> Objects:
        return dictionary.kept("documents", lambda: Objects(dictionary.values, null_row=NULL))

    def __len__(self) -> int:
        return len(self._objects)

    def objects(self, head: str, rows: range | Array) -> list[Any]:
        found = _picked(self._keys if head == "key" else self._objects, rows)
        if self._conversion is not None and head != "key":
            found = list(map(self._conversion.entry, found))
        if head in ("", "key"):
            return found
        return column_reader(head)([None if type(one) is bool else one for one in found] if self.null_row else found)

    def decoded(
        self, paths: Sequence[Path], rows: range | Array, dictionaries: Sequence[Dictionary], step: int
    ) -> list[tuple[Plain, Array]]:
        if self._conversion is None or any(is_converted(path, self._conversion) for path in paths):
            return super().decoded(paths, rows, dictionaries, step)
        return Objects(self._objects, self._keys).decoded(paths, rows, dictionaries, step)


def is_converted(path: Path, conversion: Conversion) -> bool:
    """Return whether a path can have other values in the stored rows of a table than in the converted ones."""
    return path[0] != "key" and (len(path) == 1 or bool(conversion.affecting(path[1:2])))


def _item_of(piece: Any) -> Any:
    return arrays.value_of(bytes(piece).decode())


class Items(Source):
    """The items of the arrays that a source has at a path. Those of its row ``r`` are the rows from ``starts[r]`` up to
    ``starts[r + 1]``."""

    def __init__(self, parent: Source, path: Path) -> None:
        super().__init__()
        self._parent, self._path = parent, path
        self.starts = Growing(np.int64, 2 * len(parent))
        self.starts.add([1])
        self.is_other = Growing(np.bool_, 2 * len(parent))
        """For each row of the parent: whether it has a value that is no array."""
        self.debt = 0

    def __len__(self) -> int:
        return int(self.starts.array[-1])

    async def cover(self, size: int, wishes: Sequence[Path], work: Work) -> None:
        """Find the items of the first ``size`` rows of the parent, and extend the columns in ``wishes``."""
        parent, step = self._parent, 1 + STEP // 4 if work.yields else 8 * STEP
        columns = {path: await self.extend(path, 1, (), work) for path in wishes}
        while (start := self.is_other.size) < size:
            wanted = range(start, min(len(parent), start + step))
            await parent.fetch([self._path], wanted, work)
            if self.is_other.size > start:  # another statement was faster
                continue
            pieces = parent.first_pieces(self._path, wanted, step)
            lists = items_in(pieces)
            counts = np.fromiter(map(len, lists), np.int64, len(lists))
            is_other, rows = np.zeros(len(lists), np.bool_), np.flatnonzero(counts == 0)
            if len(self._path) > 1:
                is_other[rows] = [bytes(pieces[row])[0] not in b"[n~" for row in rows.tolist()]
            else:
                values = parent.objects(self._path[0], rows + start)
                is_other[rows] = [value is not None and not arrays.is_array(value) for value in values]
            due = {path: column for path, column in columns.items() if column.states.size == len(self)}
            if due and (flat := list(chain.from_iterable(lists))):
                found = self.parsed(flat, list(due), [one.dictionary for one in due.values()])
                for column, both in zip(due.values(), found, strict=True):
                    column.add(*both)
            self.starts.add(len(self) + counts.cumsum())
            self.is_other.add(is_other)

    def texts(self, head: str, rows: range | Array) -> Sequence[Any]:
        numbers, starts = as_array(rows), self.starts.array
        owners = starts.searchsorted(numbers, "right") - 1
        parents, index = np.unique(np.maximum(owners, 0), return_inverse=True)
        lists = items_in(self._parent.pieces(self._path, parents))
        places = zip(index.tolist(), (numbers - starts[parents[index]]).tolist(), strict=True)
        # the entry of a dead row may be gone
        return [lists[at][place] if 0 <= place < len(lists[at]) else NO_PIECE for at, place in places]

    def objects(self, head: str, rows: range | Array) -> list[Any]:
        return [None if piece is NO_PIECE else _item_of(piece) for piece in self.texts(head, rows)]

    def value_of(self, path: Path) -> Callable[[Any], Any]:
        return decoding.field_of if len(path) > 1 else _item_of

    @property
    def nbytes(self) -> int:
        return super().nbytes + self.starts.nbytes + self.is_other.nbytes


class Documents(Vector):
    """The values that a source has at a path, in some rows. They are read only when they are needed.

    ``wishes`` are the paths that the statement is likely to read. ``has_gaps`` says whether the first row of the source
    can be among the rows."""

    __slots__ = ("_read", "has_gaps", "path", "rows", "source", "wishes")

    def __init__(
        self, source: Source, path: Path, rows: range | Array, wishes: Sequence[Path] = (), *, has_gaps: bool = False
    ) -> None:
        self.source, self.path, self.rows, self.wishes, self.has_gaps = source, path, rows, wishes, has_gaps
        self._read: Read | None = None

    def __len__(self) -> int:
        return len(self.rows)

    def at(self, path: Path) -> Documents:
        return Documents(self.source, path, self.rows, self.wishes, has_gaps=self.has_gaps)

    def take(self, rows: Any) -> Documents:
        if not isinstance(self.rows, range):
            kept = pick(self.rows, rows)
        else:
            kept = self.rows[rows] if type(rows) is slice else np.asarray(rows, np.intp) + self.rows.start
        kept = np.array(kept, np.intp) if isinstance(kept, range) and kept.step != 1 else kept
        return Documents(self.source, self.path, kept, self.wishes, has_gaps=self.has_gaps)

    def tolist(self) -> list[Any]:
        if len(self.path) == 1 or not len(self):
            return self.source.objects(self.path[0], self.rows) if len(self) else []
        if not isinstance(self.rows, range) and 2 * len(set(self.rows.tolist())) <= len(self):
            # a join has repeated rows; they share their values, which can be long
            _, firsts, places = np.unique(self.rows, return_index=True, return_inverse=True)
            values = self.take(firsts).tolist()
            return [values[at] for at in places.tolist()]
        pieces = self.source.pieces(self.path, self.rows)
        return [None if piece is NO_PIECE else decoding.field_of(piece) for piece in pieces]

    async def for_lists(self, work: Work) -> Vector:
        if len(self.path) == 1 or len(self) < RARE:
            return await self.source.listed(self, work)
        values, states = await self.read(work)
        return values if states is None or states.max() <= ABSENT else await self.source.listed(self, work)

    @property
    def nbytes(self) -> int:
        return 8 * len(self.rows)

    @property
    def end(self) -> int:
        """The number of rows that a column needs."""
        return self.rows.stop if isinstance(self.rows, range) else int(self.rows.max(initial=0)) + 1

    async def read(self, work: Work) -> Read:
        if self._read is None:
            self._read = await self._from_column(work)
        return self._read

    async def _from_column(self, work: Work) -> Read:
        source, rows = self.source, self.rows
        column = cast("Column | None", source.columns.get(self.path))
        if column is not None and (column.states.size == len(source) or column.states.size >= self.end):
            source.column(self.path)
        elif (dictionary := source.instead_of_column(self.path, len(rows), self.end)) is not None:
            return await self._decoded(dictionary, work)
        else:
            column = await source.extend(self.path, self.end, self.wishes, work)
        index = slice(rows.start, rows.stop) if isinstance(rows, range) else rows
        states = some(pick(column.states.array, index)) if column.has_states or self.has_gaps else None
        return column.values.vector(with_first=self.has_gaps).take(index), states

    async def _decoded(self, dictionary: Dictionary, work: Work) -> Read:
        """Read the rows without a column."""
        values, states = GrowingVector(len(self), dictionary=dictionary), Growing(np.uint8, len(self))
        source, step = self.source, self.source.step(work)
        while states.size < len(self):
            rows = self.rows if len(self) <= step and not states.size else self.rows[states.size :][:step]
            await source.fetch([self.path], rows, work, self.wishes)
            [found] = source.decoded([self.path], rows, [dictionary], step)
            if len(found[1]) == len(self):
                return found[0], some(found[1])
            values.add(found[0])
            states.add(found[1])
        return values.vector(), some(states.array)

    async def items(self, wishes: Sequence[Path], work: Work) -> Items | None:
        """Return the items of the arrays in the source, or None if it is faster to read these few rows one by one."""
        source = self.source
        if self.path not in source.arrays:
            source.arrays[self.path] = Items(source, self.path)
        items = source.arrays[self.path]
        items.debt += len(self)
        if items.debt * SPARSE < self.end - items.is_other.size:
            return None
        await items.cover(self.end, wishes, work)
        return items


async def encoded(values: Sequence[Any], work: Work) -> Plain:
    """Return the values of any column in arrays. Python may have to handle each of them."""
    growing, dictionary = GrowingVector(len(values)), Dictionary()
    for start in range(0, len(values), step := PIECE_ROWS if work.yields else 32 * PIECE_ROWS):
        await work.turn()
        growing.add(vector_of(list(values[start : start + step]), dictionary))
    return growing.vector()


async def opened(column: Sequence[Any], work: Work) -> Plain | Documents:
    """Return the values of any column in arrays, unless many of them are objects or arrays that must still be read."""
    if not isinstance(column, Documents):
        return column if isinstance(column, Plain) else await encoded(column, work)
    if column.path == ("",) and not isinstance(column.source, Items):
        return column
    values, states = await column.read(work)
    rows = None if states is None else np.flatnonzero(states > ABSENT)
    if rows is None or not len(rows):
        return values
    if len(rows) * RARE > len(column):
        return column
    return patched(values, rows, await encoded(column.take(rows), work))


async def plain(column: Sequence[Any], work: Work) -> Plain:
    """Return the values of any column in arrays."""
    vector = await opened(column, work)
    return await encoded(vector, work) if isinstance(vector, Documents) else vector


async def nulls(vector: Plain | Documents, work: Work) -> Mask:
    if not isinstance(vector, Documents):
        return nulls_of(vector)
    values, states = await vector.read(work)
    found = nulls_of(values)
    return found if found is None or states is None else some(found & (states <= ABSENT))


def lasting(column: Sequence[Any]) -> Sequence[Any]:
    """Return the same values in a form that does not keep the other rows of their part of a file in memory."""
    if isinstance(column, Documents) and isinstance(whole := column.source.columns.get(column.path), Column):
        is_ready = whole.dictionary.is_passing and whole.states.size == len(column.source) and not column.has_gaps
        if is_ready and whole.states.array[rows := as_array(column.rows)].max(initial=0) <= ABSENT:
            column = whole.values.vector().take(rows)
    if isinstance(column, Coded) and column.dictionary.is_passing and RARE * len(column) < len(column.dictionary):
        return Coded((dictionary := Dictionary()).encode(column.tolist()), dictionary)
    return column


async def gathered(parts: Sequence[Sequence[Any]], work: Work) -> Plain | Documents:
    """Return the values of several columns in one vector."""
    if len(parts) == 1 and isinstance(parts[0], Documents):
        return parts[0]
    constants = [one.value for one in parts if isinstance(one, Constant)]
    if len(constants) == len(parts) and len(set(map(id, constants))) == 1:
        return Constant(constants[0], sum(map(len, parts)))
    valued = [one for one in parts if not (isinstance(one, Constant) and one.value is None)]
    first = valued[0] if valued else None
    if isinstance(first, Documents) and all(
        isinstance(one, Documents) and (one.source, one.path) == (first.source, first.path) for one in valued
    ):
        rows, has_gaps = Growing(np.intp, sum(map(len, parts))), False
        for one in parts:
            rows.add(as_array(one.rows) if isinstance(one, Documents) else first.source.null_row, len(one))
            has_gaps |= not isinstance(one, Documents) or one.has_gaps
            await work.turn()
        return Documents(first.source, first.path, rows.array, first.wishes, has_gaps=has_gaps)
    vectors = [await plain(one, work) for one in parts]
    if len(vectors) <= 1:
        return vectors[0] if vectors else Constant(None, 0)
    growing = GrowingVector(sum(map(len, vectors)), leader(vectors))
    for vector in vectors:
        step = 64 * STEP if isinstance(vector, type(growing.vector())) else 2 * STEP
        is_split = work.yields  # this can change in a turn
        for start in range(0, len(vector), step if is_split else len(vector) or 1):
            await work.turn()
            growing.add(vector.take(slice(start, start + step)) if is_split else vector)
    return growing.vector()
