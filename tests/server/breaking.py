"""An executor without a server, on an engine that refuses chosen commits."""

from __future__ import annotations

from collections.abc import Sequence

from kvql_server.catalog.auth import LOCAL
from kvql_server.engines import base
from kvql_server.executor import Executor, Lane, step
from kvql_server.system.clock import ManualClock

from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from tests.server.engines.oracle import Oracle
from tests.server.support import command


class Breaking(Oracle):
    """An engine that is full at the commits whose numbers are in ``full_at``."""

    full_at: Sequence[int] = ()
    commits = 0

    async def commit_many(
        self, transactions: Sequence[base.Transaction], relied: Sequence[base.Guard] = ()
    ) -> list[base.CommitOutcome]:
        self.commits += 1
        if self.commits in self.full_at:
            raise base.StoreFull("no space left")
        return await super().commit_many(transactions, relied)


class Store:
    """Runs requests on the executor directly."""

    def __init__(self) -> None:
        self.clock = ManualClock()
        self.engine = Breaking(clock=self.clock)
        self.executor = Executor(self.engine, self.clock)

    def run(self, sent: pb.Request, lane: Lane | None = None) -> Result:
        return step(self.executor.execute(sent, lane or Lane(), LOCAL, self.executor.work()))

    def keys(self) -> list[str]:
        rows = self.run(command("SHOW KEYS", "shop")).rows
        return [key for (key,) in rows]
