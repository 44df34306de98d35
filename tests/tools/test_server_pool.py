"""A server is lent again only if it is as good as new."""

import pytest

import kvql


def wrong_password(server):
    with pytest.raises(kvql.Error):
        server.connect(password="wrong")


def new_password(server):
    with server.connect() as con:
        con.execute("ALTER USER other PASSWORD 'another long one'")


def test_a_server_is_lent_again_without_its_namespaces(server_pool):
    with server_pool.lend("memory") as first, first.connect("shop") as con:
        con.execute("PUT a 1")
    with server_pool.lend("memory") as second, second.connect() as con:
        assert second is first and con.execute("SHOW NAMESPACES").fetchall() == []


@pytest.mark.long
@pytest.mark.parametrize("spoil", [wrong_password, new_password, lambda server: server.kill()])
def test_a_changed_server_is_stopped(server_pool, spoil):
    with server_pool.lend("memory") as server:
        spoil(server)
    assert server.process.poll() is not None
