"""Prepared statements answer as the executor does, hold no data, and are bounded."""

from __future__ import annotations

import asyncio
import contextvars
import gc
import json
import random
import subprocess
import sys
import time
from collections import Counter
from contextlib import ExitStack, suppress
from types import BuiltinFunctionType, ModuleType

import pytest
from kvql_server.catalog.auth import LOCAL, Principal
from kvql_server.engines.entries import Entry
from kvql_server.executor import Lane, step
from kvql_server.statements.prepared import plan_cache, policy
from kvql_server.transaction import Transaction
from msgspec.structs import replace

import kvql
import kvql.aio
from kvql.compiler import compile_statement
from kvql.errors import Error
from tests import clocks, preloaded
from tests.golden import harness
from tests.repetitions import enough
from tests.twin.roads.documents import KEYS, SELECTS, WRITES, document, parameters

NEVER, NOW = 10**9, 1_800_000_000_000_000
SCRIPTS = [path for path in harness.scripts() if not (read := harness.read(path)).server and not read.users]


@pytest.fixture
def answered(monkeypatch):
    """Count the results that prepared functions return."""
    counts, run = Counter(), plan_cache.Statement.run

    def counting(self, *arguments):
        result = run(self, *arguments)
        counts["prepared"] += result is not None
        return result

    monkeypatch.setattr(plan_cache.Statement, "run", counting)
    return counts


def executor_of(connection):
    return connection._client._transport._store._shared.executor


@pytest.mark.long
@pytest.mark.parametrize("path", SCRIPTS, ids=lambda path: f"{path.parent.name}/{path.stem}")
def test_golden_scripts_that_are_prepared_at_once(path, monkeypatch):
    monkeypatch.setattr(policy, "AFTER", 1)
    script = harness.read(path)
    with kvql.connect(":memory:", autocommit=True) as first:
        steps = harness.through_api(script, lambda _: kvql.Connection(first._client.sibling(), autocommit=True))
        assert harness.transcript(steps) == script.expected()


# ── generated statements ──────────────────────────────────────────────────────────────────────────────────────────

CHANGES = (
    "TRUNCATE NAMESPACE n", "DROP NAMESPACE n", "RESTORE NAMESPACE n", "CREATE NAMESPACE n", "CREATE NAMESPACE n",
    "CREATE NAMESPACE n (total INTEGER, name TEXT)", "CREATE NAMESPACE n (total DECIMAL NOT NULL, due TIMESTAMP)",
    "CREATE INDEX a ON n (total)", "CREATE INDEX b ON n (name, total)", "CREATE UNIQUE INDEX c ON n (due)",
    "DROP INDEX a", "DROP INDEX b", "DROP INDEX c", "ALTER NAMESPACE n SET (default_ttl = '2h')",
    "ALTER NAMESPACE n SET (default_ttl = NULL)", "REVOKE WRITE ON NAMESPACE n FROM ann",
    "REVOKE READ ON NAMESPACE m FROM ann", "REVOKE READ ON NAMESPACE n FROM ann", "GRANT READ ON NAMESPACE m TO ann",
    "GRANT WRITE ON NAMESPACE n WHERE KEY LIKE 'k1%' TO ann",
    *["GRANT READ, WRITE ON NAMESPACE n TO ann", "GRANT READ, WRITE ON NAMESPACE m TO ann"] * 3,
)  # fmt: skip
BLOCKS = ("BEGIN", "COMMIT", "COMMIT", "ROLLBACK", "SAVEPOINT s", "ROLLBACK TO s", "BEGIN READ ONLY")
OTHER_PROGRAM = f"""
import json, sys, kvql
from kvql_server.system import clock
clock.SystemClock.now = lambda self: {NOW}
connections = [kvql.connect(folder, autocommit=True, namespace="n") for folder in sys.argv[1:]]
for line in sys.stdin:
    for connection in connections:
        try:
            connection.execute(*json.loads(line))
        except kvql.Error:
            pass
    print(flush=True)
"""


