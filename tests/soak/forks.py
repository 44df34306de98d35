"""Fork during transactions, watches and statements of other threads. Every child must be able to connect."""

from __future__ import annotations

import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from tests.servers import Server

FORKS: int = 200


def soak(seconds: float, seed: int) -> str:
    """``seed`` is not used. Runs differ in what the other threads do at the fork."""
    ends, rounds, line = time.monotonic() + seconds, 0, ""
    folder = Path(tempfile.mkdtemp(prefix="kvql-soak-"))
    server = Server(folder).start()
    environment = {k: v for k, v in server.environment.items() if k != "GRPC_ENABLE_FORK_SUPPORT"}
    program = [sys.executable, "-m", "tests.kvql.client.forking", server.url, str(server.ca), str(FORKS)]
    try:
        while not rounds or time.monotonic() < ends:
            rounds += 1
            server.drop_namespaces()
            line = subprocess.run(program, env=environment, stdout=subprocess.PIPE, text=True, check=True).stdout
    finally:
        server.stop()
    shutil.rmtree(folder)
    return f"{rounds} rounds, the last: {line.strip()}"
