"""Open the port for HTTP. A server that stands by keeps it when it takes over."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from kvql.support.packages import install_hint
from kvql_server.frontends.grpc import listening
from kvql_server.frontends.grpc.calls import Service
from kvql_server.frontends.grpc.certificate_reload import Certificates
from kvql_server.frontends.grpc.urls import local_url
from kvql_server.frontends.http import PACKAGES
from kvql_server.frontends.shared.listener import listen
from kvql_server.system import certs, exits
from kvql_server.system.config import address, is_loopback
from kvql_server.system.exits import StartError
from kvql_server.system.figures import Gauge
from kvql_server.system.settings import Settings


def check(settings: Settings) -> None:
    """Raise StartError if the settings ask for something that HTTP cannot do here."""
    if settings.metrics and not settings.http:
        raise StartError("--metrics requires an HTTP port; add --http HOST:PORT", exits.USAGE)
    if settings.http:
        try:
            import kvql_server.frontends.http.routes  # noqa: F401 - only to see whether it loads
        except ModuleNotFoundError as e:
            raise StartError(f"--http requires the {e.name} package; {install_hint(*PACKAGES)}", exits.USAGE) from None


class HttpPort:
    """The port for HTTP. It refuses statements until ``lead`` is called."""

    def __init__(
        self, settings: Settings, certificates: Certificates | None, gauges: Callable[[], Iterable[Gauge]]
    ) -> None:
        from kvql_server.frontends.http.listener import HttpListener
        from kvql_server.frontends.http.routes import Site
        from kvql_server.frontends.http.served import StandingBy

        host, port = address(settings.http, "http")
        try:
            sockets = listen(host, port)
        except OSError as e:
            message = (
                f"cannot listen on {settings.http} for HTTP: {e.strerror or e}; choose another address with --http"
            )
            raise StartError(message, exits.PORT_IN_USE) from e
        self._names = [host, *settings.http_hosts.replace(",", " ").split()]
        self._certificates = certificates
        self._site = Site(StandingBy(settings, gauges), self._hosts)
        context = None if certificates is None else certificates.context()
        most = listening.connections_max(host, port, settings)
        self._listener = HttpListener(self._site, settings, sockets, context, most)
        self.port = self._listener.port
        near = is_loopback(host, port)
        self.url = ("http" if near else "https") + local_url(host, self.port).removeprefix("kvql")

    def _hosts(self) -> list[str]:
        return self._names + ([] if self._certificates is None else certs.host_names(self._certificates.current))

    def lead(self, service: Service) -> None:
        from kvql_server.frontends.http.served import Served

        self._site.store_access = Served(service)

    def close(self) -> None:
        self._listener.close()
