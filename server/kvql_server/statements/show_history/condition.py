"""Test the WHERE of SHOW HISTORY. For its expression, each commit is a row of a table.

If the expression names ``key`` or a column of the primary key, a commit has such a row for each of its keys, and one of
them must satisfy it. A commit without keys has one row, in which these columns are NULL.
"""

from __future__ import annotations

import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterator, Sequence
from contextlib import suppress
from datetime import datetime
from itertools import compress
from typing import Any, Final

from kvql import errors
from kvql.errors import Error
from kvql.language.names import short, sql_name
from kvql.result import Notice
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json, from_micros, to_micros
from kvql.values.sql_types import named
from kvql_server.catalog.records import Field
from kvql_server.engines.base import Compacted, Page, Summary
from kvql_server.engines.entries import Entry
from kvql_server.request import time_slices
from kvql_server.request.context import Call
from kvql_server.request.origin import parts_of
from kvql_server.sql import expressions
from kvql_server.sql.context import sql_context
from kvql_server.sql.expressions import Builder, Scope
from kvql_server.sql.expressions.access_path import FULL, Path, intersect, point
from kvql_server.sql.expressions.code_fragments import NEGATED
from kvql_server.sql.expressions.decoding import tree_of
from kvql_server.sql.expressions.library.types import class_of
from kvql_server.sql.expressions.trees import STARS, Node, Nodes, terms_of
from kvql_server.sql.functions.history import (
    AFFECTED_BY,
    COMMIT_STATES,
    PARTLY_UNDONE,
    SAME_CALL,
    UNDONE,
    UNREVIEWED,
    Affected,
    CommitStates,
)
from kvql_server.sql.history.as_of import doubt_time
from kvql_server.sql.scans.row_keys import key_of
from kvql_server.statements.read.history_columns import ERASED, FIELDS, KEY, TOTALS
from kvql_server.statements.show_history import bulk_call_grouping, undone, unreviewed, wrong_times
from kvql_server.statements.show_history.commits import Commit
from kvql_server.statements.show_history.history_visibility import Sight
from kvql_server.statements.show_history.keys import Changed, Keys, PrimaryKey
from kvql_server.transaction import Transaction

_LOWER: Final = (pb.OP_EQ, pb.OP_GT, pb.OP_GE)
_UPPER: Final = (pb.OP_EQ, pb.OP_LT, pb.OP_LE)
EVER: Final = range(sys.maxsize)
_FINDERS: Final[dict[str, Callable[[Transaction, Sight, range], Awaitable[tuple[Collection[int], list[Notice]]]]]] = {
    UNREVIEWED: unreviewed.find,  # comes first, because it can narrow the range for the others
    UNDONE: undone.find_undone,
    PARTLY_UNDONE: undone.find_partly_undone,
}
"""For each function in ``CommitStates``, finds the commits that it selects, and any notices. The commits outside the
given range don't matter."""


