"""``kvql-server copy``, ``backup``, ``verify`` and ``status`` for a store in etcd.

``tests/cluster`` uses a real etcd.
"""

from __future__ import annotations

import json
import random
import re
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result
from kvql_server.engines import opening
from kvql_server.engines.base import Put
from kvql_server.engines.etcd import files as files_module
from kvql_server.engines.etcd import members, new_store
from kvql_server.engines.etcd.standby_status import Standby
from kvql_server.main import main
from kvql_server.system import exits
from kvql_server.system.clock import SystemClock
from kvql_server.system.gateway_reports import Gateways
from kvql_server.tools.store_copy import backup as backup_module
from kvql_server.tools.verify import check_store

from kvql.v1 import kvql_pb2 as pb
from tests.folders import Opener, as_program, as_server, save, with_checkpoints
from tests.hash_tables import abandon, commit, killed_store
from tests.openers import case
from tests.server.engines.etcd.test_etcd import files, forget_leader, opened
from tests.server.engines.fake_etcd import FakeEtcd
from tests.server.statements.purging.stores import Store
from tests.servers import wait_until

URL = "etcd://127.0.0.1/store"


@pytest.fixture
def etcd(monkeypatch: pytest.MonkeyPatch) -> FakeEtcd:
    fake = FakeEtcd()
    for module in (files_module, members):
        monkeypatch.setattr(module, "EtcdMember", lambda place, address: fake.member())
    monkeypatch.setattr("kvql_server.tools.store_copy.live_source.SETTLE_S", 0.0)
    return fake


def run(*arguments: object) -> Result:
    return CliRunner().invoke(main, [str(each) for each in arguments])


def hash_of(place: object) -> str:
    found = re.search(r"sha256:.*", run("verify", place, "--hash").output)
    assert found is not None
    return found[0]


@pytest.mark.parametrize("open_folder", [case(with_checkpoints), as_server])
def test_a_copy_to_etcd_and_back(etcd: FakeEtcd, tmp_path: Path, open_folder: Opener) -> None:
    store = killed_store(tmp_path / "data", open_folder)
    if open_folder is as_server:
        layered = as_program(store)
        save(layered)
        commit(layered, Put("a", "logged", 1))
        layered.close_now()
    done = run("copy", "--from", store, "--to", URL)
    assert done.exit_code == 0 and f'copy written to "{URL}" and verified' in done.output, done.output
    back = run("copy", "--from", URL, "--to", tmp_path / "back")
    assert back.exit_code == 0, back.output
    assert hash_of(store) == hash_of(URL) == hash_of(tmp_path / "back")
    engine = opened(etcd)
    assert commit(engine, Put("a", "new", 1)) > 8
    engine.close_now()
    assert run("copy", "--from", URL, "--to", "etcd://127.0.0.1/other").exit_code == 0


def test_a_copy_replaces_nothing(etcd: FakeEtcd, tmp_path: Path) -> None:
    engine = opened(etcd)
    store = killed_store(tmp_path / "data")
    done = run("copy", "--from", store, "--to", URL)
    assert done.exit_code == exits.LOCKED and "another server has opened the store" in done.output
    engine.close_now()
    before = {key: kv.value for key, kv in etcd.keys.items() if b"/names/" in key or b"/extents/" in key}
    done = run("copy", "--from", store, "--to", URL)
    assert done.exit_code == exits.FAILED and "etcd://127.0.0.1:2379/store already contains a store" in done.output
    assert before == {key: kv.value for key, kv in etcd.keys.items() if b"/names/" in key or b"/extents/" in key}


@pytest.mark.parametrize("killed", [False, True])
def test_an_interrupted_copy_leaves_no_store(
    etcd: FakeEtcd, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, killed: bool
) -> None:
    store = killed_store(tmp_path / "data")
    with monkeypatch.context() as patched:

        def interrupted(*arguments: Any) -> None:
            raise KeyboardInterrupt

        patched.setattr(new_store.NewStore, "publish", interrupted)
        if killed:  # nothing is tidied up
            patched.setattr(new_store.NewStore, "discard", lambda self: None)
        run("copy", "--from", store, "--to", URL)
    assert any(b"/extents/" in key for key in etcd.keys) == killed
    forget_leader(etcd)
    assert "there is no store in" in run("status", URL).output
    engine = opened(etcd)  # a server starts with an empty store
    assert engine.status()["pairs"] == 0
    engine.close_now()
    listed = {kv.value for key, kv in etcd.keys.items() if b"/names/" in key}
    assert {key.split(b"/")[2] for key in etcd.keys if b"/extents/" in key} <= listed


@pytest.mark.long
def test_a_store_that_does_not_fit_is_refused(etcd: FakeEtcd, tmp_path: Path) -> None:
    engine = as_server(tmp_path / "data")
    commit(engine, *[Put("a", f"k{n}", random.Random(n).randbytes(100_000)) for n in range(100)])
    engine.checkpoint()
    engine.close_now()
    etcd.quota = 20 << 20
    done = run("copy", "--from", tmp_path / "data", "--to", URL)
    assert done.exit_code == exits.FAILED
    assert "failed and was removed: the etcd database has nearly reached its quota" in done.output
    assert not any(b"/extents/" in key for key in etcd.keys)


