"""Convert a whole column of new rows to the JSON texts that its field stores, with a line for each row.

These are the fast paths of ``declared.build`` and ``declared.conform``. An error may be that of any wrong row, and has
no position, so the caller must then convert the rows one by one.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from decimal import Decimal
from functools import lru_cache
from types import NoneType
from typing import Any, Final

import msgspec

from kvql.protocol.object_columns import stored_column
from kvql.values import Json
from kvql.values.sql_types import named
from kvql_server.catalog.records import Field
from kvql_server.model import common_errors
from kvql_server.sql.expressions.library import types
from kvql_server.sql.expressions.library.assigning import assigned_all, unconverted_type
from kvql_server.sql.expressions.library.environment import Rules
from kvql_server.sql.expressions.library.ordering import json_python
from kvql_server.sql.scans.row_keys import keys_of, keys_of_digits
from kvql_server.statements.constraints.declared import conform_member, member_text

_KNOWN_MAX: Final = 4096
_PLAIN_NUMBERS: Final = re.compile(rb"(?:(?:(?!-0\n)-?(?:[1-9][0-9]{0,30}+|0)(?:\.[0-9]{1,30}+)?|null)\n|(?!))*+")
"""Lines of numbers that are well within the range of a float, or null."""
_encode_lines: Final = msgspec.json.Encoder(decimal_format="number").encode_lines


def of_values(field: Field, values: Sequence[Any], rules: Rules) -> bytes:
    """Convert the values of an INSERT."""
    kinds = set(map(type, values))
    if not field.not_null:
        kinds.discard(NoneType)
    needs_nothing = kinds <= {unconverted_type(field.type, field.arguments, rules)}
    return spelt(values if needs_nothing else assigned_all(field, values, rules))


def spelt(members: Sequence[Any]) -> bytes:
    """Return the column for some results of ``assigned``."""
    kinds = set(map(type, members)) - {NoneType}
    if kinds <= {int, str, bool} or kinds == {Decimal}:  # msgspec spells these as ``member_text`` does
        try:
            column = _encode_lines(members)
        except (ValueError, OverflowError):  # a lone surrogate, or a huge integer
            pass
        else:
            if Decimal not in kinds or b"E" not in column:
                return column
    texts = map(repr if kinds == {float} and None not in members else member_text, members)
    return ("\n".join(texts) + "\n").encode()


def decoded(column: bytes) -> list[Any]:
    """Return the members of a valid column as Python objects."""
    members: list[Any] = json_python(Json("[" + column[:-1].decode().replace("\n", ",") + "]"))
    return members


class JsonConverter:
    """Converts the members of rows that arrive as JSON objects, such as those of IMPORT, for one field.

    Most members are already spelt as their field stores them, which one regular expression can prove for a whole
    column. In other columns, each distinct member is converted once.
    """

    def __init__(self, field: Field, zone: str, takes_scalars: bool) -> None:
        self._field = field
        self._rules = Rules(zone=zone)
        self._takes_scalars = takes_scalars
        self._stored_form = _stored_form(field, self._rules)
        self._is_double = named(field.type).name == "float8" and not field.arguments
        self._known: dict[bytes, bytes] = {}
        """The members of earlier columns, each with the line that the field stores for it."""

    def convert(self, column: bytes, *, is_stored: bool) -> bytes:
        """Convert a column. Unless it ``is_stored``, its lines needn't be valid JSON."""
        if self._field.not_null and b"\nnull\n" in b"\n" + column:
            raise common_errors.null_value(self._field.name)
        if self._stored_form is not None and self._stored_form.fullmatch(column.decode()):
            return column
        cells = column[:-1].split(b"\n")
        if self._is_double and _PLAIN_NUMBERS.fullmatch(column):
            return "".join(["null\n" if cell == b"null" else f"{float(cell)!r}\n" for cell in cells]).encode()
        if len(self._known) > _KNOWN_MAX:
            self._known.clear()
        if new := list(set(cells).difference(self._known)):
            lines = b"\n".join(new) + b"\n"
            members = map(self._member, decoded(lines if is_stored else stored_column(lines)))
            self._known.update(zip(new, spelt(list(members))[:-1].split(b"\n"), strict=True))
        return b"\n".join(map(self._known.__getitem__, cells)) + b"\n"

    def _member(self, member: Any) -> Any:
        return conform_member(self._field, member, self._rules, takes_scalars=self._takes_scalars)


@lru_cache(maxsize=1024)
def _stored_form(field: Field, rules: Rules) -> re.Pattern[str] | None:
    """Return a pattern for lines of JSON texts that a column stores as they are, if its type has one."""
    pattern = types.of(named(field.type, field.arguments), rules).member_pattern
    if pattern is None:
        return None
    # the alternative that never matches works around a bug in possessive repeats before Python 3.11.5
    return re.compile(f"(?:(?:{pattern}|null)\n|(?!))*+")


def keys_from(members: Mapping[str, bytes], primary_key: Sequence[str]) -> list[str] | None:
    """Return the keys of the rows with these columns, or None if the primary key has a generated column."""
    if not members.keys() >= set(primary_key):
        return None
    if len(primary_key) == 1 and (keys := keys_of_digits(members[primary_key[0]])):
        return keys
    return keys_of([decoded(members[name]) for name in primary_key])
