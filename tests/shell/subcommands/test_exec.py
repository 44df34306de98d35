"""``kvql TARGET exec`` gives a program its settings as environment variables."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest
from kvql_shell.arguments import parse
from kvql_shell.config import Target
from kvql_shell.exits import Misuse
from kvql_shell.subcommands.exec_environment import inherited, variables

import kvql as library
from kvql.values import Json
from tests.servers import PASSWORD, WAIT_S, Server, wait_until
from tests.shell.conftest import Kvql, environment

posix = pytest.mark.skipif(os.name != "posix", reason="uses sh and signals")
SHOW = [sys.executable, "-S", "-c", "import json, os; print(json.dumps(dict(os.environ)))"]
SERVICE = """trap 'echo stop $POOL >> log; exit 3' TERM; trap 'echo hup >> log' HUP
echo start $POOL >> log
while :; do sleep 0.1; done"""


def test_names_and_values() -> None:
    pairs = {"web/db/host": 'a "b"\n', "web/max-age.s": Decimal("1.50"), "web/on": False, "web/no": None}
    pairs["web/env"] = Json('{"a": [1]}')
    expected = {"DB_HOST": 'a "b"\n', "MAX_AGE_S": "1.50", "ON": "false", "NO": "null", "ENV": '{"a": [1]}'}
    assert variables(pairs.items(), "web/", "main") == variables(pairs.items(), "web", "main") == expected


@pytest.mark.parametrize(
    ("pairs", "problem"),
    [
        ({}, "has no keys that start with 'web'"),
        ({"web/a/b": 1, "web/A_b": 2}, "would both set A_B"),
        ({"web/path": "x"}, "would set PATH"),
        ({"web/ld/preload": "x"}, "would set LD_PRELOAD"),
        ({"web/node-options": "x"}, "would set NODE_OPTIONS"),
        ({"web/": 1}, "has no name"),
        ({"web/a": 1, "webhook/b": 1}, "also matches key 'webhook/b'"),
        ({"web/a": "x\0"}, "NUL"),
        ({"web/a": Json('{"collection": "list", "size": 2}')}, "is a collection"),
    ],
)
def test_refused_keys(pairs: dict[str, Any], problem: str) -> None:
    with pytest.raises(library.Error, match=problem):
        variables(pairs.items(), "web", "main")


def test_passwords_are_not_inherited() -> None:
    url = "kvql://ann:secret@db:7443/shop"
    given = {"KVQL_PASSWORD": "secret", "KVQL_URL": url, "PROD": url, "DATABASE": "postgres://a:b@c"}
    bare = "kvql://ann@db:7443/shop"
    assert inherited(given, Target(url)) == {"KVQL_URL": bare, "PROD": bare, "DATABASE": "postgres://a:b@c"}


def test_the_command_line() -> None:
    options = parse(["./s", "exec", "--prefix", "get", "--", "get", "--prefix", "--"])
    assert (options.target, options.prefix, options.operands) == ("./s", "get", ["get", "--prefix", "--"])
    assert parse(["exec", "--cache", "c", "--max-stale", "1h", "--", "env"]).max_stale == 3_600
    assert parse(["./s", "get", "exec"]).key_command == parse(["get", "exec"]).key_command == "get"
    for line, advice in [("./s exec env", "put -- before"), ("./s exec --max-stale 5 -- env", "requires --cache")]:
        with pytest.raises(Misuse, match=advice):
            parse(line.split())


@posix
def test_the_program_replaces_kvql(kvql: Kvql) -> None:
    kvql("./s", "-c", "PUT 'web/db/host' db1, 'web/pool' 5, 'api/token' x, 'list/a' 1; PUSH 'list/b' 1")
    done = kvql("./s", "exec", "--prefix", "web/", "--", *SHOW, env={"POOL": "1", "KVQL_PASSWORD": "secret"})
    found = json.loads(done.stdout)
    assert (found["DB_HOST"], found["POOL"]) == ("db1", "5")
    assert not {"TOKEN", "API_TOKEN", "KVQL_PASSWORD"} & found.keys()
    assert kvql("./s", "exec", "--prefix", "web/", "--", "sh", "-c", "kill -PIPE $$").returncode == -signal.SIGPIPE
    assert kvql("./s", "exec", "--prefix", "web/", "--", "./missing").returncode == 127
    refused = kvql("./s", "exec", "--prefix", "list/", "--", *SHOW)
    assert (refused.returncode, refused.stdout) == (3, "") and "is a collection" in refused.stderr


@contextmanager
def supervised(folder: Path, *arguments: str, **variables: str) -> Iterator[subprocess.Popen[bytes]]:
    command = [sys.executable, "-m", "kvql_shell.main", *arguments]
    with (folder / "errors").open("wb") as errors:
        options: dict[str, Any] = {"stdin": subprocess.DEVNULL, "stderr": errors, "start_new_session": True}
        # If the tests run under nohup, the program would inherit an ignored SIGHUP, which sh can't trap.
        options["preexec_fn"] = lambda: signal.signal(signal.SIGHUP, signal.SIG_DFL)
        process = subprocess.Popen(command, cwd=folder, env=environment(folder, **variables), **options)
    try:
        yield process
    finally:
        if process.poll() is None:
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def wait_for_log(folder: Path, *lines: str) -> None:
    wait_until(lambda: (folder / "log").exists() and (folder / "log").read_text().splitlines() == list(lines))


@posix
@pytest.mark.long
def test_restarts_and_outages(kvql: Kvql, tmp_path: Path) -> None:
    server = Server(tmp_path, keeps_port=True).start()
    login = {"KVQL_URL": f"{server.url}/shop", "KVQL_CA": str(server.ca), "KVQL_PASSWORD": PASSWORD}
    cached = ["exec", "--prefix", "web/", "--cache", "web.cache"]
    try:
        with server.connect("shop") as admin:
            admin.execute("PUT 'web/pool' 1, 'api/token' unrelated")
            with supervised(tmp_path, *cached, "--restart", "--", "sh", "-c", SERVICE, **login) as process:
                wait_for_log(tmp_path, "start 1")
                admin.execute("UPSERT 'api/other' 1")
                admin.execute("UPSERT 'web/pool' 2, 'web/path' x")
                wait_until(lambda: "would set PATH" in (tmp_path / "errors").read_text())
                admin.execute("DELETE 'web/path'")
                wait_for_log(tmp_path, "start 1", "stop 1", "start 2")
                server.kill()
                wait_until(lambda: "stale data" in (tmp_path / "errors").read_text())
                process.send_signal(signal.SIGHUP)
                wait_for_log(tmp_path, "start 1", "stop 1", "start 2", "hup")
                process.terminate()
                assert process.wait(WAIT_S) == 3
    finally:
        server.stop()
    assert b"unrelated" not in (tmp_path / "web.cache").read_bytes()
    done = kvql(*cached, "--", "sh", "-c", "echo $POOL", env=login)
    assert done.stdout == "2\n" and "stale data" in done.stderr
    os.utime(tmp_path / "web.cache", (0, 0))
    assert kvql(*cached, "--max-stale", "1d", "--", "true", env=login).returncode == 2


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
@pytest.mark.long
def test_a_restart_also_stops_the_children_of_a_script(tmp_path: Path) -> None:
    (tmp_path / "service").write_text(SERVICE)
    with library.open(tmp_path / "s") as settings:
        settings["pool"] = 1
        with supervised(tmp_path, "./s", "exec", "--restart", "--", "sh", "-c", "sh service; echo done"):
            wait_for_log(tmp_path, "start 1")
            settings["pool"] = 2
            wait_for_log(tmp_path, "start 1", "stop 1", "start 2")


@posix
@pytest.mark.parametrize("options", [[], ["--prefix", "my_web/"]])
def test_the_sql_compiler_is_not_imported(tmp_path: Path, options: list[str]) -> None:
    """Loading it would make the program start about a fifth later."""
    with library.connect(tmp_path / "store", autocommit=True) as connection:
        connection.executescript("CREATE NAMESPACE main WITH (keys = 'text'); PUT 'my_web/a' 1, 'myxweb/b' 2")
    command = [sys.executable, "-X", "importtime", "-m", "kvql_shell.main", str(tmp_path / "store"), "exec", *options]
    done = subprocess.run([*command, "--", "true"], capture_output=True, text=True, check=True, timeout=WAIT_S)
    assert "kvql_server.sql.expressions" not in done.stderr


@posix
@pytest.mark.long
@pytest.mark.parametrize("columns", ["", "(key text PRIMARY KEY, value text)"])
def test_only_the_prefix_is_read(server: Server, tmp_path: Path, columns: str) -> None:
    login = {"KVQL_URL": f"{server.url}/vault", "KVQL_CA": str(server.ca), "KVQL_PASSWORD": PASSWORD}
    command = ["exec", "--prefix", "mail/", "--restart", "--cache", "mail.cache", "--", "sh", "-c", SERVICE]
    with server.connect("vault") as admin:
        admin.execute(f"CREATE {'TABLE' if columns else 'NAMESPACE'} vault {columns} WITH (secret = TRUE)")
        admin.execute("INSERT INTO vault (key, value) VALUES ('mail/pool', 'a'), ('web/token', 'b')")
        with supervised(tmp_path, *command, **login):
            wait_for_log(tmp_path, "start a")
            admin.execute("INSERT INTO vault (key, value) VALUES ('web/other', 'c')")
            admin.execute("UPDATE vault SET value = 'd' WHERE key = 'mail/pool'")
            wait_for_log(tmp_path, "start a", "stop a", "start d")
    reads = "".join([line for line in server.logs[-1].read_text().splitlines() if "read_secret" in line])
    assert "mail/pool" in reads and "web/" not in reads
