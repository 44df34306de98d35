"""Recognise the spellings of numbers, and convert them to JSON."""

from __future__ import annotations

import re
from decimal import Decimal
from enum import Enum, auto
from typing import Final

from kvql.values import DECIMAL_DIGITS_MAX

SPACES: Final = " \t\xa0\u202f\u2009"
_GROUPING: Final = "[ '’\xa0\u202f\u2009]"
_WHOLE: Final = "(?:0|[1-9][0-9]*)"
_FIRST: Final = "[1-9][0-9]{0,2}"
_EXPONENT: Final = "[eE][-+]?[0-9]{1,9}"
_INDIAN: Final = "[1-9][0-9]{0,4}(?:,[0-9]{2})+,[0-9]{3}"
"""Lakhs and crores, as in ``1,42,782``. The crores are often not grouped any further: ``1389,65,820``."""
_PLAIN_EXPONENT_MAX: Final = 30


class Spelling(Enum):
    """How a number is written. This decides what else the column and the file must contain for it to be a number."""

    WHOLE = auto()
    """The same with either decimal mark: ``12``, ``1'200``."""
    POWER = auto()
    """The same with either decimal mark: ``1e-5``."""
    CODE = auto()
    """Probably a code, unless the column has decimals: ``713752e1``, ``123 456 789``."""
    DOT_THREE = auto()
    """``1.200`` is 1.2 or 1200."""
    COMMA_THREE = auto()
    """``1,200`` is 1200 or 1.2."""
    DOTS = auto()
    """``1.200.300`` is a number only beside decimal commas. Otherwise it is a version or an address."""
    COMMAS = auto()
    """``1,200,300`` needs a decimal point, but is a whole number."""
    POINT = auto()
    """Needs a decimal point: ``1.5``, ``.75``, ``1,200.50``."""
    COMMA = auto()
    """Needs a decimal comma: ``1,5``, ``1.200,50``."""


def _with_mark(mark: str, other: str) -> str:
    grouped = f"{_FIRST}(?:{other}[0-9]{{3}})+|{_FIRST}(?:{_GROUPING}[0-9]{{3}})+"
    return f"(?:{_WHOLE}|{grouped})?{mark}[0-9]+(?:{_EXPONENT})?"


_PATTERNS: Final = {
    Spelling.WHOLE: f"{_WHOLE}|(?![0-9]{{3}} ){_FIRST}(?:{_GROUPING}[0-9]{{3}})+",
    Spelling.POWER: f"{_WHOLE}[eE][-+][0-9]{{1,9}}|[1-9][eE][0-9][0-9]?",
    Spelling.CODE: f"{_WHOLE}[eE][0-9]{{1,9}}|{_FIRST}(?: [0-9]{{3}})+",
    Spelling.DOT_THREE: rf"{_FIRST}\.[0-9]{{3}}",
    Spelling.COMMA_THREE: f"{_FIRST},[0-9]{{3}}",
    Spelling.DOTS: rf"{_FIRST}(?:\.[0-9]{{3}}){{2,}}",
    Spelling.COMMAS: f"{_FIRST}(?:,[0-9]{{3}}){{2,}}|{_INDIAN}",
    Spelling.POINT: _with_mark(r"\.", ",") + rf"|{_INDIAN}\.[0-9]+",
    Spelling.COMMA: _with_mark(",", r"\."),
}
_NUMBER: Final = re.compile(
    "[-+−]?(?:" + "|".join([f"(?P<{one.name}>{pattern})" for one, pattern in _PATTERNS.items()]) + ")"
).fullmatch
_ANY: Final = re.compile(r"[-+]?(?:[0-9]+\.?[0-9]*|\.[0-9]+)(?:[eE][-+]?[0-9]{1,9})?").fullmatch
_JSON: Final = re.compile(rf"-?{_WHOLE}(?:\.[0-9]+)?").fullmatch
_WITHOUT_MARKS: Final = {
    mark: str.maketrans({**dict.fromkeys(f" '’\xa0\u202f\u2009{other}"), mark: ".", "−": "-"})
    for mark, other in (".,", ",.")
}
NEEDS: Final = {Spelling.POINT: ".", Spelling.COMMAS: ".", Spelling.COMMA: ",", Spelling.DOTS: ","}
"""The decimal mark that a file must have for a spelling."""

