"""Start real servers for tests: ``kvql-server`` processes with TLS on a free port."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import subprocess
import sys
import time
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from typing import Any

from kvql_server.catalog.passwords import hash_password
from kvql_server.system import certs

import kvql
from kvql.language.names import quoted
from tests import preloaded

BIN = Path(sys.executable).parent
WAIT_S = 120.0
"""How many seconds a test waits for something that must happen. It is long, because the machine may be busy."""
ADMIN, PASSWORD = "admin", "correct-horse-1"
USERS = [
    {"username": ADMIN, "password": PASSWORD, "perms": ["ADMIN"]},
    {"username": "user", "password": "battery-staple-2", "perms": []},
    {"username": "other", "password": "battery-staple-3", "perms": []},
]
PASSWORDS = {str(u["username"]): str(u["password"]) for u in USERS}
hashed = cache(hash_password)
"""Argon2id is slow on purpose, so tests hash each password only once."""


@dataclass
class Server:
    """A running server, with the address and credentials to connect to it."""

    folder: Path
    engine: str = "hashtable"
    arguments: tuple[str, ...] = ()
    prefix: tuple[str, ...] = ()
    """A command that runs the server in the same process, such as ``strace -D``."""
    keeps_port: bool = False
    """Whether a restart uses the same port, so that clients can reconnect."""
    process: subprocess.Popen[bytes] | None = None
    port: int = 0
    redis_port: int = 0
    """The port for Redis clients, if ``arguments`` contains ``--redis``."""
    http_port: int = 0
    """The port for HTTP, if ``arguments`` contains ``--http``."""
    postgres_port: int = 0
    """The port for PostgreSQL's clients, if ``arguments`` contains ``--postgres``."""
    logs: list[Path] = field(default_factory=list)
    programs: Path = BIN
    """The folder that contains ``kvql-server``."""

    @property
    def data(self) -> Path:
        return self.folder / "data"

    @property
    def ca(self) -> Path:
        return self.folder / "certs" / "ca.pem"

    @property
    def url(self) -> str:
        return f"kvql://{ADMIN}@localhost:{self.port}"

    @property
    def options(self) -> tuple[str, ...]:
        return ("--ca", str(self.ca))

    @property
    def environment(self) -> dict[str, str]:
        return {**os.environ, "KVQL_PASSWORD": PASSWORD, "HOME": str(self.folder)}

    def prepare(self) -> None:
        """Create certificates and users, once for each folder."""
        certs.make(self.ca.parent, ["localhost"])
        self.data.mkdir(exist_ok=True)
        users = [user | {"password": hashed(user["password"])} for user in USERS]
        (self.data / "users.json").write_text(json.dumps(users))

    def start(self) -> Server:
        if not self.ca.exists():
            self.prepare()
        log = self.folder / f"server-{len(self.logs)}.log"
        self.logs.append(log)
        # hash tables are the default engine
        engine = () if self.engine == "hashtable" else ("--engine", f"{self.engine}:")
        # some tests delete the store between two starts
        is_restart = len(self.logs) > 1 and self.programs == BIN
        create = ("--create",) if is_restart and not (self.data / "MANIFEST").exists() else ()
        address = f"localhost:{self.port if self.keeps_port else 0}"
        popen = subprocess.Popen if self.prefix else preloaded.popen
        with log.open("wb") as err:
            self.process = popen(
                [
                    *self.prefix,
                    str(self.programs / "kvql-server"),
                    "start",
                    "--data",
                    str(self.data),
                    "--listen",
                    address,
                    "--print-port",
                    *engine,
                    *create,
                    *self.arguments,
                ],
                cwd=self.folder,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=err,
            )
        assert self.process.stdout is not None
        line = self.process.stdout.readline().decode().strip()
        if not line:
            raise AssertionError(f"the server did not start: {log.read_text()}")
        self.port = int(line.rsplit(":", 1)[-1].split()[-1])
        if "--redis" in self.arguments:
            self.redis_port = int(self.process.stdout.readline())
        if "--http" in self.arguments:
            self.http_port = int(self.process.stdout.readline())
        if "--postgres" in self.arguments:
            self.postgres_port = int(self.process.stdout.readline())
        return self

    def connect(self, namespace: str = "", user: str = ADMIN, **options: Any) -> Any:
        """An autocommit connection over TLS."""
        url = f"kvql://{user}@localhost:{self.port}" + (f"/{namespace}" if namespace else "")
        options.setdefault("password", PASSWORDS.get(user))
        return kvql.connect(url, ca=str(self.ca), autocommit=True, **options)

    def drop_namespaces(self) -> None:
        """Drop all namespaces, roles and further users, so that a script starts with an empty store."""
        with self.connect() as connection:
            for (name,) in connection.execute("SELECT nspname FROM pg_namespace WHERE oid >= 16384").fetchall():
                connection.execute(f"DROP SCHEMA {quoted(name)} CASCADE")
            for name, kind, _ in connection.execute("SHOW TABLES").fetchall():
                if kind != "namespace":
                    connection.execute(f"DROP {kind} IF EXISTS {quoted(name)} CASCADE")
            for (name,) in connection.execute("SELECT sequence_name FROM information_schema.sequences").fetchall():
                connection.execute(f"DROP SEQUENCE {quoted(name)}")
            for (name,) in connection.execute("SELECT typname FROM pg_type WHERE typtype = 'e'").fetchall():
                connection.execute(f'DROP TYPE "{name}"')
            while True:
                cursor = connection.execute("SHOW NAMESPACES")
                names = [name for name, *_ in cursor]
                for notice in cursor.notices:  # includes namespaces dropped earlier that could be restored
                    names += notice.message.partition(": ")[2].removesuffix(", …").split(", ")
                if not names:
                    break
                for name in names:
                    connection.execute(f"DROP NAMESPACE IF EXISTS {quoted(name)} PURGE")
            for name, *_ in connection.execute("SHOW ROLES").fetchall():
                connection.execute(f"DROP ROLE {quoted(name)}")
            for name, *_ in connection.execute("SHOW USERS").fetchall():
                if name not in PASSWORDS:
                    connection.execute(f"DROP USER {quoted(name)}")

    def kill(self) -> None:
        """Kill the server with SIGKILL."""
        assert self.process is not None
        self.process.kill()
        self.process.wait()

    def stop(self) -> int:
        """Stop the server with SIGTERM, and return its exit code."""
        assert self.process is not None
        if self.process.poll() is None:
            self.process.send_signal(signal.SIGTERM)
        try:
            return self.process.wait(WAIT_S)
        finally:
            if self.process.poll() is None:
                self.process.kill()
            assert self.process.stdout is not None
            self.process.stdout.close()


