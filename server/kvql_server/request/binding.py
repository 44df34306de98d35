"""What the executions of a client's prepared statement share, so that the server doesn't work it out each time."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, Final

from kvql.result import ResultColumn
from kvql.v1 import kvql_pb2 as pb

_SIGNATURES_MAX: Final = 8


@dataclass(slots=True)
class StatementMemo:
    """Facts about one prepared statement. None of them decides on privileges, or depends on the data."""

    request_memory: int
    """The estimated bytes that the definition adds to each call. Parameters are counted with their message."""
    fingerprints: dict[bytes, tuple[bytes, bool]] = field(default_factory=dict)
    """For the types of the parameters: the fingerprint in the plan cache, and whether the command is on one pair."""
    header: pb.RowsHeader | None = None
    """The header that ``Response.same_header`` refers to."""
    columns: tuple[ResultColumn, ...] | None = None
    """The columns from which ``header`` was last encoded. A cached plan returns the same tuple each time."""


@dataclass(slots=True)
class Binding:
    """One execution of a prepared statement."""

    memo: StatementMemo
    types: bytes
    values: list[Any] | None
    """The values of all holes (``kvql.protocol.parameter_slots``), or None if they must be read from the request."""

    def remember(self, fingerprint: bytes, *, is_one_pair: bool) -> None:
        if self.values is not None and len(self.memo.fingerprints) < _SIGNATURES_MAX:
            self.memo.fingerprints[self.types] = fingerprint, is_one_pair
