"""Run a server: open the store, create users and keys, listen, handle signals, and shut down.

If the server cannot start, its exit code says why (``docs/operations/messages.md``).
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import logging
import os
import signal
import socket
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, Final

import click
import grpc
from grpc_health.v1 import health, health_pb2, health_pb2_grpc

from kvql.v1 import kvql_pb2, kvql_pb2_grpc
from kvql_server.catalog import first_start, passwords, users
from kvql_server.catalog.records import Catalog
from kvql_server.catalog.tokens import Tokens
from kvql_server.engines import base, opening
from kvql_server.engines.opening import LockedEngine
from kvql_server.executor import Executor
from kvql_server.frontends.grpc import http_port, listening
from kvql_server.frontends.grpc.calls import Service
from kvql_server.frontends.grpc.certificate_reload import Certificates
from kvql_server.frontends.grpc.forwarding import Forwarder
from kvql_server.frontends.grpc.peers import Peers
from kvql_server.frontends.grpc.reception import Reception
from kvql_server.frontends.grpc.tunnels import PostgresForwarder, RedisForwarder, TunnelEnd
from kvql_server.frontends.grpc.urls import advertised_url, announce, local_url
from kvql_server.frontends.postgres.server import PostgresServer
from kvql_server.frontends.redis.server import RedisServer
from kvql_server.frontends.shared.listener import Listener
from kvql_server.request.idempotency import count_stored
from kvql_server.sql.history import retention
from kvql_server.system import audit, certs, exits, hangup, private_file, systemd
from kvql_server.system.clock import SystemClock
from kvql_server.system.config import address, is_loopback
from kvql_server.system.exits import StartError
from kvql_server.system.figures import Gauge
from kvql_server.system.settings import Settings

_LOG: Final = logging.getLogger("kvql.server")
_NAME: Final = "kvql.v1.Kvql"


@dataclass
class _Ports:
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

    def open_others(self, service: Service, server: grpc.aio.Server) -> None:
        """Serve the clients of Redis and PostgreSQL. In etcd, other servers may forward some even without a port."""
        settings, hub = service.settings, None
        for name in ("redis", "postgres"):
            if getattr(settings, name) or service.lock.secret:
                port = listening.for_clients(name, settings, self.certificates, self.sockets.get(name))
                made = RedisServer(service, *port) if name == "redis" else PostgresServer(service, *port, hub)
                self.listeners[name], hub = made, made.hub
                server.add_generic_rpc_handlers((TunnelEnd(made),))

    def gauges(self) -> Iterator[Gauge]:
        """Yield the figures that only a server has."""
        yield "leader", int(self.followed is None and (self.executor is None or self.executor.has_store))
        if self.followed is not None:
            yield "commits_total", self.followed[0]
            yield "lag_seconds", round(time.monotonic() - self.followed[1], 3)
        if self.certificates is not None:
            ends = certs.described(self.certificates.current)[1]
            yield "certificate_days", round((ends.timestamp() - time.time()) / 86_400, 1)

    def load_certificates(self, settings: Settings) -> Certificates | None:
        self.certificates = self.certificates or listening.certificates(settings, self.port)
        return self.certificates

    def lines(self, bound: int) -> list[str]:
        """Return the lines for ``--print-port``, but only once."""
        unprinted, self.unprinted = self.unprinted, False
        listeners = self.listeners.get("redis"), self.http, self.listeners.get("postgres")
        others = [str(one.port) for one in listeners if one is not None and one.port]
        return [str(bound), *others] if unprinted else []


def open_engine(
    settings: Settings,
    clock: SystemClock,
    on_leader: Callable[[Any, bool], None] = lambda leader, lives: None,
    own_url: Callable[[], str] = lambda: "",
    on_follow: Callable[[tuple[int, float]], None] = lambda followed: None,
) -> LockedEngine:
    """Open the storage engine that the settings name. Raises StartError if the store cannot be used.

    If another server has opened a store in etcd, wait until it ends; ``on_leader`` is called with each such server,
    and with whether it lives. ``own_url`` returns the URL of this server, as soon as it is known.
    """
    if settings.engine == "memory":
        return opening.in_memory(clock)
    options: dict[str, Any] = {"sync": settings.sync, "checkpoint_interval_s": settings.checkpoint_interval_s}
    try:
        if not settings.in_etcd:
            return _open_folder(settings, clock, options)
        keep = partial(retention.keep_in_copy, catalog=Catalog())
        return opening.in_etcd(
            settings.engine,
            clock,
            on_leader=on_leader,
            own_url=own_url,
            keep_history=keep,
            on_follow=on_follow,
            **options,
        )
    except base.BadAddress as e:
        raise StartError(f"setting engine: {e}", exits.USAGE) from e
    except base.Locked as e:
        raise StartError(str(e), exits.LOCKED) from e
    except base.EngineError as e:
        raise engine_failed(e) from e
    except OSError as e:
        file = f"{e.filename}: " if e.filename else ""
        what = f"open the store in etcd: {file}" if settings.in_etcd else f"use the folder {settings.data}: "
        raise StartError(f"cannot {what}{e.strerror or e}", exits.FOLDER) from e


async def open_mongodb(settings: Settings, clock: SystemClock) -> LockedEngine:
    """Open the store in MongoDB that the settings name. Raises StartError if it cannot be used."""
    usual = Settings()
    for name in ("sync", "checkpoint_interval_s", "max_bytes"):
        if getattr(settings, name) != getattr(usual, name):
            raise StartError(f"setting {name} does not apply to a store in MongoDB; leave it out", exits.USAGE)
    try:
        return await opening.in_mongodb(settings.engine, clock)
    except base.BadAddress as e:
        raise StartError(f"setting engine: {e}", exits.USAGE) from e
    except base.EngineError as e:
        raise engine_failed(e) from e


def _open_folder(settings: Settings, clock: SystemClock, options: dict[str, Any]) -> LockedEngine:
    folder = Path(settings.data)
    if folder.exists() and private_file.is_foreign(folder.stat()):
        raise StartError(f"the folder {settings.data} belongs to another user, and so do its users", exits.FOLDER)
    engine = opening.in_folder(settings.data, clock, **options)
    # change the permissions of the folder only now, because the engine has checked that it is a store
    if not private_file.close_folder(folder):
        _LOG.warning("other users can read the folder %s; run as its owner: chmod 700 %s", folder, folder)
    return engine


def engine_failed(error: base.EngineError) -> StartError:
    """Convert an error of the storage engine, during the start or the shutdown of the server, to a StartError with the
    right exit code."""
    match error:
        case base.StoreFull():
            code = exits.FULL
        case base.DiskFailed():
            code = exits.DISK
        case base.Unusable() | base.Unreachable():
            code = exits.FOLDER
        case base.OutcomeUnknown():
            code = exits.STOPPED
        case _:
            code = exits.DAMAGED
    return StartError(str(error), code)


def read_users(settings: Settings, *, public: bool) -> list[users.Listed]:
    """Read the users in users.json, and replace plain passwords in it by hashes. Raises StartError if other machines
    can reach the server (``public``) and a user has a default password."""
    path = Path(settings.data) / "users.json"
    try:
        listed = users.read(path)
        for user in listed:
            plain = not passwords.is_hash(user.password)
            if (plain or public) and user.is_known_default:
                if public:
                    raise users.UsersFileError(
                        f"user {user.name} in {path} has a password that everybody knows; set another one before"
                        " listening outside this machine: kvql-server users passwd"
                    )
                _LOG.warning(
                    "user %s has a password that everybody knows; change it: kvql-server users passwd", user.name
                )
        return users.hash_in_place(path, listed)
    except users.UsersFileError as e:
        raise StartError(str(e), exits.USERS) from e
    except OSError as e:
        raise StartError(f"cannot rewrite {path}: {e.strerror or e}", exits.USERS) from e


async def serve(settings: Settings, *, print_port: bool) -> int:
    """Run the server until a signal or a failure. Returns the exit code."""
    host, port = address(settings.listen)
    if settings.advertise:
        address(settings.advertise, "advertise")
    http_port.check(settings)
    public = _is_public(settings)
    if settings.plain_text and public:
        raise StartError("plain text is for loopback and Unix sockets only; leave out --plain-text", exits.USAGE)
    if public and (commands := first_start.commands_needed(settings)):
        needed = "a server that other machines can reach needs certificates and a user; run first:"
        raise StartError("\n  ".join((needed, *commands)), exits.CERTIFICATES)
    ports = _Ports(host, port, print_port)
    if not certs.are_missing(Path(settings.certs)):
        ports.load_certificates(settings)  # if the certificates are invalid, stop before any file is created
    clock = SystemClock()
    if settings.in_etcd:
        read_users(settings, public=public)  # hash passwords now, not when this server takes over
        engine = await _open_or_forward(settings, clock, ports)
    else:
        engine = await open_mongodb(settings, clock) if settings.in_mongodb else open_engine(settings, clock)
    try:
        try:
            return await _serve_engine(settings, engine, clock, ports)
        finally:
            await engine.close()
    except base.EngineError as e:
        raise engine_failed(e) from e


async def _open_or_forward(settings: Settings, clock: SystemClock, ports: _Ports) -> Any:
    """Open a store in etcd, and return the engine. While another server leads, listen already, and forward all calls to
    that server."""
    loop = asyncio.get_running_loop()
    # contains each new leader with whether it lives, None after SIGHUP, and at the end the engine or an exception
    events: asyncio.Queue[Any] = asyncio.Queue()

    def report(event: Any) -> None:
        loop.call_soon_threadsafe(events.put_nowait, event)

    def on_follow(followed: tuple[int, float]) -> None:
        ports.followed = followed

    def work() -> None:
        try:
            report(open_engine(settings, clock, lambda *state: report(state), lambda: url, on_follow))
        except Exception as e:  # noqa: BLE001 - the event loop raises it again, below
            report(e)

    on_follow((0, time.monotonic()))
    forwarder, server, url, bound, state = Forwarder(settings), None, "", 0, None
    hangup.also(lambda: report(None) if forwarder.leader else None)
    threading.Thread(target=work, name="kvql-open", daemon=True).start()
    try:
        while True:
            event = await events.get()
            state = state if event is None else event
            if isinstance(state, Exception):
                raise state
            if not isinstance(state, tuple):
                ports.sockets = {name: one.release() for name, one in ports.listeners.items()}
                return state
            leader, lives = state
            await forwarder.follow(leader.url, leader.token)
            if server is None and leader.url:
                host, port, certificates = ports.host, ports.port, ports.load_certificates(settings)
                server = listening.listener(settings, host, port)
                server.add_generic_rpc_handlers((forwarder,))
                bound = listening.bind(server, listening.credentials(settings, port, certificates), host, port)
                ports.port = port if port < 0 else bound
                await server.start()
                for name, kind in (("redis", RedisForwarder), ("postgres", PostgresForwarder)):
                    if getattr(settings, name):
                        opened = listening.for_clients(name, settings, certificates)
                        ports.listeners[name] = kind(forwarder, settings, *opened)
                ports.open_http(settings)
                url = advertised_url(settings, host, ports.port)
                _LOG.info("the others reach this server at %s; calls are forwarded to the leader", url)
            if lives and leader.url:  # after a leader was killed, nobody answers until a server has taken over
                _print(ports.lines(bound))
                systemd.notify(systemd.READY)
    finally:
        await forwarder.follow("", "")
        if server is not None:
            await server.stop(None)


def _is_public(settings: Settings) -> bool:
    """Return whether other machines can reach the server."""
    places = {"listen": settings.listen, "redis": settings.redis, "http": settings.http, "postgres": settings.postgres}
    return not all(is_loopback(*address(place, name)) for name, place in places.items() if place)


async def _serve_engine(settings: Settings, engine: LockedEngine, clock: SystemClock, ports: _Ports) -> int:
    host, port = ports.host, ports.port
    executor = Executor(engine, clock, settings)
    ports.followed, ports.executor = None, executor
    executor.sessions.figures.sources.append(ports.gauges)
    await executor.start()
    await count_stored(engine, executor.sessions)
    await _make_users(engine, settings, port)
    certificates = ports.load_certificates(settings)
    tokens = Tokens(engine, executor.catalog, settings.token_lifetime_s, settings.refresh_lifetime_s, clock)
    await engine.synced(await tokens.load())
    service = Service(engine, executor, tokens, settings, engine.lock)
    server, healthy = _grpc_server(settings, service, host, port)
    bound = listening.bind(server, listening.credentials(settings, port, certificates), host, port)
    ports.open_others(service, server)
    if (http := ports.open_http(settings)) is not None:
        http.lead(service)
    if executor.peers is not None:
        server.add_generic_rpc_handlers((others := Peers(executor.peers, settings),))
        executor.peers.meet(advertised_url(settings, host, port if port < 0 else bound), others.send)
    await server.start()
    maintenance = [asyncio.create_task(work) for work in (service.tick(), service.show_gateways())]
    place = f"unix:{host}" if port < 0 else f"{host}:{bound}"
    audit.event("start", "ok", actor="kvql-server", what=place)
    url = local_url(host, port if port < 0 else bound)
    announced = advertised_url(settings, host, port if port < 0 else bound)
    command = None
    if is_loopback(host, port) and not settings.plain_text:
        command = await first_start.connect_command(engine, settings, url)
    announce(engine.lock, announced, command or "")
    if settings.in_etcd:
        _LOG.info("this server leads; the others reach it at %s", announced)
    lines = ports.lines(bound)
    if command:
        shown = ["to connect:", f"  {command}", *([] if http is None else [f"  {http.url}"])]
        # on a terminal, an empty line before and after the command separates it from the log
        lines += ["", *shown, ""] if sys.stdout is not None and sys.stdout.isatty() else shown
    # tell the garbage collector to ignore the objects that exist now, because they live as long as the server
    gc.collect(1)  # a full collection takes some tenths of a second, in which a server that takes over answers nobody
    gc.freeze()
    # a full garbage collection can stop the server for 0.2 s, so it runs only every ten minutes (``Service.tick``)
    gc.set_threshold(*gc.get_threshold()[:2], listening.INT_MAX)
    try:
        return await _until_stopped(settings, service, server, healthy, lines)
    finally:
        for task in maintenance:
            task.cancel()
        for listener in ports.listeners.values():
            listener.close()
        if http is not None:
            http.close()
        service.close()
        audit.event("stop", "ok", actor="kvql-server", what=place)


async def _make_users(engine: Any, settings: Settings, port: int) -> None:
    """Create the users that are listed in users.json. If only this machine can reach the server and there is no user,
    create an administrator and certificates."""
    public = _is_public(settings)
    listed = read_users(settings, public=public)
    if public:
        await _refuse_known_passwords(engine)
    created, revision = await users.apply(engine, listed)
    if not public:
        made, at = await _first_start(engine, settings, tls=port >= 0 and not settings.plain_text)
        created, revision = created + made, max(revision, at)
    await engine.synced(revision)
    for name in created:
        audit.event("create_user", "ok", actor="kvql-server", what=name)
    if not await users.listing(engine):
        _LOG.warning("there is no user yet; stop the server and run: %s", first_start.add_user(settings))


async def _first_start(engine: Any, settings: Settings, *, tls: bool) -> tuple[list[str], int]:
    try:
        return await first_start.complete(engine, settings, tls=tls)
    except users.UsersFileError as e:
        raise StartError(str(e), exits.USERS) from e
    except certs.CertificateError as e:
        raise StartError(str(e), exits.CERTIFICATES) from e
    except OSError as e:
        raise StartError(f"cannot write {e.filename}: {e.strerror or e}", exits.FOLDER) from e


async def _refuse_known_passwords(engine: Any) -> None:
    for name, user in await users.listing(engine):
        known = passwords.DEFAULTS.get(name)
        if known is not None and passwords.verify(known, user.hash):
            raise StartError(
                f"user {name} still has the password that everybody knows; set another one before listening outside"
                f" this machine: kvql-server users passwd {name}",
                exits.USERS,
            )


def _grpc_server(
    settings: Settings, service: Service, host: str, port: int
) -> tuple[grpc.aio.Server, health.aio.HealthServicer]:
    server = listening.listener(settings, host, port, [Reception(service)])
    kvql_pb2_grpc.add_KvqlServicer_to_server(service, server)
    healthy = health.aio.HealthServicer()
    health_pb2_grpc.add_HealthServicer_to_server(healthy, server)
    if settings.reflection:
        from grpc_reflection.v1alpha import reflection

        names = (_NAME, health.SERVICE_NAME, reflection.SERVICE_NAME)
        assert kvql_pb2.DESCRIPTOR.services_by_name
        reflection.enable_server_reflection(names, server)
    return server, healthy


async def _until_stopped(
    settings: Settings,
    service: Service,
    server: grpc.aio.Server,
    healthy: health.aio.HealthServicer,
    lines: Sequence[str],
) -> int:
    stop = asyncio.Event()
    loop = asyncio.get_running_loop()

    def on_signal() -> None:
        if stop.is_set():
            os._exit(1)  # the second signal ends the server without waiting for running requests
        stop.set()

    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, on_signal)
    await _set_health(healthy, serves=True)
    _print(lines)
    systemd.notify(systemd.READY)
    stopped: asyncio.Future[Any] = asyncio.create_task(stop.wait())
    failed: asyncio.Future[Any] = service.failed
    serves = True
    while not (await asyncio.wait([stopped, failed], timeout=0.5, return_when=asyncio.FIRST_COMPLETED))[0]:
        if serves != service.executor.has_store:
            await _set_health(healthy, serves=(serves := not serves))
    systemd.notify(systemd.STOPPING)
    await healthy.enter_graceful_shutdown()
    service.stop_serving()
    if service.failed.done():
        stopped.cancel()
        sys.stderr.write(f"kvql-server: stopped: {service.failed.result()}\n")
        _LOG.error("the engine has stopped: %s", service.failed.result())
        service.end_sessions()
        await server.stop(1.0)
        return exits.STOPPED
    await _drain(settings, service)
    service.end_sessions()
    await server.stop(1.0)
    return 0


async def _set_health(healthy: health.aio.HealthServicer, *, serves: bool) -> None:
    states = health_pb2.HealthCheckResponse
    for name in ("", _NAME):
        await healthy.set(name, states.SERVING if serves else states.NOT_SERVING)


def _print(lines: Sequence[str]) -> None:
    with contextlib.suppress(OSError):  # ignore the error if standard output is closed
        click.echo("\n".join(lines), nl=bool(lines))


async def _drain(settings: Settings, service: Service) -> None:
    """Wait until all running requests have ended, but at most ``shutdown_grace_s`` seconds."""
    ends = asyncio.get_running_loop().time() + settings.shutdown_grace_s
    while service.busy and asyncio.get_running_loop().time() < ends:  # noqa: ASYNC110 - the process ends soon
        await asyncio.sleep(0.02)
