"""Kernels that compare. Their constants must have the meaning that they have beside the other operand."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

import numpy as np

from kvql.v1 import kvql_pb2 as pb
from kvql_server.engines.column_cache.growing import Array
from kvql_server.request.running_request import Work
from kvql_server.sql.expressions.index_predicates import MIRRORED
from kvql_server.sql.vectors.base import Constant
from kvql_server.sql.vectors.dictionary import FIRST, NULL, TRUE, Words
from kvql_server.sql.vectors.kernels import Answer, numbers
from kvql_server.sql.vectors.kinds import FLOAT, NUMBER, Coded, Mask, Plain, Typed, either, nulls_of, some, truths
from kvql_server.sql.vectors.numbering import Keys, codes_in
from kvql_server.sql.vectors.ordering import words_of

TESTS: Final[dict[int, Any]] = {
    pb.OP_EQ: np.equal, pb.OP_NE: np.not_equal, pb.OP_LT: np.less, pb.OP_LE: np.less_equal, pb.OP_GT: np.greater,
    pb.OP_GE: np.greater_equal,
}  # fmt: skip
_FEW: Final = 8


def negated(answer: Answer) -> Answer:
    if answer is None or not isinstance(answer[0], Coded):
        return None
    return Coded(TRUE - answer[0].codes), answer[1]


async def compared(op: int, a: Plain, b: Plain, work: Work) -> Answer:
    if isinstance(a, Constant):
        a, b = b, a
        op = MIRRORED.get(op, op)
    if isinstance(a, Coded):
        return await _of_texts(op, a, b, work)
    if not isinstance(a, Typed) or isinstance(b, Coded):
        return None
    if isinstance(b, Constant):
        return _with_constant(op, a, b.value)
    empty = either(a.empty, b.empty)
    if a.domain == b.domain == NUMBER:
        x, y, _, aside = numbers.aligned(a, b)
    elif a.domain == b.domain:
        x, y, aside = a.data, b.data, None
    elif max(a.domain, b.domain) == FLOAT:
        x, y = numbers.floats(a), numbers.floats(b)
        aside = x == y
    else:
        return None
    return truths(TESTS[op](x, y), empty), aside


def _with_constant(op: int, vector: Typed, value: Any) -> Answer:
    if (found := vector.floor_of(value)) is None:
        return None
    floor, is_equal = found
    if vector.domain != FLOAT:
        floor = max(-vector.top - 1, min(floor, vector.top + 1))
    if not is_equal and op in (pb.OP_EQ, pb.OP_NE):
        return truths(np.full(len(vector), op == pb.OP_NE), vector.empty), None
    test = TESTS[op] if is_equal else np.less_equal if op in (pb.OP_LT, pb.OP_LE) else np.greater
    return truths(test(vector.data, floor), vector.empty), None


async def _of_texts(op: int, a: Coded, b: Plain, work: Work) -> Answer:
    if isinstance(b, Typed) or (isinstance(b, Constant) and not isinstance(b.value, str)):
        return None
    nulls, aside = a.unusual()
    if isinstance(b, Coded):
        nulls, aside = map(either, (nulls, aside), b.unusual())
    if op in (pb.OP_EQ, pb.OP_NE):
        if isinstance(b, Constant):
            return truths(TESTS[op](a.codes, int(a.dictionary.find([str(b.value)])[0])), nulls), aside
        a, b = (a, b) if len(a.dictionary) <= len(b.dictionary) else (b, a)
        return truths(TESTS[op](await codes_in(a, b.dictionary, work), b.codes), nulls), aside
    if any(
        isinstance(one, Coded) and len(one) * 64 < len(one.dictionary) and not one.dictionary.has("words")
        for one in (a, b)
    ):
        return None
    left = await words_of(a.dictionary, work), a.codes
    if isinstance(b, Coded):
        right = await words_of(b.dictionary, work), b.codes
    else:
        right = Words(), np.zeros(1, np.intp)
        right[0].add([str(b.value)])
    signs, unknown = _order(left, right)
    return truths(TESTS[op](signs, 0), nulls), either(
        aside, unknown if nulls is None or unknown is None else unknown & ~nulls
    )


def _order(*sides: tuple[Words, Array]) -> tuple[Array, Mask]:
    """Return -1, 0 or 1 for each row whose first text is smaller, equal or greater, and the rows where words cannot
    tell."""
    signs, rows = np.zeros(len(sides[0][1]), np.int8), None
    codes = [own for _, own in sides]
    for at in range(max([len(words.columns) for words, _ in sides])):
        x, y = [
            words.columns[at].array.take(own) if at < len(words.columns) else np.zeros(len(own), np.uint64)
            for (words, _), own in zip(sides, codes, strict=True)
        ]
        found = (x > y).view(np.int8) - (x < y).view(np.int8)
        signs[slice(None) if rows is None else rows] = found
        tied = np.flatnonzero(found == 0)
        if not len(tied):
            return signs, None
        if len(tied) < len(found):
            rows = tied if rows is None else rows.take(tied)
            codes = [own.take(tied) if len(own) == len(found) else own for own in codes]
    unknown = np.zeros(len(signs), np.bool_)
    x, y = [words.is_cut.array.take(own) for (words, _), own in zip(sides, codes, strict=True)]
    unknown[slice(None) if rows is None else rows] = x | y
    return signs, some(unknown)


async def between(value: Plain, low: Plain, high: Plain, work: Work) -> Answer:
    above, below = await compared(pb.OP_GE, value, low, work), await compared(pb.OP_LE, value, high, work)
    if above is None or below is None or not isinstance(above[0], Coded) or not isinstance(below[0], Coded):
        return None
    return Coded(np.minimum(above[0].codes, below[0].codes)), either(above[1], below[1])


async def distinct(a: Plain, b: Plain, work: Work) -> Answer:
    answer = await compared(pb.OP_NE, a, b, work)
    if answer is None or not isinstance(answer[0], Coded):
        return None
    first, second = [False if nulls is None else nulls for nulls in (nulls_of(a), nulls_of(b))]
    return truths((answer[0].codes == TRUE) | (first ^ second)), answer[1]


class Among:
    """Searches values among fixed ones, which are all texts, all numbers or all times, or NULL."""

    def __init__(self, values: Sequence[Any], work: Work) -> None:
        self._values, self._work = values, work
        self._keys: Keys | None = None
        self._has_null = False

    async def test(self, vector: Plain) -> Answer:
        if isinstance(vector, Constant):
            return None
        if self._keys is None:
            self._keys = Keys(1, self._work)
            await self._keys.number([self._values], len(self._values))
            self._has_null = (await self._keys.number([Constant(None, 1)], 1, adds=False))[0][0] >= 0
        found = (await self._keys.number([vector], len(vector), adds=False))[0] >= 0
        nulls = nulls_of(vector) if self._values else None
        return truths(found, either(nulls, ~found) if self._has_null else nulls), None


def among_texts(vector: Coded, texts: Sequence[Any]) -> Answer:
    """Compute IN for a few texts."""
    if len(texts) > _FEW or not all(isinstance(text, str) for text in texts):
        return None
    found = np.zeros(len(vector), np.bool_)
    for code in vector.dictionary.find(list(map(str, texts))).tolist():
        found |= vector.codes == code
    nulls, aside = vector.unusual()
    return truths(found, nulls), aside


def truth_of(vector: Plain) -> tuple[Array, Mask]:
    """Return the codes of a condition, and the rows in which it is neither BOOLEAN nor NULL."""
    if isinstance(vector, Coded):
        if len(vector.dictionary) == FIRST:
            return vector.codes.astype(np.uint8, copy=False), None
        wrong = vector.codes >= FIRST
        return np.where(wrong, NULL, vector.codes).astype(np.uint8), some(wrong)
    if isinstance(vector, Constant) and type(vector.value) is bool:
        return np.full(len(vector), TRUE * vector.value, np.uint8), None
    nulls = nulls_of(vector)
    return np.full(len(vector), NULL, np.uint8), np.ones(len(vector), np.bool_) if nulls is None else some(~nulls)
