"""Write rows as an Excel workbook with one sheet (ECMA-376, SpreadsheetML).

Texts are inline strings, which a spreadsheet never runs as formulas. A value that a cell of its type would change
becomes text: Excel keeps 15 digits of a number, and no time before March 1900 or finer than a millisecond.
"""

from __future__ import annotations

import math
import re
import zipfile
from collections.abc import Iterable, Sequence
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from itertools import chain
from typing import Any, Final

from kvql import errors
from kvql.files.writers import Row
from kvql.language.names import listed, quoted, short
from kvql.result import Notice
from kvql.values import display

ROWS_MAX, _COLUMNS_MAX, _LENGTH_MAX = 1_048_576, 16_384, 32_767
_DIGITS: Final = 15
_DAY_0: Final = datetime(1899, 12, 30, tzinfo=UTC)
_FIRST_DAY: Final = datetime(1900, 3, 1, tzinfo=UTC)
_SPECIAL: Final = re.compile('[&<>"\0-\x08\x0b-\x1f\ufffe\uffff]|_(?=x[0-9A-Fa-f]{4}_)')
_ENTITIES: Final = {"&": "&amp;", "<": "&lt;", ">": "&gt;", '"': "&quot;", "\r": "&#13;"}
_SHEET_NAME: Final = re.compile(r"(?!')[^\0-\x1f\\/?*:\[\]]{1,31}(?<!')")
_HEAD: Final = '<?xml version="1.0" encoding="UTF-8" standalone="yes"?>\n'
_SCHEMAS: Final = "http://schemas.openxmlformats.org"
_MAIN: Final = f'xmlns="{_SCHEMAS}/spreadsheetml/2006/main"'
_RELATION: Final = f"{_SCHEMAS}/officeDocument/2006/relationships"
_TYPE: Final = "application/vnd.openxmlformats-officedocument.spreadsheetml"
_PARTS: Final = {"workbook": "sheet.main", "worksheets/sheet1": "worksheet", "styles": "styles"}
STYLES: Final = (
    f'<styleSheet {_MAIN}><numFmts count="2"><numFmt numFmtId="164" formatCode="yyyy-mm-dd hh:mm:ss"/>'
    '<numFmt numFmtId="165" formatCode="yyyy-mm-dd"/></numFmts>'
    '<fonts count="1"><font><sz val="11"/></font></fonts><fills count="2"><fill><patternFill patternType="none"/>'
    '</fill><fill><patternFill patternType="gray125"/></fill></fills><borders count="1"><border/></borders>'
    '<cellStyleXfs count="1"><xf/></cellStyleXfs><cellXfs count="3"><xf/><xf numFmtId="164" applyNumberFormat="1"/>'
    '<xf numFmtId="165" applyNumberFormat="1"/>'
    '</cellXfs><cellStyles count="1"><cellStyle name="Normal" xfId="0" builtinId="0"/></cellStyles></styleSheet>'
)


def write(
    path: str, names: Sequence[str], rows: Iterable[Row], sheet: str | int | None, *, header: bool
) -> list[Notice]:
    """Write a workbook, and return notices. Raise 54001 if the rows do not fit into a sheet."""
    sheet = "Sheet1" if sheet is None else str(sheet)
    if not _SHEET_NAME.fullmatch(sheet):
        hint = "a sheet name must be 1 to 31 characters long and cannot contain \\ / ? * : [ ]"
        raise errors.error(errors.INVALID, f"invalid sheet name: {short(sheet)}", hint=hint)
    if len(names) > _COLUMNS_MAX:
        raise _too_large(f"too many columns for an Excel sheet (the limit is {_COLUMNS_MAX:,})")
    letters = list(map(column_letters, range(len(names))))
    changed = dict[str, None]()
    with zipfile.ZipFile(path, "w", zipfile.ZIP_DEFLATED, compresslevel=1) as book:
        for name, text in _frame(sheet).items():
            book.writestr(name, _HEAD + text)
        with book.open("xl/worksheets/sheet1.xml", "w") as out:
            width = f'<cols><col min="1" max="{len(names)}" width="20" customWidth="1"/></cols>'  # a time must fit
            size = out.write(f"{_HEAD}<worksheet {_MAIN}>{width}<sheetData>".encode())
            for number, row in enumerate(chain([tuple(names)] * header, rows), 1):
                cells = [
                    f'<c r="{letter}{number}"{_cell(value) or _text(value, name, changed)}</c>'
                    for letter, name, value in zip(letters, names, row, strict=True)
                    if value is not None
                ]
                data = f'<row r="{number}">{"".join(cells)}</row>'.encode()
                if number > ROWS_MAX or (size := size + len(data)) > zipfile.ZIP64_LIMIT * 0.9:
                    raise _too_large(f"too much data for an Excel sheet (the limits are {ROWS_MAX:,} rows and 1.8 GiB)")
                out.write(data)
            out.write(b"</sheetData></worksheet>")
    shown = listed([short(quoted(name)) for name in changed])
    return [Notice(f"some numbers or times in {shown} were written as text because Excel would alter them")] * bool(
        changed
    )


