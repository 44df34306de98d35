"""IMPORT and ``kvql copy`` decode the exports of Consul and etcd, and leave similar files alone."""

from __future__ import annotations

import base64
import json
from pathlib import Path
from typing import Any

import pytest
from kvql_shell.main import main

import kvql

CONSUL = [
    {"key": "app/", "flags": 0, "value": ""},
    {"key": "app/db.host", "flags": 7, "value": "ZGIx"},
    {"key": "app/logo", "flags": 0, "value": "/w=="},
]
_REVISIONS = {"create_revision": 2, "mod_revision": 3, "version": 1}
ETCD = {
    "header": {"cluster_id": 14841639068965178418, "revision": 3},
    "kvs": [{"key": "YQ==", **_REVISIONS, "value": "ZGIx"}, {"key": "Yg==", **_REVISIONS}],
    "count": 2,
}


@pytest.fixture(autouse=True)
def _in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def loaded(content: Any, *words: str) -> dict[str, Any]:
    Path("a.json").write_text(json.dumps(content))
    assert main(words) == 0
    with kvql.open("./s") as store:
        return dict(store)


@pytest.mark.parametrize("words", [("copy", "a.json", "./s"), ("./s", "-c", "IMPORT FROM 'a.json'")])
@pytest.mark.parametrize(
    ("content", "pairs"),
    [(CONSUL, {"app/": "", "app/db.host": "db1", "app/logo": b"\xff"}), (ETCD, {"a": "db1", "b": ""})],
)
def test_the_pairs_are_decoded(content: Any, pairs: dict[str, Any], words: tuple[str, ...]) -> None:
    assert loaded(content, *words) == pairs


@pytest.mark.parametrize(
    "fields",
    [{"flags": "r", "value": "ZGIx"}, *[{"flags": 0, "value": value} for value in ("a b", 5, None, "true", "8080")]],
)
def test_other_records_are_kept(fields: dict[str, Any]) -> None:
    assert loaded([{"key": "a", **fields}], "copy", "a.json", "./s") == {"a": fields}


def test_the_records_survive_an_export() -> None:
    statements = "IMPORT FROM 'a.json' INTO raw KEY key; EXPORT raw TO 'b.json'; IMPORT FROM 'b.json'"
    assert loaded(CONSUL, "./s", "-c", statements)["app/db.host"] == {"flags": 7, "value": "ZGIx"}


@pytest.mark.parametrize("value", [b"\xff", b"\xff" * 30, b"abc", b""])
def test_an_export_with_only_one_value(value: bytes) -> None:
    record = {"key": "a", "flags": 0, "value": base64.b64encode(value).decode()}
    assert loaded([record], "copy", "a.json", "./s") == {"a": value.decode() if value.isascii() else value}


def test_a_record_with_a_number_as_its_key_is_kept() -> None:
    fields = {"flags": 0, "value": "ZGIx"}
    assert loaded([{"key": 5, **fields}], "copy", "a.json", "./s") == {"5": fields}


def test_a_binary_key_is_rejected(capsys: pytest.CaptureFixture[str]) -> None:
    content = [{"key": "/w==", **_REVISIONS}, *ETCD["kvs"]]
    assert loaded(content, "./s", "-c", "IMPORT FROM 'a.json' WITH (on_error = 'ignore')") == {"a": "db1", "b": ""}
    assert "the key is not a valid UTF-8 string" in capsys.readouterr().err
