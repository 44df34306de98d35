"""Record when ADD COLUMN gave the rows of a table a default.

A row lacks the member for a column if the column is NULL, or if the row is older than the column. RESTORE keeps the
NULL, but gives an older row the default, as ADD COLUMN would have done.
"""

from __future__ import annotations

from kvql.values import Json
from kvql_server.catalog.records import ADDED_COLUMNS, Namespace
from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.transaction import Transaction


async def revisions(transaction: Transaction, table: str) -> dict[str, int]:
    """Return for each column that was added with a default the last revision whose rows are older than it."""
    entry = await transaction.get(SYSTEM_NAMESPACE, ADDED_COLUMNS + transaction.storage(table))
    return dict(entry.value.load()) if entry is not None and isinstance(entry.value, Json) else {}


async def add(transaction: Transaction, table: str, record: Namespace, column: str) -> None:
    """Record a new column, and forget dropped ones. The transaction must guard all rows of the table."""
    known = await revisions(transaction, table) | {column: transaction.revision}
    kept = {field.name: known[field.name] for field in record.fields if field.name in known}
    transaction.put(SYSTEM_NAMESPACE, ADDED_COLUMNS + transaction.storage(table), Json.dump(kept), None)
