"""The audit log records who has read which keys of a secret namespace."""

from __future__ import annotations

import logging

import pytest

from tests.server.frontends.redis.wire import Door


@pytest.mark.parametrize(
    ("command", "keys"),
    [
        (("GET", "a"), "'a'"),
        (("MGET", "a", "b"), "'a', 'b'"),
        (("EXISTS", "a"), None),
        (("SET", "a", "new"), None),
        (("KVQL", "GET b"), "'b'"),
        (("KVQL", "SHOW DATA"), "'a', 'b'"),
        (("KVQL", "SHOW KEYS"), None),
        (("KVQL", "SELECT value FROM main WHERE key = 'a'"), "'a'"),
        (("KVQL", "SELECT * FROM main"), "'a', 'b'"),
        (("KVQL", "SELECT (SELECT value FROM HISTORY OF main WHERE key = 'b')"), "'b'"),
        (("KVQL", "SELECT new_value FROM (SHOW DIFF REVISION WHERE TRUE)"), "'a', 'b'"),
        (("KVQL", "SELECT key FROM main"), None),
        (("KVQL", "SHOW DIFF REVISION WHERE TRUE"), None),
        (("KVQL", "UPDATE main SET value = value || '!' WHERE key = 'b' RETURNING value"), "'b'"),
    ],
)
async def test_each_read_of_a_value_is_logged(
    door: Door, caplog: pytest.LogCaptureFixture, command: tuple[str, ...], keys: str | None
) -> None:
    root = await door.log_in("root")
    await root("MSET a hunter2 b hunter3")
    for _ in range(5):  # the fast paths must notice that the namespace becomes secret
        await root(*command)
    await root("KVQL", "ALTER NAMESPACE main SET (secret = TRUE)")
    caplog.clear()
    with caplog.at_level(logging.INFO, "kvql.audit"):
        for _ in range(5):
            await root(*command)
    reads = [vars(one)["fields"] for one in caplog.records if one.msg == "read_secret"]
    assert [(one["actor"], one["what"], one["detail"]) for one in reads] == [("root", "main", keys)] * (
        5 if keys else 0
    )


async def test_redis_does_not_copy_a_secret_into_another_database(door: Door) -> None:
    root = await door.log_in("root")
    await root("SET a hunter2")
    await root("KVQL", "ALTER NAMESPACE main SET (secret = TRUE)")
    assert "secret" in await root("MOVE a 1")
    assert await root("COPY a b") == 1
