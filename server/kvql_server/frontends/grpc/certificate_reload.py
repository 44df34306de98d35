"""Use a new certificate of the server without a restart: after its files have changed, or after SIGHUP, new
connections get it."""

from __future__ import annotations

import logging
import ssl
import time
from pathlib import Path
from typing import Any, Final

import grpc

from kvql_server.system import certs

_LOG: Final = logging.getLogger("kvql.server")
_LOOK_S: Final = 1.0
"""The minimum time, in seconds, between two looks at the files."""


class Certificates:
    """The certificate and private key of the server, for gRPC and for Redis clients."""

    def __init__(self, folder: Path) -> None:
        """Load the certificate. Raises ``certs.CertificateError`` if it cannot be used."""
        self._folder = folder
        self._seen = self._versions()
        self._looked_s = time.monotonic()
        self._current = self._in_grpc = certs.load(folder)
        self._context = self._new_context()
        self._note_end()

    def _note_end(self) -> None:
        self.end = certs.last_valid(self._folder, self.current)
        if self.end.timestamp() < time.time():
            _LOG.error("the CA certificate has expired, so clients cannot connect; run: kvql-server certs --renew")

    def credentials(self) -> grpc.ServerCredentials:
        """Return credentials for gRPC, which asks for a new certificate at each connection."""
        return grpc.dynamic_ssl_server_credentials(_configuration(self._in_grpc), self._fetch)

    def _fetch(self) -> Any:
        self.look()
        if self._in_grpc is self._current:
            return None  # nothing new
        self._in_grpc = self._current
        return _configuration(self._in_grpc)

    @property
    def current(self) -> bytes:
        """The certificate that new connections get."""
        return self._current[1]

    def context(self) -> ssl.SSLContext:
        """Return an SSL context that uses the newest certificate for each connection."""
        return self._context

    def _begin(self, connection: ssl.SSLObject | ssl.SSLSocket, name: str | None, context: ssl.SSLContext) -> None:
        self.look()
        connection.context = self._context

    def _new_context(self) -> ssl.SSLContext:
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        context.load_cert_chain(self._folder / certs.CERTIFICATE, self._folder / certs.KEY)
        context.sni_callback = self._begin
        return context

    def look(self) -> None:
        """Take a new certificate if the files have changed. If it cannot be used, keep the old one."""
        now_s = time.monotonic()
        if now_s < self._looked_s + _LOOK_S:
            return
        self._looked_s = now_s
        if self._versions() != self._seen:
            self.reload()

    def reload(self) -> None:
        """Read the files again. If they cannot be used, keep the old certificate."""
        self._seen = self._versions()
        try:
            self._current, self._context = certs.load(self._folder), self._new_context()
        except (certs.CertificateError, OSError) as e:
            _LOG.error("could not load the new certificate, keeping the old one: %s", e)
        else:
            _LOG.info("loaded the new certificate from %s", self._folder)
            self._note_end()

    def _versions(self) -> list[tuple[int, int] | None]:
        """Return what changes when the files are replaced."""
        out: list[tuple[int, int] | None] = []
        for name in (certs.CERTIFICATE, certs.KEY):
            try:
                status = (self._folder / name).stat()
                out.append((status.st_ino, status.st_mtime_ns))
            except OSError:
                out.append(None)
        return out


def _configuration(pair: tuple[bytes, bytes]) -> Any:
    return grpc.ssl_server_certificate_configuration([pair])