are_plain: Final = re.compile(r"(?:(?:-?(?:[1-9][0-9]{0,99}+|0)(?:\.[0-9]{1,30}|(?!))?+|(?!))?+\n|(?!))*+").fullmatch
"""Matches cells, each followed by LF, that are empty or numbers as JSON writes them."""
CURRENCY_SIGN: Final = "[$¢£¥֏؋৳฿៛\u20a0-\u20c0＄￡￥￦]"
"""The range is Unicode's block of currency symbols, such as € and ₹."""
_UNIT: Final = (
    rf"(?:US|[ACRS]|AU|CA|NZ|HK|MX|NT)\$|GH₵|{CURRENCY_SIGN}|%|zł|Kč|kr\.|kr"
    "|USD|EUR|GBP|CHF|JPY|CAD|AUD|NZD|SEK|NOK|DKK|PLN|CZK|HUF|RON|RUB|CNY|HKD|SGD|INR|KRW|BRL|MXN|ZAR"
)
_WITH_UNIT: Final = re.compile(
    rf"(?P<sign>[-+−–(]?)[{SPACES}]?"
    rf"(?:(?!%)(?P<before>{_UNIT})(?<![A-Zkr])[{SPACES}]*|(?P<code>{_UNIT})(?<!%)[{SPACES}]+)?"
    rf"(?P<inner>[-−–(]?)(?P<number>[0-9.,](?:[0-9.,'’{SPACES}]*[0-9])?)(?:[.,]--?|(?P<minus>-))?"
    rf"[{SPACES}]?(?P<after>{_UNIT})?(?P<end>\)?)"
).fullmatch
ORDINAL: Final = "th"
"""The unit of ``1st``, ``2nd`` and ``4th``."""
FOOTNOTE: Final = "*"
"""The unit of ``12*``, ``12[a]`` and ``12 (3)``."""
_WITH_MEASURE: Final = re.compile(
    rf"(-?[0-9][0-9.,]*)[{SPACES}]?(°[CF]?|[kmµ]?g|[kcm]m|[mc][lL]|lbs?|oz|ft|mi|mph|km/h|kWh?|kcal|[kKMGT]B|[kMG]Hz|ms|mins?"
    r"|\+|(?P<ordinal>(?<=[0-9])(?:st|nd|rd|th))|(?P<footnote>[*†‡]+|\[\w{1,3}\]|\(\?\)|(?:\(\w{1,2}\))+)"
    rf"|(?<=[{SPACES}])(?:[mlLtshW]|in|ha|sq ?ft|m[²2]|(?:second|minute|hour|day|week|month|year|mile)s?))"
).fullmatch
_AS_MINUS: Final = str.maketrans("(–", "--", "+")
_ODD_LINE: Final = r"(?m)^(?!-?(?:[1-9][0-9]*+|0)(?:\.[0-9]++|(?!))?+$).+"


def spelling(cell: str) -> Spelling | None:
    """Return how a cell without spaces around it spells a number, or None if it is no number that KVQL can store."""
    found = _NUMBER(cell) if len(cell) <= DECIMAL_DIGITS_MAX else None
    if found is None or found.lastgroup is None:
        return None
    kind = Spelling[found.lastgroup]
    if ("e" in cell or "E" in cell) and as_json(cell, NEEDS.get(kind, ".")) is None:
        return None
    return kind


def as_json(cell: str, mark: str) -> str | None:
    """Return a number as JSON writes it, or None if the cell is not a number with this decimal mark. Leading zeros are
    allowed here, for columns whose type is given."""
    cell = cell.strip(SPACES)
    if len(cell) > DECIMAL_DIGITS_MAX:
        return None
    found = _NUMBER(cell)
    if found is None:
        text = cell.replace(",", ".") if mark == "," and "." not in cell else cell
        if not _ANY(text):
            return None
    elif NEEDS.get(Spelling[found.lastgroup or ""], mark) != mark:
        return None
    else:
        text = cell.translate(_WITHOUT_MARKS[mark])
    if _JSON(text):
        return "0" if text == "-0" else text
    number = Decimal(text)
    _, digits, exponent = number.as_tuple()
    assert isinstance(exponent, int)
    if max(len(digits) + max(exponent, 0), -exponent) > DECIMAL_DIGITS_MAX:
        return None
    return format(number, "f") if abs(exponent) <= _PLAIN_EXPONENT_MAX else str(number)


def without_unit(cell: str) -> tuple[str, str]:
    """Return the number and the unit of a cell such as ``$12.50``, ``(3 €)`` or ``12%``.

    The accountants' ``(7.25)`` and ``7.25-`` become ``-7.25``, even without a unit. Other cells are returned unchanged.
    """
    found = _WITH_UNIT(cell) if len(cell) < 100 else None
    units = [unit for unit in found.group("before", "code", "after") if unit] if found else []
    if found is None or len(units) > 1:
        return cell, ""
    sign = found["sign"] + found["inner"] + (found["minus"] or "")
    if len(sign) > 1 or (sign == "(") != bool(found["end"]):
        return cell, ""
    return sign.translate(_AS_MINUS) + found["number"], "".join(units)


def without_measure(cell: str) -> tuple[str, str]:
    """Return the number and the suffix of ``5 kg``, ``500+``, ``3rd`` or ``12*``. Return other cells unchanged."""
    found = _WITH_MEASURE(cell)
    if found is None:
        return cell, ""
    if found["ordinal"]:
        return found[1], ORDINAL
    unit = FOOTNOTE if found["footnote"] else found[2]
    return found[1], unit.removesuffix("s") if len(unit) > len("ms") else unit  # 1 day and 2 days have the same unit


def plain_lines(lines: str, mark: str, unit: str) -> str | None:
    """Return lines as ``as_json`` would write each, or None if one is no number. This is quick, but does not check that
    the marks are in their places."""
    changes = [(unit, ""), ("(", "-"), (")", "")] if unit else []
    changes += [(one, "") for one in (*SPACES, "'", "’", "," if mark == "." else ".")] + [(mark, "."), ("−", "-")]
    for old, new in changes:
        lines = lines.replace(old, new) if old in lines else lines
    if not are_plain(lines):
        lines = re.sub(_ODD_LINE, lambda found: as_json(found[0], ".") or "?", lines)
    return None if "?" in lines or ("-" in lines and "-0\n" in lines) else lines
