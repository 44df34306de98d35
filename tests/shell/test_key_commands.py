"""``kvql TARGET get KEY`` and its siblings treat each argument as data, and tell a missing key from a failure."""

from __future__ import annotations

import os
import sys
from decimal import Decimal
from pathlib import Path

import pytest
from kvql_shell.arguments import parse
from kvql_shell.exits import Misuse
from kvql_shell.main import main

import kvql as library
from tests import preloaded
from tests.servers import ADMIN, PASSWORDS, Server
from tests.shell.conftest import Kvql, environment


def stored(folder: Path) -> dict[str, object]:
    with library.connect(folder / "s", autocommit=True) as con:
        return dict(con.execute("SHOW DATA").fetchall())


@pytest.mark.parametrize(
    ("line", "target", "operands"),
    [
        ("./s get a", "./s", ["a"]),
        ("./s GET a b", "./s", ["a", "b"]),
        ("--read-only ./s get --format json keys", "./s", ["keys"]),
        ("./s put k -5 --ttl 1h", "./s", ["k", "-5"]),
        ("./s put k -help", "./s", ["k", "-help"]),
        ("./s put -- -k --create", "./s", ["-k", "--create"]),
        ("./s put k -- --", "./s", ["k", "--"]),
        ("get keys", None, ["keys"]),
    ],
)
def test_operands(line: str, target: str | None, operands: list[str], tmp_path: Path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    options = parse(line.split())
    assert (options.target, options.operands) == (target, operands)


@pytest.mark.parametrize(
    ("line", "target"),
    [
        ("keys", "keys"),
        ("keys -c COUNT", "keys"),
        ("--read-only keys", "keys"),
        ("get --create", "get"),
        ("-c keys ./s", "./s"),
        ("./s -f get", "./s"),
        ("./s --comment put", "./s"),
        ("./s --set-file keys", "./s"),
        ("ping get", "get"),
        ("run get keys", "keys"),
    ],
)
def test_released_command_lines_keep_their_meaning(line: str, target: str, tmp_path: Path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "keys").mkdir()
    options = parse(line.split())
    assert (options.target, options.key_command) == (target, "")


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ("./s get", "usage: kvql TARGET get KEY"),
        ("./s put k two words", "put quotes around"),
        ("./s put k --craete", "unknown option --craete"),
        ("./s put -x k", "unknown option -x"),
        ("./s get k -c COUNT", "unknown option -c"),
        ("./s get k --ttl 1s", "only applies to put and upsert"),
        ("--preview ./s put k v", "put doesn't support all of these options"),
        ("./s set k v", "did you mean kvql TARGET upsert KEY"),
        ("./s select 1", "put it in quotes after -c"),
        ("./s get k --json", "use --format json$"),
        ("./s -c COUNT --json", "^unrecognized arguments: --json; use --format json$"),
        ("./s -c COUNT --dry-run", "--preview -c STATEMENT$"),
        ("./s --scan", "kvql TARGET keys"),
        ("./s delete web/ --prefix", "DELETE FROM"),
        ("./s export a.json", "EXPORT TO"),
        ("copy a b --replcae", r"did you mean --replace\?$"),
    ],
)
def test_mistakes(line: str, advice: str) -> None:
    with pytest.raises(Misuse, match=advice):
        parse(line.split())


def test_arguments_are_stored_unchanged(kvql: Kvql, tmp_path: Path) -> None:
    pairs = {"a; DELETE b": "it's -- :x", ":k": "007", "n": "5", "doc": '{"a":  1}', "empty": ""}
    kvql("./s", "-c", "CREATE NAMESPACE main WITH (keys = 'text')")
    for key, value in pairs.items():
        done = kvql("./s", "put", key, value)
        assert (done.returncode, done.stdout, done.stderr) == (0, "", "")
    assert stored(tmp_path) == pairs
    assert kvql("./s", "get", *pairs).stdout == "".join(value + "\n" for value in pairs.values())


@pytest.mark.parametrize("content", [b"one\r\ntwo\n\n", b"\xef\xbb\xbfa\0b\n", b"\x89PNG\xff\n"])
def test_a_file_comes_back_unchanged(kvql: Kvql, tmp_path: Path, content: bytes) -> None:
    assert kvql("./s", "upsert", "k", input=content).returncode == 0
    assert stored(tmp_path) == {"k": content if b"\xff" in content else content.decode()}
    command = [sys.executable, "-m", "kvql_shell.main", "./s", "get", "k"]
    assert (
        preloaded.run(command, input=b"", capture_output=True, cwd=tmp_path, env=environment(tmp_path)).stdout
        == content
    )


