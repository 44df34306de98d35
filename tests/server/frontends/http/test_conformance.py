"""Runs the cases for drivers over HTTP. Those with a lane need a session, which HTTP does not have."""

import secrets
from datetime import timedelta
from json import dumps

import pytest

from kvql.v1 import kvql_pb2 as pb
from tests.conformance import test_conformance as cases
from tests.conformance.driver import Failure, Result
from tests.server.frontends.http.client import Refused

# the key of HTTP is an idempotency key, which a text of several statements may have
OTHER_KEY = "only a single statement can be repeated"
CASES = [
    one for one in cases.CASES
    if one.values[0]["name"] != OTHER_KEY and not any("lane" in step for step in one.values[0]["steps"])
]  # fmt: skip


def written(value):
    return {f"${kind}": text for kind, text in value.items()} if isinstance(value, dict) else value


def read(cell):
    if not isinstance(cell, dict):
        return cell
    ((kind, text),) = cell.items()
    return cases.value({kind.removeprefix("$"): text})


def fields(step):
    given = step.get("parameters", [])
    params = {name: written(v) for name, v in given.items()} if isinstance(given, dict) else list(map(written, given))
    return {"params": params, "namespace": "conformance", "values": "exact"}


def result(one):
    columns = [(column["name"], cases.column_type(column["type"])) for column in one.get("columns", [])]
    done = pb.Done(row_count=one["row_count"], notices=[pb.Notice(**notice) for notice in one.get("notices", [])])
    done.transaction = cases.STATES.index(one.get("transaction", "none"))
    return Result(columns, [tuple(map(read, row)) for row in one.get("rows", [])], done)


def failure(error, results=()):
    start, end = error.get("span", (0, 0))
    named = {name: error.get(name, "") for name in ("sqlstate", "message", "hint")}
    return Failure(pb.Error(**named, span_start=start, span_end=end, statement=error.get("completed")), results)


class Events:
    def __init__(self, watch):
        self._watch, self.close = watch, watch.close

    @property
    def position(self):
        return self._watch.position

    def __next__(self):
        try:
            return {name: read(cell) for name, cell in next(self._watch).items()}
        except Refused as e:
            raise failure(e.args[0]) from None


class Case(cases.Case):
    def _watch(self, name, begun, step, position=""):
        options = {**fields(begun), "params": dumps(fields(begun)["params"]), "query": begun["text"]}
        with cases.outcome(step):
            try:
                self._watches[name] = Events(self._connection.watch({"last-event-id": position}, **options)), begun
            except Refused as e:
                raise failure(e.args[0]) from None

    def _send(self, step):
        headers = {"idempotency-key": secrets.token_hex(8)} if step.get("repeat") else {}
        for _ in range(1 + len(headers)):
            answer = self._connection.query(step["text"], headers, **fields(step)).json
            results = [result(one) for one in answer.get("results", []) if "row_count" in one]
            with cases.outcome(step):
                if "error" in answer:
                    raise failure(answer["error"], results)
                cases.check_results(results, step)


@pytest.mark.parametrize("case", CASES)
def test_case(client, case):
    Case(client, alone=True).run(case["steps"])


def test_intervals_are_microseconds(client):
    [[cell]] = client.query("SELECT 90m", values="exact").rows
    assert read(cell) == timedelta(minutes=90)
