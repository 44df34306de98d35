"""Read the namespaces of a query: now, at an earlier revision, or their history."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import nullcontext
from typing import TYPE_CHECKING, Any, Final

from kvql_server.catalog.records import Namespace
from kvql_server.engines.base import Entry, Order, Page, Pause
from kvql_server.engines.index_entries import Found, Search
from kvql_server.sql.expressions.access_path import FULL, Path, point
from kvql_server.sql.expressions.library.operand_types import OperandType
from kvql_server.sql.history import as_of
from kvql_server.sql.scans import indexed, pairs
from kvql_server.sql.scans.index_choice import Lookup
from kvql_server.sql.scans.pushdown import Pushed
from kvql_server.transaction import Transaction
from kvql_server.transaction.interfaces import Decided
from kvql_server.transaction.key_pages import FEW_KEYS
from kvql_server.transaction.schema_converting_snapshot import as_stored

if TYPE_CHECKING:
    from kvql.protocol.inputs import Input
    from kvql_server.catalog.cache_read_tracking import Marks
    from kvql_server.engines.column_cache.frame import Frame, View
    from kvql_server.request.running_request import Work
    from kvql_server.transaction.read_digest import Returned

GUARDED_MAX: Final = 10_000
"""The maximum number of keys that a source guards one by one. If it looks up more, its transaction conflicts with every
change of the namespace."""
ROWS_FEW = 256
"""So many rows are read sooner than a plan can find out which of them it needs."""
_LOADING_S: Final = 0.01


class Table:
    """A namespace after FROM. Call ``freeze`` if its pairs may be read after later writes of the
    transaction. ``size`` is the estimated number of pairs."""

    of_members = False
    """Whether it is a ``MemberTable``."""

    def __init__(
        self, transaction: Transaction, namespace: str, record: Namespace, reader: as_of.Reader, size: int
    ) -> None:
        self.namespace, self.record, self.reader, self.size = namespace, record, reader, size
        self.name = namespace
        """The name in the query. It differs from ``namespace`` only for the tables of ``history.former_tables``."""
        self.is_current = reader is transaction
        self.is_history = isinstance(reader, as_of.History)
        self.repeats_keys = self.is_history
        """Whether several rows can have one key."""
        self.has_large_hashes = record.has_large_hashes
        """Whether the statement may meet a large hash."""
        self.shown = namespace + as_of.suffix(reader)
        self.scan_size = ""
        self.alias = ""
        self.marks: Marks | None = None
        """Set if a query reads a namespace that evicts."""
        self.returned: Returned | None = None
        """Set if the client gets what the statement reads here, so that a read digest must record it."""
        self.is_audited = False
        """Whether the statement reads the values of a secret namespace here, so that the audit log needs their keys."""
        self.lent: Input | None = None
        """Rows of the client that are read in place of the pairs."""
        self.file_types: dict[tuple[str, ...], OperandType] = {}
        """If the pairs are the rows of a file: the types of its columns of times and numbers, by their paths."""
        self.seen: dict[tuple[str, ...] | None, Any] = {}
        """The ``type_inference.document_field_types.Members`` that the planning has asked for, by their parent."""
        self.relied: dict[tuple[tuple[str, ...] | None, str], Any] = {}
        """The types that the planning has taken from ``seen``, by parent and name."""
        self._transaction = transaction
        self._decided: Decided | None = None
        self.is_written = False
        """Whether the statement writes to the frozen table while it reads it."""
        self._looked_up = 0
        self.sampled: dict[int, float] = {}
        """The result of ``planning.cardinality_sampling.distinct``."""
        self._figures: dict[frozenset[Sequence[str | int]], float] = {}

    def take_figures(self) -> None:
        """Ask the indexes for ``distinct``. The user must be allowed to read all pairs."""
        for index in self.record.indexes if self.is_current else ():
            if index.condition or index.method == "gin":
                continue  # it does not have one entry for each pair
            figures = self._transaction.indexes.distinct(self.namespace, index)
            for width, figure in enumerate(figures[: len(index.paths)], 1):
                self._figures[frozenset(index.paths[:width])] = min(figure, max(1, self.size))

    def combinations(self, paths: Iterable[Sequence[str | int]]) -> float | None:
        """Estimate the number of different combinations of some fields, if an index begins with them."""
        return self._figures.get(frozenset(paths))

    def distinct(self, path: Sequence[str | int]) -> float | None:
        """Estimate the number of different values of a field: by an index, or by a sample."""
        return self.combinations([path]) or self.sampled.get(hash(path))

    def freeze(self, earlier: Decided | None = None) -> Decided:
        """Keep showing the writes that the transaction has made so far. To copy them takes long if they are many."""
        self._decided = self._decided or earlier or self._transaction.reading.decided(self.namespace)
        return self._decided

    @property
    def can_push(self) -> bool:
        """Whether the engine can filter and group the pairs."""
        if self.has_large_hashes or self.record.is_secret:  # only the code for single rows notices them
            return False
        return self.is_current and self._transaction.reading.can_push(self.namespace)

    def read(
        self,
        path: Path,
        order: Order,
        lookup: Lookup | None = None,
        pushed: Pushed | None = None,
        rows: indexed.Rows | None = None,
        *,
        may_stop: bool = False,
    ) -> AsyncIterator[Page]:
        """``may_stop`` says that only the first pairs may be needed, and that each comes from another machine."""
        pages = self._read(path, order, lookup, pushed, rows, may_stop=may_stop)
        if self.is_audited:
            pages = self._audited(pages)
        if self.returned is None or (digest := self._transaction.digest) is None:
            return pages
        if path.keys is not None:
            digest.add_keys(self.returned.storage, self.returned.fields, path.keys)
        elif pushed is not None:  # the engine may return groups instead of pairs
            self.note_range(path)
        elif lookup is not None and (rows_max := lookup.rows_max) is not None:
            return self._with_keys_noted(self._with_misses_noted(pages, rows_max))
        elif digest.add_scan(self.returned, path.start, path.end, is_indexed=lookup is not None):
            return self._with_keys_noted(pages)
        return pages

    async def _audited(self, pages: AsyncIterator[Page]) -> AsyncIterator[Page]:
        async for page in pages:
            self.audit(page.keys)
            yield page

    def audit(self, keys: Iterable[str]) -> None:
        if self.is_audited:
            self._transaction.names.note_secret_reads(self.namespace, keys)

    def note_keys(self, keys: Iterable[str], *, is_written: bool = False) -> None:
        """Add looked-up keys to the read digest, if the transaction has one."""
        if self.returned is not None and (digest := self._transaction.digest) is not None:
            digest.add_keys(self.returned.storage, self.returned.fields, keys, is_written=is_written)

    def note_range(self, path: Path) -> None:
        """Do the same for a scan whose keys are not known."""
        if self.returned is not None and (digest := self._transaction.digest) is not None:
            digest.add_range(self.returned.storage, self.returned.fields, path.start, path.end)

    def _note_search(self) -> None:
        """Record that the query searches an index, and so may miss a row that a mistake has removed from it."""
        if self.returned is not None and (digest := self._transaction.digest) is not None:
            digest.add_range(self.returned.storage, self.returned.indexed)

    async def _with_misses_noted(self, pages: AsyncIterator[Page], rows_max: int) -> AsyncIterator[Page]:
        """Record a search of a unique index only if it hasn't found a row for each value. The first rows decide this,
        because the query may not ask for more."""
        is_decided = False
        async for page in pages:
            if len(page) and not is_decided:
                is_decided = True
                if len(page) < rows_max:
                    self._note_search()
            yield page
        if not is_decided:
            self._note_search()

    async def _with_keys_noted(self, pages: AsyncIterator[Page]) -> AsyncIterator[Page]:
        async for page in pages:
            if page is indexed.GIVEN_UP:  # a scan of all pairs follows
                self.note_range(FULL)
            self.note_keys(page.keys)
            yield page

    def _read(
        self,
        path: Path,
        order: Order,
        lookup: Lookup | None,
        pushed: Pushed | None,
        rows: indexed.Rows | None,
        *,
        may_stop: bool,
    ) -> AsyncIterator[Page]:
        transaction = self._transaction
        if pushed is not None and path.keys is None:
            return transaction.reading.matching(self.namespace, (path.start, path.end), order, pushed.tests, pushed.by)
        can_look_up = self.is_current or isinstance(self.reader, as_of.AsOf)
        if path.keys is not None and len(path.keys) > FEW_KEYS and can_look_up:
            return self._read_keys(sorted(path.keys, reverse=order == "reverse"))
        if not self.is_current:
            return as_of.read(self.reader, self.namespace, path, order)
        if lookup is not None and path.keys is None and self.can_search:
            if may_stop and lookup.search.order == "all" and self.size > ROWS_FEW:
                return indexed.read_first(transaction, self.namespace, path, order, lookup, self.size)
            return indexed.read(transaction, self.namespace, path, order, lookup, rows)
        if lookup is not None and path.keys is None and self.is_written and lookup.search.order == "all":
            return self._read_as_before(path, order, lookup.search)
        return pairs.read(self, self.namespace, path, order)

    async def _read_keys(self, keys: Sequence[str]) -> AsyncIterator[Page]:
        async for some in self._transaction.reading.key_pages(self.namespace, keys, 4096):
            entries = await self.get_many(self.namespace, some)
            yield Page.of((key, entry) for key, entry in zip(some, entries, strict=True) if entry is not None)

    async def _read_as_before(self, path: Path, order: Order, search: Search) -> AsyncIterator[Page]:
        """Read by the index of the snapshot, which the statement's own writes have not changed."""
        indexes = self._transaction.indexes
        for fetch in indexes.complete(self.namespace, search):
            if fetch is not None:
                await fetch()
            yield Page((), ())  # other requests can run after each page
        found = await indexes.find_before(self.namespace, search, self.freeze())
        if found is not None:
            path = point(*filter(path.holds, (*found.keys, *found.changed)))
        async for page in pairs.read(self, self.namespace, path, order):
            yield page

    @property
    def can_search(self) -> bool:
        """Whether the indexes show the pairs that the statement must read, and no later writes."""
        own = self._transaction.writes.of(self._transaction.storage(self.namespace)) if self.is_written else ()
        if self._decided and len(own) > len(self._decided.writes):
            return False  # this saves a copy of all writes for each row of an upsert
        return not self._decided or self._transaction.reading.decided(self.namespace) == self._decided

    async def search(self, search: Search, work: Work, *, is_guarded: bool = True) -> Found | None:
        """Find keys by an index. Return None if it cannot tell, or if they are too many."""
        transaction = self._transaction
        if not self.can_search:
            return None
        self._note_search()
        for fetch in transaction.indexes.complete(self.namespace, search):
            await (fetch or work.turn)()
        with nullcontext() if is_guarded else transaction.looking():
            return await transaction.indexes.find(self.namespace, search)

    def read_found(self, path: Path, keys: Sequence[str]) -> AsyncIterator[Page]:
        """Read the pairs that a guarded ``search`` has found."""
        self.note_keys(keys)
        self.audit(keys)
        return indexed.pages(self._transaction, self.namespace, path, keys)

    def finds_few(self, search: Search, most: int) -> bool:
        count = self._transaction.indexes.count(self.namespace, search)
        return count is None or count <= most

    def read_first(self, path: Path, order: Order, count: int) -> AsyncIterator[Page] | None:
        """Read a range of which about ``count`` pairs are needed. Return None if ``read`` does this as well."""
        transaction = self._transaction
        if path.keys is not None or not self.is_current or self.is_audited or not transaction.guards_partly(order):
            return None
        from kvql_server.transaction.partial_scans import PartialScan

        self.note_range(path)
        pages = transaction.look(self.namespace, path.start, path.end, order, self.freeze())
        return PartialScan(transaction, self.namespace, path.start, path.end, order, count).pages(pages)

    def frame(self, path: Path, *, always: bool = False) -> Frame | None:
        """Return the rows for a scan on columns, or None if it must read the pairs."""
        if self.repeats_keys or self.has_large_hashes or self.is_audited or path.keys is not None:
            return None
        frame = self._transaction.reading.frame(self.namespace, path.start, path.end, always=always)
        self._transaction.reading.used_columns |= frame is not None
        return frame

    async def late_frame(self, path: Path, work: Work) -> Frame | None:
        """Return ``frame`` for a statement that is running already, and so cannot begin again after numpy's import."""
        reading = self._transaction.reading
        had_missed = reading.missed_columns
        while True:
            reading.missed_columns = False
            frame = self.frame(path)
            is_loading, reading.missed_columns = reading.missed_columns, had_missed
            if not is_loading or work.scheduler is None:
                return frame
            await work.scheduler.rest(_LOADING_S)
            work.check()

    async def frame_for_full_scan(self, frame: Frame, path: Path, work: Work) -> Frame | None:
        """Load the table into memory if repeated scans have made that worthwhile. Return the frame to use."""
        if frame.table.in_layers is not None:
            await as_stored(self._transaction.snapshot).finish_load(frame, work.turn)
        return frame if frame.table.frame is frame else self.frame(path)

    async def view(self, frame: Frame, path: Path, pause: Pause) -> View | None:
        """Return the rows of a frame that are the pairs in a range of keys, or None if the pairs must be read."""
        transaction = self._transaction
        if self.is_current:
            self.note_range(path)
            transaction.guard(self.namespace, path.start, path.end)
            view = await transaction.reading.view(frame, self.freeze(), pause)
        else:
            view = await self.reader.view(self.namespace, frame, pause) if isinstance(self.reader, as_of.AsOf) else None
        return None if view is None else view.within(transaction.readable(self.namespace, path.start, path.end))

    def may_guard_all(self, looked_up: int) -> bool:
        """Return whether a source that has looked up so many keys may read all pairs instead."""
        return not self.is_current or not self._transaction.guards.is_tracked or looked_up > GUARDED_MAX

    def scan(
        self, namespace: str, start: str = "", end: str | None = None, order: Order = "key"
    ) -> AsyncIterator[Page]:
        self._transaction.guard(namespace, start, end)
        return self._transaction.look(namespace, start, end, order, self.freeze())

    async def get_many(self, namespace: str, keys: Sequence[str]) -> list[Entry | None]:
        transaction = self._transaction
        if self.is_audited:
            self.audit(keys)
        if not self.is_current:
            return await self.reader.get_many(namespace, keys)
        if self.returned is not None:
            self.note_keys(keys)
        self._looked_up += len(keys)
        if self._looked_up <= GUARDED_MAX:
            entries = await transaction.get_many(namespace, keys, self._decided)
            if self.marks is not None:
                self.marks.note_all(keys, entries)
            return entries
        transaction.guard(namespace)
        with transaction.looking():
            return await transaction.get_many(namespace, keys, self._decided)
