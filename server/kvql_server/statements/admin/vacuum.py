"""Carry out VACUUM.

VACUUM merges the layers into as few files as possible. Rewriting needs free space: on a disk of at least 100 MB, a
store that isn't growing can occupy 80% of it. Reclaiming the space of deleted pairs needs room for a checkpoint, so if
the log is larger than the disk's reserve, the user may have to delete more data.
"""

from __future__ import annotations

from kvql import errors
from kvql.result import Result
from kvql_server.engines import admin_interface, base
from kvql_server.request.context import Call
from kvql_server.statements.admin import dropped
from kvql_server.transaction import Transaction


async def vacuum(transaction: Transaction, call: Call) -> Result:
    """Rewrite the files of the store, so that values whose history has ended leave the disk."""
    await call.access.check_admin(transaction, call.principal, "run VACUUM")
    if transaction.is_block:
        raise errors.error(errors.ACTIVE_TRANSACTION, "VACUUM cannot run inside a transaction block")
    if (files := admin_interface.rewriting(call.engine)) is None:
        raise errors.error(errors.NOT_SUPPORTED, "VACUUM is not supported by this storage engine")
    while await dropped.remove_due(call.engine, call.access.catalog):
        await call.work.turn()
    try:
        await files.vacuum(call.work.turn)
    except base.DiskFailed as e:
        raise errors.error(errors.DISK_FULL, f"VACUUM failed, and no data was erased: {e}") from e
    return Result()
