"""Compute one operator or function with the code for single rows, but only once for each different value."""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Hashable, Iterable, Sequence
from typing import Any, Final, TypeAlias

import numpy as np

from kvql.errors import Error
from kvql_server.engines.base import Page
from kvql_server.engines.column_cache.frame import as_array
from kvql_server.engines.column_cache.growing import Array, Growing
from kvql_server.request import time_slices
from kvql_server.request.memory import weight
from kvql_server.request.running_request import PIECE_ROWS, Work
from kvql_server.sql.expressions import Builder, Item, Scope
from kvql_server.sql.expressions.constants import EVERYWHERE
from kvql_server.sql.expressions.memory_metering import BATCH_BYTES, Meter, may_be_long
from kvql_server.sql.expressions.runtime import length_of
from kvql_server.sql.vectors.base import Constant
from kvql_server.sql.vectors.concatenation import GrowingVector
from kvql_server.sql.vectors.dictionary import FIRST, STEP, Dictionary
from kvql_server.sql.vectors.documents import Documents, Source
from kvql_server.sql.vectors.kinds import Coded, Mask, Plain, some, vector_of
from kvql_server.sql.vectors.numbering import Numbering, exact_tokens, heavy

Make: TypeAlias = Callable[[Builder, list[Item]], Item]
"""Translates an operator, whose operands are given."""
Found: TypeAlias = "tuple[Plain, Mask]"
"""Results, and the rows that have *failed*: they cause an error or a notice, if their value is needed at all."""
_WEIGHT_MAX: Final = 1024
"""The memory of a result from which vectors are not used."""
_REMEMBERED_MAX: Final = 200_000
BATCH_BYTES_MAX: Final = 64 * 1024 * 1024
KEPT_BYTES_MAX: Final = 256 * 1024 * 1024
_FAILED: Final = object()
_SOURCE: Final = """def rows(page):
 out = []
 for e in {}:
  try:
   v = {}
  except (Error, TypeError, AttributeError):  # a dictionary may have objects that are no values
   v = FAILED
  if skipped.types or skipped.doubts or notes or surprises:
   v = FAILED
   skipped.types.clear(), skipped.doubts.clear(), skipped.next_row(), notes.clear(), surprises.clear()
  out.append(v)
 return out
"""


class TooLong(Exception):
    """The results are so long that a vector of them would need too much memory."""


class Spent:
    """The memory of the results that one statement has computed: for the current batch, and for dictionaries. With
    ``only_own_rows``, it must not compute anything for the other values of a dictionary. ``room`` is the memory
    that the user has left."""

    def __init__(self, user: str, *, only_own_rows: bool, room: float = math.inf) -> None:
        self.user, self.only_own_rows = user, only_own_rows
        self.batch = self.kept = 0
        self.batch_max = min(BATCH_BYTES_MAX, room)
        self.kept_max = min(KEPT_BYTES_MAX, room)


def operands(builder: Builder, items: Sequence[Item]) -> list[Item]:
    """Return operands with the types of ``items``, which another builder has made. All but the constants read the lists
    ``a0``, ``a1`` and so on."""
    out = []
    for at, item in enumerate(items):
        one = item.copy()
        one.code, one.depth, one.calls = f"a{at}[e]", 1, 0
        one.parts, one.test, one.raw, one.location = [], "", "", None
        one.path, one.is_key = EVERYWHERE, False
        if item.known is not None:
            constant = builder.constant(item.known.peek())
            one.code, one.known, one.raw = constant.code, constant.known, item.raw
        out.append(one)
    return out


def scratch(now: int) -> Builder:
    """Return a builder whose notices nobody sees."""
    return Builder(Scope(""), now, 1 << 30)


class Results:
    """The results for values that are numbered from 0."""

    __slots__ = ("debt", "failed", "last_failed", "values")

    def __init__(self) -> None:
        self.values, self.failed = GrowingVector(dictionary=Dictionary()), Growing(np.bool_)
        self.last_failed = -1
        self.debt = 0

    def add(self, values: Plain, failed: Mask) -> None:
        if failed is not None and failed.any():
            self.last_failed = self.failed.size + int(np.flatnonzero(failed)[-1])
        self.values.add(values)
        self.failed.add(False if failed is None else failed, len(values))

    def take(self, numbers: Any) -> Found:
        may_fail = self.last_failed >= 0 and (type(numbers) is slice or numbers.min() <= self.last_failed)
        return self.values.vector().take(numbers), some(self.failed.array[numbers]) if may_fail else None

    @property
    def nbytes(self) -> int:
        return self.values.nbytes + self.failed.nbytes + self.values.dictionary.nbytes


