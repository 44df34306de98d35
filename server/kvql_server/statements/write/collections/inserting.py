"""Carry out INSERT INTO MEMBERS OF, which adds members to collections of any kind. Dumps and copies consist of it.

TTL applies to the whole collection, and INSERT OR REPLACE first deletes all its members. A stream entry gets the next
ID unless the row has a ``member``, and a ``member`` without a ``value`` only advances the stream's last ID. Binary data
in an entry is written as ``{"$base64": "…"}``. An entry with binary or duplicate field names is an array of alternating
names and values, such as ``["a", 1, "a", 2]``.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from itertools import groupby
from typing import Any, Final, NamedTuple

from kvql import errors
from kvql.changes import of_table
from kvql.errors import Error
from kvql.language.names import KEY, MEMBER, SCORE, VALUE, listed, short
from kvql.protocol.fast_path_fields import Handled
from kvql.result import Notice, Result
from kvql.v1 import kvql_pb2 as pb
from kvql.values import type_of
from kvql_server.collections.base import Collection, find
from kvql_server.collections.hashes import Hash, document_bytes_max
from kvql_server.collections.heads import HASH, LIST, ZSET, Head
from kvql_server.collections.kinds import CLASSES
from kvql_server.collections.lists import List
from kvql_server.collections.rows import fields_of, stream_id
from kvql_server.collections.sets import Set
from kvql_server.collections.sorted_sets import SortedSet
from kvql_server.collections.streams import Stream
from kvql_server.model import validation
from kvql_server.model.commit_statement_format import ANY_MEMBERS, OWN_KEYS, read_line
from kvql_server.request.context import Call
from kvql_server.request.memory import Memory
from kvql_server.request.pages import Pages, pages_of
from kvql_server.sql.context import sql_context
from kvql_server.sql.expressions.execution import placed
from kvql_server.sql.planning.assignment_targets import EXPIRES_AT
from kvql_server.sql.scans.explain import Stage, explained, with_totals
from kvql_server.statements.read import select
from kvql_server.statements.write.collections.changing import no_score, score_of, string_of
from kvql_server.statements.write.collections.queues import computed
from kvql_server.statements.write.pair_validation import stored
from kvql_server.statements.write.updates.assignments import end_of, time_of
from kvql_server.transaction import Transaction

_COLUMNS: Final = (KEY, "key.type", MEMBER, SCORE, VALUE, EXPIRES_AT)
_HANDLED: Final = Handled(InsertCommand="namespace members columns values width select ttl_ms resolution")


class _Row(NamedTuple):
    """The values of ``_COLUMNS``. Those that the statement leaves out are NULL."""

    key: Any
    type: Any
    member: Any
    score: Any
    value: Any
    expires_at: Any

    @property
    def element(self) -> Any:
        """The member of a set, which either column can give."""
        return self.value if self.member is None else self.member


async def insert(transaction: Transaction, call: Call) -> Result:
    started = time.perf_counter()
    command = call.request.insert
    if not _HANDLED.covers(command) or command.resolution not in ("", "REPLACE"):
        message = "INSERT INTO MEMBERS OF supports only VALUES, SELECT, TTL and OR REPLACE"
        raise errors.error(
            errors.NOT_SUPPORTED, message, hint="existing members are updated automatically with the new score or value"
        )
    if command.ttl_ms:
        validation.check_ttl(command.ttl_ms)
    namespace = call.namespace(command.namespace)
    _, is_new = await call.access.writable(transaction, call.principal, namespace)
    if is_new:
        await call.note_new_namespace(transaction, namespace)
    columns = _columns(command)
    stages: list[Stage] = []
    notices: list[Notice] = []
    if command.HasField("select"):
        rows = await _selected(transaction, call, len(columns), stages, notices)
    else:
        rows = await _listed(transaction, call, len(columns))
    stages.append(Stage("insert", f"into the members of namespace {namespace}", target=namespace))
    if call.request.mode == pb.MODE_EXPLAIN:
        return explained(stages)
    writer = _Writer(transaction, call, namespace, columns)
    async for page in call.work.pieces(rows):
        await writer.write(page)
    if call.request.mode == pb.MODE_EXPLAIN_ANALYZE:
        return with_totals(stages, writer.count, started)
    return Result(row_count=writer.count, notices=notices, changes=of_table(namespace, writer.count, 0, 0, 0))


def _columns(command: pb.InsertCommand) -> list[str]:
    columns: list[str] = []
    for item, written in enumerate(command.columns or (KEY, VALUE), 1):
        name = written.lower()
        if name not in _COLUMNS:
            message = f"column {short(written)} does not exist"
            hint = f"the columns are {listed(_COLUMNS)}"
            raise errors.error(errors.UNKNOWN_COLUMN, message, hint=hint, item=item, part=pb.PART_COLUMN)
        if name in columns:
            message = f"column {name} specified more than once"
            raise errors.error(errors.SYNTAX, message, item=item, part=pb.PART_COLUMN)
        columns.append(name)
    if KEY not in columns or not (MEMBER in columns or VALUE in columns):
        raise errors.error(errors.INVALID, "INSERT INTO MEMBERS OF requires a key column, and a value or member column")
    return columns


def _check_width(given: int, wanted: int) -> None:
    if given != wanted:
        more = "expressions than target columns" if given > wanted else "target columns than expressions"
        raise errors.error(
            errors.SYNTAX, f"INSERT has more {more}", hint=f"the available columns are {listed(_COLUMNS)}"
        )


async def _listed(transaction: Transaction, call: Call, width: int) -> list[Sequence[Any]]:
    command = call.request.insert
    _check_width(command.width, width)
    values = await computed(transaction, call, command.values)
    if len(values) % width:
        raise errors.error(errors.SYNTAX, "VALUES lists must all be the same length")
    return list(zip(*[iter(values)] * width, strict=True))


async def _selected(
    transaction: Transaction, call: Call, width: int, stages: list[Stage], notices: list[Notice]
) -> list[Sequence[Any]]:
    """Read all rows of the query, so that it cannot see the new members."""
    request = call.request
    mode = pb.MODE_RUN if request.mode == pb.MODE_DRY_RUN else request.mode
    inner = call.part(pb.Request(namespace=request.namespace, select=request.insert.select, mode=mode))
    sql_context(inner).places = {}
    try:
        result = await select.select(transaction, inner, stages)
    except Error as e:
        if e.part == pb.PART_NAMESPACE:
            e.item = max(e.item, 1) + 1  # the first namespace of the statement is its target
        raise placed(e, sql_context(inner).places) from None
    rows: list[Sequence[Any]] = []
    try:
        _check_width(len(result.columns or ()), width)
        if mode != pb.MODE_EXPLAIN:
            memory = Memory(call.settings.query_bytes_max, call.work.held)
            async for page in pages_of(result):
                memory.hold(list(page))
                rows += page
    finally:
        if isinstance(result.rows, Pages):
            result.rows.close()
    notices += result.notices
    return rows


class _Writer:
    """Writes the rows of one statement."""

    def __init__(self, transaction: Transaction, call: Call, namespace: str, columns: Sequence[str]) -> None:
        self._transaction = transaction
        self._call = call
        self._command = call.request.insert
        self._namespace = namespace
        self._positions = [columns.index(name) if name in columns else None for name in _COLUMNS]
        self._sets_expiry = EXPIRES_AT in columns or self._command.ttl_ms > 0
        self._has_values = VALUE in columns
        self._now = time_of(transaction, call)
        self._keys: set[str] = set()
        self._has_skipped = False
        self.count = 0

    async def write(self, page: Sequence[Sequence[Any]]) -> None:
        rows = [_Row._make([None if at is None else cells[at] for at in self._positions]) for cells in page]
        for _, group in groupby(rows, lambda row: (row.key, row.type, row.expires_at)):
            await self._call.work.turn()
            await self._write(list(group))

    async def _write(self, rows: Sequence[_Row]) -> None:
        expires_at = end_of(EXPIRES_AT, rows[0].expires_at, self._now)
        if expires_at is None and self._command.ttl_ms:
            expires_at = self._now + self._command.ttl_ms * 1000
        collection = await self._open(rows[0])
        if expires_at is not None and expires_at <= self._now:
            return  # as INSERT skips a pair that has expired
        if collection.kind != ZSET and any(row.score is not None for row in rows):
            raise no_score(collection.key, collection.kind)
        if collection.kind == LIST and not self._has_values:
            raise errors.error(errors.INVALID, "inserting into a list requires the value column")
        await _add(collection, rows, self._now)
        self._has_skipped |= collection.has_skipped
        if self._has_skipped and len(self._keys) > 1:  # a collection may have got no write at all
            self._transaction.writes.record(read_line(self._namespace, ANY_MEMBERS))
        if self._sets_expiry:
            await collection.expire_at(expires_at)
        self.count += len(rows)

    async def _open(self, row: _Row) -> Collection:
        key = row.key
        if type(key) is not str:
            raise errors.error(errors.TYPE_MISMATCH, f"a key must be TEXT, not {type_of(key).name}")
        record, entry = await find(self._transaction, self._call, self._namespace, key, writes=True)
        kind = _kind(row, None if entry is None else entry.value)
        if self._command.resolution and key not in self._keys:
            if entry is None:
                self._transaction.writes.record(read_line(self._namespace, OWN_KEYS))
            else:
                self._transaction.delete(self._namespace, key, effect=None)
                entry = None
        self._keys.add(key)
        if kind == HASH and entry is None and document_bytes_max(record) is None:
            message = (
                f"namespace {self._namespace} has columns or indexes, "
                "so hashes can only be stored in it as JSON documents"
            )
            raise errors.error(errors.NOT_SUPPORTED, message, hint="store a JSON object, or use another namespace")
        return CLASSES[kind](self._transaction, self._call, self._namespace, key, record, entry)


def _kind(row: _Row, present: Any) -> str:
    """Return the kind that a row names, or else that of the key. A new key is a list, or with a score a sorted set."""
    if row.type is None and validation.is_head(present):
        return Head.of(present).kind
    if row.type is None and row.score is not None:
        return ZSET
    if row.type is None and row.member is None:
        return LIST
    if type(row.type) is not str or row.type.lower() not in CLASSES:
        message = f"key.type must be one of {', '.join(CLASSES).upper()}"
        raise errors.error(
            errors.INVALID, message, hint="for example: (key, key.type, member) VALUES ('tags', 'SET', 'new')"
        )
    return row.type.lower()


async def _add(collection: Collection, rows: Sequence[_Row], now: int) -> None:
    kind = collection.kind
    match collection:
        case List():
            await collection.push([stored(row.value) for row in rows])
        case Set():
            await collection.add([string_of(row.element, kind) for row in rows])
        case SortedSet():
            await collection.add({string_of(row.element, kind): score_of(row.score) for row in rows})
        case Hash():
            await collection.set({string_of(row.member, kind): string_of(row.value, kind) for row in rows})
        case Stream():
            for row in rows:
                await _add_entry(collection, row, now)


async def _add_entry(stream: Stream, row: _Row, now: int) -> None:
    """Add an entry. A row without a value only raises the last id, so that a copy never uses an id again."""
    last_time, last_number = stream.head.last_id
    if row.member is None:
        time_ms, number = max((now // 1000, 0), (last_time, last_number + 1))
        await stream.add(stream_id(f"{time_ms}-{number}"), fields_of(row.value))
    elif row.value is not None:
        await stream.add(stream_id(row.member), fields_of(row.value))
    else:
        await stream.begin()
        stream.head.last_id = max(stream.head.last_id, stream_id(row.member))
        await stream.save()
