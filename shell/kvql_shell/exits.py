"""The exit codes of ``kvql``. Users' scripts depend on them (``docs/reference/cli.md``)."""

from __future__ import annotations

from typing import Final

from kvql import errors
from kvql.errors import Error

FINE: Final = 0
USAGE: Final = 1
CONNECTION: Final = 2
FAILED: Final = 3
SYNTAX: Final = 4
CONFLICT: Final = 5
DIFFERENT: Final = 6
"""The exit code of ``kvql copy --exit-code`` for a difference. No error has it."""
MISSING: Final = 7
"""The exit code of ``kvql TARGET get``, ``has`` and ``delete`` for a missing key."""
CANNOT_RUN: Final = 126
NO_PROGRAM: Final = 127
"""The exit codes of ``kvql TARGET exec`` if it can't start the program. Shells use the same ones."""
INTERRUPTED: Final = 130
PIPE_CLOSED: Final = 141
"""The exit code if the program that reads the output has closed the pipe.

It is 128 + the number of the signal SIGPIPE. A shell reports the same code for programs that this signal has ended.
"""

HELP: Final = """
exit codes: 0 success, 1 usage or internal error, 2 connection or login failed,
  3 a statement failed, 4 syntax error, 5 conflict with another transaction,
  130 interrupted, 141 the reader closed the output"""


class Misuse(Exception):
    """Raised if the command line or the configuration is invalid. The message is printed, and the exit code is 1."""


_CODES: Final = {
    errors.SYNTAX: SYNTAX,
    errors.CONFLICT: CONFLICT,
    errors.INTERNAL: USAGE,
    errors.SHUTTING_DOWN: CONNECTION,
}


def code(error: Error) -> int:
    """Return the exit code for an error of a statement or of the connection."""
    if error.sqlstate[:2] in ("08", "28"):
        return CONNECTION
    if error.reason == errors.Reason.ROWS_REJECTED:  # a syntax error in a data file isn't one in the statement
        return FAILED
    return _CODES.get(error.sqlstate, FAILED)
