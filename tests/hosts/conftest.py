from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.hosts.deployment import Deployment
from tests.servers import Server


@pytest.fixture
def deployment(server_of: Callable[[str], Server], tmp_path: Path) -> Iterator[Deployment]:
    server = server_of("hashtable")
    made = Deployment(server, tmp_path)
    yield made
    made.remote.close()
    server.drop_namespaces()
