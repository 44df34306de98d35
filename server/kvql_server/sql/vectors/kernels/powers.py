"""Kernels for powers, roots, logarithms and angles. They give the same digits as the code for single rows."""

from __future__ import annotations

import math
from collections.abc import Callable
from decimal import Context
from functools import cache
from typing import Final

import numpy as np

from kvql_server.engines.column_cache.growing import Array
from kvql_server.sql.vectors.base import Constant
from kvql_server.sql.vectors.kernels import Answer
from kvql_server.sql.vectors.kernels.numbers import (
    DIGITS,
    floats,
    multiply,
    number_of,
    operands,
    rounded,
    scales_of,
    to_float,
    weights_of,
)
from kvql_server.sql.vectors.kinds import FLOAT, NUMBER, SCALE_MAX, WIDE_TENS, Mask, Plain, Typed, either

_POWER_MAX: Final = 4
_HEAD_BITS: Final = 9
"""The logarithm of so many first bits of a number comes from a table, and that of the rest from a series."""
_DOUBT: Final = 1e-6 + 2e14 * float(np.finfo(np.longdouble).eps)
"""The largest error of a logarithm before it is rounded, in units of its last digit."""


def of_floats(function: Callable[[float], float], least: float, most: float, given: Plain) -> Answer:
    """Call a function of ``math`` for the FLOAT and INTEGER values above ``least`` and below ``most``. Numpy's own
    functions differ in the last digit."""
    if not (found := operands(given)) or np.all(found[0].marks):
        return None
    [a] = found
    data = floats(a)
    aside = (data <= least) | (data >= most) | (a.marks != 0)
    data = np.where(aside, 1.0, data)
    data = np.sqrt(data) if function is math.sqrt else np.fromiter(map(function, data.tolist()), np.float64, len(data))
    return Typed(FLOAT, data, empty=a.empty), aside if a.empty is None else aside & ~a.empty


def of_angles(function: Callable[[float], float], most: float, given: Plain) -> Answer:
    """Call a function that converts any number to FLOAT first."""
    converted = to_float(given)
    answer = converted and of_floats(function, -most, most, converted[0])
    return converted and answer and (answer[0], either(answer[1], converted[1]))


def square_root(given: Plain) -> Answer:
    if not (found := operands(given)) or not np.any(found[0].marks):
        return of_floats(math.sqrt, 0, math.inf, given)
    [a] = found
    aside = (a.data < 0) | (a.marks == 0)
    scales = np.maximum(DIGITS - 1 - 2 * weights_of(a)[0], scales_of(a))
    if (scale := int(scales.max())) > SCALE_MAX:
        return None
    # one more digit decides about the rounding
    squares = np.abs(a.data).astype(object) * WIDE_TENS[2 * scales + 2] // 10**a.scale
    roots = (np.fromiter(map(math.isqrt, squares.tolist()), object, len(squares)) + 5) // 10
    aside = aside if a.empty is None else aside & ~a.empty
    return number_of(roots * WIDE_TENS[scale - scales], scale, scales + 1, a.empty, aside)


def power(given: Plain, exponent: Plain) -> Answer:
    """Raise numbers to a small constant power."""
    times = exponent.value if isinstance(exponent, Constant) else None
    if not (found := operands(given)) or type(times) is not int or not 1 <= times <= _POWER_MAX:
        return None
    [a] = found
    if not np.any(a.marks):
        return of_floats(lambda number: math.pow(number, times), -1e30, 1e30, given)
    answer: tuple[Plain, Mask] = a, np.asarray(a.marks == 0) | (scales_of(a) > DIGITS)
    for _ in range(times - 1):
        if (product := multiply(answer[0], a)) is None:
            return None
        answer = product[0], either(answer[1], product[1])
    out = rounded("round", answer[0], Constant(DIGITS, 1))
    return out and (out[0], either(answer[1], out[1]))


@cache
def _logarithms(*, is_natural: bool) -> tuple[Array, Array, np.longdouble]:
    """Return the logarithms of small integers in units of the last digit, as whole units and fractions. Also return the
    units of the logarithm of e."""
    context = Context(prec=40)
    unit = context.divide(10**DIGITS, 1 if is_natural else context.ln(10))
    units = [context.multiply(context.ln(max(n, 1)), unit) for n in range(1 + (1 << _HEAD_BITS))]
    fractions = [float(context.remainder(one, 1)) for one in units]
    return np.array(list(map(int, units))), np.array(fractions), np.longdouble(str(unit))


def logarithm(function: Callable[[float], float], given: Plain, *more: Plain) -> Answer:
    """Compute ``math.log`` or ``math.log10``, also of decimals."""
    if more or not (found := operands(given)):
        return None
    [a] = found
    if not np.any(a.marks) or a.is_wide:
        return of_floats(function, 0, math.inf, given)
    wholes, fractions, unit = _logarithms(is_natural=function is math.log)
    data = np.maximum(a.data, 1)
    shift = np.maximum(np.frexp(data)[1].astype(np.int64) - _HEAD_BITS, 0)
    head = data >> shift
    # ln(x / y) = 2 (z + z³/3 + z⁵/5 + …) with z = (x - y) / (x + y)
    z = (data - (head << shift)).astype(np.longdouble) / (data + (head << shift))
    square = z * z
    units = wholes.take(head) + shift * wholes[2] - a.scale * wholes[10]
    rest = fractions.take(head) + shift * fractions[2] - a.scale * fractions[10]
    rest = rest + 2 * unit * z * (1 + square * (1 / 3 + square * (1 / 5 + square / 7)))
    size = np.abs(np.log(data) - a.scale * math.log(10))
    step = np.where(size < 10, 1, 10)  # a large logarithm has one digit less after the point
    rest = (rest + units % step) / step
    whole = (rest + 0.5).astype(np.int64)
    whole -= whole > rest + 0.5
    aside = (np.abs(rest - whole) > 0.5 - _DOUBT) | (size < 0.11) | (np.abs(size - 10) < 2e-4) | (size > 99)
    aside |= (a.data <= 0) | (a.marks == 0) | (scales_of(a) >= DIGITS)
    marks = (DIGITS + (step == 1)).astype(np.uint8)
    out = Typed(NUMBER, (units // step + whole) * step, DIGITS, marks, a.empty)
    return out, aside if a.empty is None else aside & ~a.empty
