"""Under gevent, a statement that waits lets other greenlets run."""

from __future__ import annotations

import pytest

from tests.hosts.deployment import NAMES, Deployment, need

pytestmark = pytest.mark.long

PROGRAM = """
import gevent.monkey, os, sys
if sys.argv[1] == "opened first":
    import service
    service.replica.close()
    sys.unraisablehook = lambda failure: None  # gevent breaks the end of each thread that began before its patch
gevent.monkey.patch_all(ssl=sys.argv[1] != "opened first")
import socket, subprocess, time, kvql, service
if sys.argv[1] == "opened first":
    service.replica = kvql.open(service.URL, replica=True)

def together(function, arguments):
    return [each.get() for each in [gevent.spawn(function, argument) for argument in arguments]]

together(service.visit, sys.argv[2:])
assert subprocess.check_output(["echo", "forked"]) == b"forked\\n"

for target, store in (("store", service.folder), (service.URL, service.client)):
    with kvql.connect(target, autocommit=True) as con, con.watch("WATCH") as watch:
        gevent.spawn_later(0.01, store.set, "woken", 1)
        assert watch.next().key == "woken"

def load(prefix):
    def rows():
        for number in range(5):
            time.sleep(0.001)  # this leaves the greenlet in the middle of a task of asyncio
            yield [f"{prefix}{number}"]
    with kvql.connect(service.URL, autocommit=True) as con:
        with gevent.Timeout(0.05, False):
            con.execute("SELECT pg_sleep(25)")
            raise AssertionError("the timeout was ignored")
        return con.executemany("PUT ? 1", rows()).rowcount

assert together(load, "abc") == [5] * 3

def refusal(port):
    try:
        kvql.connect(f"kvql://ann@127.0.0.1:{port}")
    except kvql.Error as e:
        return e.sqlstate

with socket.socket() as unused:
    unused.bind(("127.0.0.1", 0))
    assert together(refusal, [unused.getsockname()[1]] * 3) == ["08001"] * 3

# gRPC ends its thread with the last connection, and starts another one
for store in (service.folder, service.client, service.replica):
    store.close()
import gc; gc.collect()
assert kvql.open(service.URL, replica=True)["woken"] == 1
"""


@pytest.mark.guarantee("shared-folders")
@pytest.mark.parametrize("order", ["patched first", "opened first"])
def test_waits_timeouts_and_failures(order: str, deployment: Deployment) -> None:
    need("gevent")
    deployment.run(PROGRAM, order, *NAMES)
    deployment.check_visits()


EVENTLET = """
import eventlet
eventlet.monkey_patch()
import os, kvql
try:
    kvql.open(os.environ["SERVICE_URL"])
except kvql.NotSupportedError as e:
    print(e)
"""


def test_eventlet_is_refused_at_once(deployment: Deployment) -> None:
    need("eventlet")
    deployment.run(EVENTLET)
    assert "use gevent or threads" in (deployment.folder / "log").read_text()


INTERRUPTED = """
import gevent.monkey
gevent.monkey.patch_all()
import itertools, os, kvql

URL = os.environ["SERVICE_URL"]
store, other = kvql.open(URL, max_size=1), kvql.open(URL)
con = kvql.connect(URL, autocommit=True)
numbers = itertools.count()
KINDS = (gevent.Timeout, gevent.GreenletExit)

def block(owner, write, stage, reached):
    if stage == "begin":
        reached.set()
    with owner.transaction():
        if stage == "write":
            reached.set()
        write("a", number := next(numbers))
        write("b", number)
        reached.set()
    gevent.sleep(60)

def survive(*arguments):
    try:
        block(*arguments)
    except BaseException as e:
        return e

for owner, write in ((store, store.set), (con, lambda *pair: con.execute("UPSERT ? ?", pair))):
    for stage, turns, kind in itertools.product(("begin", "write", "commit"), (0, 3), KINDS):
        reached = gevent.event.Event()
        victim = gevent.spawn(survive, owner, write, stage, reached)
        reached.wait()
        for _ in range(turns):
            gevent.sleep(0.0001)
        victim.kill(thrown := kind())
        assert victim.get() is thrown
        write("later", number := next(numbers))
        assert other.get("later") == number, stage
        assert other.get("a") == other.get("b")

# the same connection moves between threads of the system, each with its own hub
assert gevent.get_hub().threadpool.apply(store.incr, ["moved"]) == 1
assert store.incr("moved") == 2
"""


def test_a_connection_survives_a_timeout_a_kill_and_the_thread_pool(deployment: Deployment) -> None:
    need("gevent")
    deployment.run(INTERRUPTED)
