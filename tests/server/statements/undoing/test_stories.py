"""After the undo of a generated accident, a store equals a twin that never had it."""

from __future__ import annotations

import shutil
import signal
import sys
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

import kvql
from tests import preloaded
from tests.folders import add_layer
from tests.repetitions import enough
from tests.server.statements.undoing.stories import Story
from tests.server.statements.undoing.twins import Store

DAY_S = 86_400
KILLED = """
import os, signal, sys
import kvql

left = int(sys.argv[3])
def killing(call):
    def counted(*arguments, **named):
        global left
        left -= 1
        if not left:
            os.kill(os.getpid(), signal.SIGKILL)
        return call(*arguments, **named)
    return counted

con = kvql.connect(sys.argv[1], autocommit=True)
for name in ("write", "pwrite", "pwritev", "fsync", "fdatasync", "rename", "replace", "_exit"):
    if hasattr(os, name):
        setattr(os, name, killing(getattr(os, name)))
con.execute(sys.argv[2])
left = 1
os._exit(0)
"""
"""A program that is killed at the n-th call that writes a file, or else directly after its statement."""


def state_of_twin(story: Story) -> dict[str, Any]:
    with closing(Store(script="; ".join([story.setup, *story.later]))) as twin:
        return twin.state()


@pytest.mark.guarantee("undo")
@pytest.mark.parametrize("seed", range(enough(21, soak=60)))
def test_the_undo_is_exact_or_names_the_conflict(seed: int, tmp_path: Path) -> None:
    """A third of the stores is in memory, and a third is restarted often, while six days pass."""
    story, ages = Story(seed), seed % 3 == 2
    with closing(Store(tmp_path if seed % 3 else None, story.setup)) as store:
        undo = store.happen(story.accident)
        for statement in story.later:
            store(statement)
            if ages:
                add_layer(store.engine)
                store.clock.advance(6 * DAY_S / len(story.later))
                store.reopen()
        undo_dependent = store.happen(story.dependent)
        revision = store.revision
        error = store.first.refusal(undo)
        assert (error.sqlstate, store.revision) == ("55000", revision), error.message
        assert story.named in error.message
        store(f"{undo_dependent}; {undo}")
        if ages:
            store.reopen()
        assert store.state() == state_of_twin(story)


@pytest.mark.guarantee("undo")
@pytest.mark.long
@pytest.mark.parametrize(("seed", "wide_rows"), [(1, 1), (2, 1_000)])
def test_a_killed_undo_happens_whole_or_not_at_all(seed: int, wide_rows: int, tmp_path: Path) -> None:
    """With a thousand wide rows, the undo is a bulk commit."""
    story = Story(seed)
    story.setup += f"; CREATE TABLE wide AS SELECT n, repeat('x', 9000) AS x FROM generate_series(1, {wide_rows}) n"
    (tmp_path / "damaged").mkdir()
    with closing(kvql.connect(tmp_path / "damaged" / "store", autocommit=True)) as con:
        revisions = []
        for script in (story.setup, f"{story.accident}; TRUNCATE wide", "; ".join(story.later)):
            con.executescript(script)
            revisions.append(con.execute("SHOW HISTORY LIMIT 1").fetchall()[0][0])
    undo = f"RESTORE REVISION {revisions[0] + 1} TO {revisions[1]}"
    with closing(Store(tmp_path / "damaged", "SELECT 1")) as store:
        damaged = store.state()
    right = state_of_twin(story)
    for attempt in range(12):
        folder = shutil.copytree(tmp_path / "damaged", tmp_path / str(attempt))
        command = [sys.executable, "-c", KILLED, folder / "store", undo, str(3**attempt)]
        assert preloaded.run(command, check=False).returncode == -signal.SIGKILL
        with closing(Store(folder, "SELECT 1")) as store:
            if (state := store.state()) == right:
                break
            assert state == damaged
            store(undo)
            assert store.state() == right
    assert 0 < attempt < 11
