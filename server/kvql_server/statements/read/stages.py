"""Add the stages of one SELECT: reading, filtering, sorting and others. Each stage reads the rows of the one before."""

from __future__ import annotations

import sys
from collections.abc import AsyncIterator, Callable, Iterable
from dataclasses import replace
from functools import partial
from operator import itemgetter
from typing import TYPE_CHECKING, Any, NamedTuple

from kvql.imports import lazy
from kvql.result import Result, ResultColumn
from kvql.v1 import kvql_pb2 as pb
from kvql_server import expressions
from kvql_server.access.catalog import Namespace
from kvql_server.engines.base import Order, Page
from kvql_server.expressions import Builder, Scope
from kvql_server.expressions import text as sql
from kvql_server.expressions.access_path import FULL
from kvql_server.expressions.reuse import Translated
from kvql_server.history import as_of
from kvql_server.query import index_choice, pipeline
from kvql_server.query.index_choice import Lookup, Recipe
from kvql_server.query.pipeline import Memory, Stage
from kvql_server.request import time_slices
from kvql_server.request.context import Call
from kvql_server.statements.keys import AT_ONCE_MAX
from kvql_server.system.cached import cached
from kvql_server.transaction import Transaction

with lazy():
    from kvql_server.query import indexed, pushdown
    from kvql_server.query.explain import described

if TYPE_CHECKING:
    from kvql_server.statements.read.candidates import Candidates


class Plan:
    """The stages that compute the result of a SELECT one after the other. The first stage reads pairs, and the last one
    produces the rows of the result."""

    def __init__(self, builder: Builder, columns: tuple[ResultColumn, ...], stages: list[Stage]) -> None:
        self.builder = builder
        self.columns = columns
        self.stages = stages

    def rows(self, *, measured: bool = False) -> AsyncIterator[Any]:
        return pipeline.connect(self.stages, None, measured=measured)


class Rows(NamedTuple):
    """How a SELECT without groups computes its rows."""

    columns: tuple[ResultColumn, ...]
    order: Order
    """The order in which the pairs are read."""
    reverse: bool | None
    """Whether the rows are sorted in reverse after reading. None if they are not sorted."""
    stops: bool
    """Whether the statement stops reading at a number of rows, because of LIMIT."""
    recipe: Recipe | None = None
    """How an index finds the pairs if the statement comes with other constants."""


