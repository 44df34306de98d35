"""Build the transactions of PUT, UPDATE and UPSERT statements that run outside BEGIN … COMMIT.

These statements are checked against a snapshot that does not record what is read. So their commit has guards for all
that a check can read: the catalog, and the result under the request's repeat key. If another server has changed one of
these since the snapshot, the engine raises ``Outdated``, and the statements are checked again.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import repeat

from kvql_server.catalog.records import NAMESPACE, ROLE, USER
from kvql_server.engines import base
from kvql_server.engines.base import SYSTEM_NAMESPACE, Absent, Put, RangeUnchanged
from kvql_server.model.permitted_key_ranges import prefix_end
from kvql_server.model.validation import is_head
from kvql_server.request.context import Call
from kvql_server.request.idempotency import Key
from kvql_server.sql.history import statement_text
from kvql_server.statements.write.put_decoding import PUT, Run
from kvql_server.transaction import Transaction

_NAMESPACES, _ROLES, _USERS = [(prefix, prefix_end(prefix)) for prefix in (NAMESPACE, ROLE, USER)]


def relied(call: Call, revision: int, key: Key | None = None) -> list[base.Guard]:
    """Return the guards for a check at this revision: rights, options and the result under ``key`` are unchanged."""
    guards: list[base.Guard] = [RangeUnchanged(SYSTEM_NAMESPACE, *_NAMESPACES, revision)]
    if not call.principal.local:  # the owner of a store in process has all rights
        guards += (
            RangeUnchanged(SYSTEM_NAMESPACE, *_ROLES, revision),
            RangeUnchanged(SYSTEM_NAMESPACE, *_USERS, revision),
        )
    if key is not None:
        guards.append(RangeUnchanged(SYSTEM_NAMESPACE, key.name, key.name + "\0", revision))
    return guards


async def without_heads(snapshot: Transaction, storage: str, keys: Sequence[str]) -> list[base.Guard] | None:
    """Return the guards that these keys get no members, or None if one of them is a collection already."""
    from kvql_server.collections.layout import key_range

    if any(entry is not None and is_head(entry.value) for entry in await snapshot.reading.stored(storage, keys)):
        return None
    members = base.members_storage(storage)
    return [RangeUnchanged(members, *key_range(key), snapshot.revision) for key in set(keys)]


def built(call: Call, run: Run, storage: str, indexes: Sequence[int]) -> list[base.Transaction]:
    """Return a transaction for each of the PUT or UPSERT statements with these indexes."""
    user = call.principal.name
    comment = call.comment
    expires_at = call.expires_at(run.ttl_ms)
    origin = call.lane.origin.text
    keys, values, is_put = run.keys, run.values, run.mode == PUT
    lines = {pairs: statement_text.recorded(call, pairs) + call.call_line for pairs in set(run.sizes or [1])}
    bounds = list(run.bounds())
    return [
        base.Transaction(
            tuple(map(Absent, repeat(storage), keys[first:last])) if is_put else (),
            tuple(map(Put, repeat(storage), keys[first:last], values[first:last], repeat(expires_at))),
            user,
            comment,
            statements=lines[last - first],
            origin=origin,
        )
        for first, last in map(bounds.__getitem__, indexes)
    ]
