"""Run a real redis-server with TLS, and the same user as a KVQL server, to compare both."""

from __future__ import annotations

import contextlib
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path

from tests.servers import ADMIN, PASSWORD, wait_until
from tools.processes import free_ports


@contextlib.contextmanager
def redis_server(certs: Path) -> Iterator[int]:
    """Run redis-server with the certificates in a folder, and return its port."""
    [port] = free_ports(1)
    settings = f"""
port 0
tls-port {port}
tls-cert-file {certs}/server.pem
tls-key-file {certs}/server.key
tls-ca-cert-file {certs}/ca.pem
tls-auth-clients no
bind 127.0.0.1 -::1
save ""
user default off
user {ADMIN} on >{PASSWORD} ~* &* +@all
"""
    process = subprocess.Popen(
        ["redis-server", "-"], stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.STDOUT
    )
    assert process.stdin is not None
    process.stdin.write(settings.encode())
    process.stdin.close()
    try:
        wait_until(lambda: _answers(port))
        yield port
    finally:
        process.terminate()
        process.wait()


def _answers(port: int) -> bool:
    with contextlib.suppress(OSError), socket.create_connection(("localhost", port)):
        return True
    return False
