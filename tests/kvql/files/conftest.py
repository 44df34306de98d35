from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.kvql.files.importer import Importer


@pytest.fixture
def load(tmp_path: Path) -> Iterator[Importer]:
    """Return a function that writes a file and imports it."""
    importer = Importer(tmp_path)
    yield importer
    importer.con.close()
