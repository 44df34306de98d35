"""``kvql copy`` makes a namespace equal to a database of Redis, and names every pair that it cannot copy."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from kvql_shell import exits
from kvql_shell.subcommands import copying

import kvql
from kvql.client import connect
from tests import preloaded
from tests.server.engines.foreign.redis_process import WRITABLE, Redis
from tests.servers import PASSWORD, Server, wait_until

KVQL = Path(sys.executable).parent / "kvql"


def copied(target: Path) -> dict[str, Any]:
    with kvql.connect(target) as connection:
        return dict(connection.execute("SHOW DATA").fetchall())


def run(*arguments: object) -> Any:
    return preloaded.run([KVQL, "copy", *map(str, arguments)], capture_output=True, text=True, check=False)


def test_all_pairs(store: Redis, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    client = store.client()
    client.mset({f"page:{number}.html": number for number in range(2_500)})
    client.hset("hash", mapping={"n": "1.50"})
    client.set("short", "x", ex=600)
    done = run(store.url(), "./new")
    assert done.returncode == exits.FINE, done.stderr
    assert "verified: 2,502 pairs compared, 0 written, 0 deleted" in done.stderr
    found = copied(tmp_path / "new")
    assert found == {f"page:{number}.html": number for number in range(2_500)} | {"hash": {"n": "1.50"}, "short": "x"}

    client.delete("page:1.html")
    client.set("page:2.html", "new")
    assert "is not empty" in run(store.url(), "./new").stderr
    assert run(store.url(), "./new", "--replace").returncode == exits.FINE
    found = copied(tmp_path / "new")
    assert "page:1.html" not in found and found["page:2.html"] == "new" and len(found) == 2_501


def test_back_to_redis(store: Redis, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    store.client().mset({"a.b": 1, "c": '{"n": 1.50}'})
    (tmp_path / "config.toml").write_text(f'[targets]\nold = "{store.url()}"\nnew = "{tmp_path / "new"}"\n')
    monkeypatch.setenv("KVQL_CONFIG", str(tmp_path / "config.toml"))
    done = run("@old", "@new")
    assert done.returncode == exits.FINE, done.stderr
    client = store.client(WRITABLE[0])
    client.set("old", 1, ex=600)
    back = store.url(WRITABLE[0], "?write=yes")
    done = run(tmp_path / "new", back, "--replace")
    assert done.returncode == exits.FINE, done.stderr
    assert {key: client.get(key) for key in client.keys("*")} == {b"a.b": b"1", b"c": b'{"n": 1.50}'}


def test_values_of_all_types(store: Redis, tmp_path: Path) -> None:
    """After a copy, the target is equal to the source, also if it keeps only the text of values."""
    values = [float("nan"), 2.5, 1.1e22, -0.0, "5", "1.50", "", True, b"\0\xff", {"a": [1, None]}, 7]
    with kvql.connect(tmp_path / "old", autocommit=True) as connection:
        connection.executemany("PUT ? ?", [(f"k{number}", value) for number, value in enumerate(values)])
    for target in (tmp_path / "new", store.url(WRITABLE[1], "?write=yes")):
        done = run(tmp_path / "old", target)
        assert done.returncode == exits.FINE, done.stderr
    assert repr(copied(tmp_path / "new")) == repr(copied(tmp_path / "old"))


def test_pairs_that_do_not_fit_are_listed(store: Redis, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    client = store.client()
    client.mset({"good": 1, " space": 2, "large": "x" * 1_100_000})
    client.rpush("long", *["x" * 100_000] * 11)
    done = run(store.url(0, "?collections=json"), "./new", "--rejected", "left.jsonl")
    assert done.returncode == exits.FAILED
    assert "3 pairs were not copied; see left.jsonl for the keys" in done.stderr
    rows = [json.loads(line) for line in (tmp_path / "left.jsonl").read_text(encoding="utf-8").splitlines()]
    assert {row["row"]["key"] for row in rows} == {" space", "large", "long"}
    assert all(row["reason"] for row in rows)
    assert copied(tmp_path / "new") == {"good": 1}


@pytest.mark.long
def test_a_copy_may_take_longer_than_a_statement(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A server ends a query whose rows are read too slowly, so all keys are read at once."""
    monkeypatch.setenv("KVQL_SERVER_STATEMENT_TIMEOUT_S", "10")
    server = Server(tmp_path).start()
    with server.connect("main") as admin, connect(server.url, password=PASSWORD, ca=str(server.ca)) as client:
        admin.executemany("PUT ? ?", [(f"{number:05}{'x' * 400}", 1) for number in range(30_000)])
        client.namespace = "main"
        pages = copying._pages(client)
        count = len(next(pages))
        wait_until(lambda: not any(running for _, _, _, _, running, *_ in admin.execute("SHOW SESSIONS")))
        assert count + sum(map(len, pages)) == 30_000
    server.stop()


