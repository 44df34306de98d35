"""KEEP LATER and COUNTERS, and the error that leads to them."""

from __future__ import annotations

from contextlib import closing
from decimal import Decimal

import pytest

from tests.server.statements.undoing.twins import Store, findings_of

KEEP = " ON CONFLICT KEEP LATER"
SHELF = """
CREATE TABLE shelf (id int PRIMARY KEY, pots smallint CHECK (pots >= 0), weight numeric(6,2), seen int, name text);
CREATE TABLE pot (id int PRIMARY KEY, shelf int REFERENCES shelf);
INSERT INTO shelf VALUES (1, 2, 1.50, 0, 'top'); INSERT INTO pot VALUES (1, 1), (2, 1)
"""


@pytest.fixture
def shelf():
    with closing(Store(script=SHELF)) as made:
        yield made


def test_an_error_counts_by_column_and_its_hint_runs(store: Store) -> None:
    undo = store.happen("UPDATE orders SET state = 'void', note = '1'")
    store("UPDATE orders SET note = '2' WHERE id < 3; UPDATE orders SET state = 'sent', note = '3' WHERE id = 3")
    error = store.first.refusal(undo)
    later = f"revisions {store.revision - 1}, {store.revision}"
    assert f"3 conflicts with {later} (3 in orders.note, 1 in orders.state): orders (id)=(1): " in error.message
    assert [row[0] for row in store(f"DRY RUN {error.hint}") if row[5]] == ["UPDATE", "UPDATE", "SKIP"]
    assert store.first.result(error.hint).notices[0].message.startswith("not undone: later changes kept in 3 rows")
    assert store("SELECT state, note FROM orders") == [("new", "2"), ("paid", "2"), ("sent", "3")]


@pytest.mark.parametrize(
    "later", ["DELETE FROM orders WHERE id = 3", "ALTER TABLE lines ADD CHECK (item <> 'urn')", "DROP TABLE lines"]
)
def test_other_conflicts_name_their_revision_too(store: Store, later: str) -> None:
    undo = store.happen("DELETE FROM lines")
    store(later)
    assert f" with revision {store.revision}: " in store.first.refusal(undo).message


def test_the_later_revisions_of_many_rows_are_found(store: Store) -> None:
    store("INSERT INTO lines SELECT 1, n, 'a' FROM generate_series(10, 109) AS n")
    undo = store.happen("UPDATE lines SET item = 'b'")
    store("UPDATE lines SET ord = ord; UPDATE lines SET item = 'c' WHERE n < 109; UPDATE lines SET item = 'd'")
    assert f"104 conflicts with revisions {store.revision - 1}, {store.revision} (" in store.first.refusal(undo).message


@pytest.mark.parametrize(
    ("later", "right"),
    [
        ("UPDATE shelf SET pots = pots + 2, seen = 2", 4),
        ("BEGIN; INSERT INTO pot VALUES (3, 1), (4, 1); UPDATE shelf SET pots = 3, seen = 2; COMMIT", 4),
        ("UPDATE shelf SET pots = 7, seen = 2", 7),
    ],
)
def test_the_hint_names_the_columns_that_behave_as_counters(shelf: Store, later: str, right: int) -> None:
    undo = shelf.happen("BEGIN; DELETE FROM pot WHERE id = 1; UPDATE shelf SET pots = 1, seen = 1; COMMIT")
    shelf(later)
    assert shelf(f"{shelf.first.refusal(undo).hint}; SELECT pots, seen FROM shelf") == [(right, 2)]


def test_a_cell_that_went_there_and_back_was_changed_later(shelf: Store) -> None:
    undo = shelf.happen("UPDATE shelf SET name = 'x', seen = 1")
    shelf("UPDATE shelf SET name = 'y'; UPDATE shelf SET name = 'x'")
    shelf(shelf.happen("UPDATE shelf SET seen = 5"))
    assert shelf(f"{undo}{KEEP}; SELECT name, seen FROM shelf") == [("x", 0)]


