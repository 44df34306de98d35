"""The life of a statement, inside and outside BEGIN … COMMIT.

``attempt`` has the steps, and ``run`` repeats them. The names in the request are resolved before, and only once,
because one request can have many commits. A ``Scope`` carries out the steps that depend on the transaction:

    scope                              for                     begin               lock    commit
    Reading                            a read outside BEGIN    a snapshot          no      no
    autocommit.Autocommit              a write outside BEGIN   a new transaction   yes     yes
    autocommit.DryRun                  DRY RUN outside BEGIN   a new transaction   no      no
    locking_and_retry.Attempts         a write inside BEGIN    the open one        yes     left to COMMIT
    in_explicit_transaction.Unlocked   the rest inside BEGIN   the open one        no      left to COMMIT

SELECT … FOR UPDATE counts as a write here.
"""

from __future__ import annotations

from collections.abc import Awaitable
from typing import TYPE_CHECKING, Final

from kvql.changes import summed
from kvql.errors import Error
from kvql.result import Result
from kvql_server.executor import on_demand
from kvql_server.request.context import Call, Statement
from kvql_server.request.errors import Restart
from kvql_server.request.pages import Pages
from kvql_server.transaction import Transaction

if TYPE_CHECKING:
    from kvql_server.request.idempotency import Remembered

_LOADING_S: Final = 0.01


class Repeat(Exception):
    """Raised by a scope if the statement must be undone and run again. ``retry_policy`` lists the causes."""


async def attempt(scope: Scope) -> Result:
    """Take a statement through its life once: begin, run, check and count, lock, commit."""
    transaction = await scope.begin()
    if scope.key is not None and (known := await scope.key.outcome(transaction)) is not None:
        return known  # the client has sent this write before
    unsent = None
    try:
        try:
            result = await scope.run()
            unsent = result.rows
            if scope.is_checked:
                await finish_write(transaction, scope.call, result, checks_unique=transaction.is_block)
        except Error as e:
            if (recovered := await scope.recover(e)) is None:
                raise
            return recovered
        if transaction.names.with_collections and result.columns:
            on_demand.collection_summaries.show(scope.call, result, transaction.names.with_collections)
        if transaction.names.secrets:
            on_demand.secrets.censor_result(transaction, scope.call, result)
        await scope.lock()
        await scope.commit(result)
        unsent = None
        return result
    except Error as e:
        if transaction.names.secrets:
            on_demand.secrets.censor_error(transaction, scope.call, e)
        raise
    finally:
        if type(unsent) is Pages:  # they hold the snapshot
            unsent.close()


async def run(scope: Scope) -> Result:
    """Make attempts until the statement succeeds or fails."""
    try:
        while True:
            try:
                scope.call.work.is_interruptible = True
                return await attempt(scope)
            except Repeat:
                pass
            except Restart:
                await scope.restart()
            except Error:
                await scope.fail()
                raise
            await scope.undo()
    finally:
        scope.call.work.is_interruptible = False
        scope.end()


async def finish_write(transaction: Transaction, call: Call, result: Result, *, checks_unique: bool) -> None:
    """Check the constraints on the writes of a statement, and count them. Limits belong in ``Pipeline.commit``.

    This runs in each attempt, before the locks and the commit, and for DRY RUN. So a step may write, but must have no
    effect outside the transaction. It may find no writes, because reads inside BEGIN also get here. Statements that
    share a request and a transaction, as in MULTI, get here once.

    The gate calls this for every write in a server's transaction. The other fast paths do not get here, so each must
    decline a namespace that needs a new step, in the place where it looks at constraints today:

    - Runs decline it in ``statements.write.put_autocommit``, by raising ``Constrained``.
    - The fast path declines it in ``FastPath._write``, and for Redis in ``ShortCommands._open``.
    - In an embedded transaction, ``InTransaction.write_alone`` calls this only for writes that may break a constraint.

    For collections, they decline only a write that meets a head: see ``collections.orphaned_member_cleanup``.
    """
    if transaction.has_checks:
        await on_demand.constraints.finish(transaction, call)
    if transaction.writing.head_watches:
        await on_demand.orphaned_member_cleanup.finish(transaction, call.work)
    if transaction.jumps and not transaction.is_block:  # inside BEGIN, this is left to COMMIT
        await on_demand.sequences.settle_jumps(transaction, call)
    if checks_unique:  # not needed if the commit follows at once, because it checks the unique indexes, too
        await transaction.check_unique(call.work.turn)
    if writes := transaction.statement_writes:
        result.notices += writes.notices
        changes = await on_demand.change_counts.changes_of(transaction, call)
        # with BATCHES, the result has the changes of the earlier commits
        result.changes = changes if transaction.is_block else summed(result.changes, changes)
    if not result.of_tables:
        result.of_tables = await on_demand.change_counts.are_tables(transaction, call, result.changes)


