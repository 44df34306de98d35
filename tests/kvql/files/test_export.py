"""EXPORT: exact copies, notices about losses, formulas, destinations and long exports."""

from __future__ import annotations

import gzip
import os
import random
import threading
from collections.abc import Iterator
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest

import kvql
import kvql.aio
from kvql import ast
from kvql.client import Client, connect
from kvql.errors import Error
from kvql.files import statements
from kvql.files.host import Host
from kvql.values import Json, display
from tests.servers import ADMIN, PASSWORDS, Server

CHANGES = "importing this file would not restore the data exactly: "
TEXTS = [
    "", "x", "NA", "1,5", "1.200", " 5", "5 ", "TRUE", "true", "007", "7", "-5", "+1", "=1+1", "'=1", "'", "@a", "\t",
    "a,b\n", "a\r", '"', '""', 'a,"",b', "[1]", "{", "null", "\\N", "key", "value", "ö\x01\x9b\u2028", "a;b;c", "--x",
    "/*", ":a", "?", "1e5", "01/02/2024", "FROM", "value+1", "x'ff'", "\ufeff", "\xa0",
]  # fmt: skip
MEMBERS = [*TEXTS, None, True, False, 0, -7, Decimal("1.50"), Decimal("1.200"), 10**30, [1, {"a": None}], {}, []]
OTHERS = [
    Decimal(5), Decimal(-5), Decimal("0.0000001"), Decimal(2**63), Decimal(-(2**63)), -(2**63), 1.0, -0.0, 1e300,
    5e-324, float("nan"), float("inf"), float("-inf"), b"", b"\0\xff", datetime(1, 1, 1, tzinfo=UTC),
    datetime(2026, 1, 2, 3, 4, 5, 6, tzinfo=UTC), {"$oid": "a" * 24}, Json('{"a": 1e5, "b": -0, "c": 1.0E-7}'),
]  # fmt: skip
KEYS = ["k", "key", "5", "007", "NA", "-5", "=a", "'=a", "a b", "a.b", "a,b", '"', "a;b", "--", "?", "FROM", "ö", "[1]"]
NAMES = [
    "a",
    "b",
    "a;b;c",
    "a,b",
    "a\tb",
    "x|y|z",
    "=n",
    " a",
    "",
    "key",
    "value",
    "value.key",
    '"',
    "5",
    "b\n c",
    "%s",
]


@pytest.fixture
def client(tmp_path: Path) -> Iterator[Client]:
    with connect(":memory:", limits={"statement_timeout_s": 60}) as made:
        made.files = str(tmp_path)
        made.run("CREATE NAMESPACE source WITH (keys = 'text')")
        made.run("USE source")
        yield made


def stored(value: Any) -> Any:
    return Json.dump(value) if isinstance(value, dict | list) else Decimal(value) if value == 10**30 else value


def fill(client: Client, values: list[Any] | dict[str, Any], clause: str = "") -> None:
    pairs = values if isinstance(values, dict) else {f"k{n:05}": value for n, value in enumerate(values)}
    assert not client.run_rows(f"PUT ? ? {clause}", [(key, stored(value)) for key, value in pairs.items()]).failed


def told(client: Client, statement: str) -> list[str]:
    return [notice.message for notice in client.run(statement).notices]


def pairs(client: Client, namespace: str) -> list[Any]:
    """Return the pairs in a form in which types and digits count, but not the order of fields."""
    if namespace not in [row[0] for row in client.run("SHOW NAMESPACES").rows]:
        return []
    rows = client.run(f"SELECT key, value, key.expires_at FROM {namespace} ORDER BY key").rows
    return [(key, type(value), _comparable(value), expiry) for key, value, expiry in rows]


def _comparable(value: Any) -> Any:
    if type(value) is Json and value.text[0] == "{":
        return {name: (type(member) is bool, member) for name, member in value.load().items()}
    return display(value)


def copied(client: Client, name: str) -> list[str]:
    """Export and import the pairs. Return the changes that EXPORT has announced, which must be so."""
    changes = [text.removeprefix(CHANGES) for text in told(client, f"EXPORT source TO '{name}'") if CHANGES in text]
    try:
        client.run(f"IMPORT FROM '{name}' INTO copy")
    except Error:
        assert changes
    else:
        assert (pairs(client, "source") != pairs(client, "copy")) == bool(changes), (changes, pairs(client, "source"))
    client.run("DROP NAMESPACE IF EXISTS copy PURGE")
    return changes


