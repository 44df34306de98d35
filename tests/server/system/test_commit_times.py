"""Commits are never dated before their statements, and a wrong clock's commit times never advance the store's time."""

import os
import random
from contextlib import ExitStack, closing, contextmanager
from itertools import accumulate, count

import pytest
from kvql_server.engines.disk import clock_file
from kvql_server.engines.hashtable.commit_times import Progress
from kvql_server.frontends import local
from kvql_server.system import uptime
from kvql_server.system.clock import PAUSE_MAX_US

import kvql
from kvql import errors
from kvql.values import from_micros, to_micros
from tests.machine import DAY_S, SECOND, Machine
from tests.repetitions import enough
from tests.server.tools.continuous_backup.rig import run
from tests.spilling import spill_early

pytestmark = pytest.mark.skipif(not uptime.boot(), reason="this system cannot detect a reboot")
HOUR_S = 3600


class Site:
    """A folder on a simulated machine. Each connection has an engine and a clock of its own, as a process does."""

    def __init__(self, folder):
        self.folder = folder
        self.machine = Machine()

    def connect(self):
        self.machine.wait(0.01)
        con = kvql.connect(self.folder, autocommit=True)
        local._open.clear()  # the next connection must not share its engine
        return con

    def run(self, script):
        with self.connect() as con:
            con.executescript(script)

    @property
    def system(self):
        return self.machine.true + self.machine.wrong_s * SECOND

    def pause(self, seconds):
        self.machine.begun += seconds * SECOND

    @contextmanager
    def wrong_clock(self, seconds=8 * HOUR_S):
        self.machine.wrong_s = seconds
        yield
        self.machine.wrong_s = 0
        self.machine.wait(1)


@pytest.fixture
def site(tmp_path, monkeypatch, without_syncs):
    made = Site(tmp_path / "store")
    monkeypatch.setattr(local, "SystemClock", made.machine.clock)
    monkeypatch.setattr(local, "_open", {})
    made.run("UPSERT a 1; UPSERT token 'old' TTL 2h; ALTER NAMESPACE main SET (history = '1h'); UPSERT a 2")
    made.machine.wait(10)
    return made


def value(con, statement, *parameters):
    [(found,)] = con.execute(statement, parameters).fetchall()
    return found


def now(con):
    return to_micros(value(con, "SELECT now()"))


def written_at(con, key):
    return to_micros(value(con, "SELECT key.updated_at WHERE key = ?", key))


def assert_nothing_is_erased(site):
    with site.connect() as con:
        assert now(con) == site.system
        assert con.get("token") == "old"
        assert value(con, "SELECT count(*) FROM HISTORY OF main WHERE key = 'a' AND value = 1") == 1


WRITES = {
    "single": lambda con: [con.execute("UPSERT new ?", [n]) for n in range(12)],
    "block": lambda con: con.executescript("BEGIN; UPSERT new 1; COMMIT"),
    "run": lambda con: con.executemany("PUT ? ?", [["new" + "r" * n, n] for n in range(50)]),
    "bulk": lambda con: con.execute(
        "INSERT (key, value) SELECT 'new' || repeat('r', n), repeat('v', 200) FROM generate_series(0, 200) AS g (n)"
    ),
}


@pytest.fixture(params=WRITES)
def write(request, monkeypatch):
    """Return a function that writes the key ``new`` by one of the ways to commit."""
    bulk_commits = spill_early(monkeypatch, 20_000)
    yield WRITES[request.param]
    assert bool(bulk_commits) == (request.param == "bulk")


@pytest.mark.parametrize("is_running", [False, True])
def test_a_row_is_as_new_as_its_statement_after_a_pause(site, write, is_running):
    with site.connect() as running:
        site.pause(8 * HOUR_S)
        with site.connect() as new:
            con = running if is_running else new
            assert now(con) == site.system
            write(con)
            assert written_at(con, "new") == site.system


