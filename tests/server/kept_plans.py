"""Compare SELECTs that use kept plans with the same SELECTs that are planned anew."""

from __future__ import annotations

import random
from decimal import Decimal
from typing import Any

from kvql_server.access.auth import LOCAL
from kvql_server.executor import Executor, Lane, Pages, step
from kvql_server.statements.read.plans import Plans

import kvql
from kvql.codec import decode_values, encode_values
from kvql.compiler import compile_statement
from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json, from_micros

VALUES: tuple[Any, ...] = (
    "a", "b", "k1", "a%", "%", "", "_", "x" * 5000, "2026-01-02T03:04:05Z", "5", 0, 1, 5, -3, 2**62, None, True, False,
    Decimal("1.0"), Decimal("1.00"), 1.5, 0.0, -0.0, float("nan"), b"\x00", from_micros(10**15), Json('{"a":1}'),
)  # fmt: skip


BEGIN = pb.Request(transaction=pb.TransactionCommand(action=pb.TransactionCommand.BEGIN))
PAIRS = compile_statement(kvql.parse("SELECT key, value, key.expires_at, key.version")[0])


class Counted(Plans):
    """Counts how often a plan was used again."""

    def __init__(self) -> None:
        super().__init__()
        self.hits = 0

    def find(self, *arguments: Any) -> Any:
        found = super().find(*arguments)
        self.hits += found is not None
        return found


class Comparison:
    """Carries out each SELECT twice on one store: with the plans that were kept so far, and without any."""

    def __init__(self, executor: Executor) -> None:
        self.executor = executor
        self.plans = Counted()
        self.compared = 0

    @classmethod
    def of(cls, connection: kvql.Connection) -> Comparison:
        shared = connection._client._transport._store._shared  # type: ignore[attr-defined]  # only a local transport has it
        return cls(shared.executor)

    def check(self, request: pb.Request, namespace: str) -> None:
        """Fail if a kept plan gives another result than a new one, or other notices, or another error."""
        found = self._answer(request, namespace, self.plans)
        expected = self._answer(request, namespace, Plans())
        assert found == expected, f"{request}\nwith a kept plan: {found}\nplanned anew:     {expected}"
        self.compared += 1

    def check_change(self, request: pb.Request, namespace: str) -> None:
        """Do the same for a write, and compare the pairs after it. Then undo it."""
        found, expected = [self._changed(request, namespace, plans) for plans in (self.plans, Plans())]
        assert found == expected, f"{request}\nwith a kept plan: {found}\nplanned anew:     {expected}"
        self.compared += 1

    def _changed(self, request: pb.Request, namespace: str, plans: Plans) -> tuple[Any, ...]:
        lane = Lane(namespace)
        self._answer(BEGIN, namespace, plans, lane)
        try:
            answer = self._answer(request, namespace, plans, lane)
            return answer, self._answer(PAIRS, namespace, plans, lane)
        finally:
            lane.rollback()

    def _answer(self, request: pb.Request, namespace: str, plans: Plans, lane: Lane | None = None) -> tuple[Any, ...]:
        executor, sent = self.executor, pb.Request()
        sent.CopyFrom(request)
        before, executor.plans = executor.plans, plans
        try:
            result = step(executor.execute(sent, lane or Lane(namespace), LOCAL, executor.work()))
            rows = list(result.rows)
            if isinstance(result.rows, Pages):
                result.rows.close()
            return result.columns, list(map(repr, rows)), result.notices, result.row_count if not rows else 0
        except Error as e:
            return e.sqlstate, e.message, e.hint, e.item, e.part
        finally:
            executor.plans = before
            sent.CopyFrom(request)


def _expressions(request: pb.Request) -> list[pb.Expression]:
    """Return the expressions whose constants may change. Those of targets, such as tags[0], are part of a plan."""
    match request.WhichOneof("command"):
        case "update_rows":
            assignments = request.update_rows.assignments
            targets = [one.target for one in assignments if one.HasField("target")]
            return [*[one.expression for one in assignments], *targets, request.update_rows.where]
        case "write":
            return list(request.write.values.expressions)
        case "delete_rows":
            return [request.delete_rows.where]
    return [request.select.where]


def changed(request: pb.Request, chance: random.Random) -> pb.Request:
    """Return the same statement with other constants, mostly of the same types."""
    other = pb.Request()
    other.CopyFrom(request)
    for expression in _expressions(other):
        values = decode_values(expression.constants, intervals=True)
        for at, value in enumerate(values):
            same = [one for one in VALUES if type(one) is type(value)]
            if chance.random() < 0.7:
                values[at] = chance.choice(same if same and chance.random() < 0.8 else VALUES)
        if values:
            expression.constants.Clear()
            encode_values(values, expression.constants)
    if other.HasField("select") and other.select.HasField("limit") and chance.random() < 0.5:
        other.select.limit = chance.randrange(4)
    return other
