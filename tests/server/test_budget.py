"""The budget of one warm operation in the process that has the store: its Python calls, its writes and its syncs.

Lower a number when you can. A commit that raises one gives the reason. ``pytest -s`` prints today's counts.
"""

import asyncio
import itertools
import operator
import sys
import threading
from collections import Counter
from contextlib import AsyncExitStack, closing, contextmanager
from decimal import Decimal
from functools import reduce

import pytest
from kvql_server.engines import opening
from kvql_server.frontends.redis.server import RedisServer
from kvql_server.frontends.shared.listener import listen
from kvql_server.system.clock import SystemClock
from kvql_server.system.os_calls import native

import kvql
from kvql.client.open_blocks import outside_blocks
from kvql.hosts import signals
from tests.checkout import ROOT
from tests.server.frontends.redis.generated import Link
from tests.server.here import serving
from tests.servers import WAIT_S

pytestmark = pytest.mark.skipif(sys.version_info[:2] != (3, 11), reason="other versions of Python make other calls")

BUDGET = {
    # (calls, commits). Each commit has one write and one sync.
    "Redis SET": (130, 1),
    "Redis GET": (46, 0),
    "Redis INCR": (128, 1),
    "Redis HSET": (154, 1),
    "Redis ZADD": (207, 1),
    "Redis push and pop": (364, 2),
    "gRPC UPSERT": (181, 1),
    "gRPC GET": (68, 0),
    "gRPC SELECT": (78, 0),
    "gRPC UPDATE": (216, 1),
    "gRPC INSERT": (232, 1),
    "gRPC PUSH and POP": (496, 2),
    "folder UPSERT": (135, 1),
    "folder GET": (20, 0),
    "folder SELECT": (31, 0),
    "folder UPDATE": (168, 1),
    "folder INSERT": (182, 1),
    "folder PUSH and POP": (403, 2),
    "numeric plus a parameter": (180, 1),
    "numeric plus a column": (190, 1),
    "transaction SELECT": (163, 0),
    "transaction UPDATE": (455, 1),
    "dict assignment": (140, 1),
    "dict read": (17, 0),
    "memory UPDATE": (87, 0),
    "memory script of two statements": (202, 0),
    "memory script of ten GETs": (422, 0),
}
DOCUMENT = {f"field{n}": "x" * 100 for n in range(10)}
OURS = (str(ROOT / "kvql"), str(ROOT / "server"), "<prepared>")
ROUNDS = 12


class Calls:
    """Counts the frames of KVQL that some threads enter. A coroutine that resumes counts again."""

    def __init__(self, *threads):
        self.threads = threads
        self.seen = None

    def note(self, frame, event, _):
        seen = self.seen
        if seen is not None and threading.current_thread().name in self.threads:
            seen.append(frame.f_code)

    def of(self, operation, settle):
        """Return the least count of each function. This leaves out upkeep, and the pauses on a busy machine."""
        rounds = []
        for number in range(2 * ROUNDS):
            self.seen = seen = []
            operation(number)
            settle()
            self.seen = None
            # ``signals._set`` runs for each signal handler of the process, and other tests can leave some behind
            counted = [code for code in seen if code is not signals._set.__code__]
            rounds.append(Counter(code for code in counted if code.co_filename.startswith(OURS)))
        return reduce(operator.and_, rounds[ROUNDS:])


def check(door, operations, calls, settle=lambda: None):
    assert {f"{door} {name}" for name in operations} == {name for name in BUDGET if name.startswith(door)}
    over = {}
    for name, operation in operations.items():
        most, commits = BUDGET[f"{door} {name}"]
        counts = calls.of(operation, settle)
        print(f"{door} {name}: {counts.total()}")
        assert counts.total() > 5, "nothing was counted"
        assert (counts[native.write_at.__code__], counts[native.sync_data.__code__]) == (commits, commits), name
        if counts.total() > most:
            over[name] = counts.total(), " ".join(code.co_qualname for code in counts.elements())
    assert not over


def statements(con):
    con.execute("CREATE TABLE jobs (id integer PRIMARY KEY, state text, tries integer)")
    con.execute("CREATE INDEX ON jobs (state)")
    con.execute("INSERT INTO jobs VALUES (0, 'new', 0)")
    ids = itertools.count(1)
    return {
        "UPSERT": lambda n: con.execute("UPSERT ? ?", ("d", DOCUMENT)),
        "GET": lambda n: con.get("d"),
        "SELECT": lambda n: con.execute("SELECT state FROM jobs WHERE id = ?", (0,)).fetchall(),
        "UPDATE": lambda n: con.execute("UPDATE jobs SET tries = tries + 1 WHERE id = ?", (0,)),
        "INSERT": lambda n: con.execute("INSERT INTO jobs VALUES (?, ?, ?)", (next(ids), "new", 0)),
        "PUSH and POP": lambda n: (con.execute("PUSH ? ?", ("q", "job")), con.execute("POP ?", ("q",))),
    }


