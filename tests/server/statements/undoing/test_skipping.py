"""Skipping loses no last copy, gives no row to a stranger, mixes no units, and counts what it leaves."""

from __future__ import annotations

from contextlib import closing

import pytest

from tests.server.statements.undoing.twins import Store

SKIPS = [" ON CONFLICT DO NOTHING", " ON CONFLICT KEEP LATER"]
LIVE = """
CREATE TABLE live (id int PRIMARY KEY, name text, state text);
INSERT INTO live SELECT n, 'name ' || n, 'open' FROM generate_series(1, 5) AS n;
CREATE TABLE archive (id int PRIMARY KEY, name text, state text, at timestamptz DEFAULT now());
CREATE TABLE log (n serial PRIMARY KEY, what jsonb)
"""
PEOPLE = """
CREATE TABLE people (id serial PRIMARY KEY, name text);
CREATE TABLE cards (number text PRIMARY KEY, person int REFERENCES people)
"""
FILLED = f"{PEOPLE}; INSERT INTO people (name) VALUES ('Ann'), ('Bob'); INSERT INTO cards VALUES ('A', 1), ('B', 2)"
CENTS = "ALTER TABLE orders ALTER total TYPE int USING total * 100"
DOUBLE = "ALTER TABLE orders ALTER total TYPE numeric(8,2) USING total * 2"


@pytest.fixture
def live():
    with closing(Store(script=LIVE)) as made:
        yield made


def said(store: Store, undo: str) -> str:
    return "\n".join([f"{one.message} {one.hint}" for one in store.first.result(undo).notices])


@pytest.mark.parametrize("skip", SKIPS)
def test_a_swapped_table_keeps_its_rows(live: Store, skip: str) -> None:
    undo = live.happen("""BEGIN; CREATE TABLE n (id int PRIMARY KEY, name text);
        INSERT INTO n SELECT id, name FROM live WHERE id > 1; DROP TABLE live; ALTER TABLE n RENAME TO live; COMMIT""")
    live("INSERT INTO live VALUES (7, 'a'), (8, 'b'), (9, 'c')")
    error = live.first.refusal(undo)
    assert "because of 3 conflicts" in error.message
    notices = said(live, undo + skip)
    assert "4 conflicts skipped (3 rows, 1 definition)" in notices and error.hint in notices
    assert "4 rows of live, 5 rows of the dropped table live" in notices
    assert live(f"{error.hint}; SELECT (SELECT count(*) FROM live), (SELECT count(*) FROM live_old)") == [(7, 5)]


@pytest.mark.guarantee("undo")
@pytest.mark.parametrize(
    ("accident", "later"),
    [
        (f"DROP TABLE cards, people; {PEOPLE}", "INSERT INTO people (name) VALUES ('Eve')"),
        ("DROP TABLE cards, people", f"{PEOPLE.partition(';')[0]}; INSERT INTO people (name) VALUES ('Eve')"),
        (
            f"DELETE FROM cards; DROP TABLE people CASCADE; {PEOPLE.partition(';')[0]}",
            "INSERT INTO people (name) VALUES ('Eve')",
        ),
        ("DROP TABLE cards", f"DROP TABLE people; {PEOPLE.partition(';')[0]}; INSERT INTO people VALUES (1, 'Eve')"),
    ],
)
def test_a_new_person_gets_no_old_card(accident: str, later: str) -> None:
    with closing(Store(script=FILLED)) as store:
        undo = store.happen(accident)
        store(later)
        state = store.state()
        assert "2 rows of" in said(store, undo + SKIPS[0])
        assert store.state() == state


def test_the_hint_restores_linked_tables_beside_their_successors() -> None:
    with closing(Store(script=FILLED)) as store:
        undo = store.happen(f"DROP TABLE cards, people; {PEOPLE}")
        store("INSERT INTO people (name) VALUES ('Eve')")
        store(store.first.refusal(undo).hint)
        assert store("SELECT name FROM people_old JOIN cards_old ON person = id") == [("Ann",), ("Bob",)]
        assert store.first.refusal("INSERT INTO cards_old VALUES ('X', 3)").sqlstate == "23503"


