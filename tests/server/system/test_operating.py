"""A server reloads its settings, and reports a missing store, damage and free space."""

import json
import logging
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from kvql_server.serving import known_stores, slow_steps
from kvql_server.statements.admin.server_settings import _text
from kvql_server.system import exits
from kvql_server.system.reloading import Reloader
from kvql_server.system.settings import RELOADED, Settings

import kvql
from tests import preloaded
from tests.restored_watches import check_watches_after_restore
from tests.servers import BIN, Server, wait_until


def figures(connection):
    return {row[0]: row[3] for row in connection.execute("SHOW STATUS")}


def settings(connection):
    return {name: tuple(rest) for name, *rest in connection.execute("SHOW SETTINGS")}


def run(folder, *arguments):
    return preloaded.run([BIN / "kvql-server", *arguments], cwd=folder, capture_output=True, text=True, check=False)


def flip(file, offset):
    data = bytearray(file.read_bytes())
    data[offset] ^= 1
    file.write_bytes(data)


@pytest.fixture
def started(tmp_path):
    servers = []

    def start(*arguments):
        servers.append(Server(tmp_path, arguments=arguments).start())
        return servers[-1]

    yield start
    for server in servers:
        server.stop()


def test_the_settings_include_the_memory_budget_of_the_open_store(tmp_path):
    with kvql.connect(tmp_path, limits={"memory_bytes": "32MB"}) as first, kvql.connect(tmp_path) as second:
        assert settings(first)["memory_bytes"] == settings(second)["memory_bytes"] == ("33554432", None, False, None)
    with kvql.connect(":memory:") as connection:
        assert settings(connection)["memory_bytes"][0] is None


def test_only_slow_start_up_steps_are_logged(caplog, monkeypatch):
    caplog.set_level(logging.INFO)
    monkeypatch.setattr(slow_steps, "SLOW_S", 3600)
    with slow_steps.startup_step("hurrying"):
        pass
    monkeypatch.setattr(slow_steps, "SLOW_S", 0)
    with slow_steps.startup_step("dawdling"):
        wait_until(lambda: caplog.messages)
    during, after = caplog.messages
    assert during == "start-up: still dawdling"
    assert after.startswith("start-up: dawdling took ")


def test_a_reload_takes_what_can_change_and_names_the_rest(tmp_path, caplog):
    assert set(Settings.__struct_fields__) >= RELOADED
    file = tmp_path / "kvql.toml"
    file.write_text("sessions_max = 7\nlanes_max = 9")
    reloader = Reloader({"slow_statement_s": 2.0}, {}, str(file))
    seen = []
    reloader.follow(lambda: seen.append(reloader.settings.sessions_max))
    file.write_text("sessions_max = 8\ncalls_max = 10\nslow_statement_s = 3")
    with caplog.at_level(logging.INFO):
        reloader.reload()
    assert seen == [7, 8]
    assert reloader.settings == Settings(sessions_max=8, slow_statement_s=2.0)
    assert reloader.pending == {"calls_max": 10}
    assert reloader.sources == {"sessions_max": "file", "slow_statement_s": "option"}
    assert caplog.messages == [
        "reloaded the settings: sessions_max = 8, lanes_max = 4096",
        "these settings will only take effect after a restart: calls_max",
        "these settings in the file are overridden by command-line options or environment variables: slow_statement_s",
    ]


@pytest.mark.parametrize("wrong", ["lanes_max = 0", "lanes = 1", "[", "lock_idle_s = nan", "isolation = 'weak'"])
def test_an_invalid_file_changes_nothing(tmp_path, caplog, wrong):
    file = tmp_path / "kvql.toml"
    file.write_text("")
    reloader = Reloader({}, {}, str(file))
    file.write_text(f"sessions_max = 8\n{wrong}")
    reloader.reload()
    assert reloader.settings == Settings()
    assert "the previous settings remain in effect" in caplog.text


def test_passwords_in_urls_are_hidden():
    assert _text("mongodb://ann:p@ss@db/shop?tlsCertificateKeyFilePassword=x&w=1") == (
        "mongodb://ann:***@db/shop?tlsCertificateKeyFilePassword=***&w=1"
    )
    assert _text("etcd://a:2379,b:2379/shop") == "etcd://a:2379,b:2379/shop"


@pytest.mark.long
def test_sighup_changes_a_running_server(tmp_path, started):
    file = tmp_path / "kvql.toml"
    file.write_text("statement_timeout_s = 30")
    server = started("--config", str(file))
    with server.connect("shop") as connection:
        assert settings(connection)["statement_timeout_s"] == ("30", "file", True, None)
        assert settings(connection)["listen"] == ("localhost:0", "option", False, None)
        file.write_text("statement_timeout_s = 0.5\nslow_statement_s = 0.1\nlog_format = 'json'\nsync = 'interval'")
        server.process.send_signal(signal.SIGHUP)
        wait_until(lambda: settings(connection)["log_format"][0] == "json")
        assert settings(connection)["sync"] == ("always", "default", False, "interval")
        with pytest.raises(kvql.Error) as raised:
            connection.execute("SELECT pg_sleep(20)").fetchall()
        assert raised.value.sqlstate == "57014"
    log = server.logs[-1].read_text()
    assert "these settings will only take effect after a restart: sync" in log
    assert '"message": "slow statement"' in log


