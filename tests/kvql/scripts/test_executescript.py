"""A Python program runs the scripts that the shell runs."""

from __future__ import annotations

import asyncio
import copy
import threading
import warnings
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import kvql
import kvql.aio
from kvql.client.lane import Lane
from kvql.client.worker import Worker
from tests.golden.harness import in_process
from tests.servers import Server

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
    con.execute("BEGIN")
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


LONG = "--" + "." * 500 + "\n"
"""A comment that makes a script long enough to be pipelined in embedded mode."""


def puts(count: int, clause: str = "") -> list[str]:
    return [f"PUT k{n} {n}{clause}" for n in range(count)]


@pytest.mark.parametrize("clause", ["", " TTL 1h"])
def test_writes_are_sent_in_batches(con: kvql.Connection, monkeypatch, clause: str) -> None:
    requests = []
    prepare = Lane.prepare
    monkeypatch.setattr(Lane, "prepare", lambda *arguments: requests.append(prepare(*arguments)))
    with warnings.catch_warnings():
        warnings.resetwarnings()
        con.executescript(";".join(puts(3000, clause)))
    assert len(requests) < 10
    assert con.execute("COUNT").fetchone() == (3000,)


@pytest.fixture
def lenient() -> Iterator[None]:
    """Let warnings be warnings, so that every kind of write is pipelined."""
    with warnings.catch_warnings():
        warnings.resetwarnings()
        yield


@pytest.mark.usefixtures("lenient")
@pytest.mark.parametrize("position", [0, 1, 1999, 2000, 2998, 2999])
@pytest.mark.parametrize("is_file", [False, True])
def test_a_batch_stops_at_its_error(con: kvql.Connection, tmp_path: Path, position: int, is_file: bool) -> None:
    con.execute(f"PUT k{position} old")
    script = "".join(f"{one};\n" for one in ["COUNT", *puts(3000)])
    with pytest.raises(kvql.IntegrityError) as caught:
        con.executescript(write(tmp_path / "a.kvql", script) if is_file else script)
    assert (caught.value.statement, caught.value.line) == (position + 1, position + 2)
    assert f"PUT k{position} {position}" in str(caught.value)
    assert con.execute("COUNT").fetchone() == (position + 1,)


@pytest.mark.usefixtures("lenient")
@pytest.mark.parametrize(
    "last", ["PUT z 1;", "UPSERT z 1, y 2", "DELETE k1", "UPDATE main SET value = 0 RETURNING key"]
)
@pytest.mark.parametrize("is_sourced", [False, True])
def test_the_cursor_has_the_complete_last_result(tmp_path: Path, last: str, is_sourced: bool) -> None:
    def facts(cursor: kvql.Cursor) -> tuple[Any, ...]:
        revisions = cursor.revision, cursor.connection.last_revision
        return cursor.rowcount, cursor.changes, cursor.description, cursor.rows, revisions

    script = write(tmp_path / "a.kvql", ";".join([*puts(5), last]))
    with kvql.connect(":memory:", autocommit=True) as con:
        expected = [facts(con.execute(one)) for one in [*puts(5), last]][-1]
    with kvql.connect(":memory:", files=tmp_path, autocommit=True) as con:
        assert facts(con.executescript(LONG + "SOURCE 'a.kvql'" if is_sourced else script)) == expected


@pytest.mark.parametrize(
    ("category", "statement"),
    [(Warning, "UPDATE main SET value = 0 WHERE value > 5"), (kvql.ResultWarning, "DELETE FROM main WHERE value > 5")],
)
def test_nothing_runs_after_a_warning_that_is_raised(con: kvql.Connection, category: Any, statement: str) -> None:
    con.execute('PUT n 1, s text, doc {"a": 1}')
    with warnings.catch_warnings():
        warnings.resetwarnings()
        warnings.simplefilter("error", category)
        with pytest.raises(category):
            con.executescript(f"{LONG}PUT a 1; {statement}; PUT b 1; PUT c 1;")
    assert (con.get("a"), con.get("b")) == (1, None)


