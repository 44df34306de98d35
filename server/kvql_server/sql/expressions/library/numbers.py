"""Define the functions for numbers.

As in PostgreSQL, roots, powers and logarithms of DECIMAL are DECIMAL, with about 16 significant digits. Those of
INTEGER are FLOAT.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from decimal import (
    MAX_EMAX,
    MIN_EMIN,
    ROUND_CEILING,
    ROUND_DOWN,
    ROUND_FLOOR,
    ROUND_HALF_UP,
    Context,
    Decimal,
    InvalidOperation,
)
from fractions import Fraction
from typing import Any, Final

from kvql import errors
from kvql.errors import Error
from kvql.values import DECIMAL_DIGITS_MAX, EXACT, INTEGER_MAX, Type, check_decimal
from kvql.values.limits import too_many_digits
from kvql_server.sql.expressions.library import operators
from kvql_server.sql.expressions.library.operators import scale_of
from kvql_server.sql.expressions.library.readings import NUMBERS, Types
from kvql_server.sql.expressions.library.signatures import DECIMAL, FLOAT, INTEGER, NUMBER, Parameter, define

_NOT_DECIMAL: Final[Parameter] = {Type.FLOAT: None, Type.INTEGER: float}
_AS_DECIMAL: Final[Parameter] = {**DECIMAL, Type.FLOAT: lambda number: check_decimal(Decimal(repr(number)))}


def _same(arguments: Sequence[Types]) -> Types:
    return arguments[0] & NUMBERS


def _integer(number: int) -> int:
    if number > INTEGER_MAX:
        raise errors.error(errors.OVERFLOW, "INTEGER out of range", hint="cast the operand to DECIMAL")
    return number


@define("abs", _same, NUMBER)
def absolute(number: Any) -> Any:
    # use copy_abs() for decimals, because abs() would round them to the precision that is set for the current thread
    if type(number) is Decimal:
        return number.copy_abs()
    return _integer(abs(number)) if type(number) is int else abs(number)


define("sign", _same, NUMBER)(lambda number: type(number)((number > 0) - (number < 0)))
define("gcd", Type.INTEGER, INTEGER, INTEGER)(lambda a, b: _integer(math.gcd(a, b)))
define("lcm", Type.INTEGER, INTEGER, INTEGER)(lambda a, b: _integer(math.lcm(a, b)))
define("mod", Type.INTEGER, INTEGER, INTEGER)(operators.modulo)
define("mod", Type.DECIMAL, DECIMAL, DECIMAL)(operators.modulo)
define("pi", Type.FLOAT)(lambda: math.pi)


@define("div", Type.DECIMAL, DECIMAL, DECIMAL)
def whole_quotient(a: Decimal, b: Decimal) -> Decimal:
    if not b:
        raise operators.division_by_zero()
    return _rounded(EXACT.divide_int(a, b), 0)


@define("random", Type.FLOAT)
def random_fraction() -> float:
    import random

    return random.random()


@define("width_bucket", Type.INTEGER, NUMBER, NUMBER, NUMBER, INTEGER)
def width_bucket(number: Any, low: Any, high: Any, count: int) -> int:
    if count <= 0:
        raise _invalid("count must be greater than zero", "2201G")
    if not all(type(n) is not float or math.isfinite(n) for n in (number, low, high)):
        raise _invalid("operand, lower bound, and upper bound must be finite")
    at, start, end = (Fraction(str(n)) for n in (number, low, high))
    if start == end:
        raise _invalid("lower bound cannot equal upper bound", "2201G")
    return _integer(max(0, min(count + 1, math.floor((at - start) / (end - start) * count) + 1)))


def _invalid(message: str, specific_sqlstate: str = errors.INVALID) -> Error:
    return errors.error(errors.INVALID, message).about(specific_sqlstate=specific_sqlstate)


# ── rounding ──────────────────────────────────────────────────────────────────────────────────────────────────────


def _rounded(value: Decimal, places: int, rounding: str = ROUND_HALF_UP) -> Decimal:
    """Round a decimal to this number of digits after the point. Raise error 22003 if the result has too many digits."""
    kept = max(-DECIMAL_DIGITS_MAX - 1, min(places, DECIMAL_DIGITS_MAX + 1))
    try:
        out = value.quantize(Decimal(1).scaleb(-kept), rounding, EXACT)
        if kept < 0:
            out = out.quantize(Decimal(1), context=EXACT)
    except InvalidOperation:
        raise too_many_digits() from None
    return check_decimal(out if out else out.copy_abs())


def _define_whole(names: str, of_float: Callable[[float], int], rounding: str) -> None:
    """Define a function that rounds a number to an integral value of the same type."""

    @define(names, _same, NUMBER)
    def whole(number: Any) -> Any:
        if type(number) is float:
            # keep the sign if the result is zero: ceil(-0.5e0) is -0
            return math.copysign(of_float(number), number) if math.isfinite(number) else number
        return number if type(number) is int else _rounded(number, 0, rounding)


_define_whole("round", round, ROUND_HALF_UP)
_define_whole("floor", math.floor, ROUND_FLOOR)
_define_whole("ceil ceiling", math.ceil, ROUND_CEILING)
_define_whole("trunc", math.trunc, ROUND_DOWN)
define("round", Type.DECIMAL, _AS_DECIMAL, INTEGER)(_rounded)
define("trunc", Type.DECIMAL, _AS_DECIMAL, INTEGER)(lambda number, places: _rounded(number, places, ROUND_DOWN))

# ── roots, powers and logarithms ──────────────────────────────────────────────────────────────────────────────────

_DIGITS: Final = 16
_ROUGH: Final = Context(prec=20, Emax=MAX_EMAX, Emin=MIN_EMIN, traps=[])
_USUAL: Final = Context(prec=36, Emax=MAX_EMAX, Emin=MIN_EMIN, traps=[])
_USUAL_SCALE: Final = 24
"""Results with at most this scale are first computed in ``_USUAL``. Most then have ten digits to spare already."""


def _of_floats(compute: Callable[..., float]) -> Callable[..., float]:
    """Return a function that raises KVQL's errors instead of those of ``math``."""

    def checked(*numbers: float) -> float:
        try:
            out = compute(*numbers)
            if math.isinf(out) and all(map(math.isfinite, numbers)):
                raise OverflowError
        except OverflowError:
            raise errors.error(errors.OVERFLOW, "FLOAT out of range: overflow") from None
        except ValueError:
            raise errors.error(errors.OVERFLOW, "input is out of range") from None
        return out

    return checked


