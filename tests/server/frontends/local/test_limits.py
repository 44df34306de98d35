"""A store in process has its own limits, which ``connect``, the shell and the environment can set."""

from __future__ import annotations

import asyncio
import time
from itertools import count
from pathlib import Path
from typing import Any

import pytest
from kvql_server.frontends import local
from kvql_shell.main import main

import kvql
import kvql.aio

LONG = "SELECT count(*) FROM generate_series(1, 20000) AS n"
KEEPS = "SELECT 0 IN (SELECT n FROM generate_series(1, 30000) AS n)"


def hurry(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let an hour pass whenever somebody reads the clock."""
    hours, now_s = count(), time.monotonic()
    monkeypatch.setattr(time, "monotonic", lambda: now_s + 3600 * next(hours))


def test_there_is_no_time_limit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with kvql.connect(tmp_path, autocommit=True) as con, monkeypatch.context() as patch:
        hurry(patch)
        assert con.execute(LONG).fetchall() == [(20_000,)]
        assert con.execute(LONG, timeout=4_000_000).fetchall() == [(20_000,)]
        with pytest.raises(kvql.Error, match="57014"):
            con.execute(LONG, timeout=100).fetchall()


@pytest.mark.parametrize("by_variable", [False, True])
def test_a_time_limit_can_be_given(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, by_variable: bool) -> None:
    monkeypatch.setenv("KVQL_SERVER_STATEMENT_TIMEOUT_S", "100" if by_variable else "1e9")
    limits = None if by_variable else {"statement_timeout_s": 100}
    with kvql.connect(tmp_path, autocommit=True, limits=limits) as con, monkeypatch.context() as patch:
        hurry(patch)
        with pytest.raises(kvql.Error, match="57014"):
            con.execute(LONG).fetchall()


def test_each_connection_has_its_own_limits(tmp_path: Path) -> None:
    with (
        kvql.connect(tmp_path, autocommit=True, limits={"query_bytes_max": "1MB"}) as small,
        kvql.connect(tmp_path, autocommit=True) as usual,
    ):
        with pytest.raises(kvql.Error, match="53400") as refused:
            small.execute(KEEPS).fetchall()
        assert usual.execute(KEEPS).fetchall() == [(False,)]
    for way in ("--limit query_bytes_max=2GB", "limits={'query_bytes_max': '2GB'}", "KVQL_SERVER_QUERY_BYTES_MAX=2GB"):
        assert way in str(refused.value.hint)


def test_the_limits_of_a_transaction() -> None:
    async def write(**limits: Any) -> None:
        async with kvql.aio.connect(":memory:", limits=limits) as con, con.transaction() as tx:
            await tx.execute("PUT a 1, b 2, c 3")

    asyncio.run(write(transaction_writes_max=10))
    for name in ("transaction_writes_max", "transaction_bytes_max"):
        with pytest.raises(kvql.Error, match=f"(?s)53400.*--limit {name}="):
            asyncio.run(write(**{name: 2}))


def test_the_budget_reaches_the_store(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("KVQL_MEMORY_BYTES", "3MB")
    for limits, budget in (({"memory_bytes": "2MB"}, 2 << 20), (None, 3 << 20)):
        with local.open_folder(str(tmp_path), limits=limits) as store:
            engine: Any = store._shared.engine
            assert engine._saver.resident.budget == budget
            tables = engine._store
            engine.sharing._following.reload(engine._folder.files, engine.lock)
            assert engine._store is not tables and engine._saver.resident.budget == budget


def test_the_option_of_the_shell(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    for first in ("SELECT 1", "PUT a 1", "GET a"):  # before, while and after the store is created
        assert main([str(tmp_path / "s"), "--limit", "query_bytes_max=1MB", "-c", first, "-c", KEEPS]) == 3
        assert "--limit query_bytes_max=" in capfd.readouterr().err
    assert main([str(tmp_path / "s"), "--limit", "query_bytes_max=100MB", "-c", KEEPS]) == 0


@pytest.mark.parametrize(
    ("limits", "message"),
    [
        ({"memory": 1}, "unknown limit 'memory'"),
        ({"memory_bytes": "much"}, "invalid value for memory_bytes: expected a size .*, got 'much'"),
        ({"memory_bytes": -1}, "invalid value"),
        ({"query_bytes_max": 0}, "invalid value"),
        ({"query_bytes_max": True}, "invalid value"),
        ({"statement_timeout_s": float("nan")}, "number of seconds"),
        ("1GB", "must be a dict"),
    ],
)
def test_an_invalid_limit_creates_nothing(tmp_path: Path, limits: Any, message: str) -> None:
    with pytest.raises(kvql.Error, match=f"22023.*{message}"):
        kvql.connect(tmp_path / "s", limits=limits)
    assert not list(tmp_path.iterdir())


def test_a_client_cannot_set_the_limits_of_a_server(tmp_path: Path) -> None:
    with pytest.raises(kvql.Error, match="0A000"):
        kvql.connect(f"kvql+unix://ann@{tmp_path}/none.sock", password="x", limits={"memory_bytes": 1})
