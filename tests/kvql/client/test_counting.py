"""``UPDATE visits (value + 1)`` loses no count when many clients use it at the same time."""

from __future__ import annotations

import asyncio
import threading
from typing import Any

import pytest

import kvql
import kvql.aio
from kvql.client import connect as open_client

CALLERS, TIMES = 64, 5
COUNT = "UPSERT visits (coalesce(value, 0) + 1)"


@pytest.mark.long
def test_64_tasks_on_8_connections(target: dict[str, Any]) -> None:
    async def count(con: kvql.aio.Connection) -> None:
        for _ in range(TIMES):
            await con.execute(COUNT)
            await con.execute("UPDATE visits (value + 1)")

    async def main() -> Any:
        connections = [await kvql.aio.connect(**target) for _ in range(8)]
        await asyncio.gather(*(count(connections[n % 8]) for n in range(CALLERS)))
        total = await connections[0].get("visits")
        for con in connections:
            await con.close()
        return total

    assert asyncio.run(main()) == CALLERS * TIMES * 2


def test_threads_with_a_connection_each(target: dict[str, Any]) -> None:
    def count() -> None:
        with kvql.connect(**target, autocommit=True) as con:
            for _ in range(TIMES):
                con.execute(COUNT)

    with kvql.connect(**target, autocommit=True) as con:
        threads = [threading.Thread(target=count) for _ in range(8)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        assert con.get("visits") == 8 * TIMES


def test_counting_in_a_transaction_can_conflict(target: dict[str, Any]) -> None:
    with kvql.connect(**target, autocommit=True) as con, kvql.connect(**target, autocommit=True) as other:
        con.execute("PUT visits 0")
        with pytest.raises(kvql.OperationalError, match="40001"), con.transaction():
            con.execute("UPDATE visits (value + 1)")
            other.execute("UPDATE visits (value + 1)")
        assert con.get("visits") == 1


@pytest.mark.parametrize("autocommit", [True, False])
def test_executemany_counts_each_set_of_parameters(target: dict[str, Any], autocommit: bool) -> None:
    with kvql.connect(**target, autocommit=autocommit) as con:
        con.execute("PUT a 0, b 0")
        assert con.executemany("UPDATE ? (value + ?)", [("a", 1), ("b", 10), ("a", 1), ("a", 5)]).rowcount == 4
        assert (con.get("a"), con.get("b")) == (7, 10)


@pytest.mark.long
def test_a_script_counts_each_statement(target: dict[str, Any]) -> None:
    with open_client(**target) as client:
        statements = kvql.parse("PUT a 0;" + "UPDATE a (value + 1);" * 500 + "UPSERT a (value + 1), b (key);" * 2)
        outcomes = [outcome for _, outcome in client.run_many((s, None) for s in statements)]
        assert not any(isinstance(outcome, kvql.Error) for outcome in outcomes)
        assert client.run("GET a, b").rows == [("a", 502), ("b", "b")]


def test_a_repeat_with_the_same_key_counts_once(target: dict[str, Any]) -> None:
    with kvql.connect(**target, autocommit=True) as con:
        for _ in range(3):
            con.execute(COUNT, idempotency_key="visit 4711")
        assert con.get("visits") == 1


def test_update_keeps_the_time_to_live(target: dict[str, Any]) -> None:
    with kvql.connect(**target, autocommit=True) as con:
        con.execute("PUT visits 1 TTL 1h")
        before = con.execute("SELECT key.expires_at WHERE key = 'visits'").fetchone()
        con.execute("UPDATE visits (value + 1)")
        assert con.execute("SELECT key.expires_at WHERE key = 'visits'").fetchone() == before != (None,)
        con.execute("UPSERT visits (value + 1)")
        assert con.execute("SELECT key.expires_at, value WHERE key = 'visits'").fetchone() == (*before, 3)


def test_declared_fields_hold(target: dict[str, Any]) -> None:
    with kvql.connect(**target, autocommit=True) as con:
        con.execute("CREATE NAMESPACE people (name TEXT, age INTEGER)")
        con.execute("INSERT INTO people (key, name, age) VALUES ('ann', 'Ann', 31)")
        con.execute("USE people")
        with pytest.raises(kvql.ProgrammingError, match="42804"):
            con.execute("UPDATE ann (age + 1)")
        with pytest.raises(kvql.ProgrammingError, match="42703"):
            con.execute("UPDATE ann (height)")
        con.execute("UPDATE ann (value)")
        assert con.get("ann") == {"name": "Ann", "age": 31}
