"""A real etcd is restored from a snapshot, although its servers were not stopped."""

from __future__ import annotations

import re

import pytest
from kvql_server.engines.etcd import EtcdFiles, read
from kvql_server.system import exits

from tests.cluster.members import EtcdCluster
from tests.cluster.test_changes_of_etcd import etcdctl
from tests.cluster.test_takeover import Pair
from tests.restored_watches import check_watches_after_restore
from tests.servers import WAIT_S, Server, wait_until

pytestmark = pytest.mark.long


def run(server, statement):
    with server.connect("shop") as connection:
        return connection.execute(statement).fetchall()


@pytest.mark.guarantee("etcd")
def test_the_leader_ends_and_the_standby_goes_on_with_the_snapshot(tmp_path, request):
    etcd = EtcdCluster(tmp_path)
    request.addfinalizer(etcd.stop)
    pair = Pair(etcd, tmp_path, lease_s=4)
    request.addfinalizer(pair.stop)
    files = EtcdFiles.at(read(etcd.url("shop")))
    request.addfinalizer(files.close)
    run(pair.leader, "INSERT INTO shop VALUES ('kept', 1) RETURNING key")
    etcdctl(etcd, f"snapshot save {tmp_path}/snapshot")
    with pair.leader.connect("shop") as connection:
        revision = connection.execute("PUT lost 1").revision
    wait_until(lambda: any(standby.revision >= revision for standby in files.standbys()))
    etcd.restore(tmp_path / "snapshot")
    assert pair.leader.process.wait(WAIT_S) == exits.STOPPED
    # on a busy machine, the restore can take longer than the leader waits
    assert re.search("etcd was restored|etcd is not responding", pair.leader.logs[0].read_text())
    run(pair.taken_over(), "INSERT INTO shop VALUES ('new', 1) RETURNING key")
    assert run(pair.other, "SELECT key FROM shop") == [("kept",), ("new",)]
    assert pair.other.stop() == 0
    assert run(pair.other.start(), "SELECT key FROM shop") == [("kept",), ("new",)]


@pytest.mark.guarantee("etcd")
def test_a_watch_does_not_resume_across_a_restore(tmp_path, request):
    etcd = EtcdCluster(tmp_path)
    request.addfinalizer(etcd.stop)
    server = Server(tmp_path / "a", arguments=("--engine", etcd.url("shop", lease=2)))
    check_watches_after_restore(
        server, lambda: etcdctl(etcd, f"snapshot save {tmp_path}/snapshot"), lambda: etcd.restore(tmp_path / "snapshot")
    )
