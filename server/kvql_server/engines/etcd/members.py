"""Send calls to one member of an etcd cluster, over gRPC."""

from __future__ import annotations

import errno
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final, Protocol

import grpc
from google.protobuf.message import Message

from kvql.protocol.keepalive import keepalive
from kvql_server.engines.etcd import etcd_pb2 as pb
from kvql_server.engines.etcd.address import Address, quota_of
from kvql_server.engines.etcd.metrics import read_status

ANSWERS: Final[dict[str, tuple[str, type[Message]]]] = {
    "Range": ("KV", pb.RangeResponse),
    "Txn": ("KV", pb.TxnResponse),
    "LeaseGrant": ("Lease", pb.LeaseGrantResponse),
    "LeaseKeepAlive": ("Lease", pb.LeaseKeepAliveResponse),
    "LeaseRevoke": ("Lease", pb.LeaseRevokeResponse),
    "Status": ("Maintenance", pb.StatusResponse),
    "Authenticate": ("Auth", pb.AuthenticateResponse),
}
"""Maps each method of etcd to its service, and to the type of its answer."""
_STREAMS: Final = ("LeaseKeepAlive",)
_OPTIONS: Final = [
    ("grpc.max_receive_message_length", -1),
    ("grpc.max_send_message_length", -1),
    ("grpc.enable_http_proxy", 0),
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 1_000),
    *keepalive(every_s=10, answer_s=10),
]
_STATUS_S: Final = 2.0
_NO_ANSWER: Final = (
    grpc.StatusCode.UNAVAILABLE,
    grpc.StatusCode.DEADLINE_EXCEEDED,
    grpc.StatusCode.CANCELLED,
    grpc.StatusCode.UNKNOWN,
    grpc.StatusCode.INTERNAL,
)
# The texts below are those of etcd's api/v3rpc/rpctypes/error.go. Their status codes differ between its releases.
_ASK_AGAIN: Final = ("too many requests", "not supported for learner", "not capable", "not leader")
"""Errors of a member that cannot carry out the request now. Another member can, or the same one later."""
_NO_USER: Final = "user name is empty"
_OLD_TOKEN: Final = ("invalid auth token", "revision of auth store is old", _NO_USER)
"""Errors after which a new login helps. A JWT token ends with each change of any user or role."""
_NO_LOGINS: Final = "authentication is not enabled"


class NoAnswer(Exception):
    """Raised if a member has not answered. It may have carried out the request all the same."""


class Member(Protocol):
    """A member of an etcd cluster."""

    def call(self, method: str, request: Message, timeout_s: float) -> Any:
        """Call a method of etcd and return the answer. Raises :class:`NoAnswer`, or OSError if etcd refuses the
        request."""

    def close(self) -> None: ...


def member_state(place: str, address: Address) -> dict[str, Any]:
    """Return what operators need to know of one member of etcd."""
    member = EtcdMember(place, address)
    try:
        found = member.call("Status", pb.StatusRequest(), _STATUS_S)
    except (NoAnswer, OSError) as e:
        return {"member": place, "error": str(e)}
    finally:
        member.close()
    return {
        "member": place,
        "error": None,
        "version": found.version,
        "leads": found.leader == found.header.member_id,
        "bytes": found.db_size,
        "bytes_in_use": found.db_size_in_use,
        "quota": quota_of(found.db_size_quota, address.quota_bytes),
    }


