"""An undo records what it has reverted, so that the next one leaves those changes out and retries only the rest."""

from contextlib import closing
from random import Random

import pytest
from kvql_server.model import commit_statement_format
from kvql_server.sql.history import undo_records
from kvql_server.statements.undoing.driver.statement import Undo

import kvql
from kvql.errors import Reason
from tests.folders import add_layer
from tests.server.statements.undoing.mishaps import Wait, wait
from tests.server.statements.undoing.twins import Store

SETUP = """CREATE TABLE t (id int PRIMARY KEY, plan text, credit int);
    INSERT INTO t VALUES (1, 'pro', 50), (2, 'pro', 50), (3, 'pro', 50)"""
START = [(1, "pro", 50), (2, "pro", 50), (3, "pro", 50)]
UNDO = "RESTORE REVISION WHERE application = 'bad'"
MERGE = f"{UNDO} ON CONFLICT MERGE"
ROWS = "SELECT * FROM t ORDER BY id"


@pytest.fixture(params=["folder", pytest.param("memory", marks=pytest.mark.long)])
def store(request, tmp_path):
    with closing(Store(tmp_path if request.param == "folder" else None, SETUP)) as made:
        yield made


def mistake(store, statement):
    store.release([f"!{statement}"])
    return store.revision


def undone(store):
    return sorted(row[0] for row in store("SHOW HISTORY WHERE undone()"))


def reasons(store, statement):
    return [notice.reason for notice in store.first.result(statement).notices]


@pytest.mark.parametrize("by_range", [False, True])
def test_changes_that_were_repeated_on_purpose_stay(store, by_range):
    changes = ["DELETE FROM t WHERE id = 1", "UPDATE t SET plan = 'free'", "INSERT INTO t VALUES (9, 'pro', 1)"]
    revisions = [mistake(store, change) for change in changes]
    last = mistake(store, "UPDATE t SET credit = 0 WHERE id = 3")
    store(f"RESTORE REVISION {revisions[0]} TO {revisions[-1]}")
    assert undone(store) == revisions
    store.release(changes)
    if store.kind == "hashtable":
        add_layer(store.engine)
        store.reopen()
    assert Reason.ALREADY_UNDONE in reasons(store, f"RESTORE REVISION {revisions[0]} TO {last}" if by_range else UNDO)
    assert store(ROWS) == [(2, "free", 50), (3, "free", 50), (9, "pro", 1)]
    assert reasons(store, UNDO) == [Reason.ALREADY_UNDONE]
    assert store.first.refusal(f"RESTORE REVISION {revisions[-1]}").reason == Reason.REVERTED_TWICE
    store(f"RESTORE REVISION {revisions[-1]} WITH (FORCE)")
    assert len(store(ROWS)) == 2


@pytest.mark.parametrize("script", ["{0}", "BEGIN; {0}; {0}; COMMIT"])
def test_a_counter_is_subtracted_once(store, script):
    for credit in range(50, 54):
        store.release([f"!UPDATE t SET credit = {credit + 25}", f"UPDATE t SET credit = {credit + 26}"])
        store(script.format(f"{UNDO} COUNTERS (t.credit) ON CONFLICT MERGE"))
        assert store("SELECT DISTINCT credit FROM t") == [(credit + 1,)]


RESTORE = "RESTORE FROM t WHERE id = 1 AS OF REVISION"
ADD = "UPDATE t SET credit = credit + 5 WHERE id = 1"


@pytest.mark.parametrize(
    "undo", [f"{UNDO} COUNTERS (t.credit) ON CONFLICT MERGE", "RESTORE REVISION {1} COUNTERS (t.credit)"]
)
@pytest.mark.parametrize(
    ("repair", "expected"),
    [
        (f"{RESTORE} {{0}}", 50),
        (f"{RESTORE} {{0}}; {ADD}", 55),
        (f"{ADD}; {RESTORE} {{1}}", 50),
        (f"{RESTORE} {{0}}; {RESTORE} {{1}}", 50),
        (f"{RESTORE} {{0}}; RESTORE REVISION {{2}}", 50),
        (f"{RESTORE} {{0}}; RESTORE REVISION {{2}}; RESTORE REVISION {{3}}", 50),
        (f"{RESTORE} {{0}}; {ADD}; RESTORE REVISION {{2}} COUNTERS (t.credit)", 55),
    ],
)
def test_a_counter_that_was_restored_is_not_corrected_twice(store, undo, repair, expected):
    revision = mistake(store, "UPDATE t SET credit = credit + 5")
    store(f"{repair}; {undo}".format(*range(revision - 1, revision + 3)))
    assert store("SELECT credit FROM t ORDER BY id") == [(expected,), (50,), (50,)]
    assert revision in undone(store)


