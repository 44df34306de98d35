"""Decide when a store saves, merges and erases, and run that work.

Start with ``rules``. Its function ``next_job`` chooses a job without touching a file, from the plain values with which
``scheduling_inputs`` describes the store. A *runner* carries the job out with the functions of ``persistence``:

- ``program`` runs it between two statements, within a budget of bytes. Among small writes, it spreads each step of a
  merge over many statements (``persistence.gradual``).
- ``server`` runs it in the ``worker``, a thread beside the event loop. So does ``checkpoints``, for etcd.

Suppose that 3,000 small commits are only in the log, and the writes have paused:

1. The state has ``log.commits == 3000``, and the limit is 2,048. So the job is ``SAVE``.
2. At a later call the log is short, and the job is ``MERGE``. The runner asks ``lsm.choosing`` for layers that are
   worth merging. If there are none, it does nothing.
3. When the history of a replaced value has ended, the state has ``is_overdue``. The job is then ``ERASE``.

A bulk commit writes layers, too. ``bulk`` has its steps, and each runner has a *host* that makes room for them.

A save runs in a thread, with about a quarter of a core; only bulk writes wait for it, if the log has grown to four
times the length at which it is saved.

If another ``VACUUM`` follows on a server within a second, and no commit came between them, it rewrites only the files
with values whose history has ended.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING, Protocol

from kvql_server.engines import base
from kvql_server.engines.hashtable.store import UPKEEP_STEPS

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.maintenance.bulk import Host
    from kvql_server.engines.hashtable.wal import WriteAheadLog


class Runner(Protocol):
    """Runs the upkeep of one engine."""

    def steps(self) -> Iterator[None]:
        """Do the work that is due. Other requests may run at each ``yield``."""

    def before_commit(self, transactions: Sequence[base.Transaction]) -> Sequence[base.Transaction]:
        """Read what these commits need from the files, and return the transactions to commit."""

    def bulk_host(self) -> Host | None:
        """Return the host for a bulk commit, or None if this engine makes none."""

    def rewrite(self) -> None:
        """Rewrite all files, and block the thread meanwhile. Raises :class:`base.EngineError`."""

    async def vacuum(self, pause: base.Pause) -> None:
        """Do the same, but let other requests run if that is possible."""

    def erase_purged(self) -> None:
        """Remove the values of purged namespaces from the files now."""

    async def erase_rows(self, pause: base.Pause) -> None:
        """See ``admin_interface.Erasing``."""

    async def free_spare(self, size: int, pause: base.Pause) -> None:
        """See ``admin_interface.Archiving``."""

    async def free_space(self, size: int, pause: base.Pause) -> None:
        """See ``admin_interface.Archiving``."""

    async def finish_purge(self, pause: base.Pause) -> None:
        """See ``admin_interface.Rewriting``."""

    def before_close(self) -> None:
        """Do the work that should not wait for the next opening."""


def is_working(wal: WriteAheadLog) -> bool:
    """Return whether upkeep may go on: the store is open, has not failed, and still has its lock."""
    wal.check_lock()
    return not wal.is_closed and wal.failed is None


def tend_tables(wal: WriteAheadLog, history_time: Callable[[], int]) -> Iterator[None]:
    """Remove expired pairs and free memory, in a store that no other program uses."""
    yield from wal.store.in_steps(wal.expire_due, UPKEEP_STEPS)
    yield from wal.store.tidy(history_time())
    write_queue(wal)


def write_queue(wal: WriteAheadLog) -> None:
    """Let the log write the commits for which no client waits, such as the removal of expired pairs."""
    if not wal.is_closed and wal.log.mode == "always" and wal.log.has_queued:
        wal.log.poke()
