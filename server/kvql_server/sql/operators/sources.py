"""Operators that begin a plan: they read a namespace, rows that another operator gives them, or a query of WITH."""

from __future__ import annotations

import itertools
from collections.abc import AsyncIterator, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.v1 import kvql_pb2 as pb
from kvql.values.limits import KEY_BYTES_MAX
from kvql_server.catalog.records import BY_MEMBERS, Index
from kvql_server.engines.base import Order, Page
from kvql_server.engines.index_entries import Search
from kvql_server.request.memory import Overflow
from kvql_server.request.time_slices import single
from kvql_server.sql.expressions import access_path, binder
from kvql_server.sql.expressions.constants import EVERYWHERE, Known
from kvql_server.sql.expressions.fields import shown
from kvql_server.sql.expressions.index_predicates import Condition
from kvql_server.sql.expressions.library import implicit, type_mismatch_detection
from kvql_server.sql.expressions.library.surprises import OPPOSITE, kinds_in
from kvql_server.sql.expressions.scope import Found
from kvql_server.sql.expressions.trees import Node, Slot
from kvql_server.sql.expressions.typed_tree import Bindings
from kvql_server.sql.expressions.untyped import ComparedField
from kvql_server.sql.operators import tables
from kvql_server.sql.operators.base import Batches, Context, Operator, chained, columnar
from kvql_server.sql.operators.batches import ONE_ROW, Batch
from kvql_server.sql.operators.filter_limit_distinct import Combine, Seen, Side
from kvql_server.sql.operators.shared_catalog_rows import Listing
from kvql_server.sql.operators.tables import Table
from kvql_server.sql.scans.explain import described
from kvql_server.sql.scans.index_choice import VALUES_MAX, Lookup, Ordering, for_values
from kvql_server.sql.scans.indexed import GIVEN_UP, Rows
from kvql_server.sql.scans.pushdown import Pushed

if TYPE_CHECKING:
    from kvql_server.engines.column_cache.frame import Frame, View
    from kvql_server.sql.operators.deferred_index_scan import Awaited
    from kvql_server.sql.operators.member_tables import Items
    from kvql_server.sql.operators.spilling import Spill
    from kvql_server.sql.operators.spools import Spool
    from kvql_server.sql.operators.subqueries import Subquery

_ALWAYS: Final = Condition.of(())
FEW_PAIRS: Final = 256
WALK_GAIN = 3
"""An index in the order of a page replaces the values of a subquery if it reads so many times fewer pairs."""
ROUNDS_MAX: Final = 100_000
"""The maximum number of times that the second query of WITH RECURSIVE runs."""


