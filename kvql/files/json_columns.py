"""Spell the values of JSON columns so that they arrive unchanged in another table.

A table reads a text for a JSON column as JSON, and one without constraints takes only objects and arrays. Any other
value gets through in its exact spelling: U+0000, followed by its JSON text (``docs/internals/format/rows.md``).
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Any, Final, TypeAlias

import msgspec

from kvql import errors
from kvql.values import Json, as_json
from kvql.values.json_text import EXACT_MARK, STORED_NULL, is_object, is_read_as_json

Row: TypeAlias = tuple[Any, ...]
Spelling: TypeAlias = Callable[[str], str]
"""Gets the JSON text of a member that is neither an object, an array nor NULL, and returns the text to write."""
_STORED_NULL: Final = as_json(STORED_NULL)
_members: Final = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode
_string: Final = msgspec.json.Decoder(str).decode


def exact(piece: str) -> str:
    """Spell a value for any table."""
    return piece if piece == _STORED_NULL else as_json(EXACT_MARK + piece)


def unambiguous(piece: str) -> str:
    """Spell a value for a table with constraints, which takes most values as they are."""
    return exact(piece) if _is_read_as_json(piece) else piece


def admitted(piece: str) -> str:
    """Spell a member of an imported file, so that any table reads it as one with constraints does."""
    return piece if _is_read_as_json(piece) else exact(piece)


def as_cell(piece: str) -> str:
    """Spell a value for a file with cells, such as CSV: the cell has its JSON text."""
    return as_json(piece) if piece[0] == '"' else piece


def for_table(*, has_constraints: bool) -> Spelling:
    return unambiguous if has_constraints else exact


def of_cell(text: str) -> str:
    """Return the member for a cell. Raise error 22P02 if the cell is not JSON."""
    if text[:1] in ("{", "["):
        return Json.parse(text).text
    items = Json.parse(f"[{text}]")
    if len(items.load()) != 1:
        raise errors.error(errors.BAD_CAST, "a cell has more than one JSON value")
    return exact(items.text[1:-1])


def scalars(row: Any, columns: Collection[str], spell: Spelling) -> dict[str, str]:
    """Return the new texts of those members of a row that are neither objects, arrays nor NULL."""
    if not is_object(row):
        return {}
    members = _members(row.text)
    pieces = {name: str(members[name], "utf-8") for name in columns if name in members}
    return {name: spell(piece) for name, piece in pieces.items() if piece[0] not in "{[n"}


def respelt(row: Any, columns: Collection[str], spell: Spelling) -> Any:
    """Return a row with the new texts of its JSON columns."""
    changed = scalars(row, columns, spell) if columns else {}
    if not changed:
        return row
    members = _members(row.text) | {name: msgspec.Raw(piece) for name, piece in changed.items()}
    return Json(msgspec.json.format(msgspec.json.encode(members), indent=0).decode())


def as_cells(declared: Sequence[str], rows: Iterable[Row], spell: Spelling = as_cell) -> Iterable[Row]:
    """Spell the strings in the JSON columns of a result. ``declared`` has the type of each column."""
    positions = [at for at, kind in enumerate(declared) if kind in ("json", "jsonb")]

    def respelled(row: Row) -> Row:
        cells = list(row)
        for at in positions:
            if type(cells[at]) is str:
                cells[at] = _string(spell(as_json(cells[at])))
        return tuple(cells)

    return map(respelled, rows) if positions else rows


def _is_read_as_json(piece: str) -> bool:
    return piece[0] == '"' and is_read_as_json(_string(piece))
