"""Run statements on a running server, for the commands of ``kvql-server``. They log in like any other client."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final, NamedTuple
from urllib.parse import unquote, urlsplit

import grpc
from grpc_health.v1 import health_pb2, health_pb2_grpc

from kvql import errors
from kvql.errors import Error
from kvql.protocol.codec import decode_rows, encode_values, error_in_status
from kvql.v1 import kvql_pb2 as pb
from kvql.v1 import kvql_pb2_grpc
from kvql_server.system import certs

_TIMEOUT_S: Final = 30.0


class Login(NamedTuple):
    """A user, the passwords to try, and the folder with the server's certificates. Without this folder, the connection
    is not encrypted."""

    user: str
    passwords: Iterable[str]
    certificates: Path | None


class _Endpoint(NamedTuple):
    url: str
    certificates: Path | None


class Remote:
    """A connection to a running server. Close it with ``with``."""

    def __init__(self, stub: Any, tokens: pb.Tokens, endpoint: _Endpoint) -> None:
        self._stub = stub
        self._tokens = tokens
        self._endpoint = endpoint

    def run(self, text: str, *parameters: Any) -> list[tuple[Any, ...]]:
        """Carry out the statements of a text, and return all their rows. Raises the server's error."""
        request = pb.Request(text=pb.TextCommand(text=text, parameters=encode_values(parameters)))
        metadata = (("authorization", f"Bearer {self._tokens.access_token}"),)
        reply = _called(lambda: self._stub.Execute(request, metadata=metadata, timeout=_TIMEOUT_S), self._endpoint)
        rows: list[tuple[Any, ...]] = []
        for response in reply.responses:
            if response.HasField("rows"):
                rows += decode_rows(response.rows)
        return rows


@contextmanager
def connected(url: str, login: Login) -> Iterator[Remote]:
    """Connect to the server at ``url`` and log in. Raises error 28P01 if no password is right."""
    endpoint = _Endpoint(url, login.certificates)
    with _channel(*endpoint) as channel:
        stub: Any = kvql_pb2_grpc.KvqlStub(channel)
        failure = errors.error(errors.LOGIN_FAILED, f"no password given for user {login.user}")
        for password in login.passwords:
            request = pb.LoginRequest(user=login.user, password=password)
            try:
                tokens = _called(lambda asked=request: stub.Login(asked, timeout=_TIMEOUT_S), endpoint)
            except Error as e:
                if e.sqlstate != errors.LOGIN_FAILED:
                    raise
                failure = e
                continue
            yield Remote(stub, tokens, endpoint)
            return
        raise failure


def health(url: str, certificates: Path | None, timeout_s: float) -> str:
    """Return the status that gRPC's health service reports, such as ``SERVING``. This needs no login."""
    endpoint = _Endpoint(url, certificates)
    with _channel(*endpoint) as channel:
        stub = health_pb2_grpc.HealthStub(channel)
        answer = _called(lambda: stub.Check(health_pb2.HealthCheckRequest(), timeout=timeout_s), endpoint)
    return str(health_pb2.HealthCheckResponse.ServingStatus.Name(answer.status))


def _channel(url: str, certificates: Path | None) -> grpc.Channel:
    parts = urlsplit(url)
    if parts.scheme == "kvql+unix":
        return grpc.insecure_channel(f"unix:{unquote(parts.path)}")
    options: list[tuple[str, Any]] = [("grpc.enable_http_proxy", 0)]
    if certificates is None:
        return grpc.insecure_channel(parts.netloc, options)
    authority = certificates / certs.CA
    name = certs.name_for(certificates, parts.hostname or "")
    if name is not None:
        options.append(("grpc.ssl_target_name_override", name))
    roots = authority.read_bytes() if authority.exists() else None
    return grpc.secure_channel(parts.netloc, grpc.ssl_channel_credentials(roots), options)


def _called(call: Any, endpoint: _Endpoint) -> Any:
    """Return the result of a gRPC call. If it fails, raise the error that the server has put into the status."""
    try:
        return call()
    except grpc.RpcError as e:
        status: Any = e
        raise error_in_status(status.trailing_metadata()) or _connection_error(status, endpoint) from None


def _connection_error(status: grpc.Call, endpoint: _Endpoint) -> Error:
    """Explain why a call got no response from the server."""
    # gRPC gives all connection failures the same status code, so only its text tells them apart
    cause = status.details() or status.code().name
    hint = None
    if endpoint.certificates is not None and "CERTIFICATE_VERIFY_FAILED" in cause:
        return _certificate_error(cause, endpoint.certificates)
    if status.code() is grpc.StatusCode.DEADLINE_EXCEEDED:
        cause = "timed out waiting for a response"
        hint = "check the server's log"
    elif "Connection refused" in cause or "No such file" in cause:
        cause = "connection refused"
        hint = "check that the server is running, and listening on this address"
    elif "WRONG_VERSION_NUMBER" in cause:
        cause = "the server is not using TLS"
        hint = "if the server was started with --plain-text, pass that option here too"
    elif endpoint.certificates is None:
        hint = "if the server uses TLS, remove --plain-text"
    return errors.error(errors.CANNOT_CONNECT, f"cannot reach the server at {endpoint.url}: {cause}", hint=hint)


def _certificate_error(details: str, certificates: Path) -> Error:
    authority = certificates / certs.CA
    hint = f"pass --certs FOLDER, with the folder that contains the server's {certs.CA}"
    if not authority.exists():
        cause = f'"{authority}" does not exist'
    elif "has expired" in details or "not yet valid" in details:
        cause = "it has expired or is not valid yet"
        hint = "check the system clock, or renew the certificate with kvql-server certs --renew"
    else:
        cause = f'it was not signed by the CA in "{authority}"'
    return errors.error(errors.CANNOT_CONNECT, f"could not verify the server's certificate: {cause}", hint=hint)
