"""The errors of a continuous backup."""

from __future__ import annotations

from typing import Final

from kvql_server.tools.store_copy.destinations import NoBackup

TAKE_OVER: Final = (
    "choose another URL, or run kvql-server backup once with --take-over if this store is meant to replace the other"
)


class Away(NoBackup):
    """A call to the far end has failed. It may work later, and it may have had its effect."""


class Busy(Away):
    """The far end has answered with an error that passes, such as 503."""


class Denied(Away):
    """The far end refuses the call, and repeating it at once would not help."""


class NoPlace(Denied):
    """The bucket or the folder does not exist."""


class NoBucket(NoPlace):
    """The bucket does not exist. Unlike a missing folder, this never applies to just one line of a backup."""


class StillListed(Denied):
    """S3 says that an object does not exist, but still lists it. The object may be lost, or may return shortly."""


class Refused(NoBackup):
    """This store or key does not fit the backup."""


class Broken(NoBackup):
    """An object of the backup is damaged or missing."""

    def __init__(self, message: str) -> None:
        super().__init__(message, damaged=True)


class Ended(Broken):
    """Retention has removed a point since it was listed."""
