"""IMPORT commits a large file in a few loads. Apart from the number of commits, the result is that of small batches."""

import asyncio
import errno
import itertools
import json
import os
import random
import shutil
import subprocess
import sys
from contextlib import suppress
from functools import partial

import pytest
from kvql_server.engines import opening
from kvql_server.engines.base import Conflict, StoreFull
from kvql_server.engines.disk import os_files
from kvql_server.engines.hashtable.lsm.bulk import BulkLayer
from kvql_server.request.context import Call
from kvql_server.request.errors import engine_error
from kvql_server.system.clock import SystemClock
from kvql_server.system.settings import Settings
from kvql_server.system.temporary import TemporaryFile
from kvql_server.tools.verify.check_store import examine
from kvql_server.transaction import bulk_writes, write_set

import kvql
from kvql.files import loading, writes
from kvql.protocol import object_columns
from kvql.transport.login import Login
from tests.kvql.files.importer import SKIP
from tests.server.here import serving
from tests.servers import ADMIN, PASSWORD

pytestmark = pytest.mark.filterwarnings("ignore")

ROWS = 300
KEYED = "CREATE TABLE t (id bigint PRIMARY KEY, n int NOT NULL, note text); CREATE INDEX ON t (n)"
OLD_ROWS = "INSERT INTO t SELECT 9 * i, i FROM generate_series(1, 30) i"
EVERYTHING = "SELECT key, value::text, key.version, key.comment, key.expires_at IS NULL FROM t ORDER BY key"


@pytest.fixture
def commits(monkeypatch):
    """Make batches of about ten rows, and loads of about a hundred. Return the outcome of each bulk commit."""
    outcomes = []
    commit = bulk_writes.commit

    async def noted(*arguments):
        outcomes.append(await commit(*arguments))
        return outcomes[-1]

    monkeypatch.setattr(bulk_writes, "commit", noted)
    monkeypatch.setattr(write_set, "DIRECT_WRITES", 8)
    monkeypatch.setattr(writes, "ROWS_MAX", 10)
    monkeypatch.setattr(object_columns, "ROWS_MIN", 4)
    monkeypatch.setattr(loading, "FILE_BYTES_MIN", 0)
    monkeypatch.setattr(loading, "LOAD_BYTES", 14_500)
    monkeypatch.setattr(loading, "ROWS_MIN", 20)
    return outcomes


def write_rows(path, changed=()):
    """Write rows with shuffled ids. ``changed`` maps the positions of some to other members."""
    ids = random.Random(1).sample(range(1, ROWS + 1), ROWS)
    rows = [{"id": one, "n": one % 7, "note": f"é{one}"} | dict(changed).get(at, {}) for at, one in enumerate(ids)]
    if path.suffix == ".csv":
        lines = ["id,n,note", *[",".join("" if one is None else str(one) for one in row.values()) for row in rows]]
    else:
        lines = list(map(json.dumps, rows))
    path.write_text("\n".join(lines) + "\n", encoding="utf-8")
    return ids


def connect(folder, name="store", schema=""):
    con = kvql.connect(folder / name, autocommit=True, files=folder)
    con.executescript(schema)
    return con


def sound(folder):
    return not examine(os_files.OsReader(), str(folder)).findings


