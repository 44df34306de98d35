from contextlib import ExitStack

import pytest

from tests.server.executor.limits.accounts import PORTS, Ports, administrator
from tests.server.frontends.postgres.port import started


@pytest.fixture(scope="module")
def server():
    with started(*PORTS) as running:
        yield running


@pytest.fixture
def admin(server):
    with administrator(server) as connection:
        yield connection


@pytest.fixture(scope="module")
def open_ports(server):
    """These sessions are older than the limit, so every test also shows that a limit reaches open sessions."""
    with ExitStack() as stack:
        yield Ports(server, stack)


@pytest.fixture
def ports(open_ports, admin):
    yield open_ports
    # A failed test may leave a transaction open, which would break the cleanup and the tests that follow.
    open_ports.roll_back()
    admin.execute("ROLLBACK")
