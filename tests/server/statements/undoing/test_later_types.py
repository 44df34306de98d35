"""An undo never mixes old values with those that a later USING has computed."""

from __future__ import annotations

import pytest

from tests.server.statements.undoing.twins import Store, findings_of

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


@pytest.mark.parametrize(
    ("old", "value", "new"),
    [
        ("numeric", "10.56", "numeric USING n::int"),
        ("numeric", "10.56", "numeric USING n::numeric(5, 1)"),
        ("numeric", "10.56", "text USING n::int::text"),
        ("text", "'abcdef'", "text USING n::varchar(2)"),
        ("text", "'007'", "text USING n::numeric::text"),
        ("text", "'1.5'", "numeric USING n::numeric::int"),
        ("timestamp", "'2026-01-01 10:00'", "timestamp USING n::date"),
        ("int", "5", "text USING n::bool"),
        ("numeric", "10", "numeric USING n::int"),
        ("text", "'12'", "int USING TRY_CAST(n AS int)"),
        ("text", "'n/a'", "int USING TRY_CAST(n AS int)"),
        ("text", "'1.5'", "int USING TRY_CAST(n AS numeric(5, 1))::int"),
        ("text", "'7'", "numeric USING n::int"),
        ("text[]", "'{abc}'", "text[] USING n::varchar(2)[]"),
        ("numeric", "10.46", "numeric USING n::numeric(5, 1); ALTER TABLE t ALTER n TYPE text USING n::int::text"),
    ],
)
@pytest.mark.parametrize("mistake", ["DELETE FROM t", "UPDATE t SET n = NULL"])
def test_old_values_follow_casts_that_change_them(store: Store, mistake: str, old: str, value: str, new: str) -> None:
    store(f"CREATE TABLE t (id int PRIMARY KEY, n {old}); INSERT INTO t VALUES (1, {value}), (2, {value})")
    undo = store.happen(f"{mistake} WHERE id = 1")
    store(f"ALTER TABLE t ALTER n TYPE {new}")
    restored, converted = store(f"{undo}; SELECT n FROM t ORDER BY id")
    assert restored == converted


ROUND = "ALTER TABLE t ALTER n TYPE numeric USING n::int"
NUMBERS = "CREATE TABLE t (id int PRIMARY KEY, n numeric); INSERT INTO t VALUES (1, {})"


def test_a_wrong_value_that_was_only_cast_is_no_conflict(store: Store) -> None:
    store(NUMBERS.format(10.56))
    undo = store.happen("UPDATE t SET n = 17.44")
    assert store(f"{ROUND}; {undo}; SELECT n FROM t") == [(11,)]


def test_an_undone_cast_is_not_repeated(store: Store) -> None:
    store(NUMBERS.format(10.5) + ", (2, 0.5)")
    undo = store.happen("DELETE FROM t WHERE id = 1")
    store(store.happen(ROUND))
    assert store(f"{undo}; SELECT n FROM t ORDER BY id") == [(10.5,), (0.5,)]


def test_an_old_value_that_the_casts_reject_is_a_conflict(store: Store) -> None:
    store(NUMBERS.format(2**70))
    undo = store.happen("DELETE FROM t")
    store(ROUND)
    assert "out of range" in store.first.refusal(undo).message


@pytest.mark.parametrize(("wrong", "merged"), [(17, 11), (17.44, 18)])
def test_a_counter_is_merged_only_if_the_casts_kept_its_values(store: Store, wrong: float, merged: int) -> None:
    store(NUMBERS.format(10))
    undo = store.happen(f"UPDATE t SET n = {wrong}")
    store(f"{ROUND}; UPDATE t SET n = n + 1")
    [notice] = findings_of(store.first.result(f"{undo} ON CONFLICT MERGE"))
    assert ("may still be wrong" in notice.message) == (wrong != 17)
    assert store("SELECT n FROM t") == [(merged,)]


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
        ("text", "'a'", "char USING n::char"),
        ("text", "'[1]'", "jsonb USING n::json"),
        ("text", "'a'", "letter USING n::letter"),
        ("letter", "'a'", "grade USING n::text::grade"),
        ("letter[]", "'{a}'", "grade[] USING n::text[]::grade[]"),
    ],
)
def test_old_values_follow_casts_that_only_lead_to_the_new_type(store: Store, old: str, value: str, new: str) -> None:
    store("CREATE TYPE letter AS ENUM ('a'); CREATE TYPE grade AS ENUM ('a', 'b')")
    store(f"CREATE TABLE t (id int PRIMARY KEY, n {old}); INSERT INTO t VALUES (1, {value}), (2, {value})")
    undo = store.happen("DELETE FROM t WHERE id = 1")
    store(f"ALTER TABLE t ALTER n TYPE {new}")
    restored, converted = store(f"{undo}; SELECT n FROM t ORDER BY id")
    assert restored == converted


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