def test_only_the_mistakes_that_a_restore_has_left_are_subtracted(store):
    revision = mistake(store, ADD)
    store.release([ADD, f"!{ADD}", f"{RESTORE} {revision + 1}", f"!{ADD}"])
    store(f"{UNDO} COUNTERS (t.credit)")
    assert store(ROWS)[0] == (1, "pro", 55)


@pytest.mark.parametrize(
    ("repair", "is_recorded"),
    [(f"{RESTORE} {{1}}", True), (f"BEGIN; {RESTORE} {{0}}; {ADD}; COMMIT", True), (f"{RESTORE} {{0}}", False)],
)
def test_a_counter_that_may_have_been_restored_is_refused(store, monkeypatch, repair, is_recorded):
    if not is_recorded:  # as in releases before 0.9
        monkeypatch.setattr(undo_records, "restored_revisions", lambda lines, storage: [])
    revision = mistake(store, ADD)
    mistake(store, ADD)
    store(repair.format(revision - 1, revision))
    error = store.first.refusal(f"{UNDO} COUNTERS (t.credit)")
    assert (error.reason, error.facts["suggestion"]) == (Reason.REVERTED_TWICE, f"{UNDO} ON CONFLICT KEEP LATER")
    notices = store.first.result(f"{UNDO} COUNTERS (t.credit) WITH (FORCE)").notices
    assert "1 row may still be wrong: t (id)=(1): credit" in notices[0].message


INDEX = "CREATE INDEX i ON t (credit)"
INDEXES = "SELECT count(*) FROM pg_indexes WHERE indexname = 'i'"


@pytest.mark.parametrize(
    ("change", "repair"),
    [
        (INDEX, "DROP INDEX i"),
        ("ALTER TABLE t ADD CONSTRAINT c CHECK (credit > 0)", "ALTER TABLE t DROP CONSTRAINT c"),
        ("ALTER TABLE t RENAME plan TO tier", "ALTER TABLE t RENAME tier TO plan"),
        ("CREATE SCHEMA s", "DROP SCHEMA s"),
    ],
)
def test_a_definition_that_was_repaired_by_hand_is_not_retried(store, change, repair):
    revision = mistake(store, change)
    store(f"{repair}; {MERGE}; {change}")
    assert undone(store) == [revision]
    assert reasons(store, UNDO) == [Reason.ALREADY_UNDONE]
    store(repair)  # this fails if the undo has reverted the second change


def test_a_recreated_index_stays_when_its_commit_is_retried(store):
    mistake(store, f"BEGIN; {INDEX}; COMMENT ON TABLE t IS 'wrong'; COMMIT")
    store(f"DROP INDEX i; COMMENT ON TABLE t IS 'later'; {MERGE}; {INDEX}")
    assert "index i was created again later" in store.first.result(MERGE).notices[0].message
    assert store(INDEXES) == [(1,)]


@pytest.mark.parametrize("later", ["ALTER TABLE t ALTER credit TYPE numeric", "DROP INDEX i; RESTORE REVISION {}"])
def test_an_index_that_was_only_rebuilt_is_dropped(store, later):
    revision = mistake(store, INDEX)
    store(f"{later.format(revision + 1)}; {MERGE}")
    assert store(INDEXES) == [(0,)]


@pytest.mark.guarantee("undo")
@pytest.mark.parametrize("clause", ["DO NOTHING", "MERGE", "KEEP LATER"])
def test_only_the_skipped_rows_are_retried(store, clause):
    revision = mistake(store, "UPDATE t SET plan = 'free'")
    store(f"UPDATE t SET plan = 'gold' WHERE id = 1; {UNDO} ON CONFLICT {clause}")
    assert undone(store) == []
    store(f"UPDATE t SET plan = 'free' WHERE id = 2; {UNDO} ON CONFLICT DO UPDATE")
    assert store("SELECT plan FROM t ORDER BY id") == [("pro",), ("free",), ("pro",)]
    assert undone(store) == [revision]


def test_only_the_kept_fields_are_retried(store):
    revision = mistake(store, "UPDATE t SET plan = 'free', credit = 75 WHERE id = 1")
    store(f"UPDATE t SET credit = 76 WHERE id = 1; {MERGE}")
    store("UPDATE t SET plan = 'free' WHERE id = 1; ALTER TABLE t RENAME credit TO balance")
    store(f"{UNDO} COUNTERS (t.balance)")
    assert store(ROWS)[0] == (1, "free", 51)
    assert undone(store) == [revision]


