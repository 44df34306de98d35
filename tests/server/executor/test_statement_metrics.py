"""The counts of failures, the totals for each shape of statement, and the log of slow statements."""

from __future__ import annotations

import pytest
from kvql_server.executor import pipeline, statement_metrics

from kvql import errors
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from tests.server.executor.stages import ANN, denial

INVALID = errors.error(errors.INVALID, "invalid")
CONFLICT = errors.error(errors.CONFLICT, "conflict")


@pytest.fixture
def finish(stages, monkeypatch):
    """Return a function that finishes a statement which has taken exactly ``took_s``."""
    for module in (pipeline, statement_metrics):
        monkeypatch.setattr(module, "monotonic", lambda: 0.0)

    def finish(statement, outcome=None, *, took_s=1.0, fingerprint=None, user=ANN):
        call = stages.call(statement)
        call.principal = user
        call.work.fingerprint = fingerprint
        stages.pipeline.finish(call, call.request.WhichOneof("command") or "redis", -took_s, outcome or Result())

    return finish


def totals(stages) -> list[tuple[int, float]]:
    return [(total.calls, total.sum_s) for total in stages.figures.totals.by_shape.values()]


def test_only_the_conflict_of_a_commit_statement_counts_as_a_conflict_here(stages, finish):
    for text, error in (("COMMIT", CONFLICT), ("COMMIT", CONFLICT), ("COMMIT", INVALID), ("PUT a 1", CONFLICT)):
        finish(text, error)
    assert stages.figures.conflicts == 2
    assert stages.figures.failures == {
        ("transaction", errors.CONFLICT): 2, ("transaction", errors.INVALID): 1, ("write", errors.CONFLICT): 1
    }  # fmt: skip


@pytest.mark.parametrize(("failed", "invalid"), [(2, 1), (3, 2), (9, 8)])
def test_a_batch_counts_each_of_its_statements(stages, finish, failed, invalid):
    for _ in range(2):
        finish("PUT a 1", Result(completed=5, failed=failed, errors=[denial(), INVALID]))
    assert stages.figures.statements["write"].succeeded == 10
    assert stages.figures.failures == {("write", errors.PERMISSION_DENIED): 2, ("write", errors.INVALID): 2 * invalid}


def test_a_batch_may_list_one_error_or_none(stages, finish):
    finish("PUT a 1", Result(failed=3, errors=[INVALID]))
    finish("PUT a 1", Result(failed=3))
    assert stages.figures.outcomes() == [("write", errors.INVALID, 3), ("write", "ok", 0)]


def test_a_total_counts_successes_and_failures(stages, finish):
    stages.pipeline.meter.add_up()
    stages.pipeline.meter.log_above(0)  # a reload must not turn the totals off
    for outcome in (Result(), INVALID, Result(completed=10), Result(completed=100, failed=2, errors=[INVALID] * 2)):
        finish("PUT a 1", outcome)
    assert totals(stages) == [(114, 4.0)]


def test_each_user_and_shape_has_its_own_total(stages, finish):
    stages.pipeline.meter.add_up()
    for value in range(2):
        for text in ("BEGIN", "COMMIT", f"GET k{value}", f"PUT a {value}", f"UPSERT a {value}", "EXPLAIN PUT a 1"):
            finish(text)
        finish(pb.Request(namespace="other", get={"keys": ["a"]}))
        finish("GET a", user=type(ANN)("bob"))
        stages.lane.namespace = "third"
        finish("GET a")
        stages.lane.namespace = "main"
        for table in ("t", "u"):
            finish(f"SELECT * FROM {table} WHERE id = {value}", fingerprint=table.encode())
            finish(f"DELETE FROM {table} WHERE id = {value}")
    assert totals(stages) == [(2, 2.0)] * 13
    assert len(stages.figures.totals.by_key) == 11  # only the statements without a fingerprint need their shape


@pytest.mark.parametrize(
    ("limit_s", "took_s", "is_logged"), [(0, 100, False), (2, 2, False), (2, 2.5, True), (0.5, 0.75, True)]
)
def test_a_statement_is_slow_above_the_limit(stages, finish, limit_s, took_s, is_logged):
    stages.pipeline.meter.log_above(limit_s)
    finish("GET a", took_s=took_s)
    finish("GET a", INVALID, took_s=took_s)
    fields = {"action": "slow statement", "actor": "ann", "namespace": "main", "seconds": took_s}
    expected = [fields | {"result": result, "shape": "get keys(?)"} for result in ("ok", f"failed {errors.INVALID}")]
    assert stages.logged("kvql.slow") == (expected if is_logged else [])


def test_the_limit_applies_from_the_start(stages, finish):
    stages.pipeline.meter = statement_metrics.Meter(stages.figures, 0.5)
    finish(pb.Request(namespace="n" * 100), took_s=1.23456)
    [entry] = stages.logged("kvql.slow")
    assert (entry["shape"], entry["namespace"], entry["seconds"]) == ("redis", "n" * 64, 1.235)


@pytest.mark.parametrize(
    ("text", "shape"),
    [
        ("UPSERT secret 'secret'", "write write_mode_upsert keys(?) values(?)"),
        ("GRANT READ ON NAMESPACE t TO secret", "grant grantee(?) right_read namespace(t)"),
        ("CREATE USER secret PASSWORD 'a long secret'", "create_user user(?) password(?)"),
        (
            "SELECT DISTINCT v AS secret FROM t x WHERE id IN (SELECT id FROM u WHERE v = 'secret')",
            "select namespace(t) projections(v) where(id = ANY (subquery 1)) distinct alias(x); "
            "subquery namespace(u) projections(id) where(v = ?)",
        ),
    ],
)
def test_a_slow_statement_is_logged_without_its_values(stages, finish, text, shape):
    stages.pipeline.meter.log_above(0.5)
    finish(text)
    assert stages.logged("kvql.slow")[0]["shape"] == shape


def test_a_long_statement_is_shortened_in_the_log(stages, finish):
    stages.pipeline.meter.log_above(0.5)
    finish("SELECT " + " + ".join(["v"] * 120) + " FROM t")
    finish("SELECT " + ", ".join(["v"] * 70) + " FROM t")
    finish("SELECT " + ", ".join(["a_column_with_a_long_name"] * 45) + " FROM t")
    deep, wide, long = [entry["shape"] for entry in stages.logged("kvql.slow")]
    assert "v" not in deep
    assert "v, …" in wide
    assert len(long) == 1000


def test_a_statement_needs_no_details_without_totals_or_a_limit(stages):
    assert not stages.pipeline.meter.keeps_details
