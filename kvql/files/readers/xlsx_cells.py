"""Read the cells of an .xlsx sheet that python-calamine changes or leaves empty, from the sheet's XML.

These are dates before 1900, negative times, numbers with more digits than a float has, codes whose format adds leading
zeros, errors, and formulas without a result. The XML is described in ECMA-376, part 1, chapter 18.
"""

from __future__ import annotations

import re
import zipfile
from collections.abc import Callable
from datetime import datetime, timedelta
from typing import Final
from xml.etree import ElementTree

from kvql.files.readers.blocks import EMPTY_TEXT, UNCALCULATED, SheetText, Uncalculated
from kvql.files.writers.workbook import STYLES, column_letters

_DATE_FORMATS: Final = (*range(14, 18), 22)
_TIME_FORMATS: Final = (*range(18, 22), *range(45, 48))
_BUILT_IN: Final = dict.fromkeys(_DATE_FORMATS, "ymd") | dict.fromkeys(_TIME_FORMATS, "h:m")
_DECORATION: Final = re.compile(r'"[^"]*"|\\.|[_*].|\[(?![hms]+\])[^]]*\]|general', re.IGNORECASE)
_CODE: Final = re.compile(r"0+(?:[- ]0+)*").fullmatch
_UNUSUAL: Final = rb"""\st=["']e["']|(?:</(?:\w+:)?f>|<(?:\w+:)?f\b[^<>]*/>)(?!<v>[^<0])|v>-?[0-9]{13}"""
_DAYS_MAX: Final = 690_000
"""Python's dates begin about this many days before 1900."""


def duration_text(duration: timedelta) -> str:
    seconds, millis = divmod(round(abs(duration) / timedelta(milliseconds=1)), 1000)  # Excel keeps milliseconds
    sign = "-" if duration < timedelta(0) else ""
    fraction = f".{millis:03}".rstrip("0") if millis else ""
    return f"{sign}{seconds // 3600}:{seconds // 60 % 60:02}:{seconds % 60:02}{fraction}"


def exact_cells(path: str, sheet: str, mark: str, check: Callable[[], None]) -> tuple[dict[int, dict[int, str]], bool]:
    """Return the texts of such cells by line and column index, and whether EXPORT has written the workbook."""
    with zipfile.ZipFile(path) as archive:
        book = _Book(archive, mark)
        part = book.part_of(sheet)
        cells: dict[int, dict[int, str]] = {}
        if not book.may_have_unusual_cells(part):
            return cells, book.is_export
        line = 0
        with archive.open(part) as file:
            for _, row in ElementTree.iterparse(file):
                if row.tag.rpartition("}")[2] != "row":
                    continue
                check()
                line = int(row.get("r", line + 1))
                column = -1
                for cell in row.iterfind("{*}c"):
                    column = _column_of(cell.get("r", ""), column + 1)
                    if (text := book.text_of(cell)) is not None:
                        if type(text) is Uncalculated:
                            text.name = f"{column_letters(column)}{line}"
                        cells.setdefault(line, {})[column] = text
                row.clear()
    return cells, book.is_export


def _column_of(name: str, default: int) -> int:
    letters = name.rstrip("0123456789")
    return sum([(ord(letter) % 32) * 26**at for at, letter in enumerate(letters[::-1])]) - 1 if letters else default


