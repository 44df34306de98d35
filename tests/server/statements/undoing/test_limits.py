"""RESTORE REVISION beside expiry, sequences, missing history and large commits."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest

import kvql
from tests.repetitions import enough
from tests.server.statements.undoing.twins import Store
from tests.spilling import spill_early


@pytest.mark.parametrize("is_removed", [False, True])
def test_a_pair_expires_as_if_nothing_had_happened(store: Store, is_removed: bool) -> None:
    store("PUT short 1, changed 1 TTL 1m")
    undo = store.happen("DELETE short; UPDATE main SET value = 2 WHERE key = 'changed'; EXPIRE s2 5s; PUT new 1 TTL 5s")
    store.clock.advance(100)
    if is_removed:
        store.engine.tick()
    result = store.first.result(undo)
    assert result.notices[0].message.endswith("2 pairs whose TTL has expired")
    assert store("SELECT key, key.ttl IS NULL FROM main") == [("doc", True), ("s1", False), ("s2", True)]


def test_a_namespace_that_a_write_created_stays(store: Store) -> None:
    undo = store.happen("USE fresh; PUT a 1")
    assert store(f"PUT b 2; {undo}; SELECT key FROM fresh") == [("b",)]


def test_sequences_never_go_back(store: Store) -> None:
    numbers = []
    for accident in (
        "INSERT INTO tickets (body) VALUES (nextval('receipts')::text)",
        "TRUNCATE tickets RESTART IDENTITY; ALTER SEQUENCE receipts RESTART",
        "DROP TABLE tickets; DROP SEQUENCE receipts",
        "ALTER TABLE tickets DROP id; ALTER SEQUENCE receipts RESTART 500",
    ):
        store(store.happen(accident))
        numbers += store("SELECT nextval('tickets_id_seq'), nextval('receipts')")
    assert numbers == [(4, 101), (5, 102), (6, 103), (7, 500)]


@pytest.mark.parametrize(
    ("before", "accident", "later"),
    [
        ("ALTER NAMESPACE lines SET (history = '0s')", "DELETE FROM orders", ""),
        ("ALTER NAMESPACE lines SET (history = '1m')", "DELETE FROM orders", ""),
        ("ALTER NAMESPACE lines SET (history = '0s')", "DELETE FROM tickets; DELETE FROM lines", ""),
        ("ALTER NAMESPACE lines SET (history = '0s')", "ALTER TABLE lines DROP item", ""),
        ("ALTER NAMESPACE lines SET (history = '1m')", "ALTER TABLE lines DROP item", ""),
        ("ALTER NAMESPACE lines SET (history = '1m')", "DROP TABLE lines, tickets", ""),
        ("", "DELETE FROM orders", "DROP TABLE lines PURGE"),
        ("", "DROP TABLE tickets PURGE", ""),
        ("", "DROP TABLE lines, tickets", "DROP NAMESPACE tickets PURGE"),
        ("", "CREATE ROLE staff", ""),
    ],
)
def test_missing_history_fails_the_whole_undo(store: Store, before: str, accident: str, later: str) -> None:
    store(f"SELECT 1; {before}")
    undo = store.happen(accident)
    store(f"SELECT 1; {later}")
    store.clock.advance(600)
    store.engine.tick()
    state = store.state()
    # ``test_lost_tables`` has what DO NOTHING does if the commit has also changed tables that have their history
    skips = "" if accident.startswith("DELETE") or later else " ON CONFLICT DO NOTHING"
    assert store.first.refusal(undo + skips).sqlstate == "72000"
    assert store.state() == state


def test_other_namespaces_need_no_history(store: Store) -> None:
    store("ALTER NAMESPACE main SET (history = '0s')")
    undo = store.happen("DELETE FROM orders; DELETE FROM tickets")
    assert store.first.result(f"PUT a 1; {undo}").row_count == 9


def test_explain_and_dry_run_write_nothing(store: Store) -> None:
    undo = store.happen("DELETE FROM orders")
    assert [row[1].split()[-1] for row in store(f"EXPLAIN {undo}")] == ["lines", "orders"]
    assert len(store(f"BEGIN READ ONLY; DRY RUN {undo}")) == 7
    assert store.first.refusal(undo).sqlstate == "25006"
    assert store("ROLLBACK; SELECT * FROM orders") == []
    assert store.first.refusal(f"RESTORE REVISION {store.revision + 1}").sqlstate == "22023"


@pytest.mark.long
@pytest.mark.parametrize("count", enough([600], soak=[600, 12_000]))
def test_commits_that_are_too_large_for_memory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, count: int) -> None:
    is_small = count < 12_000
    bulk_commits = spill_early(monkeypatch, 100_000) if is_small else []
    total = "SELECT count(*), sum(price), sum(length(body)), count(DISTINCT code), sum(kind) FROM items"
    with closing(kvql.connect(tmp_path, autocommit=True)) as con:
        con.executescript(f"""
            CREATE TABLE kinds (id int PRIMARY KEY, name text);
            CREATE TABLE items (
                id int PRIMARY KEY, code int UNIQUE, kind int REFERENCES kinds, price numeric, body text);
            INSERT INTO kinds SELECT n, '' FROM generate_series(0, 9) n;
            INSERT INTO items SELECT n, n, n % 10, n + 0.25, repeat('x', 900) FROM generate_series(1, {count}) n""")
        right = con.execute(total).fetchall()
        for accident in (
            "UPDATE items SET code = code + 1, kind = 0",
            "TRUNCATE kinds CASCADE",
            "INSERT INTO items SELECT -id, -code, kind, price, body FROM items",
            "ALTER TABLE items DROP code, ALTER price TYPE int",
        ):
            con.execute(accident)
            [(revision, *_)] = con.execute("SHOW HISTORY LIMIT 1").fetchall()
            con.execute("RESTORE REVISION ?", [revision])
            if is_small and accident.startswith(("UPDATE", "TRUNCATE")):
                assert con.last_revision in bulk_commits
            assert con.execute(total).fetchall() == right, accident
            assert con.execute("SELECT id FROM items WHERE code = 77").fetchall() == [(77,)]


@pytest.mark.long
def test_chosen_commits_that_are_too_large_for_memory(tmp_path: Path) -> None:
    with closing(kvql.connect(tmp_path, autocommit=True)) as con:
        con.executescript("""
            CREATE TABLE kinds (id int PRIMARY KEY, uses int);
            CREATE TABLE items (id int PRIMARY KEY, kind int REFERENCES kinds, body text);
            INSERT INTO kinds VALUES (1, 0);
            INSERT INTO items SELECT n, 1, repeat('x', 900) FROM generate_series(1, 20000) n;
            UPDATE kinds SET uses = uses + 5 COMMENT 'bad';
            UPDATE kinds SET uses = uses + 1;
            TRUNCATE items COMMENT 'bad';
            INSERT INTO items VALUES (0, 1, '')""")
        con.execute("RESTORE REVISION 1 TO ? WHERE comment = 'bad' COUNTERS (kinds.uses)", [con.last_revision])
        assert con.execute("SELECT count(*), (SELECT uses FROM kinds) FROM items").fetchall() == [(20_001, 1)]
