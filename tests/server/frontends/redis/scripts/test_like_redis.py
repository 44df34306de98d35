"""Scripts get the same replies as from redis-server, byte for byte. ``scripts.txt`` has one script on each line."""

from __future__ import annotations

import socket
import ssl
from collections.abc import Iterator
from hashlib import sha1
from pathlib import Path
from typing import Any

import pytest

from tests import needs
from tests.server.frontends.redis.redis_server import redis_server
from tests.server.frontends.redis.wire import request
from tests.servers import ADMIN, PASSWORD, WAIT_S, Server

pytestmark = pytest.mark.long
SCRIPTS = Path(__file__).with_name("scripts.txt").read_text(encoding="utf-8").splitlines()
END = b"$7\r\nthe end\r\n"
SHA = sha1(b"return 1").hexdigest()
COMMANDS = (
    ("SCRIPT", "FLUSH"),
    ("EVALSHA", SHA, 0),
    ("EVAL", "return 1", -1),
    ("EVAL", "return 1", 2, "a"),
    ("EVAL", "return 1", "x"),
    ("SCRIPT", "LOAD", "return 1"),
    ("SCRIPT", "LOAD", "return ("),
    ("SCRIPT", "EXISTS", SHA.upper(), "x"),
    ("EVALSHA_RO", SHA.upper(), 0),
    ("SCRIPT", "KILL"),
    ("SCRIPT", "FLUSH", "NOW"),
    ("EVAL_RO", "return redis.call('set', 'a', 1)", 0),
    ("EVAL_RO", "return redis.call('publish', 'a', 1)", 0),
    ("EVAL", "#!lua flags=no-writes\nlocal n = 1\nredis.call('del', 'a')", 0),
    ("EVAL", "#!lua\nreturn 1", 0),
    ("EVAL", "#!lua flags=what\nreturn 1", 0),
    ("EVAL", "#!python\nreturn 1", 0),
    ("EVAL", "return #ARGV", 0, *range(20_000)),
    ("HMSET", "h", "a", 1, "b"),
    ("INCRBYFLOAT", "n", "inf"),
    ("HINCRBYFLOAT", "h", "f", "+inf"),
    ("EXPIRE", "n", 1, "LT", "GT"),
    ("SCAN", 2**64 - 1),
    ("READONLY",),
)


@pytest.fixture(scope="module")
def both(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[ssl.SSLSocket]]:
    needs.program("redis-server", "on Debian: apt-get install redis-server")
    server = Server(tmp_path_factory.mktemp("server"), arguments=("--redis", "localhost:0")).start()
    context = ssl.create_default_context(cafile=server.ca)
    try:
        with redis_server(server.ca.parent) as port:
            plain = [socket.create_connection(("localhost", one), WAIT_S) for one in (server.redis_port, port)]
            yield [context.wrap_socket(one, server_hostname="localhost") for one in plain]
    finally:
        server.stop()


def reply(connection: ssl.SSLSocket, *command: Any) -> bytes:
    connection.sendall(request(*command) + request("ECHO", "the end"))
    data = b""
    while not data.endswith(END):
        more = connection.recv(65_536)
        assert more, data
        data += more
    return data.removesuffix(END)


@pytest.mark.parametrize("version", [2, 3])
def test_the_same_replies(both: list[ssl.SSLSocket], version: int) -> None:
    different = []
    for one in both:
        reply(one, "HELLO", version, "AUTH", ADMIN, PASSWORD)
    for command in (*(("EVAL", script, 1, "k", b"\xff\0") for script in SCRIPTS), *COMMANDS):
        ours, theirs = [reply(one, "FLUSHDB") and reply(one, *command) for one in both]
        if ours != theirs:
            different.append(f"{command[:3]}\n  KVQL:  {ours!r}\n  Redis: {theirs!r}")
    assert not different, "\n".join(different)
