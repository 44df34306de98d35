"""The rows of the table. To add a kind of wait, write one function with ``@row``.

It is a generator that yields the moment at which it wants to go on, and returns what the program has seen. Before
``AFTER``, it must not block, so it calls ``aside``. It has a user of its own, and a namespace in which ``n`` is 0.
"""

from collections import namedtuple
from functools import cached_property

import kvql
from tests.network.hosts import CA, aside, client_ports, connect, wait_until
from tests.servers import PASSWORD

JUST_BEFORE, DURING, AFTER = range(3)
GOES_ON, ONCE, LOST = "goes on", "once", "08006"
INCREMENT = "UPDATE n (value + 1)"
UNTIL_PREPARED = 3
"""After this many executions, the client sends a statement by its number."""
LARGE_BYTES = 3_000_000
ROWS = {}
Row = namedtuple("Row", "wait after_failure after_disturbance")


def row(title, outcome, *, if_disturbed=None):
    def add(wait):
        ROWS[title] = Row(wait, outcome, if_disturbed or outcome)
        return wait

    return add


class Program:
    """The client in one cell of the table."""

    def __init__(self, site):
        self.site = site
        self.name = next(site.users)
        site.ask(f"CREATE NAMESPACE {self.name}")
        self.put("n", 0)

    @cached_property
    def connection(self):
        before = client_ports()
        connection = self.connect()
        self._ports = client_ports() - before
        return connection

    def connect(self):
        connection = connect(self.site.places, self.name, self.name)
        connection.execute("GET n")
        return connection

    def open(self, **options):
        return kvql.open(f"kvql://{self.name}@{self.site.places}/{self.name}", password=PASSWORD, ca=CA, **options)

    def lose_answers(self):
        self.site.lose_answers(self._ports)

    def sessions_with(self, column):
        """Return the starts of the program's sessions that have something in this column of SHOW SESSIONS."""
        return {session["since"] for session in self.site.sessions(self.name) if session[column]}

    def put(self, key, value):
        self.site.ask(f"UPSERT {key} ?", value, namespace=self.name)

    def push(self, item):
        self.site.ask("PUSH jobs ?", item, namespace=self.name)

    def count(self):
        return self.site.ask("GET n", namespace=self.name)[0]["value"]

    def executions(self, call):
        """Wait for a call that increments ``n``, and return how often it did, or its error if it did not."""
        code = error_of(call.result)
        count = self.count()
        if code:
            return f"{code}, but executed" if count else code
        return ONCE if count == 1 else f"{count} times"


def error_of(function):
    try:
        function()
    except kvql.Error as e:
        return e.sqlstate
    return None


@row("a read", GOES_ON)
def read(program):
    connection = program.connection
    for _ in range(UNTIL_PREPARED):
        connection.get("n")
    yield DURING
    call = aside(connection.get, "n")
    yield AFTER
    assert call.result() == 0
    return GOES_ON


@row("a write", ONCE)
def write(program):
    connection = program.connection
    for _ in range(UNTIL_PREPARED):
        connection.execute(INCREMENT)
    program.put("n", 0)
    yield DURING
    call = aside(connection.execute, INCREMENT)
    yield AFTER
    return program.executions(call)


@row("a read of one 3 MB value", GOES_ON)
def read_of_large_value(program):
    connection = program.connection
    yield DURING
    call = aside(lambda: connection.execute("SELECT repeat('x', ?)", [LARGE_BYTES]).fetchall())
    yield AFTER
    assert len(call.result()[0][0]) == LARGE_BYTES
    return GOES_ON


@row("a write with a 3 MB parameter", ONCE)
def write_with_large_parameter(program):
    connection = program.connection
    yield DURING
    call = aside(connection.execute, f"UPDATE n (value + length(?) / {LARGE_BYTES})", ["x" * LARGE_BYTES])
    yield AFTER
    return program.executions(call)


def _without_answer(program, statement):
    connection = program.connection
    yield JUST_BEFORE
    program.lose_answers()
    call = aside(connection.execute, statement)
    wait_until(program.count)
    assert not call.done()
    yield AFTER
    return program.executions(call)


