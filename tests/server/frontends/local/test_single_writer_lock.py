"""The transactions of a folder write one at a time."""

from __future__ import annotations

import asyncio
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
from kvql_server.engines.base import StoreFull
from kvql_server.engines.disk.os_files import OsFile
from kvql_server.executor import Executor, Work
from kvql_server.executor.prepared.deferred_counters import Postponed
from kvql_server.frontends.local import single_writer_lock

import kvql
from kvql.parse_cache import Texts
from tests import preloaded

ADD = "UPDATE t SET n = n + 1 WHERE id = 1"
ROW = "SELECT n FROM t WHERE id = 1"
HOLDER = "import kvql, sys; con = kvql.connect(sys.argv[1]); con.execute(sys.argv[2]); print(flush=True); input()"


@pytest.fixture
def path(tmp_path):
    with kvql.connect(tmp_path / "store") as con:
        con.execute("CREATE TABLE t (id integer PRIMARY KEY, n integer)")
        con.execute("INSERT INTO t VALUES (1, 0), (2, 0)")
    return tmp_path / "store"


@pytest.fixture
def two(path):
    with closing(kvql.connect(path)) as one, closing(kvql.connect(path, autocommit=True)) as other:
        yield one, other


@pytest.fixture
def never_idle(monkeypatch):
    monkeypatch.setattr(single_writer_lock, "IDLE_NS", 10**12)


def refusal(function, *arguments) -> kvql.Error:
    with pytest.raises(kvql.Error) as caught:
        function(*arguments)
    return caught.value


@pytest.mark.parametrize(
    ("isolation", "statements"),
    [
        ("serializable", [ADD]),
        ("serializable", ["BEGIN IMMEDIATE", ROW, ADD]),
        ("serializable", [f"{ROW} FOR UPDATE SKIP LOCKED", ADD]),
        ("serializable", ["LOCK TABLE t", ROW, ADD]),
        ("read committed", [ROW, ADD]),
    ],
)
def test_threads_wait_for_each_other(path, two, never_idle, isolation, statements):
    def work(_: int) -> None:
        with kvql.connect(path, isolation=isolation) as con:
            for _ in range(10):
                for statement in statements:
                    con.execute(statement)
                    time.sleep(0.001)
                con.commit()

    with ThreadPoolExecutor(3) as pool:
        list(pool.map(work, range(3)))
    assert two[1].execute(ROW).fetchone() == (30,)


def test_threads_that_begin_at_once_share_one_turn(two, monkeypatch):
    one, other = two
    create = single_writer_lock.WriteTurn.__init__

    def overtaken(turn, sharing) -> None:
        monkeypatch.undo()
        with ThreadPoolExecutor(1) as pool:
            pool.submit(other.execute, "BEGIN IMMEDIATE").result()
        create(turn, sharing)

    monkeypatch.setattr(single_writer_lock.WriteTurn, "__init__", overtaken)
    one.execute("BEGIN")
    one.execute(ROW)
    assert "another connection" in refusal(one.execute, f"{ROW} FOR UPDATE NOWAIT").message
    other.execute("COMMIT")
    one.rollback()
    one.execute(f"{ROW} FOR UPDATE NOWAIT")


async def test_tasks_wait_for_each_other(path, never_idle):
    async with kvql.aio.connect(path, autocommit=True) as con:

        async def add() -> None:
            async with con.transaction() as tx:
                await tx.execute(ADD)
                await asyncio.sleep(0.002)

        await asyncio.gather(*[add() for _ in range(6)])
        assert await (await con.execute(ROW)).fetchone() == (6,)


def test_one_thread_never_waits_and_guards_decide(two, monkeypatch):
    monkeypatch.delattr(single_writer_lock.WriteTurn, "wait")
    one, other = two
    for _ in range(10):  # the last ones are prepared
        one.execute(ADD)
        other.execute(ADD)
        assert refusal(one.commit).sqlstate == "40001"
        one.execute("SELECT n FROM t WHERE id = 2")
        other.execute(ADD)
        one.execute(ADD)
        one.commit()
    assert other.execute(ROW).fetchone() == (30,)


def test_a_move_causes_no_new_result_where_there_was_no_conflict(two):
    one, other = two
    one.execute(ROW)
    other.execute("INSERT INTO t VALUES (3, 0)")
    assert one.execute("DELETE FROM t WHERE id = 3").rowcount == 0
    one.commit()
    one.execute(ROW)
    other.execute("INSERT INTO t VALUES (4, 0)")
    one.execute("INSERT INTO t VALUES (4, 0)")
    assert refusal(one.commit).sqlstate == "40001"


