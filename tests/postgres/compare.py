"""Run generated cases on KVQL and PostgreSQL, and collect those whose answers differ."""

from __future__ import annotations

import json
import math
import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import datetime
from decimal import Decimal
from typing import Any, NamedTuple, TypeAlias

import kvql
from kvql.values import Json
from tests.postgres import data
from tests.postgres.cluster import Cluster
from tests.postgres.queries import Case, case

Answer: TypeAlias = list[Any] | str
"""Rows, or an error."""
ROWS_MAX = 1_000
_TIME = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(Z|\+00:00)")


class Failure(NamedTuple):
    number: int
    case: Case
    expected: Answer
    found: Answer | None

    def __str__(self) -> str:
        answers = [("PostgreSQL", self.expected), ("KVQL", self.found)]
        lines = [f"  {name}: {_shown(answer, self.case)}" for name, answer in answers if answer is not None]
        return "\n".join([f"-- case {self.number}", *[f"{text};" for text in self.case[:2] if text], *lines])


@dataclass
class Outcome:
    """``rejected`` has the cases that PostgreSQL does not answer. They are not compared."""

    compared: int = 0
    with_rows: int = 0
    rejected: list[Failure] = field(default_factory=list)
    failures: list[Failure] = field(default_factory=list)


def shortest(failures: Sequence[Failure], most: int = 5) -> str:
    return "\n\n".join(map(str, sorted(failures, key=lambda one: len(one.case.change + one.case.query))[:most]))


def run(cluster: Cluster, seed: int, numbers: Sequence[int], *, planted: str = "", alone: bool = False) -> Outcome:
    """Compare these cases of a seed. Only KVQL runs the statement ``planted``.

    With ``alone``, PostgreSQL takes the place of KVQL, with its rows in the opposite order. A difference then shows
    that a query has more than one right answer.
    """
    cases = [case(seed, number) for number in numbers]
    cluster.run(data.for_postgres(seed))
    answers = cluster.answers([one.for_postgres() for one in cases])
    others = {}
    if alone:
        cluster.run(data.for_postgres(seed, backwards=True))
        others = dict(zip(numbers, cluster.answers([one.for_postgres() for one in cases]), strict=True))
    outcome = Outcome()
    with kvql.connect(":memory:", autocommit=True) as connection:
        for statement in filter(None, [*data.for_kvql(seed), planted]):
            connection.execute(statement)
        for number, one, expected in zip(numbers, cases, answers, strict=True):
            if isinstance(expected, str) or len(expected) > ROWS_MAX:
                outcome.rejected.append(Failure(number, one, expected, None))
                continue
            outcome.compared += 1
            outcome.with_rows += bool(expected)
            found = others[number] if alone else _ask(connection, one)
            if isinstance(found, str) or not are_equal(expected, found, is_ordered=one.is_ordered):
                outcome.failures.append(Failure(number, one, expected, found))
    return outcome


def _ask(connection: kvql.Connection, one: Case) -> Answer:
    if one.change:
        connection.execute("BEGIN")
    try:
        if one.change:
            connection.execute(one.change)
        return connection.execute(one.query).fetchall()
    except kvql.Error as e:
        return f"{e.sqlstate} {e.message}"
    except Exception as e:  # noqa: BLE001 - reported with its query
        return repr(e)
    finally:
        if one.change:
            connection.execute("ROLLBACK")


def are_equal(expected: Sequence[Any], found: Sequence[Any], *, is_ordered: bool) -> bool:
    return _close(_rows(expected, is_ordered), _rows(found, is_ordered))


def _rows(rows: Sequence[Any], is_ordered: bool) -> list[Any]:
    plain = [_plain(row) for row in rows]
    return plain if is_ordered else sorted(plain, key=lambda row: json.dumps(_rounded(row), sort_keys=True))


def _plain(value: Any) -> Any:
    """Return a value as JSON has it, with all numbers as floats and all times in one spelling."""
    if isinstance(value, Json):
        return _plain(json.loads(value.text))
    if isinstance(value, list | tuple):
        return [_plain(item) for item in value]
    if isinstance(value, dict):
        return {name: _plain(item) for name, item in value.items()}
    if isinstance(value, str) and _TIME.fullmatch(value):
        value = datetime.fromisoformat(value)
    if isinstance(value, datetime):
        return value.isoformat()
    if type(value) in (int, float, Decimal):
        return float(value)
    return value if value is None or isinstance(value, str | bool) else repr(value)


def _rounded(row: list[Any]) -> list[Any]:
    return [round(value, 7) + 0.0 if type(value) is float else value for value in row]


def _close(a: Any, b: Any) -> bool:
    if type(a) is not type(b):
        return False
    if isinstance(a, list):
        return len(a) == len(b) and all(map(_close, a, b))
    if isinstance(a, dict):
        return a.keys() == b.keys() and all(_close(a[name], b[name]) for name in a)
    return math.isclose(a, b, rel_tol=1e-11, abs_tol=1e-11) if isinstance(a, float) else bool(a == b)


def _shown(answer: Answer, one: Case) -> str:
    if isinstance(answer, str):
        return answer
    text = re.sub(r"\.0\b", "", json.dumps(_rows(answer, one.is_ordered), sort_keys=True))
    return f"{len(answer)} rows {text[:1500]}"