def _too_large(message: str) -> errors.Error:
    return errors.error(errors.TOO_COMPLEX, message, hint="export to .csv or .parquet")


def column_letters(column: int) -> str:
    return (column_letters(column // 26 - 1) if column >= 26 else "") + chr(ord("A") + column % 26)


def _cell(value: Any) -> str | None:
    """Return the rest of a cell after its place, or None if the value must be written as text."""
    kind = type(value)
    if kind is bool:
        return f' t="b"><v>{int(value)}</v>'
    if kind is float:
        return f"><v>{value!r}</v>" if math.isfinite(value) else None
    if kind is int:
        return f"><v>{value}</v>" if abs(value) < 10**_DIGITS else None
    if kind is Decimal:
        # a quotient has more digits, and is rounded as a spreadsheet would round its own
        return f"><v>{value:f}</v>" if not value or -300 < value.adjusted() < _DIGITS else None
    if kind is date and value >= _FIRST_DAY.date():
        return f' s="2"><v>{(value - _DAY_0.date()).days}</v>'
    if kind is datetime and value >= _FIRST_DAY and not value.microsecond % 1000:
        return f' s="1"><v>{(value - _DAY_0) / timedelta(days=1)!r}</v>'
    return None


def _text(value: Any, column: str, changed: dict[str, None]) -> str:
    text = str(value) if type(value) in (str, date) else display(value)
    if type(value) in (int, float, Decimal, date, datetime):
        changed[column] = None
    if len(text) > _LENGTH_MAX // 2 and len(text.encode("utf-16-le")) > 2 * _LENGTH_MAX:
        raise _too_large(
            f"a value in {short(quoted(column))} is too long for Excel (the limit is {_LENGTH_MAX:,} characters)"
        )
    return f' t="inlineStr"><is><t xml:space="preserve">{_escaped(text)}</t></is>'


def _escaped(text: str) -> str:
    return _SPECIAL.sub(lambda found: _ENTITIES.get(found[0]) or f"_x{ord(found[0]):04X}_", text)


def _frame(sheet: str) -> dict[str, str]:
    """Return all parts of the file but the sheet, by their names."""

    def relations(**targets: str) -> str:
        each = [f'<Relationship Id="{kind}" Type="{_RELATION}/{kind}" Target="{to}"/>' for kind, to in targets.items()]
        return f'<Relationships xmlns="{_SCHEMAS}/package/2006/relationships">{"".join(each)}</Relationships>'

    types = [f'<Override PartName="/xl/{name}.xml" ContentType="{_TYPE}.{kind}+xml"/>' for name, kind in _PARTS.items()]
    default = '<Default Extension="rels" ContentType="application/vnd.openxmlformats-package.relationships+xml"/>'
    types.insert(0, default)
    sheets = f'<sheets><sheet name="{_escaped(sheet)}" sheetId="1" r:id="worksheet"/></sheets>'
    return {
        "[Content_Types].xml": f'<Types xmlns="{_SCHEMAS}/package/2006/content-types">{"".join(types)}</Types>',
        "_rels/.rels": relations(officeDocument="xl/workbook.xml"),
        "xl/_rels/workbook.xml.rels": relations(worksheet="worksheets/sheet1.xml", styles="styles.xml"),
        "xl/workbook.xml": f'<workbook {_MAIN} xmlns:r="{_RELATION}">{sheets}</workbook>',
        "xl/styles.xml": STYLES,
    }
