"""Find the jobs that ``reset-time`` leaves in the future, and build the statements that bring them back.

A job's ``due`` is an ordinary value, and a reset changes no values. So no worker would get a job that was pushed, taken
or retried while ``now()`` was ahead.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from kvql import errors
from kvql.language.full_names import is_temporary
from kvql.language.names import in_quotes
from kvql.values import Json, from_micros, literal, parse_timestamp, to_micros
from kvql_server.catalog.records import NAMESPACE, Namespace, decode
from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.engines.entries import Entry, Tombstone
from kvql_server.engines.hashtable.store import Store

_TRANSACTION_US: Final = 3_600_000_000
"""``now()`` is the start of a transaction, so a job's ``due`` may be this much earlier than its commit."""


class StrandedQueue(NamedTuple):
    name: str
    jobs: int
    statement: str


class _Job(NamedTuple):
    id: Any
    due: int
    written_at: int


def find(store: Store, now: int, wrong: range, ahead: int) -> Iterator[StrandedQueue]:
    """Yield the queues with stranded jobs, in a store that has not been reset yet.

    ``wrong`` has the times of the commits whose ``now()`` was wrong, and ``ahead`` is the error of their clock. All are
    in microseconds."""
    earliest = max(now, wrong.start - _TRANSACTION_US)
    for name, record in _queues(store):
        stranded: list[_Job] = []
        others: list[_Job] = []
        for job in _jobs(store, name, record):
            # a job that was scheduled with the right clock is meant to wait
            is_stranded = job.written_at in wrong and job.due > earliest
            (stranded if is_stranded else others).append(job)
        if stranded:
            yield StrandedQueue(name, len(stranded), _statement(name, stranded, others, ahead))


def _live(store: Store, storage: str, key: str) -> Entry | None:
    entry = store.current(storage, key)
    return None if type(entry) is Tombstone else entry


def _queues(store: Store) -> Iterator[tuple[str, Namespace]]:
    system = store.tables.get(SYSTEM_NAMESPACE)
    for key in sorted(system.entries) if system is not None else ():
        name = key.removeprefix(NAMESPACE)
        if name == key or is_temporary(name) or (entry := _live(store, SYSTEM_NAMESPACE, key)) is None:
            continue
        record = decode(entry.value, Namespace)
        if record.is_queue:
            yield name, record


def _jobs(store: Store, name: str, record: Namespace) -> Iterator[_Job]:
    storage = record.storage_of(name)
    table = store.tables.get(storage)
    if table is None or not record.fields_by_name["due"].type.startswith("timestamp"):
        return
    for key in table.entries:
        if (entry := _live(store, storage, key)) is None:
            continue
        row = entry.value if record.conversion is None else record.conversion.value(entry.value, entry.revision)
        cells = row.load() if type(row) is Json else {}
        try:
            due = to_micros(parse_timestamp(cells.get("due") or ""))
        except (errors.Error, OverflowError):
            continue  # NULL or infinity, which no clock has caused
        yield _Job(cells.get("id"), due, entry.updated_at)


def _statement(name: str, stranded: list[_Job], others: list[_Job], ahead: int) -> str:
    """Return an UPDATE of exactly the stranded jobs. New jobs keep their delay. Those that a worker has taken become
    due at once, because that worker had to stop for the reset."""
    first = min(job.due for job in stranded)
    last = max(job.due for job in stranded)
    condition = f"due BETWEEN {literal(from_micros(first))} AND {literal(from_micros(last))}"
    between = [job for job in others if first <= job.due <= last]
    if between:
        operator, listed = ("NOT IN", between) if len(between) < len(stranded) else ("IN", stranded)
        condition += f" AND id {operator} ({', '.join([literal(job.id) for job in listed])})"
    # in seconds, because the length of a day depends on the session's time zone
    shift = f"INTERVAL '{-(-ahead // 1_000_000)} seconds'"
    return (
        f"UPDATE {in_quotes(name)} SET due = CASE WHEN tries = 0 THEN due - {shift} ELSE now() END WHERE {condition};"
    )