@pytest.mark.usefixtures("lenient")
def test_a_parameter_inside_a_word_is_refused_in_a_batch(con: kvql.Connection, tmp_path: Path) -> None:
    script = f"{LONG}LET id = 7; PUT a 1; PUT std::vector 1; PUT user::id 5; PUT c 1; PUT d 1;"
    with pytest.raises(kvql.ProgrammingError, match="user::id") as caught:
        con.executescript(script)
    assert (caught.value.statement, con.get("std::vector"), con.get("user::id"), con.get("c")) == (3, 1, None, None)
    printed = in_process(["run", str(write(tmp_path / "a.kvql", script)), ":memory:"], "")
    assert printed.count("is not substituted") == 1


@pytest.mark.long
@pytest.mark.usefixtures("lenient")
def check_last_revision_after_a_failure(con: kvql.Connection, value: str, position: int) -> None:
    con.execute(f"PUT k{position} {value}")
    with pytest.raises(kvql.IntegrityError):
        con.executescript(LONG + "".join(f"PUT k{n} {value};" for n in range(position + 9)))
    last_written = f"k{position - 1 if position else 0}"
    assert con.execute("SELECT key.revision WHERE key = ?", [last_written]).fetchone() == (con.last_revision,)


@pytest.mark.usefixtures("lenient")
@pytest.mark.parametrize("position", [0, 1, 5, 2005])
@pytest.mark.parametrize("has_constraint", [False, True])
def test_last_revision_includes_a_batch_that_fails(con: kvql.Connection, has_constraint: bool, position: int) -> None:
    if has_constraint:  # each statement then needs a transaction of its own
        con.executescript("CREATE NAMESPACE checked (n int CHECK (n > 0)); USE checked")
    check_last_revision_after_a_failure(con, '{"n": 1}' if has_constraint else "1", position)


@pytest.mark.usefixtures("lenient")
@pytest.mark.parametrize("value", ["1", "1 TTL 1h"])
def test_last_revision_includes_a_batch_that_fails_on_a_server(server: Server, value: str) -> None:
    with server.connect("main") as con:
        con.execute("USE partial" + value[-1])
        check_last_revision_after_a_failure(con, value, 5)


def test_batches_on_a_server(server: Server) -> None:
    with server.connect("main") as con:
        con.execute("PUT k2500 old")
        with pytest.raises(kvql.IntegrityError) as caught:
            con.executescript(";".join([*puts(3000), "DELETE k0", "PUT y 1", "PUT z 1"]))
        assert (caught.value.statement, con.execute("COUNT").fetchone()) == (2500, (2501,))
        cursor = con.executescript("DELETE k0; UPDATE k1 (value + 1); UPSERT y 1; DELETE k1")
        assert (cursor.fetchall(), cursor.revision) == ([("k1", 2)], con.last_revision)


def test_a_pipelined_write_still_warns(con: kvql.Connection) -> None:
    with pytest.warns(kvql.ResultWarning, match="skipped") as caught:
        con.executescript(LONG + "PUT s text; DELETE FROM main WHERE value > 5; PUT b 1; PUT c 1")
    assert [one.filename for one in caught] == [__file__]


@pytest.mark.usefixtures("lenient")
def test_nothing_runs_after_a_timeout(con: kvql.Connection) -> None:
    slow = "INSERT INTO main SELECT 's', sum(a * b) FROM generate_series(1, 30000) a, generate_series(1, 30000) b"
    with pytest.raises(kvql.OperationalError) as caught:
        con.executescript(f"{LONG}COUNT; {slow}; PUT b 1; PUT c 1;", timeout=1)
    assert (caught.value.sqlstate, caught.value.statement, con.get("b")) == ("57014", 1, None)