def test_a_change_that_was_repaired_by_hand_is_not_retried(store):
    store.release(["!UPDATE t SET plan = 'free'", "!INSERT INTO t VALUES (9, 'pro', 1)"])
    store(f"UPDATE t SET plan = 'pro' WHERE id = 1; DELETE FROM t WHERE id = 9; {MERGE}")
    assert len(undone(store)) == 2


@pytest.mark.parametrize("undo", [MERGE, f"BEGIN; {UNDO} ON CONFLICT DO UPDATE; COMMIT"])
def test_an_undo_with_nothing_to_write_is_recorded(store, undo):
    insert = "INSERT INTO t VALUES (9, 'pro', 1)"
    revision = mistake(store, insert)
    store(f"DELETE FROM t WHERE id = 9; {undo}; {insert}")
    if store.kind == "hashtable":
        add_layer(store.engine)
        store.reopen()
    assert undone(store) == [revision]
    mistake(store, "DELETE FROM t WHERE id = 1")
    store(MERGE)
    assert store(ROWS) == [*START, (9, "pro", 1)]
    store(f"DELETE FROM t WHERE id = 9; RESTORE FROM t AS OF REVISION {revision}")
    assert revision not in undone(store)
    store(UNDO)
    assert store(ROWS) == START


def test_a_range_can_include_an_undo_that_wrote_nothing(store):
    first = mistake(store, "UPDATE t SET credit = credit + 5")
    second = mistake(store, "UPDATE t SET credit = credit - 5")
    store(f"RESTORE REVISION {first} TO {second}")
    assert undone(store) == [first, second]
    last = mistake(store, "DELETE FROM t")
    store(f"RESTORE REVISION {second + 1} TO {last}")
    assert store(ROWS) == START
    assert undone(store) == [last]  # the range has reverted the first undo too


def test_an_undo_that_skips_everything_is_recorded_once(store):
    revision = mistake(store, "UPDATE t SET plan = 'free'")
    store(f"UPDATE t SET plan = 'team'; {MERGE}; {MERGE}")
    assert store("SHOW HISTORY WHERE undone() OR partly_undone()") == []
    assert mistake(store, "DELETE FROM t") == revision + 3


def test_only_the_skipped_members_are_retried(store):
    score = "UPDATE MEMBERS OF main SET score = {} WHERE key = 'z' AND member LIKE '{}'".format
    store("INSERT INTO MEMBERS OF main (key, member, score) VALUES ('z', 'a', 1), ('z', 'b', 2)")
    revision = mistake(store, score(0, "%"))
    store(f"{score(7, 'a')}; {UNDO} ON CONFLICT DO NOTHING; {score(0, 'b')}; {UNDO} ON CONFLICT DO UPDATE")
    assert store("SELECT member, score FROM MEMBERS OF main ORDER BY member") == [("a", 1), ("b", 0)]
    assert undone(store) == [revision]


def test_changes_that_cancel_each_other_are_not_retried(store):
    store.release(["!UPDATE t SET credit = credit + 5", "!UPDATE t SET credit = credit - 5 WHERE id = 2"])
    store(f"UPDATE t SET credit = credit + 1 WHERE id = 1; {UNDO} ON CONFLICT DO NOTHING; {MERGE}")
    assert store("SELECT credit FROM t ORDER BY id") == [(51,), (50,), (50,)]


def test_a_skipped_definition_is_retried_without_the_rows(store):
    store("CREATE UNIQUE INDEX rich ON t (credit) WHERE credit > 90")
    revision = mistake(store, "BEGIN; DROP INDEX rich; DELETE FROM t WHERE id = 1; COMMIT")
    store(f"UPDATE t SET credit = 99; {MERGE}")
    assert undone(store) == []
    store(f"DELETE FROM t WHERE id < 3; {UNDO}")
    assert store(ROWS) == [(3, "pro", 99)]
    assert store.first.refusal("INSERT INTO t VALUES (4, 'pro', 99)").sqlstate == "23505"
    assert undone(store) == [revision]


def test_skipped_rows_are_retried_without_the_definition(store):
    mistake(store, "BEGIN; ALTER TABLE t ADD note text; UPDATE t SET credit = 0; COMMIT")
    store(f"UPDATE t SET credit = 7 WHERE id = 1; {UNDO} ON CONFLICT DO NOTHING")
    store(f"ALTER TABLE t ADD note text; {UNDO} ON CONFLICT DO UPDATE")
    assert store(ROWS) == [(*row, None) for row in START]


