"""Tests, soaks and benchmarks open folders with the engines that programs and servers use."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from kvql_server.engines import opening
from kvql_server.engines.base import Put
from kvql_server.frontends import local
from kvql_server.system.clock import SystemClock

from tests.folders import Opener, as_program, as_server, with_checkpoints
from tests.hash_tables import commit
from tests.openers import ALL

ROOT = Path(__file__).parents[3]


def parts(engine) -> tuple:
    return engine.abilities, type(engine.runner), type(engine._saver), type(engine._folder.files)


@pytest.mark.parametrize("sync", ["always", "interval"])
def test_the_openers_choose_the_engines_of_the_product(sync: str, tmp_path: Path) -> None:
    clock = SystemClock()
    real = [
        local._open_engine(str(tmp_path / "program"), clock, False, sync, 1),
        opening.in_folder(str(tmp_path / "server"), clock, sync=sync),
    ]
    ours = [as_program(tmp_path / "as program", sync=sync), as_server(tmp_path / "as server", sync=sync)]
    for engine in (*real, *ours):
        engine.close_now()
    assert [parts(engine) for engine in ours] == [parts(engine) for engine in real]


@pytest.mark.parametrize("open_folder", ALL)
def test_a_checkpoint_without_the_mark_is_noticed(
    open_folder: Opener, tmp_path: Path, unmarked_checkpoints: list[str]
) -> None:
    engine = open_folder(tmp_path)
    commit(engine, Put("a", "k", 1))
    engine.checkpoint()
    engine.close_now()
    if open_folder is with_checkpoints:
        assert unmarked_checkpoints.pop() == str(tmp_path)
    else:
        assert list(tmp_path.glob("layer-*"))


def test_only_tests_of_etcd_open_its_engine() -> None:
    """This also covers the programs that tests start, and stores that are closed before their first checkpoint."""
    opens = re.compile(r"assembly\.with_checkpoints\(|assembly i[m]port .*with_checkpoints")
    paths = [path for folder in ("tests", "tools", "bench") for path in (ROOT / folder).rglob("*.py")]
    found = [path for path in paths if path.parent.name != "etcd" and opens.search(path.read_text(encoding="utf-8"))]
    assert found == [ROOT / "tests" / "folders.py"]
