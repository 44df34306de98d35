"""An undo that removes the row which made a sequence jump says so, and suggests ``setval``."""

from contextlib import closing

import pytest

from tests.server.statements.undoing.twins import Store

INSERT = "INSERT INTO \"Order\" (what) VALUES ('normal')"
TEST_ROW = "!INSERT INTO \"Order\" VALUES (999999, 'test')"


@pytest.fixture(params=["id serial PRIMARY KEY", "id serial UNIQUE"])
def store(request):
    with closing(Store(script=f'CREATE TABLE "Order" ({request.param}, what text); {INSERT}; {INSERT}')) as made:
        yield made


def hints(store, *commits):
    notices = store.first.result(store.release(commits)).notices
    return [one.hint for one in notices if "setval" in (one.hint or "")]


@pytest.mark.parametrize(
    "commits",
    [
        [TEST_ROW, f"!{INSERT}"],
        [f"!BEGIN; {TEST_ROW[1:]}; {INSERT}; COMMIT"],
        ['!UPDATE "Order" SET id = 999999 WHERE id = 2', f"!{INSERT}"],
    ],
)
def test_the_hint_resets_the_sequence(store, commits):
    [hint] = hints(store, *commits)
    store(hint[hint.index("SELECT") :])
    assert store(f"{INSERT} RETURNING id") == [(3,)]


def test_the_hint_never_goes_below_the_remaining_rows(store):
    [hint] = hints(store, TEST_ROW, INSERT)
    assert store(hint[hint.index("SELECT") :]) == [(1000000,)]


@pytest.mark.parametrize(
    "commits",
    [
        [TEST_ROW],
        ["!INSERT INTO \"Order\" VALUES (3, 'next')", INSERT],
        [TEST_ROW[1:], INSERT, f"!{INSERT}"],
        [TEST_ROW[1:], INSERT, "!UPDATE \"Order\" SET what = ''"],
    ],
)
def test_other_undos_get_no_hint(store, commits):
    assert hints(store, *commits) == []


def test_a_dropped_table_needs_no_hint():
    with closing(Store(script="PUT a 1")) as store:
        assert hints(store, '!CREATE TABLE "Order" (id serial PRIMARY KEY, what text)', TEST_ROW, f"!{INSERT}") == []
