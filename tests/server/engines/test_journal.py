"""The journal frees old changes in small steps, also if a large commit has made it much too large."""

from __future__ import annotations

from kvql_server.engines.entries import Meta
from kvql_server.engines.journal import TRIM_CHANGES, WATCH_BYTES, Journal
from kvql_server.engines.journal_records import STEP_BYTES, Step

CHANGES = 20_000


def test_a_change_after_a_large_commit_frees_only_few_others() -> None:
    meta, journal = Meta(0, "", ""), Journal("t")
    journal.keep_all()
    for revision in range(1, CHANGES + 1):
        journal.add(Step(revision, meta, "k", None, None))
    journal.keep(2**62, WATCH_BYTES)
    for revision in range(CHANGES + 1, CHANGES + 10):
        before = journal.bytes
        journal.add(Step(revision, meta, "k", None, None))
        assert 0 < before - journal.bytes < TRIM_CHANGES * STEP_BYTES
    calls = 1
    while journal.trim(0, 512):
        calls += 1
    assert journal.bytes <= WATCH_BYTES
    assert calls >= (CHANGES - WATCH_BYTES // STEP_BYTES) // 512
