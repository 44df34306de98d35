"""``make shards`` and ``make shards-down``: MongoDB with two shards and a router, and two servers, for trying out.

Everything is in the folder ``data/shards``: the data of MongoDB, logs, certificates, process ids, the scripts
``shell``, ``shell-1`` and ``shell-2`` that connect, ``status``, and the file ``env`` with the addresses and the login
for other clients. All ports are free ones on loopback.

``make shards-edge`` adds the gateways, memcached and nginx of ``tools.edge``, on the same ports as there.
"""

from __future__ import annotations

import shlex
import shutil
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import pymongo
from kvql_server.catalog import first_start, users
from kvql_server.system import certs
from pymongo import errors

import kvql
from tools import edge, processes

MISSING: Final = (
    "mongod and mongos are missing; install MongoDB 8.0 from mongodb.com, or run:\n"
    "  micromamba create --yes --prefix ~/mongodb --channel conda-forge mongodb=8.0; PATH=$PATH:~/mongodb/bin"
)
SHARDS: Final = ("config", "second")
"""The first shard also keeps the configuration of the cluster."""
_MOVE_S: Final = 600
_BIN: Final = Path(sys.executable).parent
_FOLDER: Final = Path("data/shards")


def is_installed() -> bool:
    return all(map(shutil.which, ("mongod", "mongos")))


class MongoDB:
    """A MongoDB on loopback. Without ``routers`` it is one replica set. ``processes.stop(folder)`` ends it."""

    def __init__(self, folder: Path, *, members: int = 1, routers: int = 1, second_members: int | None = None) -> None:
        """Start it without data. Raises TimeoutError if it does not answer.

        Each replica set has so many ``members``, unless ``second_members`` gives another number for the second shard.
        """
        self.folder = folder = folder.absolute()
        shutil.rmtree(folder / "mongodb", ignore_errors=True)
        names = SHARDS if routers else ("single",)
        sizes = dict.fromkeys(names, members)
        if second_members is not None:
            sizes["second"] = second_members
        free = iter(processes.free_ports(sum(sizes.values()) + routers))
        self.sets = {name: {f"mongod-{name}-{n}": next(free) for n in range(1, sizes[name] + 1)} for name in names}
        self.routers = {f"mongos-{n}": next(free) for n in range(1, routers + 1)}
        for name, ports in self.sets.items():
            role = {"config": ["--configsvr"], "second": ["--shardsvr"]}.get(name, [])
            for member, port in ports.items():
                (data := folder / "mongodb" / member).mkdir(parents=True)
                # a range cannot move back before its old copy is deleted, by default after 15 minutes
                small = ["--setParameter", "orphanCleanupDelaySecs=0"]
                small += ["--wiredTigerCacheSizeGB", "0.25", "--oplogSize", "1024"]
                self._run(member, port, "mongod", *role, "--replSet", name, "--dbpath", str(data), *small)
        for name, ports in self.sets.items():
            for port in ports.values():
                command(port, "ping")
            listed = [{"_id": at, "host": _hosts([port])} for at, port in enumerate(ports.values())]
            settings = {"_id": name, "members": listed, "configsvr": name == "config"}
            command(min(ports.values()), "replSetInitiate", settings | {"settings": {"electionTimeoutMillis": 5000}})
        for router, port in self.routers.items():
            self._run(router, port, "mongos", "--configdb", f"config/{_hosts([*self.sets['config'].values()])}")
        for name in names:
            processes.wait(lambda name=name: self.primary(name) is not None, f"{name} elects no primary")  # type: ignore[misc]  # mypy cannot infer lambdas with defaults
        if routers:
            command(self.port, "transitionFromDedicatedConfigServer")
            command(self.port, "addShard", f"second/{_hosts([*self.sets['second'].values()])}", name="second")

    def _run(self, name: str, port: int, program: str, *options: str) -> None:
        quiet = ["--quiet", "--nounixsocket", "--setParameter", "diagnosticDataCollectionEnabled=false"]
        path = shutil.which(program) or program
        processes.run(self.folder, name, [path, "--bind_ip", "127.0.0.1", "--port", str(port), *quiet, *options])

    @property
    def port(self) -> int:
        """The port of the first router, or of the first member."""
        return next(iter((self.routers or self.sets["single"]).values()))

    def url(self, database: str) -> str:
        return f"mongodb://{_hosts([*(self.routers or self.sets['single']).values()])}/{database}"

    def primary(self, shard: str) -> str | None:
        for member, port in self.sets[shard].items():
            with suppress(errors.PyMongoError), _client(port, 1) as client:
                if client.admin.command("hello")["isWritablePrimary"]:
                    return member
        return None

    def move(self, database: str, place: str, shard: str) -> None:
        """Split the collections at a place, and move the range that begins there to a shard."""
        for name in (f"{database}.pairs", f"{database}.history"):
            ends_s = time.monotonic() + _MOVE_S
            while True:
                try:
                    command(self.port, "moveRange", name, min={"_id": place}, toShard=shard)
                    break
                except TimeoutError:  # MongoDB gives up if it is busy, or if the collection gets another validator
                    if time.monotonic() > ends_s:
                        raise
                    time.sleep(1)

    def shard_of(self, database: str) -> str:
        """Return the shard that has the log, and at first all pairs."""
        with _client(self.port, 60) as client:
            return str(client.config.databases.find_one({"_id": database})["primary"])  # type: ignore[index]  # it exists


