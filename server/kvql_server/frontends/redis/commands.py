"""The table of all Redis commands that the server knows. ``kvql.hints.redis`` has their KVQL statements."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final, Literal, NamedTuple

from kvql_server.frontends.redis import (
    channels,
    client,
    hashes,
    info,
    keys,
    language,
    messages,
    multi,
    scan,
    strings,
    times,
)
from kvql_server.frontends.redis.scripts import evaluation


class Command(NamedTuple):
    """One command. ``function`` is called with the arguments that the client has sent."""

    function: Callable[..., Any]
    arity: int
    """The number of arguments with the name of the command, as Redis counts them. If it is negative, more are
    allowed."""
    kind: Literal["read", "write", "client"]
    """Commands that read or write pairs get a ``Pairs`` as their first argument, the others the ``Connection``."""
    long: bool = False
    """Whether the command can take longer than a millisecond even if it has few arguments."""
    by_key: bool = True
    """Whether a command that reads or writes needs only the pairs that it names, in the current namespace. Only such
    commands are carried out together with others."""
    name: str = ""

    def accepts(self, count: int) -> bool:
        """Return whether a request can have ``count`` arguments, with the name of the command."""
        return count == self.arity if self.arity > 0 else count >= -self.arity


_UNNAMED: Final = {
    # strings
    b"GET": Command(strings.get, 2, "read"),
    b"MGET": Command(strings.mget, -2, "read", long=True),
    b"STRLEN": Command(strings.strlen, 2, "read"),
    b"GETRANGE": Command(strings.getrange, 4, "read"),
    b"SUBSTR": Command(strings.getrange, 4, "read"),
    b"SET": Command(strings.set_, -3, "write"),
    b"SETEX": Command(partial(strings.setex, "setex", b"EX"), 4, "write"),
    b"PSETEX": Command(partial(strings.setex, "psetex", b"PX"), 4, "write"),
    b"SETNX": Command(strings.setnx, 3, "write"),
    b"GETSET": Command(strings.getset, 3, "write"),
    b"GETDEL": Command(strings.getdel, 2, "write"),
    b"GETEX": Command(strings.getex, -2, "write"),
    b"MSET": Command(strings.mset, -3, "write"),
    b"MSETNX": Command(strings.msetnx, -3, "write"),
    b"APPEND": Command(strings.append, 3, "write"),
    b"SETRANGE": Command(strings.setrange, 4, "write"),
    b"INCR": Command(partial(strings.add, 1), 2, "write"),
    b"DECR": Command(partial(strings.add, -1), 2, "write"),
    b"INCRBY": Command(strings.incrby, 3, "write"),
    b"DECRBY": Command(strings.decrby, 3, "write"),
    b"INCRBYFLOAT": Command(strings.incrbyfloat, 3, "write"),
    # keys
    b"DEL": Command(keys.delete, -2, "write"),
    b"UNLINK": Command(keys.delete, -2, "write"),
    b"EXISTS": Command(keys.exists, -2, "read"),
    b"TOUCH": Command(keys.exists, -2, "read"),
    b"TYPE": Command(keys.type_, 2, "read"),
    b"RENAME": Command(keys.rename, 3, "write"),
    b"RENAMENX": Command(keys.renamenx, 3, "write"),
    b"COPY": Command(keys.copy, -3, "write", by_key=False),
    b"MOVE": Command(keys.move, 3, "write", by_key=False),
    b"KEYS": Command(scan.keys, 2, "read", long=True, by_key=False),
    b"SCAN": Command(scan.scan, -2, "read", long=True, by_key=False),
    b"DBSIZE": Command(keys.dbsize, 1, "read", long=True, by_key=False),
    b"FLUSHDB": Command(keys.flushdb, -1, "write", long=True, by_key=False),
    b"FLUSHALL": Command(keys.flushall, -1, "write", long=True, by_key=False),
    b"MEMORY": Command(info.memory, -2, "read", by_key=False),
    # expiry
    b"EXPIRE": Command(partial(times.expire, "expire", b"EX"), -3, "write"),
    b"PEXPIRE": Command(partial(times.expire, "pexpire", b"PX"), -3, "write"),
    b"EXPIREAT": Command(partial(times.expire, "expireat", b"EXAT"), -3, "write"),
    b"PEXPIREAT": Command(partial(times.expire, "pexpireat", b"PXAT"), -3, "write"),
    b"PERSIST": Command(times.persist, 2, "write"),
    b"TTL": Command(times.ttl, 2, "read"),
    b"PTTL": Command(times.pttl, 2, "read"),
    b"EXPIRETIME": Command(times.expiretime, 2, "read"),
    b"PEXPIRETIME": Command(times.pexpiretime, 2, "read"),
    # hashes
    b"HGET": Command(hashes.hget, 3, "read", long=True),
    b"HMGET": Command(hashes.hmget, -3, "read", long=True),
    b"HGETALL": Command(hashes.hgetall, 2, "read", long=True),
    b"HKEYS": Command(hashes.hkeys, 2, "read", long=True),
    b"HVALS": Command(hashes.hvals, 2, "read", long=True),
    b"HLEN": Command(hashes.hlen, 2, "read", long=True),
    b"HEXISTS": Command(hashes.hexists, 3, "read", long=True),
    b"HSTRLEN": Command(hashes.hstrlen, 3, "read", long=True),
    b"HSCAN": Command(hashes.hscan, -3, "read", long=True),
    b"HSET": Command(hashes.hset, -4, "write", long=True),
    b"HMSET": Command(hashes.hmset, -4, "write", long=True),
    b"HSETNX": Command(hashes.hsetnx, 4, "write", long=True),
    b"HDEL": Command(hashes.hdel, -3, "write", long=True),
    b"HINCRBY": Command(hashes.hincrby, 4, "write", long=True),
    b"HINCRBYFLOAT": Command(hashes.hincrbyfloat, 4, "write", long=True),
    # transactions
    b"MULTI": Command(multi.multi, 1, "client"),
    b"EXEC": Command(multi.exec_, 1, "client"),
    b"DISCARD": Command(multi.discard, 1, "client"),
    b"WATCH": Command(multi.watch, -2, "client"),
    b"UNWATCH": Command(multi.unwatch, 1, "client"),
    b"KVQL": Command(language.kvql, -2, "client"),
    # scripts
    b"EVAL": Command(evaluation.eval_, -3, "write", long=True, by_key=False),
    b"EVALSHA": Command(evaluation.evalsha, -3, "write", long=True, by_key=False),
    b"EVAL_RO": Command(evaluation.eval_ro, -3, "read", long=True, by_key=False),
    b"EVALSHA_RO": Command(evaluation.evalsha_ro, -3, "read", long=True, by_key=False),
    b"SCRIPT": Command(evaluation.script, -2, "read", long=True, by_key=False),
    # channels
    b"PUBLISH": Command(messages.publish, 3, "write", long=True, by_key=False),
    b"PUBSUB": Command(messages.pubsub, -2, "read", long=True, by_key=False),
    b"SUBSCRIBE": Command(channels.subscribe, -2, "client"),
    b"PSUBSCRIBE": Command(channels.psubscribe, -2, "client"),
    b"UNSUBSCRIBE": Command(channels.unsubscribe, -1, "client"),
    b"PUNSUBSCRIBE": Command(channels.punsubscribe, -1, "client"),
    # the connection
    b"AUTH": Command(client.auth, -2, "client"),
    b"HELLO": Command(client.hello, -1, "client"),
    b"QUIT": Command(client.quit_, -1, "client"),
    b"RESET": Command(client.reset, 1, "client"),
    b"PING": Command(client.ping, -1, "client"),
    b"ECHO": Command(client.echo, 2, "client"),
    b"SELECT": Command(client.select, 2, "client"),
    b"CLIENT": Command(info.client, -2, "client"),
    b"TIME": Command(client.time_, 1, "client"),
    b"INFO": Command(info.info, -1, "read", long=True, by_key=False),
    b"CONFIG": Command(client.config, -2, "client"),
    b"COMMAND": Command(client.command, -1, "client"),
}
COMMANDS: Final = {name: command._replace(name=name.decode()) for name, command in _UNNAMED.items()}
WITHOUT_LOGIN: Final = frozenset({b"AUTH", b"HELLO", b"QUIT", b"RESET"})
"""The commands that a client can send before it has logged in."""
SUBSCRIBED: Final = frozenset(
    {b"SUBSCRIBE", b"PSUBSCRIBE", b"UNSUBSCRIBE", b"PUNSUBSCRIBE", b"PING", b"QUIT", b"RESET"}
)
"""The commands that a client with subscriptions can send in version 2 of the protocol, which mixes notifications with
replies."""
