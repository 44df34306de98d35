"""Modules are imported when they are first needed. This must not harm a forked child, or a program that exits."""

from __future__ import annotations

import dis
import inspect
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from importlib.util import find_spec
from typing import Any

import pytest
from kvql_server.executor import on_demand
from kvql_server.executor.handlers import HANDLERS

import kvql
from tests.servers import WAIT_S

FORK = """
import os, signal, sys, threading
import kvql

def work():
    with kvql.connect(":memory:", autocommit=True) as con:
        con.execute("PUT a 1")
        try:
            con.execute("SELECT lowr(key)", timeout=500 if sys.argv[1].startswith(("log", "conc")) else None)
        except kvql.Error:
            return con.execute("SELECT value + 1 WHERE key ~ 'a' OR value = 1 ORDER BY value").fetchall()

def stop_once(frame, event, argument):
    # hold the thread in this place until the fork begins
    if f"{frame.f_globals.get('__name__')}.{frame.f_code.co_name}" == sys.argv[1]:
        sys.setprofile(None)
        reached.set()
        (forking if sys.argv[1].endswith(">") else forked).wait()

reached, forking, forked = threading.Event(), threading.Event(), threading.Event()
sys.setswitchinterval(10)  # the thread goes on only if the fork waits for it
os.register_at_fork(before=forking.set, after_in_parent=forked.set)
thread = threading.Thread(target=lambda: (sys.setprofile(stop_once), work()))
thread.start()
reached.wait()
if (child := os.fork()) == 0:
    signal.alarm(20)
    print(work(), flush=True)
    os._exit(0)
thread.join()
sys.exit(os.waitpid(child, 0)[1])
"""


