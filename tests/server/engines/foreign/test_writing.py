"""Writes change only what they name: never a type, a time to live, or a pair that has changed meanwhile."""

from __future__ import annotations

import multiprocessing
import os
import random
import signal
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

import kvql
from tests import preloaded
from tests.repetitions import enough
from tests.server.engines.foreign.redis_process import WRITABLE, Redis
from tests.servers import wait_until

DATABASE = WRITABLE[0]
NAMESPACE = f"db{DATABASE}"


@pytest.fixture
def client(store: Redis) -> Any:
    return store.client(DATABASE)


@pytest.fixture
def connection(store: Redis) -> Any:
    with store.connect(DATABASE, "?write=yes") as made:
        yield made


@pytest.mark.guarantee("external-redis")
def test_read_only_by_default(store: Redis, client: Any) -> None:
    client.set("a", 1)
    with store.connect(DATABASE) as connection:
        assert connection.execute(f"DRY RUN DELETE FROM {NAMESPACE}").fetchall() == [("DELETE", "a", 1, None)]
        for statement in ("PUT b 1", "DELETE a", "EXPIRE a 1h", f"UPDATE {NAMESPACE} SET value = 2"):
            with pytest.raises(kvql.Error, match="was opened read-only") as failed:
                connection.execute(statement)
            assert failed.value.sqlstate == "25006"
    assert client.get("a") == b"1"


def test_fields_of_json_and_of_hashes(client: Any, connection: Any) -> None:
    client.set("json", '{"city":"Ulm","total":1.50}', ex=3_600)
    client.hset("hash", mapping={"city": "Ulm", "total": "1.50", b"\xff": b"\xff"})
    connection.execute(f"UPDATE {NAMESPACE} SET city = 'Bonn', new = 1 WHERE total = 1.5")
    assert client.get("json") == b'{"city":"Bonn","total":1.50, "new": 1}'
    assert 3_500 < client.ttl("json") <= 3_600
    assert client.hgetall("hash") == {b"city": b"Bonn", b"total": b"1.50", b"\xff": b"\xff", b"new": b"1"}


@pytest.mark.parametrize(
    ("old", "assignments", "new"),
    [
        ('{"a":1,"e":1e5,"d":1,"d":2}', "a = 2", '{"a":2,"e":1e5,"d":1,"d":2}'),
        ('{"a":1,"e":1e5,"d":1,"d":2}', "d = 3", '{"a":1,"e":1e5,"d":1,"d":3}'),
        (
            '{\n  "a" : "\\u00e9}",\n  "b\\"" : [ 1,2 ]\n}\n',
            "a = 'x', c = 1",
            '{\n  "a" : "x",\n  "b\\"" : [ 1,2 ], "c": 1\n}\n',
        ),
        ('{"o":{"x":1.0,"y":{}},"z":1.0}', "o.x = 1, o.y.n = true", '{"o":{"x":1,"y":{"n": true}},"z":1.0}'),
        ("{ }", "a = 1, b = '{}'::json", '{"a": 1, "b": {} }'),
        ('{"a":{"b":1},"c":[1,2]}', "a = 5, c = NULL", '{"a":5,"c":null}'),
        ('{"c":[ {"d":1.0,"e":2} , 3 ]}', "c[0].d = 5, c[2] = 4", '{"c":[ {"d":5,"e":2} , 3, 4 ]}'),
        ('{"c":[1,2, 3]}', "c = '[1,3]'::json", '{"c":[1, 3]}'),
    ],
)
def test_the_rest_of_a_json_text_stays(client: Any, connection: Any, old: str, assignments: str, new: str) -> None:
    client.set("k", old)
    client.hset("h", "json", old)
    connection.execute(f"UPDATE {NAMESPACE} SET {assignments} WHERE key = 'k'")
    inside = ", ".join([f"json.{one}" for one in assignments.split(", ")])
    connection.execute(f"UPDATE {NAMESPACE} SET {inside} WHERE key = 'h'")
    assert client.get("k").decode() == new
    assert client.hget("h", "json").decode() == new


