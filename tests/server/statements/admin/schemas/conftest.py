import pytest

from tests.server.frontends.postgres.port import started


@pytest.fixture(scope="session")
def running():
    with started("--redis", "localhost:0", "--http", "localhost:0") as server:
        yield server


@pytest.fixture
def port(running):
    running.drop_namespaces()
    return running
