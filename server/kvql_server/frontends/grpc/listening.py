"""Open the port for gRPC, load its certificate, and share the open files of the process among all ports."""

from __future__ import annotations

import contextlib
import ipaddress
import os
import socket
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import grpc

from kvql.protocol.keepalive import SERVER_WINDOW_BYTES, keepalive
from kvql_server.frontends.grpc.certificate_reload import Certificates
from kvql_server.frontends.grpc.send_queue import limit_send_queue
from kvql_server.system import certs, exits, hangup
from kvql_server.system.exits import StartError
from kvql_server.system.os_calls import native
from kvql_server.system.settings import Settings

INT_MAX: Final = 2**31 - 1
_OWN_FILES: Final = 128
"""The number of open files that the storage engine may need. The other files are for connections."""
_PICKED_UP_S: Final = 3_600
"""The time, in seconds, that a call may wait for an overloaded server. Clients have shorter limits of their own."""


def certificates(settings: Settings, port: int) -> Certificates | None:
    """Load the server's certificate, unless no client uses TLS. From now on, SIGHUP reloads it."""
    plain = settings.plain_text or port < 0
    if plain and (
        not (settings.redis or settings.http or settings.postgres) or certs.are_missing(Path(settings.certs))
    ):
        return None
    try:
        loaded = Certificates(Path(settings.certs))
    except certs.CertificateError as e:
        raise StartError(str(e), exits.CERTIFICATES) from e
    hangup.also(loaded.reload)
    return loaded


def credentials(settings: Settings, port: int, certificates: Certificates | None) -> grpc.ServerCredentials | None:
    """Return the credentials for gRPC, or None if its connections are not encrypted."""
    return None if certificates is None or settings.plain_text or port < 0 else certificates.credentials()


def connections_max(host: str, port: int, settings: Settings) -> int:
    """Let this process open as many files as the system allows. Returns the maximum number of connections for each
    address on which the server listens."""
    files = native.allow_files(INT_MAX)
    # gRPC counts connections for each address on which it listens; localhost always has two addresses
    addresses = 2 if host == "localhost" else 1
    with contextlib.suppress(OSError):  # ignore an unknown host here: the server reports it when it starts to listen
        addresses = max(addresses, len(socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)))
    others = sum(map(bool, (settings.redis, settings.http, settings.postgres)))
    return min(max(files - _OWN_FILES, files // 2) // (addresses + others), INT_MAX)


def listener(
    settings: Settings, host: str, port: int, interceptors: Sequence[grpc.aio.ServerInterceptor] = ()
) -> grpc.aio.Server:
    most = connections_max(host, port, settings)
    handshake_ms = int(settings.handshake_timeout_s * 1000)
    # the other ports cannot count less than a second, and gRPC has 32 bits for its milliseconds
    silence_s = min(max(settings.client_timeout_s, 1), INT_MAX / 1000)
    return grpc.aio.server(
        interceptors=interceptors,
        options=[
            ("grpc.so_reuseport", 0),
            ("grpc.max_receive_message_length", settings.message_bytes_max),
            ("grpc.max_send_message_length", settings.message_bytes_max),
            *keepalive(every_s=silence_s * 0.25, answer_s=silence_s * 0.75, window_bytes=SERVER_WINDOW_BYTES),
            ("grpc.http2.min_ping_interval_without_data_ms", 10_000),
            ("grpc.keepalive_permit_without_calls", 1),
            ("grpc.http2.max_ping_strikes", 5),
            ("grpc.server_handshake_timeout_ms", handshake_ms),
            ("grpc.max_connection_idle_ms", int(settings.connection_idle_s * 1000)),
            ("grpc.max_allowed_incoming_connections", most),
            # the number of calls that may wait for the event loop; above it, gRPC cancels some at random (its default
            # is 1,000)
            ("grpc.server.max_pending_requests", 2 * settings.calls_max),
            ("grpc.server.max_pending_requests_hard_limit", 4 * settings.calls_max),
            # the time that a call may wait for the event loop; after that, gRPC cancels the call (its default is 30 s)
            ("grpc.server_max_unrequested_time_in_server", _PICKED_UP_S),
            # Allow each connection as many calls as the whole server. With a lower limit, a new client that does not
            # know the limit yet could exceed it, and its calls would fail.
            ("grpc.max_concurrent_streams", settings.calls_max),
        ],
    )


def bind(server: grpc.aio.Server, credentials: grpc.ServerCredentials | None, host: str, port: int) -> int:
    if port > 0:
        _check_free(host, port)
    port = port or free_port(host)
    place = f"unix:{host}" if port < 0 else f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    try:
        bound = server.add_insecure_port(place) if credentials is None else server.add_secure_port(place, credentials)
    except RuntimeError:
        bound = 0
    if not bound:
        raise StartError(
            f"cannot listen on {place}: the address is in use or not on this machine; choose another with --listen",
            exits.PORT_IN_USE,
        )
    if port < 0:
        os.chmod(host, 0o600)
    else:
        limit_send_queue(bound)
    return bound


def free_port(host: str) -> int:
    """Return a port that is free on all addresses, or 0 if the system can choose it. For a name, the system would look
    only at the first address: for ``localhost``, gRPC would listen on ::1 alone if the port is taken on 127.0.0.1."""
    with contextlib.suppress(ValueError):
        ipaddress.ip_address(host)
        return 0
    if not socket.has_dualstack_ipv6():
        return 0
    with socket.socket(socket.AF_INET6) as probe:
        probe.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        probe.bind(("::", 0))
        return int(probe.getsockname()[1])


def _check_free(host: str, port: int) -> None:
    """Raise StartError if another program uses the port on any address of the host. gRPC would silently listen only on
    the other addresses."""
    for family, kind, protocol, _, where in socket.getaddrinfo(host, port, type=socket.SOCK_STREAM):
        with socket.socket(family, kind, protocol) as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                probe.bind(where)
            except OSError as e:
                if e.errno in (98, 48):
                    message = f"port {port} on {host} is in use; choose another with --listen"
                    raise StartError(message, exits.PORT_IN_USE) from None
