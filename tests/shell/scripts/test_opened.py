"""``kvql orders.csv`` opens a data file as a namespace in memory."""

from __future__ import annotations

import gzip
import io
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from kvql_server.sql.operators import client_row_scans
from kvql_shell.display.output import Output
from kvql_shell.render import Format, Style
from kvql_shell.scripts.data_file import Opened, namespace_of

import kvql as library
from kvql.client import Client, connect
from tests.kvql.files.test_sources import QUERIES, varied
from tests.kvql.files.test_times import COLUMNS
from tests.server.frontends.http.ui import Ui
from tests.shell.conftest import Kvql
from tests.shell.terminal import Terminal

ORDERS = b"id,city\n1,Ulm\n2,Bonn\n3,Ulm\n"
LINES = b'{"city": "Ulm"}\n{"city": "Bonn"}\n{"city": "Ulm"}\n'


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "content"),
    [
        ("orders.csv", ORDERS),
        ("orders.tsv.gz", gzip.compress(ORDERS.replace(b",", b"\t"))),
        ("orders.txt", b"key;city\na b;Ulm\nc.d;Bonn\ne;Ulm\n"),
        ("orders.ndjson", LINES),
    ],
    ids=["csv", "packed", "keys with spaces", "json"],
)
def test_one_command_answers_a_question(kvql: Kvql, tmp_path: Path, name: str, content: bytes) -> None:
    (tmp_path / name).write_bytes(content)
    done = kvql(name, "-c", "SELECT city, count(*) GROUP BY city ORDER BY city", "-c", "SELECT count(*) FROM orders")
    assert (done.returncode, done.stdout, done.stderr) == (0, "city\tcount\nBonn\t1\nUlm\t2\ncount\n3\n", "")


@pytest.mark.parametrize(
    ("path", "name"),
    [("a/order_items.csv", "orderitems"), ("Zürich 2024.v2.csv.GZ", "Zurich2024v2"), ("注文.csv", "data")],
)
def test_the_namespace_is_named_after_the_file(path: str, name: str) -> None:
    assert namespace_of(path) == name


@pytest.mark.long
def test_an_undecided_column_can_only_be_printed(kvql: Kvql, tmp_path: Path) -> None:
    (tmp_path / "a.csv").write_text("id,n\n1,1\n2,2\n3,x3\n")
    done = kvql("a.csv", "--no-header", "-c", "SELECT n WHERE id = 3; SELECT max(n)")
    assert (done.returncode, done.stdout) == (3, "x3\n")
    assert "undecided: 'x3' on line 4" in done.stderr
    assert """write FROM 'a.csv' WITH (null = {"n": "x3"})""" in done.stderr
    assert [path.name for path in tmp_path.iterdir()] == ["a.csv"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("text", "is_told"),
    [
        ("DELETE FROM orders WHERE id = 1", True),
        ("PUT a 1; PUT b 2", True),
        ("BEGIN; PUT a 1; ROLLBACK", False),
        ("DELETE FROM orders WHERE id = 1; EXPORT TO 'orders.csv'", False),
    ],
)
def test_a_write_gets_a_notice_that_the_file_is_unchanged(kvql: Kvql, tmp_path: Path, text: str, is_told: bool) -> None:
    (tmp_path / "orders.csv").write_bytes(ORDERS)
    done = kvql("orders.csv", "-c", text)
    assert (done.returncode, done.stderr.count("orders.csv is unchanged")) == (0, is_told)
    assert ((tmp_path / "orders.csv").read_bytes() == ORDERS) == ("EXPORT" not in text)


VIEW = "CREATE VIEW v AS SELECT id, paid FROM a"
SPELLINGS = {
    "answer": ["Yes", "No", "Maybe"],
    "length": ["3 seasons", "12 seasons", "1 season"],
    "weekday": ["Tue 12/03/2019", "Wed 01/15/2020", "Thu 01/16/2020"],
    "price": ["9", "120", "closed"],
    "day": ["1/15/2020", "12/3/2019", "2/20/2020"],
    "fee": ["$9.00", "$120.00", "$5.50"],
}


