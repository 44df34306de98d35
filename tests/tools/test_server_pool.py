"""A server is lent again only if it is as good as new."""

import pytest

import kvql


def wrong_password(server):
    with pytest.raises(kvql.Error):
        server.connect(password="wrong")


def new_password(server):
    with server.connect() as con:
        con.execute("ALTER USER other PASSWORD 'another long one'")


def new_namespace(server):
    with server.connect("shop") as con:
        con.execute("PUT a 1")  # erasing it leaves a line in the history


def test_a_server_without_a_trace_is_lent_again(server_pool):
    with server_pool.lend("memory") as first, first.connect() as con:
        con.execute("SELECT 1").fetchall()
    with server_pool.lend("memory") as second, second.connect() as con:
        assert second is first and con.execute("SHOW NAMESPACES").fetchall() == []


@pytest.mark.long
@pytest.mark.parametrize("spoil", [wrong_password, new_password, new_namespace, lambda server: server.kill()])
def test_a_changed_server_is_stopped(server_pool, spoil):
    with server_pool.lend("memory") as server:
        spoil(server)
    assert server.process.poll() is not None
