"""Stores for tests of isolation: in this process, with several connections that one thread uses, and on servers."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, Final

from kvql_server.frontends import local

import kvql
from kvql.client.drive import step
from kvql.client.sync import Client
from kvql.transport.local import LocalTransport
from tests.cluster.members import EtcdCluster
from tests.folders import as_program
from tests.server.engines.oracle import Oracle
from tests.servers import Server

ENGINES: Final = ("memory", "hashtable")


@contextmanager
def killed_often(engine: str, folder: Path, *, keeps_port: bool = True) -> Iterator[Server]:
    """Start a server that always takes checkpoints, so that kills interrupt them."""
    arguments: tuple[str, ...] = ("--checkpoint-interval", "0.2")
    with ExitStack() as stack:
        if engine == "etcd":
            members = EtcdCluster(folder)
            stack.callback(members.stop)
            arguments += ("--engine", members.url("store", lease=2))
        server = Server(folder / "server", arguments=arguments, keeps_port=keeps_port)
        stack.callback(server.start().stop)
        yield server


class Store:
    """An engine with the service that ``kvql.connect`` builds around it. ``connect`` opens another session."""

    def __init__(self, engine: Any, clock: Any) -> None:
        self.engine = engine
        shared = local.Shared(engine, clock)
        shared.users = 1
        self._store = local.LocalStore(shared, None)

    def connect(self, namespace: str = "t", *, autocommit: bool = True) -> kvql.Connection:
        transport = LocalTransport(self._store, namespace, owner=False)
        return kvql.Connection(Client(transport, step), autocommit=autocommit)

    def close(self) -> None:
        self._store.close()


def open_store(engine: str, folder: Any) -> Store:
    """Open a store; with hash tables, in ``folder``. It is not synced, because these tests never kill the process."""
    from kvql_server.system.clock import SystemClock

    clock = SystemClock()
    if engine == "memory":
        return Store(Oracle(clock), clock)
    return Store(as_program(folder, clock=clock, sync="checkpoint"), clock)
