"""Read a string as the number that it spells. Only plain decimals count: ``007`` and ``1e3`` are codes."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from decimal import Decimal
from typing import Any, Final

from kvql.support.patterns import lazy_pattern

LENGTH_MAX: Final = 64
_PLAIN_DECIMAL: Final = lazy_pattern(r"-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?")
_DECIMAL_OR_KEY: Final = lazy_pattern(r"-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?|[0-9]{12}")


def is_numeric(text: str) -> bool:
    """Return whether a string spells a number, or is the padded key of a table's row."""
    return len(text) <= LENGTH_MAX and _DECIMAL_OR_KEY.fullmatch(text) is not None


def is_word(value: Any) -> bool:
    """Return whether a value is a string that doesn't spell a number."""
    return type(value) is str and not is_numeric(value)


def spelt_number(value: Any) -> Any:
    """Return the number that a string spells. Return any other value unchanged."""
    if type(value) is str and value < ":" and len(value) <= LENGTH_MAX and _PLAIN_DECIMAL.fullmatch(value):
        return Decimal(value)
    return value


def chosen_as_spelt(read: Callable[[Any], Any], choose: Callable[..., Any], *values: Any) -> Any:
    """Call a function such as ``greatest``, and let it compare each string as the value that ``read`` finds in it."""
    if str not in map(type, values):
        return choose(*values)
    spelt = [*map(read, values)]
    chosen = choose(*spelt)
    return next((value for value, one in zip(values, spelt, strict=True) if one is chosen), chosen)


def shortest_spellings(number: int | Decimal | float) -> list[str]:
    """Return the shortest strings that spell a number. All the others only add zeros after the decimal point."""
    if type(number) is int and 0 < number < 2**63:
        return [str(number)]
    exact = Decimal(number)
    if not exact.is_finite() or abs(exact.adjusted()) > LENGTH_MAX:
        return []
    if not exact:
        return ["0", "-0"]
    digits = f"{exact:f}"
    return [digits.rstrip("0").removesuffix(".") if "." in digits else digits]


def as_key(value: Any, pad: Callable[[Sequence[str]], Sequence[str]] | None = None) -> Any:
    """Return the key with the digits of a number, and any other value unchanged. ``pad`` adds the leading zeros that
    the keys of a table have."""
    if type(value) not in (int, Decimal, float):
        return value
    digits = [str(value)] if type(value) is int else shortest_spellings(value)[:1]
    return value if not digits else digits[0] if pad is None else pad(digits)[0]


def with_zero(spelling: str) -> str:
    """Return how the longer spellings of the same number begin."""
    return spelling + ("0" if "." in spelling else ".0")