def test_a_pair_that_expires_between_the_steps_of_an_undo_stays_gone(store: Store) -> None:
    store("PUT k 100 TTL 1m")
    first = store.happen("UPDATE main SET value = value + 1 WHERE key = 'k'")
    second = store.happen("UPDATE main SET value = 6200 WHERE key = 'k'")
    store(f"{first} ON CONFLICT MERGE")
    store.clock.advance(60)
    store(f"{second} ON CONFLICT MERGE")
    assert store("SELECT value FROM main WHERE key = 'k'") == []


def test_members_values_and_expiry_are_kept(store: Store) -> None:
    undo = store.happen('UPDATE doc {"a": 2, "b": 2}; UPDATE s2 wrong; EXPIRE s2 1h; PERSIST s1; UPDATE s1 wrong')
    store("UPDATE main SET a = 3 WHERE key = 'doc'; UPDATE main SET value = 'new' WHERE key = 's2'; EXPIRE s1 2h")
    store(undo + KEEP)
    assert store("SELECT value::text, key.ttl IS NULL FROM main") == [
        ('{"a": 3, "b": [1.50], "c": null}', True),
        ("one", False),
        ("new", True),
    ]


@pytest.mark.parametrize(
    ("rule", "accident", "later"),
    [
        ("CHECK (lo < hi)", "lo = 1, hi = 2", "hi = 3"),
        ("UNIQUE (lo, hi)", "lo = 1, hi = 2", "hi = 7"),
        ("FOREIGN KEY (lo, hi) REFERENCES pairs", "lo = 1, hi = 2", "hi = 3"),
    ],
)
def test_a_row_of_old_and_later_cells_must_satisfy_the_constraints(rule: str, accident: str, later: str) -> None:
    script = f"""CREATE TABLE pairs (a int, b int, PRIMARY KEY (a, b));
        INSERT INTO pairs VALUES (5, 6), (5, 7), (1, 2), (1, 3);
        CREATE TABLE t (id int PRIMARY KEY, lo int, hi int, {rule}); INSERT INTO t VALUES (1, 5, 6), (2, 5, 7)"""
    with closing(Store(script=script)) as store:
        undo = store.happen(f"UPDATE t SET {accident} WHERE id = 1")
        rows = store(f"UPDATE t SET {later} WHERE id = 1; SELECT * FROM t")
        assert [one.message[:30] for one in findings_of(store.first.result(undo + KEEP))] == [
            "not undone: 1 conflict skipped"
        ]
        assert store("SELECT * FROM t") == rows


def test_a_replaced_row_keeps_its_later_cells(shelf: Store) -> None:
    shelf("INSERT INTO shelf VALUES (2, 5, 1, 0, 'low')")
    undo = shelf.happen("DELETE FROM shelf WHERE id = 2; INSERT INTO shelf VALUES (2, 0, 0, 0, 'junk')")
    shelf(f"UPDATE shelf SET pots = pots + 1, seen = 9 WHERE id = 2; {undo} COUNTERS (shelf.pots){KEEP}")
    assert shelf("SELECT pots, seen, name FROM shelf WHERE id = 2") == [(6, 9, "low")]


def test_counters_follow_renamed_columns_and_keep_their_digits(shelf: Store) -> None:
    undo = shelf.release(
        [
            "!UPDATE shelf SET pots = pots + 10, weight = weight + 0.10",
            "UPDATE shelf SET pots = pots + 1, weight = weight + 0.20",
            "ALTER TABLE shelf RENAME pots TO count",
            "ALTER TABLE shelf ALTER count TYPE bigint",
            "!UPDATE shelf SET count = 0, weight = weight * 2",
            "UPDATE shelf SET count = count + 1",
            "ALTER TABLE shelf RENAME TO rack",
        ]
    )
    for names in ("rack.count, rack.weight", "shelf.count, rack.WEIGHT"):
        rows = shelf(f"BEGIN; {undo} COUNTERS ({names}); SELECT count, weight FROM rack")
        assert rows == [(4, Decimal("1.70"))]
        shelf("ROLLBACK")


