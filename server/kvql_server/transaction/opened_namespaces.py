"""Remember the namespaces that a transaction has opened: where their pairs are, and which keys its user may use."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from itertools import islice
from typing import Final

from kvql_server.model.history_horizon import Horizon
from kvql_server.model.permitted_key_ranges import Range, Reach, denied

SECRET_READS_MAX: Final = 1_000
"""The number of keys that the audit log names for one statement and namespace."""


class Names:
    """Translates between the name of a namespace and its *storage*, under which the engine keeps its pairs."""

    __slots__ = ("horizons", "may_have_copied_secrets", "opened", "reaches", "secrets", "storages", "with_collections")

    def __init__(self) -> None:
        self.storages: dict[str, str] = {}
        """The storage of each namespace for which the two names differ."""
        self.reaches: dict[str, Reach] = {}
        """The keys that the user may read and write, for each storage in which the user may not write all keys."""
        self.opened: dict[str, Reach | None] = {}
        """The namespaces that the current statement uses, and the keys that the user may read and write there. None
        means all keys."""
        self.horizons: dict[str, Horizon | None] = {}
        """How far back the user may read the history of each opened namespace. None means without limit."""
        self.with_collections: set[str] = set()
        """The opened namespaces that can have heads, which a result must not show as they are."""
        self.secrets: dict[str, dict[str, None]] = {}
        """The secret namespaces that the transaction has opened, each with the keys whose values were read, and which
        the audit log doesn't have yet (``request.secrets``)."""
        self.may_have_copied_secrets = False
        """Whether a write has used both a secret namespace and an ordinary one. Later statements can move the copied
        values to any other namespace."""

    def open(self, namespace: str, storage: str, reach: Reach | None) -> None:
        self.opened[namespace] = reach
        if storage != namespace:
            self.storages[namespace] = storage
        elif self.storages:
            self.storages.pop(namespace, None)
        if reach is not None:
            self.reaches[storage] = reach
        elif self.reaches:
            self.reaches.pop(storage, None)

    def note_secret_reads(self, namespace: str, keys: Iterable[str]) -> None:
        """Record that a statement reads the values of some keys, if their namespace is secret."""
        read = self.secrets.get(namespace)
        if read is not None:
            read.update(dict.fromkeys(islice(keys, max(0, SECRET_READS_MAX - len(read)))))

    def forget(self, namespace: str) -> None:
        """Stop using the earlier name of a renamed namespace."""
        self.storages.pop(namespace, None)

    def storage(self, namespace: str) -> str:
        return self.storages.get(namespace, namespace)

    def name(self, storage: str) -> str:
        for name, used in self.storages.items():
            if used == storage:
                return name
        return storage

    def reach(self, namespace: str) -> Reach | None:
        return self.reaches.get(self.storage(namespace)) if self.reaches else None

    def readable(self, namespace: str, start: str = "", end: str | None = None) -> Iterable[Range]:
        """Return the parts of a range of keys that the user may read."""
        reach = self.reach(namespace)
        if reach is None or reach.reads is None:
            return ((start, end),)
        return reach.reads.within(start, end)

    def check_lookup(self, namespace: str, keys: Iterable[str]) -> None:
        """Raise 42501 if the user asks for a key outside their prefixes. Calling it missing would be a wrong answer."""
        reach = self.reach(namespace)
        if reach is None or reach.reads is None:
            return
        for item, key in enumerate(keys, 1):
            if key not in reach.reads:
                raise denied(namespace, key, item)

    def hides(self, storage: str, key: str) -> bool:
        reach = self.reaches.get(storage)
        return reach is not None and reach.hides(key)

    @contextmanager
    def unrestricted(self) -> Iterator[None]:
        """Ignore the user's rights on keys inside a ``with`` block."""
        reaches = self.reaches
        opened = self.opened
        self.reaches = {}
        self.opened = {}
        try:
            yield
        finally:
            self.reaches = reaches
            self.opened = opened
