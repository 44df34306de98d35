"""Save the tables to files, so that the log before them can be removed. This package knows how; ``maintenance`` decides
when.

There are two ways. ``checkpoints`` writes all pairs to one file, for etcd. ``layers`` writes only the changes, for a
folder: its files are an LSM tree, and the changed pairs in the tables are the memtable. Start with ``layers``.

Suppose that layer 1 has ``a = 1`` and ``b = 2``, and the log has the later commits ``a = 3`` and ``DELETE b``:

1. A save begins a new log file, and ``changes`` writes layer 2, with ``a = 3`` and a tombstone for ``b``.
2. It replaces MANIFEST, which then names both layers and only the new log file. A crash before this leaves the old
   MANIFEST and the old log, so nothing is lost. Afterwards, the old log file is removed.
3. A read of ``a`` asks the table, then layer 2, and finds 3. Each further level makes reads slower.
4. So ``merges`` later writes layer 3, with only ``a = 3``, and replaces MANIFEST again. This is compaction.
5. The values 1 and 2 must leave the disk when their history has ended, even if no merge is due. ``erasing`` does that.

``merger`` remembers the work between two steps, and ``room`` keeps all of it out of the space that writes need.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, Protocol

from kvql_server.system.logs import logger

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.wal import WriteAheadLog

_LOGGER_NAME: Final = "kvql_server.engines.hashtable.saving"
"""The module's former name, which logging configurations may refer to."""

RETRY_US: Final = 10_000_000
"""The time after which a failed save is tried again."""


class Attempts:
    """The outcome of the last attempts to write files."""

    def __init__(self) -> None:
        self.saved_at: int | None = None
        self.error: str | None = None
        """The reason why the last attempt has failed. The next success removes it."""
        self.retry_at = 0
        """The steady time before which upkeep makes no further attempt."""

    def postpone(self, wal: WriteAheadLog, error: Exception) -> None:
        """Log a failure of upkeep, unless it repeats the last one, and let the next attempt wait."""
        if str(error) != self.error:
            logger(_LOGGER_NAME).error(
                "background maintenance of %s failed and will be retried: %s", wal.folder.path, error
            )
        self.retry_at = wal.clock.steady() + RETRY_US
        self.error = str(error)


class Saver(Protocol):
    """A way to save."""

    attempts: Attempts

    def save(self) -> None:
        """Write the commits of the log to other files, name these in MANIFEST, and remove the log before them."""

    def sample_ranges(self, namespace: str, count: int, least: int) -> list[tuple[str, str]]:
        """See ``admin_interface.Sampling``."""

    def status(self) -> dict[str, Any]:
        """Return ``last_checkpoint``, ``checkpoint_error`` and further figures for operators."""

    def close(self) -> None: ...
