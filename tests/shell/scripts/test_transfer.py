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

Kvql = Callable[..., subprocess.CompletedProcess[str]]


def pairs(folder: Path, namespace: str = "main") -> list[Any]:
    with api.connect(folder) as con:
        return con.execute(f"SELECT key, typeof(value), value::text, key.expires_at FROM {namespace}").fetchall()


# ── somebody else's files ─────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.long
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
        "EXPORT TO 'compose.override.yaml'",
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


# ── Parquet ───────────────────────────────────────────────────────────────────────────────────────────────────────────


def without(kvql: Kvql, folder: Path, *packages: str) -> Kvql:
    """Return ``kvql`` in an environment in which these packages cannot be imported."""
    hidden = folder / "hidden"
    hidden.mkdir(exist_ok=True)
    for package in packages:
        (hidden / f"{package}.py").write_text("raise ImportError")
    return partial(kvql, env={"PYTHONPATH": os.pathsep.join([str(hidden), *filter(None, sys.path)])})


@pytest.mark.long
def test_parquet_of_others(kvql: Kvql, tmp_path: Path) -> None:
    """Columns become fields. Types that JSON does not have become text, and rows that cannot be read are rejected."""
    import duckdb

    duckdb.sql(f"""
        COPY (SELECT i AS id, 1.50::DECIMAL(9, 2) AS price, date '2026-01-10' AS day, [1, 2] AS list,
            'ff'::BLOB AS bytes, time '03:04:05.50' AS clock, '03:04:05+00'::TIMETZ AS utc_clock,
            '2026-01-02 03:04:05.123456789'::TIMESTAMP_NS AS exact, {{'a': 'x'}} AS "a ""big"" one",
            'NaN'::FLOAT AS nan, CASE i WHEN 7 THEN '10000-1-1' ELSE '2026-01-02 03:04:05+01' END::TIMESTAMPTZ AS time,
            NULL::INT AS nothing, 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11'::UUID AS uuid, '{{"n": 1.50}}'::JSON AS json,
            [{{'m': MAP {{1: 'NaN'::FLOAT}}, 'd': 1.50::DECIMAL(38, 2), 'j': '[1]'::JSON, 'b': '\\x00~"\\x5C'::BLOB}},
                NULL] AS deep,
            CASE WHEN i < 4999 THEN [{{'at': now()}}] END AS missing,
            [timestamp '2026-01-02 03:04:05', '2026-01-02 03:04:05.50'] AS times,
            {{'t': '2026-01-02 03:04:05+01'::TIMESTAMPTZ}} AS zone
        FROM range(5000) t(i)) TO '{tmp_path}/a.parquet' (FORMAT parquet, ROW_GROUP_SIZE 2048)""")
    done = kvql("./s", "--format", "table", "-c", "IMPORT FROM 'a.parquet' KEY id WITH (ignore_errors)")
    assert "4,999 pairs imported" in done.stdout, done.stderr
    assert done.stdout.endswith(
        ": id integer, price decimal, day text, list json, bytes bytes, clock text, utc_clock text, exact text, "
        'a "big" one json, nan float, time timestamp, nothing integer, uuid text, json json, deep json, missing json, '
        "times json, zone json\n"
    )
    assert json.loads((tmp_path / "a.parquet.rejected.jsonl").read_text(encoding="utf-8"))["line"] == 8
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


@pytest.mark.long
def test_parquet_of_pandas(kvql: Kvql, tmp_path: Path) -> None:
    """The types of Arrow that a file of pandas names beside those of Parquet do not change the result."""
    import pandas as pd

    time = pd.Timestamp("2026-01-02 03:04:05.123456", tz="Europe/Berlin")
    columns = {"key": ["a", "b"], "city": pd.Categorical(["Ulm", None]), "time": [time, None]}
    pd.DataFrame(columns | {"took": [pd.Timedelta(5, "us"), None]}).to_parquet(tmp_path / "a.parquet", engine="pyarrow")
    done = kvql("./s", "--format", "table", "-c", "IMPORT FROM 'a.parquet'")
    assert done.stdout.endswith(": key text, city text, time timestamp, took integer\n"), done.stderr
    assert [json.loads(row[2]) for row in pairs(tmp_path / "s")] == [
        {"city": "Ulm", "time": "2026-01-02T02:04:05.123456Z", "took": 5},
        {"city": None, "time": None, "took": None},
    ]


@pytest.mark.long
def test_parquet_that_cannot_be_used(kvql: Kvql, tmp_path: Path) -> None:
    (tmp_path / "a.parquet").write_bytes(b"PAR1 nothing else")
    done = kvql("./s", "-c", "IMPORT FROM 'a.parquet'")
    assert done.returncode == exits.FAILED and "ERROR 22023: a.parquet: " in done.stderr


@pytest.mark.long
def test_parquet_without_pyarrow(kvql: Kvql, tmp_path: Path) -> None:
    (tmp_path / "a.parquet").touch()
    for statement in ("IMPORT FROM 'a.parquet'", "EXPORT TO 'b.parquet'"):
        done = without(kvql, tmp_path, "pyarrow")("./s", "-c", f"UPSERT a 1; {statement}")
        assert done.returncode == exits.FAILED
        assert "Parquet files require PyArrow 21 or later\nHINT: run: pip install 'kvql[parquet]'" in done.stderr
    assert not list(tmp_path.glob("b.*"))
