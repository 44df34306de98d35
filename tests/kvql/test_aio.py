"""The asynchronous client, on a store in this process and on a real server over TLS."""

from __future__ import annotations

import asyncio
import contextvars
from collections.abc import AsyncIterator, Iterator
from typing import Any

import pytest

import kvql
import kvql.aio
from tests.servers import PASSWORD


async def test_statements(target: dict[str, Any]) -> None:
    async with kvql.aio.connect(**target) as con:
        put = await con.execute("PUT a ?, b 2", [{"x": 1}])
        assert put.rowcount == 2 and put.columns is None and put.rows == []
        got = await con.execute("GET a, b")
        assert got.rows == [("a", {"x": 1}), ("b", 2)]
        assert [c.name for c in got.columns or ()] == ["key", "value"] and got.rowcount == 2
        with pytest.raises(kvql.IntegrityError) as caught:
            await con.execute("PUT a 1")
        assert caught.value.span is not None
        assert [row async for row in await con.execute("SHOW DATA")] == [("a", {"x": 1}), ("b", 2)]
        assert await (await con.execute("SHOW KEYS")).fetchall() == [("a",), ("b",)]
        assert await con.executemany("UPSERT ? ?", [(f"k{i}", i) for i in range(3000)]) == 3000
        with pytest.raises(kvql.IntegrityError) as caught:
            await con.executemany("PUT ? ?", [("new", 1), ("k5", 1), ("newer", 1)])
        assert caught.value.statement == 1
        assert (await con.execute("COUNT")).rows == [(3004,)]


async def test_views_and_refused_calls(target: dict[str, Any]) -> None:
    con = await kvql.aio.connect(**target)
    other = con.use("other")
    await asyncio.gather(con.execute("PUT a 1"), other.execute("PUT a 2"))
    assert (await other.execute("GET a")).rows == [("a", 2)] and (await con.execute("GET a")).rows == [("a", 1)]
    for text in ("USE other", "BEGIN", "COMMIT", "ROLLBACK"):
        with pytest.raises(kvql.NotSupportedError):
            await con.execute(text)
    await con.close()
    await con.close()


def independently(work: Any) -> asyncio.Task[Any]:
    return asyncio.create_task(work, context=contextvars.Context())


async def test_transactions(target: dict[str, Any]) -> None:
    async with kvql.aio.connect(**target) as con:
        async with con.transaction() as tx:
            await tx.execute("PUT a 1")
            assert (await independently(con.execute("HAS a"))).rows == [("a", False)], "others do not see it yet"
            assert (await tx.execute("GET a")).rows == [("a", 1)]
        assert (await con.execute("GET a")).rows == [("a", 1)]
        with pytest.raises(ZeroDivisionError):
            async with con.transaction() as tx:
                await tx.execute("PUT b 1")
                raise ZeroDivisionError
        with pytest.raises(kvql.InternalError):
            async with con.transaction() as tx:
                with pytest.raises(kvql.IntegrityError):
                    await tx.execute("PUT a 1")
        with pytest.raises(kvql.InterfaceError):
            await tx.execute("COUNT")
        assert (await con.execute("SHOW KEYS")).rows == [("a",)]


async def test_a_block_in_a_transaction_is_a_savepoint(target: dict[str, Any]) -> None:
    async with kvql.aio.connect(**target) as con:
        async with con.transaction() as tx:
            await tx.execute("PUT a 1")
            with pytest.raises(kvql.IntegrityError):
                async with tx.transaction() as same:
                    assert same is tx
                    await tx.execute("PUT b 1")
                    await tx.execute("PUT a 2")
            assert tx.transaction_state == "open"
            async with tx.transaction():
                await tx.execute("PUT c 1")
                with pytest.raises(kvql.InternalError, match="a statement in it failed"):
                    async with tx.transaction():
                        await tx.execute("PUT d 1")
                        with pytest.raises(kvql.IntegrityError):
                            await tx.execute("PUT a 2")
            with pytest.raises(asyncio.TimeoutError):
                async with tx.transaction(), asyncio.timeout(0):
                    await tx.execute("PUT e 1")
                    await asyncio.Event().wait()
            await tx.execute("SAVEPOINT mine")
            await tx.execute("PUT f 1")
            await tx.execute("ROLLBACK TO mine")
            assert tx.transaction_state == "open"
        assert (await con.execute("SHOW KEYS")).rows == [("a",), ("c",)]
        for text in ("SAVEPOINT s", "ROLLBACK TO s", "RELEASE s"):
            with pytest.raises(kvql.NotSupportedError):
                await con.execute(text)
        await con.execute("ASSERT (SELECT count(*)) = 2")
        with pytest.raises(kvql.IntegrityError, match="assertion failed"):
            await con.execute("ASSERT (SELECT count(*)) = 3")


