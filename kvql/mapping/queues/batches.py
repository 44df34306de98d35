# Made by tools/make_sync.py from kvql/mapping/queues/async_batches.py. Never edit: run `make sync`.
"""Work on several jobs with one statement and one commit.

Every job in a batch is an ordinary job, which the worker can also finish or retry by itself. While the batch's ``with``
block runs, a single keeper renews the leases of all its unfinished jobs.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from datetime import timedelta
from time import monotonic
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, Self, overload

from kvql import errors
from kvql._sync.connection import Connection
from kvql.client.open_blocks import outside_blocks
from kvql.mapping.backend import Backend
from kvql.mapping.pairs import _fetch
from kvql.mapping.queues.leases import LOG, STOP_S, Lease
from kvql.mapping.queues.table import DONE, GIVE_BACK, RENEW, JobTable
from kvql.mapping.queues.threads import Keeper
from kvql.mapping.values import V
from kvql.values import Json

if TYPE_CHECKING:
    from kvql.mapping.queues.jobs import Job

_ROWS_MAX: Final = 500
"""The number of jobs in one INSERT."""
_LENGTH_MAX: Final = 500_000
"""The total length of the values in one INSERT. Even at four bytes for each character, they fit into a message."""
_LOOK_S: Final = 0.002
_RETURN: Final = "UPDATE {} SET due = now()"


class JobBatch(Sequence["Job[V]"]):
    """The jobs that ``take_many`` has returned, as a sequence.

    ``with batch:`` keeps renewing the leases of all unfinished jobs. It never finishes a job by itself, so call
    ``done_many`` or run each job in its own block. When the block ends, the unfinished jobs return to the queue.
    Those whose ``value`` you have read use up an attempt, and so do all of them if you haven't read or finished any.

    If the block raises an ``Exception``, the unfinished jobs whose ``value`` you have read count as failed. The error
    is then logged, they are scheduled for a retry, and your code continues after the block. If there is no such job,
    or a transaction is open, the exception is raised as usual.
    """

    def __init__(self, table: JobTable[Backend], jobs: list[Job[V]], lease: timedelta) -> None:
        self._table = table
        self._jobs = jobs
        self._lease = Lease(lease)
        self._last_renewal = Lease(lease)
        """Unlike ``_lease``, this begins again only when a renewal has succeeded."""
        self._renewed: set[Job[V]] = set()
        self._in_flight: dict[object, set[Job[V]]] = {}
        """The jobs of each renewal that has begun but not ended."""
        self._keeper: Keeper | None = None
        self._lock = threading.RLock()
        """Protects ``_keeper`` and ``_in_flight`` if several threads work on the jobs."""

    def __repr__(self) -> str:
        return f"<batch of {len(self)} jobs of queue {self._table.name!r}>"

    def __len__(self) -> int:
        return len(self._jobs)

    def __iter__(self) -> Iterator[Job[V]]:
        return iter(self._jobs)

    @overload
    def __getitem__(self, index: int) -> Job[V]: ...
    @overload
    def __getitem__(self, index: slice) -> list[Job[V]]: ...
    def __getitem__(self, index: int | slice) -> Job[V] | list[Job[V]]:
        return self._jobs[index]

    def __enter__(self) -> Self:
        for job in self._jobs:
            job._kvql_batch = self
            job._keep()
        return self

    def __exit__(self, kind: type[BaseException] | None, e: BaseException | None, tb: TracebackType | None) -> bool:
        for job in self._jobs:
            job._kvql_batch = None
            job._stop_keeping()  # it has a keeper of its own if its lease has another length
        self._renewed.clear()
        self._stop_keeper()
        backend = self._table.backend
        if backend.is_in_transaction and e is not None:
            return False  # the transaction will be rolled back, and the leases will expire
        # a job that was sent to another process may be waiting for its retry, so leave its row alone
        unfinished = [job for job in self._jobs if not (job._is_settled or job._kvql_was_sent)]
        started = [job for job in unfinished if job._kvql_was_read]
        failed = started if isinstance(e, Exception | SystemExit) else []
        for job in failed:
            job.__exit__(kind, e, tb)
        abandoned = []
        if e is None:
            abandoned = started or (unfinished if len(unfinished) == len(self._jobs) else [])
        try:
            self._give_back(set(unfinished) - set(failed) - set(abandoned))
            self._use_up_attempts(abandoned)
        except errors.Error as failure:
            LOG.warning("could not return the unfinished jobs to queue %s: %s", self._table.name, failure)
        return bool(failed) and isinstance(e, Exception)

    def _use_up_attempts(self, jobs: list[Job[V]]) -> None:
        """Return jobs that were neither finished nor retried, so that they can't run forever."""
        returned = _settle(self._table, _RETURN, jobs, must_hold=False, timeout=None)
        if returned:
            message = "%s of the jobs in a batch from queue %s were not finished, so they have used up an attempt"
            LOG.warning(message, len(returned), self._table.name)

    def _give_back(self, jobs: Collection[Job[V]]) -> set[Job[V]]:
        return _settle(self._table, GIVE_BACK, jobs, must_hold=False, timeout=None)

    def _keep(self, job: Job[V]) -> bool:
        """Renew a job's lease from now on. Return False if ``extend`` has given it another length."""
        is_ours = job._lease.length == self._lease.length
        with self._lock:
            if is_ours and not job._is_settled:
                self._renewed.add(job)
            if self._renewed and self._keeper is None:
                self._keeper = Keeper(self._table.backend, self._lease, self._renew_on)
        return is_ours

    def _stop_keeping(self, job: Job[V]) -> None:
        """Make sure that no renewal will write a job's row. ``_keep`` then resumes the renewal of the other jobs."""
        with self._lock:
            self._renewed.discard(job)
        had_keeper = self._stop_keeper()
        ends_s = monotonic() + STOP_S
        # the renewal may belong to a keeper that another worker is stopping, or to that worker itself
        while any(job in jobs for jobs in list(self._in_flight.values())):
            if monotonic() >= ends_s:
                break
            time.sleep(_LOOK_S)
        if not had_keeper or self._last_renewal.extend_in_s:
            return
        # Stopping the keeper can cancel a renewal, so a steady series of short jobs could prevent all of them.
        self._lease.extend_at_once()
        if not self._table.backend.is_in_transaction:
            with suppress(errors.Error), outside_blocks():  # the next keeper tries again, and logs the error
                self._table.backend.run(self._renew_on)
                self._lease.begin_again()

    def _stop_keeper(self) -> bool:
        """Return whether there was a keeper."""
        with self._lock:
            keeper = self._keeper
            self._keeper = None
        if keeper is not None:
            keeper.stop()
        return keeper is not None

    def _renew_on(self, connection: Connection) -> bool:
        renewal = object()
        try:
            with self._lock:
                jobs = self._in_flight[renewal] = set(self._renewed)
            renewed = _change(connection, self._table, RENEW, [self._lease.length], list(jobs))
        finally:
            self._in_flight.pop(renewal, None)
        self._last_renewal.begin_again()
        return bool(renewed)


