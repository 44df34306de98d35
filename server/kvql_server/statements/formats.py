"""Keep new kinds of data out of a folder that a program of an older release still has open.

A store gets the present format when it is opened, and older releases then refuse it. The one exception is a folder that
several programs share: it keeps its format until all of them have closed it.
"""

from __future__ import annotations

from typing import Final

from kvql import errors

CONSTRAINTS: Final = 9
"""The first format of a folder with constraints, sequences and views."""
ROW_VALUES: Final = 10
"""The first format of a folder whose rows can have values that JSON lacks (``docs/format/rows.md``)."""


def has(engine: object, needed: int) -> bool:
    """Return whether only releases that know this format can use the store."""
    return getattr(engine, "folder_format", needed) >= needed


def require(engine: object, needed: int) -> None:
    """Raise 55006 if a release that does not know this format can write to the store."""
    if not has(engine, needed):
        hint = "close all programs that use the folder, and open it again"
        raise errors.error("55006", "the store still has the format of an older release", hint=hint)
