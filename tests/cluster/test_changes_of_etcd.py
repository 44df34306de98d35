"""Operators change a real etcd while servers use it: its logins, users, roles and members."""

from __future__ import annotations

import os
import subprocess
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from kvql_server.engines.etcd import address
from kvql_server.engines.etcd.files import EtcdFiles
from kvql_server.system import certs

from tests import needs
from tests.cluster.members import EtcdCluster
from tests.servers import Server, wait_until

pytestmark = pytest.mark.long


def etcdctl(etcd: EtcdCluster, *commands: str) -> None:
    program = needs.program("etcdctl", "on Debian: apt-get install etcd-client")
    environment = {**os.environ, "ETCDCTL_API": "3", "ETCDCTL_ENDPOINTS": etcd.place}
    for command in commands:
        subprocess.run([program, *command.split()], env=environment, check=True, capture_output=True)


@pytest.fixture(params=["simple", "jwt"])
def etcd(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[EtcdCluster]:
    certs.make(tmp_path / "jwt", ["localhost"])
    jwt = f"jwt,priv-key={tmp_path / 'jwt' / certs.KEY},sign-method=ES256"
    tokens = jwt if request.param == "jwt" else "simple"
    cluster = EtcdCluster(tmp_path, 1, "--auth-token", tokens, "--bcrypt-cost", "4")
    yield cluster
    cluster.stop()


def test_changes_of_logins_do_not_stop_the_leader(etcd: EtcdCluster, tmp_path: Path) -> None:
    (tmp_path / "password").write_text("secret")
    url = etcd.url("shop", user="kvql", password_file=tmp_path / "password")
    server = Server(tmp_path / "a", arguments=("--engine", url)).start()
    etcdctl(
        etcd, "role add shop", "role grant-permission shop readwrite --prefix=true shop/", "user add root:top",
        "user add kvql:secret", "user grant-role kvql shop",
    )  # fmt: skip
    changes = [
        "auth enable", "--user root:top role add unrelated", "--user root:top user add bob:other",
        "--user root:top auth disable", "auth enable",
    ]  # fmt: skip
    try:
        with server.connect("shop") as connection:
            for number, change in enumerate(changes):
                etcdctl(etcd, change)
                connection.execute("PUT ? 1", [f"k{number}"])
            assert connection.execute("COUNT").fetchone() == (len(changes),)
    finally:
        assert server.stop() == 0


def test_a_longer_lease_does_not_let_the_leader_answer_for_longer(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """Other servers wait only for the requested second. By default, etcd grants at least two."""
    etcd = EtcdCluster(tmp_path)
    try:
        with closing(EtcdFiles.at(address.read(etcd.url("shop", lease=1)))) as files:
            lock = files.lock("shop")
            first = lock.held_until
            assert first < time.monotonic() + 1
            wait_until(lambda: lock.held_until > first)
            assert lock.held_until < time.monotonic() + 1
            lock.release()
    finally:
        etcd.stop()
    assert caplog.text.count("etcd granted a lease of 2 s instead of 1 s") == 1
