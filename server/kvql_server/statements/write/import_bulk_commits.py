"""Decide whether IMPORT may write many batches of rows as one bulk commit, called a *load*.

A load gets a bulk commit, which is several times faster than the commits of its batches. It must have the same result
as these, and must disturb nobody. Otherwise it is refused without any effect, and the client sends the batches.

Another connection, transaction, watch or replica can therefore rule out a load. So can rejected rows, deferrable or
self-referencing constraints, and some uses of sequences and ON CONFLICT DO UPDATE. The client doesn't attempt one for a
pipe, or with asyncio in embedded mode.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from kvql import errors
from kvql.errors import Error
from kvql.language.names import exact
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.records import Namespace
from kvql_server.request.context import Call
from kvql_server.transaction import Transaction

if TYPE_CHECKING:
    from kvql_server.engines.bulk import BulkEngine


def refusal(reason: str) -> Error:
    """Return the error that makes IMPORT send the batches of a load one by one."""
    return errors.error(errors.NOT_SUPPORTED, f"these rows can only be imported in small batches, because {reason}")


def check(transaction: Transaction, call: Call, namespace: str, record: Namespace) -> None:
    """Refuse a load before any work is spent on its rows. The commit checks again that nobody else has come."""
    if namespace in record.children or any(one.deferrable for one in record.constraints):
        raise refusal("the table's constraints depend on where each statement ends")
    if call.request.insert.on_conflict.assignments and not _updates_are_independent(call.request, record):
        raise refusal("ON CONFLICT DO UPDATE may depend on the rows of earlier batches")
    if not call.is_served:  # the client has just asked the same
        return
    check_locks(call)
    if call.watches.count(namespace):
        raise refusal("the namespace is being watched")
    if not cast("BulkEngine", call.engine).is_used_alone(own_snapshots=1):
        raise refusal("another transaction is open")


def check_locks(call: Call) -> None:
    """Refuse a load on a server if another transaction has or awaits a lock. Any thread may call this."""
    if call.sessions.locks.has_others(call.lane):
        raise refusal("another transaction holds locks")


def _updates_are_independent(request: pb.Request, record: Namespace) -> bool:
    """Return whether DO UPDATE reads only the two versions of its row, and changes nothing that other rows rely on.

    If two rows of a load have the same key, the statement fails anyway."""
    key = record.enforced_by_keys
    if any(index.unique and not (key and key.name == index.name) for index in record.indexes):
        return False
    key_columns = {name.lower() for name in key.columns} if key else set()
    assignments = request.insert.on_conflict.assignments
    targets = {exact(name).lower() for one in assignments for name in (*one.path, *one.target.names)}
    return not (request.queries or record.children or key_columns & targets)