def run(code: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", code, *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=WAIT_S, check=False)


@pytest.mark.long
@pytest.mark.skipif(not hasattr(os, "fork"), reason="this system has no fork")
@pytest.mark.parametrize(
    "place",
    [
        "kvql.dbapi.<module>",
        "kvql.parser.<module>",
        "kvql_server.executor.<module>",
        "kvql_server.statements.read.select.<module>",
        "difflib.<module>",
        "logging.<module>",
        "concurrent.futures.<module>",
        "kvql_server.frontends.local.shared.executor",
    ],
)
def test_a_child_that_is_forked_during_the_first_statement_of_a_thread(place: str) -> None:
    done = run(FORK, place)
    assert (done.returncode, done.stdout, done.stderr) == (0, "[(2,)]\n", "")


SEARCHING = """
import os, random, signal, threading
import kvql

TEXT = "".join(random.Random(0).choices("ab", k=20_000))  # RE2 holds its lock while it builds ever new states

def search(con):
    return con.execute("SELECT ? ~ '[ab]*a[ab]{20}(c|d)'", [TEXT]).fetchall()

def keep_searching():
    with kvql.connect(":memory:", autocommit=True) as con:
        while not ended.is_set():
            search(con)
            begun.set()

begun, ended = threading.Event(), threading.Event()
(thread := threading.Thread(target=keep_searching)).start()
begun.wait()
for _ in range(30):
    if (child := os.fork()) == 0:
        signal.alarm(20)
        print(search(kvql.connect(":memory:")), flush=True)
        os._exit(0)
    if os.waitpid(child, 0)[1]:
        break
ended.set()
thread.join()
"""


@pytest.mark.long
@pytest.mark.skipif(not hasattr(os, "fork"), reason="this system has no fork")
def test_a_child_can_use_a_regular_expression_that_a_thread_was_using() -> None:
    done = run(SEARCHING)
    assert (done.stdout, done.stderr) == ("[(False,)]\n" * 30, "")


EXIT = """
import json, sys
import kvql

class Owner:
    def __init__(self):
        self.con = kvql.connect(**json.loads(sys.argv[1]))
        self.writes = sys.argv[2] == "writes"
        if self.writes:
            self.con.execute("PUT a 1")

    def __del__(self):
        if self.writes:
            self.con.execute("PUT b 2")
            self.con.commit()
        self.con.close()

owner = Owner()
"""


@pytest.mark.long
@pytest.mark.parametrize("work", ["writes", "nothing"])
def test_a_connection_can_be_closed_while_python_exits(target: dict[str, Any], work: str) -> None:
    done = run(EXIT, json.dumps(target), work)
    assert (done.returncode, done.stderr) == (0, "")
    with kvql.connect(**target) as con:
        assert con.execute("SHOW DATA").fetchall() == ([("a", 1), ("b", 2)] if work == "writes" else [])


LAST_WORDS = """
import sys
import kvql

def report():
    con.execute("INSERT (key, value) VALUES ('b', 2)")
    print(con.execute("SELECT upper(key), max(value) GROUP BY 1").fetchall())
    con.executescript("BEGIN; PUT c 3; COMMIT")
    con.executemany("PUT ? ?", [("d", 4)])
    try:
        con.execute("SELECT lowr(key)", timeout=500)
    except kvql.ProgrammingError as e:
        assert "lower" in e.hint
    con.close()

class Owner:
    def __del__(self):
        report()

def suspended():
    try:
        yield
    finally:
        report()

con = kvql.connect(":memory:", autocommit=True)
con.execute("PUT a 1")
kept = Owner() if sys.argv[1] == "object" else suspended()
if sys.argv[1] == "generator":
    next(kept)
"""


@pytest.mark.long
@pytest.mark.parametrize("finalizer", ["object", "generator"])
def test_a_finalizer_can_run_the_first_statement_of_its_kind(finalizer: str) -> None:
    done = run(LAST_WORDS, finalizer)
    assert (done.stdout, done.stderr) == ("[('A', 1), ('B', 2)]\n", "")


STATEMENTS = [
    "INSERT (key, value) VALUES ('b', 2)",
    "SELECT upper(key) WHERE value > 0",
    "SELECT value, count(*) GROUP BY 1",
    "UPDATE main SET value = (SELECT 3)",
    "EXPLAIN DELETE FROM main WHERE value = 1",
    "CREATE NAMESPACE other",
    "SHOW KEYS",
    "BEGIN",
]
THREADS = """
import sys, threading
import kvql

def work(statement):
    barrier.wait()
    with kvql.connect(":memory:", autocommit=True) as con:
        con.execute("PUT a 1")
        con.execute(statement)

barrier = threading.Barrier(len(sys.argv[1:]))
sys.setswitchinterval(1e-5)
threads = [threading.Thread(target=work, args=[statement]) for statement in sys.argv[1:]]
[thread.start() for thread in threads]
[thread.join() for thread in threads]
"""


def test_threads_can_run_their_first_statements_at_once() -> None:
    done = run(THREADS, *STATEMENTS)
    assert (done.stdout, done.stderr) == ("", "")


ALL = """
import sys
import kvql

con = kvql.connect(":memory:", autocommit=True)
kvql.support.imports.load_all()
before = set(sys.modules)
for statement in ["PUT a 1", *sys.argv[1:]]:
    con.execute(statement)
con.close()
print([name for name in set(sys.modules) - before if name.startswith("kvql_server")])
"""


@pytest.mark.long
def test_no_statement_imports_after_all_is_loaded() -> None:
    """A server relies on this."""
    done = run(ALL, *STATEMENTS)
    assert (done.stdout, done.stderr) == ("[]\n", "")


LOADED = """
import sys, kvql, kvql_server
kvql.support.imports.load_all()
print(*sys.modules)
"""
OPTIONAL = (
    "kvql_server.catalog.passwords",
    "kvql_server.catalog.tokens",
    "kvql.files",
    "kvql.client.files",
    "kvql.replica.local_reads",
    "kvql.transport.wire",
    "kvql.transport.local",
    "kvql_server.sql.vectors",
    "kvql_server.engines.column_cache.json_splitting",
)
"""Modules that are loaded by a connection, or need large or optional packages."""


@pytest.mark.long
def test_loading_all_covers_the_imports_inside_functions_and_no_large_package() -> None:
    """If this fails, look at the exceptions in ``kvql.support.imports``."""
    loaded = set(run(LOADED).stdout.split())
    assert not {"numpy", "grpc", "lark", "cryptography", "duckdb", "pyarrow", "pandas", "sqlalchemy", "re2"} & loaded
    wanted = {f"kvql_server.statements.{handler.module}" for handler in HANDLERS.values()}
    wanted |= {f"{package}.{name}" for name, package in on_demand.PACKAGES.items()}
    for name in loaded:
        if name.startswith("kvql") and not name.startswith(("kvql_server.engines", "kvql_server.frontends.local")):
            wanted.update(_imported_by_functions(name))
    assert "difflib" in wanted, "the search must find the imports inside functions"
    missing = [name for name in wanted - loaded if name.startswith("kvql") and not name.startswith(OPTIONAL)]
    assert not " ".join(filter(_is_module, missing))


def _imported_by_functions(module: str) -> Iterator[str]:
    """Yield ``a`` and ``a.b`` for each ``from a import b``. The compiled code is much faster to read than the text."""
    waiting = [find_spec(module).loader.get_code(module)]
    while waiting:
        code = waiting.pop()
        waiting += filter(inspect.iscode, code.co_consts)
        is_function = code.co_flags & inspect.CO_NEWLOCALS
        if not is_function or dis.opmap["IMPORT_FROM"] not in code.co_code[::2]:
            continue
        for step in dis.get_instructions(code):
            if step.opname == "IMPORT_NAME":
                source = step.argval
            elif step.opname == "IMPORT_FROM":
                yield source
                yield f"{source}.{step.argval}"


def _is_module(name: str) -> bool:
    try:
        return find_spec(name) is not None
    except ModuleNotFoundError:  # a name inside a module
        return False
