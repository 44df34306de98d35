"""The limit on unsent data, which keeps pings from waiting behind a large result."""

import socket
import sys

import pytest
from kvql_server.frontends.grpc import send_queue


@pytest.mark.skipif(sys.platform != "linux", reason="the limit is only set on Linux")
def test_only_the_connections_of_the_given_port_inherit_the_limit():
    def limit_of_a_connection(listener):
        with socket.create_connection(listener.getsockname()), listener.accept()[0] as accepted:
            return accepted.getsockopt(socket.IPPROTO_TCP, send_queue._TCP_NOTSENT_LOWAT)

    with socket.create_server(("127.0.0.1", 0)) as ours, socket.create_server(("127.0.0.1", 0)) as other:
        send_queue.limit_send_queue(ours.getsockname()[1])
        assert limit_of_a_connection(ours) == send_queue.UNSENT_BYTES_MAX
        assert limit_of_a_connection(other) != send_queue.UNSENT_BYTES_MAX
