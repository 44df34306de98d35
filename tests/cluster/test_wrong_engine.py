"""A server whose ``--engine`` is mistyped or forgotten never serves an empty or outdated store."""

import shutil
import subprocess

import pytest
from kvql_server.system import exits

from tests.cluster.members import EtcdCluster
from tests.servers import BIN, WAIT_S, Server

pytestmark = pytest.mark.long


def test_a_moved_store_is_not_replaced(tmp_path, request):
    def run(*arguments):
        command = [BIN / "kvql-server", *arguments]
        return subprocess.run(command, cwd=server.folder, capture_output=True, text=True, timeout=WAIT_S)

    def refusal(*options):
        done = run("start", "--listen", "localhost:0", *options)
        assert done.returncode == exits.FOLDER, done.stderr
        return done.stderr

    def price(*options, then=""):
        server.arguments = options
        server.start()
        try:
            with server.connect("shop") as connection:
                connection.executescript(then)
                return connection.get("price")
        finally:
            server.stop()

    etcd = EtcdCluster(tmp_path)
    request.addfinalizer(etcd.stop)
    server = Server(tmp_path / "server")
    right = etcd.url("shop")
    mistyped = etcd.url("shopp")
    assert price(then="PUT price 1") == 1
    assert run("copy", "--from", "data", "--to", right).returncode == 0
    assert f"last used the one in {server.data}" in refusal("--engine", mistyped)
    assert price("--engine", right, then="UPDATE price 2") == 2
    assert f"last used the one in etcd://{etcd.place}/shop;" in refusal("--engine", mistyped)
    assert "may be out of date" in refusal()
    assert price("--engine", "hashtable") == price() == 1
    assert price("--engine", right) == 2

    # a store that is moved back to the folder is not the one that was left behind
    shutil.rmtree(server.data)
    assert f"last used the one in etcd://{etcd.place}/shop;" in refusal()
    assert run("copy", "--from", right, "--to", "data").returncode == 0
    assert price() == 2

    server.prepare()  # a new store needs the users again
    assert price("--engine", mistyped, "--create", then="PUT price 3") == 3
    assert run("users", "sync", "--engine", etcd.url("other")).returncode == 0