@pytest.mark.parametrize(
    ("accident", "later", "reason"),
    [
        ("pots = NULL", "UPDATE shelf SET pots = 1", "column pots was changed later"),
        ("pots = 3", "UPDATE shelf SET pots = NULL", "column pots was changed later"),
        ("pots = 12", "UPDATE shelf SET pots = pots - 11", "violates check constraint"),
        ("weight = 0", "UPDATE shelf SET weight = 9999", "overflow"),
        ("pots = 3", "ALTER TABLE shelf ALTER pots TYPE int USING pots * 12", "column pots was changed later"),
    ],
)
def test_a_counter_without_a_valid_result_conflicts(shelf: Store, accident: str, later: str, reason: str) -> None:
    undo = shelf.happen(f"UPDATE shelf SET {accident}") + " COUNTERS (shelf.pots, shelf.weight)"
    rows = shelf(f"{later}; SELECT * FROM shelf")
    assert reason in shelf.first.refusal(undo).message
    assert "shelf (id)=(1)" in shelf.first.result(undo + KEEP).notices[0].message
    assert shelf("SELECT * FROM shelf") == rows


def test_a_difference_is_subtracted_only_once(shelf: Store) -> None:
    undo = shelf.happen("UPDATE shelf SET pots = pots + 5") + " COUNTERS (shelf.pots)"
    shelf("UPDATE shelf SET pots = pots + 10")
    redo = shelf.happen(undo)
    assert shelf.first.refusal(undo).sqlstate == "55000"
    assert shelf(f"{undo}{KEEP}; SELECT pots FROM shelf") == [(12,)]
    assert shelf(f"{redo}; {undo}; SELECT pots FROM shelf") == [(12,)]


def test_the_commits_of_two_applications_are_subtracted_one_after_the_other(shelf: Store) -> None:
    undo = shelf.release(["!UPDATE shelf SET pots = pots + 5", "UPDATE shelf SET pots = pots + 7"])
    shelf(f"UPDATE shelf SET pots = pots + 1; {undo} COUNTERS (shelf.pots)")
    other = undo.replace("= 'bad'", "IS NULL")
    assert shelf(f"{other} COUNTERS (shelf.pots); SELECT pots FROM shelf") == [(3,)]


def test_a_counter_that_the_accident_created_keeps_the_later_counts(shelf: Store) -> None:
    count = "INSERT INTO shelf (id, pots) VALUES (2, {0}) ON CONFLICT (id) DO UPDATE SET pots = shelf.pots + {0}"
    undo = shelf.release([f"!{count.format(5)}", count.format(1), f"!{count.format(7)}", count.format(2)])
    assert shelf(f"{undo} COUNTERS (shelf.pots){KEEP}; SELECT pots FROM shelf WHERE id = 2") == [(3,)]


@pytest.mark.parametrize(
    ("counter", "sqlstate"),
    [("none.pots", "3F000"), ("shelf.none", "42703"), ("shelf.name", "42804"), ("shelf.id", "22023")],
)
def test_a_counter_must_be_a_number(shelf: Store, counter: str, sqlstate: str) -> None:
    undo = shelf.happen("UPDATE shelf SET pots = 0")
    for where in ("", " WHERE false"):
        assert shelf.first.refusal(f"{undo}{where} COUNTERS ({counter})").sqlstate == sqlstate


def test_the_hint_finds_counters_in_values_and_documents(shelf: Store) -> None:
    shelf('PUT hits 1, doc {"n": 1}')
    count = "UPDATE main SET value = value + {0} WHERE key = 'hits'; UPDATE main SET n = n + {0} WHERE key = 'doc'"
    undo = shelf.happen(count.format(5))
    shelf(count.format(2))
    assert shelf(f"{shelf.first.refusal(undo).hint}; SELECT value::text FROM main") == [('{"n": 3}',), ("3",)]
