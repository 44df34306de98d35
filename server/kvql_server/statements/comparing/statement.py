"""Carry out ``SHOW DIFF FROM a [AS OF …] [TO b [AS OF …]]`` and ``SHOW DIFF REVISION n [TO m]``."""

from __future__ import annotations

import sys
from collections.abc import AsyncIterator, Iterable, Iterator
from contextlib import ExitStack
from typing import Any, Final

from kvql import errors
from kvql.errors import Error
from kvql.result import Notice, Result, ResultColumn
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json, Type, differences
from kvql.values.differences import Difference
from kvql_server.collections.heads import Head, summary
from kvql_server.engines.base import Compacted
from kvql_server.model.rules import is_head
from kvql_server.request.context import Call
from kvql_server.request.memory import Memory, weight
from kvql_server.request.pages import Pages
from kvql_server.sql.costing import count_steps
from kvql_server.sql.expressions.traps import resembles_glob
from kvql_server.sql.history import as_of
from kvql_server.sql.operators.member_tables import MemberTable
from kvql_server.sql.operators.tables import Table
from kvql_server.statements.comparing import members
from kvql_server.statements.comparing.pairs import Span, States, candidates, value_in
from kvql_server.statements.comparing.revisions import Commits, has_same_columns
from kvql_server.statements.lists import Rows, keys_of
from kvql_server.statements.timeline.sight import Sight
from kvql_server.transaction import Transaction

COLUMNS: Final = tuple(
    [ResultColumn(name, None if name.endswith("_value") else Type.TEXT) for name in differences.COLUMNS]
)
_PAGE_BYTES: Final = 1 << 18
_SHORT_BYTES: Final = 2_000
"""Larger values are compared in a thread, so that other requests can run meanwhile."""
_PARSED_FACTOR: Final = 10
"""A parsed document needs about so many times the memory of its text."""


async def show(transaction: Transaction, call: Call) -> Result:
    command = call.request.show_diff
    with ExitStack() as closing:
        newest = transaction.newest()
        closing.callback(newest.close)
        compared: Iterable[States]
        if command.HasField("first"):
            call.work.saw(newest.revision)
            sight = await Sight.read(newest, call)
            transaction.names.opened.update(newest.names.opened)  # a cursor checks these rights before each fetch
            commits = Commits(newest, sight, command.first, command.last if command.HasField("last") else command.first)
            notices = await commits.prepare()
            compared = commits.states(closing.enter_context(ExitStack()))
            check = call.access.check_while_reading(newest, call.principal, sight.existing)
        else:
            closing.callback(transaction.share().release)
            old, new = await _open(transaction, call, closing)
            notices = _slips(command, old, new)
            compared = [States(transaction, old.namespace, old, new, _span(transaction, newest, old, new))]
            used = [(table.namespace, table.record) for table in (old, new)]
            check = call.access.check_while_reading(transaction, call.principal, used)
        limit = command.limit if command.HasField("limit") else sys.maxsize
        rows = Pages(_limited(_pages(call, compared), limit), closing.pop_all().close)
    rows.check = check
    transaction.will_read(("key", "value"), notices)
    return Result(COLUMNS, rows, notices=notices)


# ── FROM … TO ─────────────────────────────────────────────────────────────────────────────────────────────────────


async def _open(transaction: Transaction, call: Call, closing: ExitStack) -> list[Table]:
    command = call.request.show_diff
    tables = []
    steps = 0
    for item, state in enumerate((command.old_state, command.new_state), 1):
        namespace = call.namespace(state.namespace or command.old_state.namespace)
        try:
            record = await call.access.with_pairs(transaction, call.principal, namespace)
        except Error as e:
            e.item = item
            raise
        reader: as_of.Reader = transaction
        if state.HasField("as_of"):
            reader = await as_of.as_of(transaction, call, namespace, record, state.as_of, steps)
            closing.callback(reader.close)
            steps += count_steps(state.as_of.revision) + count_steps(state.as_of.timestamp)
        table = Table(transaction, namespace, record, reader, 0)
        if table.is_current:
            table.freeze()
            path, _ = keys_of(command)
            if path.keys is None:  # the result also depends on the pairs that are not read
                transaction.guard(namespace, path.start, path.end)
        tables.append(table)
    return tables