async def check_rights(transaction: Transaction, call: Call, result: Result) -> None:
    """Raise an error if the user has lost a right that a long statement has used. A commit needs no such check, because
    its guards fail. If the rows are computed while the client reads them, ``Pages.check`` does this check."""
    if call.work.on_result is not None:
        await call.work.on_result(transaction)
    if call.work.is_old and not isinstance(result.rows, Pages):
        await call.access.check_again(transaction, call.principal, call.work.turn)


class Scope:
    """The steps of one statement that depend on its transaction. A subclass overrides those that it needs.

    ``recover``, ``lock`` and ``commit`` may raise ``Repeat``.
    """

    transaction: Transaction
    """The transaction of the running attempt."""
    is_checked = True
    """Whether ``finish_write`` follows the statement."""
    key: Remembered | None = None
    """The idempotency key under which the commit stores the result."""

    def __init__(self, call: Call, statement: Statement) -> None:
        self.call = call
        self.statement = statement

    async def begin(self) -> Transaction:
        """Begin an attempt, and return its transaction."""
        return self.transaction

    def run(self) -> Awaitable[Result]:
        return self.statement(self.transaction, self.call)

    async def recover(self, error: Error) -> Result | None:
        """Find out whether another transaction has caused an error. Return None if the error stands."""
        return None

    async def lock(self) -> None:
        """Lock the rows that the attempt has written or asked for. This may wait for other transactions."""

    async def commit(self, result: Result) -> None:
        """Make the attempt final, and complete its result."""

    async def restart(self) -> None:
        """Handle ``Restart``, with which a wait for a lock has ended the attempt. ``undo`` follows."""
        raise AssertionError("a statement without locks cannot restart")

    async def undo(self) -> None:
        """Discard the attempt before the next one."""

    async def fail(self) -> None:
        """Discard the attempt after an error."""

    def end(self) -> None:
        """Release all that the statement holds, however it has ended."""


def _is_for_copy(call: Call) -> bool:
    """Return whether an export reads pairs as they are, and selects them only by key, so that it needs no ``now()``."""
    if call.request.HasField("list"):
        return True
    return call.work.page_limit_s > 0 and all(name == "key" for name in call.request.select.where.names)


class Reading(Scope):
    """A read outside BEGIN … COMMIT. It has only a snapshot, so it never conflicts, and never waits for a lock."""

    is_checked = False
    _revision: int | None = None
    """While the snapshot is open: the newest commit that the result or the error shows."""
    _has_renewed_snapshot = False

    async def begin(self) -> Transaction:
        self.transaction = Transaction(self.call.engine, self.call.principal.name, tracked=False, read_only=True)
        if self.call.request.export and _is_for_copy(self.call):
            self.transaction.use_store_time()
        self._revision = self.transaction.revision
        return self.transaction

    async def commit(self, result: Result) -> None:
        call = self.call
        if not call.principal.local:
            await check_rights(self.transaction, call, result)
        result.revision = self._revision = result.revision or self._revision or 0
        if self.transaction.reading.missed_columns and call.work.scheduler is not None and type(result.rows) is Pages:
            # to wait for the columns takes a tenth of a second, and to read all pairs may take many
            self.end()
            result.rows.close()
            await call.work.scheduler.rest(_LOADING_S)
            call.work.check()
            raise Repeat
        may_renew = call.work.scheduler is None and not self._has_renewed_snapshot
        if may_renew and self.transaction.reading.predates_columns and type(result.rows) is Pages:
            # Another thread wrote to an embedded store while this query was being planned. No rows have been
            # returned yet, and a new snapshot can use the columns instead of reading every pair.
            self._has_renewed_snapshot = True
            self.end()
            result.rows.close()
            raise Repeat

    def end(self) -> None:
        if self._revision is not None:
            self.call.work.saw(self._revision)
            self._revision = None
            self.transaction.close()
