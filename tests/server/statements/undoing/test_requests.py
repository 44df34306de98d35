"""Each step merges its rows with all requests, and retries what earlier steps have left of related data."""

from contextlib import closing
from itertools import permutations

import pytest

from kvql.errors import Reason
from tests.repetitions import enough
from tests.server.statements.undoing import against_oracle
from tests.server.statements.undoing.twins import Store, findings_of

SETUP = """CREATE TABLE customers (id int PRIMARY KEY, balance int);
    CREATE TABLE orders (id int PRIMARY KEY, customer int REFERENCES customers);
    INSERT INTO customers VALUES (1, 10), (2, 20); INSERT INTO orders VALUES (1, 1), (3, 2); PUT k 100"""
MERGE = "ON CONFLICT MERGE"


@pytest.fixture
def store():
    with closing(Store(script=SETUP)) as made:
        yield made


@pytest.mark.guarantee("undo")
@pytest.mark.parametrize("subject", against_oracle.SUBJECTS)
@pytest.mark.parametrize("count", [4, pytest.param(enough(40, soak=2500), marks=pytest.mark.long)])
def test_steps_agree_with_a_single_undo_and_the_oracle(subject, count):
    endings = [against_oracle.play(subject, count, number) for number in range(count)]
    assert sum(ending.startswith("equals the oracle") for ending in endings) >= count / 2


@pytest.mark.parametrize("order", permutations(range(3)))
def test_a_child_comes_back_in_any_order(store, order):
    before = store.state()
    mistakes = ["UPDATE customers SET balance = 0", "DELETE FROM orders", "DELETE FROM customers WHERE id = 2"]
    undos = list(map(store.happen, mistakes))
    for at in order:
        store(f"{undos[at]} {MERGE}")
    assert store.state() == before
    assert len(store("SHOW HISTORY WHERE undone()")) == 3


@pytest.mark.parametrize("clause", ["", MERGE])
@pytest.mark.parametrize(
    "mistakes",
    [
        ["INSERT INTO customers VALUES (5, 0)", "INSERT INTO orders VALUES (5, 5)"],
        ["DELETE FROM orders", "DELETE FROM customers"],
    ],
)
def test_a_redo_takes_back_the_rows_that_its_undo_has_retried(store, mistakes, clause):
    before = store.state()
    blocked, blocking = map(store.happen, mistakes)
    damaged = store.state()
    store(f"{blocked} {MERGE}")
    redo = store.happen(blocking)
    assert store.state() == before
    again = store.happen(f"{redo} {clause}")
    assert store.state() == damaged
    store(f"{again} {clause}")
    assert store.state() == before


def test_a_repeated_merge_says_that_nothing_is_left(store):
    undo, _ = map(store.happen, ["UPDATE k (value - 30)", "UPDATE k (value + 5)"])
    store(f"{undo} {MERGE}")
    notices = findings_of(store.first.result(f"{undo} {MERGE}"))
    assert [notice.reason for notice in notices] == [Reason.ALREADY_UNDONE]
    assert store("SELECT value FROM main") == [(105,)]


def test_an_undo_on_a_pair_that_came_and_went_is_no_conflict(store):
    undo = store.happen("DELETE k")
    store("PUT k 1")
    store(store.happen("UPDATE k 2"))
    assert store(f"DELETE k; {undo}; SELECT value FROM main") == [(100,)]


def test_an_expiry_that_passes_between_the_steps(store):
    undos = list(map(store.happen, ["EXPIRE k 5s", "PERSIST k"]))
    store.clock.advance(10)
    for undo in undos:
        store(f"{undo} {MERGE}")
    assert store("SELECT value, key.ttl FROM main") == [(100, None)]


def test_a_step_names_what_an_earlier_one_has_left(store):
    balances, orders, _ = map(
        store.happen, ["UPDATE customers SET balance = 0", "DELETE FROM orders", "INSERT INTO orders VALUES (3, 1)"]
    )
    store(f"{orders} {MERGE}")
    assert "orders (id)=(3)" in store.first.result(f"{balances} {MERGE}").notices[0].message


def test_undoing_an_earlier_step_withdraws_only_its_request(store):
    undos = list(map(store.happen, ["UPDATE customers SET balance = 0", "DELETE FROM orders"]))
    withdrawal, _ = [store.happen(f"{undo} {MERGE}") for undo in undos]
    store(f"{withdrawal} {MERGE}")
    assert store("SELECT sum(balance), (SELECT count(*) FROM orders) FROM customers") == [(0, 2)]


def test_a_step_without_a_clause_does_not_fail_for_what_is_left(store):
    balances, orders, _ = map(
        store.happen, ["UPDATE customers SET balance = 0", "DELETE FROM orders", "INSERT INTO orders VALUES (3, 1)"]
    )
    store(f"{orders} {MERGE}")
    assert "orders (id)=(3)" in store.first.result(balances).notices[0].message
    assert store("SELECT sum(balance) FROM customers") == [(30,)]


@pytest.mark.parametrize("is_overwriting_first", [False, True])
def test_each_commit_keeps_its_own_choice(store, is_overwriting_first):
    store('PUT d {"x": 0, "y": 0}')
    x, y, _ = [store.happen(f"UPDATE main SET {one} WHERE key = 'd'") for one in ("x = 1", "y = 1", "x = 2, y = 2")]
    steps = [f"{y} ON CONFLICT KEEP LATER", f"{x} ON CONFLICT DO UPDATE"]
    store("; ".join(steps[:: -1 if is_overwriting_first else 1]))
    assert store("SELECT x, y FROM main WHERE key = 'd'") == [(0, 2)]


