"""Values that can no longer be restored leave the files, also if no program keeps the folder open for long."""

from __future__ import annotations

import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import pytest
from kvql_server.frontends import local
from kvql_server.system.clock import SystemClock

import kvql

SECRET = "4111-1111-1111-1111"
WEEK_MINUTES = 7 * 24 * 60
MINUTE = 60_000_000


def has_secret(folder: Path) -> bool:
    return any(SECRET.encode() in path.read_bytes() for path in folder.iterdir() if path.is_file())


def checkpoints(folder: Path) -> list[tuple[str, int]]:
    return [(path.name, path.stat().st_mtime_ns) for path in folder.glob("layer-*")]


def program(folder: Path, *statements: str) -> None:
    with kvql.connect(folder, autocommit=True) as con:
        for statement in statements:
            con.execute(statement)


@pytest.fixture
def wait(monkeypatch: pytest.MonkeyPatch) -> Callable[[int], None]:
    """Return a function that moves the clocks of all later programs forward by some minutes."""
    ahead: list[int] = []
    monkeypatch.setattr(local, "SystemClock", lambda: SystemClock(lambda: time.time_ns() + sum(ahead) * MINUTE * 1000))
    return ahead.append


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    program(tmp_path, "PUT kept 1", "USE cards", f"PUT ann '{SECRET}'", "USE more", f"PUT bob '{SECRET}'")
    assert has_secret(tmp_path)
    return tmp_path


@pytest.mark.guarantee("erasure")
@pytest.mark.parametrize(
    "statements",
    [
        ("DROP NAMESPACE cards PURGE", "DROP NAMESPACE more PURGE"),
        ("DROP NAMESPACE cards", "DROP NAMESPACE more PURGE", "DROP NAMESPACE cards PURGE"),
        ("BEGIN", "DROP NAMESPACE cards PURGE", "DROP NAMESPACE more PURGE", "COMMIT"),
        ("TRUNCATE NAMESPACE cards", "DROP NAMESPACE more PURGE", "DROP NAMESPACE cards PURGE"),
    ],
)
def test_purged_values_are_gone_when_the_statement_returns(folder: Path, statements: tuple[str, ...]) -> None:
    with kvql.connect(folder, autocommit=True) as con:
        for statement in statements:
            con.execute(statement)
        assert not has_secret(folder)
    written = checkpoints(folder)
    program(folder, "GET kept", "PUT another 2")
    assert checkpoints(folder) == written, "later programs have nothing to remove"


@pytest.mark.long
def test_a_program_that_is_killed_before_its_checkpoint(folder: Path) -> None:
    code = (
        "import kvql, os, sys; from kvql_server.engines.hashtable import HashTableEngine\n"
        "con = kvql.connect(sys.argv[1]); HashTableEngine.shorten_log = lambda *_, **__: os._exit(0)\n"
        "con.execute('DROP NAMESPACE cards PURGE'); con.execute('DROP NAMESPACE more PURGE'); con.commit()"
    )
    subprocess.run([sys.executable, "-c", code, folder], check=True)
    assert has_secret(folder)
    program(folder, "GET kept")
    assert not has_secret(folder)


@pytest.mark.guarantee("erasure")
@pytest.mark.parametrize(
    ("statements", "minutes"),
    [
        (("DROP NAMESPACE {}",), WEEK_MINUTES + 1),
        (("DELETE FROM {}",), WEEK_MINUTES + 1),
        (("UPDATE {} SET value = 0",), WEEK_MINUTES + 1),
        (("ALTER NAMESPACE {} SET (history = '0s')", "DELETE FROM {}"), 6),
        (("ALTER NAMESPACE {} SET (history = '0s')", "DROP NAMESPACE {}"), 0),
    ],
)
def test_values_leave_when_their_history_has_ended(
    folder: Path, wait: Callable[[int], None], statements: tuple[str, ...], minutes: int
) -> None:
    program(folder, *(statement.format(name) for name in ("cards", "more") for statement in statements))
    wait(minutes)
    program(folder, "GET kept")
    assert not has_secret(folder)


def test_short_programs_write_no_needless_checkpoints(folder: Path, wait: Callable[[int], None]) -> None:
    wait(6)
    program(folder, "DELETE FROM cards")
    assert checkpoints(folder) == [], "the history has not ended"
    program(folder, "ALTER NAMESPACE more SET (history = '0s')", "DELETE FROM more")
    written = checkpoints(folder)
    program(folder, "USE more", "PUT a 1", "DELETE a")
    assert checkpoints(folder) == written != [], "at most one in five minutes"
