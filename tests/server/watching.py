"""Helpers for tests of WATCH in process."""

from __future__ import annotations

import asyncio
from typing import Any

from kvql_server.frontends.local import LocalStore, Shared, open_folder
from kvql_server.statements.watching import positions
from kvql_server.system.clock import ManualClock

from kvql._sync import Connection
from kvql._sync.watch import Watch
from kvql.client import Client
from kvql.client.drive import step
from kvql.client.events import Event
from kvql.transport.local import LocalTransport
from kvql.v1 import kvql_pb2 as pb
from kvql.values import from_python
from tests.server.engines.oracle import Oracle

EVER = -(2**63)
"""A time before all others. A snapshot with it shows expired pairs until a commit deletes them."""
GONE = ("DELETE", "EXPIRE", "LEAVE")


class Watched:
    """A store with its engine and an autocommit connection."""

    def __init__(self, target: str, clock: ManualClock | None = None) -> None:
        """``clock`` gives a store in memory a time that the test controls."""
        if clock is None:
            self.store: LocalStore = open_folder(target)
        else:
            assert target == ":memory:"
            shared = Shared(Oracle(clock=clock), clock)
            shared.users = 1
            self.store = LocalStore(shared, None)
        self.engine: Any = self.store._shared.engine
        self.connection = Connection(Client(LocalTransport(self.store), step), autocommit=True)
        self.run = self.connection.execute

    def state(self, revision: int, namespace: str = "main") -> dict[str, Any]:
        """Return the entries by key at an earlier revision."""
        snapshot = self.engine.snapshot(revision, EVER)
        try:
            return asyncio.run(_all(snapshot, namespace))
        finally:
            snapshot.close()

    def close(self) -> None:
        self.connection.close()


async def _all(snapshot: Any, namespace: str) -> dict[str, Any]:
    return {key: entry async for page in snapshot.scan(namespace) for key, entry in page}


class Folded:
    """Rebuilds the pairs from events alone. Each event must fit the pairs before it."""

    def __init__(self) -> None:
        self.pairs: dict[str, Any] = {}
        self.revision = 0
        self.live = False

    def take(self, event: Event) -> None:
        key, pairs = event.key, self.pairs
        assert event.revision >= self.revision, event
        self.revision = event.revision
        if key is None:
            assert event.event == "LIVE" and not self.live
            self.live = True
            return
        assert (event.event == "INITIAL") is not self.live, event
        if event.event in GONE:
            assert from_python(event.old_value) == pairs.pop(key), event
            return
        assert (event.event == "UPDATE") is (key in pairs), event
        if event.event == "UPDATE":
            assert from_python(event.old_value) == pairs[key], event
        pairs[key] = from_python(event.value)


def content(position: str | None, namespace: str = "main") -> pb.WatchCommand:
    """Return the content of a position as fields of a command. Clients cannot read it."""
    assert position is not None
    command = pb.WatchCommand()
    positions.resume(command, position, namespace)
    return command


def events(watch: Watch, seconds: float = 0.3) -> list[Event]:
    """Read events until none has come for ``seconds``. Waits twice for half of that, because the machine may pause
    once."""
    out, silent = [], 0
    while silent < 2:
        event = watch.next(seconds / 2)
        silent = silent + 1 if event is None else 0
        if event is not None:
            out.append(event)
    return out
