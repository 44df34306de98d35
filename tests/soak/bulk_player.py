"""Run a script of ``bulk_statements`` on one store, and record all that a program can see.

An import may use fewer commits on one store than on another. So the record names each revision and each time by the
number of the round in which it occurred.

This file uses only the public API, so that a release can run it too: ``python bulk_player.py FOLDER < script.json``.
"""

import json
import re
import subprocess
import sys
import time
import warnings
from bisect import bisect_left
from contextlib import ExitStack
from decimal import Decimal
from pathlib import Path

import kvql

_PAIRS = (
    "SELECT key, key.type, key.comment, key.updated_by, key.revision, key.created_at, key.updated_at, "
    "key.expires_at FROM {} ORDER BY key"
)
# AS OF shows an expired row until a commit removes it, and that moment depends on the kinds of commits
_PAST = (
    "SELECT key, value::text, key.version FROM {table} AS OF REVISION {revision} "
    "WHERE key.expires_at IS NULL OR key.expires_at > now() ORDER BY key"
)
_QUERIES = """
SELECT key FROM {table} WHERE n = 3 ORDER BY key
SELECT key FROM {table} WHERE n BETWEEN 4 AND 100 ORDER BY key
SELECT key FROM {table} WHERE id > 0 ORDER BY key
SELECT key FROM {table} WHERE note = 'é, "2' ORDER BY key
SELECT n, count(*), sum(id), min(id) FROM {table} GROUP BY n ORDER BY 2, 3, 4
SELECT count(*) FROM {table}
""".strip().splitlines()
_OWN_QUERIES = {
    "orders": [
        "SELECT id FROM orders WHERE lower(note) >= '' ORDER BY id",
        "SELECT sum(total), max(note), count(tags) FROM orders",
    ],
    "numbers": [
        "SELECT id FROM numbers WHERE amount > -100 ORDER BY id",
        "SELECT ok, sum(big), max(f), min(r), sum(amount), sum(small) FROM numbers GROUP BY ok ORDER BY ok",
    ],
    "kinds": [
        "SELECT key FROM kinds WHERE day > '1000-01-01' AND n > 3 ORDER BY key",
        "SELECT min(day), max(at), max(code), count(doc) FROM kinds",
    ],
    "people": ["SELECT id FROM people WHERE mail >= 'm' ORDER BY id"],
    "timed": ["SELECT key FROM timed WHERE mail >= 'm' ORDER BY key"],
    "docs": ["SELECT count(note), count(tags), count(more1), count(amount) FROM docs"],
}
_OTHER_PROGRAM = """
import json, sys, kvql
for line in sys.stdin:
    with kvql.connect(sys.argv[1], autocommit=True) as con:
        try:
            con.execute(json.loads(line))
            print("done", flush=True)
        except kvql.Error as e:
            assert e.sqlstate not in ("42601", "XX000"), e
            print(e.sqlstate, flush=True)
"""


