"""Measure how many pairs and bytes a commit would add to each namespace, and decide whether it *makes room*.

A full store must accept the commits that help to empty it. The full disk, ``max_bytes`` and the quotas share one rule
for this. A commit makes room if it does not add to the data of users, and either removes something or updates a job.

Jobs need their own case because a worker must take a job before it can delete it. Taking, renewing and retrying are
UPDATEs, but they change only the queue's bookkeeping columns, and these changes don't count as data.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from contextlib import closing
from enum import Enum, auto
from typing import Final

from kvql.values import Json
from kvql_server.catalog.records import Namespace
from kvql_server.collections.heads import members_bytes
from kvql_server.collections.layout import FIRST_KEY
from kvql_server.engines.admin_interface import ManagedEngine
from kvql_server.engines.base import MEMBERS, SYSTEM_NAMESPACE, Clear, Entry, Put, PutRun, Write
from kvql_server.engines.sizes import PAIR_BYTES, pair_bytes, value_bytes
from kvql_server.request.idempotency import OUTCOME

RECORD_BYTES: Final = 1024
"""The number of bytes that a commit which makes room, such as DROP, may add to the server's own records."""
_LEASE_COLUMNS: Final = ("due", "tries", "max_tries")
_LEASE_CHARACTERS: Final = 64
"""The longest value in these columns. A table that was not made by CREATE QUEUE may have any types in them."""
_ERROR_CHARACTERS: Final = 2_000
"""The longest error that counts as bookkeeping. ``kvql.Job`` shortens its errors to this length."""


class _JobUpdate(Enum):
    LEASE = auto()
    """The job was taken, renewed or postponed."""
    ERROR = auto()
    """The job also got a new error text."""


def _job_update(record: Namespace, old: Entry, new: object) -> _JobUpdate | None:
    """Classify the write of a row in a queue. Return None if it changes more than the bookkeeping."""
    # the stored row may predate an ALTER TABLE, whereas the new row has today's columns
    before = old.value if record.conversion is None else record.conversion.value(old.value, old.revision)
    if type(before) is not Json or type(new) is not Json:
        return None
    old_cells = before.load()
    new_cells = new.load()
    names = old_cells.keys() | new_cells.keys()
    # compare the texts, because 1.0 and 1.000 are equal but differ in size
    changed = {name for name in names if repr(old_cells.get(name)) != repr(new_cells.get(name))}
    if not changed <= {*_LEASE_COLUMNS, "error"}:
        return None
    if any(len(str(new_cells.get(name))) > _LEASE_CHARACTERS for name in _LEASE_COLUMNS):
        return None
    if "error" not in changed:
        return _JobUpdate.LEASE
    error = new_cells.get("error")
    is_short = error is None or (type(error) is str and len(error) <= _ERROR_CHARACTERS)
    return _JobUpdate.ERROR if is_short else None