def test_a_new_card_gets_no_old_person() -> None:
    with closing(Store(script=FILLED)) as store:
        undo = store.happen(f"DROP TABLE cards, people; {PEOPLE.replace('REFERENCES people', '')}")
        store("INSERT INTO cards VALUES ('E', 1)")
        assert store(f"{undo}{SKIPS[0]}; SELECT * FROM people") == []


@pytest.mark.guarantee("undo")
@pytest.mark.parametrize("skip", SKIPS)
@pytest.mark.parametrize(
    ("move", "copies"),
    [
        ("INSERT INTO archive SELECT * FROM live; DELETE FROM live", "SELECT name FROM archive"),
        ("INSERT INTO archive SELECT id + 10, name, state FROM live; DELETE FROM live", "SELECT name FROM archive"),
        ("INSERT INTO archive SELECT id, name, 'done' FROM live; TRUNCATE live", "SELECT name FROM archive"),
        ("INSERT INTO archive SELECT id, upper(name) FROM live; DELETE FROM live", "SELECT lower(name) FROM archive"),
        ("INSERT INTO log (what) SELECT to_jsonb(live) FROM live; DELETE FROM live", "SELECT what ->> 'name' FROM log"),
        ("UPDATE live SET id = id + 10, state = 'moved' || id WHERE id = 2", None),
    ],
)
def test_a_row_whose_key_is_in_use_keeps_its_copy(live: Store, move: str, copies: str | None, skip: str) -> None:
    undo = live.happen(f"BEGIN; {move}; COMMIT")
    live("INSERT INTO live VALUES (2, 'other', 'new')")
    assert "2 conflicts skipped" in said(live, undo + skip)
    assert live(copies or "SELECT name FROM live WHERE id = 12") == [("name 2",)]
    assert live("SELECT count(*) FROM live WHERE id < 10") == [(5,)]


@pytest.mark.parametrize(
    ("accident", "later", "copies"),
    [
        ("CREATE TABLE c AS SELECT * FROM live; DELETE FROM live", "INSERT INTO live (id) VALUES (2)", "name FROM c"),
        ("CREATE TABLE c AS SELECT * FROM live; DROP TABLE live", "CREATE TABLE live (n int)", "name FROM c"),
        ("INSERT INTO archive SELECT * FROM live; DROP TABLE live", "CREATE TABLE live (n int)", "name FROM archive"),
        (
            "CREATE TABLE c AS SELECT id, name FROM live; ALTER TABLE live DROP name",
            "ALTER TABLE live ADD name int",
            "name FROM c",
        ),
        (
            "INSERT INTO archive (id, name) SELECT id, name FROM live; UPDATE live SET name = NULL, state = 'a'",
            "UPDATE live SET state = 'b' WHERE id = 2",
            "name FROM archive",
        ),
        (
            "ALTER TABLE log ADD was text; INSERT INTO log (n, was) SELECT id, name FROM live; DELETE FROM live",
            "INSERT INTO live (id) VALUES (2)",
            "was FROM log",
        ),
        (
            "INSERT INTO main (key, value) SELECT 'k' || id, name FROM live; DELETE FROM live",
            "INSERT INTO live (id) VALUES (2)",
            "value FROM main",
        ),
    ],
)
def test_data_that_cannot_come_back_keeps_its_copy(live: Store, accident: str, later: str, copies: str) -> None:
    undo = live.happen(accident)
    assert ("name 2",) in live(f"{later}; {undo}{SKIPS[0]}; SELECT {copies}")


def test_a_renamed_key_is_not_lost(live: Store) -> None:
    live("PUT a precious")
    undo = live.happen("RENAME KEY a TO b")
    assert live(f"PUT a new; {undo}{SKIPS[0]}; SELECT key, value FROM main") == [("a", "new"), ("b", "precious")]


