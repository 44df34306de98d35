"""Count and time each statement, add up the times of statements that differ only in their values, and log slow
statements."""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Hashable
from contextlib import suppress
from functools import partial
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
from kvql_server.request.pages import Pages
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
        self._timers = figures.statements
        self.log_above(slow_s)

    def add_up(self) -> None:
        """Keep totals for each shape from now on. A program keeps none, because its statements take microseconds."""
        self._figures.totals = on_demand.statement_totals.Totals()

    def log_above(self, slow_s: float) -> None:
        self._slow_s = slow_s or math.inf

    def succeeded(
        self, kind: str, begun_s: float, call: Call, result: Result, fingerprint: bytes | None = None
    ) -> None:
        """Count a request. If its rows are computed while they are read, it is counted after the last one.

        The request's ``fingerprint`` from the plan cache, if known, is a quick way to find the total for its shape."""
        if type(result.rows) is Pages:
            result.rows.on_close = partial(self.ended, kind, begun_s, call, fingerprint=fingerprint)
            return
        # this repeats ``Timer.add``, because a further call would cost a GET in process 0.3 %
        took_s, timer = monotonic() - begun_s, self._timers[kind]
        timer.counts[bisect_left(BOUNDS_S, took_s)] += 1
        timer.sum_s += took_s
        if result.failed:
            timer.succeeded += result.completed
            self._figures.failures.update([(kind, error.sqlstate) for error in result.errors])
            if result.failed > len(result.errors) > 0:  # the result has only the first errors
                self._figures.failures[kind, result.errors[-1].sqlstate] += result.failed - len(result.errors)
        else:
            timer.succeeded += result.completed or 1
        if self._figures.totals is not None:
            self._add_call(kind, call, took_s, result.completed + result.failed or 1, fingerprint)
        if took_s > self._slow_s:
            _log(kind, took_s, call, "ok")

    def count(self, kind: str, begun_s: float, call: Call, statements: int) -> None:
        """Count statements that have succeeded together."""
        took_s = monotonic() - begun_s
        timer = self._timers[kind]
        timer.counts[bisect_left(BOUNDS_S, took_s)] += 1
        timer.sum_s += took_s
        timer.succeeded += statements
        self._add_call(kind, call, took_s, statements)
        if took_s > self._slow_s:
            _log(kind, took_s, call, "ok")

    def repeated(self, kind: str, begun_s: float) -> None:
        """Count a statement that a program has carried out without a request."""
        took_s, timer = monotonic() - begun_s, self._timers[kind]
        timer.counts[bisect_left(BOUNDS_S, took_s)] += 1
        timer.sum_s += took_s
        timer.succeeded += 1

    def _add_call(self, kind: str, call: Call, took_s: float, calls: int, fingerprint: bytes | None = None) -> None:
        """Add statements to the total of their shape. Requests with the same ``key`` must have the same one."""
        if (totals := self._figures.totals) is None:
            return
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
        total.add(took_s, calls)

    def ended(
        self, kind: str, begun_s: float, call: Call, error: Error | None, fingerprint: bytes | None = None
    ) -> None:
        took_s, timer = monotonic() - begun_s, self._timers[kind]
        timer.add(took_s)
        if error is None:
            timer.succeeded += 1
        else:
            self._figures.failures[kind, error.sqlstate] += 1
            self._figures.conflicts += kind == "transaction" and error.sqlstate == errors.CONFLICT
        if self._figures.totals is not None:
            self._add_call(kind, call, took_s, 1, fingerprint)
        if took_s > self._slow_s:
            _log(kind, took_s, call, "ok" if error is None else f"failed {error.sqlstate}")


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
