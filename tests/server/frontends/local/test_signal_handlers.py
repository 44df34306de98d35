"""A signal handler can use an embedded store, whatever its thread is doing there."""

import itertools
import random
import signal
import subprocess
import sys
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress

import pytest
from kvql_server.engines.disk.os_files import OsFile
from kvql_server.engines.disk.program_lock import ProgramLock
from kvql_server.engines.hashtable.maintenance import scheduling_inputs
from kvql_server.engines.hashtable.maintenance.indexes import IndexBuilder
from kvql_server.engines.hashtable.persistence import merges
from kvql_server.executor import lifecycle
from kvql_server.frontends.local import session
from kvql_server.frontends.local.shared import StoreLock
from kvql_server.statements.prepared.plan_cache import Statement
from kvql_server.transaction import Transaction

import kvql
import kvql.aio
from kvql.hosts import signals
from tests.checkout import ROOT
from tests.repetitions import enough
from tests.servers import WAIT_S

if sys.platform == "win32":
    pytest.skip("Windows has too few signals", allow_module_level=True)
OURS = (str(ROOT / "kvql"), str(ROOT / "server"), "<prepared>")
UPDATE = "UPDATE t SET n = n + 1"


class Stop(BaseException):
    """Like SystemExit, this is no Exception."""


def stop():
    raise Stop


@contextmanager
def handling(function, number=signal.SIGUSR1):
    """Install a handler, and yield the list of its results. An error of KVQL is listed by its code."""
    results = []

    def handler(*_):
        try:
            results.append(function())
        except kvql.Error as e:
            results.append(e.sqlstate)

    before = signal.signal(number, handler)
    try:
        yield results
    finally:
        assert signal.signal(number, before) is handler


@pytest.fixture
def signal_in(monkeypatch):
    """Return a function that makes the main thread's next calls of a method send a signal first."""

    def patch(owner, name, times=1, number=signal.SIGUSR1):
        method = getattr(owner, name)
        calls = itertools.count()

        def interrupted(*arguments, **options):
            if threading.current_thread() is threading.main_thread() and next(calls) < times:
                signal.raise_signal(number)
            return method(*arguments, **options)

        monkeypatch.setattr(owner, name, interrupted)

    return patch


@pytest.fixture
def all_are_long(monkeypatch):
    monkeypatch.setattr(signals, "SHORT_S", 0)


@pytest.fixture(params=["folder", "memory"])
def target(request, tmp_path):
    return ":memory:" if request.param == "memory" else tmp_path / "store"


def fill(con):
    con.execute("CREATE TABLE t (id integer PRIMARY KEY, n integer)")
    con.execute("INSERT INTO t SELECT id, 0 FROM generate_series(1, 300) AS id")
    con.execute("UPSERT checkpoint 0")
    return con


@pytest.fixture
def con(target):
    with closing(kvql.connect(target, autocommit=True)) as con:
        yield fill(con)


@pytest.fixture
def other(con):
    with closing(kvql.Connection(con._client.sibling(), autocommit=True)) as other:
        yield other


@pytest.fixture
def on_disk(tmp_path):
    with closing(kvql.connect(tmp_path / "store", autocommit=True)) as con:
        yield fill(con)


def block(con, in_block):
    return con.transaction() if in_block else ExitStack()


def total(con):
    return con.execute("SELECT sum(n) FROM t").fetchone()[0]


def checkpoint(con):
    con.execute("UPDATE checkpoint (value + 1)")
    return con.get("checkpoint")


# ── short operations ──────────────────────────────────────────────────────────────────────────────────────────────


def interrupted(operation, moment):
    """Send a signal when KVQL makes or ends its call with this number, and return the number of calls so far."""
    seen = 0

    def count(frame, event, _):
        nonlocal seen
        if event in ("call", "c_return") and frame.f_code.co_filename.startswith(OURS):
            seen += 1
            if seen == moment:
                sys.setprofile(None)
                signal.raise_signal(signal.SIGUSR1)

    sys.setprofile(count)
    try:
        operation()
    finally:
        sys.setprofile(None)
    return seen


