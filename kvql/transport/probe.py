"""Find out why connecting to a server failed.

gRPC only reports "failed to connect to all addresses". So this module repeats the steps with plain sockets (host name,
port, TLS handshake, certificate) and reports the first one that fails.
"""

from __future__ import annotations

import os
import socket
import ssl
from enum import Enum, auto
from typing import Final

from kvql import errors
from kvql.errors import Error
from kvql.transport.target import Target

_PREFACE: Final = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
"""The first bytes of HTTP/2 (RFC 9113, 3.4). A server answers them, or ends the connection if it expects TLS."""
_DATA: Final = 0
_HEADERS: Final = 1
_SETTINGS: Final = 4
_GOAWAY: Final = 7
_WINDOW_UPDATE: Final = 8
_END_STREAM: Final = 1
_END_HEADERS: Final = 4
_FRAME_HEAD_BYTES: Final = 9


class Question(Enum):
    """How to ask an address for a sign of life. A proxy answers a greeting itself, but passes a call on."""

    GREETING = auto()
    PLAIN_CALL = auto()
    TLS_CALL = auto()


class Reaction(Enum):
    NONE = auto()
    HOST_ONLY = auto()
    """The connection is accepted, but the server is frozen, or silent behind a proxy."""
    ANSWER = auto()
    """A refusal counts, too."""


def explain(target: Target, ca: str | None, *, plain: bool, timeout_s: float) -> Error:
    """Find the step of connecting that fails, and return an error (08001) that explains it.

    Each step takes at most ``timeout_s`` seconds.
    """
    try:
        raw = _dial(target, timeout_s)
    except socket.gaierror:
        return _cannot(target, f'no such host: "{target.place}"', "check the spelling of the host")
    except TimeoutError:
        return _cannot(target, f"no answer within {timeout_s:g} s", "check the host, the port and the firewall")
    except ConnectionRefusedError:
        return _cannot(target, "connection refused", "start the server with: kvql-server start")
    except FileNotFoundError:
        return _cannot(target, "the socket does not exist", "start the server with: kvql-server start")
    except OSError as e:
        return _cannot(target, (e.strerror or type(e).__name__).lower(), None)
    with raw:
        return _cannot_speak(target, plain=plain) if plain or target.kind == "unix" else _handshake(raw, target, ca)


def ask(target: Target, question: Question, host_s: float, server_s: float) -> Reaction:
    """Ask for a sign of life. The host has ``host_s`` seconds to accept, and the server ``server_s`` for each reply."""
    reached = Reaction.NONE
    try:
        with _dial(target, host_s) as raw:
            reached = Reaction.HOST_ONLY
            raw.settimeout(server_s)
            match question:
                case Question.GREETING:
                    raw.sendall(_PREFACE)
                    raw.recv(1)
                case Question.PLAIN_CALL:
                    _call_health(raw, target, "http")
                case Question.TLS_CALL:
                    with _unverified().wrap_socket(raw, server_hostname=target.place) as tls:
                        _call_health(tls, target, "https")
    except (ConnectionError, FileNotFoundError, ssl.SSLError):
        return Reaction.ANSWER
    except OSError:
        return reached
    return Reaction.ANSWER


def _unverified() -> ssl.SSLContext:
    """Return a context for ``ask``, which sends no secret and ignores the content of the answer."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.set_alpn_protocols(["h2"])
    return context


def _call_health(link: socket.socket, target: Target, scheme: str) -> None:
    """Call gRPC's health check, and wait for any answer. A channel of gRPC in a thread would not survive a fork."""
    headers = {
        ":method": "POST",
        ":scheme": scheme,
        ":path": "/grpc.health.v1.Health/Check",
        ":authority": target.address if target.kind == "server" else "localhost",
        "content-type": "application/grpc",
        "te": "trailers",
    }
    block = b"".join(b"\0" + _literal(name) + _literal(value) for name, value in headers.items())
    empty_message = bytes(5)
    call = _frame(_HEADERS, _END_HEADERS, 1, block) + _frame(_DATA, _END_STREAM, 1, empty_message)
    if target.kind == "server":
        link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    link.sendall(_PREFACE + _frame(_SETTINGS, 0, 0, b"") + call)
    with link.makefile("rb") as frames:
        while len(head := frames.read(_FRAME_HEAD_BYTES)) == _FRAME_HEAD_BYTES:
            kind = head[3]
            stream = int.from_bytes(head[5:])
            if kind == _GOAWAY or (stream and kind != _WINDOW_UPDATE):
                return
            frames.read(int.from_bytes(head[:3]))


def _frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    """Encode a frame of HTTP/2 (RFC 9113, 4.1)."""
    return len(payload).to_bytes(3) + bytes([kind, flags]) + stream.to_bytes(4) + payload


def _literal(text: str) -> bytes:
    """Encode as much of a header as a length of one byte allows (RFC 7541, 5.2)."""
    data = text.encode()[:126]
    return bytes([len(data)]) + data


def still_silent(target: Target) -> Error:
    return _cannot(target, "the server is still not responding", "check the server, its host and the firewall")


