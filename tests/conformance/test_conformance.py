"""Runs the cases of this folder with the small driver in ``driver.py``. README.md explains the cases."""

from __future__ import annotations

import json
import shutil
import subprocess
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from datetime import datetime, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Any, Final

import pytest

from kvql.v1 import kvql_pb2 as pb
from tests.conformance.driver import Connection, Failure, Json, Result, Watch
from tests.server.engines.mongodb.suites import sample
from tests.servers import ADMIN, PASSWORD, WAIT_S, Server

FOLDER: Final = Path(__file__).parent
NODE: Final = FOLDER / "node"
CASES: Final = [
    pytest.param(case, id=f"{path.stem}: {case['name']}")
    for path in sorted(FOLDER.glob("*.json"))
    for case in json.loads(path.read_text(encoding="utf-8"))
]
READS: Final = ("SELECT", "GET", "SHOW", "COUNT")
STATES: Final = ["none", "open", "failed"]
TYPES: Final[Mapping[str, Any]] = {
    "integer": int,
    "decimal": Decimal,
    "float": float,
    "bytes": bytes.fromhex,
    "timestamp": datetime.fromisoformat,
    "interval": lambda text: timedelta(microseconds=int(text)),
    "json": Json,
}


def value(written: Any) -> Any:
    """Return the value that a case means."""
    if isinstance(written, dict):
        ((kind, text),) = written.items()
        return TYPES[kind](text)
    assert not isinstance(written, float | list), f"{written!r} has no type"
    return written


def exact(value: Any) -> str:
    """Return a text that is the same only for values of the same type, with the same digits and the same sign."""
    return f"{type(value).__name__} {value!r}"


def column_type(name: str | None) -> int:
    return pb.VALUE_TYPE_TRUE if name == "BOOLEAN" else pb.ValueType.Value(f"VALUE_TYPE_{name or 'NULL'}")


class Case:
    """Runs the steps of a case. With ``alone``, each text without a lane is sent in a call of its own."""

    def __init__(self, connection: Connection, *, alone: bool) -> None:
        self._connection = connection
        self._alone = alone
        self._lanes: dict[str, int] = {}
        self._watches: dict[str, tuple[Watch, Mapping[str, Any]]] = {}

    def run(self, steps: Sequence[Mapping[str, Any]]) -> None:
        try:
            for step in steps:
                if "events" in step:
                    with outcome(step):
                        read_events(self._watches[step["events"]][0], step.get("rows", [{}]))
                elif "resume" in step:
                    watch, begun = self._watches[step["resume"]]
                    watch.close()
                    self._watch(step["resume"], begun, step, watch.position)
                elif "watch" in step:
                    self._watch(step["watch"], step, step)
                else:
                    self._send(step)
        finally:
            for watch, _ in self._watches.values():
                watch.close()

    def _request(self, step: Mapping[str, Any]) -> pb.Request:
        given = step.get("parameters", [])
        parameters = {k: value(v) for k, v in given.items()} if isinstance(given, dict) else list(map(value, given))
        lane = self._lanes.setdefault(step["lane"], len(self._lanes) + 1) if "lane" in step else 0
        return self._connection.request(step["text"], parameters, lane)

    def _watch(self, name: str, begun: Mapping[str, Any], step: Mapping[str, Any], position: str = "") -> None:
        request = self._request(begun)
        with outcome(step):
            self._watches[name] = Watch(self._connection, request, position), begun

    def _send(self, step: Mapping[str, Any]) -> None:
        request, run = self._request(step), self._connection.run
        if self._alone and "lane" not in step:
            read = step["text"].startswith(READS) and ";" not in step["text"]
            run = self._connection.select if read else self._connection.execute
        if step.get("repeat"):
            self._connection.repeatable(request)
            with outcome(step):
                check_results(run(request), step)
            self._connection.disconnect()
        with outcome(step):
            check_results(run(request), step)


@contextmanager
def outcome(step: Mapping[str, Any]) -> Iterator[None]:
    """Check that the block fails with the error of this step, or succeeds if the step has none."""
    expected = step.get("error")
    try:
        yield
    except Failure as failure:
        if expected is None:
            raise
        error = failure.error
        assert {name: getattr(error, name) for name in expected if name != "span"} == {
            name: text for name, text in expected.items() if name != "span"
        }
        assert step["text"][error.span_start : error.span_end] == expected["span"] if "span" in expected else True
        if failure.results:
            check_results(failure.results, step)
        else:  # a call of its own does not return the results before the error, but their number
            assert error.statement == len(step.get("results", ()))
    else:
        assert expected is None, "it must fail"


