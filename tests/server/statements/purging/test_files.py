"""PURGE FROM removes its rows from every file, whatever happens meanwhile, and leaves the other files alone."""

from __future__ import annotations

import errno
import random
import subprocess
import sys
import tempfile
from contextlib import closing, suppress
from pathlib import Path

import pytest
from kvql_server.engines.hashtable.history_archive import draft
from kvql_server.engines.hashtable.lsm import output

import kvql
from tests.folders import add_layer, as_server
from tests.server.engines.fake_disk import Disk
from tests.server.engines.hashtable.lsm import test_layers
from tests.server.engines.hashtable.lsm.small_disk import SmallDisk
from tests.server.engines.hashtable.lsm.test_room import make_old
from tests.server.statements.purging.stores import OnDisk, Store, holders, on_disk, verify
from tests.spilling import spill_early

PURGE = "PURGE FROM t WHERE name LIKE 'secret%'"
HISTORY = "SELECT key.revision, key.event, key, name FROM HISTORY OF t"


@pytest.mark.guarantee("erasure")
def test_only_the_files_with_the_row_are_rewritten(folder, monkeypatch):
    monkeypatch.setattr(output, "FILE_BYTES", 16 << 10)
    monkeypatch.setattr(draft, "VOLUME_BYTES", 20 << 10)
    monkeypatch.setattr(draft, "SMALL_BYTES", 0)
    folder("""CREATE TABLE t (id text PRIMARY KEY, name text UNIQUE);
        INSERT INTO t SELECT 'k' || i || '.', 'name ' || i FROM generate_series(1000, 3999) i; VACUUM""")
    before = {path.name for path in folder.folder.glob("*.kv[th]")}
    containing = set(folder.holders("k2500."))
    folder("PURGE FROM t WHERE id = 'k2500.'")
    gone = before - {path.name for path in folder.folder.glob("*.kv[th]")}
    assert len(before) > 25 and len(containing) <= 4 and not folder.holders("k2500.")
    assert containing <= gone and len(gone - containing) <= 2, "besides them, only the map and the catalog may go"


@pytest.mark.parametrize("save", ["SELECT 1", "VACUUM"])
def test_purge_history_leaves_only_the_current_values_in_the_files(folder, save):
    folder('PUT db {"token": "leaked-1"}, other kept-1; CREATE INDEX ON main (token); PUSH list leaked-2, kept-2')
    for change in ('UPDATE db {"token": "leaked-3"}', 'UPDATE db {"token": "fresh"}', "UPDATE other kept-3; POP list"):
        folder(f"{save}; {change}")
    [(before,)] = folder("SELECT min(key.revision) FROM HISTORY OF main WHERE key = 'db'")
    assert folder.holders("leaked-")
    folder("PURGE HISTORY FROM main WHERE key IN ('db', 'list')")
    assert not folder.holders("leaked-")
    assert folder("SELECT key FROM main WHERE token = 'fresh'") == [("db",)]
    assert folder("SELECT value FROM MEMBERS OF main") == [("kept-2",)]
    assert folder("SELECT value FROM HISTORY OF main WHERE key = 'other'") == [("kept-1",), ("kept-3",)]
    with pytest.raises(kvql.Error, match="erased by PURGE HISTORY"):
        folder(f"SELECT value FROM main AS OF REVISION {before} WHERE key = 'db'")
    verify(folder.folder)


@pytest.mark.parametrize("purge", ["PURGE FROM people WHERE key = 'annabel'", "DROP NAMESPACE people PURGE; VACUUM"])
def test_a_later_purge_erases_the_key_that_purge_history_has_recorded(folder, purge):
    folder("INSERT INTO people VALUES ('annabel', 1); UPDATE people SET value = 2")
    folder("PURGE HISTORY FROM people WHERE value = 1")
    folder(purge)
    assert not folder.holders("annabel")


def test_an_undo_can_skip_the_keys_whose_earlier_values_are_erased(folder):
    folder("PUT db leaked, host a; UPSERT db fresh, host b")
    revision = folder.con.last_revision
    folder("PURGE HISTORY FROM main WHERE key = 'db'")
    folder(f"RESTORE REVISION {revision} ON CONFLICT DO NOTHING")
    assert folder("SELECT key, value FROM main") == [("db", "fresh"), ("host", "a")]


# ── stories ───────────────────────────────────────────────────────────────────────────────────────────────────────


