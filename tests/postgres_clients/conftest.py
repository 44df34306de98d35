import pytest

from tests.server.frontends.postgres.port import started


@pytest.fixture(scope="module")
def port():
    with started() as server:
        yield server