@pytest.mark.parametrize("copy", ["INSERT INTO archive SELECT * FROM live", "CREATE TABLE c AS SELECT * FROM live"])
def test_a_move_by_two_chosen_commits_keeps_its_copy(live: Store, copy: str) -> None:
    undo = live.release([f"!{copy}", "PUT a 1", "!DELETE FROM live", "INSERT INTO live (id) VALUES (2)"])
    live(undo + SKIPS[1])
    assert ("name 2",) in live(f"SELECT name FROM {copy.split()[2]}")


def test_copies_are_found_among_many_alike_rows(live: Store) -> None:
    live("DELETE FROM live; INSERT INTO live SELECT n, 'same', 'open' FROM generate_series(1, 100) AS n")
    undo = live.happen("INSERT INTO archive SELECT * FROM live; DELETE FROM live")
    live("INSERT INTO live (id) SELECT n FROM generate_series(1, 40) AS n")
    assert live(f"{undo}{SKIPS[0]}; SELECT min(id), max(id) FROM archive") == [(1, 40)]


def test_unrelated_insertions_are_still_undone(live: Store) -> None:
    undo = live.happen("DELETE FROM live; INSERT INTO log VALUES (2, '[7]'); INSERT INTO live VALUES (9, 'x', 'open')")
    live(f"INSERT INTO live (id) VALUES (2); {undo}{SKIPS[0]}")
    assert live("SELECT (SELECT count(*) FROM log), max(id) FROM live") == [(0, 5)]


@pytest.mark.parametrize("skip", SKIPS)
def test_an_inserted_order_that_stays_keeps_its_lines(store: Store, skip: str) -> None:
    undo = store.happen("""BEGIN; INSERT INTO orders (id) VALUES (8), (9);
        INSERT INTO lines VALUES (8, 1, 'a'), (9, 1, 'b'); COMMIT""")
    store(f"UPDATE orders SET state = 'paid' WHERE id = 9; {undo}{skip}")
    assert store("SELECT ord FROM lines WHERE ord > 3") == [(9,)]


@pytest.mark.parametrize("accident", [CENTS, DOUBLE])
@pytest.mark.parametrize(
    "later",
    [
        "INSERT INTO orders (id, total) VALUES (9, 400)",
        "UPDATE orders SET total = 400 WHERE id = 1",
        "UPDATE orders SET total = 400 WHERE id = 4",
    ],
)
def test_a_later_value_in_the_new_unit_conflicts(store: Store, accident: str, later: str) -> None:
    store("INSERT INTO orders (id, total) VALUES (4, 0)")
    undo = store.happen(f"BEGIN; DELETE FROM orders WHERE id = 3; {accident}; COMMIT")
    store(later)
    error = store.first.refusal(undo)
    assert error.sqlstate == "55000" and "1 in orders.total" in error.message
    orders = store("SELECT * FROM orders")
    for skip in SKIPS:
        assert "skipped" in said(store, undo + skip)
        assert store("SELECT * FROM orders") == orders
    assert store(f"{undo} ON CONFLICT DO UPDATE; SELECT total::text FROM orders WHERE id = 2") == [("5.49",)]


def test_old_values_stay_out_of_a_type_that_cannot_go_back(store: Store) -> None:
    undo = store.happen(CENTS)
    store("ALTER TABLE orders ALTER total TYPE bigint")
    assert store(f"{undo}{SKIPS[0]}; SELECT total FROM orders") == [(999,), (549,), (7010,)]


def test_rows_that_were_written_later_are_counted(store: Store) -> None:
    undo = store.happen("UPDATE orders SET state = 'cancelled'")
    store("UPDATE orders SET state = 'cancelled' WHERE id = 2; ALTER TABLE orders ADD vat int DEFAULT 7")
    assert said(store, undo).startswith("undone, but saved again in the meantime: 1 row: orders (id)=(2): state")
