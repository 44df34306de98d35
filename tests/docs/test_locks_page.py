"""Run the transactions that docs/reference/locks.md shows side by side.

Each column of such a table is a connection. A cell has a statement and its outcome: nothing for a success,
``returns N``, ``fails with CODE`` or ``waits``. A cell that begins with ``continues`` has the outcome of the statement
that was waiting.
"""

from __future__ import annotations

import re
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

import kvql
from tests.checkout import ROOT
from tests.servers import Server

PAGE = (ROOT / "docs/reference/locks.md").read_text(encoding="utf-8")
(SETUP,) = re.findall(r"^```kvql\n(.*?)^```", PAGE, re.MULTILINE | re.DOTALL)
STORIES = re.findall(r"^\| (Ann.*) \| (Bob.*) \|\n\|---\|---\|\n((?:\|.*\n)+)", PAGE, re.MULTILINE)
CELL = re.compile(r"(?:`(.*)`|continues(?:, and)?) ?\**(.*?)\**")


def outcome(connection, statement):
    try:
        cursor = connection.execute(statement)
        return f"returns {cursor.fetchone()[0]}" if cursor.columns else ""
    except kvql.Error as error:
        return f"fails with {error.sqlstate}"


def waits(watcher, running):
    while not running.done():
        if any(session["waits_for"] for session in watcher.execute("SHOW SESSIONS").dicts()):
            return True
        time.sleep(0.01)
    return False


def play(server, watcher, users, table):
    with ExitStack() as stack:
        threads = [stack.enter_context(ThreadPoolExecutor(1)) for _ in users]
        levels = ["read committed" if "READ COMMITTED" in user else "serializable" for user in users]
        connections = [stack.enter_context(server.connect(isolation=level)) for level in levels]
        running = {}
        for line in table.splitlines():
            for side, cell in enumerate(line.split("|")[1:3]):
                if not cell.strip():
                    continue
                statement, shown = CELL.fullmatch(cell.strip()).groups()
                if statement:
                    running[side] = threads[side].submit(outcome, connections[side], statement)
                if shown == "waits":
                    assert waits(watcher, running[side]), f"{line} {running[side].result()}"
                else:
                    assert running[side].result(timeout=30) == shown, line


def test_a_conflict_names_the_row_by_its_primary_key(tmp_path):
    with kvql.connect(tmp_path, autocommit=True) as ann, kvql.connect(tmp_path) as bob:
        ann.executescript(SETUP)
        bob.execute("SELECT n FROM stock WHERE id = 1").fetchall()
        ann.execute("UPDATE stock SET n = 9 WHERE id = 1")
        bob.execute("UPDATE stock SET n = 9 WHERE id = 2")
        with pytest.raises(kvql.Error, match=r"row \(id\)=\(1\) in table stock changed"):
            bob.commit()


@pytest.mark.long
def test_the_transactions_end_as_shown(tmp_path, monkeypatch):
    assert len(STORIES) == PAGE.count("\n| Ann") > 0
    monkeypatch.setenv("KVQL_SERVER_LOCK_IDLE_S", "600")  # on a busy machine, a step can take more than a second
    server = Server(tmp_path).start()
    try:
        with server.connect() as watcher:
            for *users, table in STORIES:
                watcher.execute("DROP TABLE IF EXISTS stock")
                watcher.executescript(SETUP)
                play(server, watcher, users, table)
    finally:
        server.stop()
