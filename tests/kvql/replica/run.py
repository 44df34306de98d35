"""Read replicas while a bank changes and its servers are killed, frozen and restored: ``make soak ONLY=replica``.

One writer numbers its commits, stores the number under the key ``n``, and remembers each state. So every read can be
compared with the state that it claims to be. Readers are threads of this process, and workers of gunicorn that have
inherited one replica.
"""

from __future__ import annotations

import json
import math
import os
import random
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import time
import warnings
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, replace
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import kvql
from tests.cluster.members import EtcdCluster
from tests.kvql.replica.parts import frozen, tool
from tests.server.engines.mongodb.mongodb import running
from tests.servers import ADMIN, PASSWORDS, WAIT_S, Server, wait_until
from tools import shards
from tools.processes import free_ports

ENGINES = ("folder", "etcd", "mongodb")
ACCOUNTS = [f"a:{n}" for n in range(8)]
LARGE = [f"b:{n:03}" for n in range(700)]
"""A commit of these keys needs several messages."""
SECRET = "ON NAMESPACE bank WHERE KEY LIKE 's:%'"
LATE_S = 1.0
"""How much a busy machine may delay all answers from which a replica has learnt the time."""
APPLICATION = """
import json, os, warnings, kvql
warnings.simplefilter("ignore")
store = kvql.open(**json.loads(os.environ["BANK"]), replica=True)

def app(environment, start):
    start("200 OK", [])
    return [json.dumps([os.getpid(), store.restores, dict(store.items()), store.restores]).encode()]
"""


class Servers:
    """The servers of one store. A restore gives them another store at the same addresses."""

    def __init__(self, folder: Path, engine: str, stack: ExitStack) -> None:
        self._folder = folder
        self._engine = engine
        self._stores = 0
        if engine == "etcd":
            stack.callback((etcd := EtcdCluster(folder)).stop)
            self._url_of = lambda name: etcd.url(name, lease=3)
        elif engine == "mongodb":
            self._url_of = stack.enter_context(running(folder / "mongodb", routers=0)).url
        ports = free_ports(1 if engine == "folder" else 2)
        self.all = [Server(folder / f"server-{port}", keeps_port=True, port=port) for port in ports]
        self.all[0].prepare()
        for other in self.all[1:]:
            shutil.copytree(self.all[0].folder, other.folder)
        stack.callback(self._kill_all)
        self._start_all()

    @property
    def _place(self) -> Path | str:
        return self.all[0].data if self._engine == "folder" else self._url_of(f"store{self._stores}")

    def login(self, user: str) -> dict[str, Any]:
        places = ",".join(f"localhost:{server.port}" for server in self.all)
        return {"target": f"kvql://{user}@{places}/bank", "password": PASSWORDS[user], "ca": str(self.all[0].ca)}

    def _start_all(self) -> None:
        for server in self.all:
            server.arguments = () if self._engine == "folder" else ("--engine", str(self._place))
            server.start()

    def _kill_all(self) -> None:
        for server in self.all:
            if server.process is not None:
                server.kill()
                server.stop()

    def revive(self) -> None:
        """Start the servers that have ended, as a frozen leader does when it wakes."""
        for server in self.all:
            if server.process.poll() is not None:
                server.stop()
                server.start()

    def back_up(self) -> None:
        tool("backup", self._place, self._folder / "backup")

    def restore(self) -> None:
        self._kill_all()
        self._stores += 1
        if self._engine == "folder":
            shutil.rmtree(self._place)
            shutil.copytree(self._folder / "backup", self._place)
        else:
            tool("copy", "--from", self._folder / "backup", "--to", self._place)
        self._start_all()


@dataclass
class State:
    """The bank after one commit. Each pair has the number of the commit that wrote it."""

    n: int
    parent: State | None
    pairs: dict[str, Any]
    rights: set[bool]
    """Whether the secret could be read: at this commit, or between it and the next one."""
    expiring: dict[str, list[float]] = field(default_factory=dict)
    """For each key with a time to live: the earliest and the latest time at which it ends, on the monotonic clock."""

    def follows(self, earlier: State) -> bool:
        state: State | None = self
        while state is not None and state.n > earlier.n:
            state = state.parent
        return state is earlier


