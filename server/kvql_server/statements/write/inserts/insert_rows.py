"""Read the rows of an INSERT, after VALUES or from a SELECT, and convert them to pairs that can be stored."""

from __future__ import annotations

from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from datetime import timedelta
from decimal import Decimal
from functools import partial
from itertools import repeat
from typing import TYPE_CHECKING, Any, Final, Protocol, TypeAlias

from kvql import errors
from kvql.errors import Error
from kvql.language.dialects import KVQL, Dialect, dialect_of
from kvql.language.functions import Volatility
from kvql.language.names import counted, exact, is_slip, listed, quoted, sql_table
from kvql.protocol.codec import JSON, TEXT, decode_values, in_parts
from kvql.protocol.object_columns import ObjectColumns
from kvql.result import Notice, Result
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json, literal, type_of
from kvql_server.catalog.records import ALWAYS, ON_NULL, Field, Namespace
from kvql_server.engines.sizes import json_run_bytes, run_bytes
from kvql_server.model import common_errors
from kvql_server.request.context import Call
from kvql_server.request.memory import Memory, Unwritten, weight
from kvql_server.request.pages import Pages, pages_of
from kvql_server.request.running_request import PIECE_ROWS
from kvql_server.request.time_slices import aside
from kvql_server.sql import expressions
from kvql_server.sql.context import sql_context
from kvql_server.sql.costing import costs, count_steps, expressions_of, uses
from kvql_server.sql.expressions import Builder, Item, Scope
from kvql_server.sql.expressions.decoding import is_default, nodes_with
from kvql_server.sql.expressions.execution import placed
from kvql_server.sql.expressions.fields import plain
from kvql_server.sql.expressions.library import functions
from kvql_server.sql.expressions.library.assigning import of_member
from kvql_server.sql.expressions.library.environment import rules_of
from kvql_server.sql.expressions.library.ordering import json_python
from kvql_server.sql.expressions.memory_metering import BATCH_BYTES
from kvql_server.sql.expressions.scope import nearest_column, retired, retired_names
from kvql_server.sql.expressions.trees import QUERIES, Slot
from kvql_server.sql.operators.batches import ONE_ROW
from kvql_server.sql.operators.projection import Feed, Projection
from kvql_server.sql.planning.assignment_targets import EXPIRES_AT, TTL
from kvql_server.sql.planning.queries import Planner
from kvql_server.sql.planning.write_plans import ValuesPlan
from kvql_server.sql.planning.writes import NO_COLUMNS
from kvql_server.sql.scans.explain import Stage
from kvql_server.sql.scans.row_keys import key_of
from kvql_server.statements.constraints import declared, defaults
from kvql_server.statements.constraints.columns import decoded
from kvql_server.statements.keys import many
from kvql_server.statements.read import select
from kvql_server.statements.write import import_bulk_commits
from kvql_server.statements.write.inserts import bulk_encoder
from kvql_server.statements.write.inserts.bulk_encoder import EncodedRows, Encoder, Proposed, joined
from kvql_server.statements.write.pair_validation import Admission
from kvql_server.statements.write.put_decoding import DEFAULT_TTL
from kvql_server.statements.write.updates.assignments import end_of, for_column, time_of
from kvql_server.statements.write.wrong_names import SelectedNames
from kvql_server.transaction import Transaction, write_set

if TYPE_CHECKING:
    from kvql_server.system.temporary import TemporaryFile
    from kvql_server.transaction.spilled import SpilledDict

KEY, VALUE = "key.key", "key.value"
"""The names for the key and the value of a pair that no declared field can have."""
_SYSTEM_COLUMNS: Final = {"key": KEY, "value": VALUE, TTL: TTL, EXPIRES_AT: EXPIRES_AT}
_MANY: Final = 8
_PIECE: Final = 1024
_STABLE_MAX: Final = 256
_HINTED_BYTES_MAX: Final = 1000
"""The maximum length of an INSERT whose error contains the values of a row in its hint."""
_IN_JSON: Final = frozenset({str, bool, int, Decimal, dict, list, type(None)})
_SEEN_BYTES: Final = 100
"""The estimated memory, in bytes, that an INSERT keeps for each row that it has written: its key in a set."""


class Source(Protocol):
    """The rows of an INSERT, after VALUES or from a SELECT."""

    shown: str
    """The number of rows for EXPLAIN, such as ``3 rows``. It is empty if it is not known."""
    stages: list[Stage]
    """The stages that compute the rows, for EXPLAIN."""
    notices: list[Notice]

    async def read(self) -> None:
        """Read the rows before the first is written. So the statement never reads what it writes itself. If very many
        rows come from other namespaces, ``pages`` reads the rest."""

    def pages(self) -> AsyncIterator[Sequence[Proposed]]: ...

    def close(self) -> None: ...


SourceOf: TypeAlias = Callable[[Transaction, Call, str, Namespace], Awaitable[Source]]