@pytest.mark.parametrize("clause", ["", "ON CONFLICT MERGE", "COUNTERS (t.credit)"])
@pytest.mark.parametrize(
    "redo",
    [
        "RESTORE REVISION {undo}",
        "RESTORE REVISION WHERE revision = {undo}",
        "RESTORE FROM t AS OF REVISION {last}",
        "RESTORE FROM t WHERE id <> 3 AS OF REVISION {last}",
    ],
)
def test_reverting_an_undo_makes_its_changes_eligible_again(store, redo, clause):
    first = mistake(store, "DELETE FROM t WHERE id = 1")
    last = mistake(store, "UPDATE t SET credit = credit + 25")
    store(UNDO)
    store(redo.format(undo=store.revision, last=last))
    assert not {first, last} & {*undone(store)}
    store(f"{UNDO} {clause}")
    assert store(ROWS) == START
    assert {first, last} <= {*undone(store)}


@pytest.mark.parametrize("rename", ["", "ALTER TABLE t RENAME credit TO balance"])
@pytest.mark.parametrize("retry", ["ON CONFLICT DO UPDATE", "COUNTERS (t.credit)"])
def test_a_commit_stays_undone_while_its_retry_stands(store, retry, rename):
    revision = mistake(store, "UPDATE t SET plan = 'free', credit = 75 WHERE id = 1")
    store(f"UPDATE t SET credit = 76 WHERE id = 1; {MERGE}")
    partial_undo = store.revision
    store(f"{UNDO} {retry}")
    store(f"RESTORE REVISION {partial_undo}")
    assert undone(store) == [revision, partial_undo]
    store(f"UPDATE t SET credit = 75 WHERE id = 1; {rename}")  # this time on purpose
    store(MERGE)
    assert store(ROWS)[0] == (1, "pro", 75)
    assert revision in undone(store)


def test_a_retry_gets_no_credit_for_a_row_that_was_already_undone(store):
    mistake(store, "UPDATE t SET credit = credit + 100")
    store(f"UPDATE t SET credit = credit + 1 WHERE id = 2; {UNDO} ON CONFLICT DO NOTHING")
    partial_undo = store.revision
    mistake(store, "UPDATE t SET plan = 'free' WHERE id = 1")
    store(MERGE)  # retries row 2, and writes row 1 only because of the second mistake
    store(f"RESTORE REVISION {partial_undo}")
    store(MERGE)
    assert store("SELECT credit FROM t ORDER BY id") == [(50,), (51,), (50,)]


def test_a_restore_in_the_transaction_of_an_undo_makes_its_rows_eligible_again(store):
    revision = mistake(store, "UPDATE t SET credit = credit + 25")
    store(f"BEGIN; {UNDO}; RESTORE FROM t WHERE id = 1 AS OF REVISION {revision}; COMMIT")
    assert undone(store) == []
    store(f"{UNDO} ON CONFLICT DO UPDATE")
    assert store(ROWS) == START
    assert undone(store) == [revision]


def test_a_restored_table_can_be_undone_again(store):
    store.release(["!CREATE TABLE extra (id int PRIMARY KEY)", "!INSERT INTO extra VALUES (1)"])
    store(UNDO)
    assert len(undone(store)) == 2
    store("RESTORE NAMESPACE extra")
    assert undone(store) == []
    store(UNDO)
    assert store.first.refusal("SELECT * FROM extra").sqlstate == "3F000"


def test_a_dry_run_or_a_rollback_records_nothing(store):
    mistake(store, "DELETE FROM t")
    store(f"BEGIN; DRY RUN {UNDO}; SAVEPOINT s; {UNDO}; ROLLBACK TO s; PUT k 1; COMMIT")
    assert reasons(store, "SHOW HISTORY WHERE undone()") == undone(store) == []


def test_an_undo_without_a_record_gets_a_warning(store, monkeypatch):
    async def record_nothing(*_):
        pass

    revision = mistake(store, "DELETE FROM t WHERE id = 1")
    with monkeypatch.context() as patch:
        patch.setattr(Undo, "_record", record_nothing)
        store(f"RESTORE REVISION {revision}")
    mistake(store, "DELETE FROM t WHERE id = 2")
    assert Reason.UNRECORDED_UNDO in reasons(store, "SHOW HISTORY WHERE undone()")
    assert Reason.UNRECORDED_UNDO in reasons(store, f"DRY RUN {MERGE}")
    assert Reason.UNRECORDED_UNDO not in reasons(store, f"{UNDO} AND revision > {revision}")


