"""Measure how many pairs and bytes a commit would add to each namespace."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from contextlib import closing

from kvql_server.collections.heads import members_bytes
from kvql_server.collections.layout import FIRST_KEY
from kvql_server.engines.base import MEMBERS, SYSTEM_NAMESPACE, Clear, Put, PutRun, Write
from kvql_server.engines.management import ManagedEngine
from kvql_server.engines.sizes import pair_bytes


class Growth:
    """The number of pairs and bytes that a commit would add to each namespace. A number is negative if the commit
    removes more than it adds. The names are those under which the engine stores the namespaces."""

    def __init__(self) -> None:
        self.pairs = Counter[str]()
        self.bytes = Counter[str]()
        self.written_pairs = Counter[str]()
        self.written_bytes = Counter[str]()
        """The size of the pairs that the commit puts. Eviction cannot make a namespace smaller than that."""
        self.removes = False
        """Whether the commit removes a pair."""
        self._cleared: set[str] = set()

    async def add(self, engine: ManagedEngine, writes: Iterable[Write]) -> None:
        """Count the pairs and bytes that these writes add or remove. Pass the writes in the order of the commit."""
        last: dict[str, dict[str, int]] = {}
        for write in writes:
            if isinstance(write, Clear):
                last.pop(write.namespace, None)
                self._clear(engine, write.namespace)
            elif not (write.namespace.endswith(MEMBERS) and write.key < FIRST_KEY):  # EXPIRE needs no space
                if isinstance(write, Put):
                    self.written_bytes[write.namespace] += members_bytes(write.value)
                size = pair_bytes(write.key, write.value) if isinstance(write, Put) else 0
                last.setdefault(write.namespace, {})[write.key] = size
        with closing(engine.snapshot()) as snapshot:
            for name, new in last.items():
                entries = [] if name in self._cleared else await snapshot.get_many(name, list(new))
                old = [
                    (key, pair_bytes(key, entry.value))
                    for key, entry in zip(new, entries, strict=False)
                    if entry is not None
                ]
                self.bytes[name.removesuffix(MEMBERS)] += sum(new.values()) - sum(size for _, size in old)
                self.removes |= any(not new[key] for key, _ in old)
                if name.endswith(MEMBERS):  # a collection is one key, and its head has counted all its bytes
                    continue
                puts = sum(size > 0 for size in new.values())
                self.written_pairs[name] += puts
                self.written_bytes[name] += sum(new.values())
                self.pairs[name] += puts - len(old)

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
            self.removes |= pairs > 0

    @property
    def user_bytes(self) -> int:
        """The number of bytes that the commit adds to the namespaces of users."""
        return self.bytes.total() - self.system_bytes

    @property
    def system_bytes(self) -> int:
        """The number of bytes that the commit adds to the system namespace, which has the server's own records."""
        return self.bytes[SYSTEM_NAMESPACE]