def insert_jobs(
    connection: Connection, table: str, values: list[Any], delay: timedelta, max_tries: int, skips: bool
) -> list[int | None]:
    """Insert jobs in one commit, and return their IDs. If it ``skips`` conflicts, a skipped job has None."""
    row = f"(?, now() + ?, {max_tries})" if delay else f"(?, now(), {max_tries})"
    ending = "ON CONFLICT DO NOTHING RETURNING id" if skips else "RETURNING id"

    def insert(target: Connection, some: list[Any]) -> list[int | None]:
        statement = f"INSERT INTO {table} (job, due, max_tries) VALUES {', '.join([row] * len(some))} {ending}"
        parameters = [one for value in some for one in (value, delay)] if delay else some
        return [number for (number,) in _fetch(target, statement, parameters)] or [None]

    # RETURNING doesn't say which of several rows were skipped
    groups = [[value] for value in values] if skips else list(_groups(values))
    if len(groups) == 1:
        return insert(connection, groups[0])
    with connection.transaction() as transaction:
        numbers = [number for group in groups for number in insert(transaction, group)]
    return numbers


def _groups(values: list[Any]) -> Iterator[list[Any]]:
    """Split values into groups that are small enough for one statement."""
    group: list[Any] = []
    length = 0
    for value in values:
        text = value.text if type(value) is Json else value
        size = len(text) if type(text) is str else 0
        if group and (len(group) == _ROWS_MAX or length + size > _LENGTH_MAX):
            yield group
            group = []
            length = 0
        group.append(value)
        length += size
    yield group


def finish_jobs(table: JobTable[Backend], jobs: Collection[Job[V]], timeout: float | None) -> set[Job[V]]:
    """Delete the jobs that this worker still holds, and return them. In a transaction, it must hold them all."""
    return _settle(table, DONE, jobs, must_hold=table.backend.is_in_transaction, timeout=timeout)


def _settle(
    table: JobTable[Backend], statement: str, jobs: Collection[Job[V]], *, must_hold: bool, timeout: float | None
) -> set[Job[V]]:
    """Run the statement that ends this worker's attempt at each job, and return the jobs that it has changed."""

    def settle_on(connection: Connection) -> set[Job[V]]:
        held = [job for job in jobs if not job._is_settled]
        changed = _change(connection, table, statement, [], held, timeout)
        for job in changed:
            job._is_settled = True
            connection._on_rollback(job._unsettle)
        if must_hold and len(changed) < len(jobs):
            next(job for job in jobs if job not in changed)._kvql_raise_lost(connection)
        return changed

    if not jobs:
        return set()
    try:
        for job in jobs:
            job._stop_keeping()
        return table.backend.run(settle_on)
    finally:
        for job in jobs:
            job._keep()


def _change(
    connection: Connection,
    table: JobTable[Backend],
    statement: str,
    parameters: list[Any],
    jobs: list[Job[V]],
    timeout: float | None = None,
) -> set[Job[V]]:
    """Run a statement without WHERE on the rows of the jobs that this worker still holds, and return those jobs."""
    if not jobs:
        return set()
    by_tries: dict[int, list[int]] = {}
    for job in jobs:
        by_tries.setdefault(job.tries, []).append(job.id)
    condition = " OR ".join(["tries = ? AND id = ANY(?)"] * len(by_tries))
    receipts = [one for group in by_tries.items() for one in group]
    if len(by_tries) > 1:
        condition = f"({condition}) AND id = ANY(?)"  # this lets the planner use the primary key
        receipts.append([job.id for job in jobs])
    text = f"{statement.format(table.quoted_name)} WHERE {condition} RETURNING id, tries"
    changed = set(_fetch(connection, text, parameters + receipts, timeout=timeout))
    return {job for job in jobs if (job.id, job.tries) in changed}