class Program:
    """Short operations of all kinds. ``done`` counts the increments that have been acknowledged."""

    def __init__(self, stack, target):
        options = {} if target == ":memory:" else {"sync": "interval"}
        self.store = stack.enter_context(kvql.open(target, max_size=1, **options))
        self.cache = stack.enter_context(kvql.Cache(target, **options))
        self.con = stack.enter_context(kvql.connect(target, **options))
        self.typed = self.store.open("typed", type=int)
        self.jobs = self.store.queue("jobs")
        self.double = self.cache.memoize()(lambda n: 2 * n)
        self.numbers = itertools.count()
        self.done = Counter()
        self.store["n"] = self.typed["n"] = 0
        fill(self.con).commit()

    def check(self):
        self.con.commit()
        assert Counter(n=self.store["n"], typed=self.typed["n"], table=total(self.con)) == self.done
        self.con.commit()

    def incr(self):
        self.store.incr("n")
        self.done["n"] += 1

    def incr_typed(self):
        self.typed.incr("n")
        self.done["typed"] += 1

    def read(self):
        acknowledged = self.done["n"]
        assert self.store["n"] >= acknowledged

    def scan(self):
        assert "n" in list(self.store)

    def block(self):
        with self.store.transaction():
            self.incr()
            self.read()

    def job(self):
        self.jobs.push(1)
        self.jobs.take().done()

    def memoized(self):
        n = next(self.numbers)
        assert self.double(n) == 2 * n

    def update(self):
        self.con.execute("UPDATE t SET n = n + 1 WHERE id = ?", [1])
        self.done["table"] += 1

    def select(self):
        assert len(self.con.execute("SELECT n FROM t WHERE id < ?", [4]).fetchall()) == 3

    def commit(self):
        self.update()
        self.select()
        self.con.commit()


# Each line has operations that may interrupt each other. TAKE can't run in a transaction.
GROUPS = ["incr incr_typed read scan block", "incr read job memoized", "update select commit"]


@pytest.mark.guarantee("signal-handlers")
@pytest.mark.long
@pytest.mark.parametrize("seed", range(enough(2, soak=40)))
def test_signals_at_random_moments_lose_nothing(target, seed, monkeypatch):
    monkeypatch.setattr(signals, "SHORT_S", WAIT_S)  # counting the calls makes every statement slow
    rng = random.Random(seed)
    with ExitStack() as stack:
        program = Program(stack, target)
        calls = {}
        for name in " ".join(GROUPS).split() * 5:
            calls[name] = interrupted(getattr(program, name), 0)
        program.check()
        sent = 0
        for _ in range(300):
            outer, inner = rng.choices(rng.choice(GROUPS).split(), k=2)
            moment = rng.randint(1, calls[outer])
            with handling(getattr(program, inner)) as results:
                was_sent = interrupted(getattr(program, outer), moment) >= moment
            assert results == [None] * was_sent, (outer, inner, moment)
            sent += was_sent
            program.check()
        assert sent > 150


def test_a_signal_while_its_handler_is_replaced_leaves_no_replacement(con, monkeypatch):
    replace = signals._set
    calls = itertools.count()

    def interrupted(number, handler):
        if number == signal.SIGUSR1 and next(calls) == 0:
            signal.raise_signal(number)
        replace(number, handler)

    monkeypatch.setattr(signals, "_set", interrupted)
    with handling(lambda: con.execute(UPDATE).rowcount) as results, signals.Shield(lambda: None):
        pass
    assert results == [300]


IMPORTING = """
import signal, sys, kvql
store = kvql.open(sys.argv[1])
calls = []

def use_store(*_):
    store.incr("n")
    store.update({"a": {"b": 1}})
    store.pop("a", None)
    calls.append(store["n"])

class Interrupter:
    def find_spec(self, name, *_):
        if name.startswith(sys.argv[2]):
            sys.meta_path.remove(self)
            signal.raise_signal(signal.SIGTERM)

signal.signal(signal.SIGTERM, use_store)
sys.meta_path.insert(0, Interrupter())
use_store()
print(len(calls), store["n"])
"""


@pytest.mark.parametrize("module", ["kvql._gen.tables", "kvql.parser.checks", "kvql.compiler.validation"])
def test_a_handler_does_not_see_a_partly_imported_module(tmp_path, module):
    kvql.open(tmp_path / "store").close()  # creating the store would load the parser too early
    command = [sys.executable, "-c", IMPORTING, tmp_path / "store", module]
    assert subprocess.check_output(command, text=True, timeout=WAIT_S).split() == ["2", "2"]