async def test_counters_lose_no_update(target: dict[str, Any]) -> None:
    async with kvql.aio.connect(**target) as con:
        await con.execute("PUT visits 0")

        async def visit(tx: kvql.aio.Transaction) -> None:
            [(_, visits)] = (await tx.execute("GET visits")).rows
            await asyncio.sleep(0)
            await tx.execute("UPDATE visits ?", [visits + 1])

        await asyncio.gather(*(con.run_transaction(visit, retries=50) for _ in range(8)))
        assert (await con.execute("GET visits")).rows == [("visits", 8)]


async def test_after_its_end_a_transaction_refuses_statements(target: dict[str, Any]) -> None:
    async with kvql.aio.connect(**target) as con:
        await con.execute("PUT a 1")
        tx = await con.transaction().__aenter__()
        await tx.execute("UPDATE a 2")
        commit, late = await asyncio.gather(tx.commit(), tx.execute("PUT late 1"), return_exceptions=True)
        assert commit is None
        assert isinstance(late, kvql.InterfaceError) and "the transaction has ended" in str(late)
        assert (await con.execute("SHOW DATA")).rows == [("a", 2)], "nothing happened outside the transaction"
        async with con.transaction() as one:
            await one.execute("PUT b 1")
            found = await independently(con.run_transaction(lambda another: another.execute("HAS b")))
            assert found.rows == [("b", False)]


async def test_after_a_failed_commit_a_transaction_can_be_rolled_back(target: dict[str, Any]) -> None:
    async with kvql.aio.connect(**target) as con:
        tx = await con.transaction().__aenter__()
        with pytest.raises(kvql.Error):
            await tx.execute("GET nothing")
        with pytest.raises(kvql.InternalError):
            await tx.commit()
        await tx.rollback()
        with pytest.raises(kvql.InterfaceError):
            await tx.execute("PUT a 1")


@pytest.mark.long
async def test_other_tasks_run_beside_a_store_in_this_process() -> None:
    """Its statements never wait. Without pauses, a task with many of them would stop timeouts and Ctrl-C."""
    async with kvql.aio.connect(":memory:") as con:
        await con.executemany("PUT ? ?", [(f"k{n}", n) for n in range(20_000)])
        rows = await con.execute("SHOW DATA")

        async def beside(work: AsyncIterator[object]) -> bool:
            """Return whether another task ran before ``work`` had come to its end."""
            other = asyncio.create_task(asyncio.sleep(0))
            async for _ in work:
                if other.done():
                    return True
            return False

        async def statements() -> AsyncIterator[object]:
            for _ in range(20_000):
                yield await con.get("k1")

        assert await beside(statements())
        assert await beside(rows)
        other = asyncio.create_task(asyncio.sleep(0))
        ran = False

        def keys() -> Iterator[list[str]]:
            nonlocal ran
            for n in range(20_000):
                ran = other.done()
                if ran:
                    return
                yield [f"k{n}"]

        await con.executemany("UPSERT ? 1", keys())
        assert ran


def test_another_event_loop(server_of: Any) -> None:
    """A connection over the network works in one event loop. In others it must fail and not wait forever."""
    server = server_of("hashtable")

    async def refused(work: Any) -> None:
        with pytest.raises(kvql.InterfaceError, match="belongs to a different event loop"):
            await work()

    async def connect() -> kvql.aio.Connection:
        return await kvql.aio.connect(server.url, password=PASSWORD, ca=server.ca)

    with asyncio.Runner() as first, asyncio.Runner() as second:
        con = first.run(connect())
        for text in ("GET a", "SHOW NAMESPACES", "SHOW DATA"):
            second.run(refused(lambda text=text: con.execute(text)))
        second.run(refused(con.transaction().__aenter__))
        second.run(refused(con.close))
        first.run(con.close())
