"""A CHECK on a namespace of documents holds on every path that writes, and travels with exports."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

import kvql

CHECK = "ALTER NAMESPACE main ADD CONSTRAINT sane CHECK (percent BETWEEN 0 AND 100)"


@pytest.fixture
def con(tmp_path: Path) -> Iterator[kvql.Connection]:
    with kvql.connect(tmp_path / "store", autocommit=True, files=tmp_path) as connection:
        connection.execute("PUT cart ?", [{"percent": 1}])
        connection.execute(CHECK)
        yield connection


def refusal(con: kvql.Connection, statement: str, *parameters: object) -> str:
    with pytest.raises(kvql.Error) as failure:
        con.execute(statement, parameters)
    return failure.value.sqlstate


@pytest.mark.parametrize("in_transaction", [False, True])
@pytest.mark.parametrize(
    "statement",
    [
        'UPSERT cart {"percent": ?}',
        "UPDATE main SET percent = ? WHERE key = 'cart'",
        "INSERT INTO main (key, percent) VALUES ('k' || ?1, ?1)",
    ],
)
def test_a_repeated_statement_is_still_checked(con: kvql.Connection, statement: str, in_transaction: bool) -> None:
    if in_transaction:
        con.execute("BEGIN")
    for percent in range(20):
        con.execute(statement, [percent])
    assert refusal(con, statement, 101) == "23514"
    con.rollback()


def test_bulk_writes_are_checked(con: kvql.Connection, tmp_path: Path) -> None:
    fill = "INSERT INTO main (key, percent) SELECT 'k' || n, n / ? FROM generate_series(1, 3000) n"
    assert refusal(con, fill, 29) == "23514"
    con.execute(fill, [30])
    assert refusal(con, "UPDATE main SET percent = percent + 1") == "23514"
    with pytest.raises(kvql.IntegrityError):
        con.executemany("PUT ? ?", [(f"m{n}", {"percent": n}) for n in range(200)])
    lines = [json.dumps({"id": f"i{n}", "percent": n // 20}) for n in range(3000)]
    (tmp_path / "more.jsonl").write_text("\n".join(lines))
    with pytest.raises(kvql.Error, match="sane"):
        con.execute("IMPORT FROM 'more.jsonl' INTO main KEY id")
    assert con.execute("SELECT max(percent) FROM main").fetchall() == [(100,)]


def test_the_dict_is_checked(con: kvql.Connection, tmp_path: Path) -> None:
    with kvql.open(tmp_path / "store") as flags:
        for percent in range(20):
            flags["cart"] = {"percent": percent, "owner": "web"}
        flags["pool"] = 5
        with pytest.raises(kvql.IntegrityError):
            flags["cart"] = {"percent": 101}
        assert dict(flags) == {"cart": {"percent": 19, "owner": "web"}, "pool": 5}


def test_an_export_keeps_the_check_and_the_keys(con: kvql.Connection) -> None:
    con.execute("PUT pool 5")
    con.execute("EXPORT main TO 'flags.kvql'")
    con.execute("IMPORT FROM 'flags.kvql' INTO copied")
    assert con.execute("SELECT key, value FROM copied").fetchall() == [("cart", {"percent": 1}), ("pool", 5)]
    assert refusal(con, "UPDATE copied SET percent = 101 WHERE key = 'cart'") == "23514"


def test_an_undo_removes_and_restores_the_check(con: kvql.Connection) -> None:
    con.execute("ALTER NAMESPACE main DROP CONSTRAINT sane")
    dropped = con.last_revision
    con.execute("UPDATE main SET percent = 101")
    assert refusal(con, "RESTORE REVISION ?", dropped) == "55000"
    con.execute("RESTORE REVISION ? TO ?", [dropped, con.last_revision])
    assert refusal(con, "UPDATE main SET percent = 101") == "23514"


def test_collections_and_checks_exclude_each_other(con: kvql.Connection) -> None:
    assert refusal(con, "PUSH jobs 1") == "0A000"
    con.executescript("ALTER NAMESPACE main DROP CONSTRAINT sane; PUSH jobs 1")
    assert refusal(con, CHECK) == "0A000"