def _computed(compute: Callable[[Context], Decimal], scale: int, *operands: Decimal) -> Decimal:
    """Compute a decimal with ``scale`` digits after the point, or with as many as one of the operands has."""
    scale = min(max(scale, 0, *map(scale_of, operands)), DECIMAL_DIGITS_MAX)
    context = _USUAL if scale <= _USUAL_SCALE else _ROUGH
    rough = compute(context)
    digits = max(rough.adjusted() + 1, 0) + scale
    if not rough.is_finite() or digits > DECIMAL_DIGITS_MAX + 1:
        raise too_many_digits()
    return _rounded(rough if digits + 10 <= context.prec else compute(Context(prec=digits + 10, traps=[])), scale)


def _exponent(natural: Decimal) -> int:
    """Return the approximate power of ten of the number that has this natural logarithm."""
    return int(max(-2.0 * DECIMAL_DIGITS_MAX, min(float(natural) / math.log(10), 2.0 * DECIMAL_DIGITS_MAX)))


def _log_exponent(number: Decimal) -> int:
    """Return the approximate power of ten of a number's natural logarithm."""
    if Decimal("0.9") <= number <= Decimal("1.1"):
        return 0 if number == 1 else EXACT.subtract(number, 1).adjusted()
    return int(math.log10(abs(math.log(number) if -300 < number.adjusted() < 300 else float(_ROUGH.ln(number)))))


def _loggable(number: Any) -> Any:
    if number <= 0:
        raise _invalid(f"cannot take logarithm of {'a negative number' if number else 'zero'}", "2201E")
    return number


@define("sqrt", Type.DECIMAL, DECIMAL)
@define("sqrt", Type.FLOAT, _NOT_DECIMAL)
def sqrt(number: Any) -> Any:
    if number < 0:
        raise _invalid("cannot take square root of a negative number", "2201F")
    if type(number) is float:
        return math.sqrt(number)
    weight = number.adjusted() // 4 if number else 0
    return _computed(lambda context: context.sqrt(number), _DIGITS - 1 - 2 * weight, number)