def test_follow(store: Redis, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    client = store.client()
    client.mset({"a": 1, "b": 2})
    command = [KVQL, "copy", store.url(), "./new", "--follow"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        assert process.stdin is not None and process.stderr is not None
        lines = iter(process.stderr)
        assert "2 pairs compared, 2 written" in next(lines)
        client.delete("a")
        client.mset({"c": 3, "d": 4})
        assert "press Enter" in next(lines)
        changes = 0
        while changes < 3:  # passes that change nothing print nothing
            written, deleted = map(int, re.findall(r"(\d+) (?:written|deleted)", next(lines)))
            assert written + deleted
            changes += written + deleted
        client.incr("c")
        process.stdin.write("\n")
        process.stdin.flush()
        assert "verified: 3 pairs compared, 0 written, 0 deleted" in list(lines)[-1]
    assert process.returncode == exits.FINE
    assert copied(tmp_path / "new") == {"b": 2, "c": 4, "d": 4}


@pytest.mark.long
def test_follow_without_input_ends_with_sigterm(store: Redis, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    client = store.client()
    command = [KVQL, "copy", store.url(), "./new", "--follow"]
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as process:
        lines = iter(process.stderr or ())
        try:
            assert any("press Enter" in line for line in lines)
            for count in (1, 2):
                client.set(f"k{count}", count)
                assert f"copied: {count} pairs compared, 1 written" in next(lines)
        finally:
            process.terminate()
        assert "verified: 2 pairs compared" in list(lines)[-1]
    assert process.returncode == exits.FINE


def test_an_empty_database_empties_nothing(store: Redis, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    store.client().set("a", 1)
    assert run(store.url(), "./new").returncode == exits.FINE
    done = run(store.url(WRITABLE[0]), "./new", "--replace")
    assert (done.returncode, "db0 (1 pair)" in done.stderr, copied(tmp_path / "new")) == (exits.USAGE, True, {"a": 1})
    (tmp_path / "backup.kvql").write_text("UPSERT a 1;")
    with connect(store.url(WRITABLE[0]), files=tmp_path) as client, pytest.raises(kvql.Error, match="is empty"):
        client.run("EXPORT TO 'backup.kvql'")


def test_a_redis_gets_no_definition(store: Redis, tmp_path: Path) -> None:
    with connect(tmp_path / "old") as client:
        client.run("PUT a 1")
        client.run("CREATE INDEX byvalue ON main (value)")
    done = run(tmp_path / "old", store.url(WRITABLE[0], "?write=yes"))
    warning = f"not copied to target namespace db{WRITABLE[0]}: index byvalue"
    assert (done.returncode, warning in done.stderr) == (exits.FINE, True)


def test_show_diff_compares_two_databases(store: Redis) -> None:
    client = store.client()
    client.mset({f"k{number:02}": number for number in range(30)})
    for number in range(1, 30):
        client.copy(f"k{number:02}", f"k{number:02}", destination_db=1)
    client.set("k07", "x")
    with kvql.connect(store.url(), autocommit=True) as con:
        rows = con.execute("SHOW DIFF FROM db0 TO db1").fetchall()
        assert rows == [("DELETE", "db0", "k00", None, 0, None), ("UPDATE", "db0", "k07", None, "x", 7)]
        client.expire("k01", 1000)
        query = "SELECT key, path FROM (SHOW DIFF VERBOSE FROM db0 TO db1 LIKE 'k01%')"
        assert con.execute(query).fetchall() == [("k01", "key.expires_at")]
        with pytest.raises(kvql.NotSupportedError, match="AS OF"):
            con.execute("SHOW DIFF FROM db0 AS OF REVISION 1")
        for source in ("SHOW HISTORY LIMIT 1", "SHOW DIFF TRANSACTION", "SHOW DIFF REVISION WHERE TRUE"):
            with pytest.raises(kvql.NotSupportedError):
                con.execute(f"SELECT * FROM ({source})")
