"""A store with a replica gives what a store without one gives."""

from __future__ import annotations

import enum
import gc
import pickle
import random
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import Any

import pytest

import kvql
from kvql.replica import feed, local_reads
from kvql.replica.pairs import different_keys
from tests.kvql.client.proxy import Proxy
from tests.kvql.replica.parts import create_shop, opened, outcome, wait_for_error, wait_for_pairs
from tests.servers import PASSWORD, WAIT_S, Server, wait_until

VALUES = [
    None, True, False, 0, 1, -(2**63), 2**63, 1.0, -0.0, 1e300, float("nan"), float("inf"), Decimal("1.10"), "", "null",
    "{}", "é\0世", b"", b"\xff", datetime(2026, 1, 2, 3, 4, 5, 6, tzinfo=UTC), {}, [],
    {"b": [1, 1.5, None, True], "a": {"é": "\n\0\U0001f600"}},
    [2**64, -(2**63) - 1, 10**400, Decimal("0.1234567890123456789"), Decimal("1E+400"), 1e-7, -0.0],
]  # fmt: skip
KEYS = ["a", "B", "10", "9", "a b", "a.b", "é", "\uffee", "\U0001f600", "%", "x'y", "z" * 512]


class Name(enum.StrEnum):
    FIRST = "a"


ODD_KEYS = [Name.FIRST, "", " ", "absent", "a\0", "\ud800", "x" * 600, "1", "000000000001", 1, None, b"a", ("a",)]


@pytest.fixture(autouse=True)
def _patient(monkeypatch: pytest.MonkeyPatch) -> None:
    """On a busy machine, a server can be silent for seconds. The warning about that would count as a fault here."""
    monkeypatch.setattr(feed, "SILENCE_S", WAIT_S)
    monkeypatch.setattr(local_reads, "WARNS_S", WAIT_S)


@pytest.fixture
def shared(server_of: Callable[[str], Server]) -> Server:
    server = server_of("hashtable")
    server.drop_namespaces()
    return server


@pytest.fixture
def shop(shared: Server) -> None:
    create_shop(target=shared.url, password=PASSWORD, ca=shared.ca)


@pytest.fixture
def replica(shared: Server, shop: None) -> Iterator[kvql.Store]:
    with opened(shared, "shop") as store:
        yield store


@pytest.fixture
def plain(shared: Server) -> Iterator[kvql.Store]:
    with opened(shared, "shop", replica=False) as store:
        yield store


def reads(store: kvql.Store, keys: list[Any]) -> list[str]:
    of_key = [store.__getitem__, store.get, lambda key: store.get(key, 7), store.__contains__]
    whole = [
        lambda: list(store), lambda: list(store.keys()), lambda: list(store.items()), lambda: list(store.values()),
        lambda: (len(store), bool(store), store == {}), lambda: (1 in store.values(), ("a", 1) in store.items()),
        lambda: reversed(store), lambda: dict(store),
    ]  # fmt: skip
    return [outcome(lambda read=read, key=key: read(key)) for key in keys for read in of_key] + [*map(outcome, whole)]


def agree(replica: kvql.Store, plain: kvql.Store, keys: list[Any]) -> None:
    with replica.connection():
        pass  # the replica has all earlier commits afterwards
    assert reads(replica, keys) == reads(plain, keys)


@pytest.mark.guarantee("replicas")
@pytest.mark.long
def test_all_values_and_keys(shared: Server, replica: kvql.Store, plain: kvql.Store) -> None:
    pairs = {f"v{n}": value for n, value in enumerate(VALUES)} | dict.fromkeys(KEYS, 1)
    plain.update(pairs)
    agree(replica, plain, [*pairs, *ODD_KEYS])
    with opened(shared, "shop") as loaded:
        assert reads(loaded, [*pairs]) == reads(replica, [*pairs])
    assert type(replica) is kvql.Store and len(replica) == len(pairs)


