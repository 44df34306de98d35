"""Which statements get an entry in the audit log, and what the entry says."""

from __future__ import annotations

from time import monotonic

import pytest
from kvql_server.model.permitted_key_ranges import denied

from kvql import errors
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from tests.server.executor.stages import PEER, denial

TABLE = "CREATE TABLE t (id int PRIMARY KEY)"
FAILURE = errors.error(errors.INVALID, "invalid")


def finish(stages, statement, outcome, cleared=()) -> None:
    call = stages.call(statement)
    stages.pipeline.finish(call, call.request.WhichOneof("command") or "redis", monotonic(), outcome, cleared)


@pytest.mark.parametrize(
    ("text", "action", "what", "detail"),
    [
        ("DELETE FROM t", "delete_rows", "t", "all pairs"),
        ("UPDATE t SET v = 1", "update_rows", "t", "all pairs"),
        ("EXPLAIN ANALYZE DELETE FROM t", "delete_rows", "t", "all pairs"),
        ("WITH d AS (DELETE FROM t RETURNING id) SELECT * FROM d", "delete_rows", "t", "all pairs"),
        ("TRUNCATE t, u CASCADE", "truncate", "t u", "cascade"),
        ("DROP TABLE t, u CASCADE", "drop", "t u", "cascade"),
        ("DROP NAMESPACE t PURGE", "drop_namespace", "t", "purge"),
        ("CREATE SCHEMA s", "create_schema", "s", ""),
        ("CREATE INDEX i ON t (v)", "create_index", "t", "index i"),
        ("CREATE INDEX ON t (v)", "create_index", "t", ""),
        ("ALTER TABLE t RENAME COLUMN v TO w", "alter", "t", "rename_column v w"),
        ("ALTER TABLE t ADD COLUMN v int, DROP COLUMN w", "alter", "t", "add_column v, drop_column w"),
        ("ALTER NAMESPACE t OWNER TO bob", "alter_namespace", "t bob", "owner bob"),
        ("ALTER NAMESPACE t SET (max_keys = 5)", "alter_namespace", "t", "max_keys = 5"),
        ("ALTER NAMESPACE t SET (history = INTERVAL '1 hour')", "alter_namespace", "t", "history = 1 hour"),
        ("GRANT READ, WRITE ON NAMESPACE t TO bob", "grant", "t bob", "READ, WRITE on t"),
        ("GRANT READ ON NAMESPACE t WHERE KEY LIKE 'a%' TO bob", "grant", "t bob", "READ on t where key like 'a%'"),
        ("REVOKE READ ON NAMESPACE * FROM bob", "revoke", "* bob", "READ on *"),
        ("GRANT staff TO bob", "grant", "staff bob", "role staff"),
        ("ALTER USER bob PASSWORD 'a long secret'", "alter_user", "bob", "password"),
        ("ALTER USER bob PASSWORD 'a long secret' RETAIN CURRENT PASSWORD", "alter_user", "bob",
         "password, current password retained"),
        ("ALTER USER bob DISCARD OLD PASSWORD", "alter_user", "bob", "old password discarded"),
        ("ALTER USER bob LOGIN", "alter_user", "bob", "login"),
        ("ALTER USER bob NOLOGIN", "alter_user", "bob", "nologin"),
        ("ALTER USER bob SET (max_changed_rows = 5)", "alter_user", "bob", "max_changed_rows = 5"),
        (pb.Request(restore_namespace={"namespace": "t", "name": "u"}), "restore_namespace", "t", "as u"),
        (pb.Request(restore_namespace={"namespace": "t"}), "restore_namespace", "t", ""),
        (pb.Request(restore_revision={"first": 3}), "restore_revision", "", "revision 3"),
        (pb.Request(restore_revision={"first": 3, "last": 5, "where": {}}), "restore_revision", "",
         "revision 3 to 5, some commits"),
        (pb.Request(restore_revision={"whole_history": True}), "restore_revision", "",
         "the commits that match a condition"),
        (pb.Request(restore={}), "restore", "main", "all pairs"),
        (pb.Request(restore={"keys": ["a"]}), "restore", "main", "some pairs"),
        (pb.Request(restore={"where": {}}), "restore", "main", "some pairs"),
        (pb.Request(accept_changes={"user": "bob"}), "accept_changes", "bob", "all commits"),
        (pb.Request(accept_changes={"user": "bob", "until": 4}), "accept_changes", "bob", "until revision 4"),
    ],
    ids=lambda value: value if isinstance(value, str) else "request",
)  # fmt: skip
def test_an_entry_describes_the_change(stages, text, action, what, detail):
    finish(stages, text, Result(revision=9, committed=7))
    fields = {"action": action, "actor": "ann", "peer": PEER, "result": "ok", "revision": 7}
    assert stages.logged() == [fields | {name: one for name, one in (("what", what), ("detail", detail)) if one}]


