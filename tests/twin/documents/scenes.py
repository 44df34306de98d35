"""Compare the general path with jq, and a road with the general path."""

from __future__ import annotations

import ast
import json
import re
from collections import Counter
from collections.abc import Iterator
from random import Random
from typing import Any, NamedTuple

from kvql.values import literal
from tests.twin.documents import generating, jq
from tests.twin.roads import comparing
from tests.twin.roads.cases import PAUSE, Case, Outcome, Sent
from tests.twin.roads.generating import TIMES
from tests.twin.roads.roads import Road


class Check(NamedTuple):
    """One execution of a task. ``at`` is the index of its statement, and ``key`` the only key that it reads, if any."""

    at: int
    constants: dict[str, Any]
    key: str


class Scene:
    """Some documents, as pairs or in a JSON column, and the statements for some tasks."""

    def __init__(self, random: Random, road: Road, count: int) -> None:
        self._random = random
        self._road = road
        oddness = random.choice((0, 0.02, 0.1))
        self._documents = {f"k{at}": generating.document(random, oddness) for at in range(random.choice((6, 12, 40)))}
        self._key, self._column = random.choice((("key", "value"), ("id", "doc")))
        self._statements = [PAUSE]
        self._tasks = [(task, self._add(task)) for task in generating.tasks(random, count)]
        indexes = (f"CREATE INDEX ON docs USING gin ({self._column})",)
        self.case = Case(tuple(self._setup()), tuple(self._statements), indexes, road.is_postgres)

    def _setup(self) -> Iterator[Sent]:
        rows = [f"('{key}', {literal(json.dumps(one))}::jsonb)" for key, one in self._documents.items()]
        for name in ("docs", "original"):
            is_table = self._column == "doc"
            yield Sent(
                f"CREATE TABLE {name} (id text PRIMARY KEY, doc jsonb)" if is_table else f"CREATE NAMESPACE {name}"
            )
            yield Sent(f"INSERT INTO {name} ({self._key}, {self._column}) VALUES {', '.join(rows)}")

    def _add(self, task: generating.Task) -> list[Check]:
        """Add a task several times with other constants, so that it is prepared. Each edit is followed by a read."""
        random, key, column = self._random, self._key, self._column
        has_parameters = random.choice(self._road.forms)
        where = f" WHERE {key} = $k" if task.kind != "filter" and random.random() < 0.4 else ""
        text = {
            "value": f"SELECT {key}, [({task.text})]::text FROM docs{where} ORDER BY 1",
            "filter": f"SELECT {key}, '[true]' FROM docs WHERE {task.text} ORDER BY 1",
            "edit": f"UPDATE docs {task.text}{where}",
        }[task.kind].replace("@", "doc." if column == "doc" else random.choice(("", "", "value.", "docs.")))
        checks = []
        for _ in range(TIMES):
            constants = {
                "n": random.randrange(4),
                "t": random.choice(generating.TEXTS),
                "k": random.choice([*self._documents]),
            }
            checks.append(Check(len(self._statements), constants, constants["k"] if where else ""))
            self._statements.append(self._sent(text, constants, has_parameters=has_parameters))
            if task.kind == "edit":
                self._statements.append(Sent(f"SELECT {key}, [({column})]::text FROM docs ORDER BY 1"))
        if task.kind == "edit":
            self._statements.append(
                Sent(f"UPDATE docs SET {column} = o.{column} FROM original AS o WHERE o.{key} = docs.{key}")
            )
        return checks

    def _sent(self, text: str, constants: dict[str, Any], *, has_parameters: bool) -> Sent:
        parameters = []

        def filled(found: re.Match) -> str:
            if not has_parameters:
                return literal(constants[found[1]])
            parameters.append(constants[found[1]])
            return f"${len(parameters)}::{'int' if found[1] == 'n' else 'text'}" if self._road.is_postgres else "?"

        return Sent(re.sub(r"\$([ntk])\b", filled, text), tuple(parameters))

    def differences(self, outcomes: list[Outcome], counts: Counter) -> Iterator[str]:
        """Yield the results that differ from jq's. jq gets the documents that KVQL had before each statement."""
        inputs = [list(self._inputs(task, checks, outcomes)) for task, checks in self._tasks]
        programs = [
            f"(.[{at}] | map(.n as $n | .t as $t | .documents | [.[] | try [{task.program}] catch null]))"
            for at, (task, _) in enumerate(self._tasks)
        ]
        definitions = f"{json.dumps(self._road.is_postgres)} as $on_port | {''.join(jq.INTENDED.values())}"
        answers = jq.run(definitions + ", ".join(programs), inputs)
        for (task, checks), given, answered in zip(self._tasks, inputs, answers, strict=True):
            for check, one, results in zip(checks, given, answered, strict=True):
                before, error = one["documents"], outcomes[check.at]["error"]
                expected = {key: new for key, new in zip(before, results, strict=True) if check.key in ("", key)}
                counts["statements"] += 1
                if error:
                    counts["both refuse" if None in expected.values() else "only KVQL refuses"] += 1
                    counts[f"error {error[0]}"] += 1
                    if not error[0].startswith(("22", "42")) or "syntax" in error[1]:
                        yield f"{self._statements[check.at]}\n  {error}"
                    expected = {}
                if task.kind == "edit":
                    expected = {key: [old] for key, old in before.items()} | expected
                elif task.kind == "filter":
                    expected = {key: new for key, new in expected.items() if new == [True]}
                found = _rows(outcomes[check.at + 1 if task.kind == "edit" else check.at])
                for key in [key for key in before if _text(found.get(key)) != _text(expected.get(key))][:1]:
                    yield (
                        f"{self._statements[check.at]}\n  on:   {_text(before[key])}\n"
                        f"  KVQL: {_text(found.get(key))}\n  jq:   {_text(expected.get(key))}"
                    )

    def _inputs(self, task: generating.Task, checks: list[Check], outcomes: list[Outcome]) -> Iterator[dict[str, Any]]:
        documents = self._documents
        for check in checks:
            yield {**check.constants, "documents": documents}
            if task.kind == "edit":
                documents = {key: one for key, [one] in _rows(outcomes[check.at + 1]).items()}


def _rows(outcome: Outcome) -> dict[str, Any]:
    rows = map(ast.literal_eval, outcome.get("rows", ()))
    return {key if type(key) is str else key.decode(): json.loads(value) for key, value in rows}


def _text(value: Any) -> str:
    """Return a text to compare, because in Python, 1 equals True."""
    return json.dumps(value, sort_keys=True, ensure_ascii=False)


def search(seed: int, road: Road, tasks: int, counts: Counter) -> Iterator[str]:
    """Play one scene, and yield its differences."""
    scene = Scene(Random(f"{seed} {road.name}"), road, tasks)
    seen = comparing.carry_out(scene.case, road.general, Counter())
    found = [*scene.differences(seen.outcomes, counts), comparing.compare(scene.case, road, seen)]
    return (f"-- seed {seed}, road {road.name!r}\n{one}" for one in found if one is not None)
