"""Carry out ``SHOW HISTORY [VERBOSE] [OF ns] [WHERE e] [LIMIT n]``."""

from __future__ import annotations

import sys
from collections.abc import AsyncIterator, Callable
from contextlib import ExitStack, suppress
from functools import partial
from typing import Any, Final, TypeAlias

from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json, from_micros
from kvql_server.engines.base import SYSTEM_NAMESPACE, Compacted
from kvql_server.request import time_slices
from kvql_server.request.context import Call
from kvql_server.request.origin import parts_of
from kvql_server.request.reports import Report
from kvql_server.sql.context import sql_context
from kvql_server.sql.costing import count_steps
from kvql_server.sql.expressions.execution import placed
from kvql_server.statements.read.history_columns import columns
from kvql_server.statements.show_history.commits import Commit, described
from kvql_server.statements.show_history.condition import EVER, Condition
from kvql_server.statements.show_history.history_visibility import Sight
from kvql_server.statements.show_history.keys import primary_key_of
from kvql_server.statements.show_history.merging import Merged
from kvql_server.transaction import Transaction

_PAGE: Final = 32
_Row: TypeAlias = tuple[Any, ...]


async def show(transaction: Transaction, call: Call) -> Result:
    command = call.request.show_history
    report = await open_report(transaction, call, command)
    return report.result(columns(verbose=command.verbose), lambda error: placed(error, sql_context(call).places))


async def open_report(transaction: Transaction, call: Call, command: pb.ShowHistoryCommand) -> Report:
    """List the newest commits, even in an older transaction. Reading them causes no conflict."""
    with ExitStack() as closing:
        newest = transaction.newest()
        closing.callback(newest.close)
        call.work.saw(newest.revision)
        sight = await Sight.read(newest, call)
        of = command.namespace and await sight.last_name(command.namespace)
        if command.namespace and not of:
            await call.access.existing(newest, call.principal, command.namespace)
        transaction.names.opened.update(newest.names.opened)  # a cursor checks these rights before each fetch
        condition = None
        if command.HasField("where"):
            primary_key = await primary_key_of(newest, sight, of) if of else None
            make = partial(Condition, call, command.where, transaction.time, of, primary_key)
            condition = await time_slices.aside(call.work, count_steps(command.where), make)
            await condition.find_commits(newest, sight)
        limit = command.limit if command.HasField("limit") else sys.maxsize
        row_of = _verbose_row if command.verbose else _row
        return Report(
            lambda: _rows(_Reader(sight, of or command.namespace, condition), limit, row_of),
            condition.notices if condition else [],
            call.access.check_while_reading(newest, call.principal, sight.existing),
            closing.pop_all(),
        )


async def _rows(reader: _Reader, limit: int, row_of: Callable[[Commit], _Row]) -> AsyncIterator[list[_Row]]:
    while limit and not reader.has_ended:
        if commits := await reader.read(min(limit, _PAGE)):
            limit -= len(commits)
            yield list(map(row_of, commits))


def _verbose_row(commit: Commit) -> _Row:
    return *_row(commit), *parts_of(commit.meta.origin)


def _row(commit: Commit) -> _Row:
    meta = commit.meta
    changes = Json.dump(dict(sorted(commit.changes.items())))
    time = from_micros(meta.time)
    return commit.revision, time, meta.user or None, changes, meta.comment or None, commit.statements or None


class _Reader:
    """Goes back through the commits. With ``of``, other namespaces are read only for the commits of that one."""

    def __init__(self, sight: Sight, of: str, condition: Condition | None) -> None:
        self._sight = sight
        self._of = of
        self._condition = condition
        self._times = EVER if condition is None else condition.times
        revisions = EVER if condition is None else condition.revisions
        self._until = max(0, min(sight.snapshot.revision, revisions.stop - 1))
        self.has_ended = False
        after = max(0, revisions.start - 1)
        chosen = {SYSTEM_NAMESPACE: after}
        others: dict[str, int] = {}
        for storage, table in sight.tables.items():
            (chosen if of in ("", table.name) else others)[storage] = max(after, table.since)
        self._chosen = Merged(sight.snapshot, chosen, sight.call.work.turn)
        self._others = Merged(sight.snapshot, others, sight.call.work.turn)

    async def read(self, count: int) -> list[Commit]:
        """Return those of the next ``count`` visible commits that satisfy the condition."""
        commits: list[Commit] = []
        while len(commits) < count and not self.has_ended:
            await self._sight.call.work.turn()
            if (commit := await self._next()) is not None:
                commits.append(commit)
        return commits if self._condition is None else await self._condition.chosen(commits)

    async def _next(self) -> Commit | None:
        if self._condition is not None and self._condition.keys is not None:
            self._until = await self._condition.keys.newest(self._sight, self._until)
        revision = await self._chosen.newest(self._until)
        self._until = revision - 1
        parts = await self._chosen.at(revision)
        time = next((one.meta.time for one in parts.values()), None)
        if time is None or time < self._times.start:
            self.has_ended = True
        elif time in self._times:
            parts |= await self._others.at(revision)
            if self._condition is not None and self._condition.is_too_small(parts.values()):
                return None
            with suppress(Compacted):  # the commit has just left the history
                return await described(self._sight, parts, self._of)
        return None
