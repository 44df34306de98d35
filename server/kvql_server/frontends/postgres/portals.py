"""Run a statement with its parameters, and hand out its rows in parts. A cursor is such a portal, too."""

from __future__ import annotations

import math
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from functools import partial
from typing import Any, Final

from kvql import ast, errors
from kvql.protocol.commands import COMMANDS
from kvql.result import Result
from kvql_server.executor import Pages, Steps, Work, read_lag
from kvql_server.frontends.postgres import wire
from kvql_server.frontends.postgres.prepared import Prepared, computed, table
from kvql_server.frontends.postgres.rows import Columns, Row, Shape, columns_of
from kvql_server.frontends.postgres.session import Session
from kvql_server.request.context import Call, Statement
from kvql_server.request.memory import Memory
from kvql_server.request.pages import pages_of
from kvql_server.sql.type_inference import DescribedResult
from kvql_server.statements.read import described
from kvql_server.statements.watching.watcher import Watching
from kvql_server.transaction import Transaction

ALL: Final = 2**63
_PIECE_VALUES: Final = 2_048
"""The number of values that are encoded at a time."""
_WRONG_ROW: Final = (errors.INVALID, errors.TYPE_MISMATCH, errors.UNKNOWN_COLUMN, errors.SYNTAX, errors.NOT_NULL)
_PORTAL_BYTES, _SHORT_BYTES, _FEW = 1_024, 4_096, 32


