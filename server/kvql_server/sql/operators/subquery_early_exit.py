"""Stop a subquery early for each outer row that has enough results, as for EXISTS or LIMIT.

``Enough`` counts the rows of each outer row, where the subquery has checked all its conditions. The join with the outer
rows reads these counts through their ``Demand``. It gives each row a few partners, and more only while it lacks rows.
A ``Seeker`` takes them from an index, and otherwise they come from the hash table.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvql.support.records import NamedTuple
from kvql_server.catalog.records import Index
from kvql_server.engines.index_entries import Search
from kvql_server.request.running_request import Work
from kvql_server.sql.expressions.trees import Slot
from kvql_server.sql.operators.base import Batches, Operator
from kvql_server.sql.operators.batches import Batch
from kvql_server.sql.operators.sources import Scan
from kvql_server.sql.scans import index_choice
from kvql_server.sql.scans.index_choice import FOUND_MAX
from kvql_server.sql.scans.indexed import Rounds, TooFar

if TYPE_CHECKING:
    from kvql_server.sql.operators.joins import HashJoin, Partners

FIRST_PARTNERS = 8
"""The number of partners that a row gets from a hash table before it is asked whether it needs more."""
PARTNERS_FEW = 64
"""If an index has about so few partners for all rows together, one search for them is faster than one for each row."""
_COUNTED_ROWS: Final = 8192
_OUTER_MAX: Final = 2048
_SEARCH_COST: Final = 50
"""How many pairs can be put into a hash table in the time of one search in an index."""
_SEARCHES_FREE: Final = 64
_PAIRS_FREE: Final = 1024
_PARTNERS_MAX: Final = 30_000


class Demand:
    """The number of rows that each outer row has so far. The slot ``number`` tells the outer rows apart."""

    def __init__(self, number: Slot, wanted: int, *, is_asked: bool) -> None:
        self.number = number
        self.wanted = wanted
        self.is_asked = is_asked
        """Whether a hash table gives its partners a few at a time. This is of no use if the rows will be sorted."""
        self.counts = Counter[int]()
        self.arrived: list[Sequence[Any]] = []
        """The numbers of the rows that are not in ``counts`` yet. Most joins never ask for them."""
        self.seeker: Seeker | None = None
        """Is set while the partners come from an index."""

    def begin(self, seeker: Seeker | None) -> None:
        self.counts = Counter()
        self.arrived = []
        self.seeker = seeker

    @property
    def first_step(self) -> int:
        return max(FIRST_PARTNERS, self.wanted)

    async def lacking(self, numbers: Sequence[int], work: Work) -> list[int]:
        """Return the positions of those outer rows that need more rows."""
        while numbers and self.arrived:
            column = self.arrived.pop()
            for start in range(0, len(column), _COUNTED_ROWS):
                await work.turn()
                self.counts.update(list(column[start : start + _COUNTED_ROWS]))
        return [at for at, number in enumerate(numbers) if self.counts[number] < self.wanted]


class Part(NamedTuple):
    """The part of an index with the partners of a row: its first fields equal the slots ``equal``, and the next one is
    compared with those in ``ends``. For ``tied``, see ``Lookup``."""

    declared: Index
    equal: Sequence[Slot]
    ends: Sequence[tuple[int, Slot]]
    descending: bool = False
    tied: int = 0
    moves_nulls: bool = False


class _Cursor(NamedTuple):
    rounds: Rounds
    rows: list[int]


class Seeker:
    """Reads the partners of each outer row from an index, a few at a time. With ``takes_any``, it does not matter which
    of them are found."""

    def __init__(self, scan: Scan, part: Part, *, takes_any: bool, is_filtered: bool) -> None:
        self.scan = scan
        self.part = part
        self.takes_any = takes_any
        self.changed: set[str] = set()
        """The keys of pairs that may belong anywhere in the order, so that their rows do not count."""
        self._is_filtered = is_filtered
        self._searches = self._pairs = self._partners = 0

    @property
    def reads(self) -> list[Slot]:
        return [*self.part.equal, *[slot for _, slot in self.part.ends]]

    async def partners(self, join: HashJoin, demand: Demand, whole: Batch) -> Partners:
        """Raise ``TooFar`` if another way is faster."""
        if whole.size > _OUTER_MAX:
            raise TooFar
        slots = [slot for slot in join.reads if slot in whole.columns]
        batch = (await whole.for_lists(slots, join.work)).as_lists(slots)
        numbers, values = batch[demand.number], join.keys_of(batch, 0)
        cursors = await self._cursors(demand, batch, [one.left for one in join.on])
        self._partners = 0
        while cursors:
            found = await self._round(cursors)
            right = await self._read(join, {key for keys, _ in found for key in keys})
            places = {key: at for at, key in enumerate(right[self.scan.keys])}
            others = join.keys_of(right, 1)
            pairs: list[tuple[int, int]] = []
            for cursor, (keys, _) in zip(cursors, found, strict=True):
                await join.work.turn()
                own = [places[key] for key in keys if key in places]
                self._partners += len(own) * len(cursor.rows)
                if self._partners > _PARTNERS_MAX:
                    raise TooFar
                pairs += [(row, at) for row in cursor.rows for at in own if values[row] == others[at]]
            yield [row for row, _ in pairs], right.take([at for _, at in pairs], join.carried)
            cursors = [one for one, (_, last) in zip(cursors, found, strict=True) if one.rounds.advance(last)]
            for cursor in cursors if self.takes_any else ():
                cursor.rows[:] = [row for row in cursor.rows if demand.counts[numbers[row]] < demand.wanted]
            cursors = [one for one in cursors if one.rows]

    async def _cursors(self, demand: Demand, batch: Batch, hashed: Sequence[Slot]) -> list[_Cursor]:
        """Return a cursor for each part of the index that some rows need. NULL in ``hashed`` has no partner."""
        part = self.part
        table = self.scan.table
        width = len(part.equal)
        # one search takes as long as to read a pair by an index, and that takes far longer than a row in columns
        worth = index_choice.worth_finding(self.scan.context.transaction, table.size) if self.takes_any else FOUND_MAX
        if not part.ends and len(set(batch.keys(self.reads))) > worth:
            raise TooFar
        needing: dict[tuple[str, str | None], list[int]] = {}
        for row, values in enumerate(batch.rows([*self.reads, *hashed])):
            await self.scan.work.turn()
            if None not in values:
                ends = [(op, value) for (op, _), value in zip(part.ends, values[width:], strict=False)]
                needing.setdefault(index_choice.span_of(part.declared, values[:width], ends), []).append(row)
        first = demand.wanted + self._is_filtered
        few = PARTNERS_FEW * (16 + first * len(needing)) // 16
        if not part.ends and table.finds_few(Search(part.declared, tuple(needing), FOUND_MAX), few):
            raise TooFar
        self._searches += len(needing)
        if self._searches > max(_SEARCHES_FREE, table.size // _SEARCH_COST):
            raise TooFar
        numbers, cursors = batch[demand.number], []
        for span, rows in needing.items():
            search = Search(part.declared, (span,), 0, "last" if part.descending else "first")
            rounds = Rounds(search, part.tied, demand.wanted, partial(_least, demand, [numbers[at] for at in rows]))
            rounds.search = search._replace(limit=first)
            if part.moves_nulls:
                rounds.move_nulls(width)
            cursors.append(_Cursor(rounds, rows))
        return cursors

    async def _round(self, cursors: Sequence[_Cursor]) -> list[tuple[list[str], str | None]]:
        """Return for each cursor its next keys, and its last entry if more may follow."""
        out, table = [], self.scan.table
        for cursor in cursors:
            await self.scan.work.turn()
            found = await table.search(cursor.rounds.search, self.scan.work)
            if found is None:
                raise TooFar
            self.changed.update(() if self.takes_any else found.changed)
            keys = [key for some in cursor.rounds.keys(found) for key in some]
            self._pairs += len(keys)
            if self._pairs > _PAIRS_FREE + table.size // 8:
                raise TooFar
            out.append((keys, found.rest))
        return out

    async def _read(self, join: HashJoin, keys: set[str]) -> Batch:
        """Return the rows that the second input of the join makes of some pairs."""
        scan, right = self.scan, join.inputs[1]
        scan.found = sorted(keys)
        fields = index_choice.fields_shown(self.part.declared)
        scan.detail = f"index {scan.table.namespace} ({fields}), for each outer row"
        slots = [*[slot for slot in join.added if slot in join.carried], *[one.right for one in join.on]]
        reader = join.twin(join.memory.part())
        rows = await reader.gathered(right.batches(), slots)
        reader.memory.free()
        scan.found = None
        return rows


def _least(demand: Demand, numbers: Sequence[int]) -> int:
    return min([demand.counts[number] for number in numbers])


class Enough(Operator):
    """Counts the rows of a subquery for the ``demand`` of its first join. It passes on at least the rows that are
    wanted, and those of one outer row in their usual order, unless any will do."""

    keeps_order = only_filters = True

    def __init__(self, source: Operator, demand: Demand, seeker: Seeker | None) -> None:
        super().__init__(source.context, [source], [demand.number, *([seeker.scan.keys] if seeker else [])])
        self._demand = demand
        self._seeker = seeker

    async def run(self) -> Batches:
        demand, seeker = self._demand, self._seeker
        if seeker is not None and seeker.scan.table.can_search:
            counts = self.context.builder.skipped
            skipped = counts.types.copy()
            with suppress(TooFar):
                rows = await self._sought(seeker)
                if rows.size:
                    yield rows
                return
            counts.types = skipped
        demand.begin(None)
        async for batch in self.inputs[0].batches():
            if demand.is_asked:
                demand.arrived.append(batch[demand.number])
            yield batch

    async def _sought(self, seeker: Seeker) -> Batch:
        self.memory.free()
        self._demand.begin(seeker)
        seeker.changed = set()
        try:
            rows = await self.gathered(self._counted(seeker), None)
        finally:
            seeker.scan.found = None
        if seeker.takes_any or not rows.size:
            return rows
        keys = rows[seeker.scan.keys]
        return rows.take(sorted(range(rows.size), key=keys.__getitem__), self.wanted)

    async def _counted(self, seeker: Seeker) -> Batches:
        slots = [self._demand.number, seeker.scan.keys]
        async for whole in self.inputs[0].batches():
            async for batch in whole.listed(slots, self.work):
                self._demand.counts.update([number for number, key in batch.rows(slots) if key not in seeker.changed])
            yield whole
