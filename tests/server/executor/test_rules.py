"""What a rule can see of a statement, and the built-in rules."""

from __future__ import annotations

from unittest.mock import Mock

import pytest
from kvql_server.executor import rules
from kvql_server.executor.limits import reversibility

from kvql import errors
from kvql.protocol.commands import COMMANDS
from kvql.v1 import kvql_pb2 as pb
from tests.server.executor.stages import request_of

SCHEMA = (
    "CREATE TABLE a (id int PRIMARY KEY)",
    "CREATE TABLE b (id int PRIMARY KEY)",
    "CREATE VIEW v AS SELECT id FROM a",
    "CREATE VIEW w AS SELECT id FROM v JOIN b USING (id)",
    "CREATE MATERIALIZED VIEW m AS SELECT id FROM a",
)


async def submission(stages, statement) -> rules.Submission:
    stages.submitted.clear()
    await stages.pipeline.authorize(stages.call(statement))
    return stages.submitted[0]


async def test_a_rule_sees_the_user_and_whether_the_statement_writes(stages):
    for text, writes in (("GET a", False), ("PUT a 1", True), ("DRY RUN PUT a 1", True), ("DROP TABLE t", True)):
        statement = await submission(stages, text)
        assert (statement.user, statement.writes, statement.settings) == ("ann", writes, stages.executor.settings)


async def test_only_the_execution_has_the_values(stages):
    statement = await submission(stages, "PUT secret 'secret' TTL 5s")
    assert b"secret" not in statement.request.SerializeToString()
    assert (statement.request.write.ttl_ms, statement.request.namespace) == (1, "main")
    assert statement.execution().request == request_of("PUT secret 'secret' TTL 5s")


@pytest.mark.parametrize(
    ("text", "namespaces", "targets"),
    [
        ("SELECT 1", "", ""),
        ("BEGIN", "", ""),
        ("CREATE ROLE r", "", ""),
        ("GET k", "main", ""),
        ("PUT k 1", "main", "main"),
        ("PUSH k 1", "main", "main"),
        (pb.Request(transfer={"key": "k", "namespace": "a"}), "main a", "main a"),
        ("SELECT key", "main", ""),
        (pb.Request(select={"namespace": "a", "from_session": True}), "a", ""),
        (pb.Request(select={"sources": [{"kind": pb.Source.MEMBERS}]}), "main", ""),
        (pb.Request(select={}, inputs=[{"namespace": "a"}]), "", ""),
        (pb.Request(truncate={}), "main", "main"),
        (pb.Request(transfer={"key": "k"}), "main", "main"),
        ("SELECT * FROM a JOIN b USING (id)", "a b", ""),
        ("SELECT * FROM a, b", "a b", ""),
        ("SELECT (SELECT max(id) FROM b) FROM a", "a b", ""),
        ("WITH q AS (SELECT * FROM a) SELECT * FROM q", "a", ""),
        ("SELECT * FROM HISTORY OF a", "a", ""),
        ("SELECT * FROM MEMBERS OF a", "a", ""),
        ("SELECT * FROM w", "w v a b", ""),
        ("SELECT * FROM w, v, a", "w v a b", ""),
        ("SELECT * FROM m", "m", ""),
        ("INSERT INTO b SELECT * FROM v", "b v a", "b"),
        ("DELETE FROM v", "v a", "v a"),
        ("UPDATE a SET id = b.id FROM b", "a b", "a"),
        ("WITH d AS (DELETE FROM b RETURNING id) SELECT * FROM d, a", "a b", ""),
        ("TRUNCATE a, b", "a b", "a b"),
        ("DROP TABLE a, b", "a b", "a b"),
        ("LOCK TABLE a, b", "a b", ""),
        ("ALTER TABLE a ADD COLUMN n int", "a", "a"),
        ("ALTER TABLE a RENAME TO n", "a n", "a n"),
        ("RESTORE NAMESPACE old AS n", "old n", "old n"),
        ("COMMENT ON TABLE a IS 'text'", "a", "a"),
        ("REFRESH MATERIALIZED VIEW m", "m", "m"),
        ("CREATE VIEW n AS SELECT * FROM v", "n v a", "n"),
        ("CREATE TABLE n AS SELECT * FROM a", "n a", "n"),
    ],
    ids=lambda value: value if isinstance(value, str) else "request",
)
async def test_a_rule_sees_every_table(stages, text, namespaces, targets):
    if {"v", "m"} & set(namespaces.split()):
        await stages.run(*SCHEMA)
    stages.refuse(lambda statement: statement.targets is None)
    statement = await submission(stages, text)
    assert (statement.namespaces, statement.targets) == (set(namespaces.split()), set(targets.split()))


