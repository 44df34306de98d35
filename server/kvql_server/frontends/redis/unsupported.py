"""Refuse the commands of Redis that the server does not have. The error names the KVQL statement that does the same."""

from __future__ import annotations

import logging
import re
from collections.abc import Sequence
from typing import Final

from kvql.errors import Error
from kvql_server.frontends.redis.replies import Refusal

_LOG: Final = logging.getLogger("kvql.server")
_MESSAGE: Final = "INSERT INTO messages VALUES ('m1', 'x')"
_BLOCK: Final = "BEGIN; UPSERT a 1; UPSERT b 2; COMMIT"

STATEMENTS: Final = {
    # consumer groups and channels
    b"XREADGROUP": "TAKE FROM jobs", b"XGROUP": "TAKE FROM jobs", b"XACK": "TAKE FROM jobs", b"SPUBLISH": _MESSAGE,
    b"SSUBSCRIBE": "WATCH messages",
    # functions
    b"FCALL": _BLOCK, b"FCALL_RO": _BLOCK, b"FUNCTION": _BLOCK,
    # others
    b"SORT": "SELECT value FROM main ORDER BY value", b"RANDOMKEY": "SHOW KEYS LIMIT 1",
    b"PFADD": "UPSERT member true", b"PFCOUNT": "COUNT", b"SWAPDB": _BLOCK,
    b"MONITOR": "WATCH main", b"ACL": "SHOW GRANTS", b"SLOWLOG": "SHOW SESSIONS",
    b"OBJECT": "SELECT key.version, key.updated_at WHERE key = 'k'", b"HEXPIRE": "EXPIRE k 60s",
    b"LCS": "GET a, b",
}  # fmt: skip
"""An example of a KVQL statement for each command."""
_CLUSTER: Final = frozenset({b"CLUSTER", b"READONLY", b"READWRITE", b"ASKING"})
"""The commands of Redis Cluster. Tools send them to any server, and go on only after the error of Redis."""
_SHOWN_MAX: Final = 64
_NAME: Final = re.compile(rb"[A-Za-z][A-Za-z._-]{0,31}")
_LOGGED_MAX: Final = 200
_NOT_LOGGED: Final = ("KVQL", "CLIENT MAINT_NOTIFICATIONS")
"""No library hides the errors of the first. redis-py tries the second on each connection, and Redis refuses it, too."""
_OWN_RULES: Final = ("0A", "22", "23", "53", "54")
"""The classes of the errors with which KVQL refuses a command that Redis would carry out."""


class Unsupported(Refusal):
    """The server does not have a command."""


class UnknownSubcommand(Unsupported):
    """The server has a command, but not with this first argument."""


class RefusalLog:
    """Logs each refused command once, because many libraries hide the error, and go on with wrong results."""

    def __init__(self) -> None:
        self._logged: set[tuple[str, str]] = set()

    def note(self, request: Sequence[bytes], error: Exception, user: str) -> None:
        """Log an error that Redis would not give. Its message stays out of the log, because it can quote data."""
        if isinstance(error, Unsupported):
            why = "it is not supported"
        elif isinstance(error, Error) and error.sqlstate.startswith(_OWN_RULES):
            why = f"error {error.sqlstate}"
        else:
            return
        words = request[: 2 if isinstance(error, UnknownSubcommand) else 1]
        if not all(map(_NAME.fullmatch, words)) or len(self._logged) >= _LOGGED_MAX:
            return
        name = b" ".join(words).decode().upper()
        if name not in _NOT_LOGGED and (name, why) not in self._logged:
            self._logged.add((name, why))
            _LOG.warning("Redis command %s from user %s was refused: %s; this is logged only once", name, user, why)


def subcommand(name: bytes, known: str) -> Refusal:
    """Return the error for a subcommand that the server does not have, or that has the wrong arguments."""
    shown = name[:_SHOWN_MAX].decode(errors="replace")
    return UnknownSubcommand(
        f"ERR unknown subcommand or wrong number of arguments for '{shown}'. This server has {known}."
    )


def too_large(bytes_max: int) -> Refusal:
    return Refusal(f"ERR a request has at most {bytes_max:,} bytes (the setting message_bytes_max)")


def refusal(name: bytes) -> Refusal:
    """Return the error for a command that is not in the table of commands."""
    shown = name[:_SHOWN_MAX].decode(errors="replace")
    if name.upper() in _CLUSTER:
        return Refusal("ERR This instance has cluster support disabled")
    statement = STATEMENTS.get(name.upper())
    if statement is None:
        return Unsupported(f"ERR unknown command '{shown}'")
    return Unsupported(f'ERR {shown.upper()} is not supported; in KVQL, this is similar: KVQL "{statement}"')
