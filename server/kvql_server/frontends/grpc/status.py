"""Convert errors to a gRPC status, with which a call ends. The details of the status contain all parts of the error,
such as the hint."""

from __future__ import annotations

from typing import Final, NamedTuple

import grpc
from google.protobuf import any_pb2
from google.rpc import error_details_pb2, status_pb2

from kvql import errors
from kvql.errors import Error
from kvql.protocol.codec import STATUS_DETAILS, encode_error

_SQLSTATE: Final = "kvql-sqlstate"
_MESSAGE_MAX: Final = 600
"""The maximum length, in characters, of an error's message. The message is sent twice in the metadata of the call, and
clients may refuse metadata of more than 8 KiB."""
_FACT_BYTES_MAX: Final = 200

_BY_STATE: Final = {
    errors.KEY_EXISTS: grpc.StatusCode.ALREADY_EXISTS,
    errors.DUPLICATE_NAMESPACE: grpc.StatusCode.ALREADY_EXISTS,
    errors.PERMISSION_DENIED: grpc.StatusCode.PERMISSION_DENIED,
    errors.CONFLICT: grpc.StatusCode.ABORTED,
    errors.OUTCOME_UNKNOWN: grpc.StatusCode.UNKNOWN,
    errors.CANCELLED: grpc.StatusCode.CANCELLED,
    errors.SHUTTING_DOWN: grpc.StatusCode.UNAVAILABLE,
    errors.CONNECTION_LOST: grpc.StatusCode.UNAVAILABLE,
}
_BY_CLASS: Final = {
    "02": grpc.StatusCode.NOT_FOUND,
    "3F": grpc.StatusCode.NOT_FOUND,
    "0A": grpc.StatusCode.UNIMPLEMENTED,
    "25": grpc.StatusCode.FAILED_PRECONDITION,
    "28": grpc.StatusCode.UNAUTHENTICATED,
    "53": grpc.StatusCode.RESOURCE_EXHAUSTED,
    "54": grpc.StatusCode.RESOURCE_EXHAUSTED,
    "72": grpc.StatusCode.OUT_OF_RANGE,
    "XX": grpc.StatusCode.INTERNAL,
}


def status_code(sqlstate: str) -> grpc.StatusCode:
    return _BY_STATE.get(sqlstate) or _BY_CLASS.get(sqlstate[:2], grpc.StatusCode.INVALID_ARGUMENT)


class Status(NamedTuple):
    """The arguments of gRPC's ``abort``, which ends a call with an error."""

    code: grpc.StatusCode
    message: str
    metadata: tuple[tuple[str, str | bytes], ...]


def status_of(error: Error) -> Status:
    """Return the gRPC status for an error. Long messages and hints are shortened."""
    code = status_code(error.sqlstate)
    message = _short(error.message)
    small = errors.error(
        error.sqlstate,
        message,
        hint=_short(error.hint or "") or None,
        span=error.span,
        statement=error.statement,
        item=error.item,
        part=error.part,
    ).about(
        reason=error.facts.get("reason"),
        subject=_if_short(error.facts.get("subject")),
        suggestion=_if_short(error.facts.get("suggestion")),
        is_secret=error.facts.get("is_secret", False),
    )
    status = status_pb2.Status(code=code.value[0], message=message)
    for detail in (error_details_pb2.ErrorInfo(reason=error.sqlstate, domain="kvql"), encode_error(small)):
        packed = any_pb2.Any()
        packed.Pack(detail)
        status.details.append(packed)
    return Status(code, message, ((_SQLSTATE, error.sqlstate), (STATUS_DETAILS, status.SerializeToString())))


def _if_short(fact: str | None) -> str | None:
    """Leave out a long fact, because a shortened name would refer to something else."""
    return fact if fact and len(fact.encode()) <= _FACT_BYTES_MAX else None


def _short(text: str) -> str:
    return text if len(text) <= _MESSAGE_MAX else text[: _MESSAGE_MAX - 1] + "…"
