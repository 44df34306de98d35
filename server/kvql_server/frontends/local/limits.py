"""Read the limits that the user of a store in this process has set."""

from __future__ import annotations

import os
from collections.abc import Mapping
from typing import Any, Final

from kvql import errors
from kvql.values.limits import LARGE_VALUE_BYTES_MAX
from kvql_server.system import budget
from kvql_server.system.settings import EMBEDDED

MEMORY: Final = "memory_bytes"
NAMES: Final = (
    MEMORY, "query_bytes_max", "spill_bytes", "temp_bytes_max", "statement_bytes_max", "transaction_bytes_max",
    "transaction_writes_max", "statement_timeout_s", "max_value_bytes",
)  # fmt: skip


def _variable(name: str) -> str:
    return budget.BUDGET_VARIABLE if name == MEMORY else f"KVQL_SERVER_{name.upper()}"


def chosen(given: Mapping[str, Any]) -> dict[str, Any]:
    """Return the limits that are given or in the environment, and the ``EMBEDDED`` settings.

    Raises 22023 if one is invalid.
    """
    out: dict[str, Any] = {name: _value(name, value, name) for name, value in given.items()}
    for name in NAMES:
        if name not in out and (text := os.environ.get(_variable(name))) is not None:
            out[name] = _value(name, text, _variable(name))
    for name in [name for name in EMBEDDED if _variable(name) in os.environ]:
        from kvql_server.system import config

        try:
            out[name] = getattr(config.load({}, {_variable(name): os.environ[_variable(name)]}), name)
        except config.SettingsError as e:
            raise errors.error(errors.INVALID, str(e)) from None
    return out


def _value(name: str, given: Any, shown: str) -> float:
    if name not in NAMES:
        raise errors.error(
            errors.INVALID, f"unknown limit {name!r}", hint=f"the available limits are {', '.join(NAMES)}"
        )
    is_size, is_time = "bytes" in name, name.endswith("_s")
    try:
        text = str(int(given) if type(given) is float and given.is_integer() else given)
        value = budget.size_in(text) if is_size else float(text) if is_time else int(text)
        if name == "max_value_bytes" and value > LARGE_VALUE_BYTES_MAX:
            raise errors.error(errors.INVALID, f"{shown} must not exceed {LARGE_VALUE_BYTES_MAX:,} (16MB)")
        if value > 0 or name == MEMORY:
            return value
    except ValueError:
        pass
    what = (
        "a size such as 1000000 or 256MB"
        if is_size
        else "a positive number of seconds"
        if is_time
        else "a positive number of writes"
    )
    raise errors.error(errors.INVALID, f"invalid value for {shown}: expected {what}, got {given!r}")


def advised(error: errors.Error) -> errors.Error:
    """Make the hint of an error say how to change a limit here, if it names the setting of a server."""
    name = error.facts.get("setting", "")
    if name not in NAMES or error.hint is None:
        return error
    verb, size = ("lower", "8MB") if name == "spill_bytes" else ("raise", "2GB" if "bytes" in name else "1000000")
    ways = f"kvql --limit {name}={size}, connect(…, limits={{'{name}': '{size}'}}) or {_variable(name)}={size}"
    error.hint = error.hint.replace(errors.setting_note(name), f"; to {verb} the limit, use {ways}")
    return error
