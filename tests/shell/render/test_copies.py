"""``--format kvql`` and WATCH write statements that copy pairs with their time of expiry."""

from __future__ import annotations

import io
import signal
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from kvql_shell.commands.dispatch import Shell
from kvql_shell.config import Target
from kvql_shell.display.output import Output
from kvql_shell.render import Format, Style
from kvql_shell.session import Access, Session

import kvql as kvql_module
from tests import clocks
from tests.servers import WAIT_S, Server
from tests.shell.test_watch import read, start

Kvql = Callable[..., subprocess.CompletedProcess[str]]


def pairs(folder: Path) -> list[Any]:
    with kvql_module.connect(folder) as con:
        return con.execute("SELECT key, typeof(value), value, key.expires_at").fetchall()


@pytest.fixture
def source(tmp_path: Path) -> Path:
    """Create a store with pairs of many types. All but one expire."""
    folder = tmp_path / "source"
    with kvql_module.connect(folder, autocommit=True) as con:
        con.execute("PUT forever 1")
        con.execute("PUT lock 'two words' TTL 10m")
        for number, value in enumerate(
            (
                "1.50",
                "1e300",
                "'NaN'::float",
                "x'00ff'",
                "NULL",
                "TRUE",
                "e'it''s\\n'",
                "-1",
                "now()",
                "-9223372036854775808",
                "-0.0e0",
            )
        ):
            con.execute(f"PUT t{number} ({value}) TTL {number + 1}h")
        con.execute('PUT json {"a": [1, 0.10]} TTL 1d')
    return folder


@pytest.mark.long
@pytest.mark.parametrize(
    "statement",
    ["SHOW DATA", "SHOW DATA FROM main LIKE '%'", "SELECT *", "SELECT value, key", "SELECT * FROM main ORDER BY value",
     "UPDATE main SET value = value RETURNING *", "DELETE FROM main RETURNING key, value", "SELECT *, key.expires_at"],
)  # fmt: skip
def test_a_copy_expires_at_the_same_moment(kvql: Kvql, tmp_path: Path, source: Path, statement: str) -> None:
    before = pairs(source)
    done = kvql("source", "--format", "kvql", "-c", statement)
    assert done.returncode == 0, done.stderr
    assert "UPSERT forever 1;\n" in done.stdout
    for _ in range(2):  # running it again changes nothing
        copied = kvql("./copy", input=done.stdout)
        assert copied.returncode == 0, copied.stderr
        assert repr(pairs(tmp_path / "copy")) == repr(before)


@pytest.mark.long
def test_statements_that_name_their_keys(kvql: Kvql, tmp_path: Path, source: Path) -> None:
    before = [pair for pair in pairs(source) if pair[0] in ("forever", "lock")]
    for statement in ("GET lock", "GET lock, forever", "DELETE lock, forever"):
        done = kvql("source", "--format", "kvql", "-c", statement)
        assert kvql("./copy", input=done.stdout).returncode == 0
    assert pairs(tmp_path / "copy") == before


def test_expired_pairs_are_not_written(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """If the copy has an older pair under the same key, that pair must be removed too."""
    out = io.StringIO()
    shell = Shell(Session(Access(Target(str(tmp_path / "source")))), Output(out, out, Format.KVQL, Style()))
    shell.run("PUT brief 1, other 2 TTL 10m; PUT long 3 TTL 1h; SHOW DATA")
    shell.session.close()
    clocks.advance(monkeypatch, 20 * 60)
    with kvql_module.connect(tmp_path / "copy", autocommit=True) as con:
        con.execute("PUT brief older")
        for statement in kvql_module.parse(out.getvalue()):
            con.execute(statement)
        assert con.execute("SHOW KEYS").fetchall() == [("long",)]
        assert con.execute("SELECT key, key.event FROM HISTORY OF main WHERE key = 'other'").fetchall() == []


@pytest.mark.long
def test_a_copy_by_watch(server: Server, kvql: Kvql, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The script gives the same state, whether it runs at once or after some pairs have expired."""
    with server.connect("shop") as writer:
        writer.execute("PUT initial 1 TTL 1h")
        process = start(
            f"{server.url}/shop",
            *server.options,
            "--format",
            "kvql",
            "-c",
            "WATCH WITH INITIAL",
            environment=server.environment,
        )
        text = read(process.stdout, "LIVE")
        for statement in (
            "PUT lock 1 TTL 10m",
            "UPDATE lock 2",
            "PUT kept 1 TTL 10m",
            "PERSIST kept",
            "PUT later 1",
            "EXPIRE later 1h",
            "PUT gone 1 TTL 10m",
            "DELETE gone",
            "PUT plain 1",
            "DELETE plain",
            "PUT brief 1 TTL 1ms",
        ):
            writer.execute(statement)
        text += read(process.stdout, "-- EXPIRE brief\n")
        process.send_signal(signal.SIGINT)
        process.communicate(timeout=WAIT_S)
        now = writer.execute("SELECT key, value, key.expires_at").fetchall()
    copied = kvql("./copy", input=text)
    assert copied.returncode == 0, copied.stderr
    with kvql_module.connect(tmp_path / "copy") as con:
        assert con.execute("SELECT key, value, key.expires_at").fetchall() == now
    clocks.advance(monkeypatch, 20 * 60)
    with kvql_module.connect(":memory:", autocommit=True) as con:
        for statement in kvql_module.parse(text):
            con.execute(statement)
        late = con.execute("SELECT key, value, key.expires_at").fetchall()
        assert late == [pair for pair in now if pair[0] != "lock"]
