"""Offer the store to clients as a gRPC service.

``call_interceptor`` receives each call, checks its token, and parses its message. ``calls`` handles logins and single
requests, ``session`` handles streams of requests, and ``watches`` the stream of events of a WATCH.
They pass requests to the package ``executor``, and encode the results with ``answers``.
"""

from kvql_server.frontends.grpc.calls import Service

__all__ = ["Service"]
