"""In a transaction on a server, the gate takes the same locks and keeps the same guards as the general path."""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import pytest
from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.executor.prepared import in_transaction

from tests.server.executor.prepared.paths import LEVELS, WARM, Client, Gate, Postgres, Refused, Served
from tests.servers import WAIT_S, wait_until

SETUP = """
CREATE TABLE parents (id integer PRIMARY KEY, name text UNIQUE, n integer CHECK (n < 100));
CREATE TABLE children (id serial PRIMARY KEY, parent integer REFERENCES parents ON DELETE CASCADE);
CREATE TABLE notes (body text, at timestamptz DEFAULT statement_timestamp());
INSERT INTO parents VALUES (1, 'a', 0), (2, 'b', 0);
INSERT INTO children (parent) VALUES (2);
GRANT WRITE ON NAMESPACE * TO ann;
"""
READ = "SELECT n FROM parents WHERE id = ?"
ADD = "UPDATE parents SET n = n + ? WHERE id = ?"
ADOPT = "INSERT INTO children (parent) VALUES (?)"
NOTE = "INSERT INTO notes (body) VALUES (?)"
STATEMENTS = {
    "read": (READ, 1),
    "scan": ("SELECT id FROM parents WHERE n + 0 = ?", 0),
    "update": (ADD, 1, 1),
    "no row": (ADD, 1, 7),
    "unique value": ("UPDATE parents SET name = ? WHERE id = ?", "c", 1),
    "update by a scan": ("UPDATE parents SET n = 1 WHERE n + id = ?", 1),
    "insert": ("INSERT INTO parents VALUES (?, ?, 0)", 3, "c"),
    "conflict": ("INSERT INTO parents VALUES (?, ?, 0) ON CONFLICT DO NOTHING", 1, "c"),
    "child": (ADOPT, 1),
    "cascade": ("DELETE FROM parents WHERE id = ?", 2),
}


@pytest.fixture
def gate(monkeypatch):
    return Gate(monkeypatch)


@pytest.fixture
def store(gate, tmp_path):
    with ExitStack() as stack:
        served = Served(stack, tmp_path / "store")
        served.admin.executescript(SETUP)
        yield served


@pytest.fixture(
    params=[(kind, level) for kind in (Client, Postgres) for level in LEVELS],
    ids=lambda one: f"{one[0].__name__}-{one[1]}",
)
def client(request, store):
    kind, level = request.param
    with closing(kind(store, level)) as made:
        yield made


def warm_up(client, *statements):
    for _ in range(WARM):
        client.begin()
        for statement in statements:
            client.execute(*statement)
        client.end("ROLLBACK")


def lanes(store):
    return [lane for session in list(store.executor.sessions._open) for lane in session.lanes if lane.transaction]


def state(store):
    """Describe the only open transaction. Generated keys differ between two runs, so they are left out."""
    [lane] = lanes(store)
    transaction = lane.transaction
    reads = lane.block._kept if lane.block.reads_committed else transaction.guards.reads
    children = transaction.storage("children")

    def shown(storage, key):
        return storage, "" if storage == children else key

    return {
        "locks": [(kind, shown(storage, key), mode) for (kind, storage, key), mode in lane.locker.taken],
        "keys": {shown(*read) for read in reads.keys},
        "ranges": reads.ranges,
        "indexes": {(type(one), shown(one.namespace, getattr(one, "start", ""))) for one in reads.indexes},
        "parents": set(reads.parents),
        "stray reads": len(transaction.guards.reads.keys) if lane.block.reads_committed else 0,
        "writes": [shown(write.namespace, write.key) for page in transaction.writes.pages() for write in page],
        "history": transaction.writes.statements,
        "digest": {
            (storage, fields): (places.keys, places.prefixes, places.is_whole)
            for storage, groups in transaction.digest.tables.items()
            for fields, places in groups.items()
        },
    }


@pytest.mark.guarantee("serializability")
def test_a_statement_leaves_the_same_state_as_on_the_general_path(store, client, gate):
    for name, statement in STATEMENTS.items():
        gate.is_open = True
        warm_up(client, statement)
        outcomes = []
        for gate.is_open in (True, False):
            client.begin()
            gate.accepted.clear()
            result = client.execute(*statement)
            assert gate.accepted.total() == gate.is_open, name
            outcomes.append((result, state(store)))
            client.end("ROLLBACK")
        assert outcomes[0] == outcomes[1], name
        assert any(storage == SYSTEM_NAMESPACE for storage, _ in outcomes[0][1]["keys"]) or name in ("read", "scan")


@pytest.mark.parametrize(
    ("statement", "code"),
    [((ADD, 100, 1), "23514"), ((ADOPT, 7), "23503"), (("UPDATE parents SET name = ? WHERE id = ?", "b", 1), "23505")],
)
def test_a_violation_fails_its_own_statement(store, client, statement, code):
    warm_up(client, (ADD, 1, 1), (ADOPT, 1), STATEMENTS["unique value"])
    client.begin()
    with pytest.raises(Refused, match=code):
        client.execute(*statement)


def test_a_wait_is_left_to_the_general_path(store, client, gate):
    """The refused attempt keeps no lock, write or guard, and uses up no id."""
    warm_up(client, (ADOPT, 1))
    [(last,)] = store.admin.execute(f"{ADOPT} RETURNING id", [2]).fetchall()
    store.admin.executescript("BEGIN; SELECT * FROM parents WHERE id = 1 FOR UPDATE")
    client.begin()
    gate.accepted.clear()
    with ThreadPoolExecutor() as threads:
        insert = threads.submit(client.execute, ADOPT, 1)
        wait_until(lambda: store.executor.locks.queues)
        store.admin.commit()
        assert insert.result(WAIT_S) == 1
    assert not gate.accepted["insert"]
    client.end()
    assert store.admin.execute("SELECT id FROM children WHERE parent = 1").fetchall() == [(last + 1,)]
    assert not store.executor.locks.holders


