"""Hold what the result of an expression depends on, besides its operands and the time."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Protocol

from kvql.language.dialects import DOCUMENTS, KVQL, Dialect, evaluation_dialect
from kvql.support.records import NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterable

    from kvql.v1 import kvql_pb2 as pb


class _Operand(Protocol):
    """What the rules need to know about an ``OperandType``."""

    @property
    def is_untyped(self) -> bool: ...
    @property
    def is_json(self) -> bool: ...


class Rules(NamedTuple):
    """The rules under which a statement is computed."""

    dialect: Dialect = DOCUMENTS
    zone: str = ""
    """The time zone of the session. It is empty for UTC."""
    day_first: bool = False
    """Whether ``01/02/2026`` is in February."""
    iso_intervals: bool = False
    """Whether the text of an interval is like ``P1DT2H``."""
    escapes_bytes: bool = False
    """Whether the text of a ``bytea`` has its printable bytes as they are, and not in hexadecimal."""

    def for_operands(self, types: Iterable[_Operand]) -> Rules:
        """Return the rules for an operation on values of these types."""
        if self.dialect.for_documents is not None and any(one.is_untyped for one in types):
            return OWN
        return self

    def keeps_json_null(self, operand: _Operand) -> bool:
        """Return whether an operand is ``json`` or ``jsonb`` whose null differs from NULL."""
        return operand.is_json and self.for_operands((operand,)).dialect.has_json_scalars


OWN: Final = Rules()
"""The rules for values that bring their own types. They keep every stored value as it is, so they are the default."""
CURRENT: Final = Rules(KVQL)
"""The rules of a statement on KVQL's own port."""


def stored_rules(dialect: Dialect, zone: str) -> Rules:
    """Return the rules for a stored expression: the dialect of its declaration, and the zone of the writer."""
    return Rules(dialect, zone if dialect.has_time_zones else "")


def rules_of_view(dialect: Dialect, reader: Rules) -> Rules:
    """Return the rules for the query of a view with this dialect, inside a query or view with the rules ``reader``."""
    if not dialect.has_time_zones:
        return Rules(dialect)
    return reader._replace(dialect=dialect, day_first=False)  # its literals must keep their meaning


def rules_of(request: pb.Request) -> Rules:
    dialect = evaluation_dialect(request)
    if dialect is KVQL:
        return CURRENT
    if dialect.has_editions:
        return Rules(dialect)
    zone = "" if request.time_zone.upper() in ("UTC", "ETC/UTC", "GMT") else request.time_zone
    return Rules(dialect, zone, request.day_first, request.iso_intervals, request.escapes_bytes)
