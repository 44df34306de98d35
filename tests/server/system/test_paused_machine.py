"""After a pause of the machine, statements use the system's clock, but nothing is erased because of it."""

import subprocess
import sys
import time
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime
from functools import partial

import pytest
import time_machine
from kvql_server.engines.disk import clock_file
from kvql_server.engines.disk.os_files import OsFiles
from kvql_server.system import uptime
from kvql_server.system.clock import SystemClock
from kvql_shell.main import main

import kvql
from kvql.cache.invalidation import StaleKeys, seen_revision
from tests.machine import DAY_S, SECOND, Machine
from tests.server.tools.continuous_backup.rig import Backup, run
from tests.server.tools.store_repair.test_discard_damaged import damage_first_block, discarded
from tests.servers import PASSWORD, Server, wait_until

pytestmark = pytest.mark.skipif(not uptime.boot(), reason="this system cannot detect a reboot")
PAUSE_S = 8 * 3600


@pytest.fixture
def folder(tmp_path, without_syncs):
    with kvql.connect(tmp_path / "store", autocommit=True) as con:
        con.executescript("UPSERT a 1; UPSERT token 'old' TTL 1h; ALTER NAMESPACE main SET (history = '1h')")
    return tmp_path / "store"


@contextmanager
def after_pause(folder, **options):
    with time_machine.travel(time.time() + PAUSE_S), kvql.connect(folder, autocommit=True, **options) as con:
        yield con


def column(con, statement):
    return [row[0] for row in con.execute(statement)]


def leads_s(machine, clock):
    """Return how far the store's time and the statement time are ahead of the machine's uptime."""
    return [round((one - machine.true) / SECOND) for one in (clock.now(), clock.statement_time())]


def reopened(machine, folder, jump_s):
    for machine.wrong_s in 0, jump_s:
        clock = machine.clock()
        clock_file.start(clock, OsFiles(), str(folder), machine.begun, may_write=True)
    return clock


@pytest.mark.parametrize(("jump_s", "used_s"), [(120, 120), (3 * DAY_S, 3 * DAY_S), (3 * DAY_S + 60, 0)])
def test_a_pause_lasts_up_to_three_days(tmp_path, jump_s, used_s):
    machine = Machine()
    clock = reopened(machine, tmp_path, jump_s)
    assert leads_s(machine, clock) == [0, used_s]
    machine.wait(61)
    assert leads_s(machine, clock) == [jump_s, jump_s]


def test_a_jump_while_a_server_is_running_is_no_pause(tmp_path):
    machine = Machine()
    clock = reopened(machine, tmp_path, PAUSE_S)
    for machine.wrong_s, used_s in (DAY_S, PAUSE_S), (0, 0), (PAUSE_S, 0):
        machine.wait(1)
        assert leads_s(machine, clock) == [0, pytest.approx(used_s, abs=5)]


@pytest.mark.guarantee("commit-order")
def test_statements_use_the_system_clock(folder):
    with kvql.open(folder) as store:
        store.queue("jobs").push(1, delay=3600)
    with after_pause(folder) as con, kvql.open(folder) as store:
        for _ in range(12):  # often enough to take the fast paths
            store.set("fresh", 1, 3600)
            query = "SELECT now(), clock_timestamp(), key.expires_at - 1h, key.updated_at WHERE key = 'fresh'"
            assert [one.timestamp() for one in con.execute(query).fetchone()] == [
                pytest.approx(time.time(), abs=60)
            ] * 4
            assert (store.get("token"), list(store), len(store)) == (None, ["a", "fresh"], 2)
        assert store.queue("jobs").take().value == 1


def test_as_of_sees_the_state_before_the_pause(folder):
    with after_pause(folder) as con:
        con.execute("UPSERT a 2")
        assert column(con, "SELECT value FROM main AS OF TIMESTAMP now() - 1m") == [1]
        assert column(con, "SELECT value FROM main AS OF TIMESTAMP now()") == [2]