@pytest.mark.guarantee("commit-order")
@pytest.mark.parametrize("then", ["", "VACUUM", "reboot"])
def test_commits_under_a_wrong_clock_advance_nothing(site, write, then):
    with site.connect() as running:
        with site.wrong_clock(), site.connect() as con:
            write(con)
            wrong = written_at(con, "new")
            if then == "VACUUM":
                con.execute(then)
        assert (running.get("token"), now(running)) == ("old", site.system)
    if then == "reboot":
        os.remove(site.folder / clock_file.NAME)
    assert_nothing_is_erased(site)
    with site.connect() as con:
        con.execute("DELETE FROM main WHERE key LIKE 'new%'")
        write(con)
        assert wrong < written_at(con, "new") < wrong + 100
    assert run("verify", site.folder).exit_code == 0


@pytest.mark.guarantee("commit-order")
def test_a_commit_is_not_dated_before_its_transaction(site):
    with site.connect() as con:
        with site.wrong_clock():
            con.execute("BEGIN")
            began = now(con)
        con.executescript("UPSERT new 1; COMMIT")
        assert written_at(con, "new") == began
    assert_nothing_is_erased(site)


def test_a_read_under_a_wrong_clock_leaves_no_trace(site):
    with site.connect() as con:
        with site.wrong_clock():
            assert con.get("token") is None
        con.execute("UPSERT new 1")
        assert written_at(con, "new") == site.system


@pytest.mark.parametrize("statement", ["GET a", "VACUUM"])
def test_an_expiry_under_a_wrong_clock_leaves_commit_times_alone(site, statement):
    site.run("UPSERT brief 1 TTL 1s")
    site.machine.wait(5)
    with site.wrong_clock():
        site.run(statement)
    with site.connect() as con:
        con.execute("UPSERT new 1")
        assert written_at(con, "new") == site.system


def test_a_jump_that_has_lasted_is_not_taken_back(site):
    with site.connect() as con, site.wrong_clock():
        for _ in range(3):
            con.execute("UPSERT new 1")
            site.machine.wait(31)
        followed = now(con)
    with site.connect() as con:
        assert now(con) >= followed - 31 * SECOND


def test_a_wrong_clock_after_an_idle_pause_gets_its_own_minute(site):
    with site.connect() as con:
        site.pause(600)
        assert now(con) == site.system
        site.machine.wait(100)
        with site.wrong_clock():
            con.executescript("UPSERT new 1; VACUUM")
    assert_nothing_is_erased(site)


def test_an_idle_process_counts_a_pause_from_where_the_others_are(site):
    with site.connect() as idle:
        for _ in range(2):
            site.machine.wait(100)
            site.pause(2 * DAY_S)
            site.run("HAS a")
        assert now(idle) == site.system


def test_a_table_that_is_dropped_after_a_pause_keeps_its_whole_period(site):
    site.run("CREATE TABLE t (n int, secret text) WITH (history = '1h'); INSERT INTO t VALUES (1, 'x')")
    site.pause(8 * HOUR_S)
    with site.connect() as con:
        con.execute("ALTER TABLE t DROP COLUMN secret")
        dropped = con.last_revision
        con.execute("DROP TABLE t")
        site.machine.wait(600)
        con.executescript(f"VACUUM; RESTORE NAMESPACE t; RESTORE REVISION {dropped}")
        assert value(con, "SELECT secret FROM t") == "x"


@pytest.mark.parametrize("purge", ["DROP NAMESPACE t PURGE", "PURGE FROM t WHERE n = 1"])
def test_a_purge_does_not_wait_for_commit_times(site, purge):
    with site.wrong_clock():
        site.run("CREATE TABLE t (n int PRIMARY KEY, v text); INSERT INTO t VALUES (1, 'top secret'); VACUUM")
    site.run(purge)
    assert not [path.name for path in site.folder.iterdir() if b"top secret" in path.read_bytes()]