@pytest.mark.guarantee("consistent-results")
@pytest.mark.parametrize(
    ("schema", "clauses", "changed", "has_loads"),
    [
        ("", "KEY id COMMENT 'why'", {}, True),
        ("", "KEY id TTL 1h", {150: {"id": 5}, 151: {"id": 5}}, True),
        ("", "KEY id ON CONFLICT DO NOTHING", {7: {"id": 5}, 250: {"id": 5}}, True),
        ("", "KEY id ON CONFLICT DO UPDATE SET value = EXCLUDED.value", {250: {"id": 5}}, True),
        ("CREATE NAMESPACE t; CREATE UNIQUE INDEX ON t (note)", "", {120: {"note": "x"}, 121: {"note": "x"}}, True),
        (KEYED, "", {}, True),
        (KEYED, "", {20: {"n": None}, 290: {"n": 2**40}}, True),
        (f"{KEYED}; INSERT INTO t VALUES (5, 0, 'old')", "", {}, True),
        ("CREATE TABLE t (id int, n int CHECK (n < 9), note text UNIQUE)", "", {130: {"n": 9}}, True),
        ("CREATE TABLE t (id serial PRIMARY KEY, n int NOT NULL, note text)", "", {130: {"n": None}}, True),
        ("CREATE TABLE t (k serial PRIMARY KEY, id int, n int NOT NULL, note text)", "", {130: {"n": None}}, True),
        ("CREATE TABLE t (id int PRIMARY KEY, n int REFERENCES t, note text)", "", {}, False),
        (f"{KEYED}; {OLD_ROWS}", "ON CONFLICT (id) DO UPDATE SET n = t.n + EXCLUDED.n", {250: {"id": 5}}, True),
        (f"{KEYED}; CREATE UNIQUE INDEX ON t (note)", "ON CONFLICT (id) DO UPDATE SET note = 'x'", {}, False),
        (f"{KEYED}; {OLD_ROWS}", "ON CONFLICT (id) DO UPDATE SET id = t.id + 1", {}, False),
        ("CREATE TABLE t (id int, n int, note text, twice int GENERATED ALWAYS AS (2 * n) STORED)", "", {}, True),
        ("CREATE NAMESPACE t (n int NOT NULL, note text, state text DEFAULT 'new')", "KEY id", {9: {"n": None}}, True),
        (
            "CREATE TABLE p (n int PRIMARY KEY); INSERT INTO p SELECT * FROM generate_series(0, 6); "
            "CREATE TABLE t (id int PRIMARY KEY, n int REFERENCES p, note text)",
            "",
            {40: {"n": 8}},
            True,
        ),
    ],
)
@pytest.mark.parametrize("file", ["rows.csv", pytest.param("rows.jsonl", marks=pytest.mark.long)])
def test_loads_store_what_small_batches_do(tmp_path, monkeypatch, commits, file, schema, clauses, changed, has_loads):
    write_rows(tmp_path / file, changed)
    rejected = tmp_path / f"{file}.rejected.jsonl"
    if "DO UPDATE" in clauses:  # such rows are written one by one, and only spill when they are many
        monkeypatch.setattr(write_set, "SPILL_BYTES", 8000)
    found = []
    for name in ("loaded", "batched"):
        with connect(tmp_path, name, schema) as con:
            cursor = con.execute(f"IMPORT FROM '{file}' INTO t {clauses} {SKIP}")
            found.append([cursor.rowcount, repr(cursor.notices), rejected.exists() and rejected.read_text()])
            found[-1].append(con.execute(EVERYTHING).fetchall())
            found[-1].append(con.execute("SELECT key FROM t WHERE n = 3 ORDER BY key").fetchall())
        rejected.unlink(missing_ok=True)
        monkeypatch.setattr(loading, "FILE_BYTES_MIN", 10**9)
    assert found[0] == found[1]
    assert (int in map(type, commits)) == has_loads
    assert sound(tmp_path / "loaded")


def test_a_valid_reference_to_the_same_table_gets_no_load(tmp_path, commits):
    rows = [f"{number},{max(1, number - 1)},note{number}" for number in range(1, ROWS + 1)]
    (tmp_path / "rows.csv").write_text("\n".join(["id,boss,note", *rows]) + "\n", encoding="utf-8")
    with connect(tmp_path, schema="CREATE TABLE t (id int PRIMARY KEY, boss int REFERENCES t, note text)") as con:
        assert con.execute("IMPORT FROM 'rows.csv' INTO t").rowcount == ROWS
    assert commits == []


def test_a_bulk_write_with_declared_fields_checks_its_keys(tmp_path, commits):
    rows = [(f"k{number}" if number != 150 else "two words", {"n": number}) for number in range(ROWS)]
    with connect(tmp_path, schema="CREATE NAMESPACE t (n int); USE t") as con:
        with pytest.raises(kvql.Error, match="two words"):
            con.execute("PUT " + ", ".join(["? ?"] * ROWS), [part for row in rows for part in row])
        lines = [json.dumps({"id": key, **value}) for key, value in rows]
        (tmp_path / "rows.jsonl").write_text("\n".join(lines) + "\n", encoding="utf-8")
        con.execute("ALTER TABLE t ADD COLUMN id text")
        assert con.execute(f"IMPORT FROM 'rows.jsonl' INTO t KEY id {SKIP}").rowcount == ROWS - 1
        assert con.execute("SELECT count(*) FROM t WHERE n = 150").fetchall() == [(0,)]


