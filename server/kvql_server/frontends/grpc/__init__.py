"""Serve KVQL's own protocol, as a gRPC service (``docs/internals/protocol.md``).

Start with ``session``, which serves the stream that carries most of a client's requests. Each request belongs to a
*lane*, whose requests run in order (``request_queues``). The session passes them to the package ``executor``, and
encodes the results with ``frontends.shared.answers``.

- ``server`` creates the gRPC server. ``call_interceptor`` receives each call, checks its token and parses its message.
- ``calls`` implements the service's methods, including logins. It leaves individual requests to ``single``, and the
  events of a WATCH to ``watches``.
- ``prepared`` keeps a session's prepared statements, and ``hand_over`` moves a large result to a call of its own.
- On a standby server, ``forwarding`` passes calls on to the leader, and ``tunnels`` serves Redis and PostgreSQL
  clients.
"""

from kvql_server.frontends.grpc.calls import Service

__all__ = ["Service"]