class Side:
    """A store with a connection, and a lane as a server has it for the user ann."""

    def __init__(self, folder, after, stack, monkeypatch):
        self.connection = stack.enter_context(kvql.connect(folder, autocommit=True))
        self.connection.executescript(
            "CREATE NAMESPACE n; CREATE NAMESPACE m; USE n; CREATE USER ann PASSWORD 'a long secret';"
            "GRANT CREATE ON SCHEMA public TO ann"
        )
        self.executor, self.lane, self._after, self._patch = executor_of(self.connection), Lane("n"), after, monkeypatch
        stack.callback(self.lane.rollback)
        stack.callback(self.connection.rollback)
        transaction = Transaction(self.executor.engine, "")
        user = step(self.executor.catalog.user(transaction, "ann"))
        transaction.close()
        self.ann = Principal("ann", generation=user.generation, id=user.id)

    def _as_ann(self, text, given):
        request, shared = (
            compile_statement(kvql.parse(text)[0], given),
            self.connection._client._transport._store._shared,
        )
        session = self.connection._client._transport._of_lane(1)
        work = session.work(request)
        shared.lock.take(work)
        try:
            session._enter(request, request.WhichOneof("command"), work, True)
            result = step(self.executor.execute(request, self.lane, self.ann, work))
            rows = list(result.rows)
            return result.columns, rows, result.notices, result.revision, len(rows) or max(result.row_count, 0)
        finally:
            shared.release()
            shared.lock.release()

    def answer(self, door, text, given):
        self._patch.setattr(policy, "AFTER", self._after)
        try:
            if door == "ann":
                return repr(self._as_ann(text, given))
            if text == "GET ?" and door == "get":
                return repr(self.connection.get(given[0], "missing"))
            cursor = self.connection.execute(text, given)
            rows = cursor.fetchall() if cursor.description else None
            return repr((cursor.columns, rows, cursor.notices, cursor.revision, cursor.rowcount))
        except Error as e:
            return e.sqlstate, str(e), e.hint, e.item, e.part, self.connection.transaction_state


@pytest.mark.long
@pytest.mark.filterwarnings("ignore")
@pytest.mark.parametrize("seed", range(enough(2, soak=4)))
def test_generated_statements_answer_alike_prepared_and_not(seed, tmp_path, monkeypatch, answered):
    chance, folders = random.Random(seed), [str(tmp_path / "prepared"), str(tmp_path / "general")]
    clocks.freeze(monkeypatch, NOW)
    monkeypatch.setattr(policy, "SLOW_S", 60)
    with ExitStack() as stack:
        sides = [Side(*both, stack, monkeypatch) for both in zip(folders, (2, NEVER), strict=True)]
        command = [sys.executable, "-c", OTHER_PROGRAM, *folders]
        other = stack.enter_context(preloaded.popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))

        def compare(door, text, given=()):
            found, expected = [side.answer(door, text, given) for side in sides]
            assert found == expected, (door, text, given)
            answered["all"] += 1
            return found

        def elsewhere(text, given=()):
            print(json.dumps([text, given]), file=other.stdin, flush=True)
            assert other.stdout.readline() == "\n"

        for _ in range(enough(10, soak=20)):
            for text in ("CREATE NAMESPACE IF NOT EXISTS n", *CHANGES[-2:]):
                elsewhere(text)
            for key in KEYS[:6]:
                elsewhere(f"INSERT INTO {chance.choice('nnm')} VALUES (?, ?)", [key, document(chance)])
            door, texts = chance.choice(["program", "get", "ann"]), chance.sample([*SELECTS, *WRITES], 6)
            for _ in range(80):
                kind = chance.random()
                if kind < 0.015:
                    elsewhere(chance.choice(CHANGES))
                elif kind < 0.025:
                    compare("program", chance.choice(CHANGES))
                elif kind < 0.08:
                    elsewhere("UPSERT ? ?", [chance.choice(KEYS), document(chance)])
                elif kind < 0.14:
                    compare(door, chance.choice(BLOCKS))
                elif compare(door, text := chance.choice(texts), parameters(text, chance))[0] == "25P02":
                    compare(door, "ROLLBACK")
            compare(door, "COMMIT")
            compare("program", "SELECT key, value, key.expires_at, key.version, key.revision, key.updated_by FROM n")
    assert answered["prepared"] > answered["all"] // 5


