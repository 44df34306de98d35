"""Run transactions on any storage engine. They are optimistic: only the executor knows about locks.

A transaction sees the pairs as they were when it began, and its own writes. When it commits, it gives the engine a list
of everything that it has read: existing keys, missing keys, and ranges. If another commit has changed any of these, the
engine writes nothing, and the commit fails. Each statement outside BEGIN … COMMIT has its own transaction.

Start with the class ``Transaction`` in this file. It has the calls that most statements need, and holds one object for
each job. Each part uses only those above it in this list::

    attribute  module             job
    names      opened_namespaces  knows where each namespace's pairs are, and which keys the user may use
    snapshots  snapshots          holds the committed pairs that the transaction sees
    writes     write_set          holds the last write to each key, and the savepoints
    guards     read_set           records everything that the transaction relies on
    reading    reading            reads the snapshot, with the transaction's own writes on top
    writing    writing            accepts writes, and remembers those that must be checked
    indexes    index_use          finds pairs by indexes, builds indexes, and checks unique ones

For example, ``UPDATE t SET n = n + 1 WHERE id = 7`` calls ``open``, ``get`` and ``put``. ``reading`` finds
that the transaction has not written the row, so it reads the snapshot and records the row's revision in ``guards``.
``writing`` checks the user's privileges and adds the new row to ``writes``. ``committing`` then gives the guards and
the writes to the engine.

A large transaction spills its writes to a temporary file (``spilled``, ``spilled_batches``), and ``bulk_writes`` hands
them to the engine. On the fast path, ``fast_path_reads`` and ``fast_path_transaction`` stand in for a full transaction.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Collection, Coroutine, Iterable, Sequence
from contextlib import AbstractContextManager
from copy import copy
from typing import TYPE_CHECKING, Any

from kvql import errors
from kvql.result import Notice
from kvql_server.engines import base
from kvql_server.engines.base import Conflict, Duplicate, Engine, Entry, Guard, Order, Page, Put
from kvql_server.engines.row_layouts import Conversion
from kvql_server.model.permitted_key_ranges import Range, Reach
from kvql_server.transaction.committing import Commit, remove_file
from kvql_server.transaction.conflicts import duplicate_error
from kvql_server.transaction.interfaces import Decided, SharedSnapshot
from kvql_server.transaction.opened_namespaces import Names
from kvql_server.transaction.read_set import Guards
from kvql_server.transaction.reading import Reading
from kvql_server.transaction.snapshots import Snapshots
from kvql_server.transaction.statement_writes import DELETED, UPDATED, StatementWrites
from kvql_server.transaction.write_set import WriteSet
from kvql_server.transaction.writing import Writing

if TYPE_CHECKING:
    from kvql_server.transaction.index_use import IndexUse
    from kvql_server.transaction.pending_constraint_checks import Checks
    from kvql_server.transaction.read_digest import ReadDigest
    from kvql_server.transaction.sequence_jumps import PendingJump


class Transaction:
    """A transaction. It reads the pairs as they were when it began, and commits all its writes together. Only one
    statement may use it at a time.

    With ``tracked=False``, it does not remember what it reads. This is enough if it does not commit. ``is_block`` says
    that it stands between BEGIN and COMMIT, so that its snapshot may be old.

    Its methods take names of namespaces. The engine keeps a namespace under another name, its *storage*.

    If the user has rights on some keys only (see ``open``), all other keys look as if they did not exist, and writing
    them fails with 42501.
    """

    __slots__ = (
        "_closed",
        "_indexes",
        "digest",
        "failed",
        "failure",
        "guards",
        "has_private_counters",
        "idempotency_key",
        "is_block",
        "is_preview",
        "jumps",
        "last_used_s",
        "names",
        "on_abandon",
        "reading",
        "snapshots",
        "time",
        "user",
        "writes",
        "writing",
    )  # fmt: skip

    def __init__(
        self, engine: Engine, user: str, *, tracked: bool = True, read_only: bool = False, is_block: bool = False
    ) -> None:
        self.names = Names()
        self.snapshots = Snapshots(engine)
        self.writes = WriteSet()
        self.guards = Guards(self.names, self.snapshots, tracked)
        self.reading = Reading(self.names, self.snapshots, self.writes, self.guards, user)
        self.writing = Writing(self.reading, read_only, is_block)
        self._indexes: IndexUse | None = None
        self.digest: ReadDigest | None = None
        """What the client has read. It is None unless the client can write after it has seen a result."""
        self.user = user
        self.time = self.snapshots.time
        self.is_block = is_block
        self.has_private_counters = False
        """See ``Call.keeps_counters_private``."""
        self.is_preview = False
        """Whether the client has asked that nothing in this transaction may have a lasting effect."""
        self.jumps: dict[str, list[PendingJump]] = {}
        """The jumps of sequences that its own rows have caused, by the key of the counter, in ascending order."""
        self.idempotency_key = b""
        self.last_used_s = 0.0
        self.failed = False
        self.failure = ""
        """The reason why the server has rolled the transaction back, or "". After that, ROLLBACK TO is not possible."""
        self.on_abandon: Callable[[], None] | None = None
        self._closed = False

    @property
    def indexes(self) -> IndexUse:
        if self._indexes is None:  # most transactions never use an index
            from kvql_server.transaction.index_use import IndexUse

            self._indexes = IndexUse(self.reading)
        return self._indexes

    @property
    def has_built_indexes(self) -> bool:
        return self._indexes is not None and bool(self._indexes.built)

    @property
    def store_time(self) -> int:
        """Use this instead of ``time`` to decide about erasure (see ``system.clock``)."""
        return self.snapshots.store_time

    def use_store_time(self) -> None:
        """Also see the pairs that are hidden only because of a pause of the machine. Call this before any read."""
        self.snapshots.use_store_time()
        self.time = self.snapshots.time

    def refuse_in_preview(self, action: str) -> None:
        """Raise 25001 if this is a preview. Call this before an action that a rollback can't take back."""
        if self.is_preview:
            message = f"{action} cannot run in a preview, because it cannot be rolled back"
            raise errors.error(errors.ACTIVE_TRANSACTION, message)

    def newest(self) -> Transaction:
        """Return a transaction that reads the newest commits. The caller must close it."""
        return Transaction(self.snapshots.engine, self.user, tracked=False, read_only=True)

    def pinned(self, names: Names | None = None) -> Transaction:
        """Return a twin for one query, which keeps this snapshot and guards nothing. Do not close it. With its own
        ``names``, the twin can open namespaces without affecting this transaction."""
        self.snapshots.share().release()
        twin = copy(self)
        twin.names = copy(self.names) if names is None else names
        twin.snapshots = copy(self.snapshots)
        twin.guards = Guards(twin.names, twin.snapshots, is_tracked=False)
        twin.guards.reads_committed = self.guards.reads_committed
        twin.reading = Reading(twin.names, twin.snapshots, self.writes, twin.guards, self.user)
        twin.reading.expired = self.reading.expired
        twin._indexes = self.indexes.for_twin(twin.reading)
        return twin

    # ── its state ─────────────────────────────────────────────────────────────────────────────────────────────

    @property
    def revision(self) -> int:
        return self.snapshots.revision

    @property
    def snapshot(self) -> base.Snapshot:
        return self.snapshots.current

    @property
    def abilities(self) -> base.Abilities:
        return self.snapshots.engine.abilities

    @property
    def reads_committed(self) -> bool:
        return self.guards.reads_committed

    @property
    def read_only(self) -> bool:
        return self.writing.read_only

    @read_only.setter
    def read_only(self, value: bool) -> None:
        self.writing.read_only = value

    @property
    def statement_writes(self) -> StatementWrites | None:
        """The writes of the running statement, if its result counts them."""
        return self.writing.statement_writes

    @statement_writes.setter
    def statement_writes(self, value: StatementWrites | None) -> None:
        self.writing.statement_writes = value

    @property
    def has_checks(self) -> bool:
        return self.writing.has_checks

    @property
    def checks(self) -> Checks:
        return self.writing.checks

    @property
    def is_large(self) -> bool:
        """Whether the commit may take longer than a millisecond, so that other requests should run in between."""
        return self.writes.is_large or self.guards.are_many

    # ── where pairs are ───────────────────────────────────────────────────────────────────────────────────────

    def open(self, namespace: str, storage: str, reach: Reach | None, conversion: Conversion | None) -> None:
        """Record that the engine keeps the pairs of ``namespace`` under the name ``storage``, and which of them the
        user may read and write. ``reach`` is None if the user may write all keys. ``conversion`` is that of the
        namespace's record; all reads then return rows with the columns of this record."""
        self.names.open(namespace, storage, reach)
        self.snapshots.convert(storage, conversion)

    def storage(self, namespace: str) -> str:
        """Return the name under which the engine keeps the pairs of a namespace."""
        return self.names.storages.get(namespace, namespace)

    def name(self, storage: str) -> str:
        """Return the namespace whose pairs the engine keeps under the name ``storage``."""
        return self.names.name(storage)

    def reach(self, namespace: str) -> Reach | None:
        """Return which keys of the namespace the user may read and write; None if the user may write all keys."""
        return self.names.reach(namespace)

    def readable(self, namespace: str, start: str = "", end: str | None = None) -> Iterable[Range]:
        """Return the parts of a range of keys that the user may read."""
        return self.names.readable(namespace, start, end)

    def conversion(self, namespace: str) -> Conversion | None:
        return self.snapshots.conversion(self.storage(namespace))

    # ── reading ───────────────────────────────────────────────────────────────────────────────────────────────

    def get(self, namespace: str, key: str, decided: Decided | None = None) -> Coroutine[Any, Any, Entry | None]:
        """Return the value and metadata of a key as this transaction sees it, or None if the key does not exist."""
        return self.reading.get(namespace, key, decided)

    def get_many(
        self, namespace: str, keys: Sequence[str], decided: Decided | None = None
    ) -> Coroutine[Any, Any, list[Entry | None]]:
        """Return the values and metadata of keys, in their order; None for missing keys."""
        return self.reading.get_many(namespace, keys, decided)

    def scan(
        self, namespace: str, start: str = "", end: str | None = None, order: Order = "key"
    ) -> AsyncIterator[Page]:
        """Return the pairs with keys from ``start`` up to, but not including, ``end``, in pages. If another commit
        changes this range, the transaction cannot commit."""
        self.guards.add_range(namespace, start, end)
        return self.reading.look(namespace, start, end, order)

    def look(
        self,
        namespace: str,
        start: str = "",
        end: str | None = None,
        order: Order = "key",
        decided: Decided | None = None,
    ) -> AsyncIterator[Page]:
        """Do the same as ``scan``, but the transaction can still commit if the pairs change later."""
        return self.reading.look(namespace, start, end, order, decided)

    def count(self, namespace: str, pause: base.Pause = base.at_once) -> Coroutine[Any, Any, int]:
        """Return the number of pairs in the namespace, as this transaction sees it."""
        return self.reading.count(namespace, pause)

    def guard(self, namespace: str, start: str = "", end: str | None = None) -> None:
        """Let the commit fail if another commit changes a key from ``start`` up to, but not including, ``end``."""
        self.guards.add_range(namespace, start, end)

    def looking(self) -> AbstractContextManager[None]:
        """Read without conflicts: if a pair that is read inside this ``with`` block changes later, the transaction can
        still commit."""
        return self.guards.looking()

    def will_read(self, columns: Collection[str], notes: list[Notice] | None = None) -> None:
        """Say which columns of pairs the statement reads: see ``Snapshot.will_read``."""
        self.snapshots.current.will_read(columns, notes)

    def share(self) -> SharedSnapshot:
        """Return the snapshot for a result that outlives the transaction. The caller must call ``release`` on it."""
        return self.snapshots.share()

    def guards_partly(self, order: Order) -> bool:
        """Return whether a scan that may stop early should use ``partial_scans``."""
        is_serializable = self.is_block and self.guards.is_tracked and not self.guards.reads_committed
        return is_serializable and order in ("key", "reverse")

    def changed(self, namespace: str) -> int | None:
        """Return the revision of the last commit that changed the namespace. None means that it is not known, or that
        the transaction must read the pairs, because it has writes of its own or remembers what it reads."""
        if self.guards.is_tracked or self.is_block or self.writes:
            return None
        return self.snapshots.current.changed(namespace)

    # ── writing ───────────────────────────────────────────────────────────────────────────────────────────────

    def put(
        self,
        namespace: str,
        key: str,
        value: Any,
        expires_at: int | None,
        is_checked: bool = False,
        effect: int | None = UPDATED,
        facts: str = "",
    ) -> None:
        """Write a pair, as ``Writing.put`` does."""
        self.writing.put(namespace, key, value, expires_at, is_checked, effect, facts)

    def add_obstacle(self, storage: str, key: str, mode: int) -> None:
        """Record a row that was in the way of a new one. The executor locks it, or waits for its writer."""
        if self.statement_writes is not None:
            self.statement_writes.add_obstacle(storage, key, mode)

    def delete(self, namespace: str, key: str, effect: int | None = DELETED) -> None:
        self.writing.delete(namespace, key, effect)

    def clear(self, namespace: str) -> None:
        """Delete all pairs of the namespace, including those that this transaction has written."""
        self.writing.clear(namespace)

    async def check_unique(self, turn: base.Pause) -> None:
        """Raise error 23505 if a unique index forbids a write since the last call. The commit checks this again."""
        unchecked = self.writing.unchecked
        if not unchecked:
            return
        self.writing.unchecked = {}
        for storage, keys in unchecked.items():
            if (duplicate := await self.indexes.forbidden(storage, keys, turn)) is not None:
                raise duplicate_error(duplicate, self.names.reaches.get(storage))

    # ── its end ───────────────────────────────────────────────────────────────────────────────────────────────

    def new_commit(self, *, at_once: bool) -> Commit:
        """Return the object that gives the writes to the engine. Its methods need a permit from ``Pipeline.commit``.

        Set ``at_once`` only if no other request has run since the transaction began."""
        time = self.time if at_once else 0
        return Commit(self.snapshots, self.guards, self.writes, self.user, self.idempotency_key, time, self.close)

    async def commit_own_records(self) -> int | Conflict:
        """Commit a small transaction in which the server maintains its own records, such as logins and counters.

        No limit applies to it, so a user's writes must go through ``Pipeline.commit`` instead. Return the revision of
        the commit, or the conflict if another commit has changed what the transaction has read.
        """
        if not self.writes:
            return self.revision
        outcome = await self.new_commit(at_once=False).own_records()
        assert not isinstance(outcome, Duplicate)
        return outcome

    async def commit_apart(self, guard: Guard, write: Put) -> bool:
        """Commit a write at once, outside this transaction. Return False if its guard fails, or the disk is full."""
        snapshots = self.snapshots
        try:
            [outcome] = await snapshots.engine.commit_many([base.Transaction((guard,), (write,), self.user)])
        except base.StoreFull:
            return False
        if outcome == snapshots.current_at + 1:
            snapshots.current_at += 1
        return type(outcome) is int

    def abandon(self, why: str) -> None:
        """Roll back because the server wants to, not the user. Later statements fail with the message ``why``, until
        the user sends ROLLBACK."""
        self.failed = True
        self.failure = why
        self.writes.forget_all()
        self.close()
        if self.on_abandon is not None:
            self.on_abandon()

    def close(self) -> None:
        """End the transaction. Unless it was committed before, its writes are lost. Further calls do nothing."""
        if self._closed:
            return
        self._closed = True
        if self._indexes is not None:
            self._indexes.forget_built(0)
        self.snapshots.close()
        if self.writes.file is not None:
            remove_file(self.snapshots, self.writes)