def definition(client: Client, namespace: str) -> list[Any]:
    return [row for row in client.run(f"DESCRIBE {namespace}").rows if row[0] in ("field", "default", "setting")]


# ── .kvql ─────────────────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.long
@pytest.mark.parametrize("clause", ["", "TTL 1h"])
def test_a_copy(client: Client, clause: str) -> None:
    fill(client, [*MEMBERS, *OTHERS, "\x01\r'\\" * 10 + "\x02" * 900_000], clause)
    fill(client, dict.fromkeys(KEYS, 1), clause)
    assert copied(client, "all.kvql") == []


def test_a_copy_has_the_options_and_fields(client: Client, tmp_path: Path) -> None:
    fields = 'price numeric(5, 2) NOT NULL, "Odd; -- ""name" text, ratio double precision'
    options = "default_ttl = '90m', history = '0s', history_bytes = 9, max_keys = 50, max_bytes = '1MB', keys = 'text'"
    client.run(f"CREATE NAMESPACE shop ({fields}) WITH ({options})")
    client.run("USE shop")
    client.run("EXPORT TO 'empty.kvql'")
    fill(client, {"a.b": {"price": 1}, "kept": {"price": 2}})
    client.run("PERSIST kept")
    assert told(client, "EXPORT TO 'shop.kvql'") == []
    for name in ("empty", "shop"):
        client.run(f"DRY RUN IMPORT FROM '{name}.kvql' INTO {name}2")
        assert f"{name}2" not in [row[0] for row in client.run("SHOW NAMESPACES").rows]
        client.run(f"IMPORT FROM '{name}.kvql' INTO {name}2")
        assert definition(client, f"{name}2") == definition(client, "shop")
    assert pairs(client, "shop2") == pairs(client, "shop")
    client.run("IMPORT FROM 'shop.kvql' INTO source")
    assert definition(client, "source") == [("setting", "keys", "text")], "an existing namespace keeps its options"
    starts = [line.split()[0] for line in (tmp_path / "shop.kvql").read_text().splitlines()]
    assert starts == ["--", "INSERT", "INSERT"]


def test_defaults_are_copied_and_fill_what_a_file_lacks(client: Client, tmp_path: Path) -> None:
    client.run(
        "CREATE TABLE tasks (n integer NOT NULL DEFAULT -1, note text DEFAULT 'it''s\\ DEFAULT\n; --', "
        """due timestamp DEFAULT (now() + interval '1 day'), tags json DEFAULT ["a"], raw bytes DEFAULT x'00')"""
    )
    client.run("USE tasks")
    client.run("EXPORT TO 'tasks.kvql'")
    client.run("IMPORT FROM 'tasks.kvql' INTO copy")
    assert definition(client, "copy") == definition(client, "tasks")
    (tmp_path / "a.csv").write_text("key,n\na,5\n")
    (tmp_path / "b.ndjson").write_text('{"key": "b", "note": null}\n')
    client.run("IMPORT FROM 'a.csv' INTO copy")
    client.run("IMPORT FROM 'b.ndjson' INTO copy")
    rows = client.run("SELECT n, note, due > now() FROM copy").rows
    assert list(rows) == [(5, "it's\\ DEFAULT\n; --", True), (-1, None, True)]


def test_a_file_cannot_publish_a_namespace(client: Client, tmp_path: Path) -> None:
    options = '{"public": true, "PUBLIC": true, "types": "text/html", "max_keys": "7"}'
    (tmp_path / "a.kvql").write_text(f'-- kvql namespace: {{"options": {options}}}\r\nUPSERT a 1;', encoding="utf-16")
    client.run("IMPORT FROM 'a.kvql' INTO copy")
    assert definition(client, "copy") == [("setting", "max_keys", "7")]


@pytest.mark.parametrize(
    "text",
    [
        "{",
        "[]",
        '{"fields": {"a": "text); DROP"}}',
        '{"options": {"keys": {}}}',
        *[f'{{"fields": {{"a": "text DEFAULT {wrong}"}}}}' for wrong in ("(", "1; DROP NAMESPACE a", "key FROM a")],
    ],
)
def test_a_damaged_definition(client: Client, tmp_path: Path, text: str) -> None:
    (tmp_path / "a.kvql").write_text(f"-- kvql namespace: {text}\nUPSERT a 1;")
    with pytest.raises(Error, match="line 1: invalid namespace options or fields"):
        client.run("IMPORT FROM 'a.kvql' INTO copy")


