"""IMPORT of Excel workbooks."""

from __future__ import annotations

import io
import struct
import sys
import zipfile
from decimal import Decimal

import pytest

import kvql
from tests.kvql.files.importer import SKIP, Importer

STYLES = (
    '<styleSheet><numFmts><numFmt numFmtId="164" formatCode="00000"/></numFmts><cellXfs><xf numFmtId="0"/>'
    '<xf numFmtId="14"/><xf numFmtId="20"/><xf numFmtId="164"/></cellXfs></styleSheet>'
)
RELATIONS = "http://schemas.openxmlformats.org/officeDocument/2006/relationships"


def workbook(merged: str = "", /, **sheets: dict[str, str | float]) -> bytes:
    """Return a workbook with these cells. A text that ends with ``>`` is the rest of the XML of its cell."""
    out = io.BytesIO()
    with zipfile.ZipFile(out, "w") as archive:
        names = "".join(f'<sheet name="{name}" sheetId="{n}" r:id="r{n}"/>' for n, name in enumerate(sheets, 1))
        archive.writestr("xl/workbook.xml", f'<workbook xmlns:r="{RELATIONS}"><sheets>{names}</sheets></workbook>')
        archive.writestr("xl/styles.xml", STYLES)
        book = f'<Relationship Id="r" Type="{RELATIONS}/officeDocument" Target="xl/workbook.xml"/>'
        archive.writestr("_rels/.rels", f"<Relationships>{book}</Relationships>")
        links = ""
        for n, cells in enumerate(sheets.values(), 1):
            links += f'<Relationship Id="r{n}" Type="{RELATIONS}/worksheet" Target="worksheets/sheet{n}.xml"/>'
            data = "".join(f'<row r="{at.lstrip("ABCDEFX")}"><c r="{at}"{xml(v)}</row>' for at, v in cells.items())
            regions = "".join(f'<mergeCell ref="{one}"/>' for one in merged.split())
            data = f"<sheetData>{data}</sheetData><mergeCells>{regions}</mergeCells>"
            archive.writestr(f"xl/worksheets/sheet{n}.xml", f"<worksheet>{data}</worksheet>")
        archive.writestr("xl/_rels/workbook.xml.rels", f"<Relationships>{links}</Relationships>")
    return out.getvalue()


def xml(value: str | float) -> str:
    if not isinstance(value, str):
        return f"><v>{value}</v></c>"
    return value if value.endswith(">") else f' t="inlineStr"><is><t>{value}</t></is></c>'


def test_a_sheet_with_a_title_that_begins_at_c5(load: Importer) -> None:
    cells = {"C5": "Orders", "C7": "id", "D7": "day", "E7": "sum", "F7": "zip"}
    first = {"C8": 1, "D8": ' s="1"><v>45293</v></c>', "E8": "><f>1.1+2.2</f><v>3.3000000000000003</v></c>"}
    done = load(workbook(Orders={**cells, **first, "F8": "01067", "C9": 1}), f"KEY id {SKIP}", "a.xlsx")
    assert done.pairs == {"1": {"day": "2024-01-02", "sum": Decimal("3.3000000000000003"), "zip": "01067"}}
    assert "skipped line 5 above the header: 'Orders'" in done.notices and "rejected: line 9" in done.notices


def test_several_sheets(load: Importer) -> None:
    book = workbook(Empty={}, One={"A1": "key", "A2": "a"}, Two={"A1": "key", "A2": "b"})
    assert "WITH (sheet = 'One') or " in load.fails(book, name="a.xlsx")
    cursor = load.con.execute("FROM 'a.xlsx'")
    assert cursor.fetchall() == [("a",)] and "only the sheet 'One' is read" in cursor.notices[0].message
    with pytest.raises(kvql.Error, match="several sheets with data"):
        load.con.execute("CREATE TABLE t AS FROM 'a.xlsx'")
    load(book, "WITH (sheet = 'One')", "a.xlsx")
    assert load(book, "WITH (sheet = 'two')", "a.xlsx") == ({"a": None, "b": None}, "")
    assert "key already exists: b" in load.fails(book, "WITH (sheet = 3)", "a.xlsx")
    assert "the sheets are 'Empty', 'One', 'Two'" in load.fails(book, "WITH (sheet = 4)", "a.xlsx")


