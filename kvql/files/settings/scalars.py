"""Convert single values for the formats of settings, and name those that change or do not fit."""

from __future__ import annotations

from decimal import Decimal, InvalidOperation
from typing import Any, Final

from kvql import errors
from kvql.errors import Error
from kvql.files.settings.remarks import Remarks, doubt
from kvql.language.names import short
from kvql.values import Json, as_json
from kvql.values.limits import DECIMAL_DIGITS_MAX, check_decimal, too_many_digits

_IN_QUOTES: Final = "to keep a value as it is written, put it in quotes"
RESPELT: Final = doubt("numbers are not stored exactly as written", _IN_QUOTES)
_PREFIXES: Final = ("0x", "0o", "0b")


def in_line(line: int, error: Error) -> Error:
    error.message = f"line {line}: {error.message}"
    return error


def read_number(written: str, line: int, remarks: Remarks) -> str:
    """Return the JSON text of a number of TOML or YAML. Raise 22003 if JSON or KVQL cannot hold it."""
    try:
        text = number_text(_number(written))
    except Error as e:
        e.hint = _IN_QUOTES
        raise in_line(line, e) from None
    if text != written:
        remarks.add(RESPELT, f"line {line}")
    return text


def _number(written: str) -> int | Decimal:
    if len(written) > DECIMAL_DIGITS_MAX + len("-0."):
        raise too_many_digits()
    if written.lower().endswith(("inf", "nan")):
        raise errors.error(errors.OVERFLOW, "infinity and NaN cannot be represented as JSON numbers")
    if written.startswith(_PREFIXES):
        return int(written, 0)
    if set(written).isdisjoint(".eE"):
        return int(written)
    try:
        return check_decimal(Decimal(written))
    except InvalidOperation:  # the exponent is too large for Python
        raise too_many_digits() from None


def number_text(number: int | Decimal) -> str:
    """Spell a number so that all formats read it alike: without an exponent, and a decimal with a point."""
    if isinstance(number, int):
        return str(number)
    text = format(number, "f")
    return text if "." in text else f"{text}.0"


def as_text(form: str, key: str, value: Any) -> str:
    """Return a value for a format that only has strings. Other types become JSON. Raise 22023 for null."""
    if value is None:
        raise cannot_hold(form, "the NULL", key, "add WHERE value IS NOT NULL, or export to YAML")
    if isinstance(value, dict | list):
        return Json.dump(value).text
    return value if isinstance(value, str) else as_json(value)


def cannot_hold(form: str, what: str, place: str, hint: str) -> Error:
    return errors.error(errors.INVALID, f"the {form} format cannot represent {what} in {short(place)}", hint=hint)
