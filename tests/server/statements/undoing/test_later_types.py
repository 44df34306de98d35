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


ROUND = "ALTER TABLE t ALTER n TYPE numeric USING n::int"


def create(store: Store, type: str, value: str) -> None:
    store(f"CREATE TABLE t (id int PRIMARY KEY, n {type}, note text); INSERT INTO t VALUES (1, {value}), (2, {value})")


@pytest.mark.parametrize(
    ("old", "value", "new"),
    [
        ("numeric", "10.56", "numeric USING n::int"),
        ("numeric", "10.56", "numeric USING n::numeric(5, 1)"),
        ("numeric", "10.56", "text USING n::int::text"),
        ("text", "'abcdef'", "text USING n::varchar(2)"),
        ("text", "'ab'", "char USING n::char"),  # the column has no length, but the cast has
        ("text", "'007'", "text USING n::numeric::text"),
        ("text", "'1.5'", "numeric USING n::numeric::int"),
        ("timestamp", "'2026-01-01 10:00'", "timestamp USING n::date"),
        ("int", "5", "text USING n::bool"),
    ],
)
@pytest.mark.parametrize("mistake", ["DELETE FROM t", "UPDATE t SET n = NULL"])
@pytest.mark.parametrize("rows", ["WHERE id = 1", "WHERE id > 0"])
def test_casts_that_change_values_conflict(store, rows, mistake, old, value, new) -> None:
    create(store, old, value)
    undo = store.happen(f"{mistake} {rows}")
    store(f"ALTER TABLE t ALTER n TYPE {new}")
    state = store.state()
    assert "column n was changed later" in store.first.refusal(undo).message
    assert store.state() == state
    store(f"{undo} ON CONFLICT DO UPDATE")
    assert store("SELECT count(n) FROM t") == [(2,)]


@pytest.mark.parametrize(
    ("old", "value", "new"),
    [
        ("numeric", "10.56", "int USING n::int"),
        ("numeric", "10.56", "numeric(5, 1) USING n::numeric(5, 1)"),
        ("numeric", "10.56", "numeric(5, 1) USING n::numeric"),
        ("numeric", "10.56", "varchar(9) USING n::text"),
        ("int", "7", "text USING n::bigint::text"),
        ("text", "'7'", "bigint USING n::int"),
        ("text", "'7'", "int USING n::numeric::int"),
        ("text", "'a'", "char(1) USING n::char"),
        ("text", "'[1]'", "jsonb USING n::json"),
        ("text", "'a'", "letter USING n::letter"),
        ("letter", "'a'", "grade USING n::text::grade"),
        ("letter[]", "'{a}'", "grade[] USING n::text[]::grade[]"),
    ],
)
def test_old_values_follow_casts_that_only_lead_to_the_new_type(store: Store, old: str, value: str, new: str) -> None:
    store("CREATE TYPE letter AS ENUM ('a'); CREATE TYPE grade AS ENUM ('a', 'b')")
    create(store, old, value)
    undo = store.happen("DELETE FROM t WHERE id = 1")
    store(f"ALTER TABLE t ALTER n TYPE {new}")
    store(undo)
    restored, converted = store("SELECT n FROM t ORDER BY id")
    assert restored == converted


@pytest.mark.parametrize("mistake", ["UPDATE t SET note = 'x' WHERE id = 1", "INSERT INTO t VALUES (3, 1.5)"])
def test_casts_do_not_matter_unless_their_column_is_restored(store: Store, mistake: str) -> None:
    create(store, "numeric", "10.56")
    undo = store.happen(mistake)
    store(ROUND)
    store(f"{undo} ON CONFLICT DO UPDATE")
    assert store("SELECT id, n, note FROM t ORDER BY id") == [(1, 11, None), (2, 11, None)]


def test_earlier_and_undone_casts_do_not_matter(store: Store) -> None:
    create(store, "numeric", "10.5")
    undo = store.happen("DELETE FROM t WHERE id = 1")
    store(store.happen(ROUND))
    store(undo)
    assert store("SELECT n FROM t") == [(10.5,), (10.5,)]
    store(ROUND)
    store(store.happen("DELETE FROM t WHERE id = 1"))
    assert store("SELECT n FROM t") == [(11,), (11,)]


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
