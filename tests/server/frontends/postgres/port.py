"""Start a server with a PostgreSQL port. ``python -m tests.server.frontends.postgres.port psql`` runs a command against
one."""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psycopg

from tests.servers import ADMIN, PASSWORDS, Server

POSTGRES = ("--postgres", "localhost:0")


def options(server: Server, user: str = ADMIN) -> dict[str, Any]:
    place = {"host": "localhost", "port": str(server.postgres_port), "dbname": "kvql", "user": user}
    return place | {"password": PASSWORDS[user], "sslmode": "verify-full", "sslrootcert": str(server.ca)}


def environment(given: dict[str, str]) -> dict[str, str]:
    """Return the variables with which a program connects by these ``options``."""
    own = {"PG" + name.replace("dbname", "database").upper(): value for name, value in given.items()}
    return {name: value for name, value in os.environ.items() if not name.startswith("PG")} | own


def connect(server: Server, user: str = ADMIN, /, **more: Any) -> Any:
    return psycopg.connect(**{"autocommit": True} | options(server, user) | more)


@contextlib.contextmanager
def started(*arguments: str) -> Iterator[Server]:
    """Run a server, and fail if it logs an internal error."""
    with tempfile.TemporaryDirectory() as folder:
        server = Server(Path(folder), arguments=(*POSTGRES, *arguments)).start()
        try:
            yield server
        finally:
            server.stop()
            log = server.logs[0].read_text()
            assert "Traceback" not in log, log[log.find("Traceback") :][:8_000].replace("\\n", "\n")


if __name__ == "__main__":
    with started() as running:
        sys.exit(subprocess.call(sys.argv[1:], env=environment(options(running))))
