"""Each stage of the pipeline by itself. ``prepared/test_contract.py`` checks that every path calls the stages."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager, suppress
from time import monotonic
from unittest.mock import AsyncMock, Mock

import pytest
from kvql_server.engines.base import Absent, Conflict, StoreFull
from kvql_server.executor import Pages, pipeline, rules, statement_metrics
from kvql_server.executor.handlers import Steps
from kvql_server.request import secrets
from kvql_server.request.context import SUBQUERIES_MAX
from kvql_server.system.figures import BOUNDS_S
from msgspec.structs import replace

from kvql import errors
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from tests.server.executor.stages import ANN, denial, request_of

TABLE = "CREATE TABLE t (id int PRIMARY KEY, v int)"
CONFLICT = Conflict(Absent("main", "a"), 0)

# ── authorize ─────────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize("text", ["COMMIT", "ROLLBACK", "EXPLAIN SELECT 1", "EXPLAIN DELETE FROM t"])
async def test_no_rule_refuses_the_end_of_a_transaction_or_explain(stages, text):
    stages.refuse(lambda statement: True)
    await stages.pipeline.authorize(stages.call(text))
    assert not stages.submitted


@pytest.mark.parametrize("before", [(), ("BEGIN", "SAVEPOINT s")], ids=["autocommit", "transaction"])
@pytest.mark.parametrize(
    "text",
    ["BEGIN", "SAVEPOINT s", "RELEASE s", "ROLLBACK TO s", "SELECT 1", "PUT a 1", "DRY RUN PUT a 1",
     "EXPLAIN ANALYZE SELECT 1", "CREATE NAMESPACE n"],
)  # fmt: skip
async def test_a_rule_can_refuse_any_other_statement(stages, before, text):
    await stages.run("SELECT 1", *before)
    stages.refuse(lambda statement: True)
    assert await stages.failure(text) == errors.PERMISSION_DENIED


async def test_a_refusal_aborts_the_transaction(stages):
    await stages.run("BEGIN")
    stages.refuse(lambda statement: statement.command == "transaction")
    assert await stages.failure("SAVEPOINT s") == errors.PERMISSION_DENIED
    assert await stages.failure("SELECT 1") == "25P02"


async def test_an_empty_request_is_submitted_only_for_a_redis_command(stages):
    await stages.pipeline.authorize(stages.call(pb.Request()))
    await stages.pipeline.authorize(stages.call(pb.Request()), "INFO")
    assert [(one.command, one.redis_command, one.writes) for one in stages.submitted] == [("", "INFO", False)]


async def test_rules_run_in_the_order_of_their_definition(stages):
    order = []
    first = Mock(side_effect=lambda statement: order.append(1))
    assert rules.rule(first) is first
    rules.rule(lambda statement: order.append(2))
    await stages.run("SELECT 1")
    assert order == [1, 2]


async def test_each_write_in_with_is_submitted_with_its_own_request(stages):
    text = """WITH q AS (SELECT 1), d AS (DELETE FROM t RETURNING id), u AS (UPDATE t SET v = 1 RETURNING id)
              SELECT * FROM q, d, u"""
    await stages.pipeline.authorize(stages.call(text))
    commands = ["writing_select", "delete_rows", "update_rows"]
    assert [one.command for one in stages.submitted] == commands
    assert [one.request.WhichOneof("command") for one in stages.submitted] == commands
    assert [one.execution().request.WhichOneof("command") for one in stages.submitted] == commands


async def test_a_write_in_the_last_permitted_subquery_is_submitted(stages):
    request = request_of("SELECT 1")
    request.queries.extend([pb.SelectCommand()] * (SUBQUERIES_MAX - 1))
    request.queries.add(write=request_of("DELETE FROM t"))
    await stages.pipeline.authorize(stages.call(request))
    assert stages.submitted[-1].command == "delete_rows"


@pytest.mark.parametrize("before", ["SELECT 1", "BEGIN"])
async def test_rules_see_resolved_names_and_computed_keys(stages, before):
    await stages.run(TABLE, before)
    stages.refuse(lambda statement: "t" in statement.namespaces or "ab" in statement.execution().request.write.keys)
    assert await stages.failure("SELECT * FROM public.t") == errors.PERMISSION_DENIED
    await stages.run("ROLLBACK", before)
    assert await stages.failure("PUT ('a' || 'b') 1") == errors.PERMISSION_DENIED


@pytest.mark.parametrize(
    ("text", "is_allowed"),
    [("SELECT * FROM t", True), ("DRY RUN DELETE FROM t", True), ("EXPLAIN DELETE FROM t", True),
     ("DELETE FROM t", False), ("EXPLAIN ANALYZE DELETE FROM t", False), ("CREATE NAMESPACE n", False),
     ("WITH d AS (DELETE FROM t RETURNING id) SELECT * FROM d", False)],
)  # fmt: skip
async def test_a_read_only_transaction_refuses_writes_before_they_run(stages, text, is_allowed):
    await stages.run("BEGIN READ ONLY")
    if is_allowed:
        await stages.pipeline.authorize(stages.call(text))
    else:
        with pytest.raises(errors.Error, match="read-only transaction") as raised:
            await stages.pipeline.authorize(stages.call(text))
        assert raised.value.sqlstate == errors.READ_ONLY


@pytest.mark.parametrize(
    ("text", "is_allowed"),
    [("DELETE FROM {}", True), ("WITH d AS (DELETE FROM {} RETURNING id) SELECT * FROM d", True),
     ("DELETE FROM t", False), ("DROP TABLE {}", False), ("TRUNCATE {}", False),
     ("WITH d AS (DELETE FROM t RETURNING id) DELETE FROM {}", False),
     ("WITH d AS (DELETE FROM {} RETURNING id) DELETE FROM t", False)],
)  # fmt: skip
async def test_a_read_only_transaction_may_change_only_the_rows_of_temporary_tables(stages, text, is_allowed):
    await stages.run("BEGIN READ ONLY")
    stages.lane.path = Mock(temporary="pg_temp_1")
    authorizing = stages.pipeline.authorize(stages.call(text.format("pg_temp_1.scratch")))
    if is_allowed:
        await authorizing
    else:
        with pytest.raises(errors.Error, match="read-only transaction"):
            await authorizing


async def test_a_read_only_transaction_accepts_a_redis_command_without_an_equivalent(stages):
    await stages.run("BEGIN READ ONLY")
    await stages.pipeline.authorize(stages.call(pb.Request()), "INFO")
    assert stages.submitted[-1].redis_command == "INFO"


async def test_a_stamp_ignores_the_access_mode_of_the_current_transaction(stages):
    await stages.run("BEGIN READ ONLY")
    assert stages.pipeline.authorize_reuse(stages.call("PUT a 1")).is_reusable


@pytest.mark.parametrize("condition", [lambda statement: True, lambda statement: not statement.execution()])
def test_a_refusal_or_a_look_at_the_values_prevents_reuse(stages, condition):
    stages.refuse(lambda statement: statement.redis_command == "GET" and condition(statement))
    assert stages.pipeline.authorize_reuse(stages.call()).is_reusable
    assert not stages.pipeline.authorize_reuse(stages.call(), "GET").is_reusable


def test_a_catalog_that_must_be_fetched_prevents_reuse(stages, monkeypatch):
    monkeypatch.setattr(type(stages.executor.catalog), "namespace", lambda *_: asyncio.sleep(0))
    stages.refuse(lambda statement: not statement.namespaces)
    assert not stages.pipeline.authorize_reuse(stages.call()).is_reusable


def test_a_stamp_relies_on_the_settings_that_the_rules_have_read(stages):
    stages.refuse(lambda statement: statement.settings.savepoints_max == 7)
    stamp = stages.pipeline.authorize_reuse(stages.call())
    stages.configure(expression_steps_max=15)
    assert stamp.holds(stages.pipeline.policy)
    stages.configure(savepoints_max=7)
    assert not stamp.holds(stages.pipeline.policy)


def test_a_connection_with_its_own_limits_has_its_own_policy(stages):
    settings = replace(stages.executor.settings, savepoints_max=7)
    assert stages.executor.with_settings(settings).pipeline.policy.settings is settings
    assert stages.pipeline.policy.settings is stages.executor.settings


# ── commit ────────────────────────────────────────────────────────────────────────────────────────────────────────


class Committing:
    """A pending commit, an admission and an engine in one, which lists the steps that the pipeline takes."""

    writes = ("write",)

    def __init__(self, stages, *outcomes, commits=(), is_clear=True, has_locks=True, has_effects=True, refusal=None):
        self.call = stages.call()
        self.steps = []
        self.commits = commits
        self.has_locks = has_locks
        self.has_effects = has_effects
        self.key = Mock(committed=lambda: self.steps.append("key"))
        self._outcomes = list(outcomes)
        self._is_clear = is_clear
        self._refusal = refusal
        self._pipeline = pipeline.Pipeline(self, stages.pipeline.policy, self, stages.pipeline.meter)

    def commit(self):
        return self._pipeline.commit(self.call, self)

    def is_clear(self, call, writes):
        assert (call, writes) == (self.call, self.writes)
        return self._is_clear

    async def commit_many(self, commits):
        assert commits == self.commits
        self.steps.append("engine")
        return self._outcomes

    async def collect(self, call):
        self.steps.append("collect")
        if self._refusal == "collect":
            raise denial()
        return "collected"

    @asynccontextmanager
    async def admitted(self, call, writes, *, has_locks):
        assert (call, writes, has_locks) == (self.call, "collected", self.has_locks)
        if self._refusal == "admit":
            raise denial()
        self.steps.append("admit")
        yield "permit"
        self.steps.append("evict")

    async def send(self, call, permit):
        assert permit == "permit"
        self.steps.append("send")
        if self._refusal == "send":
            raise denial()
        return self._outcomes.pop(0)

    def close(self, outcome):
        self.steps.append(("close", outcome))

    async def take_effect(self, call):
        self.steps.append(("effect", call.work.revision))


async def test_clear_commits_go_straight_to_the_engine(stages):
    pending = Committing(stages, 4, 5, 6, commits=("a", "b", "c"))
    assert await pending.commit() == 6
    assert pending.steps == ["engine", "key", ("effect", 6)]


@pytest.mark.parametrize("has_locks", [False, True])
@pytest.mark.parametrize(("commits", "is_clear"), [((), True), (("a",), False)])
async def test_any_other_commit_is_sent_while_it_is_admitted(stages, commits, is_clear, has_locks):
    pending = Committing(stages, 5, commits=commits, is_clear=is_clear, has_locks=has_locks)
    assert await pending.commit() == 5
    assert pending.steps == ["collect", "admit", "send", "evict", ("close", 5), "key", ("effect", 5)]


async def test_a_commit_that_asks_to_be_sent_again_is_admitted_again(stages):
    pending = Committing(stages, None, 5, has_effects=False)
    assert await pending.commit() == 5
    assert pending.steps == ["collect", *["admit", "send", "evict"] * 2, ("close", 5), "key"]


@pytest.mark.parametrize(("commits", "last_step"), [((), ("close", CONFLICT)), (("a",), "engine")])
async def test_nothing_follows_a_conflict(stages, commits, last_step):
    pending = Committing(stages, CONFLICT, commits=commits)
    assert await pending.commit() is CONFLICT
    assert (pending.steps[-1], pending.call.work.revision) == (last_step, 0)


@pytest.mark.parametrize("step", ["collect", "admit", "send"])
async def test_a_commit_that_fails_is_closed(stages, step):
    pending = Committing(stages, refusal=step)
    with pytest.raises(errors.Error):
        await pending.commit()
    assert pending.steps[-1] == ("close", None)


@pytest.mark.parametrize(("seen", "awaited"), [(0, 5), (4, 5), (9, 9)])
async def test_the_reply_waits_for_the_commit_and_for_all_that_it_has_seen(stages, seen, awaited):
    pending = Committing(stages, 5)
    pending.key = None
    pending.call.work.revision = seen
    await pending.commit()
    assert pending.call.work.revision == awaited


# ── finish ────────────────────────────────────────────────────────────────────────────────────────────────────────


def pages(error=None) -> Pages:
    async def produce():
        yield [(1,)]
        if error is not None:
            raise error

    return Pages(produce(), lambda: None)


async def read(rows: Pages) -> None:
    with suppress(errors.Error):
        async for _ in rows:
            pass


@pytest.mark.parametrize("keeps_details", [False, True])
async def test_statements_are_counted_and_timed(stages, monkeypatch, keeps_details):
    for module in (pipeline, statement_metrics):
        monkeypatch.setattr(module, "monotonic", lambda: 0.0)
    if keeps_details:
        stages.pipeline.meter.add_up()
    # A time that equals a bound belongs to that bound's bucket.
    for took_s, completed in ((BOUNDS_S[2], 0), (BOUNDS_S[2], 1), (BOUNDS_S[5], 20)):
        stages.pipeline.finish(stages.call(), "get", -took_s, Result(completed=completed))
    [(kind, timer)] = stages.figures.statements.items()
    assert (kind, timer.succeeded) == ("get", 22)
    assert {at: count for at, count in enumerate(timer.counts) if count} == {2: 2, 5: 1}
    assert timer.sum_s == pytest.approx(2 * BOUNDS_S[2] + BOUNDS_S[5])


def test_an_unexpected_exception_is_audited_but_not_counted(stages):
    stages.pipeline.finish(stages.call("TRUNCATE t"), "truncate", monotonic(), None)
    stages.pipeline.finish(stages.call(), "get", monotonic(), None)
    assert stages.audited() == [("truncate", "failed", "t")]
    assert not stages.figures.statements


@pytest.mark.parametrize(
    ("failure", "sqlstate"), [(denial(), errors.PERMISSION_DENIED), (MemoryError(), "53"), (StoreFull("full"), "53")]
)
async def test_the_executor_finishes_a_statement_with_the_error_that_it_raises(stages, monkeypatch, failure, sqlstate):
    monkeypatch.setattr(stages.executor, "dispatch", AsyncMock(side_effect=failure))
    raised = await stages.failure("GET a")
    assert raised.startswith(sqlstate)
    assert stages.figures.outcomes() == [("get", raised, 1), ("get", "ok", 0)]


async def test_the_executor_finishes_steps_with_their_kind_and_what_they_have_cleared(stages):
    steps = Steps(AsyncMock(return_value=Result()), 1, False, cleared=lambda: ["db1", "db2"])
    await stages.executor.execute(pb.Request(), stages.lane, ANN, stages.call().work, steps)
    assert stages.figures.outcomes() == [("redis", "ok", 1)]
    assert stages.audited() == [("flushdb", "ok", "db1"), ("flushdb", "ok", "db2")]


@pytest.mark.parametrize(("cause", "reported"), [(None, "in doubt"), (OSError("disk gone"), "disk gone")])
def test_only_an_unknown_outcome_stops_the_server(stages, cause, reported):
    unknown = errors.error(errors.OUTCOME_UNKNOWN, "in doubt")
    unknown.__cause__ = cause
    stages.pipeline.finish(stages.call(), "write", monotonic(), unknown)  # in embedded mode, nothing listens
    causes = []
    stages.pipeline.on_unknown_outcome = causes.append
    for error in (denial(), unknown):
        stages.pipeline.finish(stages.call(), "write", monotonic(), error)
    assert causes == [reported]
    assert stages.figures.failures["write", errors.OUTCOME_UNKNOWN] == 2


@pytest.mark.parametrize("error", [None, denial()])
async def test_a_streamed_query_is_finished_after_its_last_row(stages, monkeypatch, error):
    stages.pipeline.meter.add_up()
    call = stages.call("SELECT * FROM t")
    call.work.fingerprint = b"query"
    result = Result(rows=pages(error))
    stages.pipeline.finish(call, "select", 20.0, result)
    assert not stages.figures.statements
    call.work.fingerprint = b"the next statement of a script"
    monkeypatch.setattr(statement_metrics, "monotonic", lambda: 120.0)
    await read(result.rows)
    timer = stages.figures.statements["select"]
    assert (sum(timer.counts), timer.succeeded) == (1, error is None)
    assert timer.sum_s == 100
    assert stages.figures.failures.total() == (error is not None)
    assert stages.audited() == ([("select", "denied", "t")] if error else [])
    assert list(stages.figures.totals.by_key) == [("ann", hash(b"query"))]


async def test_a_watch_is_counted_when_it_starts_and_audited_when_it_is_denied(stages):
    result = Result(rows=pages(denial()))
    stages.pipeline.finish(stages.call("WATCH t"), "watch", monotonic(), result)
    assert stages.figures.outcomes() == [("watch", "ok", 1)]
    await read(result.rows)
    assert stages.figures.outcomes() == [("watch", "ok", 1)]
    assert stages.audited() == [("watch", "denied", "t")]


async def test_a_lane_without_a_client_is_not_audited(stages):
    stages.lane.peer = None
    result = Result(rows=pages(denial()))
    stages.pipeline.finish(stages.call("SELECT 1"), "select", monotonic(), result)
    await read(result.rows)
    await stages.run(TABLE)
    assert not stages.logged()


@pytest.mark.parametrize("has_secrets", [False, True])
async def test_reads_of_secrets_are_logged_at_the_start_and_the_end_of_a_query(stages, monkeypatch, has_secrets):
    logged = []
    monkeypatch.setattr(secrets, "log_reads", logged.append)
    call = stages.call("SELECT 1")
    call.work.secrets = {"vault": {"a": None}} if has_secrets else None
    result = Result(rows=pages())
    stages.pipeline.finish(call, "select", monotonic(), result)
    assert logged == [call] * has_secrets
    await read(result.rows)
    assert logged == [call, call] * has_secrets