@pytest.mark.parametrize("text", ["DROP INDEX i", "ALTER INDEX i RENAME TO j", "COMMENT ON INDEX i IS 'text'"])
async def test_a_rule_sees_the_table_of_an_index(stages, text):
    await stages.run(*SCHEMA, "CREATE INDEX i ON b (id)")
    stages.refuse(lambda statement: statement.targets is None)
    assert (await submission(stages, text)).targets & {"a", "b"} == {"b"}


async def test_a_write_in_with_has_its_own_target(stages):
    stages.refuse(lambda statement: statement.namespaces is None)
    await submission(stages, "WITH d AS (DELETE FROM b RETURNING id) INSERT INTO a SELECT * FROM d")
    assert [(one.namespaces, one.targets) for one in stages.submitted] == [({"a", "b"}, {"a"}), ({"a", "b"}, {"b"})]


@pytest.mark.parametrize(("text", "namespaces"), [("GET k", {"main"}), (pb.Request(), set())], ids=["GET", "INFO"])
async def test_the_tables_of_a_redis_command_are_found_without_the_catalog(stages, monkeypatch, text, namespaces):
    monkeypatch.delattr(type(stages.executor.catalog), "namespace")  # its authorization can't wait for MongoDB
    stages.refuse(lambda statement: statement.namespaces != namespaces)
    await stages.pipeline.authorize(stages.call(text), "ANY")
    assert stages.submitted[0].targets == set()


async def test_a_rule_sees_behind_a_view_of_the_open_transaction(stages):
    await stages.run(SCHEMA[0], "BEGIN", SCHEMA[2])
    stages.refuse(lambda statement: "a" in statement.namespaces)
    assert await stages.failure("SELECT * FROM v") == errors.PERMISSION_DENIED


async def test_a_rule_about_tables_prevents_reuse_only_for_views(stages):
    await stages.run(*SCHEMA)
    assert stages.pipeline.authorize_reuse(stages.call("SELECT * FROM v")).is_reusable
    stages.refuse(lambda statement: "b" in statement.namespaces)
    assert stages.pipeline.authorize_reuse(stages.call("SELECT * FROM a")).is_reusable
    assert not stages.pipeline.authorize_reuse(stages.call("SELECT * FROM v")).is_reusable


@pytest.mark.parametrize(
    ("text", "limits"),
    [
        ("GET a", []),
        ("SELECT * FROM t LIMIT 1", [1]),
        ("SELECT (SELECT id FROM t LIMIT 2) FROM t LIMIT 1", [1, 2]),
        ("INSERT INTO t SELECT (SELECT id FROM t LIMIT 2) FROM t LIMIT 1", [1, 2]),
        ("DELETE FROM t WHERE id IN (SELECT id FROM t LIMIT 2)", [2]),
        (pb.Request(assertion={"subqueries": [{"limit": 1}, {"limit": 2}]}), [1, 2]),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_queries_in_finds_each_query_once(text, limits):
    assert sorted(query.limit for query in rules.queries_in(request_of(text))) == limits


def test_a_request_without_a_command_has_no_queries():
    assert rules.queries_in(pb.Request()) == []


@pytest.mark.parametrize("is_limited", [False, True])
async def test_only_the_definitions_of_a_limited_user_are_checked_for_reversibility(stages, monkeypatch, is_limited):
    checked = []
    monkeypatch.setattr(reversibility, "check_request", lambda call, command: checked.append(command))
    stages.lane.account = Mock(rows_max=10 if is_limited else None)
    for text in ("GET a", "PUT a 1", "DROP TABLE a, b", "PURGE FROM t WHERE id = 1", "TRUNCATE t", "VACUUM"):
        await submission(stages, text)
    await stages.pipeline.authorize(stages.call("TRUNCATE t"), "FLUSHDB")
    assert checked == (["drop", "purge_rows", "truncate", "vacuum"] if is_limited else [])


def test_the_check_for_reversibility_is_skipped_only_for_reads_and_changes_of_rows(stages):
    assert not [name for name in rules.HARMLESS if COMMANDS[name].writes]
    assert all(COMMANDS[name].writes for name in rules.WRITES)
    assert not stages.pipeline.authorize_reuse(stages.call("DROP TABLE t")).is_reusable
