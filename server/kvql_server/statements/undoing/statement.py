"""Carry out RESTORE REVISION for whole pairs."""

from __future__ import annotations

from contextlib import closing
from typing import Any, Final

from kvql import errors
from kvql.result import Result, ResultColumn
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.auth import WRITE
from kvql_server.request.context import Call
from kvql_server.transaction import Transaction
from kvql_server.transaction.statement_writes import INSERTED, UPDATED

COLUMNS: Final = tuple(map(ResultColumn, ("change", "key", "old_value", "new_value", "namespace", "conflict")))


async def restore_revision(transaction: Transaction, call: Call) -> Result:
    command = call.request.restore_revision
    first, last = command.first, command.last or command.first
    if call.request.mode not in (pb.MODE_RUN, pb.MODE_DRY_RUN):
        raise errors.error(errors.NOT_SUPPORTED, "RESTORE REVISION has no plan")
    if not 0 < first <= last <= transaction.revision:
        raise errors.error(errors.INVALID, f"revision {last} does not exist")
    rows: list[tuple[Any, ...]] = []
    for name, record in await call.access.catalog.namespaces(transaction):
        before, after = [await _pairs(call, record.storage_of(name), revision) for revision in (first - 1, last)]
        for key in sorted(before.keys() | after.keys()):
            old, written = before.get(key), after.get(key)
            if _value(old) == _value(written):
                continue
            await call.access.existing(transaction, call.principal, name, WRITE)
            now = await transaction.get(name, key)
            conflict = None if _value(now) == _value(written) else "was changed later"
            if conflict and command.on_conflict == command.FAIL:
                raise errors.error(errors.NOT_READY, f"cannot undo revision {first}: a row of {name} {conflict}")
            change = "INSERT" if now is None else "DELETE" if old is None else "UPDATE"
            if conflict and command.on_conflict == command.DO_NOTHING:
                change = "SKIP"
            rows.append((change, key, _value(now), _value(old), name, conflict))
            if call.request.mode or change == "SKIP":
                continue
            if old is None:
                transaction.delete(name, key)
            else:
                transaction.put(name, key, old.value, old.expires_at, effect=INSERTED if now is None else UPDATED)
    if call.request.mode:
        return Result(COLUMNS, rows, len(rows))
    return Result(row_count=sum(row[0] != "SKIP" for row in rows))


def _value(entry: Any) -> Any:
    return None if entry is None else entry.value


async def _pairs(call: Call, storage: str, revision: int) -> dict[str, Any]:
    with closing(call.engine.snapshot(revision, pause=call.work.turn)) as snapshot:
        return {key: entry async for page in snapshot.scan(storage) for key, entry in page}
