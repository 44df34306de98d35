"""A store in process with a clock that the test controls. It runs statements as text on either engine."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

from kvql_server.catalog.auth import LOCAL, Principal
from kvql_server.engines.base import HISTORY_US
from kvql_server.executor import Executor, Lane, Pages, step
from kvql_server.frontends.shared import text_statements
from kvql_server.system.clock import ManualClock
from kvql_server.transaction import Transaction

from kvql.errors import Error
from kvql.protocol.codec import encode_values
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from tests.folders import as_server
from tests.server.engines.oracle import Oracle

ENGINES = ("memory", "hashtable")


class TickingClock(ManualClock):
    """A clock that can advance by ``ticking_us`` each time it is read."""

    ticking_us = 0

    def now(self) -> int:
        self._now += self.ticking_us
        return self._now


class TimedStore:
    """A store with an administrator's session. ``session`` opens others."""

    def __init__(self, engine: str, folder: Path, *, keeps_week: bool = False) -> None:
        """Unless it ``keeps_week``, a folder has the hour of history that all other stores have."""
        self.keeps_week = keeps_week
        self.kind = engine
        self.folder = folder
        self.clock = TickingClock()
        self.engine: Any
        self.executor: Executor
        self.open()

    def open(self) -> None:
        self.engine = (
            Oracle(clock=self.clock) if self.kind == "memory" else as_server(self.folder / "store", clock=self.clock)
        )
        if not self.keeps_week:
            self.engine.history_defaults = HISTORY_US, self.engine.history_defaults[1]
        self.executor = Executor(self.engine, self.clock, start_namespace="main")
        step(self.executor.start())
        self.engine.tick()
        self.first = self.session()

    def session(self, principal: Principal = LOCAL, namespace: str = "main") -> Session:
        return Session(self, principal, namespace)

    def reopen(self) -> None:
        assert self.kind == "hashtable", "nothing else outlives the process"
        self.engine.close_now()
        self.open()

    def close(self) -> None:
        step(self.engine.close())

    @property
    def revision(self) -> int:
        snapshot = self.engine.snapshot()
        try:
            return int(snapshot.revision)
        finally:
            snapshot.close()

    def storage(self, namespace: str) -> str:
        """Return the storage of a namespace: the name under which the engine keeps its pairs."""
        transaction = Transaction(self.engine, "", tracked=False)
        try:
            record = step(self.executor.catalog.namespace(transaction, namespace))
            return namespace if record is None else record.storage_of(namespace)
        finally:
            transaction.close()

    def __call__(self, statements: str, parameters: Sequence[Any] = ()) -> list[tuple[Any, ...]]:
        return self.first(statements, parameters)


class Session:
    def __init__(self, store: TimedStore, principal: Principal, namespace: str) -> None:
        self.store = store
        self.principal = principal
        self.lane = Lane(namespace)
        self.application = ""

    def result(self, statements: str, parameters: Sequence[Any] = ()) -> Result:
        """Return the result of the last statement, with its rows."""
        store = self.store
        request = pb.Request(text=pb.TextCommand(text=statements, parameters=encode_values(list(parameters))))
        request.application = self.application
        work = store.executor.work()
        result = Result()
        for one in text_statements.requests(request):
            result = step(text_statements.carry_out(store.executor, one, self.lane, self.principal, work))
            if isinstance(result.rows, Pages):
                result.rows = list(result.rows)
        return result

    def __call__(self, statements: str, parameters: Sequence[Any] = ()) -> list[tuple[Any, ...]]:
        """Return the rows of the last statement."""
        return list(self.result(statements, parameters).rows)

    def refusal(self, statements: str, parameters: Sequence[Any] = ()) -> Error:
        try:
            self.result(statements, parameters)
        except Error as e:
            return e
        raise AssertionError("it was not refused")
