"""Define the command ``kvql-server health``, for the health checks of containers."""

from __future__ import annotations

from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import click

from kvql.errors import Error
from kvql_server.system import config
from kvql_server.system.exits import FAILED, fail
from kvql_server.system.settings import Settings


@click.command()
@click.option("--listen", help="The server's HOST:PORT or unix:PATH (default: the server that is using --data).")
@click.option("--data", help="Folder that holds the store (default: ./data).")
@click.option("--certs", help="Folder that holds the server's ca.pem (default: ./certs).")
@click.option("--plain-text", is_flag=True, default=None, help="Connect without TLS, to a --plain-text server.")
@click.option("--config", "file", metavar="FILE", help="The server's TOML settings file.")
@click.option(
    "--timeout", "timeout_s", default=5.0, show_default=True, type=click.FloatRange(0, 3_600, min_open=True),
    metavar="SECONDS", help="How long to wait for a response.",
)  # fmt: skip
def health(file: str | None, timeout_s: float, **flags: Any) -> None:
    """Check whether the local server is ready. The exit code is 0 if it is, and 1 otherwise."""
    from kvql_server.frontends.grpc import admin_client

    try:
        settings = config.for_command(flags, file)
        url = _configured_url(settings) if flags["listen"] else _running_url(settings)
        status = admin_client.health(url, None if settings.plain_text else Path(settings.certs), timeout_s)
    except Error as e:
        fail(e.message, FAILED, hint=e.hint)
    except (config.SettingsError, OSError) as e:
        fail(str(e), FAILED)  # also for a wrong setting, because Docker reserves the exit code 2
    if status != "SERVING":
        fail(f"the server at {url} is not ready (status {status})", FAILED)
    click.echo(status)


def _configured_url(settings: Settings) -> str:
    from kvql_server.frontends.grpc.urls import local_url

    host, port = config.address(settings.listen)
    if port < 0 or host in ("0.0.0.0", "::"):
        return local_url(host, port)
    return f"kvql://{settings.listen}"


def _running_url(settings: Settings) -> str:
    """Return the address in the settings, unless the server of the folder was started with another port."""
    from kvql_server.engines.disk.os_files import lock_holder

    url = _configured_url(settings)
    holder = lock_holder(settings.data)
    if holder.held and holder.url and urlsplit(holder.url).port != urlsplit(url).port:
        return holder.url
    return url