@pytest.mark.parametrize(("old", "new"), [("[ ]\n", "[5 ]\n"), ("[1] ", "[1, 5] ")])
def test_an_item_is_appended_to_an_array_with_spaces(client: Any, connection: Any, old: str, new: str) -> None:
    client.set("k", old)
    connection.execute(f"UPDATE {NAMESPACE} SET value = value || [5]")
    assert client.get("k").decode() == new


def test_each_statement_of_a_script_has_its_own_error(store: Redis, client: Any, tmp_path: Path) -> None:
    """The shell sends statements together, and Redis refuses some of them."""
    client.rpush("queue", 1)
    client.sadd("tags", 1)
    client.mset({"a": 1, "b": 1})
    file = tmp_path / "updates.kvql"
    file.write_text("UPDATE a 2;\nUPDATE queue 5;\nUPDATE tags 5;\nUPDATE b 2;\n", encoding="utf-8")
    command = [Path(sys.executable).parent / "kvql", "run", file, store.url(DATABASE, "?write=yes")]
    done = preloaded.run([*command, "--continue"], capture_output=True, text=True, check=False)
    assert ":2:1: the value of key queue is a Redis list" in done.stderr
    assert ":3:1: the value of key tags is a Redis set" in done.stderr
    assert "2 statements executed, 2 failed" in done.stderr
    assert client.mget("a", "b") == [b"2", b"2"]

    client.mset({"a": 1, "b": 1})
    done = preloaded.run(command, capture_output=True, text=True, check=False)
    assert ":2:1: the value of key queue is a Redis list" in done.stderr
    assert client.mget("a", "b") == [b"2", b"1"]


def test_more_pairs_than_a_commit_can_change_need_batches(client: Any, connection: Any) -> None:
    client.mset({f"k{number}": number for number in range(5_000)})
    with pytest.raises(kvql.Error, match="cannot change more than 1,000 pairs at once") as failed:
        connection.execute(f"DELETE FROM {NAMESPACE} WHERE value % 2 = 0")
    assert "BATCHES" in str(failed.value.hint) and client.dbsize() == 5_000
    assert connection.execute(f"DELETE FROM {NAMESPACE} WHERE value % 2 = 0 BATCHES").rowcount == 2_500
    assert connection.execute(f"UPDATE {NAMESPACE} SET value = value + 1 BATCHES OF 300").rowcount == 2_500
    assert sorted(map(int, client.mget(client.keys()))) == list(range(2, 5_001, 2))


def test_a_dry_run_reads_each_pair_once(client: Any, connection: Any) -> None:
    client.mset({f"k{number}": number for number in range(5_000)})
    client.config_resetstat()
    assert len(connection.execute(f"DRY RUN UPDATE {NAMESPACE} SET value = value + 1 BATCHES").fetchall()) == 5_000
    calls = {name: figures["calls"] for name, figures in client.info("commandstats").items()}
    assert calls["cmdstat_pttl"] == 5_000 and calls["cmdstat_mget"] < 50 and "cmdstat_get" not in calls


@pytest.mark.guarantee("external-redis")
def test_batches_of_two_clients(store: Redis, client: Any) -> None:
    """Both change all pairs at once. A batch that conflicts is read again, and changes each of its pairs once."""
    client.mset(dict.fromkeys([f"k{number}" for number in range(1_000)], 0))

    def change() -> int:
        with store.connect(DATABASE, "?write=yes") as connection:
            statement = f"UPDATE {NAMESPACE} SET value = value + 1 BATCHES OF 70"
            return sum([connection.execute(statement).rowcount for _ in range(3)])

    with ThreadPoolExecutor() as threads:
        assert [done.result() for done in [threads.submit(change) for _ in range(2)]] == [3_000, 3_000]
    assert set(client.mget(client.keys("*"))) == {b"6"}


