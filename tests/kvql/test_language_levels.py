"""The server's features, its check of ``Request.language`` and the client's hint all follow ``LANGUAGE_LEVELS``."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from kvql_server.catalog.tokens import FEATURES

import kvql
from kvql.compiler.expressions import OPERATOR_LEVELS
from kvql.protocol.commands import LANGUAGE_LEVELS, NEWEST_LANGUAGE
from kvql.v1 import kvql_pb2 as pb

ROOT = Path(__file__).parents[2]


def test_the_server_advertises_every_level_without_a_gap() -> None:
    advertised = [name for name in FEATURES if name.startswith("language_")]
    assert advertised == [f"language_{level}" for level in range(2, NEWEST_LANGUAGE + 1)]


def test_the_server_accepts_the_newest_level_and_rejects_the_next(monkeypatch: pytest.MonkeyPatch) -> None:
    with kvql.connect(":memory:") as con:
        monkeypatch.setitem(OPERATOR_LEVELS, pb.OP_TRY_CAST, NEWEST_LANGUAGE)
        assert con.execute("SELECT TRY_CAST('1' AS int)").fetchall() == [(1,)]
        monkeypatch.setitem(OPERATOR_LEVELS, pb.OP_TRY_CAST, NEWEST_LANGUAGE + 1)
        with pytest.raises(kvql.NotSupportedError, match="the server is too old"):
            con.execute("SELECT TRY_CAST('2' AS bigint) AS later")


def test_each_level_belongs_to_a_later_release_than_the_one_before() -> None:
    changelog = (ROOT / "CHANGELOG.md").read_text(encoding="utf-8")
    releases = re.findall(r"^## (\d+\.\d+\.\d+)", changelog, re.MULTILINE)[::-1]
    assert list(LANGUAGE_LEVELS.values()) == [one for one in releases if one in LANGUAGE_LEVELS.values()]


def test_every_new_operator_has_a_level() -> None:
    new = {name: op for name, op in pb.Op.items() if op >= pb.OP_TRY_CAST}
    without_level = [name for name, op in new.items() if OPERATOR_LEVELS.get(op) not in LANGUAGE_LEVELS]
    assert without_level == [], "add these to OPERATOR_LEVELS, with a level from LANGUAGE_LEVELS"


def test_the_protocol_page_describes_every_level() -> None:
    page = (ROOT / "docs/internals/protocol.md").read_text(encoding="utf-8")
    assert re.findall(r"^\| `language_(\d+)` \|", page, re.MULTILINE) == [str(level) for level in LANGUAGE_LEVELS]
