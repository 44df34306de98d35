"""Run jobs while their workers and the server are killed. Each job must change the data exactly once."""

import os
import random
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

import kvql
from tests import preloaded
from tests.cluster.members import EtcdCluster
from tests.server.engines.mongodb.mongodb import running
from tests.servers import PASSWORD, Server, wait_until

PLACES = ("folder", "server", "etcd", "mongodb")
_POISON_TRIES = 2
_WORKER = """
import logging, os, sys
import kvql

logging.disable()
store = kvql.open(sys.argv[1])
for job in store.queue("mail", lease=2):
    with job:
        if job.value == "poison":
            os._exit(1)
        if job.value % 10 == 0 and job.tries == 1:
            raise ValueError("not yet")

        def attempt(_):
            store.incr(f"ran:{job.value}")
            if job.value % 200 == 7 and job.tries == 1:
                job.done()
                os._exit(1)
            job.done()

        store.transaction(retries=20).run(attempt)
"""


def _server(place, folder, stack):
    arguments = ()
    if place == "etcd":
        stack.callback((etcd := EtcdCluster(folder)).stop)
        arguments = "--engine", etcd.url("jobs", lease=3)
    elif place == "mongodb":
        arguments = "--engine", stack.enter_context(running(folder / "mongodb", routers=0)).url("jobs")
    server = Server(folder, arguments=arguments, keeps_port=True).start()
    stack.callback(server.kill)
    return server


class _Workers:
    def __init__(self, count, target, environment):
        self._start = lambda: preloaded.popen([sys.executable, "-c", _WORKER, target], env=environment)
        self.processes = [self._start() for _ in range(count)]

    def replace_dead(self):
        self.processes = [one if one.poll() is None else self._start() for one in self.processes]

    def stop(self):
        for one in self.processes:
            one.kill()
            one.wait()


def run(place, folder, seed, *, jobs=1_000, workers=8, kills=12):
    chance = random.Random(seed)
    with ExitStack() as stack:
        server = None if place == "folder" else _server(place, folder, stack)
        target = f"{server.url}/main" if server else str(folder / "store")
        login = {"password": PASSWORD, "ca": str(server.ca)} if server else {}
        store = stack.enter_context(kvql.open(target, **login))
        con = stack.enter_context(store.connection())
        store.queue("mail").push("poison", max_tries=_POISON_TRIES)
        con.execute("INSERT INTO mail (job, max_tries) SELECT n, 100 FROM generate_series(1, ?) AS n", [jobs])
        crew = _Workers(workers, target, os.environ | {f"KVQL_{name.upper()}": one for name, one in login.items()})
        stack.callback(crew.stop)

        def at_most(left):
            crew.replace_dead()
            begun = time.monotonic()
            if con.execute("SELECT count(*) FROM mail").fetchone()[0] <= left:
                return True
            time.sleep(min(0.05 + 20 * (time.monotonic() - begun), 2))  # leave the server's time to the workers
            return False

        for number in range(kills, 0, -1):
            wait_until(lambda number=number: at_most(jobs * number // (kills + 1)))
            chance.choice(crew.processes).kill()
            if server and number % 6 == 2:
                server.kill()
                server.start()
        alive = "SELECT id FROM mail WHERE tries < max_tries OR due > now()"
        wait_until(lambda: at_most(1) and not con.execute(alive).fetchall())
        assert list(store.values(prefix="ran:")) == [1] * jobs
        assert con.execute("SELECT job, tries FROM mail").fetchall() == [("poison", _POISON_TRIES)]


def soak(seconds, seed):
    ends = time.monotonic() + seconds
    runs = 0
    while runs < len(PLACES) or time.monotonic() < ends:
        with tempfile.TemporaryDirectory() as folder:
            run(PLACES[runs % len(PLACES)], Path(folder), seed + runs)
        runs += 1
    return f"{runs} runs of 1,000 jobs on {', '.join(PLACES)}: each changed the data once"