@pytest.mark.parametrize("moving", [ADD, f"{ADD} AND n = 0"])
def test_a_move_causes_no_error_in_a_later_statement(two, moving):
    one, other = two
    one.execute("SELECT 1")
    other.execute(ADD)
    other.execute("INSERT INTO t VALUES (3, 0)")
    one.execute(moving)
    one.execute("SAVEPOINT s")
    assert refusal(one.execute, "INSERT INTO t VALUES (2, 7)").sqlstate == "23505"
    one.execute("ROLLBACK TO s")
    one.execute("INSERT INTO t VALUES (3, 7)")
    assert refusal(one.commit).sqlstate == "40001"
    assert other.execute("SELECT sum(n) FROM t").fetchone() == (1,)


def test_a_move_causes_no_wrong_value_in_a_later_statement(two):
    one, other = two
    one.execute("SELECT 1")
    other.execute("UPDATE t SET n = 1")
    one.execute(ADD)
    one.execute("UPDATE t SET n = 1 / (n - 1) WHERE id = 2")
    assert refusal(one.commit).sqlstate == "40001"
    assert other.execute("SELECT sum(n) FROM t").fetchone() == (2,)


@pytest.mark.parametrize(
    ("change", "statement"),
    [("INSERT INTO t VALUES (3, 0)", "INSERT INTO u VALUES (3)"), ("DELETE FROM u", "DELETE FROM t WHERE id = 1")],
)
def test_a_foreign_key_is_checked_on_the_snapshot(two, change, statement):
    one, other = two
    other.executescript("CREATE TABLE u (t integer REFERENCES t); INSERT INTO u VALUES (1)")
    one.execute("SELECT 1")
    other.execute(change)
    assert refusal(one.execute, statement).sqlstate == "23503"


@pytest.mark.parametrize(
    ("use", "change", "sqlstate"),
    [
        ("INSERT INTO u VALUES (3, 'b', 1)", ADD, "40001"),
        ("INSERT INTO u VALUES (3, 'b', 2)", ADD, "23505"),
        ("SELECT n FROM t ORDER BY id DESC LIMIT 1", ADD, "40001"),
        (ROW, "COMMENT ON TABLE t IS 'new'", "40001"),
    ],
)
def test_a_narrow_guard_turns_no_conflict_into_a_duplicate(two, use, change, sqlstate):
    one, other = two
    other.execute("CREATE TABLE u (id integer PRIMARY KEY, name text UNIQUE, t integer REFERENCES t)")
    one.execute(use)
    one.execute("INSERT INTO u VALUES (1, 'a', NULL)")
    other.execute(change)
    other.execute("INSERT INTO u VALUES (2, 'a', NULL)")
    assert refusal(one.commit).sqlstate == sqlstate


@pytest.mark.parametrize(("owner", "method"), [(Texts, "one"), (Executor, "execute")])
def test_a_holder_is_idle_only_between_its_statements(two, monkeypatch, owner, method):
    def is_free(waited_s: float) -> bool:
        work = Work(600, 0)
        work.begun_s -= waited_s
        return one._client._transport._session._shared.turn.is_free(work, blocks_thread=False)

    def slow(*arguments):
        seen.add((is_free(0), is_free(single_writer_lock.WAIT_S)))
        return original(*arguments)

    monkeypatch.setattr(single_writer_lock, "IDLE_NS", 0)
    one = two[0]
    one.execute(ADD)
    seen = set()
    original = getattr(owner, method)
    monkeypatch.setattr(owner, method, slow)
    one.execute(ROW)
    assert seen == {(False, True)}
    assert is_free(0)
    one.rollback()


def test_an_explicit_lock_lasts(two, monkeypatch):
    monkeypatch.setattr(single_writer_lock, "WAIT_S", 0.02)
    monkeypatch.setattr(single_writer_lock, "IDLE_NS", 1)
    one, other = two
    one.execute(f"{ROW} FOR UPDATE")
    for statement in (ADD, f"{ROW} FOR SHARE NOWAIT", "BEGIN IMMEDIATE"):
        error = refusal(other.execute, statement)
        assert (error.sqlstate, "another connection" in error.message) == ("55P03", True)
    assert other.execute(ROW).fetchone() == (0,)
    one.close()
    other.execute(ADD)