@pytest.mark.guarantee("commit-order")
@pytest.mark.long
def test_a_wrong_clock_erases_nothing(folder):
    with kvql.connect(folder, autocommit=True) as con:
        con.executescript("""
            CREATE TABLE gone (n int) WITH (history = '1h'); INSERT INTO gone VALUES (1); DROP TABLE gone;
            PUSH list 1, 2; UPDATE main SET key.ttl = 1h WHERE key = 'list'; DELETE a
        """)
        mistake = con.last_revision
    with after_pause(folder) as con:
        con.executescript("BEGIN; HAS token; UPSERT b 2; COMMIT; SHOW HISTORY; CREATE TABLE t (n int); DROP TABLE t")
        assert column(con, "SELECT value FROM HISTORY OF main WHERE key = 'token'") == ["old"]
        con.executescript(f"RESTORE REVISION {mistake}; VACUUM")
    with kvql.connect(folder, autocommit=True) as con:
        con.execute("RESTORE NAMESPACE gone")
        assert column(con, "SELECT n FROM gone") == [1]
        assert column(con, "SELECT key ORDER BY key") == ["a", "b", "list", "token"]
        assert column(con, "SELECT value FROM MEMBERS OF main") == [1, 2]
        assert column(con, f"SELECT value FROM main AS OF REVISION {mistake - 1} WHERE key = 'a'") == [1]


@pytest.mark.parametrize(
    "write",
    [
        "PUT token 'new'",
        "UPSERT token 'new'",
        "INSERT (key, value) VALUES ('token', 'new') ON CONFLICT DO NOTHING",
        "BEGIN; COUNT; HAS token; PUT token 'new'; COMMIT",
    ],
)
def test_overwriting_a_hidden_pair_keeps_its_value_in_the_history(folder, write):
    with after_pause(folder) as con:
        con.executescript(write)
        revision = con.last_revision
        assert con.execute("SELECT value, key.version, key.ttl WHERE key = 'token'").fetchall() == [("new", 1, None)]
    with kvql.connect(folder, autocommit=True) as con:
        assert column(con, "SELECT value FROM HISTORY OF main WHERE key = 'token' ORDER BY key.revision") == [
            "old",
            "new",
        ]
        con.execute(f"RESTORE REVISION {revision}")
        assert con.get("token") == "old"


def test_a_hidden_list_starts_again(folder):
    with kvql.connect(folder, autocommit=True) as con:
        con.executescript("PUSH list 1, 2; UPDATE main SET key.ttl = 1h WHERE key = 'list'")
    with after_pause(folder) as con:
        con.execute("PUSH list 3")
        assert column(con, "SELECT value FROM MEMBERS OF main") == [3]


@pytest.mark.parametrize("rows", [1, pytest.param(30_000, marks=pytest.mark.long)])
def test_a_row_can_take_the_unique_values_of_hidden_rows(folder, rows):
    with kvql.connect(folder, autocommit=True) as con:
        con.executescript("""
            CREATE TABLE t (id int PRIMARY KEY, a int UNIQUE, b int UNIQUE);
            INSERT INTO t VALUES (-1, 1, -1), (-2, -2, 1), (-3, -3, -3); UPDATE t SET key.ttl = 1h; VACUUM
        """)
    with after_pause(folder, limits={"spill_bytes": "1MB"}) as con:
        con.execute("INSERT INTO t SELECT n, n, n FROM generate_series(1, ?) AS g (n)", [rows])
    with kvql.connect(folder) as con:
        assert column(con, "SELECT id FROM t WHERE id < 2 ORDER BY id") == [-3, 1]


def test_a_delayed_deletion_spares_a_value_from_after_the_pause(folder):
    with after_pause(folder), kvql.Cache(folder) as cache:
        stale = StaleKeys()
        stale.add(["lock"])
        cache["lock"] = "theirs"
        stale.delete(cache)
        assert (dict(cache), bool(stale)) == ({"lock": "theirs"}, False)


def test_a_delayed_deletion_spares_a_value_from_between_the_failure_and_the_pause(folder):
    with kvql.Cache(folder) as cache:
        cache["page"] = "old"
        stale = StaleKeys()
        stale.add(["page", "lock"], seen_revision(cache))
        cache["lock"] = "theirs"
    with after_pause(folder), kvql.Cache(folder) as cache:
        stale.delete(cache)
        assert dict(cache) == {"lock": "theirs"}


def test_a_delayed_deletion_works_while_commit_times_are_ahead(folder):
    with after_pause(folder) as con:
        con.execute("UPSERT a 2")
    with kvql.Cache(folder) as cache:
        cache.update(page="old", lock="old")
        stale = StaleKeys()
        stale.add(["page", "lock"], seen_revision(cache))
        cache["lock"] = "theirs"
        stale.delete(cache)
        assert dict(cache) == {"lock": "theirs"}


