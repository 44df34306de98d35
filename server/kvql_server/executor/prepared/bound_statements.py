"""The fast path's entrance for the PostgreSQL port: run a statement with new values, without building a new request.

A client that binds a statement again changes only its parameters. So the fingerprint is computed once, and each later
execution passes its values straight to the function in the plan cache (ADR 31).
"""

from __future__ import annotations

import math
from time import monotonic
from typing import Any

from kvql.compiler.templates import Template
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.auth import Principal
from kvql_server.executor.executor import Executor
from kvql_server.executor.handlers import Steps
from kvql_server.executor.prepared import cache_lookup, fast_requests
from kvql_server.request.context import Call
from kvql_server.request.running_request import Work
from kvql_server.request.session_state import Lane
from kvql_server.statements.prepared.plan_cache import fingerprint_of
from kvql_server.system.policy import PolicyStamp
from kvql_server.transaction import Transaction


class Repeated:
    """The requests that differ from ``request`` only in the values of ``template``."""

    def __init__(self, executor: Executor, template: Template, request: pb.Request, lane: Lane) -> None:
        self._executor = executor
        self._template = template
        self._request = request
        self._fingerprint, self._holes = fingerprint_of(request, lane.namespace)
        self._is_handled = fast_requests.HANDLED.covers(request)
        self._stamp: PolicyStamp | None = None

    def is_reusable(self, lane: Lane, principal: Principal) -> bool:
        """Return False if the rules must see the values of each execution, which ``run`` and ``steps`` hide."""
        pipeline = self._executor.pipeline
        stamp = self._stamp
        # Unlike a function, this object has no records of the catalog to check, and a table may have become a view.
        if stamp is None or stamp.has_read_catalog or not stamp.holds(pipeline.policy):
            call = self._executor.call(self._request, lane, principal, Work(math.inf))
            stamp = self._stamp = pipeline.authorize_reuse(call)
        return stamp.is_reusable

    async def run(self, lane: Lane, principal: Principal, values: list[Any], limit_s: float) -> Result | None:
        """Run the statement on the fast path, within a time limit. After None, give ``steps`` to the executor."""
        if not (self._is_handled and self._is_resolved()):
            return None
        executor = self._executor
        call = executor.call(self._request, lane, principal, Work(limit_s))
        return await fast_requests.run(executor, call, self._template.command, self._fingerprint, self._filled(values))

    def _is_resolved(self) -> bool:
        return True

    def steps(self, values: list[Any]) -> Steps:
        """Return the steps that run the function in a transaction, or else the statement as an ordinary request."""
        template = self._template
        executor = self._executor

        async def statement(transaction: Transaction, call: Call) -> Result:
            result = await cache_lookup.repeat(
                executor.plan_cache, transaction, call, self._fingerprint, self._filled(values)
            )
            if result is not None:
                return result
            self._bind(call, values)
            return await executor.statement(template.command)(transaction, call)

        return Steps(statement, 1, template.writes, fingerprint=self._fingerprint)

    def request_for_steps(self, values: list[Any]) -> pb.Request:
        """Return the request to execute with ``steps``. If the statement ``is_reusable``, its values don't matter."""
        return self._request

    def _bind(self, call: Call, values: list[Any]) -> None:
        call.request = call.statement = self._bound(values)

    def _bound(self, values: list[Any]) -> pb.Request:
        request = self._template.bind(values)
        request.has_parameters = bool(values)
        return request

    def _filled(self, values: list[Any]) -> list[Any]:
        """Return the values of all holes, also of those that never change."""
        if len(values) == len(self._holes):
            return values
        holes = self._holes.copy()
        for at, value in zip(self._template.changing, values, strict=True):
            holes[at] = value
        return holes


class OnPath(Repeated):
    """The same for a session with a search path. The executor resolves the names for ``steps``. ``run`` uses
    these names until the path or the catalog changes."""

    def __init__(self, executor: Executor, template: Template, request: pb.Request, lane: Lane) -> None:
        super().__init__(executor, template, request, lane)
        self._lane = lane
        self._resolved_for: object = None

    def steps(self, values: list[Any]) -> Steps:
        usual = super().steps(values)
        state = self._state()

        async def statement(transaction: Transaction, call: Call) -> Result:
            self._fingerprint, _ = fingerprint_of(call.request, call.lane.namespace)
            call.work.fingerprint = self._fingerprint
            self._resolved_for = state
            return await usual.function(transaction, call)

        return Steps(statement, 1, usual.writes)

    def request_for_steps(self, values: list[Any]) -> pb.Request:
        """Always include the values, because a rule may only ask for them once the names have been resolved."""
        return self._bound(values)

    def _bind(self, call: Call, values: list[Any]) -> None:
        """The call already has the values, and its names are resolved."""

    def _is_resolved(self) -> bool:
        return self._resolved_for is not None and self._state() == self._resolved_for

    def _state(self) -> object:
        """Return what the meaning of the names depends on, or None in a transaction, which has its own catalog."""
        io = self._executor.fast_path.reader(monotonic()) if self._lane.transaction is None else None
        return None if io is None else (self._executor.pipeline.policy.version, self._lane.path.schemas)
