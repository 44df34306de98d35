"""IMPORT in the Python API: the folder, threads, asyncio, and a server."""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import kvql
import kvql.aio
from tests.kvql.files.importer import SKIP, Importer
from tests.servers import Server

ROWS = 20_000


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    made = tmp_path / "data"
    made.mkdir()
    (made / "few.csv").write_text("id,n\nx:a,1\nx:b,2\n")
    (made / "many.csv").write_text("n\n" + "".join(f"{n}\n" for n in range(ROWS)))
    return made


def test_without_a_folder(folder: Path) -> None:
    with kvql.connect(":memory:") as con, pytest.raises(kvql.NotSupportedError, match="files=FOLDER"):
        con.execute("IMPORT FROM ?", [str(folder / "few.csv")])


@pytest.mark.parametrize("name", ["../secret.csv", "{}/secret.csv", "~/secret.csv", "link.csv", ".a.csv", "../in.csv"])
def test_only_files_in_the_folder(folder: Path, name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOME", str(folder.parent))
    for path in (folder.parent / "secret.csv", folder / ".a.csv"):
        path.write_text("key\na\n")
    (folder / "link.csv").symlink_to("../secret.csv")
    (folder.parent / "in.csv").symlink_to(folder / "few.csv")  # its rejected rows would be written outside
    with kvql.connect(":memory:", files=folder) as con:
        with pytest.raises(kvql.Error) as caught:
            con.execute("IMPORT FROM ?", [name.format(folder.parent)])
        assert caught.value.sqlstate == "42501"
        assert con.execute("IMPORT FROM ?", [str(folder / "few.csv")]).rowcount == 2


def test_rejected_rows_are_not_written_through_a_link(load: Importer) -> None:
    (load.folder / "mine").write_text("mine")
    (load.folder / "a.csv.rejected.jsonl").symlink_to("mine")
    load("key,n\na,1\nb\n", SKIP)
    assert (load.folder / "mine").read_text() == "mine" and len(load.rejected()) == 1


def test_an_import_is_a_part_of_the_transaction(folder: Path) -> None:
    with kvql.connect(":memory:", files=folder) as con:
        assert con.execute("IMPORT FROM 'few.csv'").rowcount == 2
        con.rollback()
        assert con.execute("COUNT").fetchall() == [(0,)]


def test_timeout(folder: Path) -> None:
    with kvql.connect(":memory:", files=folder) as con, pytest.raises(kvql.Error, match="statement timeout"):
        con.execute("IMPORT FROM 'many.csv'", timeout=0.001)


@pytest.mark.long
async def test_asyncio(folder: Path) -> None:
    async with kvql.aio.connect(":memory:", files=folder) as con:
        statement = "IMPORT FROM 'many.csv' INTO other ON CONFLICT DO NOTHING"
        assert [done.rowcount for done in await asyncio.gather(*map(con.execute, [statement] * 2))] == [ROWS] * 2
        assert await (await con.execute("SELECT count(*) FROM other")).fetchall() == [(2 * ROWS,)]
        assert ("count", "rows", "2") in await (await con.execute("DRY RUN IMPORT FROM 'few.csv'")).fetchall()
        with pytest.raises(kvql.Error, match="57014"):
            await con.execute("IMPORT FROM 'many.csv'", timeout=0.001)
        with pytest.raises(kvql.Error, match="no such file"):
            await con.execute("IMPORT FROM 'none.csv'")


@pytest.mark.long
@pytest.mark.parametrize("is_strict", [False, True])
async def test_a_cancelled_task_writes_no_more(folder: Path, is_strict: bool) -> None:
    async with kvql.aio.connect(":memory:", files=folder) as con:

        async def count() -> int:
            return int((await (await con.execute("COUNT")).fetchall())[0][0])

        await con.execute("PUT a 1")
        task = asyncio.create_task(con.execute(f"IMPORT FROM 'many.csv' WITH (strict = {is_strict})"))
        await asyncio.sleep(0)
        while not is_strict and await count() == 1:
            await asyncio.sleep(0)
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        assert await count() == 1 if is_strict else 1 < await count() <= ROWS


@pytest.mark.long
def test_on_a_server(folder: Path, server: Server) -> None:
    """Two imports at once lose no row, a user keeps to a key prefix, and INTO does not change the namespace."""

    def run(statement: str) -> int:
        with server.connect(files=folder) as con:
            return int(con.execute(statement).rowcount)

    with ThreadPoolExecutor() as pool:
        assert list(pool.map(run, ["IMPORT FROM 'many.csv' INTO a ON CONFLICT DO NOTHING"] * 2)) == [ROWS] * 2
    run("CREATE USER bob PASSWORD 'a long password'")
    run("GRANT WRITE ON NAMESPACE a WHERE KEY LIKE 'x:%' TO bob")
    with server.connect(user="bob", password="a long password", files=folder) as con:
        assert con.execute("IMPORT FROM 'few.csv' INTO a KEY id").rowcount == 2
        with pytest.raises(kvql.Error, match="42501"):
            con.execute("IMPORT FROM 'few.csv' INTO a")
        with pytest.raises(kvql.Error, match="no namespace"):
            con.execute("COUNT")
    with server.connect("a") as con:
        assert con.execute("COUNT").fetchall() == [(2 * ROWS + 2,)]


@pytest.mark.parametrize("prefix", ["EXPLAIN", "EXPLAIN ANALYZE", "CHECK ACCESS"])
def test_only_dry_run_previews_an_import(folder: Path, prefix: str) -> None:
    with kvql.connect(":memory:", files=folder) as con, pytest.raises(kvql.NotSupportedError) as caught:
        con.execute(f"{prefix} IMPORT FROM 'few.csv'")
    assert caught.value.hint == "to preview it, use DRY RUN IMPORT"
