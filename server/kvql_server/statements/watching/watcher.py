"""Run one WATCH statement: send the client the existing pairs, then an event for each change, and progress reports.

A watch creates its events only when the client is ready for them. Until then it remembers only the revision that it has
reached, so a slow client needs no memory. The changes themselves are in the history of the namespace. If the client is
so slow that this history is deleted meanwhile, the watch ends with the error 72000.

A watch of some keys, or of a range of keys, is woken only by commits that change one of them (``engines.interests``).

If a namespace has many watches, each one waits for a short time after it has read all commits. Then it can send the
events of several commits in one message.

A watch checks that its user may still read the namespace: before it sends events, and every second while there are
none. If the user may read fewer keys than before, the watch ends (``rights``).
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from bisect import bisect_left
from collections.abc import AsyncIterator
from functools import partial
from typing import Any, Final, NamedTuple

from kvql import errors
from kvql.errors import Error
from kvql_server.catalog.records import ColumnChange, Namespace
from kvql_server.engines import base, peers
from kvql_server.engines.base import Page, Snapshot
from kvql_server.model.history_horizon import Horizon
from kvql_server.model.permitted_key_ranges import Reach
from kvql_server.request import secrets
from kvql_server.request.context import Call
from kvql_server.request.errors import engine_error
from kvql_server.request.pages import Pages
from kvql_server.sql.context import sql_context
from kvql_server.sql.expressions.execution import placed
from kvql_server.sql.scans import pairs
from kvql_server.statements.watching import altered_rows, events, replicas, rights
from kvql_server.statements.watching.commit_parts import CommitParts
from kvql_server.statements.watching.positions import Progress, Start, View
from kvql_server.statements.watching.running_watches import Batch, may_rest, watches_of
from kvql_server.transaction import Transaction
from kvql_server.transaction.schema_converting_snapshot import as_it_was

CHECK_S: Final = 1.0
"""The time between two checks of the user's rights while a watch has no events to send, in seconds."""
EVENTS: Final = 512
"""The maximum number of changed pairs that a watch turns into events at a time."""
_OWED_S: Final = 0.005
"""The time between two looks of a replica's watch for a commit that readers see already, but watches do not yet."""


class Position(NamedTuple):
    """The place at which a watch begins: after a revision, or after the change of one key in the commit with this
    revision. ``named`` is true if the client has chosen the place."""

    revision: int
    after_key: str = ""
    named: bool = True


class Shown(NamedTuple):
    """Events to send to the client, and a progress report. The report says how far the watch has come after these
    events."""

    rows: list[events.Row]
    progress: Progress | None


_NONE: Final = Batch([])