class Scan(Operator):
    """Reads the pairs of a namespace whose keys are in ``path``, or those that an index finds."""

    name, has_pairs = "read", True
    is_read = False
    """False if the scan is replaced, for example by look-ups."""
    has_index_in_order = False
    """Whether another index than that of the condition has the order of a page. See ``planning.remote_counts``."""
    sought: Sequence[Any] = ()
    """The values that a join looks up in the first field of the index."""
    list_items: Items | None = None
    """For MEMBERS OF: the items that are needed of the lists with the keys of ``path``."""

    def __init__(self, context: Context, table: Table, keys: Slot, entries: Slot) -> None:
        super().__init__(context, [])
        self.table, self.keys, self.entries = table, keys, entries
        self.size = table.size
        self.path = access_path.FULL
        self.keys_to_read = EVERYWHERE
        """How ``path`` follows from the constants of the statement."""
        self.given: Page | None = None
        """Pairs that the statement has read itself. The scan then returns only these."""
        self.lookup: Lookup | None = None
        self.ordered_by: Ordering | None = None
        """The fields of ORDER BY, if ``lookup`` reads an index in their order."""
        self.received: Rows | None = None
        """With ``ordered_by``: counts the rows that have reached the sort."""
        self.conditions: Sequence[Node] = ()
        """The conditions without subqueries that are checked for each pair."""
        self.bindings: Bindings = {}
        """Their typed nodes."""
        self.where = _ALWAYS
        """The condition for which an index is chosen."""
        self.is_plain = False
        """Whether so little is done with the pairs that columns would not be faster."""
        self.pushed: Pushed | None = None
        self.decides: Operator | None = None
        """The filter whose whole condition is in ``pushed``."""
        self.order: Order = "key"
        self.chosen: Subquery | None = None
        """A subquery whose values are the only keys that the result can have, or the only values in ``chosen_by``."""
        self.chosen_by: Index | None = None
        """If the scan also has a ``lookup`` in order, it decides between the two when it has these values."""
        self.branches: Sequence[Scan] = ()
        """The scans for the branches of an OR. Without ``lookup``, only the pairs that they find are read."""
        self.advice = ""
        """Ends the text that EXPLAIN shows."""
        self.awaited: Awaited | None = None
        """Comparisons with subqueries, by which an index can still be chosen."""
        self.found: Sequence[str] | None = None
        """The only keys to read, if another operator has searched an index."""
        self.is_narrowed = False
        """Whether other scans rely on the pairs that this one reads, so that no join may choose them."""
        self._frame: Frame | None = None
        self._awaits_frame = False
        """Whether a thread was importing numpy. To wait for it is faster than to read all pairs."""
        self._view: View | None = None
        context.scans.append(self)
        reach = context.transaction.reach(table.namespace)
        context.hides_pairs |= reach is not None and reach.reads is not None

    def another(self) -> Scan:
        """Return a new scan of all pairs, with the same slots."""
        return Scan(self.context, self.table, self.keys, self.entries)

    def field_of(self, node: Node) -> Found | None:
        """Return the meaning of an expression, if it names the value of these pairs or one of its fields. A file's
        times do not count, because an index has them as texts."""
        found = binder.unwrapped(node, self.context.builder.rules).field if self.entries in node.slots else None
        return None if found is None or found.type.times else found

    @property
    def is_whole(self) -> bool:
        return self.path == access_path.FULL and not self.searches

    @property
    def searches(self) -> bool:
        """Whether something else than ``path`` chooses the pairs."""
        return bool(self.lookup or self.chosen or self.branches)

    @property
    def is_large(self) -> bool:
        """Whether the scan reads all pairs, and these are many."""
        return self.is_whole and self.table.size > tables.ROWS_FEW

    def need(self, wanted: frozenset[Slot]) -> None:
        super().need(wanted)
        self.is_read = True

    async def await_values(self) -> None:
        """Choose by ``awaited``, as soon as nothing else narrows the scan."""
        is_open = self.lookup.search.order != "all" if self.lookup else not self.searches
        if self.awaited is not None and is_open and self.found is None and self.path.keys is None:
            awaited, self.awaited = self.awaited, None
            await awaited.choose(self)

    def read_by(self, lookup: Lookup | None, pushed: Pushed | None) -> None:
        """Change the way to read while the plan runs."""
        self.lookup, self.pushed = lookup, pushed
        planned = self.detail
        self.prepare()
        if self.context.hides_counts:
            self.detail = planned

    def prepare(self) -> None:
        """Choose between pairs and columns. Call this in the engine's thread, when the plan is complete."""
        table = self.table
        if self.searches:
            self._frame = None
        elif self.is_read and not (self.is_plain or self.context.is_prepared):
            self._frame = table.frame(self.path)
            self._awaits_frame = self._frame is None and self.context.transaction.reading.missed_columns
        is_large = self._frame is not None or (self.is_whole and table.size > FEW_PAIRS) or not table.is_current
        self.context.is_small &= not (self.is_read and is_large)
        if not self.context.explains:
            return
        self.context.hides_counts |= self.context.hides_pairs and bool(self.lookup or self.chosen_by or self.branches)
        if self.lookup is not None and self.chosen_by is None:
            self.detail = self.lookup.described(table.namespace)
        elif self.branches:  # they were made later, so they are prepared already
            self.detail = "; or ".join(dict.fromkeys([one.detail for one in self.branches]))
        elif self.chosen is not None:
            what = "keys" if self.chosen_by is None else f"values of {shown(self.chosen_by.paths[0]) or 'value'}"
            self.detail = f"the {what} that a subquery returns, of namespace {table.shown}"
        else:
            size = table.scan_size if self.path.keys is None else ""
            self.detail = (
                described(self.path, table.shown, self.order) + size + (self.pushed.described() if self.pushed else "")
            )
        if self._frame is not None and not self.context.hides_pairs:
            names = ", ".join(sorted([shown(path[1:]) for path in self.context.fields_of(self.entries, "value")]))
            where = f"of namespace {table.shown}" if self.is_whole and self.order == "key" else f"in {self.detail}"
            self.detail = " ".join(filter(None, ["columns", names, where]))
        self.detail += self.advice
        if self.is_whole and self.context.dialect.reads_spelt_values and table.record.indexes:
            from kvql_server.sql.scans.outdated_indexes import rebuild_advice

            self.detail += rebuild_advice(table.record, self.context.builder.field_names)

    def batches(self) -> Batches:
        return self._counted(super().batches()) if self.table.size > _EARLY_PAIRS else super().batches()

    async def _counted(self, stream: Batches) -> Batches:
        work, is_whole = self.work, self.is_whole and self.given is None and not self.may_stop
        count, expected = 0, self.table.size * is_whole
        async for batch in stream:
            count += batch.size
            work.pairs_read, work.pairs_expected = count, expected
            yield batch

    def compared_fields(self, index: Index, count: int) -> list[tuple[int, ComparedField]]:
        """Return the checked comparisons of an index's first ``count`` fields, each with its field's position."""
        if self.context.hides_pairs or not self.table.is_current or index.method == BY_MEMBERS:
            return []  # the index has other pairs than the user reads, or isn't sorted by whole values
        paths = index.paths[:count]
        own = [
            one for one in self.context.builder.compared_fields if one.path in paths and self.entries.code in one.code
        ]
        # The planner translates some conditions several times.
        distinct = {(one.comparison.key, one.path): one for one in own}
        return [(paths.index(one.path), one) for one in distinct.values()]

    async def check_kinds(self, lookup: Lookup, sought: Sequence[Any]) -> None:
        """Report the numeric strings that a lookup of their numbers leaves out, and the reverse."""
        for field, _ in await self._missed_twins(lookup, sought):
            field.comparison.report(self.context.builder.skipped)

    async def _with_twins(self, lookup: Lookup | None, sought: Sequence[Any]) -> Lookup | None:
        """Extend a lookup to the numeric strings that spell its numbers, and the reverse.

        The conditions then see these rows, and decide whether to refuse the statement, as they do without an index."""
        if lookup is None or not self.context.builder.compared_fields:
            return lookup
        for _, search in await self._missed_twins(lookup, sought):
            others = lookup.others or search._replace(ranges=())
            lookup = lookup._replace(others=others._replace(ranges=others.ranges + search.ranges))
        return lookup

    async def _missed_twins(self, lookup: Lookup, sought: Sequence[Any]) -> list[tuple[ComparedField, Search]]:
        """Return the fields for which the index has such values, each with a search that finds them."""
        missed = []
        transaction = self.context.transaction
        for position, field in self.compared_fields(lookup.declared, lookup.equal):
            kinds = 0 if position else kinds_in(sought)
            if not kinds:
                continue
            from kvql_server.sql.scans import index_type_mismatches

            find = partial(index_type_mismatches.find_unguarded, transaction, self.table.namespace, self.work)
            prefix = index_type_mismatches.prefix_of(lookup, position)
            if not await index_type_mismatches.contains(find, lookup.declared, prefix, OPPOSITE[kinds]):
                continue
            if search := await index_type_mismatches.search_for_twins(find, lookup.declared, prefix, sought):
                missed.append((field, search))
        return missed

    async def _pages(self, path: access_path.Path) -> AsyncIterator[Page]:
        if self.given is not None:
            return single(self.given)
        if self.found is not None:
            return self.table.read_found(path, self.found)
        if self.chosen is not None and self.chosen_by is not None:
            result = await self.chosen.only()
            lookup = part_for(self.chosen_by, result, self.chosen.use)
            lookup = await self._with_twins(lookup, keys_in(result, self.chosen.use, int) or ())
            if lookup is not None and (walk := self._shorter_walk(lookup)) is not None:
                return self.table.read(path, self.order, walk, None, self.received)
            pages = self.table.read(path, self.order, lookup)
            return pages if lookup or path.keys is not None else _given_up(pages)
        lookup = await self._with_twins(self.lookup, self.sought)
        values = None if self.chosen is None else keys_in(await self.chosen.only(), self.chosen.use)
        if self.branches and self.lookup is None:
            values = await self._keys_of_branches()
        if values is not None and len(values) <= _CHOSEN_MAX:
            keys = [key for key in values if key is not None and len(key) <= KEY_BYTES_MAX and path.holds(key)]
            path = access_path.point(*keys)
        if self.list_items is not None and path.keys is not None:
            return await self.list_items.read(path)
        if self.may_stop and self.lookup is not None and self.context.transaction.abilities.prefers_batches:
            return self.table.read(path, self.order, lookup, self.pushed, self.received, may_stop=True)
        is_partial = self.may_stop and self.lookup is None and self.pushed is None
        first = self.table.read_first(path, self.order, self.most or 1) if is_partial else None
        return first or self.table.read(path, self.order, lookup, self.pushed, self.received)

    def _shorter_walk(self, chosen: Lookup) -> Lookup | None:
        """Return ``lookup`` if it has the order of a page, and probably fills it with far fewer pairs than the values
        of a subquery have."""
        table = self.table
        if self.lookup is None or self.received is None:
            return None
        found = self.context.transaction.indexes.count(table.namespace, chosen.search)
        if not found:
            return None
        needed = self.received.wanted * table.size / found
        if needed > self.received.spare or WALK_GAIN * needed > found:
            return None
        if self.context.explains:
            self.detail = self.lookup.described(table.namespace)
        return self.lookup

    async def _keys_of_branches(self) -> list[str] | None:
        keys: list[str] = []
        for branch in self.branches:
            lookup = await branch._with_twins(branch.lookup, branch.sought)
            async for page in self.table.read(branch.path, "key", lookup):
                await self.work.turn()
                keys += page.keys
                if len(keys) > _CHOSEN_MAX:
                    return None
        return keys

    async def by_vectors(self, path: access_path.Path | None = None, *, always: bool = False) -> Batches | None:
        """Return the pairs in columnar batches, or None if they must be read."""
        frame = self.table.frame(self.path, always=True) if always else self._frame
        if frame is None:
            return None
        view = (None if path else self._view) or await self.table.view(frame, path or self.path, self.work.turn)
        if view is None:
            self.slow["pairs that differ too much from the columns"] += self.table.size
            return None
        self._view = None if path else view
        wishes = self.context.fields_of(self.entries, "value", with_late=False)

        async def batches() -> Batches:
            how = {"reverse": self.order == "reverse", "is_alone": not (self.work.yields or self.may_stop)}
            whole = columnar().batches.of_view(view, self.keys, self.entries, wishes, **how)
            for batch in _growing(whole) if self.may_stop else whole:
                await self.work.turn()
                self.work.page_done()
                yield batch

        return batches()

    async def _instead_of_index(self) -> Batches | None:
        """Return all pairs in columnar batches, because an index has found far more than the plan expected."""
        if self.may_stop or self.is_plain or await self.table.late_frame(self.path, self.work) is None:
            return None
        stream = await self.by_vectors(always=True)
        if stream is not None and self.context.explains and not self.context.hides_pairs:
            self.detail = self.detail.removesuffix(_THEN_COLUMNS) + _THEN_COLUMNS
        return stream

    async def run(self) -> Batches:
        if self._awaits_frame and not self.may_stop:
            self._awaits_frame = False
            self._frame = await self.table.late_frame(self.path, self.work)
        if self.awaited is not None:
            await self.await_values()
        frame = None if self.searches or self.found is not None else self._frame
        if frame is not None and self.is_whole and not self.may_stop and self._view is None:
            frame = self._frame = await self.table.frame_for_full_scan(frame, self.path, self.work)
        # to make the columns takes as long as to read all pairs, and the first ones may be enough
        is_early = self.may_stop and frame is not None and not frame.is_filled
        stream, count = None if is_early or frame is None else await self.by_vectors(), 0
        if stream is None:
            async for page in await self._pages(self.path):
                await self.work.turn()
                self.work.page_done()
                if page is GIVEN_UP and (stream := await self._instead_of_index()) is not None:
                    break
                if len(page):
                    yield Batch({self.keys: page.keys, self.entries: page.entries}, len(page))
                    if is_early and (count := count + len(page)) >= _EARLY_PAIRS:
                        is_early, last = False, page.keys[-1]
                        path, is_reverse = self.path, self.order == "reverse"
                        rest = path._replace(end=last) if is_reverse else path._replace(start=last + "\0")
                        if (stream := await self.by_vectors(rest)) is not None:
                            break
        if stream is not None:
            async for batch in stream:
                yield batch


