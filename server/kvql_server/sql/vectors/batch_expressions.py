"""Compute expressions for whole batches. A *term* is a node of an expression, and uses the fastest method available to
it.

A term has no effects: it neither raises the errors of a query nor counts skipped rows. Instead, it marks such rows as
*doubtful*, and the caller runs the code for single rows on them. The rows that decide about the notice that no
pair has a field are doubtful too. So errors and notices are the same with and without vectors.

``active`` are the rows in which the code for single rows would compute a term, and None stands for all. In the others,
a term may have any value.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Awaitable, Callable, Hashable, Mapping, Sequence
from typing import Any, TypeAlias

import numpy as np

from kvql.values.json_text import JSON_NULL, STORED_NULL
from kvql_server.engines.column_cache.growing import Array
from kvql_server.request.running_request import Work
from kvql_server.sql.expressions import collection_misuse_notices
from kvql_server.sql.expressions.fields import LOOKS_MAX
from kvql_server.sql.expressions.library.arrays import POSITION
from kvql_server.sql.expressions.subquery_results import Failure
from kvql_server.sql.expressions.trees import Slot
from kvql_server.sql.vectors.base import Constant
from kvql_server.sql.vectors.by_rows import ByRows, Found, home_of, spread_mask, spread_rows
from kvql_server.sql.vectors.concatenation import chosen, patched
from kvql_server.sql.vectors.decoding import ABSENT, PRESENT, UNREADABLE
from kvql_server.sql.vectors.dictionary import FALSE, FIRST, NULL, TRUE, Dictionary
from kvql_server.sql.vectors.documents import Documents, Objects, Path, Source, nulls, opened, plain
from kvql_server.sql.vectors.kernels import Kernel
from kvql_server.sql.vectors.kernels.comparisons import truth_of
from kvql_server.sql.vectors.kinds import Coded, Mask, Plain, Typed, either, nulls_of, some, spread, truths
from kvql_server.sql.vectors.notice_sample_rows import ComparisonWitness

Value: TypeAlias = Plain | Documents


class Run:
    """The computation of some expressions for one batch."""

    def __init__(self, columns: Mapping[Slot, Sequence[Any]], size: int, work: Work, slow: Counter[str]) -> None:
        self.columns, self.size, self.work = columns, size, work
        self.slow = slow
        """How often the code for single rows has run, by the reason."""
        self.doubtful: Mask = None
        self.fields: dict[Hashable, Documents] = {}

    def doubt(self, rows: Mask, active: Mask) -> None:
        if rows is not None:
            self.doubtful = either(self.doubtful, some(both(rows, active)))

    @property
    def everything(self) -> Array:
        return np.ones(self.size, np.bool_)


def both(rows: Array, active: Mask) -> Array:
    return rows if active is None else rows & active


class Term(ABC):
    @abstractmethod
    async def value(self, run: Run, active: Mask) -> Value: ...

    async def plain(self, run: Run, active: Mask) -> Plain:
        return await plain(await self.value(run, active), run.work)

    async def truth(self, run: Run, active: Mask) -> Array:
        """Return the codes of a condition."""
        codes, wrong = truth_of(await self.plain(run, active))
        run.doubt(wrong, active)
        return codes


class Fixed(Term):
    def __init__(self, value: Any) -> None:
        self._value = value

    async def value(self, run: Run, active: Mask) -> Value:
        return Constant(self._value, run.size)


class Opaque(Term):
    """An expression that only the code for single rows can compute."""

    async def value(self, run: Run, active: Mask) -> Value:
        run.doubt(run.everything, active)
        return Constant(None, run.size)


class OfSlot(Term):
    def __init__(self, slot: Slot) -> None:
        self._slot = slot

    async def value(self, run: Run, active: Mask) -> Value:
        vector = await opened(run.columns[self._slot], run.work)
        odd = vector.odd if isinstance(vector, Typed) else vector
        if not self._slot.is_checked or odd is None or isinstance(odd, Documents):
            return vector
        if isinstance(odd, Constant):
            return await Opaque().value(run, active) if type(odd.value) is Failure else vector
        values = odd.dictionary.values
        failures = [code for code in odd.dictionary.others if type(values[code]) is Failure]
        if not failures or not len(rows := np.flatnonzero(failed := np.isin(odd.codes, failures))):
            return vector
        run.doubt(failed, active)
        return patched(await plain(vector, run.work), rows, Constant(None, len(rows)))


class Field(Term):
    """A column of a pair, or a field in a JSON value. ``owner`` has the entries of the pairs, or the values."""

    def __init__(self, owner: Slot | Term, path: Path, *, is_reported: bool) -> None:
        self._owner, self._path = owner, path
        self._looks = LOOKS_MAX if is_reported else None
        """How many more rows without the field are doubtful. None as soon as a row has it."""
        self._kind: Field | None = None

    def watch_summaries(self, *, as_whole: bool = False) -> None:
        """Leave the summaries of collections to the code for single rows, if they have this field. With ``as_whole``,
        do the same if this is the whole value or its size."""
        if as_whole and self._path in (("value",), ("key.size",)):
            self._kind = Field(self._owner, ("value", collection_misuse_notices.KIND), is_reported=False)
        elif self._path[1:] in collection_misuse_notices.FIELDS:
            self._kind = Field(self._owner, (self._path[0], collection_misuse_notices.KIND), is_reported=False)

    async def documents(self, run: Run, active: Mask) -> Documents:
        owner, path = self._owner, self._path
        documents = run.fields.get((owner, path))
        if documents is None:
            column = run.columns[owner] if isinstance(owner, Slot) else await owner.value(run, active)
            if isinstance(column, Documents):
                documents = column.at(path if path[0] else column.path + path[1:])
            else:
                vector = await plain(column, run.work)
                vector = spread(vector) if isinstance(vector, Constant) else vector
                if isinstance(vector, Typed):
                    vector = vector.odd or Coded(np.full(run.size, NULL, np.uint8))
                source = Objects.of_dictionary(vector.dictionary if len(vector.dictionary) > FIRST else Dictionary())
                documents = Documents(source, path, vector.codes.astype(np.intp), has_gaps=True)
            run.fields[owner, path] = documents
        return documents

    async def value(self, run: Run, active: Mask) -> Value:
        documents = await self.documents(run, active)
        if self._kind is not None and (summaries := some(~await self._kind.absent(run, active))) is not None:
            run.doubt(summaries, active)
        if len(self._path) == 1:
            return documents
        _, states = await documents.read(run.work)
        if states is not None and (unreadable := some(states == UNREADABLE)) is not None:
            run.doubt(unreadable, active)
            rows = np.where(unreadable, documents.source.null_row, documents.rows)
            documents = Documents(documents.source, documents.path, rows, documents.wishes, has_gaps=True)
        if self._looks is not None:
            self._witness(run, states, active)
        return documents

    def _witness(self, run: Run, states: Array | None, active: Mask) -> None:
        """Let the code for single rows see the first row that has the field, and the first ones before it."""
        assert self._looks is not None
        wanted: Any = both(run.everything if run.doubtful is None else ~run.doubtful, active)
        present = wanted if states is None else wanted & (states != ABSENT)
        first = int(present.argmax()) if present.any() else run.size
        before = np.flatnonzero(wanted[:first])[: self._looks]
        seen = np.zeros(run.size, np.bool_)
        seen[before] = seen[first : first + 1] = True
        run.doubt(seen, None)
        self._looks = None if first < run.size else self._looks - len(before)

    async def absent(self, run: Run, active: Mask) -> Array:
        await self.value(run, active)
        _, states = await (await self.documents(run, active)).read(run.work)
        return ~run.everything if states is None else states == ABSENT


class JsonColumn(Field):
    """A column of the type ``json`` or ``jsonb``. ``null`` is the value that a stored JSON null stands for."""

    def __init__(self, owner: Slot, path: Path, null: Any) -> None:
        super().__init__(owner, path, is_reported=False)
        self._null = null

    async def value(self, run: Run, active: Mask) -> Value:
        column = await super().value(run, active)
        assert isinstance(column, Documents)
        values, _ = await column.read(run.work)
        texts = values.odd if isinstance(values, Typed) else spread(values) if isinstance(values, Constant) else values
        rows = some(texts.codes == texts.dictionary.find([STORED_NULL])[0]) if isinstance(texts, Coded) else None
        return await _replaced(column, rows, self._null, run, active)


class JsonMember(Term):
    """A member or an item whose ``null`` is JSON's null."""

    def __init__(self, member: Field | Along) -> None:
        self._member = member

    async def value(self, run: Run, active: Mask) -> Value:
        member = await self._member.value(run, active)
        assert isinstance(member, Documents)
        values, states = await member.read(run.work)
        rows = nulls_of(values)
        if rows is not None and states is not None:
            rows = some(rows & (states == PRESENT))
        return await _replaced(member, rows, JSON_NULL, run, active)


