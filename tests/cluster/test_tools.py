"""The tools of ``kvql-server`` on a store in a real etcd, which checks passwords and rights."""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import subprocess
from pathlib import Path

import pytest
from click.testing import CliRunner
from kvql_server.catalog import first_start
from kvql_server.engines.etcd import address
from kvql_server.engines.etcd import etcd_pb2 as pb
from kvql_server.engines.etcd.members import EtcdMember
from kvql_server.engines.etcd.metrics import read_status
from kvql_server.main import main
from kvql_server.system import certs, exits
from kvql_server.system.settings import Settings

from tests.cluster.members import EtcdCluster
from tests.cluster.network import Loopback
from tests.cluster.test_takeover import Pair
from tests.servers import BIN, PASSWORD, WAIT_S, Server, wait_until

pytestmark = pytest.mark.long


PAGE = (Path(__file__).parents[2] / "docs/reference/etcd.md").read_text(encoding="utf-8")


def tool(*arguments: str, code: int = 0) -> str:
    """Run ``kvql-server``, and return what it prints."""
    environment = {"KVQL_LOGIN_PASSWORD": PASSWORD, "KVQL_PASSWORD": "a new user's password"}
    done = CliRunner().invoke(main, arguments, env=environment)
    assert done.exit_code == code, done.output
    return done.output


def test_the_tools_while_the_servers_run_and_afterwards(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    etcd = EtcdCluster(tmp_path)
    pair = Pair(etcd, tmp_path)
    url = f"etcd://{etcd.place}/shop"
    monkeypatch.chdir(tmp_path / "a")
    try:
        with pair.leader.connect("shop") as connection:
            connection.executemany("PUT ? ?", [(f"k{n}", n) for n in range(1_000)])
        wait_until(lambda: f"standby:    kvql://localhost:{pair.other.port}" in tool("status", url))
        found = json.loads(tool("status", url, "--format", "json"))
        assert found["url"] == f"kvql://localhost:{pair.leader.port}"
        assert [(member["error"], member["leads"]) for member in found["etcd"]] == [(None, True)]
        tool("users", "add", "eve", "--engine", url)
        assert "eve" in tool("users", "list", "--engine", url)
        assert "no problems found (checked up to revision" in tool("verify", url)
        assert "verified" in tool("backup", url, "copy")
    finally:
        pair.stop()
    wait_until(lambda: "stopped" in tool("status", url))
    assert "eve" in tool("users", "list", "--engine", url)
    tool("copy", "--from", "copy", "--to", f"etcd://{etcd.place}/again")
    again = Server(tmp_path / "c", arguments=("--engine", f"etcd://{etcd.place}/again")).start()
    with again.connect("shop", password=PASSWORD) as connection:
        assert connection.execute("COUNT").fetchone() == (1_000,)
    again.stop()
    etcd.stop()


def test_a_role_for_one_prefix(tmp_path: Path) -> None:
    """Run the commands of docs/reference/etcd.md, and use a store with this role."""
    if shutil.which("etcdctl") is None:
        pytest.skip("etcdctl is not installed; on Debian: apt-get install etcd-client")
    (commands,) = re.findall(r"^```sh role\n(.*?)^```", PAGE, re.MULTILINE | re.DOTALL)
    for name in ("root", "kvql"):
        (tmp_path / f"{name}-password").write_text(f"secret-of-{name}\n")
    etcd = EtcdCluster(tmp_path)
    try:
        environment = {**os.environ, "ETCDCTL_API": "3", "ETCDCTL_ENDPOINTS": etcd.place}
        subprocess.run(["sh", "-ec", commands], cwd=tmp_path, env=environment, check=True)
        login = f"?user=kvql&password_file={tmp_path / 'kvql-password'}"
        server = Server(tmp_path / "a", arguments=("--engine", f"etcd://{etcd.place}/shop{login}"))
        for number in range(2):
            server.start()
            with server.connect("shop") as connection:
                connection.execute("PUT ? 1", [f"k{number}"])
            assert server.stop() == 0
        assert "no problems found" in tool("verify", f"etcd://{etcd.place}/shop{login}")
        refused = tool(
            "copy", "--from", str(tmp_path / "a"), "--to", f"etcd://{etcd.place}/other{login}", code=exits.FOLDER
        )
        assert "there is no store in" in refused
        refused = tool("status", f"etcd://{etcd.place}/other{login}", code=exits.FOLDER)
        assert "permission denied" in refused
    finally:
        etcd.stop()


def test_the_steps_for_the_first_user_and_for_a_restore(tmp_path: Path, request: pytest.FixtureRequest) -> None:
    def run(script: str) -> None:
        environment = {**server.environment, "PATH": f"{BIN}:{os.environ['PATH']}", "ETCDCTL_ENDPOINTS": etcd.place}
        subprocess.run(["sh", "-ec", script], cwd=tmp_path, env=environment, check=True)

    setup, restore = re.findall(r"```sh (?:setup|restore)\n(.*?) *```", PAGE, re.DOTALL)
    _, add_user, start = setup.splitlines()
    etcd = EtcdCluster(tmp_path)
    request.addfinalizer(etcd.stop)
    url = etcd.url("shop", lease=5)
    assert first_start.add_user(Settings(engine=url)) == add_user.strip().replace('"$STORE"', f"'{url}'")
    start = start.replace("$STORE", url).replace("0.0.0.0:7443", "localhost:0")
    server = Server(tmp_path, arguments=tuple(shlex.split(start)[2:]))
    certs.make(server.ca.parent, ["localhost"])
    run(add_user.replace("$STORE", url))
    request.addfinalizer(server.start().kill)
    with server.connect("shop") as connection:
        assert connection.execute("PUT k 1").rowcount == 1
    run("etcdctl snapshot save snapshot.db")
    run(restore if shutil.which("etcdutl") else restore.replace("etcdutl", "etcdctl"))
    assert b"shop/names/MANIFEST" in (tmp_path / "restored/member/snap/db").read_bytes()


@pytest.mark.parametrize("tls", [False, True])
def test_the_metrics_contain_what_status_returns(tmp_path: Path, tls: bool) -> None:
    """Newer releases of etcd let only the user root call ``Status``."""
    etcd = EtcdCluster(tmp_path, network=Loopback(tls=tls))
    try:
        found = address.read(etcd.url("shop"))
        member = EtcdMember(etcd.place, found)
        status, later = None, member.call("Status", pb.StatusRequest(), WAIT_S)
        while status != later:  # a new etcd is still writing its file
            status, read = later, read_status(etcd.place, found, WAIT_S)
            later = member.call("Status", pb.StatusRequest(), WAIT_S)
        member.close()
        assert (read.version, read.db_size, read.db_size_in_use) == (
            status.version, status.db_size, status.db_size_in_use,
        )  # fmt: skip
        assert read.db_size_quota == 2 << 30 and read.leader == read.header.member_id
    finally:
        etcd.stop()