async def source_of(transaction: Transaction, call: Call, namespace: str, record: Namespace) -> Source:
    """Return the rows of an INSERT. Raise an error if they do not fit the columns of the statement."""
    if call.request.insert.HasField("select"):
        return await Selected.of(transaction, call, namespace, record)
    given = call.request.insert.values
    if given.member_names:
        return await _objects(transaction, call, namespace, record)
    decode = partial(decode_values, given, expressions=True, intervals=True, trusted=call.trusts_json)
    values = await many(call, len(given.types), decode)
    return Values(transaction, call, namespace, record, values)


async def _objects(transaction: Transaction, call: Call, namespace: str, record: Namespace) -> Source:
    """Return the rows of an INSERT whose JSON values arrive as columns."""
    command = call.request.insert
    given = command.values
    has_keys = command.width == 2
    row = bytes([TEXT, JSON] if has_keys else [JSON])
    count = len(given.types) // len(row)
    if command.width != len(row) or given.types != row * count or len(given.texts) != count * has_keys:
        raise errors.error(errors.INVALID, "with member columns, a row must be a JSON value, or a key and a JSON value")
    convert = Converter(transaction, call, namespace, record, command.width)
    if convert.named != [KEY, VALUE][-command.width :]:
        raise errors.error(errors.INVALID, "member columns can only be inserted as whole values")
    objects = await bulk_encoder.received(call, given, count)
    keys = await many(call, count, in_parts, given.texts) if has_keys else None
    return Columns(count, partial(convert.objects, transaction, call, objects, keys))


def constant_keys(command: pb.InsertCommand, record: Namespace) -> list[str] | None:
    """Return the keys that the rows of an INSERT contain as constants, or None if the server generates the keys."""
    if command.members:
        columns = [KEY if name.lower() == "key" else name for name in command.columns or ("key", "value")]
    else:
        columns = _columns(command, record, command.width, KVQL)
    if KEY not in columns:
        return None
    values = decode_values(command.values, expressions=True, intervals=True)
    keys = values[columns.index(KEY) :: len(columns)]
    if record.fields and any(type(key) is pb.Expression and is_default(key) for key in keys):
        return None
    return [key for key in keys if isinstance(key, str)]


def named_fields(request: pb.Request, record: Namespace) -> list[Field] | None:
    """Return the columns for which an INSERT has values. Return None unless a row stores each of them as it is."""
    command = request.insert
    stored = {field.name: field for field in record.fields if not field.generated}
    names = _columns(command, record, command.width, dialect_of(request))
    if record.view is not None or not stored.keys() >= set(names):
        return None
    return [stored[name] for name in names]