# ── losses ────────────────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.long
@pytest.mark.parametrize("form", ["csv", "tsv", "json", "ndjson"])
def test_a_file_comes_back_the_same_or_has_a_notice(client: Client, form: str) -> None:
    chance, outcomes = random.Random(form), set()
    for _ in range(50):
        names = chance.sample(NAMES if chance.random() < 0.4 else NAMES[:3], chance.randint(1, 3))
        choices = {name: chance.sample(MEMBERS, chance.randint(1, 2)) for name in names}
        plain, share = chance.sample([*MEMBERS, *OTHERS], chance.randint(1, 2)), chance.choice([0, 0, 0, 0.2, 1])
        values = {
            key: chance.choice(plain)
            if chance.random() < share
            else {name: chance.choice(choices[name]) for name in names if chance.random() < 0.97}
            for key in chance.sample(KEYS, chance.randint(0, 4))
        }
        fill(client, values)
        outcomes.add(bool(copied(client, f"a.{form}")))
        client.run("TRUNCATE NAMESPACE source")
    assert outcomes == {False, True}


def test_a_column_for_each_field(client: Client, tmp_path: Path) -> None:
    first = {"city": "Köln", "total": 7, "zip": "00646", "tags": ["a"], "note": "", "gift": ""}
    fill(
        client,
        {"a": first, "b": {"city": "Ulm", "total": None, "zip": "x", "tags": [], "note": '"b",\n', "gift": None}},
    )
    assert copied(client, "a.csv") == []
    lines = ["key,city,total,zip,tags,note,gift", 'a,Köln,7,00646,"[""a""]","",""', 'b,Ulm,,x,[],"""b"",\n",', ""]
    assert (tmp_path / "a.csv").read_bytes().decode() == "\r\n".join(lines)


@pytest.mark.parametrize(
    ("values", "file", "change"),
    [
        ({"k": {"a": 1}, "l": {"b": ""}}, 'key,a,b k,1, l,,""', "missing fields would become null"),
        ({"k": {"a": 1}, "l": {"a": 2}, "m": 5}, "key,value,a k,,1 l,,2 m,5,", "all values would become objects"),
        ({"k": {"a": "7", "b": 1}}, "key,a,b k,7,1", "types would change in a"),
        ({"k": {"a": 1}, "l": {"a": "x"}}, "key,a k,1 l,x", "types would change in a"),
        ({"k": {"key": 1}}, "key,value.key k,1", "field names would change: value.key"),
        ({"k": "10115"}, "key,value k,10115", "value types would change: TEXT becomes INTEGER"),
        ({"key": "value"}, "key,value key,value", "the key 'key' would be changed or lost"),
    ],
)
def test_columns_that_change_the_pairs(client: Client, tmp_path: Path, values: Any, file: str, change: str) -> None:
    fill(client, values)
    assert copied(client, "a.csv") == [change]
    assert (tmp_path / "a.csv").read_text().split() == file.split()


@pytest.mark.parametrize(
    "values", [[{"a": 1}, 5], [{"a": 1}, {"a": 2}, "{"], [{}], [{f"f{n}": n} for n in range(1001)]]
)
def test_other_values_stay_in_one_column(client: Client, tmp_path: Path, values: list[Any]) -> None:
    fill(client, values)
    copied(client, "a.csv")
    assert (tmp_path / "a.csv").read_text().startswith("key,value\n")


@pytest.mark.parametrize(
    ("last", "change"),
    [
        ({"t": "=x", "n": 2}, None),
        ({"n": 2, "t": None}, None),
        ({"t": 5, "n": 2}, "types would change in t"),
        ({"t": "x", "n": "NA"}, "types would change in n"),
        ({"t": "x"}, "missing fields would become null"),
        ({"t": "x", "n": 2, "late": True}, "missing fields would become null"),
        (5, "all values would become objects"),
    ],
)
def test_the_last_of_many_pairs_differs(client: Client, last: Any, change: str | None) -> None:
    fill(client, [*[{"t": "x" * 100, "n": n} for n in range(3000)], last])
    assert copied(client, "a.csv") == ([change] if change else [])


