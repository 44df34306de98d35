"""Define the results that ``kvql-server verify`` prints: the damaged places in a store, and a line about each file."""

from __future__ import annotations

import enum
import os
from dataclasses import dataclass

from kvql_server.engines import base
from kvql_server.engines.disk.files import REBUILD, SEE


class Effect(enum.Enum):
    """The effect that damage in a store has when the server starts next."""

    CUT = "the damaged part will be removed at the next startup"
    REFUSED = "the server will not start"
    READ = "reading this data will fail, and the server may not start"
    UNSEEN = "the server will not detect this at startup"


@dataclass(frozen=True, slots=True)
class Finding:
    """A damaged place in a file of the store. ``offset`` is None if the whole file is damaged."""

    file: str
    offset: int | None
    reason: str
    effect: Effect
    is_newer: bool = False
    """Whether a newer release of KVQL has written the file."""

    def __str__(self) -> str:
        place = self.file if self.offset is None else f"{self.file}, offset {self.offset}"
        return f"{place}: {self.reason}; {self.effect.value}"


def refusal(path: str, error: base.Corrupted | OSError) -> Finding:
    """Return the finding for a file whose reading has failed with this error."""
    name = os.path.basename(path)
    if isinstance(error, FileNotFoundError):
        return Finding(name, None, "the file is listed in MANIFEST but is missing", Effect.REFUSED)
    if isinstance(error, OSError):
        return Finding(name, None, f"the file cannot be read ({error.strerror})", Effect.REFUSED)
    # verify prints the file's name separately, and the advice to run verify would be pointless here
    message = str(error).removesuffix(f"; {SEE}").removesuffix(f"; {REBUILD}")
    if message.startswith(f"{path} "):
        message = "the file" + message.removeprefix(path)
    reason = error.reason or message
    return Finding(name, error.offset, reason, Effect.REFUSED, isinstance(error, base.NewerFormat))


@dataclass(frozen=True, slots=True)
class FileLine:
    """The line that ``kvql-server verify`` prints about one file."""

    file: str
    size: int
    what: str


def revisions(first: int | None, last: int | None) -> str:
    """Return a range of revisions as text: ``revision 5``, ``revisions 5 to 9``, or ``no commits``."""
    if first is None or last is None:
        return "no commits"
    return f"revision {first}" if first == last else f"revisions {first} to {last}"
