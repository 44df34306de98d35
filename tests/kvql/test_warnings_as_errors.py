"""``-W error`` raises every warning of KVQL, and the exception leaves data, locks and transactions intact."""

import warnings
from contextlib import contextmanager
from dataclasses import dataclass

import pytest

import kvql
from kvql import errors
from kvql.client import result_warnings
from kvql.result import Notice, WarningNotice


@contextmanager
def raising(category=kvql.ResultWarning, match=None):
    with warnings.catch_warnings(action="error"), pytest.raises(category, match=match):
        warnings.simplefilter("ignore", ResourceWarning)  # for the garbage of earlier tests
        yield


@pytest.mark.parametrize(
    ("notice", "category"),
    [(Notice("look", "here", errors.DOUBT), kvql.ResultWarning), (WarningNotice("look", "here"), kvql.ResultWarning)],
)
def test_a_notice_follows_the_filters(notice, category):
    with raising(category, "look\nHINT: here"):
        result_warnings.warn([notice])
    with pytest.warns(category) as caught:
        result_warnings.warn([notice])
    assert [one.filename for one in caught] == [__file__]


def test_a_script_stops_at_the_statement_that_warns():
    padding = "".join(f"UPSERT k{number} {number};\n" for number in range(2000))
    with kvql.connect(":memory:", autocommit=True) as con:
        with raising(match="rows skipped"):
            con.executescript(padding + "DELETE FROM main WHERE value > 'a';\nPUT later 1;\nPUT last 1;")
        assert con.get("later") is None


def test_pull_puts_back_an_item_that_it_cannot_return():
    @dataclass
    class Task:
        id: int

    with kvql.open(":memory:") as plain:
        plain.push("tasks", {"id": 1, "owner": "ann"})
        with raising(match="different fields"):
            plain.open("main", type=Task).pull("tasks")
        assert plain.pull("tasks") == {"id": 1, "owner": "ann"}


@pytest.mark.long
def test_the_report_of_a_forgotten_transaction_never_interrupts_another_one(tmp_path):
    raised = 0
    with kvql.open(tmp_path, limits={"memory_bytes": "4MB"}) as store, kvql.connect(tmp_path) as forgotten:
        forgotten.execute("SELECT count(*) FROM main").fetchall()
        for number in range(200):
            try:
                with warnings.catch_warnings(action="error", category=kvql.ResultWarning), store.transaction():
                    store["a"] = f"{number:100000}"
                    store["b"] = number
            except kvql.ResultWarning:
                raised += 1
            assert int(store["a"]) == store["b"]
        assert (raised, store["b"]) == (1, 199)
        assert forgotten.execute("SELECT count(*) FROM main").fetchall() == [(0,)]
