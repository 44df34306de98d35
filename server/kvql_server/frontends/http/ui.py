"""Serve the console for ``kvql ui``, on loopback."""

from __future__ import annotations

import asyncio
import contextlib
import signal
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final

from kvql import errors
from kvql_server.frontends.http.connected import Connected, Prepare
from kvql_server.frontends.http.listener import HttpListener
from kvql_server.frontends.http.routes import Site
from kvql_server.frontends.shared.listener import listen

if TYPE_CHECKING:
    from kvql.client import Client
    from kvql.result import Notice

_CONNECTIONS_MAX: Final = 200


def serve(
    client: Client,
    name: str,
    port: int,
    on_link: Callable[[str], None],
    prepare: Prepare | None = None,
    notices: Sequence[Notice] = (),
) -> None:
    """Serve until Ctrl-C or SIGTERM. ``on_link`` gets the first link, and a new one after each was used."""
    with contextlib.suppress(KeyboardInterrupt):
        asyncio.run(_serve(client, name, port, on_link, prepare, notices))


async def _serve(
    client: Client,
    name: str,
    port: int,
    on_link: Callable[[str], None],
    prepare: Prepare | None,
    notices: Sequence[Notice],
) -> None:
    try:
        sockets = listen("127.0.0.1", port)
    except OSError as e:
        message = f"cannot listen on port {port}: {e.strerror}"
        raise errors.error(errors.CANNOT_CONNECT, message, hint="choose another port with --port") from None
    store_access = Connected(client, name, lambda token: on_link(f"http://127.0.0.1:{listener.port}/#token={token}"))
    store_access.prepare = prepare
    store_access.notices = notices
    listener = HttpListener(Site(store_access), store_access.settings, sockets, None, _CONNECTIONS_MAX)
    stop = asyncio.Event()
    with contextlib.suppress(NotImplementedError):  # on Windows
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    try:
        store_access.new_link()
        await stop.wait()
    finally:
        listener.close()
        await store_access.close()
