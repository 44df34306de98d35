"""Open the ports for Redis, PostgreSQL and HTTP, on a server that leads and on one that stands by."""

from __future__ import annotations

import socket
import ssl
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from kvql import errors
from kvql_server.executor import Executor
from kvql_server.frontends.grpc import listening
from kvql_server.frontends.grpc.calls import Service
from kvql_server.frontends.grpc.certificate_reload import Certificates
from kvql_server.frontends.grpc.forwarding import Forwarder
from kvql_server.frontends.grpc.server import Server
from kvql_server.frontends.grpc.tunnels import NOBODY_LEADS, POSTGRES, REDIS, Forwarded, TunnelEnd, TunnelStart
from kvql_server.frontends.postgres.server import PostgresListener, PostgresServer
from kvql_server.frontends.postgres.wire import failure
from kvql_server.frontends.redis.server import RedisServer
from kvql_server.frontends.shared.listener import Listener, listen
from kvql_server.serving import http_port
from kvql_server.system import exits
from kvql_server.system.config import address
from kvql_server.system.exits import StartError
from kvql_server.system.figures import Gauge
from kvql_server.system.settings import Settings


class RedisForwarder(TunnelStart):
    method = REDIS
    needs_tls = RedisServer.needs_tls
    nobody_leads = f"-LOADING {NOBODY_LEADS}\r\n".encode()


class PostgresForwarder(TunnelStart, PostgresListener[Forwarded]):
    method = POSTGRES
    nobody_leads = failure(errors.error(errors.UNAVAILABLE, NOBODY_LEADS), "FATAL")


@dataclass
class Ports:
    """The ports of a server, and their certificate. A server that stands by keeps them when it takes over."""

    host: str
    port: int
    unprinted: bool
    """Whether the ports are still to be printed."""
    certificates: Certificates | None = None
    listeners: dict[str, Listener[Any]] = field(default_factory=dict)
    """The listeners for ``redis`` and ``postgres``."""
    sockets: dict[str, list[socket.socket]] = field(default_factory=dict)
    """The sockets on which their clients wait while the server takes over."""
    http: http_port.HttpPort | None = None
    followed: tuple[int, float] | None = None
    """While the server stands by, the last revision that it has read, and when that was the newest one."""
    executor: Executor | None = None

    def open_http(self, settings: Settings) -> http_port.HttpPort | None:
        if settings.http and self.http is None:
            self.http = http_port.HttpPort(settings, self.certificates, self.gauges)
        return self.http

    def open_others(self, service: Service, server: Server) -> None:
        """Serve the clients of Redis and PostgreSQL. In etcd, other servers may forward some even without a port."""
        settings, hub = service.settings, None
        for name in ("redis", "postgres"):
            if getattr(settings, name) or service.lock.secret:
                port = _for_clients(name, settings, self.certificates, self.sockets.get(name))
                made = RedisServer(service, *port) if name == "redis" else PostgresServer(service, *port, hub)
                self.listeners[name], hub = made, made.hub
                server.add_generic_rpc_handlers(
                    (TunnelEnd(REDIS if name == "redis" else POSTGRES, made, service.lock.secret),)
                )

    def forward_others(self, forwarder: Forwarder, settings: Settings) -> None:
        """Accept the clients of Redis and PostgreSQL while the server stands by, and connect them to the leader."""
        for name, kind in (("redis", RedisForwarder), ("postgres", PostgresForwarder)):
            if getattr(settings, name):
                opened = _for_clients(name, settings, self.certificates)
                self.listeners[name] = kind(forwarder, settings, *opened)

    def gauges(self) -> Iterator[Gauge]:
        """Yield the figures that only a server has."""
        yield "leader", int(self.followed is None and (self.executor is None or self.executor.has_store))
        if self.followed is not None:
            yield "commits_total", self.followed[0]
            yield "lag_seconds", round(time.monotonic() - self.followed[1], 3)
        if self.certificates is not None:
            yield "certificate_days", round((self.certificates.end.timestamp() - time.time()) / 86_400, 1)

    def load_certificates(self, settings: Settings) -> Certificates | None:
        self.certificates = self.certificates or listening.certificates(settings, self.port)
        return self.certificates

    def lines(self, bound: int) -> list[str]:
        """Return the lines for ``--print-port``, but only once."""
        unprinted, self.unprinted = self.unprinted, False
        listeners = self.listeners.get("redis"), self.http, self.listeners.get("postgres")
        others = [str(one.port) for one in listeners if one is not None and one.port]
        return [str(bound), *others] if unprinted else []


def _for_clients(
    name: str, settings: Settings, certificates: Certificates | None, sockets: list[socket.socket] | None = None
) -> tuple[list[socket.socket], ssl.SSLContext | None, int]:
    """Open the port of the setting ``redis`` or ``postgres``, if it is set and there are no ``sockets`` yet. Returns
    the last arguments of a ``frontends.shared.listener.Listener``."""
    place, clients = (settings.redis, "Redis") if name == "redis" else (settings.postgres, "PostgreSQL")
    host, port = address(place, name) if place else address(settings.listen)
    if place and port < 0:
        raise StartError(f"setting {name} must be HOST:PORT", exits.USAGE)
    if place and not sockets:
        try:
            sockets = listen(host, port or listening.free_port(host))
        except OSError as e:
            raise StartError(
                f"cannot listen on {place} for {clients} clients: {e.strerror or e}; "
                f"choose another address with --{name}",
                exits.PORT_IN_USE,
            ) from e
    context = None if certificates is None else certificates.context()
    return sockets or [], context, listening.connections_max(host, port, settings)
