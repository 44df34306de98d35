"""A server that stands by, or waits for etcd, prints its port and handles SIGHUP."""

from __future__ import annotations

import signal
import socket
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from kvql_server.system import certs

import kvql
from tests.cluster.members import EtcdCluster
from tests.cluster.test_takeover import Pair
from tests.server.system.test_hangup import hang_up, served
from tests.servers import BIN, WAIT_S, Server, wait_until

pytestmark = pytest.mark.long


@pytest.fixture
def etcd(tmp_path: Path) -> Iterator[EtcdCluster]:
    cluster = EtcdCluster(tmp_path)
    yield cluster
    cluster.stop()


def writes(server: Server) -> bool:
    with suppress(kvql.OperationalError), server.connect("shop") as connection:
        connection.execute("UPSERT k 1")
        return True
    return False


def test_ports_and_certificates_from_standing_by_to_leading(etcd: EtcdCluster, tmp_path: Path) -> None:
    pair = Pair(etcd, tmp_path, "--redis", "localhost:0")
    try:
        leader, other, folder = pair.leader, pair.other, pair.other.ca.parent
        # both servers get a new authority, and the connection between them must accept it
        certs.make(leader.ca.parent, ["localhost"], force=True)
        certs.renew(folder, ["localhost"], leader.ca.parent)
        for server in (leader, other):
            hang_up(server, "loaded the new certificate")
        good = (folder / certs.CERTIFICATE).read_text()
        assert served(other) == {good}
        wait_until(lambda: writes(other))
        (folder / certs.CERTIFICATE).write_text("broken")
        hang_up(other, "keeping the old one")
        assert leader.stop() == 0
        with pair.taken_over().connect("shop") as connection:
            assert connection.execute("GET k").fetchone() == ("k", 1)
        assert served(other) == {good}
        assert other.process is not None and other.process.stdout is not None
        other.process.terminate()
        assert str(other.port).encode() not in other.process.stdout.read().split()
    finally:
        pair.stop()


def test_a_standby_stops_on_sigterm(etcd: EtcdCluster, tmp_path: Path) -> None:
    pair = Pair(etcd, tmp_path)
    try:
        assert pair.other.stop() == 0
    finally:
        pair.stop()


def test_no_port_is_printed_while_the_leader_is_dead(etcd: EtcdCluster, tmp_path: Path) -> None:
    server = Server(tmp_path / "a", arguments=("--engine", etcd.url("shop", lease=3))).start()
    server.kill()
    server.start()
    assert "this server is the leader" in server.logs[-1].read_text()
    assert server.stop() == 0


def test_a_server_that_still_starts_survives_sighup(tmp_path: Path) -> None:
    log = tmp_path / "server.log"
    with socket.create_server(("127.0.0.1", 0)) as silent, log.open("wb") as errors:
        silent.settimeout(WAIT_S)
        command = [str(BIN / "kvql-server"), "start", "--engine", f"etcd://127.0.0.1:{silent.getsockname()[1]}/shop"]
        with subprocess.Popen(command, cwd=tmp_path, stderr=errors) as process:
            try:
                with silent.accept()[0]:
                    process.send_signal(signal.SIGHUP)
                    wait_until(lambda: process.poll() is not None or "reopened the log" in log.read_text())
                assert process.poll() is None
                process.terminate()
                assert process.wait(WAIT_S) == 0
            finally:
                process.kill()
