"""Remember which document an object was read from, so that saving it back can't drop fields unnoticed.

Dicts, msgspec structs and classes with slots don't support weak references. So the table holds the objects, and from
time to time removes those that nothing else refers to.
"""

from __future__ import annotations

import sys
from typing import Any, Final

from kvql.values import Json

_ENTRIES_MIN: Final = 64


class Sources:
    def __init__(self) -> None:
        self.entries: dict[int, tuple[Any, str, Json]] = {}
        """Each object with its key and its document, by the object's ID."""
        self._prune_at = _ENTRIES_MIN

    def add(self, value: Any, key: str, document: Json) -> None:
        if len(self.entries) >= self._prune_at:
            self._prune()
        self.entries[id(value)] = value, key, document

    def document_of(self, value: Any, key: str) -> Json | None:
        """Return the document if this very object was read from this key."""
        entry = self.entries.get(id(value))
        return entry[2] if entry is not None and entry[1] == key else None

    def _prune(self) -> None:
        probe = (object(),)
        unused_count = sys.getrefcount(probe[0])
        for number, entry in self.entries.copy().items():  # other threads may add entries
            if sys.getrefcount(entry[0]) <= unused_count:
                self.entries.pop(number, None)
        self._prune_at = max(_ENTRIES_MIN, 2 * len(self.entries))
