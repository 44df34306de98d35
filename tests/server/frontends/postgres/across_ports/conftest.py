"""These tests declare or store under one set of rules, and read or write under the other."""

import pytest


@pytest.fixture(scope="session")
def python(port):
    with port.connect() as connection:
        yield connection


@pytest.fixture
def ports(con, python):
    """Return a connection with each set of rules. That of PostgreSQL is not in UTC. There is no table ``t``."""
    con.execute("DROP TABLE t; SET TIME ZONE 'Europe/Berlin'")
    return {"kvql": python, "postgres": con}
