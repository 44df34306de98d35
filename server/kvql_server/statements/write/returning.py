"""Compute the rows for the RETURNING clause of a write. If they are too large to send, the write fails before it is
committed."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, Final

from kvql import errors
from kvql.codec import encode_rows
from kvql.result import Result, ResultColumn
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.records import Namespace
from kvql_server.request import expiry
from kvql_server.request.context import Call
from kvql_server.request.memory import Memory, weight
from kvql_server.request.time_slices import aside
from kvql_server.sql import expressions
from kvql_server.sql.costing import count_steps
from kvql_server.sql.expressions import Builder, Scope, encoding
from kvql_server.sql.expressions.decoding import lone
from kvql_server.sql.expressions.generated import row_cells
from kvql_server.sql.expressions.scope import without
from kvql_server.sql.expressions.trees import STARS, blamed
from kvql_server.sql.planning.given import STAR
from kvql_server.transaction import Transaction

Change = tuple[str, Any, Any]
"""A changed pair, for RETURNING: its key and two versions. The first version is the one that a plain column name such
as ``value`` means: the old one for DELETE, and the new one for all other statements."""

MESSAGE_SPARE_BYTES = 65_536
_ROWS: Final = 1_024
_HEAVY_ROWS: Final = 16
_KEY_BYTES: Final = 80


class Returning:
    """The RETURNING clause of one statement, which can use the pair before and after the write. ``old`` and ``new``
    describe these two versions: the name of their variable in the compiled code, and whether the version may be
    missing. ``give`` adds the operands that other sources compute."""

    def __init__(
        self,
        transaction: Transaction,
        call: Call,
        namespace: str,
        record: Namespace,
        projections: Sequence[pb.Projection],
        base: int,
        *,
        old: tuple[str, bool],
        new: tuple[str, bool],
        alias: str = "",
        give: Callable[[Builder], None] | None = None,
    ) -> None:
        self.rows: list[tuple[Any, ...]] = []
        self._work = call.work
        self._reply = 0
        self._keys = call.written_keys
        self.columns: tuple[ResultColumn, ...] = ()
        self._function: Callable[..., list[Any]] | None = None
        if not projections:
            return
        self._memory = Memory(call.settings.query_bytes_max, call.work.held)
        self._row_max = call.settings.message_bytes_max - MESSAGE_SPARE_BYTES
        renamed = {namespace: alias} if alias else {}
        qualifiers = {"old": old, "new": new}
        scope = Scope.of(
            alias or namespace, record, call.dialect, qualifiers=qualifiers, renamed=renamed, is_written=True
        )
        self.builder = Builder.of(call, scope, transaction.time)
        self.builder.clause = "RETURNING"
        if give is not None:
            give(self.builder)
        transaction.will_read(self.builder.columns)
        items, names = [], []
        for name, expression, before in _projected(projections, self.builder, base):
            items.append(self.builder.program(expression, before))
            names.append(name)
        if call.request.tell_expiry and expiry.is_missing(names):
            items.append(self.builder.program(encoding.column(expiry.PARTS), base))
            names.append(expiry.COLUMN.name)
        self.columns = tuple(i.type.column(n) for n, i in zip(names, items, strict=True))
        self.row = row_cells(self.builder, items, is_heavy=self.builder.heavy)
        if record.keyed and record.primary_key and "key" in self.builder.columns and not self.builder.given:
            from kvql_server.sql.reading.row_keys import key_of

            # a row with a new primary key is moved only at the end of the statement
            columns = record.primary_key.columns
            key = self.builder.bind(lambda value: key_of(map(value.load().get, columns)))
            self.row = f"(lambda k, e, o: {self.row})({key}(e.value), e, o)"
        self._function = expressions.change_function(self.builder, self.row)

    @property
    def wanted(self) -> bool:
        return self._function is not None or self._keys is not None

    async def add(self, changes: Sequence[Change]) -> None:
        """Compute the rows that RETURNING gives for some changed pairs. Raise 53400 or 54001 if the rows are too
        large."""
        if self._keys is not None:
            self._work.take(_KEY_BYTES * len(changes))
            self._keys += [key for key, _, _ in changes]
        if self._function is None:
            return
        size = _HEAVY_ROWS if self.builder.heavy else _ROWS
        for at in range(0, len(changes), size):
            await self._work.turn()
            await self._add(changes[at : at + size])

    async def _add(self, changes: Sequence[Change]) -> None:
        function = self._function
        assert function is not None
        rows = await aside(self._work, self.builder.steps, lambda: function(changes))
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

    def result(self, count: int) -> Result:
        if self._function is None:
            return Result(row_count=count)
        return Result(self.columns, self.rows, count, notices=expressions.notices(self.builder))


def _projected(
    projections: Iterable[pb.Projection], builder: Builder, base: int
) -> Iterator[tuple[str, pb.Expression, int]]:
    """Yield the name and the expression of each result column, and the number of steps before it in the statement. A
    ``*`` is replaced by the columns that it stands for. ``base`` is the number of steps before the first column."""
    for projection in projections:
        star = lone(projection.expression, STARS, base)
        if star is None:
            yield projection.name, projection.expression, base
        else:
            try:
                columns = without(_behind_star(builder, star.parts), projection.excluded)
            except errors.Error as e:
                raise blamed(e, star) from None
            for name, parts in columns:
                yield name, encoding.column(parts), base
        base += count_steps(projection.expression)


def _behind_star(builder: Builder, parts: Sequence[str]) -> list[tuple[str, list[str]]]:
    """Return the columns of the changed pair, and then those that the plan has found in the other sources."""
    qualifier = ".".join(parts)
    keys = [key for key in builder.given if isinstance(key, tuple) and key[:2] == (STAR, qualifier)]
    others = [(key[-1], list(key)) for key in keys]
    if len(parts) > 1 and not others and not builder.scope.is_called(qualifier):
        raise errors.error(errors.NOT_SUPPORTED, "only SELECT can make a column of each field")
    return others if qualifier and others else [*builder.scope.star(qualifier), *others]
