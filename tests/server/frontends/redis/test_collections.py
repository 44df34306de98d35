"""The behaviour of collections that ``generated`` cannot compare: large ones, random choices, and KVQL's own rules."""

from __future__ import annotations

from unittest.mock import patch

import pytest
from kvql_server.collections import layout
from kvql_server.frontends.redis import algebra, sorted_sets
from kvql_server.frontends.redis.commands import COMMANDS
from kvql_server.request.running_request import Work

from tests.server.frontends.redis import generated
from tests.server.frontends.redis.wire import Door, request

pytestmark = pytest.mark.long
NUMBERS = [b"%d" % number for number in range(300)]
TWICE = [number for number in NUMBERS for _ in range(2)]


async def test_a_hash_outgrows_a_document_and_keeps_its_time_to_live(door: Door) -> None:
    wire = await door.log_in()
    await wire("HSET", "h", "n", 1, "binary", b"\xff")
    await wire("EXPIRE h 5000")
    wire.send(b"".join([request("HSET", "h", field, field * 400_000) for field in "abcd"]))
    assert [await wire.reply() for _ in "abcd"] == [1, 1, 1, 1]
    assert await wire("HMGET h a binary") == [b"a" * 400_000, b"\xff"]
    assert [await wire("HINCRBY h n 2"), await wire("HLEN h"), await wire("TYPE h")] == [3, 6, b"hash"]
    assert await wire("TTL h") > 4000 and await wire("MEMORY USAGE h") > 1_600_000


async def test_with_an_index_a_hash_stays_a_document(door: Door) -> None:
    wire = await door.log_in()
    await wire("HSET", "h", "a", "a" * 600_000)
    await wire("KVQL", "CREATE INDEX by_n ON main (n)")
    assert (await wire("HSET", "h", "b", "b" * 600_000)).startswith("ERR")
    assert "must be UTF-8 text" in await wire("HSET", "h", b"\xff", 1)
    assert await wire("HKEYS h") == [b"a"]


@pytest.mark.parametrize(
    ("add", "scan", "pick"),
    [("SADD", "SSCAN", "SRANDMEMBER"), ("ZADD", "ZSCAN", "ZRANDMEMBER"), ("HSET", "HSCAN", "HRANDFIELD")],
)
async def test_scans_and_random_choices(door: Door, add: str, scan: str, pick: str) -> None:
    wire = await door.log_in()
    await wire("KVQL", "CREATE NAMESPACE main WITH (max_hash_bytes = 100)")
    assert await wire(add, "k", *TWICE) == len(NUMBERS)
    cursor, found = await wire(scan, "k", 0)
    assert 0 < int(cursor) < 2**53
    while cursor != b"0":
        cursor, more = await wire(scan, "k", cursor, "COUNT", 70)
        found += more
    assert sorted(found, key=int) == (NUMBERS if add == "SADD" else TWICE)
    assert await wire(pick, "k") in NUMBERS
    assert len({*await wire(pick, "k", 200)} & {*NUMBERS}) == 200
    repeated = await wire(pick, "k", -700)
    assert len(repeated) == 700 and {*repeated} <= {*NUMBERS}


async def test_ranks_and_ranges_across_pages(door: Door) -> None:
    wire = await door.log_in()
    await wire("ZADD", "z", *TWICE)
    for rank in (0, 7, 150, 290, 299):
        assert [await wire("ZRANK", "z", rank), await wire("ZREVRANK", "z", rank)] == [rank, 299 - rank]
    assert await wire("ZRANK z 7 WITHSCORE") == [7, b"7"]
    assert await wire("ZRANGE z (9 inf BYSCORE LIMIT 90 150") == NUMBERS[100:250]
    script = "redis.setresp(3) return redis.call('zrange', 'z', 5, 5, 'withscores')[1][2].double"
    assert await wire("EVAL", script, 0) == 5


async def test_a_rank_is_counted_without_decoding_the_other_members(door: Door) -> None:
    wire = await door.log_in()
    await wire("ZADD", "z", *TWICE)
    with patch.object(layout, "score_at", wraps=layout.score_at) as decoded:
        assert await wire("ZRANK z 150") == 150
    assert decoded.call_count < 5


async def test_ranks_of_members_with_the_same_score_and_beginning(door: Door) -> None:
    wire = await door.log_in()
    stem = b"m" * layout.SPELT_BYTES
    members = [b"", b"a", stem[:-1], stem, *[stem + number for number in NUMBERS[:12]], stem[:-1] + b"n1", b"\xff"]
    for member in members:
        await wire("ZADD", "z", "-0", member)
    await wire("ZADD z -inf first inf last")
    in_order = [b"first", *sorted(members), b"last"]
    assert [await wire("ZRANK", "z", member) for member in in_order] == list(range(len(in_order)))
    wire.send(request("MULTI") + request("ZREM", "z", "a") + request("ZRANK", "z", stem) + request("EXEC"))
    replies = [await wire.reply() for _ in range(4)]
    assert replies[-1] == [1, in_order.index(stem) - 1]


async def test_a_rough_trim_removes_whole_hundreds(door: Door) -> None:
    wire = await door.log_in()
    ids = [await wire("XADD s MAXLEN ~ 10 * n 1") for _ in range(115)]
    assert [id for id, _ in await wire("XRANGE s - +")] == ids[100:]


