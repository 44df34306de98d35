"""Find the columns that GROUP BY and DISTINCT can ignore, because they depend on a primary key that is already
compared."""

from __future__ import annotations

from collections.abc import Sequence

from kvql_server.sql.expressions.indexable_columns import family_of
from kvql_server.sql.expressions.trees import Node
from kvql_server.sql.planning.names import Names, Pairs


def columns_in(nodes: Sequence[Node], names: Names) -> set[int]:
    """Return the identities of the columns that stand after the whole primary key of their table. They change neither
    which rows are equal in ``nodes``, nor the order of the rows by ``nodes``."""
    places = {node.identity: at for at, node in reversed([*enumerate(nodes)])}
    found: set[int] = set()
    for table in [one for one in names.members if isinstance(one, Pairs) and len(nodes) > 1]:
        key = _exact_key(table)
        if not key or any(node.identity not in places for node in key):
            continue
        end = max([places[node.identity] for node in key])
        own = [node for node in nodes if node.field and node.field.declared and table.entries in node.slots]
        found.update([node.identity for node in own if places[node.identity] > end])
    return found


def _exact_key(pairs: Pairs) -> list[Node]:
    """Return the primary key, if no two rows can be equal in it. A deferred constraint alone does not ensure this."""
    table = pairs.table
    if not (table.record.keyed and table.is_current and table.lent is None):
        return []
    key = pairs.primary_key()
    return key if all(node.field and family_of(node.field.type) for node in key) else []
