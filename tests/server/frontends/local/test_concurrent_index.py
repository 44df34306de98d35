"""CREATE INDEX builds on disk while other threads and processes keep writing, and saves the index before it returns."""

import errno
import json
import os
import random
import shutil
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import pytest
from click.testing import CliRunner
from kvql_server.engines.disk import manifest
from kvql_server.engines.disk.os_files import OsReader
from kvql_server.engines.disk.staged_files import StagedFiles
from kvql_server.engines.hashtable import recovery
from kvql_server.engines.hashtable.indexed_pairs import IndexedPairs
from kvql_server.engines.hashtable.lsm import index_build, sorting
from kvql_server.engines.hashtable.lsm.index_build import Pass
from kvql_server.engines.hashtable.maintenance import indexes
from kvql_server.engines.hashtable.multiprocess import following
from kvql_server.frontends.local.single_writer_lock import WriteTurn
from kvql_server.request import running_request
from kvql_server.tools.commands import verify

import kvql
from tests.repetitions import enough
from tests.server.engines.hashtable.lsm.test_stored_indexes import in_files, stack_of

pytestmark = pytest.mark.long

ROWS = 3000
SCRIPTS = ["{}", "BEGIN; {}; COMMIT"]
PLAIN = "CREATE INDEX by_n ON main (n)"
UNIQUE = "CREATE UNIQUE INDEX CONCURRENTLY by_email ON main (email)"
DUPLICATE = """PUT twin {"email": "u7@example.com", "n": 7}"""
MANY_UPDATES = "UPDATE main SET n = n + 1 WHERE key < 'k0400'"

OTHER_PROCESS = """
import json, sys, kvql
from kvql_server.engines.hashtable.indexed_pairs import IndexedPairs
del IndexedPairs.live_keys  # so that it fails if it builds an index in memory
connections = [kvql.connect(sys.argv[1], autocommit=True) for _ in range(2)]
for line in sys.stdin:
    number, statement = json.loads(line)
    cursor = connections[number].execute(statement)
    print(json.dumps(cursor.fetchall() if cursor.description else []), flush=True)
"""

RANDOM_WRITER = """
import random, sys, kvql
from kvql_server.engines.hashtable.maintenance import rules
rewrites = sys.argv[3] == "True"
if rewrites:
    rules.PROGRAM = rules.Limits(commits=20, bytes=8192)  # save and merge often
rng = random.Random(sys.argv[2])
con = kvql.connect(sys.argv[1], autocommit=True)
for line in sys.stdin:
    for _ in range(int(line)):
        first = rng.randrange(3300)
        keys = f"k{first:04}", f"k{first + rng.randrange(100):04}"
        roll = rng.random()
        if roll < 0.8:
            con.execute("UPSERT ? ?", (keys[0], {"email": f"u{rng.random()}", "n": rng.randrange(100)}))
        elif roll < 0.9:
            con.execute("DELETE FROM main WHERE key = ?", keys[:1])
        elif roll < 0.99:
            con.execute("UPDATE main SET n = (n + 1) % 100 WHERE key BETWEEN ? AND ?", keys)
        elif rewrites:
            con.execute("VACUUM")
        print(flush=True)
"""

KILLED_BUILDER = """
import os, sys, kvql
from kvql_server.engines.hashtable.maintenance import indexes
owner = indexes.Pass if sys.argv[2] == "write" else indexes.IndexBuilder
setattr(owner, sys.argv[2], lambda *_: os._exit(9))
kvql.connect(sys.argv[1], autocommit=True).execute(sys.argv[3])
"""


class Process:
    def __init__(self, script, *arguments):
        command = [sys.executable, "-c", script, *map(str, arguments)]
        self._child = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def send(self, message):
        print(json.dumps(message), file=self._child.stdin, flush=True)

    def receive(self):
        line = self._child.stdout.readline()
        assert line, "the process has failed"
        return line

    def execute(self, statement, connection=0):
        self.send([connection, statement])
        return json.loads(self.receive())

    def close(self):
        with self._child:
            self._child.kill()


def fill(con):
    con.executemany("PUT ? ?", [(f"k{n:04}", {"email": f"u{n}@example.com", "n": n % 100}) for n in range(ROWS)])


@pytest.fixture(scope="module")
def template(tmp_path_factory):
    folder = tmp_path_factory.mktemp("template") / "store"
    with kvql.connect(folder, autocommit=True) as con:
        fill(con)
    return folder