@pytest.mark.usefixtures("lenient")
def test_a_batch_opens_a_transaction(con: kvql.Connection) -> None:
    con.autocommit = False
    with pytest.raises(kvql.ProgrammingError):
        con.executescript(LONG + "PUT a :missing; PUT b 1")
    assert con.transaction_state == "none"
    with pytest.raises(kvql.IntegrityError):
        con.executescript(LONG + "PUT a 1; PUT b 1; COMMIT; PUT c 1; PUT d 1; PUT a 1; PUT e 1;")
    assert con.execute("SHOW KEYS").fetchall() == [("a",), ("b",)]


@pytest.mark.usefixtures("lenient")
async def test_no_batch_runs_after_its_transaction_has_ended() -> None:
    async with kvql.aio.connect(":memory:") as con:
        with pytest.raises(kvql.InterfaceError, match="transaction has ended") as caught:
            async with con.transaction() as tx:
                await tx.executescript(LONG + "PUT a 1; PUT b 1; COMMIT; PUT c 1; PUT d 1; PUT e 1;")
        assert (caught.value.statement, await con.get("b"), await con.get("c")) == (3, 1, None)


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


async def test_statements_that_run_alone_share_a_thread_switch(monkeypatch) -> None:
    switches = []
    wait = Worker.__call__
    monkeypatch.setattr(Worker, "__call__", lambda worker, work: switches.append(work) or wait(worker, work))
    async with kvql.aio.connect(":memory:", autocommit=True) as con:
        cursor = await con.executescript("PUT a 0;" + "UPDATE a (value + 1); GET a;" * 100)
        assert await cursor.fetchall() == [("a", 100)]
        assert len(switches) < 10
        with pytest.raises(kvql.Error) as caught:
            await con.executescript("UPDATE a (value + 1); GET a;" * 50 + "GET absent; UPSERT a 0")
        assert (caught.value.statement, await con.get("a")) == (100, 150)


async def test_only_a_script_with_something_to_report_needs_a_thread(monkeypatch) -> None:
    threads = []
    run = Worker.run
    monkeypatch.setattr(Worker, "run", lambda worker, function: threads.append(function) or run(worker, function))
    async with kvql.aio.connect(":memory:", autocommit=True) as con:
        cursor = await con.executescript("PUT a 0, b x; UPDATE a (value + :n); SELECT value FROM main", {"n": 2})
        assert (await cursor.fetchall(), threads) == ([(2,), ("x",)], [])
        with pytest.warns(kvql.ResultWarning, match="skipped"):
            cursor = await con.executescript("UPSERT a 5; UPDATE main SET value = 6 WHERE value > 1; PUT c 1; GET a, c")
        assert (await cursor.fetchall(), len(threads)) == ([("a", 6), ("c", 1)], 1)


def test_last_revision_includes_the_batches_of_an_abandoned_script(tmp_path: Path) -> None:
    with kvql.connect(tmp_path / "store", autocommit=True) as con:
        outcomes = con._client.run_many([(one, None) for one in kvql.parse("PUT a 1; DELETE a; PUT b 1; PUT c 1")])
        next(outcomes)
        outcomes.close()  # as after Ctrl-C, when the later statements have already been committed
        assert con.execute("SELECT max(key.revision) FROM main").fetchone() == (con.last_revision,)


@pytest.mark.parametrize("begin", ["", "BEGIN;"])
def test_let_gives_the_same_value_inside_a_transaction(begin):
    with kvql.connect(":memory:", autocommit=True) as con:
        con.executescript(f"""
            CREATE TABLE plans (starts timestamp, term interval, n int);
            INSERT INTO plans VALUES ('2026-01-31', '1 month', 0);
            {begin}
            LET ends = (SELECT starts FROM plans) + (SELECT term FROM plans);
            LET share = CASE WHEN (SELECT n FROM plans) > 0 THEN (SELECT 1 / n FROM plans) END;
            ASSERT :ends = TIMESTAMP '2026-02-28' AND :share IS NULL;
            PUT checked TRUE;
            {begin and "COMMIT"}
        """)
        assert con.execute("HAS checked").fetchall() == [("checked", True)]
