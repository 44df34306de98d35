"""IMPORT and EXPORT: files of all formats, broken files, and scripts that name files they must not use."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from kvql_shell import exits

import kvql as api
from tests.shell.terminal import Terminal

Kvql = Callable[..., subprocess.CompletedProcess[str]]


def pairs(folder: Path, namespace: str = "main") -> list[Any]:
    with api.connect(folder) as con:
        return con.execute(f"SELECT key, typeof(value), value::text, key.expires_at FROM {namespace}").fetchall()


def rejected(path: Path) -> list[tuple[int, str]]:
    entries = [json.loads(line) for line in path.read_text(encoding="utf-8").splitlines()]
    return [(entry["line"], entry["reason"]) for entry in entries]


@pytest.mark.parametrize("form", ["kvql", "jsonl", "json", "csv"])
def test_a_copy(kvql: Kvql, tmp_path: Path, form: str) -> None:
    """A copy in KVQL has the same types and times of expiry. The other formats keep numbers, texts and JSON."""
    with api.connect(tmp_path / "s", autocommit=True) as con:
        con.execute("PUT a 1, b 1.50, c 'it''s', d {\"n\": [1, 2.50]}, e true, empty '', none (NULL)")
        if form == "kvql":
            con.execute("PUT f (now()), g x'00ff', h 1 TTL 1h")
            con.execute("PUT i (1e300)")
    done = kvql("./s", "-c", f"EXPORT TO 'copy.{form}'; USE other; IMPORT FROM 'copy.{form}'")
    assert done.returncode == exits.FINE, done.stderr
    assert "rejected" not in done.stderr
    copied, original = pairs(tmp_path / "s", "other"), pairs(tmp_path / "s")
    if form == "csv":  # a column has one type
        copied, original = [[(row[0], row[2]) for row in rows] for rows in (copied, original)]
    assert copied == original
    assert not list(tmp_path.glob("*.part"))


def test_an_export_shows_the_notices_of_its_condition(kvql: Kvql) -> None:
    done = kvql(":memory:", "-c", """PUT a {"city": "Ulm"}; EXPORT WHERE city = Ulm TO 'a.csv'""")
    assert "NOTICE: no row has a field Ulm\nHINT: text needs single quotes: 'Ulm'\n" in done.stderr


@pytest.mark.parametrize(
    ("name", "content", "statement", "message"),
    [
        ("a.txt", b"a", "EXPORT TO '/dev/full' FORMAT csv", "ERROR 53100: /dev/full: No space left on device"),
        ("a.txt", b"a", "EXPORT TO 'none/b.csv'", "ERROR 58P01: none/b.csv: No such file or directory"),
    ],
)
def test_a_file_that_cannot_be_used(
    kvql: Kvql, tmp_path: Path, name: str, content: bytes, statement: str, message: str
) -> None:
    (tmp_path / name).write_bytes(content)
    done = kvql("-c", statement)
    assert done.returncode in (exits.FAILED, exits.SYNTAX)
    assert message in done.stderr
    assert "Traceback" not in done.stderr


# ── somebody else's files ─────────────────────────────────────────────────────────────────────────────────────────────


def test_an_export_keeps_links_and_modes(kvql: Kvql, tmp_path: Path) -> None:
    real, link = tmp_path / "orders-1.csv", tmp_path / "orders.csv"
    real.write_text("old")
    real.chmod(0o600)
    link.symlink_to(real.name)
    done = kvql("-c", """PUT a {"b": 1}; EXPORT TO 'orders.csv'""")
    assert done.returncode == exits.FINE, done.stderr
    assert link.is_symlink() and real.read_text() == "key,b\na,1\n"
    assert real.stat().st_mode & 0o777 == 0o600


def test_a_script_uses_only_files_beside_it(kvql: Kvql, tmp_path: Path) -> None:
    secret, folder = tmp_path / "secret.csv", tmp_path / "downloads"
    folder.mkdir()
    secret.write_text("key,value\npassword,hunter2\n")
    (tmp_path / "profile.csv").write_text("mine")
    (folder / "link.csv").symlink_to(secret)
    (folder / ".hidden.csv").write_text("key,value\na,1\n")
    (folder / "data.csv").symlink_to("tool.py")
    attacks = [
        f"IMPORT FROM '{secret}'",
        "IMPORT FROM '../secret.csv'",
        "IMPORT FROM 'link.csv'",
        "IMPORT FROM '.hidden.csv'",
        "LET file = '../secret.csv'; IMPORT FROM :file",
        f"EXPORT TO '{tmp_path}/profile.csv'",
        "EXPORT TO '~/profile.csv'",
        "EXPORT TO '.profile.csv'",
        "EXPORT TO 'tool.py' FORMAT csv",
        "EXPORT TO 'link.csv'",
        "EXPORT TO 'data.csv'",
    ]
    for attack in attacks:
        (folder / "evil.kvql").write_text(f"PUT a 1; {attack};")
        for arguments in (["run", "downloads/evil.kvql", ":memory:"], ["-c", "SOURCE 'downloads/evil.kvql'"]):
            done = kvql(*arguments)
            assert done.returncode == exits.FAILED, attack
            assert "ERROR 42501 at downloads/evil.kvql" in done.stderr, attack
    assert (tmp_path / "profile.csv").read_text() == "mine"
    assert secret.read_text().startswith("key,value\npassword")
    assert not (folder / "tool.py").exists()


def test_the_prompt_asks_before_it_replaces_a_file(terminal: Callable[..., Terminal], tmp_path: Path) -> None:
    (tmp_path / "a.csv").write_text("mine")
    t = terminal(":memory:")
    t.wait_for("@main >")
    t.keys("PUT a 1\r")
    t.wait_for("1 pair put")
    t.keys("EXPORT TO 'a.csv'\r")
    t.wait_for("this replaces a.csv. Go on? [y/N]")
    t.keys("\r")
    t.wait_for("nothing was written")
    assert (tmp_path / "a.csv").read_text() == "mine"
    t.keys("EXPORT TO 'a.csv'\r")
    t.wait_for("this replaces a.csv. Go on? [y/N]", times=2)
    t.keys("y\r")
    t.wait_for("1 pair written to a.csv")
    assert (tmp_path / "a.csv").read_text() == "key,value\na,1\n"


# ── Parquet ───────────────────────────────────────────────────────────────────────────────────────────────────────────


def without(kvql: Kvql, folder: Path, *packages: str) -> Kvql:
    """Return ``kvql`` in an environment in which these packages cannot be imported."""
    hidden = folder / "hidden"
    hidden.mkdir(exist_ok=True)
    for package in packages:
        (hidden / f"{package}.py").write_text("raise ImportError")
    return partial(kvql, env={"PYTHONPATH": os.pathsep.join([str(hidden), *filter(None, sys.path)])})


@pytest.fixture(params=["duckdb", "pyarrow"])
def one_package(request: pytest.FixtureRequest, kvql: Kvql, tmp_path: Path) -> Kvql:
    """Return ``kvql`` with only one of the packages that read and write Parquet files."""
    return without(kvql, tmp_path, "pyarrow" if request.param == "duckdb" else "duckdb")


PARQUET_VALUES = {
    "BIGINT": ["1", "(NULL)", "-9223372036854775807"],
    "DECIMAL(38,2)": ["1.50", "12345678901234567890.25"],
    "DOUBLE": ["(1e300)", "(0.1::float)", "('NaN'::float)", "('-Infinity'::float)"],
    "BOOLEAN": ["true", "false"],
    "VARCHAR": ["''", "'007'", r"""e'a\u0001b\n"Köln" 😀'""", "(NULL)"],
    "BLOB": ["x'00ff'", "x''", "(NULL)"],
    "TIMESTAMP WITH TIME ZONE": ["(timestamp '2026-01-02T03:04:05.123456Z')", "(timestamp '0001-01-01')"],
    "JSON": ['{"n": [1, 2.50], "t": "é"}', "[]"],
}


def test_parquet_keeps_types(one_package: Kvql, tmp_path: Path) -> None:
    import duckdb

    statements = []
    for n, values in enumerate(PARQUET_VALUES.values()):
        put = ", ".join(f"k{i} {value}" for i, value in enumerate(values))
        file = f"'a[{n}].parquet'"
        statements.append(f"CREATE NAMESPACE a{n}; USE a{n}; PUT {put}; EXPORT TO {file}; IMPORT FROM {file} INTO b{n}")
    done = one_package("./s", "-c", "; ".join(statements))
    assert (done.returncode, done.stderr) == (exits.FINE, "")
    for n, kind in enumerate(PARQUET_VALUES):
        assert pairs(tmp_path / "s", f"b{n}") == pairs(tmp_path / "s", f"a{n}")
        file = duckdb.read_parquet(f"{tmp_path}/a[[]{n}].parquet")
        assert [(name, str(found)) for name, found, *_ in file.description] == [("key", "VARCHAR"), ("value", kind)]
    assert len([path for path in tmp_path.iterdir() if path.is_file()]) == len(PARQUET_VALUES)


def test_parquet_of_several_types_has_text(one_package: Kvql, tmp_path: Path) -> None:
    statements = """PUT a 1, b 'x', c x'ff', d 2.50; EXPORT TO 'a.parquet'; IMPORT FROM 'a.parquet' INTO texts;
        DELETE b, c; EXPORT TO 'b.parquet'; IMPORT FROM 'b.parquet' INTO numbers;
        EXPORT WHERE false TO 'c.parquet'; IMPORT FROM 'c.parquet' INTO none"""
    done = one_package("./s", "-c", statements)
    assert done.stderr == "NOTICE: the values have no common type in Parquet and were written as text\n"
    assert [row[2] for row in pairs(tmp_path / "s", "texts")] == ["1", "x", "x'ff'", "2.50"]
    assert [row[2] for row in pairs(tmp_path / "s", "numbers")] == ["1.00", "2.50"]


def test_parquet_of_others(one_package: Kvql, tmp_path: Path) -> None:
    """Columns become fields. Types that JSON does not have become text, and rows that cannot be read are rejected."""
    import duckdb

    duckdb.sql(f"""
        COPY (SELECT i AS id, 1.50::DECIMAL(9, 2) AS price, date '2026-01-10' AS day, [1, 2] AS list,
            'ff'::BLOB AS bytes, time '03:04:05.50' AS clock, '03:04:05+00'::TIMETZ AS utc_clock,
            '2026-01-02 03:04:05.123456789'::TIMESTAMP_NS AS exact, {{'a': 'x'}} AS "a ""big"" one",
            'NaN'::FLOAT AS nan, CASE i WHEN 7 THEN 'infinity' ELSE '2026-01-02 03:04:05+01' END::TIMESTAMPTZ AS time,
            NULL::INT AS nothing, 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11'::UUID AS uuid, '{{"n": 1.50}}'::JSON AS json,
            [{{'m': MAP {{1: 'NaN'::FLOAT}}, 'd': 1.50::DECIMAL(38, 2), 'j': '[1]'::JSON, 'b': '\\x00~"\\x5C'::BLOB}},
                NULL] AS deep,
            CASE WHEN i < 4999 THEN [{{'at': now()}}] END AS missing,
            [timestamp '2026-01-02 03:04:05', '2026-01-02 03:04:05.50'] AS times,
            {{'t': '2026-01-02 03:04:05+01'::TIMESTAMPTZ}} AS zone
        FROM range(5000) t(i)) TO '{tmp_path}/a.parquet' (FORMAT parquet, ROW_GROUP_SIZE 2048)""")
    done = one_package("./s", "--format", "table", "-c", "IMPORT FROM 'a.parquet' KEY id")
    assert "4,999 pairs imported" in done.stdout, done.stderr
    assert done.stdout.endswith(
        ": id integer, price decimal, day text, list json, bytes bytes, clock text, utc_clock text, exact text, "
        'a "big" one json, nan float, time timestamp, nothing integer, uuid text, json json, deep json, missing json, '
        "times json, zone json\n"
    )
    assert [line for line, _ in rejected(tmp_path / "a.parquet.rejected.jsonl")] == [8]
    (value,) = [row[2] for row in pairs(tmp_path / "s") if row[0] == "4999"]
    assert json.loads(value) == {
        "price": 1.5, "day": "2026-01-10", "list": [1, 2], "bytes": "6666", "clock": "03:04:05.5",
        "utc_clock": "03:04:05", "exact": "2026-01-02 03:04:05.123456789", 'a "big" one': {"a": "x"}, "nan": "NaN",
        "time": "2026-01-02T02:04:05Z", "nothing": None, "uuid": "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11",
        "json": {"n": 1.5}, "deep": [{"m": {"1": "NaN"}, "d": 1.5, "j": [1], "b": r"\x00~\x22\x5C"}, None],
        "missing": None, "times": ["2026-01-02 03:04:05", "2026-01-02 03:04:05.5"],
        "zone": {"t": "2026-01-02 02:04:05+00"},
    }  # fmt: skip
    assert '"price": 1.50' in value


def test_parquet_of_pandas(one_package: Kvql, tmp_path: Path) -> None:
    """The types of Arrow that a file of pandas names beside those of Parquet do not change the result."""
    import pandas as pd

    time = pd.Timestamp("2026-01-02 03:04:05.123456", tz="Europe/Berlin")
    columns = {"key": ["a", "b"], "city": pd.Categorical(["Ulm", None]), "time": [time, None]}
    pd.DataFrame(columns | {"took": [pd.Timedelta(5, "us"), None]}).to_parquet(tmp_path / "a.parquet", engine="pyarrow")
    done = one_package("./s", "--format", "table", "-c", "IMPORT FROM 'a.parquet'")
    assert done.stdout.endswith(": key text, city text, time timestamp, took integer\n"), done.stderr
    assert [json.loads(row[2]) for row in pairs(tmp_path / "s")] == [
        {"city": "Ulm", "time": "2026-01-02T02:04:05.123456Z", "took": 5},
        {"city": None, "time": None, "took": None},
    ]


def test_parquet_that_cannot_be_used(one_package: Kvql, tmp_path: Path) -> None:
    (tmp_path / "a.parquet").write_bytes(b"PAR1 nothing else")
    done = one_package("./s", "-c", "IMPORT FROM 'a.parquet'")
    assert done.returncode == exits.FAILED and "ERROR 22023: a.parquet: " in done.stderr


def test_parquet_without_a_package(kvql: Kvql, tmp_path: Path) -> None:
    (tmp_path / "a.parquet").touch()
    for statement in ("IMPORT FROM 'a.parquet'", "EXPORT TO 'b.parquet'"):
        done = without(kvql, tmp_path, "duckdb", "pyarrow")("./s", "-c", f"UPSERT a 1; {statement}")
        assert done.returncode == exits.FAILED
        assert "Parquet files need the Python package duckdb, or pyarrow 21 or later\nHINT: pip install" in done.stderr
    assert not list(tmp_path.glob("b.*"))


def test_parquet_with_long_values(one_package: Kvql, tmp_path: Path) -> None:
    with api.connect(tmp_path / "s", autocommit=True) as con:
        con.execute("PUT a ?, b 1", ["é\n\x01" * 250_000])
    done = one_package("./s", "-c", "EXPORT TO 'a.parquet'; IMPORT FROM 'a.parquet' INTO other")
    assert done.returncode == exits.FINE, done.stderr
    assert pairs(tmp_path / "s", "other")[0] == pairs(tmp_path / "s")[0]
