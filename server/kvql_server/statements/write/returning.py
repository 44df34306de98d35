"""Compute the rows for the RETURNING clause of a write. If they are too large to send, the write fails before it is
committed."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final

from kvql import errors
from kvql.protocol.codec import encode_rows
from kvql.values.limits import LARGE_VALUE_BYTES_MAX
from kvql_server.engines.base import Entry
from kvql_server.request.memory import Memory, weight
from kvql_server.request.running_request import PIECE_ROWS
from kvql_server.sql.context import sql_context
from kvql_server.sql.expressions import Item
from kvql_server.sql.expressions.library.types import class_of
from kvql_server.sql.expressions.runtime import ttl_of
from kvql_server.sql.expressions.trees import Node
from kvql_server.sql.operators.base import Context
from kvql_server.sql.operators.batches import Batch, with_nulls
from kvql_server.sql.operators.projection import Projection
from kvql_server.sql.planning.write_plans import ReturningPlan
from kvql_server.sql.scans.row_keys import key_of

MESSAGE_SPARE_BYTES = 65_536
_ROWS: Final = 1_024


class Returning:
    """A projection above the written rows. It collects its results in ``rows``."""

    def __init__(self, plan: ReturningPlan) -> None:
        self.plan = plan
        context = plan.feed.first.context
        self._transaction = context.transaction
        self._work = context.work
        self._builder = builder = context.builder
        self._memory = Memory(context.settings.query_bytes_max, context.work.held)
        self._row_max = context.settings.message_bytes_max - MESSAGE_SPARE_BYTES
        # in process, nothing is sent, and the largest value must fit
        if builder.call is not None and not builder.call.is_served:
            self._row_max += LARGE_VALUE_BYTES_MAX
        self._reply = 0
        self._inserts = plan.old.presence is not None
        self._deletes = plan.new.presence is not None
        self.rows: list[tuple[Any, ...]] = []
        with builder.only_reading("RETURNING"):
            items = [_shown(context, node) for node in plan.feed.row.children]
        self.columns = tuple([item.type.column(name) for name, item in zip(plan.names, items, strict=True)])
        self.projection = Projection(plan.feed, items)
        self.key_in: Callable[[Any], str] | None = None
        """Computes the new key from a value. A row with another primary key moves only at the end of the statement."""
        record = plan.new.table.record
        if record.keyed and record.primary_key and not self._deletes and plan.new.keys in plan.feed.first.wanted:
            columns = record.primary_key.columns
            self.key_in = lambda value: key_of(map(value.load().get, columns))

    async def add(self, keys: Sequence[str], olds: Sequence[Entry | None], sources: Batch) -> None:
        """Compute the result for some written rows. Raise 53400 or 54001 if it is too large."""
        table = self.plan.old.table
        if table.returned is not None:
            table.note_keys([key for key, old in zip(keys, olds, strict=False) if old is not None], is_written=True)
        variables = self._builder.variables
        of_set = variables["ttl_of"]
        variables["ttl_of"] = ttl_of(self._builder.now)  # as in a query of this transaction
        size = PIECE_ROWS if self._work.yields else _ROWS
        for start in range(0, len(keys), size):
            end = start + size
            rows = await self._with_states(keys[start:end], olds[start:end], sources.part(start, end))
            async for batch in self.projection.batches(rows):
                self._keep(list(batch[self.projection.added]))
        variables["ttl_of"] = of_set

    async def _with_states(self, keys: Sequence[str], olds: Sequence[Entry | None], rows: Batch) -> Batch:
        """Fill the slots of ``new``, and after an INSERT those of ``old``."""
        old, new = self.plan.old, self.plan.new
        if self._deletes:
            return with_nulls(rows, new.slots)
        if new.table.of_members:  # the statement has added them
            return rows
        entries = await self._transaction.reading.written(new.table.namespace, keys)
        rows = rows.beside({new.keys: keys, new.entries: entries})
        if self._inserts:
            old_keys = [None if entry is None else key for key, entry in zip(keys, olds, strict=True)]
            rows = rows.beside({old.keys: old_keys, old.entries: olds})
            kept = [at for at, entry in enumerate(entries) if entry is not None]
            if len(kept) < rows.size:  # OR REPLACE has deleted a row again
                rows = rows.take(kept, rows.columns)
        if self.key_in is not None:
            rows = rows.beside({new.keys: [self.key_in(entry.value) for entry in rows[new.entries]]})
        return rows

    def _keep(self, rows: list[tuple[Any, ...]]) -> None:
        self._memory.hold(rows)
        self._reply = self._work.check_reply(rows, self._reply)
        for row in rows:
            if weight(row) * 4 > self._row_max:
                size = encode_rows([row], len(row)).ByteSize()
                if size > self._row_max:
                    raise errors.error(
                        errors.TOO_COMPLEX,
                        f"a row of {size:,} bytes is too large to send",
                        hint="return fewer columns; nothing was written",
                    )
        self.rows += rows


def _shown(context: Context, node: Node) -> Item:
    """Translate a result column. As after SELECT, a type such as ``regclass`` is shown as a name."""
    item = context.builder.translate(node)
    sql = item.type.declared
    written = sql_context(context.call).written
    is_passed_on = written is not None and written.is_inside
    if is_passed_on or sql is None or not class_of(sql.element or sql).names_objects:
        return item
    return context.builder.translate(context.nodes.cast_to(node, "text"))