async def _replaced(column: Documents, rows: Mask, value: Any, run: Run, active: Mask) -> Value:
    """Return values of which some are replaced. Between objects and arrays, these rows are doubtful instead."""
    if rows is None:
        return column
    vector = await opened(column, run.work)
    if isinstance(vector, Documents):
        run.doubt(rows, active)
        return vector
    numbers = np.flatnonzero(rows)
    return patched(vector, numbers, Constant(value, len(numbers)))


class FirstItem(Field):
    """The item at 0 or -1 in ``jsonb``. A scalar is its own first item, so a value without one is doubtful."""

    async def value(self, run: Run, active: Mask) -> Value:
        item = await super().value(run, active)
        assert isinstance(item, Documents)
        _, states = await item.read(run.work)
        if states is not None and (is_absent := some(states == ABSENT)) is not None:
            _, owners = await item.at(item.path[:-1]).read(run.work)
            run.doubt(is_absent if owners is None else is_absent & (owners != ABSENT), active)
        return item


class Along(Term):
    """The value that ``#>`` finds. A name such as "0" is a position, except in the rare objects that have it."""

    def __init__(self, owner: Term, names: Sequence[str]) -> None:
        steps = [int(name) if POSITION.fullmatch(name) else name for name in names]
        self._field = Field(owner, ("", *steps), is_reported=False)
        self._named = [
            Field(owner, ("", *steps[:at], name), is_reported=False)
            for at, name in enumerate(names)
            if name is not steps[at]
        ]

    async def value(self, run: Run, active: Mask) -> Value:
        for field in self._named:
            run.doubt(~await field.absent(run, active), active)
        return await self._field.value(run, active)