class Story:
    """People come, change, move and go. Each has a name of her own; keys are used again."""

    def __init__(self, store, seed):
        self.store = store
        self.chance = random.Random(seed)
        self.people = 0
        store("CREATE TABLE t (id int PRIMARY KEY, name text, n int); CREATE INDEX ON t (name)")
        store(
            "CREATE TABLE c (id serial PRIMARY KEY, t int REFERENCES t ON DELETE CASCADE ON UPDATE CASCADE, name text)"
        )

    def happen(self):
        chance = self.chance
        key = chance.randrange(8)
        self.people += 1
        statements = {
            f"INSERT INTO t VALUES ({key}, 'person-{self.people}-', 0), ({key + 1}, 'person-{self.people}x', 0)": 6,
            f"INSERT INTO c (t, name) SELECT id, name FROM t WHERE id <= {key}": 3,
            f"UPDATE t SET n = n + 1 WHERE id >= {key}": 3,
            f"UPDATE t SET id = {chance.randrange(12)}, n = n + 1 WHERE id = {key}": 2,
            "UPDATE t SET id = 11 - id": 1,
            f"DELETE FROM t WHERE id = {key}": 3,
            f"DELETE FROM c WHERE t = {key}": 1,
            "TRUNCATE t, c": 0.4,
            "VACUUM": 0.3,
        }
        with suppress(kvql.IntegrityError):
            self.store(chance.choices(list(statements), list(statements.values()))[0])
        chance.choices([self.store.save, self.store.reopen, lambda: None], [3, 1, 6])[0]()

    def states(self):
        query = "SELECT key.revision, key, value FROM HISTORY OF {} WHERE value IS NOT NULL"
        return [row for table in "tc" for row in self.store(query.format(table))]

    def purge(self):
        before = self.states()
        name = self.chance.choice([row[2]["name"] for row in before] or ["nobody"])
        self.store(f"PURGE FROM t WHERE name = '{name}'")
        assert not self.store.holders(name)
        assert self.states() == [row for row in before if row[2]["name"] != name]
        seen = self.states(), self.store("SHOW HISTORY"), self.store("SELECT * FROM t")
        self.store.reopen()
        assert (self.states(), self.store("SHOW HISTORY"), self.store("SELECT * FROM t")) == seen


def tell(seed, rounds=3):
    with tempfile.TemporaryDirectory() as path:
        with closing(Store(Path(path))) as store:
            story = Story(store, seed)
            for _ in range(rounds):
                for _ in range(12):
                    story.happen()
                story.purge()
        verify(path)


@pytest.mark.guarantee("erasure")
@pytest.mark.long
@pytest.mark.parametrize("seed", range(6))
def test_stories(seed, monkeypatch):
    if seed % 3 == 2:
        spill_early(monkeypatch, 1)
    if seed % 2:
        test_layers.with_tiny_layers(lambda: tell(seed))
    else:
        tell(seed)


@pytest.mark.long
def test_a_large_truncation_and_a_load(store):
    store.con.executemany("PUT ? ?", [(f"k{n}", "secret" if n == 700 else "other") for n in range(1500)])
    truncation = store.revision_of("TRUNCATE main")
    store("PURGE FROM main WHERE value = 'secret'")
    assert not store.holders("secret") and not store.holders("k700")
    for _ in range(2):
        assert store("SHOW HISTORY LIMIT 2")[1][3] == {"main": {"deleted": 1499, "erased": 1}}
        store.reopen()
    assert store(f"RESTORE REVISION {truncation}; COUNT") == [(1499,)]


def test_layers_of_an_older_format(tmp_path):
    with closing(Store(tmp_path)) as store:
        store("PUT a 'secret', b 'other'; VACUUM")
    make_old(tmp_path)
    with closing(Store(tmp_path)) as store:
        assert store("PURGE FROM main WHERE key = 'a'; SHOW KEYS") == [("b",)]
        assert not store.holders("secret")


def test_copies_of_damaged_files(folder):
    for name, content in [("log-00000090.kvl.broken", "secret"), ("log-00000091.kvl.broken", "other")]:
        (folder.folder / name).write_text(content)
    (folder.folder / "log-00000092.kvl.before-repair").write_text("other")
    folder("PUT secret 1; PURGE FROM main WHERE key = 'secret'")
    assert not folder.holders("secret") and len(folder.holders("other")) == 2
    assert "log-00000092.kvl.before-repair" in folder.notices[0]


