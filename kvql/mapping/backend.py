"""The connections and the current transaction behind a ``Store``.

A dict, its queues and its memoized functions all run their statements through one ``Backend``. It lends each operation
a connection from the pool, or the connection of the transaction that covers the caller (see ``blocks``).
``async_backend`` is the counterpart for asyncio.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, TypeVar, cast

from kvql import ast, errors
from kvql.client import open_blocks
from kvql.client.opening import access_of
from kvql.dbapi import Attempts, Connection
from kvql.hosts import greenlets
from kvql.hosts.signals import Shield
from kvql.mapping.blocks import CLOSED, Block, Held, TransactionBlock, outlived_error, undone_error
from kvql.mapping.cancellation import ANSWER_S
from kvql.parse_cache import GET_TEXT
from kvql.pool import ConnectionPool

if TYPE_CHECKING:
    from kvql.replica.local_reads import Replica
    from kvql.transport.local import KeyReader, LocalTransport
    from kvql.transport.login import Access
    from kvql.transport.wire import WireTransport

T = TypeVar("T")
_Lend = Callable[[Connection], AbstractContextManager[Connection]]
_UNANSWERED: Final = (errors.CANNOT_CONNECT, errors.CONNECTION_LOST, errors.OUTCOME_UNKNOWN, errors.LOGIN_FAILED)
_READING: Final = Block()
_CONNECT_S: Final = 10.0
_POOLED_READS: Final = 32
"""The number of reads through the pool after which a backend asks for a new ``KeyReader``."""


class Backend:
    def __init__(self, pool: ConnectionPool) -> None:
        self._pool = pool
        self.target: Final = pool._parsed
        self.is_remote: Final = self.target.remote
        self.guarded = pool._places
        """See ``open_blocks``."""
        self.replica: Replica | None = None
        """A replica that must catch up whenever a connection is returned, so that no later read is older."""
        self._key_reader: KeyReader | None = None
        self._pooled_reads = 0
        self._prepare_for_threads()

    def _prepare_for_threads(self) -> None:
        """Call this again if ``threading.local`` has changed: gevent has then replaced threads by greenlets."""
        self._local = threading.local
        self._held = greenlets.per_thread(Held)

    # ── the store ─────────────────────────────────────────────────────────────────────────────────────────────────

    @property
    def location(self) -> str:
        """The real path of the folder, or the address of the server."""
        return os.path.realpath(self._pool._target) if self.target.kind == "folder" else self.target.address

    @property
    def timeout_s(self) -> float:
        return self._pool._timeout

    @property
    def syncs_lazily(self) -> bool:
        """Whether the store is a folder that was opened with ``sync="interval"``."""
        return self.target.kind == "folder" and self._pool._options.get("sync") == "interval"

    def pool_for_copy(self) -> ConnectionPool:
        """Return the pool for a pickled copy of the dict."""
        return self._pool

    def access(self) -> Access:
        """Return the address and the login for a connection to the server that doesn't belong to the pool."""
        options = self._pool._options
        login = {name: options.get(name) for name in ("user", "password", "ca")}
        insecure = options.get("insecure", False)
        return access_of(self.target, **login, insecure=insecure, timeout=min(self.timeout_s, _CONNECT_S))

    # ── the caller's transaction ──────────────────────────────────────────────────────────────────────────────────

    @property
    def holds_connection(self) -> bool:
        """Whether this thread is inside a ``transaction`` or ``connection`` block, or inside another operation."""
        return bool(self._held.blocks)

    @property
    def is_in_block(self) -> bool:
        """Like ``holds_connection``, but also true in a block whose transaction another task has rolled back."""
        return bool(self._held.blocks or self._held.undone)

    @property
    def is_in_transaction(self) -> bool:
        if not self.holds_connection:
            return False
        return bool(self.run(lambda connection: connection.transaction_state != "none", writes=False))

    def transaction(self, *, read_only: bool = False, retries: int = 0) -> Attempts[Connection]:
        return self.transaction_for(nullcontext, read_only=read_only, retries=retries)

    def transaction_for(self, lend: _Lend, *, read_only: bool, retries: int) -> Attempts[Connection]:
        """Return a transaction whose block gets the connection that ``lend`` makes of ours."""
        return _Transaction(self, self._held, lend, read_only, retries)

    def check_write(self) -> None:
        """Refuse a write inside a block that wouldn't cover it."""
        if self._held.undone:
            self._held.choose(writes=False)  # the caller's own block may have failed, which is the better error
        open_blocks.check_write(self.guarded, self._held.blocks.values())

    def stay_independent(self) -> None:
        """Allow writes inside the blocks of other dicts and connections, as a cache needs to."""
        self.guarded = self._pool._marker

    # ── running statements ────────────────────────────────────────────────────────────────────────────────────────

    def run(self, work: Callable[..., T], *arguments: Any, writes: bool = True, catches_up: bool = True) -> T:
        """Return ``work(connection, *arguments)``, inside the caller's transaction if there is one.

        ``work`` must leave the settings of the connection as it found them. Pass ``catches_up=False`` if it doesn't
        concern the replica.
        """
        if writes and open_blocks.BLOCKS.get():
            self.check_write()
        held = self._held
        if (
            held.blocks
            or held.undone
            or held.is_reading
            or (catches_up and self.replica is not None)
            or self._local is not threading.local
        ):
            with self.connection(writes=writes) as connection:
                return work(connection, *arguments)
        result: T = self._pool._call(self._run_alone, (work, arguments, writes))
        return result

    def _run_alone(self, connection: Connection, call: tuple[Callable[..., T], tuple[Any, ...], bool]) -> T:
        """Run an operation outside all blocks. It starts no task, so it needs little of ``_borrow``."""
        work, arguments, writes = call
        blocks = self._held.blocks
        block = Block()
        blocks[block] = connection  # a finalizer that uses the store must not wait for this connection
        try:
            if writes:
                block.cover_task()
            return work(connection, *arguments)
        finally:
            block.is_open = False
            del blocks[block]

    def read_directly(self, key: str) -> Sequence[tuple[str, Any]] | None:
        """Return the rows of a GET from an embedded store without borrowing a connection, or None to use ``read``."""
        reader = self._key_reader
        if reader is None or type(key) is not str or not key.isascii() or self._pool._closed:
            return None
        held = self._held
        if held.blocks or held.undone or held.is_reading or self._local is not threading.local:
            return None
        try:
            held.is_reading = True
            return reader(key)
        finally:
            held.is_reading = False

    def read(self, work: Callable[[Connection, str], T], key: str) -> T:
        """Do the same as ``run(work, key, writes=False)``, with fewer steps for the most frequent operation."""
        held = self._held
        if (
            held.blocks
            or held.undone
            or held.is_reading
            or self.replica is not None
            or self._local is not threading.local
        ):
            return self.run(work, key, writes=False)
        result: T = self._pool._call(self._read_alone, (work, key))
        return result

    def _read_alone(self, connection: Connection, call: tuple[Callable[[Connection, str], T], str]) -> T:
        work, key = call
        blocks = self._held.blocks
        blocks[_READING] = connection
        try:
            self._pooled_reads += 1
            value = work(connection, key)
            if self._pooled_reads >= _POOLED_READS:
                self._renew_key_reader(connection)
            return value
        finally:
            del blocks[_READING]

    def _renew_key_reader(self, connection: Connection) -> None:
        self._pooled_reads = 0
        client = connection._client
        template = client._texts.templates.get(GET_TEXT)
        if self.target.kind == "folder" and client.is_local and template is not None:
            transport = cast("LocalTransport", client._transport)
            shield = Shield(lambda: None)  # a read is too short to be worth cancelling
            self._key_reader = transport.key_reader(client._lane.number, client.namespace, template, shield)

    def run_outside(self, work: Callable[[Connection, Any], T], argument: Any = None) -> T:
        """Return ``work(connection, argument)`` on a connection from the pool, outside the caller's transaction."""
        return self._pool._call(work, argument)

    def run_urgently(self, work: Callable[..., T], *arguments: Any) -> T:
        """Like ``run_outside``, but exceed the size of the pool instead of waiting for a connection."""
        with self._pool._lend(None, None, is_urgent=True) as connection:
            return work(connection, *arguments)

    # ── lending connections ───────────────────────────────────────────────────────────────────────────────────────

    def connection(
        self,
        block: Block | None = None,
        *,
        writes: bool = True,
        commits_last: bool = True,
        gives_up: Callable[[], bool] | None = None,
    ) -> AbstractContextManager[Connection]:
        """Lend the connection of the block that covers the caller, or else one from the pool.

        Pass ``block`` to begin a nested block. ``commits_last`` means that the caller reads nothing after a commit.
        With ``gives_up``, exceed the size of the pool, and wait for an absent server only until it returns True.
        """
        if self._local is not threading.local:
            self._prepare_for_threads()
        connection = None
        if self._held.blocks or self._held.undone:
            connection = self._held.choose(writes=writes)
        if connection is None:
            return self._borrow(block or Block(), commits_last, gives_up)
        return nullcontext(connection) if block is None else self._nest(block, connection)

    @contextmanager
    def _nest(self, block: Block, connection: Connection) -> Iterator[Connection]:
        blocks = self._held.blocks
        undone = self._held.undone
        connection._before_statement = self._held.make_way
        try:
            block.cover_task()  # first, or a signal handler would look like another task
            blocks[block] = connection
            yield connection
        finally:
            block.is_open = False
            blocks.pop(block, None)
            undone.discard(block)

    @contextmanager
    def _borrow(self, block: Block, commits_last: bool, gives_up: Callable[[], bool] | None) -> Iterator[Connection]:
        blocks = self._held.blocks
        beside = next(iter(blocks.values())) if blocks else None
        replica = self.replica
        before = 0 if replica is None else replica.revision
        committed: int | None = None
        # a direct read holds the store's lock, for which all the pool's connections may be waiting
        is_urgent = gives_up is not None or self._held.is_reading
        try:
            with self._pool._lend(None, beside, is_urgent=is_urgent, gives_up=gives_up) as connection:
                last_commit = connection._client._lane.last_commit
                earlier_count = last_commit.count
                try:
                    block.cover_task()
                    blocks[block] = connection
                    yield connection
                finally:
                    block.is_open = False
                    try:
                        if len(blocks) > 1:  # no nested block may keep a connection that the pool lends again
                            self._held.forget(block, connection)
                    finally:
                        if block in blocks:
                            del blocks[block]
                    committed = 0 if last_commit.count == earlier_count else last_commit.revision
        except Exception as e:
            # a part of the block may have been committed, and an error such as KeyError reveals something, too
            if replica is not None and committed is not None and getattr(e, "sqlstate", "") not in _UNANSWERED:
                replica.catch_up(before, 0, is_last=False)
            raise
        if replica is not None:
            replica.catch_up(before, committed or 0, is_last=commits_last)

    def waiting(self, connection: Connection) -> AbstractContextManager[None]:
        """Return a block for a statement with WAIT. Its connection doesn't count as used, and ``close`` cancels it."""
        return self._pool._waiting(connection)

    # ── closing ───────────────────────────────────────────────────────────────────────────────────────────────────

    @property
    def is_closed(self) -> bool:
        return self._pool._closed

    def check_open(self) -> None:
        self._pool._check_open()

    @property
    def has_idle_connections(self) -> bool:
        return bool(self._pool._idle)

    def close_idle_connections(self) -> None:
        """Make the pool open the folder again. A connection that is in use now stays open."""
        self._key_reader = None
        self._pool._close_idle()

    def close(self) -> None:
        self._key_reader = None
        self._pool._closed_texts = CLOSED
        self._pool.close()