class EtcdMember:
    """A member that is reached over the network."""

    def __init__(self, place: str, address: Address) -> None:
        self._place = place
        self._address = address
        self._token: str | None = None if address.user else ""
        """None before the first login. It is empty without a user, and while etcd has no authentication."""
        self._login = threading.Lock()
        if address.tls:
            files = (address.ca, address.key, address.cert)
            ca, key, certificate = (None if path is None else Path(path).read_bytes() for path in files)
            credentials = grpc.ssl_channel_credentials(ca, key, certificate)
            self._channel = grpc.secure_channel(place, credentials, options=_OPTIONS)
        else:
            self._channel = grpc.insecure_channel(place, options=_OPTIONS)
        self._methods = {name: self._method(name) for name in ANSWERS}

    def _method(self, name: str) -> Callable[..., Any]:
        service, answer = ANSWERS[name]
        kind = self._channel.stream_stream if name in _STREAMS else self._channel.unary_unary
        return kind(
            f"/etcdserverpb.{service}/{name}",
            request_serializer=lambda request: request.SerializeToString(),
            response_deserializer=answer.FromString,
        )

    def call(self, method: str, request: Message, timeout_s: float) -> Any:
        try:
            return self._call_logged_in(method, request, timeout_s)
        except PermissionError as denied:
            if method != "Status":
                raise
            try:
                return read_status(self._place, self._address, timeout_s)
            except OSError as e:
                raise OSError(errno.EACCES, f"{denied.strerror}, and its metrics cannot be read: {e}") from None

    def _call_logged_in(self, method: str, request: Message, timeout_s: float) -> Any:
        try:
            token = self._log_in(None, timeout_s) if self._token is None else self._token
            try:
                return self._call(method, request, timeout_s, token)
            except grpc.RpcError as e:
                if not self._needs_login(e, token):
                    raise
            return self._call(method, request, timeout_s, self._log_in(token, timeout_s))
        except ValueError as e:  # the channel was closed meanwhile
            raise NoAnswer(f"{self._place}: {e}") from None
        except grpc.RpcError as e:
            raise self._error(e) from None

    def _needs_login(self, error: Any, token: str) -> bool:
        # without a token, etcd takes the name in the client's certificate for the user, who may have no rights
        is_unknown = not token and error.code() is grpc.StatusCode.PERMISSION_DENIED
        return bool(self._address.user) and (is_unknown or _is_among(error, _OLD_TOKEN))

    def _call(self, method: str, request: Message, timeout_s: float, token: str) -> Any:
        # etcd answers at once with an error if the member has lost the others
        metadata = [("hasleader", "true"), *([("token", token)] if token else [])]
        if method not in _STREAMS:
            return self._methods[method](request, timeout=timeout_s, metadata=metadata)
        answers = self._methods[method](iter([request]), timeout=timeout_s, metadata=metadata)
        try:
            return next(answers)
        except StopIteration:
            raise NoAnswer(f"{self._place} closed the stream without responding") from None
        finally:
            answers.cancel()

    def _log_in(self, old: str | None, timeout_s: float) -> str:
        """Return a new token, unless another thread has already replaced the ``old`` one."""
        with self._login:
            if self._token is None or self._token == old:
                request = pb.AuthenticateRequest(name=self._address.user, password=self._address.password)
                try:
                    self._token = str(self._methods["Authenticate"](request, timeout=timeout_s).token)
                except grpc.RpcError as e:
                    if not _is_among(e, (_NO_LOGINS,)):
                        raise
                    self._token = ""
            return self._token

    def _error(self, error: Any) -> Exception:
        details = str(error.details())
        if "space exceeded" in details:
            return OSError(errno.ENOSPC, "the etcd database has reached its quota")
        if "has been compacted" in details:
            return OSError(errno.ENODATA, details)
        if _NO_USER in details and not self._address.user:
            return OSError(errno.EACCES, f"etcd at {self._place} requires a login; add ?user=NAME to the URL")
        # even a new token is old if users or roles were changed again meanwhile
        if error.code() in _NO_ANSWER or _is_among(error, _ASK_AGAIN + _OLD_TOKEN):
            return NoAnswer(f"{self._place}: {details}")
        if error.code() is grpc.StatusCode.NOT_FOUND:
            return OSError(errno.ENOENT, f"etcd at {self._place} could not find the requested item: {details}")
        denied = error.code() in (grpc.StatusCode.PERMISSION_DENIED, grpc.StatusCode.UNAUTHENTICATED)
        return OSError(
            errno.EACCES if denied else errno.EINVAL, f"etcd at {self._place} refused the request: {details}"
        )

    def close(self) -> None:
        self._channel.close()


def _is_among(error: Any, texts: tuple[str, ...]) -> bool:
    return any(text in str(error.details()) for text in texts)