def test_an_uncalculated_formula_is_undecided(load: Importer) -> None:
    wrong = {"B2": ' t="e"><v>#DIV/0!</v></c>', "C2": "><f>1+1</f><v/></c>", "D2": ' t="str"><f>""</f><v></v></c>'}
    book = workbook(S={"A1": "a", "B1": "b", "C1": "c", "D1": "d", "A2": 1, **wrong})
    assert "the formula in cell C2 has never been calculated" in load.fails(book, name="a.xlsx")
    done = load(book, """WITH (null = {"c": "#UNCALCULATED"})""", "a.xlsx")
    assert done.values == [{"a": 1, "b": "#DIV/0!", "c": None, "d": None}]


@pytest.mark.parametrize(
    ("style", "stored", "value"),
    [
        (0, "12345678901234.56", Decimal("12345678901234.56")),
        (0, "9999999999999999", 9999999999999999),
        (0, "1.1000000000000001", Decimal("1.1")),
        (1, "-11741", "1867-11-07"),
        (2, "-0.25", "-6:00:00"),
        (3, "2134", "02134"),
    ],
)
def test_a_cell_gives_its_stored_value(load: Importer, style: int, stored: str, value: object) -> None:
    book = workbook(S={"A1": "name", "B1": "c", "A2": "x", "B2": f' s="{style}"><v>{stored}</v></c>'})
    assert load(book, name="a.xlsx").column("c") == [value]


def test_the_decimal_mark_concerns_only_texts(load: Importer) -> None:
    book = workbook(S={"A1": "number", "B1": "text", "A2": 1.234, "B2": "1,200"})
    done = load(book, name="a.xlsx")
    assert done.values == [{"number": Decimal("1.234"), "text": 1200}] and "'1,200' on line 2" in done.notices
    assert load(book, "WITH (decimal = ',')", "a.xlsx").values[1] == {
        "number": Decimal("1.234"),
        "text": Decimal("1.2"),
    }


def test_only_cells_with_a_value_count_for_the_size(load: Importer) -> None:
    cells = {"A1": "key", "A2": "a"}
    assert "54001 the sheet has too many cells (the limit is" in load.fails(
        workbook(S={**cells, "XFD1000000": 1}), name="a.xlsx"
    )
    assert list(load(workbook(S={**cells, "XFD1000000": ' s="1"/>'}), name="a.xlsx").pairs) == ["a"]


def test_a_workbook_that_cannot_be_read(load: Importer, monkeypatch: pytest.MonkeyPatch) -> None:
    assert "is not a valid Excel workbook" in load.fails(workbook(S={})[:-30], name="a.xlsx")
    monkeypatch.setitem(sys.modules, "python_calamine", None)
    assert "pip install python-calamine" in load.fails(workbook(S={}), name="a.xlsx")


def test_texts_that_look_like_numbers(load: Importer) -> None:
    done = load(workbook(S={"A1": "version", "B1": "n", "A2": "1.1", "B2": "5", "A3": "1.10", "B3": 6}), name="a.xlsx")
    assert done.values == load.asked("a.xlsx") == [{"version": "1.1", "n": 5}, {"version": "1.10", "n": 6}]
    assert (
        "column version is read as text" in done.notices
        and "column n contains text cells that are read as numbers" in done.notices
    )


def test_merged_cells(load: Importer) -> None:
    cells: dict[str, str | float] = {"B1": "Title", "B3": "region", "C3": "city", "D3": "n"}
    book = workbook("B1:D2 B4:B5 D4:D5", S=cells | {"B4": "North", "C4": "Kiel", "D4": 5, "C5": "Lund"})
    done = load(book, name="a.xlsx")
    assert (done.column("region"), done.column("n")) == (["North", "North"], [5, None])
    assert "as on line 5\nto read it only in the first" in done.notices and "merged = true" in done.notices
    assert load.asked("a.xlsx", "WITH (merged = true)")[1] == {"region": "North", "city": "Lund", "n": 5}
    assert load.asked("a.xlsx", "WITH (merged = false)")[1] == {"region": None, "city": "Lund", "n": None}


def open_document(repeats: int) -> bytes:
    """Return an .ods file whose second row and its cell repeat so often."""
    cell = '<table:table-cell office:value-type="float" office:value="7" table:number-columns-repeated="{}"/>'
    rows = '<table:table-row><table:table-cell office:value-type="string"><text:p>n</text:p></table:table-cell>'
    rows += f'</table:table-row><table:table-row table:number-rows-repeated="{repeats}">{cell.format(repeats)}'
    return open_document_with(f"{rows}</table:table-row>")


