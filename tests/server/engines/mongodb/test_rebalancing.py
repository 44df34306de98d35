"""Connections return to their home server after its restart, but never at the cost of their session's state."""

import sys
from contextlib import ExitStack
from pathlib import Path

import pytest
from kvql_server.frontends.grpc import admin_client

import kvql
from kvql.transport import channel, login, reconnecting
from tests.server.engines.mongodb import cut_off
from tests.servers import PASSWORD, WAIT_S, Server, wait_until

pytestmark = pytest.mark.long


def connect(*servers, **options):
    addresses = ",".join(f"localhost:{server.port}" for server in servers)
    url = f"kvql://admin@{addresses}/main"
    return kvql.connect(url, password=PASSWORD, ca=servers[0].ca, autocommit=True, **options)


def port_after_a_query(connection):
    connection.execute("SELECT * FROM main WHERE value = 0").fetchall()
    return connection._client._transport._channel.place.port


@pytest.fixture
def servers(mongodb, tmp_path, monkeypatch, request):
    """Two servers. Every connection picks the second as its home, which loses MongoDB while the file "cut" exists."""
    arguments = ("--engine", mongodb.url(request.node.originalname[:30]))
    prefix = (sys.executable, "-P", cut_off.__file__, str(tmp_path / getattr(request, "param", "cut")))
    monkeypatch.setattr(login.secrets, "choice", lambda places: places[-1])
    with ExitStack() as stack:
        first = Server(tmp_path, arguments=arguments).start()
        stack.callback(first.kill)
        home = Server(tmp_path, arguments=arguments, prefix=prefix, logs=[tmp_path], keeps_port=True).start()
        stack.callback(home.kill)
        yield first, home


@pytest.mark.guarantee("mongodb")
def test_connections_return_when_they_have_no_state(servers, monkeypatch):
    first, home = servers
    monkeypatch.setattr(reconnecting, "PROBE_MAX_S", 0.2)
    with ExitStack() as stack:
        plain, in_block, temporary, numbered = (stack.enter_context(connect(first, home)) for _ in range(4))
        plain.executescript("PUT n 0; CREATE SEQUENCE numbers")
        assert port_after_a_query(plain) == home.port
        home.stop()
        late = stack.enter_context(connect(first, home))
        pinned = in_block, temporary, numbered
        assert {port_after_a_query(one) for one in (plain, late, *pinned)} == {first.port}
        in_block.executescript("BEGIN; PUT pending 1")
        temporary.execute("CREATE TEMPORARY TABLE notes (id integer)")
        numbered.execute("SELECT nextval('numbers')")
        home.start()

        def have_asked_in_vain():
            assert {port_after_a_query(one) for one in pinned} == {first.port}
            return all(one._client._transport._conversation.wants_to_move for one in pinned)

        for _ in range(3):
            wait_until(have_asked_in_vain)
        for one in (plain, late):
            wait_until(lambda one=one: port_after_a_query(one) == home.port)
        assert temporary.execute("SELECT count(*) FROM notes").fetchone() == (0,)
        assert numbered.execute("SELECT lastval()").fetchone() == (1,)
        in_block.execute("COMMIT")
        wait_until(lambda: port_after_a_query(in_block) == home.port)
        assert in_block.execute("GET pending").fetchone() == ("pending", 1)


def test_a_new_connection_leaves_a_home_that_has_lost_mongodb(servers, tmp_path):
    first, home = servers
    (tmp_path / "cut").touch()
    with connect(first, home) as connection:
        connection.execute("PUT n 0")
        assert port_after_a_query(connection) == first.port
        (tmp_path / "cut").unlink()
        wait_until(lambda: port_after_a_query(connection) == home.port)


@pytest.mark.parametrize("servers", ["cut.stall"], indirect=True)
def test_a_new_connection_avoids_a_stalled_server(servers, tmp_path, monkeypatch):
    first, home = servers
    timed_out = []
    monkeypatch.setattr(login.silence, "note_login", lambda place, **_: timed_out.append(place))
    monkeypatch.setattr(channel, "NEXT_ADDRESS_S", WAIT_S)
    (tmp_path / "cut.stall").touch()
    wait_until(lambda: admin_client.health(f"kvql://localhost:{home.port}", Path(home.ca).parent, WAIT_S) != "SERVING")
    # it is picked as the home in the first order, and gets the login in the second
    for order in ((first, home), (home, first)):
        with connect(*order, timeout=WAIT_S) as connection:
            assert connection._client._transport._channel.place.port == first.port
            connection.execute("UPSERT n 0")
    assert not timed_out