@pytest.mark.guarantee("undo")
def test_purge_leaves_no_trace_of_a_skipped_row(tmp_path):
    with kvql.connect(tmp_path, autocommit=True) as con:
        for number in (1, 2):
            con.execute("UPSERT secretkey ?, other ?", [{"secretfield": number, "n": number}, number])
        revision = con.last_revision
        con.execute("UPSERT secretkey ?", [{"secretfield": 3, "n": 2}])
        with pytest.warns(kvql.ResultWarning):
            con.execute(f"RESTORE REVISION {revision} ON CONFLICT MERGE")
        assert con.execute("SHOW HISTORY WHERE undone()").fetchall() == []
        con.execute("PURGE FROM main WHERE key = 'secretkey'")
        con.execute(f"RESTORE REVISION {revision} ON CONFLICT MERGE")
        assert [row[0] for row in con.execute("SHOW HISTORY WHERE undone()")] == [revision]
        assert not [path for path in tmp_path.rglob("*") if path.is_file() and b"secret" in path.read_bytes()]


def test_a_long_record_is_not_cut():
    choice = undo_records.Choice(4, frozenset({("a b.c", 3), ("a b.c", "x, y")}))
    choices = dict.fromkeys(Random(1).sample(range(10**9), 8_000), choice)
    record = undo_records.UndoRecord(choices, {7}, {"a b.c"}, skipped={"a b.c": {3, 4}}, untouched={3})
    statement = commit_statement_format.line_of(["t"], "DELETE FROM t", "d")
    lines = commit_statement_format.added(commit_statement_format.added("", record.line), statement)
    assert lines == record.line + statement
    assert undo_records.of_commit(lines) == record


@pytest.mark.parametrize("clause", ["", "ON CONFLICT DO NOTHING", "ON CONFLICT DO UPDATE", "ON CONFLICT KEEP LATER"])
def test_every_clause_restores_the_last_value_of_an_expired_document(store, clause):
    store('PUT k {"a": 1} TTL 30d')
    expiry = store("SELECT key.expires_at FROM main")[0][0]
    revision = mistake(store, "EXPIRE k 8s")
    store("UPDATE main SET b = 2 WHERE key = 'k'")
    wait(store, Wait(20, sweeps=True))
    store(f"RESTORE REVISION {revision} {clause}")
    assert store("SELECT a, b, key.expires_at FROM main") == [(1, 2, expiry)]


INCR = "INSERT VALUES ('k', 1) ON CONFLICT DO UPDATE SET value = value + 1"


@pytest.mark.parametrize("sweeps", [False, True])
@pytest.mark.parametrize(
    ("before_expiry", "after_expiry", "expected"),
    [
        ([INCR, INCR], [], [(12, None)]),
        ([INCR, f"!{INCR}", INCR], [], [(12, None)]),
        ([INCR, "!EXPIRE k 9s", INCR], [], [(12, None)]),
        ([INCR], [INCR], [(12, None)]),
        ([INCR, "DELETE k"], [], []),
        ([INCR, "EXPIRE k 5s"], [], []),
        ([INCR], [INCR, "DELETE k"], []),
    ],
)
def test_a_key_with_a_wrong_ttl_comes_back_with_its_last_value(store, before_expiry, after_expiry, expected, sweeps):
    store.release(["PUT k 10", "!EXPIRE k 8s", *before_expiry])
    wait(store, Wait(20, sweeps))
    store.release(after_expiry)
    store(MERGE)
    assert store("SELECT value, key.ttl FROM main") == expected


@pytest.mark.parametrize("is_before_expiry", [True, False])
def test_an_expired_key_has_missed_only_the_updates_after_its_expiry(store, is_before_expiry):
    update = "UPDATE main SET value = value + 1"
    store.release(["PUT k 10, other 20", "!EXPIRE k 8s"])
    if is_before_expiry:
        store(update)
    wait(store, Wait(20, sweeps=True))
    if not is_before_expiry:
        store(update)
    has_missed = any(
        "did not receive the update in revision" in notice.message for notice in store.first.result(MERGE).notices
    )
    assert store("SELECT value FROM main WHERE key = 'k'") == [(11 if is_before_expiry else 10,)]
    assert has_missed != is_before_expiry