def cancel_wait(connection: Connection) -> None:
    """Cancel the statement inside ``Backend.waiting``, even if it hasn't begun. Safe to call from signal handlers."""
    client = connection._client
    client.shield.cancels_all = True
    client.cancel()
    if not client.is_local:
        cast("WireTransport", client._transport).give_up_waits(ANSWER_S)


class _Transaction(Attempts[Connection]):
    """Keeps a connection for the task during each attempt."""

    def __init__(self, backend: Backend, held: Held, lend: _Lend, read_only: bool, retries: int) -> None:
        # no reference to ``self``: if a signal keeps ``__exit__`` from running, freeing this object ends the loan
        self._lent = lent = ExitStack()
        self._held = held
        self._lend = lend
        self._blocks = blocks = list[Block]()

        def begin(statement: ast.Begin) -> tuple[Connection, ast.Name | None]:
            block = TransactionBlock(read_only=read_only)
            blocks.append(block)
            connection = lent.enter_context(backend.connection(block, writes=not read_only))
            _, block.savepoint = connection._begin(statement)
            connection._guarded = backend.guarded
            return connection, block.savepoint

        super().__init__(begin, retries=retries, read_only=read_only)

    def _end(self, well: bool) -> None:
        block = self._blocks[-1]
        if block not in self._held.undone:
            self._held.undo_after(block)
            is_outlived = well and self._held.has_block_inside(block)
            super()._end(well and not is_outlived)
            if is_outlived:
                raise outlived_error()
            return
        self._savepoint = None  # no outer block repeats this one, so its own ``run`` must
        if well:
            raise undone_error()

    def _commit(self, connection: Connection) -> None:
        if len(self._held.blocks) > 1 and connection._client._lane.has_written:
            self._held.refuse_to_wait(connection)  # after this error, the pool rolls back
        super()._commit(connection)

    def _end_savepoint(self, connection: Connection, savepoint: ast.Name, well: bool) -> None:
        if self._blocks[-1].is_open:  # otherwise the pool may have lent the connection again
            super()._end_savepoint(connection, savepoint, well)
        elif well:
            raise outlived_error()

    def __enter__(self) -> Connection:
        try:
            connection = super().__enter__()
            try:
                return self._lent.enter_context(self._lend(connection))
            except BaseException:
                self._abandon()
                raise
        except BaseException as failure:
            self._lent.__exit__(type(failure), failure, failure.__traceback__)
            raise

    def __exit__(self, kind: type[BaseException] | None, e: BaseException | None, tb: TracebackType | None) -> None:
        try:
            super().__exit__(kind, e, tb)
        except BaseException as failure:
            # pass the error on to the pool, which would otherwise commit a transaction that is still open
            self._lent.__exit__(type(failure), failure, failure.__traceback__)
            raise
        self._lent.close()
