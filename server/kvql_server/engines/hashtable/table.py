"""The pairs of one namespace in memory: a dict with the value and metadata of each key, and the keys in order."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Hashable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

from kvql.values import Json
from kvql_server.engines.base import Order, Page, Write
from kvql_server.engines.entries import Entry, Tombstone, part, visible
from kvql_server.engines.hashtable.order import KeyOrder
from kvql_server.engines.index_entries import Index
from kvql_server.engines.journal import Journal

if TYPE_CHECKING:
    from kvql_server.engines.columns.frame import Frame

REMOVED_MAX: Final = 10_000
"""The number of removed keys that a table remembers. It may remember more while an old snapshot is open."""
HOLDS_KEYS: Final = 16
REVISION_MAX: Final = 2**63
ALWAYS: Final = -(2**63)
"""A time before all others. A reader that passes it also sees pairs that have expired but are not removed yet."""


class Owed:
    """The writes of a large commit that are not in the table yet, by key. Several writes of the same key are in a
    tuple.

    The writes are distributed over ``count`` dicts, because a single large dict would block other requests for 20 ms
    when it grows.
    """

    __slots__ = ("count", "dicts")

    def __init__(self, count: int = 1) -> None:
        self.count = count
        self.dicts: list[dict[str, Write | tuple[Write, ...]]] = [{} for _ in range(count)]
        """The writes of a key are in the dict with the index ``hash(key) % count``."""

    def __contains__(self, key: str) -> bool:
        return key in self.dicts[hash(key) % self.count]


class Table:
    """The pairs of one namespace, with all that is needed to read, sort and check them.

    TRUNCATE and DROP put a new table in the place of the old one. Snapshots that still need the old table find it in
    ``older``.
    """

    __slots__ = (
        "born",
        "bytes",
        "changed",
        "entries",
        "expiring",
        "forgotten",
        "frame",
        "holders",
        "indexes",
        "journal",
        "kinds",
        "longest",
        "name",
        "older",
        "order",
        "owed",
        "removed",
        "replaced",
        "tombstones",
    )

    def __init__(
        self, name: str, born: int, journal: Journal, indexes: Mapping[Hashable, Index], older: Table | None = None
    ) -> None:
        self.name = name
        self.journal = journal
        self.indexes = indexes
        """The indexes of the namespace. Most namespaces have none."""
        self.born = born
        """The revision of the commit that created this table."""
        self.older = older
        """The table that was there before this one. Snapshots of revisions before ``born`` read it."""
        self.replaced = False
        """Whether a newer table has taken the place of this one. Then no key is removed from ``entries`` until the
        table is freed, because a checkpoint may be reading it."""
        self.holders = 0
        """The number of users, such as snapshots or the history, that still need this table after it was replaced."""
        self.entries: dict[str, Entry] = {}
        self.order = KeyOrder(self.entries)
        self.owed: Owed | None = None
        """The writes of a large commit while it is being applied to this table, otherwise None."""
        self.bytes = 0
        """The approximate memory of the pairs, in bytes."""
        self.changed = born
        """The revision of the last commit that changed a pair of this table."""
        self.tombstones = 0
        self.expiring = 0
        """The number of pairs that will expire."""
        # an OrderedDict, because a plain dict is slow at removing its first keys
        self.removed: OrderedDict[str, int] = OrderedDict()
        """The removed keys, each with the revision of its last removal, oldest first."""
        self.forgotten = born
        """Keys that were removed up to this revision may be missing from ``removed``."""
        self.frame: Frame | None = None
        """The columns that were made of the pairs, if any."""
        self.kinds: set[type] = set()
        """The Python types of all values that were ever in the table."""
        self.longest = 0
        """The number of characters in the longest JSON value that was ever in the table."""

    def note(self, values: Sequence[Any]) -> None:
        """Update ``kinds`` and ``longest`` for new values."""
        kinds = set(map(type, values))
        self.kinds |= kinds
        if Json in kinds:
            self.longest = max(self.longest, *[len(value.text) for value in values if type(value) is Json])

    @property
    def live(self) -> int:
        """The number of pairs, including those that have expired but are not removed yet."""
        return len(self.entries) - self.tombstones

    def live_pairs(self) -> Iterator[tuple[str, Entry]]:
        """Return the key and the newest entry of each pair that exists."""
        return ((key, entry) for key, entry in self.entries.items() if type(entry) is not Tombstone)

    def entry_before(self, key: str, revision: int) -> Entry | None:
        """Return the value and metadata of ``key`` if a commit before ``revision`` wrote them, otherwise None."""
        entry = self.entries.get(key)
        return None if entry is None or type(entry) is Tombstone or entry.revision >= revision else entry

    def at(self, revision: int) -> Table | None:
        """Return the table that a snapshot of ``revision`` must read: this one, or one that it replaced."""
        table: Table | None = self
        while table is not None and table.born > revision:
            table = table.older
        return table

    def is_plain(self, revision: int) -> bool:
        """Return whether a snapshot of ``revision`` sees the newest state of all pairs, so that none needs a check."""
        return self.changed <= revision and not self.tombstones and not self.expiring

    def remember_removal(self, key: str, revision: int, oldest_open: int) -> None:
        removed = self.removed
        removed.pop(key, None)
        removed[key] = revision
        while len(removed) > REMOVED_MAX:
            first = next(iter(removed))
            if removed[first] > oldest_open:
                break
            self.forgotten = max(self.forgotten, removed.pop(first))

    # ── pages ─────────────────────────────────────────────────────────────────────────────────────────────────

    def pairs(self, keys: list[str], revision: int, time: int) -> Page:
        """Return the pairs with these keys that a snapshot of ``revision`` at ``time`` sees."""
        page = Page(keys, list(map(self.entries.get, keys)))
        if self.is_plain(revision) and all(page.entries):
            return page
        return seen(page, revision, time)

    def page(
        self, start: str, end: str | None, order: Order, limit: int, revision: int, time: int
    ) -> tuple[Page, str | None]:
        """Return the next pairs of a scan, and the key from which the next call must continue, or None at the end.

        Pass this key as ``start``. If the order is reverse, pass it as ``end``.
        """
        if order == "reverse":
            keys = self.order.page_reverse(start, end, limit)
            following = keys[-1] if keys else None
        else:
            keys = self.order.page(start, end, limit)
            following = keys[-1] + "\0" if keys else None
        return self.pairs(keys, revision, time), following

    def holds(self, start: str, end: str | None) -> bool:
        """Return whether there is a pair in [start, end). It may have expired."""
        following: str | None = start
        while following is not None:
            page, following = self.page(following, end, "key", HOLDS_KEYS, REVISION_MAX, ALWAYS)
            if len(page):
                return True
        return False

    def count(self, revision: int) -> int | None:
        """Return the number of pairs that a snapshot of ``revision`` sees, or None if a scan must count them."""
        if self.is_plain(revision):
            return len(self.entries)
        if self.changed <= revision and not self.expiring:
            return self.live
        return None

    def free(self, limit: int) -> bool:
        """Free up to ``limit`` pairs of a table that nobody reads any more. Return whether there are more of them."""
        for _ in range(min(limit, len(self.entries))):
            part(self.entries.popitem()[1])
        return bool(self.entries)


def seen(page: Page, revision: int, time: int) -> Page:
    """Return those pairs of ``page`` that a snapshot sees. If a value is too new for it, return the older one."""
    states = [visible(entry, revision, time) for entry in page.entries]
    if all(states):
        return Page(page.keys, states)
    if not page.keys:
        return Page((), [state for state in states if state is not None])
    return Page.of((key, state) for key, state in zip(page.keys, states, strict=True) if state is not None)