def test_json_says_what_it_loses(client: Client) -> None:
    fill(client, {"a": 1.5, "b": b"x", "c": Decimal(5)})
    fill(client, {"d": 1}, "TTL 1h")
    types = "FLOAT becomes DECIMAL, BYTES becomes TEXT, DECIMAL becomes INTEGER"
    assert copied(client, "a.jsonl") == [f"1 pair would no longer expire; value types would change: {types}"]
    client.run("CREATE NAMESPACE shop (a integer) WITH (max_keys = 5)")
    lost = "this file format does not preserve the table's options (max_keys) or column definitions (a)"
    assert told(client, "EXPORT shop TO 'a.json'") == [lost]


def test_the_notices_of_the_condition(client: Client) -> None:
    fill(client, [{"city": "Ulm"}])
    assert told(client, "EXPORT WHERE city = Ulm TO 'a.csv'") == ["no row has a field Ulm"]


# ── Parquet ───────────────────────────────────────────────────────────────────────────────────────────────────────────

PARQUET_VALUES: dict[str, list[Any]] = {
    "BIGINT": [1, None, -(2**63) + 1],
    "DECIMAL(38,2)": [Decimal("1.50"), Decimal("12345678901234567890.25")],
    "DOUBLE": [1e300, 0.1, float("nan"), float("-inf")],
    "BOOLEAN": [True, False],
    "VARCHAR": ["", "007", '\x01\n"Köln" 😀', None, "é\n\x01" * 250_000],
    "BLOB": [b"\0\xff", b"", None],
    "TIMESTAMP WITH TIME ZONE": [datetime(2026, 1, 2, 3, 4, 5, 123456, tzinfo=UTC), datetime(1, 1, 1, tzinfo=UTC)],
    "JSON": [{"n": [1, Decimal("2.50")], "t": "é"}, []],
}


@pytest.mark.long
def test_parquet_keeps_types(client: Client, tmp_path: Path) -> None:
    import duckdb

    for kind, values in PARQUET_VALUES.items():
        fill(client, values)
        assert copied(client, "a[1].parquet") == []
        file = duckdb.read_parquet(f"{tmp_path}/a[[]1].parquet")
        assert [(name, str(found)) for name, found, *_ in file.description] == [("key", "VARCHAR"), ("value", kind)]
        client.run("TRUNCATE NAMESPACE source")
    assert copied(client, "a[1].parquet") == []
    assert os.listdir(tmp_path) == ["a[1].parquet"]


@pytest.mark.long
def test_parquet_of_several_types_has_text(client: Client) -> None:
    fill(client, {"a": 1, "b": "x", "c": b"\xff", "d": Decimal("2.50")})
    assert told(client, "EXPORT TO 'a.parquet'") == [
        "the values have no common type in Parquet and were written as text"
    ]
    client.run("IMPORT FROM 'a.parquet' INTO texts")
    assert [row[2] for row in pairs(client, "texts")] == ["1", "x", "x'ff'", "2.50"]
    client.run("DELETE b, c")
    assert copied(client, "b.parquet") == ["value types would change: INTEGER becomes DECIMAL"]


# ── formulas ──────────────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize(("form", "mark"), [("csv", ","), ("tsv", "\t")])
def test_formulas(client: Client, tmp_path: Path, form: str, mark: str) -> None:
    fill(client, {"=k": {"@a": "=1+1", "n": -5}, "l": {"@a": "'+x", "n": Decimal("-0.5")}, "m": {"@a": "'x", "n": 1}})
    notice = (
        "to prevent spreadsheets from running formulas, an apostrophe was added to the start of 4 cells, such as '@a'"
    )
    assert told(client, f"EXPORT TO 'a.{form}'") == [notice]
    file = "key,'@a,n\n'=k,'=1+1,-5\nl,''+x,-0.5\nm,'x,1\n"
    assert (tmp_path / f"a.{form}").read_text() == file.replace(",", mark)
    assert copied(client, f"a.{form}") == []
    assert told(client, f"EXPORT TO 'a.{form}' WITH (escape_formulas = false)") == []
    assert (tmp_path / f"a.{form}").read_text() == "key,@a,n\n=k,=1+1,-5\nl,'+x,-0.5\nm,'x,1\n".replace(",", mark)