def read_events(watch: Watch, rows: Sequence[Mapping[str, Any]]) -> None:
    for expected in rows:
        event = next(watch)
        assert {name: exact(event[name]) for name in expected} == {n: exact(value(v)) for n, v in expected.items()}


def check_results(results: Sequence[Result], step: Mapping[str, Any]) -> None:
    if "results" not in step:
        results = results[-1:]
    for result, expected in zip(results, step.get("results", [step]), strict=True):
        done = result.done
        if "columns" in expected:
            assert result.columns == [(name, column_type(kind)) for name, kind in expected["columns"]]
        if "rows" in expected:
            rows = [[exact(value(cell)) for cell in row] for row in expected["rows"]]
            assert [list(map(exact, row)) for row in result.rows] == rows
        if "notices" in expected:
            assert [{"sqlstate": n.sqlstate, "message": n.message} for n in done.notices] == expected["notices"]
        assert done.row_count == expected.get("row_count", done.row_count)
        assert done.row_count == len(result.rows) or not result.columns
        assert STATES[done.transaction] == expected.get("transaction", STATES[done.transaction])


def connect(server: Server) -> Connection:
    return Connection(f"localhost:{server.port}", server.ca.read_bytes(), ADMIN, PASSWORD, "conformance")


@pytest.fixture(scope="module")
def connection(server_of: Callable[[str], Server]) -> Iterator[Connection]:
    made = connect(server_of("memory"))
    yield made
    made.close()


@pytest.mark.parametrize("alone", [False, True], ids=["session", "call"])
@pytest.mark.parametrize("case", CASES)
def test_case(connection: Connection, case: Mapping[str, Any], alone: bool) -> None:
    connection.run(connection.request("DROP NAMESPACE IF EXISTS conformance PURGE"))
    Case(connection, alone=alone).run(case["steps"])


@pytest.mark.parametrize("engine", ["mongodb"])
def test_all_cases_through_two_servers(engine: str, server_of: Callable[[str], Server]) -> None:
    connections = [connect(server_of(engine)) for _ in range(2)]
    for case in sample(CASES, 3):
        connections.reverse()
        connections[0].run(connections[0].request("DROP NAMESPACE IF EXISTS conformance PURGE"))
        Case(connections[1], alone=False).run(case.values[0]["steps"])
    for one in connections:
        one.close()


def test_a_message_that_is_too_large_ends_only_the_session(connection: Connection) -> None:
    with pytest.raises(Failure, match="53400"):
        connection.run(connection.request("SELECT ?", ["x" * 5_000_000]))
    assert connection.run(connection.request("SELECT 1"))[0].rows == [(1,)]


@pytest.mark.long
def test_a_killed_server_and_short_logins(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """No write is lost or executed twice, and a watch misses no event."""
    monkeypatch.setenv("KVQL_SERVER_TOKEN_LIFETIME_S", "3")
    server = Server(tmp_path / "server", keeps_port=True).start()
    connection = connect(server)

    def run(text: str) -> Sequence[Result]:
        return connection.run(connection.repeatable(connection.request(text)))

    run("PUT n 0")
    watch = Watch(connection, connection.request("WATCH"))
    restart = threading.Thread(target=lambda: (server.kill(), server.start()))
    restart.start()
    count, tokens = 0, set[str]()
    while restart.is_alive() or len(tokens) < 3:
        run("UPDATE n (value + 1)")
        tokens.add(connection.access_token)
        count += 1
    assert run("GET n")[0].rows == [("n", count)]
    assert [next(watch)["value"] for _ in range(count)] == list(range(1, count + 1))
    watch.close()
    connection.close()
    server.stop()


@pytest.mark.long
def test_the_driver_for_node(server_of: Callable[[str], Server]) -> None:
    if shutil.which("node") is None or not (NODE / "node_modules").exists():
        pytest.skip("install Node.js, and run: npm ci --prefix tests/conformance/node")
    server = server_of("memory")
    command = ["node", NODE / "run.mjs", f"localhost:{server.port}", server.ca, ADMIN]
    done = subprocess.run(
        command, env=server.environment, capture_output=True, text=True, check=False, timeout=2 * WAIT_S
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert done.stdout.count("\nok ") == len(CASES) - 1
