"""Keep the session of a client whose requests run one after the other: by Redis' or PostgreSQL's protocol, or HTTP."""

from __future__ import annotations

from collections.abc import Iterable

from kvql_server.catalog.auth import Principal
from kvql_server.catalog.throttle import host_of
from kvql_server.frontends.shared.backend import Backend
from kvql_server.request.running_request import Freshness, Work
from kvql_server.request.session_state import Lane
from kvql_server.request.sessions import STOPPED, OpenSession
from kvql_server.system.user_limits import Held


class LaneSession(OpenSession):
    """A session with one lane. ``peer`` is the address of its client."""

    work: Work | None = None
    """The request that runs now."""
    _is_stopped = False

    def __init__(self, backend: Backend, principal: Principal, peer: str) -> None:
        super().__init__(backend.executor.sessions.account(principal.name), host_of(peer))
        self.backend, self.executor, self.principal, self.peer = backend, backend.executor, principal, peer
        self.lane = Lane(account=self.account, peer=peer)
        self.lane.path = self.path
        self.freshness = Freshness()
        self.held = Held(self.account)
        """Counts the memory that belongs to no statement, such as that of subscriptions and cursors."""

    @property
    def lanes(self) -> Iterable[Lane]:
        return (self.lane,)

    def stop(self, asking: Work) -> None:
        for work in self.works:
            if work is not asking:
                work.cancel()
        self._is_stopped = True
        if self.work is None:
            self.finish_stop()

    def finish_stop(self) -> None:
        """Roll back after a CANCEL. Call this after each request, because a running one may use the transaction."""
        if self._is_stopped and self.lane.transaction is not None:
            self.lane.transaction.abandon(STOPPED)
        self._is_stopped = False
