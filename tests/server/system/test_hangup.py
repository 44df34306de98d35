"""SIGHUP reopens the log and reloads the certificate. It never ends the server."""

from __future__ import annotations

import signal
import ssl
from collections.abc import Iterator
from pathlib import Path

import pytest
from kvql_server.system import certs

from tests.servers import Server, wait_until


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Server]:
    made = Server(tmp_path, arguments=("--redis", "localhost:0")).start()
    yield made
    assert made.stop() == 0


def hang_up(server: Server, expected: str, log: Path | None = None) -> None:
    """Send SIGHUP, and wait until the log has one more line with this text."""
    path, process = log or server.logs[-1], server.process
    assert process is not None

    def count() -> int:
        return path.read_text().count(expected) if path.exists() else 0

    before = count()
    process.send_signal(signal.SIGHUP)
    wait_until(lambda: process.poll() is not None or count() > before)
    assert process.poll() is None


def served(server: Server) -> set[str]:
    """Return the certificates that new connections get, on both ports."""
    return {ssl.get_server_certificate(("localhost", port)) for port in (server.port, server.redis_port)}


@pytest.mark.long
def test_the_log_is_reopened(server: Server) -> None:
    log = server.logs[0]
    with server.connect() as connection:
        log.chmod(0o600)
        old = log.rename(log.with_name("old.log"))
        log.mkdir()
        hang_up(server, "cannot reopen the log", old)
        connection.execute("CREATE NAMESPACE first")
        log.rmdir()
        hang_up(server, "reopened the log")
        connection.execute("CREATE NAMESPACE second")
    assert 'what="first"' in old.read_text() and 'what="second"' not in old.read_text()
    assert 'what="second"' in log.read_text() and log.stat().st_mode & 0o777 == 0o600


def test_the_certificate_is_reloaded(server: Server) -> None:
    folder = server.ca.parent
    old = (folder / certs.CERTIFICATE).read_text()
    (folder / certs.KEY).chmod(0o644)
    certs.renew(folder)
    hang_up(server, "keeping the old one")
    assert served(server) == {old}
    (folder / certs.KEY).chmod(0o600)  # this does not make the file look new
    hang_up(server, "loaded the new certificate")
    assert served(server) == {(folder / certs.CERTIFICATE).read_text()} != {old}