@pytest.mark.parametrize(
    ("first", "second"), [("RPUSH k a", "LSET k 0 b"), ("ZADD k 1 a", "ZINCRBY k 1 a"), ("SADD k a b", "SPOP k")]
)
async def test_watch_notices_a_changed_member(door: Door, first: str, second: str) -> None:
    wire = await door.log_in()
    assert [await wire(command) for command in (first, "WATCH k", second, "MULTI", "DEL k", "EXEC")][-1] is None


async def test_each_command_needs_the_right_to_its_keys(door: Door) -> None:
    owner = await door.log_in()
    guest = await door.log_in("bob")
    forms = generated.forms()
    examples = {
        one: [one.name, *generated.example(forms[one.name][0])] for one in COMMANDS.values() if one.of_collections
    }
    reads = [words for command, words in examples.items() if command.kind == "read"]
    empty = [await owner(*words) for words in reads]
    for command in ("RPUSH l1 a", "SADD s1 a", "ZADD z1 -inf a", "XADD x1 1 a a"):
        await owner(command)
    filled = [await owner(*words) for words in reads]
    assert filled != empty
    assert await owner("KVQL", "GRANT WRITE ON NAMESPACE main WHERE KEY LIKE 'bob:%' TO bob") == b"OK"
    for words in examples.values():
        assert str(await guest(*words)).startswith("NOPERM"), words
    assert await owner("KVQL", "GRANT READ ON NAMESPACE main TO bob") == b"OK"
    for command, words in examples.items():
        assert command.kind == "read" or (await guest(*words)).startswith("NOPERM"), words
    assert [await guest(*words) for words in reads] == filled
    assert await guest("SUNIONSTORE bob:copy s1") == 1
    assert (await guest("SMOVE bob:copy s2 a")).startswith("NOPERM")


async def test_the_key_of_a_queue_with_a_priority_of_celery(door: Door) -> None:
    wire = await door.log_in()
    key = b"celery\x06\x163"
    assert await wire("LPUSH", key, "job") == 1
    assert await wire("KEYS celery*") == [key]
    assert await wire("BRPOP", "celery", key, 1) == [key, b"job"]


async def test_a_refused_command_is_logged_once_without_its_data(door: Door, caplog: pytest.LogCaptureFixture) -> None:
    wire = await door.log_in()
    for _ in range(2):
        await wire("PFADD secret a")
        await wire("CLIENT TRACKING on")
        await wire("EVAL", "redis.pcall('setbit', 'secret', 1, 1)", 0)
        await wire("SADD", "secret\n", "a")
        await wire("LPOP secret -1")  # Redis refuses this, too
    logged = [line.partition(" from user ann")[0] for line in caplog.messages if "was refused" in line]
    assert logged == [f"Redis command {name}" for name in ("PFADD", "CLIENT TRACKING", "SETBIT", "SADD")]
    assert "secret" not in caplog.text


async def test_the_members_of_a_reply_count_as_memory(door: Door) -> None:
    wire = await door.log_in()
    for member in [letter * 400_000 for letter in "abcd"]:
        for words in (["RPUSH", "l"], ["SADD", "s"], ["ZADD", "z", 1], ["HSET", "h", member[0]], ["XADD", "x", "*", 1]):
            await wire(*words, member)
    door.here.service.executor.sessions.account("ann").bytes_max = 1_000_000
    commands = """LRANGE l 0 -1, LPOP l 4, SMEMBERS s, SSCAN s 0, SRANDMEMBER s 4, SRANDMEMBER s -4, SPOP s 4, SUNION s,
        SINTER s, SDIFF s, ZRANGE z 0 -1, ZPOPMIN z 4, ZRANDMEMBER z 4, HGETALL h, HMGET h a b c d, XRANGE x - +"""
    assert [command for command in commands.split(",") if "(53400)" not in await wire(command)] == []
    assert [await wire(command) for command in ("LLEN l", "SCARD s", "ZCARD z")] == [4, 4, 4]


async def test_the_options_that_are_newer_than_the_compared_redis(door: Door) -> None:
    wire = await door.log_in()
    await wire("ZADD z 1 a 2 b")
    await wire("HSET h f v")
    assert await wire("ZREVRANK z a withscore") == [1, b"1"]
    assert await wire("ZRANK z a WITHSCORES") == "ERR syntax error"
    assert await wire("HSCAN h 0 NOVALUES") == [b"0", [b"f"]]


async def test_others_run_while_a_union_is_sorted(door: Door, monkeypatch: pytest.MonkeyPatch) -> None:
    wire = await door.log_in()
    await wire("ZADD", "z", *TWICE)
    compared = [0]
    """The number of members that were ranked between two turns."""

    async def turn(work: Work) -> None:
        compared.append(0)

    def by_score(member: tuple[bytes, float]) -> float:
        compared[-1] += 1
        return member[1]

    monkeypatch.setattr(Work, "turn", turn)
    monkeypatch.setattr(sorted_sets, "BY_SCORE", by_score)
    monkeypatch.setattr(algebra, "_SORTED_AT_ONCE", 30)
    assert await wire("ZUNION 1 z WEIGHTS -1") == NUMBERS[::-1]
    assert 0 < max(compared) < 100


async def test_an_unknown_form_of_xinfo_is_refused(door: Door) -> None:
    wire = await door.log_in()
    await wire("XADD x 1 f v")
    reply = await wire("XINFO CONSUMERS x group")
    assert "CONSUMERS" in reply and "XINFO STREAM and GROUPS" in reply
    assert await wire("XINFO STREAM x other") == "ERR syntax error"
