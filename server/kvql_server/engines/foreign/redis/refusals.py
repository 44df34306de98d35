"""Translate the error replies of a Redis into KVQL's errors. None of them is a bug in KVQL, so none is XX000."""

from __future__ import annotations

import re
from typing import Final

from redis import exceptions

from kvql import errors
from kvql.errors import Error

_CODES: Final[dict[type[Exception], str]] = {
    exceptions.NoPermissionError: "NOPERM", exceptions.ReadOnlyError: "READONLY", exceptions.OutOfMemoryError: "OOM",
    exceptions.BusyLoadingError: "LOADING", exceptions.MasterDownError: "MASTERDOWN", exceptions.MovedError: "MOVED",
    exceptions.AskError: "ASK", exceptions.ClusterCrossSlotError: "CROSSSLOT", exceptions.TryAgainError: "TRYAGAIN",
    exceptions.ClusterDownError: "CLUSTERDOWN",
}  # fmt: skip
"""The first words that redis-py removes from an error when it chooses the class."""
_MEANINGS: Final = (
    (r"NOPERM|ACL failure|The user executing the script", errors.PERMISSION_DENIED, "grant access with ACL SETUSER"),
    (r"READONLY", errors.READ_ONLY, "connect to the primary to write"),
    (r"OOM", errors.DISK_FULL, "delete some pairs, or raise Redis's maxmemory setting"),
    (r"MISCONF", errors.DISK_FULL, "Redis cannot save its data; check its log"),
    (r"LOADING|BUSY|MASTERDOWN|NOREPLICAS|TRYAGAIN", errors.UNAVAILABLE, "retry the statement later"),
    (r"MOVED|ASK|CROSSSLOT|CLUSTERDOWN", errors.NOT_SUPPORTED, "Redis Cluster is not supported"),
    (
        r"(?i:unknown (redis |valkey |sub)?command)",
        errors.NOT_SUPPORTED,
        "enable the command in Redis; writes need EVAL, and key.size needs MEMORY",
    ),
)
"""A pattern for the beginning of an error, its SQLSTATE, and a hint."""
_BEGINNING: Final = r"(ERR )?(Error running script .*?: -?)?"
"""Redis 6 puts the place in a script before the error."""


def refusal(name: str, reply: Exception | str) -> Error:
    """Return the error that the user gets for an error reply of the Redis called ``name``."""
    code = _CODES.get(type(reply)) if isinstance(reply, Exception) else None
    # the arguments can be long, and can contain values
    text = (f"{code} {reply}" if code else str(reply)).partition(", with args beginning")[0]
    sqlstate, hint = next(
        ((sqlstate, hint) for pattern, sqlstate, hint in _MEANINGS if re.match(rf"{_BEGINNING}({pattern})\b", text)),
        (errors.OTHER_SYSTEM, None),
    )
    return errors.error(sqlstate, f"{name} refused a command: {text}", hint=hint)
