"""The release's version is consistent, and saved watch positions keep working."""

from __future__ import annotations

import copy
import json
import pickle
import subprocess
from pathlib import Path
from typing import Any

import msgspec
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


def test_a_position_can_be_saved_as_a_string(target: dict[str, Any]) -> None:
    assert kvql.Position is kvql.aio.Position
    with kvql.connect(**target, autocommit=True) as con:
        con.execute("PUT z 0")
        with con.watch("WATCH") as watch:
            con.execute("PUT a 1, b 2, c 3")
            assert watch.next().key == "a"
            at = watch.position
        assert isinstance(at, str) and isinstance(at, kvql.Position)
        con.execute("USE other")
        con.execute("PUT position ?", [at])
        stored = con.get("position")
        con.execute("USE main")
        for saved in (
            at,
            stored,
            json.loads(json.dumps(at)),
            pickle.loads(pickle.dumps(at)),  # noqa: S301 - pickled in this line
            copy.deepcopy(at),
        ):
            with con.watch("WATCH", after=saved) as again:
                assert again.next().key == "b"


def pickled_by_the_first_release(store: str, since: int, revision: int, key: str) -> Any:
    """Load a pickle of the named tuple that a position was in 0.1.0."""
    saved = f"ckvql.transport.fetching\nPosition\n(V{store}\nI{since}\nI{revision}\nV{key}\nI00\nt".encode() + b"\x81."
    return pickle.loads(saved)  # noqa: S301 - this test made the data


def test_a_position_that_the_first_release_has_pickled(target: dict[str, Any]) -> None:
    with kvql.connect(**target, autocommit=True) as con:
        con.execute("PUT z 0")
        with con.watch("WATCH") as watch:
            content = watch.position.partition(".")[0]
        store, since, *_ = msgspec.msgpack.decode(bytes.fromhex(content))
        revision = con.execute("PUT a 1, b 2").revision
        with con.watch("WATCH", after=pickled_by_the_first_release(store, since, revision, "a")) as again:
            assert again.next().key == "b"
        with pytest.raises(kvql.Error) as caught:
            con.watch("WATCH", after=pickled_by_the_first_release("0" * 16, since, revision, "a"))
        assert caught.value.sqlstate == "72000"