class Converter:
    """Converts the rows of an INSERT to keys and values that the namespace accepts."""

    def __init__(self, transaction: Transaction, call: Call, namespace: str, record: Namespace, width: int) -> None:
        self.admission = Admission(transaction, call, namespace, record)
        self.times = transaction.time, time_of(transaction, call)
        """The last arguments of ``row`` for this execution of the statement."""
        command = call.request.insert
        self.named = _columns(command, record, width, call.dialect)
        """The columns for which the statement has values."""
        by_name = {field.name: field for field in record.fields}
        self.fields = [by_name.get(name) for name in self.named]
        """The declaration of each of these columns, or None."""
        self.counted = [field for field in record.fields if field.sequence]
        self.columns = self.named + [
            f.name for f in self.counted if f.name not in self.named and VALUE not in self.named
        ]
        self.primary_key = record.primary_key if record.keyed else None
        self._rules = rules_of(call.statement)
        self._encoder = Encoder(self.admission, transaction.time, self.primary_key)
        self._has_default_ttl = bool(command.ttl_ms or record.options.get(DEFAULT_TTL))
        self._piece_rows = 2 * _MANY
        given = [field for field in record.fields if field.name in self.named]
        self._ignored = [f.name for f in given if f.identity and command.overriding == "USER"]
        self.reserved = [f for f in given if f.generated or (f.identity == ALWAYS and not command.overriding)]
        """The columns that take only DEFAULT."""
        self._early: dict[str, list[Any]] = {}

    async def take_early(self, transaction: Transaction, call: Call, name: str) -> None:
        """Take the number for a column of the next row now, if the column has a sequence."""
        from kvql_server.statements.write.sequences import fill

        for field in self.counted:
            if field.name == name and VALUE not in self.named and name not in self._early:
                self._early[name] = [None]
                await fill(transaction, call, field.sequence, self._early[name], None)

    async def rows(
        self, transaction: Transaction, call: Call, rows: Sequence[Any], step: int = 0
    ) -> Sequence[Proposed]:
        """Convert rows with the ``named`` columns. With ``step`` 1, errors count them."""
        pages: list[Sequence[Proposed]] = []
        with Unwritten(call.lane.account) as unwritten:
            async for page in self.pages(transaction, call, rows, step):
                for row in page if pages and call.is_served else ():  # one page is small
                    unwritten.add(row)
                pages.append(page)
        return joined(pages)

    async def pages(
        self, transaction: Transaction, call: Call, rows: Sequence[Any], step: int = 0
    ) -> AsyncIterator[Sequence[Proposed]]:
        """Yield the result of ``rows`` in pages of limited size. Each row copies its defaults and any shared values,
        so only converted rows show how many fit."""
        for field in self.reserved:
            if any(row[self.named.index(field.name)] is not defaults.DEFAULT for row in rows):
                from kvql_server.statements.constraints.violations import only_default

                raise only_default(field.name, is_identity=not field.generated)
        if self.counted and rows:
            rows = await self._numbered(transaction, call, rows)
        pieces: list[Sequence[Proposed]] = []
        start = size = 0
        while some := rows[start : start + self._piece_rows]:
            await call.work.turn()
            done = self._encoded(some) if len(some) >= _MANY else None
            pieces.append(done or await self._one_by_one(call, some, 1 + step * start, step))
            start += len(some)
            row_bytes = weight(pieces[-1][-1][1])
            self._piece_rows = min(PIECE_ROWS if call.work.yields else 4096, 1 + BATCH_BYTES // row_bytes)
            size += row_bytes * len(some)
            if size > BATCH_BYTES or start == len(rows):
                yield joined(pieces)
                pieces = []
                size = 0

    async def objects(
        self, transaction: Transaction, call: Call, objects: ObjectColumns, keys: list[str] | None
    ) -> Sequence[Proposed]:
        """Do the same as ``rows`` for the whole values that IMPORT sends as columns."""
        values: Sequence[Json] = objects
        uncounted = [field for field in self.counted if field.name not in objects.names]
        if uncounted:  # invalid JSON must not use up any numbers
            values = await bulk_encoder.validated(call, objects)
        # an identity column may also take a number in the place of NULL
        given = [field.name for field in self.counted if field.identity == ON_NULL and field not in uncounted]
        has_null = any(b"null" in objects.members[name] for name in given)
        if isinstance(values, ObjectColumns) and not has_null:
            objects = values
            for name, numbers in (await self._numbers(transaction, call, uncounted, len(objects))).items():
                objects = objects.with_numbers(name, numbers)
            if (encoded := await self._encoded_pieces(call, objects, keys)) is not None:
                return encoded
        values = await bulk_encoder.validated(call, objects)
        rows = list(zip(values) if keys is None else zip(keys, values, strict=True))
        return await self.rows(transaction, call, rows, 1)

    async def _encoded_pieces(
        self, call: Call, objects: ObjectColumns, keys: list[str] | None
    ) -> Sequence[Proposed] | None:
        if keys is None and not self.admission.fields:
            return None
        pages = []
        end = 0
        for piece in objects.split():
            start = end
            end += len(piece)
            page = await bulk_encoder.aside(call, piece, self._encoder.of_objects, piece, keys and keys[start:end])
            if page is None:
                return None
            pages.append(page)
        return joined(pages)

    async def members(self, transaction: Transaction, call: Call, objects: ObjectColumns) -> Sequence[Proposed]:
        """Do the same as ``rows`` for the ``named`` columns of a COPY, whose members are converted already."""
        uncounted = [field for field in self.counted if field.name not in self.named]
        numbers = await self._numbers(transaction, call, uncounted, len(objects))
        given = {**objects.members, **numbers}
        encoded = await bulk_encoder.aside(
            call, objects, self._encoder.of_values, given, len(objects), None, self._rules
        )
        if encoded is not None:
            return encoded
        values = await bulk_encoder.aside(call, objects, values_of, list(filter(None, self.fields)), objects)
        return await self._one_by_one(call, zip(*values, *numbers.values(), strict=True), 1, 1)

    async def _one_by_one(self, call: Call, rows: Iterable[Any], number: int, step: int) -> list[Proposed]:
        out = []
        for row in rows:
            await call.work.turn()
            out.append(self.row(number, row, *self.times))
            number += step
        return out

    async def _numbers(
        self, transaction: Transaction, call: Call, fields: Sequence[Field], count: int
    ) -> dict[str, list[Any]]:
        """Take the next numbers from the sequences of some fields."""
        columns: dict[str, list[Any]] = {}
        for field in fields:
            from kvql_server.statements.write.sequences import fill

            columns[field.name] = [None] * count
            await fill(transaction, call, field.sequence, columns[field.name], None)
        return columns

    async def _numbered(self, transaction: Transaction, call: Call, rows: Sequence[Any]) -> list[Any]:
        """Return the rows with all ``columns``, and with the numbers from their sequences."""
        from kvql_server.statements.write.sequences import fill

        missing = defaults.DEFAULT
        places = [self.named.index(field.name) for field in self.counted if field.name in self.named]
        is_given = len(places) == len(self.counted) and {type(row[at]) for at in places for row in rows} == {int}
        if is_given and not self._ignored:
            return list(rows)
        columns = dict(zip(self.named, map(list, zip(*rows, strict=True)), strict=True))
        wholes = {at: json_python(one) for at, one in enumerate(columns.get(VALUE, ())) if _is_object(one)}
        for field in self.counted:
            column = [one.get(field.name, missing) for one in wholes.values()]
            if VALUE not in columns:
                if field.name not in columns or field.name in self._ignored:
                    columns[field.name] = [missing] * len(rows)
                column = columns[field.name]
            if field.identity == ON_NULL:
                column[:] = [missing if one is None else one for one in column]
            if field.name in self._early:
                column[:] = self._early.pop(field.name)
            if missing in column:
                if transaction.writes.is_load and column.count(missing) < len(column):
                    raise import_bulk_commits.refusal("the numbers of a sequence depend on which other rows are stored")
                if call.request.insert.separate_rows and not self._may_number_together(call, column):
                    raise common_errors.not_together("sequences")
                await fill(transaction, call, field.sequence, column, missing)
                for (at, whole), number in zip(wholes.items(), column, strict=False):
                    whole[field.name] = number
                    columns[VALUE][at] = Json.dump(whole)
        return list(zip(*columns.values(), strict=True))

    def _may_number_together(self, call: Call, column: list[Any]) -> bool:
        """Return whether merged statements may take the numbers for all rows of a column at once."""
        command = call.request.insert
        # A rollback doesn't return the numbers, so a row-by-row retry would get different ones.
        if command.strictly_separate or not call.dialect.has_editions:
            return False
        # A sequence skips past a given ID, but only if that row is stored.
        if command.resolution and column.count(defaults.DEFAULT) < len(column):
            return False
        # Columns that share a sequence take their numbers alternately.
        return len({field.sequence for field in self.counted}) == len(self.counted)

    def row(self, number: int, values: Sequence[Any], now: int, start: int) -> Proposed:
        """Convert one row at the time ``now``. A time to live begins at ``start``. Errors say which value of the row
        ``number`` is wrong."""
        fields = self.admission.fields
        given = {name: one for name, one in zip(self.columns, values, strict=True) if one is not defaults.DEFAULT}
        column, has_key, has_value = KEY, KEY in given, VALUE in given
        try:
            key = given.pop(KEY, None)
            if key is not None:
                self.admission.key(_text(key), number)
            elif has_key or not fields:
                raise errors.error(errors.INVALID, "a key cannot be NULL", part=pb.PART_KEY)
            column = TTL if TTL in given else EXPIRES_AT
            timed = column in given
            expires_at = end_of(column, given.pop(column, None), start)
            column = VALUE
            value = given.pop(VALUE, None)
            if is_built := bool(fields) and not has_value:
                value = declared.build(fields, given, now, self._rules)
            elif given:
                value = Json.dump({name: plain(one) for name, one in given.items()})
            value = self.admission.value(value, now, is_built=is_built)
            if self.primary_key is not None:
                right = key_of(map(json_python(value).get, self.primary_key.columns))
                if key not in (None, right):
                    from kvql_server.statements.constraints.violations import wrong_key

                    raise wrong_key(self.admission.namespace, key, right)
                key = right
        except Error as e:
            common_errors.add_table(e, self.admission.namespace)
            self._blame(e, number, [*given][e.item - 1] if e.item and e.part == pb.PART_VALUE else column)
            raise
        return key, value, expires_at, timed

    def _encoded(self, rows: Sequence[Sequence[Any]]) -> Sequence[Proposed] | None:
        """Return what ``row`` returns for many rows, but faster. Return None if one is wrong or unusual."""
        given = dict(zip(self.columns, zip(*rows, strict=True), strict=True))
        keys = given.pop(KEY, None)
        # NULL means "never expires", which only differs from omitting the column if there is a default TTL
        expiries = given.pop(TTL, ()) or given.pop(EXPIRES_AT, ())
        if expiries and (self._has_default_ttl or any(one is not None for one in expiries)):
            return None
        if not given:
            return None
        if self.admission.fields and VALUE in given:
            return self._encoder.of_objects(given[VALUE], keys)
        if self.admission.fields:
            has_default = any(object in set(map(type, column)) for column in given.values())
            return None if has_default else self._encoder.of_values(given, len(rows), keys, self._rules)
        values = given.get(VALUE, ())
        if keys is None or list(given) != [VALUE] or any(map(isinstance, values, repeat(timedelta))):
            return None
        is_plain = set(map(type, keys)) == {str} and self.admission.takes_all(keys, values, True)
        return list(zip(keys, values, repeat(None), repeat(False))) if is_plain else None

    def _blame(self, error: Error, number: int, column: str) -> None:
        """Add to an error which part of the INSERT is wrong: the number of the row if its key is wrong, otherwise the
        number of the value."""
        if column == KEY:
            error.item, error.part = number, pb.PART_KEY
        else:
            place = self.named.index(column) if column in self.named else 0
            error.item, error.part = (number - 1) * len(self.named) + place + 1, pb.PART_VALUE


def values_of(fields: Sequence[Field], objects: ObjectColumns) -> list[list[Any]]:
    """Turn the converted members of some fields back into columns of SQL values."""
    columns = map(decoded, objects.members.values())
    return [[of_member(field, member) for member in column] for field, column in zip(fields, columns, strict=True)]


def translated(call: Call, now: int, value: pb.Expression, base: int, field: Field | None) -> tuple[Builder, str]:
    """Return the Python code of an expression after VALUES that has no subquery, and its builder."""
    builder = Builder.of(call, Scope(hint=NO_COLUMNS), now, is_checked=True)
    builder.clause = "VALUES"
    return builder, for_column(builder, builder.tree(value, base), field).code


def constant_step(call: Call, kind: type, field: Field | None) -> Callable[[Any, int], Any] | None:
    """Return what ``Builder.for_field`` would do for constants of a Python type, as a function of a constant and the
    time of the statement. Return None if it would do nothing."""
    if field is None or kind is int or not call.dialect.casts_on_assignment:
        return None
    from kvql_server.sql.expressions.postgres.assignments import for_constants

    return for_constants(kind, field.type, rules_of(call.statement))


def hole_step(call: Call, field: Field | None) -> Callable[[Any, int], Any] | None:
    """Return ``constant_step`` for a prepared statement, whose constant can have another type each time."""
    if field is None or not call.dialect.casts_on_assignment:
        return None
    from kvql_server.sql.expressions.postgres.assignments import converts_constants, for_any_constant

    rules = rules_of(call.statement)
    return partial(for_any_constant, field.type, rules) if converts_constants(field.type, rules) else None


class Columns:
    """Rows that arrive as columns, from IMPORT or COPY. ``convert`` is a method of ``Converter`` with its arguments."""

    def __init__(self, count: int, convert: Callable[[], Awaitable[Sequence[Proposed]]]) -> None:
        self.shown = counted(count, "row")
        self.stages: list[Stage] = []
        self.notices: list[Notice] = []
        self._convert = convert
        self._rows: Sequence[Proposed] = ()

    async def read(self) -> None:
        self._rows = await self._convert()

    async def pages(self) -> AsyncIterator[Sequence[Proposed]]:
        yield self._rows

    def close(self) -> None:
        """Do nothing, because ``read`` leaves nothing open."""


class Values:
    """The rows of ``INSERT … VALUES``."""

    def __init__(
        self, transaction: Transaction, call: Call, namespace: str, record: Namespace, values: list[Any]
    ) -> None:
        command = call.request.insert
        self._base = 0
        """The number of steps before the next expression."""
        self.stages: list[Stage] = []
        self.notices: list[Notice] = []
        self._work = call.work
        self._transaction, self._call, self._now = transaction, call, transaction.time
        self._convert = Converter(transaction, call, namespace, record, command.width)
        self._has_fields = bool(record.fields)
        self._declared = record.fields
        self._values = values
        self._rows: Sequence[Proposed] = ()
        self._planned: Mapping[int, Feed] = {}
        self._stable: dict[tuple[bytes, int], Any] = {}
        """The results of expressions such as ``now()``, which many rows may repeat, by their encoding and column."""
        self._subqueries = ONE_ROW
        columns = len(self._convert.named)
        if command.default_values:
            self._values = [defaults.DEFAULT] * columns
        width = command.width or columns
        if not self._values or len(self._values) % width or width != columns:
            raise errors.error(
                call.dialect.row_width_code,
                "the number of values in each row of INSERT must match the number of columns",
            )
        self.shown = counted(len(self._values) // width, "row")

    async def read(self, plan: ValuesPlan | None = None) -> None:
        """Compute the expressions after VALUES, and convert the rows. ``plan`` has those with subqueries."""
        values = await self._adapted()
        if plan is not None:
            if len(values) == len(self._convert.named) and self._call.dialect.writes_as_postgres:
                await self._number_before_subqueries(values)
            self._planned = plan.cells
            [self._subqueries] = [batch async for batch in plan.last.batches()]
        given = self._call.request.insert.values.expressions
        if self._convert.counted and self._call.dialect.writes_as_postgres and any(map(_reads_numbers, given)):
            await self._read_in_turn(values)
            return
        with Unwritten(self._call.lane.account) as unwritten:
            for at, value in enumerate(values if given else ()):
                await self._work.turn()
                if type(value) is pb.Expression:
                    values[at] = unwritten.add(await self._computed(value, at))
        rows = list(zip(*[iter(values)] * len(self._convert.named), strict=True))
        self._rows = await self._convert.rows(self._transaction, self._call, rows, 1)

    async def _number_before_subqueries(self, row: Sequence[Any]) -> None:
        """Let ``currval`` in a subquery see the numbers of the columns before it, in a statement with one row."""
        inner = [one for query in self._call.statement.queries for one in expressions_of(query)]
        if any(map(_reads_numbers, inner)):
            names = [field.name for field in self._declared]
            await self._take_defaults(row, names, lambda cell: _reads_numbers(cell) or uses(cell, QUERIES))

    async def _take_defaults(
        self, row: Sequence[Any], order: Sequence[str], is_reader: Callable[[pb.Expression], bool]
    ) -> None:
        """Take the numbers for the columns of a row, up to the first value that may read them."""
        cells = dict(zip(self._convert.named, row, strict=True))
        for name in order:
            cell = cells.get(name, defaults.DEFAULT)
            if type(cell) is pb.Expression and is_reader(cell):
                break
            if cell is defaults.DEFAULT or (type(cell) is pb.Expression and is_default(cell)):
                await self._convert.take_early(self._transaction, self._call, name)

    async def _read_in_turn(self, values: list[Any]) -> None:
        """Finish each row before the next one, so that ``currval`` sees the numbers of its defaults."""
        convert, width = self._convert, len(self._convert.named)
        # PostgreSQL computes one row in the order of the table, and several in the order of the statement
        order = [field.name for field in self._declared] if len(values) == width else convert.named
        done: list[Proposed] = []
        with Unwritten(self._call.lane.account) as unwritten:
            for start in range(0, len(values), width):
                row = values[start : start + width]
                await self._take_defaults(row, order, _reads_numbers)
                for at, cell in enumerate(row):
                    await self._work.turn()
                    if type(cell) is pb.Expression:
                        row[at] = unwritten.add(await self._computed(cell, at))
                done += await convert.rows(self._transaction, self._call, [tuple(row)], 1)
        self._rows = done

    async def _adapted(self) -> list[Any]:
        """Return the values, after the first step of the assignment for those that are constants."""
        values, fields = list(self._values), self._convert.fields
        if not (self._has_fields and self._call.dialect.casts_on_assignment):
            return values
        size = _PIECE * len(fields)
        for start in range(0, len(values), size):
            await self._work.turn()
            for at, field in enumerate(fields, start):
                place = slice(at, start + size, len(fields))
                for kind in set(map(type, values[place])):
                    if (step := constant_step(self._call, kind, field)) is not None:
                        values[place] = [step(one, self._now) if type(one) is kind else one for one in values[place]]
        return values

    async def _computed(self, value: pb.Expression, at: int) -> Any:
        base = self._base
        self._base += count_steps(value)
        if self._has_fields and is_default(value):
            return defaults.DEFAULT
        field = self._convert.fields[at % len(self._convert.fields)]
        if base not in self._planned:
            cell = value.SerializeToString(), at % len(self._convert.fields)
            if cell in self._stable:
                return self._stable[cell]
            computed, is_stable = await aside(self._work, costs([value]), partial(self._constant, value, base, field))
            if is_stable and len(self._stable) < _STABLE_MAX:
                self._stable[cell] = computed
            return computed
        projection = await aside(self._work, costs([value]), partial(_projection, self._planned[base], field))
        return (await projection.of_row(self._subqueries.columns))[0]

    def _constant(self, value: pb.Expression, base: int, field: Field | None) -> tuple[Any, bool]:
        """Compute an expression. Also return whether an equal one in another row may reuse the result."""
        builder, code = translated(self._call, self._now, value, base, field)
        computed = builder.compiled(code)(None, None)
        notices = expressions.notices(builder)
        self.notices += [notice for notice in notices if notice not in self.notices]
        return computed, not (notices or _may_vary(value))

    async def pages(self) -> AsyncIterator[Sequence[Proposed]]:
        yield self._rows

    def close(self) -> None:
        """Do nothing, because ``read`` leaves nothing open."""


class Selected:
    """The rows of ``INSERT … SELECT``. They are kept until they are written, and count for the user."""

    def __init__(
        self, call: Call, result: Result, stages: list[Stage], convert: Callable[..., Any], memory: Memory
    ) -> None:
        self.shown = ""
        self.stages = stages
        self.notices: list[Notice] = []
        self._result = result
        self._convert = convert
        self._memory = memory
        self.held_rows = self.held_bytes = 0
        """The number of encoded rows that ``read`` has kept in memory, and the length of their JSON."""
        self._pages: deque[Sequence[Proposed]] = deque()
        self._unread = self._converted()
        self._new_file: Callable[[], TemporaryFile] | None = None
        """Makes a temporary file, if the transaction can take more rows than fit into memory."""
        self._reads_target = True
        self._may_meet_heads = False
        self._spilled: SpilledDict[list[Proposed]] | None = None

    @classmethod
    async def of(cls, transaction: Transaction, call: Call, namespace: str, record: Namespace) -> Selected:
        """Begin the SELECT. Its errors, also later ones, contain the position in the whole statement."""
        request = call.request
        mode = pb.MODE_RUN if request.mode == pb.MODE_DRY_RUN else request.mode
        inner = call.part(pb.Request(namespace=request.namespace, select=request.insert.select, mode=mode))
        sql_context(inner).places = {}
        if not request.insert.columns:
            sql_context(inner).insert_columns = tuple(field.name for field in record.fields) or ("key", "value")
        stages: list[Stage] = []
        slots: list[Slot] = []
        opened, transaction.names.opened = transaction.names.opened, {}
        # REFRESH runs a stored query, which its user can't correct
        check = None if call.principal.expands else partial(_with_checked_names, request.insert.select)
        try:
            result = await select.select(transaction, inner, stages, slots, check)
        except Error as e:
            if e.part == pb.PART_NAMESPACE:
                e.item = max(e.item, 1) + 1  # the first namespace of the statement is the one after INTO
            raise placed(e, sql_context(inner).places) from None
        finally:
            reads_target = namespace in transaction.names.opened
            transaction.names.opened = opened | transaction.names.opened
        try:
            assert result.columns is not None
            width = len(result.columns)
            convert = Converter(transaction, call, namespace, record, width)
            if width < len(convert.named):
                raise errors.error(
                    errors.SYNTAX,
                    "INSERT has more target columns than expressions",
                    item=width + 1,
                    part=pb.PART_COLUMN,
                )
            setting = "statement_bytes_max" if call.lane.transaction is None else "transaction_bytes_max"
            memory = Memory(transaction.writes.bytes_max, call.work.held, setting)
            cast = row_caster(call, transaction.time, slots, convert.fields) or list
            made = cls(call, result, stages, lambda page: convert.pages(transaction, call, cast(page)), memory)
            made._new_file = transaction.writes.new_file
            made._reads_target = reads_target
            made._may_meet_heads = bool(transaction.names.with_collections)
            if any(slot.type.has_written_times for slot in slots):
                from kvql_server.sql.expressions.file_times import kept_as_written, stay_in_target

                names = [one.name for one in result.columns]
                inputs = call.statement.inputs
                if not stay_in_target(namespace, convert.named, slots, inputs):
                    made.notices += kept_as_written(slots, convert.fields, names, inputs)
            return made
        except BaseException:
            _close(result)
            raise

    async def _converted(self) -> AsyncIterator[Sequence[Proposed]]:
        async for page in pages_of(self._result):
            if self._may_meet_heads:
                from kvql_server.statements.collection_summaries import refuse_copy

                refuse_copy(page)
            async for converted in self._convert(page):
                yield converted
        self.notices[:0] = self._result.notices

    async def read(self) -> None:
        """Read the rows of the SELECT, and convert them."""
        size = 0
        async for page in self._unread:
            self._memory.hold(page)
            self._pages.append(page)
            if type(page) is EncodedRows:
                size += json_run_bytes(page.keys or [""] * len(page), page.values.texts)
                self.held_rows += len(page)
                self.held_bytes += page.values.text_bytes
            else:
                size += run_bytes([row[0] or "" for row in page], [row[1] for row in page])
            if size >= 2 * write_set.SPILL_BYTES and self._new_file is not None:
                if self._reads_target:
                    await self._spill_rest(self._new_file())
                return

    async def _spill_rest(self, file: TemporaryFile) -> None:
        from kvql_server.transaction.spilled import spill

        self._spilled = spill({}, file)
        async for page in self._unread:
            self._spilled[f"{len(self._spilled):012d}"] = list(page)
            self._spilled = self._spilled.flushed()

    async def pages(self) -> AsyncIterator[Sequence[Proposed]]:
        """Yield the rows. Free the memory of those that the statement has written."""
        while self._pages:
            page = self._pages.popleft()
            self._memory.release(page)
            self._memory.take(_SEEN_BYTES * len(page))
            yield page
        for page in () if self._spilled is None else self._spilled.values():
            yield page
        async for page in self._unread:
            yield page

    def close(self) -> None:
        _close(self._result)
        if self._spilled is not None:
            self._spilled.stored.file.close()


def _with_checked_names(query: pb.SelectCommand, planner: Planner, pages: AsyncIterator[Any]) -> AsyncIterator[Any]:
    return SelectedNames(planner).checked(pages, query)


def row_caster(
    call: Call, now: int, slots: Sequence[Slot], fields: Sequence[Field | None]
) -> Callable[[Sequence[Any]], Sequence[Any]] | None:
    """Return the function that does ``Builder.for_field`` for the rows of a query. A cell without a field
    stays as it is. Return None if all do."""
    builder = Builder.of(call, Scope(), now, places=False)
    given = [f"e[{at}]" for at in range(len(slots))]
    codes = [
        code if field is None else builder.for_field(Item(code, type=slot.type), field).code
        for code, slot, field in zip(given, slots, fields, strict=True)
    ]
    if codes == given:
        return None
    cast = builder.run(f"def row(k, e):\n return ({builder.spread(codes)})\n", "row")
    return lambda rows: [cast(None, row) for row in rows]


def _projection(feed: Feed, field: Field | None) -> Projection:
    builder = feed.first.context.builder
    with builder.only_reading("VALUES"):
        return Projection(feed, [for_column(builder, feed.row.children[0], field)])


def _may_vary(expression: pb.Expression) -> bool:
    """Return whether an expression can have different results within one statement, as ``random()`` does."""
    called = [functions.find(node.name) for node in nodes_with(expression, (pb.OP_CALL,))]
    return any(function is None or function.volatility is Volatility.VOLATILE for function in called)


def _reads_numbers(expression: pb.Expression) -> bool:
    return any(node.name in ("currval", "lastval") for node in nodes_with(expression, (pb.OP_CALL,)))


def _close(result: Result) -> None:
    if isinstance(result.rows, Pages):
        result.rows.close()


def _is_object(value: Any) -> bool:
    return type(value) is Json and value.text.startswith("{")


def _text(key: Any) -> str:
    if type(key) is not str:
        raise errors.error(
            errors.TYPE_MISMATCH,
            f"a key must be TEXT, not {type_of(key).name}",
            hint="put the key in single quotes, or convert it with CAST(… AS TEXT)",
            part=pb.PART_KEY,
        )
    return key


def _columns(command: pb.InsertCommand, record: Namespace, width: int, dialect: Dialect) -> list[str]:
    """Return the names of the columns that an INSERT sets, with capital letters as declared. Its rows have ``width``
    values. Raise 42703, 42701 or 22023 if the list of columns is wrong, and 42601 if the rows have too many values."""
    fields = [f.name for f in record.fields]
    if not command.columns:
        default = fields or [KEY, VALUE]
        if width > len(default):
            raise _too_many(len(default), f"the columns are {listed(fields or ['key', 'value'])}")
        return default[: width or len(default)]
    out: list[str] = []
    for item, given in enumerate(command.columns, 1):
        name = _column(given, fields, item, command)
        if name in (KEY, VALUE) and given.lower() in retired_names(record, dialect):
            raise retired(given)
        if name in out:
            shown = name.removeprefix("key.") if name in (KEY, VALUE) else name
            raise common_errors.repeated_column(shown, item=item, part=pb.PART_COLUMN)
        out.append(name)
    if TTL in out and EXPIRES_AT in out:
        raise errors.error(
            errors.SYNTAX,
            f"INSERT cannot set both {TTL} and {EXPIRES_AT}",
            part=pb.PART_COLUMN,
            item=max(out.index(TTL), out.index(EXPIRES_AT)) + 1,
        )
    if VALUE in out and set(out) & set(fields):
        raise errors.error(
            errors.SYNTAX, "INSERT cannot set both the whole value and individual fields", part=pb.PART_COLUMN, item=1
        )
    if not fields and KEY not in out:
        raise errors.error(
            errors.INVALID,
            "INSERT requires a key",
            hint="keys are generated automatically only for tables with declared columns",
            part=pb.PART_COLUMN,
            item=1,
        )
    if command.HasField("select") and width > len(out):
        raise _too_many(len(out))
    return out


def _too_many(columns: int, hint: str | None = None) -> Error:
    return errors.error(
        errors.SYNTAX,
        "INSERT has more expressions than target columns",
        hint=hint,
        item=columns + 1,
        part=pb.PART_VALUE,
    )


def _column(given: str, fields: list[str], item: int, command: pb.InsertCommand) -> str:
    lower = given.lower()
    field = exact(given)
    if field in fields:
        return field
    for name in fields:
        if name.lower() == field.lower():
            return name
    if lower in (*_SYSTEM_COLUMNS, KEY, VALUE):
        return _SYSTEM_COLUMNS.get(lower, lower)
    known = [*fields, *_SYSTEM_COLUMNS]
    near = nearest_column(given, fields, dict.fromkeys(_SYSTEM_COLUMNS))
    written = quoted(near) if near and near in fields else near
    hint = f"did you mean {written}?" if near else f"the available columns are {listed(known)}"
    is_meant = bool(near) and is_slip(lower, (near or "").removeprefix("key."))
    named = {one.lower() for one in command.columns}
    if not (fields or is_meant or "." in given) and named & {"key", KEY} and not named & {"value", VALUE}:
        return field
    if not fields and not is_meant:
        hint = _with_object(command) or hint
    error = common_errors.missing_column([given], hint, item=item, part=pb.PART_COLUMN)
    raise common_errors.as_missing_target(error, command.namespace, field) if command.namespace else error


def _with_object(command: pb.InsertCommand) -> str | None:
    """Return a hint with the INSERT that writes unknown columns as fields of one JSON value.

    Return None if the statement is long, if it also sets the value or an expiry, or if its first row has expressions.
    """
    if command.ByteSize() > _HINTED_BYTES_MAX:
        return None
    names = [name.lower() if name.lower() in _SYSTEM_COLUMNS else exact(name) for name in command.columns]
    values = decode_values(command.values, expressions=True, intervals=True)[: command.width]
    if len(names) != len(values) or not {"value", TTL, EXPIRES_AT}.isdisjoint(names):
        return None
    row = {
        name: Json.parse(value.text).load() if type(value) is Json else value
        for name, value in zip(names, values, strict=True)
    }
    key = row.pop("key", values[0])
    if type(key) not in (str, int) or not all(type(value) in _IN_JSON for value in row.values()):
        return None
    into = f"INTO {sql_table(command.namespace)} " * bool(command.namespace)
    return f"use INSERT {into}VALUES ({literal(str(key))}, {Json.dump(row).text})"
