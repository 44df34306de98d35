"""Use a store under the KVQL of one tree, for ``downgrade``: ``python downgrade_worker.py TREE``.

Each line of the input names a method of ``Worker`` and its arguments, and gets one line with the result or the error.
Both releases run this file, so it may use only the public API of the older one.
"""

import hashlib
import json
import re
import sys
import traceback
import warnings
from pathlib import Path

import kvql

WORKLOADS = Path(__file__).with_name("workloads")
_METADATA = "key.version, key.revision, key.created_at, key.updated_at, key.updated_by, key.comment, key.expires_at"
_LISTS = (
    "SHOW TABLES",
    "SHOW USERS",
    "SHOW ROLES",
    "SELECT schemaname, sequencename, last_value FROM pg_sequences",
    "SELECT indexdef FROM pg_indexes",
    "SELECT conname, pg_get_constraintdef(oid) FROM pg_constraint",
    "SELECT table_name, column_name, data_type, column_default FROM information_schema.columns",
    "SELECT revision, time, user, comment FROM (SHOW HISTORY WHERE TRUE)",
)
_ROWS_SHOWN = 200
_BULK_ROWS = 12_000
"""Enough for a bulk commit, and for an index that is built on disk."""
_FEW_ROWS = 400


def statements_of(stage):
    """Yield the statements of a section of all workloads."""
    for path in sorted(WORKLOADS.glob("*.kvql")):
        _, *parts = re.split(r"^-- ## (\w+)\n", path.read_text("utf-8"), flags=re.MULTILINE)
        sections = dict(zip(parts[::2], parts[1::2], strict=True))
        assert sections.keys() <= {"first", "each", "release", "last"}, path
        text = re.sub(r"^--.*\n", "", sections.get(stage, ""), flags=re.MULTILINE)
        yield from filter(None, map(str.strip, text.split(";\n")))


class Worker:
    def open(self, target, options):
        self._target = target
        self._options = options
        self._con = kvql.connect(target, autocommit=True, application_name="downgrade", **options)
        assert self._con.server_version == kvql.__version__

    def close(self):
        self._con.close()

    def run(self, stage, has_files):
        for statement in statements_of(stage):
            on_disk, expected, text = re.fullmatch(r"(ON DISK )?(?:FAILS (\w+) )?(.*)", statement, re.DOTALL).groups()
            if on_disk and not has_files:
                continue
            try:
                self._con.execute(text, {"rows": _BULK_ROWS if has_files else _FEW_ROWS})
            except kvql.Error as e:
                if e.sqlstate != expected:
                    raise AssertionError(f"{text}\n{e}") from None
            else:
                assert expected is None, f"{statement} has succeeded"
        if stage == "each":
            self._use_objects()

    def _use_objects(self):
        """Read what the dict, its queue and the cache have stored so far, and add to it."""
        with kvql.open(self._target, namespace="objects", pickle=True, **self._options) as store:
            rounds = store.get("rounds", ())
            assert rounds == tuple(range(len(rounds)))
            store["rounds"] = (*rounds, len(rounds))
            jobs = store.queue("jobs")
            jobs.push({len(rounds)})
            if rounds:
                job = jobs.take()
                assert job.value == {rounds[-1]}
                job.done()
        with kvql.Cache(self._target, **self._options) as cache:
            assert cache.get("rounds", 0) == len(rounds)
            cache["rounds"] = len(rounds) + 1

    def query(self, text):
        cursor = self._con.execute(text)
        return cursor.fetchall() if cursor.description else []

    def vacuum(self):
        self._con.execute("VACUUM")

    def picture(self):
        """Return all that the store holds, as the rows of some queries."""
        queries = list(_LISTS)
        for name, kind, *_ in self._con.execute("SHOW TABLES").fetchall():
            if kind == "view":
                queries.append(f"SELECT * FROM {name}")
            else:
                queries.append(f"SELECT key, value::text, {_METADATA} FROM {name}")
                queries.append(f"SELECT key, key.event, key.revision, value::text FROM HISTORY OF {name}")
        queries += ["SELECT * FROM MEMBERS OF lists", "SHOW GRANTS"]
        return {query: self._rows(query) for query in queries}

    def _rows(self, query):
        rows = sorted(map(repr, self._con.execute(query)))
        return rows if len(rows) <= _ROWS_SHOWN else [len(rows), hashlib.sha256("".join(rows).encode()).hexdigest()]


def main(tree):
    assert Path(kvql.__file__).is_relative_to(tree), f"{kvql.__file__} is not the code of {tree}"
    warnings.simplefilter("ignore")
    worker = Worker()
    for line in sys.stdin:
        method, *arguments = json.loads(line)
        try:
            answer = {"result": getattr(worker, method)(*arguments)}
        except Exception:  # noqa: BLE001 - the parent reports it
            answer = {"error": traceback.format_exc(limit=-3)}
        print(json.dumps(answer), flush=True)


if __name__ == "__main__":
    main(sys.argv[1])
