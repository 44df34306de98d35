"""An undo never mixes old values with those that a later USING has computed."""

from __future__ import annotations

import pytest

from tests.server.statements.undoing.twins import Store

CENTS = "ALTER TABLE orders ALTER total TYPE int USING total * 100"
DOUBLE = "ALTER TABLE orders ALTER total TYPE numeric(8,2) USING total * 2"


@pytest.mark.parametrize(
    ("accident", "later"),
    [
        ("DELETE FROM orders", CENTS),
        ("DELETE FROM orders", DOUBLE),
        ("UPDATE orders SET total = 0", CENTS),
        ("DELETE FROM orders WHERE id = 1", f"{DOUBLE}; {DOUBLE}"),
        ("DELETE FROM orders WHERE id = 1", f"{CENTS}; ALTER TABLE orders ALTER total TYPE numeric(8,2)"),
    ],
)
def test_a_using_conflicts_whatever_rows_it_met(store: Store, accident: str, later: str) -> None:
    undo = store.happen(accident)
    store(later)
    assert "column total was changed later" in store.first.refusal(undo).message


def test_old_values_follow_a_cast(store: Store) -> None:
    undo = store.happen("DELETE FROM orders")
    store("ALTER TABLE orders ALTER total TYPE text USING orders.total::text, ALTER note TYPE varchar(9)")
    assert store(f"{undo}; SELECT total FROM orders WHERE id = 1") == [("9.99",)]


@pytest.mark.parametrize("later", [CENTS, DOUBLE])
def test_an_undone_change_does_not_count_until_it_is_redone(store: Store, later: str) -> None:
    state = store.state()
    undo = store.happen("DELETE FROM orders WHERE id = 1")
    redo = store.happen(store.happen(later))
    undo_later = store.happen(redo)
    assert store.first.refusal(undo).sqlstate == "55000"
    store(f"{undo_later}; {undo}")
    assert store.state() == state


@pytest.mark.parametrize("clause", ["DO NOTHING", "KEEP LATER"])
@pytest.mark.parametrize("accident", [CENTS, DOUBLE])
def test_an_untouched_row_is_not_called_changed(store: Store, accident: str, clause: str) -> None:
    undo = store.happen(accident)
    store("UPDATE orders SET total = 400 WHERE id = 1")
    reasons = {int(row[1]): row[-1] for row in store(f"DRY RUN {undo} ON CONFLICT {clause}") if row[2]}
    assert "total was changed later" in reasons[1]
    assert reasons[2] == reasons[3] and reasons[2].endswith("stays converted by USING")
