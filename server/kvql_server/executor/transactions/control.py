"""Carry out BEGIN, COMMIT, ROLLBACK and the statements for savepoints."""

from __future__ import annotations

import time
from contextlib import closing
from typing import Final

from kvql import errors
from kvql.result import Notice, Result, WarningNotice
from kvql.support.stepping import step
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type
from kvql_server.catalog.records import NAMESPACE, Namespace, decode
from kvql_server.engines.base import SYSTEM_NAMESPACE, Absent, Conflict, Guard, Put, Unchanged
from kvql_server.executor import on_demand
from kvql_server.executor.locking.write_block import Hold
from kvql_server.executor.transactions.locking_and_retry import ReadCommitted, Serializable
from kvql_server.executor.transactions.transaction_commit import TransactionCommit
from kvql_server.model import common_errors, validation
from kvql_server.request import time_slices
from kvql_server.request.context import Call
from kvql_server.request.errors import about
from kvql_server.request.idempotency import Key, fence, refused_inside
from kvql_server.request.session_state import Lane
from kvql_server.sql.history import read_digest_recording
from kvql_server.system.user_limits import Held
from kvql_server.transaction import Transaction
from kvql_server.transaction.conflicts import changed_error, conflict_error
from kvql_server.transaction.expired import Expired
from kvql_server.transaction.read_digest import ReadDigest

NONE_OPEN: Final = Notice("there is no transaction in progress", sqlstate=errors.NO_TRANSACTION)
_ONLY_SERIALIZABLE: Final = WarningNotice(
    "READ COMMITTED is not supported on MongoDB; using SERIALIZABLE instead",
    "retry the transaction if it fails with 40001",
    sqlstate=errors.WARNING,
)
TRANSACTION_BYTES: Final = 4096
"""The estimated memory of an open transaction without writes."""
_SAVEPOINTS: Final[dict[int, str]] = {
    pb.TransactionCommand.SAVEPOINT: "SAVEPOINT", pb.TransactionCommand.ROLLBACK_TO: "ROLLBACK TO",
    pb.TransactionCommand.RELEASE: "RELEASE",
}  # fmt: skip


async def carry_out(call: Call, hold: Hold) -> Result:
    """Carry out BEGIN, COMMIT, ROLLBACK or a savepoint statement. A transaction that is still open after an error
    accepts only ROLLBACK."""
    lane = call.lane
    try:
        if call.request.mode:
            on_demand.explain_dry_run.check(call.request.mode, "transaction")
        await call.pipeline.authorize(call)
        if call.request.transaction.action == pb.TransactionCommand.COMMIT:
            if hold.call is not None and lane.transaction is not None:
                await hold.passed(call, lane.transaction)
            if lane.path.temporary:
                await on_demand.schema_hooks.end_block(call)
        return await _act(call)
    except errors.Error:
        if lane.transaction is not None:
            lane.transaction.failed = True
        raise


async def _act(call: Call) -> Result:
    command = call.request.transaction
    if call.request.idempotency_key and command.action != pb.TransactionCommand.COMMIT:
        validation.check_idempotency_key(call.request.idempotency_key)
        raise refused_inside()
    if command.action in _SAVEPOINTS:
        return await _savepoint(call, command.action, command.name)
    if command.name:
        raise errors.error(errors.INVALID, "only savepoint commands accept a name")
    if command.action == pb.TransactionCommand.BEGIN:
        return await _begin(call, command)
    if command.action == pb.TransactionCommand.COMMIT:
        return await _commit(call)
    if command.action == pb.TransactionCommand.PREVIEW:
        return _start_preview(call.lane.transaction)
    if command.action == pb.TransactionCommand.ROLLBACK:
        transaction = call.lane.transaction
        if transaction is not None and transaction.is_large:
            transaction.failed = True
            await transaction.writes.drop_all(call.work.pause)
        call.lane.rollback()
        return Result(notices=[] if transaction is not None else [NONE_OPEN])
    raise errors.error(errors.INVALID, "unknown transaction command")


