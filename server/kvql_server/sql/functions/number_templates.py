"""Write and read numbers by PostgreSQL's templates, such as ``'FM999.00'``.

The decimal sign is a point, the group separator is a comma, and the currency sign is a space.
"""

from __future__ import annotations

import re
from decimal import ROUND_HALF_EVEN, ROUND_HALF_UP, Context, Decimal
from functools import lru_cache
from typing import Any, Final, NamedTuple

from kvql import errors
from kvql.errors import Error
from kvql.values import DECIMAL_DIGITS_MAX, check_decimal, display
from kvql.values.texts import shorten
from kvql_server.sql.functions.time_templates import LENGTH_MAX, matches_in, ordinal, roman

_DIGITS: Final = ("9", "0")
_SIGNS: Final = {"S": "+-", "SG": "+-", "MI": " -", "PL": "+ ", "PR": " >"}
"""The fields for the sign, each with its character for positive and for negative numbers."""
_EXACT: Final = Context(prec=DECIMAL_DIGITS_MAX + 2 * LENGTH_MAX + 1)


class _Part(NamedTuple):
    """A part of a template. ``field`` is its name in upper case, or empty for plain text."""

    field: str
    text: str


def _wrong(message: str) -> Error:
    return errors.error(errors.INVALID, message).about(specific_sqlstate=errors.SYNTAX)


@lru_cache(maxsize=256)
def _number_parts(template: str) -> list[_Part]:
    parts = [
        _Part({"D": ".", "G": ","}.get(part[3].upper(), part[3].upper()), part[3]) if part[3] else _Part("", text)
        for part, text in matches_in("(?i:(FM|MI|PL|SG|SP|PR|TH|RN|EEEE|[90.,BCDGSLV]))", template)
    ]
    fields = [part.field for part in parts]
    if fields.count(".") > 1:
        raise _wrong("multiple decimal points")
    if "V" in fields and "." in fields:
        raise _wrong('cannot use "V" and decimal point together')
    if "EEEE" in fields and not {"", ".", ",", "EEEE", *_DIGITS}.issuperset(fields):
        raise _wrong('"EEEE" is incompatible with other formats')
    return parts


def _rounded(number: Any, places: int, float_digits: int) -> tuple[Decimal, int]:
    """Round a number, and return how many places it has. A float has no more than ``float_digits`` digits."""
    rounding = ROUND_HALF_UP
    if type(number) is float:
        places = max(min(places, float_digits - len(f"{abs(number):.0f}")), 0)
        rounding = ROUND_HALF_EVEN
    rounded = Decimal(number).quantize(Decimal(1).scaleb(-places), rounding, _EXACT)
    return rounded if rounded or type(number) is float else rounded.copy_abs(), places


def _digits(number: Any, whole: str, fraction: str, is_short: bool, float_digits: int) -> tuple[str, str, bool]:
    """Return the characters before and after the point, and whether the rounded number is negative. ``whole`` and
    ``fraction`` are the digits of the template. A space stands for a digit that is not shown."""
    if type(number) is float and not Decimal(number).is_finite():
        before = "NaN" if number != number else "Infinity"
        is_negative = number < 0
        after = fraction if len(before) > len(whole) else ""
        after = after[: max(float_digits - len(before), 0)] if float_digits else after
    else:
        number, _ = _rounded(number, len(fraction), float_digits)
        before, _, after = format(number.copy_abs(), "f").partition(".")
        is_negative = number.is_signed()
    if before == "0" and after and not whole and not float_digits:  # in PostgreSQL, this zero does not fit
        before = ""
    if len(before) > len(whole):
        before, after = "#" * len(whole), "#" * len(after)
        return before, after, is_negative
    places = len(after)
    if is_short:
        after = after.rstrip("0").ljust(min(len(fraction.rstrip("9")), places), "0")
    if before == "0" and after:
        before = ""
    return before.rjust(len(whole.lstrip("9")), "0").rjust(len(whole)), after.ljust(places), is_negative


def _scientific(number: Any, whole: int, places: int) -> str:
    exact = Decimal(number)
    if not exact.is_finite():
        return f" {'#' * whole}.{'#' * (places + 4)}"
    if type(number) is float:
        return f"{number: .{places}e}"
    exponent = exact.adjusted() if exact else 0
    digits, _ = _rounded(exact.scaleb(-exponent, _EXACT), places, 0)
    return f"{digits: f}e{exponent:+03}"


