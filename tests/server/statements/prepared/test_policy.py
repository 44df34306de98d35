"""The rules that decide when a statement is prepared, and when its function is abandoned."""

import pytest
from kvql_server.statements.prepared import policy

RULES = [
    # rule, arguments, keyword arguments, result
    (policy.first_wait, (), {"has_parameters": False}, 3),
    (policy.first_wait, (), {"has_parameters": False, "debt": 8, "is_first_of_program": True}, 3),
    (policy.first_wait, (), {"has_parameters": True}, 1),
    (policy.first_wait, (), {"has_parameters": True, "debt": 7}, 1),
    (policy.first_wait, (), {"has_parameters": True, "debt": 8}, 2),
    (policy.first_wait, (), {"has_parameters": True, "is_first_of_program": True}, 2),
    (policy.debt_after_first_run, (0,), {"has_failed": False}, 1),
    (policy.debt_after_first_run, (0,), {"has_failed": True}, 4),
    (policy.debt_after_first_run, (7,), {"has_failed": True}, 8),
    (policy.debt_after_second_run, (8,), {}, 4),
    (policy.debt_after_second_run, (1,), {}, 0),
    (policy.pause_after_attempt, (3,), {"has_plan": False}, 6),
    (policy.pause_after_attempt, (3,), {"has_plan": True}, 24),
    (policy.pause_after_attempt, (3_072,), {"has_plan": False}, 4_096),
    (policy.wait_after_large_run, (0,), {}, 4),
    (policy.wait_after_large_run, (24,), {}, 24),
    (policy.first_plan_wait, (1, 16), {}, 1),
    (policy.first_plan_wait, (1, 17), {}, 2),
    (policy.first_plan_wait, (2, 1), {}, 2),
    (policy.first_plan_wait, (3, 0), {}, 2),
    (policy.plan_pause_after_miss, (0,), {}, 1),
    (policy.plan_pause_after_miss, (4,), {}, 8),
    (policy.plan_pause_after_miss, (64,), {}, 64),
    (policy.plan_pause_after_hit, (8,), {}, 4),
    (policy.pairs_max, (280, 1), {"is_shared": False}, 1_024),
    (policy.pairs_max, (), {"is_shared": True}, 1_500),
    (policy.pairs_max, (280, 1), {"is_shared": True}, 100),
    (policy.pairs_max, (280, 7), {"is_shared": True}, 500),
    (policy.pairs_max, (10, 0), {"is_shared": True}, 1_000),
    (policy.is_wasteful, (0.005, 3), {}, False),
    (policy.is_wasteful, (0.006, 0), {}, True),
    (policy.is_wasteful, (0.0, 4), {}, True),
    (policy.credit_after_waste, (64,), {}, 56),
    (policy.credit_after_waste, (8,), {}, 0),
    (policy.credit_after_waste, (7,), {}, None),
    (policy.skips_after_miss, (0,), {}, 1),
    (policy.skips_after_miss, (3,), {}, 7),
    (policy.skips_after_miss, (63,), {}, 64),
    (policy.needs_scheduler, (0.001, 0.0004), {"is_query": True}, True),
    (policy.needs_scheduler, (0.001, 0.0004), {"is_query": False}, False),
    (policy.needs_scheduler, (0.006, 0.0004), {"is_query": False}, True),
]


def test_each_rule():
    found = [(rule, given, named, rule(*given, **named)) for rule, given, named, _ in RULES]
    assert found == RULES


@pytest.mark.parametrize(("one_in", "is_prepared_at_once"), [(1, True), (4, True), (100, False)])
def test_statements_are_prepared_at_once_while_enough_of_them_are_repeated(one_in, is_prepared_at_once):
    debt = 0
    for number in range(1, 100):
        debt = policy.debt_after_first_run(debt, has_failed=False)
        if number % one_in == 0:
            debt = policy.debt_after_second_run(debt)
    assert (policy.first_wait(has_parameters=True, debt=debt) == 1) is is_prepared_at_once
