"""A transaction whose writes are in a temporary file behaves as one that has them in memory."""

import random
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from decimal import Decimal
from itertools import islice

import pytest
from kvql_server.engines.base import Put
from kvql_server.engines.disk.os_files import OsReader
from kvql_server.request.running_request import Work
from kvql_server.system.temporary import Quota, TemporaryFile
from kvql_server.tools.verify.check_store import examine
from kvql_server.transaction.spilled import spill
from kvql_server.transaction.write_set import WriteSet

import kvql
from tests.repetitions import enough
from tests.servers import Server
from tests.spilling import SERVER_PREFIX, spill_early

SCHEMA = """
CREATE TABLE shops (id int PRIMARY KEY, code text UNIQUE, boss int REFERENCES shops ON DELETE SET NULL);
CREATE TABLE orders (
    id int PRIMARY KEY, shop int REFERENCES shops ON DELETE CASCADE ON UPDATE CASCADE, ref text UNIQUE,
    rank int UNIQUE DEFERRABLE INITIALLY DEFERRED, total int CHECK (total < 900), note text
);
CREATE TABLE items (id text PRIMARY KEY, ref text REFERENCES orders (ref) ON UPDATE CASCADE, n int);
CREATE INDEX ON orders (total, note);
CREATE NAMESPACE docs;
CREATE UNIQUE INDEX ON docs (mail);
INSERT INTO shops SELECT i, 'c' || i, NULL FROM generate_series(0, 39) i;
INSERT INTO orders SELECT i, i % 40, md5(i::text), i, i % 50 FROM generate_series(0, 199) i;
"""
CHANGES = """
INSERT INTO orders (id, shop, ref, rank) SELECT i, {n} + i % 20, md5(i::text), i FROM generate_series({k}, {k} + 90) i
INSERT INTO orders (id, ref) SELECT i, 'r' || i % {k} FROM generate_series({k}, {k} + 60) i ON CONFLICT DO NOTHING
INSERT INTO orders (id) SELECT id + {n} FROM orders WHERE id < 150 ON CONFLICT (id) DO UPDATE SET note = 'again'
INSERT INTO shops SELECT i, 'c' || i, i - 1 FROM generate_series(1, 60) i ON CONFLICT DO NOTHING
INSERT INTO items SELECT md5(id::text || '{k}'), ref, id FROM orders WHERE id % 3 = 0
INSERT INTO docs SELECT md5(i::text), json_build_object('mail', i % 500) FROM generate_series({k}, {k} + 70) i
UPDATE docs SET mail = mail + {n} WHERE mail > {n} * 9
UPDATE orders SET total = coalesce(total, 0) + {n} WHERE id % 2 = {n} % 2
UPDATE orders SET note = 'n' || id % {n}
UPDATE orders SET ref = md5(ref) WHERE id > {n}
UPDATE orders SET ref = md5((id + 1)::text) WHERE id < {k}
UPDATE orders SET rank = rank + {n} WHERE id < {k}
UPDATE orders SET rank = id
UPDATE orders SET id = id + {n} WHERE id < {k}
UPDATE orders SET shop = (shop + {n}) % 41
UPDATE orders SET total = 7, note = NULL WHERE id = {n}
UPDATE shops SET id = 39 - id, boss = NULL WHERE id < 40
DELETE FROM shops WHERE id % 20 = {n}
DELETE FROM orders WHERE id % 5 = {n} % 5
DELETE FROM items WHERE n < {k}
TRUNCATE items, docs
ALTER TABLE orders ALTER total TYPE bigint USING total / 2
ALTER TABLE orders ALTER rank TYPE bigint USING rank + {n}
ALTER TABLE items ALTER id TYPE text USING reverse(id)
ALTER TABLE items ADD c{k} int DEFAULT {n}
CREATE UNIQUE INDEX once ON items (n)
DROP INDEX IF EXISTS once ON items
""".strip().splitlines()
QUERIES = """
SELECT *, key.version FROM orders ORDER BY key
SELECT * FROM shops ORDER BY key DESC
SELECT *, key.version FROM items ORDER BY key DESC
SELECT key, mail FROM docs WHERE key BETWEEN '3' AND 'c' ORDER BY key
SELECT (SELECT count(*) FROM orders), (SELECT count(*) FROM items), (SELECT max(rank) FROM orders)
SELECT id FROM orders WHERE shop = 3 ORDER BY id
SELECT id FROM orders WHERE total = 7 ORDER BY id
SELECT ref FROM orders WHERE ref > '8' ORDER BY ref LIMIT 3
""".strip().splitlines()


