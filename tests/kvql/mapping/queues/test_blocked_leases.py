"""A running job stays with its worker, even if a long write keeps the worker from renewing its lease."""

import asyncio
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from unittest.mock import Mock

import pytest
from kvql_server.frontends.local.session import LocalSession

import kvql
import kvql.aio
from kvql import errors
from kvql.mapping.queues.leases import Lease
from kvql.mapping.queues.threads import Keeper
from tests.kvql.mapping.queues.test_outages import long_write
from tests.servers import WAIT_S, wait_until

GRACE_S = 0.5


def watch_for_take(monkeypatch):
    """Return an event that is set when a TAKE asks for the write lock."""
    asked = threading.Event()
    get_ready = LocalSession._get_ready

    def note(session, request, *arguments, **options):
        if request.update_rows.lease_ms and not request.mode:  # a new queue first checks its table, without the lock
            asked.set()
        get_ready(session, request, *arguments, **options)

    monkeypatch.setattr(LocalSession, "_get_ready", note)
    return asked


def prolong_grace_period(monkeypatch):
    """If a TAKE grants the full grace period, prolong it until the returned event is set.

    On a busy machine, the test's own thread may need longer than that period to send its renewal.
    """
    renewed = threading.Event()
    yield_to_renewals = LocalSession._yield_to_renewals
    locked_at = {}

    def yield_until_renewed(session, take, work, waits):
        locked_s = locked_at.setdefault(work.begun_s, time.monotonic())  # a task comes here again after each pause
        yield_to_renewals(session, take, work, waits)
        while locked_s + GRACE_S <= session._grace_end_s < locked_s + WAIT_S and not renewed.is_set():
            session._grace_end_s = time.monotonic() + GRACE_S
            yield_to_renewals(session, take, work, waits)

    monkeypatch.setattr(LocalSession, "_yield_to_renewals", yield_until_renewed)
    return renewed


@pytest.mark.guarantee("queues")
@pytest.mark.long
@pytest.mark.parametrize("taker", ["thread", "fast path", "waiting thread", "task", "waiting task"])
def test_a_renewal_goes_before_a_take_that_has_waited_longer(tmp_path, without_syncs, monkeypatch, taker):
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
        asked = watch_for_take(monkeypatch)
        renewed = prolong_grace_period(monkeypatch)
        with long_write(tmp_path):
            taken = threads.submit(take)
            assert asked.wait(WAIT_S)
            [(blocked_at,)] = con.execute("SELECT now()")
            wait_until(lambda: con.execute("SELECT now() - 1s > ?", [blocked_at]).fetchone()[0])
        running.extend(60)
        renewed.set()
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