COUNTING = """
import os, random, signal, sys, kvql
store = kvql.open(sys.argv[1], sync="interval")
rng = random.Random(int(sys.argv[2]))
numbers = [signal.SIGALRM, signal.SIGTERM, signal.SIGINT]
counts = [0, 0]

def count(who):
    assert store.incr("n") <= store["n"]
    counts[who] += 1

def handler(number, frame):
    count(1)
    if number == signal.SIGALRM and counts[1] < 400:
        signal.raise_signal(rng.choice(numbers[1:]))
        signal.setitimer(signal.ITIMER_REAL, rng.uniform(0.0001, 0.002))

for number in numbers:
    signal.signal(number, handler)
signal.setitimer(signal.ITIMER_REAL, 0.001)
while counts[1] <= 400:
    count(0)
    store["padding"] = os.urandom(20_000)  # this causes saves and merges
print(sum(counts))
"""


@pytest.mark.guarantee("signal-handlers")
@pytest.mark.long
def test_real_signals_in_two_processes_lose_nothing(tmp_path):
    commands = [[sys.executable, "-c", COUNTING, tmp_path / "store", str(seed)] for seed in range(2)]
    with ThreadPoolExecutor() as threads:
        counts = list(threads.map(lambda one: int(subprocess.check_output(one, timeout=4 * WAIT_S)), commands))
    with kvql.open(tmp_path / "store") as store:
        assert store["n"] == sum(counts)


@pytest.mark.parametrize("number", ["SIGTERM", "SIGALRM", "SIGINT"])
@pytest.mark.parametrize("in_block", [False, True])
def test_a_handler_runs_after_a_commit(on_disk, signal_in, all_are_long, number, in_block):
    signal_in(OsFile, "sync", number=signal.Signals[number])
    with (
        handling(lambda: (total(on_disk), checkpoint(on_disk)), signal.Signals[number]) as results,
        block(on_disk, in_block),
    ):
        on_disk.execute(UPDATE)
    assert results == [(300, 1)]


def test_a_handler_interrupts_the_decoder_of_pop(tmp_path):
    def decoder(value):
        if value == "slow":
            signal.raise_signal(signal.SIGUSR1)
        return value

    def save_and_stop():
        store["checkpoint"] = 7
        stop()

    with kvql.open(tmp_path, decoder=decoder) as store:
        store["job"] = "slow"
        with handling(save_and_stop), pytest.raises(Stop):
            store.pop("job")
        assert sorted(store) == ["checkpoint", "job"]
        with handling(lambda: store.set("job", "replaced")):
            assert store.pop("job") == "replaced"
            assert store.pop("checkpoint") == 7
            assert store.pop("job", None) is None


@pytest.mark.parametrize("operation", ["set", "incr", "pop"])
def test_a_checkpoint_survives_the_exit_of_its_handler(target, signal_in, operation):
    with kvql.open(target, type=int) as store:
        store["n"] = 1
        signal_in(Transaction, "close")
        with handling(lambda: store.set("checkpoint", 7) or stop()), pytest.raises(Stop):
            getattr(store, operation)("n", 1)
        # the signal arrives when pop has only read the value, so the pair stays
        assert (store["checkpoint"], store.get("n")) == (7, {"set": 1, "incr": 2, "pop": 1}[operation])


def test_a_handlers_calls_belong_to_the_open_transaction(target, signal_in):
    with kvql.open(target) as store:
        signal_in(Transaction, "put")
        with handling(lambda: store.incr("n")) as results, suppress(Stop), store.transaction():
            store["n"] = 1
            stop()
        assert results == [2] and "n" not in store


def test_a_commit_just_after_an_implicit_begin_leaves_the_statement_in_a_transaction(con, signal_in):
    con.autocommit = False
    signal_in(StoreLock, "take")
    with handling(lambda: (checkpoint(con), con.commit())):
        con.execute(UPDATE)
    con.rollback()
    assert (total(con), con.get("checkpoint")) == (0, 1)


