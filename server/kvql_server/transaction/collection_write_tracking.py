"""Record the writes that may have replaced or deleted a collection's *head*, the pair under its key.
``collections.orphaned_member_cleanup`` then removes the members that are left behind.
"""

from __future__ import annotations

from collections.abc import Iterable

TOUCHED_MAX = 50_000


class HeadWatch:
    """Watches one storage for one transaction. A rollback leaves the keys here, so they may be too many."""

    __slots__ = ("changed", "touched")

    def __init__(self) -> None:
        self.touched: dict[str, None] | None = {}
        """The keys that the running statement has written as ordinary pairs. None stands for too many to list."""
        self.changed: set[str] = set()
        """The keys whose members the transaction has written."""

    @property
    def is_pending(self) -> bool:
        return self.touched is None or bool(self.touched)

    def has(self, key: str) -> bool:
        return self.touched is None or key in self.touched

    def note(self, keys: Iterable[str]) -> None:
        if self.touched is not None:
            self.touched.update(dict.fromkeys(keys))
            if len(self.touched) > TOUCHED_MAX:
                self.touched = None

    def discard(self, key: str) -> None:
        if self.touched is not None:
            self.touched.pop(key, None)

    def forget(self) -> None:
        self.touched = {}
