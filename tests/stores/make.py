"""Make a store, a backup of it and a list of what they hold, with the code of this checkout.

    python -m tests.stores.make format-5

writes ``tests/stores/format-5``. Name it after the format in its MANIFEST, and add a letter if several stores have one
format. Run it before you change anything that stores depend on: ``test_stores.py`` opens each of these stores, compares
every pair with the list, and logs in with the users of that time.
"""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
import tempfile
import time
from datetime import datetime
from pathlib import Path
from typing import Any

import kvql
from tests.servers import BIN, Server

HERE = Path(__file__).parent
METADATA = (
    "key.type", "key.version", "key.revision", "key.created_at", "key.updated_at", "key.updated_by", "key.comment",
    "key.expires_at", "key.size",
)  # fmt: skip
STATEMENTS = """
CREATE NAMESPACE values1 WITH (history = '36500d', default_ttl = '30000d');
INSERT INTO values1 (key, value, key.expires_at) VALUES
  ('null', NULL, NULL), ('yes', TRUE, NULL), ('int', -5, NULL), ('big', 9223372036854775807, NULL),
  ('decimal', 0.10, NULL), ('float', 1e300, NULL),
  ('text', 'two words, ''quoted'' — ü 🦊', NULL), ('bytes', x'00ff', NULL),
  ('time', TIMESTAMP '2026-01-02T03:04:05.678901Z', NULL),
  ('object', {"age": 31, "version": 2, "tags": ["a", {"b": null}], "price": 0.10}, NULL),
  ('array', [1, 2.50, "x"], TIMESTAMP '2126-01-02T03:04:05Z');
USE values1;
UPSERT text 'second' COMMENT 'why'; UPDATE int 6; UPDATE int 7; DELETE yes; PUT gone 1 TTL 50ms; PUT late 2 TTL 36000d;
CREATE TABLE people (name TEXT NOT NULL, age INTEGER, joined TIMESTAMP, photo BYTES, score NUMERIC(6, 2));
CREATE TABLE tasks (title TEXT, status TEXT DEFAULT 'new', due TIMESTAMP DEFAULT (now() + interval '1 day'));
CREATE TABLE task_lists (id SERIAL PRIMARY KEY, title TEXT UNIQUE CHECK (title <> ''), up INT REFERENCES task_lists);
INSERT INTO task_lists (title, up) VALUES ('home', NULL), ('garden', 1);
ALTER TABLE task_lists RENAME COLUMN title TO name;
CREATE VIEW roots AS SELECT name FROM task_lists WHERE up IS NULL;
INSERT INTO tasks (title) VALUES ('first');
INSERT INTO people VALUES ('Ann', 41, now(), x'01', 12.5), ('Bob', NULL, NULL, NULL, NULL)
"""
AFTER_CHECKPOINT = """
DELETE FROM shop WHERE value >= 150;
CREATE NAMESPACE words WITH (values = 'word', history = '0s');
USE words; PUT apples 5, pears seven;
CREATE NAMESPACE dropped; INSERT INTO dropped VALUES ('x', 1); DROP NAMESPACE dropped
"""
BY_PROGRAMS = (
    """
    CREATE TABLE visits (n INTEGER, at TIMESTAMP, page TEXT, note JSON);
    CREATE UNIQUE INDEX ON visits (n); CREATE INDEX ON visits (at, page); CREATE INDEX ON visits (note) WHERE n < 0;
    INSERT INTO visits (key, n, at, page, note) VALUES
      ('a', 1, TIMESTAMP '2026-01-02T03:04:05Z', 'ü', NULL), ('b', -20, NULL, repeat('x', 300), {"a": [1, 2.50]}),
      ('c', -3, NULL, NULL, [0.25, true]), ('d', -4, NULL, '', {}), ('e', 5, NULL, 'e', NULL),
      ('f', 6, NULL, 'f', NULL);
    CREATE TABLE guests (id INTEGER PRIMARY KEY, name TEXT, plan TEXT);
    ALTER NAMESPACE guests SET (history = '36500d');
    INSERT INTO guests VALUES (1, 'Forgotten', 'paid'), (2, 'Bob', 'paid'); UPDATE guests SET plan = 'free'
    """,
    """
    PURGE FROM guests WHERE id = 1; CREATE SEQUENCE tickets; SELECT setval('tickets', 40, false);
    UPDATE visits SET n = 50 WHERE n = 5; DELETE FROM visits WHERE n = 6;
    INSERT INTO shop VALUES ('filler', repeat('x', 33000)); DELETE FROM shop WHERE key = 'filler'
    """,
    "UPDATE visits SET page = 'in the log' WHERE n = 50",
)
"""The first program converts the checkpoint to a layer, and the second one erases a row and writes enough for
another layer."""


def main(name: str) -> None:
    """Write ``tests/stores/<name>``; an earlier one of this name is replaced."""
    folder = HERE / name
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir()
    with tempfile.TemporaryDirectory() as made:
        server = Server(Path(made), arguments=("--checkpoint-interval", "2")).start()
        try:
            _fill(server)
        finally:
            server.stop()
        for script in BY_PROGRAMS:
            with kvql.connect(server.data, autocommit=True, application_name="keeper") as program:
                _run(program, script)
                expected = content(program)
        subprocess.run([BIN / "kvql-server", "backup", server.data, folder / "backup"], check=True)
        shutil.move(server.data / "users.json", folder / "users.json")
        without_data = shutil.ignore_patterns("LOCK", "SHARED", "WRITE", "MERGE", "BALLAST", "CLOCK")
        shutil.copytree(server.data, folder / "store", ignore=without_data)
    lines = ",\n".join(f"  {json.dumps(pair, ensure_ascii=False)}" for pair in expected)
    (folder / "expected.json").write_text(f"[\n{lines}\n]\n", encoding="utf-8")


CONTENTS = ("pairs", "bytes", "values", "history")
"""Kinds of rows with which DESCRIBE summarizes the pairs and their history. Earlier commits did not have them."""


def _fill(server: Server) -> None:
    with server.connect(user="user") as user, server.connect() as admin:
        _run(user, STATEMENTS)
        time.sleep(3)  # checkpoint first, so that later commits are in the log
        user.execute("USE shop")
        user.executemany("PUT ? ?", [(f"box{n:03}", n) for n in range(200)])
        _run(user, AFTER_CHECKPOINT)
        _run(admin, "CREATE NAMESPACE admins; INSERT INTO admins VALUES ('secret', 1)")


def _run(connection: Any, script: str) -> None:
    for statement in script.split(";"):
        connection.execute(statement)


def content(connection: Any) -> list[Any]:
    """Read everything that an administrator can see: namespaces with owners and settings, pairs with metadata, and
    history."""
    out: list[Any] = []
    metadata = ", ".join(METADATA)
    for name, owner, count in connection.execute("SHOW NAMESPACES").fetchall():
        described = [list(row) for row in connection.execute(f"DESCRIBE {name}") if row[0] not in CONTENTS]
        out.append([name, owner, count, *described])
        for row in connection.execute(f"SELECT key, value::text, {metadata} FROM {name}"):
            out.append([name, *map(_plain, row)])
    for row in connection.execute("SELECT key, key.event, key.revision, value::text FROM HISTORY OF values1"):
        out.append(["history", *map(_plain, row)])
    return out


def _plain(value: Any) -> Any:
    return value.isoformat() if isinstance(value, datetime) else value


if __name__ == "__main__":
    main(sys.argv[1])
