"""Warn of a write through one dict inside the transaction of another dict that was opened separately.

Each call of ``kvql.open`` has its own connections, so such a write is committed even if the transaction rolls back.
That is sometimes intended, but most programs expect one transaction to cover the whole store.
"""

from __future__ import annotations

import os
import threading
from contextvars import ContextVar
from typing import Final, NamedTuple, Protocol

from kvql import errors
from kvql.support.warning import emit
from kvql.transport.target import Target

Places = frozenset[str]
"""The addresses of a store. Two dicts use the same store if they have one in common."""
_WARNING: Final = (
    "this write is not part of the open transaction, which belongs to a dict that was opened separately\n"
    "HINT: to share transactions, open the second dict with store.open(namespace, type=…)"
)


class _Block(Protocol):
    is_open: bool


class _Transaction(NamedTuple):
    block: _Block
    backend_id: int
    places: Places
    thread: int


TRANSACTIONS: Final[ContextVar[tuple[_Transaction, ...]]] = ContextVar("kvql_dict_transactions", default=())
"""The transactions around the running code, and some that have ended. If it is empty, skip ``check_write``."""


def places_of(target: Target) -> Places:
    if target.kind == "memory":
        return frozenset()
    if target.kind != "server":
        return frozenset([os.path.realpath(target.place) if target.kind in ("folder", "unix") else target.address])
    return frozenset([f"{'localhost' if one.loopback else one.place.lower()}:{one.port}" for one in target.places])


def note_transaction(block: _Block, backend: object, places: Places) -> None:
    """Record that a transaction that may write covers the running task, for as long as ``block.is_open``."""
    TRANSACTIONS.set((*_open_transactions(), _Transaction(block, id(backend), places, threading.get_ident())))


def check_write(backend: object, places: Places) -> None:
    transactions = _open_transactions()
    if not transactions:
        TRANSACTIONS.set(())
    for transaction in transactions:
        # a thread can inherit the context, but no transaction covers it, so ``store.open`` wouldn't help
        is_around = transaction.thread == threading.get_ident()
        if is_around and transaction.backend_id != id(backend) and not places.isdisjoint(transaction.places):
            emit(errors.ResultWarning(_WARNING))
            return


def _open_transactions() -> list[_Transaction]:
    # ended transactions are removed late, because a block can end in another context
    return [transaction for transaction in TRANSACTIONS.get() if transaction.block.is_open]
