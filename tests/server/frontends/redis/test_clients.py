"""Programs that use Redis print the same with KVQL as with redis-server. Their client libraries are unchanged.

Each program connects to ``REDIS_URL`` over TLS, through a proxy, and prints lines such as ``NAME: ANSWER``. When it
prints ``CUT THE CONNECTIONS``, the proxy breaks them all.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

from tests.kvql.client.proxy import Proxy
from tests.server.frontends.redis.redis_server import redis_server
from tests.servers import ADMIN, PASSWORD, WAIT_S, Server

FOLDER: Final = Path(__file__).parent / "clients"
COMMANDS: Final = {".sh": "bash", ".py": sys.executable, ".mjs": "node"}
PROGRAMS: Final = [path.name for path in sorted(FOLDER.iterdir()) if path.suffix in COMMANDS]
CUT: Final = "CUT THE CONNECTIONS"

DIFFERENCES: Final[dict[str, dict[str, str]]] = {
    "redis_py.py": {
        # a hash is a JSON object, which GET returns as text
        "get of a hash": """'{"fig": 9}'""",
        # if a command fails in a transaction, KVQL keeps nothing
        "failed transaction": "'ExecAbortError Transaction discarded because command 2 has failed: ERR value is not an"
        " integer or out of range'",
        "after a failed transaction": "None None",
        "unknown command": "\"ResponseError unknown command 'FROBNICATE'\"",
    },
    "redis_cli.sh": {"FROBNICATE the data": "ERR unknown command 'FROBNICATE'|"},
    "ioredis.mjs": {"unknown command": "\"ReplyError ERR unknown command 'FROBNICATE'\""},
}
"""The answers of KVQL that differ on purpose from those of redis-server, by program and name."""


def missing(program: str) -> str:
    """Return what to do before a program can run on this machine, or an empty text."""
    needed = ["redis-server", "redis-cli", *(["node"] if program.endswith(".mjs") else [])]
    absent = [command for command in needed if shutil.which(command) is None]
    if absent:
        return f"install {', '.join(absent)}"
    if program.endswith(".mjs") and not (FOLDER / "node_modules").exists():
        return "run: npm ci --prefix tests/server/frontends/redis/clients"
    return ""


def answers(program: str, port: int, ca: Path) -> dict[str, str]:
    """Run a program with the server on a port, and return its answers by name."""
    proxy = Proxy(port)
    url = f"rediss://{ADMIN}:{PASSWORD}@localhost:{proxy.port}/0"
    process = subprocess.Popen(
        [COMMANDS[Path(program).suffix], FOLDER / program],
        env={
            **os.environ,
            "REDIS_URL": url,
            "SSL_CERT_FILE": str(ca),
            "NODE_EXTRA_CA_CERTS": str(ca),
            "PYTHONWARNINGS": "ignore",
        },
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )
    assert process.stdin is not None and process.stdout is not None
    watchdog = threading.Timer(WAIT_S, process.kill)
    watchdog.start()
    found = dict[str, str]()
    try:
        for line in process.stdout:
            if line.strip() == CUT:
                proxy.cut()
                process.stdin.write("\n")
                process.stdin.flush()
            else:
                name, _, answer = line.rstrip("\n").partition(": ")
                assert name not in found, f"two answers have the name {name}"
                found[name] = answer
        assert process.wait() == 0, "\n".join(map(": ".join, found.items()))
    finally:
        watchdog.cancel()
        process.kill()
        proxy.close()
    return found


@pytest.fixture(scope="module")
def kvql_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    server = Server(tmp_path_factory.mktemp("server"), arguments=("--redis", "localhost:0")).start()
    yield server
    server.stop()


@pytest.mark.long
@pytest.mark.parametrize("program", PROGRAMS)
def test_same_answers_as_from_redis_server(program: str, kvql_server: Server) -> None:
    if todo := missing(program):
        assert not os.environ.get("CI"), todo
        pytest.skip(todo)
    with redis_server(kvql_server.ca.parent) as port:
        expected = answers(program, port, kvql_server.ca)
    differences = DIFFERENCES.get(program, {})
    assert not differences.keys() - expected.keys()
    assert all(differences[name] != expected[name] for name in differences), "this is no difference"
    assert answers(program, kvql_server.redis_port, kvql_server.ca) == expected | differences