def open_document_with(rows: str) -> bytes:
    spaces = " ".join(f'xmlns:{name}="urn:{name}"' for name in ("table", "office", "text", "calcext"))
    out = io.BytesIO()
    with zipfile.ZipFile(out, "w") as archive:
        archive.writestr("mimetype", "application/vnd.oasis.opendocument.spreadsheet")
        archive.writestr("META-INF/manifest.xml", "<manifest:manifest/>")
        archive.writestr("content.xml", f'<table:table {spaces} table:name="S">{rows}</table:table>')
    return out.getvalue()


def test_open_document(load: Importer) -> None:
    assert load(open_document(1), name="a.ods").values == [{"n": 7}]
    assert "54001 the sheet has too many cells (the limit is" in load.fails(open_document(10_000), name="a.ods")


@pytest.mark.parametrize("option", ['{"n": ","}', "','"])
def test_a_decimal_comma_does_not_change_stored_numbers(load: Importer, option: str) -> None:
    book = workbook(One={"A1": "key", "B1": "n", "A2": "a", "B2": "1,5", "A3": "b", "B3": 2.125})
    pairs = load(book, f"WITH (decimal = {option})", "a.xlsx").pairs
    assert pairs == {"a": {"n": Decimal("1.5")}, "b": {"n": Decimal("2.125")}}


def test_decimal_commas_in_a_sheet_that_stores_its_fractions_as_text(load: Importer) -> None:
    cells = {"A1": "id", "B1": "n", "A2": 1, "B2": "1.250,5", "A3": 2, "B3": "9,75"}
    assert load(workbook(One=cells), name="a.xlsx").column("n") == [Decimal("1250.5"), Decimal("9.75")]
    assert "undecided" in load.fails(workbook(One={**cells, "B2": "1,5", "A3": 2.5}), name="a.xlsx")


def test_a_sheet_of_notes_is_not_data(load: Importer) -> None:
    notes = {"A1": "Exported from the shop", "A2": "Prices include VAT"}
    book = workbook(Readme=notes, Orders={"A1": "n", "A2": 5}, Notes=notes)
    assert load(book, name="a.xlsx").values == [{"n": 5}]
    table = {"A1": "id", "B1": "note", "A2": 1, "B2": "Call Bob"}
    assert "several sheets" in load.fails(workbook(Orders={"A1": "n", "A2": 5}, Notes=table), name="a.xlsx")


def test_a_query_looks_past_a_sheet_of_prose(load: Importer) -> None:
    prose = {"A1": "Saúde", "A3": "Fonte", "A4": "SICO", "B4": "Óbitos", "A6": "Período", "A8": "Fim"}
    book = workbook(Metodos=prose, Dados={"A1": "n", "A2": 5})
    assert "several sheets" in load.fails(book, name="a.xlsx")
    assert load.asked("a.xlsx") == [{"n": 5}]


def open_document_with_an_error() -> bytes:
    text = '<table:table-cell office:value-type="string"><text:p>{}</text:p></table:table-cell>'
    number = '<table:table-cell office:value-type="float" office:value="{}"><text:p>{}</text:p></table:table-cell>'
    error = (
        '<table:table-cell table:formula="of:=1/0" office:value-type="string" office:string-value=""'
        ' calcext:value-type="error"><text:p>#DIV/0!</text:p></table:table-cell>'
    )
    code = number.format(2134, "02134")
    rows = [text.format("zip") + text.format("n"), code + number.format(7, 7), code + error]
    return open_document_with("".join(f"<table:table-row>{row}</table:table-row>" for row in rows))


