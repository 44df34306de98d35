"""Report numbers that PostgreSQL clients can't read from their column.

Up to 0.10, every integer column held 64 bits. INSERT and UPDATE now enforce the declared width, but a row that is
stored as a whole value may come from an export or the history of such a table. The write succeeds, and gets a notice
because the PostgreSQL port can't send the number.
"""

from __future__ import annotations

import re
from collections.abc import Container, Mapping, Sequence
from functools import lru_cache
from operator import attrgetter
from typing import Any, Final

from kvql import errors
from kvql.language.dialects import Dialect
from kvql.language.names import sql_name, sql_table
from kvql.protocol.object_columns import ObjectColumns
from kvql.result import Notice
from kvql.values import Json
from kvql.values.sql_types import named
from kvql_server.catalog.records import Field
from kvql_server.sql.expressions.library.ordering import json_python
from kvql_server.statements.constraints.declared import member_text

_BITS: Final = {"int2": 16, "int4": 32}
_LARGE_DIGITS: Final = {16: "[3-9][0-9]{4}|[0-9]{6}", 32: "[2-9][0-9]{9}|[0-9]{11}"}
"""Patterns that match every number which needs more bits, and only a few that don't."""
_ZEROS: Final = bytes.maketrans(b"123456789", b"0" * 9)
_text: Final = attrgetter("text")


class NarrowColumns:
    """The ``smallint`` and ``integer`` columns of a table, including arrays of these types."""

    def __init__(self, table: str, bits: dict[Field, int]) -> None:
        self._table = table
        self._columns = [(field, width, self._notice(field)) for field, width in bits.items()]
        # Searching the JSON text is much faster than decoding every row.
        patterns = []
        for field, width in bits.items():
            before_number = "-?" if named(field.type).element is None else r'\[[^"]*?'
            patterns.append(f"{re.escape(member_text(field.name))}: {before_number}(?:{_LARGE_DIGITS[width]})")
        self._search = re.compile("|".join(patterns)).search

    def report(self, rows: Sequence[Json], kept: Container[str], notices: list[Notice]) -> None:
        """Add one notice for each column that has a wide number in these rows. Skip the ``kept`` columns, which the
        statement hasn't assigned."""
        if type(rows) is ObjectColumns:
            if not self._has_suspects(rows.members):
                return
        elif len(rows) == 1 and not self._search(rows[0].text):  # the usual single write needs no list
            return
        suspects = list(filter(self._search, map(_text, rows)))
        if not suspects:
            return
        decoded = None
        for field, bits, notice in self._columns:
            if field.name in kept or notice in notices:
                continue
            decoded = decoded or json_python(Json(f"[{', '.join(suspects)}]"))
            if any(_exceeds(row.get(field.name), bits) for row in decoded):
                notices.append(notice)

    def _has_suspects(self, members: Mapping[str, bytes]) -> bool:
        columns = [(members.get(field.name, b""), bits) for field, bits, _ in self._columns]
        # five digits are the fewest that need more than 16 bits, and ten for 32 bits
        return any(b"0" * (bits // 16 * 5) in column.translate(_ZEROS) for column, bits in columns)

    def _notice(self, field: Field) -> Notice:
        sql = named(field.type)
        table = sql_table(self._table)
        column = sql_name(field.name)
        wider = "bigint" if sql.element is None else "bigint[]"
        return Notice(
            f"a value for column {column} of {table} is out of range for PostgreSQL's type {sql.title}, "
            "so PostgreSQL clients won't be able to read it",
            f"use bigint: ALTER TABLE {table} ALTER COLUMN {column} TYPE {wider}",
            errors.WIDE_INTEGER,
        )


def _exceeds(value: Any, bits: int) -> bool:
    if type(value) is list:
        return any(_exceeds(item, bits) for item in value)
    limit = 1 << (bits - 1)
    return type(value) is int and not -limit <= value < limit


@lru_cache(maxsize=1024)
def narrow_columns(table: str, fields: tuple[Field, ...], dialect: Dialect) -> NarrowColumns | None:
    """Return the columns to watch. Return None if there are none, or if the dialect rejects wide numbers anyway."""
    bits = {}
    for field in fields:
        sql = named(field.type)
        if width := _BITS.get((sql.element or sql).name):
            bits[field] = width
    return NarrowColumns(table, bits) if bits and dialect.has_editions else None
