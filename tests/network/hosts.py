"""Two hosts for servers and one for etcd, in namespaces that have no route to anywhere else.

All files are in the private /run of these namespaces. So files, processes and rules end with the program.
"""

import json
import os
import re
import socket
import subprocess
import sys
import threading
import time
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from pathlib import Path

from kvql_server.system import certs

import kvql
from tests.checkout import ROOT
from tests.cluster.members import EtcdCluster
from tests.cluster.network import Network
from tests.servers import ADMIN, PASSWORD, WAIT_S, hashed

ETCD, FIRST, SECOND, CLIENTS = range(4)
GRPC, NGINX, REDIS, POSTGRES, HTTP = 7443, 8443, 6379, 5432, 8080
FOLDER = Path("/run/site")
CA = "certs/ca.pem"
_USERS = [f"user{number}" for number in range(60)]
_SERVER = """
import sys, kvql_server.start, kvql_server.main, kvql_server.serving.running
print(flush=True)
sys.stdin.read()
sys.exit(kvql_server.start.main())
"""
_TABLE = "table ip site { chain input { type filter hook input priority 0; }; }"
_ACKS_FIRST = (
    'table ip acks { chain output { type filter hook output priority 0; ip length <= 80 meta priority set "0:6"; }; }'
)
"""Put bare acknowledgements in the first band of ``pfifo_fast``. gRPC's pings and window updates are larger."""


def name_of(host):
    return f"db{host}.example.com"


def far_name_of(host):
    """Return the name of a host's second address, by which some clients can be cut off alone."""
    return f"far{host}.example.com"


def printed(label):
    """Return an example of the manual."""
    page = (ROOT / "docs/guides/troubleshooting.md").read_text("utf-8")
    return re.search(rf"^```{label}\n(.*?)^```", page, re.MULTILINE | re.DOTALL)[1]


def aside(function, *arguments, **options):
    """Call a function in a thread that may hang for ever. Return its future."""
    future = Future()

    def work():
        try:
            future.set_result(function(*arguments, **options))
        except Exception as e:  # noqa: BLE001 - the future raises it
            future.set_exception(e)

    threading.Thread(target=work, daemon=True).start()
    return future


def wait_until(condition, timeout_s=WAIT_S):
    """Poll rarely, because most conditions here ask a server, and take many seconds."""
    end = time.monotonic() + timeout_s
    while not condition():
        assert time.monotonic() < end, "it did not come true in time"
        time.sleep(0.25)


def client_ports():
    """Return the local ports of this program's connections."""
    listed = subprocess.check_output(["ss", "-Htn", "state", "established"], text=True)
    return {line.split()[2].rpartition(":")[2] for line in listed.splitlines()}