def test_all_loads_of_an_import_are_undone_together(tmp_path, commits):
    write_rows(tmp_path / "rows.csv")
    with connect(tmp_path, schema=KEYED) as con:
        con.execute("IMPORT FROM 'rows.csv' INTO t")
        assert len(commits) == 3
        con.execute(f"RESTORE REVISION WHERE same_call({commits[0]})")
        assert con.execute("SELECT count(*) FROM t").fetchall() == [(0,)]


OTHER_PROGRAM = """
import sys, kvql
with kvql.connect(sys.argv[1]) as con:
    print(con.execute("SELECT note FROM t WHERE id = 0").fetchall(), flush=True)
    input()
    con.execute("UPDATE t SET note = 'other' WHERE id = 0")
    con.commit()
"""


@pytest.mark.guarantee("consistent-results")
@pytest.mark.parametrize("is_noticed_late", [False, True])
@pytest.mark.parametrize("is_process", [False, pytest.param(True, marks=pytest.mark.long)])
def test_an_import_makes_no_other_transaction_fail(tmp_path, monkeypatch, commits, is_process, is_noticed_late):
    write_rows(tmp_path / "rows.csv")
    if is_noticed_late:  # as if the other transaction had begun just after the check
        monkeypatch.setattr("kvql_server.frontends.local.shared.Shared.may_load", lambda _: True)
    with connect(tmp_path, schema=f"{KEYED}; INSERT INTO t VALUES (0, 0, 'old')") as con:
        if is_process:
            command = [sys.executable, "-c", OTHER_PROGRAM, tmp_path / "store"]
            with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as other:
                assert b"old" in other.stdout.readline()
                assert con.execute("IMPORT FROM 'rows.csv' INTO t").rowcount == ROWS
                other.communicate(b"\n")
            assert other.returncode == 0
        else:
            with kvql.connect(tmp_path / "store") as other:
                other.execute("SELECT note FROM t WHERE id = 0").fetchall()
                assert con.execute("IMPORT FROM 'rows.csv' INTO t").rowcount == ROWS
                other.execute("UPDATE t SET note = 'other' WHERE id = 0")
                other.commit()
        assert con.execute("SELECT count(*), min(note) FROM t").fetchall() == [(ROWS + 1, "other")]
    assert [type(outcome) for outcome in commits] == [Conflict] * 3 * is_noticed_late


