"""Kernels for arithmetic, rounding and the casts between numbers."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, cast

import numpy as np

from kvql_server.engines.column_cache.growing import Array
from kvql_server.sql.vectors.base import Constant
from kvql_server.sql.vectors.kernels import Answer
from kvql_server.sql.vectors.kinds import (
    FLOAT,
    LIMIT,
    NUMBER,
    RARE,
    SCALE_MAX,
    TENS,
    WIDE_LIMIT,
    WIDE_TENS,
    Mask,
    Plain,
    Typed,
    either,
    narrowed,
    some,
    spread,
)

_EXACT_FLOAT: Final = 2**53
DIGITS: Final = 16
"""The usual number of digits of a quotient, a root and a logarithm."""


def operand(vector: Plain) -> Typed | None:
    """Return a typed vector. That of a constant has one row, which numpy repeats."""
    if isinstance(vector, Constant) and type(vector.value) is int and abs(vector.value) < LIMIT:
        return Typed(NUMBER, np.array([vector.value]), top=abs(vector.value))
    one = spread(vector, 1) if isinstance(vector, Constant) else vector
    return one if isinstance(one, Typed) else None


def operands(*vectors: Plain) -> list[Typed]:
    """Return operands that are numbers, or an empty list."""
    found = [one for one in map(operand, vectors) if one is not None and one.domain <= FLOAT]
    return found if len(found) == len(vectors) else []


def _marks(marks: Any) -> Any:
    return int(marks) if np.ndim(marks) == 0 else int(marks[0]) if len(marks) == 1 else marks.astype(np.uint8)


def scales_of(vector: Typed) -> Any:
    """Return the digits after the point with which each number is written."""
    return vector.marks - (vector.marks > 0) if type(vector.marks) is not int else max(vector.marks - 1, 0)


def _times(data: Array, factor: int) -> Array:
    return data if factor == 1 else data * factor


def _fitting(estimate: Callable[..., Any], *vectors: Typed) -> tuple[list[Array], Mask]:
    """Return the data of operands so that an operation cannot overflow, and rare rows that are too large and have 0
    instead. ``estimate`` returns the largest number that the operation makes of numbers without a sign."""
    data = [one.data for one in vectors]
    if not any(one.is_wide for one in vectors):
        if estimate(*[one.top + 1 for one in vectors]) < LIMIT or estimate(*[v.measure() + 1 for v in vectors]) < LIMIT:
            return data, None
        if estimate(*[1] * len(data)) < LIMIT:
            large = estimate(*[np.abs(one) + 1.0 for one in data]) >= LIMIT / 2
            if np.count_nonzero(large) * RARE <= len(large):
                return [one * ~large for one in data], large
    return [one.astype(object, copy=False) for one in data], None


def number_of(data: Array, scale: int, marks: Any, empty: Mask, aside: Mask, top: int = -1) -> Answer:
    out = Typed(NUMBER, data, scale, _marks(marks), empty, None, top if aside is None and top < LIMIT else -1)
    if not out.is_wide:
        return out, aside
    if out.measure() >= LIMIT * 10**scale:  # an INTEGER may be out of range
        size = np.abs(data)
        aside = either(aside, large := (size >= WIDE_LIMIT) | ((size >= LIMIT * 10**scale) & (out.marks == 0)))
        out = Typed(NUMBER, np.where(large, 0, data), scale, out.marks, empty)
    if out.top < LIMIT:
        out = narrowed(out)
    return out, aside


def floats(vector: Typed) -> Array:
    """Return the nearest floats."""
    if vector.domain == FLOAT:
        return vector.data
    if not vector.is_wide and vector.scale <= 22 and min(vector.top, vector.measure()) < _EXACT_FLOAT:
        return np.divide(vector.data, float(10**vector.scale))
    return np.array(vector.data.astype(object) / 10**vector.scale, np.float64)


def _float(compute: Callable[..., Array], *vectors: Typed) -> Answer:
    with np.errstate(all="ignore"):
        data = compute(*map(floats, vectors))
    wrong, empty = some(~np.isfinite(data)), either(vectors[0].empty, vectors[-1].empty)
    if wrong is None:
        return Typed(FLOAT, data, empty=empty), None
    return Typed(FLOAT, np.where(wrong, 0.0, data), empty=empty), wrong if empty is None else wrong & ~empty


def aligned(a: Typed, b: Typed) -> tuple[Array, Array, int, Mask]:
    """Return the data of two numbers with a common scale, this scale, and the rows that do not fit."""
    scale = max(a.scale, b.scale)
    f, g = 10 ** (scale - a.scale), 10 ** (scale - b.scale)
    (x, y), aside = _fitting(lambda x, y: x * f + y * g, a, b)
    return _times(x, f), _times(y, g), scale, aside


def add(left: Plain, right: Plain, combine: Any = np.add) -> Answer:
    if not (both := operands(left, right)):
        return None
    a, b = both
    if FLOAT in (a.domain, b.domain):
        return _float(combine, a, b)
    x, y, scale, aside = aligned(a, b)
    top = a.top * 10 ** (scale - a.scale) + b.top * 10 ** (scale - b.scale)
    return number_of(combine(x, y), scale, np.maximum(a.marks, b.marks), either(a.empty, b.empty), aside, top)


def subtract(left: Plain, right: Plain) -> Answer:
    return add(left, right, np.subtract)


def multiply(left: Plain, right: Plain) -> Answer:
    if not (both := operands(left, right)):
        return None
    a, b = both
    if FLOAT in (a.domain, b.domain):
        return _float(np.multiply, a, b)
    if max(a.scale, int(np.max(a.marks))) + max(b.scale, int(np.max(b.marks))) > SCALE_MAX:
        return None
    (x, y), aside = _fitting(lambda x, y: x * y, a, b)
    marks = a.marks + b.marks - ((a.marks > 0) & (b.marks > 0))
    return number_of(x * y, a.scale + b.scale, marks, either(a.empty, b.empty), aside, a.top * b.top)


def _truncated(x: Array, y: Array) -> Array:
    """Divide integers, and round towards zero."""
    if x.min() >= 0 and y.min() > 0:
        return x // (y if len(y) > 1 else y[0])
    return cast("Array", np.abs(x) // np.abs(y) * (np.sign(x) * np.sign(y)))


def _divisible(a: Typed, b: Typed) -> tuple[Array, Array, int, Mask]:
    """Return the result of ``aligned`` without zeros in the divisor."""
    x, y, scale, aside = aligned(a, b)
    if (zeros := some(y == 0)) is not None:
        y, empty = np.where(zeros, 1, y), either(a.empty, b.empty)
        aside = either(aside, np.broadcast_to(zeros, max(len(x), len(y))) & (True if empty is None else ~empty))
    return x, y, scale, aside


def modulo(left: Plain, right: Plain) -> Answer:
    if not (both := operands(left, right)) or FLOAT in (both[0].domain, both[1].domain):
        return None
    a, b = both
    x, y, scale, aside = _divisible(a, b)
    return number_of(x - _truncated(x, y) * y, scale, np.maximum(a.marks, b.marks), either(a.empty, b.empty), aside)


def weights_of(vector: Typed) -> tuple[Array, Array]:
    """Return the position and the value of the first digit of each number in base 10,000."""
    size, scale = np.abs(vector.data), vector.scale
    tens = WIDE_TENS if vector.is_wide else TENS
    if not vector.is_wide and 0 <= scale <= 4 and size.max(initial=0) < TENS[scale + 4]:
        # Typical amounts have at most one such digit on each side of the point, so they need no search.
        whole = size // TENS[scale]
        is_fraction = (whole == 0) & (size != 0)
        return -is_fraction.astype(np.int64), np.where(is_fraction, size * TENS[4 - scale], whole)
    weights = (tens.searchsorted(size, "right") - 1 - scale) // 4 * (size != 0)
    shift = scale + 4 * weights
    return weights, size * tens[np.maximum(-shift, 0)] // tens[np.clip(shift, 0, len(tens) - 1)]


def divide(left: Plain, right: Plain) -> Answer:
    if not (both := operands(left, right)):
        return None
    a, b = both
    if FLOAT in (a.domain, b.domain):
        return _float(np.divide, a, b)
    x, y, _, aside = _divisible(a, b)
    empty, is_whole = either(a.empty, b.empty), (a.marks | b.marks) == 0
    if np.all(is_whole):
        return number_of(_truncated(x, y), 0, 0, empty, aside)
    (weight_a, first_a), (weight_b, first_b) = weights_of(a), weights_of(b)
    scales = DIGITS - 4 * (weight_a - weight_b - (first_a <= first_b))
    scales = np.maximum(np.maximum(scales, scales_of(a)), scales_of(b)) * np.logical_not(is_whole)
    scale = int(scales.max() if empty is None else (scales := scales * ~empty).max())
    if scale > SCALE_MAX:
        return None
    marks = scales + np.logical_not(is_whole)
    if np.any(is_whole):
        x = np.where(is_whole, _truncated(x, y) * y, x)
    exact = next((n for n in range(9) if len(y) == 1 and not 10**n % int(y[0])), None)
    if exact is not None and np.all((scales >= exact) | is_whole | (False if empty is None else empty)):
        factor = 10**exact // int(y[0])  # the further digits are zeros
        [x], large = _fitting(lambda x: x * abs(factor), Typed(NUMBER, x))
        return number_of(x * factor, exact, marks, empty, either(aside, large))
    if (found := _long_division(x, y, scales, scale)) is not None:
        return number_of(found, scale, marks, empty, aside)
    data = _half_up(x.astype(object) * WIDE_TENS[scales] * np.sign(y), np.abs(y).astype(object))
    return number_of(data * WIDE_TENS[scale - scales] if scales.min() < scale else data, scale, marks, empty, aside)


def divide_exactly(left: Plain, right: Plain) -> Answer:
    """Divide as ``operators.divide_exactly`` does: a quotient of two integers has only the digits that it needs."""
    if not (both := operands(left, right)) or FLOAT in (both[0].domain, both[1].domain):
        return divide(left, right)
    a, b = both
    answer = divide(Typed(NUMBER, a.data, a.scale, np.maximum(a.marks, 1), a.empty, a.odd), right)
    are_integers = (a.marks | b.marks) == 0
    if answer is None or not np.any(are_integers):
        return answer
    quotient, aside = answer
    assert isinstance(quotient, Typed)
    digits = _needed_digits(quotient.data, quotient.scale)
    marks = np.where(are_integers, digits + (digits > 0), quotient.marks)
    return number_of(quotient.data, quotient.scale, marks, quotient.empty, aside)


def _needed_digits(data: Array, scale: int) -> Array:
    """Return how many digits each number has after its point, without trailing zeros."""
    digits = np.full(len(data), scale)
    rows = np.flatnonzero(data % 10 == 0)
    rest = data[rows] if scale < len(TENS) else data[rows].astype(object)
    left = digits[rows]
    for count in [2**power for power in reversed(range(scale.bit_length()))]:
        has_zeros = (left >= count) & (rest % 10**count == 0)
        rest = np.where(has_zeros, rest // 10**count, rest)
        left -= count * has_zeros
    digits[rows] = left
    return digits


def _long_division(x: Array, y: Array, scales: Array, scale: int) -> Array | None:
    """Return quotients that are rounded to ``scales`` digits and have ``scale``, or None if they need wide numbers."""
    if x.dtype == object or (step := len(str(LIMIT // Typed(NUMBER, y).top)) - 1) < 3:
        return None
    divisor, left = np.abs(y), scales.astype(np.int64)
    data, rest = np.divmod(np.abs(x), divisor)
    if (int(data.max()) + 1) * 10**scale >= LIMIT:
        return None
    for _ in range(0, scale, step):
        count = np.minimum(left, step)
        digits, rest = np.divmod(rest * (tens := TENS.take(count)), divisor)
        data, left = data * tens + digits, left - count
    return cast("Array", (data + (2 * rest >= divisor)) * TENS.take(scale - scales) * np.sign(x) * np.sign(y))


def _half_up(x: Array, y: Any) -> Array:
    return cast("Array", (x + y // 2) // y if x.min() >= 0 else (np.abs(x) + y // 2) // y * np.sign(x))


_ROUNDINGS: Final[dict[str, tuple[Callable[[Array, Any], Array], Callable[[Array], Array]]]] = {
    "round": (_half_up, np.rint),
    "floor": (np.floor_divide, np.floor),
    "ceil": (lambda x, y: -(-x // y), np.ceil),
    "trunc": (lambda x, y: np.abs(x) // y * np.sign(x), np.trunc),
}
"""For each function: how it divides an integer by a positive one, and how it rounds a float."""


def _places(name: str, more: tuple[Plain, ...]) -> int | None:
    """Return the digits after the point that a function keeps."""
    if not more:
        return 0
    places = more[0].value if isinstance(more[0], Constant) and name in ("round", "trunc") else None
    return places if type(places) is int and 0 <= places <= 18 else None


def rounded(name: str, given: Plain, *more: Plain) -> Answer:
    places = _places(name, more)
    if not (found := operands(given)) or places is None:
        return None
    [a] = found
    if a.domain == FLOAT:
        return None if more else _float(_ROUNDINGS[name][1], a)
    marks = 1 + places if more else np.minimum(a.marks, 1)
    if places >= a.scale:
        return number_of(a.data, a.scale, marks, a.empty, None, a.top)
    divisor = 10 ** (a.scale - places)
    data = _ROUNDINGS[name][0](a.data if divisor < LIMIT else a.data.astype(object), divisor)
    return number_of(data, places, marks, a.empty, None)


def rounded_quotient(name: str, left: Plain, right: Plain, *more: Plain) -> Answer:
    """Round a quotient without computing all its digits."""
    places, both = _places(name, more), operands(left, right)
    if places is not None and both and both[0].domain == both[1].domain == NUMBER:
        a, b = both
        x, y, _, aside = _divisible(a, b)
        top = Typed(NUMBER, x).top * 10**places
        slack = 2 * top // 10**DIGITS  # the quotient has so few digits that it can cross a border this near to it
        if x.dtype != object and top < LIMIT and (not slack or 2 * RARE * slack < int(np.abs(y).min())):
            is_whole = (a.marks | b.marks) == 0
            if np.any(is_whole):
                x = np.where(is_whole, _truncated(x, y) * y, x)
            x, y = (x, y) if y.min() > 0 else (x * np.sign(y), np.abs(y))
            x, y = _times(x, 10**places), y if len(y) > 1 else y[0]
            data = _ROUNDINGS[name][0](x, y)
            if slack:
                rest = 2 * x - 2 * x // y * y
                aside = either(aside, some((rest != 0) & (np.minimum(rest, y - rest) <= slack)))
            marks = 1 + places if more else np.logical_not(is_whole)
            return number_of(data, places, marks, either(a.empty, b.empty), aside)
    quotient = divide(left, right)
    answer = quotient and rounded(name, quotient[0], *more)
    return quotient and answer and (answer[0], either(answer[1], quotient[1]))


def signed(compute: Callable[[Array], Array], given: Plain) -> Answer:
    """Change the sign of numbers."""
    if not (found := operands(given)):
        return None
    [a] = found
    return (
        _float(compute, a) if a.domain == FLOAT else number_of(compute(a.data), a.scale, a.marks, a.empty, None, a.top)
    )


def sign(given: Plain) -> Answer:
    if not (found := operands(given)):
        return None
    [a] = found
    if a.domain == FLOAT:
        return _float(lambda data: np.sign(data) + 0.0, a)
    return number_of(np.sign(a.data), 0, np.minimum(a.marks, 1), a.empty, None, 1)


def width_bucket(*given: Plain) -> Answer:
    """Number the buckets between constant bounds."""
    found, count = operands(*given), given[3].value if isinstance(given[3], Constant) else None
    if not found or type(count) is not int or not 0 < count < LIMIT or any(one.domain == FLOAT for one in found):
        return None
    a, low, high, _ = found
    if len(low) > 1 or len(high) > 1 or low.empty is not None or high.empty is not None:
        return None
    scale = max(a.scale, low.scale, high.scale)
    start, end = (int(one.data[0]) * 10 ** (scale - one.scale) for one in (low, high))
    if start == end:
        return None
    factor = 10 ** (scale - a.scale)
    [x], aside = _fitting(lambda x: (x * factor + abs(start) + abs(end)) * count, a)
    buckets = np.clip((x * factor - start) * count // (end - start) + 1, 0, count + 1)
    return Typed(NUMBER, buckets.astype(np.int64), empty=a.empty), aside


def to_float(given: Plain) -> Answer:
    return _float(np.positive, *found) if (found := operands(given)) else None


def to_decimal(given: Plain, *more: Plain) -> Answer:
    if not (found := operands(given)) or found[0].domain == FLOAT:
        return None
    [a] = found
    if not more:
        return number_of(a.data, a.scale, np.maximum(a.marks, 1), a.empty, None, a.top)
    precision, places, *_ = [*[one.value for one in more if isinstance(one, Constant)], 0]
    answer = rounded("round", a, Constant(places, 1)) if places < precision <= 100 else None
    if answer is None or not isinstance(out := answer[0], Typed):
        return None
    limit = 10 ** (precision - places + out.scale)
    aside = either(answer[1], (out.data == 0) & (a.data < 0))  # it keeps its sign
    return out, aside if out.top < limit else either(aside, np.abs(out.data) >= limit)


def to_integer(given: Plain, *more: Plain) -> Answer:
    answer = rounded("round", given)
    if answer is None or not isinstance(out := answer[0], Typed):
        return None
    if out.domain == NUMBER:
        return number_of(out.data, out.scale, 0, out.empty, answer[1])
    large = np.abs(out.data) >= LIMIT
    return Typed(NUMBER, np.where(large, 0, out.data).astype(np.int64), empty=out.empty), large
