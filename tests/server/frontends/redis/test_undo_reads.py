"""An undo names a command that has skipped a key or member because of the mistake, or has tested one."""

from __future__ import annotations

import shlex

import pytest

from kvql.errors import STILL_WRONG
from kvql.v1 import kvql_pb2 as pb
from tests.server.here import metadata_of

TO_SETS = "KVQL \"INSERT {} INTO MEMBERS OF main (key, key.type, member) VALUES ('k', 'SET', 'a'), ('{}', 'SET', 'b')\""
LARGE_HASH = "KVQL \"INSERT INTO MEMBERS OF main (key, key.type, member, value) VALUES ('k', 'HASH', 'a', 1)\""
SCRIPT = "redis.call('select', 0) local k = redis.call('get', 'k') redis.call('select', 1) redis.call('set', 'k', k)"


def watching(key, write):
    return f"WATCH {key}; GET {key}; MULTI; {write}; EXEC"


def copying(read):
    return f"EVAL \"redis.call('set', 'copy', redis.call({read}))\" 0"


# the setup, the mistake, and later commits; a ! marks those that must be named
STORIES = [
    ["MSET a 1 b 2", "DEL a", "!FLUSHDB"],
    ["MSET a 1 b 2", "DEL a", "SELECT 1", "!FLUSHALL"],
    ["MSET a 1 b 2 c 3 d 4", "DEL a", "DEL c d", "!DEL a b"],
    ["SET a 1", "DEL a", "MSETNX c 1 d 1", "!MSETNX a 2 b 2"],
    ["HSET k a 1", "DEL k", "!MULTI; DEL k; HSET k b 2; EXEC"],
    ["SADD k x", "SADD k a", "SADD k x", "SADD k c d d", "!SADD k a b"],
    ["SADD k a b c d", "SREM k a", "SREM k c", "!SREM k a b"],
    ["SADD k a x; SADD to y", "SADD to a", "!SMOVE k to a"],
    ["SADD k x", "SADD k a", "!" + TO_SETS.format("", "k")],
    ["SADD k x", "SADD k a", "!" + TO_SETS.format("", "other")],
    ["SADD k x", "DEL k", "!" + TO_SETS.format("OR REPLACE", "k")],
    ["SADD k x; SET n 1", "SET n 2", "MULTI; SADD k x; INCR n; EXEC"],
    ["ZADD k 1 a 1 b", "ZADD k 9 a", "ZINCRBY k 1 a", "ZADD k 2 b 2 c", "!ZADD k GT 5 a 5 b"],
    ["ZADD k 1 a", "ZADD k 9 a", "!ZADD k 9 a 1 b", "!ZADD k CH 9 a 2 b"],
    ["ZADD k 1 x", "ZADD k 9 a", "!ZADD k XX INCR 1 a"],
    ["ZADD k 1 a 1 b 1 c", "ZREM k a", "!ZREM k a b"],
    [LARGE_HASH, "HSET k a 2", "HSET k c 1 d 1", "!HSET k a 2 b 1"],
    ["RPUSH k a b a", "LSET k 0 x", "!LREM k 0 a"],
    ["SET a 1", "RPUSH k a", "!RPUSHX k b"],
    ["RPUSH high a; RPUSH low b c d", "DEL high", "BLPOP low high 1", "!BLPOP high low 1"],
    ["RPUSH k a; SELECT 1; RPUSH k b", "DEL k", "SELECT 0", "!MOVE k 1"],
    ["XADD k 1 a 1; XADD k 2 a 1", "XDEL k 1", "XADD k 3 a 1", "!XADD k MAXLEN 3 4 a 1", "!XDEL k 1 2"],
    ["SET a 1", "XADD k 1 a 1", "!XADD k NOMKSTREAM 2 a 1"],
    ["SET k 1", "SET k 2", "SELECT 1", f'!EVAL "{SCRIPT}" 0'],
    ["SET k 1", "INCRBY k 9", "!EVAL \"redis.call('incr', 'k')\" 0"],
    # the reads that reach a client or a script
    ["MSET a 1 b 1", "SET a 2", watching("b", "SET c 1"), "!" + watching("a", "SET d 1"), "!" + watching("d", "DEL b")],
    ["MSET a 1 b 1", "DEL a", watching("none", "SET c 1"), "!" + watching("a", "SET d 1")],
    ["MSET a 1 b 1", "SET a 2", "MULTI; GET b; SET c 1; EXEC", "!MULTI; MGET b a; SET d 1; EXEC"],
    ["MSET a 1 b 1", "SET a 2", "WATCH a; UNWATCH; MULTI; EXISTS a; SET c 1; EXEC", "GET a; SET d 1"],
    ["MSET a 1 b 1", "SET a 2", copying("'get', 'b'"), copying("'exists', 'a'"), "!" + copying("'get', 'a'")],
    ["MSET a 1 b 1", "SET a 2", "!MULTI; " + copying("'incr', 'a'") + "; EXEC"],
    ["HSET h a 1 b 1", "HSET h a 2", copying("'hget', 'h', 'b'"), "!" + copying("'hget', 'h', 'a'")],
    ["RPUSH l a; RPUSH m a", "RPUSH l b", copying("'llen', 'm'"), "!" + copying("'lindex', 'l', -1")],
    ["RPUSH l a", "RPUSH l b", "RPUSH l c", *[sign + copying("'lpop', 'l'") for sign in ("", "!", "")]],
    ["ZADD z 1 a; SADD s a", "ZADD z 9 a", copying("'scard', 's'"), "!" + copying("'zscore', 'z', 'a'")],
    ["SET a 1 EX 100", "EXPIRE a 900", copying("'get', 'a'"), "!" + copying("'ttl', 'a'")],
]


@pytest.mark.parametrize("story", STORIES, ids=lambda story: story[-1][-40:])
async def test_exactly_the_dependent_commands_are_named(door, story):
    wire = await door.log_in("root")
    revisions = []
    for commands in story:
        for command in commands.removeprefix("!").split(";"):
            reply = await wire(*shlex.split(command))
            assert not isinstance(reply, str), reply
        [[revision, *_]] = await wire("KVQL", "SHOW HISTORY LIMIT 1")
        revisions.append(revision)
    undo = pb.Request(text=pb.TextCommand(text=f"RESTORE REVISION {revisions[1]} ON CONFLICT MERGE"))
    stub = door.here.stub
    reply = await stub.Execute(undo, metadata=await metadata_of(stub, "root"))
    notices = reply.responses[-1].done.notices
    named = ", ".join([str(one) for one, text in zip(revisions, story, strict=True) if text.startswith("!")])
    readers = [one for one in notices if "later commit" in one.message]
    assert [one.message.rpartition(": revision")[2].lstrip("s ") for one in readers] == ([named] if named else [])
    assert {one.hint for one in readers} <= {f"SHOW HISTORY WHERE affected_by({revisions[1]})"}
    # the result may be right, so a strict program must not fail
    assert STILL_WRONG not in [one.sqlstate for one in notices]
