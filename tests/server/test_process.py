"""The server as a process: the message and exit code of each failed start, SIGTERM, and secrets in the log."""

from __future__ import annotations

import json
import os
import socket
import stat
import subprocess
import sys
from pathlib import Path

import grpc
import pytest
from kvql_server.catalog import passwords
from kvql_server.system import exits, private_file

from kvql.v1 import kvql_pb2 as pb
from tests import needs, preloaded
from tests.server.support import BEGIN, Wire, act, get, put, refused
from tests.servers import BIN, PASSWORDS, USERS, WAIT_S, Server


@pytest.fixture(scope="module")
def stopped(tmp_path_factory: pytest.TempPathFactory) -> Server:
    """Create a folder with certificates and users, without starting a server."""
    made = Server(tmp_path_factory.mktemp("stopped"))
    made.prepare()
    return made


def start(server: Server, *arguments: str) -> tuple[int, str]:
    """Run a start that fails, and return its exit code and output."""
    command = [str(BIN / "kvql-server"), "start", "--data", str(server.data), "--listen", "localhost:0", *arguments]
    done = preloaded.run(command, cwd=server.folder, capture_output=True, text=True, timeout=WAIT_S, check=False)
    return done.returncode, done.stderr.splitlines()[-1]


def command(server: Server, *arguments: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
    return preloaded.run(
        [str(BIN / "kvql-server"), *arguments],
        cwd=server.folder,
        input=stdin,
        capture_output=True,
        text=True,
        timeout=WAIT_S,
        check=False,
    )


@pytest.mark.long
def test_a_port_in_use(stopped: Server) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        code, said = start(stopped, "--listen", f"127.0.0.1:{port}")
    assert code == exits.PORT_IN_USE
    assert f"port {port}" in said
    assert "--listen" in said


@pytest.mark.long
def test_port_0_is_free_on_every_address_of_the_host() -> None:
    """In a network of its own, nearly all ports are taken on 127.0.0.1, and none on ::1."""
    program = """
import asyncio, socket, grpc
from pathlib import Path
from kvql_server.frontends.grpc import listening

async def main():
    Path("/proc/sys/net/ipv4/ip_local_port_range").write_text("40000 40099")
    taken = [socket.create_server(("127.0.0.1", port)) for port in range(40_000, 40_090)]
    servers = [grpc.aio.server(options=[("grpc.so_reuseport", 0)]) for _ in range(5)]
    print(min(listening.bind(server, None, "localhost", 0) for server in servers))

asyncio.run(main())
"""
    ip, unshare = needs.program("ip", "apt install iproute2"), needs.program("unshare", "apt install util-linux")
    if subprocess.run([unshare, "--net", "true"], capture_output=True, check=False).returncode:
        needs.missing("only root can make a network namespace")
    command = [unshare, "--net", "sh", "-c", f'{ip} link set lo up && exec "$@"', "sh", sys.executable, "-c", program]
    assert int(subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout) >= 40_090


@pytest.mark.long
def test_two_servers_on_one_port(stopped: Server, tmp_path: Path) -> None:
    first = Server(tmp_path / "first", engine="memory").start()
    try:
        code, _ = start(stopped, "--listen", f"localhost:{first.port}")
        assert code == exits.PORT_IN_USE
    finally:
        assert first.stop() == 0


@pytest.mark.long
def test_a_folder_in_use(tmp_path: Path) -> None:
    first = Server(tmp_path / "first").start()
    try:
        code, said = start(first)
        assert code == exits.LOCKED
        assert str(first.data) in said
        assert "running" in command(first, "status").stdout
    finally:
        first.stop()


@pytest.mark.long
def test_certificates_that_cannot_be_used(stopped: Server, tmp_path: Path) -> None:
    def refused_with(what: str) -> None:
        code, said = start(stopped, "--certs", str(tmp_path))
        assert code == exits.CERTIFICATES
        assert what in said

    refused_with("is missing")
    for name in ("server.key", "server.pem"):
        (tmp_path / name).write_bytes((stopped.folder / "certs" / name).read_bytes())
    (tmp_path / "server.key").chmod(0o644)
    refused_with("chmod 600")
    (tmp_path / "server.key").chmod(0o600)
    (tmp_path / "server.pem").write_text("nonsense")
    refused_with("is not a certificate")
    other = tmp_path / "other"
    assert command(stopped, "certs", "--host=localhost", "--out", str(other)).returncode == 0
    (tmp_path / "server.pem").write_bytes((other / "server.pem").read_bytes())
    refused_with("does not match")
    (tmp_path / "server.key").write_text("nonsense")
    refused_with("not an unencrypted private key")


@pytest.mark.long
def test_made_certificates(stopped: Server) -> None:
    folder = stopped.folder / "certs"
    assert {p.name: stat.S_IMODE(p.stat().st_mode) for p in folder.glob("[!.]*")} == {
        "ca.pem": 0o644,
        "ca.key": 0o600,
        "server.pem": 0o644,
        "server.key": 0o600,
    }
    assert command(stopped, "certs", "--host=localhost").returncode == 1
    verify = [
        needs.program("openssl", "on Debian: apt-get install openssl"),
        "verify",
        "-purpose",
        "sslserver",
        "-verify_ip",
        "127.0.0.1",
        "-CAfile",
        "ca.pem",
        "server.pem",
    ]
    done = subprocess.run(verify, cwd=folder, capture_output=True, text=True, check=False)
    assert done.stdout.strip() == "server.pem: OK"


@pytest.mark.long
@pytest.mark.parametrize(
    ("users", "what"),
    [
        ("{", "valid JSON"), ("{}", "a list"), ('[{"username": "a"}]', "user 1"),
        ('[{"username": "a b", "password": "x"}]', "user 1"), ('[{"username": "a", "password": ""}]', "user 1"),
        ('[{"username": "a", "password": "x", "perms": ["ROOT"]}]', "ADMIN"),
        ('[{"username": "a", "password": "x"}, {"username": "a", "password": "x"}]', "duplicate username"),
    ],
)  # fmt: skip
def test_a_users_file_that_cannot_be_used(tmp_path: Path, stopped: Server, users: str, what: str) -> None:
    (tmp_path / "users.json").write_text(users)
    code, said = start(stopped, "--data", str(tmp_path))
    assert code == exits.USERS
    assert what in said
    assert (tmp_path / "users.json").read_text() == users


@pytest.mark.long
def test_known_passwords_are_for_loopback_only(tmp_path: Path, stopped: Server) -> None:
    seed = [{"username": "admin", "password": "password", "perms": ["ADMIN"]}]
    (tmp_path / "users.json").write_text(json.dumps(seed))
    code, said = start(stopped, "--data", str(tmp_path), "--listen", "0.0.0.0:0")
    assert code == exits.USERS
    assert "well-known password" in said
    (tmp_path / "users.json").write_text(json.dumps([{**seed[0], "password": passwords.hash_password("password")}]))
    assert start(stopped, "--data", str(tmp_path), "--listen", "0.0.0.0:0")[0] == exits.USERS


@pytest.mark.long
def test_plain_text_is_for_loopback_only(stopped: Server) -> None:
    assert start(stopped, "--plain-text", "--listen", "0.0.0.0:0")[0] == exits.USAGE


@pytest.mark.parametrize("name", ["KVQL_SERVER_NONSENSE", "KVQL_SERVER_SYNC", "KVQL_SERVER_SESSIONS_MAX"])
def test_wrong_settings(stopped: Server, monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    monkeypatch.setenv(name, "often")
    assert start(stopped)[0] == exits.USAGE


def with_plain_passwords(server: Server) -> Server:
    server.prepare()
    (server.data / "users.json").write_text(json.dumps(USERS))
    return server


@pytest.mark.long
def test_passwords_become_hashes_in_place(tmp_path: Path) -> None:
    server = with_plain_passwords(Server(tmp_path / "s", engine="memory")).start()
    try:
        users = json.loads((server.data / "users.json").read_text())
        assert [u["username"] for u in users] == ["admin", "user", "other"]
        assert all(u["password"].startswith("$argon2id$") for u in users)
        assert users[0]["perms"] == ["ADMIN"]
        assert stat.S_IMODE((server.data / "users.json").stat().st_mode) == 0o600
        assert sorted(os.listdir(server.data)) == ["users.json"]
    finally:
        server.stop()


@pytest.mark.long
def test_users_of_a_stopped_store(tmp_path: Path) -> None:
    server = Server(tmp_path / "s").start()
    before = {name: Wire(server, name) for name in ("user", "other")}
    assert server.stop() == 0
    data = ("--data", str(server.data))
    assert command(server, "users", "passwd", "user", *data, stdin="another-word-9\n").returncode == 0
    assert command(server, "users", "passwd", "nobody", *data, stdin="x\n").returncode == 1
    assert command(server, "users", "add", "ann", "--admin", *data, stdin="ann-word-8\n").returncode == 0
    assert command(server, "users", "add", "ann", *data, stdin="x\n").returncode == 1
    assert command(server, "users", "list", *data).stdout == "admin\tADMIN\nann\tADMIN\nother\t\nuser\t\n"
    assert "stopped" in command(server, "status", *data).stdout
    server.start()
    try:
        wire = Wire(server, log_in=False)
        assert (
            refused(lambda: wire.stub.Login(pb.LoginRequest(user="user", password=PASSWORDS["user"]))).sqlstate
            == "28P01"
        )
        wire.stub.Login(pb.LoginRequest(user="user", password="another-word-9"))
        for name, sqlstate in (("user", "28000"), ("other", "3F000")):  # only the password of user has changed
            wire.tokens = before[name].tokens
            assert wire.refusal(get("a", namespace="n")).sqlstate == sqlstate
        wire.stub.Refresh(pb.RefreshRequest(refresh_token=before["other"].tokens.refresh_token))
        renew = pb.RefreshRequest(refresh_token=before["user"].tokens.refresh_token)
        assert refused(lambda: wire.stub.Refresh(renew)).sqlstate == "28000"
        wire.close()
    finally:
        for old in before.values():
            old.close()
        server.stop()


@pytest.mark.long
def test_a_password_file_that_others_can_read(tmp_path: Path) -> None:
    server, secret = Server(tmp_path), tmp_path / "secret"
    secret.write_text("ann-word-8\n")
    arguments = ("users", "add", "ann", "--password-file", str(secret))
    for mode in (0o644, 0o640, 0o604):
        secret.chmod(mode)
        refused = command(server, *arguments)
        assert refused.returncode == 1 and f"run: chmod 600 {secret}" in refused.stderr
    assert not server.data.exists()
    secret.chmod(0o600)
    assert command(server, *arguments).stdout == "added user ann\n"


@pytest.mark.long
def test_a_folder_that_others_can_enter_is_closed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    server = Server(tmp_path)
    server.data.mkdir()
    server.data.chmod(0o755)
    assert command(server, "users", "add", "ann", stdin="ann-word-8\n").returncode == 0
    assert stat.S_IMODE(server.data.stat().st_mode) == 0o700

    def refuse(path: Path, mode: int) -> None:
        raise PermissionError(path)

    server.data.chmod(0o750)
    monkeypatch.setattr(Path, "chmod", refuse)
    assert not private_file.close_folder(server.data), "the start warns"


@pytest.mark.long
def test_users_add_names_missing_arguments(tmp_path: Path) -> None:
    server = Server(tmp_path)
    ordinary = command(server, "users", "add", "admin", stdin="admin-word-6\n")
    assert ordinary.returncode == 1 and "not have administrator privileges; add --admin" in ordinary.stderr
    silent = command(server, "users", "add", "ann")
    assert silent.returncode == 1 and "no password given" in silent.stderr and "--password-file" in silent.stderr
    assert not server.data.exists()
    assert command(server, "users", "add", "admin", "--admin", stdin="w\n").stdout == "added administrator admin\n"


@pytest.mark.long
def test_sigterm_ends_open_sessions_and_keeps_commits(tmp_path: Path) -> None:
    server = Server(tmp_path / "s").start()
    wire = Wire(server)
    session = wire.session()
    session.ask(put([("kept", 1)], id=1, lane=1))
    session.ask(act(BEGIN, id=2, lane=2))
    session.ask(put([("lost", 1)], id=3, lane=2))
    assert server.stop() == 0
    assert session.failure().sqlstate == "57P01"
    wire.close()
    server.start()
    wire = Wire(server)
    assert wire.rows(get("kept")) == [("kept", 1)]
    assert wire.refusal(get("lost")).sqlstate == "02000"
    wire.close()
    assert server.stop() == 0


@pytest.mark.long
def test_garbage_on_the_port(tmp_path: Path) -> None:
    server = Server(tmp_path / "s", engine="memory").start()
    try:
        for garbage in (b"GET / HTTP/1.1\r\n\r\n", os.urandom(2000), b"\x16\x03\x01" + b"\0" * 100):
            with socket.create_connection(("localhost", server.port)) as raw:
                raw.sendall(garbage)
        wire = Wire(server)
        wire.execute(put([("a", 1)]))
        for method in ("Execute", "Login", "Session"):
            call = wire.channel.unary_unary(f"/kvql.v1.Kvql/{method}")
            with pytest.raises(grpc.RpcError) as failure:
                call(b"\xff" * 50, metadata=wire.metadata(), timeout=WAIT_S)
            assert "/" not in (failure.value.details() or "").replace("/kvql", "")
        assert wire.rows(get("a")) == [("a", 1)]
        wire.close()
    finally:
        assert server.stop() == 0


@pytest.mark.long
def test_no_secret_is_logged(tmp_path: Path) -> None:
    server = with_plain_passwords(Server(tmp_path / "s", engine="memory", arguments=("--log-format", "json"))).start()
    wire = Wire(server)
    refused(lambda: wire.stub.Login(pb.LoginRequest(user="nobody", password="hunter-2")))
    wire.execute(put([("a", "secret-value")], "ns"))
    tokens = wire.tokens
    wire.close()
    server.stop()
    log = server.logs[-1].read_text()
    for secret in ("hunter-2", "secret-value", tokens.access_token, tokens.refresh_token, *PASSWORDS.values()):
        assert secret not in log
    events = [json.loads(line) for line in log.splitlines()]
    assert [e["message"] for e in events if e["logger"] == "kvql.audit"][-1] == "stop"
    assert any(e["message"] == "login" and e["result"] == "denied" for e in events)


def test_the_launcher() -> None:
    root = Path(__file__).parents[2]
    done = subprocess.run([sys.executable, "server", "--help"], cwd=root, capture_output=True, text=True, check=False)
    assert "certs" in done.stdout
