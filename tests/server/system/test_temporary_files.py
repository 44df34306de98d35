"""Temporary files are private, limited for each user, and removed. A full disk fails only their statement."""

from __future__ import annotations

import errno
import os
import stat
import threading
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from kvql_server.system import temporary
from kvql_server.system.settings import MEBIBYTE, Settings

import kvql
from tests.golden.harness import PASSWORD
from tests.server.busy import BusyStore
from tests.servers import Server

QUERIES = [
    "SELECT sum(n) FROM (SELECT n FROM {} ORDER BY n DESC) AS s",
    "SELECT sum(DISTINCT n) FROM {}",
    "SELECT sum(n) FROM (SELECT n, count(*) FROM {} GROUP BY n) AS g",
    "SELECT sum(n) FROM (SELECT DISTINCT n FROM {}) AS d",
    "WITH s AS (SELECT n, 'x' || n AS t FROM {}) SELECT 2 * (SELECT sum(n) FROM s) - (SELECT sum(n) FROM s)",
    "SELECT 32004000 EXCEPT SELECT n FROM {}",
    "SELECT 32004000 + count(n) FROM (SELECT 0 AS m) AS one LEFT JOIN {} ON n = m",
]
SORT = "SELECT n FROM generate_series(1, 9000) AS n ORDER BY n DESC"


@pytest.fixture
def small(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    (tmp_path / "temporary").mkdir()
    monkeypatch.setenv("TMPDIR", str(tmp_path / "temporary"))
    with kvql.connect(tmp_path / "store", autocommit=True, limits={"spill_bytes": "200kB"}) as connection:
        yield connection


def open_files() -> list[os.stat_result]:
    links = [one for one in Path("/proc/self/fd").iterdir() if one.is_symlink()]
    return [one.stat() for one in links if os.readlink(one).startswith(os.environ["TMPDIR"])]


@pytest.mark.long
@pytest.mark.parametrize("query", QUERIES)
def test_an_endless_query_fails_at_the_quota(query: str) -> None:
    busy = BusyStore(Settings(query_bytes_max=MEBIBYTE, temp_bytes_max=100_000))
    error = busy.refused(query.format("generate_series(1, 1000000000000) AS n"))
    assert error.sqlstate == "53400" and "temp_bytes_max" in str(error.hint)
    assert busy.rows(SORT)[0] == (9000,)  # the failed statement has given its bytes back


@pytest.mark.long
def test_a_user_with_little_memory_gets_answers(server: Server) -> None:
    with server.connect() as admin:
        admin.execute("CREATE USER eve PASSWORD ?", [PASSWORD])
        admin.execute("ALTER USER eve SET (memory = '1MB')")
        with server.connect(user="eve", password=PASSWORD) as eve:
            for query in QUERIES:
                assert eve.execute(query.format("generate_series(1, 8000) AS n")).fetchall() == [(32_004_000,)]
            assert min(row[-2] for row in admin.execute("SHOW SESSIONS")) >= 0


def test_the_event_loop_neither_writes_nor_reads(monkeypatch: pytest.MonkeyPatch) -> None:
    threads, opened = set(), temporary.TemporaryFile._opened

    def noted(*arguments: Any) -> Any:
        threads.add(threading.current_thread())
        return opened(*arguments)

    monkeypatch.setattr(temporary.TemporaryFile, "_opened", noted)
    assert BusyStore(Settings(spill_bytes=MEBIBYTE)).rows(SORT) == [(n,) for n in range(9000, 0, -1)]
    assert threads and threading.current_thread() not in threads


def test_the_files_of_a_user_count_together() -> None:
    quota = temporary.Quota(100)
    files = [temporary.TemporaryFile(quota) for _ in range(temporary.FILES_MAX)]
    with pytest.raises(kvql.Error, match=r"53400.*too many temporary files \(the limit is 128 "):
        temporary.TemporaryFile(quota)
    files[0].reserve(60)
    with pytest.raises(kvql.Error, match="53400"):
        files[1].reserve(60)
    files[0].close()
    assert files[1].reserve(60) == 0


@pytest.mark.guarantee("full-disk")
@pytest.mark.skipif(not os.path.isdir("/proc/self/fd"), reason="needs /proc")
def test_a_file_is_private_and_ends_with_its_statement(small: Any) -> None:
    cursor = small.execute(SORT)
    [file] = open_files()
    assert (file.st_nlink, stat.S_IMODE(file.st_mode)) == (0, 0o600) and file.st_size
    assert not os.listdir(os.environ["TMPDIR"])
    cursor.close()
    assert not open_files()
    assert small.execute(f"SELECT * FROM ({SORT}) AS s LIMIT 1").fetchall() == [(9000,)]
    with pytest.raises(kvql.Error, match="22012") as kept:
        small.execute(f"SELECT sum(1 / (n - 5000)) FROM ({SORT}) AS s").fetchall()
    assert kept.value and not open_files()


@pytest.mark.guarantee("full-disk")
@pytest.mark.parametrize("how", ["nearly", "quite"])
def test_a_full_disk_fails_only_the_statement(small: Any, monkeypatch: pytest.MonkeyPatch, how: str) -> None:
    def disk(descriptor: int) -> Any:
        if how == "quite":
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        return SimpleNamespace(f_blocks=10**6, f_frsize=4096, f_bavail=temporary.SPARE_BYTES // 4096)

    with monkeypatch.context() as patch, pytest.raises(kvql.Error, match=r"(?s)53100.*temporary.*TMPDIR"):
        patch.setattr(temporary, "os", SimpleNamespace(**vars(os) | {"fstatvfs": disk}))
        small.execute(f"INSERT INTO main SELECT n::text, n FROM ({SORT}) AS s")
    small.execute("PUT a 1")
    assert small.execute("SELECT count(*) FROM main").fetchall() == [(1,)]
    assert len(small.execute(SORT).fetchall()) == 9000


def test_a_missing_folder_is_named(small: Any, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("TMPDIR", str(tmp_path / "missing"))
    with pytest.raises(kvql.Error, match=r"58000: could not write a temporary file in .*missing: No such file"):
        small.execute(SORT).fetchall()


def test_explain_analyze_shows_the_file(small: Any) -> None:
    assert "temporary file: " in repr(small.execute(f"EXPLAIN ANALYZE {SORT}").fetchall())
