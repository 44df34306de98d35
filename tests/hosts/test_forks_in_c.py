"""A fork that runs no hook at all is noticed at the first use, whichever that is."""

from __future__ import annotations

import pytest

from tests.hosts.deployment import Deployment

pytestmark = pytest.mark.long

HEAD = """
import ctypes, gc, os, sys, threading, time

if sys.argv[1:] == ["by process id"]:
    platform, sys.platform = sys.platform, "darwin"
    import kvql.hosts.process
    sys.platform = platform
    assert not kvql.hosts.process.SAME[0]
import kvql

URL = os.environ["SERVICE_URL"]

def in_child(work):
    if (child := ctypes.PyDLL(None).fork()) == 0:
        work()
        sys.exit()
    assert os.waitpid(child, 0)[1] == 0

def refused(use):
    try:
        use()
    except kvql.InterfaceError as e:
        assert "forked" in e.message
    else:
        raise AssertionError("the parent's connection was used")

def hold(*locks):
    def run():
        for lock in locks:
            lock.acquire()
        taken.set()
        threading.Event().wait()
    taken = threading.Event()
    threading.Thread(target=run, daemon=True).start()
    taken.wait()
"""

FIRST_USES = """
for target in ("store", URL):
    con = kvql.connect(target, autocommit=True)
    con.execute("UPSERT n 0")
    add = lambda: con.execute(f"UPDATE {con.namespace} SET value = value + 1 WHERE key = ?", ["n"])
    for _ in range(5):  # until it is prepared
        add()
    in_child(add)
    in_child(lambda: (con.executemany("PUT ? 1", [["a"], ["b"]]), in_child(add), add(), con.close()))
    in_child(con.close)
    assert (con.get("n"), con.get("b")) == (8, 1)

    watch = con.watch("WATCH")
    rows = con.execute("SELECT * FROM generate_series(1, 20000)")
    con.execute("BEGIN")
    add()
    for use in (add, con.commit, rows.fetchall, lambda: watch.next(0)):
        in_child(lambda: refused(use))
    for use in (con.close, con.cancel, watch.close, rows.close, lambda: None):
        in_child(use)
    in_child(lambda: (globals().update(con=None, watch=None, rows=None), gc.collect()))
    con.commit()
    assert (watch.next().value, len(rows.fetchall())) == (9, 20000)
    con.close()
    with kvql.connect(target) as con:
        assert con.get("n") == 9
"""


@pytest.mark.guarantee("shared-folders")
def test_each_first_use(deployment: Deployment) -> None:
    deployment.run(HEAD + FIRST_USES)


HELD_LOCKS = """
from concurrent.futures import ThreadPoolExecutor
from kvql_server.frontends import local

store = kvql.open("store")
store["n"] = 0
hold(store._pool._lock, local._open_lock, *[shared.lock.plain for shared in local._open.values()])

def count():
    with ThreadPoolExecutor(8) as pool:
        assert sorted(pool.map(store.incr, "n" * 40)) == list(range(1, 41))
    store.close()

in_child(count)
"""


@pytest.mark.guarantee("shared-folders")
@pytest.mark.parametrize("way", ["by page", "by process id"])
def test_locks_of_threads_that_no_longer_exist(way: str, deployment: Deployment) -> None:
    deployment.run(HEAD + "sys.setswitchinterval(100)  # no thread may ask for the GIL\n" + HELD_LOCKS, way)


TORN_REPLICA = """
sys.setswitchinterval(100)  # no thread may ask for the GIL
flags = kvql.open(URL, replica=True)
hold(flags._replica.lock)
flags._replica._copy.pairs["half"] = None
kvql.open(URL)["flag"] = "new"
while not any(frame.f_code.co_name == "_take" for frame in sys._current_frames().values()):
    time.sleep(0.01)  # until the replica's thread waits for its lock

def read():
    assert flags["flag"] == "new" and dict(flags) == {"flag": "new"}

in_child(read)
os._exit(0)
"""


@pytest.mark.guarantee("shared-folders")
def test_a_replica_that_was_half_changed_is_loaded_again(deployment: Deployment) -> None:
    deployment.run(HEAD + TORN_REPLICA)


LATE_AND_MEMORY = """
from kvql_server.engines.disk import log
log.INTERVAL_S = 3600
sys.setswitchinterval(100)  # no thread may ask for the GIL
memory, late = kvql.open(":memory:"), kvql.open("store", sync="checkpoint")
memory["a"] = 1
late["a"] = "still in the queue"
in_child(lambda: None)
in_child(lambda: memory["a"])
assert not any(b"still in the queue" in open(entry, "rb").read() for entry in os.scandir("store") if entry.is_file())
"""


def test_a_child_keeps_a_store_in_memory_and_writes_no_commits_of_its_parent(deployment: Deployment) -> None:
    deployment.run(HEAD + LATE_AND_MEMORY)