@row("a write whose response is lost", ONCE)
def unanswered_write(program):
    return (yield from _without_answer(program, INCREMENT))


@row("COMMIT", LOST, if_disturbed=ONCE)
def commit(program):
    program.connection.execute("BEGIN")
    program.connection.execute(INCREMENT)
    yield DURING
    call = aside(program.connection.commit)
    yield AFTER
    return program.executions(call)


@row("COMMIT whose response is lost", ONCE)
def unanswered_commit(program):
    program.connection.execute("BEGIN")
    program.connection.execute(INCREMENT)
    return (yield from _without_answer(program, "COMMIT"))


@row("a large read", LOST, if_disturbed=GOES_ON)
def large_read(program):
    # no buffer on the way can hold this result
    rows = program.connection.execute("SELECT i, repeat('x', 2000) FROM generate_series(1, 100000) AS i")
    assert rows.fetchone()[0] == 1
    yield AFTER
    code = error_of(rows.fetchall)
    assert program.connection.get("n") == 0
    return code or GOES_ON


@row("WATCH", GOES_ON)
def watch(program):
    events = program.connection.watch("WATCH")
    call = aside(lambda: [next(events).key for _ in range(3)])
    yield JUST_BEFORE
    program.put("a", 1)
    yield AFTER
    program.put("b", 1)
    program.put("c", 1)
    assert call.result() == ["a", "b", "c"], call.result()
    return GOES_ON


def _pull(program, item, *, after_reconnecting):
    store = program.open()
    call = aside(store.pull, "jobs", timeout=None)
    wait_until(lambda: program.sessions_with("running"))
    old = program.sessions_with("running")
    yield AFTER
    if after_reconnecting and not program.site.keeps_connections:
        wait_until(lambda: call.done() or program.sessions_with("running") - old)
    program.push(item)
    assert call.result() == item
    assert store.pull("jobs") is None
    return ONCE


@row("POP WAIT", ONCE)
def pop(program):
    return (yield from _pull(program, "job", after_reconnecting=True))


@row("POP WAIT that receives a 100 kB item", ONCE)
def large_pop(program):
    return (yield from _pull(program, "x" * 100_000, after_reconnecting=False))


@row("TAKE WAIT", ONCE)
def take(program):
    queue = program.open().queue(f"{program.name}_jobs", lease=3600)
    call = aside(queue.take, timeout=None)
    wait_until(lambda: program.sessions_with("running"))
    yield AFTER
    program.site.ask(f"INSERT INTO {queue.name} (job) VALUES ('first'), ('second')")
    assert call.result().value == "first"
    assert queue.take().value == "second"  # no copy of the wait has taken it
    return ONCE


@row("a replica", GOES_ON)
def replica(program):
    before = client_ports()
    copy = program.open(replica=True)
    program.site.ports_of_replicas |= client_ports() - before
    yield DURING
    assert copy["n"] == 0
    yield AFTER
    program.put("n", 1)
    wait_until(lambda: copy["n"] == 1)
    assert not copy.restores
    return GOES_ON


def _lock(program):
    holder = program.connect()
    holder.execute("BEGIN")
    holder.execute("SELECT value WHERE key = 'n' FOR UPDATE").fetchall()
    return holder


@row("a transaction that holds a lock", LOST, if_disturbed=GOES_ON)
def held_lock(program):
    holder = _lock(program)
    yield AFTER
    code = error_of(lambda: holder.execute(INCREMENT))
    holder.rollback()
    holder.execute(INCREMENT)  # this needs the lock of the lost session
    assert program.count() == 1
    return code or GOES_ON


@row("a write that waits for this lock", ONCE)
def awaited_lock(program):
    holder = _lock(program)
    connection = program.connection
    yield JUST_BEFORE
    call = aside(connection.execute, INCREMENT)
    wait_until(lambda: program.sessions_with("waits_for"))
    yield AFTER
    if program.site.keeps_connections:
        holder.rollback()
    outcome = program.executions(call)
    holder.close()
    return outcome