@pytest.mark.long
@pytest.mark.parametrize("ending", ["csv", "json", "parquet"])
def test_a_target_is_checked_like_a_file_after_from(kvql: Kvql, tmp_path: Path, ending: str) -> None:
    import duckdb

    columns = ", ".join([f"unnest({cells}) AS {name}" for name, cells in SPELLINGS.items()])
    with duckdb.connect(config={"threads": 1, "autoinstall_known_extensions": False}) as duck:
        duck.execute(f"COPY (SELECT unnest([1, 2, 3]) AS id, {columns}) TO '{tmp_path}/d.{ending}'")
    clauses = ["WHERE {0} > 8", "WHERE 8 < {0}", "WHERE {0} = '{1}'", "WHERE {0} >= '2020-01-01'", "ORDER BY {0}"]
    clauses = [clause.format(name, cells[-1]) for name, cells in SPELLINGS.items() for clause in clauses]

    def outcomes(target: str, source: str) -> tuple[str, list[str]]:
        script = "".join([f"SELECT {at}, id FROM {source} {clause};" for at, clause in enumerate(clauses)])
        done = kvql(target, "--continue", "--no-header", "-c", script)
        return done.stdout, re.findall(r"ERROR (\w+)", done.stderr)

    rows, errors = outcomes(":memory:", f"'d.{ending}'")
    assert rows and errors
    assert outcomes(f"d.{ending}", "d") == (rows, errors)


@pytest.mark.long
@pytest.mark.parametrize("write", ["UPDATE orders SET id = 'o' || id", 'PUT a {"id": "o2", "city": "Bonn"}'])
def test_a_write_can_change_the_type_of_a_column(kvql: Kvql, tmp_path: Path, write: str) -> None:
    (tmp_path / "orders.csv").write_bytes(ORDERS)
    query = "SELECT city WHERE id LIKE '%2'"
    assert "42804" in kvql("orders.csv", "-c", query).stderr
    assert kvql("orders.csv", "-c", write, "-c", query).stdout.endswith("city\nBonn\n")


@pytest.mark.long
@pytest.mark.parametrize(
    ("script", "expected"),
    [
        ("SELECT count(*) FROM a WHERE paid IN (SELECT paid FROM 'b.csv')", "2"),
        ("SELECT count(*) FROM a JOIN 'b.csv' b USING (id) WHERE a.paid = b.paid", "2"),
        ("SELECT count(*) FROM a JOIN 'b.csv' b USING (day)", "2"),
        ("SELECT count(*) FROM a JOIN t ON a.day = t.day", "2"),
        ("WITH x AS (SELECT * FROM a) SELECT min(day) FROM x", "12/20/2025"),
        ("SELECT id FROM (SELECT * FROM a) WHERE day > '2026-01-01'", "1"),
        ("CREATE VIEW v AS SELECT * FROM a; SELECT min(day) FROM v WHERE paid OR NOT paid", "12/20/2025"),
        ("CREATE VIEW v AS SELECT id, paid FROM a; SELECT id FROM v WHERE paid = true", "1"),
        ("CREATE VIEW v AS SELECT id FROM a UNION ALL SELECT 'abc'; SELECT id FROM v WHERE id LIKE 'a%'", "abc"),
        ("CREATE VIEW v AS SELECT * FROM (SELECT id FROM a); SELECT count(*) FROM v NATURAL JOIN t", "2"),
        ("DROP NAMESPACE a; CREATE TABLE a AS SELECT 'x' AS id; SELECT id FROM a WHERE id LIKE 'x'", "x"),
        ("CREATE TABLE c AS SELECT id, day FROM a", "add ::date"),
        ("INSERT INTO a (key, day) SELECT 'z', min(day) FROM a; SELECT max(day) FROM a", "1/15/2026"),
        ("CREATE MATERIALIZED VIEW m AS SELECT id, day FROM a", "ERROR 0A000"),
        ("CREATE MATERIALIZED VIEW m AS SELECT id, day::text FROM a; SELECT max(day) FROM m", "12/20/2025"),
        ("CREATE MATERIALIZED VIEW m AS SELECT day FROM t; SELECT min(day) FROM m", "2025-12-20"),
        ("INSERT INTO b (key, day) SELECT key, day FROM a", "ERROR 42804"),
        ("CREATE TABLE c AS SELECT id, day::date FROM a; SELECT min(day) FROM c", "2025-12-20"),
        ("CREATE TABLE c AS SELECT id, day::text FROM a; SELECT max(day) FROM c", "12/20/2025"),
        ("CREATE TABLE c (day date); INSERT INTO c SELECT day FROM a; SELECT min(day) FROM c", "2025-12-20"),
        ("CREATE TABLE c AS SELECT id FROM a WHERE day > '2026-01-01'; SELECT id FROM c", "1"),
        ("UPDATE a SET paid = (paid = 'Yes'); SELECT count(*) FROM a JOIN t USING (paid)", "2"),
        ("BEGIN; DROP NAMESPACE a; ROLLBACK; SELECT id FROM a WHERE paid = true", "1"),
        ("PUT 'z' {\"id\": \"A1\"};\nSELECT id FROM a WHERE id LIKE 'A%';", "A1"),
        ("WITH u AS (UPDATE a SET id = 'A1' RETURNING key) SELECT 1; SELECT id FROM a WHERE id LIKE 'A%'", "A1"),
        ("UPDATE a SET id = id + 1; SELECT id FROM a WHERE day > 2025", "ERROR 42804"),
        ("SELECT count(*) FROM a JOIN t USING (paid)", "ERROR 42804"),
        ("CREATE VIEW v AS SELECT id, paid FROM a; SELECT count(*) FROM v JOIN t USING (paid)", "ERROR 42804"),
        ("INSERT INTO a (key, paid) VALUES ('z', 'Yes'); SELECT count(*) FROM a JOIN t USING (paid)", "ERROR 42804"),
        ("UPDATE a SET paid = true WHERE id = 1; SELECT count(*) FROM a JOIN t USING (paid)", "ERROR 42804"),
        (f"{VIEW}; CREATE TABLE IF NOT EXISTS v (x int); SELECT id FROM v WHERE paid = true", "1"),
        (f"{VIEW}; DROP VIEW v; CREATE TABLE v AS SELECT 'x' AS id; SELECT id FROM v WHERE id LIKE 'x'", "x"),
        (f"BEGIN; CREATE VIEW v AS SELECT id FROM a; ROLLBACK; {VIEW}; SELECT id FROM v WHERE paid = true", "1"),
        (f"BEGIN; {VIEW}; CREATE TABLE IF NOT EXISTS v (x int); SELECT id FROM v WHERE paid = true; COMMIT", "1"),
        (f"BEGIN; {VIEW}; ROLLBACK; CREATE TABLE v AS SELECT 'x' AS id; SELECT id FROM v WHERE id LIKE 'x'", "x"),
        ("SELECT count(*) FROM a NATURAL JOIN t", "ERROR 0A000"),
    ],
)
def test_a_target_keeps_the_meaning_of_its_cells(kvql: Kvql, tmp_path: Path, script: str, expected: str) -> None:
    (tmp_path / "a.csv").write_text("id,day,paid\n1,1/15/2026,Yes\n2,12/20/2025,No\n")
    (tmp_path / "b.csv").write_text("id,day,paid\n1,2026-01-15,true\n2,2025-12-20,false\n")
    table = "CREATE TABLE t (id int, day date PRIMARY KEY, paid boolean); INSERT INTO t SELECT * FROM 'b.csv'"
    done = kvql("a.csv", "--no-header", "-c", table, "-c", script)
    assert expected in done.stderr if done.returncode else done.stdout.splitlines()[-1] == expected


