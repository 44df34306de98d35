"""Choose names for indexes, constraints and sequences. A client that copies a table uses the same rules."""

from __future__ import annotations

import re
from collections.abc import Collection, Container, Iterable
from itertools import count

from kvql.language.full_names import full_name, own_name, schema_of
from kvql.language.names import NAME_LENGTH_MAX


def default_name(table: str, columns: Iterable[str], ending: str, used: Container[str]) -> str:
    """Choose a name as PostgreSQL does, such as ``orders_email_key1``. It cuts the longer part to fit 63 characters."""
    middle = "_".join(columns)

    def numbered(number: int) -> str:
        last = f"{ending}{number or ''}"
        room = NAME_LENGTH_MAX - 2 - len(last) - bool(middle)
        first = own_name(table)[: max(room - len(middle), (room + 1) // 2)]
        return "_".join(filter(None, [first, middle[: room - len(first)], last]))

    return next(name for name in map(numbered, count()) if name not in used)


def sequence_name(table: str, column: str, used: Iterable[str] = ()) -> str:
    """Return the full name for the sequence of a column, such as ``shop.orders_id_seq``. Avoid the ``used`` names."""
    own = default_name(table, [re.sub(r"\W", "_", column)], "seq", set(map(own_name, used)))
    return full_name(schema_of(table), own)


def printable(name: str) -> str:
    """Replace each character that a name cannot contain, such as a line break, with an underscore."""
    return "".join([character if character.isprintable() else "_" for character in name])


def valid_index_names(names: Collection[str]) -> dict[str, str]:
    """Map the name of each index of a table to one that CREATE INDEX accepts, which is normally the same.

    Releases up to 0.7 named an index after its fields, even if those contained line breaks.
    """
    valid = {name: name for name in names if name.isprintable()}
    for name in names:
        if name not in valid:
            stem = printable(name)[: NAME_LENGTH_MAX - 2]
            candidates = (f"{stem}{number or ''}" for number in count())
            valid[name] = next(one for one in candidates if one not in valid.values())
    return valid