@pytest.fixture
def folder(template, tmp_path):
    return shutil.copytree(template, tmp_path / "store")


@pytest.fixture
def con(folder, monkeypatch):
    monkeypatch.setattr(sorting, "RUN_TEXTS", 700)
    with kvql.connect(folder, autocommit=True) as connection:
        yield connection


@pytest.fixture
def only_on_disk(monkeypatch):
    monkeypatch.setattr(IndexedPairs, "live_keys", lambda *_: pytest.fail("an index was built in memory"))


@pytest.fixture
def during_build(monkeypatch):
    """A list of functions. After each pass that runs without the locks, the first one is removed and called."""
    actions = []
    original = indexes.IndexBuilder._pass_and_copy

    def pass_and_copy(*arguments):
        original(*arguments)
        if actions:
            actions.pop(0)()

    monkeypatch.setattr(indexes.IndexBuilder, "_pass_and_copy", pass_and_copy)
    yield actions
    assert not actions


def in_thread(folder, *statements, **options):
    def run():
        with kvql.connect(folder, autocommit=True, **options) as other:
            for statement in statements:
                other.execute(statement)

    def start():
        pool = ThreadPoolExecutor(1)
        pool.submit(run).result(timeout=60)
        pool.shutdown()

    return start


def check_queries(con, field):
    """Compare searches in an index with a full scan."""
    expected = {}
    for key, value in con.execute(f"SELECT key, {field} FROM main ORDER BY key").fetchall():
        expected.setdefault(value, []).append((key,))
    query = f"SELECT key FROM main WHERE {field} = ?"
    assert f"index main ({field})" in str(con.execute(f"EXPLAIN {query}", [min(expected)]).fetchall())
    assert {value: sorted(con.execute(query, [value]).fetchall()) for value in expected} == expected


def check_files(con, folder, *, saved):
    assert len(stack_of(folder).indexes.get("main", ())) == saved
    con.close()
    result = CliRunner().invoke(verify, [str(folder)])
    assert result.exit_code == 0, result.output


def leftovers(folder):
    names = recovery.unlisted(OsReader(), str(folder), manifest.read(OsReader(), str(folder)))
    return [name for name in names if not name.startswith("log-")]


@pytest.mark.guarantee("constraints")
@pytest.mark.parametrize("seed", range(enough(1, soak=10)))
@pytest.mark.parametrize("script", SCRIPTS)
@pytest.mark.parametrize("rewrites", [False, True])
def test_indexes_equal_a_scan_although_other_processes_write_and_are_killed(
    con, folder, during_build, seed, script, rewrites
):
    """If the writers rewrite the layers, the build scans them again. Otherwise, it only applies their changes."""
    rng = random.Random(seed)
    writers = []

    def write_and_kill():
        for writer in writers:
            writer.send(150)
        for _ in range(rng.randrange(60, 120)):
            for writer in writers:
                writer.receive()
        writers.pop(0).close()  # the other one continues while the index catches up and commits

    with ExitStack() as stack:
        for statement in (PLAIN, UNIQUE):
            while len(writers) < 2:
                writers.append(stack.enter_context(closing(Process(RANDOM_WRITER, folder, rng.random(), rewrites))))
            during_build.append(write_and_kill)
            con.executescript(script.format(statement))
        writers[0].send(100)
        con.execute("CREATE UNIQUE INDEX ON main (email, n)")
        con.execute("DROP INDEX main_email_n_idx ON main")
    check_queries(con, "n")
    check_queries(con, "email")
    con.execute("VACUUM")
    check_files(con, folder, saved=2)


@pytest.mark.parametrize(
    "statements",
    [
        [DUPLICATE, "DELETE k0001"],
        [MANY_UPDATES, "DELETE FROM main WHERE key > 'k2800'"],
        ["DELETE FROM main WHERE n < 10"],
        [MANY_UPDATES, "DELETE k2000", "VACUUM"],
        ["TRUNCATE main", "INSERT INTO main (key, n) SELECT 'new' || i, i % 90 FROM generate_series(1, 1500) AS g(i)"],
        ["ALTER NAMESPACE main SET (history = '0s')", MANY_UPDATES],
    ],
)
@pytest.mark.usefixtures("only_on_disk")
def test_the_index_has_the_writes_of_another_thread(con, folder, during_build, statements):
    during_build.append(in_thread(folder, *statements))
    con.execute(PLAIN)
    check_queries(con, "n")
    check_files(con, folder, saved=1)


