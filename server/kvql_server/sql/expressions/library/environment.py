"""Hold what the result of an expression depends on, besides its operands and the time."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvql.language.dialects import KVQL, Dialect, dialect_of
from kvql.support.records import NamedTuple

if TYPE_CHECKING:
    from kvql.v1 import kvql_pb2 as pb


class Rules(NamedTuple):
    """The rules under which a statement is computed."""

    dialect: Dialect = KVQL
    zone: str = ""
    """The time zone of the session. It is empty for UTC."""
    day_first: bool = False
    """Whether ``01/02/2026`` is in February."""
    iso_intervals: bool = False
    """Whether the text of an interval is like ``P1DT2H``."""
    escapes_bytes: bool = False
    """Whether the text of a ``bytea`` has its printable bytes as they are, and not in hexadecimal."""


OWN: Final = Rules()


def stored_rules(dialect: Dialect, zone: str) -> Rules:
    """Return the rules for a stored expression: the dialect of its declaration, and the zone of the writer."""
    return Rules(dialect, zone if dialect.has_time_zones else "")


def rules_of_view(dialect: Dialect, reader: Rules) -> Rules:
    """Return the rules for the query of a view with this dialect, inside a query or view with the rules ``reader``."""
    if not dialect.has_time_zones:
        return Rules(dialect)
    return reader._replace(dialect=dialect, day_first=False)  # its literals must keep their meaning


def rules_of(request: pb.Request) -> Rules:
    dialect = dialect_of(request)
    if dialect is KVQL:
        return OWN
    if dialect.has_editions:
        return Rules(dialect)
    zone = "" if request.time_zone.upper() in ("UTC", "ETC/UTC", "GMT") else request.time_zone
    return Rules(dialect, zone, request.day_first, request.iso_intervals, request.escapes_bytes)
