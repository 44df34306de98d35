"""Turn tables in JSON into objects: rows that are arrays, and members that are columns."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import zip_longest
from json.encoder import encode_basestring
from typing import Final

from kvql import errors
from kvql.errors import Error
from kvql.files.hints import add_option
from kvql.files.pages import Findings
from kvql.files.readers.json_scan import Scanner
from kvql.files.readers.json_shape import is_header
from kvql.language.names import counted, listed, short

_INDEX: Final = "index"


def _object(names: Sequence[str], cells: Sequence[str]) -> str:
    return "{" + ", ".join([f"{name}: {cell}" for name, cell in zip_longest(names, cells, fillvalue="null")]) + "}"


def _items(array: str) -> list[str]:
    scanner = Scanner(iter([array]))
    items = [scanner.value() for _ in scanner.items()]
    if scanner.peek().strip(","):
        raise scanner.mistake("unexpected text after the end of the array")
    return items


class Arrays:
    """Gives the items of rows that are arrays their names."""

    def __init__(self, first: str, names: str | None, has_header: int | None, findings: Findings) -> None:
        """``first`` is the first row. ``names`` is a member beside the rows, with texts or objects that have a name."""
        self.header_rows = 0 if names else int(is_header(first)) if has_header is None else has_header
        found: list[object] = []
        with suppress(ValueError, RecursionError):
            found = list(json.loads(names or first))
        found = [one.get("name", one.get("id")) if isinstance(one, dict) else one for one in found]
        self._names: list[str] = []
        for number, name in enumerate(found, 1):
            own = encode_basestring(
                str(name) if (names or self.header_rows) and name not in (None, "") else f"column{number}"
            )
            self._names.append(f'{own[:-1]}_{number}"' if own in self._names else own)
        if has_header is None and not names and self.header_rows:
            message = "the rows are arrays, and the first one is assumed to contain the column names"
            findings.note(message, "if it contains data, " + add_option("header", False))
        elif has_header is None and not names:
            message = f"the rows are arrays, so the columns are called {listed([one[1:-1] for one in self._names[:3]])}"
            findings.note(
                message + " …" * (len(found) > 3), "if the first row is a header, " + add_option("header", True)
            )

    def object(self, row: str) -> str | Error:
        """Return a row as an object. Items that are missing at its end are null. Other rows stay as they are."""
        if row.lstrip()[:1] != "[":
            return row
        try:
            cells = _items(row)
        except Error as e:
            return errors.error(errors.BAD_CAST, f"not a JSON array: {e.facts.get('cause', e.message)}")
        if len(cells) > len(self._names):
            message = (
                f"the row has {counted(len(cells), 'item')}, but the file has {counted(len(self._names), 'column')}"
            )
            return errors.error(errors.INVALID, message)
        return _object(self._names, cells) if cells else ""


def transposed(scanner: Scanner) -> Iterator[str]:
    """Yield the rows of an object whose members are columns: arrays, or objects with a label for each row. Labels other
    than 0, 1, 2 … become the column ``index``. The whole object is in memory."""
    columns: dict[str, dict[str, str]] = {}
    for name in scanner.members():
        if scanner.peek() not in ("[", "{"):
            raise scanner.mistake(f"expected an array or an object for column {short(name)}")
        labels = scanner.items() if scanner.peek() == "[" else scanner.members()
        columns[name] = {f"{at if label is None else label}": scanner.value() for at, label in enumerate(labels)}
    rows = list(dict.fromkeys([label for column in columns.values() for label in column]))
    if rows != list(map(str, range(len(rows)))):
        index = {label: encode_basestring(label) for label in rows}
        columns = {_INDEX + "_" * (_INDEX in columns): index} | columns
    names = list(map(encode_basestring, columns))
    for label in rows:
        yield _object(names, [column.get(label, "null") for column in columns.values()])