def test_only_the_connection_chooses_read_committed(path, two):
    with closing(kvql.connect(path, isolation="read committed")) as chosen:
        cases = [(chosen, "READ COMMITTED", 1), (chosen, "SERIALIZABLE", 0), (two[0], "READ COMMITTED", 0)]
        for con, level, seen in cases:
            con.execute(f"BEGIN ISOLATION LEVEL {level}")
            [before] = con.execute(ROW).fetchone()
            two[1].execute(ADD)
            assert con.execute(ROW).fetchone() == (before + seen,)
            con.commit()
    assert refusal(lambda: kvql.connect(path, isolation="snapshot")).sqlstate == "22023"


@pytest.mark.guarantee("locks")
@pytest.mark.long
@pytest.mark.parametrize(("statement", "is_killed"), [("BEGIN IMMEDIATE", True), (ADD, True), (ADD, False)])
def test_a_killed_or_idle_program_holds_nothing(path, two, monkeypatch, statement, is_killed):
    command = [sys.executable, "-c", HOLDER, str(path), statement]
    with preloaded.popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        try:
            assert holder.stdout.readline()
            if statement != ADD:
                assert f"process {holder.pid}" in refusal(two[1].execute, f"{ROW} FOR UPDATE NOWAIT").message
            if is_killed:
                holder.kill()
                holder.wait()
                monkeypatch.delattr(single_writer_lock.WriteTurn, "wait")
            monkeypatch.setattr(single_writer_lock, "WAIT_S", 10**6)
            assert two[1].execute(f"{ADD} RETURNING n").fetchone() == (1,)
        finally:
            holder.kill()


def test_a_generated_id_needs_no_sync_and_is_never_given_twice(path, two, monkeypatch):
    one, other = two
    other.execute("CREATE TABLE ids (id serial PRIMARY KEY, n integer)")

    def take(con) -> int:
        return con.execute("INSERT INTO ids (n) VALUES (?) RETURNING id", [1]).fetchall()[0][0]

    assert [take(one) for _ in range(10)] == list(range(1, 11))
    one.commit()
    syncs = []
    sync = OsFile.sync
    monkeypatch.setattr(OsFile, "sync", lambda file: (syncs.append(file), sync(file)))
    assert [take(one) for _ in range(3)] == [11, 12, 13]
    one.commit()
    assert len(syncs) == 1
    assert [take(con) for _ in range(8) for con in (one, other)] == list(range(14, 30))
    assert take(one) == 30
    one.rollback()
    assert other.execute("SELECT last_value FROM ids_id_seq").fetchone() == (30,)


TAKE = "INSERT INTO ids (n) VALUES (?) RETURNING id"
TAKER = f"""import kvql, os, sys
con = kvql.connect(sys.argv[1])
for n in range(1, 21):
    con.execute({TAKE!r}, [n])
    if n == 15:
        con.commit()
os.kill(os.getpid(), 9)
"""


@pytest.mark.long
def test_the_ids_of_a_killed_program_are_not_given_again(path, two):
    con = two[1]
    con.execute("CREATE TABLE ids (id serial PRIMARY KEY, n integer)")
    assert preloaded.run([sys.executable, "-c", TAKER, str(path)], check=False).returncode == -9
    assert con.execute("SELECT max(id) FROM ids").fetchone() == (15,)
    assert con.execute(TAKE, [0]).fetchall() == [(21,)]


def test_no_id_is_given_while_the_counters_do_not_fit_on_the_disk(two, monkeypatch):
    def refuse(_: Postponed) -> None:
        raise StoreFull("no space could be reserved for the log")

    one, other = two
    other.execute("CREATE TABLE ids (id serial PRIMARY KEY, n integer)")
    for n in range(20):
        one.execute(TAKE, [n])
        if n == 15:
            one.commit()
    monkeypatch.setattr(Postponed, "commit", refuse)
    for statement in ("INSERT INTO ids (n) VALUES (0)", "SELECT nextval('ids_id_seq')"):
        assert refusal(other.execute, statement).sqlstate == "53100"
    assert other.execute("DELETE FROM t").rowcount == 2
    monkeypatch.undo()
    assert other.execute(TAKE, [0]).fetchall() == [(21,)]
    one.commit()
    assert other.execute("SELECT count(DISTINCT id) FROM ids").fetchone() == (21,)
