"""A wait that the client's deadline cuts short fails, instead of reporting that there is nothing to take."""

import pytest
from kvql_server.engines import opening
from kvql_server.statements.watching.waiters import Waiters
from kvql_server.system.clock import SystemClock

import kvql
from tests.server.executor.test_short_requests import served
from tests.servers import WAIT_S


@pytest.mark.parametrize("statement", ["POP q", "TAKE FROM mail"])
async def test_a_timer_that_fires_before_the_deadline(statement, monkeypatch):
    async def time_out_early(*_, **__):
        return None

    monkeypatch.setattr(Waiters, "_wait_in", time_out_early)
    async with served(opening.in_memory(SystemClock())) as shop:
        await shop.root.execute("CREATE QUEUE mail")
        assert (await shop.root.execute(f"{statement} WAIT 1s", timeout=WAIT_S)).rowcount == 0
        with pytest.raises(kvql.Error) as refused:
            await shop.root.execute(f"{statement} WAIT 1h", timeout=WAIT_S)
        assert refused.value.sqlstate == "57014"
