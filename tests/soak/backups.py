"""Kill a server, the follower of its backup and restores at random steps, while the far end fails and loses answers.

One client makes small and bulk commits, merges and purges, and a model has the state after each. Every restore must
equal that state at its revision. Sometimes the disk is lost, and the restored store goes on with the old URL.
"""

from __future__ import annotations

import itertools
import random
import re
import shutil
import signal
import sys
import tempfile
import threading
import time
from collections import Counter
from pathlib import Path
from typing import NamedTuple

from kvql_server.system import backup_reports, exits

import kvql
from tests import preloaded
from tests.checkout import ROOT
from tests.server.tools.continuous_backup.rig import KEY
from tests.servers import WAIT_S, Server, wait_until
from tests.spilling import SERVER_PREFIX

STATEMENTS = 14
"""The number of statements in a round."""
KINDS = ["commits"] * 4 + ["bulk commits", "purges"] * 2 + ["deletions", "merges", "erasures"]
FAILING = 0.15
KILLING = 0.01


class State(NamedTuple):
    revision: int
    rows: dict[int, int]
    has_side: bool
    """Whether the table ``side`` exists."""
    is_exact: bool = True
    """Otherwise, the state began at some revision after that of the one before it."""


def content(con):
    tables = {name for name, *_ in con.execute("SHOW TABLES")}
    return dict(con.execute("SELECT id, n FROM t").fetchall()), "side" in tables


