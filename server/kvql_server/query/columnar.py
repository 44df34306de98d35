"""Answer statements from the columns of a namespace (see ``engines.columns.frame``), instead of reading all pairs.

The result is the same, with its order and notices. If columns cannot give it, the functions here return None, and the
statement reads the pairs.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable, Iterator, Sequence
from typing import Any, Final, NamedTuple

import numpy as np

from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb
from kvql_server.engines.base import Order, Page
from kvql_server.engines.columns.arrays import NO_FIELD, Array, Numbers
from kvql_server.engines.columns.decoding import Path
from kvql_server.engines.columns.frame import Frame, View
from kvql_server.expressions import Builder, Grouping, Item
from kvql_server.expressions.fields import shown
from kvql_server.expressions.library.ordering import order_key
from kvql_server.query.groups import hold
from kvql_server.query.masks import Block, Mask, Unusual, blocks
from kvql_server.query.pipeline import Memory, in_order, ordered
from kvql_server.query.totals import Keys, Rows, Totals, has_field, has_odd
from kvql_server.request.context import Work
from kvql_server.transaction import Transaction

PAGE_PAIRS: Final = 1024
_MOST: Final = 5
"""Columns find the pairs only if they are at most one in five. Otherwise it is faster to read all pairs in turn."""
_FEW_READ: Final = 10_000
_KEYS_AT_ONCE: Final = 2048
ROWS_AT_ONCE: Final = 32_768
"""The number of rows for which an aggregate is computed at a time. This takes about 0.3 ms. With several aggregates,
it is a quarter."""
_RESULTS_AT_ONCE: Final = 16
"""The number of groups for which the aggregates are computed at a time. This takes about half a millisecond."""
_PAUSE_S: Final = 0.001


class Selected:
    """The rows that satisfy the condition of a statement."""

    def __init__(self, view: View) -> None:
        self.view = view
        self.parts: list[tuple[Block, Array]] = []
        self.count = 0

    def rows(self, most: int) -> Iterator[Rows]:
        """Yield the rows, at most so many at a time. Let other requests run after each part."""
        for block, mask in self.parts:
            yield from _in_parts(Rows(block.start, np.flatnonzero(mask)), most)

    def keep(self, mask: Array) -> None:
        """Keep only those rows of the view for which ``mask`` is true."""
        self.parts = [(block, mask[block.start : block.end]) for block, _ in self.parts]
        self.count = int(np.count_nonzero(mask))


def _in_parts(rows: Rows, most: int) -> Iterator[Rows]:
    for at in range(0, len(rows.numbers) or 1, most):
        yield Rows(rows.start, rows.numbers[at : at + most])


class Top(NamedTuple):
    """ORDER BY with LIMIT: only the ``limit`` pairs with the smallest or largest numbers are needed."""

    path: Path
    descending: bool
    limit: int


class Columns:
    """Answers one statement."""

    def __init__(
        self,
        transaction: Transaction,
        namespace: str,
        frame: Frame,
        where: pb.Expression | None,
        builder: Builder,
        work: Work,
    ) -> None:
        self._transaction = transaction
        self._namespace = namespace
        self._builder = builder
        self._work = work
        self._mask = None if where is None else Mask(builder.scope, builder.now, where)
        self._tested: set[Path] = set() if self._mask is None else {leaf.path for leaf in self._mask.leaves}
        self._top: Top | None = None
        self._read: list[Path] = []
        """The fields that a statement with ``_top`` or ``_is_distinct`` reads."""
        self._is_distinct = False
        self._grouping: Grouping | None = None
        self._keys: list[Path] = []
        self._arguments: list[Path | None] = []
        self._planned = frame.planned
        if work.request is not None and work.request.mode != pb.MODE_EXPLAIN:
            frame.plan(self, transaction.revision)

    @property
    def shown(self) -> str:
        """The names of the columns, for EXPLAIN."""
        paths = self._tested.union(self._read, self._keys, [path for path in self._arguments if path is not None])
        return "columns " + ", ".join(sorted([shown(path) or "value" for path in paths]))

    async def _selected(self, frame: Frame, more: Iterable[Path] = ()) -> Selected:
        """Find the rows that satisfy the condition. The view also gets the columns in ``more``."""
        revision, turn = self._transaction.revision, self._work.turn
        while self._work.scheduler is not None and frame.is_kept(revision):
            await self._work.scheduler.rest(_PAUSE_S)
        for _ in frame.catch_up(revision):
            await turn()
        self._planned.pop(self, None)
        if frame.revision > revision:
            raise Unusual  # meanwhile another statement needed newer rows
        view, paths = View(frame, self._transaction.time), sorted(self._tested.union(more), key=str)
        searched = {leaf.path for leaf in self._mask.leaves if leaf.pattern is not None} if self._mask else ()
        for _ in frame.build(paths, searched):
            await turn()
        for path in paths:
            column = frame.columns[path]
            if column is None:
                raise Unusual
            view.take(path, column)
        selected, mask = Selected(view), self._mask
        if mask is not None:
            for leaf in mask.leaves:
                await leaf.prepare(view, self._work)
        for block in blocks(view, mask):
            await turn()
            rows = view.alive[block.start : block.end] if mask is None else mask.true(block)
            if count := int(np.count_nonzero(rows)):
                selected.parts.append((block, rows))
                selected.count += count
        if mask is not None:
            found = {leaf.path for leaf in mask.leaves if leaf.found}
            if any(leaf.asked and leaf.path and leaf.path not in found for leaf in mask.leaves):
                raise Unusual  # the user gets a notice that no pair has the field
            self._note(found)
        return selected

    def _note(self, found: Iterable[Path]) -> None:
        """Note that pairs have these fields, so that the user gets no notice."""
        for path in found:
            field = self._builder.paths.get(("e.value", path))
            if field is not None:
                field.asked = field.found = True

    # ── pairs ─────────────────────────────────────────────────────────────────────────────────────────────────

    async def pages(self, order: Order, limit: int | None = None) -> AsyncIterator[Page] | None:
        """Return the pairs that satisfy the condition, or None if the statement must read all pairs. ``limit`` is the
        number of pairs after which it stops reading, or None."""
        frame: Frame | None = self._transaction.frame(self._namespace)
        if frame is None or not self._may_find(frame, limit):
            self._planned.pop(self, None)
            return None
        try:
            with frame.in_use():
                selected = await self._selected(frame, self._read)
                if self._top is not None:
                    await self._keep_top(selected, self._top)
                elif self._is_distinct:
                    await self._keep_different(selected)
                if selected.count * _MOST > selected.view.size:
                    return None
                if limit is not None and limit * selected.view.size < selected.count * _FEW_READ:
                    return None
                pairs = await self._pairs(selected)
        except Unusual:
            return None
        self._transaction.guard(self._namespace)
        return self._in_pages(pairs, order)

    def _may_find(self, frame: Frame, limit: int | None) -> bool:
        """Return whether columns may be faster than reading pairs until there are ``limit`` of them."""
        if self._mask is None:
            return self._top is not None or self._is_distinct
        if limit is None:
            return True
        if not self._mask.needs_fields:
            return False  # which notices there are depends on where reading stops
        if self._tested <= frame.columns.keys():
            return True
        # the first pairs may be enough; only if the same is asked again, make the columns
        frame.want(self._tested)
        return False

    def first(self, items: Sequence[Item], orders: Sequence[tuple[pb.Ordering, Item]], count: int) -> bool:
        """Prepare to find the first ``count`` pairs of an ORDER BY. Return False if columns cannot do it. ``items`` are
        the result columns. They must be fields, because an expression could fail for one of the other pairs."""
        fields, codes = self._fields(), [item.code for item in (*items, *[item for _, item in orders])]
        ordering, item = orders[0]
        if not fields.keys() >= {*codes} - {"k"} or item.code == "k" or ordering.HasField("nulls_first"):
            return False
        self._top = Top(fields[item.code], ordering.descending, count)
        self._read = [fields[code] for code in codes if code != "k" and fields[code]]
        return True

    async def _keep_top(self, selected: Selected, top: Top) -> None:
        """Keep only those rows that can be among the first ones. Rows with equal numbers are all kept."""
        columns = selected.view.columns
        missing = {path: columns[path] for path in self._read}
        column = columns.get(top.path)
        if not isinstance(column, Numbers) or any(has_odd(other) for other in missing.values()):
            raise Unusual
        values, best, candidates = column.values.array, np.empty(0, np.int64), list[Rows]()
        reaches, last = np.greater_equal if top.descending else np.less_equal, None
        for block, mask in selected.parts:
            part = slice(block.start, block.end)
            if column.has_empty and not top.descending and (mask & (column.scales.array[part] >= NO_FIELD)).any():
                raise Unusual  # NULL comes first
            # few rows are better than the last one so far
            better = mask if last is None or missing else mask & reaches(values[part], last)
            for rows in _in_parts(Rows(block.start, np.flatnonzero(better)), ROWS_AT_ONCE):
                await self._work.turn()
                missing = {path: other for path, other in missing.items() if not has_field(other, rows)}
                candidates.append(rows.only(rows.of(column.scales.array) < NO_FIELD))
                best = np.concatenate((best, candidates[-1].of(values)))
                if len(best) >= top.limit:
                    at = len(best) - top.limit if top.descending else top.limit - 1
                    best.partition(at)
                    last, best = best[at], best[at:] if top.descending else best[: at + 1]
        if missing or last is None:
            raise Unusual
        kept = np.zeros(selected.view.size, np.bool_)
        for rows in candidates:
            await self._work.turn()
            kept[rows.start :][rows.numbers] = reaches(rows.of(values), last)
        selected.keep(kept)
        self._note(self._read)

    def distinct(self, items: Sequence[Item]) -> bool:
        """Prepare to find one pair for each different row of a SELECT DISTINCT: the one with the smallest key. Return
        False if columns cannot do it. ``items`` are the result columns, which must be fields."""
        fields = self._fields()
        if not fields.keys() >= {item.code for item in items}:
            return False
        self._read, self._is_distinct = [fields[item.code] for item in items], True
        return True

    async def _keep_different(self, selected: Selected) -> None:
        """Keep only the pair with the smallest key for each combination of values."""
        view, first = selected.view, dict[int, int]()
        columns = {path: view.columns[path] for path in self._read}
        groups, missing, names = Keys([columns[path] for path in self._read]), columns, view.keys
        for rows in selected.rows(_KEYS_AT_ONCE):
            await self._work.turn()
            missing = {path: column for path, column in missing.items() if not has_field(column, rows)}
            for group, row in zip(groups.groups(rows).tolist(), (rows.numbers + rows.start).tolist(), strict=True):
                best = first.get(group)
                if best is None or names[row] < names[best]:
                    first[group] = row
        if any(missing):  # the path of the whole value is empty
            raise Unusual  # the user gets a notice that no pair has the field
        for group in first:
            groups.values(group)
        kept = np.zeros(view.size, np.bool_)
        kept[list(first.values())] = True
        selected.keep(kept)
        self._note(self._read)

    async def _pairs(self, selected: Selected) -> list[Any]:
        pairs: list[Any] = []
        keys, entries = selected.view.keys, selected.view.entries
        for rows in selected.rows(PAGE_PAIRS):
            await self._work.turn()
            pairs += [(keys[row], entries[row]) for row in (rows.numbers + rows.start).tolist()]
        return pairs

    async def _in_pages(self, pairs: list[Any], order: Order) -> AsyncIterator[Page]:
        if order in ("key", "reverse"):
            async for some in in_order(pairs, order == "reverse", self._work):
                yield Page.of(some)
        else:
            async for some in self._work.pieces(pairs, PAGE_PAIRS):
                yield Page.of(some)

    # ── groups ────────────────────────────────────────────────────────────────────────────────────────────────

    def group(self, grouping: Grouping) -> bool:
        """Prepare to compute GROUP BY and aggregates. Return False if columns cannot do it."""
        fields = self._fields()
        codes = [item.code for item in grouping.groups]
        arguments = [argument for aggregate in grouping.aggregates for argument in aggregate.arguments]
        if not fields.keys() >= {*codes, *arguments} or any(len(a.arguments) > 1 for a in grouping.aggregates):
            return False
        self._keys = [fields[code] for code in codes]
        self._arguments = [fields[a.arguments[0]] if a.arguments else None for a in grouping.aggregates]
        self._grouping = grouping
        return True

    def _fields(self) -> dict[str, Path]:
        """Return the fields of the statement by the Python code that reads them."""
        fields: dict[str, Path] = {"e.value": ()}
        for (value, path), field in self._builder.paths.items():
            if value == "e.value":
                fields[f"present({field.name}(e.value))"] = path
        return fields

    async def groups(self, memory: Memory) -> AsyncIterator[Any] | None:
        """Return the groups of the statement as ``query.groups`` does, or None if it must read the pairs."""
        frame: Frame | None = self._transaction.frame(self._namespace)
        grouping = self._grouping
        if frame is None or grouping is None:
            self._planned.pop(self, None)
            return None
        arguments = [path for path in self._arguments if path is not None]
        try:
            with frame.in_use():
                selected = await self._selected(frame, [*self._keys, *arguments])
                totals = Totals(selected.view.columns, self._keys, grouping.aggregates, self._arguments)
                if totals.reads_fields:
                    for found in selected.rows(ROWS_AT_ONCE if len(arguments) < 2 else ROWS_AT_ONCE // 4):
                        await self._work.turn()
                        totals.add(found)
                else:
                    totals.add_count(selected.count)
                rows: list[Any] = []
                async for some in self._work.pieces(totals.groups, _RESULTS_AT_ONCE):
                    results = [totals.result(group) for group in some]
                    rows += [(tuple(map(order_key, values)), (values, result)) for values, result in results]
        except (Unusual, Error):
            return None
        if selected.count:
            if totals.unseen:
                return None
            self._note([*self._keys, *arguments])
        self._transaction.guard(self._namespace)
        async for piece in self._work.pieces(rows):
            for _, (values, _) in piece:
                hold(memory, values, len(grouping.aggregates))

        async def page() -> AsyncIterator[list[Any]]:
            yield rows

        return ordered(page(), False, memory, self._work)
