"""Change users, namespaces and other records of the system namespace in a small transaction."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import closing
from typing import Final, TypeVar

from kvql_server.engines import peers
from kvql_server.engines.base import Conflict, Engine
from kvql_server.transaction import Transaction
from kvql_server.transaction.conflicts import conflict_error

T = TypeVar("T")
TRIES_MAX: Final = 20


async def change(engine: Engine, user: str, act: Callable[[Transaction], Awaitable[T]]) -> tuple[T, int]:
    """Call ``act`` in a transaction and commit it. If another commit has changed the same records, repeat both. After
    twenty such conflicts, raise error 40001.

    Returns the result of ``act``, and the revision of the commit. If ``act`` has written nothing, this is the newest
    revision that the transaction could see.
    """
    tries = TRIES_MAX
    if (shared := peers.of(engine)) is not None:
        await shared.current()
    while True:
        tries -= 1
        with closing(Transaction(engine, user)) as transaction:
            result = await act(transaction)
            outcome = await transaction.commit_own_records()
        if not isinstance(outcome, Conflict):
            return result, outcome
        if not tries:
            raise conflict_error(outcome, transaction)
