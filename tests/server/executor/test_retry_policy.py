"""When a statement is repeated, blocks other writers, or runs alone. These tests need no engine."""

from __future__ import annotations

from itertools import groupby

import pytest
from kvql_server.executor import retry_policy as policy
from kvql_server.executor.retry_policy import Next

from kvql import errors


@pytest.mark.parametrize(
    ("took_s", "yields", "has_peers", "expected"),
    [
        (0.0, True, False, [(Next.REPEAT, 3), (Next.BLOCK_WRITERS, 12), (Next.RUN_ALONE, 49)]),
        (0.06, True, False, [(Next.BLOCK_WRITERS, 15), (Next.RUN_ALONE, 49)]),
        (0.06, False, False, [(Next.REPEAT, 15), (Next.RUN_ALONE, 49)]),
        (0.0, False, True, [(Next.REPEAT, 3), (Next.BLOCK_WRITERS, 61)]),
    ],
)
def test_a_statement_that_always_conflicts(took_s, yields, has_peers, expected):
    steps = [policy.after_conflict(n, 64, took_s, yields=yields, has_peers=has_peers) for n in range(1, 66)]
    assert [(step, len(list(same))) for step, same in groupby(steps)] == [*expected, (Next.FAIL, 1)]


def test_a_commit_ignores_expiry_only_if_no_other_request_has_run():
    assert policy.commits_at_once(0, yields=False, takes_locks=False)
    assert policy.commits_at_once(16, yields=False, takes_locks=True)
    assert not policy.commits_at_once(15, yields=False, takes_locks=True)
    assert not policy.commits_at_once(16, yields=True, takes_locks=False)


def test_a_wait_repeats_only_a_statement_without_a_commit():
    assert policy.repeats_after_locks(has_waited=True, will_commit=False)
    assert not policy.repeats_after_locks(has_waited=True, will_commit=True)
    assert not policy.repeats_after_locks(has_waited=False, will_commit=False)


def test_tables_are_locked_after_the_third_deadlock():
    assert [policy.locks_tables(n) for n in range(4)] == [False, False, False, True]


def test_the_errors_that_another_transaction_can_cause():
    codes = ["22012", "23503", "23505", "42703", "57014"]
    assert [code for code in codes if policy.waits_after_error(code)] == ["23503", "23505"]
    assert [code for code in codes if policy.tries_first_snapshot(code, has_locked=False)] == codes[:3]
    assert [code for code in codes if policy.tries_first_snapshot(code, has_locked=True)] == []


@pytest.mark.parametrize(
    ("vain", "holds", "waited", "asks", "expected"),
    [
        (0, True, False, True, False),
        (3, True, True, False, True),
        (2, False, False, False, True),
        (3, False, False, False, False),
        (3, False, False, True, True),
    ],
)
def test_read_committed(vain, holds, waited, asks, expected):
    repeats = policy.repeats_read_committed(vain, guards_hold=holds, waited_after_reads=waited, asks_for_rows=asks)
    assert repeats is expected


@pytest.mark.parametrize(
    ("code", "has_locked", "has_moved", "expected"),
    [
        ("23503", True, False, Next.MOVE),
        ("23503", False, False, Next.FAIL),
        ("23514", True, False, Next.FAIL),
        ("23514", False, True, Next.MOVE_BACK),
        ("23514", True, True, Next.FAIL),
        (errors.CANCELLED, False, True, Next.FAIL),
        (errors.LIMIT, False, True, Next.FAIL),
    ],
)
def test_an_error_in_a_serializable_transaction(code, has_locked, has_moved, expected):
    assert policy.after_serializable_error(code, has_locked=has_locked, has_moved=has_moved) is expected
