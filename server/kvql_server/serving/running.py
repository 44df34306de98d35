"""Run a server: open the store, create users and keys, listen, handle signals, and shut down.

If the server cannot start, its exit code says why (``docs/reference/cli.md``).
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import logging
import os
import signal
import sys
import threading
import time
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final

import click

from kvql import __version__
from kvql.support.packages import install_hint
from kvql_server.catalog import first_start
from kvql_server.catalog.tokens import Tokens
from kvql_server.engines import admin_interface, base, python_gc_tuning
from kvql_server.engines.opening import LockedEngine
from kvql_server.executor import Executor
from kvql_server.frontends.grpc import listening
from kvql_server.frontends.grpc.calls import Service
from kvql_server.frontends.grpc.forwarding import Forwarder
from kvql_server.frontends.grpc.peers import Peers
from kvql_server.frontends.grpc.server import Health, Server, grpc_server, set_health, set_store_health
from kvql_server.frontends.grpc.urls import advertised_url, announce, local_url
from kvql_server.frontends.redis.scripts.process import lupa_folder
from kvql_server.request.idempotency import count_stored
from kvql_server.serving import damage, http_port, known_stores
from kvql_server.serving.backup_process import BackupProcess
from kvql_server.serving.first_users import is_public, make_users, read_users
from kvql_server.serving.ports import Ports
from kvql_server.serving.slow_steps import startup_step
from kvql_server.serving.store import engine_failed, keep_ballast, open_engine, open_mongodb, refuse_forgotten_engine
from kvql_server.sql.history import retention
from kvql_server.system import audit, certs, exits, hangup, systemd
from kvql_server.system.clock import SystemClock
from kvql_server.system.config import address, is_loopback
from kvql_server.system.exits import StartError
from kvql_server.system.reloading import Reloader
from kvql_server.system.settings import Settings

_LOG: Final = logging.getLogger("kvql.server")


async def serve(reloader: Reloader, *, print_port: bool) -> int:
    """Run the server until a signal or a failure. Returns the exit code."""
    # The event loop would list each generator, only to close it at the end. A query has dozens of them.
    sys.set_asyncgen_hooks(firstiter=None)
    settings = reloader.settings
    host, port = address(settings.listen)
    if settings.advertise:
        address(settings.advertise, "advertise")
    http_port.check(settings)
    if settings.redis and lupa_folder() is None:  # without scripts, some libraries silently lose updates
        raise StartError(f"--redis requires the lupa package; {install_hint('lupa')}", exits.USAGE)
    backup = BackupProcess(settings)
    public = is_public(settings)
    if settings.plain_text and public:
        raise StartError(
            "--plain-text is only allowed on loopback addresses and Unix sockets; remove it to use TLS", exits.USAGE
        )
    if public and (commands := first_start.commands_needed(settings)):
        needed = "the server needs certificates and a user before it can accept remote connections; first run:"
        raise StartError("\n  ".join((needed, *commands)), exits.CERTIFICATES)
    ports = Ports(host, port, print_port)
    if not certs.are_missing(Path(settings.certs)):
        ports.load_certificates(settings)  # if the certificates are invalid, stop before any file is created
    if "engine" not in reloader.sources:
        refuse_forgotten_engine(settings)
    with startup_step("checking the backup's destination"):
        backup.check_destination()
    clock = SystemClock()
    damage.watch()
    if settings.in_etcd:
        with startup_step("reading the users"):
            read_users(settings, public=public)  # hash passwords now, not when this server takes over
        with startup_step("loading the store from etcd or waiting as a standby"):
            engine = await _open_or_forward(settings, clock, ports)
    elif settings.in_mongodb:
        with startup_step("opening the store in MongoDB"):
            engine = await open_mongodb(settings, clock, is_server=True)
    else:
        with startup_step("opening the store and replaying its log"):
            engine = open_engine(settings, clock, is_server=True)
    try:
        try:
            return await _serve_engine(reloader, engine, clock, ports, backup)
        finally:
            await engine.close()
    except base.EngineError as e:
        raise engine_failed(e) from e
    finally:
        backup.stop()


async def _open_or_forward(settings: Settings, clock: SystemClock, ports: Ports) -> Any:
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
            report(open_engine(settings, clock, lambda *state: report(state), lambda: url, on_follow, is_server=True))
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
                known_stores.remember(settings)
                ports.forward_others(forwarder, settings)
                ports.open_http(settings)
                url = advertised_url(settings, host, ports.port)
                _LOG.info("KVQL %s is on standby at %s, forwarding requests to the leader", __version__, url)
            if lives and leader.url:  # after a leader was killed, nobody answers until a server has taken over
                _print(ports.lines(bound))
                systemd.notify(systemd.READY)
    finally:
        await forwarder.follow("", "")
        if server is not None:
            await server.stop(None)


def _pass_on(settings: Settings, executor: Executor) -> None:
    """Give the settings that can be reloaded to the parts that keep a copy of them, and to cached statements."""
    executor.pipeline.policy.renew()
    executor.pipeline.meter.log_above(settings.slow_statement_s)
    executor.space.limit(settings.max_bytes if executor.peers is None else 0)
    executor.sessions.limit(settings.user_bytes_max, settings.lock_idle_s)
    if (archiving := admin_interface.archiving(executor.engine)) is not None:
        archiving.limit_history_memory(settings.history_memory_bytes)


async def _serve_engine(
    reloader: Reloader, engine: LockedEngine, clock: SystemClock, ports: Ports, backup: BackupProcess
) -> int:
    settings = reloader.settings
    host, port = ports.host, ports.port
    with contextlib.closing(engine.snapshot()) as snapshot:
        is_new_store = snapshot.revision == 0
    executor = Executor(engine, clock, settings)
    ports.followed, ports.executor = None, executor
    executor.sessions.figures.sources += [ports.gauges, damage.gauges, partial(backup.gauges, engine)]
    executor.sessions.reloader = reloader
    reloader.follow(lambda: _pass_on(settings, executor))
    with startup_step("loading the catalog and building missing unique indexes"):
        await executor.start()
        if settings.history:
            await retention.choose(engine, executor.catalog, settings.history)
    with startup_step("counting the results saved for client retries"):
        await count_stored(engine, executor.sessions)
    with startup_step("setting up users and certificates"):
        await make_users(engine, settings, port, is_new_store=is_new_store)
        certificates = ports.load_certificates(settings)
    known_stores.remember(settings)
    tokens = Tokens(
        engine,
        executor.catalog,
        settings.token_lifetime_s,
        settings.refresh_lifetime_s,
        clock,
        settings.message_bytes_max,
        settings.data if settings.engine == "hashtable" else "",
    )
    with startup_step("loading the signing keys"):
        await engine.synced(await tokens.load())
    service = Service(engine, executor, tokens, settings, engine.lock)
    with startup_step("opening the ports"):
        server, healthy = grpc_server(settings, service, host, port)
        bound = listening.bind(server, listening.credentials(settings, port, certificates), host, port)
        ports.open_others(service, server)
        if (http := ports.open_http(settings)) is not None:
            http.lead(service)
    if executor.peers is not None:
        server.add_generic_rpc_handlers((others := Peers(executor.peers, settings),))
        executor.peers.meet(advertised_url(settings, host, port if port < 0 else bound), others.send)
    if (shared_locks := executor.locks.shared) is not None:
        shared_locks.publisher.url = advertised_url(settings, host, port if port < 0 else bound)
    await server.start()
    backup.start()
    maintenance = [
        asyncio.create_task(work) for work in (service.tick(), keep_ballast(settings), service.show_gateways())
    ]
    place = f"unix:{host}" if port < 0 else f"{host}:{bound}"
    audit.event("start", "ok", actor="kvql-server", what=place)
    url = local_url(host, port if port < 0 else bound)
    announced = advertised_url(settings, host, port if port < 0 else bound)
    command = None
    if is_loopback(host, port) and not settings.plain_text:
        command = await first_start.connect_command(engine, settings, url)
    announce(engine.lock, announced, command or "")
    if settings.in_etcd:
        _LOG.info("this server is the leader; its advertised address is %s", announced)
    lines = ports.lines(bound)
    if command:
        shown = ["to connect:", f"  {command}", *([] if http is None else [f"  {http.url}"])]
        # on a terminal, an empty line before and after the command separates it from the log
        lines += ["", *shown, ""] if sys.stdout is not None and sys.stdout.isatty() else shown
    # tell the garbage collector to ignore the objects that exist now, because they live as long as the server
    gc.collect(1)  # a full collection takes some tenths of a second, in which a server that takes over answers nobody
    gc.freeze()
    python_gc_tuning.hide_all_json()
    # a full garbage collection stops the server for a moment, so it runs only every ten minutes (``Service.tick``)
    gc.set_threshold(*gc.get_threshold()[:2], listening.INT_MAX)
    try:
        return await _until_stopped(settings, service, server, healthy, place, lines)
    finally:
        for task in maintenance:
            task.cancel()
        for listener in ports.listeners.values():
            listener.close()
        if http is not None:
            http.close()
        service.close()
        if shared_locks is not None:
            await shared_locks.close()
        audit.event("stop", "ok", actor="kvql-server", what=place)


async def _until_stopped(
    settings: Settings, service: Service, server: Server, healthy: Health, place: str, lines: Sequence[str]
) -> int:
    stop = asyncio.Event()
    loop = asyncio.get_running_loop()

    def on_signal() -> None:
        if stop.is_set():
            os._exit(1)  # the second signal ends the server without waiting for running requests
        stop.set()

    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, on_signal)
    await set_health(healthy, serves=True)
    await set_store_health(healthy, is_cut_off=False)
    _LOG.info("KVQL %s is ready to accept connections on %s", __version__, place)
    _print(lines)
    systemd.notify(systemd.READY)
    stopped: asyncio.Future[Any] = asyncio.create_task(stop.wait())
    failed: asyncio.Future[Any] = service.failed
    serves = True
    is_cut_off = False
    while not (await asyncio.wait([stopped, failed], timeout=0.5, return_when=asyncio.FIRST_COMPLETED))[0]:
        if is_cut_off != service.is_cut_off:
            is_cut_off = service.is_cut_off
            await set_store_health(healthy, is_cut_off=is_cut_off)
        if serves != service.executor.has_store:
            await set_health(healthy, serves=(serves := not serves))
    systemd.notify(systemd.STOPPING)
    # not for the store's health, because clients would leave with their running transactions
    await set_health(healthy, serves=False)
    service.stop_serving()
    if service.failed.done():
        stopped.cancel()
        sys.stderr.write(f"kvql-server: stopped: {service.failed.result()}\n")
        _LOG.error("the storage engine has stopped: %s", service.failed.result())
        service.end_sessions()
        await server.stop(1.0)
        return exits.STOPPED
    await _drain(settings, service)
    service.end_sessions()
    await server.stop(1.0)
    return 0


def _print(lines: Sequence[str]) -> None:
    with contextlib.suppress(OSError):  # ignore the error if standard output is closed
        click.echo("\n".join(lines), nl=bool(lines))


async def _drain(settings: Settings, service: Service) -> None:
    """Wait until all running requests have ended, but at most ``shutdown_grace_s`` seconds."""
    ends = asyncio.get_running_loop().time() + settings.shutdown_grace_s
    while service.busy and asyncio.get_running_loop().time() < ends:  # noqa: ASYNC110 - the process ends soon
        await asyncio.sleep(0.02)
