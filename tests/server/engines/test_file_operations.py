"""The recording of file operations is repeatable, so a difference between two versions comes from their code."""

from __future__ import annotations

import pytest

from tests.server.engines.file_operations import record


@pytest.mark.long
@pytest.mark.parametrize("kind", ["two programs", "server"])
def test_two_recordings_are_equal(kind):
    lines = record(kind)
    assert {line.split()[0] for line in lines} >= {"create", "write_at", "sync", "sync_folder", "rename", "remove"}
    assert record(kind) == lines
