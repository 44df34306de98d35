"""Every source of a statement reads the snapshot of its transaction and adds guards, however deep it stands."""

from __future__ import annotations

import pytest

from tests.server.nested_sources import EXTRA, STATEMENTS, filled, outcome


@pytest.mark.guarantee("serializability")
@pytest.mark.parametrize("statement", STATEMENTS)
def test_a_source_reads_the_snapshot_and_is_guarded(statement: str) -> None:
    store = filled()
    store("BEGIN; SELECT count(*) FROM near")
    assert store(statement) == filled()(statement)
    store.session()(EXTRA)
    assert store.first.refusal("PUT mine 1; COMMIT").sqlstate == "40001"

    store = filled()
    store("BEGIN; SELECT count(*) FROM far")  # after this, a write cannot move the snapshot
    store.session()(EXTRA)
    assert store(statement) == filled()(statement)


@pytest.mark.parametrize("statement", STATEMENTS)
def test_a_source_has_the_writes_of_its_transaction(statement: str) -> None:
    committed, open_ = filled(), filled()
    committed(EXTRA)
    open_(f"BEGIN; {EXTRA}")
    assert outcome(open_.first, statement) == outcome(committed.first, statement)


@pytest.mark.parametrize(
    "statement",
    [
        "SELECT key FROM near WHERE key IN (SELECT key FROM far AS OF TIMESTAMP now())",
        "SELECT key FROM near WHERE key IN (SELECT key FROM far WHERE key >= 'b')",
        "SELECT key FROM far WHERE key IN (SELECT key FROM near WHERE value > 1)",
        "SELECT key FROM near n WHERE value > 1 AND EXISTS (SELECT 1 FROM far WHERE key = n.key)",
    ],
)
def test_pairs_that_were_not_read_cause_no_conflict(statement: str) -> None:
    store = filled()
    assert store(f"BEGIN; {statement}") == [("b",)]
    store.session()(EXTRA)
    store("PUT mine 1; COMMIT")
