"""Create users without passwords in a store in process, and return the whole answer to a request."""

from __future__ import annotations

from typing import Any

from kvql_server.catalog import users
from kvql_server.catalog.auth import Principal
from kvql_server.catalog.records import User
from kvql_server.engines.base import Engine
from kvql_server.executor import Pages, step
from kvql_server.frontends.shared import text_statements
from kvql_server.transaction import Transaction
from kvql_server.transaction.catalog_updates import change

from kvql.errors import Error
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from tests.server.timed import Session


def add_user(engine: Engine, name: str, *perms: str) -> Principal:
    """Create a user who cannot log in. To hash a password takes longer than a hundred statements."""

    async def act(transaction: Transaction) -> None:
        users.put(transaction, name, User("", perms))

    step(change(engine, "test", act))
    return Principal(name)


def answer(session: Session, request: pb.Request | str) -> tuple[Any, ...]:
    """Return everything that a client can see of the answers to a request: columns, rows, notices, counts, errors."""
    store, out = session.store, []
    if isinstance(request, str):
        request = pb.Request(text=pb.TextCommand(text=request))
    try:
        if request.HasField("text"):
            for one in text_statements.requests(request):
                work = store.executor.work()
                out.append(
                    _seen(step(text_statements.carry_out(store.executor, one, session.lane, session.principal, work)))
                )
        else:
            work = store.executor.work()
            out.append(_seen(step(store.executor.execute(request, session.lane, session.principal, work))))
    except Error as e:
        out.append(_error(e))
    return tuple(out)


def _seen(result: Result) -> tuple[Any, ...]:
    rows = list(result.rows) if isinstance(result.rows, Pages) else result.rows
    names = [column.name for column in result.columns or ()]
    if "time_ms" in names:
        rows = [row[:-1] for row in rows]
    return (
        [(column.name, column.type) for column in result.columns or ()],
        [repr(row) for row in rows],  # 1, 1.0 and TRUE are different answers
        result.row_count,
        result.completed,
        result.failed,
        [_error(e) for e in result.errors],
        [(notice.message, notice.hint) for notice in result.notices],
        result.revision,
        list(result.revisions),
    )


def _error(e: Error) -> tuple[Any, ...]:
    return e.sqlstate, e.message, e.hint, e.item, e.part, e.span, e.statement or 0
