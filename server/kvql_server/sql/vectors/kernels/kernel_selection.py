"""Choose the kernel for an operator, and prepare its operands as the code for single rows does."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Hashable, Sequence
from datetime import datetime, timedelta
from decimal import Decimal
from functools import partial
from typing import Any, Final

import numpy as np

from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type
from kvql.values.intervals import DAY
from kvql.values.sql_types import SqlType
from kvql_server.request.running_request import Work
from kvql_server.sql.expressions.code_fragments import EVERY, INSENSITIVE, NEGATED
from kvql_server.sql.expressions.library import casts
from kvql_server.sql.expressions.library.date_string_comparisons import (
    ORDERINGS,
    doubter,
    is_bound,
    is_in_other_spelling,
    is_other_date,
    looks_like_iso,
    starts_as_date,
)
from kvql_server.sql.expressions.library.operand_coercion import Quoted, time_in
from kvql_server.sql.expressions.subquery_results import Members
from kvql_server.sql.vectors.base import Constant
from kvql_server.sql.vectors.by_rows import Found, Results, for_dictionary
from kvql_server.sql.vectors.dictionary import NULL, STEP, TRUE, Dictionary
from kvql_server.sql.vectors.documents import Documents
from kvql_server.sql.vectors.kernels import Answer, Kernel, comparisons, numbers, searches, times
from kvql_server.sql.vectors.kernels.comparisons import Among, compared, negated
from kvql_server.sql.vectors.kinds import (
    DOMAINS,
    FLOAT,
    INTERVAL,
    NUMBER,
    TIME,
    Coded,
    Mask,
    Typed,
    either,
    nulls_of,
    some,
)
from kvql_server.sql.vectors.numbering import different, heavy

_SLOW: Final = 30
"""How much longer a step takes with wide numbers."""


def pure(function: Callable[..., Answer], *, is_slow: bool = False) -> Kernel:
    async def kernel(inputs: list[Any], work: Work) -> Answer:
        if any(isinstance(one, Documents) for one in inputs):
            return None
        if is_slow or any(isinstance(one, Typed) and one.is_wide for one in inputs):
            return await heavy(work, _SLOW * len(inputs[0]), function, *inputs)
        return function(*inputs)

    return kernel


def domain_of(vector: Any) -> int | None:
    if isinstance(vector, Constant):
        return INTERVAL if isinstance(vector.value, timedelta) else DOMAINS.get(type(vector.value))
    return vector.domain if isinstance(vector, Typed) else None


async def _for_texts(vector: Coded, key: Hashable, read: Callable[..., Awaitable[Found]], work: Work) -> Found:
    """Call ``read`` for the different values of a vector. Its dictionary keeps the results under ``key``."""
    step = STEP // 4 if work.yields else STEP
    found = await for_dictionary(vector, vector.dictionary.kept(key, Results), read, step)
    if found is not None:
        return found
    index, values = await different(vector, work)
    results = Results()
    for start in range(0, len(values), step):
        results.add(*await read(values.take(slice(start, start + step)).tolist()))
    return results.take(index)


async def as_times(inputs: list[Any], places: Sequence[int], work: Work) -> Mask:
    """Replace the texts among some operands by the times that they mean. Return the rows where they mean none."""

    async def read(values: list[Any], _: Dictionary | None = None) -> Found:
        await work.turn()
        return times.read(values)

    aside = None
    for at in places:
        vector = inputs[at]
        if isinstance(vector, Constant) and isinstance(vector.value, str):
            inputs[at] = Constant(time_in(vector.value) or vector.value, len(vector))
        elif isinstance(vector, Coded):
            found = await _for_texts(vector, "times", read, work)
            is_typed = isinstance(found[0], Typed)
            inputs[at] = (
                found[0] if is_typed else Typed(TIME, np.zeros(len(vector), np.int64), empty=nulls_of(found[0]))
            )
            aside = either(aside, found[1])
    return aside


def _with_times(kernel: Kernel, places: Callable[[list[Any]], Sequence[int]]) -> Kernel:
    """Return a kernel that first reads as times the operands which ``places`` chooses."""

    async def reading(given: list[Any], work: Work) -> Answer:
        inputs = [*given]
        if any(isinstance(one, Documents) for one in inputs):
            return None
        aside = await as_times(inputs, places(inputs), work)
        answer = await kernel(inputs, work)
        return answer and (answer[0], either(answer[1], aside))

    return reading


def _beside_times(inputs: list[Any]) -> Sequence[int]:
    has_time = any(domain_of(one) == TIME for one in inputs)
    return range(len(inputs)) if has_time else ()


def met(kernel: Kernel, constants: dict[int, Any]) -> Kernel:
    """Return a kernel for a comparison. ``constants`` are those of its operands after ``comparands.meet``."""
    kernel = _with_times(kernel, _beside_times)

    async def meeting(given: list[Any], work: Work) -> Answer:
        inputs = [Constant(constants[at], len(one)) if at in constants else one for at, one in enumerate(given)]
        answer = await kernel(inputs, work)
        if answer is not None and any(domain_of(one) == TIME for one in inputs):
            for one in given:  # beside a time that is NULL, the texts are compared with each other
                answer = answer[0], either(answer[1], nulls_of(one)) if len(given) > 2 else answer[1]
        return answer

    return meeting


def doubting_spellings(kernel: Kernel, subject: int, tests: Sequence[tuple[int, str]]) -> Kernel:
    """Return a kernel that is not the result for the texts in the operand ``subject`` that may be dates in another
    spelling than a constant has. Each test is an operator and a constant."""
    key: Hashable = "spellings"
    doubters: list[Callable[[str], bool]] = [lambda text: not looks_like_iso(text)]
    if any(is_in_other_spelling(text) for _, text in tests):
        key = key, *tests
        operators = {op for op, _ in tests}
        doubters = [doubter(ORDERINGS.get(op), [text for own, text in tests if own == op]) for op in operators]

    async def checked(inputs: list[Any], work: Work) -> Answer:
        async def read(values: list[Any], _: Dictionary | None = None) -> Found:
            await work.turn()
            others = np.zeros(len(values), np.bool_)
            for is_doubtful in doubters:
                others |= np.array([type(one) is str and is_doubtful(one) for one in values], np.bool_)
            return Coded(np.full(len(values), TRUE, np.int32)), some(others)

        texts = inputs[subject]
        answer = await kernel(inputs, work)
        if answer is None or not isinstance(texts, Coded):
            return answer
        return answer[0], either(answer[1], (await _for_texts(texts, key, read, work))[1])

    return checked


def doubting_computed(kernel: Kernel) -> Kernel:
    """Return a kernel that is not the result for the rows in which an operand is a date in another spelling than that
    of ISO 8601. An operand that is the same in all rows, such as a subquery, must have a date too."""

    async def checked(inputs: list[Any], work: Work) -> Answer:
        answer = await kernel(inputs, work)
        columns = [one for one in inputs if isinstance(one, Coded)]
        values = [one.value for one in inputs if isinstance(one, Constant)]
        dates = [one.dates for one in values if isinstance(one, Members)] if columns else []
        if answer is None or not (len(columns) > 1 or any(dates) or any(map(_may_be_bound, values))):
            return answer
        has_others = any(one.has_others for one in dates) or any(map(is_other_date, values))
        is_doubtful = starts_as_date if has_others else is_other_date

        async def read(texts: list[Any], _: Dictionary | None = None) -> Found:
            await work.turn()
            doubtful = np.fromiter(map(is_doubtful, texts), np.bool_, len(texts))
            return Coded(np.full(len(texts), TRUE, np.int32)), some(doubtful)

        aside = answer[1]
        for column in columns:
            aside = either(aside, (await _for_texts(column, is_doubtful, read, work))[1])
        return answer[0], aside

    return checked


def _may_be_bound(value: Any) -> bool:
    return starts_as_date(value) or is_bound(value)


def doubting(kernel: Kernel, subject: int, tests: Sequence[tuple[int, str]]) -> Kernel:
    """Return a kernel that is not the result for the texts in the operand ``subject`` that are no times, or that
    pass a test only as times or only as texts. Each test is an operator and a constant."""

    async def checked(inputs: list[Any], work: Work) -> Answer:
        texts, answer = inputs[subject], await kernel(inputs, work)
        if answer is None or not isinstance(texts, Coded):
            return answer
        read, aside = [texts], answer[1]
        no_times = await as_times(read, [0], work)
        for op, text in tests:
            first = await compared(op, texts, Constant(text, len(texts)), work)
            second = await compared(op, read[0], Constant(time_in(text), len(texts)), work)
            if first is None or second is None or not isinstance(first[0], Coded) or not isinstance(second[0], Coded):
                return None
            differs = first[0].codes != second[0].codes
            aside = either(either(aside, first[1]), some(differs))
        return answer[0], either(aside, no_times)

    return checked


def _in_list(values: Sequence[Any], work: Work, known: set[type] | None = None) -> Kernel:
    if not known and any(type(one) is Quoted and one.is_loose for one in values):
        of_texts = _in_list([str(one) if type(one) is Quoted else one for one in values], work)
        of_others = _in_list([one.other if type(one) is Quoted and one.is_loose else one for one in values], work)
        return lambda inputs, work: (of_others if isinstance(inputs[0], Typed) else of_texts)(inputs, work)
    values = values if known else [str(one) if type(one) is Quoted else one for one in values]
    kinds, among = known or set(map(type, values)) - {type(None)}, Among(values, work)

    async def kernel(inputs: list[Any], work: Work) -> Answer:
        vector, aside = inputs[0], None
        if isinstance(vector, Coded) and kinds == {str}:
            if (answer := comparisons.among_texts(vector, values)) is not None:
                return answer
            aside = vector.unusual()[1]
        elif not isinstance(vector, Typed) or not kinds or {DOMAINS.get(k) for k in kinds} - _ALIKE[vector.domain]:
            return None
        answer = await among.test(vector)
        return answer and (answer[0], aside)

    return _with_times(kernel, lambda _: [0] if kinds == {datetime} else [])


_ALIKE: Final = {NUMBER: {NUMBER, FLOAT}, FLOAT: {NUMBER, FLOAT}, TIME: {TIME}, INTERVAL: {INTERVAL}}


class _InSubquery:
    def __init__(self, *, is_key: bool) -> None:
        self._is_key = is_key
        self._last: tuple[Members, Kernel] | None = None

    async def __call__(self, inputs: list[Any], work: Work) -> Answer:
        members = inputs[1].value if isinstance(inputs[1], Constant) else None
        if not isinstance(members, Members) or len(kinds := set(map(type, members.extremes)) - {type(None)}) != 1:
            return None
        if self._is_key and (kinds != {str} or members.has_null):
            return None
        if self._last is None or self._last[0] is not members:
            self._last = members, _in_list(members.values, work, kinds)
        return None if kinds == {datetime} and not isinstance(inputs[0], Typed) else await self._last[1](inputs, work)


class _Search:
    """Searches all texts of a dictionary."""

    def __init__(self, pattern: searches.Pattern, *, in_lower_case: bool) -> None:
        self._pattern, self._in_lower_case = pattern, in_lower_case
        self._serial, self._debt = -1, 0
        self._found = np.zeros(0, np.uint8)
        """For each code: FALSE, TRUE, or NULL if it is unknown."""

    async def __call__(self, inputs: list[Any], work: Work) -> Answer:
        vector = inputs[0]
        if not isinstance(vector, Coded) or len(dictionary := vector.dictionary) < _SEARCHED_MIN:
            return None
        if dictionary.serial != self._serial:
            self._serial, self._found = dictionary.serial, self._found[:0]
        if (start := len(self._found)) < len(dictionary):
            self._debt += len(vector)
            if self._debt * 32 < len(dictionary) - start:
                return None
            texts = dictionary.kept("texts", searches.Texts)
            while texts.size < len(dictionary):
                texts.add(dictionary)
                await work.turn()
            found = np.concatenate((self._found, np.zeros(texts.size - start, np.uint8)))
            pages = [page for page in texts.pages if page.first + len(page.ends) > start]
            for codes in searches.search(pages, self._pattern, in_lower_case=self._in_lower_case):
                found[codes] = TRUE
                await work.turn()
            for page in pages if self._in_lower_case else ():
                found[searches.beyond_ascii(page)] = NULL
                await work.turn()
            self._found = found
        codes = self._found.take(vector.codes)
        nulls, aside = vector.unusual()
        if self._in_lower_case:
            aside = either(aside, codes == NULL)
        return Coded(codes if nulls is None else codes * ~nulls + nulls), aside


_SEARCHED_MIN: Final = 256
"""The number of different texts from which numpy searches them faster than Python."""


def _shift(sign: int, of_numbers: Callable[..., Answer]) -> Kernel:
    def places(inputs: list[Any]) -> Sequence[int]:
        domains = set(map(domain_of, inputs))
        is_timed = INTERVAL in domains or (sign < 0 and domains <= {None, TIME})
        return [at for at, one in enumerate(inputs) if is_timed and isinstance(one, Coded)]

    return _with_times(pure(lambda a, b: of_numbers(a, b) or times.shifted(sign, a, b)), places)


async def _texts(inputs: list[Any], work: Work) -> Answer:
    """Convert to TEXT what is a text already."""
    return (inputs[0], inputs[0].unusual()[1]) if len(inputs) == 1 and isinstance(inputs[0], Coded) else None


def timed(function: Callable[..., Answer], at: int) -> Kernel:
    return _with_times(pure(function), lambda _: [at])


DATE_OF: Final = timed(lambda time: times.floored(time, DAY), 0)
_OPERATORS: Final[dict[int, Kernel]] = {
    pb.OP_ADD: _shift(1, numbers.add),
    pb.OP_SUBTRACT: _shift(-1, numbers.subtract),
    pb.OP_MULTIPLY: pure(numbers.multiply),
    pb.OP_DIVIDE: pure(numbers.divide, is_slow=True),
    pb.OP_MODULO: pure(numbers.modulo),
    pb.OP_NEGATE: pure(partial(numbers.signed, np.negative)),
    pb.OP_PLUS: pure(partial(numbers.signed, np.positive)),
}
_CASTS: Final[dict[Type, Kernel]] = {
    Type.INTEGER: pure(numbers.to_integer),
    Type.DECIMAL: pure(numbers.to_decimal),
    Type.FLOAT: pure(lambda value, *_: numbers.to_float(value)),
    Type.TIMESTAMP: timed(lambda time, *_: times.floored(time, 1), 0),
    Type.TEXT: _texts,
}
COMPARING: Final = frozenset({*comparisons.TESTS, pb.OP_BETWEEN, pb.OP_DISTINCT, pb.OP_IN})


def of_cast(sql: SqlType) -> Kernel | None:
    return DATE_OF if sql.name == "date" else None if casts.is_spelt(sql) else _CASTS.get(sql.stored)


async def alternative(inputs: list[Any], work: Work) -> Answer:
    """The kernel for an alternative of CASE or ``coalesce``, which keeps texts and numbers."""
    is_kept = isinstance(inputs[0], Typed) and inputs[0].domain != INTERVAL
    return (inputs[0], None) if is_kept else await _texts(inputs, work)


def of_widening(target: Type) -> Kernel:
    """Return the kernel that converts integers to DECIMAL or FLOAT, and keeps all other values."""

    def widened(vector: Any) -> Answer:
        if not isinstance(vector, Typed) or vector.domain != NUMBER:
            return (vector, None) if isinstance(vector, Typed) else None
        if target is Type.DECIMAL:
            return numbers.to_decimal(vector)
        answer = numbers.to_float(vector)
        return answer and (answer[0], either(answer[1], np.asarray(vector.marks) != 0))

    return pure(widened)


def of_shown_cast(sql: SqlType) -> Kernel | None:
    """Return the kernel for a cast of a field that ``->>`` has turned into a text."""
    kernel = of_cast(sql)
    target = sql.stored
    if kernel is None or target not in (Type.INTEGER, Type.DECIMAL, Type.FLOAT):
        return kernel

    async def of_numbers(inputs: list[Any], work: Work) -> Answer:
        number = inputs[0]
        answer = await kernel(inputs, work) if isinstance(number, Typed) and number.domain == NUMBER else None
        return answer and (
            answer[0],
            either(answer[1], np.asarray(number.marks) != 0 if target is Type.INTEGER else None),
        )

    return of_numbers


EXACT_DIVISION: Final = pure(numbers.divide_exactly, is_slow=True)


def with_decimal_operand(kernel: Kernel) -> Kernel:
    """Return the kernel of a division that treats integers as decimals."""

    async def dividing(inputs: list[Any], work: Work) -> Answer:
        return await kernel([*map(_as_decimals, inputs[:2]), *inputs[2:]], work)

    return dividing


def _as_decimals(vector: Any) -> Any:
    if isinstance(vector, Constant) and type(vector.value) is int:
        return Constant(Decimal(vector.value), len(vector))
    if isinstance(vector, Typed) and vector.domain == NUMBER:
        return Typed(NUMBER, vector.data, vector.scale, np.maximum(vector.marks, 1), vector.empty, vector.odd)
    return vector


def of_rounded_quotient(rounding: str) -> Kernel:
    return pure(partial(numbers.rounded_quotient, rounding))


def of_operator(step: pb.Step, constants: dict[int, Any], count: int, work: Work) -> Kernel | None:
    """Return the kernel of a step with ``count`` operands. ``constants`` has the values of the constant ones, by their
    indexes."""
    op: Any = step.op
    others = [constants[at] for at in range(1, count) if at in constants]
    kernel: Kernel | None = None
    if op in comparisons.TESTS:
        return met(lambda inputs, work: compared(op, inputs[0], inputs[1], work), constants)
    if op == pb.OP_BETWEEN:
        kernel = met(lambda inputs, work: comparisons.between(inputs[0], inputs[1], inputs[2], work), constants)
    elif op == pb.OP_DISTINCT:
        kernel = met(lambda inputs, work: comparisons.distinct(inputs[0], inputs[1], work), constants)
    elif op == pb.OP_IN and len(others) == count - 1:
        kernel = _in_list(others, work)
    elif op in searches.SEARCHES and len(others) == count - 1:
        pattern = searches.pattern_of(step, others)
        kernel = None if pattern is None else _Search(pattern, in_lower_case=bool(step.flags & INSENSITIVE))
    else:
        return _OPERATORS.get(op)
    return _not(kernel) if kernel is not None and step.flags & NEGATED else kernel


def of_quantifier(step: pb.Step, constants: dict[int, Any], work: Work, *, is_key: bool) -> Kernel | None:
    """Return the kernel of ``= ANY`` and ``<> ALL``, with a subquery or a constant array."""
    is_every = bool(step.flags & EVERY)
    if step.argument != (pb.OP_NE if is_every else pb.OP_EQ) or step.arity != 1:
        return None
    kernel: Kernel = _in_list(constants[1], work) if 1 in constants else _InSubquery(is_key=is_key)
    return _not(kernel) if is_every else kernel


def _not(kernel: Kernel) -> Kernel:
    async def opposite(inputs: list[Any], work: Work) -> Answer:
        return negated(await kernel(inputs, work))

    return opposite