def old_workbook_with_an_error() -> bytes:
    def record(kind: int, layout: str, *fields: object) -> bytes:
        return struct.pack(f"<HH{layout}", kind, struct.calcsize(f"<{layout}"), *fields)

    end = record(0x0A, "")
    book = record(0x809, "HH12x", 0x600, 5) + record(0x41E, "HHx5s", 164, 5, b"00000")
    book += record(0xE0, "2xH16x", 0) + record(0xE0, "2xH16x", 164)
    book += record(0x85, "I2xBx1s", len(book) + 17, 1, b"S") + end + record(0x809, "HH12x", 0x600, 16)
    book += record(0x204, "4Hx3s", 0, 0, 0, 3, b"zip") + record(0x204, "4Hx1s", 0, 1, 0, 1, b"n")
    book += record(0x203, "3Hd", 1, 0, 1, 2134) + record(0x203, "3Hd", 1, 1, 0, 7)
    book += record(0x27E, "3Hi", 2, 0, 1, 2134 << 2 | 2) + record(0x205, "3HBB", 2, 1, 0, 7, 1) + end
    # The compound file has its allocation table in sector 0, its folder in sector 1, and the records in the next eight.
    header = bytes.fromhex("d0cf11e0a1b11ae1") + struct.pack("<16x5H10x", 62, 3, 0xFFFE, 9, 6)
    header += struct.pack("<9i", 1, 1, 0, 4096, -2, 0, -2, 0, 0)
    links = struct.pack("<10i", -3, -2, *range(3, 10), -2)
    folder = b""
    for name, kind, child, start, size in (("Root Entry", 5, 1, -2, 0), ("Workbook", 2, -1, 2, 4096)):
        entry = (name.encode("utf-16-le"), 2 * len(name) + 2, kind, -1, -1, child, start, size)
        folder += struct.pack("<64sHBx3i36xiQ", *entry)
    return header.ljust(512, b"\xff") + links.ljust(512, b"\xff") + folder.ljust(512, b"\0") + book.ljust(4096, b"\0")


@pytest.mark.parametrize("name", ["a.ods", "a.xls"])
def test_other_workbook_formats_keep_errors_and_leading_zeros(load: Importer, name: str) -> None:
    book = open_document_with_an_error() if name == "a.ods" else old_workbook_with_an_error()
    assert "'#DIV/0!' on line 3 is not a number" in load.fails(book, name=name)
    assert load(book, "WITH (null = '#DIV/0!')", name).values == [{"zip": "02134", "n": 7}, {"zip": "02134", "n": None}]


@pytest.mark.parametrize(
    ("name", "cells"),
    [
        ("Table of content", {"F1": "example.org", "A3": 1, "B3": "Orders"}),
        ("Data Notes", {f"A{line}": "All figures are rounded." for line in range(1, 130)}),
        ("Terms and Conditions", {"A1": "About us", "A2": "Copyright and reproduction"}),
    ],
)
def test_a_cover_page_or_long_notes_are_not_data(load: Importer, name: str, cells: dict[str, str | float]) -> None:
    book = workbook(**{name: cells, "Orders": {"A1": "n", "A2": 5}})
    assert load(book, name="a.xlsx").values == [{"n": 5}]


@pytest.mark.parametrize(
    ("name", "cells"),
    [
        ("Data Notes", {"A1": "id", "B1": "author", "C1": "note", "A2": 1, "B2": "Ann", "C2": "late"}),
        ("Notes", {f"A{line}": "Call back." for line in range(1, 130)}),
    ],
)
def test_a_table_is_data_despite_its_name(load: Importer, name: str, cells: dict[str, str | float]) -> None:
    book = workbook(**{name: cells, "Orders": {"A1": "n", "A2": 5}})
    assert "several sheets" in load.fails(book, name="a.xlsx")


def test_the_hint_for_a_missing_column_names_the_other_sheets(load: Importer) -> None:
    book = workbook(Welcome={"A1": "Shop", "A2": "2026"}, Readme={"A1": "With VAT"}, Orders={"A1": "n", "A2": 5})
    load.fails(book, name="a.xlsx")
    with pytest.raises(kvql.Error, match="column n does not exist") as caught:
        load.con.execute("SELECT sum(n) FROM 'a.xlsx'")
    assert "the workbook also has 'Readme', 'Orders'" in caught.value.hint
    source = caught.value.hint.partition("write ")[2]
    assert load.con.execute(f"SELECT sum(n) FROM {source}").fetchall() == [(5,)]


def test_a_column_that_is_named_below_the_header_gets_a_hint_to_skip(load: Importer) -> None:
    rows = [("Region", "Columna1"), ("Town", "Total"), ("x", 10), ("y", 25)]
    cells = {f"{column}{n}": cell for n, row in enumerate(rows, 1) for column, cell in zip("AB", row, strict=True)}
    (load.folder / "a.xlsx").write_bytes(workbook(One=cells, Two={"A1": "n", "A2": 5}))
    with pytest.raises(kvql.Error, match="line 2 may be part of the header") as caught:
        load.con.execute("SELECT sum(Total) FROM 'a.xlsx'")
    source = caught.value.hint.partition("write ")[2].partition(";")[0]
    assert load.con.execute(f"SELECT sum(Total) FROM {source}").fetchall() == [(35,)]
