"""Write JSON (an array of objects) and JSON Lines (an object on each line).

Numbers keep all digits. NaN and the infinities are text, as in PostgreSQL. BYTES are hexadecimal text, and times are
text in ISO 8601.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from itertools import count

from kvql.files.writers import Row, Write, in_batches
from kvql.values import as_json


def write(columns: Sequence[str], rows: Iterable[Row], out: Write, *, lines: bool) -> None:
    """Write a whole result as JSON: an object on each line if ``lines`` is true, otherwise an array."""
    begun = False
    for batch in in_batches(rows):
        write_part(columns, batch, out, lines=lines, begun=begun)
        begun = True
    if not lines:
        out("\n]\n" if begun else "[]\n")


def write_part(columns: Sequence[str], rows: Iterable[Row], out: Write, *, lines: bool, begun: bool) -> None:
    """Write some rows of a result that arrives in parts. There must be at least one row.

    ``begun`` means that earlier parts were written. The caller must write the bracket that ends the JSON array.
    """
    pattern = _pattern(columns)
    texts = [pattern % tuple(map(as_json, row)) for row in rows]
    out("\n".join(texts) + "\n" if lines else (",\n  " if begun else "[\n  ") + ",\n  ".join(texts))


def _pattern(columns: Sequence[str]) -> str:
    names: list[str] = []
    for name in columns:
        names.append(free_name(name, {*names, *columns}) if name in names else name)
    return "{" + ", ".join(as_json(name).replace("%", "%%") + ": %s" for name in names) + "}"


def free_name(name: str, taken: Collection[str]) -> str:
    """Return a name for a column that no other column has: ``name_2``, ``name_3`` and so on.

    ``taken`` contains the names of the other columns.
    """
    return next(numbered for n in count(2) if (numbered := f"{name}_{n}") not in taken)
