"""Run CREATE INDEX in an embedded store without blocking other threads and processes.

The index is built before the statement begins, with no lock and no transaction. The statement then runs as usual,
under the write lock. It repeats all its checks, and finds that the index only has to catch up with the last changes.

CREATE UNIQUE INDEX without CONCURRENTLY takes the same steps, but keeps the write lock, so others can only read.

The first statement of a transaction is also built ahead, because a DB-API connection begins one implicitly. Later in a
transaction, the statement itself builds the index, and other threads can only read.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, nullcontext, suppress
from functools import partial
from importlib import import_module
from typing import TYPE_CHECKING, Final

from kvql import errors
from kvql.hosts import signals
from kvql.support.stepping import step
from kvql_server.engines import admin_interface, base
from kvql_server.engines.index_builds import BuildRequest, IndexBuilder
from kvql_server.executor import on_demand
from kvql_server.statements.admin import indexes
from kvql_server.transaction import Transaction

if TYPE_CHECKING:
    from kvql_server.frontends.local.shared import Shared
    from kvql_server.request.context import Call

_COMMIT_MODULES: Final = (
    "kvql_server.executor.transactions.autocommit",
    "kvql_server.sql.history.statement_text.definitions",
    "kvql_server.sql.history.statement_text.writes",
    "kvql_server.transaction.index_use",
)
"""The statement loads these on demand, which would take longer than all the rest that it does while writers wait."""


class _SessionLocks:
    """Implements ``index_builds.Locks``."""

    def __init__(self, shared: Shared, call: Call, enter: Callable[[bool], object]) -> None:
        self._shared = shared
        self._call = call
        self._enter = enter

    def block_writers(self) -> None:
        self._take_write_lock()

    def _take_write_lock(self) -> None:
        self._call.work.begun_s = time.monotonic()  # each wait for the lock has its own time limit
        self._enter(True)

    def admit_writers(self) -> None:
        self._shared.release()

    def admit_threads(self, function: Callable[[], None]) -> None:
        self._shared.lock.pause(self._call.lane, function)

    def sleep(self, seconds: float) -> None:
        self._shared.release()
        self._shared.lock.pause(self._call.lane, partial(signals.sleep, seconds))
        self._call.work.check()
        self._take_write_lock()


class _ExclusiveLocks(_SessionLocks):
    """Keeps the write lock during the build."""

    def block_writers(self) -> None: ...

    def admit_writers(self) -> None: ...

    def admit_threads(self, function: Callable[[], None]) -> None:
        try:
            self._shared.turn.suspended_by = threading.get_ident()
            super().admit_threads(function)
        finally:
            self._shared.turn.suspended_by = 0


@contextmanager
def building_ahead(shared: Shared, call: Call, enter: Callable[[bool], None], *, waits: bool) -> Iterator[None]:
    """Build the index of a CREATE INDEX, and return the context in which to run that statement.

    ``enter`` takes the write lock. Its argument says whether it may block, which at first depends on ``waits``.
    """
    builder = admin_interface.index_builder(shared.engine)
    request = None if builder is None else step(_plan(call, builder))
    for module in _COMMIT_MODULES:
        import_module(module)
    enter(waits)
    if builder is None or request is None:
        yield
        return
    locks = _ExclusiveLocks if _blocks_writers(call) else _SessionLocks
    with builder.building_ahead(request, locks(shared, call, enter)):
        yield
    with suppress(errors.Error):  # the engine tries it again
        shared.erase()  # the index may have entries of rows that were purged during the build


@contextmanager
def building_first(shared: Shared, call: Call, lock: Callable[[bool], object], *, waits: bool) -> Iterator[None]:
    """Do the same as ``building_ahead`` for the first statement of a transaction.

    ``lock`` takes the write lock, but not the transaction's write turn, which would block writers until COMMIT.
    """
    builder = admin_interface.index_builder(shared.engine)
    request = None if builder is None or _blocks_writers(call) else step(_plan(call, builder))
    if builder is None or request is None:
        yield
        return
    for module in _COMMIT_MODULES:
        import_module(module)
    block = call.lane.open_block
    with ExitStack() as stack:
        try:
            lock(waits)
            stack.enter_context(builder.building_ahead(request, _SessionLocks(shared, call, lock)))
            # The transaction hasn't read anything, so it can start from the commits that were made during the build.
            block.should_move = True
            step(block.refresh(call.work))
        except (base.EngineError, errors.Error):
            block.transaction.failed = True
            raise
        yield


def _blocks_writers(call: Call) -> bool:
    command = call.request.create_index
    return command.unique and not command.concurrently


def admitting_readers(shared: Shared, call: Call, enter: Callable[[bool], None]) -> AbstractContextManager[None]:
    """Return the context in which to run a CREATE INDEX inside a transaction."""
    builder = admin_interface.index_builder(shared.engine)
    if builder is None:
        return nullcontext()
    return builder.admitting_threads(call.work, _ExclusiveLocks(shared, call, enter))


async def _plan(call: Call, builder: IndexBuilder) -> BuildRequest | None:
    """Return what to build. Return None if the index is small or exists, or if the statement is going to fail."""
    transaction = Transaction(call.engine, call.principal.name, tracked=False, read_only=True)
    with closing(transaction), suppress(errors.Error):
        if call.request.resolves or call.lane.path.is_active or on_demand.feature_detection.names_an_enum(call.request):
            await on_demand.resolving.resolve(transaction, call)
        request = await indexes.build_request(transaction, call)
        if request is not None and builder.is_large(request.namespace):
            return request
    return None
