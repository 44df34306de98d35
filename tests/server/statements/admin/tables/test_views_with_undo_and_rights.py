"""Views of both kinds with undo, history and rights."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from kvql.client import connect
from kvql.parser import parse
from tests.rights.people import add_user
from tests.server.statements.undoing.twins import Store, findings_of
from tests.server.timed import Session

SETUP = """
CREATE TABLE sale (id int PRIMARY KEY, item text, cents int);
INSERT INTO sale VALUES (1, 'jug', 7), (2, 'cup', 3), (3, 'jug', 8);
CREATE VIEW dear AS SELECT * FROM sale WHERE cents > 5;
CREATE MATERIALIZED VIEW total AS SELECT item, sum(cents) AS cents FROM dear GROUP BY item;
CREATE UNIQUE INDEX by_item ON total (item);
CREATE VIEW best AS SELECT max(cents) AS cents FROM total;
UPDATE sale SET cents = cents + 10 WHERE id < 3;
"""
REFRESHES = ["REFRESH MATERIALIZED VIEW total", "REFRESH MATERIALIZED VIEW CONCURRENTLY total"]
OLD, NEW = [("jug", 15)], [("cup", 13), ("jug", 25)]
TOTALS = "SELECT * FROM total ORDER BY 1"


@pytest.fixture
def store() -> Iterator[Store]:
    with closing(Store(script=SETUP)) as made:
        yield made


def user(store: Store, name: str) -> Session:
    return store.session(add_user(store.engine, name))


def state(store: Store) -> list[object]:
    names = [name for name, *_ in store("SHOW TABLES") if name != "main"]
    return [(store(f"SHOW CREATE TABLE {name}"), sorted(store(f"SELECT * FROM {name}"))) for name in names]


@pytest.mark.parametrize(
    "accident",
    [
        *REFRESHES,
        "REFRESH MATERIALIZED VIEW total WITH NO DATA",
        "CREATE MATERIALIZED VIEW more AS SELECT * FROM total",
        "DROP MATERIALIZED VIEW total CASCADE",
        "DROP TABLE sale CASCADE",
        "ALTER TABLE sale DROP COLUMN item CASCADE",
        "ALTER TABLE sale RENAME TO sold",
        "ALTER TABLE sale RENAME cents TO price",
        "ALTER VIEW dear RENAME item TO thing",
        "ALTER VIEW dear SET (check_option = local)",
        "ALTER VIEW dear ALTER cents SET DEFAULT 6",
        "ALTER MATERIALIZED VIEW total RENAME TO sums",
        "ALTER MATERIALIZED VIEW total RENAME cents TO price",
        "BEGIN; CREATE SCHEMA old; ALTER TABLE sale SET SCHEMA old; ALTER SCHEMA old RENAME TO older; COMMIT",
        "BEGIN; ALTER TABLE sale RENAME TO was; CREATE TABLE sale (n int); ALTER TABLE was RENAME id TO n; COMMIT",
        "DELETE FROM dear",
    ],
)
def test_an_undo_brings_everything_back(store: Store, accident: str) -> None:
    before = state(store)
    store(store.happen(accident))
    assert state(store) == before
    assert store(f"{REFRESHES[1]}; {TOTALS}") == NEW
    assert store.first.refusal("DROP VIEW dear").sqlstate == "2BP01"


def test_a_later_view_follows_the_undo_of_a_rename(store: Store) -> None:
    undo = store.happen("BEGIN; ALTER TABLE sale RENAME TO sold; ALTER TABLE sold RENAME cents TO price; COMMIT")
    store(f"CREATE VIEW later AS SELECT sold.price FROM sold WHERE id = 3; {undo}")
    assert store("SELECT price FROM later") == [(8,)]
    assert "SELECT sale.cents AS price FROM sale" in store("SHOW CREATE VIEW later")[0][0]


def test_a_column_that_comes_back_does_not_take_a_name_in_a_view(store: Store) -> None:
    store("CREATE TABLE t (a int, b int); INSERT INTO t VALUES (1, 2)")
    undo = store.happen("ALTER TABLE t DROP a")
    store("ALTER TABLE t RENAME b TO a; CREATE VIEW v AS SELECT a FROM t; ALTER TABLE t RENAME a TO c")
    assert store(f"{undo}; SELECT a FROM v") == [(2,)]


@pytest.mark.parametrize("refresh", REFRESHES)
def test_an_undo_never_mixes_two_refreshes(store: Store, refresh: str) -> None:
    first = store.happen(refresh)
    second = store.happen(f"INSERT INTO sale VALUES (4, 'mug', 9); {refresh}")
    newest = store(TOTALS)
    for ending in ("", " ON CONFLICT DO UPDATE", " ON CONFLICT DO NOTHING"):
        assert [one.hint for one in findings_of(store.first.result(first + ending))] == [REFRESHES[0]]
        assert store(TOTALS) == newest
    assert store(f"{second}; {TOTALS}") == NEW
    assert store(f"{first}; {TOTALS}") == OLD


@pytest.mark.parametrize("refresh", REFRESHES)
def test_a_merge_retries_the_refresh_that_an_earlier_undo_left(store: Store, refresh: str) -> None:
    first = store.happen(refresh)
    second = store.happen(f"INSERT INTO sale VALUES (4, 'mug', 9); {refresh}")
    assert store(f"{first}; {second} ON CONFLICT MERGE; {TOTALS}") == OLD


def test_an_undo_by_a_condition_never_mixes_them_either(store: Store) -> None:
    plain, concurrent = REFRESHES
    undo = store.release(
        [f"!{plain}", "DELETE FROM sale WHERE id = 1", concurrent, "UPDATE sale SET cents = 6", f"!{plain}"]
    )
    newest = [("cup", 13), ("jug", 8)]  # the rows of the REFRESH that stays
    assert store(f"{undo}; {TOTALS}") == newest
    undo = store.release([f"!{plain}", "DELETE FROM sale", f"!{concurrent}"])
    assert store(f"{undo}; {TOTALS}") == newest


@pytest.mark.parametrize("refresh", REFRESHES)
def test_an_undo_names_the_view_that_it_leaves_outdated(store: Store, refresh: str) -> None:
    ann = user(store, "ann")
    store("GRANT WRITE ON NAMESPACE sale TO ann")
    undo = store.happen("UPDATE sale SET cents = 6")
    assert not store.first.result(f"DRY RUN {undo}").notices
    store(f"{refresh}; CREATE MATERIALIZED VIEW top AS SELECT * FROM best")
    [notice] = ann.result(f"DRY RUN {undo}").notices
    assert notice.message == "computed from the mistake: another user's materialized view may be out of date"
    store("; ".join([one.hint for one in findings_of(store.first.result(undo))]))
    assert (store(TOTALS), store("SELECT * FROM top")) == (NEW, [(25,)])


@pytest.mark.parametrize("ending", ["", " ON CONFLICT MERGE"])
def test_a_refreshed_view_goes_with_the_commit_that_created_it(store: Store, ending: str) -> None:
    undo = store.happen("CREATE MATERIALIZED VIEW twin AS SELECT * FROM sale; CREATE INDEX ON twin (item)")
    store("DELETE FROM sale WHERE id = 1; UPDATE sale SET cents = 1; REFRESH MATERIALIZED VIEW twin")
    assert store(f"{undo}{ending}; SELECT matviewname FROM pg_matviews") == [("total",)]


def test_an_undo_keeps_what_a_materialized_view_needs(store: Store) -> None:
    for undone in ("CREATE TABLE t (a int)", "ALTER TABLE t ADD b int"):
        undo = store.happen(undone)
        store("DROP MATERIALIZED VIEW IF EXISTS m; CREATE MATERIALIZED VIEW m AS SELECT * FROM t")
        assert "materialized view m depends on" in store.first.refusal(undo).message


def test_earlier_rows_can_be_read(store: Store) -> None:
    then = store.revision
    store(f"{REFRESHES[1]}; REFRESH MATERIALIZED VIEW total WITH NO DATA")
    assert store(f"SELECT * FROM total AS OF REVISION {then}") == OLD
    assert REFRESHES[1] in str(store("SHOW HISTORY LIMIT 2")[1])
    assert store.first.refusal(f"RESTORE FROM total AS OF REVISION {then}").sqlstate == "42809"


def test_purge_names_the_copies_and_erases_them_too(tmp_path: Path) -> None:
    with connect(tmp_path / "store") as client:
        for statement in parse(SETUP):
            client.run(statement)
        notices = client.run("PURGE FROM sale WHERE item = 'jug'").notices
        assert "materialized view total may still contain copies of these rows" in [one.message for one in notices]
        client.run(REFRESHES[0])
        client.run("PURGE FROM total WHERE item = 'jug'")
        assert list(client.run("SELECT DISTINCT item FROM HISTORY OF total").rows) == [("cup",)]


@pytest.mark.parametrize("refresh", REFRESHES)
def test_a_refresh_reads_what_the_owner_may_read(store: Store, refresh: str) -> None:
    ann, bob = user(store, "ann"), user(store, "bob")
    store("GRANT READ ON NAMESPACE total TO bob")
    assert bob(TOTALS) == OLD
    assert bob.refusal(refresh).sqlstate == "42501"
    store("ALTER MATERIALIZED VIEW total OWNER TO ann; GRANT ADMIN ON NAMESPACE total TO bob")
    for session in (store.first, ann, bob):
        assert session.refusal(refresh).sqlstate == "42501"
    [(key,)] = store("SELECT key FROM sale WHERE id = 2")
    store(f"GRANT READ ON NAMESPACE dear TO ann; GRANT READ ON NAMESPACE sale WHERE KEY LIKE '{key}%' TO ann")
    for session in (store.first, ann, bob):
        assert session(f"BEGIN; {refresh}; COMMIT; {TOTALS}") == [("cup", 13)]
    assert store(f"BEGIN; {refresh}; SELECT count(*) FROM sale") == [(3,)]
    store("ROLLBACK")
    assert bob.refusal(f"BEGIN; {refresh}; SELECT * FROM sale").sqlstate == "3F000"


def test_only_an_administrator_of_the_view_undoes_a_refresh(store: Store) -> None:
    ann = user(store, "ann")
    store("GRANT WRITE ON NAMESPACE total TO ann")
    assert ann.refusal(store.happen(REFRESHES[1])).sqlstate == "42501"
    assert ann.refusal("DELETE FROM total").sqlstate == "42809"
    assert store("CHECK ACCESS AS ann DELETE FROM total")[0][0] is False


@pytest.mark.parametrize(
    "write", ["INSERT INTO dear VALUES (9, 'a', 9)", "UPDATE dear SET cents = 9", "DELETE FROM dear"]
)
def test_a_write_needs_the_right_on_the_view_and_on_its_table(store: Store, write: str) -> None:
    ann = user(store, "ann")
    for on_view, on_table, sqlstate in [("WRITE", "", "3F000"), ("READ", "WRITE", "42501"), ("WRITE", "READ", "42501")]:
        store(f"GRANT {on_view} ON NAMESPACE dear TO ann")
        store(f"GRANT {on_table} ON NAMESPACE sale TO ann" if on_table else "SELECT 1")
        assert ann.refusal(write).sqlstate == sqlstate
        assert not all(allowed for allowed, *_ in store(f"CHECK ACCESS AS ann {write}"))
        store("REVOKE READ, WRITE ON NAMESPACE dear FROM ann; REVOKE READ, WRITE ON NAMESPACE sale FROM ann")
    store("GRANT WRITE ON NAMESPACE dear TO ann; GRANT WRITE ON NAMESPACE sale TO ann")
    assert all(allowed for allowed, *_ in store(f"CHECK ACCESS AS ann {write}"))
    assert [one.table for one in ann.result(write).changes] == ["sale"]


def test_rights_on_keys_hold_through_a_view(store: Store) -> None:
    ann = user(store, "ann")
    [(key,)] = store("SELECT key FROM sale WHERE id = 2")
    store(f"GRANT WRITE ON NAMESPACE dear TO ann; GRANT WRITE ON NAMESPACE sale WHERE KEY LIKE '{key}%' TO ann")
    assert ann("DELETE FROM dear RETURNING id") == [(2,)]


@pytest.mark.parametrize("level", ["LOCAL", "CASCADED"])
def test_the_history_shows_the_check_option(store: Store, level: str) -> None:
    statement = f"CREATE VIEW checked AS SELECT id FROM sale WITH {level} CHECK OPTION"
    store(statement)
    [(*_, shown)] = store("SHOW HISTORY LIMIT 1")
    assert shown == statement