def test_a_dead_job_keeps_its_error(folder):
    with after_pause(folder) as con, kvql.open(folder) as store:
        jobs = store.queue("jobs")
        jobs.push(1, max_tries=1)
        jobs.take().retry(error="broken")
        assert jobs.take() is None
        assert column(con, "SELECT error FROM jobs") == ["broken"]


@pytest.mark.long
def test_copies_and_exports_include_hidden_pairs(folder, tmp_path):
    kvql.open(tmp_path / "copy").close()
    with after_pause(folder, files=tmp_path) as con:
        con.execute("EXPORT main TO 'main.kvql'")
    assert "token" in (tmp_path / "main.kvql").read_text()
    with time_machine.travel(time.time() + PAUSE_S):
        assert main(["copy", str(folder), str(tmp_path / "copy")]) == 0
    with kvql.open(tmp_path / "copy") as copy:
        assert dict(copy) == {"a": 1, "token": "old"}


@pytest.mark.long
@pytest.mark.parametrize("jump_s", [PAUSE_S, 400 * DAY_S])
def test_a_copy_to_a_new_store_doubts_the_clock_as_its_source_does(folder, tmp_path, jump_s):
    with time_machine.travel(time.time() + jump_s):
        assert main(["copy", str(folder), str(tmp_path / "new" / "copy")]) == 0
    assert_is_intact(tmp_path / "new" / "copy")


@pytest.mark.parametrize("jump_s", [PAUSE_S, 400 * DAY_S])
def test_a_read_only_export_includes_hidden_pairs(folder, tmp_path, jump_s):
    with time_machine.travel(time.time() + jump_s), kvql.connect(folder, read_only=True, files=tmp_path) as con:
        assert con.get("token") is None
        con.rollback()
        con.autocommit = True
        con.execute("EXPORT main TO 'main.kvql'")
    assert "token" in (tmp_path / "main.kvql").read_text()


@pytest.mark.parametrize("jump_s", [PAUSE_S, 400 * DAY_S])
@pytest.mark.parametrize("is_running", [False, True])
def test_a_backup_keeps_its_points_until_a_jump_has_lasted(folder, tmp_path, monkeypatch, jump_s, is_running):
    backup = Backup(tmp_path / "far")
    assert run("backup", folder, backup.url, "--keep", "1h").exit_code == 0
    with kvql.open(folder) as store:
        store["a"] = 2
    with ExitStack() as stack:
        send = stack.enter_context(backup.writer(folder)).once if is_running else partial(backup.send, folder)
        send()
        with time_machine.travel(time.time() + jump_s):
            send()
            assert len(backup.objects("points")) == 2
            steady, from_kernel = SystemClock.steady, uptime.from_kernel
            monkeypatch.setattr(SystemClock, "steady", lambda clock: steady(clock) + 61 * SECOND)
            monkeypatch.setattr(uptime, "from_kernel", lambda: from_kernel() and from_kernel() + 61 * SECOND)
            send()
            assert len(backup.objects("points")) == 1


def distinct_time():
    """Return a time that is clearly between two statements. Processes know the machine's uptime only to 10 ms."""
    time.sleep(0.03)
    moment = datetime.now(UTC)
    time.sleep(0.03)
    return moment.isoformat()


def assert_is_intact(folder):
    with kvql.connect(folder, autocommit=True) as con:
        assert column(con, "SELECT now()")[0].timestamp() < time.time() + 60
        assert con.get("token") == "old"


@pytest.mark.guarantee("commit-order")
@pytest.mark.long
@pytest.mark.parametrize("sends_under_wrong_clock", [False, True])
@pytest.mark.parametrize("then", ["UPSERT a 3", "UPSERT a 3; VACUUM"])
def test_backups_know_about_a_wrong_clock(folder, tmp_path, sends_under_wrong_clock, then):
    backup = Backup(tmp_path / "far")
    with backup.writer(folder) as writer:
        writer.send()
        before = distinct_time()
        with after_pause(folder) as con:
            if sends_under_wrong_clock:
                writer.send()
            con.execute("UPSERT a 2")
            revision = con.last_revision
            if sends_under_wrong_clock:
                writer.send()
        inside = distinct_time()
        with kvql.connect(folder, autocommit=True) as con:
            con.executescript(then)
        writer.send()
    for command, source in ("restore", backup.url), ("backup", folder):
        refused = run(command, source, tmp_path / "refused", "--as-of", inside)
        assert refused.exit_code and "the system clock was wrong" in refused.output and "revision" in refused.output
        for value, options in (1, ["--as-of", before]), (2, ["--as-of", revision]), (3, []):
            copy = tmp_path / f"{command}{value}"
            assert run(command, source, copy, *options).exit_code == 0
            assert_is_intact(copy)
            with kvql.open(copy) as store:
                assert store["a"] == value