def test_a_short_read_is_repeated_after_a_handler_has_written(con, signal_in, monkeypatch):
    monkeypatch.setattr(session, "TICK_S", 3600)
    for _ in range(5):
        con.get("checkpoint")
    signal_in(Statement, "run")
    with handling(lambda: checkpoint(con)):
        assert con.get("checkpoint") == 1


def test_all_postponed_handlers_run_even_if_one_raises(on_disk, signal_in):
    signal_in(OsFile, "sync", number=signal.SIGUSR2)
    signal_in(OsFile, "sync")
    with handling(stop), handling(lambda: checkpoint(on_disk), signal.SIGUSR2) as results, pytest.raises(Stop):
        on_disk.execute(UPDATE)
    assert results == [1]


def test_a_handler_can_open_the_store_that_is_being_opened(tmp_path, signal_in):
    def save():
        with kvql.open(tmp_path / "store") as store:
            return store.incr("n")

    signal_in(ProgramLock, "admit")
    with handling(save) as results, kvql.open(tmp_path / "store") as store:
        assert results == [store["n"]] == [1]


async def test_a_handler_can_write_during_a_commit_of_asyncio(on_disk, tmp_path, signal_in):
    async with await kvql.aio.connect(tmp_path / "store") as tasks:
        with handling(lambda: checkpoint(on_disk)) as results:
            for _ in range(5):
                signal_in(OsFile, "sync")
                await tasks.execute("UPDATE checkpoint (value + 1)")
    assert results == [2, 4, 6, 8, 10]


def test_a_handler_can_write_during_a_watch(con, signal_in):
    with closing(con.watch("WATCH", timeout=WAIT_S)) as events, handling(lambda: checkpoint(con)) as results:
        signal_in(session.Shared, "tick")
        assert next(iter(events)).value == 1
    assert results == [1]


def test_a_finalizer_gets_an_error_during_a_commit(on_disk, monkeypatch):
    sync = OsFile.sync

    def finalize(file):
        monkeypatch.setattr(OsFile, "sync", sync)
        with pytest.raises(kvql.InterfaceError, match="in the middle of a commit"):
            checkpoint(on_disk)
        sync(file)

    monkeypatch.setattr(OsFile, "sync", finalize)
    on_disk.execute(UPDATE)
    assert (total(on_disk), on_disk.get("checkpoint")) == (300, 0)


# ── long statements ───────────────────────────────────────────────────────────────────────────────────────────────


@pytest.fixture
def half_way(monkeypatch, all_are_long):
    """Return a function that makes the next writes of 300 rows get a signal after their last row."""
    finish_write = lifecycle.finish_write

    def patch(times=1):
        calls = itertools.count()

        async def interrupted(transaction, call, result, **options):
            if result.row_count == 300 and next(calls) < times:
                signal.raise_signal(signal.SIGUSR1)
                await call.work.turn()
            await finish_write(transaction, call, result, **options)

        monkeypatch.setattr(lifecycle, "finish_write", interrupted)

    return patch


@pytest.mark.parametrize("in_block", [False, True])
@pytest.mark.parametrize("who", ["con", "other"])
def test_a_handler_reads_and_writes_during_a_long_write(con, other, half_way, in_block, who):
    half_way()
    used = con if who == "con" else other
    with handling(lambda: (total(other), checkpoint(used))) as results, block(con, in_block):
        assert con.execute(UPDATE).changes == (("t", 0, 300, 0, 0),)
    assert results == [(0, 1)]
    assert (total(other), other.get("checkpoint")) == (300, 1)


@pytest.mark.guarantee("signal-handlers")
@pytest.mark.parametrize("order", ["write, cancel", "cancel, write", "write, raise"])
def test_a_handler_saves_a_checkpoint_and_ends_a_long_write(con, half_way, order):
    half_way()
    steps = {"write": lambda: checkpoint(con), "cancel": con.cancel, "raise": stop}
    with handling(lambda: [steps[name]() for name in order.split(", ")]), pytest.raises((kvql.Error, Stop)) as caught:
        con.execute(UPDATE)
    assert caught.type is Stop if "raise" in order else caught.value.sqlstate == "57014"
    assert (total(con), con.get("checkpoint")) == (0, 1)