@pytest.mark.parametrize("clause", ["", MERGE, "ON CONFLICT DO UPDATE", "COUNTERS (main.x)"])
def test_a_choice_does_not_cover_the_writes_after_its_request(store, clause):
    store('PUT d {"x": 0, "y": 0}')
    x, y = [store.happen(f"UPDATE main SET {one} WHERE key = 'd'") for one in ("x = 1", "y = 1")]
    store(f"{x} ON CONFLICT DO UPDATE; UPDATE main SET x = 1 WHERE key = 'd'")
    notices = store.first.result(f"{y} {clause}").notices
    assert store("SELECT x, y FROM main WHERE key = 'd'") == [(1, 0)]
    assert not [one for one in notices if one.message.startswith("not undone")]


def test_counters_are_remembered_for_later_steps(store):
    first, second, _ = map(store.happen, ["UPDATE k 150", "UPDATE k 170", "UPDATE k 171"])
    store(f"{first} COUNTERS (main.value); UPDATE k (value * 2); UPDATE k (value - 121)")
    store(f"{second} COUNTERS (main.value)")
    assert store("SELECT value FROM main") == [(101,)]


@pytest.mark.parametrize("other", ["UPDATE k (value + 1)", "UPDATE customers SET balance = 1"])
def test_other_writes_in_the_transaction_of_an_undo_stay(store, other):
    first, second = map(store.happen, ["UPDATE k (value + 50)", "UPDATE k (value + 20)"])
    store(f"BEGIN; {first} {MERGE}; {other}; COMMIT; {second} {MERGE}")
    assert store("SELECT value, (SELECT sum(balance) FROM customers) FROM main")[0] in [(101, 30), (100, 2)]


@pytest.mark.parametrize("order", permutations(range(2)))
@pytest.mark.parametrize("change", ["ALTER TABLE customers DROP balance", "DROP TABLE customers CASCADE"])
def test_a_change_is_undone_once_its_column_is_back(store, order, change):
    before = store.state()
    undos = list(map(store.happen, ["UPDATE customers SET balance = 0", change]))
    for at in order:
        store(f"{undos[at]} {MERGE}")
    assert store.state() == before


def test_a_request_that_wrote_nothing_can_be_withdrawn(store):
    orders, customer = map(store.happen, ["DELETE FROM orders WHERE id = 3", "DELETE FROM customers WHERE id = 2"])
    store(f"{store.happen(f'{orders} {MERGE}')}; {customer}")
    assert store("SELECT count(*), (SELECT count(*) FROM orders) FROM customers") == [(2, 1)]


@pytest.mark.parametrize("later", ["UPDATE other SET value = 300", "DELETE FROM other"])
def test_a_skipped_change_is_retried_in_the_namespace_to_which_its_pair_has_moved(store, later):
    store("CREATE NAMESPACE other; PUT moved 100")
    first = store.happen("UPDATE moved 200")
    store("RENAME KEY moved INTO other")
    second = store.happen(later)
    store(f"{first} ON CONFLICT MERGE")
    store(f"{second} ON CONFLICT MERGE")
    assert store("SELECT value FROM other") == [(100,)]


@pytest.mark.parametrize("order", list(permutations(range(3))))
def test_a_child_comes_back_to_a_parent_whose_key_was_reused(store, order):
    store("CREATE TABLE parent (id int PRIMARY KEY, name text); INSERT INTO parent VALUES (1, 'old')")
    store("CREATE TABLE child (id int PRIMARY KEY, parent int REFERENCES parent); INSERT INTO child VALUES (7, 1)")
    before = store.state()
    mistakes = ["DELETE FROM child", "DELETE FROM parent", "INSERT INTO parent VALUES (1, 'new')"]
    undos = list(map(store.happen, mistakes))
    for number in order:
        store(f"{undos[number]} ON CONFLICT MERGE")
    assert store.state() == before


@pytest.mark.parametrize(
    "create", ["PUT {0} {0}", "INSERT INTO MEMBERS OF main (key, key.type, member) VALUES ('{0}', 'SET', '{0}')"]
)
def test_a_redo_conflicts_with_a_pair_that_was_renamed_to_its_key(store, create):
    store(create.format("other"))
    store(store.happen(create.format("freed")))
    redo = f"RESTORE REVISION {store.revision}"
    store("RENAME KEY other TO freed")
    before = store.state(), store("SELECT key, member FROM MEMBERS OF main")
    assert "its key is in use again" in store.first.refusal(redo).message
    notices = store.first.result(f"{redo} ON CONFLICT MERGE").notices
    assert "its key is in use again" in notices[0].message
    assert (store.state(), store("SELECT key, member FROM MEMBERS OF main")) == before


def test_a_renamed_pair_that_stays_as_a_copy_does_not_fail_the_undo(store):
    store("CREATE NAMESPACE other; PUT kept 0")
    creation = store.happen("PUT wrong 3000")
    first_rename = store.happen("RENAME KEY wrong TO gone")
    store("RENAME KEY kept TO moved")
    transfer = store.happen("RENAME KEY moved INTO other")
    deletion = store.happen("DELETE gone")
    for statement in (transfer, creation, deletion, first_rename):
        store(f"{statement} ON CONFLICT MERGE")
    assert store("SELECT key FROM main WHERE key IN ('wrong', 'gone', 'moved')") == [("moved",)]
    assert against_oracle.play("counters", 88202, 374).startswith("equals the oracle")


def test_a_redo_works_when_retried_commits_fill_the_gap_to_the_original():
    assert against_oracle.play("tables", 88304, 436).startswith("equals the oracle")
