"""Run the databases that KVQL is compared with: redis-server on a free port, and the command sqlite3."""

from __future__ import annotations

import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any


@dataclass
class Redis:
    """A running redis-server."""

    port: int
    folder: Path
    process: subprocess.Popen[bytes]
    ca: Path | None = None
    """The CA certificate, if the server uses TLS."""

    def address(self) -> dict[str, Any]:
        """Return the arguments that redis-py needs to connect."""
        if self.ca is None:
            return {"port": self.port}
        return {"host": "localhost", "port": self.port, "ssl": True, "ssl_ca_certs": str(self.ca)}

    def client(self, **options: Any) -> Any:
        import redis

        return redis.Redis(**self.address(), **options)

    def pipe(self, file: Path) -> None:
        """Load a file of commands into redis with ``redis-cli --pipe``."""
        with file.open("rb") as commands:
            subprocess.run(
                ["redis-cli", "-p", str(self.port), "--pipe"], stdin=commands, capture_output=True, check=True
            )

    def rss_bytes(self) -> int:
        return rss_bytes(self.process.pid)


def rss_bytes(pid: int) -> int:
    """Return the resident memory of a process."""
    for line in Path(f"/proc/{pid}/status").read_text().splitlines():
        if line.startswith("VmRSS:"):
            return int(line.split()[1]) * 1024
    raise ValueError(f"process {pid} has no VmRSS")


def have(*commands: str) -> list[str]:
    """Return which of these commands are not installed."""
    return [c for c in commands if shutil.which(c) is None]


@contextmanager
def redis(folder: Path | None = None, *options: str, certs: Path | None = None) -> Iterator[Redis]:
    """Run a redis-server with AOF everysec on a free port. Given a KVQL server's ``certs``, it only accepts TLS."""
    path = folder or Path(tempfile.mkdtemp(prefix="kvql-bench-redis-"))
    with socket.socket() as s:
        s.bind(("127.0.0.1", 0))
        port = s.getsockname()[1]
    arguments = options or ("--appendonly", "yes", "--appendfsync", "everysec", "--save", "")
    listener = ["--port", str(port)] if certs is None else _tls_listener(port, certs)
    process = subprocess.Popen(
        ["redis-server", *listener, "--bind", "127.0.0.1", "--dir", str(path), *arguments],
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )
    made = Redis(port, path, process, None if certs is None else certs / "ca.pem")
    try:
        wait_for(made)
        yield made
    finally:
        process.terminate()
        process.wait()
        if folder is None:
            shutil.rmtree(path, ignore_errors=True)


def _tls_listener(port: int, certs: Path) -> list[str]:
    return [
        *("--port", "0", "--tls-port", str(port), "--tls-auth-clients", "no"),
        *("--tls-cert-file", str(certs / "server.pem"), "--tls-key-file", str(certs / "server.key")),
    ]


def wait_for(server: Redis) -> None:
    """Wait until the server answers PING, which is after it has loaded its data."""
    import redis

    end = time.monotonic() + 60
    with server.client() as client:
        while True:
            try:
                client.ping()
                return
            except (redis.exceptions.ConnectionError, redis.exceptions.BusyLoadingError):
                if time.monotonic() > end:
                    raise
                time.sleep(0.002)


def resp(pairs: Iterator[tuple[str, str]]) -> Iterator[bytes]:
    """Return SET commands in redis's protocol, as its manual recommends for bulk loads."""
    for key, value in pairs:
        k, v = key.encode(), value.encode()
        yield b"*3\r\n$3\r\nSET\r\n$%d\r\n%b\r\n$%d\r\n%b\r\n" % (len(k), k, len(v), v)


def sqlite(database: Path, script: Path) -> None:
    """Run an SQL script on a database file with the command sqlite3."""
    with script.open("rb") as text:
        subprocess.run(["sqlite3", "-bail", str(database)], stdin=text, capture_output=True, check=True)
