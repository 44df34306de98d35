"""When an operator makes an ordinary mistake, the message explains it, and its advice works as printed."""

import errno
import os
import re
import shlex
import signal
import socket
import subprocess
from pathlib import Path

import pytest
from kvql_server.catalog import users
from kvql_server.frontends.shared.listener import listen
from kvql_server.system import certs, config, exits

import kvql
from tests.server.tools.continuous_backup.rig import run
from tests.servers import BIN, Server


@pytest.fixture(autouse=True)
def working_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(signal, "signal", lambda number, handler: None)


@pytest.fixture
def revision():
    """Create the store ``shop``, and return the revision at which it had 5 apples instead of 6."""
    with kvql.connect("./shop", autocommit=True) as connection:
        connection.execute("PUT apples 5")
        first = connection.last_revision
        connection.execute("UPDATE apples 6")
    return first


def output(*arguments, code=0):
    done = run(*arguments)
    assert done.exit_code == code, done.output
    return done.output


def follow(advice):
    output(*shlex.split(advice.rpartition(": kvql-server ")[2]))


def apples(folder):
    with kvql.connect(Path(folder), read_only=True) as connection:
        return connection.execute("SELECT value FROM main").fetchone()[0]


@pytest.mark.parametrize(("source", "code"), [("last monday", exits.USAGE), ("file://{}/last%20monday", exits.FOLDER)])
def test_restore_explains_how_to_use_a_backup_folder(revision, tmp_path, source, code):
    source = source.format(tmp_path)
    assert 'backup written to "last monday" and verified' in output("backup", "shop", "last monday")
    advice = output("restore", source, "new", code=code)
    assert 'last monday" is already a complete store\nHINT: start the server with --data' in advice
    follow(advice)
    follow(output("restore", source, "old", "--as-of", revision, code=code))
    assert (apples("new"), apples("old")) == (6, 5)


def test_restore_gives_the_url_for_the_path_of_a_continuous_backup(revision, tmp_path):
    assert 'there is no backup in "far"' in output("restore", "far", "new", code=exits.USAGE)
    output("backup", "shop", f"file://{tmp_path}/far")
    url = output("restore", "far", "new", code=exits.USAGE).split()[-1]
    output("restore", url, "new")
    assert apples("new") == 6


@pytest.mark.parametrize("too_early", ["2020-01-01", "0"])
@pytest.mark.parametrize("command", ["restore", "backup"])
def test_too_early_a_moment_gives_the_earliest_one(revision, tmp_path, command, too_early):
    url = f"file://{tmp_path}/far"
    output("backup", "shop", url)
    source = url if command == "restore" else "shop"
    advice = output(command, source, "new", "--as-of", too_early, code=exits.FAILED)
    time, earliest = re.search(r"(?:earliest restore point is|history begins at) (.*) \((.*)\)", advice).groups()
    assert f"({earliest}," in output(command, source, "by-time", "--as-of", time)
    assert f"({earliest}," in output(command, source, "by-revision", "--as-of", earliest)


def test_verify_gives_the_next_step_only_for_a_damaged_store(revision):
    assert "HINT" not in output("verify", "shop")
    Path("shop/MANIFEST").unlink()
    assert "HINT: restore a backup, or add --repair" in output("verify", "shop", code=exits.DAMAGED)


def test_verify_describes_a_damaged_manifest_without_telling_you_to_run_verify(revision):
    manifest = Path("shop/MANIFEST")
    manifest.write_bytes(manifest.read_bytes()[:-3])
    expected = "DAMAGE MANIFEST: the file is damaged: its checksum does not match; the server will not start\n"
    assert expected in output("verify", "shop", code=exits.DAMAGED)


def test_the_example_for_users_json_is_valid():
    path = Path("users.json")
    path.write_text('{"users": []}')
    with pytest.raises(users.UsersFileError) as caught:
        users.read(path)
    path.write_text(str(caught.value).rpartition("such as ")[2])
    assert [user.name for user in users.read(path)] == ["ann"]


def test_a_port_that_is_in_use_is_reported_without_pythons_details():
    with socket.create_server(("127.0.0.1", 0)) as taken, pytest.raises(OSError) as caught:
        listen("127.0.0.1", taken.getsockname()[1])
    assert caught.value.strerror == os.strerror(errno.EADDRINUSE)


@pytest.mark.parametrize(
    ("text", "environment", "ending"),
    [
        ('histroy = "1d"', {}, 'unknown setting "histroy"; did you mean "history"?'),
        ("plain-text = true", {}, 'did you mean "plain_text"?'),
        ("zzz = 1", {}, 'unknown setting "zzz"'),
        ("history = 7", {}, "setting history must be a string, not 7"),
        ('max_bytes = "lots"', {}, "max_bytes: 'lots' is not a valid size; use a value such as 1000000 or 256MB"),
        ('spill_bytes = "0MB"', {}, "setting spill_bytes must be greater than 0"),
        ("", {"KVQL_SERVER_SESSIONS_MAX": "1kB"}, "invalid value for sessions_max: '1kB'"),
        ("memory_bytes = 1000000", {}, "can only be set with the environment variable KVQL_MEMORY_BYTES"),
        ("", {"KVQL_SERVER_MEMORY_BYTES": "1GB"}, "can only be set with the environment variable KVQL_MEMORY_BYTES"),
        ("", {"KVQL_SERVER_HISTROY": "1d"}, "did you mean KVQL_SERVER_HISTORY?"),
        ("", {"KVQL_SERVER_ZZZ": "1"}, "does not match any setting"),
    ],
)
def test_a_wrong_setting_is_explained(text, environment, ending):
    Path("server.toml").write_text(text)
    with pytest.raises(config.SettingsError) as caught:
        config.load({}, environment, "server.toml")
    assert str(caught.value).endswith(ending)