@pytest.mark.long
def test_a_repair_does_not_adopt_commit_times(folder):
    with kvql.connect(folder, autocommit=True) as con:
        con.executescript("CREATE TABLE t (n int); INSERT INTO t VALUES (1); VACUUM; UPSERT a 2")
    with after_pause(folder) as con:
        con.execute("UPSERT b 1")
    damage_first_block(folder, "t")
    discarded(folder)
    assert_is_intact(folder)
    with kvql.connect(folder, autocommit=True) as con:
        assert column(con, "SELECT value FROM HISTORY OF main WHERE key = 'a'") == [1, 2]


def test_a_reset_of_commit_times_leaves_expiry_times_alone(folder):
    with after_pause(folder) as con:
        con.execute("UPSERT a 2")
    with kvql.connect(folder, autocommit=True) as con:
        con.execute("UPSERT token 'old' TTL 1h")
    assert run("reset-time", folder, "--yes").exit_code == 0
    assert_is_intact(folder)
    with kvql.connect(folder, autocommit=True) as con:
        con.execute("UPSERT a 3")
        assert column(con, "SELECT max(key.updated_at) <= now() FROM main") == [True]
        assert column(
            con, "SELECT value FROM main AS OF TIMESTAMP now() - INTERVAL '1 microsecond' WHERE key = 'a'"
        ) == [3]


def test_a_reset_lists_the_jobs_that_a_brief_wrong_clock_has_stranded(folder):
    with kvql.open(folder) as store:
        store.queue("jobs").push("before", delay=PAUSE_S + 200)
    with after_pause(folder), kvql.open(folder) as store:
        store.queue("jobs").push("taken")
        store.queue("jobs").take()
        store.queue("jobs").push("delayed", delay=600)
    with kvql.open(folder) as store:
        store.queue("jobs").push("after", delay=PAUSE_S + 300)
    output = run("reset-time", folder, "--yes").output
    assert "queue jobs has 2 jobs stranded" in output
    with kvql.connect(folder, autocommit=True) as con:
        con.execute(output.splitlines()[-1])
        waits = dict(con.execute("SELECT job, extract(epoch FROM due - now())::int FROM jobs").fetchall())
    assert waits == pytest.approx({"before": PAUSE_S + 200, "taken": 0, "delayed": 600, "after": PAUSE_S + 300}, abs=30)


@pytest.fixture
def server(tmp_path, monkeypatch):
    if sys.platform != "linux":
        pytest.skip("faketime also shifts the uptime on this system")
    started = Server(tmp_path).start()
    monkeypatch.setenv("KVQL_PASSWORD", PASSWORD)
    monkeypatch.setenv("KVQL_CA", str(started.ca))
    yield started
    started.stop()


def restart_after_pause(server):
    server.stop()
    library = subprocess.check_output(["faketime", "-m", "now", "printenv", "LD_PRELOAD"], text=True).strip()
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("LD_PRELOAD", library)
        patch.setenv("FAKETIME", "+8h")
        patch.setenv("FAKETIME_DONT_FAKE_MONOTONIC", "1")
        server.start()


@pytest.mark.long
def test_a_copy_from_a_restarted_server_includes_hidden_pairs(server, tmp_path):
    with server.connect("main") as con:
        con.executescript("UPSERT token 'old'; PUSH list 1; UPDATE main SET key.ttl = 1h")
        con.executescript("CREATE TABLE kv (key text PRIMARY KEY); INSERT INTO kv (key, key.ttl) VALUES ('k', 1h)")
    restart_after_pause(server)
    with server.connect("main") as con:
        assert column(con, "SELECT key") == []
    assert main(["copy", "--all", server.url, str(tmp_path / "copy")]) == 0
    with kvql.open(tmp_path / "copy") as copy:
        assert (copy["token"], copy.pull("list"), len(copy.open("kv"))) == ("old", 1, 1)