def test_a_handler_writes_during_each_write_of_a_group(on_disk, half_way, monkeypatch):
    monkeypatch.setattr("kvql_server.frontends.local.session.GROUP_S", WAIT_S)
    half_way(times=3)
    with handling(lambda: checkpoint(on_disk)) as results:
        on_disk.executemany("UPDATE t SET n = n + ?", [[1], [2], [3]])
    assert (results, total(on_disk), on_disk.get("checkpoint")) == ([1, 2, 3], 1800, 3)


def test_a_long_write_is_repeated_after_a_conflict_but_not_forever(con, half_way):
    half_way(times=100)
    with handling(lambda: con.execute("UPDATE t SET n = n + 1 WHERE id = 1").rowcount) as results:
        con.execute(UPDATE)
    assert results == [1] * 16 + ["HY010"]
    assert total(con) == 316


def test_a_long_write_keeps_the_write_lock(on_disk, half_way):
    half_way()
    with handling(lambda: (checkpoint(on_disk), on_disk._client._is_writing)) as results:
        on_disk.execute(UPDATE)
    assert results == [(1, True)] and not on_disk._client._is_writing


@pytest.mark.guarantee("signal-handlers")
@pytest.mark.parametrize(
    ("outer", "inner"),
    [
        (UPDATE, "COMMIT"),
        (UPDATE, "UPDATE t SET n = 50 WHERE id = 1"),
        (UPDATE, "TRUNCATE t"),
        (f"{UPDATE} WHERE id IN (SELECT generate_series(1, 300))", "DELETE FROM t WHERE id = 1"),
    ],
)
def test_a_handler_cannot_harm_a_long_write_in_its_transaction(con, half_way, outer, inner):
    half_way()
    with handling(lambda: con.execute(inner).rowcount) as results, con.transaction():
        con.execute(outer)
    assert results == ["HY010"]
    assert con.execute("SELECT count(*), sum(n) FROM t").fetchone() == (300, 300)


def test_a_handler_writes_beside_the_keys_of_a_long_write_in_its_transaction(con, half_way):
    con.execute("INSERT INTO main SELECT 'k' || n, 0 FROM generate_series(1, 300) AS n")
    half_way()
    with handling(lambda: checkpoint(con)) as results, con.transaction():
        con.execute("UPDATE main SET value = 1 WHERE key LIKE 'k%'")
    assert results == [con.get("checkpoint")] == [1]


def test_a_handler_does_not_check_the_constraints_of_a_half_done_write(con, half_way):
    con.execute("CREATE TABLE children (id integer PRIMARY KEY, parent integer REFERENCES t)")
    half_way()
    with handling(lambda: checkpoint(con)) as results, pytest.raises(kvql.IntegrityError), con.transaction():
        con.execute("INSERT INTO children SELECT id, id + 1 FROM t")
    assert results == [1]


@pytest.mark.parametrize("ending", ["ROLLBACK", "ROLLBACK TO earlier", "close"])
def test_a_rollback_cancels_the_interrupted_write(con, half_way, ending):
    con.execute("BEGIN")
    con.execute("SAVEPOINT earlier")
    half_way()
    with handling(con.close if ending == "close" else lambda: con.execute(ending)), pytest.raises(kvql.Error) as caught:
        con.execute(UPDATE)
    assert caught.value.sqlstate == ("57P01" if ending == "close" else "57014")


def test_a_handler_can_close_the_store_during_a_long_write(on_disk, tmp_path, half_way):
    half_way()
    with handling(lambda: (checkpoint(on_disk), on_disk.close())), pytest.raises(kvql.Error, match="57P01"):
        on_disk.execute(UPDATE)
    with kvql.connect(tmp_path / "store", sync="checkpoint") as alone:
        assert (total(alone), alone.get("checkpoint")) == (0, 1)


def test_a_handler_can_wait_for_a_thread_during_a_long_query(con, other, signal_in, all_are_long):
    signal_in(Transaction, "open")
    with ThreadPoolExecutor(1) as thread, handling(lambda: thread.submit(checkpoint, other).result(WAIT_S)) as results:
        assert total(con) == 0
    assert results == [1]


