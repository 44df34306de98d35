"""Two servers with one store in a real etcd: one leads, the other one stands by and takes over."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest
from kvql_server.system import certs, exits

import kvql
import kvql.aio
from tests.cluster.members import EtcdCluster
from tests.repetitions import enough
from tests.server.frontends.gateway.parts import get
from tests.servers import ADMIN, BIN, PASSWORD, WAIT_S, Server, wait_until
from tools.edge import status
from tools.processes import free_ports

pytestmark = pytest.mark.long


@pytest.fixture
def etcd(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[EtcdCluster]:
    """Start one member, unless the test asks for more."""
    cluster = EtcdCluster(tmp_path, getattr(request, "param", enough(1, soak=3)))
    yield cluster
    cluster.stop()


class Pair:
    """A leader, and a server that stands by, with these further ``arguments``. Clients accept both with one
    ``ca.pem``."""

    def __init__(self, etcd: EtcdCluster, folder: Path, *arguments: str, lease_s: int = 2) -> None:
        engine = ("--engine", etcd.url("shop", lease=lease_s))
        self.leader = Server(folder / "a", arguments=engine).start()
        self.other = Server(folder / "b", arguments=(*engine, *arguments))
        self.other.prepare()
        certs.renew(folder / "b" / "certs", ["localhost"], folder / "a" / "certs")
        self.other.start()
        self.url = f"kvql://admin@localhost:{self.leader.port},localhost:{self.other.port}/shop"
        self.leader_lives = True

    def taken_over(self) -> Server:
        """Wait until the other server leads, and return it."""
        wait_until(lambda: "this server is the leader" in self.other.logs[0].read_text())
        return self.other

    def stop(self) -> None:
        for server in (self.leader, self.other):
            if server.process is not None:
                server.process.send_signal(signal.SIGCONT)
                server.kill()


@pytest.fixture
def pair(etcd: EtcdCluster, tmp_path: Path) -> Iterator[Pair]:
    pair = Pair(etcd, tmp_path)
    yield pair
    pair.stop()


def test_a_leader_on_a_unix_socket(etcd: EtcdCluster, tmp_path: Path) -> None:
    server = Server(tmp_path, arguments=("--engine", f"etcd://{etcd.place}/shop", "--listen", "unix:k.sock")).start()
    url = f"kvql+unix://{ADMIN}@{tmp_path}/k.sock?ns=shop"
    with kvql.connect(url, password=PASSWORD, autocommit=True) as connection:
        connection.execute("PUT a 1")
    server.stop()


def test_a_killed_leader_loses_nothing(pair: Pair) -> None:
    with pair.leader.connect("shop") as connection:
        connection.executemany("PUT ? ?", [(f"k{n}", n) for n in range(5_000)])
        connection.execute("UPDATE k7 'last'")
    pair.leader.kill()
    with pair.taken_over().connect("shop") as connection:
        assert connection.execute("COUNT").fetchone() == (5_000,)
        assert connection.execute("GET k7").fetchone() == ("k7", "last")
        connection.execute("PUT new 1")


@pytest.mark.guarantee("etcd")
@pytest.mark.parametrize("how", ["SIGKILL", "SIGTERM"])
async def test_no_statement_fails_and_none_is_carried_out_twice(pair: Pair, how: str) -> None:
    """Count in many tasks at once, while the leader ends and the other server takes over."""
    async with await kvql.aio.connect(pair.url, password=PASSWORD, ca=str(pair.leader.ca)) as connection:
        done = [0] * 12

        async def count(task: int) -> None:
            while done[task] < 40 or pair.leader_lives:
                await connection.execute("UPSERT ? (coalesce(value, 0) + 1)", [f"n{task}"])
                done[task] += 1

        tasks = [asyncio.create_task(count(task)) for task in range(len(done))]
        while min(done) < 10:
            await asyncio.sleep(0.01)
        assert pair.leader.process is not None
        pair.leader.process.send_signal(getattr(signal, how))
        await asyncio.to_thread(pair.leader.process.wait)
        pair.leader_lives = False
        await asyncio.gather(*tasks)
        for task, expected in enumerate(done):
            row = await (await connection.execute("GET ?", [f"n{task}"])).fetchone()
            assert row == (f"n{task}", expected)


def test_bulk_writes_go_on_after_a_takeover(pair: Pair, tmp_path: Path) -> None:
    """Kill the leader under ``executemany`` and a script: nothing fails, is lost, or carried out twice."""
    url = f"kvql://admin@localhost:{pair.leader.port},localhost:{pair.other.port}/shop"
    lines = [
        f"PUT s{n} {n};\nUPSERT both (coalesce(value, 0) + 1);\n" if n % 100 == 0 else f"PUT s{n} {n};\n"
        for n in range(20_000)
    ]
    script = tmp_path / "script.kvql"
    script.write_text("".join(lines))
    with kvql.connect(url, password=PASSWORD, ca=str(pair.leader.ca), autocommit=True) as connection:
        connection.execute("PUT first 1")
        process = subprocess.Popen(
            [str(BIN / "kvql"), "run", str(script), url, "--ca", str(pair.leader.ca)], env=pair.leader.environment
        )
        written = 0

        def write() -> None:
            nonlocal written
            connection.executemany("UPSERT ? ?", [(f"k{written + n}", n) for n in range(3_000)])
            written += 3_000

        write()
        wait_until(lambda: connection.execute("HAS s1000").fetchone() == ("s1000", True))
        killer = threading.Thread(target=pair.leader.kill)
        killer.start()
        while killer.is_alive():
            write()
        write()
        assert process.wait(WAIT_S) == 0
        assert connection.execute("COUNT LIKE 'k%'").fetchone() == (written,)
        assert connection.execute("COUNT LIKE 's%'").fetchone() == (20_000,)
        assert connection.execute("GET both").fetchone() == ("both", 200)
        twice = connection.execute("SELECT key FROM shop WHERE key.version > 1 AND key <> 'both'").fetchall()
        assert not twice


@pytest.mark.guarantee("etcd")
def test_a_leader_that_hung_answers_nothing_and_ends(pair: Pair) -> None:
    process = pair.leader.process
    assert process is not None
    connection = pair.leader.connect("shop")
    connection.execute("PUT k 1")
    os.kill(process.pid, signal.SIGSTOP)
    with pair.taken_over().connect("shop") as new:
        new.execute("UPDATE k 2")
        os.kill(process.pid, signal.SIGCONT)
        with pytest.raises(kvql.Error):
            connection.execute("GET k", timeout=3).fetchone()  # the client would wait for a new server for 30 s
        assert process.wait(WAIT_S) == exits.STOPPED
        assert new.execute("GET k").fetchone() == ("k", 2)
    connection.close()


def test_an_open_connection_leaves_a_leader_that_stays_frozen(pair: Pair) -> None:
    assert pair.leader.process is not None
    with kvql.connect(pair.url, password=PASSWORD, ca=str(pair.leader.ca), autocommit=True) as connection:
        connection.execute("PUT k 1")
        os.kill(pair.leader.process.pid, signal.SIGSTOP)
        # it takes 17 s; with gRPC's default for the answer to a ping, it would take more than 70
        assert connection.execute("GET k", timeout=50).fetchone() == ("k", 1)


def test_a_gateway_follows_the_new_leader(pair: Pair) -> None:
    with pair.leader.connect("shop") as connection:
        connection.execute("CREATE NAMESPACE shop WITH (public = TRUE)")
        connection.execute("PUT k 'old'")
        connection.execute("CREATE USER edge PASSWORD ?", [PASSWORD])
        connection.execute("GRANT gateway TO edge")
    url = f"kvql://edge@localhost:{pair.leader.port},localhost:{pair.other.port}"
    [port] = free_ports(1)
    command = [BIN / "kvql-server", "gateway", url, "--ca", pair.leader.ca, "--listen", f"127.0.0.1:{port}"]
    with subprocess.Popen(command, env=os.environ | {"KVQL_PASSWORD": PASSWORD}) as gateway:
        try:
            wait_until(lambda: status(port, "/shop/k") == 200)
            pair.leader.kill()
            with pair.taken_over().connect("shop") as connection:
                connection.execute("UPDATE k 'new'")
            wait_until(lambda: get(port, "/shop/k").body == b"new")
        finally:
            gateway.terminate()


@pytest.mark.parametrize("etcd", [3], indirect=True)
def test_the_store_outlives_a_member_of_etcd(etcd: EtcdCluster, pair: Pair) -> None:
    """The other server may take over meanwhile: while etcd elects a new leader, a lease of 2 s can end."""
    with kvql.connect(pair.url, password=PASSWORD, ca=str(pair.leader.ca), autocommit=True) as connection:
        for number, process in enumerate(etcd.processes):
            assert process is not None
            process.kill()
            process.wait()
            connection.execute("UPSERT k ?", [number])
            assert connection.execute("GET k").fetchone() == ("k", number)
            etcd.start(number)
            wait_until(etcd.answers)
