"""Read the cells of an .ods sheet that python-calamine changes or leaves empty, from the file's XML.

These are errors, formulas without a result, and codes whose format adds leading zeros. The XML is described in
OpenDocument 1.3, part 3, chapter 9.
"""

from __future__ import annotations

import re
import zipfile
from collections.abc import Callable
from typing import Final
from xml.etree import ElementTree

from kvql.files.readers.blocks import UNCALCULATED, SheetText, Uncalculated
from kvql.files.writers.workbook import column_letters

_CODE: Final = re.compile(r"0[0-9]+(?:[- ][0-9]+)*").fullmatch


def exact_cells(path: str, sheet: str, check: Callable[[], None]) -> dict[int, dict[int, str]]:
    """Return the texts of such cells by line and column index."""
    cells: dict[int, dict[int, str]] = {}
    line = 1
    is_wanted = False
    with zipfile.ZipFile(path) as archive, archive.open("content.xml") as file:
        if not re.search(rb"formula=|[\"']error[\"']|p>0[0-9]", file.read()):
            return cells
        file.seek(0)
        for event, element in ElementTree.iterparse(file, ("start", "end")):
            tag = element.tag.rpartition("}")[2]
            if event == "start" and tag == "table":
                is_wanted = _attributes(element).get("name") == sheet
            elif event == "end" and tag == "table-row":
                check()
                if is_wanted:
                    count = int(_attributes(element).get("number-rows-repeated", 1))
                    if row := _row(element, line):
                        cells |= dict.fromkeys(range(line, line + count), row)
                    line += count
                element.clear()
    return cells


def _attributes(element: ElementTree.Element) -> dict[str, str]:
    return {name.rpartition("}")[2]: value for name, value in element.items()}


def _row(row: ElementTree.Element, line: int) -> dict[int, str]:
    cells: dict[int, str] = {}
    column = 0
    for cell in row:
        attributes = _attributes(cell)
        count = int(attributes.get("number-columns-repeated", 1))
        if (text := _text(cell, attributes)) is not None:
            if type(text) is Uncalculated:
                text.name = f"{column_letters(column)}{line}"
            cells |= dict.fromkeys(range(column, column + count), text)
        column += count
    return cells


def _text(cell: ElementTree.Element, attributes: dict[str, str]) -> str | None:
    """Return the text of a cell, or None if python-calamine reads it correctly."""
    paragraph = cell.find("{*}p")
    shown = "" if paragraph is None else "".join(paragraph.itertext())
    # LibreOffice gives an error a second value-type attribute, in its own namespace.
    kinds = {value for name, value in cell.items() if name.endswith("}value-type")}
    if "formula" in attributes and not kinds and paragraph is None:
        return Uncalculated(UNCALCULATED)
    if "error" in kinds or ("formula" in attributes and shown.startswith(("#", "Err:"))):
        return SheetText(shown)
    is_code = kinds == {"float"} and _CODE(shown) and re.sub("[- ]", "", shown).lstrip("0") == attributes.get("value")
    return SheetText(shown) if is_code else None
