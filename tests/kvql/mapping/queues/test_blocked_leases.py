"""A running job stays with its worker, even if a long write keeps the worker from renewing its lease."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from unittest.mock import Mock

import pytest

import kvql
import kvql.aio
from kvql import errors
from kvql.mapping.queues.leases import Lease
from kvql.mapping.queues.threads import Keeper
from tests.kvql.mapping.queues.test_outages import long_write
from tests.servers import WAIT_S, wait_until


@pytest.mark.long
@pytest.mark.parametrize("taker", ["thread", "fast path", "waiting thread", "task", "waiting task"])
def test_a_renewal_goes_before_a_take_that_has_waited_longer(tmp_path, without_syncs, taker):
    timeout = 0.01 if taker.startswith("waiting") else 0

    async def take_async():
        async with kvql.aio.open(tmp_path) as own:
            return await own.queue("mail").take(timeout=timeout)

    def take():
        return asyncio.run(take_async()) if taker.endswith("task") else mail.take(timeout=timeout)

    with ThreadPoolExecutor() as threads, kvql.open(tmp_path) as store, kvql.connect(tmp_path, autocommit=True) as con:
        mail = store.queue("mail")
        for _ in range(20 if taker == "fast path" else 1):
            mail.push("earlier")
            assert threads.submit(take).result(WAIT_S) is not None
        mail.push("running")
        running = mail.take()
        running.extend(0.001)
        with long_write(tmp_path):
            taken = threads.submit(take)
            [(blocked_at,)] = con.execute("SELECT now()")
            wait_until(lambda: con.execute("SELECT now() - 1s > ?", [blocked_at]).fetchone()[0])
        running.extend(60)
        assert taken.result(WAIT_S) is None


def test_a_renewal_that_has_timed_out_is_retried_at_once():
    busy = errors.error(errors.LOCK_NOT_AVAILABLE, "timed out").about(reason=errors.Reason.WRITE_LOCK_BUSY)
    backend = Mock(is_closed=False, run_urgently=Mock(side_effect=[busy, False]))
    lease = Lease(timedelta(hours=1))
    lease.extend_at_once()
    keeper = Keeper(backend, lease, Mock())
    try:
        wait_until(lambda: backend.run_urgently.call_count > 1)
    finally:
        keeper.stop()
    assert backend.run_urgently.call_count == 2