class Condition:
    """A compiled condition. No commit outside of ``revisions`` and ``times`` satisfies it."""

    def __init__(
        self, call: Call, where: pb.Expression, now: int, of: str = "", primary_key: PrimaryKey | None = None
    ) -> None:
        self._work = call.work
        own = {field.name for field in (*FIELDS, KEY)}
        columns = [field for field in primary_key.fields if field.name.lower() not in own] if primary_key else []
        hides_erased = any(field.name.lower() == ERASED.name for field in columns)
        fields = FIELDS if hides_erased else (*FIELDS, ERASED)
        self._totals = TOTALS if hides_erased else (*TOTALS, ERASED.name)
        self.builder = Builder.of(call, Scope("history", (*fields, KEY, *columns)), now)
        self.builder.clause = "WHERE"
        self._affected: Affected = {}
        self.builder.variables[AFFECTED_BY] = self._affected
        self._calls: dict[int, set[int]] = {}
        self.builder.variables[SAME_CALL] = self._calls
        self._states: CommitStates = {}
        self.builder.variables[COMMIT_STATES] = self._states
        tree = tree_of(where)
        constants = Builder.of(call, Scope(), now, places=False)
        _refuse_changes_as_number(constants, tree)
        self._test = expressions.test_function(self.builder, self.builder.program(where, 0).truth)
        terms = terms_of(tree)
        self.revisions = _range(constants, terms, "revision")
        self._required = _required_arguments(constants, terms, AFFECTED_BY)
        """The arguments of those calls of ``affected_by`` that every selected commit must satisfy."""
        self._required_calls = _required_arguments(constants, terms, SAME_CALL)
        self.times = _range(constants, terms, "time")
        if (period := call.engine.period_ahead) and wrong_times.depends_on_period(constants, tree, period):
            doubt_time(call, "in this condition", period)
        self._only_unreviewed = any(term.op == pb.OP_CALL and term.name.lower() == UNREVIEWED for term in terms)
        self._users = _users(constants, terms)
        """The only users whose commits can satisfy the condition, or None if it doesn't name any."""
        least = {kind: _range(constants, terms, kind).start for kind in ("inserted", "updated", "deleted")}
        self._least = [(kind, count) for kind, count in least.items() if count]
        self.notices: list[Notice] = []
        self.keys: Keys | None = None
        used = {path[0] for _, path in self.builder.paths if path}
        has_columns = any(field.name in used for field in columns)
        if has_columns or KEY.name in used or "key" in self.builder.columns:
            path = _path(call, where, now, (*fields, *columns))
            if primary_key is not None and primary_key.gives_keys:
                self.notices += _unpadded(path, primary_key.fields)
                if len(columns) == len(primary_key.fields):
                    path = intersect(path, _path_of_row(constants, terms, columns))
            self.keys = Keys(path, of, primary_key if has_columns else None)

    async def find_commits(self, transaction: Transaction, sight: Sight) -> None:
        """Find the commits that functions such as ``affected_by`` select. Call this before any commit is tested."""
        candidates = self.revisions
        for name, finder in _FINDERS.items():
            if name not in self._states:
                continue
            found, notices = await finder(transaction, sight, candidates)
            self._states[name].update(found)
            self.notices += notices
            if name == UNREVIEWED and self._only_unreviewed:
                candidates = range(min(found, default=sight.snapshot.revision + 1), candidates.stop)
        if UNREVIEWED in self._states or self._users:
            self.notices += await unreviewed.loss_warnings(transaction, sight, self._users, self.revisions, self.times)
        call = sight.call
        find = sql_context(call).find_affected
        assert find is not None
        for (first, last), selected in self._affected.items():
            revisions, notices = await find(transaction, call, sight.subject, first, last)
            selected.update(revisions)
            self.notices += notices
        for revision, selected in self._calls.items():
            selected.update(await bulk_call_grouping.same_call(sight, revision))
        required = [self._affected[arguments] for arguments in self._required]
        required += [self._calls[revision] for revision, _ in self._required_calls]
        if self._only_unreviewed and UNREVIEWED in self._states:
            required.append(self._states[UNREVIEWED])
        for selected in required:
            start = max(self.revisions.start, min(selected, default=0))
            self.revisions = range(start, min(self.revisions.stop, max(selected, default=0) + 1))

    def is_too_small(self, parts: Collection[Summary]) -> bool:
        """Return whether the counts of a commit already show that it fails. This is much faster than the test."""
        return any(sum([getattr(one, kind) for one in parts]) < count for kind, count in self._least)

    async def chosen(self, commits: list[Commit]) -> list[Commit]:
        if self.keys is not None:
            return [commit for commit in commits if await self._holds_for_a_key(commit)]
        entries = [Entry(Json.dump(_row(one, self._totals)), one.revision, one.meta) for one in commits]
        return list(compress(commits, await self._tested(Page([""] * len(commits), entries))))

    async def _holds_for_a_key(self, commit: Commit) -> bool:
        has_keys = False
        try:
            async for matching in self.matching_keys(commit):
                has_keys = True
                if matching:
                    return True
        except Compacted:  # the commit has just left the history
            return False
        return not has_keys and await self.holds_without_key(commit)

    async def matching_keys(self, commit: Commit) -> AsyncIterator[list[Changed]]:
        """Yield the changed keys of a commit that satisfy the condition, in pages that may be empty."""
        assert self.keys is not None
        row = Json.dump(_row(commit, self._totals))
        async for changed in self.keys.changed_by(commit):
            entries = [Entry(_with_key(row, one), commit.revision, commit.meta) for one in changed]
            yield list(compress(changed, await self._tested(Page([one.key for one in changed], entries))))

    async def holds_without_key(self, commit: Commit) -> bool:
        """Return whether the condition is true for the changes of a commit that have no key, such as definitions."""
        if self.keys is not None and not self.keys.are_all:
            return False
        row = Json.dump(_row(commit, self._totals))
        return any(await self._tested(Page([""], [Entry(row, commit.revision, commit.meta)])))

    async def _tested(self, page: Page) -> list[bool]:
        passed: list[bool] = []
        async for piece in time_slices.in_turns(time_slices.single(page), self._work, self.builder):
            passed += await time_slices.computed(self._work, self._test, piece)
        return passed