def outcome(con, text):
    try:
        cursor = con.execute(text)
        return cursor.fetchall() if cursor.description else (cursor.rowcount, cursor.changes)
    except kvql.Error as e:
        return e.sqlstate


def play(stored, seed, rounds):
    """Run random transactions on a connection and in memory, and compare all results."""
    choices = random.Random(seed)
    with kvql.connect(":memory:", autocommit=True) as plain:

        def run(text):
            print(text)
            expected = outcome(plain, text)
            assert outcome(stored, text) == expected, text
            return not isinstance(expected, str)

        def change():
            return run(choices.choice(CHANGES).format(n=choices.randint(1, 25), k=choices.randint(30, 900)))

        assert all(map(run, SCHEMA.split(";")[:-1]))
        for _ in range(rounds):
            change()
            run("BEGIN")
            for step in range(choices.randint(1, 6)):
                run(f"SAVEPOINT s{step}")
                if not change():
                    run(f"ROLLBACK TO s{step}")
                elif step:
                    run(choices.choice([f"RELEASE s{step}"] * 4 + [f"ROLLBACK TO s{step}", "ROLLBACK TO s0"]))
                assert all(map(run, choices.sample(QUERIES, 3)))
            run("COMMIT")
            assert all(map(run, QUERIES))


@pytest.mark.guarantee("serializability")
@pytest.mark.long
@pytest.mark.parametrize("seed", range(enough(1, soak=4)))
def test_random_transactions_in_a_program(tmp_path, monkeypatch, seed):
    commits = spill_early(monkeypatch, 5000)
    monkeypatch.setattr("kvql_server.transaction.read_set.READS_MAX", 100)
    with kvql.connect(tmp_path, autocommit=True) as con:
        play(con, seed, 6)
    assert len(commits) > 3
    assert not examine(OsReader(), str(tmp_path)).findings


@pytest.fixture
def spilling_server(tmp_path):
    server = Server(tmp_path, prefix=SERVER_PREFIX).start()
    yield server
    server.kill()


@pytest.mark.guarantee("serializability")
@pytest.mark.long
@pytest.mark.parametrize("seed", enough([4], soak=[4, 5]))
def test_random_transactions_on_a_server_beside_another_client(spilling_server, seed):
    server, ended = spilling_server, threading.Event()

    def count():
        with server.connect() as other:
            number = 0
            while not ended.wait(0.01):
                other.execute("INSERT INTO log VALUES (?, 1)", [f"k{number}"])
                number += 1
        return number

    with server.connect() as con, ThreadPoolExecutor(1) as pool:
        con.execute("CREATE NAMESPACE log")
        counted = pool.submit(count)
        try:
            play(con, seed, enough(3, soak=6))
        finally:
            ended.set()
        queries = [*QUERIES, "SELECT key, key.revision, key.updated_at FROM HISTORY OF orders"]
        before = [con.execute(text).fetchall() for text in queries]
    server.kill()
    assert not examine(OsReader(), str(server.data)).findings
    with server.start().connect() as con:
        assert [outcome(con, text) for text in queries] == before
        assert outcome(con, "SELECT count(*) FROM log") == [(counted.result(),)]


