"""Run a redis-server, and check every command that KVQL has sent to it.

The command MONITOR shows them. KVQL may write only to the databases in ``WRITABLE``, which tests open for writing, and
no command may keep Redis busy for long.
"""

from __future__ import annotations

import re
import socket
import subprocess
import threading
from collections import Counter
from contextlib import suppress
from tempfile import mkdtemp
from typing import Any

import redis

import kvql
from tests import needs
from tests.servers import wait_until
from tools.processes import free_ports

WRITABLE = range(8, 16)
READS = {
    "HELLO", "AUTH", "SELECT", "CLIENT", "INFO", "DBSIZE", "SCAN", "MGET", "TYPE", "PTTL", "MEMORY", "EXISTS",
    "GET", "HGETALL", "LRANGE", "SMEMBERS", "ZRANGE", "XRANGE", "HLEN", "LLEN", "SCARD", "ZCARD", "XLEN",
    "STRLEN", "GETRANGE", "HKEYS", "HSTRLEN", "HMGET", "HSCAN", "SSCAN", "HPTTL", "WATCH", "MULTI", "EXEC", "XINFO",
}  # fmt: skip
WRITES = {"EVAL", "SET", "HSET", "HDEL", "UNLINK", "PERSIST", "PEXPIRE"}
WHOLE = {"HGETALL", "LRANGE", "SMEMBERS", "ZRANGE", "XRANGE"}
_LINE = re.compile(r'[\d.]+ \[(\d+) (\S+)\] "(\w+)"(?: "((?:[^"\\]|\\.)*)")?')


class Redis:
    """A redis-server with 16 databases."""

    def __init__(self, *options: str, program: str = "redis-server", monitor: bool = True) -> None:
        """Start the server. The replies to MONITOR take memory in it, so tests of its memory go without."""
        path = needs.program(program, "install it from your system's packages or from conda-forge")
        [self.port] = free_ports(1)
        arguments = ["--port", str(self.port), "--bind", "127.0.0.1", "--save", "", "--dir", mkdtemp(), *options]
        self._process = subprocess.Popen([path, *arguments], stdout=subprocess.DEVNULL, stderr=subprocess.STDOUT)
        wait_until(self._answers)
        self._own: set[str] = set()
        """The addresses of clients that are not KVQL."""
        self.large: set[str] = set()
        """Keys with so many items that KVQL must not read them."""
        self._commands = Counter[tuple[int, str, str, str]]()
        self._monitor = socket.create_connection(("127.0.0.1", self.port))
        if monitor:
            self._monitor.sendall(b"MONITOR\r\n")
        self._thread = threading.Thread(target=self._listen, daemon=True)
        self._thread.start()

    def _answers(self) -> bool:
        try:
            socket.create_connection(("127.0.0.1", self.port)).close()
        except OSError:
            return False
        return True

    def _listen(self) -> None:
        with suppress(ConnectionResetError), self._monitor.makefile(encoding="utf-8", errors="replace") as lines:
            for line in lines:
                if found := _LINE.search(line):
                    self._commands[int(found[1]), found[2], found[3].upper(), found[4] or ""] += 1

    def client(self, database: int = 0) -> Any:
        """Return a client that does not belong to KVQL."""
        made = redis.Redis(port=self.port, db=database, single_connection_client=True)
        self._own.add("{}:{}".format(*made.connection._sock.getsockname()))
        return made

    def url(self, database: int = 0, options: str = "") -> str:
        return f"redis://127.0.0.1:{self.port}/{database}{options}"

    def connect(self, database: int = 0, options: str = "") -> Any:
        """Connect KVQL to a database."""
        return kvql.connect(self.url(database, options))

    def check(self) -> None:
        """Check all commands that KVQL has sent until now."""
        ping = self.client()
        ping.execute_command("ECHO", "the end")
        wait_until(lambda: any(command[2] == "ECHO" for command in list(self._commands)))
        sent = [command for command in list(self._commands) if command[1] not in self._own]
        assert {name for _, _, name, _ in sent} <= READS | WRITES
        assert {database for database, _, name, _ in sent if name in WRITES} <= set(WRITABLE)
        assert not {key for _, _, name, key in sent if name in WHOLE} & self.large

    def stop(self) -> None:
        self._process.kill()
        self._process.wait()
        self._thread.join()
        self._monitor.close()