def _row(commit: Commit, kinds: Sequence[str]) -> dict[str, Any]:
    row = {
        "revision": commit.revision,
        "time": from_micros(commit.meta.time),
        "user": commit.meta.user or None,
        "changes": commit.changes,
        "comment": commit.meta.comment or None,
        "statements": commit.statements or None,
        **parts_of(commit.meta.origin)._asdict(),
    }
    totals = {kind: sum([counts.get(kind, 0) for counts in commit.changes.values()]) for kind in kinds}
    return row | totals


def _with_key(row: Json, changed: Changed) -> Json:
    """Add a key to the row of its commit. If two members have one name, the later one counts."""
    members = [] if changed.columns is None else [changed.columns.text[1:-1]]
    members += [row.text[1:-1], Json.dump({KEY.name: changed.key}).text[1:-1]]
    return Json(f"{{{', '.join(filter(None, members))}}}")


def _path(call: Call, where: pb.Expression, now: int, fields: Sequence[Field]) -> Path:
    """Return the keys that a condition allows. A builder finds them only if ``key`` is that of a pair."""
    with suppress(Error):  # the key of a pair has stricter rules than a column
        return Builder.of(call, Scope("history", fields), now, places=False).program(where).path.value
    return FULL


def _required_arguments(builder: Builder, terms: list[Node], function: str) -> list[tuple[int, int]]:
    """Return the first and last argument of each term that is a call of ``function``."""
    found = [term for term in terms if term.op == pb.OP_CALL and term.name.lower() == function]
    return [(_value(builder, one.children[0]), _value(builder, one.children[-1])) for one in found]


def _users(builder: Builder, terms: list[Node]) -> set[str] | None:
    values = [_value(builder, operand) for op, operand in _comparisons(terms, "user") if op == pb.OP_EQ]
    return {value for value in values if type(value) is str} or None


def _path_of_row(builder: Builder, terms: list[Node], fields: Sequence[Field]) -> Path:
    """Return the key of the only row, if each column of the primary key equals a constant that has one spelling."""
    pieces = []
    for field in fields:
        kind = class_of(named(field.type)).plain
        equal = [_value(builder, one) for op, one in _comparisons(terms, field.name.lower()) if op == pb.OP_EQ]
        if not equal or type(equal[0]) is not kind:
            return FULL
        pieces.append(equal[0])
    return point(key_of(pieces))