@pytest.mark.parametrize(
    "name", ["data", "certs", "history", "backup_to", "backup_key_file", "backup_keep", "backup_interval"]
)
def test_an_empty_path_or_safety_setting_is_refused(name):
    variable = f"KVQL_SERVER_{name.upper()}"
    with pytest.raises(config.SettingsError, match=f"{variable} is empty"):
        config.load({}, {variable: ""})
    with pytest.raises(config.SettingsError, match=f"--{name.replace('_', '-')} is empty"):
        config.load({name: ""}, {variable: "1d"})
    assert getattr(config.load({name: "1d"}, {variable: ""}), name) == "1d"


def test_an_empty_variable_can_turn_off_a_port():
    Path("server.toml").write_text('http = "localhost:8080"\nbackup_to = ""')
    assert config.load({}, {"KVQL_SERVER_HTTP": ""}, "server.toml").http == ""


@pytest.mark.parametrize("name", ["max_bytes", "query_bytes_max"])
@pytest.mark.parametrize(("text", "size"), [("2GB", 2 << 30), ("10 kB", 10_240), ("4_000_000", 4_000_000)])
def test_a_size_can_have_a_unit_as_in_embedded_mode(name, text, size):
    Path("server.toml").write_text(f'{name} = "{text}"')
    assert getattr(config.load({}, {}, "server.toml"), name) == size
    assert getattr(config.load({}, {f"KVQL_SERVER_{name.upper()}": text}), name) == size


def test_the_advice_about_certificates():
    output("certs", "--out", "one")
    assert "already contains certificates\nHINT: use --renew" in output("certs", "--out", "one", code=exits.FAILED)
    output("certs", "--out", "other")
    Path("other/server.key").replace("one/server.key")
    with pytest.raises(certs.CertificateError, match="does not match") as caught:
        certs.load(Path("one"))
    follow(str(caught.value))
    certs.load(Path("one"))


@pytest.mark.parametrize("lost", ["server.key", "server.pem"])
def test_the_advice_about_a_missing_file_keeps_the_ca(lost):
    folder = Path("my certs")
    output("certs", "--out", folder)
    authority = (folder / "ca.pem").read_bytes()
    (folder / lost).unlink()
    with pytest.raises(certs.CertificateError, match=f"{lost} is missing") as caught:
        certs.load(folder)
    follow(str(caught.value))
    certs.load(folder)
    assert (folder / "ca.pem").read_bytes() == authority


@pytest.mark.long
def test_the_log_says_when_the_server_is_ready_and_health_explains_tls_errors(tmp_path):
    output("certs", "--out", "other")
    server = Server(tmp_path).start()
    try:
        address = f"localhost:{server.port}"
        assert f"KVQL {kvql.__version__} is ready to accept connections on {address}" in server.logs[0].read_text()
        command = ("health", "--listen", address, "--timeout", 60)
        for options, advice in (
            ("--certs=none", 'certificate: "none/ca.pem" does not exist\nHINT: pass --certs FOLDER'),
            ("--certs=other", 'not signed by the CA in "other/ca.pem"\nHINT: pass --certs FOLDER'),
            ("--plain-text", "HINT: if the server uses TLS, remove --plain-text"),
        ):
            assert advice in output(*command, options, code=exits.FAILED)
        # gRPC writes its own log directly to the file descriptor, so this needs a separate process
        environment = {name: value for name, value in os.environ.items() if name != "GRPC_VERBOSITY"}
        arguments = [BIN / "kvql-server", *map(str, command), "--certs=none"]
        done = subprocess.run(arguments, env=environment, capture_output=True, text=True, check=False)
        assert done.stderr.startswith("kvql-server: could not verify the server's certificate")
    finally:
        server.stop()


def test_health_explains_that_no_server_is_running():
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))  # reserve the port without listening on it
        advice = output("health", "--listen", f"127.0.0.1:{unused.getsockname()[1]}", code=exits.FAILED)
    assert "connection refused\nHINT: check that the server is running" in advice


def test_an_empty_variable_only_stops_the_commands_that_use_it(revision, monkeypatch):
    for name in ("BACKUP_TO", "BACKUP_KEY_FILE", "HISTORY", "MAX_BYTES"):
        monkeypatch.setenv(f"KVQL_SERVER_{name}", "")
    output("users", "list", "--data", "shop")
    output("status", "--data", "shop")
    monkeypatch.setenv("KVQL_SERVER_DATA", "")
    output("status", "shop")
    for command in (["status"], ["users", "list"]):
        assert "KVQL_SERVER_DATA is empty" in output(*command, code=exits.USAGE)