class Watcher:
    """Runs one WATCH statement. Call ``page`` for the next events. If it returns None, there are no events yet: call
    ``wait`` and try again. All calls must come from the same event loop."""

    def __init__(
        self,
        call: Call,
        namespace: str,
        record: Namespace,
        since: int,
        where: events.Condition,
        position: Position,
        snapshot: Snapshot | None,
        start: Start,
        reach: Reach | None = None,
    ) -> None:
        """Create a watch that begins at ``position``. If the client also wants the existing pairs, they are read from
        ``snapshot``."""
        self._call = call
        self.namespace = namespace
        self._record = record
        self._storage = self._storage_of(record)
        self._since = since
        self._altered: altered_rows.AlteredRows | None = None
        """The rest of a commit that has changed columns, if ``_batch`` has only a part of it."""
        self._altered_until = position.revision - bool(position.after_key and snapshot is None)
        """The revision up to which changes of columns need no further events."""
        self._where = where
        self._reach = reach
        self._position = position
        self._start = start
        self._view = View(rights.prefixes_of(where.keys))
        if where.is_replica:
            self._view = View(self._view.prefixes, replicas.shape_of(namespace, record), watches_of(call).id)
        self._owed = start.newest if where.is_replica else 0
        """A revision that the client waits for, or 0. It is reported as soon as the watch has reached it."""
        self._is_inside_commit = bool(position.after_key) and snapshot is None
        """Whether the client has events of a commit, but no report of its end."""
        self.follows_rights = False
        """Whether the watch goes on with fewer keys, if rights are taken away. Only for clients that keep no pairs."""
        self._snapshot = snapshot
        self._pairs: AsyncIterator[Page] | None = None
        self._commits: CommitParts | None = None
        self._batch = _NONE
        self._at = 0
        """The index of the next change in ``_batch`` that the watch turns into an event."""
        self._seen = position.revision
        self._reported_at = 0.0
        self._until = 0
        self._rests_until = 0.0
        """The time before which the watch reads no further commits, on the clock of ``time.monotonic``. This short
        pause lets it send the events of several commits together."""
        self._may_rest = False
        self._checked_at = 0.0
        self._failure: Error | None = None
        self._nudge: asyncio.Future[None] | None = None
        """A future that ends ``wait`` early when it is set."""
        self._closed = False
        call.work.on_cancel = self._wake

    def _storage_of(self, record: Namespace) -> str:
        storage = record.storage_of(self.namespace)
        return base.members_storage(storage) if self._call.request.watch.members else storage

    # ── events ────────────────────────────────────────────────────────────────────────────────────────────────

    async def page(self) -> Shown | None:
        """Return the next events, or a progress report without events. Return None if there is nothing to send now."""
        work = self._call.work
        try:
            if self._failure is not None:
                raise self._failure
            if self._nudge is None:
                return await self._begin()
            work.check()
            if self._snapshot is not None:
                return self._audited(await self._initial())
            shown = await self._changes()
            if shown is None and time.monotonic() - self._checked_at > CHECK_S:
                await self._check()
            return self._audited(shown)
        except base.Compacted as e:
            await self._check()  # PURGE deletes the history, too
            message = str(e).replace(self._storage, self.namespace)
            raise compacted(
                message, begun=not self._position.named or (self._reported_at > 0 and self._snapshot is None)
            ) from e
        except base.EngineError as e:
            raise engine_error(e) from e
        except Error as e:
            if self._call.request.watch.HasField("where"):  # it may have failed on a value that has just become secret
                with contextlib.suppress(Error, base.EngineError):
                    await self._check()
            if self._record.is_secret:
                secrets.censor([self.namespace], e)
            raise placed(e, sql_context(self._call).places) from None

    def _audited(self, shown: Shown | None) -> Shown | None:
        if shown is not None and self._record.is_secret:
            rows: Any = shown.rows
            keys = rows.keys if isinstance(rows, events.InitialPairs) else [row[2] for row in rows]
            secrets.log_keys(self._call, self.namespace, [key for key in dict.fromkeys(keys) if key is not None])
        return shown

    async def _begin(self) -> Shown:
        """Start the watch, and tell the client at which revision. Raise an error if the commits after it are no longer
        in the history."""
        self._nudge = asyncio.get_running_loop().create_future()
        position = self._position
        if self._snapshot is None:
            inside = position.revision - 1 if position.after_key else position.revision
            self._commits = CommitParts(self._call.engine, self._storage, inside, self._where.path)
            await self._take(await self._commits.loaded())
            self._call.work.forever()
        self._reported_at = time.monotonic()
        return Shown([], self.start)

    @property
    def start(self) -> Progress:
        """Return the progress report for the start of the watch."""
        return self._reached(*self._position[:2])._replace(start=self._start)

    def _progress(self, revision: int, key: str = "", until: int = 0) -> Progress:
        """Return a progress report. ``until`` is the time up to which the client then has all changes, in microseconds
        since 1970; 0 if it is not known."""
        self._reported_at = time.monotonic()
        self._is_inside_commit = False
        if revision >= self._owed and self._snapshot is None:
            self._owed = 0
        self._until = max(self._until, until)  # a commit that was under way can be older than the last report
        return self._reached(revision, key, self._until)

    def _reached(self, revision: int, key: str, until: int = 0) -> Progress:
        engine = self._call.engine
        initial = self._snapshot is not None
        timeline = engine.timeline(self._storage)
        return Progress(
            engine.store_id, self._since, revision, initial, key, self.namespace, self._view, timeline, until
        )

    @property
    def _known_until(self) -> int:
        """The time up to which the engine has all commits."""
        shared = peers.of(self._call.engine)
        return self._call.clock.statement_time() if shared is None else shared.known_until

    @property
    def _due_s(self) -> float:
        """The number of seconds until the next progress report, if there are no events."""
        interval_s: float = watches_of(self._call).progress_s(self._call.request.watch.progress_ms)
        left_s = self._reported_at + interval_s - time.monotonic()
        if self._is_inside_commit:
            return 0.0
        if self._owed:
            return 0.0 if self._call.engine.shown_revision(self._storage) >= self._owed else min(left_s, _OWED_S)
        return left_s

    async def _initial(self) -> Shown:
        """Return events for the next pairs that existed when the watch began. After the last pair, return the event
        LIVE."""
        assert self._snapshot is not None
        revision, work = self._position.revision, self._call.work
        if self._pairs is None:
            await self._check()  # the snapshot may be newer than the record
            snapshot = as_it_was(self._snapshot, self._storage, self._record.conversion)
            self._pairs = self._read(self._position.after_key, snapshot, self._reach)
        async for page in self._pairs:
            await work.turn()
            found = await events.matching(page, self._where, work)
            if found:
                await self._check()
                last = found.keys[-1] if self._where.collections is None else page.keys[-1]
                return Shown(events.initial(found, self._where, revision), self._progress(revision, last))
        await self._check()
        self._snapshot.close()
        self._snapshot = self._pairs = None
        self._commits = CommitParts(self._call.engine, self._storage, revision, self._where.path)
        work.forever()
        now = self._known_until
        await self._take(await self._commits.settle())
        # if there were changes since the snapshot, the report after them has the time
        until = 0 if self._batch.changes else now
        return Shown([events.live(revision, self._where)], self._progress(revision, until=until))

    def _read(self, after: str, snapshot: Snapshot, reach: Reach | None) -> AsyncIterator[Page]:
        path = self._where.path
        if after and path.keys is not None:
            path = path._replace(keys=frozenset(key for key in path.keys if key > after))
        elif after:
            path = path._replace(start=max(path.start, after + "\0"))
        return pairs.read(pairs.Visible(snapshot, reach), self._storage, path)

    async def _changes(self) -> Shown | None:
        while True:
            due = self._due_s <= 0
            if self._at == len(self._batch.changes):
                if time.monotonic() < self._rests_until:
                    return None
                if self._altered is None:
                    await self._accept(await self._gather())
                else:
                    await self._take_altered(self._altered)
            changes = self._batch.changes
            if not changes:
                break
            rows = await self._next_rows()
            whole = changes[self._at][0].revision > self._seen if self._at < len(changes) else not self._has_more
            if self._at == len(changes) < EVENTS and self._may_rest and whole and not self._owed:
                self._rests_until = watches_of(self._call).rest_until(
                    self.namespace, sent=bool(rows), is_replica=self._where.is_replica
                )
            if rows or (due and whole):
                await self._check()
                # a replica expires its pairs by this time, and a commit's time can be ahead of ``now()``
                until = min(changes[self._at - 1][0].time, self._call.clock.statement_time()) if whole else 0
                progress = self._progress(self._seen, until=until) if whole else None
                self._is_inside_commit = not whole
                return Shown(self._where.shown(rows) if self.follows_rights else rows, progress)
            await self._call.work.turn()
        if not due:
            return None
        now = self._known_until
        commits = self._commits
        assert commits is not None
        await self._take(await commits.settle())
        if self._batch.changes:
            return await self._changes()
        await self._check()
        if self._commits is not commits:
            return None
        self._seen = commits.revision
        return Shown([], self._progress(self._seen, until=now))

    @property
    def _has_more(self) -> bool:
        """Whether the last commit of the batch has further changes."""
        return self._altered is not None or (self._commits is not None and self._commits.has_more)

    async def _gather(self) -> Batch:
        """Return the next changes of the namespace. If another watch has just read the same changes, use its list."""
        commits = self._commits
        assert commits is not None
        if commits.has_more:
            return Batch(await commits.next_part())
        watches, position = watches_of(self._call), (self._storage, commits.revision, commits.keys)
        shared: Batch | None = watches.batch(position) if self._call.work.yields else None
        if shared is not None:
            commits.skip(shared.changes[-1][0].revision)
            return shared
        changes: list[events.CommitChange] = []
        commits.has_met_erased = False
        while len(changes) < EVENTS and not commits.has_more and (commit := commits.next()) is not None:
            changes += await commits.first_part(commit, self._call.work)
            if commits.missed_at and changes:  # the error comes after these
                break
        batch = Batch(changes)
        if self._call.work.yields and not commits.has_more and not commits.has_met_erased:
            watches.keep(position, batch)
        return batch

    async def _take(self, commit: base.Commit | None) -> None:
        """Take the commit during which the client's last connection broke, and skip those of its changes that the
        client has already received."""
        assert self._commits is not None
        changes = []
        if commit is not None:
            after_key = self._position.after_key if commit.revision == self._position.revision else ""
            changes = await self._commits.first_part(commit, self._call.work, after_key)
        await self._accept(Batch(changes))

    async def _accept(self, batch: Batch) -> None:
        """Go on with changes that were just read from the engine, but only up to the next change of columns."""
        self._batch, self._at = batch, 0
        if self._since and not self._record.fields:
            return
        await self._check()  # now the record is at least as new as these changes
        while (change := altered_rows.first_after(self._record, self._altered_until)) is not None:
            self._batch = await self._before(change.revision, self._batch)
            if not self._batch.changes:
                await self._begin_altered(change)
            if self._batch.changes:
                return

    async def _before(self, revision: int, batch: Batch) -> Batch:
        """Return the next changes before a revision, beginning with ``batch``. Later ones will be read again."""
        assert self._commits is not None
        if not batch.changes:
            await self._call.engine.synced(revision)
            commit = await self._commits.settle()
            batch = _NONE if commit is None else Batch(await self._commits.first_part(commit, self._call.work))
        if not batch.changes or batch.changes[-1][0].revision < revision:
            return batch
        self._read_after(revision - 1)
        return Batch(batch.changes[: bisect_left(batch.changes, revision, key=lambda one: one[0].revision)])

    async def _begin_altered(self, change: ColumnChange) -> None:
        self._read_after(change.revision)
        self._altered_until = change.revision
        after = self._position.after_key if change.revision == self._position.revision else ""
        read = partial(self._read, after, reach=None)  # rights can grow, and each event is checked
        self._altered = altered_rows.AlteredRows(self._call, self._storage, self._record, change, read)
        await self._take_altered(self._altered)

    async def _take_altered(self, altered: altered_rows.AlteredRows) -> None:
        self._batch, self._at = Batch(await altered.take(EVENTS)), 0
        if not altered.has_more:
            altered.close()
            self._altered = None

    def _read_after(self, revision: int) -> None:
        if self._commits is not None:
            self._commits.close()
        self._commits = CommitParts(self._call.engine, self._storage, revision, self._where.path)

    async def _next_rows(self) -> list[events.Row]:
        """Return events for the next changes of pairs, and remember the revision of the last change."""
        batch, where, at = self._batch, self._where, self._at
        changes = batch.changes[at : at + EVENTS]
        rows: list[events.Row] | None = batch.rows(self._since, where.asked, at)
        if rows is None:
            is_converted = changes[0][0].revision == self._altered_until  # those of ``AlteredRows``
            if self._record.conversion is not None and not is_converted:
                changes = altered_rows.with_converted(changes, self._record.conversion)
            rows = await events.rows(changes, where, self._call.work)
            if batch.shared:
                rows = batch.keep(self._since, where.asked, at, rows)
            else:
                # free the memory of these changes now, because to free all changes of a large commit at once takes long
                batch.changes[at : at + len(changes)] = changes[-1:] * len(changes)
        self._at += len(changes)
        self._seen = changes[-1][0].revision
        return rows

    # ── access ────────────────────────────────────────────────────────────────────────────────────────────────

    async def _check(self) -> None:
        """Raise an error if the user may no longer read the namespace, or if the namespace was dropped, even if there
        is a new one with the same name."""
        call = self._call
        self._checked_at = time.monotonic()
        transaction = Transaction(call.engine, call.principal.name, tracked=False, read_only=True)
        try:
            record = await call.access.existing(transaction, call.principal, self.namespace)
            self._may_rest = may_rest(record, call.engine.history_defaults)
            since = await call.access.catalog.since(transaction, self.namespace)
            # two tables that one transaction has created have the same ``since``, and can exchange their names
            if self._since and (since != self._since or self._storage_of(record) != self._storage):
                raise dropped(self.namespace, again=since > 0)
            self._since = since
            self._check_keys(transaction.reach(self.namespace), transaction.names.horizons.get(self.namespace))
            if self._where.is_replica and record is not self._record:
                replicas.check_shape(self.namespace, record, self._view.shape)
            if call.request.watch.HasField("where") and _last_change(record) > _last_change(self._record):
                message, hint = f"the columns of table {self.namespace} have changed", "restart the watch"
                raise errors.error(errors.NOT_SUPPORTED, message, hint=hint)
            self._record = record
            if since and self._commits is not None and self._storage_of(record) != self._storage:
                # In a store without a server, a watch can begin before its namespace exists. Here the namespace was
                # created meanwhile.
                self._storage = self._storage_of(record)
                self._read_after(since - 1)
        except Error:
            call.work.saw(transaction.revision)
            raise
        finally:
            transaction.close()

    def _check_keys(self, reach: Reach | None, horizon: Horizon | None) -> None:
        before = self._where.keys
        keys = None if reach is None else reach.reads
        if keys == before:
            return
        if not self.follows_rights:
            prefixes = ("",) if before is None else tuple([start for start, _ in before.ranges])
            rights.check_change(self.namespace, prefixes, keys, ends_on_grant=self._call.request.watch.end_on_grant)
        self._where.limit(reach, horizon)
        self._view = self._view._replace(prefixes=rights.prefixes_of(keys))

    def look_again(self) -> None:
        """Make the watch check again, without delay, whether its user may still read the namespace."""
        self._checked_at = 0.0
        self._wake()

    def end(self, error: Error) -> None:
        """End the watch, and send its client this error."""
        if self._failure is None:
            self._failure = error
            self._wake()

    # ── waiting ───────────────────────────────────────────────────────────────────────────────────────────────

    async def wait(self, seconds: float = CHECK_S) -> None:
        """Wait until there may be something to send to the client, but at most this number of seconds."""
        nudge, commits = self._nudge, self._commits
        assert nudge is not None and commits is not None
        rest_s = self._rests_until - time.monotonic()
        if rest_s > 0:
            await asyncio.wait({nudge}, timeout=min(rest_s, seconds))
        elif commits.waits_for is None:
            await asyncio.sleep(0)
        else:
            seconds = min(seconds, max(self._due_s, 0.0))
            await asyncio.wait({commits.waits_for, nudge}, timeout=seconds, return_when=asyncio.FIRST_COMPLETED)
        if nudge.done():
            self._nudge = asyncio.get_running_loop().create_future()

    def _wake(self) -> None:
        """End ``wait`` early. It is safe to call this from any thread and from signal handlers."""
        if self._nudge is not None:
            # if the event loop is closed, nobody waits any more, so ignore the error
            with contextlib.suppress(RuntimeError):
                self._nudge.get_loop().call_soon_threadsafe(_finish, self._nudge)

    def close(self) -> None:
        """Stop reading the existing pairs and the commits of the engine. A repeated call does nothing."""
        if self._closed:
            return
        self._closed = True
        self._call.work.on_cancel = None
        if self._snapshot is not None:
            self._snapshot.close()
        if self._commits is not None:
            self._commits.close()
        if self._altered is not None:
            self._altered.close()
        watches_of(self._call).leave(self)

    @property
    def user(self) -> str:
        return self._call.principal.name

    @property
    def group(self) -> object:
        return self._call.lane.group


