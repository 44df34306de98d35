"""Carry out SHOW STATUS. ``/metrics`` has the same figures."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator, Sized
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from kvql import errors
from kvql.result import Result, ResultColumn
from kvql.values import Type
from kvql_server.catalog.records import Catalog
from kvql_server.engines.admin_interface import ManagedEngine
from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.request.context import Call
from kvql_server.request.sessions import Sessions
from kvql_server.system.figures import Gauge, Timer
from kvql_server.transaction import Transaction

STATUS: Final = (*[ResultColumn(name, Type.TEXT) for name in ("name", "kind", "outcome")], ResultColumn("value"))


async def show(transaction: Transaction, call: Call) -> Result:
    with transaction.looking():
        if not await call.access.is_admin(transaction, call.principal):
            raise errors.error(
                errors.PERMISSION_DENIED, "permission denied: only administrators can view the server status"
            )
    figures = call.sessions.figures
    numbers = gauges(call.engine, call.sessions, call.watches, call.access.catalog)
    rows: list[Any] = [(name, None, None, value) for name, value in numbers]
    rows += [("statements_total", *outcome) for outcome in figures.outcomes()]
    for kind, timer in sorted(figures.statements.items()):
        rows += _times("statement_seconds", kind, timer)
    rows += _times("sync_seconds", None, figures.sync)
    rows += _times("lock_wait_seconds", None, figures.lock_waits)
    return Result(STATUS, rows, len(rows))


def _times(name: str, kind: str | None, timer: Timer) -> list[tuple[str, str | None, None, float]]:
    count = sum(timer.counts)
    values = {"count": count, "sum": round(timer.sum_s, 6), "p50": timer.quantile(0.5), "p99": timer.quantile(0.99)}
    return [(f"{name}_{part}", kind, None, value) for part, value in values.items() if count or part == "count"]


def gauges(engine: ManagedEngine, sessions: Sessions, watches: Sized, catalog: Catalog) -> Iterator[Gauge]:
    """Yield the figures that are a single number."""
    figures, snapshot = sessions.figures, engine.snapshot()
    revision = snapshot.revision
    now = snapshot.time - snapshot.pause_us
    snapshot.close()
    uptime_s = round(time.monotonic() - figures.begun_s, 3)
    yield from {"uptime_seconds": uptime_s, "commits_total": revision, "conflicts_total": figures.conflicts}.items()
    if engine.abilities.is_near:
        usage = list(engine.usage())
        yield "pairs", sum(engine.size(name)[0] for name, _, _ in usage if name != SYSTEM_NAMESPACE)
        yield "pair_bytes", engine.pair_bytes
        yield "history_bytes", sum(history for _, _, history in usage)
    open_ones = list(sessions)
    yield "request_bytes", sum(account.used for account in {session.account for session in open_ones})
    with suppress(OSError):
        yield "resident_bytes", int(Path("/proc/self/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")
    yield from {"sessions": len(open_ones), "watches": len(watches)}.items()
    yield "deadlocks_total", figures.deadlocks
    yield "locks", len(sessions.locks.holders)
    yield "lock_waiters", sum(map(len, sessions.locks.queues.values()))
    for name, count in catalog.cache_counts().items():
        yield f"cache_{name}_total", count
    status = engine.status()
    yield "history_default_seconds", engine.history_defaults[0] // 1_000_000
    if "history" in status:
        yield from _history(list(status["history"].values()), now, engine.history_defaults[0])
    if "last_checkpoint" in status:
        last = status["last_checkpoint"]
        yield "checkpoint_age_seconds", uptime_s if last is None else max(0, round((now - last) / 1_000_000, 3))
        yield "checkpoint_failed", int(status["checkpoint_error"] is not None)
    for name in ("erasure_waits", "disk_free_bytes", "disk_writable_bytes"):
        if name in status:
            yield name, int(status[name])
    for source in figures.sources:
        yield from source()


def _history(histories: list[dict[str, Any]], now: int, default_us: int) -> Iterator[Gauge]:
    reaches = [min(one["period"], max(0, now - (one["oldest_time"] or 0))) for one in histories]
    yield "history_disk_bytes", sum(one["disk_bytes"] for one in histories)
    yield "history_reach_seconds", min(reaches, default=default_us) // 1_000_000
    yield "history_shortened", sum(reach < one["period"] for reach, one in zip(reaches, histories, strict=True))
