"""Run the cache's own statements, outside the transactions of its user."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, TypeVar, cast

from kvql import ast, errors
from kvql.client.rows import Row
from kvql.dbapi import Connection
from kvql.mapping.backend import Backend
from kvql.result import Result

if TYPE_CHECKING:
    from kvql.transport.wire import WireTransport

T = TypeVar("T")
Statement = tuple[str, Sequence[Any]]


def run(backend: Backend, text: str, parameters: Sequence[Any] = ()) -> list[Row]:
    return backend.run_outside(fetch, (text, parameters))


def fetch(connection: Connection, statement: Statement) -> list[Row]:
    return list(connection._client.run(*statement).rows)


def has_everywhere(connection: Connection, key: str) -> bool:
    """Return whether a key exists. If it does, a later read also finds it on a server with ``max_read_lag``."""
    client = connection._client
    result = client.run("HAS ?", [key])
    [(_, exists)] = result.rows
    if exists and not client.is_local:
        cast("WireTransport", client._transport).note_revision(result.revision)
    return bool(exists)


def if_present(connection: Connection, work: Callable[..., T], *arguments: Any) -> T:
    """Return ``work(connection, *arguments)``. Fail with 3F000 where it would create a namespace without a limit."""
    lane = connection._client._lane
    try:
        lane.needs_namespace = True
        return work(connection, *arguments)
    finally:
        lane.needs_namespace = False


def run_together(connection: Connection, statements: Sequence[Statement]) -> list[Result]:
    """Run statements in their order, in one round trip. Stop at an error; its ``statement`` is the position."""
    return if_present(connection, _run_together, statements)


def _run_together(connection: Connection, statements: Sequence[Statement]) -> list[Result]:
    client = connection._client
    results: list[Result] = []
    parameters: list[Any] = []

    def parsed() -> Iterator[tuple[ast.Statement, str | None]]:
        for text, values in statements:
            parameters[:] = values  # the pipeline compiles each statement before it asks for the next
            yield client.read(text)

    try:
        if client.is_local:  # prepared statements are faster than a pipeline
            for statement in statements:
                results.append(client.run(*statement))
        else:
            for _, outcome in list(client.run_many(parsed(), parameters=parameters)):
                if isinstance(outcome, errors.Error):
                    raise outcome
                results.append(outcome)
    except errors.Error as e:
        e.statement = len(results)
        raise
    return results