def test_a_store_in_memory_keeps_its_small_commits(tmp_path, commits):
    write_rows(tmp_path / "rows.csv")
    with kvql.connect(":memory:", autocommit=True, files=tmp_path) as con:
        con.execute("IMPORT FROM 'rows.csv' INTO t KEY id")
        assert con.execute("SELECT count(DISTINCT key.revision) FROM t").fetchall() == [(ROWS // 10,)]


def test_a_failed_import_reports_what_its_loads_have_stored(tmp_path, monkeypatch, commits):
    def joined(group, original=loading.joined):
        if len(commits) == 2:
            raise kvql.errors.cancelled()
        return original(group)

    ids = write_rows(tmp_path / "rows.csv")
    monkeypatch.setattr(loading, "joined", joined)
    with connect(tmp_path, schema=KEYED) as con:
        with pytest.raises(kvql.Error) as failure:
            con.execute("IMPORT FROM 'rows.csv' INTO t")
        stored = [one for (one,) in con.execute("SELECT id FROM t ORDER BY id")]
    assert stored == sorted(ids[: len(stored)]) != []
    assert f"{len(stored)} rows written, up to line {len(stored) + 1}" in failure.value.hint


def test_a_full_disk_does_not_deny_the_rows_that_were_stored(tmp_path, monkeypatch, commits):
    def joined(group, original=loading.joined):
        if len(commits) == 2:
            raise engine_error(StoreFull("no space left"))
        return original(group)

    write_rows(tmp_path / "rows.csv")
    monkeypatch.setattr(loading, "joined", joined)
    with connect(tmp_path, schema=KEYED) as con:
        with pytest.raises(kvql.Error) as failure:
            con.execute("IMPORT FROM 'rows.csv' INTO t")
        [(stored,)] = con.execute("SELECT count(*) FROM t")
    assert f"{stored} rows written" in failure.value.hint and "nothing was written" not in failure.value.hint


async def test_reaching_max_bytes_does_not_deny_the_rows_that_were_stored(tmp_path, monkeypatch):
    def run_client(port):
        url = f"kvql://{ADMIN}@127.0.0.1:{port}"
        with kvql.connect(url, password="word", insecure=True, files=tmp_path, autocommit=True) as con:
            with pytest.raises(kvql.Error, match="the store is full") as failure:
                con.execute("IMPORT FROM 'rows.csv' INTO t KEY id")
            [(stored,)] = con.execute("SELECT count(*) FROM t")
        assert "nothing was written" not in failure.value.hint
        assert f"or raise max_bytes; {stored} pairs written" in failure.value.hint

    write_rows(tmp_path / "rows.csv")
    monkeypatch.setattr(writes, "ROWS_MAX", 10)
    monkeypatch.setattr("tests.server.here.Settings", partial(Settings, max_bytes=60_000))
    async with serving(ADMIN, engine=opening.in_folder(str(tmp_path / "data"), SystemClock())) as here:
        await asyncio.to_thread(run_client, here.port)


@pytest.mark.parametrize("refused_max", [0, 1, 3])
@pytest.mark.parametrize("schema", [KEYED, "CREATE TABLE t (k serial PRIMARY KEY, id int, n int, note text)"])
def test_the_rows_before_a_mistake_in_the_file_are_stored(tmp_path, monkeypatch, commits, schema, refused_max):
    monkeypatch.setattr(writes, "_REFUSED_LOADS_MAX", refused_max)
    monkeypatch.setattr("kvql.files.readers.json_rows._PAGE_LENGTH", 500)
    write_rows(tmp_path / "rows.jsonl")
    (tmp_path / "rows.json").write_text("[" + (tmp_path / "rows.jsonl").read_text().replace("\n", ",\n") + "oops")
    found = []
    for name in ("loaded", "batched"):
        with connect(tmp_path, name, schema) as con:
            with pytest.raises(kvql.Error) as failure:
                con.execute(f"IMPORT FROM 'rows.json' INTO t {SKIP}")
            found.append((failure.value.sqlstate, failure.value.hint, con.execute(EVERYTHING).fetchall()))
        monkeypatch.setattr(loading, "FILE_BYTES_MIN", 10**9)
    assert found[0] == found[1]
    assert len(found[0][2]) > ROWS // 2


def test_an_import_needs_no_temporary_file(tmp_path, monkeypatch, commits):
    def refuse(*_):
        raise kvql.errors.error(kvql.errors.OTHER_SYSTEM, "could not write a temporary file")

    write_rows(tmp_path / "rows.csv")
    monkeypatch.setattr(TemporaryFile, "write", refuse)
    with connect(tmp_path, schema=KEYED) as con:
        assert con.execute("IMPORT FROM 'rows.csv' INTO t").rowcount == ROWS


def run_with_fault(folder, monkeypatch, number, fault):
    """Import the rows, and then update them. Call ``fault`` before the write to a file with this number. Return whether
    there were so many writes."""
    write_at = os_files.OsFile.write_at
    numbers = itertools.count()

    def faulty(*arguments):
        if next(numbers) == number:
            fault()
        return write_at(*arguments)

    with connect(folder, schema=KEYED) as con, monkeypatch.context() as patch:
        patch.setattr(os_files.OsFile, "write_at", faulty)
        patch.setattr(write_set, "SPILL_BYTES", 2000)
        try:
            con.execute("IMPORT FROM 'rows.csv' INTO t")
            con.execute("UPDATE t SET n = n + 10")
        except kvql.Error as e:
            assert e.sqlstate in ("53100", "40003"), e
    return next(numbers) > number


@pytest.mark.guarantee("consistent-results")
@pytest.mark.long
@pytest.mark.parametrize("is_killed", [False, True])
def test_a_kill_or_a_full_disk_leaves_whole_statements(tmp_path, monkeypatch, commits, is_killed):
    def fault():
        if not is_killed:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        shutil.copytree(tmp_path / "store", tmp_path / "killed")  # a killed process leaves its files as they are

    ids = write_rows(tmp_path / "rows.csv")
    name = "killed" if is_killed else "store"
    number = 0
    while run_with_fault(tmp_path, monkeypatch, number, fault):
        with connect(tmp_path, name) as con:
            rows = con.execute("SELECT id, n - id % 7 FROM t ORDER BY id").fetchall()
            assert con.execute("SELECT count(*) FROM t WHERE n BETWEEN 0 AND 20").fetchall() == [(len(rows),)]
        assert [one for one, _ in rows] == sorted(ids[: len(rows)])
        assert len({added for _, added in rows}) <= 1
        assert sound(tmp_path / name)
        for one in {name, "store"}:
            shutil.rmtree(tmp_path / one)
        number += 1
    assert number > 15


def test_a_load_that_exceeds_the_statement_timeout_is_sent_in_batches(tmp_path, monkeypatch, commits):
    def take_an_hour(call, transaction, original=Call.allow_bulk):
        original(call, transaction)
        if transaction.writes.is_load:
            call.work.renew(call.work.limit_s - 3600)

    write_rows(tmp_path / "rows.csv")
    monkeypatch.setattr(Call, "allow_bulk", take_an_hour)
    limits = {"statement_timeout_s": 600}
    with kvql.connect(tmp_path / "store", autocommit=True, files=tmp_path, limits=limits) as con:
        assert con.execute("IMPORT FROM 'rows.csv' INTO t KEY id").rowcount == ROWS
        assert con.execute("SELECT count(*) FROM t").fetchall() == [(ROWS,)]
    assert not commits


def test_a_cancelled_load_ends_the_import(tmp_path, monkeypatch, commits):
    def cancel(*_):
        raise kvql.errors.cancelled()

    write_rows(tmp_path / "rows.csv")
    monkeypatch.setattr(bulk_writes, "commit", cancel)
    with connect(tmp_path, schema=KEYED) as con:
        with pytest.raises(kvql.Error, match="user request"):
            con.execute("IMPORT FROM 'rows.csv' INTO t")
        assert con.execute("SELECT count(*) FROM t").fetchall() == [(0,)]


@pytest.mark.parametrize(
    ("schema", "changed", "lines"),
    [
        (KEYED, {}, [1, 90, 303]),
        (KEYED, {5: {"n": None}}, [1, 7, 90, 303]),
        ("CREATE NAMESPACE t WITH (max_keys = 15)", {}, [1]),
    ],
)
def test_unreadable_rows_are_rejected_in_their_turn(tmp_path, monkeypatch, commits, schema, changed, lines):
    monkeypatch.setattr("kvql.files.readers.json_rows.ROWS_MAX", 10)
    path = tmp_path / "rows.jsonl"
    write_rows(path, changed)
    good = path.read_text(encoding="utf-8").splitlines()
    path.write_text("\n".join(['{"id": oops}', *good[:88], "{oops", *good[88:], "{oops"]), encoding="utf-8")
    with connect(tmp_path, schema=schema) as con, suppress(kvql.OperationalError):  # the quota ends the import
        con.execute(f"IMPORT FROM 'rows.jsonl' INTO t {SKIP}")
    rejected = (tmp_path / "rows.jsonl.rejected.jsonl").read_text(encoding="utf-8").splitlines()
    assert [json.loads(one)["line"] for one in rejected] == lines


@pytest.fixture
def remote(server_of, tmp_path, commits):
    """Return a function that connects to a server without namespaces."""

    def connect(engine="hashtable", **options):
        server = server_of(engine)
        url = f"kvql://{ADMIN}@localhost:{server.port}"
        return kvql.connect(url, password=PASSWORD, ca=str(server.ca), files=tmp_path, **options)

    for engine in ("hashtable", "memory"):
        server_of(engine).drop_namespaces()
    write_rows(tmp_path / "rows.csv")
    return connect


def commits_of_import(con, clauses=""):
    assert con.execute(f"IMPORT FROM 'rows.csv' INTO t {clauses}").rowcount == ROWS
    return con.execute("SELECT count(DISTINCT key.revision) FROM t WHERE note <> 'old'").fetchone()[0]


@pytest.mark.parametrize(
    ("schema", "clauses"),
    [
        ("", "KEY id TTL 1h"),
        ("", ""),
        (KEYED, ""),
        ("CREATE TABLE t (k serial PRIMARY KEY, id int, n int, note text)", ""),
    ],
)
def test_a_server_stores_the_same_rows_with_loads(remote, monkeypatch, schema, clauses):
    found = []
    counts = []
    with remote(autocommit=True) as con:
        for _ in ("a store with loads", "a store without loads"):
            con.executescript(f"DROP TABLE IF EXISTS t; {schema}")
            counts.append(commits_of_import(con, clauses))
            found.append(con.execute(EVERYTHING).fetchall())
            monkeypatch.setattr(Login, "accepts_loads", False)
    assert found[0] == found[1]
    assert counts[0] <= 4 < counts[1] == ROWS // 10


@pytest.mark.parametrize("clauses", ["KEY id", ""])
def test_a_load_fits_into_a_message(remote, monkeypatch, clauses):
    monkeypatch.setattr(loading, "MESSAGE_BYTES", 1200)
    with remote(autocommit=True) as con:
        assert 4 < commits_of_import(con, clauses) <= 15


def test_a_server_in_memory_keeps_its_small_commits(remote):
    with remote("memory", autocommit=True) as con:
        assert commits_of_import(con, "KEY id") == ROWS // 10


@pytest.mark.guarantee("consistent-results")
@pytest.mark.parametrize("first", ["SELECT * FROM t WHERE id = 0", "UPDATE t SET n = 1 WHERE id = 0"])
def test_a_server_makes_small_commits_while_a_transaction_is_open(remote, first):
    with remote(autocommit=True) as con, remote() as other:
        con.executescript(f"{KEYED}; INSERT INTO t VALUES (0, 0, 'old')")
        other.execute(first)
        assert commits_of_import(con) == ROWS // 10
        other.execute("UPDATE t SET n = 2 WHERE id = 0")
        other.commit()


@pytest.mark.parametrize(
    ("isolation", "first"),
    [
        ("serializable", "SELECT * FROM t WHERE n < 0"),
        ("serializable", "UPDATE t SET n = 1 WHERE id = 0"),
        ("read committed", "SELECT * FROM t WHERE id = 0 FOR UPDATE"),
    ],
)
async def test_a_load_gives_way_to_a_transaction_that_begins_during_its_commit(
    tmp_path, monkeypatch, commits, isolation, first
):
    begun = []

    def run_clients(port):
        def write_ahead(*arguments, original=BulkLayer.write_ahead):
            if not begun:
                begun.append(other.execute(first))  # this times out if it waits for the load
            return original(*arguments)

        url = f"kvql://{ADMIN}@127.0.0.1:{port}"
        connect = partial(kvql.connect, url, password="word", insecure=True, files=tmp_path)
        with connect(autocommit=True) as con, connect(isolation=isolation, timeout=5) as other:
            con.executescript(f"{KEYED}; INSERT INTO t VALUES (0, 0, 'old')")
            monkeypatch.setattr(BulkLayer, "write_ahead", write_ahead)
            assert commits_of_import(con) == ROWS // 10
            assert begun
            other.commit()

    write_rows(tmp_path / "rows.csv")
    async with serving(ADMIN, engine=opening.in_folder(str(tmp_path / "data"), SystemClock())) as here:
        await asyncio.to_thread(run_clients, here.port)


def test_a_server_makes_small_commits_for_a_watch(remote):
    with remote(autocommit=True) as con, remote(autocommit=True) as other:
        con.executescript(KEYED)
        with other.watch("WATCH t") as events:
            assert commits_of_import(con) == ROWS // 10
            assert len(list(itertools.islice(events, ROWS))) == ROWS
