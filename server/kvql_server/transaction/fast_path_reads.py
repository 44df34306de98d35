"""Read pairs for a prepared statement on the fast path, from the newest revision or as a transaction sees them.

All methods raise ``Unusual`` if the executor must carry the statement out. They take the name under which the engine
keeps a namespace, its *storage*.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from functools import partial
from typing import TYPE_CHECKING, Any, Final
from weakref import proxy

from kvql.errors import Error
from kvql.support.stepping import step
from kvql.values import Json
from kvql_server.engines.base import SYSTEM_NAMESPACE, Delete, Entry, IndexUnchanged, Order, Put, Unchanged, WholeEntry
from kvql_server.engines.errors import Unusual
from kvql_server.engines.index_entries import Definition, Found, Search, key_of
from kvql_server.engines.row_layouts import Conversion
from kvql_server.model.permitted_key_ranges import Reach
from kvql_server.transaction.read_set import Parent

if TYPE_CHECKING:
    from kvql_server.engines.direct_reads import Direct
    from kvql_server.transaction import Transaction
    from kvql_server.transaction.read_digest import ReadDigest

_FIRST_PAIRS: Final = 128
_PREFETCHED_MIN: Final = 4
_OWN_MAX: Final = 1024
"""The number of own writes to a namespace up to which a range is read. Each is compared with its ends."""
CHARACTERS: Final = 100
"""On a server, a value counts as one more pair for so many characters."""

Pairs = Iterable[tuple[str, Entry]]
Relied = Mapping[str, tuple[int, Any] | None]
"""For keys of the catalog: the revision and value of the pair, or None if it does not exist."""
Opened = Sequence[tuple[str, str, Reach | None, Conversion | None]]
"""The arguments of ``Transaction.open`` for each namespace of a statement."""


class TooMany(Unusual):
    """The statement reads more pairs than a short one may."""


def state_of(entry: Entry | None) -> tuple[int, Any] | None:
    return None if entry is None else (entry.revision, entry.value)


def _length(value: Any) -> int:
    kind = type(value)
    return len(value.text) if kind is Json else len(value) if kind is str or kind is bytes else 0


def _converting(
    get: Callable[[str, str], Entry | None], conversions: Mapping[str, Conversion | None], storage: str, key: str
) -> Entry | None:
    conversion = conversions.get(storage)
    return get(storage, key) if conversion is None else conversion.entry(get(storage, key))


class Reader:
    """Reads the pairs of ``direct``. ``left`` is the number of pairs that the statement may still read."""

    digest: ReadDigest | None = None
    """As ``Transaction.digest``. The generated code reports to it what the statement returns."""

    def __init__(self, direct: Direct, user: str, clock: Callable[[], int]) -> None:
        self.direct, self.user, self.clock = direct, user, clock
        self.get: Callable[[str, str], Entry | None] = direct.get
        self.look_up: Callable[[str, str], Entry | None] = direct.get
        """Does the same as ``get``, for a pair that a range or a search in an index already guards."""
        self.left = 0
        self.token = object()
        """Stands for this reader in the functions that have called ``enter``, without keeping its pairs in memory."""
        self.writes: Sequence[Put | Delete] = ()
        """The writes of the last statement. They are not applied yet."""
        self.error: Error | None = None
        """Set by an INSERT that has given up because its only row has the key of an existing one."""
        self.comment = ""
        self.is_block = False
        self.taken: dict[str, Any] = {}
        """The numbers that the last statement took from sequences, as ``Lane.taken`` has them."""
        self.counters: list[tuple[Unchanged | None, Put]] = []
        """Its changes of counters inside BEGIN … COMMIT. Each needs a commit of its own, unless it has no guard because
        it continues a ``PendingJump``."""
        self._conversions: dict[str, Conversion | None] = {}

    def enter(self, relied: Relied, opened: Opened) -> bool:
        """Return whether the catalog is as it was when a statement was prepared. If so, get ready for its tables."""
        if not self.sees(relied, self.get):
            return False
        for _, storage, _, conversion in opened:
            if conversion is not None and not self._conversions:  # most readers never pay for this call
                self.get = partial(_converting, self.get, self._conversions)
                self.look_up = partial(_converting, self.look_up, self._conversions)
            if conversion is not None or storage in self._conversions:
                self._conversions[storage] = conversion
        return True

    def sees(self, relied: Relied, get: Callable[[str, str], Entry | None]) -> bool:
        left = self.left
        self.left = 1 << 60  # the catalog does not count as pairs
        is_same = True
        for key, state in relied.items():  # every transaction gets here, so this avoids a generator and ``state_of``
            entry = get(SYSTEM_NAMESPACE, key)
            if (None if entry is None else (entry.revision, entry.value)) != state:
                is_same = False
                break
        self.left = left
        return is_same

    def start(self) -> int:
        """Return the time at which a new time to live starts, as ``assignments.time_of`` does."""
        return self.clock() if self.is_block else self.direct.time

    def counted(self, items: Iterable[Any]) -> Iterator[Any]:
        """Yield rows that count as pairs."""
        for item in items:
            self.left -= 1
            if self.left < 0:
                raise TooMany
            yield item

    def _charge(self, entries: Sequence[Entry]) -> None:
        self.left -= len(entries) or 1
        if self.left < 0:
            raise TooMany

    def by_keys(self, storage: str, keys: Sequence[str], get: Callable[[str, str], Any]) -> Pairs:
        self.left -= len(keys)
        if self.left < 0:
            raise TooMany
        if len(keys) >= _PREFETCHED_MIN:
            self.direct.prefetch(storage, keys)
        return [(key, entry) for key in keys if (entry := get(storage, key)) is not None]

    def range(self, storage: str, start: str, end: str | None, order: Order, first: int = _FIRST_PAIRS) -> Pairs:
        """Return the pairs of a range. ``first`` is the number of pairs that is probably enough."""
        keys, entries, following = self.direct.page(storage, start, end, order, min(first, self.left + 1))
        self._charge(entries)
        if (conversion := self._conversions.get(storage)) is not None:
            entries = list(map(conversion.entry, entries))
        if following is None:
            return zip(keys, entries, strict=False)
        rest = (start, following) if order == "reverse" else (following, end)
        return self._chained(zip(keys, entries, strict=False), storage, *rest, order, 4 * first)

    def _chained(self, pairs: Pairs, storage: str, start: str, end: str | None, order: Order, count: int) -> Pairs:
        yield from pairs
        yield from Reader.range(self, storage, start, end, order, count)

    def has_written(self, storage: str) -> bool:
        """Return whether earlier statements of the transaction have changed a namespace."""
        return False

    def shows_all(self, storage: str) -> bool:
        """Return True if each entry of an index stands for a pair that this reader sees."""
        return self.direct.has_only_permanent(storage)

    def find(self, storage: str, search: Search) -> Found:
        return self.look(storage, search)

    def look(self, storage: str, search: Search) -> Found:
        """Do the same as ``find``, but a later change of the entries causes no conflict."""
        found = self.direct.find(storage, search)
        if found is None:
            raise TooMany
        return found

    def lacks(
        self, storage: str, index: Definition, start: str, end: str | None, but: str = "", *, guards: bool = False
    ) -> bool:
        """Return True only if no pair ``but`` this one has an entry in a range, whatever rights the user has."""
        found = self.direct.find(storage, Search(index.name, ((start, end),), 1))
        return found is not None and not found.changed and found.keys in ([], [but])

    def has_parent(self, storage: str, key: str) -> bool:
        """Return whether a row exists. Its other columns may change before the commit."""
        return self.look_up(storage, key) is not None

    def add_obstacle(self, storage: str, key: str, mode: int) -> None:
        """Record a row that was in the way of a new one, and stays as it is. Only a transaction takes locks."""

    def advance(self, counter: str, following: Callable[[int], int], writes: list[Put]) -> int:
        """Change a counter in the system namespace, and return its new number."""
        if (entry := self.get(SYSTEM_NAMESPACE, counter)) is None or type(entry.value) is not int:
            raise Unusual
        writes.append(Put(SYSTEM_NAMESPACE, counter, number := following(entry.value)))
        return number

    def count(self, storage: str) -> int:
        return self.direct.count(storage)

    def pending(self, value: Any, expires_at: int | None, old: Entry | None) -> Entry:
        """Return the entry of a pair that is written, but not committed. ``old`` is the one that it replaces."""
        time = self.direct.time
        version, created_at = (1, time) if old is None else (old.version + (old.revision > 0), old.created_at)
        return WholeEntry(value, 0, version, created_at, time, self.user, self.comment, expires_at)


class ServerReader(Reader):
    """Reads for users who may read all keys. Long values count as many pairs, because other requests wait."""

    def __init__(self, direct: Direct, user: str, clock: Callable[[], int]) -> None:
        super().__init__(direct, user, clock)
        self.get = self.look_up = self._get

    def enter(self, relied: Relied, opened: Opened) -> bool:
        if any(reach is not None and reach.reads is not None for _, _, reach, _ in opened):
            raise Unusual
        self.left = 1 << 60
        return super().enter(relied, opened)

    def _get(self, storage: str, key: str) -> Entry | None:
        if (entry := self.direct.get(storage, key)) is not None:
            self._charge((entry,))
        return entry

    def _charge(self, entries: Sequence[Entry]) -> None:
        for entry in entries:
            value = entry.value.text if type(entry.value) is Json else entry.value
            self.left -= len(value) // CHARACTERS if type(value) is str or type(value) is bytes else 0
        super()._charge(entries)


class TransactionReader(Reader):
    """Reads the pairs that a transaction sees, and adds its guards. With ``weighs``, long values count as many."""

    postponed: Any = None
    """In a folder: the ``executor.prepared.deferred_counters.Postponed`` that takes the place of the commits of
    counters."""

    def __init__(self, transaction: Transaction, direct: Direct, clock: Callable[[], int], *, weighs: bool) -> None:
        super().__init__(direct, transaction.user, clock)
        self._transaction, self._weighs, self.is_block = transaction, weighs, transaction.is_block
        self.digest = transaction.digest
        self.get = partial(transaction.reading.get_directly, direct, True)
        self.look_up = partial(transaction.reading.get_directly, direct, False)
        if weighs:
            weighed = partial(TransactionReader._weighed, proxy(self))  # no cycle may keep the transaction
            self.get, self.look_up = partial(weighed, self.get), partial(weighed, self.look_up)

    def enter(self, relied: Relied, opened: Opened) -> bool:
        is_same = super().enter(relied, opened)
        for namespace in opened if is_same else ():
            self._transaction.open(*namespace)
        return is_same

    def _weighed(self, get: Callable[[str, str], Entry | None], storage: str, key: str) -> Entry | None:
        if (entry := get(storage, key)) is not None:
            self.left -= 1 + _length(entry.value) // CHARACTERS
            if self.left < 0:
                raise TooMany
        return entry

    def _charge(self, entries: Sequence[Entry]) -> None:
        if self._weighs:
            self.left -= sum([_length(entry.value) for entry in entries]) // CHARACTERS
        super()._charge(entries)

    def range(self, storage: str, start: str, end: str | None, order: Order, first: int = _FIRST_PAIRS) -> Pairs:
        transaction = self._transaction
        name, own = transaction.name(storage), transaction.writes.of(storage)
        ranges = list(transaction.readable(name, start, end))
        if len(ranges) != 1 or len(own) > _OWN_MAX or transaction.reading.may_show_expired(storage):
            raise Unusual
        [(start, end)] = ranges
        pairs = super().range(storage, start, end, order, first)
        # copy the keys, because a signal handler may add one
        written = [key for key in list(own) if key >= start and (end is None or key < end)]
        if written:
            keys = sorted({*written, *[key for key, _ in pairs]}, reverse=order == "reverse")
            pairs = self.by_keys(storage, keys, self.look_up)
        if first != _FIRST_PAIRS and transaction.guards_partly(order):
            from kvql_server.transaction.partial_scans import PartialScan

            return PartialScan(transaction, name, start, end, order, first).pairs(pairs)
        transaction.guard(name, start, end)
        return pairs

    def find(self, storage: str, search: Search) -> Found:
        return self._transaction.indexes.found(self._transaction.name(storage), search, self.look(storage, search))

    def has_written(self, storage: str) -> bool:
        return storage in self._transaction.writes.writes

    def shows_all(self, storage: str) -> bool:
        transaction = self._transaction
        return not self.has_written(storage) and transaction.reading.shows_all(transaction.name(storage))

    def look(self, storage: str, search: Search) -> Found:
        indexes = self._transaction.indexes
        own = None if search.order == "all" else indexes.own_in_order(storage, search)
        if own is None:
            committed = super().look(storage, search)
        else:
            revision = self._transaction.reading.snapshots.revision
            committed = super().look(storage, own.remaining(search, revision))
            while own.skips(search, revision, committed):
                committed = super().look(storage, own.remaining(search, revision))
        found = indexes.with_own(storage, search, committed)
        if found is None:
            raise Unusual
        return found

    def lacks(
        self, storage: str, index: Definition, start: str, end: str | None, but: str = "", *, guards: bool = False
    ) -> bool:
        transaction = self._transaction
        if guards and transaction.reads_committed:  # it keeps only the guards that the full check makes
            return False
        if guards:
            transaction.guards.reads.indexes[IndexUnchanged(storage, index.name, start, end, transaction.revision)] = (
                None
            )
        if storage in transaction.writes.writes:
            own = transaction.indexes.own_index(storage, index)
            if own.advance() or [*map(key_of, own.entries.page(start, end, 2))] not in ([], [but]):
                return False
        return Reader.lacks(self, storage, index, start, end, but)

    def has_parent(self, storage: str, key: str) -> bool:
        entry = self.look_up(storage, key)
        if entry is not None and self._transaction.writes.write(storage, key) is None:
            self._transaction.guards.need_parent(Parent(storage, key))
        return entry is not None

    def add_obstacle(self, storage: str, key: str, mode: int) -> None:
        self._transaction.add_obstacle(storage, key, mode)

    def advance(self, counter: str, following: Callable[[int], int], writes: list[Put]) -> int:
        if self._transaction.read_only:
            raise Unusual
        if not self.is_block or self._transaction.writes.write(SYSTEM_NAMESPACE, counter) is not None:
            return super().advance(counter, following, writes)
        entry = self.direct.newest().get(SYSTEM_NAMESPACE, counter)
        last: Any = entry and (entry.value if self.postponed is None else self.postponed.last(counter, entry))
        guard = None if entry is None else Unchanged(SYSTEM_NAMESPACE, counter, entry.revision)
        jumps = self._transaction.jumps.get(counter)
        if jumps and (last is None or (type(last) is int and last < jumps[-1].last)):
            last = jumps[-1].last
            guard = None
        if self.counters or type(last) is not int:  # the sequence is new, or was restarted
            raise Unusual
        number = following(last)
        self.counters.append((guard, Put(SYSTEM_NAMESPACE, counter, number)))
        return number

    def count(self, storage: str) -> int:
        transaction = self._transaction
        name = transaction.name(storage)
        if transaction.writes.of(storage) or list(transaction.readable(name)) != [("", None)]:
            raise Unusual
        if transaction.reading.may_show_expired(storage):
            raise Unusual
        transaction.guard(name)
        return super().count(storage)

    def store_counter(self, guard: Unchanged | None, write: Put) -> bool:
        if guard is None:
            jumps = self._transaction.jumps[write.key]
            jumps[-1] = jumps[-1]._replace(last=write.value)
            return True
        if self.postponed is not None and self.postponed.add(guard, write):
            return True
        return step(self._transaction.commit_apart(guard, write))


def reader_of(
    transaction: Transaction, clock: Callable[[], int], shield: AbstractContextManager[Any], *, weighs: bool
) -> TransactionReader | None:
    """Return a reader for a transaction, or None if its engine has no direct reads."""
    direct = transaction.snapshot.direct(shield)
    return None if direct is None else TransactionReader(transaction, direct, clock, weighs=weighs)