@pytest.mark.long
def test_readers_and_watchers_of_a_server_see_a_bulk_commit_at_once(spilling_server):
    total = "SELECT count(*), sum(total) FROM orders"
    with spilling_server.connect() as con, spilling_server.connect() as reader:
        con.executescript(SCHEMA)
        first = con.execute("SELECT 1").revision
        con.execute("UPDATE orders SET total = 1 WHERE id = 3")
        queries = [
            total,
            f"{total} WHERE shop = 3",
            f"{total} AS OF REVISION {first}",
            "SELECT id FROM HISTORY OF orders",
        ]
        reader.execute("BEGIN")
        before = [reader.execute(text).fetchall() for text in queries]
        with con.watch("WATCH orders") as events:
            for number in (2, 3):
                revision = con.execute("UPDATE orders SET total = ?, shop = 3", [number]).revision
                assert {next(events).revision for _ in range(200)} == {revision}
                assert outcome(con, queries[1]) == [(200, 200 * number)]
                assert [outcome(reader, text) for text in queries] == before
        reader.execute("COMMIT")
        con.execute(f"RESTORE REVISION {revision}")
        assert outcome(reader, total) == [(200, 400)]


@pytest.mark.long
def test_a_migration_exceeds_the_default_limit_of_a_server(tmp_path):
    server = Server(tmp_path).start()
    try:
        with server.connect() as con:
            con.executescript("""
                BEGIN;
                CREATE TABLE posts (id int PRIMARY KEY, n int UNIQUE, body text);
                INSERT INTO posts SELECT i, i, repeat('x', 20000) FROM generate_series(1, 1200) i;
                UPDATE posts SET n = n + 1;
                ALTER TABLE posts ALTER n TYPE text;
                COMMIT;
            """)
            assert outcome(con, "SELECT id FROM posts WHERE n = '8'") == [(7,)]
            assert outcome(con, "INSERT INTO posts VALUES (0, '8')") == "23505"
    finally:
        server.kill()


def test_each_version_of_a_spilled_dict_keeps_its_items(monkeypatch):
    spill_early(monkeypatch, 1)
    choices = random.Random(1)
    versions = [(spill({}, TemporaryFile(Quota(2**62))), {})]
    for number in range(40):
        spilled, plain = choices.choice(versions[-3:])
        low = choices.choice([0, 10 * number])
        new = {f"{choices.randint(low, 10 * number + 9):03}": number for _ in range(70)}
        spilled = spilled.flushed()
        spilled.update(new)
        versions.append((spilled, plain | new))
    keys = [f"{number:03}" for number in range(410)]
    for spilled, plain in versions:
        assert list(map(spilled.get, keys)) == list(map(plain.get, keys))
        assert list(spilled.items()) == sorted(plain.items())
        start, end = sorted(choices.sample(keys, 2))
        found = [item for page in spilled.pages(start, end, reverse=True) for item in zip(*page, strict=True)]
        assert found == sorted([item for item in plain.items() if start <= item[0] < end], reverse=True)


@pytest.mark.parametrize("steps", range(0, 16, 2))
def test_a_spill_goes_in_steps_and_may_stop_at_each(monkeypatch, steps):
    spill_early(monkeypatch, 5000)
    writes = WriteSet()
    writes.new_file = lambda: TemporaryFile(Quota(2**62))
    puts = [Put("t", f"k{number * 7 % 300:03}", number) for number in range(300)]
    for at, put in enumerate(puts):
        if at == 100:
            mark = writes.mark()
        writes.add(put, 0)
    assert writes.would_spill(1)
    made = len(list(islice(writes.spilling(), steps)))
    assert made == min(steps, 13) and writes.is_spilled == (steps > 12)
    assert dict(writes.of("t").items()) == {put.key: put for put in puts}
    list(writes.back_to(mark))
    assert dict(writes.of("t").items()) == {put.key: put for put in puts[:100]}


def test_values_of_all_types_come_back(tmp_path, monkeypatch):
    commits = spill_early(monkeypatch, 1)
    values = [None, True, -(2**63), 0.5, Decimal("1.50"), "é", b"\0", datetime(2020, 1, 2, tzinfo=UTC), {"a": [1]}]
    found = []
    for target in (tmp_path, ":memory:"):
        with kvql.connect(target) as con:
            con.executemany("INSERT INTO t VALUES (?, ?)", [(f"k{at}", one) for at, one in enumerate(values)])
            for _ in range(2):
                found.append(con.execute("SELECT key.type, value::text FROM t ORDER BY key").fetchall())
                con.commit()
    assert commits and found == [found[-1]] * 4