TABLES = {
    "typed columns": [
        "CREATE TABLE shop (id int PRIMARY KEY, d date, b bytea, j jsonb, f float, m numeric(8,2), i interval)",
        "INSERT INTO shop VALUES (1, '2026-01-02', '\\x00ff', '[1.50]', 1.5, 2.5, '1 month')",
        "INSERT INTO shop (id) VALUES (2)",
        "ALTER TABLE shop ADD COLUMN n int DEFAULT 7", "UPDATE shop SET n = 8 WHERE id = 1",
        "ALTER TABLE shop RENAME COLUMN n TO z", "ALTER TABLE shop DROP COLUMN b", "ALTER TABLE shop ADD COLUMN e text",
        "ALTER TABLE shop ALTER COLUMN z TYPE text", "ALTER TABLE shop RENAME COLUMN d TO value",
        "ALTER TABLE shop DROP COLUMN value", "TRUNCATE shop", "RESTORE REVISION :last",
    ],
    "columns key and value": [
        "CREATE TABLE shop (key text PRIMARY KEY, value numeric(8,2))",
        "INSERT INTO shop VALUES ('a', 1), ('', 2), (' ', NULL), ('x:y%', 4), ('x0', 5)",
        "UPDATE shop SET key = 'absent' WHERE key = 'a'", "ALTER TABLE shop ALTER COLUMN value TYPE float",
        "RESTORE REVISION :last", "DELETE FROM shop WHERE value = 4", "PURGE FROM shop WHERE key = 'x0'",
        "ALTER TABLE shop RENAME COLUMN key TO k",
    ],
    "keys that move between rows": [
        "CREATE TABLE shop (id serial PRIMARY KEY, key text NOT NULL UNIQUE DEFERRABLE, value jsonb)",
        """INSERT INTO shop (key, value) VALUES ('a', '{"on": true}'), ('1', '[2]'), ('c', NULL)""",
        "UPDATE shop SET key = CASE key WHEN 'a' THEN '1' WHEN '1' THEN 'a' ELSE 'd' END",
        "ALTER TABLE shop ADD COLUMN n int DEFAULT 1",
    ],
    "other columns value": [
        "CREATE TABLE shop (id int PRIMARY KEY, \"Value\" timestamptz)", "INSERT INTO shop VALUES (1, 'infinity')",
        "ALTER TABLE shop DROP COLUMN \"Value\"", "ALTER TABLE shop ADD COLUMN value interval DEFAULT '1 day'",
    ],
    "an enum": [
        "CREATE TYPE mood AS ENUM ('on', 'off'); CREATE TABLE shop (key varchar(9) PRIMARY KEY, value mood)",
        "INSERT INTO shop VALUES ('a', 'on')", "ALTER TYPE mood RENAME VALUE 'on' TO 'yes'",
    ],
    "names and drops": [
        "CREATE NAMESPACE shop; INSERT INTO shop VALUES ('a', 1)", "DROP NAMESPACE shop", "RESTORE NAMESPACE shop",
        "PURGE FROM shop WHERE key = 'a'",
        "BEGIN; DROP NAMESPACE shop; CREATE TABLE shop (n int); CREATE TABLE other (n int); COMMIT",
        "INSERT INTO shop VALUES (1), (2); INSERT INTO other VALUES (3)",
        "BEGIN; ALTER TABLE shop RENAME TO t; ALTER TABLE other RENAME TO shop; COMMIT",
        "ALTER TABLE shop RENAME TO gone", "RESTORE REVISION :last",
    ],
}  # fmt: skip


@pytest.mark.guarantee("replicas")
@pytest.mark.long
@pytest.mark.filterwarnings("error::kvql.ReplicaWarning")
@pytest.mark.parametrize("story", TABLES)
def test_tables_while_they_change(shared: Server, story: str) -> None:
    first, *steps = TABLES[story]
    with shared.connect() as admin:
        admin.executescript(first)
        with opened(shared, "shop") as replica, opened(shared, "shop", replica=False) as plain:
            for step in steps:
                admin.executescript(step, {"last": admin.last_revision})
                wait_until(lambda: outcome(lambda: [*replica.items()]) == outcome(lambda: [*plain.items()]))
                agree(replica, plain, ["a", "", "1", "000000000001", "x:y%"])
                # after a restart, a difference from a fresh load would count as a restore
                with pickle.loads(pickle.dumps(replica)) as loaded:  # noqa: S301 - opening would create a dropped namespace
                    loaded._replica.load()
                    assert not different_keys(replica._replica._copy.pairs, loaded._replica._copy.pairs)
            assert replica.restores == 0


@pytest.mark.long
@pytest.mark.parametrize(
    "script",
    [
        "CREATE TABLE shop (key int PRIMARY KEY, value text); INSERT INTO shop VALUES (1, 'x')",
        "CREATE TABLE shop (key text, n int); INSERT INTO shop VALUES ('a', 1), ('a', 2), (NULL, 3)",
        "CREATE VIEW shop AS SELECT 'a' AS key, 1 AS value",
    ],
)
def test_a_table_without_a_copy_is_read_on_the_server(shared: Server, script: str) -> None:
    with shared.connect() as admin:
        admin.executescript(script)
    with opened(shared, "shop") as replica, opened(shared, "shop", replica=False) as plain:
        with pytest.warns(kvql.ReplicaWarning, match="reading from the server instead") as caught:
            agree(replica, plain, ["a", "1"])
        assert len(caught) == 1 and replica.age == 0


