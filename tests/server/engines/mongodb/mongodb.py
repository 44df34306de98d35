"""Start a real MongoDB for tests."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests import needs
from tools import processes, shards


@contextmanager
def running(folder: Path, **options: int) -> Iterator[shards.MongoDB]:
    if not shards.is_installed():
        needs.missing(shards.MISSING)
    folder.mkdir(parents=True, exist_ok=True)
    try:
        yield shards.MongoDB(folder, **options)
    finally:
        processes.stop(folder, kills=("",))
