"""Keep the meaning of stored views that read a column's sequence as ``table_column_seq``.

A sequence keeps its name when its table is renamed, but releases 0.8 to 0.10 also accepted the name that the renamed
table would give it. A view stores names as they were written, so this alias still works where a view can read a
sequence: after FROM, and in ``currval``. Defaults don't need it, because they store the real name.

PostgreSQL has no such alias, so it doesn't apply under PostgreSQL's rules.
"""

from __future__ import annotations

from typing import Final

from kvql.language.generated_names import sequence_name
from kvql_server.request.context import Call
from kvql_server.transaction import Transaction

TAKEN_ALIAS: Final = "\0"
"""In ``Lane.taken``, this prefix and an alias map to the real name, because ``currval`` can't read the catalog."""


async def real_name(transaction: Transaction, call: Call, name: str) -> str:
    """Return the sequence for which a name stands, or the name itself if it is in use or stands for nothing."""
    catalog = call.access.catalog
    if call.dialect.folds_names or not name.endswith("_seq"):
        return name
    if await catalog.sequence(transaction, name) or await catalog.namespace(transaction, name):
        return name
    for real, sequence in await catalog.sequences(transaction):
        is_meant = sequence.table and sequence_name(sequence.table, sequence.column) == name
        if is_meant and await call.access.find(transaction, call.principal, sequence.table):
            return real
    return name