def _span(transaction: Transaction, newest: Transaction, old: Table, new: Table) -> Span | None:
    """Return the history between two states, unless they can differ in a way that it does not record."""
    if old.namespace != new.namespace or transaction.writes:
        return None
    readers = [table.reader if isinstance(table.reader, as_of.AsOf) else transaction for table in (old, new)]
    revisions = sorted([reader.revision for reader in readers])
    if not has_same_columns(old.record, *revisions):
        return None
    if readers[0].time != readers[1].time:  # a pair can have expired before the commit that removes it
        revisions.append(newest.revision)
    return Span(newest.snapshot, transaction.storage(old.namespace), revisions)


def _slips(command: pb.ShowDiffCommand, old: Table, new: Table) -> list[Notice]:
    if old.namespace == new.namespace and old.is_current and new.is_current:
        hint = "add AS OF TIMESTAMP '1 hour ago', or TO with another namespace"
        return [Notice(f"{old.record.noun} {old.namespace} is compared with itself", hint, errors.DOUBT)]
    if resembles_glob(command.pattern):
        return [Notice("* and ? are ordinary characters in LIKE", "write % for any text", errors.DOUBT)]
    return []


# ── the rows ──────────────────────────────────────────────────────────────────────────────────────────────────────


async def _limited(pages: AsyncIterator[Rows], limit: int) -> AsyncIterator[Rows]:
    """Join small pages, and end after ``limit`` rows."""
    rows: Rows = []
    size = 0
    try:
        while limit and (page := await anext(pages, None)) is not None:
            del page[limit:]
            limit -= len(page)
            rows += page
            size += weight(tuple(page))
            if size >= _PAGE_BYTES:
                yield rows
                rows = []
                size = 0
    except Compacted:  # the engine's message may name a storage that the user must not know
        raise errors.error(errors.COMPACTED, "the history does not reach back so far") from None
    if rows:
        yield rows


async def _pages(call: Call, compared: Iterable[States]) -> AsyncIterator[Rows]:
    work = call.work
    path, matches = keys_of(call.request.show_diff)
    memory = Memory(call.settings.query_bytes_max, work.held)
    of_pair = memory.part()
    for states in compared:
        async for page in candidates(states, path, work, memory):
            for key, old, new in page:
                await work.turn()
                if matches is not None and not matches(key):
                    continue
                found, is_long = await _compare(call, states, key, value_in(old), value_in(new), of_pair)
                rows = (one.row(states.namespace, key) for one in found)
                while some := await work.aside(_next_page, rows) if is_long else _next_page(rows):
                    yield some
                of_pair.free()


async def _compare(
    call: Call, states: States, key: str, old: Any, new: Any, memory: Memory
) -> tuple[Iterable[Difference], bool]:
    """Return the differences of one pair, and whether reading them may take long."""
    kinds = [Head.of(value).kind for value in (old, new) if is_head(value)]
    if len(kinds) == 2 and kinds[0] == kinds[1]:
        assert states.old is not None
        assert states.new is not None
        before = MemberTable(states.transaction, states.old, 0, None)
        after = MemberTable(states.transaction, states.new, 0, None)
        return differences.differences(*await members.contents(before, after, key, kinds[0], call.work, memory)), True
    if kinds or type(old) is not Json or type(new) is not Json:
        return [Difference((), summary(old), summary(new))], False
    size = len(old.text) + len(new.text)
    memory.take(_PARSED_FACTOR * size)
    return differences.differences(old, new), size > _SHORT_BYTES


def _next_page(rows: Iterator[tuple[Any, ...]]) -> Rows:
    page = []
    size = 0
    while size < _PAGE_BYTES and (row := next(rows, None)) is not None:
        page.append(row)
        size += weight(row)
    return page
