from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.server.statements.undoing.twins import Store


@pytest.fixture(params=["folder", pytest.param("memory", marks=pytest.mark.long)])
def store(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Store]:
    """The shop. In memory, a change of columns rewrites the rows, as in etcd and MongoDB."""
    with closing(Store(tmp_path if request.param == "folder" else None)) as made:
        yield made
