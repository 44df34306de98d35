"""Redis clients use a server that stands by, over TLS, and go on when it takes over."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
import redis

from tests.cluster.members import EtcdCluster
from tests.cluster.test_takeover import Pair
from tests.servers import ADMIN, PASSWORD, WAIT_S, wait_until

pytestmark = pytest.mark.long


@pytest.fixture
def pair(tmp_path: Path) -> Iterator[Pair]:
    """The leader itself has no port for Redis clients."""
    etcd = EtcdCluster(tmp_path)
    pair = Pair(etcd, tmp_path, "--redis", "localhost:0")
    yield pair
    pair.stop()
    etcd.stop()


def client(pair: Pair) -> Any:
    options: dict[str, Any] = {"username": ADMIN, "password": PASSWORD, "ssl": True, "ssl_ca_certs": str(pair.other.ca)}
    return redis.Redis(port=pair.other.redis_port, socket_timeout=WAIT_S, **options)


def answers(one: Any) -> bool:
    """Whether a request succeeds. The client itself repeats it some times, while nobody leads."""
    try:
        return bool(one.get("visits") == b"1")
    except redis.ConnectionError:
        return False


def test_a_client_before_and_after_a_takeover(pair: Pair) -> None:
    one = client(pair)
    one.set("visits", 1)
    with pair.leader.connect("main") as connection:
        assert connection.execute("GET visits").fetchone() == ("visits", 1)
        with ThreadPoolExecutor(1) as pool:
            popping = pool.submit(one.blpop, "jobs", WAIT_S)
            wait_until(lambda: one.info("clients")["blocked_clients"])
            connection.execute("PUSH jobs 'a', 'b'")
            assert popping.result() == (b"jobs", b"a")
    pair.leader.kill()
    wait_until(lambda: answers(one))
    assert one.incr("visits") == 2
    assert one.lrange("jobs", 0, -1) == [b"b"]
    with contextlib.closing(client(pair)) as another:
        assert another.get("visits") == b"2"
    one.close()
    assert pair.taken_over() is pair.other
