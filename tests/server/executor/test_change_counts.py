"""The result of a write counts its changes in each table."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

import kvql
from kvql import connect
from kvql.changes import TableChanges, described
from tests.servers import USERS, Server

FIRMS = """
    CREATE TABLE firms (id int PRIMARY KEY, name text UNIQUE);
    CREATE TABLE bills (id int PRIMARY KEY, firm int REFERENCES firms ON DELETE CASCADE, total numeric UNIQUE);
    CREATE TABLE lines (bill int REFERENCES bills ON DELETE CASCADE ON UPDATE CASCADE, n int, PRIMARY KEY (bill, n));
    CREATE TABLE notes (
        firm int DEFAULT 9 REFERENCES firms ON DELETE SET DEFAULT,
        name text REFERENCES firms (name) ON DELETE SET NULL ON UPDATE CASCADE
    );
    INSERT INTO firms SELECT n, 'f' || n FROM generate_series(1, 9) n;
    INSERT INTO bills SELECT n, (n + 1) / 2, n + 0.25 FROM generate_series(1, 18) n;
    INSERT INTO lines SELECT id, 1 FROM bills;
    INSERT INTO notes SELECT id, name FROM firms;
    USE firms;
"""
CASCADE = "1 deleted in firms, 2 deleted in bills, 1 updated in notes, 2 deleted in lines"
CASES = {
    "DELETE FROM firms WHERE id = 1": CASCADE,
    "DELETE 1": CASCADE,
    "DELETE FROM firms WHERE id = 99": "",
    "WITH gone AS (DELETE FROM firms WHERE id = 1 RETURNING id) SELECT * FROM gone": CASCADE,
    "WITH gone AS (DELETE FROM lines RETURNING n) INSERT INTO log SELECT 'n', sum(n) FROM gone":
        "18 deleted in lines, 1 inserted in log",
    "INSERT OR REPLACE INTO firms VALUES (10, 'f1')": f"1 inserted and {CASCADE}",
    "INSERT INTO firms VALUES (1, 'a'), (10, 'b') ON CONFLICT (id) DO UPDATE SET name = 'a'":
        "1 inserted and 1 updated in firms, 1 updated in notes",
    "MERGE INTO firms USING (VALUES (1), (10)) s (n) ON id = n WHEN MATCHED THEN DELETE "
    "WHEN NOT MATCHED THEN INSERT VALUES (n, 'x')": f"1 inserted and {CASCADE}",
    "UPDATE bills SET id = id + 1": "18 updated in bills, 18 updated in lines",
    "WITH gone AS (DELETE FROM lines WHERE bill = 1) UPDATE lines SET bill = 1 WHERE bill = 2":
        "1 updated and 1 deleted in lines",
    'UPSERT 1 {"id": 1, "name": "x"}': "1 upserted in firms, 1 updated in notes",
    "TRUNCATE bills CASCADE": "18 deleted in bills, 18 deleted in lines",
    "ALTER TABLE bills ALTER total TYPE integer": "18 updated in bills",
    "ALTER TABLE bills ALTER firm TYPE bigint": "",
    "ALTER TABLE bills DROP total": "18 updated in bills",
    "ALTER TABLE bills ADD paid boolean DEFAULT false": "18 updated in bills",
}  # fmt: skip


@pytest.fixture
def con() -> Iterator[Any]:
    with connect(":memory:", autocommit=True) as made:
        made.executescript(FIRMS)
        yield made


@pytest.fixture
def served(server_of: Callable[[str], Server]) -> Iterator[Any]:
    with server_of("memory").connect() as made:
        made.executescript(FIRMS)
        yield made
        made.executescript("ROLLBACK; DROP TABLE firms, bills, lines, notes CASCADE")


@pytest.mark.parametrize("begin", ["SELECT 1", "BEGIN; UPDATE bills SET total = total"])
@pytest.mark.parametrize("write", CASES)
def test_a_write_and_its_dry_run_count_alike(con: Any, write: str, begin: str) -> None:
    con.executescript(begin)
    assert described(con.execute(f"DRY RUN {write}").changes) == CASES[write]
    assert described(con.execute(write).changes) == CASES[write]


def test_dry_run_keeps_its_rows_and_adds_a_notice(con: Any) -> None:
    trial = con.execute("DRY RUN DELETE FROM firms WHERE id = 1")
    assert [row[:2] for row in trial] == [("DELETE", "000000000001")]
    assert [notice.message for notice in trial.notices] == [f"rows that would change: {CASCADE}"]
    assert con.execute("DRY RUN DELETE FROM lines").notices == []


@pytest.mark.parametrize("begin", ["SELECT 1", "BEGIN"])
@pytest.mark.parametrize("action", ["ADD UNIQUE (firm)", "RENAME TO other", "DROP name", "ADD n serial"])
def test_a_dry_alter_leaves_nothing_behind(con: Any, action: str, begin: str) -> None:
    con.executescript(f"{begin}; DRY RUN ALTER TABLE notes {action}; INSERT INTO notes VALUES (1, 'f1'); COMMIT")
    con.execute("INSERT INTO notes VALUES (1, 'f1')")
    assert con.execute("SELECT * FROM notes WHERE firm = 1").fetchall() == [(1, "f1")] * 3


@pytest.mark.parametrize("begin", ["SELECT 1", "BEGIN"])
@pytest.mark.parametrize("door", ["con", "served"])
def test_prepared_statements_count(request: pytest.FixtureRequest, door: str, begin: str) -> None:
    con = request.getfixturevalue(door)
    con.execute(begin)
    upsert = "INSERT INTO firms (id) VALUES (?) ON CONFLICT (id) DO UPDATE SET name = 'x'"
    delete = "DELETE FROM firms WHERE id = ?"
    steps = [
        (upsert, "1 updated in firms, 1 updated in notes"),
        (delete, CASCADE),
        (upsert, "1 inserted in firms"),
        (upsert, "1 updated in firms"),
        ("UPDATE firms SET name = 'y' WHERE id = ?", "1 updated in firms"),
        (delete, "1 deleted in firms"),
    ]
    for number in range(1, 9):
        for write, changes in steps:
            cursor = con.execute(write, (number,))
            assert (cursor.rowcount, described(cursor.changes)) == (1, changes)


@pytest.mark.parametrize("begin", ["SELECT 1", "BEGIN"])
def test_short_forms_and_executemany_count(con: Any, begin: str) -> None:
    con.executescript(f"USE main; {begin}")
    steps = {"PUT a 1": "inserted", "UPDATE a 2": "updated", "UPSERT a 3": "upserted", "EXPIRE a 1h": "updated"}
    steps |= {"RENAME KEY a TO b": "updated", "DELETE b": "deleted"}
    for write, kind in [*steps.items()] * 5:
        assert described(con.execute(write).changes) == f"1 {kind} in main"
    assert con.executemany("PUT ? 1", [("a",), ("b",)]).changes == (TableChanges("main", inserted=2),)
    cursor = con.executemany("DELETE FROM bills WHERE id = ?", [(n,) for n in range(8)])
    assert described(cursor.changes) == "7 deleted in bills, 7 deleted in lines"
    assert cursor.execute("SELECT 1").changes == ()


def test_batches_and_restore_count_all_commits(con: Any) -> None:
    revision = con.execute("SELECT 1").revision
    assert (
        described(con.execute("DELETE FROM bills BATCHES OF 6").changes) == "18 deleted in bills, 18 deleted in lines"
    )
    restored = con.execute(f"RESTORE FROM bills AS OF REVISION {revision} BATCHES OF 5")
    assert described(restored.changes) == "18 inserted in bills"


def test_bulk_commits_count(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kvql_server.transaction.write_set.SPILL_BYTES", 1)
    steps = {
        "INSERT INTO t SELECT 'k' || n, n FROM generate_series(1, 900) n": "inserted",
        "UPDATE t SET value = 0": "updated",
        "DELETE FROM t WHERE value = 0": "deleted",
    }
    with connect(str(tmp_path / "store"), autocommit=True) as con:
        for write, kind in steps.items():
            assert described(con.execute(write).changes) == f"900 {kind} in t"


def test_a_repeated_request_gets_the_same_counts(served: Any) -> None:
    for _ in range(2):
        assert described(served.execute("DELETE FROM firms WHERE id = 1", idempotency_key="once").changes) == CASCADE


@pytest.mark.guarantee("confidentiality")
@pytest.mark.parametrize("begin", ["SELECT 1", "BEGIN"])
def test_hidden_tables_and_keys_are_not_counted(served: Any, server_of: Callable[[str], Server], begin: str) -> None:
    user = USERS[1]["username"]
    served.executescript(f"""
        ALTER TABLE firms ADD parent int REFERENCES firms ON DELETE CASCADE;
        UPDATE firms SET parent = 1 WHERE id = 2;
        GRANT WRITE ON NAMESPACE firms WHERE key LIKE '000000000001%' TO {user};
        GRANT READ ON NAMESPACE bills WHERE key LIKE '000000000003%' TO {user};
    """)
    seen = "1 deleted in firms, 1 deleted in bills"
    with server_of("memory").connect(user=user) as con:
        con.execute(begin)
        trial = con.execute("DRY RUN DELETE FROM firms")
        assert [row[1] for row in trial] == ["000000000001"]
        assert [notice.message for notice in trial.notices] == [f"rows that would change: {seen}"]
        assert described(con.execute("DELETE FROM firms").changes) == seen
        con.execute("COMMIT")
    assert served.execute("SELECT count(*) FROM bills").fetchall() == [(14,)]


def test_a_result_says_whether_it_concerns_tables():
    with kvql.connect(":memory:", autocommit=True) as con:
        con.execute("CREATE TABLE t (id integer PRIMARY KEY, n integer)")
        con.execute("INSERT INTO docs VALUES ('a', 1)")
        for number in range(5):  # the later executions are prepared
            assert con.execute("INSERT INTO t VALUES (?, 0)", [number])._result.of_tables
            assert con.execute("UPDATE t SET n = 1 WHERE id = ?", [-1 - number])._result.of_tables
            assert not con.execute("UPDATE docs SET value = ? WHERE key = 'a'", [number])._result.of_tables