class Player:
    """Plays on the store in ``folder``, or on a ``server``. Each public method but ``play`` is a kind of step."""

    def __init__(self, folder, server=None):
        self._folder = Path(folder)
        self._server = server
        self._other = None
        self._opened = ExitStack()
        self._has_failed = False
        self._revisions = []
        self._times = []
        self._start = time.time()
        self._con = self._connect()

    def play(self, script):
        """Return the outcome of each step, as plain JSON values."""
        with self._opened, warnings.catch_warnings(action="ignore"):
            try:
                outcomes = [getattr(self, name)(*arguments) for name, *arguments in script]
            finally:
                self._con.close()
        return json.loads(json.dumps(outcomes, default=repr))

    def _connect(self, user="admin"):
        if self._server is not None:
            return self._server.connect(user=user, files=self._folder)
        return kvql.connect(self._folder / "data", autocommit=True, files=self._folder)

    def _outcome(self, run):
        self._has_failed = False
        try:
            cursor = run()
            rows = sorted(map(repr, cursor.fetchall())) if cursor.description else []
        except kvql.Error as e:
            self._has_failed = True
            assert e.sqlstate not in ("42601", "XX000"), e
            if e.sqlstate == "40001":  # it may name any of the keys in conflict
                return {"error": e.sqlstate}
            return {"error": e.sqlstate, "message": self._neutral(e.message), "item": e.item}
        notices = [self._neutral(notice.message) for notice in cursor.notices]
        return {"count": cursor.rowcount, "rows": rows, "notices": notices}

    def _neutral(self, message):
        message = re.sub(r"revisions? \d+( to \d+)?", "revision", message.replace(str(self._folder), ""))
        # a new unique index finds duplicates in another way if the transaction has spilled
        message = message.replace("could not create unique index", "duplicate key value violates unique constraint")
        return re.sub(r"20[2-9]\d-\d\d-\d\d[ T]\d\d:\d\d:[\d.]+", "time", message)

    def _rows(self, query):
        try:
            return self._con.execute(query).fetchall()
        except kvql.Error as e:
            assert e.sqlstate[:2] in ("22", "25", "3F", "42"), f"{query}: {e}"
            return [e.sqlstate]

    # ── steps that write ──────────────────────────────────────────────────────────────────────────────────────

    def prepare(self, statements):
        for text in statements:
            self._con.execute(text)
        self._end_round()

    def run(self, text):
        return self._outcome(lambda: self._con.execute(text))

    def recover(self, text):
        """Run a statement only if the last one has failed."""
        return self.run(text) if self._has_failed else None

    def run_many(self, text, rows):
        parameters = [json.loads(row, parse_float=Decimal) for row in rows]
        return self._outcome(lambda: self._con.executemany(text, parameters))

    def run_import(self, text, file, content):
        (self._folder / file).write_bytes(content.encode())
        rejected = self._folder / f"{file}.rejected.jsonl"
        rejected.unlink(missing_ok=True)
        outcome = self.run(text)
        return outcome | {"rejected": sorted(rejected.read_bytes().splitlines()) if rejected.exists() else []}

    def copy(self, text, content):
        import psycopg

        from tests.server.frontends.postgres.port import connect

        with connect(self._server) as con, con.cursor() as cursor:
            try:
                with cursor.copy(text) as stream:
                    stream.write(content)
            except psycopg.Error as e:
                return {"error": e.sqlstate, "message": str(e)}
            return {"count": cursor.rowcount}

    def run_elsewhere(self, text):
        """Run a statement in another process, or on a server in another session."""
        if self._server is not None:
            with self._connect() as other:
                return self._outcome(lambda: other.execute(text)).get("error")
        if self._other is None:
            command = [sys.executable, "-P", "-W", "ignore", "-c", _OTHER_PROGRAM, self._folder / "data"]
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
            self._other = self._opened.enter_context(subprocess.Popen(command, **pipes))
        print(json.dumps(text), file=self._other.stdin, flush=True)
        answer = self._other.stdout.readline()
        assert answer, "the other process has crashed"
        return answer

    def undo(self, back, conflict):
        """Undo all commits of the last round, or of an earlier one."""
        first, last = self._revisions[-back - 1 :][:2]
        outcome = self.run(f"RESTORE REVISION {first + 1} TO {last} {conflict}") if first < last else {}
        return {name: outcome.get(name) for name in ("error", "count")}  # the notices count commits

    def restore(self, back, table):
        """Restore a table to its state before the last round, or before an earlier one."""
        revision = self._revisions[-back - 1 :][0]
        outcome = self.run(f"RESTORE FROM {table} WHERE TRUE AS OF REVISION {revision}")
        return {name: outcome.get(name) for name in ("error", "count")}

    def wait(self, seconds):
        time.sleep(seconds)

    def log_in(self, user):
        self._con.close()
        self._con = self._connect(user)
        self._con.execute("USE docs")

    def reopen(self):
        self.log_in("admin")

    # ── steps that read ───────────────────────────────────────────────────────────────────────────────────────

    def read(self, table):
        """Read a table, also through its indexes and columns. This works in a transaction."""
        queries = ["SELECT key, value::text, key.version FROM {table} ORDER BY key"]
        if table != "plain":
            queries += [*_QUERIES, *_OWN_QUERIES.get(table, ())]
        return {query: self._rows(query.format(table=table)) for query in queries}

    def look(self, tables, has_all_history=False):
        """End a round, and read all about some tables, with their history in this round."""
        before = self._revisions[0 if has_all_history else -1]
        self._end_round()
        seen = {"sizes": [row[:4] for row in self._con.execute("SHOW NAMESPACES")]}
        for table in tables:
            seen[table] = self.read(table)
            seen[table]["metadata"] = [self._pair(*row) for row in self._con.execute(_PAIRS.format(table))]
            seen[table]["before"] = self._rows(_PAST.format(table=table, revision=before))
            steps = self._con.execute(
                f"SELECT key, key.event, value::text, key.version, key.revision FROM HISTORY OF {table} "
                f"WHERE key.revision > {before} AND key.event <> 'EXPIRE' ORDER BY key, key.revision"
            )
            seen[table]["history"] = [(*step, bisect_left(self._revisions, revision)) for *step, revision in steps]
        return seen

    def _end_round(self):
        self._revisions.append(self._con.execute("SELECT 1").revision)
        time.sleep(0.002)
        self._times.append(time.time())
        time.sleep(0.002)

    def _pair(self, key, *metadata):
        *plain, revision, created, updated, expires = metadata
        rounds = [bisect_left(self._times, one.timestamp()) for one in (created, updated)]
        hours = expires and round((expires.timestamp() - self._start) / 3600)
        return key, *plain, bisect_left(self._revisions, revision), *rounds, hours


if __name__ == "__main__":
    json.dump(Player(sys.argv[1]).play(json.load(sys.stdin)), sys.stdout)
