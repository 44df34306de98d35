"""The errors of storage engines. Import them from ``engines.base``."""

from __future__ import annotations

from collections.abc import Callable
from typing import ClassVar


class EngineError(Exception):
    """The base class of all errors of an engine. The message is for operators: what failed, where, and what to do."""


class Unusual(Exception):
    """A prepared statement cannot go on. It has changed nothing, so the executor can carry the statement out."""


class NotLoaded(Exception):
    """A namespace can get columns, but the modules for them are still being imported. Ask again soon."""


class FrameTooNew(Exception):
    """A large namespace has columns, but they were made after a write that this snapshot doesn't see."""


class StoreFull(EngineError):
    """The disk is full. Nothing was written, and reads still work (SQLSTATE 53100)."""


class OutcomeUnknown(EngineError):
    """The log could not be written. Unconfirmed commits may be lost. The engine has stopped (SQLSTATE 40003)."""


class Unreachable(EngineError):
    """The machines that keep the store do not answer. Nothing was written; a later call may work (SQLSTATE 57P03)."""


class Refused(Unreachable):
    """The database that keeps the store answers with an error. Clients may see ``cause``, but not the message."""

    def __init__(self, message: str, cause: str, *, is_full: bool = False) -> None:
        super().__init__(message)
        self.cause = cause
        self.is_full = is_full
        self.is_repeat = False
        """Whether an earlier attempt of the call got no answer, and may have been carried out."""
        self.has_written_nothing = False
        """Whether this is the certain end of an attempt to append to the log."""


class Corrupted(EngineError):
    """The files of the store are damaged. The message names the file and the offset of the damage (SQLSTATE XX001)."""

    offset: int | None = None
    reason = ""
    """In a layer or a checkpoint: the position of the damage in the file, and its description."""


class DamagedLayer(Corrupted):
    """A damaged part of a layer was read. The user may see the message, and the other parts can still be used."""

    observers: ClassVar[list[Callable[[str, str], None]]] = []
    """Functions that get the path and the message of each such error, even if it is caught. Any thread calls them."""


class NewerFormat(Corrupted):
    """The files of the store were written by a newer release, in a format that this release cannot read."""

    @classmethod
    def of(cls, what: str, found: object, newest: int) -> NewerFormat:
        return cls(f"{what} has format {found}, but this release only supports formats up to {newest}; upgrade KVQL")


class Unusable(EngineError):
    """The folder of the store cannot be used, because of its permissions or a read-only file system."""


class Nested(Unusable):
    """A new store cannot be created here, because the folder is inside another store: the one in ``outer``."""

    def __init__(self, message: str, outer: str) -> None:
        super().__init__(message)
        self.outer = outer


class DiskFailed(EngineError):
    """The disk reported an error while the store was opened."""


class Locked(EngineError):
    """The store cannot be opened, because another process has opened it."""


class Opening(Locked):
    """Another program is opening or closing the store. A later attempt may succeed."""

    may_end = True


class OlderRelease(Locked):
    """A process of an older release has the folder open, so it can't be upgraded."""


class Served(Locked):
    """The process that has opened the store is a server. ``command`` connects to it, or is empty."""

    def __init__(self, message: str, command: str) -> None:
        super().__init__(message)
        self.command = command


class Busy(EngineError):
    """Another program, with the id ``process``, has been writing for too long. Nothing was changed (SQLSTATE 55P03)."""

    def __init__(self, message: str, process: int | None = None) -> None:
        super().__init__(message if process is None else f"{message}: it is held by process {process}")


class Compacted(EngineError):
    """The requested earlier state is no longer kept. ``oldest`` is the oldest revision that can still be read."""

    def __init__(self, message: str, oldest: int = 0) -> None:
        super().__init__(message)
        self.oldest = oldest


class Closed(EngineError):
    """The engine was closed, and cannot be used any more."""


class BadAddress(EngineError):
    """Raised if the address of a store is not valid."""


class Outdated(Exception):
    """Raised if a guard fails on which all transactions of a call rely. None was committed: check them again."""