@pytest.mark.long
def test_exit_codes(kvql: Kvql, tmp_path: Path) -> None:
    assert kvql("./s", "get", "a").returncode == 2
    assert kvql("./s", "put", "a").returncode == 1
    assert not (tmp_path / "s").exists()
    assert kvql("./s", "put", "a", os.fsdecode(b"\xff"), "--ttl", "1h").returncode == 0
    again = kvql("./s", "put", "a", "2")
    assert again.returncode == 3 and "use upsert" in again.stderr
    for line, code in [("get b", 7), ("has b", 7), ("has a b", 7), ("has a", 0), ("delete a b", 7), ("keys b", 0)]:
        done = kvql("./s", *line.split())
        assert (done.returncode, done.stdout) == (code, ""), line
    assert kvql("./s", "-c", "GET b").returncode == 3
    assert kvql("./s", "--no-header", "-c", "SELECT key.type, key.ttl > 59m").stdout == "BYTES\ttrue\n"
    assert kvql("delete", "a", env={"KVQL_URL": "./s"}).returncode == 0
    assert stored(tmp_path) == {}
    for line in (["put", "a", "1"], ["", "put", "a", "1"]):
        assert kvql(*line).returncode == 1


def test_a_prefix_has_no_wildcards(kvql: Kvql) -> None:
    kvql("./s", "-c", r"PUT 'a_1' 1, ab1 1, 'a%' 1, 'a\b' 1")
    assert kvql("./s", "keys").stdout.split() == ["a%", "a\\b", "a_1", "ab1"]
    for prefix, key in (("a_", "a_1"), ("a%", "a%"), ("a\\", "a\\b")):
        done = kvql("./s", "keys", prefix)
        assert (done.stdout, done.stderr) == (key + "\n", "")
    assert "not a pattern" in kvql("./s", "keys", "a*").stderr


def test_a_data_file_can_only_be_read(kvql: Kvql, tmp_path: Path) -> None:
    (tmp_path / "a.json").write_text('[{"key": "port", "value": 80}]')
    assert kvql("a.json", "get", "port").stdout == "80"
    assert kvql("a.json", "upsert", "port", "81").returncode == 1


@pytest.mark.long
def test_on_a_server(kvql: Kvql, server: Server) -> None:
    login = {"KVQL_URL": f"kvql://{ADMIN}@localhost:{server.port}/shop", "KVQL_CA": str(server.ca)}
    login["KVQL_PASSWORD"] = PASSWORDS[ADMIN]
    assert kvql("put", "a", input="one\n", env=login).returncode == 0
    assert kvql("get", "a", env=login).stdout == "one\n"
    assert kvql("has", "b", env=login).returncode == 7
    assert kvql("has", "b", env=login | {"KVQL_PASSWORD": "wrong"}).returncode == 2


def test_upsert_keeps_the_type(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    def run(*words: str) -> int:
        return main([str(tmp_path / "s"), *words])

    assert run("-c", """PUT flag true, n 1, price 1.50, doc {"a": 1}, text '1', data x'ff'; PUSH list 1""") == 0
    for key, text in {"flag": "false", "n": "-2", "price": "2.25", "doc": "[1]", "text": "true", "data": "x"}.items():
        assert run("upsert", key, text) == 0
    assert run("put", "new", "20", "--json") == 0
    expected = {"flag": False, "n": -2, "price": Decimal("2.25"), "doc": [1], "text": "true", "data": b"x", "new": 20}
    for key, text in {"flag": "zq7x", "n": "1.5", "price": "", "doc": "5", "list": "[1]"}.items():
        assert run("upsert", key, text) == 3
    assert "zq7x" not in capfd.readouterr().err
    assert run("upsert", "n", "five", "--json") == 1
    assert {key: repr(stored(tmp_path)[key]) for key in expected} == {key: repr(one) for key, one in expected.items()}
    assert run("upsert", "n", '"five"', "--json") == run("get", "n") == run("get", "flag", "n") == 0
    assert capfd.readouterr().out == "fivefalse\nfive\n"