def test_a_store_in_use_is_copied_as_of_one_moment(
    etcd: FakeEtcd, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """While it is copied, the server writes a checkpoint and removes all files of before."""
    engine = opened(etcd)
    revision = commit(engine, *[Put("a", f"k{n}", n) for n in range(100)])
    copy = backup_module._write

    def slow(*arguments: Any) -> int:
        engine.checkpoint()
        commit(engine, Put("a", "late", 1))
        return copy(*arguments)

    monkeypatch.setattr(backup_module, "_write", slow)
    done = run("copy", "--from", URL, "--to", tmp_path / "copy")
    assert f"verified (revision {revision}," in done.output and "after the copy started are not included" in done.output
    assert f"revision {revision} pairs 100" in hash_of(tmp_path / "copy")
    engine.close_now()


def test_data_that_etcd_has_removed_is_no_damage(
    etcd: FakeEtcd, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    engine = opened(etcd)
    commit(engine, Put("a", "k", 1))
    engine.checkpoint()
    engine.close_now()
    read = files_module.EtcdFile.read_at

    def late(*arguments: Any) -> bytes:
        etcd.past.clear()  # as if all this took longer than etcd keeps old data
        return read(*arguments)

    monkeypatch.setattr(files_module.EtcdFile, "read_at", late)
    for arguments in (("verify", URL), ("backup", URL, tmp_path / "copy")):
        done = run(*arguments)
        assert done.exit_code == exits.FOLDER and "increase etcd's --auto-compaction-retention" in done.output
    assert not list(tmp_path.iterdir())


def test_a_commit_under_way_is_no_damage(etcd: FakeEtcd, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A large commit needs several writes to etcd."""
    engine, examined = opened(etcd), check_store.examine
    commit(engine, Put("a", "k", 1))
    commit(engine, Put("a", "large", "x" * 1_500_000))
    extents = sorted((kv.mod_revision, key) for key, kv in etcd.keys.items() if b"/extents/" in key)
    del etcd.keys[extents[-1][1]]
    done = run("verify", URL)
    assert done.exit_code == 0 and "no problems found (checked up to revision 1" in done.output, done.output
    assert run("backup", URL, tmp_path / "copy").exit_code == 0
    with monkeypatch.context() as patch:  # the server ends while the files are being read
        patch.setattr(check_store, "examine", lambda *files: (forget_leader(etcd), examined(*files))[1])
        assert run("verify", URL).exit_code == 0
    abandon(engine)
    done = run("verify", URL)
    assert done.exit_code == exits.TORN and "a crash left an incomplete write" in done.output
    done = run("verify", URL, "--repair", "--yes")
    assert done.exit_code == 0 and "repaired" in done.output, done.output
    assert run("verify", URL).exit_code == 0


def test_status_shows_the_servers_and_etcd(etcd: FakeEtcd) -> None:
    assert run("status", URL).exit_code == exits.FOLDER
    engine = opened(etcd)
    engine.lock.announce("kvql://db1:7443")
    commit(engine, Put("a", "k", 1))
    gateways = Gateways()
    gateways.report("edge", pb.GatewayState(address="edge1:8080", namespaces=2, missing=1, behind_ms=300))
    engine.lock.show_gateways(gateways.unwritten())
    with files(etcd).show_standby(lambda: Standby("kvql://db2:7443", 1, 7.0)):
        wait_until(lambda: any(b"/standby/" in key for key in etcd.keys))
        shown = run("status", URL).output
    assert "running, serving at kvql://db1:7443" in shown
    assert "gateway:    edge1:8080, 2 namespaces, 1 not served yet, 0.3 s behind" in shown
    assert "standby:    kvql://db2:7443, up to revision 1, 7 s behind" in shown
    assert re.search(r"etcd: +127\.0\.0\.1:2379, version 3\.4\.23, [\d,]+ of 2,147,483,648 bytes, etcd leader", shown)
    found = json.loads(run("status", "--engine", URL, "--format", "json").output)
    assert found["url"] == "kvql://db1:7443" and found["revision"] == 1
    engine.close_now()
    assert "stopped cleanly" in run("status", URL).output


@pytest.mark.parametrize("command", [("verify",), ("status",), ("backup", "to"), ("copy", "--to", "to", "--from")])
def test_a_wrong_url_is_refused(etcd: FakeEtcd, command: tuple[str, ...]) -> None:
    name, *rest = command
    done = run(name, *(rest if name == "copy" else ()), "etcd://127.0.0.1", *(rest if name != "copy" else ()))
    assert done.exit_code == exits.USAGE and "has no prefix" in done.output


@pytest.mark.parametrize("key", ["other", "setting/history"])
def test_a_copy_says_if_the_period_of_history_falls(etcd: FakeEtcd, tmp_path: Path, key: str) -> None:
    engine = opening.in_folder(str(tmp_path / "store"), SystemClock(), is_brief=True)
    commit(engine, Put("$system", key, 86_400_000))
    engine.close_now()
    done = run("copy", "--from", tmp_path / "store", "--to", URL)
    assert done.exit_code == 0 and ("from 7 days to 1 hour" in done.output) == (key == "other")


@pytest.mark.long
def test_a_copy_keeps_the_facts_of_its_history(etcd: FakeEtcd, tmp_path: Path) -> None:
    with closing(Store(tmp_path / "data")) as store:
        mistake = store.revision_of("PUT n 100; UPDATE n 0")
        store("UPDATE n (value + 1)")
        store.save()
        store("UPDATE n (value + 2)")
    for source, target in ((tmp_path / "data", URL), (URL, tmp_path / "back")):
        done = run("copy", "--from", source, "--to", target)
        assert done.exit_code == 0, done.output
    with closing(Store(tmp_path / "back")) as store:
        assert store(f"RESTORE REVISION {mistake} ON CONFLICT MERGE; SELECT value FROM main") == [(103,)]
