"""Each Redis command needs the right of the KVQL statement that does the same, for each kind of grant."""

from __future__ import annotations

from typing import Any, Final

import pytest
from kvql_server.frontends.redis.commands import COMMANDS
from kvql_server.frontends.redis.server import RedisServer
from kvql_server.frontends.shared.listener import listen

from tests.rights.examples import GIVEN, STATES, Given, expected
from tests.rights.test_privileges import Pairs, World
from tests.server.frontends.redis.wire import Door, Wire
from tests.server.here import Here, serving

READS: Final = """
GET b1|MGET b1 b5|STRLEN b1|GETRANGE b1 0 0|SUBSTR b1 0 0|EXISTS b1|TOUCH b1|TYPE b1|KEYS b*|SCAN 0 MATCH b*|DBSIZE
TTL b1|PTTL b1|EXPIRETIME b1|PEXPIRETIME b1|HGET b5 f|HMGET b5 f|HGETALL b5|HKEYS b5|HVALS b5|HLEN b5|HEXISTS b5 f
HSTRLEN b5 f|HSCAN b5 0|HRANDFIELD b5 9|MEMORY USAGE b1|EVAL_RO return(redis.call('GET','b1')) 0
"""
CREATES: Final = """
SET b9 1|SETEX b9 100 1|PSETEX b9 100000 1|SETNX b9 1|GETSET b9 1|MSET b8 1 b9 1|MSETNX b8 1 b9 1|APPEND b9 x
SETRANGE b9 0 x|INCR b9|DECR b9|INCRBY b9 5|DECRBY b9 5|INCRBYFLOAT b9 0.5|HSET b9 f 1|HMSET b9 f 1|HSETNX b9 f 1
HINCRBY b9 f 1|HINCRBYFLOAT b9 f 0.5|EVAL return(redis.call('SET','b9',1)) 0
"""
CHANGES: Final = """
GETDEL b1|GETEX b1 EX 100|DEL b1|UNLINK b1|RENAME b1 b8|RENAMENX b1 b8|COPY b1 b8|FLUSHDB|EXPIRE b1 100
PEXPIRE b1 100000|EXPIREAT b1 4000000000|PEXPIREAT b1 4000000000000|PERSIST b7|HDEL b5 f
"""
POLICIES: Final = {
    example: statement
    for examples, statement in ((READS, "Get"), (CREATES, "Upsert"), (CHANGES, "DeleteKeys"))
    for example in examples.replace("\n", "|").strip("|").split("|")
}
"""An example of each command that uses pairs, with the KVQL statement whose policy it has."""
ELSEWHERE: Final = {
    "tests/server/frontends/redis/scripts/test_scripts.py": {b"EVALSHA", b"EVALSHA_RO", b"SCRIPT"},
    "tests/server/frontends/redis/test_channels.py": {b"PUBLISH", b"PUBSUB"},
    "tests/server/frontends/redis/test_info.py": {b"INFO", b"FLUSHALL", b"MOVE"},
    "tests/server/frontends/redis/test_collections.py": {name for name, one in COMMANDS.items() if one.of_collections},
}
"""The commands that no statement resembles, by the file that tests their rights."""


def test_each_command_has_a_policy() -> None:
    names = [example.split()[0].encode() for example in POLICIES]
    assert len(names) == len(set(names))
    assert set(names).union(*ELSEWHERE.values()) == {
        name for name, command in COMMANDS.items() if command.kind != "client"
    }


class Replies:
    """The replies to the examples, for an administrator and for ann."""

    def __init__(self, world: World, root: Wire, ann: Wire) -> None:
        self._world, self._root, self._ann = world, root, ann

    async def of(self, wire: Wire, example: str, namespace: str = "shop", *, multi: bool = False) -> Any:
        """Send an example, perhaps in a transaction, and undo what it has changed."""
        await wire(f"SELECT {namespace}")
        if multi:
            await wire("MULTI")
        reply = await wire(example)
        if multi:
            reply = await wire("EXEC")
            reply = reply.partition("has failed: ")[2] if isinstance(reply, str) else reply[0]
        await self._world.pairs.restore()
        return reply

    async def fault(self, example: str, given: Given, state: str, *, multi: bool) -> str:
        """Return what is wrong with ann's reply, or an empty text."""
        wanted = expected(POLICIES[example], given, state)
        got = await self.of(self._ann, example, multi=multi)
        if wanted == "42501":
            return "" if isinstance(got, str) and got.startswith("NOPERM") else f"{example}: {got} instead of NOPERM"
        # a namespace that she may not read must look as if it did not exist
        usual = await self.of(self._root, example, "absent" if wanted else "shop")
        if example == "DBSIZE" and usual and any("WHERE KEY" in grant for grant in given.grants) and state != "of ann":
            usual -= 1  # a1
        return "" if got == usual else f"{example}: {got} instead of {usual}"


@pytest.mark.long
@pytest.mark.parametrize("given", GIVEN)
async def test_rights(given: str, monkeypatch: pytest.MonkeyPatch) -> None:
    async with serving() as here:
        world = await World.of(here)
        door = without_passwords(here, monkeypatch)
        replies = Replies(world, await door.log_in("root"), await door.log_in("ann"))
        for number, state in enumerate(STATES):
            await world.build(GIVEN[given], state)
            if state not in ("dropped", "renamed"):
                await world.run("root", 'UPSERT a1 1, b1 1, b5 {"f": 1}; UPSERT b7 1 TTL 1h')
                world.pairs = await Pairs.of(here.engine)
            for at, example in enumerate(POLICIES):
                fault = await replies.fault(example, GIVEN[given], state, multi=(at + number) % 2 == 0)
                assert not fault, f"the namespace is {state}"
        door.close()
        door.server.close()


def without_passwords(here: Here, monkeypatch: pytest.MonkeyPatch) -> Door:
    """Serve Redis clients, and accept any password."""
    monkeypatch.setattr(here.service, "check_password", lambda user, *_: here.service.user(user))
    return Door(here, RedisServer(here.service, listen("127.0.0.1", 0), None, 1_000))


async def test_a_repeated_del_cannot_remove_a_key_that_is_only_readable() -> None:
    async with serving("admin", "ann") as here:
        door = Door(here, RedisServer(here.service, listen("127.0.0.1", 0), None, 10))
        admin = await door.log_in("admin")
        await admin("MSET", "a1", "1", "a2", "1", "a3", "1", "b1", "1")
        await admin("KVQL", "GRANT READ ON NAMESPACE main TO ann")
        await admin("KVQL", "GRANT WRITE ON NAMESPACE main WHERE KEY LIKE 'a%' TO ann")
        ann = await door.log_in("ann")
        # the later commands take the fast path
        replies = [await ann("DEL", key) for key in ("a1", "a2", "a3", "b1")]
        value = await admin("GET", "b1")
        door.close()
        door.server.close()
    assert (replies[:3], value) == ([1, 1, 1], b"1")
    assert "NOPERM" in replies[3]