class Bank:
    """The writer, and all states that it has made."""

    def __init__(self, con: kvql.Connection, chance: random.Random) -> None:
        self._con = con
        self._chance = chance
        pairs = {key: [0, 100] for key in ACCOUNTS} | dict.fromkeys([*LARGE, "n"], 0)
        self.state = State(0, None, pairs, {False})
        self.states = [self.state]
        self.is_granted = False
        con.executemany("UPSERT ? ?", [*pairs.items(), ("s:1", 1)])
        for right, prefix in [*(("READ", prefix) for prefix in "abnt"), ("WRITE", "o")]:
            con.execute(f"GRANT {right} ON NAMESPACE bank WHERE KEY LIKE '{prefix}%' TO user")

    def commit(self, kind: str) -> None:
        n, before = len(self.states), self.state
        changes: dict[str, Any] = {"n": n} | (dict.fromkeys(LARGE, n) if kind == "large commits" else {})
        amount = self._chance.randrange(1, 50)
        for key, sign in zip(self._chance.sample(ACCOUNTS, 2), (1, -1), strict=True):
            changes[key] = [n, before.pairs[key][1] + sign * amount]
        self.state = replace(before, n=n, parent=before, pairs=before.pairs | changes, rights={self.is_granted})
        ttl_ms = self._chance.choice([50, 500, 3000]) if kind == "expiries" else 0
        ends = [time.monotonic() + ttl_ms / 1000, math.inf]
        if ttl_ms:
            self.state.expiring = before.expiring | {f"t:{n}": ends}
        self.states.append(self.state)

        def attempt(_):
            self._con.executemany("UPSERT ? ?", changes.items())
            if ttl_ms:
                self._con.execute(f"UPSERT ? 1 TTL {ttl_ms}ms", [f"t:{n}"])

        self._con.transaction(retries=100).run(attempt)
        ends[1] = time.monotonic() + ttl_ms / 1000

    def change_rights(self) -> None:
        self.is_granted = not self.is_granted
        self.state.rights.add(self.is_granted)
        self._con.execute(f"GRANT READ {SECRET} TO user" if self.is_granted else f"REVOKE READ {SECRET} FROM user")


class Reader:
    """Checks the reads of one thread or worker."""

    def __init__(self, bank: Bank) -> None:
        self._bank = bank
        self.state = bank.states[0]
        self.restores = 0
        self.has_secret = False
        self.reads = 0

    def saw(self, n: int, restores_before: int, restores_after: int) -> State:
        state = self._bank.states[n]
        assert restores_after > self.restores or state.follows(self.state), f"from {self.state.n} back to {n}"
        self.state = state
        self.restores = restores_before
        self.reads += 1
        return state

    def check_all(self, began_s: float, restores_before: int, pairs: dict[str, Any], restores_after: int) -> None:
        ended_s = time.monotonic()
        state = self.saw(pairs["n"], restores_before, restores_after)
        lasting = {key: value for key, value in pairs.items() if key[0] in "abn"}
        assert lasting == state.pairs, f"state {state.n} is wrong"
        assert ("s:1" in pairs) in state.rights, f"the rights of state {state.n} are wrong"
        assert {key for key in pairs if key[0] == "t"} <= state.expiring.keys()
        for key, (earliest_s, latest_s) in state.expiring.items():
            assert key in pairs or ended_s > earliest_s - 0.01, f"{key} has expired early"
            assert key not in pairs or began_s < latest_s + LATE_S, f"{key} has not expired"
        self.has_secret = "s:1" in pairs

    def check_one(self, store: kvql.Store, key: str) -> None:
        """A pair must be at least as new as an earlier read of ``n``, and at most as new as a later one."""
        restores = store.restores
        first, value, last = store["n"], store[key], store["n"]
        if store.restores == restores:
            low, high = (self.saw(n, restores, restores).pairs[key] for n in (first, last))
            assert low <= value <= high, f"{key} is {value} between the states {first} and {last}"