@pytest.fixture(autouse=True)
def no_block_is_open():
    """Writes are checked while a ``transaction()`` block is open, and an earlier test may have abandoned one."""
    with outside_blocks():
        yield


@pytest.fixture(autouse=True)
def no_function_is_slow(monkeypatch):
    """A server avoids a function that has taken long, and the counting makes all of them slow."""
    monkeypatch.setattr("kvql_server.executor.prepared.cache_lookup.thread_time", lambda: 0.0)
    monkeypatch.setattr("kvql_server.executor.prepared.fast_requests.thread_time", lambda: 0.0)


@pytest.fixture(autouse=True)
def no_clock_checks(monkeypatch):
    """The store checks its clock ten times a second. On a busy machine, that would add calls to every round."""
    monkeypatch.setattr("kvql_server.system.clock.COMPARE_US", 3_600_000_000)


@pytest.fixture
def served(tmp_path):
    """Serve a folder in a thread. Yield the ports for gRPC and Redis, and the last arguments of ``check``."""
    calls = Calls("server", "kvql-log")
    loop = asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever, name="server")
    stack = AsyncExitStack()

    def run(coroutine):
        return asyncio.run_coroutine_threadsafe(coroutine, loop).result(WAIT_S)

    async def start():
        engine = opening.in_folder(str(tmp_path / "data"), SystemClock())
        here = await stack.enter_async_context(serving("admin", engine=engine))
        redis = RedisServer(here.service, listen("127.0.0.1", 0), None, 10)
        stack.callback(redis.close)
        return here.port, redis.port

    before = threading.gettrace()
    threading.settrace(calls.note)
    thread.start()
    try:
        yield *run(start()), (calls, lambda: run(asyncio.sleep(0)))
    finally:
        threading.settrace(before)
        run(stack.aclose())
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()


@contextmanager
def in_this_thread():
    calls = Calls(threading.current_thread().name)
    before = sys.gettrace()
    sys.settrace(calls.note)
    try:
        yield calls
    finally:
        sys.settrace(before)


def test_the_redis_port(served):
    _, port, counting = served
    with closing(Link(port)) as link:
        link.ask(["AUTH", "admin", "word"])
        operations = {
            "SET": lambda n: link.ask(["SET", "k", f"v{n}"]),
            "GET": lambda n: link.ask(["GET", "k"]),
            "INCR": lambda n: link.ask(["INCR", "n"]),
            "HSET": lambda n: link.ask(["HSET", "h", "f", f"v{n}"]),
            "ZADD": lambda n: link.ask(["ZADD", "z", n, f"m{n}"]),
            "push and pop": lambda n: link.ask(["LPUSH", "q", "job"]) + link.ask(["RPOP", "q"]),
        }
        check("Redis", operations, *counting)


def test_grpc(served):
    port, _, counting = served
    with kvql.connect(f"kvql://admin@127.0.0.1:{port}/main", password="word", insecure=True, autocommit=True) as con:
        check("gRPC", statements(con), *counting)


def test_a_folder(tmp_path):
    with kvql.connect(tmp_path / "data", autocommit=True) as con:
        operations = statements(con)
        with in_this_thread() as calls:
            check("folder", operations, calls)


def test_a_short_transaction(tmp_path):
    with kvql.connect(tmp_path / "data") as con:
        single = statements(con)
        con.commit()
        operations = {name: lambda n, name=name: (single[name](n), con.commit()) for name in ("SELECT", "UPDATE")}
        with in_this_thread() as calls:
            check("transaction", operations, calls)


def test_adding_to_a_numeric_column(tmp_path):
    with kvql.connect(tmp_path / "data", autocommit=True) as con:
        con.execute("CREATE TABLE t (id integer PRIMARY KEY, total numeric(10, 2), fee numeric)")
        con.execute("INSERT INTO t VALUES (1, 0, 1.25)")
        operations = {
            "plus a parameter": lambda n: con.execute("UPDATE t SET total = total + ? WHERE id = 1", [Decimal("1.25")]),
            "plus a column": lambda n: con.execute("UPDATE t SET total = total + fee WHERE id = 1"),
        }
        with in_this_thread() as calls:
            check("numeric", operations, calls)


def test_the_dict(tmp_path, monkeypatch):
    monkeypatch.setattr("kvql_server.frontends.local.session.TICK_S", 3600)  # maintenance needs a connection too
    with kvql.open(tmp_path / "data") as store, in_this_thread() as calls:
        store["d"] = DOCUMENT
        for _ in range(40):  # the first reads borrow a connection
            store.get("d")
        check("dict", {"assignment": lambda n: store.__setitem__("d", DOCUMENT), "read": lambda n: store["d"]}, calls)


def test_a_store_in_memory():
    with kvql.connect(":memory:", autocommit=True) as con, in_this_thread() as calls:
        con.execute("PUT a 1")
        operations = {
            "UPDATE": lambda n: con.execute("UPDATE a (value + 1)"),
            "script of two statements": lambda n: con.executescript("UPSERT b 1; GET b;"),
            "script of ten GETs": lambda n: con.executescript("GET a;" * 10),
        }
        check("memory", operations, calls)