def system_authorities(target: Target, timeout_s: float) -> bytes | None:
    """Return the certificates by which this system trusts the server, in PEM format, or None if it does not. gRPC
    has its own list of public authorities, and does not read the store of the system."""
    try:
        with _dial(target, timeout_s) as raw:
            context = _context(None)
            with context.wrap_socket(raw, server_hostname=target.place) as tls:
                # OpenSSL reads a folder of authorities only as needed, so list them after the handshake. A self-signed
                # certificate is never in this list.
                trusted = [*context.get_ca_certs(binary_form=True), tls.getpeercert(binary_form=True) or b""]
    except OSError:
        return None
    return "".join(map(ssl.DER_cert_to_PEM_cert, trusted)).encode()


def _context(ca: str | None) -> ssl.SSLContext:
    """Return a context that trusts only the CA file, or only the file that gRPC was told to use, or else the system."""
    chosen = os.environ.get("GRPC_DEFAULT_SSL_ROOTS_FILE_PATH", "")
    context = ssl.create_default_context(cafile=ca or (chosen if os.path.isfile(chosen) else None))
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # accept what gRPC accepts; Python 3.13 is stricter
    context.set_alpn_protocols(["h2"])
    return context


def _dial(target: Target, timeout_s: float) -> socket.socket:
    if target.kind == "server":
        return socket.create_connection((target.place, target.port), timeout_s)
    made = socket.socket(socket.AF_UNIX)
    made.settimeout(timeout_s)
    try:
        made.connect(target.place)
    except BaseException:
        made.close()
        raise
    return made


def _handshake(raw: socket.socket, target: Target, ca: str | None) -> Error:
    try:
        with _context(ca).wrap_socket(raw, server_hostname=target.place) as tls:
            # all steps succeed now, so the server was busy or starting when the client tried to connect
            return busy(target) if tls.selected_alpn_protocol() == "h2" else _cannot_speak(target)
    except ssl.SSLCertVerificationError as e:
        return _untrusted(target, ca, e)
    except (ssl.SSLEOFError, ssl.SSLZeroReturnError, ssl.SSLSyscallError):
        return _ended(target)
    except ssl.SSLError as e:
        if "ALERT" in (e.reason or ""):
            why = f"the server rejected the TLS handshake ({e.reason.lower().replace('_', ' ')})"
            return _cannot(target, why, "check that kvql-server is listening on this port")
        hint = "check that kvql-server is listening on this port, with TLS enabled"
        if target.loopback:
            hint = "if kvql-server is running without TLS, add --plain-text (in Python: insecure=True)"
        return _cannot(target, "the server is not using TLS", hint)
    except TimeoutError:
        return busy(target)
    except OSError:
        return _ended(target)


def _ended(target: Target) -> Error:
    hint = "check the logs of the server and of any proxy in front of it"
    return _cannot(target, "the server closed the connection during the TLS handshake", hint)


def _untrusted(target: Target, ca: str | None, e: ssl.SSLCertVerificationError) -> Error:
    trusted = f"by {ca}" if ca else "by a public authority (no CA file was given)"
    # OpenSSL's codes 62 and 64 mean that the certificate is for another host name or another IP address
    if e.verify_code in (62, 64):
        return _cannot(
            target,
            f'its certificate is not valid for "{target.place}"',
            f"use a host name from the certificate, or create a new one: kvql-server certs --host {target.place}",
        )
    # OpenSSL's codes 9 and 10 mean that the certificate is not valid yet or has expired
    if e.verify_code in (9, 10):
        when = "is not valid yet" if e.verify_code == 9 else "has expired"
        return _cannot(target, f"its certificate {when}", "create a new one with: kvql-server certs")
    hint = "pass --ca FILE (ca=…, KVQL_CA) with this server's ca.pem"
    return _cannot(target, f"its certificate is not signed {trusted}", hint)


def _cannot_speak(target: Target, *, plain: bool = False) -> Error:
    hint = "check that kvql-server is listening on this port"
    if plain and target.kind == "server":
        hint += "; if it uses TLS, remove --plain-text (insecure=True)"
    return _cannot(target, "the server is not using the KVQL protocol", hint)


def busy(target: Target) -> Error:
    return _cannot(target, "the server did not respond in time", "it may be busy, starting or stopping; try again")


def _cannot(target: Target, why: str, hint: str | None) -> Error:
    cause = f"{target.address}: {why}"
    return errors.error(errors.CANNOT_CONNECT, f"cannot connect to {cause}", hint=hint).about(cause=cause)


def check_ca(ca: str) -> bytes:
    """Return the content of the CA file. Fail with 08001 if it cannot be read or contains no certificate."""
    try:
        with open(ca, "rb") as file:
            content = file.read(1024 * 1024)
        ssl.create_default_context(cadata=content.decode("ascii"))
    except OSError as e:
        raise errors.error(
            errors.CANNOT_CONNECT,
            f"cannot read the CA file {ca}: {(e.strerror or type(e).__name__).lower()}",
            hint="kvql-server certs creates certs/ca.pem next to the server's certificate",
        ) from None
    except (ssl.SSLError, ValueError):
        raise errors.error(
            errors.CANNOT_CONNECT,
            f"the CA file {ca} does not contain a certificate",
            hint="the file must be in PEM format",
        ) from None
    return content