class Run:
    def __init__(self, folder: Path, engine: str, seed: int, stack: ExitStack, *, workers: int) -> None:
        self._chance = random.Random(seed)
        self._servers = Servers(folder, engine, stack)
        login = self._servers.login(ADMIN)
        self._bank = Bank(stack.enter_context(kvql.connect(**login, autocommit=True)), self._chance)
        self._store = stack.enter_context(kvql.open(**self._servers.login("user"), replica=True))
        self._readers: dict[object, Reader] = {}
        self._workers = workers
        self._is_done = threading.Event()
        self._restoring = threading.Lock()
        self.counts: Counter[str] = Counter()
        reads = [self._read_here, self._write_here]
        if workers:
            self._port = stack.enter_context(gunicorn(folder, self._servers.login("user"), workers))
            reads.append(self._read_worker)
        self._threads = stack.enter_context(ThreadPoolExecutor(4))
        stack.callback(self._is_done.set)
        self._reading = [self._threads.submit(self._repeat, read) for read in reads]

    def _repeat(self, read: Callable[[], None]) -> None:
        while not self._is_done.wait(0.02):
            read()

    def _reader(self, name: object) -> Reader:
        return self._readers.setdefault(name, Reader(self._bank))

    def _read_here(self) -> None:
        store, reader = self._store, self._reader("here")
        reader.check_all(time.monotonic(), store.restores, dict(store.items()), store.restores)
        for key in (*ACCOUNTS, LARGE[0], LARGE[-1]):
            reader.check_one(store, key)

    def _write_here(self) -> None:
        with self._restoring:
            number = self._store.incr("own")
            assert self._store["own"] == number
        self.counts["own writes"] += 1
        time.sleep(0.05)

    def _read_worker(self) -> None:
        began_s, connection = time.monotonic(), HTTPConnection("127.0.0.1", self._port, timeout=WAIT_S)
        try:
            connection.request("GET", "/")
            worker, *seen = json.loads(connection.getresponse().read())
        finally:
            connection.close()
        self._reader(worker).check_all(began_s, *seen)

    def _wait_for_readers(self) -> None:
        def have_all() -> bool:
            for reading in self._reading:
                if reading.done():
                    reading.result()
            now = self._bank.state, self._bank.is_granted
            readers = [one for one in list(self._readers.values()) if one.state is now[0] and one.has_secret == now[1]]
            return len(readers) == 1 + self._workers

        wait_until(have_all)

    def _work(self, steps: int, fault: Future[None] | None = None) -> None:
        while (steps := steps - 1) >= 0 or (fault is not None and not fault.done()):
            (kind,) = self._chance.choices(
                ["transfers", "expiries", "large commits", "changes of rights"], [8, 3, 1, 1]
            )
            self.counts[kind] += 1
            if kind == "changes of rights":
                self._bank.change_rights()
                self._wait_for_readers()
            else:
                self._bank.commit(kind)
            time.sleep(0.01 if fault is None else 0.1)

    def _harm(self, kind: str, server: Server, seconds: float) -> None:
        time.sleep(seconds / 20)
        if kind == "kills":
            server.kill()
        else:
            with frozen(server):
                time.sleep(seconds)
        self._servers.revive()

    def go(self, seconds: float, *, freeze_s: float) -> None:
        """Go on for this time, but at least until each kind of fault has happened."""
        ends_s = time.monotonic() + seconds
        self._work(15)
        self._servers.back_up()
        saved = self._bank.state, self._bank.is_granted
        while not self.counts["restores"] or time.monotonic() < ends_s:
            for kind in self._chance.sample(["kills", "freezes", "restores"], 3):
                self._servers.revive()
                self._bank.commit("large commits")
                self._wait_for_readers()
                if kind == "restores":
                    with self._restoring:
                        self._servers.restore()
                    self._bank.state, self._bank.is_granted = saved
                    self._work(15)
                else:
                    server = self._chance.choice(self._servers.all) if self.counts[kind] else self._servers.all[0]
                    fault = self._threads.submit(self._harm, kind, server, self._chance.uniform(0.5, 1) * freeze_s)
                    self._work(15, fault)
                    fault.result()
                self.counts[kind] += 1
        self._bank.commit("transfers")
        self._wait_for_readers()
        idle_s = time.monotonic() + 1
        with self._restoring:  # no commits: only the server's reports can keep the age low
            wait_until(lambda: time.monotonic() - self._store.age > idle_s)
        self._is_done.set()
        for reading in self._reading:
            reading.result()
        assert {reader.restores for reader in self._readers.values()} == {self.counts["restores"]}
        self.counts["reads"] = sum(reader.reads for reader in self._readers.values())
        self.counts["workers"] = len(self._readers) - 1


@contextmanager
def gunicorn(folder: Path, login: dict[str, Any], workers: int) -> Iterator[int]:
    (folder / "bank.py").write_text(APPLICATION)
    environment = os.environ | {"BANK": json.dumps(login), "HOME": str(folder), "XDG_RUNTIME_DIR": str(folder)}
    with socket.create_server(("127.0.0.1", 0)) as listener:
        options = ["--preload", "-w", str(workers), "-b", f"fd://{listener.fileno()}", "--log-level", "warning"]
        command = [sys.executable, "-m", "gunicorn", *options, "bank:app"]
        with subprocess.Popen(command, cwd=folder, env=environment, pass_fds=[listener.fileno()]) as master:
            try:
                yield listener.getsockname()[1]
            finally:
                master.terminate()


def run(folder: Path, engine: str, seed: int, seconds: float, *, workers: int, freeze_s: float) -> Counter[str]:
    with ExitStack() as stack:
        stack.enter_context(warnings.catch_warnings(action="ignore", category=kvql.ReplicaWarning))
        made = Run(folder, engine, seed, stack, workers=workers)
        made.go(seconds, freeze_s=freeze_s)
    return made.counts


def soak(seconds: float, seed: int) -> str:
    is_installed = {"folder": True, "etcd": shutil.which("etcd"), "mongodb": shards.is_installed()}
    engines = [engine for engine in ENGINES if is_installed[engine]]
    counts: Counter[str] = Counter()
    for engine in engines:
        folder = Path(tempfile.mkdtemp(prefix="kvql-soak-"))
        print(f"{engine}, in {folder}", flush=True)
        counts += run(folder, engine, seed, seconds / len(engines), workers=2, freeze_s=12)
        shutil.rmtree(folder)
    return f"{', '.join(engines)}: " + ", ".join(f"{count:,} {name}" for name, count in sorted(counts.items()))