@pytest.mark.long
def test_codes_keep_their_meaning_in_a_view(kvql: Kvql, tmp_path: Path) -> None:
    (tmp_path / "a.csv").write_text("id,zip\n1,01234\n2,NA\n3,09999\n")
    (tmp_path / "b.csv").write_text("id,zip\n1,1234\n")
    view = "CREATE VIEW v AS SELECT id, zip FROM a"
    assert kvql("a.csv", "--no-header", "-c", view, "-c", "SELECT max(zip) FROM v").stdout.endswith("09999\n")
    assert "42804" in kvql("a.csv", "-c", view, "-c", "SELECT count(*) FROM v JOIN 'b.csv' b USING (zip)").stderr


@pytest.mark.long
def test_the_keys_of_a_target_are_strings(kvql: Kvql, tmp_path: Path) -> None:
    (tmp_path / "a.csv").write_text("key,n\n10,1\n20,2\n")
    assert kvql("a.csv", "-c", "SELECT n FROM a WHERE key LIKE '1%'").stdout == "n\n1\n"


@pytest.mark.long
def test_folders_stay_stores(kvql: Kvql, tmp_path: Path) -> None:
    assert kvql("./x.csv", "--create", "-c", "PUT a 1").returncode == 0
    assert (tmp_path / "x.csv").is_dir()
    assert kvql("x.csv", "--no-header", "-c", "GET a").stdout == "a\t1\n"


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "message"),
    [
        ("ordrs.csv", "file ordrs.csv does not exist; did you mean orders.csv?"),
        ("seed.kvql", "kvql run seed.kvql TARGET"),
        ("seed.sql", "kvql run seed.sql TARGET"),
    ],
)
def test_scripts_and_missing_files_are_refused(kvql: Kvql, tmp_path: Path, name: str, message: str) -> None:
    for other in ("orders.csv", "seed.kvql", "seed.sql"):
        (tmp_path / other).write_text("PUT a 1, b 2;\n")
    done = kvql(name, "-c", "COUNT")
    assert (done.returncode, done.stdout) == (1, "")
    assert message in done.stderr


