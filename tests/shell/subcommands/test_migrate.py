"""``kvql migrate`` applies each script once and whole."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path
from typing import Any

import pytest
from kvql_shell.main import main
from kvql_shell.subcommands import migrate

import kvql
from tests import preloaded
from tests.golden.harness import KVQL
from tests.servers import Server

FIRST = "CREATE TABLE log (id serial PRIMARY KEY, step int);\nINSERT INTO log (step) VALUES (1);\n"
COMMAND = ["migrate", "db", "./store"]


def step(number: int) -> str:
    return f"INSERT INTO log (step) VALUES ({number});\n"


def write(name: str, text: str) -> None:
    Path("db", name).write_bytes(text.encode())


def steps() -> list[int]:
    with kvql.connect("store") as con:
        return [row[0] for row in con.execute("SELECT step FROM log ORDER BY id")]


@pytest.fixture(autouse=True)
def _folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    os.mkdir("db")
    write("1_first.kvql", FIRST)


def states(capsys: Any, code: int = 0) -> list[str]:
    capsys.readouterr()
    assert main([*COMMAND, "--status"]) == code
    return [line.split("\t")[2] for line in capsys.readouterr().out.splitlines()[1:]]


def test_scripts_run_once_in_the_order_of_their_numbers(capsys: Any) -> None:
    write("10_last.kvql", "LET n DEFAULT 10; INSERT INTO log (step) VALUES (:n); PUT a 1;")
    write("2_second.kvql", "LET n = 2; USE other; SOURCE 'part.kvql';")
    write("part.kvql", "INSERT INTO log (step) VALUES (:n);")
    assert states(capsys) == ["pending"] * 3
    assert not os.path.exists("store")
    assert main(COMMAND) == 0
    assert capsys.readouterr().out == "applied 1_first.kvql\napplied 2_second.kvql\napplied 10_last.kvql\n"
    assert main(COMMAND) == 0
    assert "nothing to apply" in capsys.readouterr().err
    write("5_late.kvql", step(5))
    os.remove("db/2_second.kvql")
    assert states(capsys) == ["applied", "missing", "pending", "applied"]
    os.remove("db/part.kvql")
    assert main(COMMAND) == 0
    assert steps() == [1, 2, 10, 5]
    with kvql.connect("store") as con:
        assert con.get("a") == 1


def test_a_failed_script_leaves_nothing(capsys: Any) -> None:
    write("2.kvql", f"{step(2)}ALTER TABLE log ADD note text;\nSELECT 1 / 0;")
    write("3.kvql", step(3))
    assert main(COMMAND) == 3
    assert "db/2.kvql:3:" in capsys.readouterr().err
    assert states(capsys) == ["applied", "pending", "pending"]
    write("2.kvql", f"{step(2)}ALTER TABLE log ADD note text;")
    assert main(COMMAND) == 0
    assert steps() == [1, 2, 3]


def test_a_changed_script_is_refused(capsys: Any) -> None:
    assert main(COMMAND) == 0
    write("1_first.kvql", FIRST.replace("\n", "\r\n"))
    assert states(capsys) == ["applied"]
    write("1_first.kvql", FIRST + step(7))
    write("2.kvql", step(2))
    assert main(COMMAND) == main([*COMMAND, "--dry-run"]) == 3
    assert "1_first.kvql has changed since it was applied" in capsys.readouterr().err
    assert states(capsys, 3) == ["changed", "pending"]
    assert steps() == [1]


@pytest.mark.parametrize(
    ("name", "text", "code"), [("2.kvql", "PUTT a 1", 4), ("2.kvql", "BEGIN; PUT a 1; COMMIT", 3), ("01.kvql", "", 1)]
)
def test_nothing_runs_if_a_mistake_is_known(name: str, text: str, code: int, capsys: Any) -> None:
    write(name, text)
    assert main(COMMAND) == code
    assert name in capsys.readouterr().err
    os.remove(f"db/{name}")
    assert states(capsys) == ["pending"]


def test_a_file_that_is_read_cannot_commit() -> None:
    write("2.kvql", f"{step(2)}SOURCE 'part.kvql';")
    write("part.kvql", "COMMIT;")
    assert main(COMMAND) == 3
    assert steps() == [1]


def test_a_dry_run_finds_errors_and_changes_nothing(capsys: Any) -> None:
    write("2.kvql", f"{step(2)}EXPORT log TO 'log.csv';")
    assert main([*COMMAND, "--dry-run"]) == 0
    assert capsys.readouterr().out == "would apply 1_first.kvql\nwould apply 2.kvql\n"
    assert sorted(map(str, Path().rglob("*"))) == ["db", "db/1_first.kvql", "db/2.kvql"]
    assert main(COMMAND) == 0
    write("3.kvql", step(3))
    assert main([*COMMAND, "--dry-run"]) == 0
    write("4.kvql", "INSERT INTO log VALUES (1, 4);")
    assert main([*COMMAND, "--dry-run"]) == 3
    assert steps() == [1, 2]


@pytest.mark.parametrize("has_records", [False, True])
def test_another_program_is_faster(has_records: bool, monkeypatch: pytest.MonkeyPatch, capsys: Any) -> None:
    kvql.connect("store").close()
    if has_records:
        assert main(COMMAND) == 0
    write("2.kvql", step(2))
    run = migrate.Command._run

    def overtaken(self: migrate.Command, one: Any) -> None:
        monkeypatch.setattr(migrate.Command, "_run", run)
        assert main(COMMAND) == 0
        run(self, one)

    monkeypatch.setattr(migrate.Command, "_run", overtaken)
    assert main(COMMAND) == 0
    assert "ERROR" not in capsys.readouterr().err
    assert steps() == [1, 2]


def test_a_store_in_a_folder_of_this_name(capsys: Any) -> None:
    assert main(["./migrate", "--create", "-c", "PUT a 5"]) == 0
    assert main(["migrate", "db", "./migrate"]) == 0
    capsys.readouterr()
    assert main(["./migrate", "--no-header", "-c", "SELECT value + (SELECT step FROM log)"]) == 0
    assert capsys.readouterr().out == "6\n"


@pytest.mark.long
@pytest.mark.parametrize("on_server", [False, True])
def test_several_at_once(on_server: bool, request: pytest.FixtureRequest) -> None:
    for number in range(2, 21):
        write(f"{number}.kvql", f"CREATE TABLE t{number} (id int);{step(number)}")
    target, environment = ["./store"], None
    if on_server:
        server: Server = request.getfixturevalue("server")
        target, environment = [server.url, *server.options], server.environment
    programs = [
        preloaded.popen([KVQL, "migrate", "db", *target], stdout=subprocess.PIPE, env=environment) for _ in range(3)
    ]
    applied = b"".join([program.communicate()[0] for program in programs]).splitlines()
    assert [program.returncode for program in programs] == [0, 0, 0]
    assert len(applied) == len(set(applied)) == 20
    query = [KVQL, *target, "--no-header", "-c", "SELECT step FROM log ORDER BY id"]
    rows = preloaded.run(query, capture_output=True, env=environment, check=True).stdout.split()
    assert list(map(int, rows)) == list(range(1, 21))


@pytest.mark.long
def test_a_kill_in_the_middle_of_a_script() -> None:
    os.mkfifo("db/pause")
    write("2.kvql", f"{step(2)}SOURCE 'pause';\n{step(3)}")
    with subprocess.Popen([KVQL, *COMMAND]) as program, open("db/pause", "w"):
        program.kill()
    assert steps() == [1]
    os.remove("db/pause")
    write("pause", "")
    assert main(COMMAND) == 0
    assert steps() == [1, 2, 3]
