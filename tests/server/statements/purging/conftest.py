from __future__ import annotations

from contextlib import closing

import pytest

from tests.server.statements.purging.stores import Store


@pytest.fixture(params=["folder", "memory"])
def store(request, tmp_path):
    with closing(Store(tmp_path if request.param == "folder" else None)) as made:
        yield made


@pytest.fixture
def folder(tmp_path):
    with closing(Store(tmp_path)) as made:
        yield made
