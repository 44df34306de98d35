"""Files after FROM: their columns, patterns, the rules of safety, and a server."""

from __future__ import annotations

import gc
import gzip
import json
import os
import random
import zlib
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest
from kvql_server.sql.operators import client_row_scans
from kvql_server.sql.operators.columnar import inputs as columnar
from kvql_server.sql.vectors.dictionary import Dictionary

import kvql
import kvql.aio
from kvql import ast
from kvql.client import connect
from kvql.compiler.statements import Prepared, compile_statement
from kvql.files.pages import Texts
from kvql.node import changed, replaced
from kvql.parser import parse
from kvql.protocol import inputs
from kvql.protocol.inputs import Input
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json
from tests.kvql.files.importer import Importer
from tests.servers import Server

SALES = "key,value,City,total\nb,1,Ulm,12.50\na,2,Bonn,7\nb,3,Ulm,\n"


def rows(load: Importer, query: str, *parameters: Any) -> list[Any]:
    return load.con.execute(query, parameters).fetchall()


def told(load: Importer, query: str) -> list[str]:
    cursor = load.con.execute(query)
    cursor.fetchall()
    return [notice.message for notice in cursor.notices]


def refusal(con: Any, query: str) -> kvql.Error:
    with pytest.raises(kvql.Error) as caught:
        con.execute(query)
    return caught.value


def test_a_file_has_its_own_columns(load: Importer) -> None:
    (load.folder / "sales.csv").write_text(SALES)
    (load.folder / "it's.txt").write_text("title\nn|m\n1|2\n")
    cursor = load.con.execute("FROM 'sales.csv'")
    assert [column[0] for column in cursor.description] == ["key", "value", "City", "total"]
    assert cursor.fetchall() == [("b", 1, "Ulm", Decimal("12.50")), ("a", 2, "Bonn", 7), ("b", 3, "Ulm", None)]
    assert rows(load, "SELECT sum(sales.value) FROM 'sales.csv' WHERE key = 'b' AND city = 'Ulm'") == [(4,)]
    assert rows(load, "SELECT k FROM 'sales.csv' AS s (k) LIMIT 1") == [("b",)]
    assert rows(load, "FROM 'it''s.txt' FORMAT csv WITH (skip = 1, types = 'text') t") == [("1", "2")]
    assert rows(load, "SELECT ? + m FROM read_csv(?, skip = ?, delimiter = '|')", 5, "it's.txt", 1) == [(7,)]
    assert refusal(load.con, "SELECT totl FROM 'sales.csv'").hint == "did you mean total?"
    assert refusal(load.con, "SELECT key.ttl FROM 'sales.csv'").sqlstate == "42703"
    assert refusal(load.con, "FROM 'sales.csv' WITH (skipp = 1)").hint == "did you mean skip?"
    assert refusal(load.con, "FROM 'sales'").hint == "if you mean a namespace, use the name without quotes: sales"
    assert sorted(os.listdir(load.folder)) == ["it's.txt", "sales.csv"]


def test_files_join_and_feed_writes(load: Importer) -> None:
    (load.folder / "sales.csv").write_text(SALES)
    (load.folder / "cities.jsonl.gz").write_bytes(gzip.compress(b'{"city": "Ulm", "at": {"state": "BW"}}\n'))
    joined = "SELECT s.value, at.state FROM 'sales.csv' s LEFT JOIN 'cities.jsonl.gz' USING (city) ORDER BY 1"
    assert rows(load, joined) == [(1, "BW"), (2, None), (3, "BW")]
    insert = "INSERT INTO totals SELECT city, sum(total) FROM 'sales.csv' GROUP BY city"
    assert len(rows(load, f"DRY RUN {insert}")) == load.con.execute(insert).rowcount == 2
    load.con.execute("UPDATE totals SET value = s.value FROM 'sales.csv' s WHERE s.city = totals.key AND s.key = 'a'")
    assert rows(load, "SELECT t.value FROM totals t JOIN 'cities.jsonl.gz' c ON c.city = t.key") == [(12.5,)]
    load.con.execute("DELETE FROM totals WHERE key IN (SELECT city FROM 'cities.jsonl.gz')")
    assert rows(load, "FROM totals") == [("Bonn", 2)]
    assert rows(load, "SELECT count(*) FROM 'sales.csv' a JOIN 'sales.csv' b ON a.key = b.key") == [(5,)]
    assert ("read", "3 rows of sales.csv") in rows(load, "EXPLAIN FROM 'sales.csv'")