def _in_roman(number: Any, parts: list[_Part], is_short: bool) -> str:
    whole = _rounded(number, 0, 0)[0] if Decimal(number).is_finite() else 0
    numeral = roman(int(whole)) if 0 < whole < 4000 else "#" * 15
    numeral = numeral if is_short else numeral.rjust(15)
    spellings = {"RN": numeral, "rn": numeral.lower()}
    shown = [spellings.get(text, numeral) if field else text for field, text in parts if field == "RN" or not field]
    return "".join(shown)


def _leading_sign(fields: list[str], is_negative: bool, blank: str) -> str | None:
    """Return the sign that stands directly before the first digit that is shown, or None if ``S`` is elsewhere."""
    if "S" in fields:
        before, after = fields[: fields.index("S")], fields[fields.index("S") :]
        has_whole = not {*_DIGITS}.isdisjoint(after[: after.index(".")] if "." in after else after)
        return "+-"[is_negative] if (has_whole or "V" in before) and "." not in before else None
    if "PR" in fields:
        return "<" if is_negative else blank
    if {"SG", "MI"} & {*fields}:
        return ""
    return "-" if is_negative else blank


def number_text(number: Any, template: str, float_digits: int | None = None) -> str:
    """Fill a template. ``float_digits`` is given under PostgreSQL's rules. Otherwise a float counts as the decimal
    that is displayed for it."""
    parts = _number_parts(template)
    if float_digits is None:  # PostgreSQL drops these letters, so that "cm" becomes "m"
        parts = [_Part("", part.text) if part.field in ("B", "C") else part for part in parts]
    fields = [part.field for part in parts]
    if type(number) is float and float_digits is None and Decimal(number).is_finite():
        number = Decimal(display(number))
    whole, _, fraction = "".join(f for f in fields if f in (*_DIGITS, ".")).partition(".")
    is_short = "FM" in fields
    if "RN" in fields:
        return _in_roman(number, parts, is_short)
    if "EEEE" in fields:
        return _scientific(number, len(whole), len(fraction))
    if "V" in fields:
        shift = sum(map(fields[fields.index("V") :].count, _DIGITS))
        number = number * 10.0 ** min(shift, 308) if type(number) is float else Decimal(number).scaleb(shift, _EXACT)
    before, after, is_negative = _digits(number, whole, fraction, is_short, float_digits or 0)
    is_cut = float_digits is not None
    overflows = before.startswith("#") or (is_cut and not whole)
    has_point = bool(after) or ("." in fields and overflows and (is_cut or not fraction))
    digits = before + ("." if has_point else "") + after
    return _filled(parts, digits, is_negative, "" if is_short else " ", is_cut=is_cut)


def _filled(parts: list[_Part], digits: str, is_negative: bool, blank: str, *, is_cut: bool) -> str:
    """Put the characters of a number into the places for digits and the point.

    With ``is_cut``, the text ends at the first place that gets nothing, as in PostgreSQL."""
    fields = [part.field for part in parts]
    sign = _leading_sign(fields, is_negative, blank)
    if sign is None:
        closing = "+-"[is_negative]
    else:
        closing = _SIGNS["PR"][is_negative] if "PR" in fields else ""
    closing = blank if closing == " " else closing
    if is_cut and "." in fields and "." not in digits:
        closing = ""
    out = []
    at = 0
    has_begun = False
    for field, plain in parts:
        if field in (*_DIGITS, "."):
            shown = digits[at : at + 1]
            if is_cut and not shown and (blank or field != "9" or "." not in digits):
                break
            at += 1
            if shown == " ":
                shown = blank
            elif shown and not has_begun:
                shown = (sign or "") + shown
                has_begun = True
            shown += closing if at == len(digits) else ""
        elif field == ",":
            shown = "," if has_begun else blank
        elif field in ("SG", "MI", "PL"):
            shown = _SIGNS[field][is_negative].replace(" ", blank)
        elif field == "TH" and not is_negative and "." not in fields and digits.strip().isdigit():
            shown = ordinal(int(digits), plain)
        elif field == "L":
            shown = " "
        else:
            shown = "" if field else plain
        out.append(shown)
    return "".join(out)


def _fields_to_read(template: str) -> list[str]:
    """Return the fields of a template, with an empty one for each character of plain text."""
    fields = [
        field for part in _number_parts(template) for field in ([part.field] if part.field else [""] * len(part.text))
    ]
    for field in {"RN", "EEEE", "V"}.intersection(fields):
        raise errors.error(errors.NOT_SUPPORTED, f'"{field}" not supported for input')
    return fields


