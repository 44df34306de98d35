"""Erase the stored results that may have rows of purged tables, as that of ``INSERT … RETURNING`` does.

A result has the names that its tables had then, and the catalog knows only the first and the last name of a table. So a
result stays if its names belonged to other tables. In doubt it goes: its request still counts as done.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping

from kvql_server.catalog.records import DROPPED, NAMESPACE, Dropped, Namespace, decode_entry, first_name
from kvql_server.engines.base import SYSTEM_NAMESPACE, Entry, Pause
from kvql_server.model.permitted_key_ranges import prefix_end
from kvql_server.request import idempotency
from kvql_server.transaction import Transaction


async def erase(transaction: Transaction, purged: Mapping[str, Entry], pause: Pause) -> None:
    """``purged`` has the records of dropped tables that the transaction has deleted, by their keys."""
    dropped_at: dict[str, int] = {}
    was_renamed = False
    for key, entry in sorted(purged.items(), key=lambda item: item[1].created_at):
        names = {key.split("/")[1], first_name(decode_entry(entry, Dropped).namespace.storage)}
        dropped_at |= dict.fromkeys(names, entry.created_at)
        was_renamed |= len(names) > 1
    latest = max(dropped_at.values())
    drops = {entry.revision for entry in purged.values()}
    others = await _times_of_names(transaction, pause, with_earlier=not was_renamed)

    def is_gone(name: str, result: Entry) -> bool:
        is_of_other = any(result.updated_at in times for times in others[name])
        until = dropped_at.get(name, 0) if is_of_other else latest
        return result.updated_at <= until and result.revision not in drops

    await idempotency.erase_of_tables(transaction, is_gone, pause)


async def _times_of_names(transaction: Transaction, pause: Pause, *, with_earlier: bool) -> Mapping[str, list[range]]:
    """Return for any name the times at which a table that stays has had it. An earlier name may have ended sooner."""
    found = defaultdict[str, list[range]](list)
    for prefix in (NAMESPACE, DROPPED):
        async for page in transaction.look(SYSTEM_NAMESPACE, prefix, prefix_end(prefix)):
            for key, entry in page:
                await pause()
                name = key.split("/")[1]
                if prefix == NAMESPACE:
                    table = decode_entry(entry, Namespace)
                    found[name].append(range(entry.created_at, transaction.snapshots.commit_time + 1))
                else:
                    table = decode_entry(entry, Dropped).namespace
                first = first_name(table.storage_of(name))
                if table.created_at and (with_earlier or (prefix == DROPPED and first == name)):
                    found[first].append(range(table.created_at, entry.created_at + 1))
    return found