def _start_preview(transaction: Transaction | None) -> Result:
    if transaction is None:
        raise errors.error(errors.NO_TRANSACTION, "a preview requires an open transaction", hint="start one with BEGIN")
    transaction.is_preview = True
    return Result(revision=transaction.revision)


async def _begin(call: Call, command: pb.TransactionCommand) -> Result:
    if call.lane.transaction is not None:
        raise errors.error(
            errors.ACTIVE_TRANSACTION,
            "there is already a transaction in progress",
            hint="end it with COMMIT or ROLLBACK",
        )
    locker = call.sessions.locks.locker(call.lane) if call.is_served else None
    notices: list[Notice] = []
    try:
        if command.immediate and locker is not None and not command.read_only:
            notices = await on_demand.table_locks.lock_writable(call, locker)
        if not command.read_only:
            # Remove expired pairs first. If they were removed while the transaction is open, it couldn't commit.
            await time_slices.expiry(call)
        transaction = _open(call, command.read_only, call.request.export)
    except BaseException:
        if locker is not None:
            locker.release()
        raise
    reads_committed = command.read_committed and call.engine.abilities.is_only_server
    call.lane.block = (ReadCommitted if reads_committed else Serializable)(transaction, locker)
    if command.read_committed and not reads_committed:
        call.lane.block.notice = _ONLY_SERIALIZABLE
    return Result(revision=transaction.revision, notices=notices)


def begin_plainly(call: Call) -> Result:
    """Carry out a BEGIN without options in embedded mode. The caller must have removed the expired pairs."""
    transaction = _open(call, False, False)
    call.lane.block = Serializable(transaction, None)
    return Result(revision=transaction.snapshots.revision)


def _open(call: Call, read_only: bool, is_export: bool) -> Transaction:
    held = None if call.lane.account is None else Held(call.lane.account)
    if held is not None:
        held.take(TRANSACTION_BYTES)
    transaction = Transaction(
        call.engine, call.principal.name, tracked=not read_only, read_only=read_only, is_block=True
    )
    transaction.writes.held = held
    transaction.writes.writes_max = call.settings.transaction_writes_max
    transaction.writes.bytes_max = call.settings.transaction_bytes_max
    transaction.writes.savepoints_max = call.settings.savepoints_max
    transaction.last_used_s = time.monotonic()
    if is_export:
        transaction.use_store_time()
        transaction.reading.expired = Expired(call.clock.now)
    else:
        transaction.reading.expired = Expired(call.clock.statement_time)
    if not read_only:
        transaction.digest = ReadDigest(transaction.writes)
    call.allow_bulk(transaction)
    if call.lane.keys_off:
        transaction.checks.keys_off = True
    call.lane.transaction = transaction
    call.work.saw(transaction.revision)
    return transaction


async def _savepoint(call: Call, action: int, name: str) -> Result:
    """Carry out SAVEPOINT, ROLLBACK TO or RELEASE. ROLLBACK TO undoes only writes: what the transaction has read before
    it must still be unchanged when it commits."""
    transaction = call.lane.transaction
    if transaction is None:
        what = f"{_SAVEPOINTS[action]} can only be used in transaction blocks"
        raise errors.error(errors.NO_TRANSACTION, what, hint="start one with BEGIN")
    if transaction.failed and (action != pb.TransactionCommand.ROLLBACK_TO or transaction.failure):
        raise aborted(transaction)
    validation.check_savepoint(name)
    writes = transaction.writes
    block = call.lane.open_block
    with about(1, pb.PART_NAME):
        if action == pb.TransactionCommand.SAVEPOINT:
            writes.savepoint(name)
            block.savepoint()
        elif action == pb.TransactionCommand.RELEASE:
            writes.release(name)
            block.keep_savepoints(writes.savepoint_count)
        else:
            steps, transaction.failed = writes.back_to_savepoint(name), True
            for _ in steps:
                await call.work.pause()
            block.keep_savepoints(writes.savepoint_count)
            block.back_to_savepoint()
            transaction.failed = False
    return Result(revision=transaction.revision)


