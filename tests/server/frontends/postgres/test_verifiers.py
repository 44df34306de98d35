"""Passwords that libpq has turned into verifiers work on the ports of a server."""

import subprocess

import psycopg
import pytest
import redis
from kvql_server.catalog.passwords import hash_password, verify

from tests import needs
from tests.server.frontends.postgres.port import connect, environment, options


@pytest.fixture
def vera(port, con):
    verifier = con.pgconn.encrypt_password(b"first", b"vera").decode()  # this asks for password_encryption
    con.execute(f"CREATE USER vera PASSWORD '{verifier}'")
    yield verifier
    con.execute("DROP USER vera")


@pytest.mark.long
def test_the_password_logs_in_and_its_verifier_does_not(port, con, vera):
    with pytest.raises(psycopg.errors.InvalidParameterValue, match="MD5"):
        con.execute(f"ALTER USER vera PASSWORD '{con.pgconn.encrypt_password(b'x', b'vera', b'md5').decode()}'")
    with connect(port, user="vera", password="first") as own, port.connect(user="vera", password="first") as native:
        assert own.execute("SELECT 1").fetchone() == native.execute("SELECT 1").fetchone() == (1,)
    with redis.Redis(port=port.redis_port, username="vera", password="first") as client:
        assert client.ping()
    with pytest.raises(psycopg.OperationalError, match="password"):
        connect(port, user="vera", password=vera)


@pytest.mark.long
def test_psql_changes_a_password_and_only_its_session_goes_on(port, vera):
    command = [needs.program("psql", "apt install postgresql-client"), "-XAt", "-c", "\\password", "-c", "SHOW TABLES"]
    variables = environment(options(port) | {"user": "vera", "password": "first"})
    with connect(port, user="vera", password="first") as other:
        subprocess.run(command, input=b"second\nsecond\n", env=variables, start_new_session=True, check=True)
        with pytest.raises(psycopg.OperationalError):
            other.execute("SHOW TABLES")
    with connect(port, user="vera", password="second") as own:
        assert own.execute("SELECT current_user").fetchone() == ("vera",)


@pytest.mark.parametrize("password", ["I\u00adX\u00a0\u2168", "e\u0301\u200b", "\u2168\u0007", "\u00ad"])
def test_libpq_normalizes_some_passwords(con, password):
    hashed = hash_password(con.pgconn.encrypt_password(password.encode(), b"vera").decode())
    assert verify(password, hashed)
    assert not verify("", hashed)
