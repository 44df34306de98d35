"""Commands with many large values in files, for a user with little memory."""

from __future__ import annotations

import os
import random
import tracemalloc
from contextlib import closing

import pytest
from kvql_server.catalog.auth import LOCAL
from kvql_server.executor import Lane, Pages
from kvql_server.frontends.redis.server import RedisServer
from kvql_server.frontends.shared.listener import listen
from kvql_server.request.pages import pages_of

import kvql
from kvql.compiler import compile_statement
from tests.folders import as_server
from tests.server.frontends.redis.wire import Door
from tests.server.here import serving

KEYS = [f"k{number}" for number in range(120)]
VALUE_BYTES = 400_000
COMMANDS = [
    (["LRANGE", "jobs", "0", "-1"], "refused"),
    (["LPOP", "jobs", "120"], "refused"),
    (["MGET", *KEYS], "refused"),
    (["EXISTS", *KEYS], 120),
    (f"GET {', '.join(KEYS)}", 120),
    (f"EACH GET missing, {', '.join(KEYS)}", 120),
    (f"SELECT key FROM main WHERE key IN {tuple(KEYS)}", 120),
    (f"SELECT key FROM main AS OF REVISION {{revision}} WHERE key IN {tuple(KEYS)}", 120),
    ("SELECT count(*) FROM MEMBERS OF main", 1),
    ("DRY RUN DELETE FROM db1 WHERE key > ''", 120),
    ("DRY RUN DELETE FROM MEMBERS OF main WHERE key = 'jobs'", 120),
    (f"DELETE {', '.join(key.upper() for key in KEYS)}", 120),
    ("DELETE FROM db1 WHERE key > ''", 120),
    (["DEL", *KEYS], 120),
    (["LTRIM", "jobs", "0", "0"], b"OK"),
]


def fill(folder):
    value = os.urandom(VALUE_BYTES)
    with kvql.connect(folder, autocommit=True) as con:
        # with these, the average size says nothing about the large values
        con.execute("INSERT INTO main SELECT 'small' || n, n FROM generate_series(1, 5000) n")
        for namespace in ("main", "db1"):
            con.execute(f"INSERT INTO {namespace} SELECT 'k' || n, ? FROM generate_series(0, 119) n", [value])
        con.execute("INSERT INTO main SELECT 'K' || n, ? FROM generate_series(0, 119) n", [value])
        con.execute("INSERT INTO MEMBERS OF main (key, value) SELECT 'jobs', ? FROM generate_series(1, 120)", [value])


async def count_of(service, account, statement):
    work = service.executor.work()
    work.share(service.scheduler, account)
    try:
        with closing(service.engine.snapshot()) as snapshot:
            statement = statement.format(revision=snapshot.revision - 1)
        request = compile_statement(kvql.parse(statement.removeprefix("EACH "))[0])
        if statement.startswith("EACH "):  # as a client joins single GETs
            request.get.each = True
        result = await service.executor.execute(request, Lane("main", account=account), LOCAL, work)
        return sum([len(page) async for page in result.rows]) if isinstance(result.rows, Pages) else result.row_count
    except kvql.Error as e:
        return e.message
    finally:
        work.free()


@pytest.mark.guarantee("bounded-memory")
@pytest.mark.long
async def test_no_command_holds_all_its_values(tmp_path, monkeypatch):
    fill(tmp_path)
    monkeypatch.setenv("KVQL_MEMORY_BYTES", "4MB")
    engine = as_server(tmp_path)
    async with serving("admin", engine=engine) as here:
        await here.service.executor.start()
        door = Door(here, RedisServer(here.service, listen("127.0.0.1", 0), None, 10))
        wire = await door.log_in("admin")
        account = here.service.executor.sessions.account("admin")
        account.bytes_max = 8 << 20
        try:
            assert len(await wire("LRANGE", "jobs", "0", "17")) == 18  # these fit only if they are charged once
            for command, expected in COMMANDS:
                tracemalloc.start()
                reply = await (count_of(here.service, account, command) if type(command) is str else wire(*command))
                _, peak = tracemalloc.get_traced_memory()
                tracemalloc.stop()
                assert ("refused" if type(reply) is str and "memory" in reply else reply) == expected
                assert peak < 0.75 * len(KEYS) * VALUE_BYTES, command[:3]
        finally:
            tracemalloc.stop()
            door.close()
            door.server.close()


async def test_results_may_exceed_the_memory(tmp_path):
    async with serving("admin", engine=as_server(tmp_path)) as here:
        executor = here.service.executor
        await executor.start()
        account = executor.sessions.account("admin")
        lane = Lane("main", account=account)

        async def run(statement, idempotency_key=b""):
            request = compile_statement(kvql.parse(statement)[0])
            request.idempotency_key = idempotency_key
            work = executor.work()
            work.share(here.service.scheduler, account)
            try:
                result = await executor.execute(request, lane, LOCAL, work)
                return [row async for page in pages_of(result) for row in page]
            finally:
                work.free()

        pairs = [(f"k{n}", str(n) * 100_000) for n in range(10, 40)]
        keys = ", ".join(dict(pairs))
        await run("INSERT INTO main SELECT 'k' || n, repeat(n::text, 100000) FROM generate_series(10, 39) n")
        account.bytes_max = 2 << 20
        assert await run(f"DRY RUN DELETE {keys}") == [("DELETE", *pair, None) for pair in pairs]
        await run("BEGIN")
        await run("UPDATE main SET value = value || 'x' WHERE key = 'k39'")
        changed = [*pairs[:-1], ("k39", pairs[-1][1] + "x")]
        assert await run(f"GET {keys}") == changed
        assert await run(f"DELETE {keys}") == changed
        await run("ROLLBACK")
        assert await run(f"DELETE {keys}", b"0123456789abcdef") == pairs
        assert await run("COUNT") == [(0,)]


