"""Define how a store with layers builds a large index on disk. ``admin_interface.index_builder`` returns the
builder."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING, NamedTuple, Protocol

if TYPE_CHECKING:
    from kvql_server.engines.index_entries import Definition, Index
    from kvql_server.system.temporary import TemporaryFile


class Work(Protocol):
    """The request that waits for a build. See ``request.running_request``."""

    async def turn(self) -> None: ...

    def check(self) -> None: ...

    def untimed(self) -> AbstractContextManager[None]: ...


class BuildRequest(NamedTuple):
    namespace: str
    definition: Definition
    work: Work
    temporary: Callable[[], TemporaryFile]


class Locks(Protocol):
    """The locks of an embedded session that is building an index."""

    def block_writers(self) -> None:
        """Wait for the write lock, and apply the commits of other processes."""

    def admit_writers(self) -> None:
        """Release the write lock, unless the statement is meant to block writers."""

    def admit_threads(self, function: Callable[[], None]) -> None:
        """Call a function while other threads use the store, so it must not touch the tables."""

    def sleep(self, seconds: float) -> None:
        """Release all locks for this time. Raise an error if the statement was cancelled meanwhile."""


class IndexBuilder(Protocol):
    def is_large(self, namespace: str) -> bool:
        """Return whether the indexes of a namespace are worth building on disk."""

    async def build(self, request: BuildRequest) -> Index | None:
        """Do the same as ``Indexes.build``, in bounded memory. Return None if the index should be built in memory,
        because it is small or there is no disk space for it."""

    def building_ahead(self, request: BuildRequest, locks: Locks) -> AbstractContextManager[None]:
        """Build an index while others keep writing, so that a ``build`` inside the context only has to catch up.

        Only an embedded store can do this. The caller holds the write lock, and holds it again inside the context."""

    def admitting_threads(self, work: Work, locks: Locks) -> AbstractContextManager[None]:
        """Return a context in which the request's ``build`` calls ``Locks.admit_threads`` for its long steps."""

    async def save_committed(self, indexes: list[Index]) -> None:
        """Save the indexes that a commit has created. A failure is only logged, because the commit stands."""
