"""SHOW HISTORY in a store of this process."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from kvql_server.statements.show_history import statement

import kvql
import kvql.aio
from tests.servers import wait_until

SHOP = """CREATE TABLE firms (id int PRIMARY KEY); CREATE TABLE bills (firm int REFERENCES firms ON DELETE CASCADE);
INSERT INTO firms VALUES (1), (2); INSERT INTO bills VALUES (1), (1), (2)"""


@pytest.fixture
def con() -> Iterator[Any]:
    with kvql.connect(":memory:", autocommit=True) as connection:
        connection.executescript(SHOP)
        yield connection


def newest(connection: Any, clauses: str = "") -> Any:
    return connection.execute(f"SHOW HISTORY {clauses} LIMIT 1").fetchone()


def test_a_commit_is_one_row_with_all_its_tables(con: Any) -> None:
    con.execute("DELETE FROM firms WHERE id = 1 COMMENT 'closed'")
    con.execute("PUT other 1")
    (time,) = con.execute("SELECT max(key.updated_at) FROM HISTORY OF firms").fetchone()
    changes = {"bills": {"deleted": 2}, "firms": {"deleted": 1}}
    assert newest(con, "OF bills") == (5, time, "admin", changes, "closed", "DELETE FROM firms WHERE id = ?")


@pytest.mark.parametrize(
    ("script", "name", "event"),
    [
        ("CREATE TABLE t (firm int REFERENCES firms)", "t", "created"),
        ("CREATE INDEX i ON bills (firm); DROP INDEX i", "bills", "altered"),
        ("ALTER TABLE bills RENAME TO invoices", "invoices", "renamed"),
        ("ALTER TABLE firms ADD n int; ALTER TABLE firms DROP n; DROP TABLE bills", "bills", "dropped"),
        ("DROP TABLE bills; RESTORE NAMESPACE bills", "bills", "restored"),
        ("BEGIN; DROP TABLE bills; CREATE TABLE bills (n int); COMMIT", "bills", "replaced"),
        ("CREATE VIEW v AS SELECT * FROM bills; DROP VIEW v", "v", "dropped"),
        ("CREATE SEQUENCE s", "s", "created"),
    ],
)
def test_changes_of_definitions(con: Any, script: str, name: str, event: str) -> None:
    con.executescript(script)
    revision, _, _, changes, _, text = newest(con)
    assert (revision, changes) == (con.last_revision, {name: {"definition": event}})
    assert text[:12] in script


def test_conditions_choose_the_same_commits_as_a_filter(con: Any) -> None:
    chance = random.Random(1)
    for number in range(150):
        with con.transaction():
            for name in chance.sample("abcd", chance.randint(1, 2)):
                con.execute(f"INSERT INTO {name} VALUES ('k{number}', 1)")
    whole = con.execute("SHOW HISTORY").fetchall()
    assert [row[0] for row in whole] == list(range(154, 0, -1))
    tests = {
        "{} > :low": lambda value, low, high: value > low,
        "{} < :low": lambda value, low, high: value < low,
        "{} = :low": lambda value, low, high: value == low,
        "{0} <= :high AND {0} >= :low": lambda value, low, high: low <= value <= high,
        "{} BETWEEN :low AND :high": lambda value, low, high: low <= value <= high,
        "{} NOT BETWEEN :low AND :high": lambda value, low, high: not low <= value <= high,
        "{0} < :low OR :high < {0}": lambda value, low, high: not low <= value <= high,
    }
    for condition, test in tests.items():
        for at, column in enumerate(["revision", "time"]):
            low, high = sorted([row[at] for row in chance.sample(whole, 2)])
            rows = con.execute(
                f"SHOW HISTORY OF b WHERE {condition.format(column)} LIMIT 40", {"low": low, "high": high}
            )
            assert rows.fetchall() == [row for row in whole if "b" in row[3] and test(row[at], low, high)][:40]
    assert newest(con, "WHERE inserted = 3 AND changes.bills.inserted > 2 AND user = 'admin'")[0] == 4


@pytest.mark.parametrize(
    "clauses", ["LIMIT 1", "WHERE revision = 50", "OF firms", "WHERE time > now() + 1h", "WHERE inserted > 1"]
)
def test_other_commits_are_not_read(con: Any, clauses: str, monkeypatch: pytest.MonkeyPatch) -> None:
    con.executemany("PUT ? 1", [(f"k{number}",) for number in range(200)])
    read: list[Any] = []
    described = statement.described
    monkeypatch.setattr(statement, "described", lambda *given: read.append(given) or described(*given))
    con.execute(f"SHOW HISTORY {clauses}").fetchall()
    assert len(read) <= 4


@pytest.mark.parametrize(
    ("clauses", "sqlstate"),
    [("OF nothing", "3F000"), ("WHERE n = 1", "42703"), ("WHERE 1", "42804"), ("WHERE (SELECT true)", "0A000")],
)
def test_mistakes(con: Any, clauses: str, sqlstate: str) -> None:
    with pytest.raises(kvql.Error, match=sqlstate):
        newest(con, clauses)


@pytest.mark.parametrize("ending", ["DROP TABLE bills PURGE", "ALTER NAMESPACE bills SET (history = '1ms')"])
def test_a_text_ends_with_the_history_of_each_table_that_it_names(con: Any, ending: str) -> None:
    con.execute("CREATE TABLE copied AS SELECT firm FROM bills")
    assert "bills" in newest(con, "OF copied")[5]
    con.execute(ending)
    wait_until(lambda: newest(con, "OF copied")[5] is None)
    assert ("bills" in str(con.execute("SHOW HISTORY").fetchall())) == ("PURGE" not in ending)


@pytest.mark.parametrize("ending", ["DROP NAMESPACE t PURGE", "ALTER NAMESPACE t SET (history = '0s')"])
def test_a_text_outlives_a_restart_and_leaves_the_files(tmp_path: Path, ending: str) -> None:
    def is_stored() -> bool:
        return any(b"rare_alias" in path.read_bytes() for path in tmp_path.rglob("*") if path.is_file())

    with kvql.connect(tmp_path, autocommit=True) as con:
        con.executescript("CREATE NAMESPACE t; INSERT INTO t AS rare_alias VALUES ('a', 1)")
        before = con.execute("SHOW HISTORY").fetchall()
        assert is_stored()
        con.execute("VACUUM")
    with kvql.connect(tmp_path, autocommit=True) as con:
        assert con.execute("SHOW HISTORY").fetchall() == before
        con.executescript(f"{ending}; VACUUM")
    assert not is_stored()


def test_a_table_whose_history_has_ended_is_marked(con: Any) -> None:
    con.executescript("ALTER NAMESPACE bills SET (history = '0s'); DELETE FROM firms")
    assert newest(con)[3] == {"bills": {"history": "ended"}, "firms": {"deleted": 2}}


async def test_tasks_share_the_last_revision() -> None:
    async with kvql.aio.connect(":memory:") as con:
        assert con.last_revision is None
        await asyncio.gather(*[con.execute("PUT ? 1", [key]) for key in "abc"])
        async with con.transaction() as transaction:
            await transaction.execute("DELETE a")
            assert con.last_revision == 3
        assert con.last_revision == 4


@pytest.mark.parametrize(("name", "removal"), [("seen", "DROP VIEW seen"), ("bills", "ALTER TABLE bills RENAME TO b")])
def test_a_name_that_is_gone_finds_the_commit_that_removed_it(con: Any, name: str, removal: str) -> None:
    con.executescript(f"CREATE VIEW seen AS SELECT id FROM firms; {removal}; PUT other 1")
    assert newest(con, f"OF {name}")[-1] == removal


def test_a_table_that_lives_for_one_commit_hides_no_text(con: Any) -> None:
    script = "CREATE TABLE stage (n int); INSERT INTO stage SELECT id FROM firms; "
    script += "INSERT INTO bills SELECT n FROM stage; DROP TABLE stage"
    for _ in range(2):
        con.executescript(f"BEGIN; {script}; COMMIT")
        assert newest(con)[-1] == script


@pytest.mark.parametrize(
    "condition",
    ["changes > 1", "1 < changes", "changes = 3", "changes.bills BETWEEN 1 AND 5", "revision < 0 OR changes >= :n"],
)
@pytest.mark.parametrize("command", ["SHOW HISTORY", "RESTORE REVISION"])
def test_comparing_changes_with_a_number_is_refused(con: Any, command: str, condition: str) -> None:
    with pytest.raises(kvql.ProgrammingError, match=r"(?s)is a JSON object.*HINT: .*inserted"):
        con.execute(f"{command} WHERE {condition}", {"n": 1} if ":n" in condition else None)


@pytest.mark.parametrize(
    "condition",
    ["changes.bills.inserted > 2", "inserted + updated + deleted > 2", """changes = '{"bills": {"inserted": 3}}'"""],
)
def test_comparing_a_count_gives_no_notice(con: Any, condition: str) -> None:
    cursor = con.execute(f"SHOW HISTORY WHERE {condition}")
    assert len(cursor.fetchall()) == 1
    assert not cursor.notices
