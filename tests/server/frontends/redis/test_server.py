"""Redis clients connect to a real server, with TLS or from the same machine without."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
import redis
from kvql_server.system.config import SettingsError, address
from redis.backoff import NoBackoff
from redis.retry import Retry

from tests.servers import ADMIN, PASSWORD, WAIT_S, Server


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    made = Server(tmp_path_factory.mktemp("redis"), arguments=("--redis", "localhost:0")).start()
    yield made
    made.stop()


@pytest.mark.long
@pytest.mark.parametrize("tls", [False, True])
@pytest.mark.parametrize("protocol", [2, 3])
def test_redis_py(server: Server, tls: bool, protocol: int) -> None:
    secure = {"ssl": True, "ssl_ca_certs": str(server.ca)} if tls else {}
    with redis.Redis(
        port=server.redis_port, username=ADMIN, password=PASSWORD, protocol=protocol, socket_timeout=WAIT_S, **secure
    ) as client:
        assert client.ping()
        assert client.set("a", "1", ex=100)
        assert client.get("a") == b"1"
        with client.pipeline() as pipeline:
            assert pipeline.incr("a").ttl("a").execute() == [2, 100]
        assert client.hset("h", mapping={"f": 1, "g": "x"}) in (0, 2)
        assert client.hgetall("h") == {b"f": b"1", b"g": b"x"}
        assert client.execute_command("KVQL", "SELECT 1 + 1 AS two") == ([{b"two": 2}] if protocol == 3 else [[2]])
        with pytest.raises(redis.ResponseError, match="wrong number"):
            client.execute_command("GET")
    once = Retry(NoBackoff(), 0)
    with pytest.raises(redis.AuthenticationError):
        redis.Redis(port=server.redis_port, username="x", password="x", protocol=protocol, retry=once, **secure).ping()


@pytest.mark.long
def test_both_protocols_show_the_same_pairs(server: Server) -> None:
    with redis.Redis(port=server.redis_port, username=ADMIN, password=PASSWORD) as client:
        client.mset({"pages.home": 5, "pages.help": "many"})
        with server.connect("main") as connection:
            rows = connection.execute("SHOW DATA LIKE 'pages%'").fetchall()
            assert rows == [("pages.help", "many"), ("pages.home", 5)]
            connection.execute("UPSERT pages.home (value + 1)")
        assert client.get("pages.home") == b"6"


@pytest.mark.parametrize("place", ["6380", "localhost", "unix:redis.sock"])
def test_an_invalid_address(place: str) -> None:
    with pytest.raises(SettingsError, match=r"setting redis must be HOST:PORT, not "):
        address(place, "redis")
