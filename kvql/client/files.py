"""Run IMPORT, EXPORT and statements with files after FROM, for a connection that was opened with ``files=FOLDER``.

The code of ``kvql.files`` blocks. For asyncio it runs in a thread, whose statements the event loop sends.
"""

from __future__ import annotations

import time
import weakref
from collections.abc import Callable, Coroutine, Mapping
from contextlib import ExitStack, nullcontext, suppress
from typing import TYPE_CHECKING, Any, TypeVar

from kvql import ast, errors
from kvql.client.lane import TransactionState, deadline_ms, located
from kvql.client.rows import AsyncRows, Rows
from kvql.compiler import Given
from kvql.compiler.statements import has_files, transfers
from kvql.errors import Error
from kvql.files import statements
from kvql.files.host import Folder, Host, Session
from kvql.language.dialects import KVQL
from kvql.protocol.origin import new_call_id
from kvql.result import Result

if TYPE_CHECKING:
    import asyncio

    from kvql.client.sync import Client
    from kvql.client.tasks import AsyncClient
    from kvql.files.querying import Files

T = TypeVar("T")


def confined(folder: str) -> Folder:
    """Return the rule for a connection that was opened with ``files=folder``."""
    user = "this connection"
    rule = f"{user} can only access files in {folder}"
    return Folder(folder, rule, "pass a different files= folder to connect()", user, creates_settings=True)


class Call:
    """One statement of a program that uses files."""

    def __init__(
        self,
        folder: str,
        statement: ast.Statement,
        parameters: Given,
        timeout: float | None,
        source: str | None,
        key: bytes | str | None,
    ) -> None:
        if key is not None:
            raise errors.error(errors.NOT_SUPPORTED, "statements that use files do not support idempotency keys")
        self._folder = confined(folder)
        self._statement, self._parameters, self._source = statement, parameters, source
        self._ends = None if timeout is None else time.monotonic() + deadline_ms(timeout) / 1000

    def _host(self, session: Session, is_cancelled: Callable[[], bool]) -> Host:
        def check() -> None:
            if is_cancelled():
                raise errors.cancelled()
            if self._ends is not None and time.monotonic() > self._ends:
                raise errors.overdue()

        variables = self._parameters if isinstance(self._parameters, Mapping) else {}
        return Host(session, self._folder, variables, check=check)

    def _open(self, host: Host) -> Files:
        from kvql.files.querying import Files

        try:
            return Files(host, self._statement, self._parameters, is_local=self._is_local)
        except Error as e:
            raise located(e, self._source) from None

    def _rest(self) -> tuple[Given, float | None, str | None]:
        """Return the further arguments of ``Client.run``, when the files after FROM are open."""
        left_s = None if self._ends is None else max(0.001, self._ends - time.monotonic())
        return self._parameters, left_s, self._source

    def run(self, client: Client, is_cancelled: Callable[[], bool]) -> Result:
        host, self._is_local = self._host(client, is_cancelled), client.is_local
        if transfers(self._statement):
            host.import_through(client)
            with client._in_call(new_call_id()):
                result = self._transfer(host)
            client.finish_load()
            return result
        with ExitStack() as closing:
            files = closing.enter_context(self._open(host))
            return _with_files(client.run(files.statement, *self._rest()), files, closing)

    def _transfer(self, host: Host) -> Result:
        with self._open(host) if has_files(self._statement) else nullcontext() as files:
            try:
                statement = self._statement if files is None else files.statement
                result = statements.run(host, statement, self._parameters, self._source).result
            except Error as e:
                raise located(e, self._source) from None
            result.notices[:0] = () if files is None else files.notices
            return result

    async def run_in_thread(self, client: AsyncClient) -> Result:
        """Run the statement for asyncio. If the task is cancelled, wait until the thread has cleaned up."""
        import asyncio

        from kvql.hosts.threads import to_thread

        bridge, self._is_local = _Bridge(client, asyncio.get_running_loop()), client.is_local
        function: Callable[[Host], Any] = self._transfer if transfers(self._statement) else self._open
        host = self._host(bridge, lambda: bridge.is_cancelled)
        host.import_through(client)
        if client.is_local:  # a load would block the event loop
            host.may_load = bool
        work = asyncio.ensure_future(to_thread(function, host))
        try:
            done = await asyncio.shield(work)
        except asyncio.CancelledError:
            bridge.is_cancelled = True
            with suppress(Error):
                await work
            raise
        if isinstance(done, Result):
            client.finish_load()
            return done
        with ExitStack() as closing:
            closing.enter_context(done)
            return _with_files(await client.run(done.statement, *self._rest()), done, closing)


def _with_files(result: Result, files: Files, closing: ExitStack) -> Result:
    """Add the notices about the files to a result. If it still reads them, close them only with its rows."""
    result.notices[:0] = files.notices
    if isinstance(result.rows, Rows | AsyncRows):
        weakref.finalize(result.rows, closing.pop_all().close)
    return result


class _Bridge(Session):
    """Lets a thread use a client of asyncio."""

    def __init__(self, client: AsyncClient, loop: asyncio.AbstractEventLoop) -> None:
        self._client, self._loop = client, loop
        self.is_cancelled = False
        self.namespace, self.tells_expiry, self.exports = client.namespace, False, False
        self.dialect = client.dialect
        self._call_id = new_call_id()

    @property
    def transaction_state(self) -> TransactionState:
        return self._client.transaction_state

    @property
    def foreign(self) -> Any:
        return self._client.foreign

    def _wait(self, work: Coroutine[Any, Any, T]) -> T:
        import asyncio

        return asyncio.run_coroutine_threadsafe(work, self._loop).result()

    def run(
        self,
        statement: str | ast.Statement,
        parameters: Given = None,
        timeout: float | None = None,
        source: str | None = None,
    ) -> Result:
        client, before = self._client, self._client.namespace
        client.namespace, client.tells_expiry, client.exports = self.namespace, self.tells_expiry, self.exports
        client.dialect = self.dialect
        try:
            with client._in_call(self._call_id):
                result = self._wait(client.run(statement, parameters, timeout, source))
        finally:
            client.namespace, client.tells_expiry, client.exports = before, False, False
            client.dialect = KVQL
        if isinstance(rows := result.rows, AsyncRows):
            result.rows = Rows(lambda: self._wait(rows.more()), lambda: self._close(rows))
        return result

    def _close(self, rows: AsyncRows) -> None:
        self._loop.call_soon_threadsafe(rows.close)
