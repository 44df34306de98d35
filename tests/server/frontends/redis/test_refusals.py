"""A command that redis-server refuses changes nothing in KVQL either, and gets the same error."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import product
from typing import Any

import pytest

from tests import needs
from tests.server.frontends.redis.mixed import ask, connection_to
from tests.server.frontends.redis.redis_server import redis_server
from tests.servers import Server

pytestmark = pytest.mark.long
ON_A_HASH = """APPEND k x|SETRANGE k 0 x|SETRANGE k 0 |SETRANGE k 9999999 x|SETRANGE k -1 x|GETSET k x|GETDEL k|STRLEN k
SET k x GET|SET k x NX GET|SET k x XX GET KEEPTTL|GETRANGE k 0 -1|GETRANGE k -1 -5|SUBSTR k 0 1|GETEX k|GETEX k PERSIST
GETEX k EX 5000|GETEX k PXAT 1|GETEX k EX 0|GETEX k NOW|INCR k|DECR k|INCRBY k 1|DECRBY k 1|INCRBY k x|INCRBYFLOAT k 1
INCRBYFLOAT k x|MGET k k|SET k x|SET k x NX|SET k x XX|SET k x KEEPTTL|SETNX k x|SETEX k 5000 x|MSET k x|MSETNX k x"""
FLOATS = (
    " 11",
    "11 ",
    "1_0",
    "1\n",
    "\t1",
    "\u0661",
    "\uff11",
    "1e1_0",
    "",
    ".",
    "1e",
    "nan",
    "+.5",
    "5.",
    "1E2",
    "-0",
)
TIMES = (-9999999999999999, -(2**63), -(2**63) // 1000, -(2**63) // 1000 + 1, -1, 2**63 // 1000 + 1, 2**63 - 1)


@pytest.fixture(scope="module")
def both(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Any]]:
    """Connect to KVQL and to redis-server."""
    needs.program("redis-server", "on Debian: apt-get install redis-server")
    server = Server(tmp_path_factory.mktemp("server"), arguments=("--redis", "localhost:0")).start()
    try:
        with redis_server(server.ca.parent) as port:
            yield [connection_to(server, one) for one in (server.redis_port, port)]
    finally:
        server.stop()


def compare(both: list[Any], *commands: str) -> None:
    """Compare the replies to the commands, and the pair with the key ``k`` afterwards."""
    seen = []
    for connection in both:
        ask(connection, b"DEL", b"k")
        replies = [ask(connection, *command.encode().split(b"|")) for command in commands]
        kind = ask(connection, b"TYPE", b"k")
        value = ask(connection, b"HGETALL" if kind == b"hash" else b"GET", b"k")
        seen.append((replies, kind, value, ask(connection, b"TTL", b"k") > 0))
    assert seen[0] == seen[1], commands


def test_commands_for_strings_on_a_hash(both: list[Any]) -> None:
    for command in ON_A_HASH.replace("\n", "|").split("|"):
        compare(both, "HSET|k|a|1", command.replace(" ", "|"))


def test_texts_that_are_not_numbers(both: list[Any]) -> None:
    for text in FLOATS:
        compare(both, f"SET|k|{text}", "INCRBYFLOAT|k|1")
        compare(both, "SET|k|-0", f"INCRBYFLOAT|k|{text}")
        compare(both, f"HSET|k|a|{text}", "HINCRBYFLOAT|k|a|1")
        compare(both, f"HINCRBYFLOAT|k|a|{text}")
        compare(both, f"SET|k|{text}", "INCR|k")
    compare(both, "SET|k|-1", f"DECRBY|k|{-(2**63)}")


def test_times_that_overflow(both: list[Any]) -> None:
    for command, time in product(("EXPIRE|k", "EXPIREAT|k", "SET|k|2|EX", "GETEX|k|EXAT"), TIMES):
        compare(both, "SET|k|1", f"{command}|{time}")
    for time in (-(2**63), 2**63 - 1):
        compare(both, "SET|k|1", f"PEXPIRE|k|{time}")