@pytest.mark.usefixtures("only_on_disk")
def test_a_build_survives_a_vacuum_that_removes_its_source_and_its_copies(con, folder, during_build):
    with closing(Process(OTHER_PROCESS, folder)) as other:
        during_build.append(lambda: [other.execute(one) for one in (MANY_UPDATES, "VACUUM", DUPLICATE, "VACUUM")])
        con.execute(PLAIN)
    check_queries(con, "n")
    check_files(con, folder, saved=1)


@pytest.mark.guarantee("durability")
@pytest.mark.usefixtures("only_on_disk")
def test_another_process_uses_the_saved_index_even_beside_an_old_snapshot(con, folder):
    with closing(Process(OTHER_PROCESS, folder)) as other:
        other.execute("BEGIN", connection=1)
        other.execute("SELECT n FROM main WHERE key = 'k0001'", connection=1)
        con.execute(MANY_UPDATES)
        con.execute(UNIQUE)
        other.execute("""PUT new {"email": "new"}""")
        assert other.execute("SELECT key FROM main WHERE email IN ('new', 'u7@example.com')") == [["k0007"], ["new"]]


@pytest.mark.guarantee("constraints")
@pytest.mark.parametrize("later", [[], [MANY_UPDATES], ["VACUUM"]], ids=["in the log", "saved", "merged"])
@pytest.mark.usefixtures("only_on_disk")
def test_a_duplicate_that_is_written_during_the_build_is_caught(con, folder, during_build, later):
    during_build.append(in_thread(folder, DUPLICATE, *later))
    with pytest.raises(kvql.IntegrityError) as caught:
        con.execute(UNIQUE)
    assert "u7@example.com" in caught.value.hint
    assert not leftovers(folder)
    check_files(con, folder, saved=0)


@pytest.mark.usefixtures("only_on_disk")
def test_a_duplicate_that_is_deleted_during_the_build_does_not_count(con, folder, during_build):
    con.execute(DUPLICATE)
    con.execute("VACUUM")
    during_build.append(in_thread(folder, "DELETE twin"))
    con.execute(UNIQUE)
    with pytest.raises(kvql.IntegrityError):
        con.execute(DUPLICATE)


def test_duplicates_beyond_the_remembered_ones_are_caught(con, folder, during_build, monkeypatch):
    monkeypatch.setattr(index_build, "SUSPECTS_MAX", 1)
    during_build.append(in_thread(folder, "DELETE FROM main WHERE n = 0"))
    with pytest.raises(kvql.IntegrityError):
        con.execute("CREATE UNIQUE INDEX CONCURRENTLY ON main (n)")


def test_a_plain_unique_index_lets_other_threads_read_but_not_write(con, folder, during_build, monkeypatch):
    is_waiting = threading.Event()
    wait = WriteTurn.wait
    writes = []

    def report_wait(*arguments):
        is_waiting.set()
        wait(*arguments)

    def read_and_write():
        assert pool.submit(pairs.get, "k0007").result(timeout=60)["n"] == 7
        writes.append(pool.submit(pairs.__setitem__, "twin", {"email": "u7@example.com"}))
        assert is_waiting.wait(60)

    monkeypatch.setattr(WriteTurn, "wait", report_wait)
    during_build.append(read_and_write)
    with kvql.open(folder) as pairs, ThreadPoolExecutor(1) as pool:
        for number in range(5):  # so that the next write takes the fast path
            pool.submit(pairs.__setitem__, "twin", {"n": number}).result()
        con.execute("CREATE UNIQUE INDEX ON main (email)")
        assert isinstance(writes[0].exception(timeout=60), kvql.IntegrityError)


@pytest.mark.usefixtures("only_on_disk")
def test_a_table_is_indexed_in_its_present_layout(con, folder, during_build):
    con.execute("CREATE TABLE t (id int, a int, b int)")
    con.execute("INSERT INTO t SELECT i, i, -i FROM generate_series(1, 2000) AS g(i)")
    during_build.append(in_thread(folder, "ALTER TABLE t DROP COLUMN a", "ALTER TABLE t RENAME COLUMN b TO a"))
    con.execute("CREATE INDEX ON t (a)")
    assert con.execute("SELECT id FROM t WHERE a IN (5, -7)").fetchall() == [(7,)]


