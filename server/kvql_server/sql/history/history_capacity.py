"""Estimate how large a change the history of a namespace can keep, so that a client can warn before a larger one."""

from __future__ import annotations

from kvql_server.catalog.records import Namespace
from kvql_server.engines.admin_interface import ManagedEngine
from kvql_server.engines.base import BY_DISK
from kvql_server.engines.journal_records import STATE_BYTES, STEP_BYTES, VALUE_BYTES
from kvql_server.engines.sizes import PAIR_BYTES
from kvql_server.sql.history import retention
from kvql_server.transaction import Transaction


def pairs(transaction: Transaction, engine: ManagedEngine, name: str, record: Namespace) -> int | None:
    """Return the number of pairs of average size whose earlier states fit, or None if there is no limit."""
    keep_us, bytes_max = retention.of(record, engine.history_defaults)
    if not keep_us or not bytes_max:
        return 0
    if not engine.abilities.limits_history_size:
        return None
    if bytes_max == BY_DISK:  # the budget is a multiple of all pairs
        return None
    change_bytes = STEP_BYTES + STATE_BYTES + VALUE_BYTES
    count, size = engine.size(record.storage_of(name))
    reach = transaction.reach(name)
    if count and (reach is None or reach.reads is None):  # otherwise the size would include hidden pairs
        change_bytes += max(0, size // count - PAIR_BYTES)
    return max(1, bytes_max // change_bytes)
