"""An open snapshot that keeps more than the memory budget in use causes one warning."""

import warnings

import pytest

import kvql

pytestmark = pytest.mark.long


def warnings_of_writes(store, count=90, keys=3):
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        for number in range(count):
            store[str(number % keys)] = f"{number:100000}"
    return caught


@pytest.fixture
def store(tmp_path):
    with kvql.open(tmp_path, namespace="other", limits={"memory_bytes": "4MB"}) as opened:
        yield opened


@pytest.mark.parametrize("keys", [3, 1000], ids=["updates", "inserts"])
def test_a_forgotten_transaction_is_reported_once_and_stays_usable(store, tmp_path, keys):
    with kvql.connect(tmp_path) as con:
        assert con.execute("SELECT count(*) FROM other").fetchall() == [(0,)]
        assert not warnings_of_writes(store, 20, keys)
        [warning] = warnings_of_writes(store, keys=keys)
        assert (warning.category, warning.filename) == (kvql.ResultWarning, __file__)
        assert f"on the connection first used at {__file__}:" in str(warning.message)
        assert con.execute("SELECT count(*) FROM other").fetchall() == [(0,)]
        con.commit()
        assert not warnings_of_writes(store)


def test_a_forgotten_cursor_is_reported(store, tmp_path):
    with kvql.connect(tmp_path, autocommit=True) as con:
        con.executemany("PUT ? 1", [(str(number),) for number in range(5000)])
        cursor = con.execute("SHOW DATA")
        [warning] = warnings_of_writes(store)
        assert str(warning.message).startswith("a cursor with unread rows")
        assert len(cursor.fetchall()) == 5000
