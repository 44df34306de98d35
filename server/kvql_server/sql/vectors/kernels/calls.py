"""Define the kernels of scalar functions. The record of a function names one of the constants in this module."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from enum import Enum, auto
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeAlias

import numpy as np

from kvql.v1 import kvql_pb2 as pb
from kvql_server.request.running_request import Work
from kvql_server.sql.expressions import comparands
from kvql_server.sql.expressions.code_fragments import Item
from kvql_server.sql.expressions.library import functions
from kvql_server.sql.vectors.base import Constant
from kvql_server.sql.vectors.concatenation import chosen
from kvql_server.sql.vectors.dictionary import TRUE
from kvql_server.sql.vectors.documents import Documents
from kvql_server.sql.vectors.kernels import Answer, Kernel, arrays, numbers, powers, times
from kvql_server.sql.vectors.kernels.comparisons import compared
from kvql_server.sql.vectors.kernels.kernel_selection import DATE_OF, as_times, domain_of, met, pure, timed
from kvql_server.sql.vectors.kinds import FLOAT, NUMBER, Coded, Mask, Typed, either, nulls_of

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder

Constants: TypeAlias = dict[int, Any]
Period: TypeAlias = Callable[[Sequence[Any]], tuple[int, int] | None]


class Reads(Enum):
    """The part of a document that a function needs. ``expression_compiler`` reads it without decoding all of it."""

    PATH = auto()
    TEXT_AT_PATH = auto()
    JSON_TYPE = auto()


class CallKernel(NamedTuple):
    make: Callable[[str, Constants], Kernel | None] = lambda name, constants: None
    """Returns the kernel of a call. It gets the name, and the values of the constant arguments by their indexes."""
    meet: Callable[[Builder, list[Item]], Sequence[Item]] | None = None
    """Converts the constant arguments for the others, as the code for single rows does."""
    tests_equality: bool = False
    """Whether it compares its arguments as ``=`` does, so that texts can be meant as times."""
    period: Period | None = None
    """Returns which argument is a time, and a length such that only its period of this length matters. Then there
    are few different values."""
    rounding: str = ""
    """How it rounds a quotient, which then need not be computed in full."""
    reads: Reads | None = None


NO_KERNEL: Final = CallKernel()


def of_function(name: str) -> CallKernel:
    function = functions.find(name)
    if not isinstance(function, functions.Scalar) or not function.kernel:
        return NO_KERNEL
    kernel: CallKernel = globals()[function.kernel]
    return kernel


def _always(kernel: Kernel, *, period: Period | None = None, rounding: str = "") -> CallKernel:
    return CallKernel(lambda name, constants: kernel, period=period, rounding=rounding)


# ── values of any type ────────────────────────────────────────────────────────────────────────────────────────────


def _nullif(name: str, constants: Constants) -> Kernel | None:
    equal = met(lambda inputs, work: compared(pb.OP_EQ, inputs[0], inputs[1], work), constants)

    async def kernel(inputs: list[Any], work: Work) -> Answer:
        answer = await equal(inputs, work)
        if answer is None or not isinstance(answer[0], Coded):
            return None
        return chosen([inputs[0], Constant(None, 1)], (answer[0].codes == TRUE).view(np.uint8)), answer[1]

    return None if 0 in constants else kernel


async def _extreme(op: int, inputs: list[Any], work: Work) -> Answer:
    if not all(domain_of(one) in (NUMBER, FLOAT) for one in inputs):
        return None
    best, aside = inputs[0], None
    for other in inputs[1:]:
        answer = await compared(op, other, best, work)
        if answer is None or not isinstance(answer[0], Coded):
            return None
        is_better, nulls = answer[0].codes == TRUE, nulls_of(best)
        best = chosen([best, other], (is_better if nulls is None else is_better | nulls).view(np.uint8))
        aside = either(either(aside, answer[1]), best.odd_rows if isinstance(best, Typed) else None)
    return best, aside


NULLIF: Final = CallKernel(_nullif, comparands.meet, tests_equality=True)
GREATEST: Final = CallKernel(lambda name, constants: met(partial(_extreme, pb.OP_GT), constants), comparands.meet_all)
LEAST: Final = CallKernel(lambda name, constants: met(partial(_extreme, pb.OP_LT), constants), comparands.meet_all)

# ── numbers ───────────────────────────────────────────────────────────────────────────────────────────────────────


def _rounding(rounding: str) -> CallKernel:
    return _always(pure(partial(numbers.rounded, rounding)), rounding=rounding)


def _from_math(largest: float, name: str, constants: Constants) -> Kernel:
    """Return the kernel that calls the function of the same name in ``math``, for arguments up to this size."""
    return pure(partial(powers.of_angles, getattr(math, name), largest), is_slow=True)


ROUND: Final = _rounding("round")
FLOOR: Final = _rounding("floor")
CEIL: Final = _rounding("ceil")
TRUNC: Final = _rounding("trunc")
ABS: Final = _always(pure(partial(numbers.signed, np.abs)))
SIGN: Final = _always(pure(numbers.sign))
MODULO: Final = _always(pure(numbers.modulo))
WIDTH_BUCKET: Final = _always(pure(numbers.width_bucket))
OF_FLOAT: Final = CallKernel(partial(_from_math, 1e300))
OF_RATIO: Final = CallKernel(partial(_from_math, 1))
SQUARE_ROOT: Final = _always(pure(powers.square_root, is_slow=True))
POWER: Final = _always(pure(powers.power, is_slow=True))
LN: Final = _always(pure(partial(powers.logarithm, math.log), is_slow=True))
LOG10: Final = _always(pure(partial(powers.logarithm, math.log10), is_slow=True))
EXP: Final = _always(pure(partial(powers.of_floats, math.exp, -700, 700), is_slow=True))

# ── times ─────────────────────────────────────────────────────────────────────────────────────────────────────────

DATE: Final = _always(DATE_OF)
DATE_TRUNC: Final = _always(timed(times.truncated, 1), period=times.period_of_unit)
DATE_BIN: Final = _always(timed(times.binned, 1))
EXTRACT: Final = _always(timed(times.extracted, 1), period=times.period_of_unit)
DATE_PART: Final = _always(timed(times.part, 1), period=times.period_of_unit)
TIMEZONE: Final = _always(pure(times.on_clocks, is_slow=True))
TO_TIMESTAMP: Final = _always(pure(times.of_seconds))
TO_CHAR: Final = CallKernel(period=times.period_of_template)


async def coarser(period: Period, inputs: list[Any], work: Work) -> Mask:
    """Round the time among the operands of a function as far as the result stays the same. Return the rows for which
    it may not."""
    found = period(inputs)
    if found is None or isinstance(inputs[found[0]], Documents):
        return None
    at, length = found
    aside = await as_times(inputs, [at], work)
    if (answer := times.floored(time := inputs[at], length)) is None:
        return aside
    inputs[at] = answer[0]
    return either(aside, time.odd_rows)


# ── JSON and arrays ───────────────────────────────────────────────────────────────────────────────────────────────


async def _length(inputs: list[Any], work: Work, *, zero_is_null: bool = False) -> Answer:
    if not isinstance(inputs[0], Documents) or not all(
        isinstance(one, Constant) and one.value == 1 for one in inputs[1:]
    ):
        return None
    return await arrays.length(inputs[0], work, zero_is_null=zero_is_null)


def _contains(name: str, constants: Constants) -> Kernel | None:
    async def kernel(inputs: list[Any], work: Work) -> Answer:
        return await arrays.contains(inputs[0], constants[1], work) if isinstance(inputs[0], Documents) else None

    return kernel if 1 in constants else None


ARRAY_SIZE: Final = _always(_length)
ARRAY_LENGTH: Final = _always(partial(_length, zero_is_null=True))
CONTAINS: Final = CallKernel(_contains, lambda builder, items: [comparands.as_json(builder, one) for one in items])
AT_PATH: Final = CallKernel(reads=Reads.PATH)
TEXT_AT_PATH: Final = CallKernel(reads=Reads.TEXT_AT_PATH)
JSON_TYPE: Final = CallKernel(reads=Reads.JSON_TYPE)
