"""A store that does not exist is not an empty one: reads create nothing, and EXPORT keeps the old file."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from kvql_shell.config import Target
from kvql_shell.session import Access

import kvql as kvql_module
from kvql.client import Client, connect
from kvql.errors import Error
from tests.shell.conftest import Kvql

GOOD = "UPSERT a 1;\n"


def deferred(folder: Path, told: list[str], *, may_mix: bool = True) -> Client:
    return Access(Target(str(folder)), tell=told.append, may_mix=may_mix).connect()


@pytest.mark.long
@pytest.mark.parametrize("folder", ["./shpo", "reports"])
def test_a_read_answers_with_a_notice_and_creates_nothing(kvql: Kvql, tmp_path: Path, folder: str) -> None:
    (tmp_path / "reports").mkdir()
    (tmp_path / "reports" / "a.csv").touch()
    done = kvql(folder, "--no-header", "-c", "BEGIN; SELECT count(*); COMMIT; DRY RUN DELETE FROM main")
    assert (done.returncode, done.stdout) == (0, "0\n")
    assert done.stderr == f"NOTICE: there is no store in {folder}, so it is treated as empty\n"
    assert kvql("ping", folder).returncode == 2
    assert [*tmp_path.rglob("*")] == [tmp_path / "reports", tmp_path / "reports" / "a.csv"]


@pytest.mark.parametrize("name", ["./a.csv", "./a.cvs", "./a.xlsx", "./a.xls", "./a.jsonl.gz", "./*", "./a.PARQUET"])
def test_a_name_like_a_data_file(name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    assert Target(name).is_missing
    os.mkdir(name)
    assert not Target(name).is_missing


@pytest.mark.parametrize("name", ["./a.db", "./a.kvql", "./v1.2", "./a.bak", "./a.csv/store", "kvql+file:./a.csv"])
def test_other_names_are_stores(name: str) -> None:
    assert not Target(name).is_missing


@pytest.mark.long
def test_a_missing_data_file_needs_create(kvql: Kvql, tmp_path: Path) -> None:
    (tmp_path / "sales.csv").write_text("n\n1\n")
    (tmp_path / "q.sql").write_text("COUNT")
    done = kvql("./sales.cvs", "-c", "PUT a 1")
    assert (done.returncode, "did you mean ./sales.csv?" in done.stderr) == (1, True)
    assert "kvql sales.csv -f q.sql" in kvql("run", "q.sql", "sales.csv").stderr
    assert kvql("./sales.cvs", "--create", "-c", "COUNT").returncode == 0
    assert (tmp_path / "sales.cvs" / "MANIFEST").exists()


def test_the_first_write_creates_the_store_inside_its_transaction(tmp_path: Path) -> None:
    told: list[str] = []
    with deferred(tmp_path / "shop", told) as client:
        for text in ("USE orders", "BEGIN", "SAVEPOINT s", "PUT a 1", "ROLLBACK TO s", "PUT b 2", "COMMIT"):
            client.run(text)
    with connect(tmp_path / "shop") as client:
        assert (list(client.run("SHOW DATA FROM orders").rows), told) == ([("b", 2)], [])


@pytest.mark.long
def test_a_script_that_starts_with_let_creates_the_store_quietly(kvql: Kvql, tmp_path: Path) -> None:
    done = kvql("./shop", "-c", "LET n DEFAULT 1 + 2; PUT a :n")
    assert (done.returncode, done.stderr) == (0, "")
    assert (tmp_path / "shop" / "MANIFEST").exists()


@pytest.mark.parametrize("query", ["SELECT count(*)", "SELECT (SELECT count(*) FROM main)", "SELECT 1 FROM main"])
def test_a_write_after_a_read_reports_the_new_store(tmp_path: Path, query: str) -> None:
    told: list[str] = []
    with deferred(tmp_path / "shop", told) as client:
        list(client.run(query).rows)
        client.run("PUT a 1")
    missing, created = told
    assert "is treated as empty" in missing and "creating a new store in" in created


def test_a_store_that_another_program_creates_meanwhile(tmp_path: Path) -> None:
    with deferred(tmp_path / "shop", []) as client:
        client.run("BEGIN")
        assert list(client.run("COUNT").rows) == [(0,)]
        with connect(tmp_path / "shop") as other:
            other.run("PUT a 1")
        with pytest.raises(Error) as refused:
            client.run("PUT count 0")
        assert refused.value.sqlstate == "40001"
        client.run("ROLLBACK")
        assert list(client.run("SHOW DATA").rows) == [("a", 1)]


def test_a_write_among_other_files(tmp_path: Path) -> None:
    (tmp_path / "a.csv").touch()
    told: list[str] = []
    with (
        deferred(tmp_path, [], may_mix=False) as client,
        pytest.raises(Error, match="contains files but is not a store"),
    ):
        client.run("PUT a 1")
    assert os.listdir(tmp_path) == ["a.csv"]
    with deferred(tmp_path, told) as client:
        client.run("PUT a 1")
    assert told == [f"creating a new store alongside the existing files in {tmp_path}"]


@pytest.mark.long
def test_a_store_without_its_manifest_is_not_read_as_empty(kvql: Kvql, tmp_path: Path) -> None:
    with connect(tmp_path / "shop") as client:
        client.run("PUT a 1")
    (tmp_path / "shop" / "MANIFEST").unlink()
    done = kvql("./shop", "-c", "COUNT")
    assert done.returncode and "MANIFEST" in done.stderr


@pytest.mark.long
def test_export_of_a_missing_store(kvql: Kvql, tmp_path: Path) -> None:
    (tmp_path / "backup.kvql").write_text(GOOD)
    assert kvql("./shpo", "-c", "EXPORT TO 'backup.kvql'").returncode == 3
    assert os.listdir(tmp_path) == ["backup.kvql"]
    with kvql_module.connect(tmp_path / "shpo", files=tmp_path, autocommit=True) as con:
        for statement in ("EXPORT TO 'backup.kvql'", "EXPORT main TO 'backup.kvql'", "EXPORT TO 'new.csv'"):
            with pytest.raises(Error, match="namespace main does not exist"):
                con.execute(statement)
    assert (tmp_path / "backup.kvql").read_text() == GOOD
    assert sorted(os.listdir(tmp_path)) == ["backup.kvql", "shpo"]


def test_export_of_an_empty_namespace(tmp_path: Path) -> None:
    backup = tmp_path / "backup.kvql"
    with connect(":memory:", files=tmp_path) as client:
        for text in ("INSERT INTO orders VALUES ('a', 1)", "PUT a 1", "DELETE a", "CREATE NAMESPACE spare"):
            client.run(text)
        backup.write_text(GOOD)
        with pytest.raises(Error, match="namespace main is empty") as refused:
            client.run("EXPORT TO 'backup.kvql'")
        assert "orders (1 pair)" in (refused.value.hint or "") and backup.read_text() == GOOD
        assert "orders (1 pair)" in (client.run("EXPORT TO 'new.kvql'").notices[0].hint or "")
        for named in ("main", "spare", "orders WHERE value > 1"):
            backup.write_text(GOOD)
            client.run(f"EXPORT {named} TO 'backup.kvql'")
            assert backup.read_text() == ""