def test_the_prompt_names_the_namespace(terminal: Callable[..., Terminal], tmp_path: Path) -> None:
    (tmp_path / "2024.csv").write_bytes(ORDERS)
    child = terminal("2024.csv", TERM="dumb").child
    child.expect(r'3 rows from 2024.csv loaded into in-memory namespace "?2024')
    child.sendline("PUT a 1;")
    assert child.expect_exact("2024.csv is unchanged") == 0


def opened(path: Path, client: Client) -> Opened:
    return Opened(str(path), client, Output(io.StringIO(), io.StringIO(), Format.TABLE, Style()))


def answer(client: Client, query: str) -> Any:
    try:
        result = client.run(query)
        return repr(list(result.rows)), result.columns, result.notices
    except library.Error as e:
        return e.sqlstate, e.message


@pytest.mark.long
@pytest.mark.parametrize("name", ["a.jsonl", "a.csv"])
@pytest.mark.parametrize("columnar_rows", [1, 10**9], ids=["vectors", "lists"])
def test_queries_read_the_file_as_they_read_its_pairs(
    tmp_path: Path, name: str, columnar_rows: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(client_row_scans, "COLUMNAR_ROWS", columnar_rows)
    varied(tmp_path, 2500)
    queries = [
        *[query.format("a") for query in QUERIES],
        "SELECT * FROM a ORDER BY city DESC LIMIT 50",
        "SELECT key, value WHERE key > '000000002400'",
        "SELECT count(*), count(City), sum(id) WHERE b IS MISSING",
        "SELECT lower(city) AS id WHERE id = 'ulm' LIMIT 1",
        "SELECT x.key, y.value FROM a x LEFT JOIN a y ON y.id = x.id * 2 ORDER BY 1",
        "SELECT id, item FROM a, unnest(CASE WHEN jsonb_typeof(b) = 'array' THEN b END) item ORDER BY 1, 2",
        "SELECT id, city, b FROM (SELECT value.* FROM a) ORDER BY id",
        "SELECT sum(city)",
        "COUNT",
        "SHOW NAMESPACES",
    ]
    with connect(":memory:") as client:
        file = opened(tmp_path / name, client)
        from_file = [answer(client, query) for query in queries]
        assert file.store.rows is not None
        assert client.run("SELECT max(key.version)").rows == [(1,)] and file.store.rows is None
        for query, before in zip(queries, from_file, strict=True):
            assert answer(client, query) == before, query
        file.close()


@pytest.mark.long
def test_a_cancelled_import_begins_again(tmp_path: Path) -> None:
    (tmp_path / "a.csv").write_text("n,t\n" + "".join(f"{n},x\n" for n in range(5000)))
    with connect(":memory:") as client:
        file, checks = opened(tmp_path / "a.csv", client), iter(range(2))
        with pytest.raises(StopIteration):
            file.store.import_rows(lambda: next(checks))
        assert client.run("SELECT count(*)").rows == [(5000,)]
        client.run("DELETE '000000000001'")
        assert client.run("SELECT count(*)").rows == [(4999,)]
        file.close()


@pytest.mark.guarantee("imports-and-exports")
@pytest.mark.long
def test_no_statement_runs_on_part_of_a_file(kvql: Kvql, tmp_path: Path) -> None:
    (tmp_path / "a.csv").write_text("id,n\n1,1\n2,2\n4,4,4\n")
    done = kvql("a.csv", "-c", "SELECT sum(n)")
    assert (done.returncode, done.stdout) == (3, "")
    assert "line 4" in done.stderr and "ignore_errors = true" in done.stderr
    (tmp_path / "a.csv").write_text(f"id,t\n1,x\n2,{'x' * (1 << 20)}\n")
    assert "row 2 of the file: value is too large" in kvql("a.csv", "-c", "DELETE FROM a WHERE id = 1").stderr


@pytest.mark.long
def test_the_console_checks_the_columns_of_its_file(tmp_path: Path) -> None:
    (tmp_path / "a.csv").write_text("n,paid\n1,Yes\n2,No\nclosed,No\n")
    with Ui(tmp_path / "a.csv", cwd=tmp_path) as ui:
        console = ui.client()
        assert console.query("SELECT max(n) FROM a").failure[1] == "22P02"
        assert console.query("SELECT n FROM a WHERE paid = TRUE").rows == [["1"]]
        assert console.query("FROM 'a.csv'").failure[1] == "0A000"


@pytest.mark.long
def test_files_after_from(kvql: Kvql, tmp_path: Path) -> None:
    (tmp_path / "own").mkdir()
    for path in ("orders.csv", "own/orders.csv"):
        (tmp_path / path).write_bytes(ORDERS)
    text = "LET last = (SELECT max(id) FROM 'orders.csv'); SELECT city FROM 'orders.csv' WHERE id = :last;"
    (tmp_path / "own/a.kvql").write_text(f"{text}\nFROM '../orders.csv';")
    assert kvql(":memory:", "-c", text).stdout == "city\nUlm\n"
    done = kvql("run", "own/a.kvql", ":memory:")
    assert done.stdout == "city\nUlm\n" and "ERROR 42501 at own/a.kvql:2:6" in done.stderr
    joined = "SELECT n, city FROM '-' a JOIN 'orders.csv' o ON o.id = a.n WHERE n IN (SELECT n FROM '-')"
    assert kvql(":memory:", "-c", joined, input='{"n": 2}\n{"n": 99}\n').stdout == "n\tcity\n2\tBonn\n"
    assert "use SELECT key, value.*" in kvql("orders.csv", "--format", "csv", "-c", "SELECT *").stderr


@pytest.mark.parametrize(("name", "columnar_rows"), [("a.csv", 0), ("keyed.csv", 10_000), ("a.jsonl", 10_000)])
@pytest.mark.parametrize(("cells", "constants"), [(one[0], one[2]) for one in COLUMNS if one[2]])
def test_dates_compare_by_time_before_and_after_a_write(tmp_path, monkeypatch, name, columnar_rows, cells, constants):
    monkeypatch.setattr(client_row_scans, "COLUMNAR_ROWS", columnar_rows)
    head, line = {
        "a.csv": ("n;c\n", "{0};{1}\n"),
        "keyed.csv": ("key;n;c\n", "k{0};{0};{1}\n"),
        "a.jsonl": ("", '{{"n": {0}, "c": "{1}"}}\n'),
    }[name]
    (tmp_path / name).write_text(head + "".join(line.format(*row) for row in enumerate(cells.split("|"))))
    table = namespace_of(name)
    with connect(":memory:") as client:
        opened = Opened(str(tmp_path / name), client, Output(io.StringIO(), io.StringIO(), Format.TABLE, Style()))

        def numbers(text):
            return [row[0] for row in client.run(library.parse(text)[0]).rows]

        for _ in range(2):
            for constant in constants.split("|"):
                assert numbers(f"SELECT n FROM {table} WHERE c >= '{constant}' ORDER BY c DESC LIMIT 5") == [2, 1]
                assert numbers(f"SELECT n FROM {table} WHERE c = '{constant}'") == [1]
            assert numbers(f"SELECT n FROM {table} ORDER BY c LIMIT 1") == [0]
            assert numbers(f"SELECT n FROM {table} WHERE c = (SELECT max(c) FROM {table})") == [2]
            assert numbers(f"SELECT x.n FROM {table} x JOIN {table} y ON x.c = y.c ORDER BY 1") == [0, 1, 2]
            numbers(f"CREATE INDEX IF NOT EXISTS by_c ON {table} (c)")
        assert numbers(f"DELETE FROM {table} WHERE c < '{constant}' RETURNING n") == [0]
        opened.close()


def test_the_first_hint_has_all_the_options_that_a_file_needs(kvql: Kvql, tmp_path: Path) -> None:
    amounts = [412, 377, 905, 128, 660, 291, 534, 843, 219, 756, 480]
    towns = "".join(f"Town {chr(65 + at)},{n}\n" for at, n in enumerate(amounts))
    (tmp_path / "a.csv").write_text(f"town,n\n{towns}Köln,7\nTotal,{sum(amounts) + 7}\n", "cp1252")
    refused = kvql("a.csv", "-c", "SELECT count(*), sum(n)")
    assert (refused.returncode, refused.stdout) == (4, "")
    source = re.search(r"FROM 'a.csv' WITH \(encoding = '[^']*', totals = false\)", refused.stderr)
    assert source, refused.stderr
    assert "in a query on kvql :memory:; the further options avoid these errors: line 14" in refused.stderr
    done = kvql("--no-header", "-c", f"SELECT count(*), sum(n) {source[0]}")
    assert (done.returncode, done.stdout) == (0, f"12\t{sum(amounts) + 7}\n")
