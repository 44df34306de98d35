"""On ``:memory:``, a user's test can skip a time to live."""

import os
import subprocess
import sys
import time
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from unittest import mock

import pytest
import time_machine

import kvql


@contextmanager
def travelled(at):
    with time_machine.travel(at, tick=False) as clock:
        yield clock.shift


@contextmanager
def patched(at):
    steps = [at.timestamp()]
    with mock.patch("time.time", lambda: sum(steps)):
        yield steps.append


def check_expiry(store, skip):
    store.set("a", 1, ttl=3600)
    skip(3599)
    assert store["a"] == 1 and store.ttl("a") == timedelta(seconds=1)
    skip(1)
    assert store.get("a") is None and len(store) == 0


@pytest.mark.parametrize("tool", [travelled, patched])
def test_expiry_follows_the_program(tool):
    with kvql.open(":memory:") as before:
        for days in (0, -3000, 3000):
            with tool(datetime.now(UTC) + timedelta(days)) as skip, kvql.Cache(":memory:") as inside:
                check_expiry(before, skip)
                check_expiry(inside, skip)


async def test_asyncio():
    async with kvql.aio.open(":memory:") as store:
        await store.set("a", 1, ttl=3600)
        with time_machine.travel(time.time() + 3601):
            assert await store.get("a") is None


def test_the_return_from_the_past_expires_nothing():
    with kvql.open(":memory:") as store:
        store.set("a", 1, ttl=3600)
        with travelled(datetime(2001, 1, 1, tzinfo=UTC)):
            assert store["a"] == 1
        assert store["a"] == 1


def test_a_folder_follows_a_short_jump_but_erases_nothing(tmp_path):
    with kvql.open(tmp_path) as store:
        store.set("a", 1, ttl=3600)
        with time_machine.travel(time.time() + 7200):
            assert store.get("a") is None
        assert store["a"] == 1


def test_a_folder_distrusts_a_jump_of_more_than_three_days(tmp_path):
    with kvql.open(tmp_path) as store:
        store.set("a", 1, ttl=3600)
        with time_machine.travel(time.time() + 4 * 86400):
            assert store["a"] == 1


def test_freezegun():
    done = subprocess.run(
        [sys.executable, Path(__file__).with_name("frozen_program.py")], capture_output=True, text=True
    )
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.long
def test_the_example_of_the_guide(tmp_path):
    page = (Path(__file__).parents[3] / "docs/guides/dict.md").read_text(encoding="utf-8")
    [block] = [block for block in page.split("```") if "def test_" in block]
    (tmp_path / "test_guide.py").write_text(block.removeprefix("python"))
    environment = {**os.environ, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTEST_ADDOPTS": ""}
    done = subprocess.run(
        [sys.executable, "-m", "pytest"], cwd=tmp_path, env=environment, capture_output=True, text=True
    )
    assert "1 passed" in done.stdout, done.stdout
