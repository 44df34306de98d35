"""Define the operations that a backup needs from its remote storage. ``in_folder`` and ``in_s3`` implement them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple, Protocol

POINTS: Final = "points"
PIECES: Final = "pieces"
SIGNS: Final = "signs"
TEMPORARY: Final = "temporary"
"""The folders of a backup. The name of an object is one of them, a slash, and the rest."""
LIMIT_S = 20.0
"""How long the far end may be silent during a call."""
RATE_MIN: Final = 5_000
"""The bytes per second below which a transfer counts as stuck, although the far end answers other calls."""
TRANSFER_BYTES_MAX: Final = 16 << 20
"""The size of all objects that are under way at a time."""


class Listed(NamedTuple):
    name: str
    size: int
    time_s: float
    """When it was written, in seconds since 1970."""


class Objects(Protocol):
    """Each method raises ``Away`` if it fails. An object is visible whole or not at all."""

    def below(self, folder: str) -> Objects:
        """Return the place of another backup inside this one. This makes no request."""

    def prepare(self, device: int | None) -> int | None:
        """Get ready for writing. A folder takes the file system on which it was last seen, and returns its own."""

    def put(self, name: str, data: bytes) -> None: ...

    def create(self, name: str, data: bytes) -> bool:
        """Write an object unless it exists. Return whether it was written."""

    def get(self, name: str) -> bytes | None:
        """Return None only if the object is certainly missing."""

    def exists(self, name: str) -> bool: ...

    def is_visible(self, name: str) -> bool:
        """Look for an object with one cheap request. Unlike ``exists``, this may miss it during an outage."""

    def page(self, folder: str, after: str) -> tuple[list[Listed], bool]:
        """Return the first objects of a folder whose names come after this one, and whether there may be more."""

    def delete(self, names: Sequence[str]) -> None:
        """Remove objects, in this order if possible. Missing ones are no error."""