def test_a_repeated_query_reads_the_file_again(load: Importer) -> None:
    for number in range(6):
        (load.folder / "a.csv").write_text(f"n,c{number}\n{number},x\n")
        load.con.execute("UPSERT a ?", [{f"f{number}": number}])
        assert rows(load, "SELECT n FROM 'a.csv'") == rows(load, "SELECT value.* FROM main") == [(number,)]


def test_a_pattern(load: Importer) -> None:
    (load.folder / "logs/old").mkdir(parents=True)
    files = {"b.jsonl": 2, "a.jsonl": 1, ".c.jsonl": 9, "a.jsonl.rejected.jsonl": 9, "old/d.jsonl": 3, "[e].json": 4}
    for name, number in files.items():
        (load.folder / "logs" / name).write_text(json.dumps([{"n": number, name[0]: True}]))
    assert rows(load, "FROM 'logs/*.jsonl'") == [(1, True, None), (2, None, True)]
    assert rows(load, "SELECT n FROM 'logs/**/?.jsonl'") == [(1,), (2,), (3,)]
    assert rows(load, "SELECT n FROM 'logs/[e].json'") == [(4,)]
    assert refusal(load.con, "FROM 'logs/*.csv'").message == "logs/*.csv: no file matches this pattern"
    (load.folder / "1.csv").write_text("zip,n\n00601,1\n")
    (load.folder / "2.csv").write_text("zip\n10115\n")
    assert told(load, "FROM '*.csv'") == [
        "column zip is read as text: '00601' on line 2 of 1.csv is not a number",
        "the files have different columns: 2.csv is missing n, so NULL is used instead",
    ]
    assert rows(load, "SELECT zip FROM '*.csv'") == [("00601",), ("10115",)]


@pytest.mark.long
def test_the_files_of_a_pattern_are_not_open_at_once(load: Importer) -> None:
    for number in range(300):
        (load.folder / f"{number:03}.csv").write_text("n,m\n" + f"{number},1\n" * 10 + "1,2,3\n")
    before = len(os.listdir("/dev/fd"))
    cursor = load.con.execute("SELECT n FROM '*.csv' WITH (ignore_errors = true)")
    assert cursor.fetchone() == (0,) and len(os.listdir("/dev/fd")) < before + 5
    assert len(cursor.fetchall()) == 2999
    assert "300 rows were rejected in 000.csv, 001.csv" in cursor.notices[-1].message and len(cursor.notices) == 21


def test_rejected_rows_are_reported(load: Importer) -> None:
    (load.folder / "a.csv").write_text("k,n\na,1\nb,2,2\nc,3\n")
    for statement in ("SELECT count(*) FROM 'a.csv'", "INSERT INTO t SELECT k, n FROM 'a.csv'", "SUMMARIZE 'a.csv'"):
        assert "line 3" in refusal(load.con, statement).message
        cursor = load.con.execute(statement + " WITH (ignore_errors = true)")
        assert [notice.message[:26] for notice in cursor.notices] == ["1 row was rejected: line 3"]
    assert "rejected" in load.con.execute("COPY (FROM 'a.csv' WITH (ignore_errors)) TO 'b.jsonl'").notices[0].message
    assert "line 3" in refusal(load.con, "FROM 'a.csv' WITH (strict = true)").message


