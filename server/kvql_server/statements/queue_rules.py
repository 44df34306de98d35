"""Define the few rules in which a job queue differs from any other table. ``kvql.compiler.queues`` has its
statements.

Workers can drain a queue even if it has reached its ``max_bytes`` or ``max_keys``. On a full disk, a job must fit
several times into the disk's reserve. The error texts of failed jobs, at up to 2,000 characters each, can take a queue
or store to twice its limit, or use half of the reserve. Beyond that, ``job.retry()`` leaves out the text, or fails if
it is in a transaction.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import closing
from typing import Any

from kvql import ast, errors
from kvql.compiler import Parameters, compile_statement
from kvql.language.dialects import copy_rules
from kvql.language.names import QUEUE_COLUMNS, counted
from kvql.result import Notice
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json
from kvql_server.catalog.auth import WRITE
from kvql_server.catalog.records import Namespace
from kvql_server.engines.base import Put
from kvql_server.request.context import Call
from kvql_server.sql.expressions.access_path import point
from kvql_server.sql.history.as_of import History
from kvql_server.transaction import Transaction


def missing_columns(record: Namespace) -> list[str]:
    """Return the columns that a table lacks for being a queue."""
    names = {field.name for field in record.fields}
    return [name for name in QUEUE_COLUMNS if name not in names]


async def check_take(transaction: Transaction, call: Call, namespace: str) -> None:
    """Check the right to write. Raise 42809 if the table is not a queue, and 25001 in a transaction."""
    record = await call.access.existing(transaction, call.principal, namespace, WRITE, is_queue=True)
    if missing := missing_columns(record):
        message = f"{record.noun} {namespace} is not a queue: it has no column {missing[0]}"
        hint = "create a queue with CREATE QUEUE; to take an item from a list, use POP"
        raise errors.error(errors.WRONG_OBJECT, message, hint=hint, part=pb.PART_NAMESPACE)
    # a crash would roll back ``tries``, so a job that kills its workers would run for ever
    if call.lane.transaction is not None and call.request.mode not in (pb.MODE_EXPLAIN, pb.MODE_DRY_RUN):
        hint = "take the job before the transaction begins; if you are using a driver, enable autocommit"
        raise errors.error(errors.ACTIVE_TRANSACTION, "TAKE cannot run inside a transaction", hint=hint)


def has_last_attempt(writes: Iterable[Put]) -> bool:
    """Return whether TAKE may have started the last attempt of one of the jobs that it has written."""
    return any(_number(put.value, "tries") >= _number(put.value, "max_tries") for put in writes)


def call_for(call: Call, statement: ast.Statement) -> Call:
    """Return the call for a statement that is a part of this one, under the same rules."""
    bound = Parameters(())
    bound.dialect = call.dialect
    request = compile_statement(statement, bound)
    copy_rules(call.request, request)
    return call.nested(request)


class RevivedJobs:
    """Counts the jobs that an undo brings back although a worker has taken them. It ignores other tables."""

    def __init__(self, transaction: Transaction, call: Call, namespace: str, record: Namespace) -> None:
        self._transaction = transaction
        self._call = call
        self._namespace = namespace
        self._record = record
        self.is_queue = not missing_columns(record)
        self._count = 0
        self._untried: list[str] = []
        """The keys of the jobs that return without a try. They may have been taken after that state."""

    def note(self, key: str, old: Any, new: Any) -> None:
        """Note the write of a row. None stands for a missing one."""
        if not self.is_queue or (tries := _number(new, "tries")) >= _number(new, "max_tries"):
            return
        if old is None and not tries:
            self._untried.append(key)
        elif old is None or _number(old, "tries") > tries:
            self._count += 1

    async def count(self) -> int:
        """Return the number of such jobs since the last call."""
        taken: set[str] = set()
        if self._untried:
            history = History(self._transaction, self._record.since, self._call.work)
            with closing(history), self._transaction.looking():
                async for page in history.read(self._namespace, point(*self._untried)):
                    await self._call.work.turn()
                    taken.update([key for key, state in page if _number(state.value, "tries")])
        count = self._count + len(taken)
        self._count = 0
        self._untried = []
        return count


def may_run_again(namespace: str, count: int) -> Notice:
    message = (
        f"the undo restores {counted(count, 'job')} in {namespace} that a worker had already taken, "
        "so the work may run again"
    )
    return Notice(message, "delete any jobs that have already been completed", errors.DOUBT)


def notices_after_drop(namespace: str, record: Namespace) -> list[Notice]:
    """Return the notices for a dropped table that comes back. Its rows are not read, so the jobs are not counted."""
    if record.query is not None or missing_columns(record):
        return []
    message = f"any jobs that workers had taken from {namespace} before it was dropped may run again"
    return [Notice(message, "check the jobs with tries > 0, and delete any that have already been completed")]


def _number(row: Any, column: str) -> int:
    cells = row.load() if type(row) is Json else None
    found = cells.get(column) if type(cells) is dict else None
    return found if type(found) is int else 0
