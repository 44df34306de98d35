"""Drop the temporary schemas of sessions that have ended, including those whose process has crashed."""

from __future__ import annotations

import logging
import math
import time
from contextlib import closing
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from kvql.errors import Error
from kvql.language.full_names import TEMPORARY, is_temporary
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog import schemas
from kvql_server.catalog.auth import Principal
from kvql_server.catalog.records import NAMESPACE, SCHEMA, Namespace, decode
from kvql_server.catalog.schemas import SchemaRecord
from kvql_server.engines import admin_interface
from kvql_server.engines.base import SYSTEM_NAMESPACE, Put, StoreFull
from kvql_server.request.context import Call
from kvql_server.request.lock_modes import ACCESS_SHARE, TABLE
from kvql_server.request.search_path import SWEEP_S
from kvql_server.request.session_state import Lane
from kvql_server.statements.admin.schemas import temporary
from kvql_server.transaction import Transaction

if TYPE_CHECKING:
    from kvql_server.executor.interface import StatementRunner

_LOG: Final = logging.getLogger("kvql.server")
CONFIRM_US: Final = 3_600 * 1_000_000
ABANDONED_US: Final = 24 * CONFIRM_US
"""The time without a confirmation after which a session on another server counts as ended."""
_RETRY_S: Final = 0.2


class _Locked(Exception):
    """A transaction is changing a table that a temporary view reads. It would fail if the view went now."""


async def sweep(executor: StatementRunner) -> bool:
    """Drop or confirm one temporary schema. Return whether there may be more to do now."""
    own = executor.sessions.temporary
    own.due_s = math.inf
    with closing(Transaction(executor.engine, "", tracked=False, read_only=True)) as transaction:
        found = await schemas.schemas(transaction, TEMPORARY)
        now = transaction.store_time
    if found or own.open or executor.peers is not None:
        own.due_s = min(own.due_s, time.monotonic() + SWEEP_S)
    is_postponed = False
    for name, record in found.items():
        if name in own.open and record.seen_at + CONFIRM_US < now:
            statement = _confirm
        elif name not in own.open and await _has_ended(executor, name, record, now):
            statement = _discard
        else:
            continue
        call = executor.call(pb.Request(), Lane(), Principal(record.owner, local=True, temporary=name), executor.work())
        try:
            await executor.autocommit(call, statement)
        except _Locked:
            is_postponed = True
        except (Error, StoreFull) as e:
            _LOG.warning("the temporary schema %s cannot be changed yet: %s", name, e)
        else:
            own.due_s = 0.0
            return True
    if is_postponed:
        own.due_s = min(own.due_s, time.monotonic() + _RETRY_S)
    return False


async def _discard(transaction: Transaction, call: Call) -> Result:
    result = await temporary.discard(transaction, call)
    for key, write in transaction.writes.of(SYSTEM_NAMESPACE).items():
        name = key.removeprefix(NAMESPACE)
        if key.startswith(NAMESPACE) and isinstance(write, Put) and not is_temporary(name):
            table = (TABLE, decode(write.value, Namespace).storage_of(name), None)
            if not call.sessions.locks.locker(call.lane).is_free(table, ACCESS_SHARE):
                raise _Locked
    return result


async def _confirm(transaction: Transaction, call: Call) -> Result:
    name = call.principal.temporary
    if (record := await schemas.schema(transaction, name)) is not None:
        schemas.put(transaction, name, replace(record, seen_at=transaction.store_time))
    return Result()


async def _has_ended(executor: StatementRunner, name: str, record: SchemaRecord, now: int) -> bool:
    """Decide about a schema that no session of this process has open."""
    if executor.is_alone:
        return True
    sharing = admin_interface.sharing(executor.engine)
    if sharing is None:  # servers have no lock in common
        return record.process == executor.sessions.temporary.server or record.seen_at + ABANDONED_US < now
    if record.process == sharing.program:
        return True
    if record.machine == temporary.LOCKED:
        return sharing.has_ended(record.process)
    # without a lock of its own, a program has certainly ended only if the whole folder was unlocked since
    with closing(executor.engine.snapshot()) as snapshot:
        entry = await snapshot.get(SYSTEM_NAMESPACE, SCHEMA + name)
    return entry is not None and entry.revision <= sharing.opened_revision
