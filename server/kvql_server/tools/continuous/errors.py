"""The errors of a continuous backup."""

from __future__ import annotations

from kvql_server.tools.targets import NoBackup


class Away(NoBackup):
    """A call to the far end has failed. It may work later, and it may have had its effect."""


class Denied(Away):
    """The far end refuses the call, and repeating it at once would not help."""


class NoPlace(Denied):
    """The bucket or the folder does not exist."""


class Refused(NoBackup):
    """This store or key does not fit the backup."""


class Broken(NoBackup):
    """An object of the backup is damaged or missing."""

    def __init__(self, message: str) -> None:
        super().__init__(message, damaged=True)
