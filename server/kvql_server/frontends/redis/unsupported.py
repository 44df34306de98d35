"""Refuse the commands of Redis that the server does not have. The error names the KVQL statement that does the same.

A list, a set or a sorted set becomes a namespace, whose pairs are the members.
"""

from __future__ import annotations

from typing import Final

from kvql_server.frontends.redis.replies import Refusal

_QUEUE: Final = "INSERT INTO jobs VALUES ('job1', 'x')"
_READ_ROWS: Final = "SELECT value FROM jobs ORDER BY key LIMIT 10"
_TAKE: Final = "DELETE FROM jobs WHERE key = ? RETURNING value"
_MEMBER: Final = "UPSERT member true"
_MEMBERS: Final = "SELECT key FROM tags"
_SCORE: Final = "UPSERT member 5"
_RANKED: Final = "SELECT key, value FROM scores ORDER BY value DESC LIMIT 10"
_RANGE: Final = "SELECT key FROM scores WHERE value BETWEEN 1 AND 5 ORDER BY value"
_MESSAGE: Final = "INSERT INTO messages VALUES ('m1', 'x')"
_BLOCK: Final = "BEGIN; UPSERT a 1; UPSERT b 2; COMMIT"

STATEMENTS: Final = {
    # lists
    b"LPUSH": _QUEUE, b"RPUSH": _QUEUE, b"LPUSHX": _QUEUE, b"RPUSHX": _QUEUE, b"LINSERT": _QUEUE, b"LPOP": _TAKE,
    b"RPOP": _TAKE, b"LMPOP": _TAKE, b"LREM": _TAKE, b"LTRIM": _TAKE, b"LRANGE": _READ_ROWS, b"LINDEX": _READ_ROWS,
    b"LPOS": _READ_ROWS, b"LLEN": "SELECT count(*) FROM jobs", b"LSET": "UPDATE k 'x'", b"LMOVE": _BLOCK,
    b"RPOPLPUSH": _BLOCK, b"BLPOP": "WATCH jobs", b"BRPOP": "WATCH jobs", b"BLMOVE": "WATCH jobs",
    b"BLMPOP": "WATCH jobs", b"BRPOPLPUSH": "WATCH jobs",
    # sets
    b"SADD": _MEMBER, b"SREM": "DELETE member", b"SPOP": "DELETE member", b"SMEMBERS": _MEMBERS, b"SSCAN": _MEMBERS,
    b"SRANDMEMBER": _MEMBERS, b"SISMEMBER": "HAS member", b"SMISMEMBER": "HAS a, b", b"SCARD": "COUNT",
    b"SMOVE": _BLOCK, b"SINTER": "SELECT a.key FROM a JOIN b ON a.key = b.key",
    b"SINTERCARD": "SELECT count(*) FROM a JOIN b ON a.key = b.key",
    b"SINTERSTORE": "INSERT INTO c SELECT a.key, a.value FROM a JOIN b ON a.key = b.key", b"SUNION": _MEMBERS,
    b"SUNIONSTORE": "INSERT INTO c SELECT key, value FROM a ON CONFLICT DO NOTHING", b"SDIFF": _MEMBERS,
    b"SDIFFSTORE": _MEMBERS,
    # sorted sets
    b"ZADD": _SCORE, b"ZINCRBY": "UPSERT member (coalesce(value, 0) + 1)", b"ZREM": "DELETE member",
    b"ZSCORE": "GET member", b"ZMSCORE": "GET a, b", b"ZCARD": "COUNT", b"ZRANGE": _RANKED, b"ZREVRANGE": _RANKED,
    b"ZRANGEBYSCORE": _RANGE, b"ZREVRANGEBYSCORE": _RANGE, b"ZRANGEBYLEX": "SHOW KEYS LIKE 'a%'", b"ZSCAN": _RANKED,
    b"ZCOUNT": "SELECT count(*) FROM scores WHERE value BETWEEN 1 AND 5",
    b"ZRANK": "SELECT count(*) FROM scores WHERE value < 5", b"ZREVRANK": "SELECT count(*) FROM scores WHERE value > 5",
    b"ZPOPMIN": _TAKE, b"ZPOPMAX": _TAKE, b"BZPOPMIN": "WATCH scores", b"BZPOPMAX": "WATCH scores",
    b"ZREMRANGEBYSCORE": "DELETE FROM scores WHERE value < 5",
    b"ZREMRANGEBYRANK": "DELETE FROM scores WHERE value < 5",
    # streams and channels
    b"XADD": "INSERT INTO events VALUES ('e1', 'x')", b"XRANGE": "SELECT key, value FROM events WHERE key > 'k'",
    b"XREVRANGE": "SELECT key, value FROM events ORDER BY key DESC", b"XLEN": "SELECT count(*) FROM events",
    b"XREAD": "WATCH events", b"XREADGROUP": "WATCH events", b"XGROUP": "WATCH events", b"XACK": "WATCH events",
    b"XDEL": "DELETE k", b"XTRIM": "DELETE FROM events WHERE key < 'k'", b"SPUBLISH": _MESSAGE,
    b"SSUBSCRIBE": "WATCH messages",
    # functions
    b"FCALL": _BLOCK, b"FCALL_RO": _BLOCK, b"FUNCTION": _BLOCK,
    # others
    b"SORT": "SELECT value FROM main ORDER BY value", b"RANDOMKEY": "SHOW KEYS LIMIT 1", b"PFADD": _MEMBER,
    b"PFCOUNT": "COUNT", b"SWAPDB": _BLOCK,
    b"MONITOR": "WATCH main", b"ACL": "SHOW GRANTS", b"SLOWLOG": "SHOW SESSIONS",
    b"OBJECT": "SELECT key.version, key.updated_at WHERE key = 'k'", b"HEXPIRE": "EXPIRE k 60s",
    b"HRANDFIELD": "GET k", b"LCS": "GET a, b",
}  # fmt: skip
"""An example of a KVQL statement for each command."""
_CLUSTER: Final = frozenset({b"CLUSTER", b"READONLY", b"READWRITE", b"ASKING"})
"""The commands of Redis Cluster. Tools send them to any server, and go on only after the error of Redis."""
_SHOWN_MAX: Final = 64


def subcommand(name: bytes, known: str) -> Refusal:
    """Return the error for a subcommand that the server does not have, or that has the wrong arguments."""
    shown = name[:_SHOWN_MAX].decode(errors="replace")
    return Refusal(f"ERR unknown subcommand or wrong number of arguments for '{shown}'. This server has {known}.")


def too_large(bytes_max: int) -> Refusal:
    return Refusal(f"ERR a request has at most {bytes_max:,} bytes (the setting message_bytes_max)")


def refusal(name: bytes) -> Refusal:
    """Return the error for a command that is not in the table of commands."""
    shown = name[:_SHOWN_MAX].decode(errors="replace")
    if name.upper() in _CLUSTER:
        return Refusal("ERR This instance has cluster support disabled")
    statement = STATEMENTS.get(name.upper())
    if statement is None:
        return Refusal(f"ERR unknown command '{shown}'")
    return Refusal(f'ERR {shown.upper()} is not supported; in KVQL, this is similar: KVQL "{statement}"')
