"""Run the console examples of the pages about operations, and check that they list every exit code."""

from __future__ import annotations

import re
import subprocess
import time
from pathlib import Path

import pytest
from kvql_server.engines.base import Put
from kvql_server.system import exits
from kvql_server.system.clock import ManualClock

import kvql
from tests.checkout import ROOT
from tests.docs import operations
from tests.folders import as_server
from tests.hash_tables import commit, ends, log_of
from tests.servers import BIN
from tools.processes import free_ports

PAGE = operations.TEXT


def test_every_exit_code_is_on_the_page() -> None:
    section = PAGE.split("## Exit codes of `kvql-server`\n")[1].split("\n#")[0]
    listed = {int(code) for code in re.findall(r"^\| (\d+) \|", section, re.MULTILINE)}
    assert listed == {0, *(value for value in vars(exits).values() if isinstance(value, int))}


# ── examples ──────────────────────────────────────────────────────────────────────────────────────────────────────


def prepared(folder: Path) -> None:
    engine = as_server(folder)
    for n in range(1000):
        commit(engine, Put("shop", f"box{n:04}", n), sync=False)
    engine.checkpoint()
    for n in range(5):
        commit(engine, Put("shop", "hot", n))
    engine.close_now()


def change(folder: Path, how: str) -> None:
    """Prepare the store between two examples."""
    if how == "orders":
        with kvql.connect(folder, autocommit=True) as connection:
            connection.execute("CREATE TABLE orders (id int PRIMARY KEY)")
            connection.execute("INSERT INTO orders VALUES (1), (2)")
        return
    if how == "flip":
        log = log_of(folder)
        data = bytearray(log.read_bytes())
        data[ends(bytes(data))[1] + 60] ^= 1
        log.write_bytes(data)
        return
    ahead_us = 3650 * 86_400_000_000 if how == "ahead" else 0
    engine = as_server(folder, clock=ManualClock(time.time_ns() // 1000 + ahead_us))
    for n in range(5):
        commit(engine, Put("shop", "hot", n))
    engine.close_now()


@pytest.mark.long
@pytest.mark.parametrize("name", ["security", "backup", "troubleshooting"])
def test_the_examples(name: str, tmp_path: Path) -> None:
    """Run the examples in the order of the page, in one folder. ``…`` stands for text that differs between runs."""
    page = (ROOT / f"docs/guides/{name}.md").read_text(encoding="utf-8")
    blocks = re.findall(r"^```console(?: after=(\w+))?\n(.*?)^```", page, re.MULTILINE | re.DOTALL)
    assert len(blocks) >= 4
    prepared(tmp_path / "data")
    for how, text in blocks:
        if how:
            change(tmp_path / "data", how)
        for command, expected in re.findall(r"^\$ (.*)\n((?:(?!\$ ).*\n)*)", text, re.MULTILINE):
            done = subprocess.run(
                command,
                shell=True,
                cwd=tmp_path,
                text=True,
                check=False,
                timeout=60,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                env={"PATH": f"{BIN}:/usr/bin:/bin"},
            )
            pattern = ".*?".join(re.escape(part) for part in expected.split("…"))
            assert re.fullmatch(pattern, done.stdout, re.DOTALL), f"{command}\n{done.stdout}"


def served(folder: Path, port: int) -> subprocess.Popen[str]:
    """Start a server as docs/guides/server.md does, and wait until it prints the command that connects."""
    command = ["kvql-server", "start", "--listen", f"localhost:{port}"]  # another process may use the default port
    server = subprocess.Popen(
        command, cwd=folder, env=environment(folder), text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    )
    assert server.stdout is not None
    said = ""
    while f"@localhost:{port}/" not in said:
        line = server.stdout.readline()
        assert line, said
        said += line
    return server


def environment(folder: Path) -> dict[str, str]:
    return {"PATH": f"{BIN}:/usr/bin:/bin", "HOME": str(folder)}


@pytest.mark.long
def test_a_backup_is_restored_as_printed(tmp_path: Path) -> None:
    """Afterwards the administrator of the first start can log in, with the password that nobody has ever read."""
    (commands,) = re.findall(r"^To restore a backup.*?```sh\n(.*?)^```", PAGE, re.MULTILINE | re.DOTALL)
    (backup,) = re.findall(r"/backups/\S+", commands)
    port = free_ports(1)[0]

    def run(command: str) -> str:
        done = subprocess.run(
            command, shell=True, cwd=tmp_path, env=environment(tmp_path), text=True, check=False, timeout=60,
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
        )  # fmt: skip
        assert done.returncode == 0, f"{command}\n{done.stdout}"
        return done.stdout

    connect = f"kvql kvql://admin@localhost:{port}/main --ca certs/ca.pem --password-file data/admin-password -c"
    server = served(tmp_path, port)
    try:
        run(f"{connect} 'PUT apples 5'")
        run(f"kvql-server backup data {tmp_path / 'monday'}")
        run(f"{connect} 'DELETE apples'")
        server.terminate()
        server.wait()
        *steps, start = commands.replace(backup, str(tmp_path / "monday")).splitlines()
        assert start == "kvql-server start"
        for step in steps:
            run(step)
        server = served(tmp_path, port)
        assert "apples" in run(f"{connect} 'GET apples'")
        assert "admin" in run("kvql-server users list")
    finally:
        server.terminate()
        server.wait()
