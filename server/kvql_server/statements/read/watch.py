"""Carry out WATCH: check the statement and start to watch the namespace. Afterwards the module ``watching.watcher``
sends the events."""

from __future__ import annotations

from typing import Final

from kvql import errors
from kvql.result import Result, ResultColumn
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.records import Namespace
from kvql_server.engines import base
from kvql_server.engines.base import Snapshot
from kvql_server.model.history_horizon import before_access
from kvql_server.model.permitted_key_ranges import Keys
from kvql_server.request import time_slices
from kvql_server.request.context import Call
from kvql_server.sql.costing import count_steps
from kvql_server.sql.history.hidden_changes import first_hidden
from kvql_server.statements.watching import events, members, positions, replicas, rights
from kvql_server.statements.watching.positions import Progress, Start, View
from kvql_server.statements.watching.running_watches import watches_of
from kvql_server.statements.watching.watcher import Position, Watcher, Watching, compacted, dropped
from kvql_server.transaction import Transaction

WATCH_BYTES: Final = 16_384
"""The estimated memory of a running WATCH, in bytes."""


async def watch(transaction: Transaction, call: Call) -> Result:
    """Carry out ``WATCH ns …``. The rows of the result are the events, and they never end."""
    command = call.request.watch
    if call.lane.transaction is not None:
        raise errors.error(
            errors.ACTIVE_TRANSACTION, "WATCH cannot run inside a transaction", hint="run COMMIT or ROLLBACK first"
        )
    if command.replica and command.HasField("where"):
        raise errors.error(errors.INVALID, "a replica's watch cannot have a WHERE clause")
    namespace = call.namespace(command.namespace)
    resumed = positions.resume(command, call.request.resume, namespace) if call.request.HasField("resume") else None
    if command.members:
        if command.whole or command.replica:
            raise errors.error(errors.INVALID, "WATCH MEMBERS OF cannot be used to maintain a replica or copy")
        command.after_key = members.pair_key_in(command.after_key)
    record = await call.access.with_pairs(transaction, call.principal, namespace)
    since = await call.access.catalog.since(transaction, namespace)
    if resumed is not None:
        await _check_timeline(call, record.storage_of(namespace), resumed)
    _check_position(command, call, namespace, since, transaction.revision)
    if command.HasField("from_revision") and command.from_revision < record.since >= since > 0:
        raise compacted(f"namespace {namespace} was not public at revision {command.from_revision}", begun=False)
    reach = transaction.reach(namespace)
    keys = None if reach is None else reach.reads
    if resumed is not None and resumed.view is not None:
        _check_view(call, namespace, record, keys, resumed.view)
    if command.HasField("from_revision"):
        await _check_horizon(transaction, call, namespace, record)
    where = command.where if command.HasField("where") else None
    condition = await time_slices.aside(
        call.work,
        count_steps(command.where),
        lambda: events.condition(call, namespace, record, where, transaction.time),
    )
    if command.initial:
        # delete expired pairs first, so that the client does not get them as existing pairs
        await time_slices.expiry(call)

    # no other request may run between this check and the call of ``enter``, or the user could start too many watches
    watches_of(call).check(call.principal.name, call.lane.group)
    call.work.take(WATCH_BYTES)
    snapshot = _snapshot(call, since) if command.initial else None
    position = _position(command, since, transaction, snapshot)
    call.work.saw(position.revision)
    condition.limit(reach)
    copies_everything = command.replica and keys is None and not command.prefix
    size = call.engine.size(record.storage_of(namespace)) if copies_everything else (0, 0)
    start = Start(call.clock.statement_time(), transaction.revision, *size)
    if command.replica and keys is not None and condition.columns is None:
        start = start._replace(prefixes=tuple([prefix for prefix, _ in keys.ranges]))
    watcher = Watcher(call, namespace, record, since, condition, position, snapshot, start, reach)
    watches_of(call).enter(watcher)
    columns: tuple[ResultColumn, ...] = events.COLUMNS
    if command.whole:
        columns = events.WHOLE
    elif condition.expiring:
        columns = events.EXPIRING
    if command.members:
        columns = events.OF_MEMBERS
    return Result(columns, Watching(watcher), -1)


