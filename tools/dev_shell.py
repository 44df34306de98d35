"""``make shell``: start a server on ./data, run a shell that is logged in, and stop the server afterwards.

The server creates everything for its first start (``kvql_server.catalog.first_start``), and prints the command that
connects. Input can be piped. The server writes its log to ``data/server.log``.
"""

from __future__ import annotations

import contextlib
import shlex
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final
from urllib.parse import quote, urlsplit

from kvql_server.catalog import first_start, users
from kvql_server.engines.disk.os_files import lock_holder
from kvql_server.system import exits

PORT: Final = 7443
STOP_TIMEOUT_S: Final = 20.0
_BIN: Final = Path(sys.executable).parent


def main(arguments: Sequence[str]) -> int:
    """Start the server, run the shell with ``arguments``, stop the server; return the shell's exit code."""
    data, certs = Path("data").resolve(), Path("certs").resolve()
    data.mkdir(mode=0o700, exist_ok=True)
    holder = lock_holder(str(data))
    if holder.held and holder.url is not None:
        # a server already uses this folder: connect to it instead of starting a second one
        password = data / first_start.PASSWORD
        line = first_start.shell_command(
            holder.url, users.ADMINISTRATOR, certs, password if password.exists() else None
        )
        print(
            f"another server (process {holder.process}) is using the folder {data}. To open a second shell on it:\n"
            f"  {line}",
            file=sys.stderr,
        )
        return 2
    try:
        with server(data, certs, postgres := _free_port()) as command:
            print(f"the server runs until this shell ends; to open a second one:\n  {command}", file=sys.stderr)
            print(f"or with PostgreSQL's client:\n  {_psql(command, certs, postgres)}", file=sys.stderr)
            return _run_shell([*shlex.split(command), *arguments])
    except ServerFailed as e:
        print(e, file=sys.stderr)
        return 2


def _free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return int(probe.getsockname()[1])


def _psql(command: str, certs: Path, port: int) -> str:
    """Return the command that logs in to the PostgreSQL port as the shell's ``command`` does to the other."""
    words = shlex.split(command)
    place = urlsplit(words[1])._replace(scheme="postgresql", path="/kvql")
    query = f"sslmode=verify-full&sslrootcert={quote(str(certs / 'ca.pem'))}"
    url = place._replace(netloc=f"{place.username}@{place.hostname}:{port}", query=query).geturl()
    password = f'PGPASSWORD="$(cat {shlex.quote(words[-1])})" ' if "--password-file" in words else ""
    return f"{password}psql {shlex.quote(url)}"


class ServerFailed(Exception):
    """The server did not start. The text is its output."""


@contextlib.contextmanager
def server(data: Path, certs: Path, postgres: int) -> Iterator[str]:
    """Run a server on the default port, or on a free one. Yield the command that connects to it."""
    for wanted in (PORT, 0):
        with _attempt(data, certs, wanted, postgres) as command:
            if command:
                yield command
                return
        print(f"port {PORT} is in use, taking a free one", file=sys.stderr)


@contextlib.contextmanager
def _attempt(data: Path, certs: Path, wanted: int, postgres: int) -> Iterator[str | None]:
    """Run a server on the address ``wanted``. Yield the command that connects, or None if the port is in use."""
    log_path = data / "server.log"
    command = [
        str(_BIN / "kvql-server"),
        "start",
        "--create",
        "--data",
        str(data),
        "--certs",
        str(certs),
        "--listen",
        f"127.0.0.1:{wanted}",
        "--postgres",
        f"127.0.0.1:{postgres}",
    ]
    with log_path.open("w", encoding="utf-8") as log:
        # a new process session keeps Ctrl-C in the shell from stopping the server
        process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, start_new_session=True, text=True)
        try:
            yield _connect_command(process, log_path, wanted)
        finally:
            if process.poll() is None:
                process.send_signal(signal.SIGTERM)
            try:
                process.wait(STOP_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()


def _connect_command(process: subprocess.Popen[str], log_path: Path, wanted: int) -> str | None:
    assert process.stdout is not None
    for line in process.stdout:
        if line.startswith("  "):
            return line.strip()
    if process.wait(STOP_TIMEOUT_S) == exits.PORT_IN_USE and wanted:
        return None
    said = log_path.read_text(encoding="utf-8").strip().splitlines()[-5:]
    raise ServerFailed("the server did not start:\n" + "\n".join(said))


def _run_shell(command: list[str]) -> int:
    """Run the shell, and return its exit code. Ignore Ctrl-C here, so that the server is stopped in any case."""
    previous = signal.signal(signal.SIGINT, lambda *_: None)
    try:
        return subprocess.call(command)
    finally:
        signal.signal(signal.SIGINT, previous)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
