"""Programs for the first release keep working, or get a warning about what has changed."""

from __future__ import annotations

import copy
import json
import pickle
import subprocess
import warnings
from pathlib import Path
from typing import Any

import pytest

import kvql
import kvql.aio
from tests.servers import BIN


@pytest.mark.parametrize("program", ["kvql", "kvql-server"])
def test_both_commands_show_the_version(program: str) -> None:
    done = subprocess.run([BIN / program, "--version"], capture_output=True, text=True, check=True)
    assert done.stdout == f"{program} {kvql.__version__}\n"


async def test_a_plain_name_creates_its_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    with kvql.connect("shop") as con:
        con.execute("PUT a 1")
    async with kvql.aio.connect("tasks") as shared:
        await shared.execute("PUT a 1")
    kvql.ConnectionPool("pool").close()
    assert sorted(path.parent.name for path in tmp_path.glob("*/MANIFEST")) == ["pool", "shop", "tasks"]
    with kvql.connect("./shop") as con:
        assert con.get("a") == 1


# ── positions ─────────────────────────────────────────────────────────────────────────────────────────────────────


def test_a_position_is_a_text_with_the_fields_of_the_tuple(target: dict[str, Any]) -> None:
    assert kvql.Position is kvql.aio.Position
    with kvql.connect(**target, autocommit=True) as con:
        con.execute("PUT z 0")
        with con.watch("WATCH") as watch:
            revision = con.execute("PUT a 1, b 2, c 3").revision
            assert watch.next().key == "a"
            at = watch.position
        assert isinstance(at, str) and isinstance(at, kvql.Position)
        assert (at.revision, at.key, at.initial) == (revision, "a", False)
        con.execute("USE other")
        con.execute("PUT position ?", [at])
        stored = con.get("position")
        con.execute("USE main")
        built = kvql.Position(at.store, at.since, at.revision, key="a")
        for saved in (
            at,
            stored,
            json.loads(json.dumps(at)),
            kvql.Position(*json.loads(json.dumps(at))),
            kvql.Position(**at._asdict()),
            pickle.loads(pickle.dumps(at)),  # noqa: S301 - pickled in this line
            copy.deepcopy(at),
            built,
            str(built),
        ):
            with con.watch("WATCH", after=saved) as again:
                assert again.next().key == "b"
        with con.watch("WATCH", after=at._replace(key="b")) as again:
            assert again.next().key == "c"
        with pytest.raises(kvql.Error) as caught:
            con.watch("WATCH", after=built._replace(store="0" * 16))
        assert caught.value.sqlstate == "72000"


def test_a_position_that_the_first_release_has_pickled() -> None:
    saved = b"\x80\x02ckvql.transport.fetching\nPosition\n(X\x02\x00\x00\x00abK\x01K\x07X\x01\x00\x00\x00k\x89t\x81."
    at = pickle.loads(saved)  # noqa: S301 - a constant
    assert at._asdict() == {"store": "ab", "since": 1, "revision": 7, "key": "k", "initial": False}


# ── names of metadata without "key." ──────────────────────────────────────────────────────────────────────────────

BARE = {
    "SELECT version": "key.version",
    "SELECT VERSION WHERE key = 'a'": "key.version",
    "SELECT key WHERE ttl < 5m": "key.ttl",
    "SELECT key ORDER BY main.updated_at": "key.updated_at",
    "SELECT type, count(*) GROUP BY type": "key.type",
    "SELECT event FROM HISTORY OF main": "key.event",
    "UPDATE main SET value = 5 WHERE key = 'a' AND version = 1": "key.version",
    "UPDATE main SET n = 1 WHERE key = 'a' RETURNING OLD.revision": "key.revision",
    "DELETE FROM main WHERE expires_at < now()": "key.expires_at",
}
CLEAR = (
    "SELECT key.version",
    "SELECT value.version",
    "SELECT value['version']",
    "SELECT key WHERE version IS MISSING",
    "SELECT size",
    "SELECT size WHERE key = 'a'",
    "SELECT size WHERE n = 1 ORDER BY n",
    "UPDATE main SET n = 1 WHERE key = 'a' AND size = 'S'",
    "SELECT event",
    "SELECT colour",
    "DELETE FROM main WHERE value.ttl = 1",
)
PAIRS = """PUT a {"n": 1}, b {"n": 2, "size": "XL"}"""


def only_warning(caught: list[warnings.WarningMessage], line: str) -> str:
    """Return the text of the only warning, which must point at the line of this file that contains ``line``."""
    (warning,) = caught
    assert (warning.category, warning.filename) == (kvql.MetadataWarning, __file__)
    assert line in Path(__file__).read_text(encoding="utf-8").splitlines()[warning.lineno - 1]
    return str(warning.message)


def test_a_bare_name_warns(target: dict[str, Any]) -> None:
    with kvql.connect(**target) as con:
        con.execute(PAIRS)
        con.commit()
        for text, meant in BARE.items():
            for statement in (text, text, kvql.parse(text)[0]):  # the second one reuses the plan
                with warnings.catch_warnings(record=True, action="always") as caught:
                    con.cursor().execute(statement)
                assert f"use {meant} " in only_warning(caught, "execute(statement)"), text
        with warnings.catch_warnings(record=True, action="always") as caught:
            con.executemany("DELETE FROM main WHERE key = ? AND version = 1", [["a"], ["b"]])
        assert "key.version" in only_warning(caught, "executemany")
        with warnings.catch_warnings(action="error"):
            for text in CLEAR:
                con.execute(text)


async def test_a_bare_name_warns_with_asyncio(target: dict[str, Any]) -> None:
    async with kvql.aio.connect(**target) as con:
        await con.execute(PAIRS)
        for text, meant in BARE.items():
            with warnings.catch_warnings(record=True, action="always") as caught:
                await con.execute(text)
            assert f"use {meant} " in only_warning(caught, "await con.execute(text)"), text


def test_a_large_result_warns_after_its_last_row(target: dict[str, Any]) -> None:
    with kvql.connect(**target, autocommit=True) as con:
        con.executemany("PUT ? ?", [(f"k{n}", "x" * 1000) for n in range(5000)])
        with warnings.catch_warnings(record=True, action="always") as caught:
            versions = {version for _, version in con.execute("SELECT value, version")}
        assert versions == {None}
        assert "key.version" in only_warning(caught, "SELECT value, version")