# ── crashes and full disks ────────────────────────────────────────────────────────────────────────────────────────


def filled_disk():
    disk = Disk()
    run = OnDisk(disk)
    run("CREATE TABLE t (id text PRIMARY KEY, name text UNIQUE)")
    run("INSERT INTO t VALUES ('secret-key', 'secret'), ('b', '')")
    add_layer(run.engine)
    run("UPDATE t SET name = name || '2'")
    add_layer(run.engine)
    run("UPDATE t SET name = name || '3'")
    before = run(HISTORY)
    run.engine.close_now()
    return disk, before


def crash_at_each_call(stride=1):
    disk, before = filled_disk()
    erased = [row for row in before if row[2] == "b"]
    states = []
    run = OnDisk(disk)
    run("SELECT 1")

    def photograph(name, path):
        if name not in ("read_at", "open", "size", "names"):
            states.append(disk.photo())

    disk.on_call = photograph
    run(PURGE)
    disk.heal()
    assert not on_disk(disk, "secret") and not on_disk(disk.crashed(random.Random(1)), "secret")
    outcomes = set()
    for number, state in list(enumerate(states))[::stride]:
        for after in (state.crashed(random.Random(number)), state):
            if number % 3 == 0:
                server = as_server("/store", files=after)
                for _ in range(8):
                    server.tick()
                server.close_now()
                left = on_disk(after, "secret")
            again = OnDisk(after)
            history = again(HISTORY)
            assert history in (before, erased), number
            assert history == before or not (left if number % 3 == 0 else on_disk(after, "secret")), number
            outcomes.add(history == erased)
    assert outcomes == {False, True}


@pytest.mark.guarantee("erasure")
@pytest.mark.long
def test_the_next_start_finishes_the_erasure_after_a_crash():
    crash_at_each_call()


def test_no_read_shows_the_rows_while_the_files_cannot_be_written():
    disk, before = filled_disk()
    run = OnDisk(disk)
    run("SELECT 1")

    def refuse_layers(name, path):
        if name == "create" and path.endswith(".kvt"):
            raise OSError(errno.ENOSPC, "No space left on device")

    disk.on_call = refuse_layers
    with pytest.raises(kvql.Error, match="the rows were purged, but their values are still in the files") as caught:
        run(PURGE)
    assert caught.value.sqlstate == "53100" and on_disk(disk, "secret")
    run = OnDisk(_with(disk.photo(), refuse_layers))
    assert run(HISTORY) == [row for row in before if row[2] == "b"]
    assert run("SELECT id FROM t AS OF REVISION 2") == [("b",)]
    assert run("SHOW HISTORY WHERE revision = 3")[0][3].load() == {"t": {"updated": 1, "erased": 1}}
    OnDisk(disk.killed())("SELECT 1")
    assert not on_disk(disk, "secret")


def _with(disk, on_call):
    disk.on_call = on_call
    return disk


@pytest.mark.long
def test_a_disk_that_is_too_full_for_writes(folder, monkeypatch):
    folder("CREATE TABLE t (id serial PRIMARY KEY, name text); INSERT INTO t (name) VALUES ('secret'); VACUUM")
    SmallDisk(folder.folder, 40 << 20, monkeypatch.setattr)
    with pytest.raises(kvql.Error, match="full"):
        for _ in range(400):
            folder("INSERT INTO t (name) VALUES (repeat('x', 200000))")
    folder("PURGE FROM t WHERE id = 1")
    assert not folder.holders("secret")


# ── other programs ────────────────────────────────────────────────────────────────────────────────────────────────

OTHER = "import kvql, sys; kvql.connect(sys.argv[1], autocommit=True).execute(sys.argv[2])"
KILLED = f"""
import os
from kvql_server.engines.hashtable.persistence.layers import LayerSaver
remove = LayerSaver.remove_unlisted
def die(saver, keeps_log):
    if saver.stack.purged == {{"log"}}:
        os._exit(0)
    remove(saver, keeps_log=keeps_log)
LayerSaver.remove_unlisted = die
{OTHER}
"""


