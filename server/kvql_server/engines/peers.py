"""The additions to the contract for an engine whose store several servers use at the same time.

Such an engine has ``abilities.is_only_server`` false, and differs from the rules in ``base``:

- ``snapshot`` shows the newest revision that this server has learnt of. Await ``current`` first.
- Every coroutine can suspend, and can raise ``Unreachable``. A commit is durable when it returns.
- ``OutcomeUnknown`` does not stop the engine.
- ``together`` holds only inside ``as_group``, and ``expire`` replaces ``expire_due``.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, Any, Final, Literal, Protocol, TypeAlias, TypeVar, cast

from kvql import errors
from kvql.support.records import NamedTuple
from kvql_server.engines.admin_interface import ManagedEngine
from kvql_server.engines.base import Duplicate, Engine, Order, Page, Put, Snapshot, Write
from kvql_server.engines.index_entries import Search
from kvql_server.engines.row_layouts import Conversion

if TYPE_CHECKING:
    from kvql_server.engines.direct_reads import Direct

T = TypeVar("T")
PROVISIONAL: Final = 1 << 62
"""Inside ``as_group``, the commits get the revisions ``PROVISIONAL + 1``, ``PROVISIONAL + 2`` and so on."""

Send: TypeAlias = Callable[[str, bytes], Awaitable[bytes]]
"""Sends a message to ``answer`` of the server with a URL, and returns the answer. Raises OSError if none comes."""
KeyLimit: TypeAlias = Callable[[str, int, int], int | None]
"""Gets a storage, its number of pairs, and the number that a commit would add. Returns how many pairs the storage may
have, or None if there is no limit. Raises 53400 if the commit doesn't fit."""


class Alone(Exception):
    """Raised if a transaction cannot run in a group with the commits before it."""


class Test(NamedTuple):
    """A comparison of a top-level field of JSON values with constants, which are all integers or all texts."""

    field: str
    operator: Literal["in", "lt", "lte", "gt", "gte"]
    constants: tuple[Any, ...]


class Summary(NamedTuple):
    """Pairs of one group that a scan has left out. ``totals`` has the sum of each summed field."""

    values: tuple[Any, ...]
    pairs: int
    totals: dict[str, int]


class Grouping(NamedTuple):
    """Asks a scan to return only the first pairs of each group, and to pass summaries of the others to ``add``."""

    by: tuple[str, ...]
    summed: tuple[str, ...]
    add: Callable[[list[Summary]], None]


class PeerSnapshot(Snapshot, Protocol):
    def matching(
        self,
        namespace: str,
        start: str,
        end: str | None,
        order: Order,
        tests: Sequence[Test],
        by: Grouping | None,
        conversion: Conversion | None = None,
    ) -> AsyncIterator[Page]:
        """Scan, but leave out most pairs for which ``tests``, evaluated in order, reach one that is false. A pair is
        returned if a field that is reached has another type than the constants, or is missing. For each field that
        any pair reaches, at least one such pair is returned, so that a query has the same notices as with ``scan``.

        The fields have their names after ``conversion``. The rows are returned as they are stored."""

    async def estimate(self, namespace: str, search: Search) -> int:
        """Estimate the number of entries that a search reads, up to its limit. Recently removed ones may count."""


class PeerEngine(ManagedEngine, Protocol):
    secret: str
    """A random text that only the servers of this store can read."""

    @property
    def known_until(self) -> int:
        """The time up to which this server has learnt of all commits."""

    @property
    def revision(self) -> int:
        """The newest revision that this server has learnt of."""

    @property
    def confirmed_s(self) -> float:
        """When the last successful confirmation began, by ``time.monotonic``. Snapshots show all earlier commits."""

    @property
    def confirmation_age_s(self) -> float:
        """The time since the last successful confirmation began, including any time that the machine was suspended."""

    @property
    def is_answered(self) -> bool:
        """Whether the store answers this server. A server asks once a second, also without clients."""

    @property
    def is_cut_off(self) -> bool:
        """Whether the store has not answered this server for longer than an election takes."""

    async def current(self, since_s: float | None = None) -> None:
        """Learn of every commit that was confirmed before the call, or before ``since_s`` of ``time.monotonic``."""

    def in_memory(self) -> Direct:
        """Return the newest pairs that this server can read by key without a call. It is always the same object, and
        each call moves it to the newest revision."""

    def follow(self, listener: Callable[[Sequence[Write], int, int], object], *prefixes: str) -> None:
        """Call ``listener`` with all later writes to keys of the system namespace that have these prefixes, by any
        server, before a snapshot shows them. It also gets the revision and the time of their commit."""

    @property
    def is_in_strict_group(self) -> bool:
        """Whether the caller is running inside ``as_group`` with ``is_strict``."""

    @property
    def grouped(self) -> tuple[int, int]:
        """Inside ``as_group``: the number of commits so far, and their bytes with those that they replace."""

    async def as_group(self, act: Callable[[], Awaitable[T]], *, is_strict: bool = False) -> tuple[T, int]:
        """Call ``act``, and commit everything that it commits, or nothing. Call it again if another commit has changed
        what it has read. Return its result, and the number to add to the provisional revisions.

        With ``is_strict``, ``act`` may run any transactions: their reads and commits raise :class:`Alone` where the
        earlier commits of the group would give them a wrong answer. A call inside ``act`` joins its group."""

    async def as_unconfirmed_group(self, act: Callable[[], Awaitable[object]], prefix: str) -> int | None:
        """Do the same as a strict ``as_group``, without awaiting ``current`` first. Return the number to add to the
        provisional revisions, or None if nothing was committed. In that case, discard whatever ``act`` has found.

        The group lands only if all that it has read is still current, and so are the keys of the system namespace that
        begin with ``prefix``. This doesn't cover ``size``.
        """

    @property
    def is_in_unconfirmed_group(self) -> bool: ...

    def postpone(self, step: Callable[[int], Awaitable[None]]) -> None:
        """Inside an unconfirmed group: call ``step`` once it has landed, with the revision of the latest commit."""

    async def expire(self) -> bool:
        """Commit the removal of the pairs that have expired, or of many of them. Return whether more may be left."""

    def limit_keys(self, limit: KeyLimit) -> None:
        """Enforce ``limit`` on commits that add pairs. A check before the commit can't see concurrent commits."""

    async def find_duplicate(
        self, puts: Sequence[Put], written: Callable[[str, str], Write | None], claimed: dict[str, str]
    ) -> Duplicate | None:
        """Return the first of some writes of an open transaction that a unique index forbids. ``written`` returns its
        last write to a key. Pass the same ``claimed`` for all writes of one transaction."""

    def meet(self, url: str, send: Send) -> None:
        """Let other servers reach this one at ``url``, and this one reach them by ``send``."""

    async def answer(self, message: bytes) -> bytes:
        """Answer the message of another server."""


def too_large(bytes_max: int) -> errors.Error:
    message = f"commit is too large for MongoDB (the limit is {bytes_max:,} bytes, including the replaced values)"
    hint = (
        "nothing was written; change fewer pairs at a time, or add BATCHES to UPDATE … SET, DELETE FROM or RESTORE FROM"
    )
    return errors.error(errors.LIMIT, message, hint=hint).about(is_large_commit=True)


def is_too_large(error: errors.Error) -> bool:
    """Return whether a commit was refused for its size, so that smaller ones can succeed."""
    return error.facts.get("is_large_commit", False)


def of(engine: Engine) -> PeerEngine | None:
    """Return the engine if other servers share its store, otherwise None."""
    return None if engine.abilities.is_only_server else cast(PeerEngine, engine)