def test_an_undo_tells_a_row_from_its_successor_while_commit_times_stand_still(site):
    with site.wrong_clock():
        site.run("UPSERT new 1")
    with site.connect() as con:
        con.execute("UPSERT row 1")
        first = value(con, "SELECT key.created_at WHERE key = 'row'")
        con.executescript("DELETE row; UPSERT row 1")
        assert value(con, "SELECT key.created_at WHERE key = 'row'") > first


@pytest.mark.parametrize("then", ["VACUUM", "TRUNCATE cache", "DROP NAMESPACE cache; VACUUM"])
def test_a_namespace_without_history_is_not_reported_as_shortened(site, caplog, then):
    site.run("CREATE NAMESPACE cache WITH (history = '0s')")
    with site.wrong_clock():
        site.run("INSERT INTO cache VALUES ('k', 1)")
    site.run(f"UPDATE cache SET value = 2; {then}; VACUUM")
    assert "shortened" not in caplog.text


def test_the_record_of_progress_is_bounded_and_never_knows_too_much():
    rng = random.Random(0)
    progress = Progress()
    times = list(accumulate(rng.choice([100, 20_000, SECOND]) for _ in range(20_000)))
    for revision, time in enumerate(times, 1):
        progress.note(time, revision)
    assert len(progress._marks) <= 4096
    assert all(progress.reached_by(times[count] - 1) <= count for count in range(0, len(times), 7))
    assert (progress.reached_by(times[0]), progress.reached_by(times[-1])) == (1, len(times))


# ── queues ────────────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize("take", ["TAKE FROM q FOR 10m", "TAKE FROM q FOR 10m WAIT 1ms"])
def test_a_job_that_was_pushed_under_a_wrong_clock_is_taken(site, take):
    push = "INSERT INTO q (job, due) VALUES (?, now() + ? * 1s)"
    site.run("CREATE QUEUE q")
    with site.connect() as con:
        for _ in range(12):  # often enough to take the fast path
            assert not con.execute(take).fetchall()
        con.execute(push, ["planned before", 8 * HOUR_S])
        with site.wrong_clock():
            for job, delay_s in ("first", 0), ("delayed", 5), ("second", 0):
                site.machine.wait(10)
                con.execute(push, [job, delay_s])
        con.execute(push, ["planned after", 8 * HOUR_S - 10])
        con.execute(push, ["ordinary", 0])
        taken = [job for _ in range(12) for _, job, _ in con.execute(take).fetchall()]
        assert taken == ["ordinary", "first", "second"]
        assert value(con, "SELECT max(due) - now() FROM q WHERE tries = 1").total_seconds() == 600


def test_a_view_of_a_queue_can_be_polled_after_a_wrong_clock(site):
    with site.wrong_clock():
        site.run("CREATE QUEUE q; CREATE VIEW urgent AS SELECT * FROM q WHERE max_tries = 1")
    with site.connect() as con:
        assert con.execute("TAKE FROM urgent").fetchall() == []


# ── reading by time ───────────────────────────────────────────────────────────────────────────────────────────────

READS = [
    "SELECT value FROM main AS OF TIMESTAMP ?",
    "SELECT (SELECT count(*) FROM main AS OF TIMESTAMP ?)",
    "SHOW DIFF FROM main AS OF TIMESTAMP ?",
    "SHOW HISTORY WHERE time > ?",
    "SHOW HISTORY WHERE comment = 'x' OR ? < time",
]
RESTORES = ["RESTORE FROM main AS OF TIMESTAMP ?", "RESTORE REVISION WHERE time > ?"]


