"""A scene with MongoDB: record reads of a namespace with ``max_read_lag`` while hosts are cut off and processes die.

Each of three hosts has a member of the replica set, and two of them also have a server. The first partition leaves a
server together with the old primary, which keeps answering ordinary reads while the other side takes new writes.
"""

import itertools
import shutil
import signal
import subprocess
import threading
import time
from bisect import bisect_left
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import psycopg
import pymongo
import redis
from kvql_server.system import certs

import kvql
from tests.network.hosts import CA, ETCD, FIRST, POSTGRES, REDIS, SECOND, aside, connect, name_of, wait_until
from tests.servers import ADMIN, PASSWORD, WAIT_S

LAG_S = 2
MEMBERS = (ETCD, FIRST, SECOND)
_PORT = 27017
_FAILURES = (kvql.OperationalError, redis.RedisError, psycopg.OperationalError)


class Read(NamedTuple):
    host: int
    begun_s: float
    value: int


class ReplicaSet:
    """Servers accept a MongoDB on another host only with TLS and a login."""

    def __init__(self, network):
        self._network = network
        self._processes = {}
        folder = Path("mongodb-certs").absolute()
        certs.make(folder, [network.address(host) for host in MEMBERS])
        self._ca, self._key = folder / certs.CA, folder / "both.pem"
        self._key.write_bytes((folder / certs.CERTIFICATE).read_bytes() + (folder / certs.KEY).read_bytes())
        for host in MEMBERS:
            self.start(host)
        self._places = [f"{network.address(host)}:{_PORT}" for host in MEMBERS]
        for host in MEMBERS:
            self._command(host, "ping")
        members = [{"_id": host, "host": self._places[host], "priority": 1 + (host == FIRST)} for host in MEMBERS]
        settings = {"_id": "set", "members": members, "settings": {"electionTimeoutMillis": 5000}}
        self._command(FIRST, "replSetInitiate", settings)
        wait_until(lambda: self.is_primary(FIRST))
        self._command(FIRST, "createUser", "kvql", pwd=PASSWORD, roles=["root"])
        Path("mongodb-password").write_text(PASSWORD)

    @property
    def url(self):
        return f"mongodb://{','.join(self._places)}/shop?user=kvql&password_file=mongodb-password&ca={self._ca}"

    def start(self, host):
        (data := Path(f"mongodb-{host}")).mkdir(exist_ok=True)
        options = f"""--bind_ip_all --nounixsocket --quiet --replSet set --dbpath {data} --wiredTigerCacheSizeGB 0.25
            --oplogSize 64 --setParameter diagnosticDataCollectionEnabled=false --tlsMode allowTLS
            --tlsCertificateKeyFile {self._key} --tlsCAFile {self._ca} --tlsAllowConnectionsWithoutCertificates"""
        command = [*self._network.on(host), "mongod", *options.split()]
        self._processes[host] = subprocess.Popen(command, stdout=subprocess.DEVNULL)

    def kill(self, host):
        self._processes[host].kill()
        self._processes[host].wait()

    def is_primary(self, host):
        return self._command(host, "hello")["isWritablePrimary"]

    def _command(self, host, *arguments, **named):
        address = self._network.address(host)
        with pymongo.MongoClient(address, _PORT, directConnection=True, timeoutMS=int(WAIT_S * 1000)) as client:
            return client.admin.command(*arguments, **named)