# ── single cases ──────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.fixture
def con(tmp_path):
    with kvql.connect(tmp_path, autocommit=True) as connection:
        connection.executescript("CREATE NAMESPACE m; CREATE NAMESPACE n; USE n; CREATE INDEX ON n (name)")
        for key in KEYS:
            for namespace in "nm":
                value = {"total": 1, "name": key, "tags": ["a"], "hidden1": "hidden2"}
                connection.execute(f"INSERT INTO {namespace} VALUES (?, ?)", [key, value])
        yield connection


USUAL = (
    "GET ?",
    "SELECT value WHERE key = ?",
    "SELECT key, total FROM n WHERE name = ?",
    "SELECT count(*), sum(total) FROM n WHERE key >= ?",
    "SELECT n.total, m.name FROM n JOIN m ON m.key = n.name WHERE n.key = ?",
    "UPSERT ? 1 TTL 1h",
    "UPDATE n SET total = total + 1 WHERE key = ? RETURNING total",
    "INSERT INTO n VALUES (?, 1) ON CONFLICT (key) DO UPDATE SET total = n.total + 1",
    "DELETE FROM n WHERE key = ?",
    "INSERT OR REPLACE INTO n SELECT key, value FROM m WHERE key = ?",
    "UPDATE n SET total = m.total + 1 FROM m WHERE m.key = n.name AND n.key = ?",
    "DELETE FROM n WHERE key = (SELECT name FROM m WHERE key = ?)",
)


@pytest.mark.parametrize("in_transaction", [False, True])
@pytest.mark.parametrize("text", USUAL)
def test_a_repeated_statement_is_prepared(con, answered, text, in_transaction):
    con.autocommit = not in_transaction
    for key in KEYS:
        con.execute(text, [key])
    assert answered["prepared"] >= 3


def test_a_scan_of_columns_is_planned_once_for_each_execution(con, monkeypatch):
    con.execute("INSERT INTO m SELECT 'n' || n, n FROM generate_series(1, 12000) AS n")
    monkeypatch.setattr(plan_cache, "_prepared", lambda *_: pytest.fail("a function would read too many pairs"))
    for least in range(12):
        assert con.execute("SELECT count(*) FROM m WHERE value > ?", [least]).fetchall() == [(12_000 - least,)]


async def test_statements_are_prepared_in_asyncio(answered):
    async with kvql.aio.connect(":memory:") as connection:
        for number in range(20):
            await connection.execute("UPSERT ? ?", ["a", number])
            assert await connection.get("a") == number
        async with connection.transaction() as transaction:
            for number in range(10):
                await transaction.execute("UPSERT ? ?", ["a", number])
                committed = await asyncio.create_task(connection.get("a"), context=contextvars.Context())
                assert (await transaction.get("a"), committed) == (number, 19)
        with pytest.raises(kvql.InterfaceError, match="has ended"):
            await transaction.get("a")
    assert answered["prepared"] > 40


