"""A failed TLS handshake is explained by what the other side has really done."""

from __future__ import annotations

import socket
import threading

import pytest

from kvql.transport import probe, target

ALERT = b"\x15\x03\x03\x00\x02\x02\x28"


@pytest.mark.parametrize(
    ("answer", "reason"),
    [
        (b"", "the server closed the connection during the TLS handshake"),
        (b"\x16\x03\x03\x00\x7a\x02", "the server closed the connection during the TLS handshake"),
        (ALERT, "the server rejected the TLS handshake"),
        (b"HTTP/1.1 400 Bad Request\r\n\r\n", "the server is not using TLS"),
    ],
    ids=["nothing", "half a record", "an alert", "plain text"],
)
def test_the_answer_to_the_first_message(answer, reason):
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def serve():
            with listener.accept()[0] as client:
                client.recv(65536)
                client.sendall(answer)

        serving = threading.Thread(target=serve)
        serving.start()
        where = target.parse_target(f"kvql://127.0.0.1:{listener.getsockname()[1]}")
        error = probe.explain(where, None, plain=False, timeout_s=60)
        serving.join()
    assert reason in error.message
    assert ("--plain-text" in error.hint) == (reason == "the server is not using TLS")
