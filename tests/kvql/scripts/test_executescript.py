"""A Python program runs the scripts that the shell runs."""

from __future__ import annotations

import asyncio
import copy
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import kvql
import kvql.aio
from tests.golden.harness import in_process

DUMP = """SET statement_timeout = 0;
CREATE TABLE public."People" (id integer PRIMARY KEY, Name text);
COPY public."People" (id, name) FROM stdin;
1\tAnn
2\t\\N
\\.
"""


@pytest.fixture
def con(tmp_path: Path) -> Iterator[kvql.Connection]:
    with kvql.connect(":memory:", files=tmp_path, autocommit=True) as con:
        yield con


def write(path: Path, text: str) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    return path


def test_parameters_and_defaults(con: kvql.Connection) -> None:
    given = {"n": 5, "none": None}
    script = "LET n DEFAULT 1 / 0; LET none DEFAULT 1; LET m DEFAULT :n + 1; LET n = :m * 2; SELECT :n, :m, :none"
    assert con.executescript(script, given).fetchall() == [(12, 6, None)]
    assert given == {"n": 5, "none": None}
    assert con.executescript("SELECT 1; LET a = 2").description is None
    assert kvql.unparse(kvql.parse("let n default 1")[0]) == "LET n DEFAULT 1"


def test_syntax_trees(con: kvql.Connection) -> None:
    assert con.executescript(kvql.parse("LET n = :m + 1; PUT a :n; GET a"), {"m": 1}).fetchall() == [("a", 2)]
    assert con.executescript(kvql.parse("COUNT")[0]).fetchall() == [(1,)]
    with pytest.raises(kvql.IntegrityError) as caught:
        con.executescript(iter(kvql.parse("PUT b 1; PUT a 1; PUT c 1")))
    assert (caught.value.statement, caught.value.line, con.get("b"), con.get("c")) == (1, None, 1, None)


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        ((b"PUT a 1",), "not bytes"),
        ((["PUT a 1"],), "not str"),
        ((None,), "not NoneType"),
        (("PUT a ?", [1]), "must be a dict, not list"),
        (("schema.kvql",), "pass a pathlib.Path"),
        ((Path("nothing.kvql"),), "nothing.kvql: no such file"),
    ],
)
def test_wrong_arguments(con: kvql.Connection, arguments: tuple[Any, ...], said: str) -> None:
    with pytest.raises(kvql.Error, match=said):
        con.executescript(*arguments)


def test_an_error_names_its_line(con: kvql.Connection) -> None:
    with pytest.raises(kvql.IntegrityError) as caught:
        con.executescript("PUT a 1;\nLET n = 1;\nPUT b 1,\n  a 2;")
    error = copy.copy(caught.value)
    assert (error.file, error.line, error.statement) == (None, 4, 2)
    assert "LINE 4:   a 2" in str(error)


def test_an_error_names_the_file_that_has_it(con: kvql.Connection, tmp_path: Path) -> None:
    part = write(tmp_path / "db" / "part.kvql", "PUT b 1;\n\nSELECT 1 / 0;\nPUT c 1;")
    script = write(tmp_path / "db" / "all.kvql", "PUT a 1;\nSOURCE 'part.kvql';\nPUT d 1;")
    with pytest.raises(kvql.DataError, match=r"part\.kvql:3:") as caught:
        con.executescript(script)
    assert (caught.value.file, caught.value.line, caught.value.statement) == (str(part), 3, 1)
    assert con.execute("SHOW KEYS").fetchall() == [("a",), ("b",)]


def test_nothing_of_a_file_with_a_syntax_error_runs(con: kvql.Connection, tmp_path: Path) -> None:
    script = write(tmp_path / "a.kvql", "".join(f"PUT k{n} 1;\n" for n in range(300)) + "PUTT b 2;")
    with pytest.raises(kvql.ProgrammingError, match=r"a\.kvql:301:1") as caught:
        con.executescript(script)
    assert caught.value.statement == 300
    assert con.execute("COUNT").fetchall() == [(0,)]


