"""Define the record of all enums. A value is its label, and is sorted by the position of the label."""

from __future__ import annotations

from kvql import errors
from kvql.language.names import listed, short
from kvql.values.sql_types import ENUM_KEY, SqlType
from kvql.values.texts import decode_utf8
from kvql_server.sql.expressions.library.environment import Rules
from kvql_server.sql.expressions.library.types.base import CLASSES, Ordered, refused


class Enum(Ordered):
    category = "E"

    def __init__(self, sql: SqlType, rules: Rules) -> None:
        from kvql.values.enum_types import enum_in

        super().__init__(sql, rules)
        self.labels = enum_in(sql.key).labels
        self._positions = {label: f"{at:04}" for at, label in enumerate(self.labels)}

    def spell(self, text: str) -> str:
        if text not in self._positions:
            message = f'invalid input value for enum {self.sql.title}: "{short(text)}"'
            raise errors.error(errors.BAD_CAST, message, hint=f"the valid labels are {listed(self.labels)}")
        return text

    def parse_parameter(self, data: bytes) -> str:
        """Leave the check to the cast in the statement. A prepared statement may be older than the label."""
        return decode_utf8(data)

    def convert(self, value: object) -> str:
        raise refused(value, self.sql.title)

    def sort_key(self, value: str) -> str:
        """Return the position. ALTER TYPE can change it, and therefore builds the indexes again."""
        if value not in self._positions:
            raise ValueError
        return self._positions[value]


CLASSES[ENUM_KEY] = Enum
