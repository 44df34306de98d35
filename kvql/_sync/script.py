# Made by tools/make_sync.py from kvql/_async/script.py. Never edit: run `make sync`.
"""Run the script of ``executescript``. The cursor gets each result in turn, and keeps the last one."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from itertools import islice
from operator import call
from typing import TYPE_CHECKING, Any, Final, Protocol, TypeVar

from kvql import ast, errors
from kvql.client.lane import TransactionState, located
from kvql.client.rows import Rows
from kvql.compiler import Given
from kvql.errors import Error
from kvql.language.dialects import KVQL
from kvql.result import Notice, Result
from kvql.scripts import programs
from kvql.scripts.runner import Runner

if TYPE_CHECKING:
    from kvql._sync.connection import Connection
    from kvql._sync.cursor import Cursor

T = TypeVar("T")
_BATCH: Final = 64
"""The number of statements that are read before they run."""
_CACHED: Final = 256


class _Wait(Protocol):
    def __call__(self, work: Callable[[], T], /) -> T: ...


def execute(
    cursor: Cursor, script: programs.Script, parameters: Mapping[str, Any] | None, timeout: float | None
) -> None:
    variables = programs.variables_of(parameters)
    checked = programs.Checked(script, cursor.connection.namespace)
    with cursor.connection._for_script() as connection:
        if checked.plain is not None:
            _execute_plain(connection, cursor, checked, variables or None, timeout)
            return
        worker = call
        runner = _Runner(_Session(connection, cursor, timeout, worker), checked, variables)
        runner.run()


def _execute_plain(
    connection: Connection, cursor: Cursor, checked: programs.Checked, parameters: Given, timeout: float | None
) -> None:
    """Execute statements that need nothing but the store. This saves the start of the runner."""
    assert checked.plain is not None
    cached: set[str] = set()
    """The statements that are passed as text, so that the client prepares those that are repeated."""
    for item in checked.plain.statements():
        assert item.statement is not None
        if item.text and len(cached) < _CACHED:
            cached.add(item.text)
        statement = item.text if item.text in cached else item.statement
        cursor._begin()
        try:
            result = connection._run(statement, parameters, timeout)
            connection._client.add_advice(result, item.text)
            cursor.take(result, item.statement)
        except Error as e:
            e.statement = checked.index(item.span.start)
            connection._client.explained(e, item.text or None)
            raise programs.placed(e, checked.plain, item.span.start) from None


class _Session:
    """The connection as the runner needs it, with calls that block."""

    def __init__(self, connection: Connection, cursor: Cursor, timeout: float | None, wait: _Wait) -> None:
        self.files = connection._client.files
        self.dialect = KVQL
        self._wait = wait
        self._connection = connection
        self._cursor = cursor
        self._timeout = timeout

    @property
    def transaction_state(self) -> TransactionState:
        state = self._connection.transaction_state
        return "open" if state == "none" and not self._connection.autocommit else state

    def run(self, statement: ast.Statement, parameters: Given = None, *, source: str | None = None) -> Result:
        return self._wait(partial(self._execute, statement, parameters, source))

    def query(self, statement: ast.Statement, parameters: Given, source: str | None) -> Result:
        """Run a query for the runner, and read the rows that LET needs."""
        return self._wait(partial(self._query, statement, parameters, source))

    def look_up(self, statement: ast.Statement) -> Result:
        """Run a query without giving its rows or notices to the cursor."""
        return self._wait(partial(self._fetch_all, statement, None, None))

    def explained(self, error: Error, source: str | None) -> Error:
        return self._connection._client.explained(error, source) if self.dialect is KVQL else error

    def add_advice(self, result: Result, source: str) -> None:
        self._connection._client.add_advice(result, source)

    def take(self, result: Result) -> None:
        self._wait(partial(self._take, result))

    def run_many(
        self, statements: Iterable[Any], *, parameters: Given = None, carry_on: bool = False
    ) -> Iterator[tuple[int, Result | Error]]:
        index, rest = 0, iter(statements)
        while batch := list(islice(rest, _BATCH)):
            for outcome in self._wait(partial(self._execute_all, batch, parameters)):
                yield index, outcome
                index += 1
                if isinstance(outcome, Error):
                    return

    def _execute_all(self, batch: list[tuple[ast.Statement, str]], parameters: Given) -> list[Result | Error]:
        outcomes: list[Result | Error] = []
        try:
            for statement, source in batch:
                outcomes.append(self._execute(statement, parameters, source))
        except Error as e:
            outcomes.append(e)
        return outcomes

    def _execute(self, statement: ast.Statement, parameters: Given, source: str | None) -> Result:
        self._cursor._begin()
        result = self._send(statement, parameters, source)
        self._cursor.take(result, statement)
        return Result(row_count=result.row_count)

    def _query(self, statement: ast.Statement, parameters: Given, source: str | None) -> Result:
        cursor = self._cursor
        cursor._begin()
        result = self._fetch_all(statement, parameters, source)
        cursor.take(Result(notices=result.notices), statement)
        return result

    def _fetch_all(self, statement: ast.Statement, parameters: Given, source: str | None) -> Result:
        result = self._send(statement, parameters, source)
        if isinstance(stream := result.rows, Rows):
            rows = []
            while more := stream.more():
                rows += more
            result.rows = rows
        return result

    def _take(self, result: Result) -> None:
        self._cursor._begin()
        self._cursor.take(result)

    def _send(self, statement: ast.Statement, parameters: Given, source: str | None) -> Result:
        client = self._connection._client
        before = client.dialect
        client.dialect = self.dialect
        try:
            return self._connection._run(statement, parameters, self._timeout)
        except Error as e:
            raise located(e, source or None) from None
        finally:
            client.dialect = before


class _Runner(Runner):
    """Raises the first error. Uses only the files that the connection allows."""

    client: _Session

    def __init__(self, session: _Session, checked: programs.Checked, variables: dict[str, Any]) -> None:
        super().__init__(session, variables)
        self._checked = checked
        self._outer_start = 0
        """The offset of the SOURCE in the caller's script that is running."""
        self._error: Error | None = None

    def run(self) -> None:
        with self._checked.opener as text:
            self.run_text(text)
        if self._error is not None:
            raise self._error

    def execute(self, statement: ast.Statement, start: int, source: str) -> None:
        if len(self.texts) == 1:
            self._outer_start = start
        super().execute(statement, start, source)

    def report(self, error: Error, start: int, source: str) -> None:
        error.statement = self._checked.index(start if len(self.texts) == 1 else self._outer_start)
        self._error = programs.placed(error, self.text, start)

    def notice(self, notice: Notice, start: int | None = None) -> None:
        self.client.take(Result(notices=[notice]))

    def answer(self, statement: ast.Statement | None, result: Result) -> None:
        """Do nothing: the session has given the result to the cursor."""

    def assigned(self, name: str, value: Any) -> None:
        self.client.take(Result())

    def look_up(self, statement: ast.Statement) -> Result:
        return self.client.look_up(statement)

    def query(self, select: ast.Statement, source: str | None) -> Result:
        return self.client.query(select, self.parameters or None, source)

    def with_files(self, statement: ast.Statement, source: str) -> AbstractContextManager[ast.Statement]:
        return nullcontext(statement if isinstance(statement, ast.Export) else self._beside_script(statement))

    def transfer(self, statement: ast.Statement, source: str) -> Result:
        return self.result(self._beside_script(statement), source)

    def _beside_script(self, statement: ast.Statement) -> ast.Statement:
        return programs.beside_script(statement, self.text, self.client.files, self.parameters)

    def path_of(self, name: str) -> str:
        from kvql.client.files import confined

        folder = self.client.files
        if folder is None:
            hint = "connect with files=FOLDER"
            raise errors.error(errors.NOT_SUPPORTED, "SOURCE requires a connection with file access", hint=hint)
        if "\0" in name:
            raise errors.error(errors.INVALID, "a file name cannot contain U+0000")
        path = self.text.beside(name) if self.text.name else os.path.join(folder, os.path.expanduser(name))
        confined(folder).check(path, name)
        return path