def test_a_returned_value_is_a_copy(replica: kvql.Store) -> None:
    replica["a"] = {"list": [1]}
    for value in (replica["a"], next(iter(replica.values())), next(iter(replica.items()))[1]):
        value["list"].append(2)
    assert replica["a"] == {"list": [1]}


def test_an_iteration_has_one_state(replica: kvql.Store) -> None:
    replica.update(a=1, b=1, c=1)
    items = iter(replica.items())
    assert next(items) == ("a", 1)
    replica.update(b=2, d=2)
    del replica["c"]
    assert list(items) == [("b", 1), ("c", 1)]


def test_dict_has_one_state(shared: Server, shop: None) -> None:
    def decoder(value: int) -> int:
        with store.connection() as con:
            con.execute("DELETE FROM shop")
        return value

    with opened(shared, "shop", decoder=decoder) as store:
        for whole in (dict, lambda store: {**store}):
            store.update(a=1, b=2, c=3)
            assert whole(store) == {"a": 1, "b": 2, "c": 3} and whole(store) == {}
        store.update(a=1)
        keys = list(store.keys())
        store.clear()
        assert outcome(lambda: store[keys[0]]) == "KeyError('a')"


def test_coders_and_pickles(shared: Server, shop: None) -> None:
    with opened(shared, "shop", encoder=pickle.dumps, decoder=pickle.loads, max_stale=timedelta(hours=1)) as store:
        store["a"] = {1}
        assert store.incr("n") == store["n"] == 1 and dict(store.items()) == {"a": {1}, "n": 1}
        with pickle.loads(pickle.dumps(store)) as copy:  # noqa: S301 - our own pickle
            copy["b"] = 2j
            assert (copy["a"], copy["b"]) == ({1}, 2j) and copy._replica.options.max_stale_s == 3600


@pytest.mark.guarantee("replicas")
@pytest.mark.long
def test_own_writes_are_seen_at_once(shared: Server, shop: None, monkeypatch: pytest.MonkeyPatch) -> None:
    """Only the connection of the replica is slow, so each write is confirmed long before its event arrives."""
    proxy = Proxy(shared.port)
    chance, model = random.Random(1), {}
    with opened(shared, "shop", replica=False) as store, opened(shared, "shop", port=proxy.port) as slow:
        proxy.delay_s = 0.01
        monkeypatch.setattr(store, "_replica", slow._replica)

        def in_transaction(key: str, n: int) -> None:
            with store.transaction():
                store[key] = n
                assert store[key] == n and key in list(store)

        def by_statement(key: str, n: int) -> None:
            with store.connection() as con:
                con.execute("UPSERT ? ?", [key, n])
                con.execute("INSERT INTO other VALUES (?, 1)", [f"k{n}"])

        for n in range(60):
            key = chance.choice("abc")
            match chance.randrange(9):
                case 0:
                    assert store.pop(key, None) == model.pop(key, None)
                case 1:
                    assert store.setdefault(key, n) == model.setdefault(key, n)
                case 2:
                    model[key] = store.incr(key)
                case 3:
                    assert store.add(key, n) == (model.setdefault(key, n) == n)
                case 4:
                    store.clear()
                    model.clear()
                case 5:
                    with pytest.raises(kvql.DataError):
                        store.update({key: n, "": 0})
                    model[key] = n
                case _:
                    chance.choice([store.set, in_transaction, by_statement])(key, n)
                    model[key] = n
            assert dict(store.items()) == model
        with shared.connect("shop") as other:
            for n, look in enumerate(
                [lambda: store.add("a", 0), lambda: store.transaction().run(lambda _: store["a"])]
            ):
                other.execute("UPSERT a ?", [-n])
                look()
                assert store["a"] == -n
    proxy.close()


def test_a_rolled_back_transaction_is_never_seen(replica: kvql.Store) -> None:
    with ThreadPoolExecutor(1) as other, pytest.raises(ZeroDivisionError), replica.transaction():
        replica["a"] = 1
        assert (len(replica), dict(replica.items())) == (1, {"a": 1})
        assert other.submit(len, replica).result() == 0
        raise ZeroDivisionError
    assert replica == {}