@pytest.mark.long
@pytest.mark.parametrize("options", [[], ["--replace"]])
def test_a_copy_to_a_restarted_server_drops_no_pairs(server, folder, options):
    with kvql.connect(folder, autocommit=True) as con:
        con.executescript("PUSH list 1, 2; UPDATE main SET key.ttl = 1h WHERE key = 'list'")
    restart_after_pause(server)
    assert main(["copy", "--all", *options, str(folder), server.url]) == 0
    server.stop()
    with server.start().connect("main") as con:
        assert column(con, "SELECT key ORDER BY key") == ["a", "list", "token"]
        assert column(con, "SELECT value FROM MEMBERS OF main") == [1, 2]


@pytest.mark.long
def test_a_large_commit_on_a_server_displaces_hidden_rows(server):
    with server.connect("main") as con:
        con.executescript("""
            CREATE TABLE t (id int PRIMARY KEY, a int UNIQUE);
            INSERT INTO t VALUES (-1, 1), (-2, -2), (2, 4000), (4500, 3); UPDATE t SET key.ttl = 1h
        """)
    restart_after_pause(server)
    with server.connect("main") as con:
        con.execute("INSERT INTO t SELECT n, n FROM generate_series(1, 5000) AS g (n)")
    server.stop()
    with server.start().connect("main") as con:
        assert column(con, "SELECT id FROM t WHERE id < 0") == [-2]
        assert column(con, "SELECT count(*) FROM t WHERE id = a AND key.version = 1") == [5000]


@pytest.mark.long
@pytest.mark.parametrize("rows", [1, 5000])
def test_a_server_that_started_under_a_wrong_clock_recovers(server, rows):
    with server.connect("main") as con:
        con.execute("UPSERT token 'old' TTL 1h")
    restart_after_pause(server)
    with server.connect("main") as con:
        [began] = column(con, "SELECT now()")
        con.execute("INSERT (key, value) SELECT 'k' || n, repeat('v', 600) FROM generate_series(1, ?) AS g (n)", [rows])
        assert column(con, "SELECT min(key.updated_at) FROM main")[0] >= began > datetime.now(UTC)
    server.kill()
    with server.start().connect("main") as con, kvql.open(server.url, replica=True) as replica:
        con.execute("UPSERT last 1")
        assert column(con, "SELECT key.updated_at WHERE key = 'last'")[0] >= began > column(con, "SELECT now()")[0]
        wait_until(lambda: "last" in replica)
        assert (con.get("token"), replica.get("token")) == ("old", "old")


@pytest.mark.long
def test_a_server_hands_out_a_job_that_was_pushed_under_a_wrong_clock(server):
    restart_after_pause(server)
    with kvql.open(server.url) as store:
        store.queue("jobs").push("stranded")
    server.stop()
    with kvql.open(server.start().url) as store:
        assert store.queue("jobs").take(timeout=1).value == "stranded"
        assert store.queue("jobs").take() is None


@pytest.mark.long
def test_a_delayed_deletion_works_on_a_server_whose_commit_times_are_ahead(server):
    restart_after_pause(server)
    with server.connect("main") as con:
        con.execute("UPSERT a 1")
    server.stop()
    with kvql.Cache(server.start().url) as cache:
        cache.update(page="old", lock="old")
        stale = StaleKeys()
        stale.add(["page", "lock"], seen_revision(cache))
        cache["lock"] = "theirs"
        stale.delete(cache)
        assert dict(cache) == {"lock": "theirs"}


@pytest.mark.long
@pytest.mark.parametrize("outage", ["stop", "kill", "network"])
def test_a_delayed_deletion_knows_the_values_of_other_processes_while_commit_times_are_ahead(server, outage):
    restart_after_pause(server)
    with server.connect("main") as con:
        con.execute("UPSERT a 1")
    server.stop()
    with kvql.Cache(server.start().url) as other:
        other.update(page="old", lock="old")
    if outage != "network":
        getattr(server, outage)()
    time.sleep(0.1)  # the pause itself is under test: it is all that separates the old values from the failure
    stale = StaleKeys()
    stale.add(["page", "lock"])
    if outage != "network":
        server.start()
    with kvql.Cache(server.url) as cache:
        cache["lock"] = "theirs"
        stale.delete(cache)
        assert dict(cache) == {"lock": "theirs"}