def test_files_are_relative_to_the_script(con: kvql.Connection, tmp_path: Path) -> None:
    write(tmp_path / "data" / "sales.csv", "id,n\n1,5\n2,6\n")
    script = """
        IMPORT FROM :file INTO sales KEY id;
        LET total = (SELECT sum(n) FROM '../data/*.csv');
        EXPORT (SELECT :total AS total, count(*) AS n FROM '../data/sales.csv') TO 'out.csv';
        SELECT count(*) FROM sales"""
    cursor = con.executescript(write(tmp_path / "db[1]" / "load.kvql", script), {"file": "../data/sales.csv"})
    assert cursor.fetchall() == [(2,)]
    assert (tmp_path / "db[1]" / "out.csv").read_text().split() == ["total,n", "11,2"]


@pytest.mark.parametrize("name", ["../outside.kvql", ".hidden.kvql", "link.kvql"])
def test_source_stays_inside_the_folder(tmp_path: Path, name: str) -> None:
    folder = tmp_path / "db"
    write(folder / ".hidden.kvql", "PUT a 1")
    (folder / "link.kvql").symlink_to(write(tmp_path / "outside.kvql", "PUT a 1"))
    for files, code in ((folder, "42501"), (None, "0A000")):
        with kvql.connect(":memory:", files=files) as con, pytest.raises(kvql.Error) as caught:
            con.executescript(f"SOURCE '{name}'")
        assert caught.value.sqlstate == code


def test_a_dump_is_a_part_of_the_transaction(con: kvql.Connection) -> None:
    con.autocommit = False
    con.executescript(DUMP)
    assert con.execute('SELECT id, name, 1 AS "One" FROM "People"').fetchall() == [(1, "Ann", 1), (2, None, 1)]
    con.rollback()
    with pytest.raises(kvql.ProgrammingError):
        con.execute('SELECT * FROM "People"')
    con.rollback()


async def test_with_asyncio(tmp_path: Path) -> None:
    write(tmp_path / "dump.sql", DUMP)
    write(tmp_path / "n.csv", "n\n1\n2\n")
    script = """SOURCE 'dump.sql';
        LET n = (SELECT sum(n) FROM 'n.csv');
        BEGIN; USE shop; PUT a :n; COMMIT;
        SELECT * FROM generate_series(1, 2500)"""
    async with kvql.aio.connect(":memory:", files=tmp_path) as con:
        assert len(await (await con.executescript(script)).fetchall()) == 2500
        assert (con.namespace, await con.use("shop").get("a")) == ("main", 3)
        with pytest.raises(kvql.InternalError, match="ended inside a transaction"):
            await con.executescript("BEGIN; PUT b 1")
        with pytest.raises(kvql.DataError, match=r"(?i)line 2"):
            await con.executescript("BEGIN; PUT b 1;\nSELECT 1 / 0")
        assert await con.get("b") is None


async def test_cancelling_the_task_ends_the_script() -> None:
    async with kvql.aio.connect(":memory:") as con:
        task = asyncio.create_task(con.executescript("".join(f"PUT k{n} 1;" for n in range(5000))))
        while await con.get("k0") is None:
            await asyncio.sleep(0)
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        for thread in threading.enumerate():
            if thread.name == "kvql-script":
                await asyncio.to_thread(thread.join)
        assert await con.get("k4999") is None


def test_the_shell_reads_further_folders(tmp_path: Path) -> None:
    write(tmp_path / "data" / "sales.csv", "n\n5\n6\n")
    script = write(tmp_path / "db" / "a.kvql", "IMPORT FROM :file;\nSELECT sum(n);\nEXPORT TO '../data/out.csv';")
    arguments = ["run", str(script), ":memory:"]
    assert "HINT: add --set file=VALUE" in in_process(arguments, "")
    arguments += ["--set", "file=../data/sales.csv"]
    assert "add --files FOLDER" in in_process(arguments, "")
    printed = in_process([*arguments, "--files", str(tmp_path / "data")], "")
    assert "11\nERROR 42501" in printed
    assert "HINT: to write to another folder, run the statement with kvql -c\n" in printed
    assert not (tmp_path / "data" / "out.csv").exists()
    assert "is not a folder" in in_process([*arguments, "--files", str(script)], "")