def test_a_refused_attempt_releases_its_locks(store, client, monkeypatch):
    warm_up(client, (ADOPT, 1))
    store.admin.executescript("BEGIN; SELECT * FROM parents WHERE id = 1 FOR UPDATE")
    locks = len(store.executor.locks.holders)
    seen = []

    async def execute(request, *more):
        if request.HasField("insert"):
            seen.append(len(store.executor.locks.holders))
            lanes(store)[0].locker.release()
            lanes(store)[1].locker.release()
        return await general(request, *more)

    general = store.executor.execute
    monkeypatch.setattr(store.executor, "execute", execute)
    client.begin()
    client.execute(ADOPT, 1)
    assert seen == [locks]


def test_a_write_finds_a_row_that_has_changed_since_the_snapshot(store, client):
    warm_up(client, (READ, 2), (ADD, 1, 1))
    with client.unit():
        client.execute(READ, 2)
        store.admin.execute(ADD, [10, 1])
        client.execute(ADD, 1, 1)
    assert store.admin.execute(READ, [1]).fetchall() == [(11,)]


def test_a_statement_outside_a_transaction_waits_for_its_locks(store, client):
    warm_up(client, (ADD, 1, 1))
    for _ in range(WARM):
        store.admin.execute(ADD, [0, 1])
    client.begin()
    client.execute(ADD, 1, 1)
    with ThreadPoolExecutor() as threads:
        update = threads.submit(store.admin.execute, ADD, [10, 1])
        wait_until(lambda: store.executor.locks.queues)
        client.end()
        update.result(WAIT_S)
    assert store.admin.execute(READ, [1]).fetchall() == [(11,)]


def test_a_query_sees_the_newest_commits_after_an_explicit_lock(store, client):
    warm_up(client, (READ, 1), (READ, 2))
    client.begin()
    client.execute(READ, 2)
    store.admin.execute(ADD, [10, 1])
    client.execute("SELECT n FROM parents WHERE id = 2 FOR UPDATE")
    assert client.execute(READ, 1) == [(10,)]


def test_a_query_sees_the_definitions_of_its_own_transaction(store, client):
    warm_up(client, (READ, 1))
    store.admin.execute("GRANT ADMIN ON NAMESPACE * TO ann")
    warm_up(client, (READ, 1))
    client.begin()
    client.execute(READ, 1)
    client.execute("SAVEPOINT s")
    client.execute("TRUNCATE parents CASCADE")
    assert client.execute(READ, 1) == []
    client.execute("ROLLBACK TO s")
    assert client.execute(READ, 1) == [(0,)]
    client.execute("ALTER TABLE parents RENAME COLUMN n TO m")
    with pytest.raises(Refused, match="42703"):
        client.execute(READ, 1)


def test_each_statement_has_its_own_time(store, client):
    warm_up(client, (NOTE, "warm"))
    with client.unit():
        client.execute(NOTE, "first")
        client.execute(NOTE, "second")
    assert store.admin.execute("SELECT count(DISTINCT at) FROM notes").fetchall() == [(2,)]


def test_a_child_outside_a_transaction_waits_for_the_lock_on_its_parent(store, client):
    for _ in range(WARM):
        store.admin.execute(ADOPT, [1])
    client.begin()
    client.execute("DELETE FROM parents WHERE id = 1")
    with ThreadPoolExecutor() as threads:
        insert = threads.submit(store.admin.execute, ADOPT, [1])
        wait_until(lambda: store.executor.locks.queues or insert.done())
        client.end()
        assert insert.exception(WAIT_S).sqlstate == "23503"


def test_currval_follows_an_insert(client):
    insert = (f"{ADOPT} RETURNING id", 1)
    warm_up(client, insert)
    client.begin()
    assert client.execute(*insert) == client.execute("SELECT currval('children_id_seq')")


@pytest.mark.parametrize("level", LEVELS)
def test_a_query_fails_if_its_session_accepts_no_hidden_rows(store, gate, level):
    query = ("SELECT key FROM main WHERE key = ?", "a")
    store.admin.executescript(
        "PUT a 1; REVOKE READ, WRITE ON NAMESPACE * FROM ann; GRANT READ ON NAMESPACE main WHERE key LIKE 'a%' TO ann"
    )
    with closing(Postgres(store, level)) as client:
        warm_up(client, query)
        assert gate.accepted["select"]
        client.begin()
        client.execute("SET row_security = off")
        with pytest.raises(Refused, match="42501"):
            client.execute(*query)


def test_a_large_cascade_is_left_to_the_general_path(store, client, gate, monkeypatch):
    """The gate can neither let other requests run nor obey a deadline, so it gives up and keeps nothing."""
    delete = "DELETE FROM parents WHERE id = ?"
    warm_up(client, (delete, 2))
    store.admin.execute("INSERT INTO children (parent) SELECT 1 FROM generate_series(1, 5000)")
    monkeypatch.setattr(in_transaction, "thread_time", time.thread_time)
    gate.accepted.clear()
    with client.unit():
        assert client.execute(delete, 1) == 1
    assert not gate.accepted["delete_rows"]
    assert store.admin.execute("SELECT parent FROM children").fetchall() == [(2,)]
