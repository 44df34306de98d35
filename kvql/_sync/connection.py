# Made by tools/make_sync.py from kvql/_async/connection.py. Never edit: run `make sync`.
"""Connections: execute statements, and begin and end transactions."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from types import TracebackType
from typing import TYPE_CHECKING, Any, ClassVar, Final, NoReturn, cast

from kvql import ast, errors
from kvql._sync.cursor import Cursor, warn
from kvql._sync.transaction import Attempts
from kvql._sync.watch import Watch
from kvql.changes import Changes, of_table, summed
from kvql.client.lane import TransactionState, is_write
from kvql.client.open_blocks import BLOCKS, OpenBlock, Places, check_write
from kvql.client.rows import Rows
from kvql.client.sync import Client
from kvql.compiler import Given
from kvql.errors import (
    DatabaseError,
    DataError,
    Error,
    IntegrityError,
    InterfaceError,
    InternalError,
    KeyNotFound,
    NotSupportedError,
    OperationalError,
    ProgrammingError,
    Warning,
)
from kvql.parse_cache import GET, GET_TEXT
from kvql.result import Result
from kvql.values import Json

if TYPE_CHECKING:
    from kvql.client.result_matching import Tally
    from kvql.scripts.programs import Script


class Connection:
    """A connection to a store (PEP 249).

    At the end of a ``with`` block, the connection commits and closes. If the block raises an exception, it rolls back
    instead. If you forget to close a connection, Python closes it for you and emits a ``ResourceWarning``.

    Use a connection from one thread at a time. Assigning to a misspelled setting, such as ``auto_commit``, raises
    ``AttributeError``.
    """

    Warning: ClassVar = Warning
    Error: ClassVar = Error
    InterfaceError: ClassVar = InterfaceError
    DatabaseError: ClassVar = DatabaseError
    DataError: ClassVar = DataError
    OperationalError: ClassVar = OperationalError
    IntegrityError: ClassVar = IntegrityError
    InternalError: ClassVar = InternalError
    ProgrammingError: ClassVar = ProgrammingError
    NotSupportedError: ClassVar = NotSupportedError
    KeyNotFound: ClassVar = KeyNotFound

    row_factory: Callable[[Any, Any], Any] | None = None
    """How new cursors build rows: ``sqlite3.Row``, a function of ``(cursor, tuple)``, or None for tuples."""
    _isolation_level: str | None = ""
    _was_autocommit = False
    """The value of ``autocommit`` before ``isolation_level`` became None."""
    _is_in_block = False
    """Whether a block has begun the open transaction, so that it decides the fate of the blocks inside it."""
    _before_statement: Callable[[Any], None] | None = None
    """Set by a dict whose tasks share this connection."""
    _is_managed = False
    """Whether a ``with`` block around the connection, or that of a pool, will end the open transaction."""
    _implicit_begins = 0
    _places: Places = frozenset()
    _guarded: Places = frozenset()
    """See ``open_blocks`` for these two."""
    _exclusive_block: OpenBlock | None = None
    """The innermost open block, if the writes of other tasks and threads must stay out of it."""
    _is_blocking: ClassVar[bool] = True
    _has_met_generator = False
    """Whether a generator that the program iterates over has entered a block, so that writes need a check."""
    _undoings: list[Callable[[], None]] | None = None
    """Inside a block of ``transaction``: the functions that it calls if it rolls back."""

    def __init__(self, client: Client, *, autocommit: bool = False) -> None:
        self._client = client
        self._autocommit = autocommit
        self._first_claims = client.claims
        self._absent: dict[str, str] = {}
        self._absent_in_transaction: dict[str, str] = {}
        """See ``absent_namespaces`` for these two."""
        self._savepoints = 0
        """Number of savepoints that the method ``transaction`` has set. It makes the name of each savepoint unique."""

    @property
    def autocommit(self) -> bool:
        """Whether each statement is committed separately. If false, the first statement starts a transaction."""
        return self._autocommit

    @autocommit.setter
    def autocommit(self, value: bool) -> None:
        if self.transaction_state != "none":
            raise errors.error(
                errors.ACTIVE_TRANSACTION,
                "cannot change autocommit inside a transaction",
                hint="commit or roll back first",
            )
        self._autocommit = value
        if self._isolation_level is None:
            self._isolation_level = ""

    @property
    def isolation_level(self) -> str | None:
        """A setting for compatibility with ``sqlite3``.

        Setting it to None commits the open transaction and turns ``autocommit`` on. Setting it to a string, such as
        ``""`` or ``"DEFERRED"``, restores the previous value of ``autocommit``.
        """
        return self._isolation_level

    @isolation_level.setter
    def isolation_level(self, level: str | None) -> None:
        from kvql.client import settings

        if level is None:
            if self._isolation_level is not None:
                self._was_autocommit = self._autocommit
                self._start_autocommit()
        elif not isinstance(level, str) or level.upper() not in settings.SQLITE_LEVELS:
            raise ValueError(f"invalid isolation_level {level!r}; pass isolation= or autocommit= to connect()")
        elif self._isolation_level is None:
            self._autocommit = self._was_autocommit
        self._isolation_level = level and level.upper()

    def _start_autocommit(self) -> None:
        if not (self._autocommit or self._is_in_block):
            self.commit()
        self._autocommit = True

    def _reset(self, *, autocommit: bool, isolation_level: str | None) -> None:
        """Undo the settings of the last user of a pooled connection. No transaction may be open."""
        vars(self).update(
            _autocommit=autocommit, _isolation_level="", _is_in_block=False, _exclusive_block=None, row_factory=None
        )
        if self._guarded:
            self._guarded = frozenset()
        self._client.claims = self._first_claims
        if isolation_level != "":
            self.isolation_level = isolation_level

    def _set_attribute(self, name: str, value: Any) -> None:
        if name[:1] != "_" and not hasattr(self, name):
            from kvql.client import settings

            settings.check_attribute(name, value)
        object.__setattr__(self, name, value)

    if not TYPE_CHECKING:  # a type checker would accept every name
        __setattr__ = _set_attribute

    @property
    def closed(self) -> bool:
        """Whether the connection has been closed."""
        return self._client.closed

    @property
    def user(self) -> str:
        """The name of the user that this connection runs statements as."""
        return self._client.user

    @property
    def server_version(self) -> str:
        """The server's version, such as ``0.1.0``. In embedded mode, this is the version of this package."""
        return self._client.server_version

    @property
    def namespace(self) -> str:
        """The current namespace, or an empty string if there is none."""
        return self._client.namespace

    @property
    def transaction_state(self) -> TransactionState:
        """The transaction's state: ``none``, ``open`` or ``failed``. A failed transaction can only be rolled back."""
        return self._client.transaction_state

    @property
    def last_revision(self) -> int | None:
        """The revision of this connection's most recent commit, for use with ``RESTORE REVISION``.

        It is None until the first commit, and reads don't change it. If the latest write changed nothing, or is
        still waiting for ``commit()`` without a BEGIN or a block, this raises an error (55000), so that you can't undo
        an earlier commit by mistake.

        Tasks that share a connection also share this value. For a single statement, prefer ``Cursor.revision``.
        """
        lane = self._client._lane
        if lane.has_written and lane.is_implicit and lane.transaction != "none" and not self._is_in_block:
            message = "the latest write has no revision, because it has not been committed"
            raise errors.error(errors.NOT_READY, message, hint="call commit() first, or undo it with rollback()")
        if lane.last_commit.unchanged_at == lane.last_commit.revision:
            message = "the latest write has no revision, because it changed nothing"
            raise errors.error(errors.NOT_READY, message, hint="use cursor.revision, which is None after such a write")
        return lane.last_commit.revision or None

    def set_origin(self, *, application_name: str | None = None, comment: str | None = None) -> None:
        """Set the application name and comment that the history records for future commits.

        The change also applies to the open transaction. Pass None to leave a value unchanged, or ``""`` to clear it. A
        statement's own COMMENT clause takes precedence over ``comment``. On a connection that several tasks share, call
        this method on a transaction so that the other tasks aren't affected.
        """
        self._check_open()
        self._client.claims = self._client.claims.changed(application_name, comment)

    # ── statements ────────────────────────────────────────────────────────────────────────────────────────────────

    def cursor(self) -> Cursor:
        """Return a new cursor, which shares this connection's transaction."""
        self._check_open()
        return Cursor(self)

    def execute(
        self,
        statement: str | ast.Statement | Sequence[ast.Statement],
        parameters: Given = None,
        *,
        timeout: float | None = None,
        idempotency_key: bytes | str | None = None,
    ) -> Cursor:
        """Execute a statement and return a new cursor with its result.

        ``parameters`` is a list for ``?`` placeholders, or a dict for ``:name`` placeholders. A dict may contain unused
        names. If the statement takes longer than ``timeout`` seconds, it is cancelled (57014). Writes with the same
        ``idempotency_key`` are executed only once, so you can safely retry one whose response was lost.
        """
        cursor = Cursor(self)
        try:
            if type(statement) is not str:
                statement = self._client.accept(statement)
            cursor.take(self._run(statement, parameters, timeout, idempotency_key), statement)
        except Error as e:
            raise e.without_frames()
        return cursor

    def get(self, key: str, default: Any = None, *, timeout: float | None = None) -> Any:
        """Return the value of ``key`` in the current namespace, or ``default`` if the key doesn't exist.

        By contrast, the GET statement raises ``KeyNotFound`` for a missing key, which aborts the transaction.

        If the namespace doesn't exist, this method returns ``default``, except inside an open transaction, where it
        raises an error (3F000).
        """
        client = self._client
        open_already = client._lane.transaction != "none"
        if timeout is None and type(key) is str and (open_already or self._autocommit) and client.is_ready:
            done = client.repeat(_FIND if open_already else GET_TEXT, (key,))
            if done is not None:
                value = cast("list[Any]", done.rows)[0][-1] if done.rows else default
                return value.to_python() if type(value) is Json and done.rows else value
        statement: str | ast.Statement = GET
        if open_already or not self._autocommit:
            self._client.check(GET, [key], None)
            # use SELECT: if the key is missing, GET would fail, and the error would abort the open transaction
            statement = _FIND
        try:
            result = self._run(statement, [key], timeout)
            rows = result.rows
            if isinstance(rows, Rows):  # a large value
                stream, rows = rows, []
                while more := stream.more():
                    rows += more
        except KeyNotFound:
            return default
        except ProgrammingError as e:
            if e.sqlstate != errors.NO_SUCH_NAMESPACE or open_already:
                raise
            self._roll_back_open()
            # Error 3F000 means that the namespace does not exist, or that the user may not read it. To find out, try a
            # DRY RUN, which changes nothing: without the right to read, it fails with 42501.
            self.execute(_TRY, [key], timeout=timeout)
            return default
        warn(result.notices)
        for row in rows:
            return row[-1].to_python() if type(row[-1]) is Json else row[-1]
        return default

    def executemany(
        self, statement: str | ast.Statement, rows: Iterable[Given], *, timeout: float | None = None
    ) -> Cursor:
        """Execute a write once for each set of parameters, and return a new cursor. See ``Cursor.executemany``."""
        cursor = Cursor(self).executemany(statement, rows, timeout=timeout)
        return cursor

    def executescript(
        self, script: Script, parameters: Mapping[str, Any] | None = None, *, timeout: float | None = None
    ) -> Cursor:
        """Execute a script, and return a new cursor with its last result. See ``Cursor.executescript``."""
        return self.cursor().executescript(script, parameters, timeout=timeout)

    def _for_script(self) -> AbstractContextManager[Connection]:
        """Return a ``with`` block with the connection on which a script runs."""
        return nullcontext(self)

    def _run(
        self, statement: str | ast.Statement, parameters: Given, timeout: float | None, key: bytes | str | None = None
    ) -> Result:
        client = self._client
        if self._before_statement is not None:
            self._before_statement(self)
        is_stranger = self._exclusive_block is not None and self._exclusive_block not in BLOCKS.get()
        if is_stranger or ((self._guarded or self._has_met_generator) and BLOCKS.get()):
            self._check_covered(statement)
        if self._absent or self._absent_in_transaction:
            self._create_absent(statement)
        if self._autocommit or client.transaction_state != "none":
            return client.run(statement, parameters, timeout, key=key)
        self._check_open()
        parsed, source = client.read(statement)
        if not isinstance(parsed, _BEGIN_NONE):
            # check the statement before BEGIN is sent, so that an invalid statement opens no transaction
            client.check(parsed, parameters, source)
            self._kvql_ensure_begun(_BEGIN, timeout)
        return client.run(parsed, parameters, timeout, source, key)

    def _create_absent(self, statement: str | ast.Statement | None = None) -> None:
        from kvql._sync import absent_namespaces  # most programs never need it

        absent_namespaces.before(self, statement)

    def _check_covered(self, statement: str | ast.Statement | None = None) -> None:
        """Refuse a write that doesn't belong in an open block. Without ``statement``, the caller is about to write."""
        try:
            self._check_own_block()
        except Error:
            parsed = None if statement is None else self._client.read(statement)[0]
            if parsed is None or is_write(parsed) or isinstance(parsed, SESSION):  # a COMMIT would split the block
                raise
        try:
            check_write(self._guarded, [self])
        except Error:
            if statement is None or is_write(self._client.read(statement)[0]):
                raise

    def _note_block(self, block: OpenBlock) -> None:
        """Prepare the checks for a new block. A dict's connection is guarded, and the dict keeps its tasks apart."""
        self._has_met_generator |= block.generator is not None
        if self._is_blocking and not (self._guarded or block.is_lent):
            self._exclusive_block = block

    def _check_own_block(self) -> None:
        """Raise 25001 if the open block belongs to another task or thread."""
        block = self._exclusive_block
        if block and block.connection and block not in BLOCKS.get() and self.transaction_state != "none":
            self._check_open()  # in a forked child, the fork is the real cause
            raise errors.error(
                errors.ACTIVE_TRANSACTION,
                "this connection is inside a transaction() block of another task or thread",
                hint="give each task or thread its own connection, for example from a ConnectionPool, or use kvql.aio",
            )

    def _kvql_ensure_begun(self, begin: ast.Begin, timeout: float | None = None, *, is_block: bool = False) -> bool:
        """Begin a transaction unless one is open, and return whether this call has begun it.

        A signal handler may begin a transaction just before the BEGIN, or commit this one just after it.
        """
        has_begun = False
        while self._client.transaction_state == "none":
            with self._client.shielded():
                if has_begun := self._client.transaction_state == "none":
                    self._client.run(begin, None, timeout)
                    if is_block:
                        self._is_in_block = True
                    else:
                        self._client._lane.is_implicit = True
                        self._implicit_begins += 1
        return has_begun

    @property
    def _has_only_read(self) -> bool:
        """Whether a transaction is open only because a read began it, so that a block or a script may take it over."""
        lane = self._client._lane
        is_owned = self._is_in_block or self._is_managed or not lane.is_implicit
        return lane.transaction == "open" and not (is_owned or lane.has_written or lane.has_locks or lane.has_savepoint)

    def _run_rows(self, statement: str | ast.Statement, rows: Iterable[Given], timeout: float | None) -> Tally:
        self._check_covered(statement)
        lane = self._client._lane
        earlier = lane.committed
        tally = self._write_rows(statement, rows, timeout)
        tally.revision = lane.end_bulk_write(earlier)
        return tally

    def _write_rows(self, statement: str | ast.Statement, rows: Iterable[Given], timeout: float | None) -> Tally:
        from kvql.client.frames import parameter_sets
        from kvql.client.result_matching import Tally
        from kvql.compiler import bulk, inserts

        self._check_open()
        if self._before_statement is not None:
            self._before_statement(self)
        client = self._client
        parsed, source = client.read(statement)
        if isinstance(parsed, _NOT_MANY):
            raise errors.error(
                errors.NOT_SUPPORTED,
                "executemany only accepts statements that write",
                hint="call execute for each set of parameters",
                span=parsed.span,
                source=source,
            )
        rows = parameter_sets(parsed, rows)
        if self._absent or self._absent_in_transaction:
            self._create_absent(parsed)
        if not self._autocommit:
            self._kvql_ensure_begun(_BEGIN, timeout)
        carry_on = client.transaction_state == "none"
        if carry_on or bulk.merges(parsed) or not (client.is_local or inserts.merges(parsed)):
            return client.run_rows(parsed, rows, carry_on=carry_on, timeout=timeout, source=source)
        tally, first = Tally(), 0
        if not inserts.merges(parsed):
            self._run_each(parsed, rows, timeout, source, tally, 0)
            return tally
        for chunk in inserts.chunks(parsed, rows):
            merged = inserts.merged(parsed, chunk)
            if merged is None or not self._run_merged(merged, timeout, tally):
                self._run_each(parsed, chunk, timeout, source, tally, first)
            if tally.error is not None:
                break
            first += len(chunk)
        return tally

    def _run_merged(self, statement: ast.Statement, timeout: float | None, tally: Tally) -> bool:
        """Insert many rows at once. If one is refused, insert none and return False, so that it can be searched."""
        client, is_done = self._client, True
        client.run("SAVEPOINT kvql_many", None, timeout)
        try:
            result = client.run(statement, None, timeout)
            tally.row_count += result.row_count
            tally.notices += result.notices
            tally.changes = summed(tally.changes, result.changes)
        except (errors.DataError, errors.IntegrityError, errors.ProgrammingError):
            client.run("ROLLBACK TO kvql_many", None, timeout)
            is_done = False
        client.run("RELEASE kvql_many", None, timeout)
        return is_done

    def _run_each(
        self,
        statement: ast.Statement,
        rows: Iterable[Given],
        timeout: float | None,
        source: str | None,
        tally: Tally,
        first: int,
    ) -> None:
        """Execute a statement for each row until one fails. ``first`` is the number of rows before them."""
        if not self._client.is_local:
            part = self._client.run_rows(statement, rows, carry_on=False, timeout=timeout, source=source)
            tally.row_count += part.row_count
            tally.notices += part.notices
            tally.changes = summed(tally.changes, part.changes)
            if part.error is not None:
                tally.blame(part.error, first + (part.error.statement or 0))
            return
        repeats: dict[Changes, int] = {}
        for index, row in enumerate(rows, first):  # without a network, it is faster to prepare than to pipeline
            try:
                result = self._client.run(statement, row, timeout, source)
            except Error as e:
                tally.blame(e, index)
                break
            tally.row_count += max(0, result.row_count)
            tally.notices += result.notices
            repeats[result.changes] = repeats.get(result.changes, 0) + 1
        for changes, times in repeats.items():
            for one in changes:
                tally.changes = summed(tally.changes, of_table(one.table, *[times * count for count in one[1:]]))

    def watch(
        self,
        statement: str | ast.Statement = "WATCH",
        parameters: Given = None,
        *,
        prefix: str = "",
        timeout: float | None = None,
        after: str | None = None,
        progress: bool | float = False,
        end_on_grant: bool = False,
    ) -> Watch:
        """Return an iterator over the changes to a namespace, which must already exist.

        ``statement`` is either a WATCH statement, or ``SELECT * FROM ns WHERE …`` to watch the matching pairs. It
        defaults to the current namespace. With ``prefix``, you only get the events for keys that start with it.
        Iteration stops if no event arrives within ``timeout`` seconds. To resume an earlier watch, pass its
        ``position`` as ``after``. You can't resume if the history since then has expired, or if the store has been
        restored from a backup (72000).

        To apply only whole commits, pass ``progress=True``. The watch then also yields the COMMIT and PROGRESS events
        described under ``Event``. PROGRESS arrives about once a second, even if nothing changes, and resets the timeout
        like any other event. For a different interval, pass a number of seconds between 0.1 and 10.

        A watch raises an error (72000) if you lose the privilege to read some of the keys. If you keep your own copy of
        the pairs, pass ``end_on_grant=True`` to get the same error when you gain access to more keys. You can then
        start again using WITH INITIAL.
        """
        statement = self._client.watching_prefix(statement, prefix)
        events = self._client.watch(statement, parameters, after, progress=progress, end_on_grant=end_on_grant)
        return Watch(events, timeout).open()

    # ── transactions ──────────────────────────────────────────────────────────────────────────────────────────────

    def commit(self, *, timeout: float | None = None, idempotency_key: bytes | str | None = None) -> None:
        """Commit the open transaction, if there is one.

        Pass an ``idempotency_key`` to make the commit safe to retry. If a transaction has already committed with that
        key, the new writes are discarded and you get the original result.

        With no transaction open, a commit with a key succeeds only if that key has already committed. If it raises an
        error instead (25P01), run the transaction again with a new key.
        """
        self._check_open()
        if self.transaction_state != "none" or idempotency_key is not None:
            self._run(_COMMIT, None, timeout, idempotency_key)

    def rollback(self, *, timeout: float | None = None) -> None:
        """Roll back the open transaction, if there is one."""
        self._check_open()
        if self.transaction_state == "none" and self._isolation_level is None:
            from kvql.support.warning import emit

            emit(errors.TransactionWarning(_NOTHING_TO_UNDO))
        self._roll_back_open(timeout)

    def _roll_back_open(self, timeout: float | None = None) -> None:
        if self.transaction_state != "none":
            self._run(_ROLLBACK, None, timeout)

    def transaction(self, *, read_only: bool = False, retries: int = 0) -> Attempts[Connection]:
        """Return a context manager that commits at the end of the block, or rolls back if the block raises.

        If a statement fails and you catch the error inside the block, the transaction is still aborted, and the end of
        the block raises an error (25P02). Errors that the client detects, such as syntax errors, don't abort it.

        The block becomes a savepoint if it is nested in a real transaction: one that has written or locked rows, or
        that belongs to a BEGIN, an outer block, a ``with connect()`` or a ``pool.connection()``. Its writes are then
        committed with that transaction. A savepoint can't be ``read_only`` (25001), and isn't retried on its own. If
        the open transaction has only read, the block takes it over and commits it.

        To retry after a conflict (40001) or a lost connection (08006), put the work in a function, and call
        ``transaction(retries=5).run(function)``. The function gets the connection, and ``run`` returns its result.
        There is a pause of up to half a second between attempts.

        A ``with`` block runs only once, and raises an error after a conflict. In embedded mode, ``retries`` makes it
        wait up to 20 seconds for the write lock first, which avoids conflicts.

        Inside the block, a write through a dict on the same store raises an error (25001), unless the connection was
        borrowed from that dict. Caches aren't affected. You get the same error for a write, a commit or a rollback from
        a task or thread that hasn't inherited the block's context. If a generator yields inside the block, the code
        that iterates over it can't write either, because abandoning the generator would roll those writes back.
        """
        self._check_open()
        return Attempts(self._begin, retries=retries, read_only=read_only)

    def _begin(self, statement: ast.Begin) -> tuple[Connection, ast.Name | None]:
        """Begin a transaction, or set a savepoint if one is open. Return the connection and the savepoint's name."""
        self._check_own_block()
        if self._client._lane.transaction == "open" and self._has_only_read:
            if not statement.read_only:
                self._is_in_block = True  # the earlier reads stay in the transaction, so that they are still checked
                return self, None
            self.commit()
        if self.transaction_state == "none":
            if self._absent or self._absent_in_transaction:
                self._absent_in_transaction = dict(self._absent)
            try:
                if self._kvql_ensure_begun(statement, is_block=True):
                    return self, None
            except BaseException:
                self._is_in_block = False
                if self.transaction_state != "none":  # a signal handler has raised, so the block will not run
                    self.rollback()
                raise
        if statement.read_only:
            raise errors.error(
                errors.ACTIVE_TRANSACTION,
                "a block inside an open transaction cannot be read-only",
                hint="pass read_only=True to the outermost block, or commit before starting this block",
            )
        self._savepoints += 1
        savepoint = ast.Name(f"kvql_{self._savepoints}")
        self._client.run(ast.Savepoint(savepoint))
        return self, savepoint

    def _release(self, savepoint: ast.Name) -> None:
        self._client.run(ast.Release(savepoint))

    def _on_rollback(self, undo: Callable[[], None]) -> None:
        """Call a function if a block of ``transaction`` undoes the last statement."""
        if self._undoings is not None:
            self._undoings.append(undo)

    def _roll_back_to(self, savepoint: ast.Name) -> None:
        """Undo all changes that were made since ``savepoint``, and remove the savepoint."""
        self._client.run(ast.Rollback(savepoint))
        self._client.run(ast.Release(savepoint))

    # ── the end ───────────────────────────────────────────────────────────────────────────────────────────────────

    def cancel(self) -> None:
        """Cancel the running statement, which then raises an error (57014). The connection stays open.

        This method is safe to call from a signal handler or another thread. If a signal handler raises an exception
        instead, the running statement is first cancelled or completed.
        """
        self._client.cancel()

    def close(self) -> None:
        """Roll back the open transaction and close the connection. A second call does nothing.

        Any other use of a closed connection raises ``InterfaceError``.
        """
        self._client.close()

    def _check_open(self) -> None:
        self._client.check_open()

    def __reduce__(self) -> NoReturn:
        raise TypeError("a connection cannot be copied or pickled; connect in each process")

    def __enter__(self) -> Connection:
        self._check_open()
        self._is_managed = True
        return self

    def __exit__(self, kind: type[BaseException] | None, e: BaseException | None, tb: TracebackType | None) -> None:
        if self.closed:
            return
        try:
            if kind is None:
                self.commit()
        finally:
            Connection.close(self)


_FIND: Final = "SELECT value WHERE key = ?"
_TRY: Final = "DRY RUN UPSERT ? 0"
_NOTHING_TO_UNDO: Final = (
    "rollback() has nothing to undo: with isolation_level = None, each statement is committed immediately\n"
    "HINT: execute BEGIN first, or use con.transaction()"
)
_BEGIN: Final = ast.Begin()
_COMMIT: Final = ast.Commit()
_ROLLBACK: Final = ast.Rollback()
_BEGIN_NONE: Final = (ast.Begin, ast.Commit, ast.Rollback, ast.Release, ast.Use, ast.Watch)
SESSION: Final = (ast.Use, ast.Begin, ast.Commit, ast.Rollback, ast.Savepoint, ast.Release)
"""Statements that change how later statements are executed, because they change the namespace or the transaction."""
_NOT_MANY: Final = (
    ast.Get,
    ast.Has,
    ast.Count,
    ast.ShowKeys,
    ast.ShowPrefixes,
    ast.ShowData,
    ast.ShowHistory,
    ast.ShowDiff,
    ast.ShowNamespaces,
    ast.Select,
    ast.Watch,
    *SESSION,
)
