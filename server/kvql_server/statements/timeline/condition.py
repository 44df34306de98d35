"""Test the WHERE of SHOW HISTORY. For its expression, each commit is a row of a table."""

from __future__ import annotations

import sys
from collections.abc import Collection, Iterator
from contextlib import suppress
from datetime import datetime
from itertools import compress
from typing import Final

from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json, from_micros, to_micros
from kvql_server.engines.base import Page, Summary
from kvql_server.engines.entries import Entry
from kvql_server.request import time_slices
from kvql_server.request.context import Call
from kvql_server.request.origin import parts_of
from kvql_server.sql import expressions
from kvql_server.sql.expressions import Builder, Scope
from kvql_server.sql.expressions.decoding import tree_of
from kvql_server.sql.expressions.items import NEGATED
from kvql_server.sql.expressions.trees import Node, terms_of
from kvql_server.statements.read.history_columns import FIELDS, TOTALS
from kvql_server.statements.timeline.commits import Commit

_LOWER: Final = (pb.OP_EQ, pb.OP_GT, pb.OP_GE)
_UPPER: Final = (pb.OP_EQ, pb.OP_LT, pb.OP_LE)
EVER: Final = range(sys.maxsize)


class Condition:
    """A compiled condition. No commit outside of ``revisions`` and ``times`` satisfies it."""

    def __init__(self, call: Call, where: pb.Expression, now: int) -> None:
        self._work = call.work
        self.builder = Builder.of(call, Scope("history", FIELDS), now)
        self.builder.clause = "WHERE"
        self._test = expressions.test_function(self.builder, self.builder.program(where, 0).truth)
        terms = terms_of(tree_of(where))
        constants = Builder.of(call, Scope(), now, places=False)
        self.revisions = _range(constants, terms, "revision")
        self.times = _range(constants, terms, "time")
        least = {kind: _range(constants, terms, kind).start for kind in ("inserted", "updated", "deleted")}
        self._least = [(kind, count) for kind, count in least.items() if count]

    def is_too_small(self, parts: Collection[Summary]) -> bool:
        """Return whether the counts of a commit already show that it fails. This is much faster than the test."""
        return any(sum([getattr(one, kind) for one in parts]) < count for kind, count in self._least)

    async def chosen(self, commits: list[Commit]) -> list[Commit]:
        page = Page([str(one.revision) for one in commits], list(map(_entry, commits)))
        passed: list[bool] = []
        async for piece in time_slices.in_turns(time_slices.single(page), self._work, self.builder):
            passed += await time_slices.computed(self._work, self._test, piece)
        return list(compress(commits, passed))


def _entry(commit: Commit) -> Entry:
    row = {
        "revision": commit.revision,
        "time": from_micros(commit.meta.time),
        "user": commit.meta.user or None,
        "changes": commit.changes,
        "comment": commit.meta.comment or None,
        "statements": commit.statements or None,
        **parts_of(commit.meta.origin)._asdict(),
    }
    totals = {kind: sum([counts.get(kind, 0) for counts in commit.changes.values()]) for kind in TOTALS}
    return Entry(Json.dump(row | totals), commit.revision, commit.meta)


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


def _comparisons(terms: list[Node], column: str) -> Iterator[tuple[int, Node]]:
    for term in terms:
        if not term.children or term.step.flags & NEGATED:
            continue
        left, *operands = term.children
        if left.op != pb.OP_COLUMN or [part.strip('"').lower() for part in left.parts] != [column]:
            continue
        if term.op == pb.OP_BETWEEN:
            yield from zip((pb.OP_GE, pb.OP_LE), operands, strict=True)
        elif term.op in _LOWER + _UPPER:
            yield term.op, operands[0]


def _constant(builder: Builder, operand: Node, column: str) -> int | None:
    if column == "time":
        operand = Node(pb.Step(op=pb.OP_CAST), [operand], name="timestamptz")
    with suppress(Error):  # it reads a column
        item = builder.translate(operand)
        value = item.value if item.is_constant else None
        if column == "time" and isinstance(value, datetime):
            return to_micros(value)
        if type(value) is int:
            return value
    return None
