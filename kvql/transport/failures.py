"""Errors that the client reports itself, because a request was not sent or its answer did not arrive."""

from __future__ import annotations

from typing import Final

from kvql import errors
from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb

ENVELOPE_BYTES: Final = 1024
REQUEST_BYTES_MAX: Final = 4 * 1024 * 1024 - ENVELOPE_BYTES
"""The limit for a request, unless the server reports a higher one."""


def too_long(size: int, most: int) -> Error:
    error = errors.error(
        errors.LIMIT,
        f"statement too long: {size:,} bytes; the maximum is {most:,}",
        hint="split it into several statements, or increase the server's message_bytes_max setting",
    )
    error.unsent = True
    return error


def outcome_unknown(why: str, count: int = 1) -> Error:
    """Create the error for ``count`` statements that were sent together and got no answer."""
    subject = "the statement was" if count == 1 else f"this and the {count - 1:,} statements after it were"
    return errors.error(
        errors.OUTCOME_UNKNOWN,
        f"{why}; it is unknown whether {subject} executed",
        hint="check the data before retrying",
    ).about(cause=why)


ROLLBACK_FIRST: Final = "ROLLBACK, then "
"""The part of a hint that the shell leaves out when it reconnects by itself."""
GRACE_S: Final = 0.5
"""How many seconds the client still waits for an answer after the statement's timeout has ended.

In this time, the server cancels the statement and reports whether it has succeeded.
"""


def no_answer(request: pb.Request, *, certain: bool) -> Error:
    """Create the error of a request that got no answer.

    ``certain`` means that the request cannot have changed anything.
    """
    error = errors.error(errors.CANCELLED, "the server did not answer within the timeout")
    if not certain:
        error = commit_unknown(request, error) or outcome_unknown(error.message)
    return error


def rolled_back() -> Error:
    """Create the error of a request that got no answer in a transaction. The client rolls this transaction back."""
    return errors.error(
        errors.CANCELLED,
        "the server did not answer within the timeout; the open transaction will be rolled back",
        hint=f"{ROLLBACK_FIRST}run the whole transaction again",
    )


def transaction_lost(cause: Error | None = None) -> Error:
    return errors.error(
        errors.CONNECTION_LOST,
        f"{cause.message if cause else 'the connection was lost'}; the open transaction was rolled back",
        hint=f"{ROLLBACK_FIRST}run the whole transaction again",
    )


def commit_unknown(request: pb.Request, cause: Error) -> Error | None:
    """Create the error of a COMMIT whose answer was lost; return None for all other requests."""
    if request.HasField("transaction") and request.transaction.action == pb.TransactionCommand.COMMIT:
        return errors.error(
            errors.OUTCOME_UNKNOWN,
            f"{cause.message}; it is unknown whether the transaction was committed",
            hint="check the data before retrying",
        )
    return None
