"""Replace some columns of a stored row, and copy the text of the others without decoding it.

Setting ``total`` to 8 turns ``{"id": 1, "price": 2.50, "total": 7}`` into ``{"id": 1, "price": 2.50, "total": 8}``.
The result is the same as that of ``declared.dump_row``, which must decode and encode every member.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache
from typing import Any

import msgspec

from kvql.values import Json
from kvql_server.catalog.records import Field
from kvql_server.statements.constraints.declared import member_text


class RowEditor:
    """Edits the rows of one table."""

    def __init__(self, columns: list[str]) -> None:
        self._attributes: dict[str | int, str] = {name: f"m{at}" for at, name in enumerate(columns)}
        # msgspec writes the members in this order, and leaves out those that are UNSET
        members = [
            (self._attributes[name], msgspec.Raw, msgspec.field(default=msgspec.UNSET, name=name)) for name in columns
        ]
        row = msgspec.defstruct("Row", members, forbid_unknown_fields=True, gc=False)
        self._decode = msgspec.json.Decoder(row).decode

    def replaced(self, old: Any, members: Mapping[str | int, Any]) -> Json | None:
        """Return a row with new members, which must be results of ``assigned``. Return None unless ``old`` is an object
        with only declared columns."""
        if type(old) is not Json:
            return None
        try:
            row = self._decode(old.text)
        except (ValueError, RecursionError):
            return None
        for name, member in members.items():
            setattr(row, self._attributes[name], msgspec.Raw(member_text(member)))
        return Json(msgspec.json.format(msgspec.json.encode(row), indent=0).decode())


@lru_cache(maxsize=256)
def row_editor(fields: tuple[Field, ...]) -> RowEditor | None:
    """Return the editor for a table, or None if msgspec refuses the name of a column, as it does with quotes."""
    try:
        return RowEditor([field.name for field in fields])
    except ValueError:
        return None
