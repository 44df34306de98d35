"""A client refuses a server whose protocol is older than its own, on every connection."""

import pytest

import kvql
import kvql.aio
from kvql.protocol.version import PROTOCOL
from tests.kvql.client.faulty import FaultyServer

LOGIN = {"password": "secret", "insecure": True, "autocommit": True}


@pytest.mark.parametrize("protocol", [None, PROTOCOL - 1])
def test_an_older_server_is_refused(faulty, protocol):
    faulty.service.protocol = protocol
    with pytest.raises(kvql.NotSupportedError, match="too old for this client") as caught:
        kvql.connect(faulty.url, **LOGIN)
    assert "upgrade the server first" in caught.value.hint
    assert faulty.service.requests == 0


async def test_asyncio_refuses_it_too(faulty):
    faulty.service.protocol = None
    with pytest.raises(kvql.NotSupportedError, match="too old for this client"):
        await kvql.aio.connect(faulty.url, password="secret", insecure=True)


def test_a_newer_server_is_accepted(faulty):
    faulty.service.protocol = PROTOCOL + 1
    with kvql.connect(faulty.url, **LOGIN) as con:
        assert con.execute("PUT a 1").rowcount == 1


@pytest.mark.parametrize("statement", ["PUT b 1", "SELECT * FROM main"])
def test_the_check_is_repeated_after_a_failover(faulty, statement):
    older = FaultyServer()
    older.service.protocol = None
    try:
        with kvql.connect(f"kvql://ann@127.0.0.1:{faulty.port},127.0.0.1:{older.port}/main", **LOGIN) as con:
            con.execute("PUT a 1")
            faulty.down()
            with pytest.raises(kvql.NotSupportedError, match="too old for this client"):
                con.execute(statement)
            assert older.service.requests == 0
            faulty.up()
            con.execute(statement)
    finally:
        older.close()