def _places(fields: list[str]) -> int:
    return sum(map(fields[fields.index(".") :].count, _DIGITS)) if "." in fields else 0


def read_number(text: str, template: str) -> Decimal:
    """Read one character for each part of the template. Signs and separators may be absent."""
    rest = text[: 2 * LENGTH_MAX]
    digits = ""
    is_negative = False
    fields = _fields_to_read(template)
    signs = _SIGNS.keys()
    places = _places(fields)
    for field in fields:
        if field in (*_DIGITS, "."):
            rest = rest.removeprefix(" ")
            if not digits and (rest[:1] in ("-", "+") or (rest[:1] == "<" and "PR" in fields)):
                is_negative, rest = rest[0] != "+", rest[1:]
            if re.match("[0-9]", rest) and ("." not in digits or len(digits.partition(".")[2]) < places):
                digits += rest[0]
            elif rest[:1] == "." and "." in fields and "." not in digits:
                digits += "."
            is_negative, rest = is_negative or (rest[:1] == "-" and not signs.isdisjoint(fields)), rest[1:]
        elif field in signs and rest[:1] in ("-", "+"):
            is_negative, rest = rest[0] == "-", rest[1:]
        elif not field or (
            rest[:1] == ","
            if field == ","
            else field not in ("FM", "B", "C", "SP") and rest[:1] not in "0123456789.,+-"
        ):
            rest = rest[1:]
    return _number_read(text, digits, is_negative)


def read_as_postgres(text: str, template: str) -> Decimal:
    """Do the same as ``read_number``, but find a sign only where PostgreSQL looks for it."""
    reader = _Reader(text[: 2 * LENGTH_MAX], _fields_to_read(template))
    reader.read()
    return _number_read(text, reader.digits, reader.sign == "-")


class _Reader:
    """Holds the part of a text that is left, and the digits and the sign that were read."""

    def __init__(self, text: str, fields: list[str]) -> None:
        self._rest = text
        self._fields = fields
        self._used = set(fields)
        self._places = _places(fields)
        self.digits = ""
        self.sign = ""

    def read(self) -> None:
        for field in self._fields:
            if field in (*_DIGITS, "."):
                self._read_place(field)
            elif not field:
                self._rest = self._rest[1:]
            elif field == "," and "FM" not in self._used:
                self._rest = self._rest.removeprefix(",")
            elif field in ("MI", "PL", "SG") and self._rest.startswith(tuple(_SIGNS[field].strip())):
                self._take_sign()
            elif field in ("MI", "PL", "SG", "L"):
                self._skip_other()
            elif field == "TH" and "." not in self._used:
                self._skip_other()
                self._skip_other()

    def _skip_other(self) -> None:
        if self._rest[:1] not in "0123456789.,+-":
            self._rest = self._rest[1:]

    def _take_sign(self) -> None:
        self.sign = "+" if self._rest[0] == "+" else "-"
        self._rest = self._rest[1:]

    def _read_place(self, field: str) -> None:
        self._rest = self._rest.removeprefix(" ")
        openings = ("-", "+", "<") if "PR" in self._used else ("-", "+")
        if field != "." and not self.sign and not self.digits.strip(".") and self._rest.startswith(openings):
            self._take_sign()
        character = self._rest[:1]
        is_digit = character.isascii() and character.isdigit()
        _, point, fraction = self.digits.partition(".")
        is_taken = is_digit or (character == "." and "." in self._used and not point)
        if is_digit and point and len(fraction) == self._places:
            self._rest = self._rest[1:]
            return
        if is_taken:
            self.digits += character
            self._rest = self._rest[1:]
        # S finds a sign directly after a digit, and the other fields one in the place of a digit
        is_expected = is_taken if "S" in self._used else not (is_taken or self._used.isdisjoint(("MI", "PL", "SG")))
        if is_expected and not self.sign and self.digits.strip(".") and self._rest.startswith(("-", "+")):
            self._take_sign()
        elif not is_taken:
            self._rest = self._rest[1:]


def _number_read(text: str, digits: str, is_negative: bool) -> Decimal:
    if not digits.strip("."):
        raise errors.error(errors.BAD_CAST, f"invalid input syntax for type numeric: {shorten(text)}")
    number = check_decimal(Decimal(digits))
    return number.copy_negate() if is_negative and number else number