@pytest.mark.guarantee("erasure")
@pytest.mark.long
@pytest.mark.parametrize("program", [OTHER, KILLED], ids=["alive", "killed"])
def test_another_program_forgets_the_rows_and_finishes_the_work(folder, program):
    folder(
        "CREATE TABLE t (id int PRIMARY KEY, name text UNIQUE); INSERT INTO t VALUES (1, 'secret'), (2, 'b'); VACUUM"
    )
    folder("UPDATE t SET name = name || '2'")
    before = folder(HISTORY)
    subprocess.run([sys.executable, "-c", program, str(folder.folder), PURGE], check=True)
    assert bool(folder.holders("secret")) == (program is KILLED)
    assert folder(HISTORY) == [row for row in before if row[3].startswith("b")]
    folder.engine.runner._looked_at = 0
    folder.engine.tick()
    assert not folder.holders("secret")
    folder("UPDATE t SET name = 'c'; VACUUM")
    assert not holders(folder.folder, "secret")


@pytest.mark.guarantee("erasure")
@pytest.mark.long
@pytest.mark.parametrize(
    "dropping", ["DROP TABLE b PURGE", "ALTER TABLE b RENAME TO c; DROP TABLE c; DROP NAMESPACE c PURGE"]
)
def test_a_purged_table_leaves_no_rows_in_stored_results(folder, dropping):
    def insert(table):
        statement = f"INSERT INTO {table} VALUES ('marker-{table}') RETURNING *"
        return folder.con.execute(statement, idempotency_key=table).fetchall()

    folder("CREATE TABLE a (name text); ALTER TABLE a RENAME TO b; CREATE TABLE other (name text)")
    insert("b")
    insert("other")
    folder.save()
    folder(dropping)
    folder.reopen()
    assert folder.holders("marker-b") == []
    assert insert("other") == folder("SELECT * FROM other") == [("marker-other",)]
    with pytest.raises(kvql.Error, match="PURGE has erased its stored result"):
        insert("b")


@pytest.mark.guarantee("retention")
@pytest.mark.long
@pytest.mark.parametrize("is_saved", [False, True])
def test_a_small_history_outlasts_a_full_disk(folder, is_saved, monkeypatch):
    SmallDisk(folder.folder, 16 << 20, monkeypatch.setattr)
    folder("CREATE TABLE t AS SELECT n FROM generate_series(1, 100) AS n; CREATE TABLE flood (data text)")
    mistake = folder.revision_of("UPDATE t SET n = 0")
    if is_saved:
        folder.save()
    for size in (500_000, 20_000):
        with pytest.raises(kvql.Error) as refused:
            for _ in range(1000):
                folder.con.execute("INSERT INTO flood VALUES (?)", ["x" * size])
        assert refused.value.sqlstate == "53100"
    folder.reopen()
    assert folder(f"DROP TABLE flood; RESTORE REVISION {mistake}; SELECT sum(n) FROM t") == [(5050,)]


@pytest.mark.long
def test_a_large_piece_of_history_stays_as_the_floor(folder, monkeypatch):
    SmallDisk(folder.folder, 64 << 20, monkeypatch.setattr)
    folder("CREATE TABLE t AS SELECT repeat('x', 15000) AS data FROM generate_series(1, 100)")
    mistake = folder.revision_of("CREATE TABLE flood (data text); UPDATE t SET data = ''")
    folder.save()
    with pytest.raises(kvql.Error, match="53100"):
        for _ in range(1000):
            folder.con.execute("INSERT INTO flood VALUES (?)", ["x" * 500_000])
    assert folder(f"DROP TABLE flood; RESTORE REVISION {mistake}; SELECT sum(length(data)) FROM t") == [(1_500_000,)]


@pytest.mark.long
def test_stored_results_are_erased_by_table_and_not_by_name(folder):
    def insert(table):
        statement = f"INSERT INTO {table} VALUES ('marker-{table}') RETURNING *"
        return folder.con.execute(statement, idempotency_key=table).fetchall()

    for table in ("first", "dropped", "renamed", "plain"):
        folder(f"CREATE TABLE {table} (name text)")
    folder("ALTER TABLE first RENAME TO reused")
    for table in ("reused", "dropped", "renamed"):
        insert(table)
    folder("ALTER TABLE renamed RENAME TO next; DROP TABLE plain PURGE")
    assert insert("renamed") == [("marker-renamed",)]
    folder("ALTER TABLE reused RENAME TO old; ALTER TABLE next RENAME TO reused; DROP TABLE dropped")
    folder("DROP TABLE old PURGE")
    assert folder.holders("marker-reused") == []
    assert insert("dropped") == [("marker-dropped",)]
    with pytest.raises(kvql.Error, match="already been executed"):
        insert("reused")
    assert folder("SELECT * FROM reused") == [("marker-renamed",)]