# ── destinations ──────────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize(
    ("rest", "code", "message"),
    [
        ("TO 'a.txt'", "22023", "cannot determine the file format"),
        ("TO 'a.ods'", "22023", "cannot determine the file format"),
        ("TO 'a.csv' FORMAT cvs", "22023", "unknown format cvs"),
        ("TO 'a.csv' WITH (skip = 1)", "22023", "unknown option skip"),
        ("TO 'a.json' WITH (escape_formulas = false)", "22023", "does not apply to the json format"),
        ("TO 'none/a.csv'", "58P01", "a.csv: No such file or directory"),
        ("TO '../a.csv'", "42501", "this connection can only access files in"),
        ("TO '.a.csv'", "42501", "not .a.csv, which is hidden"),
        ("TO '.cache/a.csv'", "42501", "not .cache/a.csv, which is hidden"),
        ("TO '../.a.csv'", "42501", "not ../.a.csv(?!, which)"),
        ("TO 'a.py' FORMAT csv", "42501", "this connection can only write data files"),
        ("missing TO 'a.csv'", "3F000", "missing"),
        ("WHERE 1 / value > 0 TO 'a.csv'", "22012", "division by zero"),
    ],
)
def test_a_failure_keeps_the_old_file(client: Client, tmp_path: Path, rest: str, code: str, message: str) -> None:
    fill(client, [1, 0])
    (tmp_path / "a.csv").write_text("old")
    with pytest.raises(Error, match=message) as caught:
        client.run(f"EXPORT {rest}")
    assert caught.value.sqlstate == code
    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == {"a.csv": "old"}


def test_an_export_keeps_links_and_modes(client: Client, tmp_path: Path) -> None:
    real, link, other = tmp_path / "orders-1.csv", tmp_path / "orders.csv", tmp_path / "other"
    real.write_text("old")
    real.chmod(0o640)
    link.symlink_to(real.name)
    other.write_text("mine")
    (tmp_path / "orders-1.csv.part").symlink_to(other)
    fill(client, {"a": {"b": 1}})
    client.run("EXPORT TO 'orders.csv'")
    assert link.is_symlink() and real.read_text() == "key,b\na,1\n"
    assert real.stat().st_mode & 0o777 == 0o640
    assert other.read_text() == "mine"


def test_compressed_files(client: Client, tmp_path: Path) -> None:
    fill(client, {"a": {"b": 1}})
    names = ["a.csv.gz", "a.jsonl.bz2", "a.kvql.xz"]
    assert [copied(client, name) for name in names] == [[], [], []]
    assert gzip.decompress((tmp_path / "a.csv.gz").read_bytes()) == b"key,b\r\na,1\r\n"
    assert sorted(os.listdir(tmp_path)) == names


def anywhere(client: Client, text: str) -> None:
    statements.run(Host(client), client.parse_one(text), None)


def test_devices(client: Client) -> None:
    fill(client, {"a": {"b": "\x9b2J\x1b[2J"}, "c": "\r\x07"})
    with pytest.raises(Error, match="/dev/full: No space left on device"):
        anywhere(client, "EXPORT TO '/dev/full' FORMAT csv")
    screen, terminal = os.openpty()
    for form in ("csv", "jsonl", "kvql"):
        anywhere(client, f"EXPORT TO '{os.ttyname(terminal)}' FORMAT {form}")
    with pytest.raises(Error, match="cannot write binary data to a terminal"):
        anywhere(client, f"EXPORT TO '{os.ttyname(terminal)}' FORMAT parquet")
    os.write(terminal, b"END")
    shown = b""
    while not shown.endswith(b"END"):
        shown += os.read(screen, 4096)
    os.close(screen)
    os.close(terminal)
    assert shown.decode().count("\\x9b2J") == 3
    assert shown.decode().replace("\r\r\n", "").replace("\r\n", "").isprintable()


def test_a_pipe_has_the_columns_key_and_value(client: Client, tmp_path: Path) -> None:
    fill(client, {"a": {"b": 1}})
    os.mkfifo(pipe := tmp_path / "pipe.csv")
    read: list[str] = []
    reader = threading.Thread(target=lambda: read.append(pipe.read_text()))
    reader.start()
    client.run("EXPORT TO 'pipe.csv'")
    reader.join()
    assert read == ['key,value\na,"{""b"": 1}"\n']