@pytest.mark.parametrize("outcome", [Result(), FAILURE, None, Result(failed=1, errors=[FAILURE])])
def test_ordinary_statements_and_previews_are_not_audited(stages, outcome):
    for text in (
        "GET a",
        "DELETE FROM t WHERE id = 1",
        "UPDATE t SET v = 1 WHERE id = 1",
        "DRY RUN DELETE FROM t",
        "EXPLAIN DELETE FROM t",
        "WITH d AS (DELETE FROM t WHERE id = 1 RETURNING id) SELECT * FROM d",
        "DRY RUN WITH d AS (DELETE FROM t RETURNING id) SELECT * FROM d",
        "EXPLAIN WITH d AS (DELETE FROM t RETURNING id) SELECT * FROM d",
    ):
        finish(stages, text, outcome)
        assert not stages.logged(), text


@pytest.mark.parametrize("mode", ["", "EXPLAIN ANALYZE"])
def test_each_write_in_with_is_audited(stages, mode):
    writes = "d AS (DELETE FROM t RETURNING id), e AS (UPDATE u SET v = 1 RETURNING id)"
    finish(stages, f"{mode} WITH {writes} DELETE FROM w", Result())
    assert stages.audited() == [("delete_rows", "ok", "t"), ("update_rows", "ok", "u"), ("delete_rows", "ok", "w")]


def test_a_failed_statement_shows_its_options_without_their_values(stages):
    finish(stages, "ALTER USER bob SET (max_changed_rows = 'a password')", FAILURE)
    [entry] = stages.logged()
    assert (entry["result"], entry["detail"]) == (f"failed {errors.INVALID}", "max_changed_rows")
    assert "revision" not in entry


def test_options_that_cannot_be_decoded_are_shown_by_name(stages):
    finish(stages, pb.Request(create_namespace={"namespace": "t", "option_names": ["history"]}), Result())
    assert stages.logged()[0]["detail"] == "history"


@pytest.mark.parametrize(
    ("statement", "error", "action", "what"),
    [
        ("GET a", denial(), "get", "main"),
        ("GET a", denied("main", "a").about(subject="a"), "get", "main"),
        ("INSERT INTO t VALUES (1)", denial(), "insert", "t"),
        ("INSERT INTO t SELECT * FROM u", denied("u").about(subject="u"), "insert", "u"),
        (pb.Request(namespace="db1"), denial(), "request", "db1"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_denial_names_the_table(stages, statement, error, action, what):
    finish(stages, statement, error)
    assert stages.logged() == [{"action": action, "actor": "ann", "peer": PEER, "result": "denied", "what": what}]


def test_a_denied_definition_gets_one_entry(stages):
    finish(stages, "TRUNCATE t", denial())
    assert stages.audited() == [("truncate", f"failed {errors.PERMISSION_DENIED}", "t")]


@pytest.mark.parametrize(("count", "more"), [(2, []), (3, ["1 more in this batch"]), (7, ["5 more in this batch"])])
def test_the_denials_in_a_batch_are_listed_or_counted(stages, count, more):
    finish(stages, "PUT a 1", Result(failed=9, denied=count, errors=[denial(), FAILURE, denial()]))
    entries = stages.logged()
    assert [one.get("detail") for one in entries] == [None, None, *more]
    assert {one["result"] for one in entries} == {"denied"}


@pytest.mark.parametrize(("outcome", "result"), [(Result(committed=7), "ok"), (FAILURE, f"failed {errors.INVALID}")])
def test_each_flushed_database_is_audited(stages, outcome, result):
    finish(stages, pb.Request(), outcome, ["main", "db1"])
    entries = [(one["action"], one["result"], one["what"], one.get("revision")) for one in stages.logged()]
    assert entries == [("flushdb", result, name, 7 if result == "ok" else None) for name in ("main", "db1")]


@pytest.mark.parametrize("end", ["commit", "rollback"])
async def test_the_entries_of_a_transaction_share_an_id(stages, end):
    await stages.run("BEGIN", "SAVEPOINT early", TABLE, "SAVEPOINT s", "DELETE FROM t", "SELECT 1")
    assert await stages.failure("ROLLBACK TO missing")
    result = await stages.run("ROLLBACK TO s", "RELEASE s", end)
    entries = stages.logged()
    assert [(one["action"], one["result"], one.get("what")) for one in entries] == [
        ("create_namespace", "ok", "t"), ("savepoint", "ok", "s"), ("delete_rows", "ok", "t"),
        ("rollback_to", "ok", "s"), (end, "ok", None),
    ]  # fmt: skip
    assert len({one["transaction"] for one in entries}) == 1
    assert entries[-1].get("revision") == (result.committed if end == "commit" else None)

    await stages.run("BEGIN", "PUT a 1", end, "CREATE NAMESPACE n")
    [entry] = stages.logged()
    assert "transaction" not in entry


async def test_a_failed_commit_is_audited_as_failed(stages):
    await stages.run("BEGIN", TABLE)
    await stages.run_elsewhere(TABLE)
    sqlstate = await stages.failure("COMMIT")
    assert stages.audited()[-1] == ("commit", f"failed {sqlstate}", "")


@pytest.mark.parametrize("outcome", [Result(), FAILURE])
async def test_a_transaction_that_ends_without_a_statement_is_audited_as_rolled_back(stages, outcome):
    await stages.run("BEGIN", TABLE)
    stages.lane.rollback()
    finish(stages, "GET a", outcome)
    assert stages.audited()[1:] == [("rollback", "ok", "")]