def test_a_prepared_read_sees_that_a_pair_has_expired(con, monkeypatch):
    con.execute("UPSERT a 1 TTL 1h")
    assert [con.get("a") for _ in range(10)] == [1] * 10
    later = time.time_ns() + 2 * 3600 * 10**9
    monkeypatch.setattr(time, "time_ns", lambda: later)
    clocks.freeze(monkeypatch, later // 1000)
    assert con.get("a") is None


def test_executemany_in_a_transaction_names_the_row_that_fails(con):
    con.execute("BEGIN")
    with pytest.raises(kvql.DataError, match=r"division by zero, at rows\[7\]"):
        con.executemany("UPDATE n SET total = 8 / ? WHERE key = ?", [(7 - at, key) for at, key in enumerate(KEYS)])
    assert con.transaction_state == "failed"
    con.rollback()
    assert con.execute("SELECT sum(total) FROM n").fetchall() == [(8,)]


def reached(start):
    """Yield all objects that ``start`` keeps in memory, without modules, classes and their functions."""
    seen, work = {id(start)}, [start]
    while work:
        yield (item := work.pop())
        for one in () if isinstance(item, ModuleType | type | BuiltinFunctionType) else gc.get_referents(item):
            is_global = isinstance(one, dict) and one is vars(sys.modules.get(one.get("__name__"), sys))
            if id(one) not in seen and not is_global and type(one).__name__ not in ("Transaction", "Call"):
                seen.add(id(one))
                work.append(one)


def is_prepared(con, answered, user, text, given=()):
    executor, before = executor_of(con), answered["prepared"]
    request = compile_statement(kvql.parse(text)[0], given)
    with suppress(Error):
        list(step(executor.execute(request, Lane("n"), replace(LOCAL, name=user), executor.work())).rows)
    return answered["prepared"] > before


def test_functions_hold_no_pairs(con, answered):
    for text in [text for text in USUAL if text.startswith("SELECT")]:
        assert [is_prepared(con, answered, "ann", text, [key]) for key in KEYS][-1]
    found = list(reached(executor_of(con).plan_cache))
    assert not [one for one in found if isinstance(one, Entry)]
    # a cache of the process is reached too, and it has the table names of earlier tests, such as "hidden"
    assert not [one for one in found if isinstance(one, str) and ("hidden1" in one or "hidden2" in one)]


@pytest.mark.long
def test_a_user_with_many_statements_forgets_only_own_functions(con, answered, monkeypatch):
    monkeypatch.setattr(plan_cache, "SHARE_BYTES", 1024 * 1024)
    usual = "SELECT value FROM n WHERE key = 'a'"
    for user in ("ann", "eve"):
        assert [is_prepared(con, answered, user, usual) for _ in range(3)] == [False, False, True]
    for number in range(450):
        is_prepared(con, answered, "eve", f"SELECT value AS v{number // 3} FROM n WHERE key = 'a'")
    assert is_prepared(con, answered, "ann", usual)
    assert not is_prepared(con, answered, "eve", usual)
    assert plan_cache.SHARE_BYTES // 2 < executor_of(con).plan_cache.size < 2 * plan_cache.SHARE_BYTES


@pytest.mark.long
def test_many_users_forget_the_oldest_functions(con, answered, monkeypatch):
    monkeypatch.setattr(plan_cache, "TOTAL_BYTES", 100_000)
    usual = "SELECT value FROM n WHERE key = 'a'"
    for number in range(150):
        is_prepared(con, answered, f"user{number // 3}", usual)
        assert executor_of(con).plan_cache.size < 100_000
    assert is_prepared(con, answered, "user49", usual)
    assert not is_prepared(con, answered, "user0", usual)


def test_long_constants_are_left_to_the_executor(con, answered):
    text = "SELECT value FROM n WHERE key = 'a' || ?"
    assert [is_prepared(con, answered, "ann", text, ["b"]) for _ in range(3)] == [False, False, True]
    assert not is_prepared(con, answered, "ann", text, ["b" * 5_000])
    assert not is_prepared(con, answered, "ann", text, ["b" * 100_000])


@pytest.mark.parametrize(("first", "second"), [([1.0], [True]), ([1, None], [True, None]), ([1, 0.5], [True, 0.5])])
def test_constants_that_only_python_calls_equal_do_not_share_a_function(first, second):
    with kvql.connect(":memory:", autocommit=True) as con:
        con.executescript("CREATE TABLE t (x INTEGER); INSERT INTO t VALUES (1)")
        query = "SELECT x FROM t WHERE x = ANY (?)"
        assert [con.execute(query, [first]).fetchall() for _ in range(6)] == [[(1,)]] * 6
        with pytest.raises(kvql.ProgrammingError, match="x cannot be BOOLEAN"):
            con.execute(query, [second])


@pytest.mark.parametrize("special", range(1, 4))
@pytest.mark.parametrize(
    "expression",
    ["jsonb_set(d, '{{a}}', '{}')", "jsonb_insert(d, '{{b}}', '{}')", "jsonb_typeof('{}')", "d -> 'a' @> '{}'"],
)
def test_a_constant_that_the_builder_has_dropped_is_still_checked(expression, special, monkeypatch):
    constants = ["null" if at == special else str(at) for at in range(6)]

    def answers(after):
        monkeypatch.setattr(policy, "AFTER", after)
        with kvql.connect(":memory:", autocommit=True) as con:
            con.executescript("CREATE TABLE t (d JSONB); INSERT INTO t VALUES ('{\"a\": 4}')")
            executor = executor_of(con)
            for one in constants:
                request = compile_statement(kvql.parse_statement(f"SELECT {expression.format(one)} FROM t"))
                request.postgres = True
                yield list(step(executor.execute(request, Lane("n"), LOCAL, executor.work())).rows)

    assert list(answers(3)) == list(answers(NEVER))
