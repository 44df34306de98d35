"""ROW=backup: what a continuous backup loses with the disk, sends and costs, with a million rows."""

from __future__ import annotations

import itertools
import os
import random
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from kvql_server.engines.disk.os_files import OsReader
from kvql_server.system import backup_reports
from kvql_server.tools.status import figures

import kvql
from bench.contention import _cpu_s, _pgbench_s
from bench.measure import Figure, compare
from tests.postgres import cluster
from tests.server.frontends.postgres import port
from tests.servers import Server, wait_until

METHOD: Final = (
    "a server with a million rows of about 150 bytes; the backup is encrypted, in a folder on the same disk. For the "
    "loss, one client commits without a pause, the follower is killed at a random moment, and the backup is restored. "
    "TPC-B has 8 clients, and counts the CPU time of server and follower. Memory is the peak of a first backup and of "
    "a restore, once each."
)
ROUNDS, UPDATES, COMMITS = 3, 100, 2400
TABLE: Final = "CREATE TABLE t (id int PRIMARY KEY, n int, body text)"
FILL: Final = "INSERT INTO t SELECT n, 1, repeat(md5(n::text), 4) FROM generate_series(1, {rows}) AS n"
WITH_PEAK: Final = """
import atexit, sys
from kvql_server.start import main
atexit.register(lambda: print(next(line for line in open("/proc/self/status") if line.startswith("VmHWM"))))
main()
"""


class _Backup:
    def __init__(self, data: Path, work: Path) -> None:
        work.mkdir()
        (work / "key").write_text(os.urandom(32).hex())
        self.far = work / "far"
        self._data = data
        self._restored = work / "restored"
        self._key = f"--key-file={work / 'key'}"

    def _command(self, *arguments: object) -> list[str]:
        return [sys.executable, "-c", WITH_PEAK, *map(str, arguments), self._key]

    def catch_up(self) -> None:
        revision = figures(OsReader(), str(self._data), 0)["revision"]
        began = time.time_ns() // 1000

        def is_current() -> bool:
            reports = backup_reports.read_all(str(self._data))
            return any(one.point and one.revision >= revision and one.current_at > began for one in reports)

        wait_until(is_current)

    @contextmanager
    def followed(self) -> Iterator[int]:
        """Yield the id of a follower that has sent everything. It is killed at the end."""
        command = self._command("backup", self._data, f"file://{self.far}", "--follow")
        with subprocess.Popen(command, stderr=subprocess.DEVNULL) as process:
            try:
                self.catch_up()
                yield process.pid
            finally:
                process.kill()

    def restore(self) -> tuple[int, float]:
        """Return the restored revision, and the peak of memory in MiB."""
        output = subprocess.check_output(self._command("restore", f"file://{self.far}", self._restored), text=True)
        shutil.rmtree(self._restored)
        return int(re.findall(r"revision (\d+)", output)[0]), _peak(output)

    def peaks(self) -> tuple[float, float]:
        with self.followed() as process:
            following = _peak(Path(f"/proc/{process}/status").read_text())
        return following, self.restore()[1]


def _peak(status: str) -> float:
    return int(re.findall(r"VmHWM:\s*(\d+)", status)[0]) / 1024


def _size(folder: Path) -> int:
    return sum(path.stat().st_size for path in folder.rglob("*") if path.is_file())


def _fill(folder: Path, rows: int) -> None:
    with kvql.connect(folder, autocommit=True) as con:
        con.execute(TABLE)
        con.execute(FILL.format(rows=rows))


def measure(rows: int = 1_000_000) -> list[Figure]:
    if (programs := cluster.programs()) is None:
        raise SystemExit(cluster.HOW_TO_INSTALL)
    with tempfile.TemporaryDirectory() as name, port.started("--isolation", "postgres") as server:
        _fill(Path(name, "small"), rows // 10)
        small = _Backup(Path(name, "small"), Path(name, "of-small")).peaks()
        server.stop()
        _fill(server.data, rows)
        server.start()
        backup = _Backup(server.data, Path(name, "of-large"))
        large = backup.peaks()
        sent = _sent(server, backup, rows)
        memory = [
            compare(what, "MiB", [{"kvql": own, "a tenth of the rows": peer}], more_is_better=False)
            for what, own, peer in zip(("memory of the follower", "memory of a restore"), large, small, strict=True)
        ]
        return [_lost(server, backup), sent, _tpc_b(server, backup, programs), *memory]


def _sent(server: Server, backup: _Backup, rows: int) -> Figure:
    with server.connect("main") as con, backup.followed():
        before = _size(backup.far)
        for n in range(UPDATES):
            con.execute("UPDATE t SET n = 2 WHERE id = ?", [1 + n * (rows // UPDATES)])
            time.sleep(0.1)
        backup.catch_up()
        sizes = {"kvql": (_size(backup.far) - before) / 1000, "the store": _size(server.data) / 1000}
    return compare(f"sent for {UPDATES} updates in ten seconds", "kB", [sizes], more_is_better=False)


def _lost(server: Server, backup: _Backup) -> Figure:
    losses = []
    keys = itertools.count(1)
    with server.connect("main") as con:
        for _ in range(ROUNDS):
            confirmed = {}
            with backup.followed():
                ends_s = time.monotonic() + 3 + random.random()
                while time.monotonic() < ends_s:
                    con.execute("UPDATE t SET n = 3 WHERE id = ?", [next(keys)])
                    confirmed[con.last_revision] = time.monotonic()
            restored, _ = backup.restore()
            losses.append(ends_s - min([ends_s, *(at for revision, at in confirmed.items() if revision > restored)]))
    return Figure("commits lost with the disk, worst of three", max(losses), "s")


def _tpc_b(server: Server, backup: _Backup, programs: Path) -> Figure:
    assert server.process is not None
    options, process = port.options(server), server.process.pid
    arguments = ["-n", "-Mprepared", "-c8", f"-t{COMMITS // 8}"]
    for warming in (["-i"], arguments):
        _pgbench_s(programs, options, process, warming)
    rounds = []
    for _ in range(ROUNDS):
        without = _pgbench_s(programs, options, process, arguments)
        with backup.followed() as follower:
            before = _cpu_s(follower)
            own = _pgbench_s(programs, options, process, arguments)
            backup.catch_up()
            own += _cpu_s(follower) - before
        rounds.append({"kvql": 1e3 * own / COMMITS, "without": 1e3 * without / COMMITS})
    return compare("TPC-B with the follower, CPU time of a commit", "ms", rounds, more_is_better=False)