class Growth:
    """The number of pairs and bytes that a commit would add to each namespace. A number is negative if the commit
    removes more than it adds. The names are those under which the engine stores the namespaces.

    ``records`` maps these names to the catalog's records. Without it, the updates of jobs count like any others."""

    def __init__(self, records: Mapping[str, Namespace] | None = None) -> None:
        self._records = records or {}
        self.pairs = Counter[str]()
        self.bytes = Counter[str]()
        self.written_pairs = Counter[str]()
        self.written_bytes = Counter[str]()
        """The size of the pairs that the commit puts. Eviction cannot make a namespace smaller than that."""
        self.old_pairs = Counter[str]()
        self.old_bytes = Counter[str]()
        """The pairs that the commit replaces or removes. Here and in ``new_bytes``, members count separately."""
        self.new_bytes = Counter[str]()
        """The size of the keys and values that the commit puts, without the overhead of each pair."""
        self.removes = False
        """Whether the commit removes a pair."""
        self.error_bytes = Counter[str]()
        """The bytes that the error texts of jobs add. ``bytes`` includes no bookkeeping of jobs."""
        self.updates_jobs = False
        self._outcome_bytes = 0
        """The part of ``system_bytes`` that holds the stored result of the request."""
        self._cleared: set[str] = set()

    async def add(self, engine: ManagedEngine, writes: Iterable[Write]) -> None:
        """Count the pairs and bytes that these writes add or remove. Pass the writes in the order of the commit."""
        last: dict[str, dict[str, int]] = {}
        puts_of_jobs: dict[str, dict[str, Put]] = {}
        for write in writes:
            if isinstance(write, Clear):
                last.pop(write.namespace, None)
                self._clear(engine, write.namespace)
            elif not (write.namespace.endswith(MEMBERS) and write.key < FIRST_KEY):  # EXPIRE needs no space
                if isinstance(write, Put):
                    self.written_bytes[write.namespace] += members_bytes(write.value)
                size = pair_bytes(write.key, write.value) if isinstance(write, Put) else 0
                last.setdefault(write.namespace, {})[write.key] = size
                if isinstance(write, Put) and self._is_queue(write.namespace):
                    puts_of_jobs.setdefault(write.namespace, {})[write.key] = write
        with closing(engine.snapshot()) as snapshot:
            for name, new in last.items():
                entries = [] if name in self._cleared else await snapshot.get_many(name, list(new))
                old = [
                    (key, pair_bytes(key, entry.value))
                    for key, entry in zip(new, entries, strict=False)
                    if entry is not None
                ]
                self.bytes[name.removesuffix(MEMBERS)] += sum(new.values()) - sum(size for _, size in old)
                self.old_pairs[name] += len(old)
                self.old_bytes[name] += sum(size for _, size in old)
                self.new_bytes[name] += sum(size - PAIR_BYTES for size in new.values() if size)
                self.removes |= any(not new[key] for key, _ in old)
                if name == SYSTEM_NAMESPACE:
                    self._outcome_bytes += sum(size for key, size in new.items() if key.startswith(OUTCOME))
                    self._outcome_bytes -= sum(size for key, size in old if key.startswith(OUTCOME))
                if name in puts_of_jobs:
                    for key, entry in zip(new, entries, strict=False):
                        if entry is not None and new[key]:
                            self._discount_bookkeeping(puts_of_jobs[name][key], entry)
                if name.endswith(MEMBERS):  # a collection is one key, and its head has counted all its bytes
                    continue
                puts = sum(size > 0 for size in new.values())
                self.written_pairs[name] += puts
                self.written_bytes[name] += sum(new.values())
                self.pairs[name] += puts - len(old)

    def _is_queue(self, storage: str) -> bool:
        record = self._records.get(storage)
        return record is not None and record.is_queue

    def _discount_bookkeeping(self, put: Put, old: Entry) -> None:
        """Take the growth of a job's row out of ``bytes`` if only its bookkeeping has changed."""
        update = _job_update(self._records[put.namespace], old, put.value)
        if update is None:
            return
        grown = value_bytes(put.value) - value_bytes(old.value)
        self.updates_jobs = True
        self.bytes[put.namespace] -= grown
        if update is _JobUpdate.ERROR:
            self.error_bytes[put.namespace] += grown

    async def add_most(self, engine: ManagedEngine, run: PutRun) -> None:
        """Count the most that a run can add. Any of its statements may fail, so none makes space for another."""
        largest: dict[str, int] = {}
        for key, value in zip(run.keys, run.values, strict=True):
            largest[key] = max(largest.get(key, 0), pair_bytes(key, value))
        with closing(engine.snapshot()) as snapshot:
            entries = await snapshot.get_many(run.namespace, list(largest))
        for (key, size), entry in zip(largest.items(), entries, strict=True):
            old_size = 0 if entry is None else pair_bytes(key, entry.value)
            self.bytes[run.namespace] += max(0, size - old_size)
        self.pairs[run.namespace] += sum(entry is None for entry in entries)
        self.written_pairs[run.namespace] += len(largest)
        self.written_bytes[run.namespace] += sum(largest.values())

    def _clear(self, engine: ManagedEngine, name: str) -> None:
        if name not in self._cleared:
            self._cleared.add(name)
            pairs, size = engine.size(name)
            self.pairs[name] -= pairs
            self.bytes[name.removesuffix(MEMBERS)] -= size
            self.old_pairs[name] += pairs
            self.old_bytes[name] += size
            self.removes |= pairs > 0

    @property
    def makes_room(self) -> bool:
        """Whether the commit helps to empty the store, so that a full store must accept it."""
        # The stored result is left out, because that of TAKE or POP contains the whole job. Each user's results have a
        # limit of their own.
        if self.user_bytes > 0 or self.system_bytes - self._outcome_bytes > RECORD_BYTES:
            return False
        return self.removes or self.updates_jobs

    @property
    def user_bytes(self) -> int:
        """The number of bytes that the commit adds to the namespaces of users."""
        return self.bytes.total() - self.system_bytes

    @property
    def system_bytes(self) -> int:
        """The number of bytes that the commit adds to the system namespace, which has the server's own records."""
        return self.bytes[SYSTEM_NAMESPACE]