def savepoint_plainly(call: Call) -> Result | None:
    """Carry out SAVEPOINT or RELEASE in embedded mode. If it would fail, do nothing and return None."""
    command = call.request.transaction
    try:
        step(call.pipeline.authorize(call))
        return step(_savepoint(call, command.action, command.name))
    except errors.Error:
        return None


def end_without_writes(lane: Lane) -> Result | None:
    """End the open transaction if COMMIT has nothing to write or check. Otherwise do nothing, and return None."""
    block = lane.open_block
    transaction = block.transaction
    if transaction.failed or transaction.is_preview or block.must_fail or transaction.writes or transaction.has_checks:
        return None
    lane.rollback()
    return Result(revision=transaction.revision)


async def _commit(call: Call) -> Result:
    transaction = call.lane.transaction
    key = Key.of(call)
    if transaction is None:
        return Result(notices=[NONE_OPEN]) if key is None else await _commit_again(call, key)
    if transaction.failed:
        raise aborted(transaction)
    if transaction.is_preview:
        # Clients know that this error leaves the transaction open. Otherwise, their next statement would commit.
        raise errors.error(errors.TRANSACTION_ABORTED, "a preview cannot be committed", hint="end it with ROLLBACK")
    call.work.check()
    has_writes = bool(transaction.writes)
    if not has_writes and (result := end_without_writes(call.lane)) is not None:
        call.work.saw(result.revision)
        return result
    # remove expired pairs in small steps now; otherwise, the commit would remove all of them at once
    if transaction.guards.has_ranges:
        await time_slices.expiry(call)
    if has_writes:
        transaction.writes.origin = call.lane.origin.text
        if call.request.call_id:
            transaction.writes.call_line = call.call_line
        transaction.writes.session_comment = call.lane.origin.comment or transaction.writes.session_comment
    catalog = list(transaction.writes.of(SYSTEM_NAMESPACE).values())
    block = call.lane.open_block
    result = Result()
    is_writing = False
    try:
        if block.must_fail:
            raise changed_error("rows that a statement depends on changed", transaction)
        if has_writes:
            await block.before_commit(call)
        if transaction.has_checks and (transaction.checks.deferred or transaction.checks.unvalidated):
            await on_demand.checking.check_deferred(transaction, call.work.turn)
        if transaction.jumps and has_writes:
            await on_demand.sequences.settle_jumps(transaction, call)
        if catalog or transaction.has_built_indexes:
            puts = [write for write in catalog if isinstance(write, Put) and write.key.startswith(NAMESPACE)]
            records = {put.key.removeprefix(NAMESPACE): decode(put.value, Namespace) for put in puts}
            transaction.indexes.keep({record.storage_of(name): record.indexes for name, record in records.items()})
        if key is not None and not transaction.writes:
            key = None  # repeating this COMMIT would be harmless
        if key is not None:
            if (known := await key.outcome_by_now(transaction)) is not None:
                call.work.saw(known.revision)
                return known
            transaction.read_only = False  # it may have written temporary tables, and must store the outcome
        if has_writes:
            if transaction.reads_committed:
                await read_digest_recording.forget_purged(transaction)
            read_digest_recording.attach(transaction, call)
        is_writing = True
        outcome = await call.pipeline.commit(call, TransactionCommit(transaction, result, key, call.lane.rollback))
    except errors.Error as e:
        if e.sqlstate == errors.KEY_EXISTS and is_writing and not transaction.reads_committed:
            await _prefer_conflict(transaction, call)
        raise
    finally:
        call.lane.rollback()
    if isinstance(outcome, Conflict):
        if key is not None and outcome.guard.namespace == SYSTEM_NAMESPACE and _is_of(outcome.guard, key):
            # the client has sent this COMMIT twice, and the other one was faster, so return its result
            return await _commit_again(call, key)
        raise await _conflict(outcome, transaction, call)
    return result


