"""An undo reports each field separately, in three groups, with the worst first."""

from __future__ import annotations

import warnings
from contextlib import closing

import pytest

import kvql
from kvql.errors import DOUBT, LATER_KEPT, STILL_WRONG
from tests.server.statements.undoing.twins import Store, findings_of

MERGE = " ON CONFLICT MERGE"
NOT_UNDONE = "not undone"
COMPUTED = "computed from the mistake"
SAVED_AGAIN = "undone, but saved again in the meantime"


@pytest.fixture
def store():
    with closing(Store(script="SELECT 1")) as made:
        yield made


def groups(result):
    return [notice.message.partition(":")[0] for notice in result.notices if notice.sqlstate != "00000"]


def three_groups(store):
    """Return the undo of a mistake that leaves one field of ``z`` in each group."""
    store('PUT a {"saved": 1}, m {"saved": 1}, z {"saved": 1, "read": 1, "kept": 1}')
    undo = store.happen('BEGIN; UPDATE main SET saved = 0; UPDATE z {"saved": 0, "read": 0, "kept": 0}; COMMIT')
    store('UPSERT m {"saved": 0, "n": 1}, z {"saved": 0, "read": 0, "kept": 5}')
    store("UPDATE main SET copy = read WHERE key = 'z'")
    return undo


@pytest.mark.guarantee("undo")
def test_a_restored_field_does_not_hide_one_that_stays_wrong(store):
    store('PUT ann {"notes": ["x"], "facts": ["a", "b"]}')
    undo = store.happen('UPDATE ann {"notes": [], "facts": ["summary"]}')
    store('UPSERT ann {"notes": [], "facts": ["summary", "c"]}')
    kept, saved = findings_of(store.first.result(undo + MERGE))
    assert kept.message.endswith("main key ann: facts was changed later")
    assert saved.message == f"{SAVED_AGAIN}: 1 pair: main key ann: notes was saved again"
    assert (kept.sqlstate, saved.sqlstate) == (LATER_KEPT, DOUBT)


@pytest.mark.guarantee("undo")
def test_the_groups_come_in_order(store):
    result = store.first.result(three_groups(store) + MERGE)
    assert list(dict.fromkeys(groups(result))) == [NOT_UNDONE, COMPUTED, SAVED_AGAIN]
    [read] = [one for one in result.notices if one.sqlstate == STILL_WRONG]
    assert read.message.endswith("main key z: read was read by a later write to copy")


def test_a_dry_run_keeps_its_order_and_lists_the_worst_field_of_a_row_first(store):
    rows = store(f"DRY RUN {three_groups(store)}{MERGE}")
    assert [row[1] for row in rows] == ["a", "m", "z"]
    assert [part.partition(":")[0] for part in rows[2][5].split("; ")] == [NOT_UNDONE, COMPUTED, SAVED_AGAIN]
    assert rows[0][5] is None


def test_do_update_reports_the_fields_that_it_has_not_overwritten(store):
    notices = store.first.result(three_groups(store) + " ON CONFLICT DO UPDATE").notices
    assert "read was read by a later write" in notices[0].message
    assert notices[0].sqlstate == DOUBT


@pytest.mark.parametrize("clause", ["DO NOTHING", "KEEP LATER", "MERGE"])
def test_every_field_that_is_not_undone_is_named(store, clause):
    store("CREATE TABLE t (id int PRIMARY KEY, a text, b text); INSERT INTO t VALUES (1, 'a', 'b')")
    undo = store.happen("UPDATE t SET a = '', b = ''")
    [notice] = findings_of(store.first.result(f"UPDATE t SET a = 'x', b = 'y'; {undo} ON CONFLICT {clause}"))
    assert notice.message.startswith(NOT_UNDONE)
    assert "a was changed later" in notice.message and "b was changed later" in notice.message


def test_a_changed_field_does_not_hide_a_changed_expiry(store):
    store("PUT k 1")
    undo = store.happen("UPSERT k 2 TTL 1h")
    [notice] = findings_of(store.first.result(f"UPSERT k 3 TTL 2h; {undo}{MERGE}"))
    assert notice.message.endswith("value was changed later, its time to live was changed later")


@pytest.mark.parametrize(
    ("values", "counter"),
    [
        (["1", "2", "5"], "main.value"),
        (['{"a b": 1}', '{"a b": 2}', '{"a b": 5}'], 'main."a b"'),
        (["'1'", "'2'", "'5'"], None),
        (["1", "'none'", "5"], None),
        (["false", "true", "1"], None),
        (['{"p": {"n": 1}}', '{"p": {"n": 2}}', '{"p": {"n": 5}}'], None),
    ],
)
def test_counters_is_suggested_only_where_it_works(store, values, counter):
    right, wrong, later = [f"UPSERT k {value}" for value in values]
    store(right)
    undo = store.happen(wrong)
    [notice] = findings_of(store.first.result(f"{later}; {undo}{MERGE}"))
    assert notice.hint.partition("add ")[2] == (f"COUNTERS ({counter})" if counter else "")
    if counter:
        store(f"{undo} COUNTERS ({counter}){MERGE}")
        assert "4" in store("SELECT value::text FROM main")[0][0]


@pytest.mark.parametrize(("purchases", "code"), [(3, DOUBT), pytest.param(1_001, STILL_WRONG, marks=pytest.mark.long)])
def test_a_restored_price_is_not_called_wrong(store, purchases, code):
    store('PUT pen {"price": 5, "stock": 2000}')
    undo = store.happen("UPDATE main SET price = 1")
    for number in range(purchases):
        store(f'UPSERT pen {{"price": 1, "stock": {number}}}')
    [notice] = findings_of(store.first.result(undo))
    assert (notice.sqlstate, notice.message.partition(":")[0]) == (code, SAVED_AGAIN)
    assert "wrong" not in notice.message + notice.hint


@pytest.mark.parametrize(("price", "group"), [(0, SAVED_AGAIN), (7, NOT_UNDONE)])
def test_an_array_is_not_undone_if_an_item_keeps_a_later_value(store, price, group):
    array = 'UPSERT k [{{"id": "a", "price": {}}}, {{"id": "b", "price": {}, "n": {}}}]'
    store(array.format(1, 2, 0))
    undo = store.happen(array.format(0, 0, 0))
    assert groups(store.first.result(f"{array.format(0, price, 1)}; {undo}{MERGE}")) == [group]


def test_the_dict_warns_of_the_worst_first():
    with kvql.open(":memory:") as store, warnings.catch_warnings(record=True) as shown:
        warnings.simplefilter("always")
        for document in ({"a": 1, "b": 1}, {"a": 0, "b": 0}, {"a": 0, "b": 5}):
            store["k"] = document
        with store.connection() as con:
            con.execute("UPDATE main SET c = a")
        store.undo(store.history("k")[1].revision, on_conflict="merge")
    assert [str(one.message).partition(":")[0] for one in shown[:2]] == [NOT_UNDONE, COMPUTED]
    assert {one.category for one in shown[:2]} == {kvql.ResultWarning}
