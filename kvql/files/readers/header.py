"""Judge by the first rows of a table where its header is, and how the rows below it fit."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Sequence
from itertools import pairwise
from typing import Final

from kvql.files.options import Options
from kvql.files.readers.blocks import Row, as_columns, is_blank, length
from kvql.language.names import KEY
from kvql.values.date_texts import parts_of
from kvql.values.texts import GAP_MARKERS, NULL_MARKERS, is_placeholder

SAMPLE_ROWS: Final = 100
_TITLE_ROWS_MAX: Final = 50
_HEADER_ROWS_MAX: Final = 10
_COMPARED_ROWS: Final = 20
_MARKERS: Final = (NULL_MARKERS | GAP_MARKERS) - {"None", "Na", "na"}
"""The markers of NULL that are unlikely to be the name of a column."""
_SHAPES: Final = re.compile(
    r"\s*(?:(?P<date>\d{1,4}[-/.]\d\d?[-/.]\d{1,4}(?:[ T][\d:.+Z-]+)?)|(?P<number>[-+]?[.,]?\d[\d.,]*(?:[eE][-+]?\d+)?)"
    r"|(?P<boolean>(?i:true|false))|(?P<address>\S+@\S+\.\w+|https?://\S+))\s*"
)
_MONEY: Final = r"[-+( ]*(?:[$€£¥₹] ?[-(]?[0-9][0-9.,]*|[0-9][0-9.,]*\s?[$€£¥₹])\)?"
_FIGURE: Final = r"\W{0,3}[0-9][0-9.,'\s]*\W{0,3}"
_SCALE: Final = r"\W+000s?\W*|\W*(?:1[ ,.]?)?000(?:s| [^\W\d].*)\W*"
"""Matches headings such as ``£000`` and ``1000 t``."""
_UNIT: Final = (
    r"[(\[].*[)\]]|[-=]{2,}|"
    r"(?:in )?(?:[%‰$€£¥#]|°[CFK]?|deg ?[CF]?|degrees?|EUR|USD|GBP|CHF|JPY|pp[mb]|pcs|percent|mph|rpm"
    r"|[nµμumcdhkMG]?(?:m|g|s|l|L|Pa|bar|Wh?|V|A|J|Hz|N|B|mol)|t|K|h|d|min|sec|ft|in|mi|lbs?|oz|ha|kcal|dB|psi"
    r"|(?:year|day|hour|minute|second|meter|metre|gram|unit)s?)[23²³]?(?:/\S{1,6})?"
)
_SHAPES_BY_NAME: Final = {
    **dict.fromkeys(("date", "day", "month", "year", "time", "timestamp"), "date"),
    **dict.fromkeys(("id", "value", "amount", "count", "price", "quantity", "total"), "number"),
    "name": "text",
    "email": "address",
}
"""The names of columns that say what their cells look like."""


def shape(cell: str) -> str:
    found = _SHAPES.fullmatch(cell) if len(cell) < 200 else None
    return "" if is_blank(cell) else found.lastgroup or "" if found else "text"


def _is_year(cell: str) -> bool:
    return re.fullmatch("(?:18|19|20)[0-9][0-9]|2100", cell) is not None


def _is_formatted(cell: str) -> bool:
    """Return whether a cell is an amount of money, or a date with the name of its month."""
    cell = cell.strip()
    return len(cell) < 50 and (re.fullmatch(_MONEY, cell) is not None or "name" in (parts_of(cell) or ()))


def may_lack_header(rows: Sequence[Row]) -> bool:
    """Return whether a text-only table starts with a cell such as ``395 cases``, and most cells below are alike."""
    first, *below = rows
    if has_only_names(rows, len(first.cells)):
        return False
    for at, cell in enumerate(first.cells):
        found = re.match(r"([0-9][0-9.,]*) ([^\W\d]+)", cell)
        if found and not _is_year(found[1]):
            is_alike = re.compile(rf"[0-9][0-9.,]* {found[2]}\b").match
            if 2 * sum([bool(is_alike(row.cells[at])) for row in below if at < len(row.cells)]) > len(below):
                return True
    return False


def names_key(row: Row, key_names: Collection[str]) -> bool:
    return any(cell.strip() in key_names for cell in row.cells)


def is_header(first: Row, below: Sequence[Row]) -> bool:
    """Return whether a row has the names of the columns. If nothing tells it from the rows below, it has."""
    rows = [row.cells for row in below if len(row.cells) == len(first.cells)]
    alike = not rows and "text" not in map(shape, first.cells)
    for cell, column in zip(first.cells, as_columns(rows, len(first.cells)), strict=True):
        shapes = Counter(filter(None, map(shape, column))).most_common(1)
        own = shape(cell)
        if shapes and shapes[0][0] != "text" and own:
            if own != shapes[0][0] and cell.strip() not in _MARKERS:
                return True
            alike = True
        elif _is_formatted(cell) and any(map(_is_formatted, column)):
            alike = True
    # years and the numbers 0, 1, 2 are frequent as names
    numbers = [int(cell) for cell in first.cells if cell.isascii() and cell.isdigit() and len(cell) < 5]
    steps = {b - a for a, b in pairwise(numbers)}
    are_years = len(numbers) > 1 and all(_is_year(str(n)) for n in numbers) and (min(steps) > 0 or max(steps) < 0)
    under_years = [cell for row in rows for name, cell in zip(first.cells, row, strict=True) if _is_year(name)]
    are_years = are_years and 2 * sum(map(_is_year, under_years)) <= len(under_years)
    return not alike or are_years or (numbers[:3] == [0, 1, 2] and steps == {1})


def column_names(cells: Sequence[str]) -> list[str]:
    """Return the names in a header, in lower case. A blank cell gets the name for its position, such as column1."""
    return [f"column{number}" if is_blank(cell) else cell.strip().lower() for number, cell in enumerate(cells, 1)]


def names_columns(row: Row, names: Collection[str]) -> bool:
    """Return whether a row has only names, and most of them are columns of a table."""
    cells = [cell.strip().lower() for cell in row.cells]
    known = {name.lower() for name in (KEY, *names)}
    if known.intersection(cells) and known.issuperset(column_names(row.cells)):
        return True
    others = [cell for cell in cells if cell not in known and not is_blank(cell)]
    return 2 * len(known.intersection(cells)) > len(cells) and are_names(others)


def looks_like_header(rows: Sequence[Row]) -> bool:
    """Return whether the first row has only texts, and one stands above a column of other values."""
    cells = [cell.strip().lower() for cell in rows[0].cells]
    below = as_columns([row.cells for row in rows[1:] if len(row.cells) == len(cells)], len(cells))
    has_values = any(shapes and "text" not in shapes for shapes in [set(map(shape, one)) - {""} for one in below])
    return has_values and set(map(shape, cells)) == {"text"} and NULL_MARKERS.isdisjoint(rows[0].cells)


def is_one_column(sample: Sequence[Row], key_names: Collection[str], options: Options) -> bool:
    """Return whether the first row has one cell, and is the header. The delimiter is then a part of the other cells."""
    rows = [row for row in sample if length(row.cells)]
    if len(rows) < 2 or len(rows[0].cells) > 1 or all(len(row.cells) == 1 for row in rows):
        return False
    key_names = {KEY, *key_names}
    is_title = options.skip is None and titles(rows, key_names)
    return names_key(rows[0], key_names) or (not is_title and shape(rows[0].cells[0]) == "text")


def has_only_names(rows: Sequence[Row], width: int) -> bool:
    """Return whether the first row has a text in each column, and one of them stands above other things only."""
    if not rows or list(map(shape, rows[0].cells[:width])) != ["text"] * width:
        return False
    below = as_columns([row.cells[:width] for row in rows[1:] if len(row.cells) >= width], width)
    return any(any(shapes := set(map(shape, column))) and "text" not in shapes for column in below)


def usual_width(rows: Sequence[Row]) -> int:
    """Return the most frequent number of cells, or the highest of several."""
    counts = Counter([len(row.cells) for row in rows if row.cells])
    return max(counts, key=lambda width: (counts[width], width), default=1)


def _is_apart(rows: Sequence[Row], at: int) -> bool:
    """Return whether an empty line follows a row."""
    return at + 1 < len(rows) and rows[at + 1].line > rows[at].line + 1 + rows[at].text.count("\n")


def titles(rows: Sequence[Row], key_names: Collection[str]) -> int:
    """Return how many of these rows, none of which is empty, stand above the header."""
    count = _titles(rows, key_names)
    return count + (0 if names_key(rows[count], key_names) else _facts(rows[count:]))


def _facts(rows: Sequence[Row]) -> int:
    """Return the number of rows such as ``Account,123456`` above a table that is wider, or stands apart."""
    widest = 0
    for at, row in enumerate(rows[: min(_TITLE_ROWS_MAX, len(rows) - 1)]):
        width, is_apart = length(row.cells), at > 0 and _is_apart(rows, at - 1)
        is_new = at > 0 and (width > widest or is_apart) and row.cells != rows[0].cells
        if is_new and are_names(row.cells[:width]) and usual_width(rows[at + 1 :]) == len(row.cells):
            # rows that are a table themselves stay, unless they have the form of facts
            is_typed, is_table = has_only_names(rows[at:], width), has_only_names(rows[:at], widest)
            is_wider = width > widest and (widest <= 2 or not is_table) and (is_typed or is_apart)
            if is_wider or (width == widest == 2 and is_typed and not is_table):
                return at
        widest = max(widest, width)
    return 0


def are_names(cells: Sequence[str]) -> bool:
    return all(shape(cell) == "text" or _is_year(cell) for cell in cells)


def _titles(rows: Sequence[Row], key_names: Collection[str]) -> int:
    usual = usual_width(rows)
    width = max([length(row.cells) for row in rows if len(row.cells) == usual], default=1)
    for at, row in enumerate(rows[:_TITLE_ROWS_MAX]):
        filled = sum([not is_blank(cell) for cell in row.cells])
        is_apart = _is_apart(rows, at)
        is_short = length(row.cells) < width and (filled <= max(1, (width - 1) // 2) or is_apart)
        is_odd = len(row.cells) != usual and (is_apart or row.text.startswith("#") or len(row.cells) <= width // 2)
        is_lone = filled == 1 and width > 2
        # a row such as "Exported:,2024-01-02" above a row that has only names
        is_label = "text" in (shapes := set(map(shape, row.cells))) and bool(shapes - {"text", ""})
        is_label = is_label and (is_apart or length(row.cells) < width) and has_only_names(rows[at + 1 :], width)
        if (names_key(row, key_names) and len(row.cells) >= width) or not (is_short or is_odd or is_lone or is_label):
            if names_key(row, key_names):
                return at
            # If the row above could be a header that is too short, this one must differ from the data.
            above = rows[at - 1].cells if at and not _is_apart(rows, at - 1) else ()
            has_values = not are_names([cell for cell in row.cells if not is_blank(cell)])
            may_be_data = 1 < len(above) < len(row.cells) and are_names(above) and has_values
            # Where a second table begins beside the first, the row is wider, but it continues the rows above.
            own_width = length(rows[0].cells)
            if has_values and at > 1 and own_width > 1 and has_only_names(rows[: at + 1], own_width):
                below = _usual_shapes(rows[at + 1 : at + _COMPARED_ROWS], own_width)
                may_be_data |= at > 2 and _usual_shapes(rows[1:at], own_width) == below
                may_be_data |= all(
                    usual in ("", "text", shape(cell)) or _is_gap(cell)
                    for cell, usual in zip(row.cells, below, strict=False)
                )
            return at if is_header(row, rows[at + 1 :]) and not may_be_data else 0
    return 0


def _usual_shapes(rows: Sequence[Row], width: int) -> list[str]:
    """Return for each column the shape of all its cells, ``text`` if they differ, or nothing if all are empty."""
    cells = [[row.cells[at] for row in rows if at < len(row.cells)] for at in range(width)]
    found = [{shape(cell) for cell in column if cell.strip() not in NULL_MARKERS} - {""} for column in cells]
    return ["text" if len(shapes) > 1 else "".join(shapes) for shapes in found]


def _is_gap(cell: str) -> bool:
    cell = cell.strip()
    return is_blank(cell) or cell in NULL_MARKERS or cell in GAP_MARKERS


def _is_figure(cell: str) -> bool:
    """Return whether a cell is a number in any format."""
    return shape(cell) == "number" or re.fullmatch(_FIGURE, cell.strip()) is not None


def headings(row: Row, below: Sequence[Row]) -> list[str]:
    """Return the words that a row has above columns of numbers or dates. Return none if it has values there too."""
    words: list[str] = []
    years: list[str] = []
    doubtful = 0
    has_numbers = False
    for at, cell in enumerate(row.cells):
        column = [other.cells[at] for other in below[:_COMPARED_ROWS] if at < len(other.cells)]
        column = [other for other in column if not _is_gap(other) and not is_placeholder(other.strip())]
        are_numbers = bool(column) and all(map(_is_figure, column))
        has_numbers |= are_numbers
        if not are_numbers and (not column or "text" in map(shape, column)):
            continue
        if _is_gap(cell) or (is_placeholder(cell.strip()) and not re.fullmatch(_UNIT, cell.strip())):
            continue
        if _is_year(cell) and not any(map(_is_year, column)):
            years.append(cell)
        elif re.fullmatch(_SCALE, cell) or (shape(cell) == "text" and not re.match(r"\W*[0-9]", cell)):
            words.append(cell)
        elif (shape(cell) == "text" and not _is_figure(cell)) or cell in ("1000", "1,000"):
            doubtful += 1  # cells such as 15-24, 12 kg and 1000 may be headings or values
        else:
            return []
    # Years are headings if they repeat, as they do below headings such as Men and Women.
    if len(set(years)) < len(years) and len(set(years)) > 1:
        words += years
    elif years:
        return []
    return words if has_numbers and len(words) > doubtful else []


def header_rows(rows: Sequence[Row]) -> int:
    """Return how many of the first rows look like parts of the header. The first one always counts."""
    first = rows[0]
    found = 1
    for count in range(2, min(_HEADER_ROWS_MAX + 1, len(rows))):
        last = rows[count - 1]
        below = rows[count:]
        if len(last.cells) != len(first.cells) or last.cells == first.cells or len(below) < count - 1:
            break
        # A row in the middle of a header may have no headings to show, because the next row has words too.
        words = headings(last, below)
        if not words and any(_is_value(cell) and not re.fullmatch(_SCALE, cell) for cell in last.cells):
            break
        # A word that recurs is a value, such as "closed" among prices.
        recurs = len(set(words)) == 1 and any(words[0] in row.cells and row.cells != last.cells for row in below)
        if words and not recurs:
            found = count
    return found


def _is_value(cell: str) -> bool:
    return shape(cell) == "date" or (_is_figure(cell) and not _is_year(cell))


def row_of_names(rows: Sequence[Row], used_names: Collection[str]) -> int:
    """Return which row of a header names the columns, given the lower-case names that a query uses.

    If these don't decide, it is the first row, unless that one only has a few headings.
    """
    matches = [len(set(column_names(row.cells)).intersection(used_names)) for row in rows]
    if max(matches) > min(matches):
        return matches.index(max(matches))
    counts = [len({cell for cell in row.cells if not is_blank(cell)}) for row in rows]
    best = counts.index(max(counts))
    return best if 2 * counts[0] <= counts[best] or is_blank(rows[0].cells[0]) else 0


def has_only_units(row: Row) -> bool:
    cells = [cell.strip() for cell in row.cells if not is_blank(cell) and cell != "-"]
    # without an empty cell or a longer unit, it may be a row such as "A,B"
    is_marked = len(cells) < len(row.cells) or any(len(cell) > 1 for cell in cells)
    return is_marked and all(re.fullmatch(_UNIT, cell) for cell in cells)


def has_row_names(rows: Sequence[Row], delimiter: str) -> bool:
    """Return whether each row begins with a name or number for which the header has no cell, as R writes it."""
    header, *below = rows
    width = len(header.cells)
    if not below or {len(row.cells) for row in below} != {width + 1} or _is_apart(rows, 0):
        return False
    names = [row.cells[0] for row in below]
    if len(set(names)) < len(names) or any(map(is_blank, names)) or all(length(row.cells) <= width for row in below):
        return False
    is_quoted = all(row.text.startswith('"') for row in rows)
    is_marked = is_quoted or (width > 1 and delimiter == "\t")
    return (
        is_marked
        and are_names(header.cells)
        and "number" in map(shape, below[0].cells)
        and not are_names(below[0].cells)
    )


def unnamed_cells(rows: Sequence[Row]) -> int:
    """Return how many more cells the rows have than the header, if most of them have values in those cells."""
    header, *below = rows
    width = len(header.cells)
    longer = [row for row in below if length(row.cells) > width]
    return usual_width(longer) - width if 2 * len(longer) > len(below) else 0


def _fits_name(cell: str, name: str) -> bool:
    expected = _SHAPES_BY_NAME.get(name.lower())
    return shape(cell) == expected or (expected == "date" and _is_year(cell))


def fewest_cells(rows: Sequence[Row], width: int, names: Sequence[str]) -> int:
    """Return how few cells a row may have. That is less than ``width`` if the file leaves out empty cells at the end
    of its rows: several rows are short, their cells fit their columns, and no row ends with an empty cell. Whole
    rows may end with empty cells if the short rows only lack columns that are always empty.

    If no row is whole, any column could be the missing one, as with ``Ann,31`` below ``id,name,age``. The header's
    ``names`` must then show that each cell is in the right place."""
    short = [row for row in rows if 1 < len(row.cells) < width]
    whole = [row for row in rows if len(row.cells) == width]
    if len(short) < 2 or any(not row.cells[-1] for row in short):
        return width
    if not whole:
        is_in_place = bool(names) and all(all(map(_fits_name, row.cells, names)) for row in short)
        return min([len(row.cells) for row in short]) if is_in_place else width
    used = max([length(row.cells) for row in whole])
    lack_unused_columns = all(len(row.cells) == used for row in short)
    is_inside = short[0].line < whole[-1].line  # not only remarks below the table
    if not lack_unused_columns and not (is_inside and all(row.cells[-1] for row in whole)):
        return width
    usual = _usual_shapes(whole, width)
    pairs = [pair for row in short for pair in zip(row.cells, usual, strict=False)]
    fits = all(cell in NULL_MARKERS or own in ("", "text") or shape(cell) in ("", own) for cell, own in pairs)
    return min([len(row.cells) for row in short]) if fits else width


def line_with_names(rows: Sequence[Row], names: Collection[str]) -> int | None:
    """Return the line of a later row that looks like a header, and has one of these lower-case names."""
    for at, row in enumerate(rows[1:_TITLE_ROWS_MAX], 1):
        if any(name in names for name in column_names(row.cells)) and headings(row, rows[at + 1 :]):
            return row.line
    return None


def later_header(rows: Sequence[Row]) -> Row | None:
    """Return a row further down at which a column of texts turns into one of numbers or dates."""
    shapes = [shape(row.cells[0]) if row.cells else "" for row in rows]
    at = next((at for at, one in enumerate(shapes) if one != "text"), 0)
    is_turn = 2 < at < min(_TITLE_ROWS_MAX, len(rows) - 1) and len(set(shapes[at:])) == 1 and bool(shapes[at])
    return rows[at - 1] if is_turn and are_names(rows[at - 1].cells) and rows[at - 1].cells != rows[0].cells else None