@pytest.mark.long
def test_threads_see_only_whole_commits(replica: kvql.Store, plain: kvql.Store) -> None:
    is_done = threading.Event()

    def read() -> None:
        while not is_done.is_set():
            first, last = replica.get("k0000", 0), replica.get("k1499", 0)
            assert first <= last <= replica.get("k0000", 0) and len(set(replica.values())) < 2
            assert len(replica) in (0, 1500)

    with ThreadPoolExecutor(1) as threads:
        reading = threads.submit(read)
        try:
            for n in range(1, 9):
                with plain.transaction():
                    plain.update({f"k{at:04}": n for at in range(1500)})
            wait_until(lambda: replica.get("k0000") == 8)
        finally:
            is_done.set()
        reading.result()


def test_add_and_touch(target: dict[str, Any]) -> None:
    create_shop(**target)
    with kvql.open(**target, namespace="shop", replica=True, encoder=str, decoder=int) as store:
        assert [store.add("a", 1, ttl=3600), store.add("a", 2), store["a"]] == [True, False, 1]
        assert [store.touch("absent", 5), store.touch("a"), "absent" in store] == [False, True, False]
        with store.connection() as con:
            assert con.execute("SELECT value, key.ttl").fetchall() == [("1", None)]
        assert store.touch("a", timedelta(milliseconds=1))
        wait_until(lambda: "a" not in store)
        assert [store.touch("a", 5), store.add("a", 3), store["a"]] == [False, True, 3]
        for use in (lambda key, ttl: store.add(key, 1, ttl), store.touch):
            assert [outcome(lambda use=use, one=one: use(*one))[:9] for one in [("a", 0), (1, 5)]] == [
                "DataError",
                "TypeError",
            ]


def test_add_gives_the_default_time_to_live() -> None:
    with kvql.open(":memory:") as store, store.connection() as con:
        con.execute("ALTER NAMESPACE main SET (default_ttl = '1h')")
        assert store.add("a", 1) and store.add("b", 2, ttl=60)
        times = con.execute("SELECT key.ttl ORDER BY key").fetchall()
        assert [ttl and round(ttl / timedelta(minutes=1)) for (ttl,) in times] == [60, 1]


@pytest.mark.long
def test_only_one_caller_adds(target: dict[str, Any]) -> None:
    with kvql.open(**target, replica=True) as store, ThreadPoolExecutor(4) as threads:
        added = list(threads.map(store.add, ["lock"] * 12, range(12)))
        assert added.count(True) == 1 and store["lock"] == added.index(True)


@pytest.mark.long
def test_the_size_is_limited(shared: Server, plain: kvql.Store, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(local_reads, "_FULL_PAUSES_S", (0.05, 1, 0.05))
    plain["a"] = 1
    with opened(shared, "shop", max_bytes=300_000) as store:
        for large in ({"b": "x" * 300_000}, {f"k{n}": n for n in range(2000)}):
            with plain.transaction():
                plain.update(large)
            wait_for_error(store, "53400")
            with pytest.raises(
                kvql.OperationalError, match=r"too large for a replica of 300,000 bytes(.|\n)*max_bytes"
            ):
                opened(shared, "shop", max_bytes=300_000)
            with plain.connection() as con:
                con.execute("DELETE FROM shop WHERE key <> 'a'")
            wait_for_pairs(store, {"a": 1})


@pytest.mark.parametrize(
    "options",
    [{"max_stale": 0}, {"max_stale": "5s"}, {"max_stale": float("nan")}, {"max_bytes": 0}, {"max_bytes": "1"}],
)
def test_wrong_options(options: dict[str, Any]) -> None:
    with pytest.raises(kvql.DataError, match=f"invalid {next(iter(options))}="):
        kvql.open(":memory:", replica=True, **options)


def our_threads() -> set[threading.Thread]:
    return {thread for thread in threading.enumerate() if thread.name.startswith("kvql ")}


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::ResourceWarning")
@pytest.mark.parametrize("closes", [True, False])
def test_no_thread_outlives_its_store(target: dict[str, Any], closes: bool) -> None:
    before = our_threads()  # those of earlier tests may end at any time
    store = kvql.open(**target, replica=True)
    store.on_change(lambda change, store=store: store.get("a"))
    assert len(our_threads() - before) == 2
    if closes:
        store.close()
        assert {outcome(read) for read in (store.popitem, store.__len__, lambda s=store: s["a"])} == {
            "InterfaceError 08003"
        }
    del store
    wait_until(lambda: gc.collect() >= 0 and our_threads() <= before)