class Clock(Term):
    """A name of the current time, which means a field in the rare pairs that have one of this name."""

    def __init__(self, field: Field, time: Any) -> None:
        self._field, self._time = field, time

    async def value(self, run: Run, active: Mask) -> Value:
        run.doubt(~await self._field.absent(run, active), active)
        return Constant(self._time, run.size)


class IsNull(Term):
    def __init__(self, operand: Term, *, is_missing: bool, is_negated: bool) -> None:
        self._operand, self._is_missing, self._is_negated = operand, is_missing, is_negated

    async def value(self, run: Run, active: Mask) -> Value:
        if self._is_missing and isinstance(self._operand, Field):
            found: Mask = await self._operand.absent(run, active)
        else:
            vector = await self._operand.value(run, active)
            found = await nulls(vector, run.work)
        found = ~run.everything if found is None else found
        return truths(~found if self._is_negated else found)


class JsonType(Term):
    """``jsonb_typeof`` of a field, which tells JSON's null from an absent value."""

    def __init__(self, call: Term, field: Field) -> None:
        self._call, self._field = call, field

    async def value(self, run: Run, active: Mask) -> Value:
        names = await self._call.plain(run, active)
        empty = await nulls(names, run.work)
        rows = np.arange(0) if empty is None else np.flatnonzero(empty & ~await self._field.absent(run, active))
        return patched(names, rows, Constant("null", len(rows))) if len(rows) else names


class Logic(Term):
    """AND, OR, or NOT of one operand. With ``is_test``, only TRUE matters, so that AND stops at NULL too."""

    def __init__(self, operands: Sequence[Term], combine: Any, *, is_test: bool) -> None:
        self._operands, self._combine, self._is_test = operands, combine, is_test

    async def value(self, run: Run, active: Mask) -> Value:
        codes = await self._operands[0].truth(run, active)
        if self._combine is None:
            return Coded(TRUE - codes)
        for operand in self._operands[1:]:
            is_open = (
                codes != TRUE if self._combine is np.maximum else codes == TRUE if self._is_test else codes != FALSE
            )
            if (rest := some(both(is_open, active))) is None:
                break
            codes = self._combine(codes, await operand.truth(run, rest))
        return Coded(codes)


class Choice(Term):
    """CASE, or ``coalesce`` if the conditions are None. The last branch is that of ELSE."""

    def __init__(self, branches: Sequence[tuple[Term | None, Term]]) -> None:
        self._branches = branches

    async def value(self, run: Run, active: Mask) -> Value:
        parts: list[Plain] = []
        choice, rest = np.zeros(run.size, np.uint8), both(run.everything, active)
        for at, (condition, result) in enumerate(self._branches, 1):
            if condition is not None:
                taken = rest & (await condition.truth(run, rest) == TRUE)
                found = await result.plain(run, taken) if taken.any() else None
            else:
                found = await result.plain(run, rest)
                empty = None if at == len(self._branches) else await nulls(found, run.work)
                taken = rest if empty is None else rest & ~empty
            if found is not None and taken.any():
                choice += taken.view(np.uint8) * np.uint8(len(parts))
                parts.append(found)
                if not (rest := rest ^ taken).any():
                    break
        return parts[0] if len(parts) == 1 else chosen(parts, choice) if parts else Constant(None, run.size)