@pytest.mark.parametrize("in_block", [False, True])
@pytest.mark.parametrize("kind", ["INDEX", "UNIQUE INDEX"])
def test_an_index_gets_the_rows_that_a_handler_writes(on_disk, signal_in, all_are_long, monkeypatch, kind, in_block):
    monkeypatch.setattr(scheduling_inputs, "NEW_INDEX_PAIRS", 10)
    signal_in(IndexBuilder, "_run_pass")
    with (
        handling(lambda: on_disk.execute("INSERT INTO t VALUES (900, 7)").rowcount) as results,
        block(on_disk, in_block),
    ):
        on_disk.execute(f"CREATE {kind} ON t (n, id)")
    assert results == [1] or (in_block and results == ["HY010"])
    assert on_disk.execute("SELECT id FROM t WHERE n = 7").fetchall() == [(900,)] * (results == [1])


def test_a_handler_reads_and_writes_during_vacuum(on_disk, tmp_path, signal_in, all_are_long):
    def work():
        with pytest.raises(kvql.Error, match="55P03"):
            on_disk.execute("VACUUM")
        return checkpoint(on_disk)

    on_disk.execute("VACUUM")
    on_disk.execute(UPDATE)
    signal_in(merges, "step")
    with handling(work) as results:
        on_disk.execute("VACUUM")
    on_disk.close()
    with kvql.connect(tmp_path / "store") as again:
        assert (results, total(again), again.get("checkpoint")) == ([1], 300, 1)


def test_a_handler_keeps_its_namespace_during_an_import(tmp_path, signal_in):
    (tmp_path / "rows.csv").write_text("key,value\na,1\n")
    con = kvql.connect(":memory:", autocommit=True, files=tmp_path)
    with handling(lambda: con.namespace) as results, con:
        signal_in(StoreLock, "take", times=100)
        con.execute("IMPORT FROM 'rows.csv' INTO elsewhere")
    assert set(results) == {"main"}


# ── waits ─────────────────────────────────────────────────────────────────────────────────────────────────────────


@contextmanager
def locked_by_thread(other):
    with ThreadPoolExecutor(1) as thread:
        thread.submit(other.execute, "BEGIN IMMEDIATE").result()
        yield lambda: thread.submit(other.rollback).result(WAIT_S)


def test_a_handler_reads_and_cancels_during_a_wait_for_the_lock(con, other, signal_in):
    signal_in(StoreLock, "rest")
    with (
        locked_by_thread(other),
        handling(lambda: (total(con), con.cancel())) as results,
        pytest.raises(kvql.Error, match="57014"),
    ):
        con.execute(UPDATE)
    assert results == [(0, None)]


def test_a_handler_writes_during_a_wait_for_the_lock(con, other, signal_in):
    signal_in(StoreLock, "rest")
    with locked_by_thread(other) as unlock, handling(lambda: (unlock(), checkpoint(con), total(con))) as results:
        con.execute(UPDATE)
    assert results == [(None, 1, 0)] and total(con) == 300


def test_a_handler_commits_and_exits_during_a_wait_for_the_lock(con, other, signal_in):
    con.execute("BEGIN")
    signal_in(StoreLock, "rest")
    with locked_by_thread(other), handling(lambda: con.commit() or stop()), pytest.raises(Stop):
        con.execute(UPDATE)
    assert (con.transaction_state, total(con)) == ("none", 0)


def test_a_handlers_write_stays_out_of_a_transaction_that_the_dict_has_begun(tmp_path, signal_in):
    with kvql.open(tmp_path / "store", type=int) as store, closing(kvql.connect(tmp_path / "store")) as other:
        signal_in(StoreLock, "rest")
        with locked_by_thread(other) as unlock, handling(lambda: (unlock(), store.set("a", 1))) as results:
            assert store.incr("n") == 1
        assert results == ["HY010"]


def test_a_handler_pushes_the_item_that_its_thread_is_waiting_for(target, signal_in):
    signal_in(StoreLock, "rest")
    with kvql.open(target) as store, handling(lambda: store.push("list", "item")):
        assert store.pull("list", timeout=WAIT_S) == "item"


def test_a_handler_saves_a_checkpoint_and_stops_a_worker(target, signal_in):
    with kvql.open(target) as store:
        jobs = store.queue("jobs")
        signal_in(StoreLock, "rest")
        with handling(lambda: (store.incr("n"), jobs.stop())) as results:
            assert list(jobs) == []
    assert results == [(1, None)]
