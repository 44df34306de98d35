"""Generate COPY FROM STDIN with its data, for the tables of a case on the PostgreSQL port."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from tests.twin import values
from tests.twin.model import Column, Table
from tests.twin.roads.cases import Sent

_ESCAPES = str.maketrans({"\\": "\\\\", "\n": "\\n", "\r": "\\r", "\t": "\\t"})


def _cell(text: str | None, *, is_csv: bool) -> str:
    if text is None:
        return "" if is_csv else "\\N"
    if not is_csv:
        return text.translate(_ESCAPES)
    return text if text and not {*text} & {*',"\n\r'} else '"' + text.replace('"', '""') + '"'


def _copy(random: Random, table: str, columns: Sequence[Column], first: int) -> Sent:
    """The data is the only parameter. The numbers in keys begin at ``first``."""
    is_csv = random.random() < 0.6
    odd = random.choice((0, 0, 0.1, 0.5))

    def drawn(column: Column, row: int) -> str | None:
        if random.random() < (odd / 10 if column.is_required else 0.2):
            return None
        if column.is_key:
            return str(random.randint(1, 3) if column.refers else first + row)
        return "wrong" if random.random() < odd / 50 else values.draw(random, column.type, odd)

    rows = [[_cell(drawn(one, row), is_csv=is_csv) for one in columns] for row in range(random.choice((1, 5, 40)))]
    end = random.choice(("\n", "\n", "\r\n"))
    data = "".join([("," if is_csv else "\t").join(row) + end for row in rows])
    names = ", ".join([one.name for one in columns])
    return Sent(f"COPY {table} ({names}) FROM STDIN (FORMAT {'csv' if is_csv else 'text'})", (data,))


def into(random: Random, tables: Sequence[Table]) -> list[Sent]:
    statements = []
    for table in [one for one in tables if not one.is_view]:
        for first in (200, 300, 400, 420):
            columns = [one for one in table.columns if not one.is_computed and random.random() < 0.9]
            if columns:
                statements.append(_copy(random, table.name, columns, first))
    return statements


OF_CONSTRAINTS = (
    Table("p", [Column("id", "int4", True, is_key=True), Column("name", "text", is_key=True), Column("n", "int4")]),
    Table("p", [Column("id", "int4", True, is_key=True), Column("up", "int4", is_key=True, refers="p")]),
    Table("c", [Column("p", "int4", is_key=True, refers="p"), Column("n", "int4", True, is_key=True)]),
    Table("t", [Column("name", "text", True), Column("n", "int4", True, is_key=True), Column("d", "numeric")]),
    Table("u", [Column("n", "int4"), Column("other", "text", is_key=True)]),
)
"""Some columns of the tables in ``constraints``."""
