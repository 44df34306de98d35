"""Statements on single keys can share a message. Each must get the same answer as if it were sent alone."""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import Any

import pytest

import kvql.aio
from kvql import ast, errors
from kvql.compiler.single_keys import GET, TEXT_LENGTH_MAX, SingleKeyStatement, single_key_template
from kvql.parser import parse
from kvql.transport.single_keys import SHARED_BYTES_MAX, SingleKeyQueue, Waiting
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json
from tests.servers import ADMIN, PASSWORDS, Server


def connect(server: Server, namespace: str, user: str = ADMIN) -> Any:
    url = f"kvql://{user}@localhost:{server.port}/{namespace}"
    return kvql.aio.connect(url, password=PASSWORDS[user], ca=str(server.ca))


@pytest.fixture
def server(server_of: Any) -> Server:
    made: Server = server_of("hashtable")
    made.drop_namespaces()
    return made


async def outcomes(con: Any, *statements: Any) -> list[Any]:
    """Send statements in one message. Return the rows, row count or printed error of each."""
    calls = [con.execute(*(s if isinstance(s, tuple) else (s,))) for s in statements]
    before = con._shared.transport.batches
    answers = await asyncio.gather(*calls, return_exceptions=True)
    assert con._shared.transport.batches == before + 1
    return [a.render() if isinstance(a, errors.Error) else a.rows or a.rowcount for a in answers]


def test_each_has_its_own_answer(server: Server) -> None:
    async def main() -> None:
        async with connect(server, "shop") as con:
            assert await outcomes(con, "PUT a 1", "PUT b 'x y'", "UPSERT a2 2") == [1, 1, 1]
            assert await outcomes(con, "PUT a 5", ("PUT ? ?", ["c", None]), "GET a", "GET none", "PUT ü 0.50") == [
                "ERROR 23505: key already exists: a\nLINE 1: PUT a 5\n            ^\n"
                "HINT: use UPDATE to replace the value, or UPSERT to insert or replace it",
                1,
                [("a", 1)],
                "ERROR 02000: key does not exist: none\nLINE 1: GET none\n            ^^^^\n"
                "HINT: use HAS to check whether a key exists, or SHOW KEYS to list all keys",
                1,
            ]
            assert await outcomes(con, "GET ü", "GET c", "GET b", ("GET ?", ["a.b"]), "GET a") == [
                [("ü", Decimal("0.50"))],
                [("c", None)],
                [("b", "x y")],
                "ERROR 22023: invalid key 'a.b': keys in this namespace cannot contain dots\n"
                "LINE 1: GET ?\n            ^\n"
                "HINT: to allow such keys: ALTER NAMESPACE shop SET (keys = 'text'); "
                "if you meant key b in namespace a, first run USE a",
                [("a", 1)],
            ]

    asyncio.run(main())


def test_values_of_all_types(server: Server) -> None:
    values = [{"a": [1, 2.5]}, [], b"\0", Decimal("1.50"), datetime(2026, 1, 2, tzinfo=UTC), True, None, 0.5, "x", 7]

    async def main() -> None:
        async with connect(server, "shop") as con:
            puts = [("PUT ? ?", [f"k{at}", value]) for at, value in enumerate(values)]
            *counts, refused = await outcomes(con, *puts, ("PUT k ?", [{"a": float("nan")}]))
            assert counts == [1] * len(values)
            assert refused.startswith("ERROR 22023: a JSON value cannot contain nan")
            gets = [f"GET k{at}" for at in range(len(values))]
            assert await outcomes(con, *gets) == [[(f"k{at}", value)] for at, value in enumerate(values)]

    asyncio.run(main())


def test_each_has_its_own_revision(server: Server) -> None:
    async def main() -> None:
        async with connect(server, "shop") as con:
            await con.execute("PUT k7 'is there'")
            results = await asyncio.gather(
                *(con.execute("PUT ? ?", [f"k{i}", i]) for i in range(150)), return_exceptions=True
            )
            shown = {f"k{i}": r.revision for i, r in enumerate(results) if not isinstance(r, errors.Error)}
            assert len(shown) == 149
            rows = (await con.execute("SELECT key, key.revision WHERE key <> 'k7'")).rows
            assert dict(rows) == shown

    asyncio.run(main())


def test_rights_and_rules_are_checked_for_each(server: Server) -> None:
    with server.connect("mine") as admin:
        admin.execute("PUT a 1")

    async def main() -> None:
        async with connect(server, "mine", "user") as con:
            denied, invalid = await outcomes(con, ("PUT ? 1", ["x"]), ("PUT ? 1", ["x\ty"]))
            assert "42501" in denied and "22023" in invalid
            for missing in await outcomes(con, "GET a", ("GET ?", ["x.y"]), "GET x"):
                assert "3F000" in missing
        async with connect(server, "mine", "user") as con:
            nowhere, here = await outcomes(con.use(""), "PUT b 1", "GET a")
            assert nowhere.startswith("ERROR 3F000: no namespace in use") and here.startswith("ERROR 3F000: no names")
            one, other = await outcomes(con.use("fresh"), "PUT b 1", "PUT c 2")
            assert (one, other) == (1, 1), "the first of them creates the namespace"

    asyncio.run(main())