async def _check_timeline(call: Call, storage: str, resumed: Progress) -> None:
    """Raise 72000 if the store may have lost commits that the client has seen, because it was restored."""
    command = call.request.watch
    if not resumed.timeline or resumed.store != call.engine.store_id:
        return
    if command.replica and command.whole:
        return  # it gets all the pairs again and compares them with its own: see ``_check_view``
    if command.members:
        storage = base.members_storage(storage)
    if not await call.engine.has_reached(storage, command.from_revision, resumed.timeline):
        raise compacted(
            "cannot resume the watch: the store has been restored to an earlier state, or the position is too old",
            begun=False,
        )


def _check_position(command: pb.WatchCommand, call: Call, namespace: str, since: int, newest: int) -> None:
    """Check the revision at which the client wants a WATCH to begin. It must belong to this store, and to this
    namespace, not to a dropped one with the same name."""
    if command.store and command.store != call.engine.store_id:
        raise errors.error(
            errors.COMPACTED,
            "cannot resume a watch that was started on a different store",
            hint="revision numbers differ between stores; start again with WATCH … WITH INITIAL",
        )
    if command.since and command.since != since:
        raise dropped(namespace, again=since > 0)
    if command.from_revision > newest:
        raise errors.error(
            errors.INVALID,
            f"revision {command.from_revision} is in the future; the latest is {newest}",
            hint="omit FROM REVISION to see only new changes",
        )
    if command.after_key and not command.HasField("from_revision"):
        raise errors.error(errors.INVALID, "after_key requires from_revision")


async def _check_horizon(transaction: Transaction, call: Call, namespace: str, record: Namespace) -> None:
    """Raise 72000 if a watch would begin before the user's access, or replay a change from before a later grant."""
    horizon = transaction.names.horizons.get(namespace)
    if horizon is None:
        return
    after = call.request.watch.from_revision
    if after < horizon.earliest:
        raise before_access(namespace, horizon.earliest)
    revisions = range(after + 1, transaction.revision + 1)
    storage = record.storage_of(namespace)
    if late := await first_hidden(transaction.snapshot, storage, record, horizon, revisions, call.work.turn):
        raise before_access(namespace, late.revision)


def _check_view(call: Call, namespace: str, record: Namespace, keys: Keys | None, view: View) -> None:
    """Raise 72000 if a watch cannot continue, because rights or columns have changed while its client was away."""
    command = call.request.watch
    if view.prefixes != rights.prefixes_of(keys):
        rights.check_change(namespace, view.prefixes, keys, ends_on_grant=command.end_on_grant)
    if not command.replica:
        return
    replicas.check_shape(namespace, record, view.shape)
    if command.whole and view.server != watches_of(call).id:
        # the store may have been restored since, so send all pairs of that revision
        command.initial = True
        command.after_key = ""


def _snapshot(call: Call, since: int) -> Snapshot:
    """Return the snapshot from which a WATCH reads the existing pairs. It never shows pairs of a dropped namespace that
    had the same name."""
    command = call.request.watch
    if not command.HasField("from_revision"):
        return call.engine.snapshot(None, events.EVER)
    try:
        return call.engine.snapshot(max(command.from_revision, since - 1), events.EVER)
    except base.Compacted as e:
        raise compacted(str(e), begun=False) from e


def _position(command: pb.WatchCommand, since: int, transaction: Transaction, snapshot: Snapshot | None) -> Position:
    """Return the position in the history of the namespace after which a WATCH reports changes."""
    if snapshot is not None:
        return Position(snapshot.revision, command.after_key)
    if not command.HasField("from_revision"):
        return Position(transaction.revision, named=False)
    if command.from_revision < since - 1:
        return Position(since - 1)  # skip earlier revisions: they belong to a dropped namespace that had the same name
    return Position(command.from_revision, command.after_key)