_EARLY_PAIRS: Final = 4096
_BATCH_MIN, _BATCH_MAX = 64, 1 << 20
_THEN_COLUMNS: Final = ", then columns"
_CHOSEN_MAX: Final = 10_000
"""The maximum number of keys from a subquery that are looked up. To sort more would block other requests."""


async def _given_up(pages: AsyncIterator[Page]) -> AsyncIterator[Page]:
    yield GIVEN_UP
    async for page in pages:
        yield page


def _growing(batches: Iterable[Batch]) -> Iterator[Batch]:
    """Cut the first batches, so that a query which needs only their first rows does not compute the others."""
    size = _BATCH_MIN
    for batch in batches:
        start = 0
        while start < batch.size:
            yield batch.part(start, start + size)
            start += size
            size = min(4 * size, _BATCH_MAX)


def keys_in(result: Any, use: int, *also: type) -> Sequence[Any] | None:
    """Return the values of a subquery, or None if some are neither texts nor of the types ``also``. Then the user needs
    an error or a notice."""
    values = result.values if use == pb.OP_ROWS else [result]
    kinds = set(map(type, result.extremes if use == pb.OP_ROWS else values))
    return values if kinds <= {str, type(None), *also} else None


def part_for(index: Index, result: Any, use: int) -> Lookup | None:
    """Return the part of an index with the values of a subquery, or None if all pairs must be read."""
    values = keys_in(result, use, int)
    if values is None or len(values) > VALUES_MAX:
        return None
    return for_values(index, [*values, *type_mismatch_detection.doubted([one for one in values if one is not None])])


