"""Save a store as a checkpoint: one file with all pairs. A store in etcd does this, and has all pairs in memory."""

from __future__ import annotations

from typing import Any

from kvql_server.engines.hashtable.persistence import Attempts
from kvql_server.engines.hashtable.persistence.checkpoint_job import Job
from kvql_server.engines.hashtable.wal import WriteAheadLog


class CheckpointSaver:
    def __init__(self, wal: WriteAheadLog) -> None:
        self.wal = wal
        self.attempts = Attempts()
        recovered = wal.recovered
        self.began = wal.clock.now() if recovered.began is None else recovered.began
        """The time of the last checkpoint, even of an earlier opening, or else that of the first commit."""
        self.began_steady = wal.clock.steady()
        """The steady time of the last checkpoint, or else of the opening."""
        self._revision = -1 if recovered.records else recovered.revision
        self._trimmed = wal.store.trimmed
        """How often history had been removed at the last checkpoint."""

    @property
    def is_current(self) -> bool:
        """Whether a new checkpoint would have the same content as the last one."""
        store = self.wal.store
        return store.revision == self._revision and store.trimmed == self._trimmed

    @property
    def has_ended_values(self) -> bool:
        """Whether the files contain values whose history has ended."""
        store = self.wal.store
        return store.trimmed != self._trimmed or store.has_unkept

    def save(self) -> None:
        wal = self.wal
        threads = wal.store.threads
        threads.inside(lambda: wal.expire_all(wal.clock.now()))
        job = wal.rotate(lambda: Job(wal.folder, wal.store, wal.clock.now()))
        try:
            job.write(wal.log.segment.number)
        finally:
            threads.inside(job.close)
        threads.inside(lambda: self._note_saved(job))

    def _note_saved(self, job: Job) -> None:
        self._revision, self._trimmed = job.state
        self.wal.store.forget_unkept(self._revision)
        self.began = self.wal.clock.now()
        self.began_steady = self.wal.clock.steady()
        self.attempts.saved_at = self.began
        self.attempts.error = None

    def sample_ranges(self, namespace: str, count: int, least: int) -> list[tuple[str, str]]:
        return []  # no pair is only in a file

    def status(self) -> dict[str, Any]:
        return {"last_checkpoint": self.attempts.saved_at, "checkpoint_error": self.attempts.error}

    def close(self) -> None:
        """Do nothing: no checkpoint stays open."""