@pytest.mark.usefixtures("only_on_disk")
@pytest.mark.parametrize("script", SCRIPTS)
def test_a_build_continues_after_a_bulk_commit_has_reloaded_the_store(con, folder, during_build, script):
    load = "INSERT INTO other (key, note) SELECT 'k' || i, repeat('x', 1000) FROM generate_series(1, 40000) AS g(i)"
    engine = con._client._transport._store._shared.engine
    store = engine._store
    during_build.append(in_thread(folder, "CREATE NAMESPACE other", MANY_UPDATES, load))
    con.executescript(script.format(PLAIN))
    assert engine._store is not store
    check_queries(con, "n")
    check_files(con, folder, saved=1)


def test_the_statement_repeats_its_checks_after_the_build(con, folder, during_build):
    during_build.append(in_thread(folder, "CREATE INDEX by_n ON main (email)"))
    with pytest.raises(kvql.Error, match="already exists"):
        con.execute(PLAIN)
    assert not leftovers(folder)
    check_files(con, folder, saved=1)


@pytest.mark.guarantee("erasure")
def test_a_row_that_is_purged_during_the_build_leaves_the_disk(con, folder, during_build):
    con.execute("""PUT a {"email": "secret@example.com"}""")
    con.execute(MANY_UPDATES)  # the build saves the row in a small layer, so the PURGE doesn't cause a new scan
    during_build.append(in_thread(folder, "PURGE FROM main WHERE key = 'a'"))
    con.execute(UNIQUE)
    assert in_files(folder, b"secret@") == 0
    check_files(con, folder, saved=1)


@pytest.mark.parametrize(("end", "saved"), [("COMMIT", 1), ("ROLLBACK", 0)])
@pytest.mark.usefixtures("only_on_disk")
def test_a_transaction_uses_its_index_and_saves_it_with_the_commit(con, folder, end, saved):
    for statement in ("BEGIN", DUPLICATE, PLAIN, MANY_UPDATES):
        con.execute(statement)
    check_queries(con, "n")
    con.execute(end)
    if saved:
        check_queries(con, "n")
    check_files(con, folder, saved=saved)


@pytest.mark.parametrize("reloads", [False, True])
@pytest.mark.usefixtures("only_on_disk")
def test_other_threads_read_while_a_transaction_builds_an_index(con, folder, monkeypatch, reloads):
    shared = con._client._transport._store._shared
    write = Pass.write

    def read_and_write(self):
        monkeypatch.setattr(Pass, "write", write)
        assert shared.lock.paused
        if reloads:
            shared.sharing._following.seen = following.LOST
        in_thread(folder, "GET k0007", "SELECT sum(n) FROM main")()
        yield from write(self)

    monkeypatch.setattr(Pass, "write", read_and_write)
    con.executescript(f"BEGIN; GET k0001; {PLAIN}; {DUPLICATE}; COMMIT")
    check_queries(con, "n")
    check_files(con, folder, saved=1)


@pytest.mark.parametrize(
    "statements", [[DUPLICATE], [MANY_UPDATES, "DELETE k2000", "VACUUM"], ["ALTER NAMESPACE main SET (history = '0s')"]]
)
@pytest.mark.parametrize("commits", [True, False])
@pytest.mark.usefixtures("only_on_disk")
def test_others_write_during_the_first_statement_of_a_transaction(folder, during_build, statements, commits):
    during_build.append(in_thread(folder, *statements))
    with closing(kvql.connect(folder)) as con:
        con.execute(PLAIN)
        check_queries(con, "n")
        if commits:
            con.commit()
            check_queries(con, "n")
        con.rollback()
        assert not leftovers(folder)
        check_files(con, folder, saved=int(commits))


def test_a_row_that_is_purged_during_the_build_of_a_transaction_leaves_the_disk(con, folder, during_build):
    con.execute("""PUT a {"email": "secret@example.com"}""")
    con.execute(MANY_UPDATES)
    during_build.append(in_thread(folder, "PURGE FROM main WHERE key = 'a'"))
    con.executescript("BEGIN; CREATE INDEX ON main (email); COMMIT")
    assert in_files(folder, b"secret@") == 0
    check_files(con, folder, saved=1)


def test_a_transaction_catches_a_duplicate_that_is_written_during_its_build(con, folder, during_build):
    during_build.append(in_thread(folder, DUPLICATE))
    con.execute("BEGIN")
    with pytest.raises(kvql.IntegrityError):
        con.execute(UNIQUE)
    con.execute("ROLLBACK")
    assert not leftovers(folder)