class Different:
    """The results for different combinations of operands."""

    __slots__ = ("is_busy", "numbering", "results")

    def __init__(self, width: int) -> None:
        self.numbering, self.results = Numbering(width), Results()
        self.is_busy = False
        """Whether some combinations have no results, because a statement is adding them, or has failed to."""

    @property
    def dictionary(self) -> Dictionary:
        return self.results.values.dictionary

    @property
    def nbytes(self) -> int:
        return self.numbering.nbytes + self.results.nbytes


async def for_dictionary(
    vector: Coded, results: Results, compute: Callable[[list[Any], Dictionary], Awaitable[Found]], step: int
) -> Found | None:
    """Return results from those for all values of the dictionary. Return None if so many of these are missing that it
    is faster to compute only the rows of the vector."""
    values = vector.dictionary.values
    if results.failed.size < len(values):
        end = int(vector.codes.max()) + 1
        results.debt += len(vector)
        if end - results.failed.size > 4 * results.debt + FIRST:
            return None
        while (start := results.failed.size) < end:
            found = await compute(values[start : start + step if start else FIRST], results.values.dictionary)
            if results.failed.size == start:  # otherwise another statement was faster
                results.add(*found)
    return results.take(vector.codes)


class ByRows:
    """The code of one operator, and its results so far. ``key`` is the same for equal operators in all statements; it
    is None if the results may differ between them."""

    def __init__(self, make: Make, items: Sequence[Item], key: Hashable, now: int, work: Work, spent: Spent) -> None:
        self._spent = spent
        self._make, self._items, self._key, self._now, self._work = make, items, key, now, work
        self._builder: Builder | None = None
        self._function: Any = None
        self._meter = Meter()
        self._known: tuple[Hashable, Different] | None = None
        self._grown = 0
        """The memory that this statement has added to ``_known``."""
        self._own: tuple[object, Results] | None = None
        self.calls = 0
        """How often the code has run."""
        self.has_witness = False
        """Whether the term finds the rows for ``Skipped.surprises`` itself, so that these needn't fail."""

    async def _compiled(self) -> Builder:
        if self._builder is None:
            builder = scratch(self._now)

            def compile_rows() -> Any:
                item = self._make(builder, operands(builder, self._items))
                builder.settle(item)
                builder.notes.clear()
                builder.variables |= {"Error": Error, "FAILED": _FAILED, "notes": builder.notes, "k": None}
                builder.variables["surprises"] = {} if self.has_witness else builder.skipped.surprises
                if not may_be_long(item.type):
                    return builder.run(_SOURCE.format("page.entries", item.code), "rows")
                rows = f"{builder.bind(self._meter.rows)}(page.entries)"
                return builder.run(_SOURCE.format(rows, f"{builder.bind(self._meter.hold)}({item.code}, 0)"), "rows")

            self._function = await time_slices.aside(self._work, len(self._items), compile_rows)
            self._builder, builder.steps, builder.heavy = builder, 4 + len(self._items), True
        return self._builder

    async def _computed(self, columns: Sequence[list[Any] | None], size: int, dictionary: Dictionary) -> Found:
        builder, work, out = await self._compiled(), self._work, list[Any]()
        self.calls += size
        given = {f"a{at}": column for at, column in enumerate(columns) if column is not None}
        builder.variables |= given
        lengths: Any = bytes(size)
        if work.yields and given:
            lengths = list(map(sum, zip(*[map(length_of, one) for one in given.values()], strict=True)))
        pages = time_slices.single(Page(lengths, range(size)))
        made = 0
        async for page in time_slices.in_turns(pages, work, builder, weighs=work.yields):
            out += await time_slices.computed(work, self._function, page)
            made += self._meter.made
            if made > BATCH_BYTES or max(map(weight, out[-len(page) :: 1 + len(page) // 4])) > _WEIGHT_MAX:
                raise TooLong
        failed = None
        if id(_FAILED) in map(id, out):
            failed = np.array([value is _FAILED for value in out])
            out = [None if value is _FAILED else value for value in out]
        return vector_of(out, dictionary), failed

    async def each(self, inputs: Sequence[Plain | Documents], size: int, results: Results | None = None) -> Results:
        """Run the code for each row, and add to ``results``."""
        results, step = results or Results(), PIECE_ROWS if self._work.yields else STEP
        for start in range(0, size, step):
            piece = slice(start, start + step)
            try:
                columns = [
                    None if item.is_constant else one.take(piece).tolist()
                    for one, item in zip(inputs, self._items, strict=True)
                ]
            except Error:
                raise TooLong from None  # an operand has a number that is too long
            before = results.nbytes
            results.add(*await self._computed(columns, min(step, size - start), results.values.dictionary))
            self._spent.batch += results.nbytes - before
            if self._spent.batch > self._spent.batch_max:
                raise TooLong
        return results

    async def of_dictionary(self, inputs: Sequence[Plain | Documents]) -> Found | None:
        """Return the results if only one operand varies, and its dictionary has them or should get them."""
        varying = [one for one in inputs if not isinstance(one, Constant)]
        if self._spent.only_own_rows or len(varying) != 1 or not isinstance(vector := varying[0], Coded):
            return None
        given = [one.value if isinstance(one, Constant) else None for one in inputs]
        if self._key is not None and sum([not item.is_constant for item in self._items]) == 1:
            results = vector.dictionary.kept(self._key, Results)
        else:
            key = vector.dictionary.serial, [Same(value) for value in given], [one is vector for one in inputs]
            if self._own is None or self._own[0] != key:
                self._own = key, Results()
            results = self._own[1]

        async def compute(values: list[Any], dictionary: Dictionary) -> Found:
            if self._spent.kept > self._spent.kept_max:
                raise TooLong
            columns = [values if one is vector else [v] * len(values) for one, v in zip(inputs, given, strict=True)]
            before = dictionary.nbytes
            found = await self._computed(columns, len(values), dictionary)
            self._spent.kept += dictionary.nbytes - before + 10 * len(values)
            return found

        if self._spent.kept > self._spent.kept_max // 2 and results.failed.size < len(vector.dictionary):
            return None

        return await for_dictionary(vector, results, compute, PIECE_ROWS if self._work.yields else STEP)

    async def of_different(self, inputs: Sequence[Plain | Documents], size: int, home: Source | None = None) -> Found:
        """Run the code once for each different combination of operands, and remember the results for the next batch.
        The source ``home`` keeps them for the next statements of the user. They can be from any namespace, so another
        user must not get them."""
        both = list(zip(inputs, self._items, strict=True))
        # an operand can be the result of a subquery, which must be freed with its statement
        has_result = any(type(one) is Constant and one.value is not None and not it.is_constant for one, it in both)
        if self._key is None or self._spent.only_own_rows or has_result:
            home = None
        elif (own := home_of(inputs)) is not None:
            home = own
        tokens, parts = list[Any](), [self._spent.user, self._key]
        for one, item in both:
            if isinstance(one, Constant):
                parts.append(None if item.is_constant else Same(one.value))
            elif isinstance(one, Documents) and one.source is home:  # a row never changes
                parts.append(one.path)
                tokens.append(as_array(one.rows))
            elif isinstance(one, Documents) or (found := exact_tokens(one)) is None:
                return (await self.each(inputs, size)).take(slice(None))
            else:
                parts.append(found[0])
                tokens += found[1]
        key = tuple(parts)
        known = self._so_far(key, len(tokens) or 1, home)
        self._known, known.is_busy = ((key, home), known), True  # only one source may keep it, because it frees it
        count, before = known.numbering.count, known.results.nbytes
        numbers, firsts = await heavy(self._work, size + count, known.numbering.number, tokens or [0], size)
        await self.each([one.take(firsts) for one in inputs], len(firsts), known.results)
        self._grown += (grown := known.results.nbytes - before)
        self._spent.kept += grown
        known.is_busy = False
        if home is not None:
            home.keep(key, known)
        return known.results.take(numbers)

    def _so_far(self, key: Hashable, width: int, home: Source | None) -> Different:
        known = None if home is None else home.columns.pop(key, None)
        if known is None and self._known is not None and self._known[0] == (key, home):
            known = self._known[1] if self._known[1].numbering.count <= _REMEMBERED_MAX else None
        if isinstance(known, Different) and not known.is_busy and self._spent.kept <= self._spent.kept_max // 2:
            return known
        self._spent.kept -= self._grown
        self._grown = 0
        return Different(width)


def home_of(columns: Iterable[Sequence[Any]]) -> Source | None:
    """Return a source of these columns that can keep results."""
    return next((one.source for one in columns if isinstance(one, Documents) and one.source.room), None)


class Same:
    """Equals another one if it has the very same value."""

    __slots__ = ("value",)

    def __init__(self, value: Any) -> None:
        self.value = value

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Same) and other.value is self.value

    def __hash__(self) -> int:
        return id(self.value)


def spread_rows(found: Found, rows: Array, size: int) -> Found:
    """Return results for all rows, given those for some. The others get any value."""
    index = np.zeros(size, np.intp)
    index[rows] = np.arange(len(rows))
    return found[0].take(index), spread_mask(found[1], rows, size)


def spread_mask(mask: Mask, rows: Array, size: int) -> Mask:
    if mask is None:
        return None
    out = np.zeros(size, np.bool_)
    out[rows] = mask
    return out