async def _conflict(conflict: Conflict, transaction: Transaction, call: Call) -> errors.Error:
    """Return the error of a COMMIT that has failed. It speaks of rows if the conflict is in a table."""
    name = transaction.name(conflict.guard.namespace)
    with closing(Transaction(call.engine, call.principal.name)) as current:
        call.work.saw(current.revision)
        record = await call.access.catalog.namespace(current, name)
    if record is None or not record.fields:
        return conflict_error(conflict, transaction)
    if not isinstance(conflict.guard, Absent | Unchanged):
        return changed_error(f"rows in table {name} changed", transaction)
    return changed_error(f"row {_row_title(record, conflict.guard.key)} in table {name} changed", transaction)


async def _prefer_conflict(transaction: Transaction, call: Call) -> None:
    """Raise 40001 for a racing duplicate if other rows that the transaction has used have changed, too.

    Programs repeat such a transaction, and then meet the duplicate at its statement."""
    if await transaction.guards.have_overlooked_changes(call.work.pause):
        raise changed_error("another transaction wrote the same unique value", transaction) from None


def _is_of(guard: Guard, key: Key) -> bool:
    return isinstance(guard, Absent | Unchanged) and guard.key == key.name


async def _commit_again(call: Call, key: Key) -> Result:
    """Carry out a COMMIT that has an idempotency key, although no transaction is open. The client has sent this COMMIT
    before, so return the result of the first one.

    If the first COMMIT has not been carried out, record that this must never happen. The client will now repeat the
    whole transaction, and the first COMMIT may still arrive late.
    """
    while True:
        with closing(Transaction(call.engine, call.principal.name)) as transaction:
            call.work.saw(transaction.revision)
            if (known := await key.outcome(transaction)) is not None:
                return known
            fence(key, transaction)
            outcome = await call.pipeline.commit(
                call, TransactionCommit(transaction, Result(), None, transaction.close)
            )
        if not isinstance(outcome, Conflict):
            key.committed()
            raise errors.error(
                errors.NO_TRANSACTION,
                "there is no transaction in progress, and none was committed with this key",
                hint="run the transaction again, with a new key",
            )


def aborted(transaction: Transaction) -> errors.Error:
    """Return the error 25P02 for a statement in a failed transaction. If the server has ended the transaction, the
    message says why."""
    if transaction.failure:
        return errors.error(
            errors.TRANSACTION_ABORTED, transaction.failure, hint="run ROLLBACK, then start a new transaction"
        )
    hint = "an earlier statement failed; end the transaction with ROLLBACK"
    if transaction.writes.has_savepoints:
        hint = (
            "an earlier statement failed; use ROLLBACK TO to return to a savepoint, or ROLLBACK to end the transaction"
        )
    return errors.error(
        errors.TRANSACTION_ABORTED, "current transaction is aborted, commands ignored until ROLLBACK", hint=hint
    ).about(postgres_message=common_errors.TRANSACTION_ABORTED)


def _row_title(record: Namespace, key: str) -> str:
    """Return the primary key of a row if the key of its pair shows it (``row_keys.key_of``), and otherwise that key."""
    columns = record.primary_key.columns if record.primary_key and record.keyed else ()
    parts = key.split(":")
    if len(parts) != len(columns) or "%%" in key:  # this marks a digest or JSON
        return repr(key)
    types = {field.name: field.type for field in record.fields}
    values = [_shown_part(part, types[column]) for part, column in zip(parts, columns, strict=True)]
    return f"({', '.join(columns)})=({', '.join(values)})"


def _shown_part(part: str, type_name: str) -> str:
    from urllib.parse import unquote  # these two are slow to import, and only this error needs them

    from kvql.values.sql_types import named

    if part.isdecimal() and named(type_name).stored in (Type.INTEGER, Type.DECIMAL, Type.FLOAT):
        return str(int(part))
    return "" if part == "%" else unquote(part)
