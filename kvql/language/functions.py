"""Tell a client what it must know about a function: its kind, its numbers of arguments, and its effects.

The server has the record of each function. ``make reference`` writes the table ``kvql._gen.functions`` from them.
"""

from __future__ import annotations

from enum import StrEnum
from functools import cache

from kvql.support.records import NamedTuple


class Kind(StrEnum):
    SCALAR = "scalar"
    AGGREGATE = "aggregate"
    WINDOW = "window"
    ROWS = "rows"


class Volatility(StrEnum):
    """On what the result of a function depends, in PostgreSQL's words."""

    IMMUTABLE = "immutable"
    """Only on the arguments, and on the rules of the statement."""
    STABLE = "stable"
    """Also on the session, the catalog or the time of the transaction."""
    VOLATILE = "volatile"
    """Each call can have another result, or an effect. A planner must neither move nor repeat it."""


class Entry(NamedTuple):
    kind: Kind
    least: int
    most: int | None
    """The largest number of arguments, or None if there is no limit."""
    writes: bool
    """Whether a call changes the store."""


@cache
def table() -> dict[str, Entry]:
    """Return the entries of all functions by their names, which are in lower case."""
    from kvql._gen.functions import FUNCTIONS

    return {name: Entry(Kind(kind), least, most, writes) for name, kind, least, most, writes in FUNCTIONS}


def is_of(name: str, kind: Kind) -> bool:
    """Return whether a function of this kind has this name."""
    entry = table().get(name)
    return entry is not None and entry.kind is kind


def writes(name: str) -> bool:
    """Return whether a call of this function changes the store, as one of ``nextval`` does."""
    entry = table().get(name)
    return entry is not None and entry.writes


def takes(name: str, least: int, most: int | None) -> str:
    """Return the beginning of the message about a wrong number of arguments."""
    if most is None:
        wanted = f"at least {least}"
    else:
        wanted = f"{least}" if least == most else f"{least} to {most}"
    noun = "argument" if wanted in ("1", "at least 1") else "arguments"
    return f"function {name} takes {wanted} {noun}"
