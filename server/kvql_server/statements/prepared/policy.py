"""Decide when a statement is prepared, and when its prepared function is abandoned (ADR 31).

The rules take plain values, and touch no cache, engine or clock. ``plan_cache`` keeps the numbers for each statement,
and applies the rules for every port and for embedded mode.

Preparing a statement is a bet. Generating its function costs a little more than planning and running it once, but
every later execution is many times faster. So a statement gets its function

- on its first execution, if it has parameters, because these suggest that the program will run it again;
- on its second execution, if it has parameters but the user's last such statements have each run only once;
- on its third execution otherwise.

If an attempt fails, the pause before the next one grows, so a statement that can't be prepared is rarely planned in
vain. A query without a function caches its plan instead.

A function handles one row at a time, so it suits only statements that read few pairs. It gives up when it reaches
``pairs_max``, and the general path runs the statement, with vectorised operators if they help. Each function has a
*credit*, which rises with a success and falls with a wasted run. When the credit is gone, for example because the table
has grown, the function is abandoned.
"""

from __future__ import annotations

from typing import Final

# ── when to generate a function ───────────────────────────────────────────────────────────────────────────────

AFTER = 3
"""The execution on which a statement without parameters gets its function."""
_HEAD_START: Final = 2
"""The number of executions by which a statement with parameters gets it sooner."""
_PAUSE_MAX: Final = 4_096
DEBT_MAX: Final = 8
"""The *debt* measures the work that was spent on a user's new statements, which then never ran again. At this limit,
KVQL waits for the second execution of a statement."""
_FAILURE_DEBT: Final = 4
"""A failed attempt costs a whole planning, about four times the extra cost of one that succeeds."""
_REPAYMENT: Final = 4
"""A second execution saves a whole planning, so the bet pays if one statement in four is repeated."""


def first_wait(*, has_parameters: bool, debt: int = 0, is_first_of_program: bool = False) -> int:
    """Return the execution on which a new statement gets its function, counting from 1.

    A program that embeds the store and runs just one statement shouldn't have to import the code generator."""
    if not has_parameters:
        return AFTER
    is_doubtful = debt >= DEBT_MAX or is_first_of_program
    return max(1, AFTER - _HEAD_START + is_doubtful)


def debt_after_first_run(debt: int, *, has_failed: bool) -> int:
    """Return the debt after a statement with parameters has run for the first time. ``has_failed`` means that KVQL
    tried to prepare it, but got no usable function."""
    return min(debt + (_FAILURE_DEBT if has_failed else 1), DEBT_MAX)


def debt_after_second_run(debt: int) -> int:
    return max(0, debt - _REPAYMENT)


def pause_after_attempt(pause: int, *, has_plan: bool) -> int:
    """Return how many executions must find no suitable function before the next attempt. ``pause`` is the previous
    result, or ``AFTER``. A query that has a cached plan has less to gain, so it waits longer."""
    return min((8 if has_plan else 2) * pause, _PAUSE_MAX)


def wait_after_large_run(wait: int) -> int:
    """Return the executions that are left until the next attempt, after one that read too much for a function."""
    return max(wait, AFTER + 1)


# ── when to cache the plan of a query that has no function ────────────────────────────────────────────────────

_PLAN_PAUSE_MAX: Final = 64
_GUESSED_VALUES_MAX: Final = 16


def first_plan_wait(function_wait: int, values: int) -> int:
    """Return the execution on which a new query caches its plan, if it has no function by then. ``function_wait`` is
    the result of ``first_wait``, and ``values`` is the number of the query's literals and parameters.

    A plan normally waits for the second execution, which shows the values that change. A plan for the first execution
    must assume that all of them do, and checking many values would slow down each run."""
    if function_wait == 1 and values <= _GUESSED_VALUES_MAX:
        return 1
    return AFTER - 1


def plan_pause_after_miss(pause: int) -> int:
    """Return how many executions must find no suitable plan before another one is cached."""
    return min(2 * pause or 1, _PLAN_PAUSE_MAX)


def plan_pause_after_hit(pause: int) -> int:
    return pause // 2


# ── when to abandon a function ────────────────────────────────────────────────────────────────────────────────

PAIRS_MAX: Final = 1_024
"""The number of pairs that a function may read in embedded mode. For more, vectorised operators are faster."""
_WORK_MAX: Final = 30_000
"""On a server, the product of pairs and steps that a function may handle. This takes one or two milliseconds."""
_PAIR_STEPS: Final = 20
"""Reading a pair takes as long as this many steps of an expression."""
SLOW_S: Final = 0.005
"""The CPU time, in seconds, above which a function holds up the other clients of a server for too long."""
FETCHES_MAX: Final = 4
"""The number of pairs that a function on a server may wait for, one by one. Operators read such pairs together."""
CREDIT_MAX: Final = 64
"""Each successful run adds one to the credit, up to this limit. A function that reaches it is *hot*. In embedded mode,
it then pays to replace it with one that is specialised for the statement's literals."""
_WASTE: Final = 8
SKIPS_MAX: Final = 64


def pairs_max(steps: int = 0, tables: int = 1, *, is_shared: bool) -> int:
    """Return how many pairs a function may read, if its expressions have ``steps`` in all. ``is_shared`` means that it
    runs on a server, where other clients wait for it."""
    if not is_shared:
        return PAIRS_MAX
    # each pair passes only through the expressions of its own table
    return _WORK_MAX // (_PAIR_STEPS + steps // max(1, tables))


def is_wasteful(cpu_s: float, missed_fetches: int = 0) -> bool:
    """Return whether a run on a server counts against its function, even though it stayed within ``pairs_max``.
    ``missed_fetches`` is the number of pairs that a query waited for without getting a result."""
    return cpu_s > SLOW_S or missed_fetches >= FETCHES_MAX


def credit_after_waste(credit: int) -> int | None:
    """Return the credit after a wasted run, or None if the statement's functions must be abandoned."""
    return credit - _WASTE if credit >= _WASTE else None


def skips_after_miss(skips: int) -> int:
    """Return how many requests of a session go straight to the general path after its next miss on the fast path.
    ``skips`` is the number for this miss. The pause is worthwhile because each miss computes a fingerprint twice."""
    return min(2 * skips + 1, SKIPS_MAX)


def needs_scheduler(cpu_s: float, time_slice_s: float, *, is_query: bool) -> bool:
    """Return whether a successful run took so long that the session's next ``SKIPS_MAX`` requests must take the general
    path, where the scheduler shares the server fairly."""
    return cpu_s > (time_slice_s if is_query else SLOW_S)
