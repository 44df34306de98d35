"""Folders, the shell, the tools and the console on a Python for Windows, under Wine."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner
from kvql_server.main import main

import kvql
from tests.repetitions import enough
from tests.server.frontends.http.client import Http
from tests.windows import programs
from tests.windows.wine import run, started

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("windows")]

SHELL = "kvql_shell.main"
TOOLS = "kvql_server.main"
PROGRAMS = "tests.windows.programs"


@pytest.fixture(scope="module", autouse=True)
def _wine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Keep one process, because Wine would otherwise start and end its services for each command."""
    with started(tmp_path_factory.mktemp("wine"), "-c", "print('ready', flush=True); input()") as process:
        assert "ready\n" in process.stdout
        yield


@pytest.mark.parametrize("name", ["files", "locks", "virus_scanner", "interrupted_removal", "tasks"])
def test_program(name: str, tmp_path: Path) -> None:
    assert run(tmp_path, PROGRAMS, name) == ""


def test_a_sample_of_the_golden_scripts(tmp_path: Path) -> None:
    output = run(tmp_path, "tests.windows.golden", enough("24", soak="8"))
    assert re.search(r"^(\d\d+) of \1 scripts passed on win32$", output, re.M)


@pytest.mark.guarantee("shared-folders")
def test_killed_writers_lose_nothing_and_linux_opens_the_store(tmp_path: Path) -> None:
    confirmed = set(run(tmp_path, PROGRAMS, "killed_writers").split())
    assert len(confirmed) >= 96
    store = tmp_path / programs.STORE
    assert CliRunner().invoke(main, ["verify", str(store)]).exit_code == 0
    recovered = run(tmp_path, SHELL, programs.STORE, "-c", "UPSERT c 1; SELECT id FROM log").split()[1:]
    with kvql.connect(store) as con:
        stored = {key for (key,) in con.execute("SELECT id FROM log WHERE t = ?", [programs.TEXT])}
        assert confirmed <= stored == set(recovered)
        assert con.get("n") == len(stored)
    assert not [path for path in store.iterdir() if b"erase-me" in path.read_bytes()]


@pytest.mark.parametrize("target", [":memory:", r".\shop"])
def test_the_shell(target: str, tmp_path: Path) -> None:
    (tmp_path / "rows.csv").write_text("n,rest\n" + "".join(f"{n},{n % 2}\n" for n in range(20_000)))
    script = """
        IMPORT FROM 'rows.csv';
        EXPLAIN ANALYZE SELECT sum(n) GROUP BY rest;
        CREATE TEMP TABLE t (name text, total int);
        INSERT INTO t SELECT 'Größe', sum(rest) FROM main;
        EXPORT (SELECT * FROM t) TO 'a.parquet';
        SELECT * FROM 'a.parquet' WHERE name ~ '^G';
    """
    output = run(tmp_path, SHELL, target, typed=script)
    assert "columns" in output and "\nGröße\t10000\n" in output, output


def test_the_tools_beside_a_program(tmp_path: Path) -> None:
    with kvql.connect(tmp_path / "shop", autocommit=True) as con:
        con.execute("PUT a 1")
        con.execute("VACUUM")
    url = f"file:///Z:{tmp_path}/far"
    (tmp_path / "copy").mkdir()
    with started(tmp_path, "-m", PROGRAMS, "holder") as holder:
        process = int(holder.stdout.readline())
        assert json.loads(run(tmp_path, TOOLS, "status", "--format=json", "shop"))["process"] == process
        assert "no problems found" in run(tmp_path, TOOLS, "verify", "shop")
        assert "verified" in run(tmp_path, TOOLS, "backup", "shop", "copy")
        assert url in run(tmp_path, TOOLS, "backup", "shop", url)
    run(tmp_path, TOOLS, "restore", url, "restored")
    for name in ("copy", "restored"):
        with kvql.open(tmp_path / name) as store:
            assert dict(store) == {"a": 1, "b": 2}


def test_the_console(tmp_path: Path) -> None:
    kvql.connect(tmp_path / "shop").close()
    with started(tmp_path, "-m", SHELL, "ui", "--no-browser", "shop") as ui:
        link = next(line for line in ui.stdout if "#token=" in line)
        ((port, token),) = re.findall(r":(\d+)/#token=(\S+)", link)
        login = Http(int(port), f"Bearer {token}").send("POST", "/v1/login").json
        client = Http(int(port), f"Bearer {login['access_token']}")
        assert b"<html" in client.send("GET", "/").body
        upload = client.send("POST", "/v1/import", "id,n\nx,7\n", namespace="main", clauses="KEY id")
        assert upload.status == 200, upload.body
        assert client.query("SELECT key, n FROM main").rows == [["x", 7]]


def test_services_are_refused(tmp_path: Path) -> None:
    assert "the server requires Linux or macOS" in run(tmp_path, TOOLS, "start", exit_code=1)
    assert "--follow is not supported" in run(
        tmp_path, TOOLS, "backup", "--follow", "shop", "file:///C:/b", exit_code=2
    )
    assert not list(tmp_path.iterdir())