# ── Python and servers ────────────────────────────────────────────────────────────────────────────────────────────────


def test_in_a_transaction_of_python(tmp_path: Path) -> None:
    with kvql.connect(":memory:", files=tmp_path, autocommit=False) as con:
        con.execute("PUT a 1, b 2")
        assert con.execute("EXPORT WHERE value > ? TO ?", [1, "a.csv"]).rowcount == 1
        assert con.execute("SHOW DATA").fetchall() == [("a", 1), ("b", 2)]
    assert (tmp_path / "a.csv").read_text() == "key,value\nb,2\n"
    with kvql.connect(":memory:") as con, pytest.raises(kvql.NotSupportedError):
        con.execute("EXPORT TO 'a.csv'")


async def test_asyncio(tmp_path: Path) -> None:
    async with kvql.aio.connect(":memory:", files=tmp_path) as con:
        await con.executemany("PUT ? ? TTL 1h", [(f"k{n:04}", n) for n in range(2500)])
        for name in ("a.csv", "a.kvql"):
            assert (await con.execute(f"EXPORT TO '{name}'")).rowcount == 2500
        assert await (await con.execute("GET k0001")).fetchall() == [("k0001", 1)]
    assert (tmp_path / "a.csv").read_text().split() == ["key,value", *[f"k{n:04},{n}" for n in range(2500)]]
    assert (tmp_path / "a.kvql").read_text().count("TIMESTAMP") == 2500


class Clock:
    """Replaces the module ``time`` where the server computes deadlines."""

    now_s = 0.0

    def monotonic(self) -> float:
        return self.now_s


@pytest.mark.parametrize("where", ["", "WHERE value >= 0"])
@pytest.mark.parametrize("begins", [False, True])
def test_a_long_export_is_one_snapshot(
    client: Client, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, where: str, begins: bool
) -> None:
    client.run("ALTER NAMESPACE source SET (history = '0s')")
    fill(client, list(range(9000)))
    monkeypatch.setattr("kvql_server.request.running_request.time", clock := Clock())
    with client.sibling() as other:

        def slowly() -> None:
            clock.now_s += 10
            if clock.now_s == 40:
                other.run("DELETE k08999, k00000")

        if begins:
            client.run(ast.Begin())
        statements.run(Host(client, check=slowly), client.parse_one(f"EXPORT {where} TO '{tmp_path}/a.csv'"), None)
        assert list(other.run("HAS k08999").rows) == [("k08999", False)]
    assert clock.now_s > 90 and len((tmp_path / "a.csv").read_text().split()) == 9001


@pytest.mark.parametrize(
    ("query", "exports"),
    [
        ("SHOW DATA", False),
        ("SELECT key, value FROM source ORDER BY value", True),
        ("SELECT key, value + 1 FROM source", True),
        ("SELECT a.key FROM source a JOIN source b ON a.key = b.key", True),
    ],
)
def test_other_queries_keep_the_timeout(
    client: Client, monkeypatch: pytest.MonkeyPatch, query: str, exports: bool
) -> None:
    fill(client, list(range(9000)))
    monkeypatch.setattr("kvql_server.request.running_request.time", clock := Clock())
    client.exports = exports
    with pytest.raises(Error, match="statement timeout"):
        for _ in client.run(query).rows:
            clock.now_s += 0.02


@pytest.mark.long
async def test_through_a_server(server: Server, tmp_path: Path) -> None:
    with server.connect("shop", files=tmp_path) as con:
        con.execute("CREATE NAMESPACE shop WITH (max_keys = 90000)")
        con.executemany("PUT ? ?", [(f"k{n:05}", {"n": n}) for n in range(20_000)])
        assert con.execute("EXPORT TO 'a.csv'").rowcount == 20_000
    async with (
        kvql.aio.connect(server.url, password=PASSWORDS[ADMIN], ca=server.ca, files=tmp_path) as con,
        con.transaction() as tx,
    ):
        assert (await tx.execute("EXPORT shop WHERE n >= 0 TO 'b.csv'")).rowcount == 20_000
    assert (tmp_path / "a.csv").read_bytes() == (tmp_path / "b.csv").read_bytes()