class Watching(Pages):
    """The result of a WATCH statement, whose rows never end. ``progress`` says how far the watch has come with the
    events that were returned last."""

    def __init__(self, watcher: Watcher) -> None:
        self.watcher = watcher
        self.progress: Progress | None = None
        super().__init__(self._forever(), watcher.close)

    async def _forever(self) -> AsyncIterator[list[events.Row]]:
        while True:
            shown = await self.watcher.page()
            if shown is None:
                await self.watcher.wait()
                continue
            self.progress = shown.progress
            yield shown.rows


def _last_change(record: Namespace) -> int:
    """Return the last revision that renamed, dropped or retyped a column."""
    return max([change.revision for change in record.changes if change.before], default=0)


def _finish(nudge: asyncio.Future[None]) -> None:
    if not nudge.done():
        nudge.set_result(None)


def compacted(message: str, *, begun: bool) -> Error:
    """Return the error for a watch whose next commits were deleted from the history. ``begun`` is true if the watch has
    already sent events."""
    head = "the watch has fallen behind: " if begun else ""
    return errors.error(
        errors.COMPACTED,
        f"{head}{message}",
        hint="start again with WATCH … WITH INITIAL, which first returns all the current pairs",
    )


def dropped(namespace: str, *, again: bool) -> Error:
    """Return the error for a watch whose namespace was dropped. ``again`` is true if there is a new namespace with the
    same name."""
    hint = "a new namespace was created with the same name; to watch it, use WITH INITIAL" if again else None
    return errors.error(errors.NO_SUCH_NAMESPACE, f"namespace {namespace} was dropped", hint=hint)