class Run:
    def __init__(self, folder: Path, url: str, seed: int):
        self.rng = random.Random(seed)
        self.seeds = random.Random(seed)
        """For the processes. Their number depends on timing, and must not change the statements."""
        self.counts = Counter()
        self.folder = folder
        self.url = url
        (folder / "key").write_bytes(KEY)
        self.server = Server(folder, arguments=("--checkpoint-interval", "0.3"), prefix=SERVER_PREFIX, keeps_port=True)
        self.follower = None
        self.con = None
        self.states = []
        self.step = 0

    def launch(self, *arguments, killing=KILLING):
        faults = map(str, (self.seeds.randrange(2**32), FAILING, killing))
        command = [sys.executable, "-m", "tests.server.tools.continuous_backup.rig", *faults, *map(str, arguments)]
        command += ["--key-file", str(self.folder / "key")]
        with tempfile.NamedTemporaryFile("w", dir=self.folder, suffix=".log", delete=False) as log:
            process = preloaded.popen(command, cwd=ROOT, stdout=log, stderr=log)
        process.log = Path(log.name)
        return process

    def keep_following(self):
        if self.follower is not None and self.follower.poll() is None:
            return
        if self.follower is not None:
            assert self.follower.returncode == -signal.SIGKILL, self.follower.log.read_text()
            self.counts["follower kills"] += 1
        flags = ["--follow", "--keep", "2s"]
        if self.counts["lost disks"] and not any(one.point for one in backup_reports.read_all(self.server.data)):
            flags.append("--take-over")
        self.follower = self.launch("backup", self.server.data, self.url, *flags, killing=0.003)

    def start_server(self):
        self.con = self.server.start().connect("main")

    def restart_server(self):
        self.server.kill()
        self.server.start()

    def revision(self):
        return int(next(row[-1] for row in self.con.execute("SHOW STATUS") if row[0] == "commits_total"))

    # ── writing ───────────────────────────────────────────────────────────────────────────────────────────────

    def choose(self):
        """Return the kind and text of a statement, and the state after it."""
        self.step += 1
        n, low = self.step, self.rng.randrange(1000)
        _, rows, has_side, _ = self.states[-1]
        kind = self.rng.choice(KINDS)
        if kind == "merges":
            return kind, "VACUUM", (rows, has_side)
        if kind == "erasures":
            kept = {key: value for key, value in rows.items() if not low <= key < low + 100}
            return kind, f"PURGE FROM t WHERE id >= {low} AND id < {low + 100}", (kept, has_side)
        if kind == "purges" and has_side:
            return kind, "DROP NAMESPACE side PURGE", (rows, False)
        if kind == "purges":
            return "tables", "CREATE TABLE side AS SELECT id, n FROM t", (rows, True)
        if kind == "deletions":
            kept = {key: value for key, value in rows.items() if not low <= key < low + 30}
            return kind, f"DELETE FROM t WHERE id >= {low} AND id < {low + 30}", (kept, has_side)
        high = low + (300 if kind == "bulk commits" else 0)
        text = f"INSERT INTO t SELECT g, {n}, md5(g::text) FROM generate_series({low}, {high}) g"
        changed = rows | dict.fromkeys(range(low, high + 1), n)
        return kind, f"{text} ON CONFLICT (id) DO UPDATE SET n = {n}", (changed, has_side)

    def write(self, *, kills):
        fatal = self.rng.randrange(STATEMENTS) if kills else None
        for at in range(STATEMENTS):
            self.keep_following()
            kind, text, after = self.choose()
            killer = threading.Timer(self.rng.random() * 0.03, self.restart_server)
            if at == fatal:
                killer.start()
            try:
                self.con.execute(text)
                possible = [after]
                self.counts[kind] += 1
            except kvql.Error:
                assert at == fatal
                possible = [after, self.states[-1][1:3]]
            if at == fatal:
                killer.join()
                self.counts["server kills"] += 1
                self.con.close()
                self.con = self.server.connect("main")
                after = content(self.con)
                assert after in possible
            is_exact = at != fatal and kind in ("commits", "bulk commits")
            self.states.append(State(self.con.last_revision if is_exact else self.revision(), *after, is_exact))
            time.sleep(self.rng.random() * 0.05)

    # ── restoring ─────────────────────────────────────────────────────────────────────────────────────────────

    def backed_up(self):
        self.keep_following()
        return max((report.revision for report in backup_reports.read_all(self.server.data)), default=0)

    def restore(self, to, least):
        """Restore until it works. Return the index of the state, which must not be before the revision ``least``."""
        for attempt in itertools.count():
            assert attempt < 100, "no restore succeeds"
            # the seeds of the processes depend on timing, and a short run must have a killed restore with any of them
            killing = 0.02 / (1 + attempt) ** 2 if self.counts["restore kills"] else 0.2
            process = self.launch("restore", self.url, to, killing=killing)
            code = process.wait(WAIT_S)
            assert code in (0, -signal.SIGKILL) or (code == exits.FOLDER and "planted" in process.log.read_text()), (
                process.log.read_text()
            )
            self.counts["restore kills"] += code < 0
            if (to / "MANIFEST").exists():  # even if it was killed at its very end
                break
            assert code
        self.counts["restores"] += 1
        verified = preloaded.run([self.server.programs / "kvql-server", "verify", to], capture_output=True, text=True)
        assert verified.returncode == 0, verified.stdout
        revision = int(re.search(r"no (?:other )?problems found \(checked up to revision (\d+)", verified.stdout)[1])
        assert revision >= least
        at = max(at for at, state in enumerate(self.states) if state.revision <= revision)
        possible = [at, *[at + 1 for state in self.states[at + 1 : at + 2] if not state.is_exact]]
        with kvql.connect(to, read_only=True) as con:
            found = content(con)
        matches = [at for at in possible if self.states[at][1:3] == found]
        assert matches, f"revision {revision} in {to} is not the state of the store"
        return matches[0]

    def rehearse(self):
        to = self.folder / "back"
        if self.rng.random() < 0.5:
            to.mkdir()
        self.restore(to, self.backed_up())
        shutil.rmtree(to)

    def lose_the_disk(self):
        least = self.backed_up()
        self.stop()
        shutil.rmtree(self.server.data)
        del self.states[self.restore(self.server.data, least) + 1 :]
        self.counts["lost disks"] += 1
        self.start_server()
        self.states[-1] = self.states[-1]._replace(revision=min(self.states[-1].revision, self.revision()))

    def begin(self):
        self.start_server()
        self.con.execute("CREATE TABLE t (id int PRIMARY KEY, n int, body text)")
        self.states.append(State(self.revision(), {}, False))
        wait_until(lambda: self.backed_up() >= self.states[0].revision)

    def play(self, number):
        self.write(kills=number % 3 == 1)
        if number % 3 == 0:
            self.follower.kill()
            self.follower.wait()
        if number % 6 == 2:
            self.lose_the_disk()
        else:
            self.rehearse()

    def end(self):
        """In the end, the backup has everything, and the last commit can be undone in a restored store."""
        self.con.execute("INSERT INTO t VALUES (-1, 0, '')")
        last, before = self.con.last_revision, self.states[-1]
        self.states.append(State(last, before.rows | {-1: 0}, before.has_side))
        wait_until(lambda: self.backed_up() >= last)
        self.restore(self.folder / "back", last)
        with kvql.connect(self.folder / "back", autocommit=True) as con:
            con.execute(f"RESTORE REVISION {last}")
            assert content(con) == before[1:3]

    def stop(self):
        if self.con is not None:
            self.con.close()
        for process in filter(None, (self.follower, self.server.process)):
            process.kill()
            process.wait()
        self.follower = None


def run(folder, url, seed, rounds):
    played = Run(folder, url, seed)
    try:
        played.begin()
        for number in rounds:
            played.play(number)
        played.end()
    finally:
        played.stop()
    return played.counts


def soak(seconds: float, seed: int) -> str:
    ends = time.monotonic() + seconds
    folder = Path(tempfile.mkdtemp(prefix="kvql-soak-"))
    print(f"after a fault, the files stay in {folder}", flush=True)
    rounds = itertools.takewhile(lambda number: time.monotonic() < ends, itertools.count())
    counts = run(folder, f"file://{folder}/far", seed, rounds)
    shutil.rmtree(folder)
    return ", ".join(f"{count} {name}" for name, count in sorted(counts.items()))
