"""Define the command ``kvql-server gateway``."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import signal
import socket
from typing import TYPE_CHECKING, Final

import click

from kvql.errors import Error
from kvql.support import imports
from kvql.support.packages import install_hint
from kvql_server.system import audit, config, event_loop, hangup, systemd
from kvql_server.system.exits import FAILED, PORT_IN_USE, USAGE, fail

if TYPE_CHECKING:
    from uvicorn import Server

    from kvql_server.frontends.gateway.memcached import Memcached
    from kvql_server.frontends.gateway.source import Source

_LOG: Final = logging.getLogger("kvql.gateway")
_MEBIBYTE: Final = 1024 * 1024


@click.command()
@click.argument("url", metavar="URL")
@click.option(
    "--listen", default="127.0.0.1:8080", show_default=True, metavar="HOST:PORT", help="Address to listen on."
)
@click.option("--ca", metavar="FILE", help="CA certificate used to verify the servers (or set KVQL_CA).")
@click.option(
    "--memory",
    default=1024,
    show_default=True,
    type=click.IntRange(1),
    metavar="MB",
    help="Memory limit for cached data.",
)
@click.option(
    "--stale", default=30.0, show_default=True, type=click.FloatRange(1), metavar="SECONDS",
    help="How long to keep serving the last known values when no server is reachable.",
)  # fmt: skip
@click.option(
    "--memcached", metavar="HOST:PORT,…", help="memcached nodes to fill, exactly as listed in the nginx configuration."
)
@click.option(
    "--memcached-expiry", "expiry", default=60, show_default=True, type=click.IntRange(1, 86_400), metavar="SECONDS",
    help="Maximum time to keep a value in memcached.",
)  # fmt: skip
def gateway(
    url: str, listen: str, ca: str | None, memory: int, stale: float, memcached: str | None, expiry: int
) -> None:
    """Serve public namespaces over HTTP.

    URL has the form kvql://USER@HOST:PORT. For a cluster, list all its servers. The password is read from
    KVQL_PASSWORD. The user must have the gateway role, and must not be an administrator. SIGHUP reopens the log.
    """
    hangup.listen()
    from kvql.client.opening import access_of
    from kvql.transport.target import parse_target

    audit.start_logging("text", "info")
    try:
        target = parse_target(url)
        if not target.remote:
            fail(f"{url} is not a server URL; use kvql://USER@HOST:PORT", USAGE)
        address = config.address(listen, "--listen")
        nodes = memcached.split(",") if memcached else []
        for node in nodes:
            config.address(node, "--memcached")
        access = access_of(target, user=None, password=None, ca=ca, insecure=False, timeout=10.0)
    except (Error, config.SettingsError) as e:
        fail(str(e), USAGE)
    try:
        from kvql_server.frontends.gateway import http
    except ModuleNotFoundError as e:
        fail(f"the gateway requires {e.name}; {install_hint('uvicorn', 'httptools')}", FAILED)
    from kvql_server.frontends.gateway.answers import Answers
    from kvql_server.frontends.gateway.copies import Memory, ServerClock
    from kvql_server.frontends.gateway.memcached import Memcached
    from kvql_server.frontends.gateway.source import Refused, Source

    imports.load_all()
    try:
        listening = http.listening(*address)
    except OSError as e:
        fail(f"cannot listen on {listen}: {e.strerror}", PORT_IN_USE)
    clock, cache = ServerClock(), Memcached(nodes, expiry) if nodes else None
    answers = Answers(clock, stale, cache)
    source = Source(access, answers, clock, Memory(memory * _MEBIBYTE), cache, _reported(listening))
    _LOG.info("listening on http://%s:%d", *listening.getsockname()[:2])
    try:
        event_loop.runner()(_serve(http.server(answers), listening, source, cache))
    except Refused as e:
        fail(str(e), FAILED)


def _reported(listening: socket.socket) -> str:
    """Return the address that ``kvql-server status`` shows."""
    host, port = listening.getsockname()[:2]
    return f"{socket.gethostname() if host in ('0.0.0.0', '::') else host}:{port}"


async def _serve(server: Server, listening: socket.socket, source: Source, cache: Memcached | None) -> int:
    """Serve until SIGTERM or Ctrl-C, or until the source fails."""
    for number in (signal.SIGTERM, signal.SIGINT):
        # uvicorn ends on these signals and then raises them again; this handler ignores them
        asyncio.get_running_loop().add_signal_handler(number, lambda: None)
    tasks = [asyncio.create_task(source.run())]
    if cache is not None:
        tasks.append(asyncio.create_task(cache.run()))
    for task in tasks:
        task.add_done_callback(lambda _: setattr(server, "should_exit", True))
    systemd.notify(systemd.READY)
    await server.serve([listening])
    for task in tasks:
        task.cancel()
    for task in tasks:
        with contextlib.suppress(asyncio.CancelledError):
            await task
    _LOG.info("stopped")
    return 0
