"""``kvql-server users`` and ``keys`` work while the server runs, and while it is stopped, by the same rules."""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from kvql_server.system import exits

import kvql
from kvql.v1 import kvql_pb2 as pb
from tests import preloaded
from tests.server.support import Wire, command, refused
from tests.servers import BIN, PASSWORD, PASSWORDS, WAIT_S, Server

Run = Callable[..., "subprocess.CompletedProcess[str]"]


@pytest.fixture(params=["running", "stopped"])
def run(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Run]:
    """Return a function that runs ``kvql-server`` in the folder of a running or stopped server."""
    server = Server(tmp_path).start()
    if request.param == "stopped":
        server.stop()
    yield lambda *arguments, **options: kvql_server(server, *arguments, **options)
    if request.param == "running":
        server.stop()


def kvql_server(
    server: Server, *arguments: str, stdin: str = "", login: str = PASSWORD
) -> subprocess.CompletedProcess[str]:
    return preloaded.run(
        [str(BIN / "kvql-server"), *arguments],
        cwd=server.folder,
        input=stdin,
        capture_output=True,
        text=True,
        timeout=WAIT_S,
        env=os.environ | {"KVQL_LOGIN_PASSWORD": login},
    )


@pytest.mark.long
def test_users_are_managed(run: Run) -> None:
    for arguments, stdin, said in (
        (("add", "ann@example.com"), "ann-1\n", "added user ann@example.com"),
        (("add", "boss", "--admin"), "boss-1\n", "added administrator boss"),
        (("passwd", "ann@example.com"), "ann-2\n", "changed the password for ann@example.com"),
        (("drop", "ann@example.com"), "", "dropped user ann@example.com"),
        (("list",), "", "admin\tADMIN\nboss\tADMIN\nother\t\nuser\t"),
    ):
        done = run("users", *arguments, stdin=stdin)
        assert (done.stdout, done.stderr, done.returncode) == (f"{said}\n", "", 0)
    done = run("keys", "rotate")
    assert (done.stderr, done.returncode) == ("", 0)


@pytest.mark.long
def test_refusals(run: Run) -> None:
    for arguments, stdin, said in (
        (("add", "user"), "x\n", "user user already exists"),
        (("passwd", "nobody"), "x\n", "user nobody does not exist"),
        (("drop", "admin"), "", "the last administrator cannot lose the ADMIN privilege"),
        (("add", "a b"), "x\n", "cannot contain whitespace"),
    ):
        done = run("users", *arguments, stdin=stdin)
        assert (done.stdout, done.returncode) == ("", exits.FAILED)
        assert said in done.stderr


@pytest.mark.long
def test_sync_creates_users_and_sets_permissions_but_no_passwords(run: Run, tmp_path: Path) -> None:
    file = tmp_path / "data" / "users.json"
    assert run("users", "passwd", "user", stdin="new-word\n").returncode == 0
    assert run("users", "drop", "other").returncode == 0
    listed = json.loads(file.read_text())
    listed[1]["perms"] = ["ADMIN"]
    listed.append({"username": "ann", "password": "ann-1", "perms": []})
    file.write_text(json.dumps(listed))
    for _ in range(2):
        done = run("users", "sync")
        assert "cannot recreate dropped user other" in done.stderr
        assert done.returncode == 0
    assert run("users", "list").stdout == "admin\tADMIN\nann\t\nuser\tADMIN\n"
    assert "ann-1" not in file.read_text()
    listed[0]["perms"] = []
    file.write_text(json.dumps(listed))
    assert run("users", "sync").returncode == 0
    assert run("users", "list", "--login", "user", login="new-word").stdout == "admin\t\nann\t\nuser\tADMIN\n"


@pytest.mark.long
def test_sync_keeps_other_grants_and_reports_an_administrator_role(tmp_path: Path) -> None:
    server = Server(tmp_path).start()
    try:
        with server.connect("main") as con:
            con.executescript('PUT a 1; GRANT ADMIN ON NAMESPACE main TO "user"')
            con.executescript("CREATE ROLE chiefs; GRANT ADMIN ON NAMESPACE * TO chiefs; GRANT chiefs TO other")
        done = kvql_server(server, "users", "sync")
    finally:
        server.stop()
    assert (done.returncode, done.stderr.count("still an administrator")) == (0, 1), done.stderr
    assert "other is still an administrator through a role" in done.stderr


