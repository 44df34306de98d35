"""RESTORE REVISION needs the rights for all that it changes, gives none back, and names nothing that is hidden."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing

import pytest

from tests.rights.people import add_user, answer
from tests.server.statements.undoing.twins import Store
from tests.server.timed import Session


@pytest.fixture
def store() -> Iterator[Store]:
    with closing(Store()) as made:
        yield made


@pytest.fixture
def ann(store: Store) -> Session:
    return store.session(add_user(store.engine, "ann"))


@pytest.mark.parametrize(
    ("accident", "rights"),
    [
        ("DELETE FROM orders", ["WRITE ON NAMESPACE orders", "WRITE ON NAMESPACE lines"]),
        ("DELETE s2, doc", [f"WRITE ON NAMESPACE main WHERE KEY LIKE '{prefix}%'" for prefix in "sd"]),
        ("ALTER TABLE customers RENAME id TO number", ["ADMIN ON NAMESPACE customers"]),
        ("ALTER TABLE tickets DROP customer", ["ADMIN ON NAMESPACE tickets", "ADMIN ON NAMESPACE customers"]),
        ("ALTER SEQUENCE tickets_id_seq INCREMENT 2", ["ADMIN ON NAMESPACE tickets"]),
    ],
)
def test_each_right_is_needed(store: Store, ann: Session, accident: str, rights: list[str]) -> None:
    state = store.state()
    for right in rights:
        store(f"GRANT {right} TO ann")
    undo = store.happen(accident)
    for right in rights:
        lesser = right.replace("WRITE", "READ").replace("ADMIN", "WRITE")
        store(f"GRANT {lesser} TO ann; REVOKE {right} FROM ann")
        for text in (undo, f"{undo} ON CONFLICT DO NOTHING", f"DRY RUN {undo}", f"EXPLAIN {undo}"):
            assert ann.refusal(text).sqlstate == "42501"
        assert [allowed for allowed, *_ in store(f"CHECK ACCESS AS ann {undo}")] == [False]
        store(f"GRANT {right} TO ann")
    checked = {(allowed, f"{right} ON NAMESPACE {name}") for allowed, right, name, _ in ann(f"CHECK ACCESS {undo}")}
    assert checked == {(True, right.partition(" WHERE")[0]) for right in rights}
    ann(undo)
    assert store.state() == state


def test_only_the_owner_restores_a_dropped_object(store: Store, ann: Session) -> None:
    store("GRANT ADMIN ON NAMESPACE main TO ann; GRANT ADMIN ON NAMESPACE unpaid TO ann")
    for accident in ("DROP NAMESPACE main", "DROP VIEW unpaid", "DROP SEQUENCE receipts"):
        assert ann.refusal(store.happen(accident)).sqlstate == "42501"
    ann("CREATE TABLE own (n serial); CREATE VIEW seen AS SELECT n FROM own; INSERT INTO own DEFAULT VALUES")
    assert ann(f"{store.happen('DROP TABLE own CASCADE')}; SELECT * FROM seen") == [(1,)]


def test_access_is_checked_for_an_undo_without_a_namespace(store: Store, ann: Session) -> None:
    undo = store.happen("CREATE SCHEMA sales")
    assert store(f"CHECK ACCESS {undo}") == [(True, None, None, "admin is an administrator")]
    [(allowed, _, _, because)] = ann(f"CHECK ACCESS {undo}")
    assert allowed is False
    assert because.endswith("the undo would change a schema or type that belongs to another user")


def test_rights_never_come_back(store: Store, ann: Session) -> None:
    given = "GRANT READ ON NAMESPACE main TO ann; ALTER NAMESPACE main SET (public = TRUE)"
    taken = "REVOKE READ ON NAMESPACE main FROM ann; ALTER NAMESPACE main SET (public = FALSE, max_keys = 9)"
    for accident in (taken, "DROP NAMESPACE main"):
        store(given)
        result = store.first.result(store.happen(accident))
        assert ann.refusal("GET s2").sqlstate == "3F000"
        assert not {"public", "max_keys"} & {name for _, name, _ in store("DESCRIBE main")}
    assert result.notices[0].hint == given


def test_a_right_that_is_revoked_meanwhile_fails_the_commit(store: Store, ann: Session) -> None:
    store("GRANT WRITE ON NAMESPACE main TO ann")
    ann(f"BEGIN; {store.happen('DELETE s2')}")
    store("REVOKE WRITE ON NAMESPACE main FROM ann")
    assert ann.refusal("COMMIT").sqlstate == "40001"


@pytest.mark.parametrize(
    ("accident", "later", "sqlstate"),
    [
        ("INSERT INTO secret VALUES (NULL)", "SELECT 1", "42501"),
        ("INSERT INTO secret VALUES (NULL); DELETE s2", "ALTER NAMESPACE secret SET (history = '0s')", "72000"),
        ("INSERT INTO tickets (id) VALUES (7)", "INSERT INTO secret VALUES (7)", "55000"),
        ("ALTER TABLE tickets ADD x int", "CREATE VIEW secret2 AS SELECT x FROM tickets", "55000"),
        ("DELETE doc", 'CREATE UNIQUE INDEX one ON main (a); PUT secret {"a": 1}', "55000"),
        ("ALTER TABLE tickets RENAME id TO number", "SELECT 1", "ALTER"),
    ],
)
def test_hidden_names_stay_hidden(store: Store, ann: Session, accident: str, later: str, sqlstate: str) -> None:
    store("CREATE TABLE secret (ticket int REFERENCES tickets)")
    store("GRANT ADMIN ON NAMESPACE tickets TO ann; GRANT WRITE ON NAMESPACE main WHERE KEY LIKE 'd%' TO ann")
    undo = store.happen(accident)
    store(later)
    texts = f"DRY RUN {undo} ON CONFLICT DO NOTHING", f"EXPLAIN {undo}", f"CHECK ACCESS {undo}", undo
    seen = repr([answer(ann, text) for text in texts])
    assert sqlstate in seen
    assert "secret" not in seen


def test_a_later_key_is_named_only_to_its_readers(store: Store, ann: Session) -> None:
    store("GRANT WRITE ON NAMESPACE main WHERE KEY LIKE 'd%' TO ann")
    undo = store.happen("UPSERT doc 0") + " ON CONFLICT MERGE"
    store("RENAME KEY doc TO secret")
    assert ann.result(undo).notices[0].message.endswith("main key doc: it was deleted later")
    assert store("SELECT value FROM main WHERE key = 'secret'") == [(0,)]
    assert "main key secret" in store.first.result(undo).notices[0].message
    assert store("SELECT value FROM main WHERE key = 'secret'") != [(0,)]


def test_the_history_has_no_earlier_names_of_hidden_objects(store: Store, ann: Session) -> None:
    store("GRANT READ ON NAMESPACE tickets TO ann; DROP VIEW unpaid; ALTER TABLE lines RENAME TO items")
    store("BEGIN; CREATE INDEX hidden ON orders (note); DROP INDEX hidden; ALTER TABLE tickets ADD n int; COMMIT")
    assert ann("SHOW HISTORY LIMIT 1")[0][-1] == "ALTER TABLE tickets ADD COLUMN n int"
    for name in ("unpaid", "lines"):
        assert ann.refusal(f"SHOW HISTORY OF {name}").sqlstate == "3F000"


def test_a_key_that_a_row_had_in_between_is_not_named(store: Store, ann: Session) -> None:
    store("CREATE TABLE t (id text PRIMARY KEY, n int); INSERT INTO t VALUES ('own1', 1)")
    store("GRANT WRITE ON NAMESPACE t WHERE KEY LIKE 'own%' TO ann")
    redo = store.happen(store.happen("UPDATE t SET id = 'secret', n = 2; UPDATE t SET id = 'own2'"))
    store("UPDATE t SET n = 3")
    assert "secret" not in str(ann(f"DRY RUN {redo} ON CONFLICT DO NOTHING"))
    notices = " ".join([one.message for one in ann.result(f"{redo} ON CONFLICT DO NOTHING").notices])
    assert "own2" in notices
    assert "secret" not in notices
    assert ann("SELECT * FROM t") == [("own1", 3)]


@pytest.mark.parametrize("later", ["RENAME KEY own TO secret", "DELETE own; PUT secret 5; RENAME KEY secret TO own"])
def test_a_later_move_shows_no_hidden_key(store: Store, ann: Session, later: str) -> None:
    store("PUT own 1; GRANT WRITE ON NAMESPACE main WHERE KEY LIKE 'own%' TO ann")
    undo = store.happen("UPDATE own 2")
    store(later)
    for shown in (ann.refusal(undo), ann(f"DRY RUN {undo} ON CONFLICT MERGE"), ann("SELECT * FROM HISTORY OF main")):
        assert "own" in str(shown)
        assert "secret" not in str(shown)