class Count(Operator):
    """Returns the number of pairs in a namespace, which the engine knows."""

    name = "count"

    def __init__(self, context: Context, table: Table, added: Sequence[Slot]) -> None:
        super().__init__(context, [])
        self.table, self.added = table, added
        self.detail = f"all pairs of namespace {table.shown}"

    async def run(self) -> Batches:
        self.table.note_range(access_path.FULL)
        count = await self.table.reader.count(self.table.namespace, self.work.turn)
        yield Batch({slot: [count] for slot in self.added}, 1)


class OneRow(Operator):
    """Returns a row without columns, for a query without FROM."""

    async def run(self) -> Batches:
        yield ONE_ROW


class Listed(Operator):
    """Returns rows that were computed before the planning, such as those of ``pg_class``."""

    name = "read"

    def __init__(
        self, context: Context, name: str, added: Sequence[Slot], rows: Listing | Sequence[Sequence[Any]]
    ) -> None:
        super().__init__(context, [])
        self._listing = rows if isinstance(rows, Listing) else Listing(rows)
        self.is_kept = self._listing is rows
        self.chosen: list[tuple[Slot, Sequence[Known[Any]]]] = []
        """Columns, each with its values in all rows that the query needs."""
        self.asked: list[tuple[Slot, Sequence[Any]]] = []
        """Columns, each with its values in all rows that a join needs at the moment."""
        self.added = added
        self.size = len(self._listing.rows)
        self.source = name
        self.detail = f"the rows of {name}"

    def choose(self, slot: Slot, values: Sequence[Known[Any]]) -> None:
        """Note that the query needs only rows with these values in a column."""
        self.chosen.append((slot, values))
        self.size = min(self.size, len(self._listing.places(self.added.index(slot), map(Known.peek, values))))

    async def run(self) -> Batches:
        listing = self._listing
        whole = Batch({}, len(listing.rows))
        for at, slot in enumerate(self.added):
            if slot in self.wanted:
                await self.work.turn()
                whole.columns[slot] = listing.column(at)
        asked = [(slot, [one.peek() for one in values]) for slot, values in self.chosen]
        if found := [listing.places(self.added.index(slot), values) for slot, values in (*asked, *self.asked)]:
            whole = whole.take(min(found, key=len), self.wanted)
        for start in range(0, whole.size, FEW_PAIRS):
            await self.work.turn()
            yield whole.part(start, start + FEW_PAIRS)