KINDS = {
    b"string": lambda client, key: client.set(key, '{"n": 1}'),
    b"hash": lambda client, key: client.hset(key, mapping={"n": 1, "m": "x"}),
    b"list": lambda client, key: client.rpush(key, 1, 2),
    b"set": lambda client, key: client.sadd(key, 1, 2),
    b"zset": lambda client, key: client.zadd(key, {"a": 1}),
    b"stream": lambda client, key: client.xadd(key, {"n": 1}),
}
STATEMENTS = [
    "UPDATE {key} 5", "UPDATE {key} (value)", "PUT {key} 5", "UPSERT {key} 5", "EXPIRE {key} 2h", "DELETE {key}",
    "RENAME KEY {key} TO other", "UPDATE {db} SET n = 2 WHERE key = '{key}'", "TRUNCATE NAMESPACE {db}",
    "UPDATE {db} SET n = coalesce(n, 0) + 1 WHERE n IS NOT NULL", "UPDATE {db} SET value = 5 WHERE key = '{key}'",
    "DELETE FROM {db} WHERE key = '{key}' AND n = 1", "UPDATE {db} SET key.ttl = 2h WHERE key = '{key}'",
    "INSERT INTO {db} VALUES ('{key}', 1) ON CONFLICT DO UPDATE SET value = 1", "DELETE FROM {db} WHERE key ^= '{key}'",
    "UPDATE {db} SET value = '{}' WHERE key = '{key}' BATCHES",
]  # fmt: skip


@pytest.mark.guarantee("external-redis")
def test_no_statement_changes_a_type_or_another_pair(client: Any, connection: Any) -> None:
    """Run random statements on keys of all types, and compare the keys that they do not name."""
    chance = random.Random(20)
    for _ in range(150):
        client.flushdb()
        for kind, make in KINDS.items():
            make(client, kind)
            client.pexpire(kind, 3_600_000)
        before = {kind: client.dump(kind) for kind in KINDS}
        key, statement = chance.choice([*KINDS]), chance.choice(STATEMENTS)
        text = statement.replace("{key}", key.decode()).replace("{db}", NAMESPACE)
        try:
            connection.execute(text)
        except kvql.Error:
            assert {kind: client.dump(kind) for kind in KINDS} == before, text
        for kind in KINDS:
            if client.exists(kind) or "DELETE" not in text:
                assert client.type(kind) == kind, text
                assert client.pttl(kind) > 3_500_000, text
            if kind != key and "WHERE n" not in text:
                assert client.dump(kind) == before[kind], text


def count(url: str, times: int, done: Any) -> None:
    with kvql.connect(url) as connection:
        for _ in range(times):
            connection.execute("UPDATE counter (value + 1)")
            connection.execute(f"UPDATE {NAMESPACE} SET n = n + 1 WHERE key ^= 'h'")
            done.value += 1


@pytest.mark.guarantee("external-redis")
def test_writers_and_a_crash_lose_no_update(store: Redis, client: Any) -> None:
    client.set("counter", 0)
    client.hset("h", "n", 0)
    rounds = enough(50, soak=100)
    context = multiprocessing.get_context("spawn")
    counts = [context.RawValue("i", 0) for _ in range(3)]
    url = store.url(DATABASE, "?write=yes")
    writers = [
        context.Process(target=count, args=(url, times, done))
        for times, done in zip((rounds, rounds, 1_000_000), counts, strict=True)
    ]
    for writer in writers:
        writer.start()
    wait_until(lambda: counts[2].value >= rounds // 2)
    os.kill(writers[2].pid or 0, signal.SIGKILL)
    for writer in writers:
        writer.join()
    done = sum(value.value for value in counts)
    # the killed process may have made one more change than it has counted
    assert done <= int(client.get("counter")) <= done + 1
    assert done <= int(client.hget("h", "n")) <= done + 1