@pytest.mark.guarantee("commit-order")
@pytest.mark.parametrize("later_s", [0, 9 * HOUR_S])
@pytest.mark.parametrize("is_used", [False, True])
def test_a_time_in_the_period_is_doubted(site, later_s, is_used):
    site.run("ALTER NAMESPACE main SET (history = '7d')")
    before = from_micros(site.system)
    site.machine.wait(5)
    with site.wrong_clock():
        site.run("UPSERT a 3")
    inside = from_micros(site.system)
    if is_used:
        site.run("HAS a")
        site.pause(later_s)  # this hides that the clock has been set back
    else:
        site.machine.wait(later_s)
    with site.connect() as con:
        for read in READS:
            with pytest.warns(kvql.ResultWarning, match="the system clock was wrong"):
                con.execute(read, [inside]).fetchall()
            con.execute(read, [before]).fetchall()
        for restore in RESTORES:
            with pytest.raises(kvql.Error, match="cannot restore by the time") as raised:
                con.execute(restore, [inside])
            assert raised.value.sqlstate == errors.NOT_READY
            assert "REVISION" in raised.value.hint
        assert con.get("a") == 3
        con.execute(RESTORES[0], [before])
        assert con.get("a") == 2


CONDITIONS = {
    "now() - time < 2s": True,
    "time + 2s > now()": True,
    "clock_timestamp() - time < 2s": True,
    "now() - time BETWEEN 2s AND 3s": True,
    "extract(epoch FROM now() - time) < 2": True,
    "extract(minute FROM time) < 30": True,
    "date_trunc('second', time) = date_trunc('second', now() - 2s)": True,
    "time IN (now() - 2s, now() - 3s)": True,
    "NOT (deleted = 0 AND time::text LIKE '% 05:%')": True,
    "CASE WHEN now() - time < 2s THEN updated ELSE 0 END > 0": True,
    "time > now() - updated * 1s": True,
    "now() - time < 65s": False,
    "clock_timestamp() - time < 65s": False,
    "age(now(), time) < 65s AND updated > 0": False,
    "time::date = current_date AND time > now() - 65s": False,
    "CASE WHEN now() - time < 65s THEN updated ELSE 0 END > 0": False,
    "time > '2026-01-02 02:50:50Z' AND time IS NOT NULL": False,
}
"""Whether each condition tells the moments of the period apart, a minute after the clock was corrected."""


@pytest.mark.parametrize(("condition", "is_doubted"), CONDITIONS.items())
def test_any_condition_on_a_time_in_the_period_is_doubted(site, condition, is_doubted):
    with site.wrong_clock():
        site.run("UPSERT a 3")
    site.machine.wait(60)
    with site.connect() as con:
        if is_doubted:
            with pytest.warns(kvql.ResultWarning, match="the system clock was wrong"):
                con.execute(f"SHOW HISTORY WHERE {condition}").fetchall()
            with pytest.raises(kvql.Error, match="cannot restore by the time"):
                con.execute(f"RESTORE REVISION WHERE {condition}")
        else:
            con.execute(f"RESTORE REVISION WHERE {condition}")
        assert con.get("a") == (3 if is_doubted else 2)


def test_a_time_in_a_pause_is_not_doubted(site):
    site.run("ALTER NAMESPACE main SET (history = '7d'); CREATE NAMESPACE brief WITH (history = '0s')")
    site.pause(8 * HOUR_S)
    with site.connect() as con:
        con.executescript("UPSERT a 3; INSERT INTO brief (key, value) VALUES ('k', 1)")
        site.machine.wait(1)
        with pytest.raises(kvql.Error, match="no longer in the history"):
            con.execute("SELECT * FROM brief AS OF TIMESTAMP now() - 1h")
        for _ in range(2):
            con.execute("RESTORE a AS OF TIMESTAMP now() - 1h")
            assert con.get("a") == 2
            site.machine.wait(100)
            con.execute("UPSERT a 4")


# ── random jumps ──────────────────────────────────────────────────────────────────────────────────────────────────


