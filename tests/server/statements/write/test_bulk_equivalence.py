"""Run random bulk statements on two stores, and compare all that a program can see of them.

One store commits in bulk, with tiny pages, blocks and parts. The other commits through the log, and converts its rows
one by one.
"""

import json
import random
import subprocess
import sys
from contextlib import ExitStack, contextmanager

import pytest
from kvql_server.engines.disk.os_files import OsReader
from kvql_server.engines.hashtable.layers import columns, stack, writer
from kvql_server.statements.write import assignments, insert_rows
from kvql_server.tools.examine import examine

import kvql
from tests.repetitions import enough
from tests.spilling import spill_early

SCHEMA = """
CREATE TABLE orders (
    id bigint PRIMARY KEY, buyer int NOT NULL, total numeric(8, 2) CHECK (total < 900), note text, mail text, tags jsonb
);
CREATE INDEX by_buyer ON orders (buyer);
CREATE TABLE lines (id bigint PRIMARY KEY, n int, label text, paid boolean, at timestamptz);
CREATE INDEX ON lines (n, label);
CREATE NAMESPACE docs;
CREATE INDEX ON docs (n);
CREATE NAMESPACE plain;
INSERT INTO orders SELECT i, i % 9, i / 4.0, 'é, "' || i, 'm' || i FROM generate_series(0, 299) i;
INSERT INTO lines SELECT i, i % 7, 'l' || i % 5, i % 2 = 0 FROM generate_series(0, 299) i;
INSERT INTO docs SELECT 'k' || i, json_build_object('n', i, 't', 'x', 'in', json_build_object('p', i))
FROM generate_series(0, 299) i
"""
CHANGES = """
INSERT INTO orders (id, buyer, note) SELECT i * 7 % 1009, i % 9, md5(i::text) FROM generate_series({k}, {k} + 150) i
INSERT INTO orders (id, buyer) SELECT i, {n} FROM generate_series({k}, {k} + 150) i ON CONFLICT DO NOTHING
INSERT INTO orders (id, buyer) SELECT i, 1 FROM generate_series(200, {k}) i ON CONFLICT (id) DO UPDATE SET note = 'b'
INSERT INTO lines SELECT 1000 * {n} + i * 37 % 211, i, 'new' FROM generate_series(0, 210) i
INSERT INTO docs SELECT md5(i::text), json_build_object('n', i % 40) FROM generate_series({k}, {k} + 150) i
INSERT INTO docs SELECT key || 'x{n}', value FROM docs WHERE key < 'k2' LIMIT 150 TTL 2h
INSERT INTO plain SELECT 'p' || id, total FROM orders WHERE id % 2 = {n} % 2 ON CONFLICT DO NOTHING
INSERT INTO plain SELECT 'q' || i, repeat('v', i % 7 * {k}) FROM generate_series({k}, {k} + 60) i
UPDATE orders SET total = total + {n}
UPDATE orders SET total = total * {n} WHERE id % 2 = 0
UPDATE orders SET buyer = (buyer + 1) % 9, note = note || '!' COMMENT 'why'
UPDATE orders SET mail = 'm' || id % {k}
UPDATE orders SET tags = json_build_object('a', id % {n}) WHERE id > {n}
UPDATE orders SET id = id + 1000 WHERE id < {k}
UPDATE lines SET n = n + 1
UPDATE lines SET paid = NOT paid
UPDATE lines SET label = NULL, at = '2024-01-0{d}' WHERE id % 3 > 0
UPDATE lines SET n = 5 WHERE id = {k}
UPDATE docs SET n = n + 1
UPDATE docs SET n = n + 2, t = t || 'z'
UPDATE docs SET t = 'y{n}' WHERE key >= 'k1'
UPDATE docs SET "in" = {n}
UPDATE docs SET "in" = json_build_object('p', n, 'q', {n})
UPDATE docs SET "in".p = n / 8.0
UPDATE docs SET more{d} = n
UPDATE docs SET key.ttl = 3h WHERE n % 2 = 0
UPDATE docs SET key.ttl = NULL
UPDATE plain SET value = {n} WHERE key < 'q'
DELETE FROM orders WHERE id % 4 = {n} % 4
DELETE FROM lines WHERE id % 5 = {n} % 5
DELETE FROM docs WHERE n % 3 = {n} % 3
TRUNCATE plain
ALTER TABLE lines ALTER n TYPE bigint USING n + {n}
ALTER TABLE lines ADD c{k} int DEFAULT {n}
CREATE UNIQUE INDEX once ON orders (mail)
DROP INDEX IF EXISTS once ON orders
RESTORE REVISION {revision}
BLIND
""".strip().splitlines()
OTHERS = """
UPSERT INTO docs VALUES ('k{n}', '{{"n": -1, "t": "other"}}')
UPDATE lines SET label = 'other' WHERE id = {n}
INSERT INTO orders (id, buyer) VALUES ({k}, 3) ON CONFLICT DO NOTHING
DELETE FROM docs WHERE key = 'k{n}'
PURGE FROM docs WHERE key = 'k{n}'
CREATE INDEX ON docs (t)
CREATE INDEX ON lines (paid)
""".strip().splitlines()
TABLES = ("orders", "lines", "docs", "plain")
PAIRS = (
    "SELECT key, value::text, key.type, key.version, key.revision, key.comment, key.expires_at IS NULL, "
    "rank() OVER (ORDER BY key.created_at), rank() OVER (ORDER BY key.updated_at) FROM {} ORDER BY key"
)
QUERIES = """
SELECT id FROM orders WHERE buyer = 3 ORDER BY id
SELECT id FROM orders WHERE mail = 'm7' ORDER BY id
SELECT id FROM lines WHERE n BETWEEN 3 AND 6 ORDER BY id
SELECT key FROM docs WHERE n = 12 ORDER BY key
SELECT key FROM docs WHERE t = 'other' ORDER BY key
SELECT buyer, sum(total), max(note), count(tags) FROM orders GROUP BY buyer ORDER BY buyer
SELECT paid, sum(n), min(label), max(at) FROM lines GROUP BY paid ORDER BY paid
SHOW NAMESPACES
""".strip().splitlines()
OTHER_PROGRAM = """
import json, sys, kvql
for line in sys.stdin:
    folder, text = json.loads(line)
    with kvql.connect(folder, autocommit=True) as con:
        try:
            print(con.execute(text).rowcount, flush=True)
        except kvql.Error as e:
            print(e.sqlstate, flush=True)
"""