def test_a_cancelled_build_fails_its_transaction(con, folder, during_build):
    during_build.append(con.cancel)
    con.execute("BEGIN")
    for statement, sqlstate in ((PLAIN, "57014"), ("GET k0001", "25P02")):
        with pytest.raises(kvql.Error) as caught:
            con.execute(statement)
        assert caught.value.sqlstate == sqlstate
    con.execute("ROLLBACK")
    assert not leftovers(folder)


def test_a_small_index_is_saved_if_its_pairs_are(con, folder):
    con.executescript("DELETE FROM main WHERE key > 'k0100'; VACUUM")
    con.execute(PLAIN)
    check_files(con, folder, saved=1)


def test_a_commit_catches_a_duplicate_that_came_after_the_build(con, folder):
    con.execute("BEGIN")
    con.execute("CREATE UNIQUE INDEX ON main (email)")
    with kvql.connect(folder, autocommit=True) as other:
        other.execute(DUPLICATE)
        other.execute("VACUUM")
    with pytest.raises(kvql.Error) as caught:
        con.execute("COMMIT")
    assert caught.value.sqlstate == "40001"


@pytest.mark.parametrize("sync", ["always", "interval", "checkpoint"])
@pytest.mark.usefixtures("only_on_disk")
def test_a_store_without_layers_saves_its_index(tmp_path, during_build, sync):
    with kvql.connect(tmp_path, autocommit=True, sync=sync) as con:
        fill(con)
        during_build.append(in_thread(tmp_path, DUPLICATE, sync=sync))
        con.executescript(f"{PLAIN}; CREATE INDEX empty ON main (email) WHERE n < 0")
        check_queries(con, "n")
        check_files(con, tmp_path, saved=2)


def test_a_cancelled_build_leaves_nothing(con, folder, during_build):
    during_build.append(con.cancel)
    with pytest.raises(kvql.Error) as caught:
        con.execute(PLAIN)
    assert caught.value.sqlstate == "57014"
    assert not leftovers(folder)
    con.execute(PLAIN)
    check_files(con, folder, saved=1)


@pytest.mark.guarantee("erasure")
@pytest.mark.parametrize("step", ["write", "_install"])
@pytest.mark.parametrize("is_alone", [True, False])
def test_a_killed_build_leaves_nothing_once_the_store_is_opened(folder, tmp_path, step, is_alone):
    temporary = tmp_path / "temporary"
    temporary.mkdir()
    command = [sys.executable, "-c", KILLED_BUILDER, str(folder), step, PLAIN]
    with ExitStack() as stack:
        if not is_alone:
            stack.enter_context(closing(Process(OTHER_PROCESS, folder))).execute("SELECT 1")
        assert subprocess.run(command, env=os.environ | {"TMPDIR": str(temporary)}, check=False).returncode == 9
        with kvql.connect(folder, autocommit=True) as con:
            assert "by_n" not in str(con.execute("DESCRIBE main").fetchall())
            assert not leftovers(folder)
    assert not os.listdir(temporary)
    check_files(con, folder, saved=0)


def test_writing_the_index_does_not_count_toward_the_timeout(folder, monkeypatch):
    class Clock:
        ahead_s = 0

        def monotonic(self):
            return time.monotonic() + self.ahead_s

    clock = Clock()
    write = Pass.write

    def write_slowly(self):
        clock.ahead_s += 1000
        yield from write(self)

    monkeypatch.setattr(running_request, "time", clock)
    monkeypatch.setattr(Pass, "write", write_slowly)
    with kvql.connect(folder, autocommit=True, timeout=100) as con:
        con.execute(PLAIN)
        assert clock.ahead_s
        check_files(con, folder, saved=1)


def test_without_temporary_space_the_index_is_built_in_memory_and_saved(con, folder, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(folder / "missing"))
    con.execute(PLAIN)
    check_queries(con, "n")
    check_files(con, folder, saved=1)


def test_an_index_that_cannot_be_saved_is_still_enforced(con, folder, monkeypatch, caplog):
    def fail(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(StagedFiles, "copy_to", fail)
    con.execute(UNIQUE)
    assert "No space left" in caplog.text
    with pytest.raises(kvql.IntegrityError):
        con.execute(DUPLICATE)
    assert not leftovers(folder)