define("exp", Type.FLOAT, _NOT_DECIMAL)(_of_floats(math.exp))
define("ln", Type.FLOAT, _NOT_DECIMAL)(lambda number: math.log(_loggable(number)))
define("log log10", Type.FLOAT, _NOT_DECIMAL)(lambda number: math.log10(_loggable(number)))


@define("exp", Type.DECIMAL, DECIMAL)
def exp(number: Decimal) -> Decimal:
    return _computed(lambda context: context.exp(number), _DIGITS - _exponent(number), number)


@define("ln", Type.DECIMAL, DECIMAL)
def ln(number: Decimal) -> Decimal:
    return _computed(lambda context: context.ln(number), _DIGITS - _log_exponent(_loggable(number)), number)


@define("log", Type.DECIMAL, _AS_DECIMAL, _AS_DECIMAL)
def log(base: Decimal, number: Decimal) -> Decimal:
    scale = _DIGITS + _log_exponent(_loggable(base)) - _log_exponent(_loggable(number))
    if base == 1:
        raise operators.division_by_zero()
    return _computed(lambda context: context.divide(context.ln(number), context.ln(base)), scale, base, number)


define("log log10", Type.DECIMAL, DECIMAL)(lambda number: log(Decimal(10), number))


@define("power pow ^", Type.FLOAT, FLOAT, FLOAT)
@define("power pow ^", Type.DECIMAL, DECIMAL, DECIMAL)
@define("power pow ^", Type.FLOAT, _NOT_DECIMAL, _NOT_DECIMAL)
def power(base: Any, exponent: Any) -> Any:
    is_float = type(base) is float
    is_whole = (not math.isfinite(exponent) or exponent.is_integer()) if is_float else exponent == int(exponent)
    if base == 0 and exponent < 0:
        raise _invalid("zero raised to a negative power is undefined", "2201F")
    if base < 0 and not is_whole:
        raise _invalid("a negative number raised to a non-integer power yields a complex result", "2201F")
    if is_float:
        return _of_floats(math.pow)(base, exponent)
    if not base or not exponent:
        return _rounded(Decimal(not exponent), max(_DIGITS, scale_of(base)))
    if is_whole and abs(exponent) < 2**31:
        return _computed(lambda context: context.power(base, exponent), _DIGITS, base)
    scale = _DIGITS - _exponent(_ROUGH.multiply(_ROUGH.ln(base.copy_abs()), exponent))
    return _computed(lambda context: context.power(base, exponent), scale, base, exponent)


for _name in (
    "cbrt",
    "degrees",
    "radians",
    "sin",
    "cos",
    "tan",
    "asin",
    "acos",
    "atan",
    "sinh",
    "cosh",
    "tanh",
    "asinh",
    "acosh",
    "atanh",
):
    define(_name, Type.FLOAT, FLOAT)(_of_floats(getattr(math, _name)))
define("atan2", Type.FLOAT, FLOAT, FLOAT)(math.atan2)


define("cot", Type.FLOAT, FLOAT)(_of_floats(lambda angle: 1 / math.tan(angle) if angle else math.inf))

# ── digits and bits ───────────────────────────────────────────────────────────────────────────────────────────────

define("scale", Type.INTEGER, DECIMAL)(scale_of)
define("min_scale", Type.INTEGER, DECIMAL)(lambda number: scale_of(number.normalize(EXACT)))
define("trim_scale", Type.DECIMAL, DECIMAL)(lambda number: _rounded(number, scale_of(number.normalize(EXACT))))
define("&", Type.INTEGER, INTEGER, INTEGER)(int.__and__)
define("|", Type.INTEGER, INTEGER, INTEGER)(int.__or__)
define("#", Type.INTEGER, INTEGER, INTEGER)(int.__xor__)
define("~", Type.INTEGER, INTEGER)(int.__invert__)
define("<<", Type.INTEGER, INTEGER, INTEGER)(lambda number, by: ((number << by % 64) + 2**63) % 2**64 - 2**63)
define(">>", Type.INTEGER, INTEGER, INTEGER)(lambda number, by: number >> by % 64)


@define("factorial", Type.DECIMAL, INTEGER)
def factorial(number: int) -> Decimal:
    if number < 0:
        raise errors.error(errors.OVERFLOW, "factorial of a negative number is undefined")
    return check_decimal(Decimal(math.factorial(min(number, DECIMAL_DIGITS_MAX))))  # larger ones are too long anyway
