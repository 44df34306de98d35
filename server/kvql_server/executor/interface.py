"""The executor as its parts see it.

``Executor`` imports its parts, so they can't import it in turn. A part that needs only a method or two takes them as
arguments. The others use one of these protocols, which they import under ``TYPE_CHECKING``.
"""

from __future__ import annotations

from typing import Protocol

from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.auth import Principal
from kvql_server.catalog.records import Catalog
from kvql_server.engines.admin_interface import ManagedEngine
from kvql_server.engines.peers import PeerEngine
from kvql_server.executor.handlers import Steps
from kvql_server.executor.pipeline import Pipeline
from kvql_server.request.context import Call, Statement
from kvql_server.request.idempotency import Remembered
from kvql_server.request.locks import LockTable
from kvql_server.request.running_request import Work
from kvql_server.request.session_state import Lane
from kvql_server.request.sessions import Sessions
from kvql_server.system.clock import Clock
from kvql_server.system.settings import Settings


class StoreServices(Protocol):
    """The state that all requests to one store share."""

    engine: ManagedEngine
    peers: PeerEngine | None
    clock: Clock
    settings: Settings
    is_alone: bool
    catalog: Catalog
    sessions: Sessions
    pipeline: Pipeline

    @property
    def locks(self) -> LockTable: ...


class StatementRunner(StoreServices, Protocol):
    """Also runs statements, for the parts that start their own."""

    def work(self) -> Work: ...
    def call(self, request: pb.Request, lane: Lane, principal: Principal, work: Work) -> Call: ...
    async def dispatch(self, call: Call, command: str | None, steps: Steps | None) -> Result: ...
    async def autocommit(self, call: Call, statement: Statement, key: Remembered | None = None) -> Result: ...
    async def delay(self, call: Call) -> None: ...