async def test_a_small_reply_needs_no_room_for_all_members():
    async with serving("admin") as here:
        door = Door(here, RedisServer(here.service, listen("127.0.0.1", 0), None, 10))
        try:
            wire = await door.log_in("admin")
            ids = [f"{n}-0" for n in range(10, 90)]
            for id in ids:
                await wire("XADD", "x", id, "a", id * 25_000)
                await wire("HSET", "h", id, id * 25_000)
            here.service.executor.sessions.account("admin").bytes_max = 5 << 20
            assert await wire("HRANDFIELD", "h") in [id.encode() for id in ids]
            cursor, fields = await wire("HSCAN", "h", "0", "COUNT", "100", "NOVALUES")
            while cursor != b"0":
                cursor, more = await wire("HSCAN", "h", cursor, "COUNT", "100", "NOVALUES")
                fields += more
            assert sorted(fields) == [id.encode() for id in ids]
            assert await wire("XDEL", "x", *ids) == len(ids)
        finally:
            door.close()
            door.server.close()


async def test_only_the_members_that_a_command_keeps_are_charged():
    names = [b"%d" % n for n in range(100, 240)]
    members = [b"x" * 300 + name + b"y" * 100_000 for name in names]
    accented = "é".encode() * 20_000
    async with serving("admin") as here:
        door = Door(here, RedisServer(here.service, listen("127.0.0.1", 0), None, 10))
        try:
            wire = await door.log_in("admin")
            for name, member in zip(names, members, strict=True):
                await wire("HSET", "h", name, member)
                await wire("SADD", "s", member)
                await wire("ZADD", "z", "1", member)
                await wire("RPUSH", "l", accented)
            here.service.executor.sessions.account("admin").bytes_max = 5 << 20
            cursor, fields = await wire("HSCAN", "h", "0", "COUNT", "1000", "NOVALUES")
            assert (cursor, sorted(fields)) == (b"0", names)
            for command, expected in [
                ("HSCAN h 0 COUNT 1000 MATCH 107", [b"0", [b"107", members[7]]]),
                ("SSCAN s 0 COUNT 1000 MATCH *107*", [b"0", [members[7]]]),
                ("ZSCAN z 0 COUNT 1000 MATCH *107*", [b"0", [members[7], b"1"]]),
                ("ZRANGE z 60 61", members[60:62]),
                ("ZCOUNT z 1 1", 140),
                ("ZRANK z " + members[70].decode(), 70),
                ("ZPOPMAX z", [members[-1], b"1"]),
                ("LRANGE l 0 99", [accented] * 100),
            ]:
                is_right = await wire(*command.split()) == expected
                assert is_right, command[:40]
            assert (await wire("ZRANDMEMBER", "z", "-1"))[0] in members
            assert "memory" in await wire("HSCAN", "h", "0", "COUNT", "1000")
            assert await wire("ZREMRANGEBYRANK", "z", "0", "136") == 137
            assert await wire("ZRANGE", "z", "0", "-1") == members[137:139]
        finally:
            door.close()
            door.server.close()


async def test_tied_members_are_sorted_without_their_values(monkeypatch):
    monkeypatch.setattr("kvql_server.collections.sorted_set_ties._room_of", lambda call: 1000)
    generator = random.Random(1)
    parts = [b"a", b"b", b"\xff", b"a" * 300, b"b" * 300]
    members = sorted({b"".join(generator.choices(parts, k=generator.randint(1, 6))) for _ in range(300)})
    async with serving("admin") as here:
        door = Door(here, RedisServer(here.service, listen("127.0.0.1", 0), None, 10))
        try:
            wire = await door.log_in("admin")
            await wire("ZADD", "z", *[word for member in members for word in (b"0", member)])
            assert await wire("ZRANGE", "z", "0", "-1") == members
            assert await wire("ZREVRANGEBYSCORE", "z", "0", "0") == members[::-1]
        finally:
            door.close()
            door.server.close()


@pytest.mark.long
async def test_an_insertion_moves_more_items_than_the_memory_holds(tmp_path, monkeypatch):
    monkeypatch.setattr("kvql_server.collections.lists._PLACE_MAX", 0)
    items = [b"%d" % n * 30_000 for n in range(100, 400)]
    with kvql.connect(tmp_path, autocommit=True) as con:
        rows = "SELECT 'l', repeat(n::text, 30000) FROM generate_series(100, 399) n"
        con.execute(f"INSERT INTO MEMBERS OF main (key, value) {rows}")
    monkeypatch.setenv("KVQL_MEMORY_BYTES", "4MB")
    async with serving("admin", engine=as_server(tmp_path)) as here:
        await here.service.executor.start()
        door = Door(here, RedisServer(here.service, listen("127.0.0.1", 0), None, 10))
        try:
            wire = await door.log_in("admin")
            account = here.service.executor.sessions.account("admin")
            account.bytes_max = 16 << 20
            assert await wire("LINSERT", "l", "AFTER", items[0], "new") == 301
            account.bytes_max = 256 << 20
            found = await wire("LRANGE", "l", "0", "-1")
            assert [item[:3] for item in found] == [item[:3] for item in (items[0], b"new", *items[1:])]
        finally:
            door.close()
            door.server.close()
