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
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.errors import Error
from kvql.language.functions import Volatility
from kvql.values import DECIMAL_DIGITS_MAX, EXACT, INTEGER_MAX, Type, check_decimal
from kvql.values.limits import decimal_of, too_many_digits
from kvql_server.sql.expressions import calls, comparands
from kvql_server.sql.expressions.code_fragments import Item
from kvql_server.sql.expressions.library import functions, operators
from kvql_server.sql.expressions.library.functions import Help, Scalar, define
from kvql_server.sql.expressions.library.operand_coercion import NUMBERS
from kvql_server.sql.expressions.library.operand_types import OperandType
from kvql_server.sql.expressions.library.operators import scale_of
from kvql_server.sql.expressions.library.signatures import DECIMAL, FLOAT, INTEGER, NUMBER, Parameter, Signature, alike
from kvql_server.sql.expressions.postgres.calls import Plain
from kvql_server.sql.expressions.postgres.conversions import (
    FLOAT8,
    INT4,
    UNKNOWN,
    cast,
    common,
    computed,
    marked,
    sql_of,
    typed_null,
)

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder


_help: Final = partial(Help, "numbers")
_ANY_NUMBER: Final = NUMBER._replace(sql="float8")
_NOT_DECIMAL: Final = Parameter("float8", {Type.FLOAT: None, Type.INTEGER: float})
_AS_DECIMAL: Final = Parameter("numeric", {**DECIMAL.accepts, Type.FLOAT: decimal_of})


def _same(arguments: Sequence[OperandType]) -> OperandType:
    return OperandType(arguments[0].stored & NUMBERS)


def _integer(number: int) -> int:
    if number > INTEGER_MAX:
        raise errors.error(errors.OVERFLOW, "INTEGER out of range", hint="cast the operand to DECIMAL")
    return number


def absolute(number: Any) -> Any:
    # use copy_abs() for decimals, because abs() would round them to the precision that is set for the current thread
    if type(number) is Decimal:
        return number.copy_abs()
    return _integer(abs(number)) if type(number) is int else abs(number)


def _of_days(builder: Builder, function: Scalar, operands: list[Item]) -> Item:
    return calls.plain(builder, function, [comparands.as_days(builder, operands[0])])