class Portal:
    """A statement with its ``arguments``, which had ``size`` bytes. ``position`` counts the rows handed out."""

    number = position = 0
    tag = ""
    is_simple = is_held = is_scrollable = is_complete = is_past_end = False
    must_describe = False
    """Whether the client still waits for the columns, which only the result can tell."""
    work: Work | None = None
    result: Result | None = None
    _pages: AsyncIterator[Sequence[Row]] | None = None
    _rows: Sequence[Row] = ()
    _rights_check: Callable[[], Awaitable[None]] | None = None
    _at = 0
    _used_s = math.inf

    def __init__(
        self,
        session: Session,
        statement: Prepared,
        arguments: Sequence[Any] = (),
        formats: tuple[int, ...] = (),
        size: int = 0,
    ) -> None:
        self.session, self.statement, self.arguments, self.formats = session, statement, arguments, formats
        self.columns: Columns | None = statement.columns
        self.size, self._bytes = _PORTAL_BYTES + statement.size + 2 * size, size

    @property
    def shape(self) -> Shape:
        return self.statement.shape(self.columns or (), self.formats, self.session.rules)

    @property
    def is_endless(self) -> bool:
        return isinstance(self.statement.node, ast.Watch)

    async def inner(self, node: ast.Statement, is_binary: bool = False) -> Portal:
        """Return a portal for a statement inside this one, with the same arguments."""
        statement = await Prepared(self.statement.text, node, self.statement.parameters).described(self.session)
        return Portal(self.session, statement, self.arguments, (is_binary,), self._bytes)

    async def start(self, *, is_cursor: bool = False) -> Result:
        """Run the statement. ``is_cursor`` means that later messages may ask for its rows."""
        session, statement, length = self.session, self.statement, self.statement.length + self._bytes // 16
        if any(self.formats):
            statement = statement.with_oids(self.formats)
        repeated = statement.repeated(session, self.arguments) if self._bytes <= _SHORT_BYTES else None
        if repeated is None and self._bytes <= _SHORT_BYTES:
            await statement.count_run(session, self.arguments)
            repeated = statement.repeated(session, self.arguments)
        values = None if repeated is None else repeated.template.values(self.arguments)
        if repeated is None or values is None or is_cursor or (result := await repeated.read(session, values)) is None:
            self.work = work = await (session.new_work() if repeated is None else session.short_work())
            if is_cursor:
                work.on_result = self._remember_rights
            if repeated is not None and values is not None:
                one, steps = repeated.statement(values), repeated.steps(values)
            else:
                one, steps = await computed(work, length, statement.compiled, session, self.arguments), None
                one.request.has_parameters = bool(self.arguments)
            command = one.request.WhichOneof("command") or ""
            if command == "select" and session.executor.peers is not None and session.executor.catalog.read_lags:
                statement.namespaces = statement.namespaces or read_lag.namespaces_of(one.request, session.lane)
            if statement.is_described_late and command == "select":
                steps = Steps(partial(self._describing, session.executor.statement(command)), writes=False)
            elif statement.is_described_late:  # it has writes in WITH
                self.columns = (await statement.described(session)).columns
                self.work = work = await session.new_work()
            is_whole = statement.is_planned and not getattr(statement.node, "batch_size", None)
            is_whole &= not isinstance(statement.node, ast.Take)  # the executor makes its attempts
            if self.columns and is_whole and COMMANDS[command].writes:
                steps = steps or Steps(session.executor.statement(command))
                steps = steps._replace(function=partial(self._checked, steps.function))
            lane = session.new_lane(session.lane.namespace) if self.is_endless else None
            try:
                result = await session.run(one, work, steps, lane)
            except errors.Error as e:
                if e.sqlstate == errors.READ_ONLY and session.is_read_only and not statement.is_query:
                    verb = statement.tag.rstrip(" 0{}")  # a command tag such as "INSERT 0 {}" ends with counts
                    if verb != "SELECT":  # CREATE TABLE AS has this tag too
                        e.about(postgres_message=f"cannot execute {verb} in a read-only transaction")
                if one.request.insert.namespace and e.sqlstate in _WRONG_ROW:  # the cause may be a missing table
                    await table(session, one.request.insert.namespace)
                raise
            finally:
                work.on_result = None  # the portal and its work must not keep each other alive
        self.show(result)
        return result

    async def _describing(self, select: Statement, transaction: Transaction, call: Call) -> Result:
        """Run a query, and take its columns from its plan. Only one on documents needs a second plan for this."""
        result = await select(transaction, call)
        if isinstance(result, DescribedResult):
            self.columns = result.described
            return result
        try:
            with self.session.unchanged():
                self.columns = await described.columns_of(transaction, call)
        except BaseException:
            if isinstance(result.rows, Pages):
                result.rows.close()
            raise
        return result

    async def _remember_rights(self, transaction: Transaction) -> None:
        principal = self.session.path.admitted(self.session.principal)
        self._rights_check = await self.session.executor.access.check_for_cursor(transaction, principal)

    async def check_rights(self) -> None:
        """Raise 42501 if the user may no longer read the rows of this cursor, which may be in memory already."""
        if self._rights_check is None or (self.is_endless and self._at >= len(self._rows)):
            return  # a watch checks each new page itself
        await self.session.connection.enter_task()
        await self.session.backend.catch_up(self.session.connection.received_s)
        await self._rights_check()

    async def _checked(self, write: Statement, transaction: Transaction, call: Call) -> Result:
        """Let a write fail before its commit if its rows cannot be sent. A client would otherwise repeat it."""
        result, shape = await write(transaction, call), self.shape
        self._check_width(len(result.columns or ()))
        result.rows = all_rows = [row async for page in pages_of(result) for row in page]
        async for rows in call.work.pieces(all_rows):
            await computed(call.work, shape.weight(rows), shape.cells, rows)
        return result

    def _check_width(self, width: int) -> None:
        if width != len(self.columns or ()):
            raise wire.changed_type("the columns have changed")

    def show(self, result: Result) -> None:
        """Make this the result whose rows are handed out."""
        self.result, self._used_s = result, time.monotonic()
        if type(result.rows) is list:
            self._rows = result.rows
        elif result.columns is not None:
            self._pages = aiter(pages_of(result))
        if self.columns is None:
            self.columns = columns_of(result)
        self._check_width(len(result.columns or ()))

    def describe(self) -> None:
        if self.must_describe and (self.columns or not self.is_simple):
            self.session.connection.out += self.shape.description
            self.must_describe = False

    async def _resume(self) -> Work:
        if self.work is None:
            self.work = await self.session.new_work()
        elif self.work is not self.session.work:
            await self.session.connection.enter_task()
            self.work.renew(self.session.limit_s)
            self.session.use(self.work)
        if self.is_endless and not self.session.has_own_limit:
            self.work.forever()
        self.work.check()
        self._used_s = time.monotonic()
        return self.work

    async def _next_page(self, *, waits: bool) -> Sequence[Row] | None:
        if self.result is None or not isinstance(rows := self.result.rows, Watching):
            return None if self._pages is None else await anext(self._pages, None)
        while (shown := await rows.watcher.page()) is None and waits:
            await rows.watcher.wait()
        return None if shown is None else shown.rows

    async def send(self, most: int, encode: Callable[[Sequence[Row]], bytes] | None) -> int:
        """Send the next rows, or skip them without ``encode``, and return their number. A WATCH waits for one row, and
        adds those that are there."""
        if not (self.work or self._at or self._pages) and len(self._rows) < min(most, _FEW) and encode is not None:
            self.session.connection.out += encode(self._rows)
            self._at = self.position = len(self._rows)
            self.is_past_end = True
            self.tell_notices()
            return self._at
        work, connection, shape, count = await self._resume(), self.session.connection, self.shape, 0
        size = max(1, _PIECE_VALUES // max(1, len(shape.columns)))
        try:
            while count < most:
                if self.session.locks.wanted:
                    await self.session.locks.wait(work)
                if not (rows := self._rows[self._at : self._at + min(size, most - count)]):
                    if (page := await self._next_page(waits=not count)) is None:
                        self.is_past_end = not self.is_endless
                        break
                    self._rows, self._at = page, 0
                    continue
                if count:
                    await work.turn()
                self._at, self.position, count = self._at + len(rows), self.position + len(rows), count + len(rows)
                if encode is not None:
                    data = await computed(work, shape.weight(rows), encode, rows)
                    connection.out += data
                if len(connection.out) > wire.ROOM_BYTES:
                    left_s = work.left_s
                    await connection.send()
                    work.renew(math.inf if left_s is None else left_s)  # a slow reader does not use up the time
        except errors.Error:
            work.cancel(errors.error("55000", "the cursor cannot be used after an error"))
            raise
        self.tell_notices()
        return count

    def tell_notices(self) -> None:
        while self.result is not None and self.result.notices:
            self.session.tell(self.result.notices.pop(0))

    async def keep_all(self) -> None:
        """Read all rows into memory, so that the cursor can go back."""
        work, rows = await self._resume(), list(self._rows)
        memory = Memory(self.session.backend.settings.query_bytes_max, work.held)
        while (page := await self._next_page(waits=False)) is not None:
            memory.hold(page)
            rows += page
        self._rows, self._pages, self.is_scrollable = rows, None, True

    def scroll(self, direction: str, count: int) -> list[Row]:
        """Move a cursor that has all its rows, and return those that FETCH gives. They are numbered from 1."""
        rows, start, end = self._rows, self.position, len(self._rows) + 1
        target = start + count if direction != "ABSOLUTE" else count if count >= 0 else end + count
        self.position = self._at = target = max(0, min(target, end))
        if direction != "FORWARD" or not count:
            return list(rows[max(0, target - 1) : target])
        return list(rows[start:target] if count > 0 else rows[max(0, target - 1) : max(0, start - 1)][::-1])

    def expire(self, before_s: float) -> None:
        """Free the snapshot of a cursor that has outlived its transaction, if it was last used before this time."""
        transaction = self.session.lane.transaction
        is_alone = self.is_held or transaction is None or transaction.failure
        if self._used_s < before_s and is_alone and self._pages and self.work and not self.is_endless:
            self.work.cancel(errors.error("55000", "the cursor was idle for too long and has been closed"))
            self.close()

    def close(self) -> None:
        if self.result is not None and isinstance(self.result.rows, Pages):
            self.result.rows.close()
        self._rows, self._pages = (), None
        if self.work is not None:
            self.work.free()