class Site:
    """The hosts and their processes. Create it after ``tests.cluster.network.enter``."""

    def __init__(self, *, is_short):
        self.is_short = is_short
        self.client_timeout_s = 20 if is_short else 40
        self.settings = {"client_timeout_s": self.client_timeout_s} if is_short else {}
        self.network = Network(CLIENTS)
        self.servers = {}
        self.places = name_of(FIRST)
        """The servers in the URL of a client."""
        self.observer = None
        """A connection that no failure has met."""
        self.users = iter(_USERS)
        """Each client takes a user of its own, by which SHOW SESSIONS tells it from the others."""
        self.keeps_connections = False
        """True if the network is only disturbed, so that no connection may end."""
        self.ports_of_replicas = set()
        """A replica doesn't wait for a silent server: it reconnects after five seconds, and loses nothing."""
        self.port_owners = {}
        """For each local port, the title of the row that has opened it."""
        self._asking = threading.Lock()
        FOLDER.mkdir()
        os.chdir(FOLDER)
        self._name_hosts()
        for host in (FIRST, SECOND, CLIENTS):
            self._run(host, "nft", _TABLE)

    def _name_hosts(self):
        names = [("127.0.0.1", "localhost")]
        for host in (FIRST, SECOND):
            near = self.network.address(host)
            far = self.network.address(100 + host)
            self._run(host, "ip", "addr", "add", f"{far}/24", "dev", "eth0")
            names += [(near, name_of(host)), (near, "db.example.com"), (far, far_name_of(host))]
        files = {
            "hosts": "".join(f"{address} {name}\n" for address, name in names),
            "resolv.conf": "nameserver 127.0.0.1\n",
        }
        for name, text in files.items():
            Path(name).write_text(text)
            self._run(CLIENTS, "mount", "--bind", name, f"/etc/{name}")
        certs.make(FOLDER / "certs", sorted({name for _, name in names}))

    def _run(self, host, *command):
        subprocess.run([*self.network.on(host), *command], check=True)

    def load(self, host=FIRST):
        """Let a server import its code, which can outlast a client's patience on a busy machine."""
        data = Path(f"data-{host}")
        if not data.exists():
            data.mkdir()
            users = [{"username": name, "password": hashed(PASSWORD), "perms": ["ADMIN"]} for name in (ADMIN, *_USERS)]
            (data / "users.json").write_text(json.dumps(users))
        command = [sys.executable, "-c", _SERVER, "start", "--data", data, "--print-port"]
        for option, port in {"listen": GRPC, "redis": REDIS, "postgres": POSTGRES}.items():
            command += [f"--{option}", f"0.0.0.0:{port}"]
        if "engine" in self.settings:
            command += ["--advertise", f"{name_of(host)}:{GRPC}"]
        variables = {f"KVQL_SERVER_{name.upper()}": str(value) for name, value in self.settings.items()}
        with Path(f"server-{host}.log").open("ab") as log:
            server = subprocess.Popen(
                [*self.network.on(host), *command],
                env=os.environ | variables,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
            )
        server.stdout.readline()
        return server

    def start(self, host=FIRST, *, loaded=None):
        """Start a server, and wait until it leads or stands by."""
        server = self.servers[host] = loaded or self.load(host)
        # real clients have machines of their own, so their attempts to reconnect do not starve a starting server
        usual = os.getpriority(os.PRIO_PROCESS, server.pid)
        with suppress(PermissionError):
            os.setpriority(os.PRIO_PROCESS, server.pid, usual - 15 if loaded else usual)
        server.stdin.close()
        assert server.stdout.readline(), "the server did not start"
        os.setpriority(os.PRIO_PROCESS, server.pid, usual)

    def kill(self):
        self.servers[FIRST].kill()
        self.servers[FIRST].wait()

    def stop(self):
        """End the servers, so that their CPU time counts as that of this program."""
        for server in self.servers.values():
            server.kill()
            server.wait()

    def start_cluster(self):
        """Start etcd, a leader on the first host, and a standby on the second."""
        self.settings["engine"] = EtcdCluster(FOLDER, network=self.network).url("shop")
        self.start(FIRST)
        self.start(SECOND)
        self.places = f"{name_of(FIRST)},{name_of(SECOND)}"

    def start_nginx(self):
        """Start nginx on the first host, as the manual configures it."""
        server = printed("nginx")
        if self.is_short:
            server = server.replace("so_keepalive=20:5:4", "so_keepalive=12:2:4")
        kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
        paths = " ".join(f"{kind}_temp_path temp;" for kind in kinds)
        main = "daemon off; master_process off; pid nginx.pid; error_log nginx.log; events {}"
        Path("nginx.conf").write_text(f"{main} http {{ access_log off; {paths}\n{server}}}")
        subprocess.Popen([*self.network.on(FIRST), "nginx", "-e", "nginx.log", "-p", FOLDER, "-c", "nginx.conf"])
        wait_until(Path("nginx.pid").exists)

    def isolate(self, host, others):
        self.network.cut([host], others)
        self.network.cut(others, [host])

    def lose_answers(self, ports):
        """Drop all that the servers send to these ports of the clients, except for a reset."""
        self._drop(CLIENTS, f"tcp dport {{ {', '.join(ports)} }} tcp flags & rst == 0")

    def forget(self, ports):
        """Drop all packets of these connections, as a NAT that has forgotten them. New connections work."""
        self._drop(CLIENTS, f"tcp dport {{ {', '.join(ports)} }}")
        self._drop(FIRST, f"tcp sport {{ {', '.join(ports)} }}")

    def stop_dropping(self):
        """Undo ``isolate``, ``lose_answers`` and ``forget``."""
        self.network.mend()
        for host in (FIRST, CLIENTS):
            self._run(host, "nft", "flush chain ip site input")

    def limit_tcp_windows(self, size):
        """Allow each new connection to the first host at most ``size`` bytes in flight in each direction."""
        for host in (FIRST, CLIENTS):
            self._run(host, "sh", "-c", f"echo 4096 {size} {size} > /proc/sys/net/ipv4/tcp_rmem")

    @contextmanager
    def slow_link(self, rate):
        """Limit the first host to this rate in each direction. The queue is long, so that no packet is lost.

        TCP's acknowledgements skip the queue, so that both directions deliver the full rate. If an upload's
        acknowledgements waited behind a download, congestion control (BBR) would sometimes halve the upload's rate.
        """
        shaper = f"tbf rate {rate} burst 16kb limit 1mb"
        ends = {FIRST: "eth0", CLIENTS: f"host{FIRST}"}
        for host, device in ends.items():
            self._run(host, "tc", *f"qdisc add dev {device} root handle 1: {shaper}".split())
            self._run(host, "tc", *f"qdisc add dev {device} parent 1:1 pfifo_fast".split())
            self._run(host, "nft", _ACKS_FIRST)
        yield
        for host, device in ends.items():
            self._run(host, "tc", "qdisc", "del", "dev", device, "root")

    def cut_off_far_clients(self):
        for host in (FIRST, SECOND):
            address = socket.gethostbyname(far_name_of(host))
            self._drop(CLIENTS, f"ip saddr {address}")
            self._drop(host, f"ip daddr {address}")

    def _drop(self, host, packets):
        self._run(host, "nft", f"add rule ip site input {packets} drop")

    def observe(self, host):
        """Connect a new observer, as soon as this host serves."""

        def connects():
            try:
                self.observer = connect(name_of(host), ADMIN)
                self.observer.execute("CREATE NAMESPACE IF NOT EXISTS main")
            except kvql.OperationalError:
                return False
            return True

        wait_until(connects)

    def ask(self, statement, *parameters, namespace="main"):
        """Run a statement as the observer, from any thread. Return its rows as dictionaries."""
        with self._asking:
            self.observer.execute(f"USE {namespace}")
            cursor = self.observer.execute(statement, parameters)
            names = [column[0] for column in cursor.description or ()]
            return [dict(zip(names, row, strict=True)) for row in cursor] if names else []

    def sessions(self, user):
        return [session for session in self.ask("SHOW SESSIONS") if session["user"] == user]


def connect(places, user, namespace="main"):
    return kvql.connect(f"kvql://{user}@{places}/{namespace}", password=PASSWORD, ca=CA, autocommit=True)