def _of_same_type(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    sql = common(operands)
    return marked(plain(operands), sql.sized(()) if sql.category == "N" else UNKNOWN)


define(
    "abs",
    [Signature([_ANY_NUMBER], _same, absolute)],
    _help("abs(x)", "Returns the absolute value.", ["abs(-5)"]),
    translate=_of_days,
    kernel="ABS",
    keeps_real=True,
    postgres=_of_same_type,
)


def _rounding(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    is_whole = len(operands) == 1 and sql_of(operands[0]).stored is Type.INTEGER
    return plain([cast(builder, operands[0], FLOAT8)] if is_whole else operands)


define(
    "sign",
    [Signature([_ANY_NUMBER], _same, lambda number: type(number)((number > 0) - (number < 0)))],
    _help("sign(x)", "Returns -1, 0 or 1, depending on the sign of x.", ["sign(-8.4)"]),
    kernel="SIGN",
    postgres=_rounding,
)


def _of_multiples(compute: Callable[[int, int], int]) -> list[Signature]:
    def of_decimals(a: Decimal, b: Decimal) -> Decimal:
        scale = max(scale_of(a), scale_of(b))
        whole = compute(*[int(Fraction(one) * 10**scale) for one in (a, b)])
        return check_decimal(Decimal((0, Decimal(whole).as_tuple().digits, -scale)))

    return [
        Signature([alike(INTEGER), alike(INTEGER)], Type.INTEGER, lambda a, b: _integer(compute(a, b))),
        Signature([alike(DECIMAL), alike(DECIMAL)], Type.DECIMAL, of_decimals),
    ]


define(
    "gcd",
    _of_multiples(math.gcd),
    _help("gcd(x, y)", "Returns the greatest common divisor.", ["gcd(12, 18)"]),
    postgres=_of_same_type,
)
define(
    "lcm",
    _of_multiples(math.lcm),
    _help("lcm(x, y)", "Returns the least common multiple.", ["lcm(4, 6)"]),
    postgres=_of_same_type,
)
define(
    "mod",
    [
        Signature([alike(INTEGER), alike(INTEGER)], Type.INTEGER, operators.modulo),
        Signature([alike(DECIMAL), alike(DECIMAL)], Type.DECIMAL, operators.modulo),
    ],
    _help("mod(x, y)", "Returns the remainder of a division, like `x % y`.", ["mod(9, 4)"]),
    kernel="MODULO",
    postgres=_of_same_type,
)
define("pi", [Signature([], Type.FLOAT, lambda: math.pi)], _help("pi()", "Returns the number π.", ["pi()"]))


def whole_quotient(a: Decimal, b: Decimal) -> Decimal:
    if not b:
        raise operators.division_by_zero()
    return _rounded(EXACT.divide_int(a, b), 0)


define(
    "div",
    [Signature([DECIMAL, DECIMAL], Type.DECIMAL, whole_quotient)],
    _help("div(x, y)", "Returns the integer part of x divided by y.", ["div(9.5, 2)"]),
)


def random_fraction() -> float:
    import random

    return random.random()


define(
    "random",
    [Signature([], Type.FLOAT, random_fraction)],
    _help(
        "random()",
        "Returns a random FLOAT that is at least 0 and less than 1. Each call returns a new value. Don't use this"
        " function to generate secrets.",
        ["random() < 1"],
    ),
    volatility=Volatility.VOLATILE,
)


def width_bucket(number: Any, low: Any, high: Any, count: int) -> int:
    if count <= 0:
        raise _invalid("count must be greater than zero", "2201G")
    if type(number) is float and math.isinf(number) and all(map(math.isfinite, (low, high))) and low != high:
        return _integer(count + 1) if (number > 0) == (low < high) else 0
    if not all(type(n) is not float or math.isfinite(n) for n in (number, low, high)):
        raise _invalid("operand, lower bound, and upper bound must be finite")
    at, start, end = (Fraction(str(n)) for n in (number, low, high))
    if start == end:
        raise _invalid("lower bound cannot equal upper bound", "2201G")
    return _integer(max(0, min(count + 1, math.floor((at - start) / (end - start) * count) + 1)))


def _bucket_of_floats(number: float, low: float, high: float, count: int) -> int:
    """Round each step, as PostgreSQL does. So 0.29 lies in bucket 29 of 100, because the float is a little less."""
    exact = width_bucket(number, low, high, count)
    if not 0 < exact <= count:
        return exact
    scaled = count * (number - low)
    width = high - low
    return int(scaled / width + 1) if math.isfinite(scaled) and math.isfinite(width) else exact


def _buckets(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    """Translate ``width_bucket``. PostgreSQL takes integers as floats, too, but only bounds of 64 bits show that."""
    number, low, high, count = map(sql_of, operands)
    stored = {number.stored, low.stored, high.stored}
    is_wide = stored == {Type.INTEGER} and "int8" in (low.name, high.name)
    if not (is_wide or Type.FLOAT in stored) or not stored.issubset(NUMBERS) or count.stored is not Type.INTEGER:
        return marked(plain(operands), INT4)
    floats = [cast(builder, item, FLOAT8) for item in operands[:3]]
    return computed(builder, _bucket_of_floats, INT4, *floats, operands[3])


define(
    "width_bucket",
    [Signature([NUMBER, NUMBER, NUMBER, INTEGER], Type.INTEGER, width_bucket)],
    _help(
        "width_bucket(x, low, high, n)",
        "Divides the range from `low` to `high` into n equal buckets, and returns the number of the bucket that "
        "contains x. The result is 0 if x is below `low`, and n + 1 if x is `high` or above.",
        ["width_bucket(35, 0, 100, 10)"],
    ),
    kernel="WIDTH_BUCKET",
    postgres=_buckets,
)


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


def _whole(of_float: Callable[[float], int], rounding: str, parameter: Parameter = NUMBER) -> Signature:
    """Return the signature that rounds a number to an integral value of the same type."""

    def whole(number: Any) -> Any:
        if type(number) is float:
            # keep the sign if the result is zero: ceil(-0.5e0) is -0
            return math.copysign(of_float(number), number) if math.isfinite(number) else number
        return number if type(number) is int else _rounded(number, 0, rounding)

    return Signature([parameter], _same, whole)


define(
    "round",
    [_whole(round, ROUND_HALF_UP, _ANY_NUMBER), Signature([_AS_DECIMAL, INTEGER], Type.DECIMAL, _rounded)],
    _help(
        "round(x [, digits])",
        "Rounds to a whole number, or to the given number of decimal places. Halves are rounded away from zero. "
        "The exception is a FLOAT without `digits`, which is rounded to the nearest even number, so "
        "`round(2.5::float)` is 2.",
        ["round(2.5)", "round(3.14159, 2)"],
    ),
    postgres=_rounding,
    kernel="ROUND",
)
define(
    "floor",
    [_whole(math.floor, ROUND_FLOOR, _ANY_NUMBER)],
    _help("floor(x)", "Returns the largest whole number that is not greater than x.", ["floor(-1.2)"]),
    postgres=_rounding,
    kernel="FLOOR",
)
define(
    "ceil",
    [_whole(math.ceil, ROUND_CEILING, _ANY_NUMBER)],
    _help("ceil(x)", "Returns the smallest whole number that is not less than x.", ["ceil(1.2)"]),
    aliases=["ceiling"],
    postgres=_rounding,
    kernel="CEIL",
)
define(
    "trunc",
    [
        _whole(math.trunc, ROUND_DOWN),
        Signature([_AS_DECIMAL, INTEGER], Type.DECIMAL, partial(_rounded, rounding=ROUND_DOWN)),
    ],
    _help(
        "trunc(x [, digits])",
        "Rounds towards zero, to a whole number or to the given number of decimal places.",
        ["trunc(-2.7)", "trunc(3.14159, 3)"],
    ),
    postgres=_rounding,
    kernel="TRUNC",
)

# ── roots, powers and logarithms ──────────────────────────────────────────────────────────────────────────────────

_DIGITS: Final = 16
_ROUGH: Final = Context(prec=20, Emax=MAX_EMAX, Emin=MIN_EMIN, traps=[])
_USUAL: Final = Context(prec=36, Emax=MAX_EMAX, Emin=MIN_EMIN, traps=[])
_HYPERBOLIC_MAX: Final = 710.4758600739439
"""The largest number whose ``sinh`` and ``cosh`` are finite."""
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
    return int(max(-2.0 * DECIMAL_DIGITS_MAX, min(float(natural) * 0.434294481903252, 2.0 * DECIMAL_DIGITS_MAX)))


def _log_exponent(number: Decimal) -> int:
    """Return the approximate power of ten of a number's natural logarithm."""
    if Decimal("0.9") <= number <= Decimal("1.1"):
        return 0 if number == 1 else EXACT.subtract(number, 1).adjusted()
    # PostgreSQL estimates it from the first two groups of four digits, which decides the scale of ln(exp(100.0))
    shift = 4 * (number.adjusted() // 4 - 1)
    digits = int(number.scaleb(-shift, EXACT))
    return int(math.log10(abs(math.log(digits) + shift * math.log(10))))


def _loggable(number: Any) -> Any:
    if number <= 0:
        raise _invalid(f"cannot take logarithm of {'a negative number' if number else 'zero'}", "2201E")
    return number


def sqrt(number: Any) -> Any:
    if number < 0:
        raise _invalid("cannot take square root of a negative number", "2201F")
    if type(number) is float:
        return math.sqrt(number)
    weight = number.adjusted() // 4 if number else 0
    return _computed(lambda context: context.sqrt(number), _DIGITS - 1 - 2 * weight, number)


define(
    "sqrt",
    [Signature([_NOT_DECIMAL], Type.FLOAT, sqrt), Signature([DECIMAL], Type.DECIMAL, sqrt)],
    _help("sqrt(x)", "Returns the square root.", ["sqrt(16)", "sqrt(2.0)"]),
    kernel="SQUARE_ROOT",
)


def exp(number: Decimal) -> Decimal:
    return _computed(lambda context: context.exp(number), _DIGITS - _exponent(number), number)


define(
    "exp",
    [Signature([_NOT_DECIMAL], Type.FLOAT, _of_floats(math.exp)), Signature([DECIMAL], Type.DECIMAL, exp)],
    _help("exp(x)", "Returns e raised to the power of x.", ["exp(1.0)"]),
    kernel="EXP",
)


def ln(number: Decimal) -> Decimal:
    return _computed(lambda context: context.ln(number), _DIGITS - _log_exponent(_loggable(number)), number)


define(
    "ln",
    [
        Signature([_NOT_DECIMAL], Type.FLOAT, lambda number: math.log(_loggable(number))),
        Signature([DECIMAL], Type.DECIMAL, ln),
    ],
    _help("ln(x)", "Returns the natural logarithm.", ["ln(2.0)"]),
    kernel="LN",
)


def log(base: Decimal, number: Decimal) -> Decimal:
    scale = _DIGITS + _log_exponent(_loggable(base)) - _log_exponent(_loggable(number))
    if base == 1:
        raise operators.division_by_zero()
    return _computed(lambda context: context.divide(context.ln(number), context.ln(base)), scale, base, number)


def _float_log10(number: float) -> float:
    return math.log10(_loggable(number))


def _decimal_log10(number: Decimal) -> Decimal:
    return log(Decimal(10), number)


define(
    "log",
    [
        Signature([_AS_DECIMAL, _AS_DECIMAL], Type.DECIMAL, log),
        Signature([_NOT_DECIMAL], Type.FLOAT, _float_log10),
        Signature([DECIMAL], Type.DECIMAL, _decimal_log10),
    ],
    _help(
        "log([base,] x)", "Returns the logarithm to the given base, which is 10 by default.", ["log(100)", "log(2, 64)"]
    ),
    kernel="LOG10",
)
define(
    "log10",
    [Signature([_NOT_DECIMAL], Type.FLOAT, _float_log10), Signature([DECIMAL], Type.DECIMAL, _decimal_log10)],
    _help("log10(x)", "Returns the base-10 logarithm.", ["log10(1000)"]),
    kernel="LOG10",
)


def power(base: Any, exponent: Any) -> Any:
    is_float = type(base) is float
    is_whole = (not math.isfinite(exponent) or exponent.is_integer()) if is_float else exponent == int(exponent)
    if base == 0 and exponent < 0:
        raise _invalid("zero raised to a negative power is undefined", "2201F")
    if base < 0 and not is_whole:
        raise _invalid("a negative number raised to a non-integer power yields a complex result", "2201F")
    if is_float:
        return _of_floats(math.pow)(base, exponent)
    is_small_whole = is_whole and -(2**31) <= exponent < 2**31
    if not base and not is_small_whole:
        return _rounded(Decimal(0), _DIGITS)
    if not base or not exponent:
        return _rounded(Decimal(not exponent), max(_DIGITS, scale_of(base)))
    if is_small_whole:
        return _computed(lambda context: context.power(base, exponent), _DIGITS, base)
    scale = _DIGITS - _exponent(_rough_log_of_power(base.copy_abs(), exponent))
    return _computed(lambda context: context.power(base, exponent), scale, base, exponent)


def _rough_log_of_power(base: Decimal, exponent: Decimal) -> Decimal:
    """Round as PostgreSQL does, because this decides the scale of a result that is a power of ten."""
    unit = Decimal(1).scaleb(min(_log_exponent(base) - 8, 0))
    product = _ROUGH.multiply(_ROUGH.ln(base).quantize(unit, ROUND_HALF_UP, _USUAL), exponent)
    return product.quantize(unit, ROUND_HALF_UP, _USUAL) if product.adjusted() - unit.adjusted() < 20 else product


def _with_typed_null(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    """Beside a ``numeric``, a NULL without a type is a ``numeric`` too."""
    sql = common(operands).sized(())
    if sql.stored is Type.DECIMAL:
        operands = [item if item.types else cast(builder, item, sql) for item in operands]
    return plain(operands)


define(
    "power",
    [
        Signature([_NOT_DECIMAL, _NOT_DECIMAL], Type.FLOAT, power),
        Signature([DECIMAL, DECIMAL], Type.DECIMAL, power),
        Signature([FLOAT, FLOAT], Type.FLOAT, power),
    ],
    _help("power(x, y)", "Raises x to the power of y, like `x ^ y`.", ["power(2, 10)", "power(1.05, 2)"]),
    aliases=["pow", "^"],
    kernel="POWER",
    postgres=_with_typed_null,
)


def _of_float(compute: Callable[[float], float]) -> list[Signature]:
    return [Signature([FLOAT], Type.FLOAT, _of_floats(compute))]


def _in_degrees(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    """PostgreSQL divides where Python multiplies, which can change the last digit."""
    if sql_of(operands[0]).category != "N":
        return plain(operands)
    return computed(
        builder, _of_floats(lambda angle: angle / math.radians(1)), FLOAT8, cast(builder, operands[0], FLOAT8)
    )


def _or_infinite(name: str, number: float) -> float:
    if abs(number) == 1 if name == "atanh" else abs(number) > _HYPERBOLIC_MAX:
        return math.inf if name == "cosh" else math.copysign(math.inf, number)
    return _of_floats(getattr(math, name))(number)


def _up_to_infinity(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    if sql_of(operands[0]).category != "N":
        return plain(operands)
    return computed(builder, partial(_or_infinite, name), FLOAT8, cast(builder, operands[0], FLOAT8))


define("cbrt", _of_float(math.cbrt), _help("cbrt(x)", "Returns the cube root.", ["cbrt(8)"]), kernel="OF_FLOAT")
define(
    "degrees",
    _of_float(math.degrees),
    _help("degrees(x)", "Converts radians to degrees.", ["degrees(pi())"]),
    kernel="OF_FLOAT",
    postgres=_in_degrees,
)
define(
    "radians",
    _of_float(math.radians),
    _help("radians(x)", "Converts degrees to radians.", ["radians(180)"]),
    kernel="OF_FLOAT",
)
define(
    "sin",
    _of_float(math.sin),
    _help("sin(x)", "Returns the sine of an angle in radians.", ["sin(0)"]),
    kernel="OF_FLOAT",
)
define(
    "cos",
    _of_float(math.cos),
    _help("cos(x)", "Returns the cosine of an angle in radians.", ["cos(0)"]),
    kernel="OF_FLOAT",
)
define(
    "tan",
    _of_float(math.tan),
    _help("tan(x)", "Returns the tangent of an angle in radians.", ["tan(0)"]),
    kernel="OF_FLOAT",
)
define(
    "asin",
    _of_float(math.asin),
    _help("asin(x)", "Returns the inverse sine, in radians.", ["asin(0)"]),
    kernel="OF_RATIO",
)
define(
    "acos",
    _of_float(math.acos),
    _help("acos(x)", "Returns the inverse cosine, in radians.", ["acos(1)"]),
    kernel="OF_RATIO",
)
define(
    "atan",
    _of_float(math.atan),
    _help("atan(x)", "Returns the inverse tangent, in radians.", ["atan(0)"]),
    kernel="OF_FLOAT",
)
define(
    "sinh",
    _of_float(math.sinh),
    _help("sinh(x)", "Returns the hyperbolic sine.", ["sinh(0)"]),
    postgres=_up_to_infinity,
)
define(
    "cosh",
    _of_float(math.cosh),
    _help("cosh(x)", "Returns the hyperbolic cosine.", ["cosh(0)"]),
    postgres=_up_to_infinity,
)
define("tanh", _of_float(math.tanh), _help("tanh(x)", "Returns the hyperbolic tangent.", ["tanh(0)"]))
define("asinh", _of_float(math.asinh), _help("asinh(x)", "Returns the inverse hyperbolic sine.", ["asinh(0)"]))
define("acosh", _of_float(math.acosh), _help("acosh(x)", "Returns the inverse hyperbolic cosine.", ["acosh(1)"]))
define(
    "atanh",
    _of_float(math.atanh),
    _help("atanh(x)", "Returns the inverse hyperbolic tangent.", ["atanh(0)"]),
    postgres=_up_to_infinity,
)
define(
    "atan2",
    [Signature([FLOAT, FLOAT], Type.FLOAT, math.atan2)],
    _help("atan2(y, x)", "Returns the angle of the point (x, y), in radians.", ["atan2(0, -1)"]),
)


def cotangent(angle: float) -> float:
    tangent = _of_floats(math.tan)(angle)
    return 1 / tangent if tangent else math.copysign(math.inf, angle)


define(
    "cot",
    [Signature([FLOAT], Type.FLOAT, cotangent)],
    _help("cot(x)", "Returns the cotangent of an angle in radians.", ["round(cot(1), 3)"]),
)

# ── digits and bits ───────────────────────────────────────────────────────────────────────────────────────────────

define(
    "scale",
    [Signature([DECIMAL], Type.INTEGER, scale_of)],
    _help("scale(x)", "Returns the number of digits after the decimal point.", ["scale(1.50)"]),
)
define(
    "min_scale",
    [Signature([DECIMAL], Type.INTEGER, lambda number: scale_of(number.normalize(EXACT)))],
    _help(
        "min_scale(x)",
        "Returns the number of digits after the decimal point, ignoring trailing zeros.",
        ["min_scale(1.50)"],
    ),
)
define(
    "trim_scale",
    [Signature([DECIMAL], Type.DECIMAL, lambda number: _rounded(number, scale_of(number.normalize(EXACT))))],
    _help("trim_scale(x)", "Removes trailing zeros after the decimal point.", ["trim_scale(1.50)"]),
)
define("&", [Signature([alike(INTEGER), alike(INTEGER)], Type.INTEGER, int.__and__)], postgres=_of_same_type)
define("|", [Signature([alike(INTEGER), alike(INTEGER)], Type.INTEGER, int.__or__)], postgres=_of_same_type)
define("#", [Signature([alike(INTEGER), alike(INTEGER)], Type.INTEGER, int.__xor__)], postgres=_of_same_type)
define("~", [Signature([INTEGER], Type.INTEGER, int.__invert__)], postgres=_of_same_type)


def _shift(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    sql = sql_of(operands[0])
    if not operands[0].types:
        return typed_null(builder.constant(None), INT4)
    if sql.name not in ("int2", "int4") or not operands[1].types <= {Type.INTEGER}:
        return plain(operands)
    half, shift = 1 << 8 * sql.size - 1, functions.get(name, Scalar).call
    return computed(builder, lambda number, by: (shift(number, by % 32) + half) % (2 * half) - half, sql, *operands)


define(
    "<<",
    [Signature([INTEGER, INTEGER], Type.INTEGER, lambda number, by: ((number << by % 64) + 2**63) % 2**64 - 2**63)],
    postgres=_shift,
)
define(">>", [Signature([INTEGER, INTEGER], Type.INTEGER, lambda number, by: number >> by % 64)], postgres=_shift)


def factorial(number: int) -> Decimal:
    if number < 0:
        raise errors.error(errors.OVERFLOW, "factorial of a negative number is undefined")
    return check_decimal(Decimal(math.factorial(min(number, DECIMAL_DIGITS_MAX))))  # larger ones are too long anyway


define(
    "factorial",
    [Signature([INTEGER], Type.DECIMAL, factorial)],
    _help("factorial(n)", "Returns the product of the integers 1 to n.", ["factorial(5)"]),
    is_slow=True,
)
