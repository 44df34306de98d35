"""Clients that break the protocol or exceed a limit get a clear end, and leave nothing behind."""

import asyncio
import contextlib
import random
import struct
import time

import pytest
from kvql_server.frontends.postgres import copy_formats, session, values, wire
from kvql_server.frontends.postgres.server import PostgresServer
from kvql_server.frontends.postgres.wire import message, texts
from kvql_server.frontends.shared import listener
from kvql_server.sql.expressions.library.environment import Rules
from kvql_server.sql.expressions.library.types.base import NULL, sized
from msgspec.structs import replace

from kvql.errors import Error
from kvql.language.dialects import POSTGRES
from kvql.values.sql_types import BY_OID
from tests.server.here import serving
from tests.servers import WAIT_S, until

STARTUP = message(b"", b"\0\3\0\0" + texts("user", "ann", "database", "kvql", ""))
SYNC = message(b"S")


def query(text):
    return message(b"Q", texts(text))


def parse(text, name=""):
    return message(b"P", texts(name, text) + bytes(2))


def bind(*given, portal=""):
    cells = b"".join(NULL if cell is None else sized(cell) for cell in given)
    return message(b"B", texts(portal, "") + struct.pack("!hh", 0, len(given)) + cells + bytes(2))


def execute(portal="", most=0):
    return message(b"E", texts(portal) + struct.pack("!i", most))


USUAL = [
    parse("SELECT $1::integer[], $2 + 1"), bind(b"{1,2}", b"5"), message(b"D", b"P\0"), message(b"D", b"S\0"),
    execute(most=1), message(b"H"), execute(), message(b"C", b"P\0"), message(b"d", b"1\n"), message(b"c"),
]  # fmt: skip


def damaged(rng, data):
    data = bytearray(data)
    for _ in range(rng.randrange(3)):
        at = rng.randrange(len(data) + 1)
        data[at : at + rng.choice([0, 1, 1, 4])] = rng.choice([b"", b"\0", b"\1", b"\xff" * 4, rng.randbytes(1)])
    return bytes(data)


class Client:
    def __init__(self, reader, writer):
        self.reader, self.writer = reader, writer

    async def ask(self, *messages):
        """Return the kinds of the answers up to ReadyForQuery or the end, and for an error its code."""
        self.writer.write(b"".join(messages))
        found = []
        with contextlib.suppress(asyncio.IncompleteReadError):
            while found[-1:] != ["Z"]:
                kind, size = struct.unpack("!ci", await asyncio.wait_for(self.reader.readexactly(5), WAIT_S))
                body = await self.reader.readexactly(size - 4)
                found.append((body.split(b"\0C")[1][:5] if kind == b"E" else kind).decode())
        return " ".join(found)


class Door:
    def __init__(self, service):
        self.service, self.clients = service, []
        self.server = PostgresServer(service, listener.listen("127.0.0.1", 0), None, 1_000)

    async def connect(self):
        self.clients.append(Client(*await asyncio.open_connection("127.0.0.1", self.server.port)))
        return self.clients[-1]

    async def log_in(self):
        client = await self.connect()
        assert (await client.ask(STARTUP, message(b"p", b"word\0"))).endswith("Z")
        return client

    def pass_time(self, seconds):
        for one in list(self.service.sessions):
            one.tick(time.monotonic() + seconds)


@pytest.fixture
async def door():
    async with serving("ann") as here:
        yield (made := Door(here.service))
        for client in made.clients:
            client.writer.transport.abort()
        await until(lambda: not here.service.sessions)
        made.server.close()
        assert here.service.executor.sessions.account("ann").used == 0


@pytest.mark.parametrize("seed", range(3))
def test_the_reader_does_not_depend_on_how_bytes_arrive(seed):
    def read(data, step):
        reader, found = wire.Messages(), []
        try:
            for at in range(0, len(data), step):
                reader.data += data[at : at + step]
                found += iter(reader.take, None)
        except Error as e:
            found.append(("error", e.sqlstate))
        return [one for one in found if one[0] != "d"], b"".join(body for kind, body in found if kind == "d")

    rng, ends = random.Random(seed), set()
    for _ in range(500):
        data = damaged(rng, STARTUP + b"".join(rng.sample(USUAL, 6)))
        whole = read(data, len(data))
        assert whole == read(data, rng.randint(1, 9))
        ends |= {body for kind, body in whole[0] if kind == "error"}
    assert ends == {"08P01", "54000"}


def test_damaged_values_and_rows_raise_only_known_errors():
    rng, classes = random.Random(1), set()
    for sql in BY_OID.values():
        array = struct.pack("!iiIii", 1, 0, sql.element_oid, 1, 1) + sized(bytes(8))
        for data in (array, bytes(4), bytes(8), bytes(16), b"{1}", b"2020-01-01", b"1") * 10:
            try:
                values.decoder(sql, rng.randrange(2), Rules(POSTGRES))(damaged(rng, data))
            except Error as e:
                classes.add(e.sqlstate[:2])
    assert classes == {"0A", "22"}
    samples = {"text": b"a\\n\\1\n", "csv": b'"a""\n"\n', "binary": copy_formats.BINARY_HEAD + b"\0\1" + bytes(4)}
    for name, data in [*samples.items()] * 200:
        rows = copy_formats.Rows(copy_formats.Format({"format": name}, ["a"]))
        rows.data += damaged(rng, data)
        with contextlib.suppress(Error):
            assert all(len(cells) == 1 for cells in rows.take(is_last=True)) and not rows.data


@pytest.mark.long
async def test_damaged_messages_leave_the_session_usable(door):
    client, rng = await door.log_in(), random.Random(2)
    for _ in range(300):
        sent = [message(one[:1], damaged(rng, one[5:])) if rng.random() < 0.2 else one for one in USUAL]
        answer = await client.ask(*sent, SYNC)
        assert answer.endswith("Z") and "XX000" not in answer, sent
    assert await client.ask(*USUAL, SYNC) == "1 2 T t T D s C 3 Z"