@pytest.mark.guarantee("disk-errors")
@pytest.mark.long
def test_a_missing_store_is_refused(tmp_path, started):
    refused = run(tmp_path, "start", "--no-create", "--listen", "localhost:0")
    assert (refused.returncode, list(tmp_path.iterdir())) == (exits.FOLDER, [])
    assert "there is no store in" in refused.stderr
    server = started()
    assert "INFO kvql.server creating a new store" in server.logs[-1].read_text()
    server.stop()
    assert "creating" not in started("--no-create").logs[-1].read_text()


@pytest.mark.long
def test_a_conversion_is_logged(tmp_path, started):
    old = next((Path(__file__).parents[2] / "stores").glob("format-9/**/MANIFEST")).parent
    shutil.copytree(old, tmp_path / "data")
    assert f"upgraded the store in {tmp_path / 'data'} from format 9 to" in started().logs[-1].read_text()


@pytest.mark.guarantee("corruption")
@pytest.mark.long
def test_damage_and_free_space_are_shown(tmp_path, started):
    with kvql.connect(tmp_path / "data", autocommit=True) as connection:
        connection.execute("CREATE TABLE t AS SELECT n, md5(n::text) AS v FROM generate_series(1, 500) AS g (n)")
        connection.execute("UPDATE t SET v = ''")
        connection.execute("VACUUM")
    file = max((tmp_path / "data").glob("history-*"), key=lambda one: one.stat().st_size)
    flip(file, file.stat().st_size // 2)
    server = started()
    with server.connect() as connection:
        assert figures(connection)["damaged_files"] == 0
        for _ in range(2):
            with pytest.raises(kvql.Error) as raised:
                connection.execute("SELECT count(DISTINCT v) FROM HISTORY OF t").fetchall()
            assert raised.value.sqlstate == "XX001"
        shown = figures(connection)
    assert shown["damaged_files"] == 1
    assert server.logs[-1].read_text().count(f"ERROR kvql.server {file} is damaged") == 1
    status = json.loads(run(tmp_path, "status", "--format", "json").stdout)
    for found in (shown, status):
        assert 0 < found["disk_writable_bytes"] < found["disk_free_bytes"] <= shutil.disk_usage(tmp_path).total


@pytest.mark.guarantee("corruption")
@pytest.mark.long
def test_a_program_gets_xx001_for_any_damage_in_a_layer(tmp_path):
    with kvql.connect(tmp_path / "sound", autocommit=True) as connection:
        connection.executescript("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1); VACUUM")
    codes = set()
    for layer in (tmp_path / "sound").glob("layer-*"):
        for offset in range(0, layer.stat().st_size, 47):
            folder = shutil.copytree(tmp_path / "sound", tmp_path / f"{layer.name}-{offset}")
            flip(folder / layer.name, offset)
            try:
                with kvql.connect(folder) as connection:
                    assert connection.execute("SELECT id FROM t").fetchall() == [(1,)]
            except kvql.Error as e:
                codes.add(e.sqlstate)
    assert codes == {"XX001"}


@pytest.mark.long
@pytest.mark.timeout(400)
def test_a_frozen_client_loses_its_locks(started):
    server = started()
    locking = "SELECT id FROM t FOR UPDATE"
    program = (
        f"import kvql, os, signal; con = kvql.connect('{server.url}', ca='{server.ca}'); "
        f"con.execute('{locking}').fetchall(); os.kill(os.getpid(), signal.SIGSTOP)"
    )
    with server.connect() as connection:
        connection.executescript("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)")
        with subprocess.Popen([sys.executable, "-c", program], env=server.environment) as client:
            try:
                assert os.WIFSTOPPED(os.waitpid(client.pid, os.WUNTRACED)[1])
                assert figures(connection)["locks"] > 0
                # it takes 40 s, and the statement may wait for 60
                assert connection.execute(locking).fetchall() == [(1,)]
            finally:
                client.kill()


@pytest.mark.guarantee("disk-errors")
@pytest.mark.long
def test_a_lost_store_is_only_replaced_on_request(tmp_path, started):
    server = started()
    server.stop()
    shutil.rmtree(server.data)
    for command in (("start", "--listen", "localhost:0"), ("users", "sync"), ("users", "list"), ("keys", "rotate")):
        refused = run(tmp_path, *command)
        assert (refused.returncode, server.data.exists()) == (exits.FOLDER, False), command
        assert "mount the disk" in refused.stderr
    assert run(tmp_path, "users", "sync", "--data", "elsewhere").returncode == 0
    assert "creating a new store" in started("--create").logs[-1].read_text()


def test_a_cluster_is_recognised_by_any_of_its_hosts(tmp_path):
    def at(engine):
        return Settings(certs=str(tmp_path), engine=engine)

    known_stores.remember(at("etcd://a:1,b:2/shop?user=ann"))
    assert known_stores.has_existed(at("etcd://c:3,b:2/shop/"))
    assert not any(map(known_stores.has_existed, map(at, ("etcd://a:1/other", "mongodb://a:1/shop", "memory"))))


@pytest.mark.long
def test_a_watch_does_not_resume_after_a_snapshot_of_the_disk_is_restored(tmp_path):
    def restore():
        shutil.rmtree(server.data)
        (tmp_path / "snapshot").rename(server.data)

    server = Server(tmp_path)
    check_watches_after_restore(server, lambda: shutil.copytree(server.data, tmp_path / "snapshot"), restore)