class Stages:
    """The stages of one execution of a SELECT. ``path`` is the range of keys to read, and ``condition`` is the Python
    code of WHERE."""

    def __init__(
        self,
        reader: as_of.Reader,
        transaction: Transaction,
        call: Call,
        namespace: str,
        record: Namespace,
        builder: Builder,
    ) -> None:
        self.reader = reader
        self.transaction = transaction
        transaction.will_read(builder.columns, builder.notes)
        self.call = call
        self.command = call.request.select
        self.namespace = namespace
        self.record = record
        self.builder = builder
        self.scope = builder.scope
        self.path = FULL
        self.lookup: Lookup | None = None
        self.pushed: pushdown.Pushed | None = None
        self.condition = ""
        self.asks_engine = True
        """False if the plan is made in a thread."""
        self.candidates: Candidates | None = None
        self.count: int | None = None
        """The number of rows after which the statement stops reading, because of LIMIT. None if it reads all pairs."""
        self.stages: list[Stage] = []
        self._begun: AsyncIterator[Page] | None = None
        """The pairs, if reading has begun before the stages run."""

    @cached
    def memory(self) -> Memory:
        return Memory(self.call.settings.query_bytes_max, self.call.work.held)

    @cached
    def rows(self) -> indexed.Rows:
        return indexed.Rows()

    def resume(self, rows: Rows, translated: Translated) -> bool:
        """Prepare to carry out a statement that was translated before. Return False if it must be planned anew, because
        an index or columns may answer it."""
        command, self.path = self.command, translated.keys
        if self.path.keys is None and (self.record.indexes or self.transaction.can_push(self.namespace)):
            if rows.reverse is not None and command.HasField("limit"):
                return False  # an index may have the pairs in the order of ORDER BY
            if command.HasField("where"):
                aliases = {p.name: p.expression for p in command.projections if p.aliased}
                self.scope = replace(self.scope, aliases=aliases) if aliases else self.scope
                self._look_up(command.where, self.scope)
        self.count = self._rows_wanted() if rows.stops else None
        return self.path.keys is not None or not self.has_columns(rows)

    def has_columns(self, rows: Rows) -> bool:
        """Return whether the statement reads so many pairs, and does so much with them, that columns are faster."""
        command, path = self.command, self.path
        if self.lookup is not None or path.keys is not None or command.history:
            return False
        computes = not rows.stops and (rows.reverse is not None or command.distinct or bool(self.builder.paths))
        if not computes and not (command.HasField("where") and not path.exact):
            return False
        return self.transaction.frame(self.namespace, path.start, path.end) is not None

    async def few(self, rows: Rows, translated: Translated) -> Result | None:
        """Return the result if the statement reads few pairs, without the stages that a large result needs. Return None
        for all other statements."""
        command, path = self.command, self.path
        limit = command.limit if command.HasField("limit") else sys.maxsize
        in_order = self.lookup is not None and self.lookup.search.order != "all"
        if command.distinct or not limit or self.candidates is not None or in_order:
            return None
        await self.call.work.turn()
        if path.keys is not None and not command.history:
            if len(path.keys) > AT_ONCE_MAX:
                return None
            keys = list(path.keys) if len(path.keys) < 2 else sorted(path.keys, reverse=rows.order == "reverse")
            page = Page(keys, await self.reader.get_many(self.namespace, keys))
            if None in page.entries:
                page = Page.of(pair for pair in page if pair[1] is not None)
        else:
            source = await self._source(rows.order)
            first = await anext(source, None)
            page, more = first or Page((), ()), None if first is None else await anext(source, None)
            if more is not None or (rows.reverse is not None and len(page) > pipeline.SORTED_ROWS):
                self._begun = _chained((page, more), source)
                return None
        if not time_slices.is_short(page, self.builder):
            self._begun = time_slices.single(page)
            return None
        count = min(limit + command.offset, sys.maxsize)
        found = translated.function(count, page) if rows.stops else translated.function(page)
        if rows.reverse is not None:
            found.sort(key=itemgetter(0), reverse=rows.reverse)
            found = [cells for _, cells in found]
        if command.offset or count < len(found):
            found = found[command.offset : count]
        return Result(rows.columns, found, len(found), expressions.notices(self.builder))

    def again(self, rows: Rows, translated: Translated) -> Plan:
        """Return the plan of a statement that was translated before. Call ``resume`` first."""
        self._select_rows(rows, translated.function, "")
        return self._finished(rows.columns)

    def _finished(self, columns: tuple[ResultColumn, ...]) -> Plan:
        """Hand the stages over to a plan. They refer to this object. If it kept them, only the garbage collector could
        free the memory of the statement, up to ten minutes later."""
        stages, self.stages = self.stages, []
        return Plan(self.builder, columns, stages)

    def _select_rows(self, rows: Rows, function: Callable[..., Any], shown: str) -> None:
        """Add all stages of a SELECT without groups. ``function`` computes the rows from a page of pairs."""
        self._read(rows.order)
        self._select(function, shown)
        self._arrange(rows.reverse)

    def _text(self, expression: pb.Expression) -> str:
        """Return an expression as text, for the output of EXPLAIN. For other statements, return an empty text, because
        they do not show it."""
        return sql.text(expression) if self.call.request.mode else ""

    def _look_up(self, where: pb.Expression, scope: Scope) -> None:
        """Decide whether an index finds the pairs."""
        if self.reader is self.transaction:
            self.lookup = index_choice.for_condition(
                self.transaction, self.namespace, where, scope, self.path, self.record, measured=self.asks_engine
            )
            if self.path.keys is None and self.transaction.can_push(self.namespace):
                self.pushed = pushdown.of_condition(where, scope)

    def _filter_detail(self) -> str:
        return self._text(self.command.where) if self.condition else ""

    def _read(self, order: Order) -> None:
        """Add the first stage of the plan, which reads the pairs."""
        path, reader, call, namespace, builder = self.path, self.reader, self.call, self.namespace, self.builder
        lookup = self.lookup

        async def pages(_: None) -> AsyncIterator[Page]:
            read = self._begun or await self._source(order)
            kinds = reader.kinds(namespace) if builder.heavy and path.keys is None else None
            read = time_slices.in_turns(read, call.work, builder, kinds)
            async for page in read:
                call.work.page_done()
                yield page

        detail = ""
        if call.request.mode:
            what = namespace + as_of.suffix(reader)
            if lookup is not None:
                detail = lookup.described(namespace)
            else:
                detail = described(path, what, order)
                detail += self.transaction.scan_size(namespace) if path.keys is None else ""
                detail += self.pushed.described() if self.pushed else ""
        self.stages.append(Stage("read", detail, pages))

    async def _source(self, order: Order) -> AsyncIterator[Page]:
        """Return the pairs that the statement must read. They come from columns, from an index or from the
        namespace."""
        path, namespace = self.path, self.namespace
        if order == "any" and path != FULL:
            order = "key"
        if order == "any" and not self.builder.reads_keys:
            # This order is faster, but does not read the keys. Choose it only now, when all expressions of the query
            # are compiled: only then is it known whether they use the keys.
            order = "entries"
        if self.candidates is not None:
            return self.candidates.pages(order, may_stop=self.count is not None)
        if self.lookup is not None:
            return indexed.read(self.transaction, namespace, path, order, self.lookup, self.rows)
        if self.pushed is not None:
            return indexed.pushed(self.transaction, namespace, path, order, self.pushed)
        return as_of.read(self.reader, namespace, path, order)

    def _rows_wanted(self) -> int | None:
        """Return how many rows the statement needs because of LIMIT, or None if it needs all."""
        command = self.command
        return min(command.limit + command.offset, sys.maxsize) if command.HasField("limit") else None

    def _arrange(self, reverse: bool | None) -> None:
        """Add the stages for DISTINCT, ORDER BY and LIMIT. ``reverse`` is None if the rows need not be sorted."""
        command = self.command
        if command.distinct:
            self._distinct(reverse is not None)
        if reverse is not None:
            self._sort(reverse)
        if command.offset or (command.HasField("limit") and self.stages[-1].name != "top"):
            self._limit()

    def _limit(self) -> None:
        command = self.command
        limit = command.limit if command.HasField("limit") else None
        shown = ([f"limit {limit}"] if limit is not None else []) + (
            [f"offset {command.offset}"] * bool(command.offset)
        )
        self.stages.append(Stage("limit", " ".join(shown), lambda rows: pipeline.limited(rows, limit, command.offset)))

    def _select(self, function: Callable[..., Any], shown: str) -> None:
        work, count = self.call.work, self.count

        async def rows(pages: AsyncIterator[Page]) -> AsyncIterator[Any]:
            left = count
            async for page in pages:
                found = await time_slices.computed(work, function if left is None else partial(function, left), page)
                if found:
                    self.rows.count += len(found)
                    yield found
                    left = None if left is None else left - len(found)

        if self.condition:
            self.stages.append(Stage("filter", self._filter_detail(), rows))
            self.stages.append(Stage("project", shown))
        else:
            self.stages.append(Stage("project", shown, rows))

    def _sort(self, reverse: bool) -> None:
        command, memory, work = self.command, self.memory, self.call.work
        shown = ", ".join(
            self._text(o.expression) + (" DESC" if o.descending else "") + _nulls(o) for o in command.order_by
        )
        count = command.limit + command.offset if command.HasField("limit") else None
        if count:
            self.stages.append(
                Stage("top", f"{count} by {shown}", lambda rows: pipeline.ordered(rows, reverse, memory, work, count))
            )
        else:
            self.stages.append(Stage("sort", shown, lambda rows: pipeline.ordered(rows, reverse, memory, work)))

    def _distinct(self, sorted_later: bool) -> None:
        # to compare long JSON values is slow, so DISTINCT processes fewer rows at a time
        self.builder.heavy = True
        cells_of: Callable[[Any], tuple[Any, ...]] = (lambda row: row[1]) if sorted_later else (lambda row: row)
        memory, work = self.memory, self.call.work
        self.stages.append(Stage("distinct", "", lambda rows: pipeline.distinct(rows, cells_of, memory, work)))


async def _chained(first: Iterable[Page | None], rest: AsyncIterator[Page]) -> AsyncIterator[Page]:
    for page in first:
        if page is not None:
            yield page
    async for page in rest:
        yield page


def _nulls(ordering: pb.Ordering) -> str:
    if not ordering.HasField("nulls_first"):
        return ""
    return " NULLS FIRST" if ordering.nulls_first else " NULLS LAST"
