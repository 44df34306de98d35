"""The backend of a dict from ``store.open``: the first dict's connections and transactions, in another namespace."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any, Final, TypeVar
from weakref import WeakKeyDictionary

from kvql import errors
from kvql.client.connection_sharing import alias_of
from kvql.dbapi import Attempts, Connection
from kvql.hosts import greenlets
from kvql.mapping.backend import Backend, cancel_wait
from kvql.mapping.blocks import CLOSED, Block
from kvql.mapping.cancellation import Cancellation
from kvql.pool import END_WAITS_S, ConnectionPool

T = TypeVar("T")
_CANCEL_S: Final = 0.01
"""The interval at which ``close`` cancels a wait again, because its statement may not have begun."""


class BorrowedBackend(Backend):
    """Runs everything through the backend that owns the pool, but hands out aliases of its connections."""

    def __init__(self, lender: Backend, namespace: str, create_namespace: Callable[[Connection], bool]) -> None:
        """``create_namespace`` returns False if it must be called again later."""
        super().__init__(lender._pool)
        self._owner: Final[Backend] = lender._owner if isinstance(lender, BorrowedBackend) else lender
        self.guarded = self._owner.guarded
        self._namespace = namespace
        self._is_first_namespace = namespace == self._pool._namespace
        self._create_namespace = create_namespace
        self._has_namespace = False
        self._closing = Cancellation()
        # the program gets aliases of its own, so that its USE can't redirect the dict
        self._own_aliases: WeakKeyDictionary[Connection, Connection] = WeakKeyDictionary()
        self._lent_aliases: WeakKeyDictionary[Connection, Connection] = WeakKeyDictionary()

    def pool_for_copy(self) -> ConnectionPool:
        return self._pool._copy(self._namespace)

    @property
    def holds_connection(self) -> bool:
        return self._owner.holds_connection

    @property
    def is_in_block(self) -> bool:
        return self._owner.is_in_block

    def transaction(self, *, read_only: bool = False, retries: int = 0) -> Attempts[Connection]:
        self.check_open()
        return self._owner.transaction_for(self._lend_alias, read_only=read_only, retries=retries)

    def run(self, work: Callable[..., T], *arguments: Any, writes: bool = True, catches_up: bool = False) -> T:
        if self._closing.is_set:
            self.check_open()
        catches_up = catches_up or self._is_first_namespace
        result: T = self._owner.run(self._run_on_alias, work, *arguments, writes=writes, catches_up=catches_up)
        return result

    def read(self, work: Callable[[Connection, str], T], key: str) -> T:
        return self.run(work, key, writes=False)

    def run_outside(self, work: Callable[[Connection, Any], T], argument: Any = None) -> T:
        return self._owner.run_outside(lambda connection, _: self._run_on_alias(connection, work, argument))

    def _run_on_alias(self, connection: Connection, work: Callable[..., T], *arguments: Any) -> T:
        alias = self._own_aliases.get(connection)
        if alias is None:
            alias = self._own_aliases[connection] = alias_of(connection, self._namespace)
        if not self._has_namespace:
            self._prepare(alias)
        return work(alias, *arguments)

    def _prepare(self, connection: Connection) -> None:
        self._has_namespace = self._create_namespace(connection)
        connection._on_rollback(partial(setattr, self, "_has_namespace", False))

    @contextmanager
    def connection(self, block: Block | None = None, **options: Any) -> Iterator[Connection]:
        self.check_open()
        with self._owner.connection(block, **options) as connection, self._lend_alias(connection) as alias:
            yield alias

    @contextmanager
    def _lend_alias(self, connection: Connection) -> Iterator[Connection]:
        alias = self._lent_aliases.get(connection)
        if alias is None:
            alias = self._lent_aliases[connection] = alias_of(connection, self._namespace)
        if not self._has_namespace:
            self._prepare(alias)
        before = alias.namespace
        try:
            yield alias
        finally:
            alias._client.namespace = before

    def check_write(self) -> None:
        self._owner.check_write()

    @contextmanager
    def waiting(self, connection: Connection) -> Iterator[None]:
        try:
            with self._owner.waiting(connection), self._closing.calling(partial(cancel_wait, connection)):
                yield
        except errors.Error as e:
            if e.sqlstate == errors.CANCELLED:
                self.check_open()
            raise

    @property
    def is_closed(self) -> bool:
        return self._closing.is_set or self._owner.is_closed

    def check_open(self) -> None:
        if self._closing.is_set:
            message, hint = CLOSED
            raise errors.InterfaceError(message, sqlstate="08003", hint=hint)
        self._owner.check_open()

    def close(self) -> None:
        """Leave the pool open. Cancel this dict's waits, and return when they can take no further item."""
        ends_s = time.monotonic() + END_WAITS_S
        self._closing.set()
        while (threads := self._closing.waiting_threads) and time.monotonic() < ends_s:
            if threading.get_ident() in threads or greenlets.is_in_hub():
                return  # this is a signal handler, and the wait can end only after it
            time.sleep(_CANCEL_S)
            self._closing.set()
