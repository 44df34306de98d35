import pytest

from tests.server.frontends.postgres.port import connect, started


@pytest.fixture(scope="session")
def port():
    with started("--redis", "localhost:0") as server:
        yield server


@pytest.fixture(scope="session")
def both(port):
    with connect(port) as one, connect(port) as other:
        yield one, other


@pytest.fixture
def con(both):
    """Return a connection. The table ``t`` has the rows 1, 2 and 3."""
    for one in both:
        one.execute("ROLLBACK")
        one.execute("DISCARD ALL")
    both[0].execute("DROP TABLE IF EXISTS t CASCADE; DROP TABLE IF EXISTS docs CASCADE")
    both[0].execute("CREATE TABLE t (id integer PRIMARY KEY, name text)")
    both[0].execute("INSERT INTO t VALUES (1, 'a'), (2, 'b'), (3, NULL)")
    return both[0]


@pytest.fixture
def other(con, both):
    return both[1]


@pytest.fixture(scope="module")
def python(port):
    with port.connect() as connection:
        yield connection


@pytest.fixture
def ports(con, python):
    """Return a connection with each set of rules. That of PostgreSQL is not in UTC. There is no table ``t``."""
    con.execute("DROP TABLE t; SET TIME ZONE 'Europe/Berlin'")
    return {"kvql": python, "postgres": con}
