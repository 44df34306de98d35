"""Commit a PURGE FROM, and then wait until its rows have left the files."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from kvql import errors
from kvql.result import Notice, Result
from kvql_server.engines import admin_interface, base, peers
from kvql_server.request.context import Call, Statement
from kvql_server.request.idempotency import Key, Remembered
from kvql_server.transaction import Transaction

Autocommit = Callable[[Call, Statement, Remembered | None], Awaitable[Result]]


async def carry_out(call: Call, statement: Statement, autocommit: Autocommit) -> Result:
    notices: list[Notice] = []

    async def without_notices(transaction: Transaction, call: Call) -> Result:
        """Keep the notices out of the stored result, because they can quote the condition."""
        result = await statement(transaction, call)
        notices[:] = result.notices
        result.notices = []
        return result

    shared = peers.of(call.engine)
    # an expired pair is found as a deleted one
    while call.engine.expire_due() if shared is None else await shared.expire():
        await call.work.turn()
    result = await autocommit(call, without_notices, Key.of(call))
    try:
        await admin_interface.erasing(call.engine).erase_rows(call.work.pause)
    except (base.DiskFailed, base.StoreFull) as e:
        message = f"the rows were purged, but their values are still in the files: {e}"
        raise errors.error(
            errors.DISK_FULL, message, hint="the server will erase the values once the disk problem is fixed"
        ) from e
    except base.Unreachable as e:
        message = "the rows were purged, but the store became unreachable before all their values were removed from it"
        hint = "the servers will remove the values once they can reach the store; to be sure, run the statement again"
        raise errors.error(errors.OUTCOME_UNKNOWN, message, hint=hint) from e
    result.notices = [*notices, *_remaining_values(call.engine.abilities)]
    return result


def _remaining_values(abilities: base.Abilities) -> list[Notice]:
    """Return a notice if the underlying database keeps copies that KVQL can't remove."""
    if not abilities.keeps_purged_values:
        return []
    if abilities.rewrites_files:
        message = "purged values remain in etcd's older revisions until etcd is compacted"
        return [Notice(message, "to remove them sooner, compact and defragment etcd")]
    return [Notice("purged values remain in MongoDB's oplog until newer writes replace them")]
