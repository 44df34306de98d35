"""Define the options of ``CREATE NAMESPACE … WITH (…)`` and ``ALTER NAMESPACE … SET (…)``, one record for each.

The server reads and displays an option according to its record, and the client uses the same record to decide whether
an export or a copy carries the option. ``docs/internals/recipes.md`` explains how to add one.
"""

from __future__ import annotations

from datetime import timedelta
from typing import Any, Final, Literal

from kvql.support.records import NamedTuple
from kvql.values import display
from kvql.values.limits import LARGE_VALUE_BYTES_MAX

SECRET: Final = "secret"
"""The option of namespaces whose values only appear when they are asked for."""


class Option(NamedTuple):
    name: str
    kind: Literal["choice", "switch", "count", "size", "duration", "content types"]
    """How the value is parsed and displayed. A size is stored in bytes, and a duration in milliseconds."""
    is_carried: bool
    """Whether exports and copies include the option, and an imported file may set it. This must be false for an option
    that gives anyone access or weakens a guarantee, because a stranger's file could then do so."""
    least: int = 0
    """The smallest count, size or duration."""
    most: int | None = None
    """The largest size or duration."""
    choices: tuple[str, ...] = ()


OPTIONS: Final = {
    option.name: option
    for option in (
        Option("values", "choice", is_carried=True, choices=("word", "any")),
        Option("keys", "choice", is_carried=True, choices=("word", "text")),
        Option("default_ttl", "duration", is_carried=True, least=1),
        Option("history", "duration", is_carried=True),
        Option("history_bytes", "size", is_carried=True),
        Option("max_keys", "count", is_carried=True),
        Option("max_bytes", "size", is_carried=True),
        Option("max_hash_bytes", "size", is_carried=True),
        Option("max_value_bytes", "size", is_carried=True, least=1, most=LARGE_VALUE_BYTES_MAX),
        Option("evict", "switch", is_carried=True),
        Option(SECRET, "switch", is_carried=True),
        Option("max_read_lag", "duration", is_carried=False, most=60_000),
        Option("public", "switch", is_carried=False),
        Option("max_age", "duration", is_carried=True),
        Option("types", "content types", is_carried=False),
    )
}
CARRIED_OPTIONS: Final = tuple(name for name, option in OPTIONS.items() if option.is_carried)


def display_option(name: str, stored: Any) -> str:
    """Return the stored value of an option as a user would write it, such as ``1h``."""
    is_duration = name in OPTIONS and OPTIONS[name].kind == "duration"
    return display(timedelta(milliseconds=stored) if is_duration else stored)
