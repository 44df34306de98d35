"""Describe how the pairs of one namespace are merged, as the statement's clauses and the table's columns require."""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING, NamedTuple

from kvql_server.engines.base import Pause
from kvql_server.statements.undoing.values.trails import Trails

if TYPE_CHECKING:
    from kvql_server.statements.undoing.values.value_merge import Documents


class Rules(NamedTuple):
    """How later changes count in one namespace."""

    trails: Trails
    values: Documents
    counters: Collection[str]
    turn: Pause
    keeps: bool
    """Whether the statement has KEEP LATER or MERGE."""
    merges: bool
    is_deep: bool
    """Whether nested objects are merged by their members."""
    follows_writes: bool
    """Whether the transaction has written before the statement. No trail shows these writes."""