class Given(Operator):
    """Returns the batches that another operator puts into ``rows`` before each run."""

    def __init__(self, context: Context, added: list[Slot], name: str = "") -> None:
        super().__init__(context, [])
        self.added, self.name = added, name
        self.rows: Sequence[Batch] = ()
        self.is_volatile = False
        """Whether the query that reads these rows calls a function such as ``random``, so that equal rows differ."""
        self.has_effects = False
        """Whether it calls one such as ``nextval``."""
        self.depends = frozenset({id(self)})
        self.size = 100

    async def run(self) -> Batches:
        for batch in self.rows:
            await self.work.turn()
            yield batch


class Shared:
    """The rows of a query of WITH. They are computed once, as far as somebody reads them."""

    def __init__(self, source: Operator, slots: Sequence[Slot]) -> None:
        self.source, self.slots = source, slots
        self.readers = 0
        self.is_repeated = False
        """Whether a reader may run several times."""
        self.is_private = False
        """Whether the statement names the query only once."""
        self.is_narrowed = False
        """Whether rows may be missing that its first reader does not need."""
        self.kept: list[Batch | Spool] = []
        self._memory = source.context.memory.part(spills=True)
        self._file: Spill | None = None
        self.stream: Batches | None = None
        self.error: errors.Error | None = None
        """The error that has ended ``stream``. A subquery with a guard may have ignored it."""
        source.need(frozenset(slots))

    async def read(self, reader: Operator) -> Batches:
        """Yield all rows from the first, and compute those that no reader has had yet."""
        for at in itertools.count():
            await reader.work.turn()
            if at == len(self.kept):
                more = await self._next_batch()
                if more is None:
                    return
                await self.keep(more.only(self.slots), reader)
            kept = self.kept[at]
            async for batch in chained([kept]) if isinstance(kept, Batch) else kept.read():
                yield batch

    async def _next_batch(self) -> Batch | None:
        if self.error is not None:
            raise self.error
        self.stream = self.stream or self.source.batches()
        try:
            return await anext(self.stream, None)
        except errors.Error as e:
            self.error = e
            raise

    async def keep(self, batch: Batch, reader: Operator) -> None:
        """Keep the next rows: in memory, or from some point on in a temporary file, which ends with the statement."""
        if self._file is None:
            with suppress(Overflow):
                self._memory.take(batch.weight(self.slots))
                self.kept.append(batch)
                return
            self._file = reader.spill()
        self.kept.append(await self._file.spooled(chained([batch])))