@pytest.mark.parametrize(
    "name",
    ["../secret.csv", "{}/secret.csv", "~/secret.csv", "link.csv", ".a.csv", "../*.csv", "{}/*.csv", "~/*", ".*", "l*",
     "out/*.csv", "*/secret.csv", "**/s*.csv", "sub/../../*.csv"],
)  # fmt: skip
def test_only_files_in_the_folder(tmp_path: Path, name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    (folder := tmp_path / "data").mkdir()
    for path in (tmp_path / "secret.csv", folder / ".a.csv"):
        path.write_text("n\n1\n")
    (folder / "link.csv").symlink_to("../secret.csv")
    (folder / "out").symlink_to("..")
    name = name.format(tmp_path)
    with kvql.connect(":memory:", files=folder, autocommit=True) as con:
        for statement in ("FROM '{}'", "SELECT (SELECT 1 FROM read_csv('{}'))", "COPY (FROM '{}') TO 'b.csv'"):
            error = refusal(con, statement.format(name))
            assert error.sqlstate == "42501" and ("secret" in error.message) == ("secret" in name)
        if "*" not in name:
            assert refusal(con, f"COPY (SELECT 2) TO '{name}'").sqlstate == "42501"
    assert (tmp_path / "secret.csv").read_text() == "n\n1\n" and not (folder / "b.csv").exists()


def test_no_url_and_no_file_without_a_folder(load: Importer, monkeypatch: pytest.MonkeyPatch) -> None:
    (load.folder / "a.csv").write_text("n\n1\n")
    monkeypatch.chdir(load.folder)
    for statement in ("FROM 'file://a.csv'", "FROM 'file://a.csv?b=*'", "COPY (SELECT 1) TO 'file://b.csv'"):
        assert "reading from a URL is not supported" in refusal(load.con, statement).message
    assert refusal(load.con, "FROM '-'").sqlstate == "0A000"
    with kvql.connect(":memory:", autocommit=True) as con:
        for statement in ("FROM 'a.csv'", "SUMMARIZE read_csv('a.csv')", "COPY (SELECT 1) TO 'b.csv'"):
            assert "files=FOLDER" in str(refusal(con, statement).hint)
    with connect(":memory:", files=load.folder) as client, pytest.raises(kvql.NotSupportedError):
        text: Any = Prepared(lambda: pb.Request(text=pb.TextCommand(text="FROM 'a.csv'")))
        client.run(text)


def varied(folder: Path, count: int) -> None:
    choose = random.Random(count).choice
    cells = [None, 1, 2.5, 2**70, "x", "é\n", True, [1, {"a": 2}], {"a": {"b": 3}}, {"a": "y" * 3000}]
    lines = [{"id": n, "city": choose(["Ulm", "Bonn", None]), choose("ab"): choose(cells)} for n in range(count)]
    (folder / "a.jsonl").write_text("".join(json.dumps(line) + "\n" for line in lines))
    (folder / "a.csv").write_text("id,city,a,b\r\n" + "".join(f"{n},c{n % 7},{n % 50}.5,NA\r\n" for n in range(count)))


QUERIES = [
    "SELECT id, city, a, b FROM {} ORDER BY id",
    "SELECT city, count(a), max(b), count(DISTINCT a) FROM {} GROUP BY city",
    "SELECT id, a.a.b, a[1] FROM {} t WHERE a.a IS NOT NULL OR id % 100 = 0 ORDER BY id DESC",
    "SELECT id, a FROM {} ORDER BY a DESC, id LIMIT 70",
    "SELECT count(*) FROM {} WHERE id > 7",
    "SUMMARIZE SELECT id, city, a, b FROM {}",
]


@pytest.mark.long
@pytest.mark.parametrize("name", ["a.jsonl", "a.csv"])
@pytest.mark.parametrize("columnar_rows", [1, 10**9], ids=["vectors", "lists"])
def test_a_file_answers_as_its_import(
    tmp_path: Path, name: str, columnar_rows: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(client_row_scans, "COLUMNAR_ROWS", columnar_rows)
    varied(tmp_path, 4000)
    with connect(":memory:", files=tmp_path) as client:
        client.run(f"IMPORT FROM '{name}' INTO pairs")
        for query in QUERIES:
            expected = list(client.run(query.format("pairs")).rows)
            assert repr(list(client.run(query.format(f"'{name}'")).rows)) == repr(expected)


@pytest.mark.long
@pytest.mark.parametrize("is_pairs", [False, True])
def test_a_sort_with_a_limit_keeps_no_pieces(is_pairs: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(columnar, "_VALUES_MAX", 1)
    alive: list[int] = []

    class Piece:
        def __init__(self, first: int) -> None:
            self.ids = range(first, first + 2000)

        def __len__(self) -> int:
            return len(self.ids)

        def columns(self, names: list[str]) -> list[Texts]:
            gc.collect(0)
            alive.append(sum(type(one) is Dictionary and len(one) > 2000 for one in gc.get_objects()))
            return [Texts([f"{name}{n:06}" for n in self.ids]) for name in names]

        def documents(self, rows: list[int]) -> list[Json]:
            assert len(rows) < 10
            return [Json.dump({name: f"{name}{self.ids[row]:06}" for name in "ab"}) for row in rows]

    pieces: list[Any] = [Piece(first) for first in range(0, 24_000, 2000)]
    rows = Input("made", ["a", "b"], pieces)
    with connect(":memory:") as client:
        client.run("CREATE NAMESPACE t")
        rows.message.namespace = "t" if is_pairs else ""
        rows.lend()
        (query,) = parse(f"SELECT a, b FROM {'t' if is_pairs else repr('f')} ORDER BY a DESC LIMIT 2")
        request = compile_statement(replaced(query, ast.File, lambda file: changed(file, rows=rows)), None)
        request.inputs.extend([rows.message] if is_pairs else [])
        prepared: Any = Prepared(lambda: request)
        assert list(client.run(prepared).rows) == [("a023999", "b023999"), ("a023998", "b023998")]
    assert len(alive) == 12 and max(alive) <= alive[0] + 4


async def test_asyncio(tmp_path: Path) -> None:
    varied(tmp_path, 3000)
    async with kvql.aio.connect(":memory:", files=tmp_path) as con:
        cursor = await con.execute("SELECT id FROM read_file(?)", ["a.csv"])
        assert await cursor.fetchall() == [(n,) for n in range(3000)]
        assert (await con.execute("EXPORT (SELECT id FROM 'a.jsonl') TO 'b.csv'")).rowcount == 3000
        with pytest.raises(kvql.Error, match="no such file"):
            await con.execute("FROM 'none.csv'")


@pytest.mark.long
def test_on_a_server(tmp_path: Path, server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    """Only the named columns travel, also in several requests, and need no right to write."""
    varied(tmp_path, 5000)
    (tmp_path / "wide.csv").write_text("n,noise\n" + "".join(f"{n},x{os.urandom(500).hex()}\n" for n in range(9000)))
    with server.connect() as admin, kvql.connect(":memory:", files=tmp_path) as local:
        admin.execute("CREATE USER bob PASSWORD 'a long password'")
        admin.execute("GRANT CREATE ON SCHEMA public TO bob")
        con = server.connect(user="bob", password="a long password", files=tmp_path)
        more = ["SELECT count(*) FROM {}", "SELECT t FROM {} t LIMIT 2", "SELECT t.* EXCLUDE (a) FROM {} t LIMIT 2"]
        for query in [query.format("'a.jsonl'") for query in (*QUERIES, *more)]:
            assert con.execute(query).fetchall() == local.execute(query).fetchall()
        large = "SELECT count(DISTINCT noise), sum(length(noise)) FROM 'wide.csv'"
        assert con.execute(large).fetchall() == [(9000, 9000 * 1001)]
        assert con.execute("INSERT INTO own SELECT 'k' || n, noise FROM 'wide.csv'").rowcount == 9000
        assert con.execute("CHECK ACCESS SELECT n FROM 'wide.csv', own").fetchall()
        admin.execute("ALTER USER bob SET (memory = '3MB')")
        with server.connect(user="bob", password="a long password", files=tmp_path) as poor:
            assert refusal(poor, large).sqlstate == "53400"
            assert poor.execute("SELECT max(n) FROM 'wide.csv'").fetchall() == [(8999,)]
        monkeypatch.setattr(inputs, "SENT_BYTES_MAX", 1 << 20)
        assert refusal(con, large).message == "wide.csv is too large to send to a server: over 1 MiB after compression"
        con.close()


@pytest.mark.parametrize(
    "fields",
    [{"present": [0], "pieces": [b"no zlib"]}, {"present": [0], "sent": 3, "token": b"x" * 16}, {"present": [1]},
     {"is_partial": True}, {"present": [0], "pieces": [zlib.compress(b"")]}],
)  # fmt: skip
def test_a_malformed_input(fields: dict[str, Any]) -> None:
    request = compile_statement(kvql.parse("SELECT n FROM (VALUES (1))")[0])
    request.select.sources[0].kind = pb.Source.INPUT
    request.inputs.append(pb.Input(columns=["n"], size=1, **fields))
    with connect(":memory:") as client, pytest.raises(kvql.Error, match="22023"):
        statement: Any = Prepared(lambda: request)
        list(client.run(statement).rows)
