"""A real gateway with a memcached that refuses commands, and after SIGHUP."""

from __future__ import annotations

import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.server.frontends.gateway.parts import Edge, get
from tests.servers import wait_until
from tools import edge as tools

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def edge(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Edge]:
    made = Edge(tmp_path_factory.mktemp("operating")).start()
    yield made
    made.stop()


def restart_nodes(edge: Edge, expected: str, *options: str) -> None:
    """Restart memcached with these options, and wait until the gateway has logged this text for each node."""
    log = edge.folder / "gateway.log"
    before = log.read_text().count(expected)
    for number, port in enumerate(edge.nodes):
        edge.end(f"node-{number}", signal.SIGKILL)
        edge.run(f"node-{number}", [*tools.memcached(port), *options])
    wait_until(lambda: log.read_text().count(expected) >= before + len(edge.nodes))


def test_nodes_that_refuse_flush_all_get_no_values(edge: Edge) -> None:
    restart_nodes(edge, "rejected flush_all: CLIENT_ERROR flush_all not allowed", "-F")
    with edge.server.connect("brief") as admin:
        admin.execute("CREATE NAMESPACE brief WITH (public = TRUE)")
        admin.execute("PUT k 'value'")
        wait_until(lambda: get(edge.gateway, "/brief/k").status == 200)
        assert {get(edge.memcached, "/brief/k").headers["x-cache"] for _ in range(20)} == {"MISS"}
        admin.execute("ALTER NAMESPACE brief SET (public = FALSE)")
    wait_until(lambda: get(edge.gateway, "/brief/k").status == 404)
    assert get(edge.memcached, "/brief/k").status == 404


def test_a_part_of_a_value_in_memcached(edge: Edge) -> None:
    restart_nodes(edge, "is ready")
    with edge.server.connect("shop") as admin:
        admin.execute("PUT k 'value'")

    def part() -> tuple[int, bytes, str]:
        answer = get(edge.memcached, "/shop/k", headers={"Range": "bytes=-2"})
        return answer.status, answer.body, answer.headers["x-cache"]

    wait_until(lambda: part() == (206, b"ue", "HIT"))


def test_sighup_reopens_the_log_of_the_gateway(edge: Edge, tmp_path: Path) -> None:
    log, process = edge.folder / "gateway.log", edge.processes["gateway"]
    log.rename(tmp_path / "old.log")
    process.send_signal(signal.SIGHUP)
    wait_until(lambda: process.poll() is not None or (log.exists() and "reopened the log" in log.read_text()))
    assert get(edge.gateway, "/shop/absent").status == 404