class Named(Operator):
    """Reads a query of WITH."""

    name = "with"

    def __init__(self, shared: Shared, name: str) -> None:
        super().__init__(shared.source.context, [shared.source])
        self.shared, self.detail = shared, name
        self.added = [self.context.like(slot) for slot in shared.slots]
        shared.readers += 1

    def need(self, wanted: frozenset[Slot]) -> None:
        self.wanted = wanted

    def forget(self) -> None:
        if self.shared.stream is None and self.shared.readers == 1:
            super().forget()

    async def run(self) -> Batches:
        shared = self.shared
        is_read_once = shared.readers == 1 and not shared.is_repeated
        async for batch in shared.source.batches() if is_read_once else shared.read(self):
            yield batch.renamed(shared.slots, self.added)


class Once(Operator):
    """Keeps rows whose computation has effects. An operator that runs out of memory reads its input again."""

    keeps_order = True

    def __init__(self, source: Operator) -> None:
        super().__init__(source.context, [source])
        self.has_effects = False
        self._shared: Shared | None = None

    @classmethod
    def of(cls, source: Operator) -> Operator:
        """Return an operator that can run again. One that reads outer values has other rows each time, and stays."""
        return cls(source) if source.has_effects and not source.depends else source

    def need(self, wanted: frozenset[Slot]) -> None:
        self.wanted = wanted
        self._shared = Shared(self.inputs[0], list(wanted))

    def forget(self) -> None:
        pass

    def run(self) -> Batches:
        assert self._shared is not None
        return self._shared.read(self)


