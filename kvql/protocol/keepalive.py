"""Make the options with which a gRPC client or server notices a peer that is frozen or cut off.

Each side sends a ping when it has received nothing for a while, and closes the connection if the answer is late. Two
kinds of healthy connection can look the same:

- During a short outage, the answer is delayed. So most of the time limit is spent waiting for the answer.
- On a slow link, a ping is queued behind the data that was sent before it. The side that receives the data has no
  reason to ping. The side that sends it gets a window update after every half of the receiver's flow-control window, so
  it doesn't ping either, as long as the window is small enough.
"""

from __future__ import annotations

from typing import Final

HAS_OTHER_SERVERS: Final = ("kvql-other-servers", "1")
"""The metadata of a client with several addresses. A server that is cut off from its store refuses such logins."""
STORE_HEALTH: Final = "kvql.store"
"""The name for which gRPC's health service answers NOT_SERVING while the server is cut off from its store."""
CLIENT_WINDOW_BYTES: Final = 4 << 20
"""The window that gRPC starts with by default. It can be this large because the server keeps its send queue short."""
SERVER_WINDOW_BYTES: Final = 1_400_000
"""A sender can go without a window update for half of this window plus the last MiB of a message. At 1 Mbit/s that
takes 14 seconds, and a client with several addresses gives up after 17. A smaller window would slow down uploads on
links with a long round trip."""


def keepalive(
    *, every_s: float, answer_s: float, window_bytes: int = CLIENT_WINDOW_BYTES
) -> tuple[tuple[str, int], ...]:
    """Return options that end a connection at most ``every_s + answer_s`` seconds after the peer's last sign.

    The connection survives an outage only if TCP recovers from it within ``answer_s``, because gRPC also uses that
    limit as the socket's ``TCP_USER_TIMEOUT`` (gRPC proposal A18).
    """
    return (
        ("grpc.keepalive_time_ms", round(every_s * 1000)),
        # older releases of gRPC wait for a ping's answer as long as the first option says, newer ones the second
        ("grpc.keepalive_timeout_ms", round(answer_s * 1000)),
        ("grpc.http2.ping_timeout_ms", round(answer_s * 1000)),
        ("grpc.http2.max_pings_without_data", 0),  # otherwise the pings of a quiet connection stop
        # gRPC would size the window by sending pings during a transfer, and apply the same time limit to them
        ("grpc.http2.bdp_probe", 0),
        ("grpc.http2.lookahead_bytes", window_bytes),
    )
