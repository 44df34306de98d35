"""The Redis port, and the dict over gRPC, beside Redis. Both servers use TLS and sync every write."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from typing import Any, Final

import kvql
from bench import network, peers, redis_clients
from bench.survey.mappings import document, documents, key
from bench.survey.runner import Interface, Operation, Session, Side, Step, ignore
from bench.survey.shop import batch
from tests.server.frontends.postgres import port
from tests.servers import PASSWORD, Server


def strings(numbers: Iterable[int]) -> dict[str, str]:
    return {key(number): json.dumps(document(number)) for number in numbers}


@contextmanager
def open_redis(options: dict[str, Any], size: int) -> Iterator[Any]:
    with redis_clients.client(options) as client:
        client.flushdb()
        client.mset(strings(range(size)))
        yield client


def open_redis_port(server: Server, size: int) -> AbstractContextManager[Any]:
    return open_redis(redis_clients.options_for(server), size)


@contextmanager
def open_remote_dict(server: Server, size: int) -> Iterator[Any]:
    with kvql.open(f"{server.url}/main", password=PASSWORD, ca=str(server.ca)) as store:
        store.clear()
        store.update(documents(range(size)))
        yield store


@contextmanager
def servers(connect: Callable[[Server, int], AbstractContextManager[Any]]) -> Iterator[tuple[Side, Side]]:
    """Run KVQL and Redis. Each session replaces all the keys, and opens a new connection."""

    @contextmanager
    def side(open_client: Callable[[int], AbstractContextManager[Any]], pid: int, size: int) -> Iterator[Session]:
        with open_client(size) as client:
            yield Session(client, pid)

    with (
        port.started("--redis", "localhost:0") as server,
        peers.redis(None, *network.DURABLE, certs=server.ca.parent) as peer,
    ):
        assert server.process is not None
        ours = partial(side, partial(connect, server), server.process.pid)
        theirs = partial(side, partial(open_redis, peer.address()), peer.process.pid)
        yield ours, theirs


def count_keys(client: Any) -> int:
    return len(client) if isinstance(client, kvql.Store) else int(client.dbsize())


def add_hash(client: Any, size: int) -> None:
    client.hset("hash", mapping={key(number): number for number in range(size)})


def add_list(client: Any, size: int) -> None:
    client.rpush("list", *range(size))


def add_set(client: Any, size: int) -> None:
    client.sadd("set", *range(size))


def add_scores(client: Any, size: int) -> None:
    client.zadd("scores", {key(number): number * 31 % 997 for number in range(size)})


def save_session(client: Any, step: Step) -> object:
    client.hset(f"session:{step.number}", mapping={"user": step.id, "theme": "dark", "city": "Ulm"})
    return client.hgetall(f"session:{step.number}")


def limit_rate(client: Any, step: Step) -> object:
    name = f"rate:{step.number % 10}"
    return client.pipeline().incr(name).expire(name, 3600).execute()


def pipeline_sets(client: Any, step: Step) -> object:
    pipeline = client.pipeline(transaction=False)
    for number in step.new_ids(step.size // 10):
        pipeline.set(key(number), number, ex=3600)
    return pipeline.execute()


def get_many_from_redis(client: Any, step: Step) -> dict[str, Any]:
    keys = [key(number) for number in step.ids(50)]
    return dict(zip(keys, map(json.loads, client.mget(keys)), strict=True))


SCRIPT: Final = "if redis.call('exists', KEYS[1]) == 1 then return redis.call('incr', KEYS[2]) end"
REDIS_OPERATIONS: Final = (
    Operation("GET", lambda r, s: r.get(key(s.id))),
    Operation("SET with a TTL", lambda r, s: r.set(key(s.id), s.number, ex=3600), calls=50),
    Operation("MGET of 50 keys", lambda r, s: r.mget([key(n) for n in s.ids(50)]), calls=20),
    Operation("DEL", lambda r, s: r.delete(key(s.id)), calls=50),
    Operation("INCR and EXPIRE in MULTI", limit_rate, calls=50),
    Operation("EVAL", lambda r, s: r.eval(SCRIPT, 2, key(s.id), "visits"), calls=50),
    Operation("HSET and HGETALL of a small hash", save_session, calls=50),
    Operation("HGET from a large hash", lambda r, s: r.hget("hash", key(s.id)), prepare=add_hash, calls=20),
    Operation("HINCRBY in a large hash", lambda r, s: r.hincrby("hash", key(s.id)), prepare=add_hash, calls=20),
    Operation("RPUSH and LPOP", lambda r, s: (r.rpush("list", s.id), r.lpop("list")), prepare=add_list, calls=30),
    Operation("LRANGE of the last 20", lambda r, s: r.lrange("list", -20, -1), prepare=add_list, calls=50),
    Operation("SADD", lambda r, s: r.sadd("set", s.size + s.number), prepare=add_set, calls=50),
    Operation("SMEMBERS", lambda r, s: r.smembers("set"), prepare=add_set, calls=1, linear=True),
    Operation("ZINCRBY", lambda r, s: r.zincrby("scores", 5, key(s.id)), prepare=add_scores, calls=50),
    Operation("ZREVRANGE of the top ten", lambda r, s: r.zrevrange("scores", 0, 9), prepare=add_scores, calls=50),
    Operation("ZRANK", lambda r, s: r.zrank("scores", key(s.id)), prepare=add_scores, calls=20),
    Operation("XADD", lambda r, s: ignore(r.xadd("stream", {"user": s.id}, maxlen=100)), calls=50),
    batch("SCAN with a pattern", lambda r, s: set(r.scan_iter("user:*7", count=500))),
    batch("pipeline of SETs", pipeline_sets),
)
DICT_OPERATIONS: Final = (
    Operation("get a key", lambda d, s: d[key(s.id)], peer=lambda r, s: json.loads(r.get(key(s.id)))),
    Operation("get 50 keys", lambda d, s: d.get_many([key(n) for n in s.ids(50)]), peer=get_many_from_redis, calls=20),
    Operation("increment a counter", lambda d, s: d.incr("visits"), calls=50),
    Operation(
        "set with a TTL",
        lambda d, s: ignore(d.set(key(s.id), document(s.number), ttl=3600)),
        peer=lambda r, s: ignore(r.set(key(s.id), json.dumps(document(s.number)), ex=3600)),
        calls=50,
    ),
    Operation(
        "update with many pairs",
        lambda d, s: d.update(documents(s.new_ids(s.size // 2))),
        peer=lambda r, s: ignore(r.mset(strings(s.new_ids(s.size // 2)))),
        calls=1,
        linear=True,
    ),
)

REDIS: Final = Interface("Redis port", "Redis", lambda: servers(open_redis_port), count_keys, REDIS_OPERATIONS)
REMOTE_DICT: Final = Interface("gRPC dict", "Redis", lambda: servers(open_remote_dict), count_keys, DICT_OPERATIONS)