class _Book:
    """The parts of a workbook that say what its cells mean."""

    def __init__(self, archive: zipfile.ZipFile, mark: str) -> None:
        self._archive = archive
        self._mark = mark
        self._parts = {name.lower().replace("\\", "/"): name for name in archive.namelist()}
        self._workbook = self._xml("xl/workbook.xml")
        self._is_1904 = self._is_set("workbookPr", "date1904")
        self._is_stale = self._is_set("calcPr", "fullCalcOnLoad")
        """Whether the results of formulas are placeholders. XlsxWriter sets this, and gives each the result 0."""
        styles = self._xml("xl/styles.xml")
        own = {int(one.attrib["numFmtId"]): one.get("formatCode", "") for one in styles.iterfind("{*}numFmts/*")}
        codes = _BUILT_IN | own
        self._formats = [codes.get(int(one.get("numFmtId", 0)), "") for one in styles.iterfind("{*}cellXfs/*")]
        self.is_export = "xl/styles.xml" in self._parts and self._read("xl/styles.xml").endswith(STYLES.encode())

    def _read(self, name: str) -> bytes:
        return self._archive.read(self._parts[name])

    def _xml(self, name: str) -> ElementTree.Element:
        return ElementTree.fromstring(self._read(name) if name in self._parts else "<missing/>")

    def _is_set(self, element: str, attribute: str) -> bool:
        return any(one.get(attribute) in ("1", "true") for one in self._workbook.iterfind("{*}" + element))

    def part_of(self, sheet: str) -> str:
        entries = {one.get("name"): one for one in self._workbook.iterfind("{*}sheets/*")}
        [link] = [value for name, value in entries[sheet].items() if name.endswith("}id")]
        targets = {one.get("Id"): one.get("Target", "") for one in self._xml("xl/_rels/workbook.xml.rels")}
        return self._parts["xl/" + targets[link].lower().removeprefix("/").removeprefix("xl/")]

    def may_have_unusual_cells(self, part: str) -> bool:
        """Search the XML of a sheet, which is much faster than parsing it."""
        if self.is_export or any(_code_of(code) for code in self._formats):
            return True
        timed = b"|".join([b"%d" % at for at, code in enumerate(self._formats) if _time_letters(code)]) or b"none"
        search = re.compile(_UNUSUAL + rb"""|\ss=["'](?:%b)["'][^<>]*>(?:<f[^<]*</f>)?<(?:\w+:)?v>-""" % timed).search
        rest = b""
        with self._archive.open(part) as file:
            while data := file.read(1 << 20):
                if search(rest + data):
                    return True
                rest = data[-(1 << 14) :]
        return False

    def text_of(self, cell: ElementTree.Element) -> str | None:
        """Return the text of a cell, or None if python-calamine reads it correctly."""
        kind = cell.get("t", "n")
        value = cell.findtext("{*}v")
        if cell.find("{*}f") is not None:
            is_missing = value is None or (not value and kind != "str")
            if is_missing or (self._is_stale and value == "0" and kind == "n"):
                return Uncalculated(UNCALCULATED)
        if kind == "inlineStr" and self.is_export and not cell.findtext("{*}is/{*}t"):
            return SheetText(EMPTY_TEXT)
        if kind == "e":
            return SheetText(value or "")
        if kind != "n" or not value:
            return None
        style = int(cell.get("s", 0))
        return self._number(value, self._formats[style] if style < len(self._formats) else "")

    def _number(self, value: str, code: str) -> str | None:
        number = float(value)
        if letters := _time_letters(code):
            if not -_DAYS_MAX < number < 0:
                return None
            duration = timedelta(milliseconds=round(number * 86_400_000))
            if letters.isdisjoint("yd") and not letters.isdisjoint("hs"):
                return duration_text(duration)
            time = (datetime(1904, 1, 1) if self._is_1904 else datetime(1899, 12, 30)) + duration
            return time.isoformat().removesuffix("T00:00:00")
        if _code_of(code):
            return code_text(number, code)
        # Programs write 17 digits to identify a float. Fewer, or a whole number, are the digits that were meant.
        digit_count = sum(map(str.isdigit, value))
        is_meant = value.lstrip("-").isdigit() or (abs(number) >= 1e12 and digit_count <= 16)
        return value.replace(".", self._mark) if is_meant or self.is_export else None


def code_text(number: float, code: str) -> str | None:
    """Return a number as a format such as ``00000`` shows it, or None if that adds neither zeros nor separators."""
    pattern = _code_of(code)
    if not pattern or not float(number).is_integer() or number < 0:
        return None
    digits = iter(f"{number:.0f}".zfill(pattern.count("0")))
    text = "".join([next(digits) if one == "0" else one for one in pattern]) + "".join(digits)
    return SheetText(text) if text[0] == "0" or not text.isdigit() else None


def _time_letters(code: str) -> set[str]:
    """Return the letters of a number format that stand for parts of a date or a time."""
    return set(_DECORATION.sub("", code.partition(";")[0]).lower()).intersection("ymdhs")


def _code_of(code: str) -> str:
    """Return the pattern of a format that pads a number with zeros, such as ``00000-0000``, or an empty string."""
    pattern = code.partition(";")[0].replace("\\", "").replace('"', "")
    return pattern if len(pattern) > 1 and _CODE(pattern) else ""