LOAD = "INSERT INTO t SELECT md5(i::text), i FROM generate_series(?, ?) i"


@pytest.mark.parametrize("limits", [{"transaction_writes_max": 250}, {"temp_bytes_max": 10_000}])
def test_a_limit_fails_the_statement_and_keeps_the_savepoint(tmp_path, monkeypatch, limits):
    spill_early(monkeypatch, 2000)
    with kvql.connect(tmp_path, limits=limits) as con:
        con.execute(LOAD, [1, 60])
        con.execute("SAVEPOINT s")
        with pytest.raises(kvql.Error) as raised:
            con.execute(LOAD, [61, 280])
        assert raised.value.sqlstate == "53400"
        con.execute("ROLLBACK TO s")
        con.commit()
        assert con.execute("SELECT count(*) FROM t").fetchall() == [(60,)]


@pytest.mark.parametrize("autocommit", [False, True])
@pytest.mark.parametrize(("limit_s", "is_prolonged"), [(60, True), (50, False)])
def test_a_spill_prolongs_only_the_default_time_limit(tmp_path, monkeypatch, autocommit, limit_s, is_prolonged):
    spill_early(monkeypatch, 2000)
    prolong, left = Work.prolong, []
    monkeypatch.setattr(Work, "prolong", lambda work: prolong(work) or left.append((work.request, work.left_s)))
    with kvql.connect(tmp_path, autocommit=autocommit, limits={"statement_timeout_s": limit_s}) as con:
        con.execute(LOAD, [1, 100])
    assert {(request.HasField("insert"), left_s > limit_s) for request, left_s in left} == {(True, is_prolonged)}


def test_a_restore_of_many_rows_checks_the_keys_that_it_changes(tmp_path, monkeypatch):
    spill_early(monkeypatch, 5000)
    with kvql.connect(tmp_path, autocommit=True) as con:
        con.executescript(SCHEMA)
        restore = f"RESTORE FROM orders AS OF REVISION {con.execute('SELECT 1').revision}"
        rows = outcome(con, "SELECT * FROM orders")
        con.executescript("UPDATE orders SET shop = 1, total = 0; DELETE FROM shops WHERE id = 2")
        assert outcome(con, restore) == "23503"
        con.execute("INSERT INTO shops VALUES (2)")
        assert con.execute(restore).rowcount == 200
        assert outcome(con, "SELECT * FROM orders") == rows


def test_without_a_temporary_folder_the_writes_stay_in_memory(tmp_path, monkeypatch):
    commits = spill_early(monkeypatch, 2000)
    monkeypatch.setenv("TMPDIR", str(tmp_path / "missing"))
    with kvql.connect(tmp_path / "store", autocommit=True) as con:
        assert con.execute(LOAD, [1, 100]).rowcount == 100
    assert not commits


@pytest.mark.guarantee("serializability")
@pytest.mark.parametrize("reads_max", [10, 10_000])
@pytest.mark.parametrize(
    ("other", "sqlstate"),
    [
        ("INSERT INTO orders (id) VALUES (350)", "40001"),
        ("DELETE FROM shops WHERE id = 1", "40001"),
        ("INSERT INTO orders (id, ref) VALUES (900, 'r350')", "23505"),
        ("INSERT INTO orders (id, ref) VALUES (900, 'free')", None),
    ],
)
def test_a_commit_in_between_is_noticed(tmp_path, monkeypatch, reads_max, other, sqlstate):
    with kvql.connect(tmp_path, autocommit=True) as con, kvql.connect(tmp_path) as loader:
        con.executescript(SCHEMA)
        commits = spill_early(monkeypatch, 2000)
        monkeypatch.setattr("kvql_server.transaction.read_set.READS_MAX", reads_max)
        loader.execute("INSERT INTO orders (id, shop, ref) SELECT i, 1, 'r' || i FROM generate_series(300, 399) i")
        con.execute(other)
        ended = outcome(loader, "COMMIT")
        assert ended == sqlstate if sqlstate else len(commits) == 1
        loaded = con.execute("SELECT count(*) FROM orders WHERE id >= 300 AND shop = 1").fetchall()
        assert loaded == [(0 if sqlstate else 100,)]
