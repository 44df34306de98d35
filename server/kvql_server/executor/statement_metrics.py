"""Count and time each statement, add up the times of statements that differ only in their values, and log slow
statements."""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Hashable
from contextlib import suppress
from time import monotonic
from typing import Any, Final

from kvql import errors
from kvql.errors import Error
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from kvql.values import NAMESPACE_LENGTH_MAX
from kvql_server.executor import on_demand
from kvql_server.executor.handlers import HANDLERS
from kvql_server.request.context import Call
from kvql_server.sql.costing import count_steps
from kvql_server.system.figures import BOUNDS_S, Figures
from kvql_server.system.logs import logger

_NAMES: Final = frozenset({"namespace", "alias", "path"})
"""The fields of a request with texts that may be logged. All others can contain keys, values or passwords."""
_ON_KEYS: Final = frozenset({"redis", *[name for name, handler in HANDLERS.items() if handler.has_plain_shape]})
_PARTS_MAX: Final = 100
_STEPS_MAX: Final = 200
_LENGTH_MAX: Final = 1_000


class Meter:
    """Counts in ``figures``. Statements that take longer than ``slow_s`` are logged, unless it is 0."""

    def __init__(self, figures: Figures, slow_s: float) -> None:
        self._figures = figures
        self.timers = figures.statements
        self.keeps_details = False
        """Whether ``record`` does more for a successful statement than add it to its timer."""
        self.log_above(slow_s)

    def add_up(self) -> None:
        """Keep totals for each shape from now on. A program keeps none, because its statements take microseconds."""
        self._figures.totals = on_demand.statement_totals.Totals()
        self.keeps_details = True

    def log_above(self, slow_s: float) -> None:
        self._slow_s = slow_s or math.inf
        self.keeps_details = slow_s > 0 or self._figures.totals is not None

    def record(self, call: Call, kind: str, begun_s: float, outcome: Result | Error, fingerprint: bytes | None) -> None:
        """Count a request, which may stand for many statements. Only ``Pipeline.finish`` calls this.

        The request's ``fingerprint`` from the plan cache, if known, is a quick way to find the total for its shape."""
        took_s = monotonic() - begun_s
        figures = self._figures
        timer = self.timers[kind]
        timer.counts[bisect_left(BOUNDS_S, took_s)] += 1
        timer.sum_s += took_s
        statements = 1
        if isinstance(outcome, Error):
            figures.failures[kind, outcome.sqlstate] += 1
            figures.conflicts += kind == "transaction" and outcome.sqlstate == errors.CONFLICT
        elif outcome.failed:
            statements = outcome.completed + outcome.failed
            timer.succeeded += outcome.completed
            figures.failures.update([(kind, error.sqlstate) for error in outcome.errors])
            if outcome.failed > len(outcome.errors) > 0:  # the result has only the first errors
                figures.failures[kind, outcome.errors[-1].sqlstate] += outcome.failed - len(outcome.errors)
        else:
            statements = outcome.completed or 1
            timer.succeeded += statements
        if (totals := figures.totals) is not None:
            # Requests with the same key must have the same shape.
            request = call.request
            namespace = call.lane.namespace
            key: Hashable | None = None
            if kind == "transaction":
                key = kind, request.transaction.action
            elif kind in _ON_KEYS:
                key = kind, request.write.mode, request.mode, (request.namespace or namespace)[:NAMESPACE_LENGTH_MAX]
            elif fingerprint is not None:
                key = hash(fingerprint)
            user = call.principal.name
            total = totals.by_key.get((user, key))
            if total is None:
                total = totals.find(user, on_demand.shapes.of_request(request, kind, namespace), key)
            total.add(took_s, statements)
        if took_s > self._slow_s:
            _log(kind, took_s, call, f"failed {outcome.sqlstate}" if isinstance(outcome, Error) else "ok")


def _log(kind: str, took_s: float, call: Call, outcome: str) -> None:
    request, left = call.request, [_PARTS_MAX]
    commands = [getattr(request, kind), *request.queries[:_PARTS_MAX]] if hasattr(request, kind) else []
    shape = f"{kind} " + "; subquery ".join([_shape(command, left) for command in commands])
    namespace = (request.namespace or call.lane.namespace)[:64]
    fields = {"actor": call.principal.name, "namespace": namespace, "seconds": round(took_s, 3), "result": outcome}
    logger("kvql.slow").warning("slow statement", extra={"fields": fields | {"shape": shape.strip()[:_LENGTH_MAX]}})


def _shape(message: Any, left: list[int]) -> str:
    """Describe a part of a request by its names and operators. ``left`` counts down the parts that are described."""
    left[0] -= 1
    if left[0] < 0 or (isinstance(message, pb.Expression) and count_steps(message) > _STEPS_MAX):
        return "…"
    if isinstance(message, pb.Values):
        return "?"
    if isinstance(message, pb.Expression):
        with suppress(Error):
            return on_demand.text.text(message, with_values=False)
        return "…"
    parts = []
    for field, value in message.ListFields():
        items = value[:_PARTS_MAX] if field.is_repeated else [value]
        if field.message_type is not None:
            shown = ", ".join([_shape(item, left) for item in items])
            parts.append(shown if field.name == "expression" else f"{field.name}({shown})")
        elif field.enum_type is not None:
            parts += [known.name.lower() for item in items if (known := field.enum_type.values_by_number.get(item))]
        elif field.name in _NAMES:
            parts.append(f"{field.name}({'.'.join(items)[:_LENGTH_MAX]})")
        elif field.name not in ("name", "aliased", "from_session"):
            parts.append(field.name if field.type == field.TYPE_BOOL else f"{field.name}(?)")
    return " ".join(parts)