@pytest.mark.long
def test_a_running_server_needs_the_login_of_an_administrator(tmp_path: Path) -> None:
    server = Server(tmp_path).start()
    try:
        wrong = kvql_server(server, "users", "drop", "other", login="wrong")
        assert (wrong.returncode, "wrong user or password" in wrong.stderr) == (exits.FAILED, True)
        user = kvql_server(server, "users", "drop", "other", "--login", "user", login=PASSWORDS["user"])
        assert (user.returncode, "permission denied to drop user" in user.stderr) == (exits.FAILED, True)
        wire = Wire(server, "other")
        (tmp_path / "word").write_text(f"{PASSWORD}\n")
        (tmp_path / "word").chmod(0o600)
        done = kvql_server(server, "users", "drop", "other", "--login-password-file", "word", login="wrong")
        assert (done.returncode, done.stderr) == (0, "")
        assert wire.refusal(command("SELECT 1")).sqlstate == "28000"
        wire.close()
    finally:
        server.stop()


@pytest.mark.long
def test_the_password_of_the_first_start_logs_in(tmp_path: Path) -> None:
    """A server without users.json writes the administrator's password into the data folder."""
    server = Server(tmp_path)
    server.prepare()
    (server.data / "users.json").unlink()
    server.start()
    try:
        environment = {"PATH": "/usr/bin:/bin", "KVQL_PASSWORD": "ann-1"}
        done = subprocess.run(
            [str(BIN / "kvql-server"), "users", "add", "ann"],
            cwd=tmp_path,
            env=environment,
            capture_output=True,
            text=True,
        )
        assert (done.stdout, done.stderr) == ("added user ann\n", "")
        wire = Wire(server, log_in=False)
        assert wire.stub.Login(pb.LoginRequest(user="ann", password="ann-1")).access_token
        wire.close()
    finally:
        server.stop()


@pytest.mark.long
def test_a_certificate_without_the_name_localhost(tmp_path: Path) -> None:
    """The command runs beside the server, and checks the name that the server's certificate has."""
    server = Server(tmp_path)
    server.prepare()
    made = [str(BIN / "kvql-server"), "certs", "--host", "db.example", "--force"]
    preloaded.run(made, cwd=tmp_path, check=True, capture_output=True)
    server.start()
    try:
        assert kvql_server(server, "users", "list").stderr == ""
    finally:
        server.stop()


@pytest.mark.long
@pytest.mark.parametrize(
    "arguments", [("--listen", "unix:k.sock"), ("--listen", "127.0.0.1:0", "--plain-text")], ids=str
)
def test_connections_without_encryption(tmp_path: Path, arguments: tuple[str, ...]) -> None:
    server = Server(tmp_path, arguments=arguments)
    server.start()
    try:
        done = kvql_server(server, "users", "list", *arguments[2:])
        assert (done.stdout, done.stderr) == ("admin\tADMIN\nother\t\nuser\t\n", "")
    finally:
        server.stop()


@pytest.mark.long
def test_a_store_that_another_program_uses(tmp_path: Path) -> None:
    with kvql.connect(str(tmp_path / "data")) as connection:
        connection.execute("PUT a 1")
        done = kvql_server(Server(tmp_path), "users", "list")
    assert (done.returncode, done.stdout) == (exits.LOCKED, "")
    assert "is in use by process" in done.stderr


@pytest.mark.long
def test_every_user_of_the_file_exists_after_the_first_start(tmp_path: Path) -> None:
    server = Server(tmp_path).start()
    try:
        wire = Wire(server)
        rows = wire.rows(command("SHOW USERS", ""))
        assert rows == [("admin", True, ""), ("other", False, ""), ("user", False, "")]
        for user, password in PASSWORDS.items():
            assert wire.stub.Login(pb.LoginRequest(user=user, password=password)).access_token
        wrong = pb.LoginRequest(user="user", password="x")
        assert refused(lambda: wire.stub.Login(wrong)).sqlstate == "28P01"
        wire.close()
    finally:
        server.stop()


@pytest.mark.long
def test_a_command_in_the_wrong_folder_reports_the_store_that_it_creates(tmp_path: Path) -> None:
    server = Server(tmp_path)
    add = [str(BIN / "kvql-server"), "users", "add", "ann"]
    done = subprocess.run(add, cwd=tmp_path, input="ann-1\n", capture_output=True, text=True, timeout=WAIT_S)
    assert done.stdout == "added user ann\n"
    assert f"creating a new store in {server.data}; to use an existing one, pass --data" in done.stderr
