"""Helpers for the tests of replicas."""

from __future__ import annotations

import shutil
import signal
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import kvql
from tests.servers import ADMIN, BIN, PASSWORDS, Server, wait_until


def opened(
    server: Server, namespace: str, user: str = ADMIN, *, host: str = "localhost", port: int = 0, **options: Any
) -> kvql.Store:
    options = {"replica": True, "password": PASSWORDS.get(user), **options}
    return kvql.open(f"kvql://{user}@{host}:{port or server.port}/{namespace}", ca=server.ca, **options)


def create_shop(**target: Any) -> None:
    """Create the namespace ``shop``, because a replica doesn't."""
    with kvql.connect(**target, autocommit=True) as connection:
        connection.execute("CREATE NAMESPACE IF NOT EXISTS shop WITH (keys = 'text')")


def outcome(read: Callable[[], Any]) -> str:
    """Return the result with its types, or the kind of the error."""
    try:
        return repr(read())
    except kvql.Error as e:
        return f"{type(e).__name__} {e.sqlstate}"
    except (KeyError, TypeError) as e:
        return repr(e)


def wait_for_pairs(store: kvql.Store, pairs: dict[str, Any]) -> None:
    wait_until(lambda: outcome(lambda: dict(store.items())) == repr(dict(sorted(pairs.items()))))


def wait_for_error(store: kvql.Store, sqlstate: str) -> None:
    wait_until(lambda: outcome(lambda: store.get("a")).endswith(sqlstate))


@contextmanager
def frozen(server: Server) -> Iterator[None]:
    assert server.process is not None
    server.process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        server.process.send_signal(signal.SIGCONT)


def tool(*arguments: object) -> None:
    done = subprocess.run([BIN / "kvql-server", *map(str, arguments)], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


def restart_with(server: Server, folder: Path) -> None:
    """Kill the server, and start it on a copy of the folder."""
    server.kill()
    server.stop()
    shutil.rmtree(server.data)
    shutil.copytree(folder, server.data)
    server.start()