async def test_portals(door):
    client, opened = await door.log_in(), [parse("SELECT generate_series(1, 3)"), bind(portal="a"), bind(portal="b")]
    assert await client.ask(*opened, execute("a", 2), execute("b", 1), execute("a"), SYNC) == "1 2 2 D D s D s D C Z"
    assert await client.ask(execute("b"), parse("SELECT 1"), SYNC) == "34000 Z"
    assert await client.ask(parse(""), bind(), execute(), message(b"F")) == "1 2 I 0A000 Z"
    for text in ("GET $1", "DELETE $1", "SHOW TABLES", "SHOW NAMESPACES", "SHOW TimeZone", "EXPLAIN SELECT 1"):
        assert await client.ask(parse(text), message(b"D", b"S\0"), SYNC) == "1 t T Z"


async def test_the_next_statement_replaces_the_unnamed_portal(door):
    client = await door.log_in()
    await client.ask(query("CREATE TABLE t (id serial PRIMARY KEY, n int); INSERT INTO t (n) VALUES (0)"))
    await client.ask(parse("INSERT INTO t (n) VALUES ($1)", "add"), SYNC)
    add = message(b"B", texts("", "add") + struct.pack("!hh", 0, 1) + sized(b"1") + bytes(2)) + execute() + SYNC
    for _ in range(5):  # a repeated statement is answered without a portal
        await client.ask(add)
    for statement in (add, query("SELECT 1")):
        await client.ask(query("BEGIN"))
        assert await client.ask(parse("DELETE FROM t"), bind(), SYNC) == "1 2 Z"
        assert (await client.ask(statement)).endswith("C Z")
        assert await client.ask(execute(), SYNC) == "34000 Z"
        await client.ask(query("ROLLBACK"))


async def test_a_portal_takes_its_snapshot_when_it_is_bound(door):
    client = await door.log_in()
    await client.ask(query("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (2), (3)"))
    await client.ask(query("BEGIN; DECLARE declared CURSOR FOR SELECT * FROM t"))
    opened = parse("SELECT * FROM t"), bind(portal="bound"), bind(portal="started"), execute("started", 1)
    assert await client.ask(*opened, SYNC) == "1 2 2 D s Z"
    await client.ask(query("DELETE FROM t"))
    assert await client.ask(execute("bound"), SYNC) == "D D D C Z"
    assert await client.ask(execute("started"), SYNC) == "D D C Z"
    assert await client.ask(query("FETCH ALL FROM declared")) == "T D D D C Z"


async def test_before_the_login(door, monkeypatch):
    for data, answer in [
        (b"GET / HTTP/1.1\r\n\r\n", "54000"),
        (wire.TLS_REQUEST + STARTUP, "08P01"),
        (STARTUP + query("SELECT 1"), "08P01"),
        (message(b"", b"\0\2\0\0"), "0A000"),
    ]:
        assert (await (await door.connect()).ask(data)).removeprefix("R ") == answer
    monkeypatch.setattr(listener, "is_loopback", lambda *_: False)
    assert await (await door.connect()).ask(STARTUP) == "28000"
    assert await (await door.connect()).ask(wire.CANCEL_REQUEST + bytes(8)) == ""


async def test_a_flood_of_logins(door, monkeypatch):
    monkeypatch.setattr(listener, "STRANGERS_MAX", 5)
    silent = [await door.connect() for _ in range(20)]
    client = await door.log_in()
    assert await silent[0].ask() == ""
    door.service.settings = replace(door.service.settings, sessions_per_user_max=1)
    assert (await (await door.connect()).ask(STARTUP, message(b"p", b"word\0"))).endswith("53300")
    assert await client.ask(query("SELECT 1")) == "T D C Z"


async def test_messages_that_are_too_large_or_half_sent(door):
    large, half = await door.log_in(), await door.log_in()
    assert await large.ask(b"Q\x7f\0\0\0") == "54000"
    assert await half.ask(query("BEGIN; PUT a 1"), query("COMMIT")[:-1]) == "C C Z"
    await until(lambda: door.pass_time(11) or not door.service.sessions)
    assert await half.ask() == "08006"


async def test_a_client_that_stops_reading(door):
    client, other = await door.log_in(), await door.log_in()
    client.writer.write(query("SELECT repeat('x', 10000) FROM generate_series(1, 100000)"))
    await until(lambda: any(one.is_clogged for one in door.server.connections))
    door.pass_time(0)
    assert 0 < door.service.executor.sessions.account("ann").used < 20_000_000
    await until(lambda: door.pass_time(61) or len(door.service.sessions) == 1)
    assert await other.ask(query("SELECT 1")) == "T D C Z"


async def test_an_idle_transaction_cannot_commit(door):
    client = await door.log_in()
    await client.ask(query("BEGIN; PUT a 1"))
    door.pass_time(301)
    assert await client.ask(query("COMMIT")) == "25P02 Z"
    assert await client.ask(query("PUT a 2")) == "C Z"


async def test_too_many_prepared_statements(door, monkeypatch):
    client, many = await door.log_in(), [parse("SELECT 1", f"s{n}") for n in range(1_001)]
    monkeypatch.setattr(session, "STATEMENTS_MAX", 1_000)
    assert await client.ask(*many, SYNC) == "1 " * 1_000 + "53400 Z"
    assert await client.ask(query("DEALLOCATE ALL")) == "C Z"
    door.service.executor.sessions.follow("ann", {"memory": 100_000})
    assert (await client.ask(*many[:100], SYNC)).endswith("1 53400 Z")
