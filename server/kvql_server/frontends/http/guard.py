"""Refuse requests that a foreign web page has caused, and add the headers that protect the console."""

from __future__ import annotations

import ipaddress
from collections.abc import Callable, Collection, Iterable
from fnmatch import fnmatchcase
from functools import lru_cache
from typing import Final

from starlette.datastructures import Headers
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from kvql import errors
from kvql.values.texts import shorten
from kvql_server.frontends.http.answers import refusal

_HEADERS: Final = {
    b"cache-control": b"no-store",
    b"content-security-policy": b"default-src 'none'; frame-ancestors 'none'",
    b"cross-origin-opener-policy": b"same-origin",
    b"referrer-policy": b"no-referrer",
    b"x-content-type-options": b"nosniff",
}
"""The headers of each answer that does not set them itself."""
_BASIC_OR_BEARER: Final = b'Basic realm="kvql", charset="UTF-8", Bearer'


class Guard:
    """Checks the headers ``Host`` and ``Origin``. ``hosts`` returns the names of this server, which may contain ``*``.

    A page can point its own name at this server's address (DNS rebinding). Then only ``Host`` shows the difference.
    """

    def __init__(
        self, app: ASGIApp, hosts: Callable[[], Iterable[str]], origins: Collection[str], *, has_passwords: bool
    ) -> None:
        self._app, self._hosts, self._origins, self._has_passwords = app, hosts, origins, has_passwords

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        async def with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                own = {name for name, _ in message["headers"]}
                message["headers"] = [*message["headers"], *[one for one in _HEADERS.items() if one[0] not in own]]
                if message["status"] == 401:
                    # with Basic, a browser would ask for the password, and then send it for every page
                    offers_basic = self._has_passwords and not _is_browser(headers)
                    message["headers"].append((b"www-authenticate", _BASIC_OR_BEARER if offers_basic else b"Bearer"))
            await send(message)

        headers = Headers(scope=scope)
        hosts, origin = headers.getlist("host"), headers.get("origin")
        app, host = self._app, hosts[0].lower() if hosts else None
        # HTTP/1.0 needs no Host (RFC 9112, section 3.2), and no browser leaves it out
        if len(hosts) > 1 or (host is None and scope["http_version"] != "1.0"):
            app = refusal(errors.error(errors.INVALID, "the request must have exactly one Host header"))
        elif host is not None and not self._is_own(host):
            hint = "add the host name to the server's certificate or to the http_hosts setting"
            message = f"{shorten(host)} is not an allowed host name for this server"
            app = refusal(errors.error(errors.PERMISSION_DENIED, message, hint=hint), 421)
        elif origin is not None and origin.partition("://")[2] != host and origin not in self._origins:
            hint = "add the origin to the http_origins setting"
            message = f"requests from origin {shorten(origin)} are not allowed"
            app = refusal(errors.error(errors.PERMISSION_DENIED, message, hint=hint))
        await app(scope, receive, with_headers)

    def _is_own(self, host: str) -> bool:
        name = host[1:].partition("]")[0] if host.startswith("[") else host.partition(":")[0].removesuffix(".")
        return name == "localhost" or _is_address(name) or any(fnmatchcase(name, own.lower()) for own in self._hosts())


@lru_cache(maxsize=16)
def _is_address(name: str) -> bool:
    try:
        ipaddress.ip_address(name)
    except ValueError:
        return False
    return True


def _is_browser(headers: Headers) -> bool:
    """Browsers send ``Sec-Fetch-Mode`` only with TLS or to localhost. PowerShell also calls itself Mozilla."""
    agent = headers.get("user-agent", "")
    return "sec-fetch-mode" in headers or "origin" in headers or ("Mozilla/" in agent and "PowerShell/" not in agent)