@dataclass
class TwoServers(Server):
    """Two servers with one store in MongoDB. Each use of ``port`` or ``connect`` takes the other one."""

    servers: list[Server] = field(default_factory=list)

    def start(self) -> Server:
        self.prepare()
        for number in range(2):  # they share the folder, but not their logs
            self.servers.append(
                Server(self.folder, arguments=self.arguments, logs=[self.folder] * 100 * number).start()
            )
        return self

    def __getattribute__(self, name: str) -> Any:
        if name not in ("port", "redis_port", "postgres_port"):
            return super().__getattribute__(name)
        self.servers.reverse()
        return getattr(self.servers[0], name)

    def stop(self) -> int:
        return max(server.stop() for server in self.servers)


def wait_until(condition: Any, timeout_s: float = WAIT_S) -> None:
    """Poll ``condition`` until it holds."""
    end = time.monotonic() + timeout_s
    while not condition():
        if time.monotonic() > end:
            raise AssertionError("it did not come true in time")
        time.sleep(0.02)


async def until(condition: Any) -> None:
    """Wait until the condition holds."""
    async with asyncio.timeout(WAIT_S):
        while not condition():
            await asyncio.sleep(0.001)


async def until_steady(progress: Any) -> None:
    """Wait until the result of ``progress`` has not changed for a hundred rounds of the event loop."""
    last, rounds = progress(), 0
    async with asyncio.timeout(WAIT_S):
        while rounds < 100:
            await asyncio.sleep(0.001)
            rounds = rounds + 1 if progress() == last else 0
            last = progress()