class Call(Term):
    """An operator or function whose operands are all computed. It takes a kernel if it has one for them; else the code
    for single rows runs once for each different value. ``name`` is for EXPLAIN ANALYZE."""

    def __init__(self, name: str, operands: Sequence[Term], kernel: Kernel | None, rows: ByRows) -> None:
        self._name, self._operands, self._kernel, self._rows = name, operands, kernel, rows
        self.is_volatile = False
        self._home: Source | None = None
        self.coarser: Callable[[list[Any], Work], Awaitable[Mask]] | None = None
        """Replaces operands by ones with fewer different values and the same results, except in the returned rows."""
        self._witness: ComparisonWitness | None = None

    def watch(self, witness: ComparisonWitness | None) -> Call:
        """Make the rows that a witness finds doubtful. Return this term."""
        self._witness = witness
        self._rows.has_witness = witness is not None
        return self

    async def value(self, run: Run, active: Mask) -> Value:
        inputs = [await opened(await operand.value(run, active), run.work) for operand in self._operands]
        await run.work.turn()
        before = self._rows.calls
        if self.is_volatile:
            rows = np.flatnonzero(both(run.everything, active))
            found = (await self._rows.each([], len(rows))).take(slice(None))
            vector, failed = spread_rows(found, rows, run.size)
        elif all(isinstance(one, Constant) for one in inputs):
            vector, failed = await self._rows.of_different([one.take(slice(1)) for one in inputs], 1)
            vector, failed = Constant(vector[0], run.size), None if failed is None else run.everything
        else:
            self._home = home_of(run.columns.values())
            vector, failed = await self._computed(inputs, active, run.work, run.size)
        if calls := self._rows.calls - before:
            run.slow[self._name] += calls
        run.doubt(failed, active)
        if self._witness is not None and (witnesses := await self._witness.rows(inputs, vector, active, run.work)):
            seen = np.zeros(run.size, np.bool_)
            seen[witnesses] = True
            run.doubt(seen, active)
        return vector

    async def _computed(self, inputs: list[Any], active: Mask, work: Work, size: int, depth: int = 0) -> Found:
        answer = None if self._kernel is None or depth > 1 else await self._kernel(inputs, work)
        if answer is not None:
            for one in inputs:
                answer = answer[0], either(answer[1], one.odd_rows) if isinstance(one, Typed) else answer[1]
        elif self.coarser is not None and not depth:
            coarse = [*inputs]
            aside = await self.coarser(coarse, work)
            vector, failed = await self._by_rows(coarse, active, size)
            answer = vector, either(aside, failed)
        else:
            mixed = [one.odd.codes != NULL for one in inputs if isinstance(one, Typed) and one.odd is not None]
            if not mixed or depth:
                return await self._by_rows(inputs, active, size)
            aside = np.logical_or.reduce(mixed)  # the odd values may be texts, whose dictionary keeps results
            regular = some(both(~aside, active))
            vector, failed = (
                (Constant(None, size), None) if regular is None else await self._by_rows(inputs, regular, size)
            )
            answer = vector, either(aside, failed)
        vector, aside = answer
        if aside is None or not len(rows := np.flatnonzero(both(np.broadcast_to(aside, size), active))):
            return vector, None
        own = [one.take(rows) for one in inputs]
        is_other = any(type(new) is not type(old) for new, old in zip(own, inputs, strict=True))
        values, failed = await self._computed(own, None, work, len(rows), depth + 1 if is_other else 2)
        return patched(vector, rows, values), spread_mask(failed, rows, size)

    async def _by_rows(self, inputs: list[Any], active: Mask, size: int) -> Found:
        rows = None if active is None or active.all() else np.flatnonzero(active)
        if rows is not None and not len(rows):
            return Constant(None, size), None
        if (rows is None or 4 * len(rows) > size) and (found := await self._rows.of_dictionary(inputs)) is not None:
            return found
        if rows is None:
            return await self._rows.of_different(inputs, size, self._home)
        return spread_rows(await self._by_rows([one.take(rows) for one in inputs], None, len(rows)), rows, size)
