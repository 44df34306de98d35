"""At READ COMMITTED, no update is lost and constraints hold: with locks under load, and by guards alone."""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, nullcontext

import pytest
from kvql_server.executor.transactions.locking_and_retry import ReadCommitted
from kvql_server.frontends.local.single_writer_lock import WriteTurn

import kvql
from tests.repetitions import enough
from tests.servers import Server

TABLES = """
CREATE TABLE p (id integer PRIMARY KEY, name text UNIQUE, n integer);
CREATE TABLE c (id serial PRIMARY KEY, p integer REFERENCES p ON DELETE CASCADE);
CREATE TABLE d (id serial PRIMARY KEY, name text REFERENCES p (name) DEFERRABLE INITIALLY DEFERRED);
CREATE TABLE sums (id integer PRIMARY KEY, n integer);
INSERT INTO sums VALUES (0, 0), (1, 0), (2, 0);
"""
ADD = "UPDATE sums SET n = n + 1 WHERE id + 0 = :id"
STATEMENTS = [
    ADD,
    "INSERT INTO p VALUES (:id, :name, 0) ON CONFLICT (id) DO UPDATE SET n = p.n + 1",
    "INSERT INTO p VALUES (:id, :name, 0)",
    "UPDATE p SET name = :name WHERE id = :id",
    "DELETE FROM p WHERE id = :id",
    "INSERT INTO c (p) VALUES (:id)",
    "INSERT INTO d (name) VALUES (:name)",
    "DELETE FROM d WHERE name = :name",
]
BROKEN = """SELECT (SELECT count(*) FROM c WHERE p NOT IN (SELECT id FROM p)),
(SELECT count(*) FROM d WHERE name NOT IN (SELECT name FROM p)), count(*) - count(DISTINCT name) FROM p"""


def steps(con: kvql.Connection, seed: int, count: int, seen: Counter[str]) -> Iterator[None]:
    rng = random.Random(seed)
    for _ in range(count):
        chosen = rng.choices(STATEMENTS, k=rng.randint(1, 3))
        try:
            con.execute("BEGIN")
            for statement in chosen:
                con.execute(statement, {"id": rng.randrange(3), "name": rng.choice("abcd")})
                yield
            con.commit()
        except kvql.Error as e:
            seen[e.sqlstate] += 1
            con.rollback()
        else:
            seen["added"] += chosen.count(ADD)
            assert con.execute(BROKEN).fetchall() == [(0, 0, 0)]


@pytest.mark.guarantee("constraints")
@pytest.mark.long
def test_guards_alone_keep_the_data_right(tmp_path, monkeypatch):
    monkeypatch.setattr(WriteTurn, "is_free", lambda *_, **__: True)
    rng = random.Random(1)
    seen: Counter[str] = Counter()
    with ExitStack() as stack:
        options = {"isolation": "read committed", "autocommit": True}
        cons = [stack.enter_context(kvql.connect(tmp_path, **options)) for _ in range(3)]
        cons[0].executescript(TABLES)
        clients = [steps(con, seed, enough(200, soak=400), seen) for seed, con in enumerate(cons)]
        while clients:
            if next(client := rng.choice(clients), "ended"):
                clients.remove(client)
        assert cons[0].execute("SELECT sum(n) FROM sums").fetchall() == [(seen["added"],)]
    assert seen.keys() == {"added", "23503", "23505", "40001"}


@pytest.mark.parametrize(("change", "children"), [("n = 1", 1), ("name = 'b'", 0)])
def test_a_parent_may_change_until_the_last_step_of_a_commit(monkeypatch, tmp_path, change, children):
    async def before_commit(block, call) -> None:
        await original(block, call)
        with monkeypatch.context() as patch:
            patch.setattr(call.work, "is_interruptible", True)  # as on a server, where other requests can run here
            other.execute(f"UPDATE p SET {change}")

    original = ReadCommitted.before_commit
    monkeypatch.setattr(WriteTurn, "is_free", lambda *_, **__: True)
    with kvql.connect(tmp_path, isolation="read committed") as con, kvql.connect(tmp_path, autocommit=True) as other:
        other.executescript(f"{TABLES} INSERT INTO p VALUES (1, 'a', 0);")
        con.execute("INSERT INTO d (name) VALUES ('a')")
        monkeypatch.setattr(ReadCommitted, "before_commit", before_commit)
        with nullcontext() if children else pytest.raises(kvql.Error, match="could not serialize"):
            con.commit()
        assert other.execute(f"SELECT count(*), (SELECT count(*) FROM d) FROM p WHERE {change}").fetchone() == (
            1,
            children,
        )


@pytest.mark.long
def test_clients_at_once_keep_the_data_right_and_leave_no_lock(tmp_path):
    def client(seed: int) -> Counter[str]:
        seen: Counter[str] = Counter()
        with closing(server.connect(isolation="read committed")) as con:
            list(steps(con, seed, 50, seen))
        return seen

    with ExitStack() as stack:
        stack.callback((server := Server(tmp_path).start()).stop)
        admin = stack.enter_context(server.connect())
        admin.executescript(TABLES)
        seen = sum(stack.enter_context(ThreadPoolExecutor(6)).map(client, range(6)), Counter())
        assert admin.execute("SELECT sum(n) FROM sums").fetchall() == [(seen["added"],)]
        assert ("locks", None, None, 0) in admin.execute("SHOW STATUS").fetchall()
    assert seen.keys() - {"40P01", "40001"} == {"added", "23503", "23505"}, seen
    assert seen["40001"] < 6, "only a parent that changes during the commit itself can cause this"