def _unpadded(path: Path, fields: Sequence[Field]) -> list[Notice]:
    """Return a notice if a condition takes the number in a primary key for the key of its pair."""
    if len(fields) == 1 and class_of(named(fields[0].type)).plain is int:
        for key in sorted(path.keys or ()):
            if key.isdecimal() and len(key) < len(key_of([0])):
                return [Notice(f"no row has the key '{key}'", f"use {sql_name(fields[0].name)} = {int(key)}")]
    return []


def _refuse_changes_as_number(builder: Builder, tree: Node) -> None:
    """Raise an error if a condition compares a JSON object, ``changes`` or ``changes.orders``, with a number."""
    waiting = [tree]
    while waiting:
        node = waiting.pop()
        waiting += node.children
        if node.op not in (*_LOWER, *_UPPER, pb.OP_BETWEEN):
            continue
        column = next(filter(_is_object_of_counts, node.children), None)
        if column is not None and any(type(_value(builder, operand)) is int for operand in node.children):
            message = f"{short('.'.join(column.parts))} is a JSON object, so comparing it with a number is never true"
            hint = "to filter by the number of changed rows, compare inserted + updated + deleted instead"
            if len(column.parts) > 1:
                hint = "compare one of its counts instead, by adding .inserted, .updated or .deleted"
            raise errors.error(errors.UNKNOWN_FUNCTION, message, hint=hint)


def _is_object_of_counts(node: Node) -> bool:
    return node.op == pb.OP_COLUMN and len(node.parts) <= 2 and node.parts[0].strip('"').lower() == "changes"


def _range(builder: Builder, terms: list[Node], column: str) -> range:
    """Return the values of a column that its comparisons with constants allow."""
    start = EVER.start
    stop = EVER.stop
    for op, operand in _comparisons(terms, column):
        value = _constant(builder, operand, column)
        if value is not None and op in _LOWER:
            start = max(start, value + 1 if op == pb.OP_GT else value)
        if value is not None and op in _UPPER:
            stop = min(stop, value if op == pb.OP_LT else value + 1)
    return range(start, stop)


def _is_column(node: Node, column: str) -> bool:
    return node.op == pb.OP_COLUMN and [part.strip('"').lower() for part in node.parts] == [column]


def inputs_of(call: Call, where: pb.Expression, now: int) -> set[str]:
    """Return the columns on which a condition depends within its ``revisions`` and ``times``. An empty name stands for
    anything else that can differ between two commits, such as ``random()``."""
    constants = Builder.of(call, Scope(), now, places=False)
    found = set()
    for term in terms_of(tree_of(where)):
        bounds = [(one, column) for column in ("revision", "time") for _, one in _comparisons([term], column)]
        is_plain = all(one.op == pb.OP_CONSTANT or column == "time" for one, column in bounds)
        if bounds and is_plain and all(_constant(constants, *bound) is not None for bound in bounds):
            continue
        waiting = [term]
        while waiting:
            node = waiting.pop()
            waiting += node.children
            if node.op == pb.OP_COLUMN:
                found.add(node.parts[0].strip('"').lower())
            elif node.op == pb.OP_CALL or node.op in STARS:
                found.add("")
    return found


def _comparisons(terms: list[Node], column: str) -> Iterator[tuple[int, Node]]:
    for term in terms:
        if not term.children or term.step.flags & NEGATED:
            continue
        left, *operands = term.children
        if not _is_column(left, column):
            continue
        if term.op == pb.OP_BETWEEN:
            yield from zip((pb.OP_GE, pb.OP_LE), operands, strict=True)
        elif term.op in _LOWER + _UPPER:
            yield term.op, operands[0]


def _constant(builder: Builder, operand: Node, column: str) -> int | None:
    if column == "time":
        operand = Nodes().cast_to(operand, "timestamptz")
    value = _value(builder, operand)
    if column == "time" and isinstance(value, datetime):
        return to_micros(value)
    return value if type(value) is int else None


def _value(builder: Builder, operand: Node) -> Any:
    with suppress(Error):  # it reads a column
        item = builder.translate(operand)
        return item.value if item.is_constant else None
    return None