class Recursion(Combine):
    """Carries out WITH RECURSIVE: runs the second query on the rows of its last run, until it returns none."""

    name = "recursion"

    def __init__(self, sides: Sequence[Side], last: Given, *, is_distinct: bool) -> None:
        super().__init__(last.context, sides)
        self.last, self.is_distinct = last, is_distinct
        self.depends -= last.depends
        self.size *= 10
        self.context.is_small = False

    def _in_equal_form(self, batch: Batch) -> Batch:
        forms = {slot: implicit.equal_form(slot.type, self.context.builder.rules) for slot in self.added}
        return batch.beside({slot: [*map(convert, batch[slot])] for slot, convert in forms.items() if convert})

    async def run(self) -> Batches:
        self.memory.free()
        seen = Seen(self.added, self.memory) if self.is_distinct else None
        source, slots = self.sides[0]
        for _ in range(ROUNDS_MAX + 1):
            found: list[Batch] = []
            async for whole in source.batches():
                async for batch in whole.renamed(slots, self.added).pieces(self.added, self.work):
                    new = batch if seen is None else batch.take(seen.new(self._in_equal_form(batch)), self.added)
                    if new.size:
                        # all rounds count, so that a recursion that grows without end soon fails
                        self.memory.take(new.weight(self.added))
                        found.append(new.renamed(self.added, self.last.added))
                        yield new
            if not found:
                self.memory.free()
                return
            self.last.rows, (source, slots) = found, self.sides[1]
        raise errors.error(
            errors.TOO_COMPLEX,
            f"recursive query did not finish after {ROUNDS_MAX:,} iterations",
            hint=(
                "add a stop condition, or use UNION without ALL to stop at cycles; for a range of numbers, "
                "use generate_series"
            ),
        )