def test_a_cancelled_task_takes_its_statement_back(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kvql.transport.wire.FRESH_S", -1)  # or the last PUT may be sent before it is cancelled

    async def main() -> None:
        async with connect(server, "shop") as con:
            await con.execute("PUT a 1")
            first, second, third = (asyncio.create_task(con.execute(f"PUT k{i} {i}")) for i in range(3))
            await asyncio.sleep(0)
            second.cancel()
            await asyncio.gather(first, third)
            with pytest.raises(asyncio.CancelledError):
                await second
            assert (await con.execute("SHOW KEYS")).rows == [("a",), ("k0",), ("k2",)]
            waiting = asyncio.create_task(con.execute("PUT late 1"))
            await asyncio.sleep(0)
            con.cancel()
            with pytest.raises(errors.Error) as caught:
                await waiting
            assert caught.value.sqlstate == "57014"

    asyncio.run(main())


def test_a_request_takes_few_long_values() -> None:
    queue, loop = SingleKeyQueue(), asyncio.new_event_loop()
    for at in range(50):
        statement = single_key_template(parse("PUT ? ?")[0]).bind([f"k{at}", "x" * TEXT_LENGTH_MAX])
        queue.waiting.append(Waiting(statement, "shop", 0, loop.create_future()))
    requests = queue.take(2**20, iter(range(50)))
    assert max(request.bytes for request in requests) < SHARED_BYTES_MAX + 2 * TEXT_LENGTH_MAX
    assert sum(len(request.request.write.keys) for request in requests) == 50
    loop.close()


@pytest.mark.long
def test_more_than_a_message_holds(server: Server) -> None:
    async def main() -> None:
        async with connect(server, "shop") as con:
            text = "x" * TEXT_LENGTH_MAX
            await asyncio.gather(*(con.execute("PUT ? ?", [f"k{i}", text]) for i in range(2000)))
            answers = await asyncio.gather(*(con.execute("GET ?", [f"k{i}"], timeout=30) for i in range(2000)))
            assert all(a.rows == [(f"k{i}", text)] for i, a in enumerate(answers))

    asyncio.run(main())


@pytest.mark.parametrize(
    ("text", "parameters", "expected"),
    [
        ("GET a", None, SingleKeyStatement(GET, "a", None, 17)),
        ("PUT ? ?", ["a", 1], SingleKeyStatement(pb.WRITE_MODE_PUT, "a", 1, 17)),
        ("UPSERT ?2 ?1", (1.5, "b"), SingleKeyStatement(pb.WRITE_MODE_UPSERT, "b", 1.5, 17)),
        ("PUT a ?", [2**63], SingleKeyStatement(pb.WRITE_MODE_PUT, "a", Decimal(2**63), 17)),
        ("PUT a ?", ["\ud800"], None),
        ("PUT a ?", [b"bytes"], SingleKeyStatement(pb.WRITE_MODE_PUT, "a", b"bytes", 22)),
        ("PUT a ?", [{"b": [1]}], SingleKeyStatement(pb.WRITE_MODE_PUT, "a", Json('{"b": [1]}'), 27)),
        ("PUT a ?", [{"b": "x" * TEXT_LENGTH_MAX}], None),
        ("PUT a ?", [{"b": object()}], None),
        ("PUT a ?", [timedelta(1)], None),
        ("PUT a ?", ["x" * (TEXT_LENGTH_MAX + 1)], None),
        ("PUT ? 1", [7], None),
        ("PUT ? ?", ["a"], None),
        ("PUT ? ?", ["a", 1, 2], None),
        ("PUT :k 1", {"k": "a"}, None),
        ("PUT a 1 TTL 5s", None, None),
        ("PUT a 1 COMMENT 'why'", None, None),
        ("PUT a (1 + 1)", None, None),
        ("PUT a 1, b 2", None, None),
        ("GET a, b", None, None),
        ("DELETE a", None, None),
    ],
)
def test_single_key_statements(text: str, parameters: Any, expected: SingleKeyStatement | None) -> None:
    (statement,) = parse(text)
    shape = single_key_template(statement)
    assert (None if shape is None else shape.bind(parameters)) == expected


def test_single_key_statements_from_trees(server: Server) -> None:
    async def main() -> None:
        async with connect(server, "shop") as con:
            pair = ast.Pair(ast.Literal("a"), ast.Literal(1))
            assert (await con.execute(ast.Put((pair,)))).rowcount == 1
            assert (await con.execute(ast.Get((ast.Literal("a"),)))).rows == [("a", 1)]

    asyncio.run(main())