def _hosts(ports: Sequence[int]) -> str:
    return ",".join(f"127.0.0.1:{port}" for port in ports)


def _client(port: int, timeout_s: float) -> pymongo.MongoClient[Any]:
    return pymongo.MongoClient("127.0.0.1", port, directConnection=True, timeoutMS=int(timeout_s * 1000))


def command(port: int, *arguments: Any, **named: Any) -> None:
    """Send an administrative command to the process on this port."""
    try:
        with _client(port, 120) as client:
            client.admin.command(*arguments, **named)
    except errors.PyMongoError as e:
        raise TimeoutError(f"MongoDB has not carried out {arguments[0]}: {e}") from None


def main(arguments: Sequence[str]) -> int:
    if arguments == ["down"]:
        processes.stop(_FOLDER, kills=("mongo",))
        return 0
    if arguments == ["edge"]:
        return _add_edge(_FOLDER)
    if not is_installed():
        print(MISSING, file=sys.stderr)
        return 2
    if list(_FOLDER.glob("*.pid")):
        if revived := processes.revive(_FOLDER):
            print(f"started again: {', '.join(revived)}")
            return 0
        print("the cluster is running already; stop it with: make shards-down", file=sys.stderr)
        return 2
    try:
        start(_FOLDER)
    except TimeoutError as e:
        processes.stop(_FOLDER, kills=("mongo",))
        print(f"{e}; the logs are in {_FOLDER}", file=sys.stderr)
        return 1
    print(f"two shards and two servers run until you say: make shards-down\nto connect:\n  {_FOLDER / 'shell'}")
    return 0


def start(folder: Path) -> None:
    """Start MongoDB, and then the servers. Raises TimeoutError if one does not answer."""
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    mongodb = MongoDB(folder)
    certs.make(folder / "certs", ["localhost"])
    (folder / first_start.PASSWORD).unlink(missing_ok=True)
    store, ports = mongodb.url("shop"), processes.free_ports(4)
    places = [f"localhost:{port}" for port in ports[:2]]
    redis_ports = ports[2:]
    for number, place in enumerate(places, 1):
        options = ["--data", str(folder), "--certs", str(folder / "certs"), "--listen", place, "--engine", store]
        options += ["--create", "--redis", f"localhost:{redis_ports[number - 1]}"]
        log = processes.run(folder, f"server-{number}", [str(_BIN / "kvql-server"), "start", *options])
        processes.wait(lambda log=log: "to connect" in log.read_text(), f"server {number} does not answer")  # type: ignore[misc]  # mypy cannot infer lambdas with defaults
    # MongoDB splits a collection only when it has hundreds of megabytes
    first = mongodb.shard_of("shop")
    mongodb.move("shop", "main\0m", next(name for name in SHARDS if name != first))
    mongodb.move("shop", "pages\0m", first)
    _write_environment(folder, places, redis_ports)
    for name, some in {"shell": places, "shell-1": places[:1], "shell-2": places[1:]}.items():
        url, password = f"kvql://{','.join(some)}", folder / first_start.PASSWORD
        connect = first_start.shell_command(url, users.ADMINISTRATOR, folder / "certs", password)
        processes.script(folder / name, f'{connect} "$@"')
    processes.script(folder / "status", shlex.join([str((_BIN / "kvql-server").absolute()), "status", store]))


def _write_environment(folder: Path, places: Sequence[str], redis_ports: Sequence[int]) -> None:
    (folder / "addresses").write_text(",".join(places))
    password = f"$(cat {shlex.quote(str((folder / first_start.PASSWORD).absolute()))})"
    variables = {
        "SERVERS": f"kvql://{users.ADMINISTRATOR}@{','.join(places)}",
        "KVQL_CA": shlex.quote(str((folder / "certs" / certs.CA).absolute())),
        "KVQL_PASSWORD": f'"{password}"',
        "REDISCLI_AUTH": '"$KVQL_PASSWORD"',
        **{f"REDIS_PORT_{number}": str(port) for number, port in enumerate(redis_ports, 1)},
    }
    (folder / "env").write_text("".join(f"export {name}={value}\n" for name, value in variables.items()))


def _add_edge(folder: Path) -> int:
    """Start the gateways in front of the running servers, and return the exit code."""
    if not edge.has_programs():
        return 2
    if not list(folder.glob("server-*.pid")):
        print("the cluster is not running; start it with: make shards", file=sys.stderr)
        return 2
    if list(folder.glob("gateway-*.pid")):
        print("the gateways are running already; stop everything with: make shards-down", file=sys.stderr)
        return 2
    servers = (folder / "addresses").read_text()
    password = (folder / first_start.PASSWORD).read_text().strip()
    url = f"kvql://{users.ADMINISTRATOR}@{servers}/edge"
    with kvql.connect(url, password=password, ca=str(folder / "certs" / certs.CA), autocommit=True) as connection:
        connection.execute("CREATE NAMESPACE IF NOT EXISTS edge WITH (public = TRUE)")
        connection.execute("UPSERT ready TRUE")  # shows when the gateways have loaded the public namespaces
        edge.create_user(folder, connection)
    first = edge.first_port()
    try:
        edge.start_gateways(folder, first, servers, "/edge/ready")
    except TimeoutError as e:
        print(f"{e}; the logs are in {folder}", file=sys.stderr)
        return 1
    print(f"public namespaces are at http://localhost:{first + 1}/, through nginx and memcached")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