class Scenario:
    """Runs several processes through pauses, wrong clocks and restarts, and checks them against a model."""

    def __init__(self, site, rng, processes):
        self.site = site
        self.rng = rng
        self.processes = processes
        self.open = []
        self.numbers = count()
        self.last_commit = 0
        self.last_revision = 0
        self.lock_ends = 0
        """When the lock expires by the system clock."""
        self.tokens = {}
        """The expiry time of each pair that must stay."""
        self.undoable = {}
        """The true time at which each row was deleted."""

    def process(self):
        if not self.open or (len(self.open) < 3 and self.rng.random() < 0.3):
            self.open.append(self.processes.enter_context(closing(self.site.connect())))
        return self.rng.choice(self.open)

    def write(self):
        con = self.process()
        key = f"row{next(self.numbers)}"
        began = now(con)
        assert began == self.site.system
        ttl_s = self.rng.choice([600, 2 * HOUR_S, 2 * DAY_S])
        con.execute(f"UPSERT ? 1 TTL {ttl_s}s", [key])
        revision = con.last_revision
        previous = self.last_commit
        earliest = max(began, previous)
        self.last_commit = written_at(self.process(), key)
        # while commit times stand still, each commit takes a microsecond
        assert earliest <= self.last_commit <= max(began, previous + revision - self.last_revision)
        self.last_revision = revision
        self.tokens[key] = began + ttl_s * SECOND

    def delete(self):
        key = f"deleted{next(self.numbers)}"
        con = self.process()
        con.execute("UPSERT ? 1", [key])
        self.last_commit = written_at(con, key)
        con.execute("DELETE ?", [key])
        self.undoable[key] = self.site.machine.true

    def lock(self):
        statement = "INSERT (key, value, key.ttl) VALUES ('lock', 1, 10m) ON CONFLICT DO NOTHING"
        con = self.process()
        is_taken = con.execute(statement).rowcount == 1
        assert is_taken == (self.lock_ends <= self.site.system)
        if is_taken:
            self.lock_ends = self.site.system + 600 * SECOND
            self.last_commit = written_at(con, "lock")

    def restart(self):
        if self.open:
            self.open.pop(self.rng.randrange(len(self.open))).close()

    def vacuum(self):
        self.process().execute("VACUUM")

    def work(self):
        for _ in range(self.rng.randint(1, 5)):
            self.rng.choice([self.write, self.write, self.delete, self.lock, self.lock, self.restart, self.vacuum])()
            self.site.machine.wait(self.rng.choice([0.001, 0.5, 5]))

    def jump(self):
        seconds = self.rng.choice([90, HOUR_S, 8 * HOUR_S, PAUSE_MAX_US // SECOND])
        if self.rng.random() < 0.5:
            self.site.pause(seconds)
            self.work()
            self.site.machine.wait(61)
        else:
            with self.site.wrong_clock(seconds):
                self.work()
            self.site.machine.wait(1)
        if self.rng.random() < 0.2:
            while self.open:
                self.restart()
            os.remove(self.site.folder / clock_file.NAME)  # a reboot makes it useless

    def check(self):
        con = self.process()
        true = self.site.machine.true
        assert now(con) == true
        keys = {key for (key,) in con.execute("SELECT key WHERE key LIKE 'row%'")}
        assert keys == {key for key, ends in self.tokens.items() if ends > true}
        kept = {key for (key,) in con.execute("SELECT key FROM HISTORY OF main WHERE value = 1")}
        assert kept >= {key for key, time in self.undoable.items() if time > true - HOUR_S * SECOND}


@pytest.mark.guarantee("commit-order")
@pytest.mark.long
@pytest.mark.parametrize("seed", range(enough(4, soak=200)))
def test_random_jumps_restarts_and_processes(site, seed):
    with ExitStack() as processes:
        scenario = Scenario(site, random.Random(seed), processes)
        for _ in range(8):
            scenario.jump()
            scenario.check()
            scenario.work()
            site.machine.wait(scenario.rng.choice([0, 100, 2 * HOUR_S]))
    assert run("verify", site.folder).exit_code == 0
