"""docs/guides/scaling.md: run its MongoDB commands as they are printed, and connect with TLS and a login."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys

import pymongo
import pytest
from kvql_server.system import certs, exits

import kvql
from tests import checkout, needs
from tests.server.engines.mongodb.test_servers import tool
from tests.server.frontends.gateway.parts import MISSING
from tests.server.frontends.gateway.test_page import three_free_ports
from tests.servers import Server, wait_until
from tools import edge, processes, shards

PAGE = (checkout.ROOT / "docs/guides/scaling.md").read_text(encoding="utf-8")


@pytest.mark.long
@pytest.mark.timeout(600)
def test_the_tour(tmp_path):
    if not shards.is_installed():
        needs.missing(shards.MISSING)
    checkout.prepare(tmp_path)
    start, watch, *others = re.findall(r"^```sh shards.*\n((?s:.*?))^```", PAGE, re.MULTILINE)
    events = tmp_path / "events"

    def run(block):
        done = subprocess.run(["sh", "-ec", block], cwd=tmp_path, text=True, capture_output=True, check=False)
        assert not done.returncode, f"{block}\n{done.stdout}{done.stderr}"
        return done.stdout

    try:
        assert "the shards filter total = 7" in run(start)
        with (
            events.open("w") as out,
            subprocess.Popen(["sh", "-c", watch], cwd=tmp_path, stdout=out, process_group=0) as watching,
        ):
            try:
                wait_until(lambda: "LIVE" in events.read_text() or watching.poll() is not None)
                assert re.search(r"price\s+6$", run(others[0]).strip())
                wait_until(lambda: re.search(r"PUT.*price.*5.*\nUPDATE.*price.*6", events.read_text()))
            finally:
                os.killpg(watching.pid, signal.SIGKILL)
        status = run(others[1])
        assert "started again: server-1\n" in status and "pairs:      5,001" in status
        assert len(re.findall(r"shard: +\w+, \d,\d\d\d documents", status)) == 2
        check_that_a_copy_is_spread(re.search(r"mongodb://[^/]+", status)[0] + "/copied", tmp_path / "folder")
        run(others[2])
        assert not list((tmp_path / "data" / "shards").glob("*.pid"))
    finally:
        subprocess.run(["make", "shards-down"], cwd=tmp_path, check=False, capture_output=True)


@pytest.mark.long
@pytest.mark.timeout(600)
def test_the_cache(tmp_path):
    """Other programs may use the ports of the page, so this test uses others."""
    if not shards.is_installed():
        needs.missing(shards.MISSING)
    needs.program("redis-cli", "redis-cli is missing")
    if not edge.has_programs():
        pytest.skip(MISSING)
    checkout.prepare(tmp_path)
    first = three_free_ports()
    start, python, resp, publish, kill, read, stop = re.findall(r"^```sh cache\n((?s:.*?))^```", PAGE, re.MULTILINE)

    def run(block):
        command = ["sh", "-ec", block.replace("localhost:8082", f"localhost:{first + 1}")]
        environment = os.environ | {"KVQL_EDGE_PORT": str(first)}
        done = subprocess.run(command, cwd=tmp_path, env=environment, text=True, capture_output=True, check=False)
        assert not done.returncode, f"{block}\n{done.stdout}{done.stderr}"
        return done.stdout.splitlines()

    try:
        run(start)
        assert run(python) == ["Welcome!"]
        assert run(resp) == ["OK", "OK", "OK", "About us", "Apples are in"]
        run(publish)
        wait_until(lambda: run(read) == ["Apples are in"])
        run(kill)
        wait_until(lambda: run(read) == ["Pears are in"])
    finally:
        run(stop)
    assert not list((tmp_path / "data" / "shards").glob("*.pid"))


def check_that_a_copy_is_spread(url, folder):
    with kvql.connect(folder, autocommit=True) as con:
        con.executescript("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 1000)")
    tool("copy", "--from", folder, "--to", url)
    with pymongo.MongoClient(url) as client:
        counts = [one["count"] for one in client.copied.pairs.aggregate([{"$collStats": {"count": {}}}])]
    assert len(counts) == 2 and min(counts) > sum(counts) / 3


@pytest.mark.long
def test_it_says_how_to_get_mongodb(tmp_path):
    command = [sys.executable, "-m", "tools.shards", "up"]
    done = subprocess.run(command, cwd=checkout.ROOT, env={"PATH": str(tmp_path)}, capture_output=True, text=True)
    assert done.returncode == 2 and "micromamba create" in done.stderr


@pytest.mark.long
def test_tls_and_a_login(tmp_path, monkeypatch):
    mongod, [port] = needs.program("mongod", shards.MISSING), processes.free_ports(1)
    certs.make(tmp_path, ["localhost"])
    ca, both, key = tmp_path / certs.CA, tmp_path / "both.pem", tmp_path / "keyfile"
    both.write_bytes((tmp_path / certs.CERTIFICATE).read_bytes() + (tmp_path / certs.KEY).read_bytes())
    key.write_text("onlyforthistest")
    key.chmod(0o600)
    (data := tmp_path / "db").mkdir()
    options = f"""--bind_ip 127.0.0.1 --port {port} --nounixsocket --replSet one --dbpath {data} --keyFile {key}
        --tlsMode requireTLS --tlsCertificateKeyFile {both} --tlsCAFile {ca} --tlsAllowConnectionsWithoutCertificates"""
    processes.run(tmp_path, "mongod", [mongod, *options.split()])
    try:
        with pymongo.MongoClient(
            "localhost", port, directConnection=True, tlsCAFile=str(ca), timeoutMS=120_000
        ) as client:
            client.admin.command(
                "replSetInitiate", {"_id": "one", "members": [{"_id": 0, "host": f"localhost:{port}"}]}
            )
            wait_until(lambda: client.admin.command("hello")["isWritablePrimary"])
            client.admin.command("createUser", "root", pwd="first", roles=["root"])
        with pymongo.MongoClient(f"mongodb://root:first@localhost:{port}", tlsCAFile=str(ca)) as client:
            roles = [{"role": role, "db": "shop"} for role in ("readWrite", "dbAdmin", "enableSharding")]
            client.admin.command("createUser", "kvql", pwd="right", roles=roles)
        url = f"mongodb://kvql@localhost:{port}/shop?ca={ca}"
        monkeypatch.setenv("KVQL_MONGODB_PASSWORD", "wrong")
        assert "MongoDB denied access" in tool("status", url, code=exits.FOLDER)
        monkeypatch.setenv("KVQL_MONGODB_PASSWORD", "right")
        server = Server(tmp_path / "server", arguments=("--engine", url)).start()
        with server.connect("main") as connection:
            connection.execute("PUT a 1")
        assert server.stop() == 0 and "pairs:      1," in tool("status", url)
    finally:
        processes.stop(tmp_path, kills=("",))
