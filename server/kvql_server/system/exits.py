"""Define the exit codes of ``kvql-server``. ``docs/reference/cli.md`` explains them."""

from __future__ import annotations

from typing import Any, Final, NoReturn

import click

from kvql_server.system import config
from kvql_server.system.settings import Settings

FAILED: Final = 1
USAGE: Final = 2
LOCKED: Final = 10
DAMAGED: Final = 11
PORT_IN_USE: Final = 12
CERTIFICATES: Final = 13
USERS: Final = 14
FOLDER: Final = 15
STOPPED: Final = 16
TORN: Final = 17
"""The exit code if the store's log ends with an incomplete record, as after a crash. The next start repairs the log."""
FULL: Final = 18
DISK: Final = 19
"""The exit code if the disk reported an error while the server opened the store. The data may be intact."""


class StartError(Exception):
    """Raised if the server cannot start. It has a message for the operator, and the exit code of the process."""

    def __init__(self, message: str, code: int) -> None:
        super().__init__(message)
        self.code = code


def fail(message: str, code: int, *, hint: str | None = None) -> NoReturn:
    """Print the message and any hint to standard error and exit with ``code``."""
    click.echo(f"kvql-server: {message}", err=True)
    if hint:
        click.echo(f"HINT: {hint}", err=True)
    raise SystemExit(code)


def load_settings(flags: dict[str, Any], file: str | None = None) -> Settings:
    """Return the settings of a command. Exit if one is invalid."""
    try:
        return config.for_command(flags, file)
    except config.SettingsError as e:
        fail(str(e), USAGE)