class Twins:
    """A store for each way to commit, and another process that writes to both."""

    def __init__(self, opened, folder):
        self.commits = []
        self.folders = {is_bulk: folder / f"bulk-{is_bulk}" for is_bulk in (True, False)}
        self._connections = {
            is_bulk: opened.enter_context(kvql.connect(path, autocommit=True, files=folder))
            for is_bulk, path in self.folders.items()
        }
        command = [sys.executable, "-W", "ignore", "-c", OTHER_PROGRAM]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        self._other = opened.enter_context(subprocess.Popen(command, **pipes))

    @contextmanager
    def _settings(self, is_bulk):
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(assignments, "_MANY", 8 if is_bulk else 10**9)
            patch.setattr(insert_rows, "_MANY", 8 if is_bulk else 10**9)
            patch.setattr(stack, "PAGE_MAX", 40)  # so that an UPDATE spills before its last page
            commits = spill_early(patch, 3000) if is_bulk else []
            for name, size in {"BLOCK_BYTES": 700, "PART_PAIRS": 70, "COLUMN_PAIRS": 8}.items() if is_bulk else ():
                patch.setattr(writer, name, size)
            yield
        self.commits += commits

    def run(self, text, rows=None):
        """Run a statement on both stores, and return its result or the code of its error."""
        found = []
        for is_bulk, con in self._connections.items():
            with self._settings(is_bulk):
                try:
                    cursor = con.execute(text) if rows is None else con.executemany(text, rows)
                    found.append(cursor.fetchall() if cursor.description else (cursor.rowcount, cursor.changes))
                except kvql.Error as e:
                    found.append(e.sqlstate)
        assert found[0] == found[1], text
        return found[0]

    def run_elsewhere(self, text):
        answers = []
        for folder in self.folders.values():
            print(json.dumps([str(folder), text]), file=self._other.stdin, flush=True)
            answers.append(self._other.stdout.readline())
        assert answers[0] == answers[1] != "", text

    @property
    def revision(self):
        [revision] = {con.execute("SELECT 1").revision for con in self._connections.values()}
        return revision

    def compare(self, before):
        for table in TABLES:
            assert isinstance(self.run(PAIRS.format(table)), list)
            self.run(f"SELECT key, value::text, key.version FROM {table} AS OF REVISION {before} ORDER BY key")
            steps = f"SELECT key, value::text, key.revision, key.version FROM HISTORY OF {table}"
            assert isinstance(self.run(f"{steps} WHERE key.revision > {before} ORDER BY 3, 1"), list)
        assert all(isinstance(self.run(query), list) for query in QUERIES)


def play(twins, choices, rounds):
    def filled(text):
        numbers = {"n": choices.randint(1, 25), "k": choices.randint(30, 900), "d": choices.randint(1, 3)}
        return text.format(revision=twins.revision, **numbers)

    def change(text):
        print(text := filled(text))
        if text != "BLIND":
            return twins.run(text)
        keys = choices.sample(range(400), 150)
        return twins.run("UPSERT ? ?", [(f"k{key}", {"n": key % 20, "t": "blind"}) for key in keys * 2])

    assert not any(isinstance(twins.run(text), str) for text in [*SCHEMA.split(";"), "USE docs"])
    for _ in range(rounds):
        before = twins.revision
        if choices.random() < 0.6:
            change(choices.choice(CHANGES[:-1]))
        else:
            twins.run("BEGIN")
            for text in choices.choices([*CHANGES[:-2], *["BLIND"] * 20], k=choices.randint(1, 3)):
                twins.run("SAVEPOINT step")
                if isinstance(change(text), str) or choices.random() < 0.1:
                    twins.run("ROLLBACK TO step")
            if choices.random() < 0.7:
                print(text := filled(choices.choice(OTHERS)))
                twins.run_elsewhere(text)
            print(twins.run("COMMIT"))
        twins.compare(before)


@pytest.mark.long
@pytest.mark.filterwarnings("ignore")
@pytest.mark.parametrize("seed", range(enough(2, soak=12)))
def test_bulk_commits_store_what_small_ones_do(tmp_path, monkeypatch, seed):
    def noted(*arguments, rewrite=columns.rewrite):
        copies.append(rewrite(*arguments))
        return copies[-1]

    copies = []
    monkeypatch.setattr(columns, "rewrite", noted)
    with ExitStack() as opened:
        twins = Twins(opened, tmp_path)
        play(twins, random.Random(seed), 25)
    assert len(twins.commits) > 10
    assert any(copies), "no UPDATE has copied the columns of a part"
    assert not examine(OsReader(), str(twins.folders[True])).findings
