"""The report reads the history once, gives way to the repair, and says what it couldn't check."""

import time
from contextlib import closing

import pytest
from kvql_server.engines.hashtable import history
from kvql_server.sql.history import recorded, recorded_reads
from kvql_server.statements.undoing.side_effects import readers, table_history, unchecked

from kvql.errors import Reason
from tests.server.statements.undoing.mishaps import SUBJECTS, Mishap
from tests.server.statements.undoing.twins import Store

SETUP = """CREATE TABLE t (id int PRIMARY KEY, price int); CREATE TABLE orders (id int PRIMARY KEY);
    INSERT INTO t SELECT n, 10 FROM generate_series(1, 70) AS n; PUT a1 1, b1 1, b2 1"""


@pytest.fixture
def store():
    with closing(Store(script=SETUP)) as made:
        yield made


def order(number):
    return f"BEGIN; SELECT * FROM t WHERE id = {number}; INSERT INTO orders VALUES ({number}); COMMIT"


def test_the_history_is_not_searched_for_each_reader(store, monkeypatch):
    undo = store.release([one for n in range(1, 41) for one in (f"!UPDATE t SET price = 0 WHERE id = {n}", order(n))])
    searches = []
    steps = history.Steps
    monkeypatch.setattr(history, "Steps", lambda *args, **options: searches.append(1) or steps(*args, **options))
    assert "40 later commits have read" in store.first.result(undo).notices[0].message
    assert 0 < len(searches) < 25


@pytest.mark.long
@pytest.mark.parametrize("subject", ["rows", "transactions on rows", "transactions on pairs"])
def test_the_index_gives_the_same_report_as_lookups(subject, monkeypatch):
    for seed in range(20):
        with closing(Mishap(SUBJECTS[subject], seed)) as mishap:
            reports = []
            for look_ups, room in ((10**6, 0), (0, 10**6), (0, 900)):
                monkeypatch.setattr(table_history, "LOOK_UPS_MIN", look_ups)
                monkeypatch.setattr(table_history, "INDEX_BYTES_MAX", room)
                reports.append(mishap.store.first.result(f"DRY RUN {mishap.undo} ON CONFLICT MERGE").notices)
            assert reports[0] == reports[1] == reports[2], mishap.story


def interrupt_report(monkeypatch, action):
    """Call ``action`` with the running request when the report visits a commit."""
    visit = readers._Search._visit

    async def interrupted(self, *arguments):
        action(self._commits.call.work)
        await self._commits.call.work.turn()
        return await visit(self, *arguments)

    monkeypatch.setattr(readers._Search, "_visit", interrupted)


def spend(monkeypatch, share):
    """Return an action that moves the clock forward by a share of the statement's timeout."""
    clock = time.monotonic
    return lambda work: monkeypatch.setattr(time, "monotonic", lambda: clock() + share * work.limit_s)


@pytest.mark.guarantee("undo")
def test_the_repair_commits_if_only_the_report_runs_out_of_time(store, monkeypatch):
    undo = store.release(["!UPDATE t SET price = 0", order(1)])
    with monkeypatch.context() as patch:
        interrupt_report(patch, spend(patch, 0.7))
        notices = store.first.result(undo).notices
    assert (notices[0].reason, notices[0].sqlstate) == (Reason.REPORT_INCOMPLETE, "01K03")
    assert store("SELECT min(price) FROM t") == [(10,)]
    assert len(store(notices[0].hint.partition("run ")[2])) == 1


def test_affected_by_has_no_earlier_deadline(store, monkeypatch):
    store.release(["!UPDATE t SET price = 0", order(1), order(2)])
    interrupt_report(monkeypatch, spend(monkeypatch, 0.7))
    assert len(store(f"SHOW HISTORY WHERE affected_by({store.revision - 2})")) == 2


@pytest.mark.guarantee("undo")
@pytest.mark.parametrize("cancels", [False, True])
def test_a_statement_that_ends_during_its_report_changes_nothing(store, monkeypatch, cancels):
    undo = store.release(["!UPDATE t SET price = 0", order(1)])
    interrupt_report(monkeypatch, (lambda work: work.cancel()) if cancels else spend(monkeypatch, 1.1))
    assert store.first.refusal(undo).sqlstate == "57014"
    assert store("SELECT max(price) FROM t") == [(0,)]


def test_commits_outside_a_transaction_are_counted(store):
    checked = [order(1), "BEGIN; INSERT INTO t VALUES (99, 1); COMMIT"]
    undo = store.release(["!UPDATE t SET price = 0", *checked, "INSERT INTO orders VALUES (2)", "UPSERT a1 2"])
    [notice] = [one for one in store.first.result(undo).notices if one.reason == Reason.UNCHECKED_COMMITS]
    assert notice.message == "not checked: 2 commits made outside a transaction later wrote to main, orders"
    assert notice.sqlstate == "00000"
    assert notice.hint is None


def test_counting_stops_in_a_long_history(store, monkeypatch):
    monkeypatch.setattr(unchecked, "COUNTED_MAX", 10)
    undo = store.release(["!DELETE a1", *["UPSERT b1 2"] * 50])
    assert store.first.result(undo).notices[0].message.startswith("not checked: at least ")


@pytest.mark.parametrize(
    ("mistake", "later", "is_certain"),
    [
        ("DELETE FROM t WHERE id = 1", "UPDATE t SET price = 5 WHERE id IN (60, 61)", False),
        ("DELETE FROM t WHERE id = 1", "DELETE FROM t WHERE id BETWEEN 60 AND 62", False),
        ("DELETE a1", "UPDATE main SET value = 5 WHERE key LIKE 'b%'", False),
        ("UPDATE t SET price = 0 WHERE id = 1", "DELETE FROM t WHERE id > 60 AND price < 20", False),
        ("UPDATE t SET price = 0 WHERE id = 1", "DELETE FROM t WHERE id < 9 AND price < 5", True),
        ("DELETE FROM t WHERE id = 1", "UPDATE t SET price = 5", True),
    ],
)
def test_a_write_to_other_keys_is_not_certainly_affected(store, mistake, later, is_certain):
    notices = store.first.result(store.release([f"!{mistake}", later]) + " ON CONFLICT MERGE").notices
    [message] = [notice.message for notice in notices if "1 later commit has" in notice.message]
    assert ("less certain" not in message) == is_certain


@pytest.mark.parametrize("script", ["{}", "BEGIN; {}; COMMIT", "{} WHERE user = 'admin'"])
def test_the_statements_of_unrelated_undos_are_not_parsed(store, script):
    undo = store.happen("UPDATE t SET price = 0 WHERE id = 1")
    for number in range(2, 42):
        store(script.format(store.happen(f"UPDATE t SET price = 0 WHERE id = {number}")))
    parsers = [recorded.statements_of, recorded_reads.of_commit, recorded_reads.of_client]
    for parser in parsers:
        parser.cache_clear()
    assert store.first.result(undo).row_count == 1
    assert all(parser.cache_info().misses < 10 for parser in parsers)
