"""A write that commits needs no confirmation, and still sees everything that another server has just done."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

import kvql
from tests.server.engines.mongodb import test_servers
from tests.server.engines.mongodb.confirmations import counting
from tests.server.engines.mongodb.test_servers import fails, rows
from tests.servers import ADMIN, PASSWORD

pytestmark = pytest.mark.long
servers = test_servers.servers
two = test_servers.two
ROUNDS = 6
"""A server polls the log four times a second, so it is out of date in most of these rounds."""


@pytest.mark.parametrize(
    "statements",
    [
        ["UPSERT a 2"],
        ["PUT b 1", "EXPIRE b 1h", "DELETE b"],
        ["INSERT INTO {} VALUES ('b', 1)", "UPDATE {} SET value = value + 1", "DELETE FROM {} WHERE key = 'b'"],
    ],
    ids=["upsert", "keys", "sql"],
)
def test_a_write_makes_no_confirmation(two, mongodb, statements):
    one, other, name = two
    turns = [one, other]

    def write():
        turns.reverse()
        for statement in statements:
            turns[0].execute(statement.format(name))

    with counting(mongodb) as confirmations:
        assert confirmations(write) == 0


@pytest.mark.guarantee("mongodb")
def test_values(two):
    one, other, name = two
    for _ in range(ROUNDS):
        one.execute("PUT a 1")
        other.execute("UPDATE a 2")
        one.execute("DELETE a")
        fails("02000", other, "UPDATE a 3")
        one.execute("PUT a 4")
        fails("23505", other, "PUT a 5")
        one.execute("PUT b 5")
        assert other.execute(f"UPDATE {name} SET value = value + 1").rowcount == 2
        one.execute("PUT c 9")
        assert other.execute(f"DELETE FROM {name} WHERE value = 9").rowcount == 1
        assert rows(one, "SHOW DATA") == [("a", 5), ("b", 6)]
        one.execute("DELETE a, b")


@pytest.mark.guarantee("mongodb")
@pytest.mark.parametrize("lock", ["SELECT key FROM {} WHERE key = 'a' FOR UPDATE", "LOCK TABLE {}"], ids=["row", "all"])
def test_locks(two, lock):
    one, other, name = two
    for number in range(3):
        other.execute("UPSERT a ?", [number])
        one.execute("BEGIN")
        one.execute(lock.format(name))
        fails("57014", other, "UPSERT a -1", timeout=0.3)
        one.execute("COMMIT")
        assert one.get("a") == number


@pytest.mark.guarantee("mongodb")
def test_privileges_and_definitions(two, servers):
    one, _, name = two
    one.executescript(f"CREATE TABLE {name}t (id int PRIMARY KEY, n int); GRANT READ ON NAMESPACE {name}t TO other")
    with servers[1].connect(name, "other") as guest:
        for number in range(ROUNDS):
            insert = f"INSERT INTO {name}t VALUES (?, 7)"
            one.execute(f"GRANT WRITE ON NAMESPACE {name}t TO other")
            guest.execute(insert, [number])
            one.execute(f"CREATE UNIQUE INDEX {name}i ON {name}t (n)")
            fails("23505", guest, insert, [-1])
            one.executescript(f"DROP INDEX {name}i; DELETE FROM {name}t")
            one.execute(f"ALTER TABLE {name}t ADD CONSTRAINT small CHECK (n < 5)")
            fails("23514", guest, insert, [-1])
            one.execute(f"ALTER TABLE {name}t DROP CONSTRAINT small")
            one.execute(f"REVOKE WRITE ON NAMESPACE {name}t FROM other")
            fails("42501", guest, insert, [-1])


@pytest.mark.guarantee("mongodb")
def test_quotas_and_eviction(two):
    one, other, name = two
    one.execute(f"ALTER NAMESPACE {name} SET (max_keys = 1)")
    for _ in range(ROUNDS):
        one.execute("PUT a 1")
        fails("53400", other, "PUT b 1")
        other.execute("DELETE a")
    one.execute(f"ALTER NAMESPACE {name} SET (max_keys = 3, evict = TRUE)")
    for number in range(ROUNDS):
        one.execute(f"DELETE FROM {name}")
        assert rows(other, "COUNT") == [(0,)]
        one.execute("PUT a 1, b 1, c 1")
        other.execute("PUT new ?", [number])
        assert rows(one, "COUNT") == [(3,)] and one.get("new") == number


@pytest.mark.guarantee("mongodb")
@pytest.mark.parametrize(
    "script",
    [
        "PUT {key} 1",
        "INSERT INTO {name} VALUES ('{key}', 1) RETURNING key",
        "BEGIN; PUT {key} 1; COMMIT",
        "PUT {key} 1; PUT {key}b 1; PUT {key}c 1",
    ],
    ids=["put", "returning", "transaction", "grouped"],
)
def test_concurrent_writers_fill_max_keys_exactly(servers, two, script):
    one, _, name = two
    one.execute(f"ALTER NAMESPACE {name} SET (max_keys = 10)")

    def fill(writer):
        with servers[writer % 2].connect(name) as connection, pytest.raises(kvql.Error) as raised:
            for number in range(11):
                connection.executescript(script.format(name=name, key=f"k{writer}_{number}"))
        return raised.value.sqlstate

    with ThreadPoolExecutor(8) as threads:
        assert set(threads.map(fill, range(8))) == {"53400"}
    assert rows(one, "COUNT") == [(10,)]


@pytest.mark.parametrize("options", ["", "WITH (max_keys = 1000)"], ids=["stale", "quota"])
@pytest.mark.parametrize("count", [1, 3], ids=["alone", "grouped"])
def test_a_discarded_attempt_does_not_change_lastval(two, options, count):
    one, other, name = two
    one.execute(f"CREATE TABLE {name}o (id serial PRIMARY KEY)")
    one.execute(f"CREATE TABLE {name}l (previous bigint, id serial PRIMARY KEY) {options}")
    for order in range(1, ROUNDS):
        other.execute(f"INSERT INTO {name}o DEFAULT VALUES")
        one.execute(f"INSERT INTO {name}l (previous) VALUES (NULL)")
        other.executescript(f"INSERT INTO {name}l (previous) VALUES (lastval());" * count)
        ids, previous = zip(*rows(one, f"SELECT id, previous FROM {name}l ORDER BY id")[-count:], strict=True)
        assert previous == (order, *ids[:-1])


def test_lastval_after_conflicts(two):
    one, other, name = two
    one.execute(f"CREATE TABLE {name}l (previous bigint, id serial PRIMARY KEY)")

    def insert(connection):
        [(last,)] = rows(connection, f"INSERT INTO {name}l (previous) VALUES (NULL) RETURNING id")
        for _ in range(15):
            statement = f"INSERT INTO {name}l (previous) VALUES (lastval()) RETURNING id, previous"
            [(new, previous)] = rows(connection, statement)
            assert previous == last
            last = new

    with ThreadPoolExecutor(2) as threads:
        list(threads.map(insert, [one, other]))


def test_a_discarded_attempt_does_not_change_settings(two, servers):
    one, _, name = two
    one.executescript(f"CREATE TABLE {name}t (id int PRIMARY KEY, v text); INSERT INTO {name}t VALUES (1, '')")
    login = {"user": ADMIN, "password": PASSWORD, "dbname": "kvql", "autocommit": True}
    with psycopg.connect(host="localhost", port=servers[1].postgres_port, **login) as client:
        client.execute("SET app.trail = ''")
        for number in range(1, ROUNDS):
            one.execute(f"UPDATE {name}t SET v = ?", [str(number)])
            client.execute(
                f"UPDATE {name}t SET v = set_config('app.trail', current_setting('app.trail') || 'x', false)"
            )
            assert rows(one, f"SELECT v FROM {name}t") == [("x" * number,)]
