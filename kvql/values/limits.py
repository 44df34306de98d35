"""The limits of keys and values, and functions that check numbers (``docs/reference``)."""

from __future__ import annotations

from decimal import Context, Decimal
from typing import Final

from kvql import errors

INTEGER_MIN: Final = -(2**63)
INTEGER_MAX: Final = 2**63 - 1
DECIMAL_DIGITS_MAX: Final = 1000
VALUE_BYTES_MAX: Final = 1024 * 1024
LARGE_VALUE_BYTES_MAX: Final = 16 * VALUE_BYTES_MAX
"""The most that the option ``max_value_bytes`` can allow."""
KEY_BYTES_MAX: Final = 512
NAMESPACE_LENGTH_MAX: Final = 64
NESTING_MAX: Final = 100
# Do all arithmetic with DECIMAL in this context, because Python's default context rounds to 28 digits.
EXACT: Final = Context(prec=DECIMAL_DIGITS_MAX * 2 + 2)


def check_decimal(value: Decimal) -> Decimal:
    """Return a decimal number if KVQL can store it. Raise error 22003 for infinity, NaN or more than 1,000 digits."""
    _, digits, exponent = value.as_tuple()
    if not isinstance(exponent, int):
        raise errors.error(
            errors.OVERFLOW, f"a decimal cannot be {value}", hint="NaN and infinity are only supported by FLOAT"
        )
    length = len(digits) + exponent if exponent > 0 else len(digits)
    if length > DECIMAL_DIGITS_MAX or -exponent > DECIMAL_DIGITS_MAX:
        raise too_many_digits()
    return value


def decimal_of(number: float) -> Decimal:
    """Return a float as it is displayed, not its exact binary value: 0.1 becomes 0.1, as in PostgreSQL. The result has
    no exponent, like a decimal that was stored or sent."""
    return Decimal(format(check_decimal(Decimal(repr(number))), "f"))


def too_many_digits() -> errors.Error:
    """Return error 22003 for a decimal number with too many digits."""
    return errors.error(errors.OVERFLOW, f"decimal value has too many digits (the limit is {DECIMAL_DIGITS_MAX:,})")


def check_text(value: str) -> None:
    try:
        value.encode()
    except UnicodeEncodeError as e:
        raise errors.error(
            errors.INVALID, f"string contains a lone surrogate (\\u{ord(value[e.start]):04x}) and is not valid Unicode"
        ) from None