class Clients:
    """One writer counts upwards through the second server. Readers on both servers record what they see."""

    def __init__(self):
        self.acknowledged_s = [time.monotonic()]
        """For each value of the counter, a time by which its write had been acknowledged."""
        self.reads = []
        self.round_trips = 0
        self._ended = threading.Event()
        readers = [(host, kind) for host in (FIRST, SECOND) for kind in (_by_grpc, _by_redis, _by_postgres)]
        self._futures = [aside(self._write), aside(self._read_own_writes), *[aside(self._read, *r) for r in readers]]

    def _write(self):
        with connect(name_of(SECOND), ADMIN) as connection:
            while not self._ended.wait(0.05):
                with suppress(*_FAILURES):  # the next attempt writes the same value
                    connection.execute("UPSERT n ?", [len(self.acknowledged_s)])
                    self.acknowledged_s.append(time.monotonic())

    def _read(self, host, kind):
        while not self._ended.wait(0.2):
            with suppress(*_FAILURES):
                values = kind(name_of(host))
                while not self._ended.wait(0.05):
                    begun_s = time.monotonic()
                    self.reads.append(Read(host, begun_s, int(next(values))))

    def _read_own_writes(self):
        url = f"kvql://{ADMIN}@{name_of(FIRST)},{name_of(SECOND)}/main"
        with kvql.open(url, password=PASSWORD, ca=CA, min_size=4) as store:
            for number in itertools.count():
                if self._ended.wait(0.2):
                    return
                with suppress(*_FAILURES):
                    store[f"own{number}"] = number
                    with store.connection():  # the other thread must then use another connection
                        assert aside(store.get, f"own{number}").result() == number, "a store has missed its own write"
                    self.round_trips += 1

    def wait(self, condition):
        def holds():
            for future in self._futures:
                if future.done():
                    future.result()
            return condition()

        wait_until(holds)

    def wait_for_writes(self):
        """Wait until new values have been acknowledged for longer than the lag, so that a stale read would show."""
        first = len(self.acknowledged_s)
        self.wait(lambda: len(self.acknowledged_s) > first)
        self.wait(lambda: self.acknowledged_s[-1] > self.acknowledged_s[first] + 1.5 * LAG_S)

    def wait_for_all(self):
        """Wait until both servers answer with a value that has yet to be written."""
        value, at, round_trips = len(self.acknowledged_s), len(self.reads), self.round_trips
        self.wait(lambda: len({read.host for read in self.reads[at:] if read.value >= value}) == 2)
        self.wait(lambda: self.round_trips > round_trips)

    def end(self):
        self._ended.set()

    def age_s(self, read):
        """Return for how long a newer value had been acknowledged when a read began."""
        newest = bisect_left(self.acknowledged_s, read.begun_s) - 1
        return read.begun_s - self.acknowledged_s[read.value + 1] if newest > read.value else 0.0


def _by_grpc(host):
    with connect(host, ADMIN) as connection:
        while True:
            yield connection.get("n")


def _by_redis(host):
    with redis.Redis(host, REDIS, 0, PASSWORD, username=ADMIN, ssl=True, ssl_ca_certs=CA) as client:
        while True:
            yield client.get("n")


def _by_postgres(host):
    with psycopg.connect(host=host, port=POSTGRES, dbname="kvql", user=ADMIN, password=PASSWORD) as client:
        client.autocommit = True
        while True:
            yield client.execute("SELECT value::int FROM main WHERE key = 'n'").fetchone()[0]


def stale_reads(site):
    if not shutil.which("mongod"):
        return "SKIPPED: mongod is missing"
    mongodb = ReplicaSet(site.network)
    site.settings["engine"] = mongodb.url
    site.start(FIRST)
    site.start(SECOND)
    site.observe(SECOND)
    site.ask(f"ALTER NAMESPACE main SET (max_read_lag = '{LAG_S}s')")
    site.ask("PUT n 0")
    clients = Clients()
    clients.wait_for_all()
    clients.wait_for_writes()

    site.isolate(FIRST, [ETCD, SECOND])  # its clients can still reach it
    cut_s = time.monotonic()
    clients.wait_for_writes()
    late = [read for read in clients.reads if read.host == FIRST and read.begun_s > cut_s + LAG_S]
    assert not late, f"a server that was cut off has answered after the bound: {late[0]}"
    site.stop_dropping()
    clients.wait_for_all()

    site.servers[FIRST].send_signal(signal.SIGSTOP)  # when it wakes up, it has requests but no news
    clients.wait_for_writes()
    site.servers[FIRST].send_signal(signal.SIGCONT)
    clients.wait_for_all()

    wait_until(lambda: mongodb.is_primary(FIRST))
    mongodb.kill(FIRST)
    site.kill()
    clients.wait_for_writes()
    site.start(FIRST)
    clients.wait_for_all()
    clients.end()
    for host in (ETCD, SECOND):
        mongodb.kill(host)

    ages = [clients.age_s(read) for read in clients.reads]
    stale = sum(age > 0 for age in ages)
    assert max(ages) <= LAG_S, f"a read was {max(ages):.2f} s old"
    assert stale, "no read was stale, so the option had no effect"
    return f"{len(ages):,} reads, {stale:,} of them stale, the oldest by {max(ages):.2f} s of the allowed {LAG_S} s"
