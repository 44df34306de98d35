"""The rules of upkeep, without a disk or a clock."""

from __future__ import annotations

import pytest
from kvql_server.engines.hashtable.maintenance import rules
from kvql_server.engines.hashtable.maintenance.rules import (
    CLOSING_PROGRAM,
    CLOSING_SERVER,
    PROGRAM,
    SERVER,
    Job,
    LogSize,
    State,
    next_job,
)

MIB = 1 << 20
SHORT = LogSize(commits=1, bytes=100)
LONG = LogSize(commits=2048, bytes=100)
HUGE = LogSize(commits=1, bytes=32 * MIB)


def jobs(limits, **facts):
    """Return all jobs that are due, from the most urgent one on."""
    found = []
    job = None
    while (job := next_job(State(**facts), limits, after=job)) is not None:
        found.append(job)
    return found


@pytest.mark.parametrize(
    ("facts", "in_program", "in_server"),
    [
        ({"log": SHORT}, False, False),
        ({"log": LogSize(commits=2047, bytes=MIB - 1, files=16)}, False, False),
        ({"log": LONG}, True, True),
        ({"log": LogSize(commits=1, bytes=MIB)}, True, True),
        ({"log": LogSize(commits=1, expiries=2047)}, True, True),
        ({"log": LogSize(expiries=2048)}, True, False),
        ({"log": LONG, "is_busy": True}, False, False),
        ({"log": HUGE, "is_busy": True}, True, True),
        ({"log": LogSize(commits=1, bytes=2 * MIB), "is_busy": True, "load_bytes": 2 * MIB}, True, True),
        ({"log": LogSize(files=17), "is_busy": True}, True, True),
        ({"log": LogSize(commits=1, has_large_sweep=True), "is_busy": True}, True, True),
        ({"log": HUGE, "must_wait": True}, False, False),
        ({"log": SHORT, "is_interval_over": True, "is_busy": True}, False, True),
        ({"is_interval_over": True}, False, False),
        ({"log": SHORT, "has_failed": True}, False, True),
        ({"has_new_index": True}, True, True),
        ({"has_new_index": True, "is_busy": True}, True, False),
        ({"is_unconverted": True}, False, True),
    ],
)
def test_when_a_writer_saves(facts, in_program, in_server):
    assert (Job.SAVE in jobs(PROGRAM, has_written=True, **facts)) is in_program
    assert (Job.SAVE in jobs(SERVER, **facts)) is in_server


def test_a_program_that_only_reads_neither_saves_nor_merges():
    assert jobs(PROGRAM, log=HUGE) == []
    assert jobs(PROGRAM, is_overdue=True) == [Job.ERASE]


def test_a_program_merges_after_its_writes_but_not_in_a_load():
    assert jobs(PROGRAM, has_written=True) == [Job.MERGE]
    assert jobs(PROGRAM, has_written=True, is_busy=True) == []


def test_a_server_loads_and_merges_even_if_it_is_busy():
    assert jobs(SERVER, is_busy=True) == [Job.LOAD, Job.MERGE]


def test_erasure_comes_before_saves_and_merges():
    facts = {"log": LONG, "has_written": True, "is_history_due": True, "is_overdue": True}
    assert jobs(PROGRAM, **facts) == [Job.TEND_HISTORY, Job.ERASE, Job.SAVE, Job.MERGE]
    assert jobs(SERVER, **facts) == [Job.ERASE, Job.SAVE, Job.LOAD, Job.MERGE]


def test_a_server_ends_one_erasure_before_it_begins_another():
    assert jobs(SERVER, is_overdue=True, is_erasing=True) == [Job.LOAD, Job.CONTINUE_ERASURE, Job.MERGE]


@pytest.mark.parametrize(("levels", "first"), [(15, Job.CONTINUE_ERASURE), (16, Job.URGENT_MERGE)])
def test_many_levels_interrupt_the_erasure_of_a_server(levels, first):
    state = State(is_erasing=True, levels=levels, has_written=True)
    assert next_job(state, SERVER, after=Job.LOAD) is first
    assert next_job(state, PROGRAM) is Job.CONTINUE_ERASURE


def test_after_a_failure_only_vacuum_writes_files():
    facts = {"log": HUGE, "has_written": True, "is_overdue": True, "is_history_due": True, "must_wait": True}
    assert jobs(PROGRAM, **facts) == []
    assert jobs(SERVER, is_vacuum_asked=True, **facts) == [Job.VACUUM, Job.LOAD]


@pytest.mark.parametrize(
    ("facts", "in_program", "in_server"),
    [
        ({"log": LogSize(commits=255), "has_written": True, "is_erasing": True}, [], []),
        ({"log": LogSize(commits=256)}, [Job.SAVE], [Job.SAVE]),
        ({"log": HUGE, "lacks_indexes": True}, [], []),
        ({"has_checkpoint": True}, [Job.SAVE], []),
        ({"has_new_index": True}, [Job.SAVE], [Job.SAVE]),
        ({"has_purged": True}, [Job.ERASE], []),
        ({"is_history_due": True, "is_overdue": True}, [Job.TEND_HISTORY, Job.ERASE], []),
    ],
)
def test_what_is_done_at_the_end(facts, in_program, in_server):
    assert jobs(CLOSING_PROGRAM, **facts) == in_program
    assert jobs(CLOSING_SERVER, **facts) == in_server


@pytest.mark.parametrize(("memory", "disk", "size"), [(4096, 4096, 32), (64, 4096, 4), (4096, 64, 8), (0, 0, 1)])
def test_the_log_of_a_load_fits_the_memory_and_the_disk(memory, disk, size):
    assert rules.load_bytes(memory * MIB, disk * MIB) == size * MIB
